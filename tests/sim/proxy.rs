//! The proxy port through failovers and migrations. `sync::episodes` checks it under random faults.

use russet_core::base::{Account, Slot};

use crate::world::{PORT, PROXY_PORT, World};
use crate::{CONFIG, ask, is_whole, make_cluster, request};

const PINNED: &[(&str, &str)] = &[("cluster-databases", "2"), ("cluster-pinned-databases", "1")];

/// The keys `b`, `c` and `d` belong to the masters 0, 1 and 2.
fn cluster(config: &[(&str, &str)]) -> World {
    cluster_of_seed(1, config)
}

pub fn cluster_of_seed(seed: u64, config: &[(&str, &str)]) -> World {
    let mut world = World::new(seed, 6, &[CONFIG, &[("proxy-port", &PROXY_PORT.to_string())], config].concat());
    make_cluster(&mut world);
    world.run_for(3000);
    world
}

/// Connects to the proxy port of a replica of master 2.
fn connect(world: &mut World) -> u64 {
    world.connect_to(5, PROXY_PORT).unwrap()
}

/// Sends a pipeline, and returns the lines that arrive within 100 ms.
pub fn call(world: &mut World, client: u64, requests: &str) -> String {
    send(world, client, requests);
    read(world, client, 100)
}

pub fn send(world: &mut World, client: u64, requests: &str) {
    let bytes = requests.split("; ").flat_map(|words| request(&words.split(' ').collect::<Vec<_>>()));
    world.send(client, &bytes.collect::<Vec<_>>());
}

pub fn read(world: &mut World, client: u64, ms: u64) -> String {
    world.run_for(ms);
    let text = String::from_utf8(world.inboxes.remove(&client).unwrap_or_default()).unwrap();
    text.lines().filter(|line| !line.starts_with('$')).collect::<Vec<_>>().join(" ")
}

fn id(world: &World, node: usize) -> String {
    world.cluster(node).unwrap().nodes().myself().id.to_string()
}

pub fn migrate_b(world: &mut World, from: usize, to: usize) {
    let (slot, target) = (Slot::of_key(b"b").to_string(), id(world, to));
    let reply = ask(world, from, &["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", &slot, &slot, "NODE", &target]);
    assert_eq!(reply.as_deref(), Some("+OK"));
    assert!(world.run_until(5000, |world| world.cluster(to).unwrap().serves(Slot::of_key(b"b"))));
    world.run_for(500);
}

fn fail_over(world: &mut World, replica: usize, options: &[&str]) {
    assert_eq!(ask(world, replica, &[&["CLUSTER", "FAILOVER"], options].concat()).as_deref(), Some("+OK"));
    assert!(world.run_until(5000, |world| world.cluster(replica).unwrap().nodes().myself().is_master()));
}

#[test]
fn only_a_write_in_flight_fails_with_its_master() {
    let world = &mut cluster(&[]);
    let [reader, writer, late, counter, other] = [(); 5].map(|()| connect(world));
    assert_eq!(call(world, reader, "SET b 1; WAIT 1 0"), "+OK :1");
    world.pause(0, 1000);
    assert_eq!(call(world, reader, "GET b") + &call(world, writer, "INCR b") + &call(world, counter, "KEYS b"), "");
    assert_eq!(call(world, other, "INCR c"), ":1", "a slow shard delays no other");
    world.kill(0);
    world.run_for(5);
    let early = call(world, late, "INCR {b}n; INCR {b}n");
    assert_eq!(early + &read(world, late, 6000), ":1 :2");
    assert_eq!([reader, counter].map(|client| read(world, client, 0)), ["1", "*1 b"]);
    assert_eq!(world.hung_up.iter().filter(|&&client| client >= reader).collect::<Vec<_>>(), [&writer]);
    assert!(call(world, reader, "WAIT 0 0").contains("cannot be confirmed"));
    assert_eq!(call(world, reader, "INCR b; WAIT 0 0"), ":2 :0");
}

#[test]
fn a_request_fails_after_proxy_timeout_and_is_never_executed() {
    let world = &mut cluster(&[("proxy-timeout", "500")]);
    let client = connect(world);
    for node in [0, 3] {
        world.kill(node);
    }
    assert_eq!(call(world, client, "INCR b; PING"), "");
    assert_eq!(read(world, client, 600), "-CLUSTERDOWN No master served slot 3300 within proxy-timeout +PONG");
    for node in [0, 3] {
        world.start(node);
    }
    assert!(world.run_until(30_000, is_whole));
    assert_eq!(call(world, client, "EXISTS b"), ":0");
}

