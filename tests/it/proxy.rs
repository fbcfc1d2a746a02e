//! The proxy port on three masters in one process. Transcripts also run here, as far as they apply.

use russet_core::base::disk::MemoryDisk;
use russet_core::base::{Account, LinkEnd, LinkId, LinkOwner};
use russet_core::resp::split_args;
use russet_node::LinkAddresses;
use russet_server::state::proxy::route::classify;
use russet_server::state::{Action, Handler};

use crate::runner::{Target, TestNode, Where, encode, run};

const PROXY_PORT: u16 = 7379;
/// The most that a node reads from a link in one turn.
const READ_BYTES: usize = 200_001;
/// The refusals at which transcripts end: the test, the database, the request and the exact reply.
const REFUSALS: &str = include_str!("../data/proxy-refusals.tsv");

/// Clients connect to node 0, which owns only slot 15495, that of the key `a`. Node 1 has `b` and `c`, and node 2 has `d`.
pub struct Proxied {
    nodes: Vec<TestNode>,
    links: Vec<Link>,
    /// The database that new clients select.
    db: &'static str,
    /// The highest value of the account of node 0 between two turns.
    peak_bytes: usize,
    /// The same for the output of its clients.
    peak_output_bytes: usize,
}

/// From a node to a client connection, or to an inbound bus link, of another node.
struct Link {
    from: (usize, LinkId),
    to: usize,
    bus: Option<LinkId>,
    unread: Vec<u8>,
}

impl Link {
    fn client(&self) -> String {
        format!("{:?}", self.from)
    }
}

impl Proxied {
    /// Database 1 is pinned.
    pub fn new(config: &[(&str, &str)], db: &'static str) -> Proxied {
        let cluster = [
            ("cluster-enabled", "yes"),
            ("cluster-node-timeout", "1000000000000"),
            ("cluster-databases", "16"),
            ("cluster-pinned-databases", "1"),
            ("proxy-port", "7379"),
        ];
        let start = |me: usize| {
            let line = |(index, slots): (usize, &str)| {
                let (myself, n) = (if index == me { "myself," } else { "" }, index + 1);
                format!("{n:040} 127.0.0.{n}:6379@16379 {myself}master - 0 0 {n} connected {slots}\n")
            };
            let text: String =
                ["15495", "0-8191", "8192-15494 15496-16383"].into_iter().enumerate().map(line).collect();
            let disk = MemoryDisk::default();
            disk.put("nodes.conf".as_ref(), format!("{text}vars currentEpoch 3 lastVoteEpoch 0\n").as_bytes());
            let mut node = TestNode::start_on(disk, &[&cluster, config].concat());
            node.links = Some(Vec::new());
            node
        };
        let mut this =
            Proxied { nodes: (0..3).map(start).collect(), links: Vec::new(), db, peak_bytes: 0, peak_output_bytes: 0 };
        for step in 1..=4 {
            this.pass_time(1_000_000);
            // Transcripts expect the date of a new node.
            this.nodes.iter_mut().for_each(|node| node.wall_us = -step * 1_000_000);
        }
        assert!(this.nodes.iter().all(|node| node.node.server.cluster.as_ref().is_some_and(|cluster| cluster.is_ok())));
        this
    }

    fn pass_time(&mut self, us: u64) {
        for node in &mut self.nodes {
            *node.host.clock_us.borrow_mut() += us;
            node.turn();
        }
        self.settle();
    }

    fn send(&mut self, client: &str, bytes: &[u8]) {
        if !self.nodes[0].is_connected(client) {
            self.nodes[0].connect(client, PROXY_PORT);
            self.nodes[0].send(client, format!("SELECT {}\r\n", self.db).as_bytes());
            self.nodes[0].read_raw(client);
        }
        self.nodes[0].send(client, bytes);
        self.settle();
    }

    /// Sends requests, separated by semicolons, in one write. Returns their replies in the same form.
    fn pipeline(&mut self, requests: &str) -> String {
        let encoded = requests.split("; ").flat_map(|request| encode(&split_args(request.as_bytes()).unwrap()));
        self.send("a", &encoded.collect::<Vec<_>>());
        std::iter::from_fn(|| self.nodes[0].read("a")).collect::<Vec<_>>().join("; ")
    }

    /// Sends a request to the ordinary port of all nodes, and returns the last reply.
    fn on_all(&mut self, argv: &[Vec<u8>]) -> Vec<u8> {
        self.nodes.iter_mut().fold(Vec::new(), |_, node| {
            node.send("operator", &encode(argv));
            node.read_raw("operator")
        })
    }

