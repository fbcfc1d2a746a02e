//! No replica receives a write that it would skip. The tests play the replicas, and the master of a chain.

use crate::runner::{TestNode, encode};

/// The options that each kind of replica sends with REPLCONF.
const REDIS: &str = "listening-port 7000 capa eof capa psync2";
const RUSSET_0_3: &str = "listening-port 7000 capa eof capa psync2 capa russet";
const RUSSET_0_4: &str = "listening-port 7000 capa eof capa psync2 capa russet capa redis-8.12 capa timeseries";
const RUSSET_0_9: &str = RUSSET_0_4;
const VALKEY_9_1: &str = "listening-port 7000 capa eof capa psync2 version 9.1.0";
const VALKEY_9_2: &str = "listening-port 7000 capa eof capa psync2 version 9.2.0";
const RUSSET_NEWEST: &str = "listening-port 7000 capa eof capa psync2 capa russet capa redis-8.12 capa timeseries \
                             capa bitmaps capa path-hashes capa deleted-pending";

const PHSET: &str = "PHSET s /a FIELDS 1 f v";
const SADDEX: &str = "SADDEX s EX 1000 MEMBERS 1 a";
const LMOVEM: &str = "LMOVEM l m LEFT LEFT";
const VAMANA: &str = "FT.CREATE v SCHEMA v VECTOR SVS-VAMANA 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";

#[test]
fn commands_are_refused_throughout_a_sync_with_an_rdb_channel() {
    let mut node = TestNode::new(&[]);
    let reply = request_sync(&mut node, "stream", &format!("{REDIS} capa rdb-channel-repl"), "PSYNC ? -1");
    let client_id = reply.trim().strip_prefix("+RDBCHANNELSYNC ").expect("an offer");
    assert!(is_refused(&mut node));
    let options = format!("{REDIS} rdb-only 1 rdb-channel 1 main-ch-client-id {client_id}");
    request_sync(&mut node, "snapshot", &options, "PSYNC ? -1");
    for _ in 0..10 {
        assert!(is_refused(&mut node));
        node.advance_ms(1000);
    }
}

#[test]
fn commands_are_refused_before_a_dual_channel_replica_asks_for_the_stream() {
    let mut node = TestNode::new(&[("dual-channel-replication-enabled", "yes")]);
    let reply = request_sync(&mut node, "stream", &format!("{REDIS} capa dual-channel version 9.0.0"), "PSYNC ? -1");
    assert_eq!(reply, "+DUALCHANNELSYNC\r\n");
    assert!(is_refused(&mut node));
}

#[test]
fn a_replica_at_the_same_address_replaces_only_a_disconnected_one() {
    let mut node = TestNode::new(&[]);
    request_sync(&mut node, "older", REDIS, "PSYNC ? -1");
    request_sync(&mut node, "current", RUSSET_0_4, "PSYNC ? -1");
    assert!(is_refused(&mut node));
    node.ask("CLIENT KILL TYPE replica");
    node.advance_ms(1000);
    assert!(is_refused(&mut node));
    request_sync(&mut node, "upgraded", RUSSET_0_4, "PSYNC ? -1");
    assert!(!is_refused(&mut node));
}

#[test]
fn a_function_is_registered_twice_only_if_all_replicas_accept_that() {
    let register = "redis.register_function('f', function() end) ";
    for (options, count, is_accepted) in [(RUSSET_0_9, 1, true), (RUSSET_0_9, 2, false), (RUSSET_NEWEST, 2, true)] {
        let mut node = TestNode::new(&[]);
        request_sync(&mut node, "r", options, "PSYNC ? -1");
        let reply = node.ask(&format!("FUNCTION LOAD \"#!lua name=l\\n{}\"", register.repeat(count)));
        let expected = if is_accepted { "l" } else { "(error) ERR A second registration of a function cannot be used" };
        assert!(reply.starts_with(expected), "{options}: {reply}");
    }
}

