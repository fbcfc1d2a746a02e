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

/// Connects a client that sends these inline commands and stays connected.
fn connect(scene: &mut Scene, node: usize, commands: &str) -> u64 {
    let client = scene.world.connect(node).unwrap();
    scene.world.send(client, format!("{commands}\r\n").as_bytes());
    scene.run(50);
    client
}

fn fails_back(scene: &mut Scene) -> bool {
    scene.world.run_until(FAILBACK_MS, |world| serves(world, A) && !is_master(world, B))
}

/// A cluster in which B stands in for A, which is in sync again.
fn before_failback() -> Scene {
    let mut scene = Scene::new(Files::Aof);
    restart(&mut scene, &[A]);
    scene
}

fn fails_back_after(downtime_ms: u64, window_ms: u64) -> bool {
    let mut scene = Scene::new(Files::Aof);
    assert_eq!(scene.ask(B, &format!("CONFIG SET cluster-failback-window {window_ms}")), "+OK");
    scene.terminate(&[A]);
    scene.world.run_for(downtime_ms);
    scene.world.start(A);
    fails_back(&mut scene)
}

#[test]
fn a_master_that_returns_within_the_window_gets_its_role_back() {
    assert!(fails_back_after(12_000, 0));
    assert!(fails_back_after(12_000, 1000), "the directive only widens the window");
    assert!(fails_back_after(25_000, 30_000));
}

#[test]
fn a_master_that_returns_after_the_window_stays_a_replica() {
    assert!(!fails_back_after(15_500, 0));
    assert!(!fails_back_after(30_500, 30_000));
}

#[test]
fn a_failback_waits_for_a_transfer_from_either_node() {
    for node in [A, B] {
        for request in ["REPLCONF rdb-only 1\r\nSYNC\r\n", "REPLCONF capa eof\r\nPSYNC ? -1\r\n"] {
            let mut scene = before_failback();
            let reader = scene.world.connect_without_reading(node, request.as_bytes());
            assert!(!fails_back(&mut scene), "node {node}: {request}");
            scene.world.disconnect_reader(node, reader);
            assert!(fails_back(&mut scene), "node {node}: {request}");
        }
    }
}

#[test]
fn a_failback_waits_for_a_restore_and_expires_after_ten_minutes() {
    for (restore_ms, is_expired) in [(560_000, false), (600_000, true)] {
        let mut scene = before_failback();
        connect(&mut scene, B, "CLIENT SETNAME shop");
        let restore = connect(&mut scene, B, "CLIENT SETNAME russet-restore");
        scene.world.run_for(restore_ms);
        assert!(serves(&scene.world, B));
        scene.world.leave(restore);
        assert_eq!(fails_back(&mut scene), !is_expired);
    }
}

#[test]
fn a_failback_that_fails_pauses_writes_once_for_less_than_three_seconds() {
    type Fault = fn(&mut World);
    let faults: [(&str, Fault); 4] = [
        ("a kill", |world| world.kill(A)),
        ("a freeze", |world| world.pause(A, 6000)),
        ("a disk that delays the claim", |world| world.slow_disk(A, 1_200_000)),
        ("a disk that delays the election", |world| world.slow_disk(A, 3_000_000)),
    ];
    for (name, fault) in faults {
        let mut scene = before_failback();
        let since_us = scene.world.now_us;
        scene.world.watchers.push(Box::new(move |world| {
            let is_paused = world.cluster(B).unwrap().is_failing_over();
            if is_paused {
                fault(world);
            }
            !is_paused
        }));
        scene.run(FAILBACK_MS);
        let gap_ms = scene.history.longest_gap_ms(&scene.world, 0, since_us);
        assert!((1000..3000).contains(&gap_ms), "{name}: {gap_ms} ms");
        scene.world.slow_disk(A, 0);
        if scene.world.node(A).is_none() {
            scene.world.start(A);
        }
        // A killed node has now been away for longer than the window.
        let is_repeated = name != "a kill";
        assert_eq!(fails_back(&mut scene), is_repeated, "{name}");
        scene.assert_nothing_lost_and_master_is(if is_repeated { A } else { B });
    }
}

