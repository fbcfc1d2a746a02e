//! A restart leaves the masters where they were, unless a reason speaks against it.

use crate::episodes::{Files, Setup, is_master};
use crate::scene::{A, ALL_FILES, B, Scene, serves};
use crate::world::World;

/// Longer than a full sync, the quiet period and a failover together.
const FAILBACK_MS: u64 = 25_000;

fn restart(scene: &mut Scene, nodes: &[usize]) {
    scene.terminate(nodes);
    scene.run(1000);
    for node in nodes.iter() {
        scene.world.start(*node);
    }
    scene.settle();
}

fn epoch(world: &World) -> u64 {
    (0..world.nodes()).filter_map(|node| Some(world.cluster(node)?.nodes().myself().config_epoch)).max().unwrap()
}

#[test]
fn the_role_returns_once_after_a_shutdown_or_a_kill() {
    for (files, is_killed) in ALL_FILES.into_iter().flat_map(|files| [(files, false), (files, true)]) {
        let mut scene = Scene::new(files);
        if is_killed {
            scene.kill_for(A, 1000);
            scene.settle();
        } else {
            restart(&mut scene, &[A]);
        }
        assert!(is_master(&scene.world, B));
        let since_us = scene.world.now_us;
        scene.wait(FAILBACK_MS, |world| serves(world, A));
        let returned = epoch(&scene.world);
        scene.run(FAILBACK_MS);
        assert!(scene.history.longest_gap_ms(&scene.world, 0, since_us) < 500);
        assert_eq!(epoch(&scene.world), returned);
        scene.assert_nothing_lost_and_master_is(A);
    }
}

#[test]
fn a_rolling_restart_of_hosts_restores_every_role() {
    for (seed, pause_ms) in [(1, 0), (2, 6000), (3, 8000), (4, 20_000)] {
        let mut scene = Scene::of(Setup::of(Files::Aof), seed);
        let hosts = [[0, 5], [1, 3], [2, 4]];
        for (host, node) in hosts.iter().enumerate().flat_map(|(host, nodes)| nodes.map(|node| (host, node))) {
            scene.world.edit_config(node, |text| format!("{text}availability-zone host{host}\n"));
            scene.ask(node, &format!("CONFIG SET availability-zone host{host}"));
        }
        for host in hosts {
            restart(&mut scene, &host);
            scene.run(pause_ms);
        }
        scene.wait(3 * FAILBACK_MS, |world| (0..3).all(|node| serves(world, node)));
        scene.run(FAILBACK_MS);
        (0..3).for_each(|node| scene.assert_nothing_lost_and_master_is(node));
    }
}

#[test]
fn the_role_stays_where_an_operator_or_the_circumstances_put_it() {
    type Cause = fn(&mut Scene);
    let causes: [(&str, Cause); 8] = [
        ("a manual failover", |scene| {
            scene.ask(B, "CLUSTER FAILOVER");
            scene.wait(1000, |world| serves(world, B));
            restart(scene, &[A]);
        }),
        ("a forced failover after the exit", |scene| {
            scene.terminate(&[A]);
            scene.ask(B, "CLUSTER FAILOVER FORCE");
            scene.world.start(A);
        }),
        ("SHUTDOWN FAILOVER", |scene| {
            let client = scene.world.connect(A).unwrap();
            scene.world.send(client, b"SHUTDOWN FAILOVER\r\n");
            scene.wait(5000, |world| world.node(A).is_none());
            scene.world.start(A);
        }),
        ("a crash loop", |scene| {
            scene.kill_for(A, 1000);
            scene.wait(FAILBACK_MS, |world| serves(world, A) && !is_master(world, B));
            scene.run(2000);
            scene.kill_for(A, 1000);
        }),
        ("the directive on the stand-in", |scene| {
            scene.ask(B, "CONFIG SET cluster-failback no");
            restart(scene, &[A]);
        }),
        ("the directive on the former master", |scene| {
            scene.world.edit_config(A, |text| format!("{text}cluster-failback no\n"));
            restart(scene, &[A]);
        }),
        ("a return to the zone of another master", |scene| {
            scene.ask(B, "CONFIG SET availability-zone one");
            scene.ask(1, "CONFIG SET availability-zone two");
            scene.world.edit_config(A, |text| format!("{text}availability-zone two\n"));
            restart(scene, &[A]);
        }),
        ("weaker persistence", |scene| {
            scene.world.edit_config(A, |text| format!("{text}appendonly no\n"));
            restart(scene, &[A]);
        }),
    ];
    for (name, cause) in causes {
        let mut scene = Scene::new(Files::Aof);
        cause(&mut scene);
        scene.settle();
        assert!(!scene.history.run_until(&mut scene.world, FAILBACK_MS, |world| is_master(world, A)), "{name}");
        scene.assert_nothing_lost_and_master_is(B);
    }
}

#[test]
fn a_stop_of_either_node_during_the_failback_loses_nothing() {
    for (seed, node) in (0..12).zip([A, B].into_iter().cycle()) {
        let mut scene = Scene::of(Setup::of(Files::Aof), seed);
        restart(&mut scene, &[A]);
        scene.run(5000);
        assert!(crate::run_closely_until(&mut scene.world, |world| world.cluster(B).unwrap().is_failing_over()));
        scene.run(seed / 4 * 2);
        if seed % 4 < 2 {
            scene.world.kill(node);
        } else {
            scene.terminate(&[node]);
        }
        scene.run(500);
        scene.world.start(node);
        scene.settle();
        scene.history.assert_nothing_lost(&mut scene.world);
    }
}
