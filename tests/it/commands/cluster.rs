use std::path::Path;

use russet_core::base::disk::MemoryDisk;
use russet_core::base::{LinkEnd, LinkId, LinkOwner};
use russet_node::LinkAddresses;
use russet_protocols::cluster::wire::{Body, Extension, Header, Kind, MessageFlags, Packet, Status};
use russet_server::state::Action;

use crate::runner::{TestNode, check, check_with, run};

/// A node in cluster mode. It serves keys only after two seconds, which pass in process alone.
const CLUSTER: &[(&str, &str)] = &[("cluster-enabled", "yes")];

#[test]
fn cluster_commands_fail_when_cluster_mode_is_disabled() {
    check(
        "> CLUSTER INFO
         (error) ERR This instance has cluster support disabled
         > CLUSTER KEYSLOT foo
         (error) ERR This instance has cluster support disabled
         > CLUSTER HELP
         (error) ERR This instance has cluster support disabled
         > ASKING
         (error) ERR This instance has cluster support disabled
         > READONLY
         (error) ERR This instance has cluster support disabled
         > CLUSTER NODES x
         (error) ERR wrong number of arguments for 'cluster|nodes' command
         > CLUSTER FOO
         (error) ERR unknown subcommand 'FOO'. Try CLUSTER HELP.",
    );
}

