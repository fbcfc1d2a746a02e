use russet_core::base::disk::MemoryDisk;
use russet_server::state::Action;

use crate::runner::{TestNode, encode, run};

/// A type byte and a value each: a bitmap that Redis wrote, and a small and a large set whose member `a` expires at
/// 2^42 ms.
pub const VALUES: [&[u8]; 3] = [
    include_bytes!("../../../data/roaring_mixed.value"),
    b"\x22\0\0\0\0\0\x04\0\0\x19\x19\0\0\0\x04\0\x81a\x02\xf4\0\0\0\0\0\x04\0\0\x09\x81b\x02\0\x01\xff",
    b"\x23\0\0\0\0\0\x04\0\0\x02\x01\x01a\0\x01b",
];
const END: &[u8] = b"\xff\0\0\0\0\0\0\0\0";

/// Valkey's envelope around a zstd frame of one uncompressed block.
pub fn zstd_file() -> Vec<u8> {
    let content = [b"VALKEY081\0\x01k\x01v", END].concat();
    let block = ((content.len() as u32) << 3 | 1).to_le_bytes();
    [&b"VCS\x01\x02\0\x01\x28\xb5\x2f\xfd\0\0"[..], &block[..3], &content].concat()
}

/// A file of Valkey in which commands change an expired key of database 1.
pub fn file_with_commands() -> Vec<u8> {
    let key = b"VALKEY081\xfe\x01\xfc\x01\0\0\0\0\0\0\0\0\x01k\x011";
    [key, &b"\xf2*2\r\n$7\r\nPERSIST\r\n$1\r\nk\r\n\xf2*2\r\n$4\r\nINCR\r\n$1\r\nk\r\n"[..], END].concat()
}

fn start(name: &str, file: &[u8], config: &[(&str, &str)]) -> TestNode {
    let disk = MemoryDisk::default();
    disk.put(name.as_ref(), file);
    TestNode::start_on(disk, config)
}

fn key(name: u8, value: &[u8]) -> Vec<u8> {
    [&[value[0], 1, name], &value[1..]].concat()
}

/// Plays a Valkey master that sends a forkless snapshot with these AUX fields after its keys.
fn sync_forkless(replica: &mut TestNode, port: u16, trailing_fields: &[u8]) {
    let file = file_with_commands();
    let snapshot = [&file[..file.len() - END.len()], trailing_fields, END].concat();
    let head = format!("+FULLRESYNC {} -1\r\n${}\r\n", port.to_string().repeat(40), snapshot.len());
    replica.replicate_from(port, "+OK", &[head.as_bytes(), &snapshot]);
}

const TRAILING_POSITION: &[u8] = b"\xfa\x0erepl-stream-db\x011\xfa\x0brepl-offset\x03500";

#[test]
fn a_replica_continues_at_the_offset_after_the_keys_of_a_forkless_snapshot() {
    let mut replica = TestNode::new(&[]);
    sync_forkless(&mut replica, 1, TRAILING_POSITION);
    let link = replica.node.server.replication.master.as_ref().and_then(|master| master.link).expect("a link");
    replica.node.link_received(link, b"*2\r\n$4\r\nINCR\r\n$1\r\nk\r\n");
    replica.advance_ms(10);
    run(&mut replica, "> ROLE\n[slave 127.0.0.1 (int) 1 connected (int) 521]\n> SELECT 1\nOK\n> GET k\n3");
}

#[test]
fn a_forkless_snapshot_without_an_offset_is_discarded() {
    let mut replica = TestNode::new(&[]);
    sync_forkless(&mut replica, 1, b"");
    assert!(replica.ask("INFO replication").contains("master_link_status:down"));
    run(&mut replica, "> SELECT 1\nOK\n> DBSIZE\n(int) 0");
}

