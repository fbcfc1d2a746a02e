//! Sentinels promote the only member of an in-sync set, whatever role it reports. Node 0 is that member.

use super::Scene;
use crate::episodes::Files;

/// A group in which node 0 has acknowledged writes without its replica. Both servers are down.
fn with_only_member() -> Scene {
    let mut scene = Scene::sentinels(1, Files::Aof, 1);
    scene.world.kill(1);
    scene.run(5000);
    assert_eq!(scene.field(0, "sync_replication_replicas"), "0");
    scene.world.kill(0);
    scene
}

#[test]
fn sentinels_promote_the_only_member_after_it_has_restarted_as_a_replica() {
    let mut scene = with_only_member();
    scene.world.edit_config(0, |text| format!("{text}replicaof 10.0.0.2 6379\n"));
    assert_eq!(scene.finish(), Ok(()));
    assert_eq!(scene.nodes(0, true), [0]);
}

#[test]
fn sentinels_promote_the_only_member_after_they_have_replaced_it() {
    let mut scene = with_only_member();
    // These files are the result of a failover that relied on an outdated INFO reply of node 1.
    scene.world.edit_config(1, |text| text.replace("replicaof 10.0.0.1 6379", ""));
    for sentinel in scene.sentinel_nodes() {
        scene.world.kill(sentinel);
        scene.world.edit_config(sentinel, |text| {
            text.replace("monitor mymaster 10.0.0.1", "monitor mymaster 10.0.0.2")
                .replace("known-replica mymaster 10.0.0.2", "known-replica mymaster 10.0.0.1")
        });
    }
    assert_eq!(scene.finish(), Ok(()));
    assert_eq!(scene.nodes(0, true), [0]);
}