    /// Carries bytes between the nodes until none is left.
    fn settle(&mut self) {
        let mut quiet_rounds = 0;
        while quiet_rounds < 2 {
            quiet_rounds += 1;
            self.peak_bytes = self.peak_bytes.max(self.nodes[0].node.server.keyspace.ledger().bytes_of(Account::Proxy));
            let output_bytes = self.nodes[0].node.server.clients.iter().map(|client| client.out.len()).sum();
            self.peak_output_bytes = self.peak_output_bytes.max(output_bytes);
            for index in 0..self.nodes.len() {
                self.nodes[index].turn();
                for action in self.nodes[index].links.replace(Vec::new()).unwrap() {
                    quiet_rounds = 0;
                    self.apply(index, action);
                }
            }
            self.links.retain_mut(|link| {
                link.unread.extend(self.nodes[link.to].read_raw(&link.client()));
                let len = if self.nodes[link.from.0].node.takes_from(link.from.1) { READ_BYTES } else { 0 };
                let bytes: Vec<u8> = link.unread.drain(..len.min(link.unread.len())).as_slice().to_vec();
                let is_open = link.bus.is_some() || self.nodes[link.to].is_connected(&link.client());
                if !bytes.is_empty() {
                    quiet_rounds = 0;
                    self.nodes[link.from.0].node.link_received(link.from.1, &bytes);
                }
                if !is_open {
                    self.nodes[link.from.0].node.link_closed(link.from.1, LinkEnd::Lost);
                }
                is_open
            });
        }
    }

    fn apply(&mut self, index: usize, action: Action) {
        let ip = |index: usize| [127, 0, 0, index as u8 + 1].into();
        match action {
            Action::Connect { link, host, .. } => {
                let to = host.rsplit('.').next().unwrap().parse::<usize>().unwrap() - 1;
                let mut new = Link { from: (index, link), to, bus: None, unread: Vec::new() };
                match link.owner {
                    LinkOwner::Bus => {
                        new.bus = self.nodes[to].node.accept_link(LinkAddresses { peer: ip(index), local: ip(to) })
                    }
                    _ => _ = self.nodes[to].client(&new.client()),
                }
                self.links.push(new);
                self.nodes[index].node.link_opened(link, LinkAddresses { peer: ip(to), local: ip(index) });
            }
            Action::Send { link: id, bytes } => {
                self.nodes[index].node.link_sent(id, bytes.len());
                for link in &self.links {
                    match link.bus {
                        None if link.from == (index, id) => self.nodes[link.to].send(&link.client(), &bytes),
                        Some(bus) if link.from == (index, id) => self.nodes[link.to].node.link_received(bus, &bytes),
                        Some(bus) if (link.to, bus) == (index, id) => {
                            self.nodes[link.from.0].node.link_received(link.from.1, &bytes)
                        }
                        _ => {}
                    }
                }
            }
            Action::CloseLink { link: id, .. } => {
                for link in self.links.extract_if(.., |link| link.from == (index, id)) {
                    let (client, _) = self.nodes[link.to].stop_reading(&link.client());
                    self.nodes[link.to].node.disconnect(client);
                }
            }
            _ => unreachable!("not an action of a link"),
        }
    }
}

impl Target for Proxied {
    fn place(&self) -> Where {
        Where::Proxy
    }

    fn request(&mut self, client: &str, argv: &[Vec<u8>]) {
        self.send(client, &encode(argv));
    }

    fn reply(&mut self, client: &str, _expected: &str) -> Option<String> {
        self.nodes[0].read(client)
    }

    fn client_id(&mut self, client: &str) -> String {
        self.send(client, b"");
        self.nodes[0].client_id(client)
    }

    fn is_expected_refusal(&self, request: &str, reply: &str) -> bool {
        let row = [std::thread::current().name().unwrap_or_default(), self.db, request, reply].join("\t");
        let is_listed = REFUSALS.lines().any(|line| line == row);
        if !is_listed && reply.contains("(error)") {
            println!("If this refusal is documented, add it to tests/data/proxy-refusals.tsv:\n{row}");
        }
        is_listed
    }

    fn advance(&mut self, ms: u64) {
        self.nodes.iter_mut().for_each(|node| node.advance_ms(ms));
        self.settle();
    }
}

/// Runs a transcript of a standalone server in an ordinary and in a pinned database.
pub fn check_standalone(config: &[(&str, &str)], transcript: &str) {
    let is_of_topology = |name: &str| {
        ["cluster", "repl", "requirepass", "maxmemory", "databases"].iter().any(|start| name.starts_with(start))
    };
    if config.iter().any(|(name, _)| is_of_topology(name)) {
        return;
    }
    run(&mut Proxied::new(config, "0"), transcript);
    // These name the selected database, or need database 0.
    if !["__key", "FT.", "> MOVE "].iter().any(|text| transcript.contains(text)) {
        run(&mut Proxied::new(config, "1"), transcript);
    }
}

