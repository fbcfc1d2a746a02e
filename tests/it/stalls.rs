//! `INFO stalls`: which cause a pause of the event loop is attributed to.

use russet_node::{Turn, TurnStep};

use crate::runner::TestNode;

#[test]
fn the_cpu_time_belongs_to_the_longest_pause() {
    let mut node = TestNode::new(&[]);
    for (us, cpu_us, expected) in [
        (3000, Some(2900), "count=1,worst_usec=3000,worst_cpu_usec=2900"),
        (9000, Some(100), "count=2,worst_usec=9000,worst_cpu_usec=100"),
        (5000, Some(4000), "count=3,worst_usec=9000,worst_cpu_usec=100"),
        (9500, None, "count=4,worst_usec=9500"),
    ] {
        node.node.server.stats.stalls.record("command", us, cpu_us);
        let info = node.ask("INFO stalls");
        assert!(info.contains(&format!("stall_command:{expected}\\r\\n")), "{info}");
    }
}

/// The causes that a pause in the next turn could be attributed to.
fn causes(node: &mut TestNode) -> Vec<&'static str> {
    node.node.begin_turn(node.now());
    let (mut turn, mut names) = (Turn::default(), Vec::new());
    while let Some(step) = turn.next(&mut node.node, &mut |name| names.push(name)) {
        if let TurnStep::Ended(name) = step {
            names.push(name);
        }
    }
    names.retain(|name| !["command", "cron", "write", "other"].contains(name));
    names
}

#[test]
fn only_active_subsystems_are_blamed() {
    let mut node = TestNode::new(&[]);
    node.ask("SET k v PX 10");
    assert!(causes(&mut node).is_empty());
    node.wall_us += 20_000;
    assert_eq!(causes(&mut node), ["expire-cycle"]);
    assert_eq!(causes(&mut TestNode::new(&[("appendonly", "yes")])), ["aof-write"]);
    assert!(causes(&mut TestNode::new(&[("cluster-enabled", "yes")])).contains(&"cluster"));
}
