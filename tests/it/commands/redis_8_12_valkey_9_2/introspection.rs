//! Valkey's ACL DIGEST, CONFIG INFO and continuous hot key detection.

use crate::runner::{TestNode, run};

#[test]
fn the_acl_digest_depends_only_on_the_current_users_and_roles() {
    let mut node = TestNode::new(&[]);
    let mut digest_after = |request: &str| {
        assert!(!node.ask(request).contains("ERR"), "{request}");
        node.ask("ACL DIGEST")
    };
    let initial = digest_after("PING");
    assert_eq!(initial.len(), 64);
    let mut seen = vec![initial.clone()];
    for request in ["ACL SETUSER a +get", "ACL SETUSER b +get", "ACL SETUSER a >secret", "ACL SETROLE a +get"] {
        let digest = digest_after(request);
        assert!(!seen.contains(&digest), "{request}");
        seen.push(digest);
    }
    digest_after("ACL DELROLE a");
    assert_eq!(digest_after("ACL DELUSER a b"), initial);
}

#[test]
fn config_info_describes_directives_without_their_values() {
    run(
        &mut TestNode::new(&[("masterauth", "secret")]),
        "
        > CONFIG INFO appendfsync nosuch appendfsy*
        [[name appendfsync type enum flags [] values [...everysec...]]]
        > CONFIG INFO hotkeys-sampling-percentage
        [[name hotkeys-sampling-percentage type numeric flags [] range [1 100]]]
        > CONFIG INFO SLAVE-READ-ONLY
        [[name slave-read-only type bool flags [alias] alias replica-read-only]]
        > CONFIG INFO masterauth
        [[name masterauth type string flags [sensitive] alias primaryauth]]",
    );
}

fn detecting_node() -> TestNode {
    let mut node = TestNode::new(&[("hotkeys-top-k", "2"), ("hotkeys-sampling-percentage", "100")]);
    for (request, count) in [("GET shop:1", 30), ("SET session:TOKEN v", 20), ("GET cold", 5), ("OBJECT FREQ cold", 50)]
    {
        for _ in 0..count {
            node.ask(request);
        }
    }
    node
}

#[test]
fn hotkeys_reports_the_rates_of_the_last_complete_window() {
    run(
        &mut detecting_node(),
        "
        > HOTKEYS GET
        []
        ~ 1000
        > HOTKEYS GET
        [[key shop:1 db (int) 0 qps (int) 30] [key session:TOKEN db (int) 0 qps (int) 20]]
        > ACL SETUSER default resetkeys ~shop:*
        OK
        > HOTKEYS GET
        [[key shop:1 db (int) 0 qps (int) 30]]
        ~ 1000
        > HOTKEYS GET
        []",
    );
}

#[test]
fn hot_keys_are_forgotten_on_request_and_with_the_data() {
    let disabled = ["CONFIG SET hotkeys-top-k 0", "CONFIG SET hotkeys-top-k 2"];
    for requests in [&["HOTKEYS RESET"][..], &["FLUSHALL"], &disabled] {
        let mut node = detecting_node();
        node.advance_ms(1000);
        for request in requests {
            assert_eq!(node.ask(request), "OK");
        }
        assert_eq!(node.ask("HOTKEYS GET"), "[]", "{requests:?}");
    }
}

#[test]
fn a_session_keeps_the_reply_of_redis() {
    let mut node = detecting_node();
    node.ask("HOTKEYS START METRICS 1 NET");
    assert!(node.ask("HOTKEYS GET").contains("tracking-active"));
}

#[test]
fn a_replica_counts_its_attempts_and_its_time_without_a_link() {
    let counters = |node: &mut TestNode| {
        let info = node.ask("INFO replication").replace("\\r", "\r");
        ["master_current_sync_attempts:", "master_total_sync_attempts:", "total_disconnect_time_sec:"].map(|name| {
            let (_, rest) = info.split_once(name).expect(name);
            rest.split('\r').next().and_then(|digits| digits.parse::<u64>().ok()).expect(name)
        })
    };
    let full_sync = format!("+FULLRESYNC {} 0\r\n$18\r\nREDIS0011", "a".repeat(40));
    let mut replica = TestNode::new(&[]);
    replica.replicate_from(1, "+OK", &[full_sync.as_bytes(), b"\xff\0\0\0\0\0\0\0\0"]);
    assert_eq!(counters(&mut replica), [1, 1, 0]);

    // The master does not answer the next attempt.
    replica.ask("CLIENT KILL TYPE master");
    for _ in 0..20 {
        replica.advance_ms(100);
    }
    assert_eq!(counters(&mut replica), [1, 2, 2]);

    replica.replicate_from(2, "+OK", &[b"+CONTINUE\r\n"]);
    let after_resync = counters(&mut replica);
    assert_eq!(after_resync[..2], [1, 1]);
    replica.advance_ms(3000);
    assert_eq!(counters(&mut replica), after_resync);
}
