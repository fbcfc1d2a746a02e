//! An atomic migration of slot 3300 from node 0 to node 1, whose target shard dies just after requesting the slot.

use super::Scene;
use crate::episodes::{Files, isolate};
use crate::network::Verdict;
use crate::world::{PORT, World};

fn has_offered_export(world: &mut World) -> bool {
    let source = world.node(0).expect("the source runs");
    source.server.slot_moves.exports.values().any(|export| export.is_offered)
}

/// Returns the scene before the source's record lists the offer, and the ID of the target.
fn with_dead_target() -> (Scene, String) {
    let mut scene = Scene::cluster(1, Files::Aof, 1, 0);
    assert_eq!(scene.ask(0, "CONFIG SET cluster-require-full-coverage no"), "+OK");
    let target = scene.ask(1, "CLUSTER MYID");
    // The source proposes the offer only after a majority of the voters has answered.
    scene.world.pause(2, 500);
    isolate(&mut scene.world, 1, Verdict::Drop, Some(PORT + 10_000));
    scene.send(0, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE {target}"));
    assert!(scene.world.run_until(400, has_offered_export));
    for node in [1, 4] {
        scene.world.kill(node);
    }
    (scene, target)
}

#[test]
fn an_export_fails_if_its_target_is_forgotten_before_the_offer_is_recorded() {
    let (mut scene, target) = with_dead_target();
    assert_eq!(scene.ask(0, &format!("CLUSTER FORGET {target}")), "+OK");
    scene.run(1000);
    assert!(!has_offered_export(&mut scene.world));
    assert_eq!(scene.ask(0, "SET {b}key 1"), "+OK");
}

#[test]
fn a_recorded_offer_stays_until_the_whole_target_shard_is_forgotten() {
    let (mut scene, target) = with_dead_target();
    let nodes = scene.world.cluster(0).expect("a node").nodes();
    let (target_key, _) = nodes.iter().find(|(_, node)| node.id.as_str() == target).expect("the target");
    let (_, replica) = nodes.replicas_of(target_key).next().expect("its replica");
    let replica = replica.id;
    scene.run(1000);
    for node in [target.as_str(), replica.as_str()] {
        assert!(has_offered_export(&mut scene.world));
        assert_eq!(scene.ask(0, &format!("CLUSTER FORGET {node}")), "+OK");
        scene.run(1000);
    }
    assert_eq!(scene.ask(0, "SET {b}key 1"), "+OK");
}

#[test]
fn a_takeover_withdraws_the_offer_of_a_running_export() {
    let (mut scene, _) = with_dead_target();
    scene.expect("the offer is overdue", 15_000, |scene| {
        scene.field(0, "sync_replication_reason").contains("waits for the other shard")
    });
    assert_eq!(scene.ask(0, "CLUSTER FAILOVER TAKEOVER"), "+OK");
    scene.run(2000);
    assert_eq!(scene.ask(0, "SET {b}key 1"), "+OK");
}
