//! A master that is cut off from the other masters, but not from its replica.

use crate::episodes::{BUS_PORT, Files, Setup};
use crate::network::{Rule, Verdict};
use crate::scene::{A, B, Scene, serves};

#[test]
fn a_master_that_reaches_only_replicas_is_replaced_while_the_partition_lasts() {
    for seed in 0..4 {
        let mut scene = Scene::of(Setup { timeout_ms: 4000, ..Setup::of(Files::Aof) }, seed);
        for (from, to) in [(A, 1), (1, A), (A, 2), (2, A)] {
            scene.world.network.add_rule(Rule { from, to, port: Some(BUS_PORT), verdict: Verdict::Drop });
        }
        // A restarted master asks for confirmation too.
        if seed % 2 == 1 {
            scene.run(3000);
            scene.kill_for(A, 10);
        }
        scene.wait(10_000, |world| [B, 1, 2].iter().all(|node| serves(world, *node)));
        scene.assert_nothing_lost_and_master_is(B);
    }
}
