use super::check;
use crate::runner::{TestNode, run};

#[test]
fn a_blessing_follows_the_key_until_it_is_deleted() {
    let long = "k".repeat(300);
    check(
        &[],
        &format!(
            "
            > BLESS SET k NO-EVICT
            (error) ERR no such key
            > MSET k v other v
            OK
            > BLESS SET k NO-EVICT
            (int) 1
            > BLESS SET k no-evict
            (int) 0
            > SET k {long} EX 100
            OK
            > RENAME k {long}
            OK
            > RENAME {long} renamed
            OK
            > BLESS SCAN 0 NO-EVICT
            [0 [renamed]]
            > BLESS SCAN 00 NO-EVICT
            [0 [renamed]]
            > BLESS CLEAR renamed NO-EVICT
            (int) 1
            > BLESS SET other NO-EVICT
            (int) 1
            > DEL other
            (int) 1
            > SET other v
            OK
            > BLESS GET other
            []"
        ),
    );
}

#[test]
fn a_copy_has_the_blessing_of_its_source() {
    check(
        &[],
        "
        > MSET blessed v plain v
        OK
        > BLESS SET blessed NO-EVICT
        (int) 1
        > COPY blessed copy
        (int) 1
        > BLESS GET copy
        [NO-EVICT]
        > COPY plain copy
        (int) 0
        > BLESS GET copy
        [NO-EVICT]
        > COPY plain copy REPLACE
        (int) 1
        > BLESS GET copy
        []
        > COPY blessed copy DB 1
        (int) 1
        > SELECT 1
        OK
        > BLESS GET copy
        [NO-EVICT]",
    );
}

#[test]
fn a_blessing_is_propagated_with_a_stored_result_that_replaces_its_command() {
    let config = [("appendonly", "yes")];
    let polygon = "GEOSEARCHSTORE d places BYPOLYGON 3 0 0 5 0 0 5";
    for (request, blessing) in [("SORT l BY w* ALPHA STORE d", "[NO-EVICT]"), (polygon, "[NO-EVICT]"), (polygon, "[]")]
    {
        let mut node = TestNode::new(&config);
        for setup in ["RPUSH l a b", "GEOADD places 1 1 m", "SET d v"] {
            node.ask(setup);
        }
        if blessing != "[]" {
            node.ask("BLESS SET d NO-EVICT");
        }
        assert!(node.ask(request).starts_with("(int)"));
        let mut restarted = TestNode::start_on(node.host.disk.after_kill(), &config);
        assert_eq!([node.ask("BLESS GET d"), restarted.ask("BLESS GET d")], [blessing; 2], "{request}");
    }
}

#[test]
fn no_policy_evicts_a_blessed_key_and_each_finds_the_others() {
    let policies = "allkeys-lru allkeys-lfu allkeys-random allkeys-s3fifo allkeys-adaptive volatile-lru volatile-ttl volatile-random";
    for policy in policies.split(' ') {
        let mut node = TestNode::new(&[("maxmemory-policy", policy)]);
        node.ask("EVAL \"for n = 1, 3000 do redis.call('SET', n, n) if n % 100 > 0 then redis.call('BLESS', 'SET', n, 'NO-EVICT') end redis.call('EXPIRE', n, 1000) end\" 0");
        node.ask("CONFIG SET maxmemory 1");
        (0..50).for_each(|_| node.advance_ms(100));
        assert!(node.ask("SET new v").starts_with("(error) OOM"), "{policy}");
        assert_eq!(node.ask("DBSIZE"), "(int) 2970", "{policy}");
        assert!(node.ask("INFO stats").contains("blessed_keys:2970"), "{policy}");
    }
}

#[test]
fn files_carry_the_features_and_return_to_the_old_version_without_them() {
    for preamble in ["yes", "no"] {
        let mut node = TestNode::new(&[
            ("enable-debug-command", "yes"),
            ("appendonly", "yes"),
            ("aof-use-rdb-preamble", preamble),
        ]);
        for request in ["SADDEX s EX 50 MEMBERS 2 a 1", "SADD s b", "BLESS SET s NO-EVICT", "BGREWRITEAOF"] {
            node.ask(request);
        }
        (0..20).for_each(|_| node.advance_ms(50));
        let signature = |node: &TestNode| {
            russet_core::base::disk::read_all(&node.host.disk, "dump.rdb".as_ref()).unwrap()[..9].to_vec()
        };
        for reload in ["DEBUG LOADAOF", "DEBUG RELOAD"] {
            assert_eq!(node.ask(reload), "OK");
            run(&mut node, "> BLESS GET s\n[NO-EVICT]\n> STTL s MEMBERS 3 a 1 b\n[(int) 49 (int) 49 (int) -1]");
        }
        assert_eq!(signature(&node), b"REDIS0017");
        for request in ["SPERSIST s MEMBERS 2 a 1", "BLESS CLEAR s NO-EVICT", "SAVE"] {
            node.ask(request);
        }
        assert_eq!(signature(&node), b"REDIS0011");
    }
}

#[test]
fn an_application_cannot_change_blessings() {
    super::check(
        &[],
        "> SET k v
         OK
         > COMMAND INFO bless|set bless|clear
         [[bless|set ... [@write @fast @dangerous] ...] [bless|clear ... [@write @fast @dangerous] ...]]
         > ACL SETUSER app on nopass ~* +@all -@dangerous
         OK
         > AUTH app x
         OK
         > BLESS SET k NO-EVICT
         (error) NOPERM User app has no permissions to run the 'bless|set' command
         > BLESS CLEAR k NO-EVICT
         (error) NOPERM User app has no permissions to run the 'bless|clear' command
         > BLESS GET k
         []
         > BLESS SCAN 0 NO-EVICT
         [0 []]",
    );
}

#[test]
fn writes_continue_while_blessed_keys_exceed_maxmemory_by_at_most_a_quarter() {
    for (policy, is_tolerated) in [("allkeys-lru", true), ("volatile-lru", false), ("noeviction", false)] {
        let mut node = TestNode::new(&[("maxmemory-policy", policy)]);
        for key in 0..200 {
            node.ask(&format!("SETRANGE {key} 50000 v"));
            node.ask(&format!("BLESS SET {key} NO-EVICT"));
        }
        let data_bytes = node.node.server.memory_usage().data;
        node.ask(&format!("CONFIG SET maxmemory {}", data_bytes * 85 / 100));
        assert_eq!(node.ask("SET new v") == "OK", is_tolerated, "{policy}");
        node.ask(&format!("CONFIG SET maxmemory {}", data_bytes * 75 / 100));
        assert!(node.ask("SET new v").starts_with("(error) OOM"), "{policy}");
    }
}

#[test]
fn bless_scan_lists_hundreds_of_keys_at_once_and_deletes_none() {
    let mut node = TestNode::new(&[("enable-debug-command", "yes")]);
    node.ask("DEBUG SET-ACTIVE-EXPIRE 0");
    node.ask("EVAL \"for n = 1, 500 do redis.call('SET', n, n) redis.call('BLESS', 'SET', n, 'NO-EVICT') end\" 0");
    node.ask("PEXPIRE 1 1");
    node.advance_ms(10);
    assert_eq!(node.ask("BLESS SCAN 0 NO-EVICT").split(' ').count(), 1 + 499);
    run(&mut node, "> DBSIZE\n(int) 500\n> BLESS SCAN 0 NO-EVICT COUNT 0\n(error) ERR value is out of range...");
}
