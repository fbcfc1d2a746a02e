//! Overload control, user limits and departed clients, on a virtual clock.

use russet_core::base::{MonoTime, Rng};
use russet_node::NewConnection;

use crate::info;
use crate::runner::{TestNode, encode};

/// Delivers requests without finishing the turn.
fn deliver(node: &mut TestNode, client: &str, lines: &str) {
    let index = node.client(client);
    node.node.receive(index, format!("{}\r\n", lines.replace("; ", "\r\n")).as_bytes());
}

fn ask(node: &mut TestNode, client: &str, lines: &str) -> String {
    node.node.begin_turn(node.now());
    deliver(node, client, lines);
    node.settle();
    replies(node, client)
}

fn replies(node: &mut TestNode, client: &str) -> String {
    String::from_utf8(node.read_raw(client)).unwrap().trim_end().replace("\r\n", " ")
}

fn half_close(node: &mut TestNode, client: &str) {
    let index = node.client(client);
    let id = node.node.server.clients.at(index).unwrap().id;
    if node.node.end_input(id) {
        node.node.server.close_client(id, false);
    }
}

fn field(node: &mut TestNode, name: &str) -> u64 {
    // `ask` joins the lines of a reply with spaces.
    let text = ask(node, "operator", "INFO stats clients").replace(' ', "\n");
    info::field(&text, name)
}

fn with_users(directives: &[(&str, &str)]) -> TestNode {
    let mut node = TestNode::new(directives);
    for user in ["app", "batch"] {
        assert_eq!(node.ask(&format!("ACL SETUSER {user} on nopass ~* &* +@all -@dangerous")), "OK");
    }
    node
}

/// A node that stays overloaded, and serves one queued client in each turn.
fn overloaded(directives: &[(&str, &str)]) -> TestNode {
    let mut node = with_users(directives);
    node.node.set_unread_since(Some(MonoTime(0)));
    node.advance_ms(200);
    assert_eq!(field(&mut node, "overloaded"), 1);
    node.host.tick_us.set(100);
    node
}

/// Lets clients send these requests, wait in the queue for `ms`, and close.
fn leave_after(node: &mut TestNode, requests: &str, ms: u64) {
    node.node.begin_turn(node.now());
    (0..5).for_each(|number| deliver(node, &format!("gone{number}"), requests));
    // The second pause is a slow command, during which the close may have come at any time.
    for pause_ms in [ms, 50] {
        *node.host.clock_us.borrow_mut() += pause_ms * 1000;
        node.node.begin_turn(node.now());
    }
    (0..5).for_each(|number| half_close(node, &format!("gone{number}")));
    drain(node);
}

fn time_out_some_reads(node: &mut TestNode) {
    leave_after(node, "GET k", 50);
}

fn drain(node: &mut TestNode) {
    while node.node.server.overload.users.has_runnable() {
        node.turn();
    }
}

/// Queues a read of each client, and returns the clients in the order of their replies.
fn order_of_reads(node: &mut TestNode, count: usize) -> Vec<usize> {
    (0..count).for_each(|number| deliver(node, &number.to_string(), "GET k"));
    let mut order = Vec::new();
    for _ in 0..count {
        node.turn();
        order.extend((0..count).filter(|number| node.read(&number.to_string()).is_some()));
    }
    assert_eq!(order.len(), count);
    order
}

#[test]
fn only_a_standing_queue_is_overload() {
    let mut node = TestNode::new(&[]);
    for (ms, episodes) in [(110, 0), (110, 0), (150, 1)] {
        node.node.set_unread_since(Some(node.now().mono));
        node.advance_ms(ms);
        assert_eq!((field(&mut node, "overloaded"), field(&mut node, "overload_episodes")), (episodes, episodes));
        assert_eq!(field(&mut node, "queue_delay_usec"), ms * 1000);
        node.node.set_unread_since(None);
        node.advance_ms(1100);
        assert_eq!((field(&mut node, "overloaded"), field(&mut node, "queue_delay_usec")), (0, 0));
        assert!(!node.node.server.overload.is_scheduling);
    }
}