#[test]
fn a_client_of_sync_counts_only_if_it_is_a_server() {
    for (options, is_server) in [(REDIS, true), ("capa eof", false), ("capa psync2 rdb-only 1", false)] {
        let mut node = TestNode::new(&[]);
        request_sync(&mut node, "r", options, "SYNC");
        assert_eq!(is_refused(&mut node), is_server, "{options}");

        let mut node = TestNode::new(&[]);
        node.ask(SADDEX);
        let reply = request_sync(&mut node, "r", options, "SYNC");
        assert_eq!(reply.starts_with("-NOMASTERLINK"), is_server, "{options}");
    }
}

#[test]
fn a_chained_replica_is_disconnected_before_a_write_that_it_would_skip() {
    let streams = [
        commands(&["SADD s a", "SPEXPIREAT s 99999999999999 MEMBERS 1 a"]),
        commands(&["MULTI", "SET k v", "BLESS SET k NO-EVICT", "DEL k", "EXEC"]),
        commands(&["saddex s MEMBERS 1 a"]),
        commands(&["CMS.INITBYDIM m 9 2 CELL_SIZE 1"]),
        commands(&["CMS.INITBYDIM m 9 2", "CMS.INCRBY m a 5 a -1"]),
        commands(&["TS.CREATE t"]),
        commands(&["FT.SUGADD d a 1"]),
        commands(&["FT.DICTADD d a"]),
        commands(&[VAMANA]),
        restore_of(SADDEX),
        restore_of("TS.CREATE s"),
        restore_of("CMS.INITBYDIM s 9 2 CELL_SIZE 1"),
    ];
    for stream in streams {
        let mut node = replica_node(&[]);
        attach(&mut node, "older", RUSSET_0_3);
        attach(&mut node, "current", RUSSET_0_4);
        receive_from_master(&mut node, &stream);
        assert!(!node.is_connected("older"), "{}", stream.escape_ascii());
        assert_eq!(node.read_raw("older"), b"");
        assert_eq!(node.read_raw("current"), stream);
    }
}

#[test]
fn a_command_is_refused_only_beside_a_replica_that_is_not_known_to_have_it() {
    let requests = ["HEXPIRE h 9 FIELDS 1 a", "HSETEX h EX 9 FIELDS 1 a 1", "BITOP ONE a b", "ARSET r 0 v", LMOVEM];
    let redis_8 = &format!("{REDIS} capa rdb-channel-repl");
    // The last number is that of the requests that are accepted.
    let replicas = [
        (REDIS, "10", 0),
        (REDIS, "12", 1),
        (redis_8, "10", 2),
        (redis_8, "12", 3),
        (redis_8, "14", 4),
        (REDIS, "15", 5),
        (&format!("{REDIS} version 8.1.0"), "17", 0),
        (&format!("{REDIS} version 9.2.2"), "17", 2),
        (RUSSET_0_3, "10", 5),
    ];
    for (options, assumed, accepted_count) in replicas {
        let mut node = master_node();
        node.ask(&format!("CONFIG SET replica-assumed-rdb-version {assumed}"));
        attach(&mut node, "r", options);
        for (index, request) in requests.iter().enumerate() {
            let is_accepted = !node.ask(request).contains("a replica whose version lacks it");
            assert_eq!(is_accepted, index < accepted_count, "{request} beside {options} and {assumed}");
        }
        assert!(node.is_connected("r"));
    }
}

#[test]
fn the_refusal_names_the_setting_that_ends_it() {
    let mut node = master_node();
    attach(&mut node, "r", REDIS);
    assert!(node.ask(LMOVEM).contains("if it runs Redis 8.10 or later, set replica-assumed-rdb-version 15"));
    node.ask("CONFIG SET replica-assumed-rdb-version 15");
    node.advance_ms(1000);
    assert!(!node.ask(LMOVEM).contains("replica"));
}

