//! The periodic check of a server's invariants, which the tests enable in a build without debug assertions too.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::runner::TestNode;
use crate::server::Server;
use crate::wait::wait_until;

#[test]
fn a_node_of_the_tests_detects_an_outdated_flag() {
    assert!(detects_an_outdated_flag(TestNode::new(&[])));
}

#[test]
fn without_the_switch_only_a_development_build_checks() {
    let mut node = TestNode::new(&[]);
    node.node.server.debug.checks_invariants = false;
    assert_eq!(detects_an_outdated_flag(node), cfg!(debug_assertions));
}

#[test]
fn a_process_of_the_tests_has_the_switch() {
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &["--logfile", "log"]);
    wait_until("the server reports the checks", || {
        let log = std::fs::read_to_string(server.dir().join("log")).expect("a log");
        log.contains("RUSSET_CHECK_INVARIANTS is set")
    });
}

fn detects_an_outdated_flag(mut node: TestNode) -> bool {
    *node.host.clock_us.borrow_mut() += 1_000_000;
    node.node.begin_turn(node.now());
    node.node.server.limits_writes = true;
    let Err(panic) = catch_unwind(AssertUnwindSafe(|| node.node.cron())) else { return false };
    let message = panic.downcast_ref::<String>().expect("a formatted message");
    assert!(message.contains("limits_writes is current"), "{message}");
    true
}