#[test]
fn waits_and_subscriptions_follow_their_slot_and_a_watch_aborts() {
    let world = &mut cluster(&[("notify-keyspace-events", "K$")]);
    let [waiter, watcher, subscriber, client] = [(); 4].map(|()| connect(world));
    call(world, subscriber, "SSUBSCRIBE b; SUBSCRIBE __keyspace@0__:{b}k");
    let changes: [fn(&mut World); 2] =
        [|world| _ = ask(world, 3, &["CLUSTER", "FAILOVER"]), |world| migrate_b(world, 3, 2)];
    for change in changes {
        assert_eq!(call(world, waiter, "BLPOP b 0") + &call(world, watcher, "WATCH {b}w"), "+OK");
        change(world);
        world.run_for(3000);
        assert_eq!(call(world, watcher, "MULTI; SET {b}w 1; EXEC"), "+OK +QUEUED *-1");
        assert_eq!(call(world, client, "RPUSH b x; SPUBLISH b m; SET {b}k 1"), ":1 :1 +OK");
        assert_eq!(read(world, waiter, 0), "*2 b x");
        assert_eq!(read(world, subscriber, 0), "*3 smessage b m *3 message __keyspace@0__:{b}k set");
    }
}

#[test]
fn a_request_does_not_overtake_one_that_is_redirected() {
    let world = &mut cluster(&[]);
    let client = connect(world);
    assert_eq!(call(world, client, "SET b 1"), "+OK");
    let ids = [0, 1].map(|node| id(world, node));
    ask(world, 1, &["CLUSTER", "SETSLOT", "3300", "IMPORTING", &ids[0]]);
    ask(world, 0, &["CLUSTER", "SETSLOT", "3300", "MIGRATING", &ids[1]]);
    world.pause(1, 500);
    assert_eq!(call(world, client, "SET {b}new 1; INCR b"), "");
    assert_eq!(ask(world, 0, &["GET", "b"]).as_deref(), Some("1"));
    assert_eq!(read(world, client, 600), "+OK :2");
}

#[test]
fn replies_behind_a_slow_shard_are_bounded_working_memory() {
    let world = &mut cluster(&[("maxmemory", "100mb")]);
    let client = connect(world);
    assert_eq!(call(world, client, "SETRANGE c 99999 x; EXISTS b"), ":100000 :0");
    let before = world.memory_usage(5).unwrap();
    world.pause(0, 1000);
    assert_eq!(call(world, client, &format!("GET b{}", "; GET c".repeat(200))), "");
    let during = world.memory_usage(5).unwrap();
    assert!((1 << 20..4 << 20).contains(&during.bytes_of(Account::Proxy)), "{during:?}");
    assert!(during.data <= before.data + 16 * 1024, "{before:?} {during:?}");
    assert_eq!(read(world, client, 3000).matches('x').count(), 200);
    world.leave(client);
    world.run_for(61_000);
    assert_eq!(world.memory_usage(5).unwrap().bytes_of(Account::Proxy), 0);
}

#[test]
fn clients_that_read_no_large_replies_evict_nothing() {
    let world = &mut cluster(&[("maxmemory", "10mb"), ("maxmemory-policy", "allkeys-lru"), ("working-memory", "8mb")]);
    let client = connect(world);
    assert_eq!(call(world, client, "SETRANGE c 999999 x; SET b 1"), ":1000000 +OK");
    let readers = [(); 24].map(|()| world.connect_to_without_reading(0, PROXY_PORT, &b"GET c\r\n".repeat(50)));
    world.run_for(3000);
    assert_eq!(call(world, client, "GET b; STRLEN c"), "1 :1000000");
    let usage = world.memory_usage(0).unwrap();
    assert!((24_000_000..40_000_000).contains(&usage.working), "{usage:?}");
    assert!(
        readers.iter().all(|&id| world.node(0).unwrap().server.clients.get(id).is_some_and(|client| !client.is_gone()))
    );
}

#[test]
fn no_reply_reveals_a_write_before_it_is_durable() {
    let world = &mut cluster(&[]);
    let requests = ["SET b 1", "GET b", "SCAN 0", "DBSIZE"];
    world.slow_disk(0, 1_000_000);
    let clients = requests.map(|request| {
        let client = connect(world);
        assert_eq!(call(world, client, request), "", "{request}");
        client
    });
    let [set, get, scan, size] = clients.map(|client| read(world, client, 2000));
    assert_eq!([set, get, size], ["+OK", "1", ":1"]);
    assert!(scan.ends_with("*1 b"), "{scan}");
}