/// Does a transcript apply to the proxy port at this request? Not if it inspects one node.
pub fn applies(request: &str) -> bool {
    const OF_ONE_NODE: [&str; 12] = [
        "INFO",
        "SLOWLOG",
        "COMMANDLOG",
        "LATENCY",
        "CLIENT LIST",
        "CLIENT INFO",
        "CLIENT KILL",
        "MEMORY",
        "ACL LOG",
        "SCAN",
        "SELECT",
        "RESET",
    ];
    !OF_ONE_NODE.iter().any(|start| request.to_ascii_uppercase().starts_with(start))
}

#[test]
fn a_pipeline_keeps_the_order_of_local_forwarded_and_rejected_requests() {
    let mut cluster = Proxied::new(&[], "0");
    assert_eq!(
        cluster.pipeline("SET a 1; SET b 2; INCR a; GET; PING; MSET c 3 d 4 a 5; MGET d a x b d; DEL b c x; DBSIZE"),
        "OK; OK; (int) 2; (error) ERR wrong number of arguments for 'get' command; PONG; OK; [4 5 (nil) 2 4]; (int) 2; (int) 2"
    );
    cluster.send("a", b"GET d\r\n*x\r\n");
    assert_eq!(cluster.nodes[0].read_raw("a"), b"$1\r\n4\r\n-ERR Protocol error: invalid multibulk length\r\n");
    assert!(!cluster.nodes[0].is_connected("a"));
}

#[test]
fn a_pipeline_is_forwarded_in_batches() {
    let mut cluster = Proxied::new(&[], "0");
    cluster.nodes[1].node.server.stats.total_reads_processed = 0;
    assert!(cluster.pipeline(&["INCR b"; 1000].join("; ")).ends_with("(int) 999; (int) 1000"));
    assert!(cluster.nodes[1].node.server.stats.total_reads_processed < 20);
}

#[test]
fn the_port_presents_a_standalone_server_and_names_what_it_lacks() {
    let mut cluster = Proxied::new(&[], "0");
    for (request, text) in [
        ("HELLO 3", "mode: standalone"),
        ("INFO", "cluster_enabled:0"),
        ("CLUSTER SLOTS", "cluster support disabled"),
        ("MSETNX b 1 d 2", "The keys of 'msetnx' must share a slot"),
        ("CLIENT TRACKING ON", "'client|tracking' is not supported"),
        ("_PROXY END", "'_proxy|end' is not supported"),
        ("MULTI; SET b 1; SET d 1; EXEC", "proxy-split-transactions"),
        ("MULTI; SET b 1; FLUSHALL; EXEC", "'flushall' is not supported in a transaction"),
        ("WATCH b; WATCH d", "WATCH and its transaction must share a slot"),
    ] {
        let reply = cluster.pipeline(request);
        assert!(reply.contains(text), "{request}: {reply}");
    }
    assert_eq!(cluster.pipeline("DBSIZE"), "(int) 0");
}

#[test]
fn only_plain_transactions_are_split() {
    let mut cluster = Proxied::new(&[("proxy-split-transactions", "yes")], "0");
    let replies = cluster.pipeline("MULTI; MSET a 1 b x d 3; INCR b; PING; MGET d b a; DEL a d; EXEC");
    assert!(replies.ends_with("[OK (error) ERR value is not an integer or out of range PONG [3 x 1] (int) 2]"));
    for requests in ["WATCH b; MULTI; DEL b d; EXEC", "MULTI; EVAL return 1 d; DEL b; EXEC"] {
        assert!(cluster.pipeline(requests).contains("EXECABORT"), "{requests}");
    }
    assert_eq!(cluster.pipeline("GET b"), "x");
}

#[test]
fn a_scan_cursor_with_leading_zeros_continues_on_the_same_node() {
    let mut cluster = Proxied::new(&[], "0");
    assert_eq!(cluster.pipeline("MSET a 1 b 1 c 1 d 1"), "OK");
    let mut cursor = "0".to_owned();
    loop {
        let page = cluster.pipeline(&format!("SCAN {cursor} COUNT 1"));
        assert_eq!(cluster.pipeline(&format!("SCAN 0{cursor} COUNT 1")), page);
        cursor = page.split(['[', ' ']).nth(1).unwrap().to_owned();
        if cursor == "0" {
            break;
        }
    }
}

#[test]
fn scan_returns_each_key_once_with_cursors_that_fit_a_double() {
    for db in ["0", "1"] {
        let mut cluster = Proxied::new(&[], db);
        let mut keys: Vec<_> = (0..500).map(|n| format!("k{n}")).chain(["a".to_owned()]).collect();
        assert_eq!(cluster.pipeline(&format!("MSET {} 1", keys.join(" 1 "))), "OK");
        let (mut cursor, mut found) = (0, Vec::new());
        loop {
            let reply = cluster.pipeline(&format!("SCAN {cursor}")).replace(['[', ']'], "");
            let mut words = reply.split_whitespace();
            cursor = words.next().unwrap().parse::<u64>().unwrap();
            assert!(cursor < 1 << 53);
            assert!(found.len() <= keys.len(), "the scan repeats keys");
            found.extend(words.map(str::to_owned));
            if cursor == 0 {
                break;
            }
        }
        keys.sort();
        found.sort();
        assert_eq!(found, keys);
    }
}

