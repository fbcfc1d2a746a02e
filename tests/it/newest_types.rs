//! Native bitmaps and path hashes in the mechanisms that serve every type: files, lazy freeing, eviction and
//! defragmentation. Redis and Valkey each have only one of the two, so their formats need care.

use russet_core::base::disk::{MemoryDisk, read_all};
use russet_core::storage::Mover;

use crate::runner::{TestNode, encode};

const CONFIG: [(&str, &str); 2] = [("bitmap-default-roaring", "yes"), ("enable-debug-command", "yes")];
/// Each script fills the key `KEYS[1]` with all forms of its type.
const SCRIPTS: [(&str, &str); 2] = [
    (
        "bitmap",
        "for i = 1, 30000 do redis.call('SETBIT', KEYS[1], i * 100003, 1) redis.call('SETBIT', KEYS[1], i * 3, 1) end",
    ),
    (
        "pathhash",
        "for i = 1, 3000 do redis.call('PHMSET', KEYS[1], i, 'FIELDS', 1, 'f', i, '', 'FIELDS', 1, i, 'value') end",
    ),
];

/// A node with a key of each type, which is named after it.
fn filled(config: &[(&str, &str)]) -> TestNode {
    let mut node = TestNode::start_on(MemoryDisk::default(), &[&CONFIG[..], config].concat());
    for (key, script) in SCRIPTS {
        assert_eq!(node.ask(&format!("EVAL \"{script}\" 1 {key}")), "(nil)");
        assert_eq!(node.ask(&format!("TYPE {key}")), key);
    }
    node
}

#[test]
fn both_survive_every_dialect_beside_an_array() {
    let mut node = filled(&[]);
    node.ask("ARSET array 0 v");
    let digest = node.ask("DEBUG DIGEST");
    for (dialect, signature) in [("redis", "REDIS0017"), ("valkey", "VALKEY081"), ("redis-7.0", "REDIS0010")] {
        node.ask(&format!("CONFIG SET rdb-dialect {dialect}"));
        assert_eq!(node.ask("DEBUG RELOAD"), "OK", "{dialect}");
        assert_eq!(node.ask("DEBUG DIGEST"), digest, "{dialect}");
        let file = read_all(&node.host.disk, "dump.rdb".as_ref()).expect("the file");
        assert!(file.starts_with(signature.as_bytes()), "{dialect}");
    }
}

#[test]
fn a_file_gets_an_older_version_again_when_the_keys_are_gone() {
    let mut node = filled(&[]);
    for request in ["RENAME bitmap other", "SET other text", "MOVE pathhash 1", "SWAPDB 0 1", "DEL pathhash"] {
        node.ask(request);
    }
    for dialect in ["redis", "valkey"] {
        node.ask(&format!("CONFIG SET rdb-dialect {dialect}"));
        assert_eq!(node.ask("SAVE"), "OK");
        assert!(read_all(&node.host.disk, "dump.rdb".as_ref()).expect("the file").starts_with(b"REDIS0011"));
    }
}

#[test]
fn both_keep_their_value_under_another_name() {
    let mut node = filled(&[]);
    for (key, _) in SCRIPTS {
        let digest = node.ask(&format!("DEBUG DIGEST-VALUE {key}"));
        assert_eq!(node.ask(&format!("RENAME {key} other")), "OK");
        assert_eq!(node.ask("DEBUG DIGEST-VALUE other"), digest, "{key}");
    }
}

#[test]
fn both_survive_each_form_of_the_aof() {
    let mut node = filled(&[("appendonly", "yes")]);
    node.ask("PEXPIREAT bitmap 9999999999000");
    let digest = node.ask("DEBUG DIGEST");
    for preamble in [None, Some("yes"), Some("no")] {
        if let Some(preamble) = preamble {
            node.ask(&format!("CONFIG SET aof-use-rdb-preamble {preamble}"));
            node.ask("BGREWRITEAOF");
            node.finish_snapshot();
        }
        assert_eq!(node.ask("DEBUG LOADAOF"), "OK");
        assert_eq!(node.ask("DEBUG DIGEST"), digest, "{preamble:?}");
    }
}

#[test]
fn a_save_does_not_see_later_changes() {
    let mut node = filled(&[]);
    node.ask(&format!("SET text {}", "x".repeat(2 << 20)));
    let digest = node.ask("DEBUG DIGEST");
    node.send(
        "b",
        b"BGSAVE\r\nSETBIT bitmap 3 0\r\nSETBIT text 0 1\r\nPHDEL pathhash \"\" 7\r\nPHPATHDEL pathhash 1\r\n",
    );
    node.finish_snapshot();
    assert_ne!(node.ask("DEBUG DIGEST"), digest);
    assert_eq!(TestNode::start_on(node.host.disk.clone(), &CONFIG).ask("DEBUG DIGEST"), digest);
}

#[test]
fn a_restored_value_equals_its_original() {
    let mut node = filled(&[]);
    for (key, _) in SCRIPTS {
        node.send("a", format!("DUMP {key}\r\n").as_bytes());
        // A large value is serialized over several turns.
        node.advance_ms(20);
        let payload = node.take_bulk("a");
        node.send("a", &encode(&["RESTORE".into(), "copy".into(), "0".into(), payload, "REPLACE".into()]));
        assert_eq!(node.read("a").as_deref(), Some("OK"));
        assert_eq!(node.ask("DEBUG DIGEST-VALUE copy"), node.ask(&format!("DEBUG DIGEST-VALUE {key}")));
    }
}

#[test]
fn only_large_values_are_freed_lazily() {
    let mut node = filled(&[]);
    let mut freed_after = |requests: &[&str]| {
        for request in requests {
            node.ask(request);
        }
        node.advance_ms(20);
        node.ask("INFO memory").split("lazyfreed_objects:").nth(1).expect("the field").chars().next()
    };
    assert_eq!(freed_after(&["SETBIT b 4000000000 1", "PHSET p /a FIELDS 1 f v", "UNLINK b p"]), Some('0'));
    assert_eq!(freed_after(&["UNLINK bitmap pathhash"]), Some('2'));
}

#[test]
fn both_are_evicted() {
    let mut node = filled(&[("maxmemory-policy", "allkeys-lru")]);
    node.ask("CONFIG SET maxmemory 1");
    node.ask("SET k v");
    node.advance_ms(1000);
    assert_eq!(node.ask("EXISTS bitmap pathhash"), "(int) 0");
}

#[test]
fn defragmentation_moves_their_parts_and_keeps_their_content() {
    let mut node = filled(&[]);
    let digest = node.ask("DEBUG DIGEST");
    let keyspace = &mut node.node.server.keyspace;
    keyspace.defrag.mover = Mover::of_everything();
    assert!((0..100_000).any(|_| keyspace.move_entries(10)), "the pass ends");
    // Each path has two allocations, and each sparse block one.
    assert!(keyspace.defrag.mover.moved > 6700, "{}", keyspace.defrag.mover.moved);
    assert_eq!(node.ask("DEBUG DIGEST"), digest);
}