#[test]
fn the_newest_reads_go_first_only_while_clients_time_out() {
    let mut node = overloaded(&[]);
    assert_eq!(order_of_reads(&mut node, 4), [0, 1, 2, 3]);
    time_out_some_reads(&mut node);
    let order = order_of_reads(&mut node, 40);
    assert_eq!(order[..3], [39, 38, 37]);
    assert!(order[..20].contains(&0), "the oldest progresses: {order:?}");
    node.advance_ms(1100);
    assert_eq!(order_of_reads(&mut node, 4), [0, 1, 2, 3]);
}

#[test]
fn no_time_goes_to_the_oldest_read_while_each_oldest_times_out() {
    let mut node = overloaded(&[]);
    time_out_some_reads(&mut node);
    (0..200).for_each(|number| deliver(&mut node, &number.to_string(), "GET k"));
    for oldest in 0..80 {
        node.turn();
        let is_served = node.read(&oldest.to_string()).is_some();
        assert!(!is_served || oldest < 20, "{oldest}");
        half_close(&mut node, &oldest.to_string());
    }
}

#[test]
fn a_closed_connection_is_discarded_only_if_it_only_reads() {
    let cases = [
        ("GET k; PING; SELECT 1; CACHE.GET k", ""),
        ("EXISTS k; INCR n", ":0 :1"),
        ("PUBLISH channel message", ":0"),
        ("EVAL_RO 'return 1' 0", ":1"),
        ("MULTI; EXISTS k; EXEC", "+OK +QUEUED *1 :0"),
    ];
    for (requests, expected) in cases {
        let mut node = overloaded(&[]);
        time_out_some_reads(&mut node);
        deliver(&mut node, "c", requests);
        half_close(&mut node, "c");
        drain(&mut node);
        assert_eq!(replies(&mut node, "c"), expected);
        assert!(!node.is_connected("c"));
        assert_eq!(field(&mut node, "overload_disconnections"), 5 + u64::from(expected.is_empty()));
    }
}

#[test]
fn a_close_with_the_request_or_after_a_write_is_no_timeout() {
    for (requests, ms, reply) in [("EXISTS k", 0, ":0"), ("INCR n", 50, ":5"), ("BLPOP jobs 0", 0, "*2 $4 jobs $1 5")] {
        let mut node = overloaded(&[]);
        node.ask("RPUSH jobs 1 2 3 4 5");
        leave_after(&mut node, requests, ms);
        assert_eq!(replies(&mut node, "gone4"), reply);
        assert_eq!(order_of_reads(&mut node, 4), [0, 1, 2, 3]);
    }
}

#[test]
fn pollers_bypass_the_queue_only_within_their_share() {
    let mut node = overloaded(&[]);
    let mut served = [0; 20];
    let request = |client: usize| if client < 2 { "INFO keyspace cpu cluster" } else { "GET k" };
    (0..20).for_each(|client| deliver(&mut node, &client.to_string(), request(client)));
    for _ in 0..3000 {
        node.turn();
        for (client, count) in served.iter_mut().enumerate() {
            if node.read(&client.to_string()).is_some() {
                *count += 1;
                deliver(&mut node, &client.to_string(), request(client));
            }
        }
    }
    assert!(served[0] >= served[19] && served[0] < 3 * served[19], "{served:?}");
    assert_eq!(ask(&mut node, "newcomer", "CONFIG SET hz 20"), "+OK");
}

#[test]
fn nothing_is_discarded_with_overload_control_off() {
    let mut node = overloaded(&[("overload-control", "no")]);
    deliver(&mut node, "c", "EXISTS k");
    half_close(&mut node, "c");
    node.turn();
    assert_eq!(replies(&mut node, "c"), ":0");
}