#[test]
fn a_script_is_known_on_all_shards_and_cannot_cause_its_own_retry() {
    let mut cluster = Proxied::new(&[], "0");
    let script = "redis.call('INCR', KEYS[1]) return {err = 'MOVED 1 :1'}";
    let sha = russet_core::base::sha::sha1_hex(script.as_bytes());
    assert_eq!(
        cluster.pipeline(&format!("EVAL \"{script}\" 1 b; EVALSHA {sha} 1 d; MGET b d")),
        "(error) MOVED 1 :1; (error) MOVED 1 :1; [1 1]"
    );
}

#[test]
fn the_slow_log_names_the_application() {
    let mut cluster = Proxied::new(&[("slowlog-log-slower-than", "0")], "0");
    cluster.pipeline("CLIENT SETNAME shop; SET a 1; SET b 1; SET c 1");
    let logs = cluster.nodes.iter_mut().map(|node| node.ask("SLOWLOG GET -1")).collect::<String>();
    for key in ["a", "b", "c"] {
        let (_, rest) = logs.split_once(&format!("[SET {key} 1] ")).expect(&logs);
        assert_eq!(rest.split(' ').nth(1), Some("shop"), "{logs}");
    }
}

#[test]
fn the_callers_user_applies_on_the_master() {
    let mut cluster = Proxied::new(&[("masteruser", "node"), ("masterauth", "secret")], "0");
    for rule in ["app on >pw ~b +@all", "node on >secret +_proxy"] {
        assert_eq!(cluster.on_all(&split_args(format!("ACL SETUSER {rule}").as_bytes()).unwrap()), b"+OK\r\n");
    }
    assert!(cluster.pipeline("AUTH app pw; SET b 1").contains("no permissions to run the 'acl|setuser' command"));
    cluster.on_all(&split_args(b"ACL SETUSER node +acl|setuser").unwrap());
    assert_eq!(cluster.pipeline("INCR b; GET c"), "(int) 1; (error) NOPERM No permissions to access a key");
    assert!(cluster.pipeline("EVAL \"return redis.call('GET', '{b}x')\" 1 b").contains("No permissions"));
    cluster.nodes[1].ask("ACL SETUSER app -multi -del");
    assert!(cluster.pipeline("MULTI; INCR b; DEL b; EXEC; GET b").ends_with("the 'del' command; 1"));
}

#[test]
fn every_shard_lists_only_the_keys_that_the_user_may_read() {
    for db in ["0", "1"] {
        let mut cluster = Proxied::new(&[], db);
        cluster.on_all(&split_args(b"ACL SETUSER app on nopass ~b +@all").unwrap());
        cluster.on_all(&split_args(b"ACL SETUSER agent on nopass +@all").unwrap());
        assert_eq!(cluster.pipeline("MSET a 1 b 1 c 1 d 1"), "OK");
        assert_eq!(cluster.pipeline("SCAN 0 UNFILTERED COUNT 100"), cluster.pipeline("SCAN 0 COUNT 100"));
        assert_eq!(cluster.pipeline("AUTH app x; KEYS *; RANDOMKEY"), "OK; [b]; b");
        let mut cursor = "0".to_owned();
        let mut found = Vec::new();
        loop {
            let reply = cluster.pipeline(&format!("SCAN {cursor}")).replace(['[', ']'], "");
            let mut words = reply.split_whitespace().map(str::to_owned);
            cursor = words.next().unwrap();
            found.extend(words);
            if cursor == "0" {
                break;
            }
        }
        assert_eq!(found, ["b"]);
        assert!(cluster.pipeline("SCAN 0 UNFILTERED").starts_with("(error) NOPERM UNFILTERED"));
        assert!(cluster.pipeline("AUTH agent x; SCAN 0").starts_with("OK; (error) NOPERM"));
    }
}

#[test]
fn the_ordinary_port_of_a_cluster_lists_only_the_keys_that_the_user_may_read() {
    let mut cluster = Proxied::new(&[], "0");
    let node = &mut cluster.nodes[0];
    let others: String = (0..2000).map(|number| format!(" {{a}}other:{number} v")).collect();
    assert_eq!(node.ask(&format!("MSET {{a}}shop:1 v {{a}}shop:2 v{others}")), "OK");
    assert_eq!(node.ask("ACL SETUSER default resetkeys ~{a}shop:*"), "OK");
    let reply = node.ask("CLUSTERSCAN 0-{a}-0 COUNT 10000");
    assert!(reply.matches("shop").count() == 2 && !reply.contains("other"), "{reply}");
    assert!(node.ask("CLUSTER GETKEYSINSLOT 15495 10").starts_with("(error) NOPERM"));
    assert_eq!(node.ask("ACL SETUSER default allkeys"), "OK");
    assert!(node.ask("CLUSTER GETKEYSINSLOT 15495 10").contains("other"));
}