#[test]
fn only_a_replica_that_can_load_a_forkless_snapshot_offers_to() {
    for (load, is_offered) in [("on-empty-db", true), ("swapdb", false)] {
        let mut replica = TestNode::new(&[("repl-diskless-load", load)]);
        replica.replicate_script(&[]);
        let is_offer = |action: &Action| {
            let Action::Send { bytes, .. } = action else { return false };
            String::from_utf8_lossy(bytes).contains("inband-repl")
        };
        assert_eq!(replica.links.iter().flatten().any(is_offer), is_offered, "{load}");
    }
}

#[test]
fn version_17_loads_with_bitmaps_expiring_members_and_blessings() {
    let [bitmap, small, large] = VALUES;
    let file =
        [b"REDIS0017\xfe\0", &key(b'b', bitmap)[..], b"\xf1", &key(b's', small), &key(b'l', large), END].concat();
    run(
        &mut start("dump.rdb", &file, &[]),
        "
        > TYPE b
        bitmap
        > BITOP OR copy b
        (int) 32894
        > BITCOUNT b
        (int) 8984
        > BITRANGEINTARRAY b 0 -1 BIT LIMIT 5
        [(int) 1 (int) 8 (int) 15 (int) 4000 (int) 65556]
        > BITRANGEINTARRAY b 68535 -1 BIT LIMIT 3
        [(int) 68535 (int) 196613 (int) 196615]
        > SPEXPIRETIME s MEMBERS 2 a b
        [(int) 4398046511104 (int) -1]
        > SPEXPIRETIME l MEMBERS 2 a b
        [(int) 4398046511104 (int) -1]
        > BLESS SCAN 0 NO-EVICT
        [0 [s]]",
    );
}

#[test]
fn valkeys_zstd_files_and_commands_between_keys_load() {
    let aof = [&zstd_file()[..], b"*3\r\n$6\r\nAPPEND\r\n$1\r\nk\r\n$1\r\n!\r\n"].concat();
    assert_eq!(start("appendonly.aof", &aof, &[("appendonly", "yes")]).ask("GET k"), "v!");
    run(&mut start("dump.rdb", &file_with_commands(), &[]), "> SELECT 1\nOK\n> GET k\n2");
}

#[test]
fn a_doubtful_file_stops_the_server() {
    let files: [&[u8]; 5] = [
        b"VALKEY081\0\x01k\x01v\xf2*2\r\n$4\r\nINCR\r\n$1\r\nk\r\n",
        b"REDIS0017\xfe\0\xf3\0\0",
        b"REDIS0017\x21\x01k\x81\x7f\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\0",
        b"REDIS0018\0\x01k\x01v",
        &zstd_file()[..20],
    ];
    for file in files {
        assert_eq!(start("dump.rdb", &[file, END].concat(), &[]).exit_code, Some(1), "{}", file.escape_ascii());
    }
}

#[test]
fn an_unknown_version_is_tried_only_on_request_and_propagated_in_an_old_one() {
    let file = [b"REDIS0018\0\x01k\x01v", END].concat();
    let mut node = start("dump.rdb", &file, &[("rdb-version-check", "relaxed")]);
    assert_eq!(node.ask("GET k"), "v");
    let mut strict = TestNode::new(&[("appendonly", "yes")]);
    let restore = |node: &mut TestNode, version| {
        let payload = [&b"\0\x01v"[..], &[version], &[0; 9]].concat();
        node.send("c", &encode(&[b"RESTORE".to_vec(), b"new".to_vec(), b"0".to_vec(), payload]));
        node.read("c").unwrap()
    };
    assert_eq!(restore(&mut node, 18), "OK");
    assert!(restore(&mut strict, 18).starts_with("(error) ERR DUMP payload version"));
    assert_eq!(restore(&mut strict, 17), "OK");
    let aof = russet_core::base::disk::read_all(&strict.host.disk, "appendonlydir/appendonly.aof.1.incr.aof".as_ref())
        .unwrap();
    assert!(aof.windows(5).any(|bytes| bytes == b"\0\x01v\x0a\0"));
}