#[test]
fn redis_7_4_receives_the_increment_of_an_expiring_field_without_hsetex() {
    let mut node = master_node();
    node.ask("CONFIG SET replica-assumed-rdb-version 12");
    attach(&mut node, "r", REDIS);
    for request in ["HSET h a 1", "HPEXPIREAT h 9999999999000 FIELDS 1 a"] {
        node.ask(request);
    }
    node.read_raw("r");
    node.ask("HINCRBYFLOAT h a 1.5");
    let expected = commands(&["MULTI", "HSET h a 2.5", "HPEXPIREAT h 9999999999000 FIELDS 1 a", "EXEC"]);
    assert_eq!(node.read_raw("r"), expected);
}

#[test]
fn redis_7_is_not_forwarded_the_newer_commands_of_another_master() {
    let streams = [
        commands(&["MSETEX 1 a 1"]),
        commands(&["XDELEX s IDS 1 1-0"]),
        commands(&["XADD s KEEPREF 1-0 f v"]),
        commands(&["XADD s IDMP p i 1-0 f v"]),
        commands(&["HPEXPIREAT h 9999999999000 FIELDS 1 a"]),
        commands(&["BITOP ONE a b"]),
        commands(&["ZUNIONSTORE a 1 b AGGREGATE COUNT"]),
        commands(&["VADD v VALUES 1 1 e"]),
        commands(&["ARSET r 0 v"]),
        commands(&[LMOVEM]),
        restore_of("SADD s a"),
    ];
    for stream in streams {
        let mut node = replica_node(&[]);
        attach(&mut node, "redis", REDIS);
        attach(&mut node, "russet", RUSSET_0_3);
        receive_from_master(&mut node, &stream);
        assert!(!node.is_connected("redis"), "{}", stream.escape_ascii());
        assert_eq!(node.read_raw("redis"), b"");
        assert_eq!(node.read_raw("russet"), stream);
    }
}

#[test]
fn a_chained_replica_receives_the_writes_that_it_supports() {
    let mut node = replica_node(&[("replica-read-only", "no")]);
    attach(&mut node, "redis", REDIS);
    // The writes of a replica's own clients are not forwarded.
    node.send("local", &restore_of(SADDEX));
    assert_eq!(node.read_raw("local"), b"+OK\r\n");
    let stream =
        commands(&["SET saddex bless", "CMS.INITBYDIM m 9 2", "CMS.INCRBY m -1 1", "TS.CREATE t", "FT.DICTADD d a"]);
    receive_from_master(&mut node, &stream);
    assert_eq!(node.read_raw("redis"), stream);
    assert!(node.is_connected("redis"));
}

#[test]
fn a_chained_replica_that_waits_for_its_snapshot_is_disconnected() {
    let mut node = replica_node(&[]);
    request_sync(&mut node, "older", REDIS, "PSYNC ? -1");
    request_sync(&mut node, "current", RUSSET_0_4, "PSYNC ? -1");
    receive_from_master(&mut node, &commands(&[SADDEX]));
    node.advance_ms(10_000);
    assert!(!node.is_connected("older"));
    assert!(!read_text(&mut node, "older").contains("FULLRESYNC"));
    assert!(read_text(&mut node, "current").contains("FULLRESYNC"));
}

#[test]
fn a_chained_replica_that_loads_its_snapshot_is_disconnected() {
    let mut node = replica_node(&[]);
    request_sync(&mut node, "older", REDIS, "PSYNC ? -1");
    node.advance_ms(10_000);
    assert!(read_text(&mut node, "older").contains("FULLRESYNC"));
    receive_from_master(&mut node, &commands(&[SADDEX, "DEL s"]));
    assert!(!node.is_connected("older"));
    assert_eq!(node.read_raw("older"), b"");
}

#[test]
fn a_master_disconnects_a_replica_before_a_write_that_was_not_refused() {
    let mut node = master_node();
    attach(&mut node, "older", REDIS);
    assert_eq!(node.ask("DEBUG REPLICATE BLESS CLEAR k NO-EVICT"), "OK");
    assert!(!node.is_connected("older"));
    assert_eq!(node.read_raw("older"), b"");
}