#[test]
fn a_relayed_subscription_belongs_to_the_user_who_made_it() {
    let mut cluster = Proxied::new(&[], "0");
    cluster.on_all(&split_args(b"ACL SETUSER first on nopass &* +@all").unwrap());
    cluster.on_all(&split_args(b"ACL SETUSER second on nopass &* +@all").unwrap());
    cluster.pipeline("HELLO 3 AUTH first x; SSUBSCRIBE b; AUTH second x");
    cluster.on_all(&split_args(b"ACL SETUSER second resetchannels &c").unwrap());
    assert!(cluster.pipeline("SSUBSCRIBE c").ends_with("Unsubscribe from them first"));
    cluster.nodes[1].ask("SPUBLISH b news");
    cluster.settle();
    assert_eq!(cluster.nodes[0].read("a").as_deref(), Some(">[smessage b news]"));
    cluster.on_all(&split_args(b"ACL SETUSER first resetchannels").unwrap());
    cluster.settle();
    assert!(!cluster.nodes[0].is_connected("a"));
}

#[test]
fn a_second_user_adds_to_the_relayed_subscriptions_that_it_may_have_too() {
    let mut cluster = Proxied::new(&[], "0");
    cluster.on_all(&split_args(b"ACL SETUSER second on nopass &b &c +@all").unwrap());
    let replies = cluster.pipeline("HELLO 3; SSUBSCRIBE b; AUTH second x; SSUBSCRIBE c");
    assert!(replies.ends_with(">[ssubscribe c (int) 2]"), "{replies}");
}

#[test]
fn a_message_that_exceeds_a_bus_packet_is_not_sent() {
    let mut cluster = Proxied::new(&[], "0");
    let server = &mut cluster.nodes[0].node.server;
    // Zeroed pages take no memory until they are touched.
    let message = vec![0; 1 << 30];
    server.cluster.as_mut().unwrap().publish(server.now, b"channel", &message, false);
    assert!(!cluster.nodes[0].ask("CLUSTER INFO").contains("cluster_stats_messages_publish_sent"));
    cluster.nodes[0].ask("PUBLISH channel text");
    assert!(cluster.nodes[0].ask("CLUSTER INFO").contains("cluster_stats_messages_publish_sent:2"));
}

#[test]
fn an_application_user_cannot_publish_on_the_sentinels_channel() {
    let script = "EVAL \"return redis.call('PUBLISH', '__sentinel__:hello', 'text')\" 1";
    for db in ["0", "1"] {
        for (rules, is_denied) in [("", true), ("(+publish &__sentinel__:hello)", false)] {
            let mut cluster = Proxied::new(&[], db);
            let user = format!("ACL SETUSER app on nopass ~* &* +@all -@admin {rules}");
            assert_eq!(cluster.on_all(&split_args(user.as_bytes()).unwrap()), b"+OK\r\n");
            assert_eq!(cluster.pipeline("AUTH app any"), "OK");
            for requests in [
                "PUBLISH __sentinel__:hello text",
                "MULTI; INCR b; PUBLISH __sentinel__:hello text; EXEC",
                &format!("{script} a"),
                &format!("{script} b"),
            ] {
                let replies = cluster.pipeline(requests);
                assert_eq!(replies.contains("No permissions to access a channel"), is_denied, "{requests}: {replies}");
                assert_eq!(replies.contains("(int) 0"), !is_denied, "{requests}: {replies}");
            }
        }
    }
}

#[test]
fn a_fill_ends_a_lease_wait_on_the_same_connection() {
    let mut cluster = Proxied::new(&[], "0");
    let reply = cluster.pipeline("CACHE.GET b WAIT 5000");
    let token = reply.trim_end_matches(']').rsplit(' ').next().unwrap();
    assert_eq!(cluster.pipeline("CACHE.GET b WAIT 5000"), "");
    let replies = cluster.pipeline(&format!("CACHE.SET b v TOKEN {token}"));
    assert!(replies.starts_with("[hit v (nil)]; "), "{replies}");
}

#[test]
fn a_lease_wait_keeps_the_option_bypass() {
    let mut cluster = Proxied::new(&[], "0");
    cluster.pipeline("CACHE.GET b");
    for node in &mut cluster.nodes {
        node.ask("CONFIG SET min-replicas-to-write 1");
    }
    assert_eq!(cluster.pipeline("CACHE.GET b WAIT 5000 BYPASS"), "[bypass (nil) (nil)]");
}

