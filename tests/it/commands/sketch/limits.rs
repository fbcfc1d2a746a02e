//! Limits on memory and time, and permissions.

use russet_core::spec::Flags;
use russet_core::storage::alloc;
use russet_node::commands::sketch::{bloom, count_min, cuckoo, tdigest, topk};

use crate::runner::{TestNode, check, run};

use super::{call, dump, items};

const NO_MEMORY: &str = "(error) ERR Insufficient memory to create filter";

/// A node that may use about 4 MB more than it does.
fn node_with_little_memory(policy: &str) -> TestNode {
    let mut node = TestNode::new(&[("maxmemory-policy", policy), ("appendonly", "yes")]);
    alloc::count_from(0);
    assert_eq!(node.ask("CONFIG SET maxmemory 4mb"), "OK");
    node
}

#[test]
fn values_beyond_maxmemory_are_refused() {
    let mut source = TestNode::new(&[]);
    assert_eq!(source.ask("CMS.INITBYDIM m 1500000 1"), "OK");
    let payload = dump(&mut source, "m");
    for policy in ["noeviction", "allkeys-lru"] {
        let mut node = node_with_little_memory(policy);
        for request in ["BF.RESERVE k 0.01 10000000", "BF.INSERT k CAPACITY 10000000 ITEMS a", "CF.RESERVE k 10000000"]
        {
            assert_eq!(node.ask(request), NO_MEMORY, "{request}");
        }
        for request in ["CMS.INITBYDIM k 1000000 2", "TOPK.RESERVE k 1 1000000 1 0.9", "TOPK.RESERVE k 1000000"] {
            assert!(node.ask(request).contains("Insufficient memory"), "{request}");
        }
        assert_eq!(node.ask("TDIGEST.CREATE k COMPRESSION 100000"), "(error) ERR T-Digest: allocation failed");
        assert!(call(&mut node, &[b"RESTORE", b"k", b"0", &payload]).starts_with("(error) OOM"));
        assert_eq!(node.ask("DBSIZE"), "(int) 0");
        assert_eq!(node.ask("BF.RESERVE k 0.01 1000000"), "OK");
    }
}

/// The payload has only the links that exist, but each element reserves memory for all that it may have.
#[test]
fn a_restored_vector_set_whose_links_exceed_maxmemory_is_refused() {
    let mut source = TestNode::new(&[]);
    let mut node = node_with_little_memory("noeviction");
    for (count, m, reply) in [(20, 4096, "OK"), (160, 4096, "(error) OOM"), (2200, 256, "OK")] {
        for index in 0..count {
            source.ask(&format!("VADD v VALUES 2 {index} 1 e{index} M {m} EF 1"));
        }
        let payload = dump(&mut source, "v");
        source.ask("DEL v");
        alloc::count_from(0);
        assert!(call(&mut node, &[b"RESTORE", b"k", b"0", &payload, b"REPLACE"]).starts_with(reply), "{count}");
    }
}

#[test]
fn a_layer_beyond_maxmemory_is_refused_and_its_items_are_not_propagated() {
    let mut node = node_with_little_memory("noeviction");
    assert_eq!(node.ask("BF.RESERVE b 0.000001 100 EXPANSION 32768"), "OK");
    let reply = node.ask(&format!("BF.MADD b {}", items("item", 0..110)));
    assert!(reply.ends_with("(int) 1 (error) ERR Insufficient memory to expand filter]"), "{reply}");
    assert_eq!(node.ask("BF.ADD b other"), "(error) ERR Insufficient memory to expand filter");
    assert_eq!(node.ask("CF.RESERVE c 1024 BUCKETSIZE 1 EXPANSION 32768"), "OK");
    assert_eq!(
        node.ask("CF.INSERT c ITEMS a a a b"),
        "[(int) 1 (int) 1 (error) ERR Insufficient memory to expand filter (int) 1]"
    );
    let commands = node.commands_of("appendonlydir/appendonly.aof.1.incr.aof");
    assert_eq!(commands[2], format!("BF.MADD b {}", items("item", 0..100)));
    assert_eq!(commands[4..], ["CF.INSERT c ITEMS a a b"]);
}

#[test]
fn headers_of_absurd_sizes_are_refused_without_maxmemory() {
    let mut node = TestNode::new(&[]);
    let words = |words: &[u64]| words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<u8>>();
    let layer = words(&[1 << 45, 1 << 48, 0, 0.01f64.to_bits(), 10f64.to_bits()]);
    let bloom = [&words(&[0])[..], &[1, 0, 0, 0, 5, 0, 0, 0, 2, 0, 0, 0], &layer, &[7, 0, 0, 0], &words(&[9]), &[0]];
    assert_eq!(call(&mut node, &[b"BF.LOADCHUNK", b"k", b"1", &bloom.concat()]), NO_MEMORY);
    let cuckoo = [&words(&[0, 1 << 30, 0, 60_000])[..], &[2, 0, 20, 0, 1, 0]];
    assert_eq!(call(&mut node, &[b"CF.LOADCHUNK", b"k", b"1", &cuckoo.concat()]), NO_MEMORY);
    assert_eq!(node.ask("BF.RESERVE k 1e-300 1073741824"), NO_MEMORY);
}