#[test]
fn writes_execute_in_order_of_arrival_whatever_their_connections_do() {
    for seed in 0..20 {
        let (mut node, mut rng) = (overloaded(&[]), Rng::new(seed));
        time_out_some_reads(&mut node);
        node.host.tick_us.set(10);
        let (mut generations, mut written) = ([0; 12], 0);
        for _ in 0..600 {
            let number = rng.below(12) as usize;
            let client = format!("{number}.{}", generations[number]);
            let login = if node.is_connected(&client) { "" } else { "AUTH app x; " };
            match rng.below(20) {
                0 => node.turn(),
                1..=3 => {
                    half_close(&mut node, &client);
                    generations[number] += 1;
                }
                4 => {
                    let (id, _) = node.stop_reading(&client);
                    node.node.detach(id);
                    generations[number] += 1;
                }
                5..=12 => deliver(&mut node, &client, &format!("{login}GET k")),
                _ => {
                    deliver(&mut node, &client, &format!("{login}APPEND log {written},"));
                    written += 1;
                }
            }
            node.node.server.check_invariants();
        }
        drain(&mut node);
        let expected: String = (0..written).map(|number| format!("{number},")).collect();
        assert_eq!(ask(&mut node, "a", "GET log"), format!("${} {expected}", expected.len()), "seed {seed}");
        assert!(field(&mut node, "connected_clients") <= 14);
    }
}

#[test]
fn queued_input_may_be_split_anywhere() {
    for seed in 0..12 {
        let (mut node, mut rng) = (overloaded(&[]), Rng::new(seed));
        let (mut input, mut expected, mut length) = (Vec::new(), Vec::new(), 0);
        for _ in 0..40 {
            let value = b"PING\r\n".repeat([1, 1, 500, 6000, 20_000][rng.below(5) as usize]);
            length += value.len();
            input.extend(encode(&[b"APPEND".to_vec(), b"k".to_vec(), value]));
            expected.push(format!(":{length}"));
            if rng.below(5) == 0 {
                input.extend(b"BLPOP list 0.005\r\n");
                expected.push("*-1".to_owned());
            }
        }
        let (index, mut rest) = (node.client("c"), &input[..]);
        while !rest.is_empty() {
            let length_max = [9, 65_536][rng.below(2) as usize];
            let mut read = rest.split_off(..rest.len().min(1 + rng.below(length_max) as usize)).unwrap();
            while node.node.pause_reading(index) || rng.below(3) == 0 {
                node.turn();
            }
            node.node.fill_big(index, |space| std::io::Read::read(&mut read, space));
            node.node.receive(index, read);
            node.node.server.config.overload_control ^= rng.below(20) == 0;
        }
        (0..500).for_each(|_| node.turn());
        assert_eq!(replies(&mut node, "c"), expected.join(" "), "seed {seed}");
    }
}

#[test]
fn other_users_operators_and_sentinels_do_not_wait_for_a_backlog() {
    let mut node = overloaded(&[]);
    for number in 0..100 {
        deliver(&mut node, &format!("batch{number}"), "AUTH batch x; INCR n");
        deliver(&mut node, &format!("default{number}"), "INCR n");
    }
    deliver(&mut node, "polite", "AUTH app x; EXISTS k");
    // All three users begin level, so each of the two queues may serve the others once.
    (0..5).for_each(|_| node.turn());
    assert_eq!(replies(&mut node, "polite"), "+OK :0");
    assert_eq!(ask(&mut node, "probe", "PING; CONFIG SET hz 20"), "+PONG +OK");
    assert_eq!(ask(&mut node, "sentinel", "CLIENT SETNAME sentinel-1-cmd; PUBLISH hello 1"), "+OK :0");
    assert_eq!(ask(&mut node, "impostor", "AUTH batch x; CLIENT SETNAME sentinel-1-cmd; GET k"), "+OK +OK");
}