#[test]
fn a_dead_shard_costs_a_pipeline_one_timeout_and_delays_no_other_shard() {
    let world = &mut cluster(&[PINNED, &[("proxy-timeout", "1000"), ("cluster-require-full-coverage", "no")]].concat());
    let [client, other] = [(); 2].map(|()| connect(world));
    for node in [0, 3] {
        world.kill(node);
    }
    // First before, and then after the failure is detected.
    for count in ["1", "2"] {
        let reads: String = (0..200).map(|n| if n % 50 == 0 { "; GET b; PING" } else { "; GET b" }).collect();
        assert_eq!(call(world, client, &format!("GET b; GET c; INCR c{reads}")), "");
        assert_eq!(call(world, other, "GET c"), count);
        assert_eq!(read(world, client, 1300).matches("CLUSTERDOWN").count(), 201);
        world.run_for(3000);
    }
    let sha = russet_core::base::sha::sha1_hex(b"return");
    assert_eq!(
        call(world, other, "SCRIPT LOAD return; SELECT 1; SCRIPT LOAD return; CACHE.PURGE x"),
        format!("{sha} +OK {sha} :0")
    );
    assert_eq!(call(world, other, "PSUBSCRIBE __key*"), "*3 psubscribe __key* :1");
}

#[test]
fn a_removed_node_disconnects_its_clients() {
    let world = &mut cluster(&[]);
    let (client, operator) = (connect(world), world.connect(5).unwrap());
    call(world, client, "SUBSCRIBE news");
    assert_eq!(call(world, operator, "CLUSTER RESET HARD; PING"), "+OK +PONG");
    assert!(world.hung_up.contains(&client));
    assert_eq!(world.connect_to(5, PROXY_PORT), None);
}

#[test]
fn pubsub_and_info_cover_the_cluster() {
    let world = &mut cluster(PINNED);
    for node in [0, 4] {
        let subscriber = world.connect_to(node, PROXY_PORT).unwrap();
        call(world, subscriber, "MSET b 1 c 1; SETEX d 99 1; SELECT 1; SET k 1");
        call(world, subscriber, &format!("SUBSCRIBE n __keyspace@0__:k; PSUBSCRIBE p* {node}*; SSUBSCRIBE s"));
    }
    world.run_for(1200);
    let client = connect(world);
    assert_eq!(call(world, client, "PUBSUB NUMSUB n x __keyspace@0__:k"), "*6 n :2 x :0 __keyspace@0__:k :2");
    assert_eq!(call(world, client, "PUBSUB CHANNELS n; PUBSUB NUMPAT; PUBSUB SHARDNUMSUB s"), "*1 n :3 *2 s :2");
    world.kill(4);
    assert_eq!(call(world, client, "PUBSUB NUMSUB n"), "*2 n :1");
    world.pause(1, 1000);
    let info = call(world, client, "INFO keyspace");
    assert!(info.contains("db0:keys=3,expires=1,") && info.contains("db1:keys=1,"), "{info}");
}

#[test]
fn keys_that_have_migrated_count_once() {
    let world = &mut cluster(&[]);
    let client = connect(world);
    call(world, client, "SET b 1");
    migrate_b(world, 0, 1);
    // The pause holds the source in the state just after a migration.
    ask(world, 0, &["DEBUG", "POPULATE", "5", "{b}"]);
    ask(world, 0, &["CLIENT", "PAUSE", "500", "WRITE"]);
    let moves = &mut world.node(0).unwrap().server.slot_moves;
    moves.leftovers.insert(Slot::of_key(b"b"));
    moves.has_leftovers = true;
    assert_eq!(ask(world, 0, &["DBSIZE"]).as_deref(), Some(":5"));
    assert_eq!(call(world, client, "DBSIZE; KEYS *"), ":1");
    assert_eq!(read(world, client, 1000), "*1 b");
}

