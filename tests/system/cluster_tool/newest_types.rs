//! Native bitmaps and path hashes in an atomic slot migration, in the backup of a cluster, and in `russet migrate`.

use redis::Value;

use super::harness::{Lab, RUSSET, wait_until};
use super::migrate::{await_roles, start};
use crate::environment::reference_server;

/// The slot of the tag `{b}`, which the first of three masters owns.
const SLOT: u16 = 3300;
const WRITES: [&str; 3] = ["SETBIT {b}bits 4000000000 1", "PHSET {b}paths /a FIELDS 1 f v", "SET {b}text x"];
const DIGESTS: &str = "DEBUG DIGEST-VALUE {b}bits {b}paths {b}text {b}not";

/// The writes that create a key of each type and feature. `%` stands for a hash tag.
const EVERY_TYPE: &[&str] = &[
    "SET %string v PXAT 4000000000000",
    "RPUSH %list a b",
    "SADD %set a b",
    "ZADD %zset 0.1 a 2 b",
    "HSETEX %hash PXAT 4000000000000 FIELDS 1 f v",
    "HSET %hash g v",
    "PFADD %hll a b",
    "XADD %stream 1-1 f 1",
    "XADD %stream 2-1 f 2",
    "XGROUP CREATE %stream g 0",
    "XREADGROUP GROUP g c STREAMS %stream >",
    "XDEL %stream 1-1",
    "XNACK %stream g FAIL IDS 1 2-1",
    "XIDMPRECORD %stream producer message 2-1",
    "ARSET %array 5000 a 2.5",
    "VADD %vectors VALUES 2 3 4 a NOQUANT",
    "HIMPORT PREPARE fields name age",
    "HIMPORT SET %template fields a 1",
    "SADDEX %set PXAT 4000000000000 MEMBERS 1 c",
    "BLESS SET %list NO-EVICT",
    "SETBIT %bits 100000000 1",
    "BITOP NOT %not %string",
    "PHSET %paths /a FIELDS 2 f v g 1",
];
/// The reads that show these keys.
const READS: &[&str] = &[
    "DEBUG DIGEST-VALUE %string %list %set %zset %hll %stream %array %template %bits %not %paths",
    "PEXPIRETIME %string",
    "HMGET %hash f g",
    "HPEXPIRETIME %hash FIELDS 2 f g",
    "XPENDING %stream g",
    "VRANGE %vectors - +",
    "SPEXPIRETIME %set MEMBERS 2 a c",
    "BLESS GET %list",
];

fn filled_cluster() -> Lab {
    let lab = Lab::cluster(3, 0, "--bitmap-default-roaring yes");
    for line in WRITES {
        lab.call::<Value>(0, line);
    }
    lab
}

#[test]
fn an_atomic_slot_migration_moves_them_with_the_conversions_that_happen_meanwhile() {
    let lab = filled_cluster();
    lab.call::<()>(1, "CONFIG SET bitmap-default-roaring no");
    lab.call::<()>(0, "DEBUG SLOTMIGRATION PREVENT-PAUSE 1");
    let target: String = lab.call(1, "CLUSTER MYID");
    lab.call::<()>(0, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {SLOT} {SLOT} NODE {target}"));
    wait_until(|| format!("{:?}", lab.call::<Value>(0, "CLUSTER GETSLOTMIGRATIONS")).contains("waiting-to-pause"));
    for line in ["BITOP NOT {b}not {b}text", "SETBIT {b}text 100 1", "PHSET {b}paths /b FIELDS 1 f v"] {
        lab.call::<Value>(0, line);
    }
    let digests: Vec<String> = lab.call(0, DIGESTS);
    lab.call::<()>(0, "DEBUG SLOTMIGRATION PREVENT-PAUSE 0");
    wait_until(|| lab.call::<Vec<String>>(1, DIGESTS) == digests);
}

#[test]
fn a_backup_restores_them() {
    let lab = filled_cluster();
    let digests: Vec<String> = lab.call(0, DIGESTS);
    lab.ok("cluster backup @0 backup");
    lab.call::<()>(0, "DEL {b}bits {b}paths");
    lab.ok("cluster restore @0 backup --flush --yes");
    assert_eq!(lab.call::<Vec<String>>(0, DIGESTS), digests);
}

#[test]
fn a_cluster_of_redis_moves_to_russet_and_back_with_every_type() {
    let Some(redis) = reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    move_and_return(&redis);
}

#[test]
fn a_cluster_of_valkey_moves_to_russet_and_back_with_every_type() {
    let Some(valkey) = reference_server("RUSSET_TEST_VALKEY") else { return };
    move_and_return(&valkey);
}

#[test]
fn the_commands_that_a_former_replica_has_replayed_cause_no_warning() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, "bitmap-default-roaring yes");
    lab.ok("migrate @0 @1 --no-switch --yes");
    for line in ["SET text x", "SETBIT bits 1 1", "BITOP NOT not text"] {
        lab.call::<Value>(0, line);
    }
    lab.ok("migrate @0 @1 --yes");
    let plan = lab.ok("migrate @1 @0 --dry-run");
    assert!(!plan.contains("does not support"), "{plan}");
}