#[test]
fn a_partial_resync_is_refused_only_across_a_write_that_would_be_skipped() {
    let script = "redis.call('SADDEX','s','EX',9,'MEMBERS',1,'a')";
    let requests = [
        commands(&[SADDEX]),
        commands(&["MULTI", "SET k v", SADDEX, "EXEC"]),
        commands(&[&format!("EVAL {script} 0")]),
        commands(&["CMS.INITBYDIM s 9 2", "CMS.INCRBY s a 5 a -1"]),
        commands(&[VAMANA]),
        restore_of(SADDEX),
    ];
    for request in requests {
        let mut node = master_node();
        let before = psync_at_end(&mut node);
        node.send("writer", &request);
        let after = psync_at_end(&mut node);
        node.ask("DEL s");
        assert!(!resumes(&mut node, "behind", REDIS, &before), "{}", request.escape_ascii());
        assert!(resumes(&mut node, "past", REDIS, &after), "{}", request.escape_ascii());
        assert!(resumes(&mut node, "upgraded", RUSSET_0_4, &before));
    }
}

#[test]
fn a_command_that_replicates_no_feature_costs_no_full_sync() {
    let mut node = master_node();
    let before = psync_at_end(&mut node);
    for request in [
        "CMS.INCRBY missing a -1",
        "TS.CREATE t RETENTION x",
        "SEXPIRE missing 9 MEMBERS 1 a",
        "SADDEX s MXX EX 9 MEMBERS 1 a",
        "SADDEX s MEMBERS 2 a b",
        "SEXPIRE s 0 MEMBERS 1 a",
        "FT.SUGADD s a 1",
        "EVAL \"redis.set_repl(redis.REPL_AOF) redis.call('TS.CREATE','t') redis.call('DEL','t')\" 0",
    ] {
        node.ask(request);
    }
    assert!(resumes(&mut node, "older", RUSSET_0_3, &before));
}

#[test]
fn a_promoted_replica_knows_the_features_in_its_backlog() {
    let mut node = replica_node(&[]);
    let before = psync_at_end(&mut node);
    receive_from_master(&mut node, &commands(&[SADDEX, "DEL s"]));
    let after = psync_at_end(&mut node);
    node.ask("REPLICAOF NO ONE");
    assert!(!resumes(&mut node, "behind", REDIS, &before));
    assert!(resumes(&mut node, "past", REDIS, &after));
}

#[test]
fn after_a_restart_only_later_writes_prevent_a_partial_resync() {
    for (request, may_resume) in [("TS.ADD s 1 1", false), ("TS.GET s", true)] {
        let mut former = master_node();
        former.ask("TS.CREATE s");
        former.ask("SAVE");
        let saved = psync_at_end(&mut former);
        let mut node = TestNode::start_on(former.host.disk.clone(), &[]);
        node.ask(request);
        node.ask("DEL s");
        assert_eq!(resumes(&mut node, "older", RUSSET_0_3, &saved), may_resume, "{request}");
    }
}

#[test]
fn info_lists_a_locked_out_replica_until_it_syncs_or_stops_asking() {
    let mut node = TestNode::new(&[]);
    node.ask(SADDEX);
    node.ask("BLESS SET s NO-EVICT");
    request_sync(&mut node, "first", REDIS, "PSYNC ? -1");
    request_sync(&mut node, "second", REDIS, "PSYNC ? -1");
    assert_eq!(info(&mut node, "locked_out_replicas"), "1");
    assert!(info(&mut node, "locked_out_replica0").ends_with(",port=7000,features=member-expiry+blessed-keys"));
    node.advance_ms(1000);
    assert!(!is_refused(&mut node), "a replica that cannot sync restricts no command");
    node.advance_ms(61_000);
    assert_eq!(info(&mut node, "locked_out_replicas"), "0");
    request_sync(&mut node, "third", REDIS, "PSYNC ? -1");
    request_sync(&mut node, "upgraded", RUSSET_0_4, "PSYNC ? -1");
    assert_eq!(info(&mut node, "locked_out_replicas"), "0");
}

