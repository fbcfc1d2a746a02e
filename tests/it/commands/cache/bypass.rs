//! The option BYPASS of CACHE.GET, which reports that waiting for a fill is pointless.

use super::{MISS, expect, lease};
use crate::runner::{TestNode, check, check3};

const BYPASS: &str = "[bypass (nil) (nil)]";
const WRITE_REFUSALS: [&str; 3] =
    ["REPLICAOF 127.0.0.1 1", "CONFIG SET min-replicas-to-write 1", "CONFIG SET maxmemory 1"];

#[test]
fn the_option_changes_nothing_while_leases_are_granted() {
    let transcript = "
!reference ends: only Russet has these commands
> CACHE.GET k LEASE 0 BYPASS
[miss (nil) (nil)]
> CACHE.GET k bypass LEASE 100000
[miss (nil) ...-1]
> CACHE.GET k BYPASS
[miss (nil) (nil)]
> CACHE.SET k v
OK
> CACHE.GET k WAIT 10 BYPASS LEASE 10
[hit v (nil)]
> CACHE.GET k BYPASS BYPASS
(error) ERR syntax error
> CACHE.GET k LEASE BYPASS
(error) ERR value is not an integer or out of range
";
    check(transcript);
    check3(transcript);
}

#[test]
fn a_server_that_refuses_writes_replies_bypass_only_on_request() {
    for refusal in WRITE_REFUSALS {
        let mut node = TestNode::new(&[]);
        expect(
            &mut node,
            &[
                ("SET hit v", "OK"),
                (refusal, "OK"),
                ("CACHE.GET hit BYPASS", "[hit v (nil)]"),
                ("CACHE.GET k BYPASS", BYPASS),
                ("CACHE.GET k LEASE 0 BYPASS", BYPASS),
                ("CACHE.GET k", MISS),
                ("CACHE.GET k WAIT 1000", MISS),
            ],
        );
    }
}

#[test]
fn a_caller_does_not_wait_for_a_fill_that_the_server_would_refuse() {
    for refusal in WRITE_REFUSALS {
        let mut node = TestNode::new(&[]);
        lease(&mut node, "k");
        expect(&mut node, &[(refusal, "OK"), ("CACHE.GET k WAIT 1000 BYPASS", BYPASS)]);
    }
}

#[test]
fn stale_copies_and_absent_markers_are_still_served() {
    let mut node = TestNode::new(&[]);
    expect(
        &mut node,
        &[
            ("SET old v", "OK"),
            ("CACHE.INVALIDATE old", "(int) 1"),
            ("CACHE.ABSENT gone", "OK"),
            ("CONFIG SET min-replicas-to-write 1", "OK"),
            ("CACHE.GET old BYPASS", "[stale v (nil)]"),
            ("CACHE.GET gone BYPASS", "[absent (nil) (nil)]"),
        ],
    );
}

#[test]
fn a_caller_that_may_not_fill_waits_only_while_another_holds_the_lease() {
    let mut node = TestNode::new(&[]);
    expect(&mut node, &[("EVAL_RO \"return redis.call('CACHE.GET', KEYS[1], 'BYPASS')\" 1 k", BYPASS)]);
    node.ask("ACL SETUSER reader on nopass %R~* +@all");
    node.send("reader", b"AUTH reader x\r\n");
    node.read_raw("reader");
    node.send("reader", b"CACHE.GET k WAIT 5000 BYPASS\r\n");
    assert_eq!(node.read("reader").as_deref(), Some(BYPASS));

    let token = lease(&mut node, "k");
    node.send("reader", b"CACHE.GET k WAIT 5000 BYPASS\r\n");
    assert_eq!(node.read("reader"), None);
    node.ask(&format!("CACHE.RELEASE k {token}"));
    assert_eq!(node.read("reader").as_deref(), Some(BYPASS));
}