#[test]
fn a_master_gets_the_functions_with_its_first_slot() {
    for method in ["atomic", "denied", "key by key", "assigned"] {
        let world = &mut cluster(&[]);
        let client = connect(world);
        world.send(
            client,
            &request(&["FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() return 7 end)"]),
        );
        assert_eq!(read(world, client, 100), "l");
        let address = world.address(0).to_string();
        for words in [
            &["CLUSTER", "RESET", "HARD"][..],
            &["FUNCTION", "FLUSH"],
            &["CLUSTER", "MEET", &address, &PORT.to_string()],
        ] {
            assert_eq!(ask(world, 4, words).as_deref(), Some("+OK"));
        }
        world.run_for(5000);
        if method == "atomic" {
            migrate_b(world, 0, 4);
        } else if method == "denied" {
            ask(world, 4, &["ACL", "SETUSER", "default", "-function|restore"]);
            migrate_b(world, 0, 4);
        } else if method == "assigned" {
            let target = id(world, 4);
            for node in [4, 0] {
                ask(world, node, &["CLUSTER", "SETSLOT", "3300", "NODE", &target]);
            }
            ask(world, 4, &["CLUSTER", "BUMPEPOCH"]);
            world.run_for(2000);
        } else {
            let ids = [0, 4].map(|node| id(world, node));
            ask(world, 4, &["CLUSTER", "SETSLOT", "3300", "IMPORTING", &ids[0]]);
            ask(world, 0, &["CLUSTER", "SETSLOT", "3300", "MIGRATING", &ids[1]]);
            world.run_for(100);
        }
        let expected = if method == "denied" { "-ERR Function not found" } else { ":7" };
        assert_eq!(call(world, client, "FCALL f 1 b"), expected, "{method}");
    }
}

#[test]
fn a_retried_wait_keeps_its_start_and_its_deadline() {
    let world = &mut cluster(&[]);
    let [resp2, resp3, popper] = [(); 3].map(|()| connect(world));
    call(world, resp3, "HELLO 3; XADD b 1-0 f old; XADD b 2-0 f deleted; XDEL b 2-0");
    for reader in [resp2, resp3] {
        assert_eq!(call(world, reader, "XREAD BLOCK 0 STREAMS {b}none b $ $"), "");
    }
    send(world, popper, "BLPOP {b}list 3");
    let deadline_us = world.now_us + 3_000_000;
    world.run_for(1000);
    world.pause(5, 500);
    fail_over(world, 3, &[]);
    assert_eq!(ask(world, 3, &["XADD", "b", "3-0", "f", "new"]).as_deref(), Some("3-0"));
    assert_eq!(read(world, popper, (deadline_us - world.now_us) / 1000 - 50), "");
    assert_eq!(read(world, popper, 200), "*-1");
    for reader in [resp2, resp3] {
        assert!(read(world, reader, 0).ends_with(" b *1 *2 3-0 *2 f new"));
    }
}

#[test]
fn the_messages_of_a_connection_keep_their_order_and_follow_its_writes() {
    let world = &mut cluster(&[PINNED, &[("proxy-split-transactions", "yes")]].concat());
    let (client, subscriber) = (connect(world), world.connect_to(3, PROXY_PORT).unwrap());
    call(world, subscriber, "SUBSCRIBE n");
    for db in [1, 0] {
        world.cut(1, 3);
        call(world, client, &format!("SELECT {db}; MULTI; SET c 1; PUBLISH n 1; EXEC; PUBLISH n 2"));
        call(world, client, "EVAL redis.call('PUBLISH','n',3) 1 c; MULTI; PUBLISH n 4; EXEC");
        assert!(call(world, client, "WATCH c; DEL c; MULTI; SET c 1; PUBLISH n 5; EXEC").ends_with("*-1"));
        let script = "EVAL redis.call('PUBLISH','n',7);return(9) 1 c";
        let replies = call(world, client, &format!("MULTI; PUBLISH n 6; {script}; PUBLISH n 8; EXEC; PUBLISH n 9"));
        assert!(replies.ends_with("*3 :0 :9 :0 :0"), "{replies}");
        world.heal();
        assert_eq!(read(world, subscriber, 1500).replace("*3 message n ", ""), "1 2 3 4 6 7 8 9");
    }
    call(world, client, "GET b");
    world.pause(0, 1200);
    call(world, client, "MULTI; DEL b; DEL c; PUBLISH n deleted; EXEC");
    world.leave(client);
    assert_eq!(read(world, subscriber, 1000), "");
    assert_eq!(read(world, subscriber, 500), "*3 message n deleted");
}

#[test]
fn a_message_behind_a_forwarded_request_does_not_wait_for_the_next_timer() {
    let world = &mut cluster(&[]);
    let (client, subscriber) = (connect(world), world.connect_to(3, PROXY_PORT).unwrap());
    call(world, subscriber, "SUBSCRIBE n");
    call(world, client, "GET b");
    for _ in 0..10 {
        send(world, client, "GET b; PUBLISH n m");
        assert_eq!(read(world, subscriber, 15), "*3 message n m");
    }
}