#[test]
fn bitmaps_and_path_hashes_need_a_replica_that_has_them() {
    // The flags say whether the replica has bitmaps, and whether it has path hashes.
    let replicas = [
        (RUSSET_NEWEST, "10", [true, true]),
        (RUSSET_0_9, "17", [false, false]),
        (REDIS, "15", [false, false]),
        (REDIS, "17", [true, false]),
        (VALKEY_9_1, "17", [false, false]),
        (VALKEY_9_2, "17", [false, true]),
    ];
    for (options, assumed, has_types) in replicas {
        let requests = [("SETBIT s 1 1", has_types[0]), ("BITOP NOT s text", has_types[0]), (PHSET, has_types[1])];
        for (request, is_supported) in requests {
            let [mut attached, mut alone] = [master_node(), master_node()];
            for node in [&mut attached, &mut alone] {
                node.ask(&format!("CONFIG SET replica-assumed-rdb-version {assumed} bitmap-default-roaring yes"));
                node.ask("SET text x");
            }
            attach(&mut attached, "r", options);
            let is_accepted = !attached.ask(request).contains("a replica whose version lacks it");
            assert_eq!(is_accepted, is_supported, "{request} beside {options}");
            assert_eq!(attached.ask("EXISTS s") == "(int) 1", is_supported);
            assert!(attached.is_connected("r"));

            let before = psync_at_end(&mut alone);
            alone.ask(request);
            assert_eq!(alone.ask("EXISTS s"), "(int) 1");
            let is_locked_out = request_sync(&mut alone, "early", options, "PSYNC ? -1").starts_with("-NOMASTERLINK");
            assert_eq!(is_locked_out, !is_supported, "{request} before {options}");
            alone.ask("DEL s");
            assert_eq!(resumes(&mut alone, "late", options, &before), is_supported, "{request} before {options}");
        }
    }
}

#[test]
fn bit_commands_on_strings_are_accepted_beside_an_older_replica() {
    let mut node = master_node();
    attach(&mut node, "r", RUSSET_0_9);
    for request in ["SETBIT s 1 1", "BITFIELD s SET u8 8 1", "BITOP NOT t s", "PHDEL p /a", "PHGET p /a f"] {
        assert!(!node.ask(request).contains("ERR"), "{request}");
    }
    assert!(node.is_connected("r"));
}

#[test]
fn a_chained_replica_of_0_9_is_disconnected_before_a_bitmap_or_a_path_hash() {
    let streams = [
        commands(&["MULTI", "BITCONVERT s", "SETBIT s 1 1", "EXEC"]),
        commands(&["SET t x", "BITROAROP NOT s t"]),
        commands(&[PHSET]),
        restore_of(PHSET),
    ];
    for stream in streams {
        let mut node = replica_node(&[]);
        attach(&mut node, "older", RUSSET_0_9);
        attach(&mut node, "current", RUSSET_NEWEST);
        receive_from_master(&mut node, &stream);
        assert!(["bitmap", "pathhash"].contains(&node.ask("TYPE s").as_str()), "{}", stream.escape_ascii());
        assert!(!node.is_connected("older"), "{}", stream.escape_ascii());
        assert_eq!(node.read_raw("current"), stream);
    }
}

