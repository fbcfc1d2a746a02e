//! `allkeys-adaptive` as commands and files see it.

use crate::runner::{TestNode, run};

const ADAPTIVE: &[(&str, &str)] = &[("maxmemory-policy", "allkeys-adaptive")];

/// A node whose key `read` has the class 2, and whose key `written` has the class 0.
fn trained() -> TestNode {
    let mut node = TestNode::new(ADAPTIVE);
    run(&mut node, "> MSET read v written v\nOK");
    (0..100).for_each(|key| assert_eq!(node.ask(&format!("MSET {key} v written v")), "OK"));
    run(&mut node, "> GET read\nv\n> OBJECT FREQ read\n(int) 7\n> OBJECT FREQ written\n(int) 5");
    node
}

#[test]
fn the_adaptive_policy_is_distinct_from_lfu() {
    let mut node = trained();
    assert!(node.ask("OBJECT IDLETIME read").contains("idle time not tracked"));
    assert!(node.ask("CONFIG SET maxmemory-policy other").contains("allkeys-s3fifo, allkeys-adaptive, noeviction"));
    assert!(node.ask("CONFIG SET maxmemory-policy allkeys-lfu rdma-bind host").contains("RDMA"));
    run(&mut node, "> CONFIG SET lfu-decay-time 2\nOK\n> OBJECT FREQ read\n(int) 7");
    for policy in ["allkeys-lfu", "allkeys-adaptive"] {
        run(&mut node, &format!("> CONFIG SET maxmemory-policy {policy}\nOK\n~ 200\n> OBJECT FREQ read\n(int) 5"));
        run(&mut node, "> GET read\nv");
        assert!(node.ask("CONFIG GET maxmemory-policy").contains(policy));
        assert!(node.ask("INFO memory").contains(&format!("maxmemory_policy:{policy}")));
    }
    run(&mut node, "> CONFIG SET maxmemory-policy allkeys-lru\nOK\n~ 200");
    assert!(["(int) 0", "(int) 1"].contains(&node.ask("OBJECT IDLETIME read").as_str()));
}

#[test]
fn files_and_restore_carry_the_class_as_a_frequency() {
    let mut node = trained();
    let restore = "redis.call('RESTORE', 'copy', 0, redis.call('DUMP', '0'), 'FREQ', 200) return 1";
    run(&mut node, &format!("> EVAL \"{restore}\" 0\n(int) 1\n> SAVE\nOK"));
    for config in [ADAPTIVE, &[("maxmemory-policy", "allkeys-lfu")]] {
        let mut node = TestNode::start_on(node.host.disk.clone(), config);
        run(&mut node, "> OBJECT FREQ read\n(int) 7\n> OBJECT FREQ written\n(int) 5\n> OBJECT FREQ copy\n(int) 12");
    }
}