#[test]
fn a_departed_client_pops_nothing_and_its_writes_complete() {
    let mut cluster = Proxied::new(&[], "0");
    cluster.send("waiter", b"BLPOP b 0\r\n");
    cluster.nodes[0].connect("writer", PROXY_PORT);
    cluster.nodes[0].send("writer", &b"INCR d\r\n".repeat(300));
    for name in ["waiter", "writer"] {
        let id = russet_server::state::ClientId(cluster.nodes[0].client_id(name).parse().unwrap());
        if cluster.nodes[0].node.end_input(id) {
            cluster.nodes[0].stop_reading(name);
            cluster.nodes[0].node.disconnect(id);
        }
    }
    cluster.settle();
    assert!(!cluster.nodes[0].is_connected("writer"));
    assert_eq!(cluster.pipeline("RPUSH b x; LLEN b; GET d"), "(int) 1; (int) 1; 300");
}

#[test]
fn a_master_with_a_renamed_multi_is_refused() {
    let mut cluster = Proxied::new(&[], "0");
    cluster.nodes[1].node.server.commands.rename(b"multi", b"other");
    assert!(cluster.pipeline("MULTI; INCR b; EXEC").contains("'multi' must not be changed by rename-command"));
    assert_eq!(cluster.nodes[1].ask("GET b"), "(nil)");
    assert!(cluster.pipeline("SSUBSCRIBE b").contains("cannot use node 127.0.0.2:6379"));
}

#[test]
fn a_paused_write_delays_no_read_of_another_client() {
    let mut cluster = Proxied::new(&[], "0");
    cluster.nodes[1].ask("CLIENT PAUSE 1000 WRITE");
    cluster.send("writer", b"MULTI\r\nINCR b\r\nEXEC\r\nINCR b\r\n");
    assert_eq!(cluster.pipeline("GET b; WATCH c; MULTI; INCR c; EXEC"), "(nil); OK; OK; QUEUED");
    (0..12).for_each(|_| cluster.pass_time(100_000));
    assert_eq!(cluster.nodes[0].read_raw("a"), b"*1\r\n:1\r\n");
    assert_eq!(cluster.nodes[0].read_raw("writer"), b"+OK\r\n+QUEUED\r\n*1\r\n:1\r\n:2\r\n");
}

#[test]
fn an_open_slot_delays_a_flush_but_not_a_script_without_keys() {
    let mut cluster = Proxied::new(&[], "0");
    assert_eq!(cluster.pipeline("SET a 1"), "OK");
    let set_slot = |cluster: &mut Proxied, state: &str| {
        cluster.nodes[0].send("operator", format!("CLUSTER SETSLOT 15495 {state}\r\n").as_bytes());
        cluster.pass_time(100_000);
    };
    set_slot(&mut cluster, &format!("MIGRATING {:040}", 2));
    assert_eq!(cluster.pipeline("EVAL return 0; DBSIZE; FLUSHALL"), "(nil); (int) 1");
    set_slot(&mut cluster, "STABLE");
    assert_eq!(cluster.pipeline("DBSIZE"), "OK; (int) 0");
}