#[test]
fn a_failback_survives_a_restart_of_the_whole_cluster() {
    let mut scene = Scene::new(Files::Aof);
    scene.terminate(&[A]);
    scene.terminate(&[1, 2, B, 4, 5]);
    // This is longer than the window and the expiry, which count only while the stand-in runs.
    scene.world.run_for(700_000);
    for node in 0..6 {
        scene.world.start(node);
    }
    assert!(fails_back(&mut scene));
    scene.assert_nothing_lost_and_master_is(A);
    assert!(!has_stored_failback(&scene));
}

fn has_stored_failback(scene: &Scene) -> bool {
    String::from_utf8_lossy(&scene.file(B, "nodes.conf")).contains("failbackTo")
}

#[test]
fn a_cancelled_failback_does_not_return_after_a_restart() {
    for command in ["CLUSTER FAILOVER FORCE", "CONFIG SET cluster-failback no"] {
        let mut scene = before_failback();
        assert!(has_stored_failback(&scene));
        assert_eq!(scene.ask(B, command), "+OK");
        scene.run(300);
        restart(&mut scene, &[0, 1, 2, 3, 4, 5]);
        assert!(!fails_back(&mut scene), "{command}");
    }
}

#[test]
fn a_takeover_by_the_stand_in_cancels_the_further_attempts() {
    let mut scene = before_failback();
    scene.run(5000);
    assert!(crate::run_closely_until(&mut scene.world, |world| world.cluster(B).unwrap().is_failing_over()));
    for node in [A, 1, 2] {
        scene.world.pause(node, 6000);
    }
    scene.run(3000);
    assert_eq!(scene.ask(B, "CLUSTER FAILOVER TAKEOVER"), "+OK");
    scene.run(FAILBACK_MS);
    assert!(!fails_back(&mut scene));
}

/// Runs for this time, and returns the seconds at which the stand-in paused its writes.
fn pauses_within(scene: &mut Scene, ms: u64) -> Vec<u64> {
    let mut times = Vec::new();
    let mut was_paused = false;
    scene.world.run_until(ms, |world| {
        let is_paused = world.cluster(B).unwrap().is_failing_over();
        if is_paused && !was_paused {
            times.push(world.now_us / 1_000_000);
        }
        was_paused = is_paused;
        false
    });
    times
}

#[test]
fn a_failback_is_attempted_three_times_on_a_disk_that_stays_slow() {
    let mut scene = before_failback();
    scene.world.hold_job(A, Some("nodes-conf"));
    let pauses = pauses_within(&mut scene, 560_000);
    let [first, second, third] = pauses[..] else { panic!("writes paused at {pauses:?}") };
    assert!((20..30).contains(&(second - first)) && (240..250).contains(&(third - second)), "{pauses:?}");
    assert!(serves(&scene.world, B) && !has_stored_failback(&scene));
}

#[test]
fn the_failed_attempts_of_a_failback_are_counted_across_a_restart() {
    let mut scene = before_failback();
    scene.world.hold_job(A, Some("nodes-conf"));
    assert_eq!(pauses_within(&mut scene, 60_000).len(), 2);
    scene.world.hold_job(A, None);
    restart(&mut scene, &[0, 1, 2, 3, 4, 5]);
    scene.world.hold_job(A, Some("nodes-conf"));
    assert_eq!(pauses_within(&mut scene, 300_000).len(), 1);
    assert!(!has_stored_failback(&scene));
}

#[test]
fn a_failback_waits_while_other_shards_move_slots() {
    let mut scene = before_failback();
    let [source, target] = [1, 2].map(|node| scene.ask(node, "CLUSTER MYID"));
    // Only the first slot raises the target's epoch.
    for slot in 6000..6030 {
        assert_eq!(scene.ask(2, &format!("CLUSTER SETSLOT {slot} IMPORTING {source}")), "+OK");
        for node in [2, 1] {
            assert_eq!(scene.ask(node, &format!("CLUSTER SETSLOT {slot} NODE {target}")), "+OK");
        }
        scene.run(1000);
        assert!(serves(&scene.world, B), "slot {slot}");
    }
    assert!(fails_back(&mut scene));
}

#[test]
fn a_failback_waits_while_the_former_masters_fsync_hangs() {
    let mut scene = before_failback();
    scene.world.hold_job(A, Some("aof"));
    scene.run(1000);
    assert!(!fails_back(&mut scene));
    scene.world.hold_job(A, None);
    assert!(fails_back(&mut scene));
}