#[test]
fn a_rate_limit_delays_only_its_user_and_loses_nothing() {
    for limit in ["batch 100 0 0", "batch 0 1400 0"] {
        let mut node = with_users(&[("user-limit", limit)]);
        for number in 0..400 {
            deliver(&mut node, &(number % 2).to_string(), if number < 2 { "AUTH batch x; INCR n" } else { "INCR n" });
        }
        half_close(&mut node, "0");
        for expected in [100, 200, 300] {
            let count: u64 = ask(&mut node, "a", "INCRBY n 0")[1..].parse().unwrap();
            assert!(count.abs_diff(expected) <= 10, "{limit}: {count} instead of {expected}");
            assert!((1..=10_000).contains(&node.node.sleep_us(node.now().mono)));
            node.advance_ms(if expected < 300 { 1000 } else { 0 });
        }
        assert_eq!(field(&mut node, "overload_episodes"), 0);
        assert_eq!(node.ask("CONFIG SET user-limit \"batch 0 0 0\""), "OK");
        drain(&mut node);
        assert!(replies(&mut node, "0").ends_with(":399") && replies(&mut node, "1").ends_with(":400"));
        assert!(!node.is_connected("0"));
    }
}

/// A node on which the client `c` has put the user `batch` into debt for a second.
fn throttled() -> TestNode {
    let mut node = with_users(&[("user-limit", "batch 10 0 0")]);
    ask(&mut node, "c", &format!("AUTH batch x{}", "; GET k".repeat(19)));
    node
}

#[test]
fn a_throttled_write_of_a_departed_client_executes_before_its_retry() {
    for meanwhile in ["PING", "CONFIG SET user-limit ''", "CLIENT PAUSE 1500 WRITE"] {
        let mut node = throttled();
        assert_eq!(ask(&mut node, "c", "APPEND k old,"), "");
        half_close(&mut node, "c");
        deliver(&mut node, "a", meanwhile);
        deliver(&mut node, "retry", "AUTH batch x; APPEND k new");
        node.advance_ms(3000);
        assert_eq!(ask(&mut node, "reader", "GET k"), "$7 old,new", "{meanwhile}");
    }
}

#[test]
fn a_throttled_pop_of_a_departed_client_takes_nothing() {
    let mut node = throttled();
    ask(&mut node, "c", "BLPOP jobs 0");
    half_close(&mut node, "c");
    node.ask("RPUSH jobs job");
    node.advance_ms(3000);
    assert_eq!(ask(&mut node, "a", "LLEN jobs"), ":1");
}

#[test]
fn messages_below_the_byte_rate_leave_no_debt() {
    let mut node = with_users(&[("user-limit", "batch 0 100 0")]);
    ask(&mut node, "subscriber", "AUTH batch x; SUBSCRIBE news");
    for _ in 0..20 {
        node.ask("PUBLISH news message");
        node.advance_ms(1000);
    }
    ask(&mut node, "subscriber", "QUIT");
    assert_eq!(ask(&mut node, "c", "AUTH batch x; EXISTS k"), "+OK :0");
}

#[test]
fn a_connection_limit_refuses_further_logins() {
    let mut node = with_users(&[("user-limit", "batch 0 0 1")]);
    assert_eq!(ask(&mut node, "first", "AUTH batch x; AUTH batch x"), "+OK +OK");
    for login in ["AUTH batch x", "HELLO 3 AUTH batch x"] {
        assert_eq!(ask(&mut node, "second", login), "-ERR max number of clients reached for user 'batch' (user-limit)");
    }
    assert_eq!(ask(&mut node, "first", "RESET"), "+RESET");
    assert_eq!(ask(&mut node, "second", "AUTH batch x; QUIT"), "+OK +OK");
    assert_eq!(ask(&mut node, "first", "AUTH batch x"), "+OK");
}

#[test]
fn reserved_connections_are_for_the_priority_subnets() {
    let subnets = ("priority-subnets", "192.0.2.0/25 2001:db8::1");
    let mut node = TestNode::new(&[("maxclients", "1"), ("maxclients-reserved", "2"), subnets]);
    for bad in ["priority-subnets 192.0.2.0/33", "priority-subnets host", "user-limit app", "user-limit \"app -1 0 0\""]
    {
        assert!(node.ask(&format!("CONFIG SET {bad}")).contains("expected"), "{bad}");
    }
    let accepted = ["192.0.2.128", "[2001:db8::2]", "[::ffff:192.0.2.127]", "[2001:db8::1]", "192.0.2.1"].map(|ip| {
        node.node.accept(NewConnection { addr: format!("{ip}:1"), is_loopback: true, ..Default::default() }).is_ok()
    });
    assert_eq!(accepted, [false, false, true, true, false]);
}