#[test]
fn every_command_is_classified() {
    let node = TestNode::new(&[]);
    let commands = node.node.server.commands.iter().map(|(_, entry)| entry);
    let missing = commands.filter(|entry| {
        !matches!(entry.command.handler, Handler::Container(_)) && classify(&entry.full_name, entry.info()).is_none()
    });
    assert_eq!(missing.map(|entry| &entry.full_name[..]).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn a_script_that_would_cover_one_shard_fails_before_it_changes_anything() {
    let (mut spread, mut pinned) = (Proxied::new(&[], "0"), Proxied::new(&[], "1"));
    spread.pipeline("MSET a 1 b 2");
    for (call, keys) in [("'KEYS', '*'", "0"), ("'FLUSHDB'", "0"), ("'DEL', 'a'", "0"), ("'SCAN', 0", "1 b")] {
        let request = format!("EVAL \"redis.call({call})\" {keys}");
        assert!(spread.pipeline(&request).contains("a pinned database"), "{request}");
        assert!(spread.pipeline(&format!("MULTI; {request}; EXEC")).contains("a pinned database"), "{request}");
        assert_eq!(pinned.pipeline(&request), "(nil)");
    }
    assert!(pinned.pipeline("EVAL \"redis.call('FLUSHALL')\" 0").contains("Use FLUSHDB"));
    assert_eq!(spread.pipeline("EVAL \"return #redis.call('TIME')\" 0; DBSIZE"), "(int) 2; (int) 2");
}

#[test]
fn a_long_pipeline_is_read_only_as_fast_as_it_is_forwarded() {
    let mut cluster = Proxied::new(&[], "0");
    cluster.pipeline("GET b");
    let megabyte = encode(&[b"SET".to_vec(), b"b".to_vec(), vec![b'x'; 10_000]]).repeat(100);
    let is_read = |node: &mut TestNode| {
        let index = node.client("a");
        !node.node.pause_reading(index)
    };
    let entry = &mut cluster.nodes[0];
    let read = (0..10).take_while(|_| {
        entry.send("a", &megabyte);
        is_read(entry)
    });
    assert!((4..=6).contains(&read.count()));
    cluster.settle();
    assert!(is_read(&mut cluster.nodes[0]));
}

/// The entry node has the smallest budget, and evicts nothing.
fn short_of_memory(db: &'static str) -> Proxied {
    let mut cluster = Proxied::new(&[("proxy-split-transactions", "yes")], db);
    cluster.nodes[0].send("operator", b"CONFIG SET maxmemory 1mb working-memory 4mb\r\n");
    cluster
}

#[test]
fn a_long_request_is_stored_once() {
    let value: Vec<u8> = b"0123456".repeat(1_000_000);
    let set = encode(&[b"SET".to_vec(), b"b".to_vec(), value.clone()]);
    let appends = encode(&[b"APPEND".to_vec(), b"b".to_vec(), value[..70_000].to_vec()]).repeat(100);
    let transaction = |commands: &[u8]| [b"MULTI\r\n", commands, b"EXEC\r\n"].concat();
    for request in [transaction(&set), transaction(&appends), set] {
        let mut cluster = Proxied::new(&[], "0");
        cluster.pipeline("GET b");
        cluster.send("writer", &request);
        assert_eq!(cluster.nodes[0].node.server.proxy.link_count(), 2, "the shared link stays free");
        assert!(cluster.peak_bytes < 11_000_000, "{}", cluster.peak_bytes);
        cluster.send("a", b"GET b\r\n");
        assert!(cluster.nodes[0].take_bulk("a") == value);
    }
}

#[test]
fn a_long_reply_is_streamed_while_memory_is_short() {
    let keys: Vec<_> = (0..2500).map(|n| format!("k{n}")).collect();
    let padding = "x".repeat(5000);
    let values: String = keys.iter().map(|key| format!("${}\r\n{key}{padding}\r\n", key.len() + 5000)).collect();
    let pairs = keys.iter().flat_map(|key| [key.clone(), format!("{key}{padding}")]);
    let mset = encode(&["MSET".to_owned()].into_iter().chain(pairs).map(String::into_bytes).collect::<Vec<_>>());
    for db in ["0", "1"] {
        let mut cluster = short_of_memory(db);
        cluster.send("writer", &mset);
        (0..10).for_each(|_| cluster.pass_time(50_000));
        assert_eq!(cluster.nodes[0].read_raw("writer"), b"+OK\r\n");
        cluster.peak_bytes = 0;
        for request in [format!("MGET {}", keys.join(" ")), format!("MULTI\r\nGET {}\r\nEXEC", keys.join("\r\nGET "))] {
            cluster.send("a", format!("{request}\r\nPING\r\n").as_bytes());
            (0..10).for_each(|_| cluster.pass_time(5000));
            assert!(cluster.nodes[0].read_raw("a").ends_with(format!("*2500\r\n{values}+PONG\r\n").as_bytes()));
            assert!(cluster.peak_bytes < 8_000_000, "{}", cluster.peak_bytes);
        }
    }
}

#[test]
fn an_unread_long_reply_waits_on_its_master_and_harms_no_other_client() {
    for ending in ["another request", "departure", "failure"] {
        let mut cluster = short_of_memory("0");
        assert_eq!(cluster.pipeline("SETRANGE b 11999999 x"), "(int) 12000000");
        cluster.send("reader", b"");
        let (id, index) = cluster.nodes[0].stop_reading("reader");
        cluster.nodes[0].node.receive(index, b"GET b\r\n");
        cluster.settle();
        let paused = cluster.links.iter().position(|link| link.unread.len() > 4_000_000).expect("an unread link");
        match ending {
            "departure" => cluster.nodes[0].node.disconnect(id),
            "failure" => cluster.nodes[0].node.link_closed(cluster.links.remove(paused).from.1, LinkEnd::Lost),
            _ => {}
        }
        assert_eq!(cluster.pipeline("INCR c"), "(int) 1", "{ending}");
        assert_eq!(cluster.nodes[0].node.server.proxy.busy_session(index).is_some(), ending == "another request");
    }
}

#[test]
fn the_replies_of_a_reset_connection_are_dropped_and_its_writes_execute() {
    let random = "SRANDMEMBER b -120000";
    let split = format!("MULTI\r\nGET d\r\n{random}\r\nEXEC");
    for (request, links) in [("GET c", 1), (random, 1), (&format!("MULTI\r\n{random}\r\nEXEC"), 1), (&split, 3)] {
        let mut cluster = short_of_memory("0");
        cluster.pipeline(&format!("SETRANGE c 11999999 x; SADD b {}", "x".repeat(100)));
        cluster.send("reader", b"");
        let (id, index) = cluster.nodes[0].stop_reading("reader");
        cluster.nodes[0].node.receive(index, format!("{request}\r\nINCR {{b}}n\r\n").as_bytes());
        let has_own_link = cluster.nodes[0].node.server.proxy.link_count() > 1;
        assert_eq!(has_own_link, request.contains(random), "an endless reply would block the shared link");
        cluster.nodes[0].node.detach(id);
        cluster.peak_output_bytes = 0;
        cluster.settle();
        assert!(cluster.peak_output_bytes < 1_000_000, "{request}: {}", cluster.peak_output_bytes);
        assert_eq!(cluster.pipeline("GET {b}n"), "1", "{request}");
        assert_eq!(cluster.nodes[0].node.server.proxy.link_count(), links, "{request}");
    }
}

#[test]
fn a_long_transaction_returns_null_if_a_watched_key_has_changed() {
    let mut cluster = Proxied::new(&[], "0");
    cluster.pipeline("WATCH b; SET b 1");
    let scripts = format!("EVALSHA {:040} 1 b\r\n", 0).repeat(17_000);
    cluster.send("a", format!("MULTI\r\n{scripts}PUBLISH n 1\r\nEXEC\r\n").as_bytes());
    assert!(cluster.nodes[0].read_raw("a").ends_with(b"+QUEUED\r\n*-1\r\n"));
}

#[test]
fn a_transaction_that_cannot_fit_is_refused_while_it_is_queued() {
    let set = encode(&[b"SET".to_vec(), b"b".to_vec(), vec![b'x'; 1_000_000]]);
    for (count, ending) in [(3, "+OK\r\n"), (8, "previous errors.\r\n")] {
        let mut cluster = short_of_memory("0");
        cluster.nodes[0].node.server.memory.process_limit = 10_000_000;
        cluster.send("a", &[b"MULTI\r\n", &set.repeat(count)[..], b"EXEC\r\n"].concat());
        let replies = String::from_utf8(cluster.nodes[0].read_raw("a")).unwrap();
        assert!(replies.ends_with(ending) && replies.contains("-OOM") == (count == 8), "{replies}");
    }
}

#[test]
fn a_long_transaction_needs_no_link_on_the_master_of_its_pinned_database() {
    let set = encode(&[b"SET".to_vec(), b"b".to_vec(), vec![b'x'; 1 << 20]]);
    let mut cluster = Proxied::new(&[], "1");
    for node in &mut cluster.nodes {
        node.connect("a", PROXY_PORT);
        node.send("a", &[b"SELECT 1\r\nMULTI\r\n", &set[..], b"DEL b d\r\nEXEC\r\n"].concat());
    }
    cluster.settle();
    assert!(cluster.nodes.iter_mut().all(|node| node.read_raw("a").ends_with(b"*2\r\n+OK\r\n:1\r\n")));
    assert_eq!(cluster.nodes.iter().map(|node| node.node.server.proxy.stats().forwarded).sum::<u64>(), 2);
}

#[test]
fn a_script_for_a_local_slot_needs_no_link_and_follows_the_same_rules() {
    let mut cluster = Proxied::new(&[], "0");
    let [one, two] = ["return(1)", "return(2)"].map(|script| russet_core::base::sha::sha1_hex(script.as_bytes()));
    assert_eq!(cluster.pipeline(&format!("EVAL return(1) 1 a; EVALSHA {one} 1 a")), "(int) 1; (int) 1");
    assert!(cluster.pipeline("EVAL \"redis.call('FLUSHDB')\" 1 a").contains("a pinned database"));
    assert_eq!(cluster.nodes[0].node.server.proxy.link_count(), 0);
    assert_eq!(cluster.pipeline(&format!("EVALSHA {one} 1 b; EVAL return(2) 1 b")), "(int) 1; (int) 2");
    assert_eq!(cluster.pipeline(&format!("EVALSHA {two} 1 a")), "(int) 2");
}

#[test]
fn the_unused_links_of_a_burst_are_closed_over_several_turns() {
    let mut cluster = Proxied::new(&[], "0");
    let link_count = |cluster: &Proxied| cluster.nodes[0].node.server.proxy.link_count();
    for number in 0..70 {
        cluster.send(&number.to_string(), b"BLPOP b 0\r\n");
    }
    cluster.nodes[1].ask(&format!("RPUSH b{}", " element".repeat(70)));
    cluster.settle();
    assert_eq!(link_count(&cluster), 70);
    cluster.pass_time(60_000_000);
    assert!((1..70).contains(&link_count(&cluster)));
    cluster.pass_time(100_000);
    cluster.pass_time(100_000);
    assert_eq!(link_count(&cluster), 0);
}