/// Moves three masters and three replicas of `program`. The data use those types of `EVERY_TYPE` that it has.
fn move_and_return(program: &str) {
    const DIRECTIVES: &str = "cluster-enabled yes\nenable-debug-command yes\n";
    let mut standalone = Lab::new();
    start(&mut standalone, 0..1, program, "");
    let has_directive = |name| !standalone.call::<Vec<String>>(0, &format!("CONFIG GET {name}")).is_empty();
    let mut directives = DIRECTIVES.to_owned();
    for (name, value) in [("cluster-bus-port-protected-mode", "no"), ("bitmap-default-roaring", "yes")] {
        if has_directive(name) {
            directives += &format!("{name} {value}\n");
        }
    }
    let writes = known_commands(&standalone, EVERY_TYPE);
    let reads = known_commands(&standalone, READS);
    drop(standalone);

    let mut lab = Lab::new();
    start(&mut lab, 0..6, program, &directives);
    start(&mut lab, 6..12, RUSSET, DIRECTIVES);
    lab.ok("cluster create @0 @1 @2 @3 @4 @5 --replicas 1 --yes");

    call_on_masters(&lab, 0, "old", &writes);
    let old = call_on_masters(&lab, 0, "old", &reads);
    lab.ok("migrate @0 @6 @7 @8 @9 @10 @11 --yes");
    await_roles(&lab, 0..12, 6..9);
    assert_eq!(call_on_masters(&lab, 6, "old", &reads), old);

    call_on_masters(&lab, 6, "new", &writes);
    let new = call_on_masters(&lab, 6, "new", &reads);
    lab.ok("migrate @6 @0 @1 @2 @3 @4 @5 --yes");
    await_roles(&lab, 0..12, 0..3);
    assert_eq!(call_on_masters(&lab, 0, "old", &reads), old);
    assert_eq!(call_on_masters(&lab, 0, "new", &reads), new);
}

/// Those of `lines` whose command the first node has.
fn known_commands(lab: &Lab, lines: &[&'static str]) -> Vec<&'static str> {
    let is_known = |line: &&str| {
        let name = line.split(' ').next().unwrap_or_default();
        lab.call::<Vec<Value>>(0, &format!("COMMAND INFO {name}")) != [Value::Nil]
    };
    lines.iter().copied().filter(is_known).collect()
}

/// Sends `lines` to three consecutive masters, with keys of their slots that contain `name`. Returns the replies.
fn call_on_masters(lab: &Lab, first: u16, name: &str, lines: &[&str]) -> Vec<Value> {
    let mut replies = Vec::new();
    for (node, tag) in (first..).zip(["b", "c", "a"]) {
        let mut connection = lab.connect(node);
        for line in lines {
            let line = line.replace('%', &format!("{{{tag}}}{name}:"));
            let words: Vec<&str> = line.split(' ').collect();
            let reply = redis::cmd(words[0]).arg(&words[1..]).query(&mut connection);
            replies.push(reply.unwrap_or_else(|error| panic!("{line} on node {node}: {error}")));
        }
    }
    replies
}