#[test]
fn wait_is_not_affected_by_the_closed_links_of_another_user() {
    let world = &mut cluster(&[]);
    (0..6).for_each(|node| drop(ask(world, node, &["ACL", "SETUSER", "other", "on", ">pw", "~*", "+@all"])));
    let (client, other) = (connect(world), connect(world));
    assert_eq!(call(world, other, "AUTH other pw; SET b 0"), "+OK +OK");
    assert_eq!(call(world, client, "SET b 1"), "+OK");
    (0..6).for_each(|node| drop(ask(world, node, &["ACL", "DELUSER", "other"])));
    assert_eq!(call(world, client, "WAIT 1 0"), ":1");
}

#[test]
fn wait_confirms_writes_across_a_graceful_failover_only() {
    for (options, reply) in [(&[][..], ":2 :1"), (&["FORCE"], ":2 -ERR Earlier writes")] {
        let world = &mut cluster(&[]);
        let client = connect(world);
        call(world, client, "INCR b");
        fail_over(world, 3, options);
        world.run_for(3000);
        let replies = call(world, client, "INCR b; WAIT 1 0");
        assert!(replies.starts_with(reply), "{replies}");
        assert_eq!(call(world, client, "INCR b; WAIT 1 0"), ":3 :1");
    }
}

#[test]
fn a_purge_outlasts_a_graceful_failover_of_its_coordinator() {
    let world = &mut cluster(&[]);
    let client = connect(world);
    call(world, client, "SET b 1");
    ask(world, 0, &["CLIENT", "PAUSE", "3000", "WRITE"]);
    assert_eq!(call(world, client, "CACHE.PURGE b"), "");
    fail_over(world, 5, &[]);
    assert_eq!(read(world, client, 4000), ":1");
}

#[test]
fn the_lease_waits_of_a_connection_share_a_link_and_their_time() {
    let world = &mut cluster(&[]);
    let [holder, waiter] = [(); 2].map(|()| connect(world));
    call(world, holder, "CACHE.GET b WAIT 1000");
    assert_eq!(call(world, waiter, &["CACHE.GET b WAIT 1000"; 30].join("; ")), "");
    assert_eq!(world.node(5).unwrap().server.proxy.link_count(), 2);
    assert_eq!(read(world, waiter, 1300).matches("miss").count(), 30);
}

#[test]
fn a_blocked_client_counts_once_toward_its_users_limit() {
    let world = &mut cluster(&[]);
    ask(world, 0, &["ACL", "SETUSER", "app", "on", "nopass", "~*", "+@all"]);
    ask(world, 0, &["CONFIG", "SET", "user-limit", "app 0 0 2"]);
    let admitted = [(); 3].map(|()| {
        let worker = world.connect_to(0, PROXY_PORT).unwrap();
        call(world, worker, "AUTH app x; BLPOP b 0") == "+OK"
    });
    assert_eq!(admitted, [true, true, false]);
}

#[test]
fn a_user_cannot_escape_its_limit_by_declaring_a_link() {
    let world = &mut cluster(&[]);
    ask(world, 0, &["ACL", "SETUSER", "app", "on", "nopass", "+@all", "-acl"]);
    ask(world, 0, &["CONFIG", "SET", "user-limit", "app 0 0 1"]);
    let ([first, second], node) = ([(); 2].map(|()| world.connect(0).unwrap()), id(world, 0));
    assert_eq!(call(world, first, &format!("AUTH app x; _PROXY HELLO 1 {node} app 0")), "+OK +OK");
    assert!(call(world, second, "AUTH app x").contains("user-limit"));
}

#[test]
fn pubsub_fails_if_a_running_node_cannot_be_asked() {
    let world = &mut cluster(&[]);
    let (client, subscriber) = (connect(world), world.connect(4).unwrap());
    call(world, subscriber, "CONFIG SET maxclients 1; SUBSCRIBE n");
    let reply = call(world, client, "PUBSUB NUMSUB n");
    assert!(reply.contains("maxclients"), "{reply}");
}

#[test]
fn unexpectedly_long_replies_are_read_again_unless_a_write_follows() {
    let world = &mut cluster(&[("maxmemory", "4mb"), ("working-memory", "4mb")]);
    let [reader, writer] = [(); 2].map(|()| connect(world));
    for (client, last, held) in [(reader, "STRLEN c", 0..9_000_000), (writer, "DEL c", 12_000_000..20_000_000)] {
        call(world, client, "SETRANGE c 499999 x; GET b");
        world.pause(0, 400);
        assert_eq!(call(world, client, &format!("GET b; {}{last}", "GET c; ".repeat(28))), "");
        let bytes = world.memory_usage(5).unwrap().bytes_of(Account::Proxy);
        assert!(held.contains(&bytes), "{bytes}");
        assert_eq!(read(world, client, 2000).matches('x').count(), 28);
    }
}