#[test]
fn a_stand_in_does_not_resume_writes_without_a_decision() {
    let mut scene = before_failback();
    scene.run(5000);
    assert!(crate::run_closely_until(&mut scene.world, |world| world.cluster(B).unwrap().is_failing_over()));
    for node in [A, 1, 2] {
        scene.world.pause(node, 6000);
    }
    let writer = connect(&mut scene, B, "SET {b}key 1");
    scene.run(5000);
    assert!(scene.world.inboxes.get(&writer).is_none_or(Vec::is_empty));
    scene.assert_nothing_lost_and_master_is(B);
}

#[test]
fn an_operators_failover_keeps_its_own_deadline_whatever_the_disk_does() {
    for (stall_ms, master) in [(3000, A), (5200, B)] {
        let mut scene = before_failback();
        scene.world.hold_job(A, Some("nodes-conf"));
        connect(&mut scene, A, "CLUSTER FAILOVER");
        scene.run(stall_ms);
        scene.world.hold_job(A, None);
        scene.assert_nothing_lost_and_master_is(master);
    }
}

const STACK_EXCHANGE: &str = "CLIENT SETINFO lib-name SE.Redis";
const SUBSCRIBE_EXPIRED: &str = "SUBSCRIBE __keyevent@0__:expired";

#[test]
fn clients_that_would_miss_an_unasked_role_change_are_disconnected() {
    for is_killed in [false, true] {
        let mut scene = Scene::new(Files::Aof);
        scene.ask(B, "CONFIG SET notify-keyspace-events KEx");
        let on_stand_in = connect(&mut scene, B, STACK_EXCHANGE);
        if is_killed {
            scene.kill_for(A, 1000);
        } else {
            restart(&mut scene, &[A]);
        }
        assert!(scene.world.hung_up.contains(&on_stand_in));
        scene.run(1000);
        let clients = [
            connect(&mut scene, A, STACK_EXCHANGE),
            connect(&mut scene, B, SUBSCRIBE_EXPIRED),
            connect(&mut scene, B, "PSUBSCRIBE __keyspace@0__:session:*"),
            connect(&mut scene, B, "PSUBSCRIBE *:expired"),
        ];
        assert!(fails_back(&mut scene));
        scene.run(100);
        assert_eq!(clients.map(|client| scene.world.hung_up.contains(&client)), [true; 4]);
    }
}

#[test]
fn other_clients_and_an_operators_failover_keep_their_connections() {
    let mut scene = before_failback();
    for node in [A, B] {
        scene.ask(node, "CONFIG SET notify-keyspace-events KEx");
    }
    let clients = [
        connect(&mut scene, A, "CLIENT SETINFO lib-name ioredis"),
        connect(&mut scene, A, &format!("{STACK_EXCHANGE}\r\nSUBSCRIBE news")),
        connect(&mut scene, A, SUBSCRIBE_EXPIRED),
        connect(&mut scene, B, STACK_EXCHANGE),
        connect(&mut scene, B, "PSUBSCRIBE news.*"),
    ];
    assert!(fails_back(&mut scene));
    scene.settle();
    scene.ask(B, "CLUSTER FAILOVER");
    scene.assert_nothing_lost_and_master_is(B);
    assert_eq!(clients.map(|client| scene.world.hung_up.contains(&client)), [false; 5]);
}

#[test]
fn a_joining_node_delays_the_failback_before_gossip_names_it() {
    let mut scene = Scene::new(Files::Aof);
    scene.terminate(&[A]);
    scene.world.start(A);
    scene.run(9000);
    let disk = russet_core::base::disk::MemoryDisk::default();
    disk.put(std::path::Path::new(crate::world::FILE), b"cluster-enabled yes\n");
    let joining = scene.world.add_machine(russet_core::config::file::Role::Server, disk);
    // The entry node cannot complete its handshake, so no member gossips about the new node.
    scene.world.network.blocked_calls.push([1, joining]);
    scene.ask(joining, "CLUSTER MEET 10.0.0.2 6379");
    scene.run(9000);
    assert!(is_master(&scene.world, B));
    // Later pings of an unknown node delay nothing.
    scene.wait(6000, |world| is_master(world, A));
}