#[test]
fn the_work_per_item_is_bounded() {
    let mut node = TestNode::new(&[]);
    run(
        &mut node,
        "> CMS.INITBYDIM m 1 65536
         (error) CMS: invalid init arguments
         > TOPK.RESERVE t 1000001
         (error) TopK: invalid k
         > TOPK.RESERVE t 1 1 256 0.9
         (error) TopK: invalid depth
         > TDIGEST.CREATE g COMPRESSION 1000001
         (error) ERR T-Digest: allocation failed
         > TOPK.RESERVE t 1 1 1 1
         OK
         > TOPK.INCRBY t a 100 b 1 x -1 c 1
         [(nil) (nil) (error) TopK: increment must be ...]
         > TOPK.INCRBY t b 250
         [a]
         > TOPK.LIST t WITHCOUNT
         [b (int) 152]",
    );
    assert!(node.ask(&format!("CF.INSERT c CAPACITY 4 ITEMS{}", " a".repeat(2100))).ends_with("(int) -1]"));
    assert!(node.ask("CF.DEBUG c").contains(" filters:1024 "));
}

#[test]
fn a_t_digest_answers_with_one_observation_and_with_extreme_ones() {
    let mut node = TestNode::new(&[("enable-debug-command", "yes")]);
    run(
        &mut node,
        "> TDIGEST.CREATE g COMPRESSION 1
         OK
         > TDIGEST.ADD g 5
         OK
         > TDIGEST.QUANTILE g 0 0.5 1
         [5 5 5]
         > TDIGEST.CDF g 4 5 6
         [0 0.5 1]
         > TDIGEST.ADD g -1.7e308 -1.7e308 1.7e308 1.7e308 1.7e308
         OK",
    );
    let merges = (0..60).take_while(|_| node.ask("TDIGEST.MERGE g 1 g") == "OK").count();
    assert_eq!(merges, 50, "the weight stays below 2^53");
    assert_eq!(node.ask("DEBUG RELOAD"), "OK");
    let quantiles = node.ask("TDIGEST.QUANTILE g 0.1 0.4 0.5 0.9");
    assert!(!quantiles.contains("nan") && !quantiles.contains("inf"), "{quantiles}");
}

#[test]
fn acl_rules_cover_the_categories_and_the_sources_of_a_merge() {
    check(
        "!reference ends: it has no Bloom module
         > CMS.INITBYDIM secret 4 2
         OK
         > ACL SETUSER u on nopass ~k* +@bloom +@cms +@cuckoo -@write +cms.merge
         OK
         > AUTH u any
         OK
         > BF.EXISTS k a
         (int) 0
         > BF.ADD k a
         (error) NOPERM ...
         > CF.COMPACT k
         (error) NOPERM ...
         > TOPK.LIST k
         (error) NOPERM ...
         > CMS.MERGE k 1 secret
         (error) NOPERM No permissions to access a key",
    );
}

#[test]
fn every_command_enforces_read_and_write_key_permissions() {
    let both = ["bf.debug", "cf.debug", "cf.compact", "cms.incrby", "topk.add", "topk.incrby"];
    let mut node = TestNode::new(&[]);
    for (user, pattern) in [("reader", "%R~*"), ("writer", "%W~*"), ("both", "%RW~*"), ("merger", "%W~k %R~source")] {
        assert_eq!(node.ask(&format!("ACL SETUSER {user} on nopass +@all {pattern}")), "OK");
    }
    let families = [bloom::COMMANDS, count_min::COMMANDS, cuckoo::COMMANDS, tdigest::COMMANDS, topk::COMMANDS];
    for info in families.into_iter().flatten().map(|command| &command.info) {
        let (name, is_merge) = (info.name, info.name.ends_with(".merge"));
        let count = info.arity.number().unsigned_abs() as usize;
        let request = format!("{name} {}", ["k", "1", "source", "1"][..count - 1].join(" "));
        let mut allows = |user: &str| node.ask(&format!("ACL DRYRUN {user} {request}")) == "OK";
        let (needs_both, writes) = (is_merge || both.contains(&name), info.flags.has(Flags::WRITE));
        assert!(allows("both"), "{request}");
        assert_eq!(allows("reader"), !needs_both && !writes, "{request}");
        assert_eq!(allows("writer"), !needs_both && writes, "{request}");
        assert!(!is_merge || allows("merger"), "{request}");
    }
    run(
        &mut node,
        "> AUTH reader any
         OK
         > BF.ADD k a
         (error) NOPERM No permissions to access a key
         > CF.ADD k a
         (error) NOPERM No permissions to access a key
         > AUTH writer any
         OK
         > TOPK.RESERVE k 3
         OK
         > TOPK.LIST k
         (error) NOPERM No permissions to access a key",
    );
}

#[test]
fn the_module_is_listed() {
    let mut node = TestNode::new(&[]);
    let info = node.ask("INFO modules");
    assert!(info.contains("module:name=bf,ver=80800,") && info.contains("module:name=vectorset,ver=1,"), "{info}");
    assert_eq!(node.ask("COMMAND LIST FILTERBY MODULE bf").split(' ').count(), 52);
}