#[test]
fn a_close_ends_a_wait_and_the_commands_behind_it() {
    for wait in ["WAIT 1 0", "WAITAOF 0 1 0", "BLPOP list 0", "CLIENT PAUSE 100 WRITE"] {
        for mut node in [TestNode::new(&[]), overloaded(&[])] {
            deliver(&mut node, "c", &format!("{wait}; SET k v"));
            half_close(&mut node, "c");
            node.turn();
            assert!(!node.is_connected("c"), "{wait}");
            assert!(node.node.server.waiters.replicas.is_empty());
            node.advance_ms(200);
            assert_eq!(ask(&mut node, "a", "EXISTS k"), ":0");
        }
    }
}

#[test]
fn an_entry_wakes_one_worker_of_each_group_without_running_the_others() {
    let mut node = TestNode::new(&[]);
    ask(&mut node, "a", "XGROUP CREATE s 0 $ MKSTREAM; XGROUP CREATE s 1 $");
    for number in 0..200 {
        ask(&mut node, &number.to_string(), &format!("XREADGROUP GROUP {} {number} BLOCK 0 STREAMS s >", number % 2));
    }
    let hits = field(&mut node, "keyspace_hits");
    let served = |node: &mut TestNode| (0..200).filter(|n| node.read(&n.to_string()).is_some()).collect::<Vec<_>>();
    ask(&mut node, "a", "XADD s * f v");
    assert_eq!(served(&mut node), [0, 1]);
    assert!(field(&mut node, "keyspace_hits") - hits < 20);
    ask(&mut node, "a", "XGROUP DESTROY s 1");
    assert_eq!(served(&mut node), (3..200).step_by(2).collect::<Vec<_>>());
}

#[test]
fn departed_readers_do_not_accumulate_in_the_tracking_table() {
    let mut node = TestNode::new(&[]);
    ask(&mut node, "stays", "HELLO 3; CLIENT TRACKING ON; GET k");
    (0..100).for_each(|_| drop(ask(&mut node, "leaves", "HELLO 3; CLIENT TRACKING ON; GET k; QUIT")));
    assert!(field(&mut node, "tracking_total_items") <= 4);
    ask(&mut node, "a", "SET k v");
    assert!(replies(&mut node, "stays").contains("invalidate"));
}

#[test]
fn keys_expire_in_a_database_that_was_empty_before() {
    let mut node = TestNode::new(&[("databases", "1000")]);
    for (round, change) in ["PING", "MOVE k 500", "SWAPDB 999 500", "DEBUG RELOAD"].into_iter().enumerate() {
        ask(&mut node, "a", &format!("SELECT 999; SET k v PX 300; {change}"));
        node.advance_ms(600);
        assert_eq!(field(&mut node, "expired_keys"), round as u64 + 1, "{change}");
    }
}

#[test]
fn a_queued_read_is_not_data_while_it_executes() {
    russet_core::storage::alloc::count_from(0);
    let mut node = overloaded(&[]);
    let rest = format!(" v\r\n{}", format!("EXISTS {}\r\n", "k".repeat(1000)).repeat(60));
    let index = node.client("writer");
    node.node.receive(index, b"SET k");
    drain(&mut node);
    let maxmemory = node.node.server.memory_usage().data + rest.len() / 2;
    assert_eq!(ask(&mut node, "operator", &format!("CONFIG SET maxmemory {maxmemory}")), "+OK");
    node.node.receive(index, rest.as_bytes());
    drain(&mut node);
    assert_eq!(node.read("writer").as_deref(), Some("OK"));
    node.advance_ms(1000);
    let input_bytes = node.node.server.memory_usage().bytes_of(russet_core::base::Account::ClientInput);
    assert!(input_bytes < rest.len(), "{input_bytes}");
}