#[test]
fn a_replica_that_would_skip_the_pending_entry_of_a_deleted_message_gets_a_full_sync() {
    const CLAIM: &str = "XCLAIM x g c 0 1-1 TIME 5 RETRYCOUNT 1 JUSTID FORCE";
    let replicas =
        [(RUSSET_0_9, false), (REDIS, false), (VALKEY_9_1, false), (VALKEY_9_2, true), (RUSSET_NEWEST, true)];
    for (options, has_feature) in replicas {
        let mut node = replica_node(&[]);
        attach(&mut node, "r", options);
        receive_from_master(&mut node, &commands(&["XADD x 1-1 f 1", "XGROUP CREATE x g 1-1", CLAIM]));
        receive_from_master(&mut node, &commands(&["XACK x g 1-1", "XDEL x 1-1"]));
        assert!(node.is_connected("r"), "{options}");

        let before = psync_at_end(&mut node);
        receive_from_master(&mut node, &commands(&[CLAIM]));
        assert_eq!(node.is_connected("r"), has_feature, "{options}");
        assert_eq!(resumes(&mut node, "again", options, &before), has_feature, "{options}");
    }
}

/// A master that has a backlog, but no replica.
fn master_node() -> TestNode {
    let mut node = TestNode::new(&[("enable-debug-command", "yes")]);
    request_sync(&mut node, "former", RUSSET_NEWEST, "PSYNC ? -1");
    node.ask("CLIENT KILL TYPE replica");
    node
}

/// An empty replica whose link is up.
fn replica_node(config: &[(&str, &str)]) -> TestNode {
    const SNAPSHOT: &[u8] = b"REDIS0010\xff\0\0\0\0\0\0\0\0";
    let mut node = TestNode::new(config);
    let header = format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), SNAPSHOT.len());
    node.replicate_script(&[header.as_bytes(), SNAPSHOT]);
    assert_eq!(info(&mut node, "master_link_status"), "up");
    node
}

fn receive_from_master(node: &mut TestNode, stream: &[u8]) {
    let master = node.node.server.replication.master.as_ref().expect("a master");
    let link = master.link.expect("a link");
    node.node.link_received(link, stream);
    node.advance_ms(10);
}

/// Connects a replica, and returns the immediate reply to its request.
fn request_sync(node: &mut TestNode, client: &str, options: &str, request: &str) -> String {
    node.send(client, &commands(&[&format!("REPLCONF {options}")]));
    assert_eq!(read_text(node, client), "+OK\r\n");
    node.send(client, &commands(&[request]));
    read_text(node, client)
}

/// Whether a replica gets a partial resync, as opposed to a full sync.
fn resumes(node: &mut TestNode, client: &str, options: &str, psync: &str) -> bool {
    let reply = request_sync(node, client, options, psync);
    assert!(!reply.starts_with('-'), "{reply}");
    assert!(node.is_connected(client));
    reply.starts_with("+CONTINUE")
}

/// Connects a replica that is in sync.
fn attach(node: &mut TestNode, client: &str, options: &str) {
    let psync = psync_at_end(node);
    assert!(resumes(node, client, options, &psync));
}

/// The request of a replica that has applied the node's whole stream.
fn psync_at_end(node: &mut TestNode) -> String {
    let offset: u64 = info(node, "master_repl_offset").parse().expect("an offset");
    format!("PSYNC {} {}", info(node, "master_replid"), offset + 1)
}

fn is_refused(node: &mut TestNode) -> bool {
    node.ask(SADDEX).contains("a replica whose version lacks it")
}

/// A RESTORE of the key `s`, as `request` creates it.
fn restore_of(request: &str) -> Vec<u8> {
    let mut node = TestNode::new(&[]);
    node.ask(request);
    node.send("dump", b"DUMP s\r\n");
    encode(&["RESTORE".into(), "s".into(), "0".into(), node.take_bulk("dump")])
}

fn commands(lines: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for line in lines {
        let argv: Vec<Vec<u8>> = line.split(' ').map(Vec::from).collect();
        bytes.extend(encode(&argv));
    }
    bytes
}

fn read_text(node: &mut TestNode, client: &str) -> String {
    String::from_utf8_lossy(&node.read_raw(client)).into_owned()
}

fn info(node: &mut TestNode, field: &str) -> String {
    node.send("info", b"INFO replication\r\n");
    let text = read_text(node, "info");
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.expect(field).to_owned()
}