#[test]
fn slots_are_assigned_and_removed() {
    check_with(
        CLUSTER,
        "> CLUSTER SLOTS
         []
         > SET a b
         (error) CLUSTERDOWN Hash slot not served
         > CLUSTER ADDSLOTSRANGE 0 16000
         OK
         > CLUSTER ADDSLOTS x
         (error) ERR Invalid or out of range slot
         > CLUSTER ADDSLOTS 16383 16383
         (error) ERR Slot 16383 specified multiple times
         > CLUSTER ADDSLOTS 5 5
         (error) ERR Slot 5 is already busy
         > CLUSTER ADDSLOTSRANGE 9 8
         (error) ERR start slot number 9 is greater than end slot number 8
         > CLUSTER ADDSLOTSRANGE 5 99999
         (error) ERR Invalid or out of range slot
         > CLUSTER DELSLOTS 16383
         (error) ERR Slot 16383 is already unassigned
         > CLUSTER DELSLOTS 5 5
         (error) ERR Slot 5 specified multiple times
         > CLUSTER DELSLOTSRANGE 5 6 7
         (error) ERR wrong number of arguments for 'cluster|delslotsrange' command
         > CLUSTER DELSLOTSRANGE 1 16000
         OK
         > CLUSTER SLOTS
         [[(int) 0 (int) 0 [\"\" (int) ... ... []]]]
         > CLUSTER FLUSHSLOTS
         OK
         > CLUSTER SLOTS
         []
         > CLUSTER KEYSLOT foo{hash_tag}
         (int) 2515
         > CLUSTER COUNTKEYSINSLOT -1
         (error) ERR Invalid slot
         > CLUSTER COUNTKEYSINSLOT x
         (error) ERR value is not an integer or out of range
         > CLUSTER GETKEYSINSLOT 5 -1
         (error) ERR Invalid slot or number of keys",
    );
}

#[test]
fn errors_of_the_other_subcommands_are_those_of_redis() {
    check_with(
        CLUSTER,
        "> CLUSTER SETSLOT 5 foo
         (error) ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP
         > CLUSTER SETSLOT 5 STABLE x
         (error) ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP
         > CLUSTER SETSLOT 5 NODE zzz
         (error) ERR Unknown node zzz
         > CLUSTER SETSLOT 5 MIGRATING zzz
         (error) ERR I'm not the owner of hash slot 5
         > CLUSTER SETSLOT 5 IMPORTING zzz
         (error) ERR I don't know about node zzz
         > CLUSTER SETSLOT 99999 STABLE
         (error) ERR Invalid or out of range slot
         > CLUSTER RESET foo
         (error) ERR syntax error
         > CLUSTER RESET hard x
         (error) ERR unknown subcommand or wrong number of arguments for 'RESET'. Try CLUSTER HELP.
         > CLUSTER MEET 127.0.0.1 b
         !reference differs: Redis 7.0 says TCP base port
         (error) ERR Invalid base port specified: b
         > CLUSTER MEET nohost 5
         (error) ERR Invalid node address specified: nohost:5
         > CLUSTER MEET 127.0.0.1 0
         (error) ERR Invalid node address specified: 127.0.0.1:0
         > CLUSTER FAILOVER x
         (error) ERR syntax error
         > CLUSTER FAILOVER FORCE
         (error) ERR You should send CLUSTER FAILOVER to a replica
         > CLUSTER FORGET zzz
         (error) ERR Unknown node zzz
         > CLUSTER REPLICATE zzz
         (error) ERR Unknown node zzz
         > CLUSTER REPLICAS zzz
         (error) ERR Unknown node zzz
         > CLUSTER COUNT-FAILURE-REPORTS zzz
         (error) ERR Unknown node zzz
         > CLUSTER SET-CONFIG-EPOCH x
         (error) ERR value is not an integer or out of range
         > CLUSTER SET-CONFIG-EPOCH -1
         (error) ERR Invalid config epoch specified: -1
         > CLUSTER SET-CONFIG-EPOCH 7
         OK
         > CLUSTER SET-CONFIG-EPOCH 8
         (error) ERR Node config epoch is already non-zero
         > CLUSTER BUMPEPOCH
         STILL 7
         > CLUSTER SAVECONFIG
         OK
         > READONLY
         OK
         > READWRITE
         OK
         > ASKING
         OK
         > SELECT 1
         (error) ERR SELECT is not allowed in cluster mode
         > SELECT 0
         OK
         > SWAPDB 0 1
         (error) ERR SWAPDB is not allowed in cluster mode
         > CLUSTER LINKS
         []",
    );
}

#[test]
fn requests_are_served_by_the_slots_of_their_keys() {
    check_with(
        CLUSTER,
        "> CLUSTER ADDSLOTSRANGE 0 16383
         OK
         > SET a 1
         (error) CLUSTERDOWN The cluster is down
         > PING
         PONG
         > CLUSTER COUNTKEYSINSLOT 15495
         (int) 0
         !sockets ends: a new master waits for two seconds
         ~ 2100
         > SET a 1
         OK
         > MSET a 1 b 2
         (error) CROSSSLOT Keys in request don't hash to the same slot
         > MSET {x}a 1 {x}b 2
         OK
         > EVAL \"return redis.call('get', KEYS[1])\" 1 a
         1
         > EVAL \"return redis.call('get', 'a')\" 0
         1
         > EVAL \"return redis.call('mget', 'a', 'b')\" 1 a
         (error) ERR Command 'mget' in script attempted to access keys that don't hash to the same slot...
         > EVAL \"return redis.call('get', 'b')\" 1 a
         (nil)
         > EVAL \"#!lua\\nreturn redis.call('get', 'b')\" 1 a
         (error) ERR Script attempted to access keys that do not hash to the same slot...
         > EVAL \"#!lua flags=allow-cross-slot-keys\\nreturn redis.call('get', 'b')\" 1 a
         (nil)
         > EVAL \"#!lua flags=no-cluster\\nreturn 1\" 0
         (error) ERR Can not run script on cluster, 'no-cluster' flag is set.
         > MULTI
         OK
         > GET a
         QUEUED
         > GET b
         QUEUED
         > EXEC
         (error) CROSSSLOT Keys in request don't hash to the same slot
         > MULTI
         OK
         > MGET a b
         (error) CROSSSLOT Keys in request don't hash to the same slot
         > EXEC
         (error) EXECABORT Transaction discarded because of previous errors.
         > GET a
         1
         > CLUSTER COUNTKEYSINSLOT 15495
         (int) 1
         > CLUSTER GETKEYSINSLOT 15495 10
         [a]
         > CLUSTER FLUSHSLOTS
         (error) ERR DB must be empty to perform CLUSTER FLUSHSLOTS.
         > CLUSTER RESET
         (error) ERR CLUSTER RESET can't be called with master nodes containing keys
         b> BLPOP list 0
         (none)
         c> SSUBSCRIBE list
         [ssubscribe list (int) 1]
         > CLUSTER DELSLOTS 12291
         OK
         < b (error) CLUSTERDOWN The cluster is down
         < c [sunsubscribe list (int) 0]
         > GET list
         (error) CLUSTERDOWN Hash slot not served
         > GET a
         (error) CLUSTERDOWN The cluster is down
         > CONFIG SET cluster-require-full-coverage no
         OK
         > GET a
         1",
    );
}

#[test]
fn a_node_keeps_its_identity_across_a_restart() {
    let mut node = TestNode::new(CLUSTER);
    assert_eq!(node.ask("CLUSTER ADDSLOTSRANGE 0 16383"), "OK");
    let (id, shard) = (node.ask("CLUSTER MYID"), node.ask("CLUSTER MYSHARDID"));
    assert!(node.ask("CLUSTER NODES").contains("myself,master - 0 0 0 connected 0-16383"));
    let mut again = TestNode::start_on(node.host.disk.clone(), CLUSTER);
    assert_eq!((again.ask("CLUSTER MYID"), again.ask("CLUSTER MYSHARDID")), (id, shard));
    again.advance_ms(2100);
    assert_eq!(again.ask("SET a b"), "OK");
}

const A: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
const C: &str = "cccccccccccccccccccccccccccccccccccccccc";
const B: &str = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";

/// A node of a cluster of two masters, by these lines about itself and the other one. Two seconds have passed.
fn member(myself: &str, other: &str) -> TestNode {
    member_beside(myself, other, Vec::new())
}

/// As `member`. The other master sends these extensions.
fn member_beside(myself: &str, other: &str, extensions: Vec<Extension>) -> TestNode {
    configured_member(myself, other, extensions, CLUSTER)
}

fn configured_member(myself: &str, other: &str, extensions: Vec<Extension>, config: &[(&str, &str)]) -> TestNode {
    let disk = MemoryDisk::default();
    let text = format!(
        "{A} 127.0.0.1:7000@17000 myself,{myself}\n{B} 127.0.0.1:7001@17001,b.example {other}\n\
         vars currentEpoch 2 lastVoteEpoch 0\n"
    );
    disk.put(Path::new("nodes.conf"), text.as_bytes());
    let mut node = TestNode::start_on(disk, config);
    node.links = Some(Vec::new());
    node.advance_ms(200);
    answer_once(&mut node, extensions, Status::default());
    node.advance_ms(1900);
    node
}

/// Plays the other master for one pong, without which a restarted master would not serve.
fn answer_once(node: &mut TestNode, extensions: Vec<Extension>, status: Status) {
    let link_of = |action| if let Action::Connect { link, .. } = action { Some(link) } else { None };
    let links: Vec<_> = node.links.take().into_iter().flatten().filter_map(link_of).collect();
    let (_, other) =
        node.node.server.cluster.as_ref().and_then(|cluster| cluster.nodes().iter().nth(1)).expect("a peer");
    let header = Header {
        sender: other.id,
        master: None,
        current_epoch: 2,
        config_epoch: other.config_epoch,
        repl_offset: 0,
        slots: other.slots.clone(),
        ip: String::new(),
        port: 7001,
        other_port: 0,
        bus_port: 17_001,
        flags: other.flags,
        is_cluster_down: false,
        message_flags: MessageFlags::EXTENSIONS,
        status,
    };
    let body = Body::Heartbeat { kind: Kind::Pong, gossip: Vec::new(), extensions };
    let (pong, ip) = (Packet { header: Some(Box::new(header)), body }.emit(), [127, 0, 0, 1].into());
    for link in links {
        if link.owner == LinkOwner::Bus {
            node.node.link_opened(link, LinkAddresses { peer: ip, local: ip });
            node.node.link_received(link, &pong);
        }
        node.node.link_closed(link, LinkEnd::Lost);
    }
}

#[test]
fn requests_for_slots_of_others_are_redirected() {
    let mut node = member("master - 0 0 1 connected 0-8191", "master - 0 0 2 connected 8192-16383");
    run(
        &mut node,
        "
        > GET a
        (error) MOVED 15495 127.0.0.1:7001
        > SET b 1
        OK
        > SPUBLISH a x
        (error) MOVED 15495 127.0.0.1:7001
        > SUNSUBSCRIBE a
        [sunsubscribe a (int) 0]
        > EVAL \"return redis.call('get', 'a')\" 0
        (error) ERR Script attempted to access a non local key in a cluster node...
        > MULTI
        OK
        > GET a
        (error) MOVED 15495 127.0.0.1:7001
        > EXEC
        (error) EXECABORT Transaction discarded because of previous errors.
        > CONFIG SET cluster-preferred-endpoint-type hostname
        OK
        > GET a
        (error) MOVED 15495 b.example:7001
        > CLUSTER SLOTS
        [[(int) 0 (int) 8191 [? ... ... [ip 127.0.0.1]]] [(int) 8192 (int) 16383 [b.example (int) 7001 ... [ip 127.0.0.1]]]]
        > CONFIG SET cluster-preferred-endpoint-type unknown-endpoint
        OK
        > GET a
        (error) MOVED 15495 :7001
        > RPUSH b 1
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > DEL b
        (int) 1
        > RPUSH b 3 1
        (int) 2
        > SORT b BY nosort GET #
        [3 1]
        > SORT b BY w_*
        (error) ERR BY option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.
        > SORT b BY w_*{b}
        (error) ERR BY option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.
        > SORT b GET {b}w_*
        [(nil) (nil)]
        > SORT b GET x
        (error) ERR GET option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.
        ",
    );
}

#[test]
fn a_migrating_slot_is_served_by_source_and_target_key_by_key() {
    // The keys {06S}... lie in slot 0.
    let mut source = member("master - 0 0 1 connected 0-8191", "master - 0 0 2 connected 8192-16383");
    run(
        &mut source,
        &format!(
            "
            > SET {{06S}}here 1
            OK
            > CLUSTER SETSLOT 0 MIGRATING {B}
            OK
            > GET {{06S}}here
            1
            > GET {{06S}}gone
            (error) ASK 0 127.0.0.1:7001
            > MGET {{06S}}gone {{06S}}lost
            (error) ASK 0 127.0.0.1:7001
            > MGET {{06S}}here {{06S}}gone
            (error) TRYAGAIN Multiple keys request during rehashing of slot
            > SSUBSCRIBE {{06S}}
            [ssubscribe \"{{06S}}\" (int) 1]
            > SUNSUBSCRIBE
            [sunsubscribe \"{{06S}}\" (int) 0]
            > MULTI
            OK
            > GET {{06S}}gone
            (error) ASK 0 127.0.0.1:7001
            > EXEC
            (error) EXECABORT Transaction discarded because of previous errors.
            > CLUSTER SETSLOT 0 NODE {B}
            (error) ERR Can't assign hashslot 0 to a different node while I still hold keys for this hash slot.
            > DEL {{06S}}here
            (int) 1
            > CLUSTER SETSLOT 0 NODE {B}
            OK
            > GET {{06S}}here
            (error) MOVED 0 127.0.0.1:7001
            "
        ),
    );
    let mut target = member("master - 0 0 2 connected 8192-16383", "master - 0 0 1 connected 0-8191");
    run(
        &mut target,
        &format!(
            "
            > CLUSTER SETSLOT 0 IMPORTING {B}
            OK
            > SET {{06S}}x 1
            (error) MOVED 0 127.0.0.1:7001
            > ASKING
            OK
            > SET {{06S}}x 1
            OK
            > GET {{06S}}x
            (error) MOVED 0 127.0.0.1:7001
            > ASKING
            OK
            > MGET {{06S}}x {{06S}}y
            (error) TRYAGAIN Multiple keys request during rehashing of slot
            > ASKING
            OK
            > MULTI
            OK
            > GET {{06S}}x
            QUEUED
            > GET {{06S}}x
            QUEUED
            > EXEC
            [1 1]
            > GET {{06S}}x
            (error) MOVED 0 127.0.0.1:7001
            > ASKING
            OK
            > EVAL \"return redis.call('get', KEYS[1])\" 1 {{06S}}x
            1
            > ASKING
            OK
            > EVAL \"return redis.call('get', '{{06S}}x')\" 0
            1
            > GET {{06S}}x
            (error) MOVED 0 127.0.0.1:7001
            > CLUSTER SETSLOT 0 NODE {A}
            OK
            > GET {{06S}}x
            1
            "
        ),
    );
}

/// A master with two databases. It owns slot 0 if `slots` is `0-8191`.
fn member_with_two_databases(slots: &str, other_slots: &str) -> TestNode {
    let myself = format!("master - 0 0 1 connected {slots}");
    let other = format!("master - 0 0 2 connected {other_slots}");
    configured_member(&myself, &other, Vec::new(), &[("cluster-enabled", "yes"), ("cluster-databases", "2")])
}

/// The source of slot 0. It has `{06S}zero` in database 0, `{06S}one` in database 1, and `{06S}both` in both.
fn source_with_two_databases() -> TestNode {
    let mut source = member_with_two_databases("0-8191", "8192-16383");
    run(
        &mut source,
        &format!(
            "
            > MSET {{06S}}zero 0 {{06S}}both 0
            OK
            > COPY {{06S}}zero {{06S}}one DB 1
            (int) 1
            > COPY {{06S}}both {{06S}}both DB 1
            (int) 1
            > CLUSTER SETSLOT 0 MIGRATING {B}
            OK
            "
        ),
    );
    source
}

#[test]
fn a_transaction_on_a_migrating_slot_is_checked_in_the_databases_that_it_selects() {
    run(
        &mut source_with_two_databases(),
        "
        > MULTI
        OK
        > SELECT 1
        QUEUED
        > GET {06S}zero
        QUEUED
        > EXEC
        (error) ASK 0 127.0.0.1:7001
        > MULTI
        OK
        > GET {06S}zero
        QUEUED
        > SELECT 1
        QUEUED
        > SET {06S}zero 1
        QUEUED
        > EXEC
        (error) TRYAGAIN Multiple keys request during rehashing of slot
        > MULTI
        OK
        > SELECT 2
        QUEUED
        > GET {06S}zero
        QUEUED
        > SELECT 1
        QUEUED
        > GET {06S}one
        QUEUED
        > EXEC
        [(error) ERR DB index is out of range 0 OK 0]
        ",
    );
}

#[test]
fn move_and_copy_on_a_migrating_slot_need_the_key_of_the_other_database() {
    run(
        &mut source_with_two_databases(),
        "
        > MOVE {06S}zero 1
        (error) TRYAGAIN Multiple keys request during rehashing of slot
        > COPY {06S}both {06S}zero DB 1
        (error) TRYAGAIN Multiple keys request during rehashing of slot
        > COPY {06S}both {06S}zero DB 0 REPLACE DB 1
        (error) TRYAGAIN Multiple keys request during rehashing of slot
        > EVAL \"return redis.call('move', KEYS[1], 1)\" 1 {06S}zero
        (error) ERR Script attempted to access a non local key in a cluster node...
        > MOVE {06S}gone 1
        (error) ASK 0 127.0.0.1:7001
        > MOVE {06S}both 1
        (int) 0
        > COPY {06S}zero {06S}one DB 1 REPLACE
        (int) 1
        > MOVE {06S}zero 2
        (error) ERR DB index is out of range
        ",
    );
}

#[test]
fn the_target_of_a_migration_waits_for_the_keys_of_each_database() {
    run(
        &mut member_with_two_databases("8192-16383", "0-8191"),
        &format!(
            "
            > CLUSTER SETSLOT 0 IMPORTING {B}
            OK
            > ASKING
            OK
            > SET {{06S}}x 0
            OK
            > ASKING
            OK
            > MOVE {{06S}}x 1
            (error) TRYAGAIN Multiple keys request during rehashing of slot
            > ASKING
            OK
            > COPY {{06S}}x {{06S}}x DB 1
            (error) TRYAGAIN Multiple keys request during rehashing of slot
            > ASKING
            OK
            > MULTI
            OK
            > GET {{06S}}x
            QUEUED
            > SELECT 1
            QUEUED
            > GET {{06S}}x
            QUEUED
            > EXEC
            (error) TRYAGAIN Multiple keys request during rehashing of slot
            "
        ),
    );
}

#[test]
fn a_replica_serves_reads_after_readonly() {
    let mut node = member(&format!("slave {B} 0 0 2 connected"), "master - 0 0 2 connected 0-16383");
    run(
        &mut node,
        "
        > GET a
        (error) MOVED 15495 127.0.0.1:7001
        > READONLY
        OK
        > GET a
        (nil)
        > MGET {a}1 {a}2
        [(nil) (nil)]
        > SET a 1
        (error) MOVED 15495 127.0.0.1:7001
        > EVAL \"return redis.call('get', KEYS[1])\" 1 a
        (nil)
        > EVAL \"#!lua\\nreturn redis.call('get', KEYS[1])\" 1 a
        (error) MOVED 15495 127.0.0.1:7001
        > EVAL \"return redis.call('set', KEYS[1], 1)\" 1 a
        (error) READONLY You can't write against a read only replica...
        > READWRITE
        OK
        > GET a
        (error) MOVED 15495 127.0.0.1:7001
        > SSUBSCRIBE a
        [ssubscribe a (int) 1]
        ",
    );
}

#[test]
fn replicas_are_listed_in_the_order_of_their_ids() {
    let disk = MemoryDisk::default();
    let replica = |digit: &str, port: u16| {
        format!("{} 127.0.0.1:{port}@{} slave {A} 0 0 1 connected\n", digit.repeat(40), port + 10_000)
    };
    let text = format!(
        "{}{A} 127.0.0.1:7000@17000 myself,master - 0 0 1 connected 0-16383\n{}{}vars currentEpoch 1 lastVoteEpoch 0\n",
        replica("d", 7001),
        replica("b", 7002),
        replica("c", 7003),
    );
    disk.put(Path::new("nodes.conf"), text.as_bytes());
    let mut node = TestNode::start_on(disk, CLUSTER);
    let reply = node.ask("CLUSTER SHARDS");
    let places: Vec<_> = ["a", "b", "c", "d"].iter().map(|digit| reply.find(&digit.repeat(40))).collect();
    assert!(places.iter().all(Option::is_some) && places.is_sorted(), "{reply}");
    // None of them has told that it has data.
    assert_eq!(node.ask("CLUSTER SLOTS").matches("127.0.0.1").count(), 1);
}

#[test]
fn slot_statistics_count_the_cost_of_requests() {
    let mut node = TestNode::new(&[CLUSTER[0], ("cluster-slot-stats-enabled", "net")]);
    assert_eq!(node.ask("CLUSTER ADDSLOTSRANGE 0 16383"), "OK");
    node.advance_ms(2100);
    let stats = |node: &mut TestNode, keys: u32, bytes_in: u32, bytes_out: u32| {
        let told = node.ask("CLUSTER SLOT-STATS SLOTSRANGE 12539 12539");
        let (keys, traffic) = (format!("key-count (int) {keys}"), [bytes_in, bytes_out]);
        let traffic = format!("network-bytes-in (int) {} network-bytes-out (int) {}", traffic[0], traffic[1]);
        assert_eq!(told, format!("[[(int) 12539 [{keys} {traffic}]]]"));
    };
    stats(&mut node, 0, 0, 0);
    // *3 $3 SET $3 key $5 value: 33 bytes, and +OK.
    node.ask("SET key value");
    stats(&mut node, 1, 33, 5);
    // What uses several slots counts for none, however it is called.
    node.ask("EVAL \"#!lua flags=allow-cross-slot-keys\\nredis.call('get', 'key') return redis.call('get', 'foo')\" 0");
    stats(&mut node, 1, 33, 5);
    for request in ["MULTI", "SET key value", "EXEC"] {
        node.ask(request);
    }
    // MULTI and EXEC take 15 and 14 bytes, the reply of EXEC 4 and 5.
    stats(&mut node, 1, 33 + 62, 5 + 9);
    let order = node.ask("CLUSTER SLOT-STATS ORDERBY network-bytes-in LIMIT 2");
    assert!(order.starts_with("[[(int) 12539 ") && order.contains("[(int) 0 "), "{order}");
    assert_eq!(node.ask("CLUSTER SLOT-STATS ORDERBY cpu-usec"), "(error) ERR Unrecognized sort metric for ORDERBY.");
    assert_eq!(
        node.ask("CLUSTER SLOT-STATS ORDERBY key-count LIMIT 0"),
        "(error) ERR Limit has to lie in between 1 and 16384 (maximum number of slots)."
    );
    assert_eq!(
        node.ask("CLUSTER SLOT-STATS ORDERBY key-count ASC DESC"),
        "(error) ERR Multiple filters of the same type are disallowed."
    );
    assert_eq!(node.ask("CONFIG RESETSTAT"), "OK");
    stats(&mut node, 1, 0, 0);
    node.ask("SET key value");
    assert_eq!(node.ask("CLUSTER DELSLOTS 12539"), "OK");
    assert_eq!(node.ask("CLUSTER SLOT-STATS SLOTSRANGE 12539 12539"), "[]");
    assert_eq!(node.ask("CLUSTER ADDSLOTS 12539"), "OK");
    stats(&mut node, 1, 0, 0);
}

/// As Valkey 9.1 and Redis 8.10 answer.
#[test]
fn atomic_slot_migration_gives_the_errors_of_the_reference_servers() {
    let mut node = member("master - 0 0 1 connected 0-8191", "master - 0 0 2 connected 8192-16382");
    run(
        &mut node,
        &format!(
            "
            > CLUSTER MIGRATESLOTS SLOTSRANGE
            (error) ERR wrong number of arguments for 'cluster|migrateslots' command
            > CLUSTER MIGRATESLOTS INVALID 0 1
            (error) ERR syntax error
            > CLUSTER MIGRATESLOTS SLOTSRANGE 0
            (error) ERR No end slot for final slot range
            > CLUSTER MIGRATESLOTS SLOTSRANGE 16380 16388
            (error) ERR Invalid or out of range slot
            > CLUSTER MIGRATESLOTS SLOTSRANGE a 0
            (error) ERR No slot ranges specified
            > CLUSTER MIGRATESLOTS SLOTSRANGE 0 a
            (error) ERR Invalid or out of range slot
            > CLUSTER MIGRATESLOTS SLOTSRANGE 1 0
            (error) ERR Start slot number 1 is greater than end slot number 0.
            > CLUSTER MIGRATESLOTS SLOTSRANGE 0 16382
            (error) ERR Requested slots span multiple shards
            > CLUSTER MIGRATESLOTS SLOTSRANGE 16383 16383
            (error) ERR Slot 16383 has no node served.
            > CLUSTER MIGRATESLOTS SLOTSRANGE 3 6 0 5
            (error) ERR Slot range 0-5 overlaps with previous range 3-6.
            > CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE
            (error) ERR syntax error
            > CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE blah
            (error) ERR Invalid node name: blah
            > CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {C}
            (error) ERR Unknown node name: {C}
            > CLUSTER MIGRATESLOTS SLOTSRANGE 1 1 NODE {B} SLOTSRANGE 0 2 NODE {B}
            (error) ERR Slot ranges in migrations overlap
            > CLUSTER MIGRATESLOTS SLOTSRANGE 9000 9000 NODE {A}
            (error) ERR Slots are not served by this node.
            > CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {A}
            (error) ERR Target node can not be this node.
            > CLUSTER CANCELSLOTMIGRATIONS
            (error) ERR No migrations ongoing
            > CLUSTER GETSLOTMIGRATIONS
            []
            > CLUSTER SYNCSLOTS REQUEST-PAUSE
            (error) ERR CLUSTER SYNCSLOTS REQUEST-PAUSE should only be used by slot migration clients
            > CLUSTER SYNCSLOTS UNKNOWN
            (error) ERR syntax error
            > CLUSTER SYNCSLOTS FINISH STATE SUCCESS NAME {C} MESSAGE x
            (error) ERR No such slot migration job
            > CLUSTER SYNCSLOTS ESTABLISH NAME {C} SLOTSRANGE 9000 9000
            (error) ERR syntax error
            > CLUSTER SYNCSLOTS ESTABLISH SOURCE {B} NAME {C} SLOTSRANGE 0
            (error) ERR No end slot for final slot range
            > CLUSTER SYNCSLOTS ESTABLISH SOURCE {C} NAME {C} SLOTSRANGE 9000 9000
            (error) ERR Target node does not know the source node
            > CLUSTER SYNCSLOTS ESTABLISH SOURCE {B} NAME {C} SLOTSRANGE 0 0
            (error) ERR Target node does not agree about current slot ownership
            > CLUSTER MIGRATION IMPORT 5 6 7
            (error) ERR wrong number of arguments for 'cluster|migration' command
            > CLUSTER MIGRATION IMPORT 5 2
            (error) ERR start slot number 5 is greater than end slot number 2
            > CLUSTER MIGRATION IMPORT 5 6
            (error) ERR this node is already the owner of the slot range
            > CLUSTER MIGRATION IMPORT 8000 9000
            (error) ERR slots belong to different source nodes
            > CLUSTER MIGRATION IMPORT 9000 9001 9001 9001
            (error) ERR Slot 9001 specified multiple times
            > CLUSTER MIGRATION IMPORT 16383 16383
            (error) ERR slot has no owner: 16383
            > CLUSTER MIGRATION STATUS FOO
            (error) ERR unknown argument
            > CLUSTER MIGRATION STATUS ID zzz
            []
            > CLUSTER MIGRATION STATUS ALL
            []
            > CLUSTER MIGRATION CANCEL ALL
            (int) 0
            > CLUSTER MIGRATION FOO BAR
            (error) ERR unknown argument
            > CLUSTER SETSLOT 0 MIGRATING {B}
            OK
            > CLUSTER MIGRATESLOTS SLOTSRANGE 1 1 NODE {B}
            (error) ERR Slots are being manually migrated
            > CLUSTER MIGRATION IMPORT 9000 9000
            (error) ERR all slot states must be STABLE to start a slot migration task.
            > CLUSTER SETSLOT 0 STABLE
            OK
            "
        ),
    );
}

/// Accepts the link that a slot migration opens, and sends these replies.
fn accept_slot_link(node: &mut TestNode, replies: &[&str]) -> LinkId {
    node.advance_ms(100);
    let link_of = |action| if let Action::Connect { link, .. } = action { Some(link) } else { None };
    let mut links = node.links.replace(Vec::new()).into_iter().flatten().filter_map(link_of);
    let link = links.find(|link| link.owner == LinkOwner::Slots).expect("a link");
    let ip = std::net::Ipv4Addr::LOCALHOST.into();
    node.node.link_opened(link, LinkAddresses { peer: ip, local: ip });
    for reply in replies.iter() {
        node.node.link_received(link, reply.as_bytes());
    }
    node.turn();
    link
}

#[test]
fn an_import_reports_its_progress_and_keeps_it_after_the_end() {
    let secret = vec![Extension::Ambiguous(vec![b'a'; 40])];
    let mut node = member_beside("master - 0 0 1 connected 0-8191", "master - 0 0 2 connected 8192-16383", secret);
    node.links = Some(Vec::new());
    // The slot of `a`.
    node.ask("CLUSTER MIGRATION IMPORT 15495 15495");
    accept_slot_link(&mut node, &["+OK\r\n", "+OK\r\n", "+RDBCHANNELSYNCSLOTS\r\n"]);
    let keys = accept_slot_link(&mut node, &["+OK\r\n", "+SLOTSSNAPSHOT\r\n", "SET a 1\r\nSET {a}2 1\r\n"]);
    let progress = |node: &mut TestNode| {
        let status = node.ask("CLUSTER MIGRATION STATUS ALL").replace("(int) ", "");
        status.split_once(" phase ").map(|(_, rest)| rest.to_owned()).expect("a phase")
    };
    let expected = |phase: &str, percent: u8, caught_up: f64, total: u8| {
        format!(
            "{phase} snapshot_progress_perc {percent} incremental_progress_perc {caught_up} snapshot_total_keys {total} \
             snapshot_processed_keys 2 incremental_lag_bytes 0]]"
        )
    };
    assert_eq!(progress(&mut node), expected("snapshot", 0, 0.0, 0));
    node.node.link_received(keys, b"CLUSTER SYNCSLOTS SNAPSHOT-EOF\r\n");
    node.advance_ms(10);
    assert_eq!(progress(&mut node), expected("incremental", 100, 99.99, 2));
    node.ask("CLUSTER MIGRATION CANCEL ALL");
    node.advance_ms(200);
    assert_eq!(progress(&mut node), expected("incremental", 100, 99.99, 2));
}

#[test]
fn a_migration_starts_with_the_request_of_valkey_cli() {
    let mut node = member_beside("master - 0 0 1 connected 0-8191", "master - 0 0 2 connected 8192-16383", Vec::new());
    node.links = Some(Vec::new());
    node.ask("SET b 1");
    let nodes = node.ask("CLUSTER NODES");
    let other = nodes.split("\\n").find(|line| !line.contains("myself")).expect("another node");
    let other = &other.trim_start_matches('"')[..40];
    let reply = node.ask(&format!("CLUSTER MIGRATESLOTS \"SLOTSRANGE\\x00\" 0 5000 NODE {other}"));
    assert_eq!(reply, "OK");
    let status = node.ask("CLUSTER MIGRATION STATUS ALL");
    assert!(status.contains("snapshot_total_keys (int) 1 snapshot_processed_keys (int) 0"), "{status}");
}

#[test]
fn an_import_from_redis_takes_search_dictionaries_but_no_unknown_write() {
    for (command, continues) in [("_FT.DICTADD", true), ("_FT.UNKNOWN", false)] {
        let secret = vec![Extension::Ambiguous(vec![b'a'; 40])];
        let mut node = member_beside("master - 0 0 1 connected 0-8191", "master - 0 0 2 connected 8192-16383", secret);
        node.links = Some(Vec::new());
        node.ask("CLUSTER MIGRATION IMPORT 9000 9000");
        // Plays the source on the link for writes, and then on the link for keys.
        accept_slot_link(&mut node, &["+OK\r\n", "+OK\r\n", "+RDBCHANNELSYNCSLOTS\r\n"]);
        let request = format!("*3\r\n${}\r\n{command}\r\n$1\r\nd\r\n$1\r\nw\r\n", command.len());
        accept_slot_link(&mut node, &["+OK\r\n", "+SLOTSSNAPSHOT\r\n", &request]);
        let status = node.ask("CLUSTER MIGRATION STATUS ALL");
        assert_eq!(status.contains("unknown command"), !continues, "{command}: {status}");
        assert_eq!(node.node.server.slot_moves.imports.len(), usize::from(continues), "{command}: {status}");
        assert_eq!(node.ask("FT.DICTDUMP d") == "[w]", continues);
    }
}

#[test]
fn an_export_fails_if_the_target_requests_the_pause_during_the_snapshot() {
    let mut node = member("master - 0 0 1 connected 0-8191", "master - 0 0 2 connected 8192-16383");
    node.links = Some(Vec::new());
    node.host.holds_jobs.set(true);
    assert_eq!(node.ask(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 100 NODE {B}")), "OK");
    let link = accept_slot_link(&mut node, &["+OK\r\n"]);
    assert!(node.ask("CLUSTER GETSLOTMIGRATIONS").contains("snapshotting"));
    node.node.link_received(link, b"*3\r\n$7\r\nCLUSTER\r\n$9\r\nSYNCSLOTS\r\n$13\r\nREQUEST-PAUSE\r\n");
    let status = node.ask("CLUSTER GETSLOTMIGRATIONS");
    assert!(status.contains("does not fit the state"), "{status}");
}

#[test]
fn an_export_to_a_node_that_would_store_bitmaps_as_strings_fails_once_there_is_one() {
    let russet_0_9 = Status::from_wire(0, 1, 0);
    for (status, is_aborted) in [(russet_0_9, true), (Status::default(), false)] {
        let mut node = migration_member(Vec::new());
        node.advance_ms(1000);
        answer_once(&mut node, Vec::new(), status);
        node.links = Some(Vec::new());
        assert_eq!(node.ask(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3301 NODE {B}")), "OK");
        accept_slot_link(&mut node, &["+OK\r\n"]);
        node.ask("SETBIT b 1 1");
        assert!(node.ask("CLUSTER GETSLOTMIGRATIONS").contains("snapshotting"));
        node.ask("CONFIG SET bitmap-default-roaring yes");
        node.ask("SETBIT b 2 1");
        let migrations = node.ask("CLUSTER GETSLOTMIGRATIONS");
        assert_eq!(migrations.contains("would store as strings"), is_aborted, "{migrations}");
    }
}

/// A master whose export of slot 0 has scanned only a part of the slot, and waits for its encoder. Returns it with
/// requests that overwrite every key of the slot.
fn half_scanned_export() -> (TestNode, String) {
    let mut node = migration_member(Vec::new());
    let value = "v".repeat(1000);
    let writes: String = (0..20_000).map(|key| format!("SET {{06S}}{key} {value}\r\n")).collect();
    node.send("writer", writes.as_bytes());
    node.advance_ms(100);
    node.host.holds_jobs.set(true);
    // The slices of the scan end only if the clock advances.
    node.host.tick_us.set(100);
    assert_eq!(node.ask(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {B}")), "OK");
    accept_slot_link(&mut node, &["+OK\r\n"]);
    node.advance_ms(100);
    assert!(node.ask("CLUSTER GETSLOTMIGRATIONS").contains("snapshotting"));
    node.host.tick_us.set(0);
    node.host.holds_jobs.set(false);
    (node, writes)
}

#[test]
fn keys_that_writes_copy_for_an_export_do_not_block_snapshots() {
    let (mut node, writes) = half_scanned_export();
    node.send("writer", writes.as_bytes());
    node.advance_ms(100);
    assert_eq!(node.ask("BGSAVE"), "Background saving started");
    node.advance_ms(1000);
    assert!(node.ask("INFO persistence").contains("rdb_saves:1"));
}

#[test]
fn writes_to_the_scanned_slot_do_not_stall_its_export() {
    let (mut node, writes) = half_scanned_export();
    node.send("writer", writes.as_bytes());
    let number = *node.node.server.slot_moves.exports.keys().next().expect("an export");
    for _ in 0..1000 {
        russet_server::service::slot_migration::export::link_sent(&mut node.node.server, number, usize::MAX);
        node.turn();
    }
    assert_eq!(node.node.server.slot_moves.exports[&number].waiting_bytes(), 0);
}

#[test]
fn a_blocking_save_completes_in_the_turn_in_which_writes_copy_keys_for_an_export() {
    let (mut node, writes) = half_scanned_export();
    node.send("writer", format!("{writes}SAVE\r\n").as_bytes());
    node.advance_ms(100);
    assert!(node.ask("INFO persistence").contains("rdb_saves:1"));
}

/// A master with half of the slots. The test plays the other master, which sends these extensions, on all links.
fn migration_member(extensions: Vec<Extension>) -> TestNode {
    let mut node = member_beside("master - 0 0 1 connected 0-8191", "master - 0 0 2 connected 8192-16383", extensions);
    node.links = Some(Vec::new());
    node
}

#[test]
fn an_import_from_redis_reads_a_command_that_exceeds_its_buffer_limit() {
    let mut node = migration_member(vec![Extension::Ambiguous(vec![b'a'; 40])]);
    node.ask("CLUSTER MIGRATION IMPORT 16383 16383");
    let writes = accept_slot_link(&mut node, &["+OK\r\n", "+OK\r\n", "+RDBCHANNELSYNCSLOTS\r\n"]);
    let snapshot = accept_slot_link(&mut node, &["+OK\r\n", "+SLOTSSNAPSHOT\r\n"]);
    for (link, size) in [(snapshot, 5 << 20), (writes, 100 << 10)] {
        let incomplete = format!("*3\r\n$3\r\nSET\r\n$3\r\n6ZJ\r\n${size}\r\n{}", "v".repeat(size));
        node.node.link_received(link, incomplete.as_bytes());
        node.turn();
        assert!(node.node.takes_from(link), "the rest of a command of {size} bytes is read");
        node.node.link_received(link, b"\r\n");
        assert!(!node.node.takes_from(link), "the limit applies once the command can be executed");
        if link == snapshot {
            node.node.link_received(link, b"CLUSTER SYNCSLOTS SNAPSHOT-EOF\r\n");
        }
        node.turn();
        assert_eq!(node.node.server.slot_moves.imports.len(), 1);
    }
}

/// Imports a slot from a Redis source whose STREAM-EOF arrives `delay_ms` after the first ACK. Until then, the source
/// answers each status request with `reply`, and also sends `late_reply` after two seconds. Returns whether
/// the target claims the slot.
fn claims_slot_from_redis(delay_ms: u64, reply: &str, late_reply: &str) -> bool {
    let mut node = migration_member(vec![Extension::Ambiguous(vec![b'a'; 40])]);
    node.ask("CLUSTER MIGRATION IMPORT 16383 16383");
    let writes = accept_slot_link(&mut node, &["+OK\r\n", "+OK\r\n", "+RDBCHANNELSYNCSLOTS\r\n"]);
    accept_slot_link(&mut node, &["+OK\r\n", "+SLOTSSNAPSHOT\r\n", "CLUSTER SYNCSLOTS SNAPSHOT-EOF\r\n"]);
    let mut probe = None;
    for elapsed_ms in (100..=delay_ms).step_by(100) {
        node.advance_ms(100);
        for action in node.links.replace(Vec::new()).unwrap_or_default() {
            match action {
                Action::Connect { link, .. } if link.owner == LinkOwner::Slots => {
                    let ip = std::net::Ipv4Addr::LOCALHOST.into();
                    node.node.link_opened(link, LinkAddresses { peer: ip, local: ip });
                    probe = Some(link);
                }
                Action::Send { link, .. } if Some(link) == probe => {
                    for byte in format!("+OK\r\n{reply}").bytes() {
                        node.node.link_received(link, &[byte]);
                    }
                }
                _ => {}
            }
        }
        if elapsed_ms == 2000
            && let Some(link) = probe
        {
            node.node.link_received(link, late_reply.as_bytes());
        }
    }
    node.node.link_received(writes, b"CLUSTER SYNCSLOTS STREAM-EOF\r\n");
    node.advance_ms(20);
    let status = node.ask("CLUSTER MIGRATION STATUS ALL");
    let has_claimed = status.contains("completed");
    assert!(has_claimed || status.contains("held up for too long"), "{status}");
    has_claimed
}

/// An abridged reply of Redis to CLUSTER MIGRATION STATUS.
fn redis_task_status(state: &str) -> String {
    format!("*1\r\n*4\r\n$5\r\nstate\r\n${}\r\n{state}\r\n$7\r\nretries\r\n:0\r\n", state.len())
}

#[test]
fn an_import_from_redis_claims_no_slot_if_the_source_may_have_resumed_writes() {
    for reply in ["", "*0\r\n", "-NOPERM\r\n", "?\r\n", &redis_task_status("stream-eof"), &redis_task_status("failed")]
    {
        assert!(!claims_slot_from_redis(5000, reply, ""), "{reply}");
    }
    // A delayed reply describes the source at the time of the request.
    assert!(!claims_slot_from_redis(4000, "", &redis_task_status("send-stream")));
}

#[test]
fn an_import_from_redis_succeeds_if_the_pause_has_begun_recently() {
    assert!(claims_slot_from_redis(5000, &redis_task_status("send-stream"), ""));
    assert!(claims_slot_from_redis(2000, "-NOPERM\r\n", ""));
}

#[test]
fn an_export_tolerates_refused_functions_but_no_failed_auth() {
    const LIBRARY: &str = r##""#!lua name=lib\nredis.register_function('f', function() return 1 end)""##;
    let cases = [
        (false, "-ERR unknown command 'AUTH'\r\n+OK\r\n", "Failed to AUTH"),
        (true, "-ERR unknown command 'AUTH'\r\n+OK\r\n+OK\r\n", "Failed to AUTH"),
        (true, "+OK\r\n-NOPERM no functions\r\n+OK\r\n", "snapshotting"),
    ];
    for (has_functions, replies, expected) in cases {
        // Only a target without slots is sent the functions.
        let mut node = member("master - 0 0 1 connected 0-16383", "master - 0 0 2 connected");
        node.links = Some(Vec::new());
        assert_eq!(node.ask("CONFIG SET masterauth secret"), "OK");
        if has_functions {
            assert_eq!(node.ask(&format!("FUNCTION LOAD {LIBRARY}")), "lib");
        }
        assert_eq!(node.ask(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 100 NODE {B}")), "OK");
        accept_slot_link(&mut node, &[replies]);
        let status = node.ask("CLUSTER GETSLOTMIGRATIONS");
        assert!(status.contains(expected), "{replies}: {status}");
    }
}

/// The source of an export that has paused writes to the key `b`, and its link to the target.
fn paused_export() -> (TestNode, LinkId) {
    let mut node = migration_member(Vec::new());
    assert_eq!(node.ask(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3301 NODE {B}")), "OK");
    assert_eq!(node.ask("CONFIG SET slot-migration-max-failover-repl-bytes -1"), "OK");
    let link = accept_slot_link(&mut node, &["+OK\r\n"]);
    node.advance_ms(10);
    node.node.link_received(link, b"CLUSTER SYNCSLOTS REQUEST-PAUSE\r\n");
    node.turn();
    (node, link)
}

/// Checks that `disturb` aborts a paused export, but leaves writes paused once the target may claim the slots.
fn assert_aborts_only_before_the_grant(disturb: fn(&mut TestNode)) {
    for is_granted in [false, true] {
        let (mut node, link) = paused_export();
        if is_granted {
            node.node.link_received(link, b"CLUSTER SYNCSLOTS REQUEST-FAILOVER\r\n");
        }
        node.send("w", b"SET b 1\r\n");
        assert_eq!(node.read("w"), None);
        disturb(&mut node);
        node.advance_ms(300);
        let expected = if is_granted { None } else { Some("OK") };
        assert_eq!(node.read("w").as_deref(), expected, "granted: {is_granted}");
    }
}

#[test]
fn client_kill_aborts_an_export_only_before_the_grant() {
    assert_aborts_only_before_the_grant(|node| {
        let id = node.node.server.slot_moves.exports.values().find_map(|export| export.client).expect("a client");
        let operator = node.client("a");
        node.node.receive(operator, format!("CLIENT KILL ID {}\r\n", id.0).as_bytes());
        // The reactor ignores the request to close a pseudo-client, which has no connection.
        node.node.take_actions();
    });
}

#[test]
fn a_flush_aborts_an_export_only_before_the_grant() {
    // FLUSHALL waits for the end of the pause, but DEBUG RELOAD flushes like this at any time.
    assert_aborts_only_before_the_grant(|node| {
        node.node.server.keyspace.flush(None, false);
    });
}

#[test]
fn the_output_limit_aborts_an_export_only_before_the_grant() {
    assert_aborts_only_before_the_grant(|node| {
        assert_eq!(node.ask("CONFIG SET client-output-buffer-limit \"replica 1 0 0\""), "OK");
    });
}

#[test]
fn losing_one_of_its_slots_aborts_an_export_only_before_the_grant() {
    assert_aborts_only_before_the_grant(|node| {
        assert_eq!(node.ask("CONFIG SET cluster-require-full-coverage no"), "OK");
        assert_eq!(node.ask("CLUSTER DELSLOTS 3301"), "OK");
    });
}

#[test]
fn starting_an_export_does_not_acknowledge_an_unsynced_write() {
    let mut node = member("master - 0 0 1 connected 0-8191", "master - 0 0 2 connected 8192-16383");
    assert_eq!(node.ask("CONFIG SET appendonly yes appendfsync always"), "OK");
    node.advance_ms(10);
    node.host.holds_jobs.set(true);
    // BGSAVE moves the write to the AOF's buffer.
    node.send("w", format!("SET b 1\r\nBGSAVE\r\nCLUSTER MIGRATESLOTS SLOTSRANGE 0 100 NODE {B}\r\n").as_bytes());
    assert_eq!(node.read("w"), None);
    node.host.holds_jobs.set(false);
    node.advance_ms(10);
    assert_eq!(node.read("w").as_deref(), Some("OK"));
}

/// As Valkey 9.1 answers, with its cursors. `0` belongs to a slot of the other node.
#[test]
fn a_scan_goes_through_the_cluster_slot_by_slot() {
    let mut node = member("master - 0 0 1 connected 0-8191", "master - 0 0 2 connected 8192-16383");
    run(
        &mut node,
        "
        > CLUSTERSCAN 0
        (error) MOVED 13907 127.0.0.1:7001
        > CLUSTERSCAN abc
        (error) ERR Invalid cursor
        > CLUSTERSCAN 0-{06S}-x
        (error) ERR Invalid cursor
        > CLUSTERSCAN 0-{06S}
        (error) ERR Invalid cursor
        > CLUSTERSCAN 0-{06S}-0 FOO
        (error) ERR syntax error
        > CLUSTERSCAN 0-{06S}-0 COUNT 0
        (error) ERR syntax error
        > CLUSTERSCAN 0-{06S}-0 TYPE nope
        (error) ERR unknown type name 'nope'
        > CLUSTERSCAN 0-{06S}-0 SLOT 20000
        (error) ERR Invalid or out of range slot
        > CLUSTERSCAN 0-{06S}-0 SLOT 0 SLOT 0
        (error) ERR SLOT option can only be specified once
        > CLUSTERSCAN 0-{06S}-0 SLOT 1
        (error) ERR Cursor slot mismatch with SLOT argument
        > CLUSTERSCAN 0-{06S}-0
        [\"0-{8YG}-0\" []]
        > CLUSTERSCAN 0-{06S}-00
        [\"0-{8YG}-0\" []]
        > SET {06S}a 1
        OK
        > RPUSH {4ZG}b 1
        (int) 1
        > CLUSTERSCAN 0-{06S}-0 COUNT 1000
        [\"0-{8YG}-0\" [\"{06S}a\" \"{4ZG}b\"]]
        > CLUSTERSCAN 0-{06S}-0 COUNT 1000 TYPE list
        [\"0-{8YG}-0\" [\"{4ZG}b\"]]
        > CLUSTERSCAN 0-{06S}-0 COUNT 1000 MATCH *a
        [\"0-{8YG}-0\" [\"{06S}a\"]]
        > CLUSTERSCAN 0-{06S}-0 COUNT 1000 SLOT 0
        [0 [\"{06S}a\"]]
        > CLUSTERSCAN 0-{06S}-0 MATCH {4ZG}*
        [\"0-{4ZG}-0\" []]
        > CLUSTERSCAN 0-{4ZG}-0 MATCH {06S}*
        [0 []]
        > CLUSTERSCAN 0-{4ZG}-0 MATCH {4ZG}* COUNT 1000
        [0 [\"{4ZG}b\"]]",
    );
    // A cursor goes on where it was, and each key comes once.
    (0..500).for_each(|number| assert_eq!(node.ask(&format!("SET {{06S}}:{number} 1")), "OK"));
    let (mut cursor, mut found) = ("0-{06S}-0".to_owned(), Vec::new());
    while cursor != "0" {
        let reply = node.ask(&format!("CLUSTERSCAN {cursor} SLOT 0 COUNT 7"));
        let (next, keys) = reply.trim_matches(['[', ']']).split_once(" [").expect("a cursor and keys");
        found.extend(keys.split(' ').filter(|key| !key.is_empty()).map(str::to_owned));
        cursor = next.replace('"', "");
    }
    let all = found.len();
    found.sort_unstable();
    found.dedup();
    assert_eq!((all, found.len()), (501, 501));
}

/// As Valkey 9.1 answers to the first and Redis 8.10 to the second.
#[test]
fn the_keys_of_a_slot_are_deleted_together() {
    let mut node = member("master - 0 0 1 connected 0-8191", "master - 0 0 2 connected 8192-16383");
    run(
        &mut node,
        "
        > MSET {06S}a 1 {06S}b 2
        OK
        > SET {4ZG}b 1
        OK
        > CLUSTER FLUSHSLOT x
        (error) ERR Invalid or out of range slot
        > CLUSTER FLUSHSLOT 0 foo
        (error) ERR syntax error
        > CLUSTER FLUSHSLOT 0 async x
        (error) ERR unknown subcommand or wrong number of arguments for 'FLUSHSLOT'. Try CLUSTER HELP.
        > DBSIZE
        (int) 3
        > CLUSTER FLUSHSLOT 0 ASYNC
        OK
        > CLUSTER FLUSHSLOT 50
        OK
        > CLUSTER FLUSHSLOT 9000
        OK
        > DBSIZE
        (int) 0
        > TRIMSLOTS RANGES 1 0 5
        (error) ERR the slot 0 is served by this node
        > TRIMSLOTS FOO 1 9000 9001
        (error) ERR missing ranges argument
        > TRIMSLOTS RANGES 2 9000 9001
        (error) ERR invalid number of ranges
        > TRIMSLOTS RANGES x 9000 9001
        (error) ERR value is not an integer or out of range
        > TRIMSLOTS RANGES 1 9000
        (error) ERR wrong number of arguments for 'trimslots' command
        > TRIMSLOTS RANGES 1 9001 9000
        (error) ERR start slot number 9001 is greater than end slot number 9000
        > TRIMSLOTS RANGES 1 9000 99999
        (error) ERR Invalid or out of range slot
        > TRIMSLOTS RANGES 2 9000 9001 9003 9004
        OK",
    );
}

#[test]
fn a_connection_of_another_node_moves_slots_and_does_nothing_else() {
    let mut node = member("master - 0 0 1 connected 0-8191", "master - 0 0 2 connected 8192-16383");
    assert_eq!(node.ask("AUTH \"internal connection\" wrong"), "(error) WRONGPASS invalid internal password");
    let secret = node.node.server.cluster.as_ref().expect("a cluster").secret().to_string();
    run(
        &mut node,
        &format!(
            "
            > AUTH \"internal connection\" {secret}
            OK
            > GET {{06S}}
            (error) ERR Connections of other nodes only move slots
            > CONFIG GET requirepass
            (error) ERR Connections of other nodes only move slots
            > CLUSTER SYNCSLOTS CONF FOO {A}
            (error) ERR Unknown option FOO
            > CLUSTER SYNCSLOTS CONF NODE-ID zz
            (error) ERR Invalid node id length 2
            > CLUSTER SYNCSLOTS CONF NODE-ID {C}
            (error) ERR Node {C} not found in cluster
            > CLUSTER SYNCSLOTS CONF NODE-ID {B}
            OK
            > CLUSTER SYNCSLOTS SYNC {C} 0
            (error) ERR syntax error
            > CLUSTER SYNCSLOTS SYNC {C} 9000 9001
            (error) ERR This node is not the owner of the slots
            > CLUSTER SYNCSLOTS SYNC {C} 400 9001
            (error) ERR slots belong to different source nodes
            > CLUSTER SYNCSLOTS SYNC {C} 5 4
            (error) ERR start slot number 5 is greater than end slot number 4
            > CLUSTER SYNCSLOTS RDBCHANNEL {C}
            (error) ERR Another migration task is already in progress"
        ),
    );
}

#[test]
fn a_slot_command_waits_only_for_a_trim_of_its_own_slots() {
    let trimmed = russet_core::base::Slot::of_key(b"b");
    for command in ["CLUSTER ADDSLOTS %", "CLUSTER ADDSLOTSRANGE % %", "CLUSTER SETSLOT % STABLE"] {
        let mut node = TestNode::new(CLUSTER);
        node.advance_ms(2500);
        // The pause stops the trim in the background.
        node.ask("CLIENT PAUSE 10000 WRITE");
        node.node.server.slot_moves.leftovers.insert(trimmed);
        node.node.server.slot_moves.has_leftovers = true;
        for (slot, is_pending) in [("1", true), ("3300", false)] {
            assert_eq!(node.ask(&command.replace('%', slot)), "OK");
            assert_eq!(node.node.server.slot_moves.has_leftovers, is_pending, "{command} {slot}");
        }
    }
}

/// A master that has begun to trim 5,000 keys of slot 3300, and one key of slot 15495. The trim takes many turns.
fn trimming_member() -> TestNode {
    let mut node = member("master - 0 0 1 connected 0-99", "master - 0 0 2 connected 100-16383");
    for (tag, count) in [("b", 5000), ("a", 1)] {
        let slot = russet_core::base::Slot::of_key(tag.as_bytes());
        node.ask(&format!("CLUSTER SETSLOT {slot} IMPORTING {B}"));
        for key in 0..count {
            node.ask("ASKING");
            assert_eq!(node.ask(&format!("SET {{{tag}}}{key} v")), "OK");
        }
        node.ask(&format!("CLUSTER SETSLOT {slot} STABLE"));
        node.node.server.slot_moves.leftovers.insert(slot);
    }
    node.node.server.slot_moves.has_leftovers = true;
    node.host.tick_us.set(100);
    node
}

#[test]
fn an_import_waits_for_the_trim_of_its_own_slots_without_blocking_the_node() {
    let establish = |slot| format!("CLUSTER SYNCSLOTS ESTABLISH SOURCE {B} NAME {C} SLOTSRANGE {slot} {slot}\r\n");
    let mut node = trimming_member();
    node.send("source", establish(3300).as_bytes());
    assert_eq!(node.read("source"), None);
    assert_ne!(node.ask("CLUSTER COUNTKEYSINSLOT 3300"), "(int) 0");
    while node.node.server.slot_moves.has_leftovers {
        node.turn();
    }
    node.advance_ms(20);
    assert_eq!(node.read("source").as_deref(), Some("OK"));
    assert_eq!(node.node.server.slot_moves.imports.len(), 1);
    assert_eq!(node.node.server.keyspace.total_keys(), 0);

    let mut node = trimming_member();
    node.send("source", establish(3301).as_bytes());
    assert_eq!(node.read("source").as_deref(), Some("OK"));
    assert!(node.node.server.slot_moves.has_leftovers);
}

#[test]
fn a_slot_command_deletes_only_the_leftovers_of_its_own_slot() {
    let mut node = trimming_member();
    assert_eq!(node.ask(&format!("CLUSTER SETSLOT 15495 IMPORTING {B}")), "OK");
    assert_eq!(node.ask("CLUSTER COUNTKEYSINSLOT 15495"), "(int) 0");
    assert_ne!(node.ask("CLUSTER COUNTKEYSINSLOT 3300"), "(int) 0");
}

#[test]
fn a_script_cannot_call_a_command_that_changes_the_role() {
    for request in [
        "CLUSTER REPLICATE NO ONE",
        "CLUSTER FAILOVER TAKEOVER",
        "CLUSTER RESET",
        "REPLICAOF NO ONE",
        "SLAVEOF NO ONE",
        "FAILOVER",
        "PSYNC ? -1 FAILOVER",
    ] {
        check_with(
            CLUSTER,
            &format!(
                "!reference ends: it allows CLUSTER REPLICATE and CLUSTER FAILOVER
                 > EVAL \"return redis.call(unpack(ARGV))\" 0 {request}
                 (error) ERR This Redis command is not allowed from script..."
            ),
        );
    }
}
