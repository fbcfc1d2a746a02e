//! A node hears that node 3 has replaced node 0, and only then receives the headers that node 3 sent as a candidate.
//! The two connections between a pair of nodes are not ordered.

use russet_core::base::Slot;

use super::Scene;
use crate::episodes::Files;
use crate::world::World;

const WINNER: usize = 3;

fn knows_winner(world: &World, node: usize) -> bool {
    let winner = world.cluster(WINNER).expect("the winner runs").nodes().myself().id;
    let nodes = world.cluster(node).expect("the node runs").nodes();
    nodes.owner(Slot::of_key(b"b")) == nodes.find(&winner)
}

/// Makes a node send its header to all nodes.
fn broadcast(scene: &mut Scene, node: usize) {
    scene.send(node, "CONFIG SET cluster-announce-human-nodename renamed");
    scene.run(50);
}

#[test]
fn a_replica_that_gets_a_late_header_of_its_new_master_does_not_stay_with_the_former_one() {
    const SIBLING: usize = 6;
    let mut scene = Scene::cluster(1, Files::Aof, 2, 0);
    scene.world.network.blocked_calls.push([WINNER, SIBLING]);
    for voter in 0..3 {
        scene.world.hold_job(voter, Some("nodes-conf"));
    }
    scene.send(WINNER, "CLUSTER FAILOVER");
    scene.run(100);
    // With an epoch above that of its election, the candidate's header cannot be recognized as outdated.
    scene.send(4, "CLUSTER BUMPEPOCH");
    scene.run(50);
    broadcast(&mut scene, 4);
    broadcast(&mut scene, WINNER);
    for voter in 0..3 {
        scene.world.hold_job(voter, None);
    }
    assert!(scene.world.run_until(500, |world| knows_winner(world, SIBLING)));
    scene.run(50);

    scene.world.heal();
    scene.run(5000);
    assert_eq!(scene.field(SIBLING, "master_host"), scene.world.address(WINNER).to_string());
    assert_eq!(scene.finish(), Ok(()));
}

#[test]
fn an_importing_master_that_gets_a_late_header_of_a_candidate_keeps_all_slots_covered() {
    const IMPORTER: usize = 1;
    let mut scene = Scene::cluster(1, Files::Aof, 1, 0);
    let source = scene.ask(0, "CLUSTER MYID");
    assert_eq!(scene.ask(IMPORTER, &format!("CLUSTER SETSLOT 3300 IMPORTING {source}")), "+OK");
    scene.world.network.blocked_calls.push([WINNER, IMPORTER]);
    scene.send(WINNER, "CLUSTER FAILOVER");
    assert!(scene.world.run_until(500, |world| knows_winner(world, IMPORTER)));

    // A node takes one turn for each packet, and records each change of its state.
    let changes = scene.world.count_log_lines("Cluster state changed", |world| {
        world.heal();
        world.run_for(1000);
    });
    assert_eq!(changes, 0);
    assert!(knows_winner(&scene.world, IMPORTER));
    assert_eq!(scene.finish(), Ok(()));
}
