//! State files on a disk whose capacity is used up, but whose freed space is reusable. A is a master, B its replica.

use std::io::ErrorKind;
use std::path::Path;
use std::rc::Rc;

use russet_core::base::disk::{Disk, MemoryDisk};

use crate::episodes::Files;
use crate::file_faults::{Effect, FileFaults, Quota, State};
use crate::scene::{A, B, Scene, serves};
use crate::sync;
use crate::world::World;

const RESERVE: &str = ".nodes.conf.reserve";
const HEALTHY: [&str; 2] = ["ok", "ok"];

/// Limits a node's disk to the bytes that it holds now.
fn fill(world: &mut World, node: usize) -> Rc<FileFaults> {
    let faults = world.intercept_files(node);
    faults.quota.replace(Some(Quota::of_used_bytes(world.disk(node))));
    faults
}

/// The status of the last write, and that of the reserves.
fn statuses(world: &mut World, node: usize) -> [String; 2] {
    let info = crate::ask(world, node, &["INFO"]).expect("a reply");
    ["state_file_last_write_status:", "state_file_reserve_status:"].map(|name| {
        let (_, rest) = info.split_once(name).expect(name);
        rest.chars().take_while(char::is_ascii_lowercase).collect()
    })
}

fn reserves(disk: &MemoryDisk) -> Vec<String> {
    disk.names().into_iter().filter(|name| name.ends_with(".reserve")).collect()
}

fn reserve_size(scene: &Scene, node: usize) -> u64 {
    scene.world.disk(node).size(Path::new(RESERVE)).expect("a reserve")
}

#[test]
fn two_masters_are_replaced_without_free_bytes_quota_or_inodes() {
    let quotas: [fn(MemoryDisk) -> Quota; 3] = [
        Quota::of_used_bytes,
        |disk| Quota { error: ErrorKind::QuotaExceeded, ..Quota::of_used_bytes(disk) },
        |disk| Quota { bytes: u64::MAX, files: disk.names().len(), ..Quota::of_used_bytes(disk) },
    ];
    for quota in quotas {
        let mut scene = Scene::new(Files::None);
        for node in 0..6 {
            let faults = scene.world.intercept_files(node);
            faults.quota.replace(Some(quota(scene.world.disk(node))));
        }
        for master in [0, 1] {
            scene.world.kill(master);
            scene.wait(3000, |world| serves(world, master + 3));
            scene.run(1000);
            assert!(scene.file(master + 3, ".nodes.conf.run").starts_with(b"running"));
        }
        for node in 2..6 {
            assert_eq!(statuses(&mut scene.world, node)[0], "ok");
        }
    }
}

#[test]
fn a_synchronous_sentinel_group_fails_over_twice_on_full_disks() {
    let mut scene = sync::Scene::sentinels(1, Files::None, 3);
    for node in 0..scene.world.nodes() {
        fill(&mut scene.world, node);
    }
    for _ in 0..2 {
        let master = scene.nodes(0, true)[0];
        scene.world.kill(master);
        scene.run(20_000);
        let successor = scene.nodes(0, true)[0];
        assert_eq!(scene.ask(successor, "SET key value"), "+OK", "{}", scene.describe());
    }
    scene.finish().expect("no write is lost");
}

#[test]
fn a_competing_writer_gets_only_the_space_that_one_write_needs() {
    let mut scene = Scene::new(Files::None);
    let size = reserve_size(&scene, A);
    let faults = fill(&mut scene.world, A);
    faults.quota.borrow_mut().as_mut().expect("a quota").has_competitor = true;
    for count in 1..10 {
        assert_eq!(scene.ask(A, "CLUSTER SAVECONFIG"), "+OK");
        assert!(reserve_size(&scene, A) >= size - count * 4096);
    }
    scene.run(200);
    assert_eq!(statuses(&mut scene.world, A), ["ok", "err"]);

    faults.quota.take();
    scene.run(1200);
    assert_eq!(statuses(&mut scene.world, A), HEALTHY);
    assert_eq!(reserve_size(&scene, A), size);
}

#[test]
fn a_state_file_grows_on_a_full_disk_and_its_reserve_follows() {
    let mut scene = Scene::new(Files::None);
    let size = reserve_size(&scene, A);
    let faults = fill(&mut scene.world, A);
    let target = scene.ask(1, "CLUSTER MYID");
    for slot in 1..800 {
        assert_eq!(scene.ask(A, &format!("CLUSTER SETSLOT {slot} MIGRATING {target}")), "+OK");
    }
    assert_eq!(scene.ask(A, "CLUSTER SAVECONFIG"), "+OK");
    assert!(scene.file(A, "nodes.conf").len() > 32 << 10);
    faults.quota.take();
    scene.run(1200);
    assert!(reserve_size(&scene, A) > size);
}

#[test]
fn a_state_file_that_is_created_on_a_full_disk_uses_the_other_reserves() {
    let mut scene = Scene::new(Files::None);
    for node in 0..6 {
        fill(&mut scene.world, node);
        assert_eq!(scene.ask(node, "CONFIG SET sync-replication yes"), "+OK");
    }
    scene.run(5000);
    assert!(scene.ask(A, "INFO replication").contains("sync_replication_guaranteed:1"));
    assert_eq!(statuses(&mut scene.world, A), ["ok", "err"]);
}

#[test]
fn a_failed_write_is_reported_and_repeated() {
    let mut scene = Scene::new(Files::None);
    let names = reserves(&scene.world.disk(B));
    assert_eq!(names, [RESERVE, ".nodes.conf.run.reserve"]);
    // This disk also loses all space that is released.
    scene.world.fill_disk(B, true);
    scene.world.kill(A);
    scene.ask(B, "CLUSTER FAILOVER TAKEOVER");
    scene.run(3000);
    assert_eq!(statuses(&mut scene.world, B)[0], "err");

    scene.world.fill_disk(B, false);
    scene.run(3000);
    assert_eq!(statuses(&mut scene.world, B), HEALTHY);
    assert_eq!(reserves(&scene.world.disk(B)), names);
    assert!(scene.file(B, ".nodes.conf.run").starts_with(b"running"));
}

#[test]
fn a_missing_reserve_is_reported_while_writes_fail() {
    let mut scene = Scene::new(Files::None);
    for name in reserves(&scene.world.disk(A)) {
        scene.world.disk(A).remove(Path::new(&name)).expect("a reserve");
    }
    scene.world.fill_disk(A, true);
    scene.ask(A, "CLUSTER BUMPEPOCH");
    scene.ask(A, "CLUSTER SAVECONFIG");
    scene.run(3000);
    assert_eq!(statuses(&mut scene.world, A), ["err", "err"]);
}

#[test]
fn a_deleted_reserve_is_created_again() {
    let mut scene = Scene::new(Files::None);
    let size = reserve_size(&scene, A);
    scene.world.disk(A).remove(Path::new(RESERVE)).expect("a reserve");
    scene.world.run_for(61_000);
    assert_eq!(reserve_size(&scene, A), size);
}

#[test]
fn a_reserve_outside_tmpfs_has_a_margin_for_the_metadata_of_the_file_system() {
    let mut scene = Scene::new(Files::None);
    assert_eq!(reserve_size(&scene, A), 128 << 10);
    // Only a simulated disk that reports its free space stands for a real one.
    scene.world.disk(A).report_free_bytes(1 << 30);
    scene.kill_for(A, 100);
    scene.run(500);
    assert_eq!(reserve_size(&scene, A), (1 << 20) + (64 << 10));
}

#[test]
fn a_reserve_is_untouched_by_ordinary_writes_and_by_other_errors() {
    let mut scene = Scene::new(Files::None);
    let faults = scene.world.intercept_files(A);
    assert_eq!(scene.ask(A, "CLUSTER SAVECONFIG"), "+OK");
    scene.world.disk(A).fail_syncs(true);
    assert!(scene.ask(A, "CLUSTER SAVECONFIG").starts_with("-ERR"));
    scene.run(2000);
    assert_eq!(statuses(&mut scene.world, A), ["err", "ok"]);
    let operations = faults.operations.borrow();
    assert!(!operations.iter().any(|operation| operation.path.ends_with(RESERVE)), "{operations:?}");
}

#[test]
fn reserves_are_released_and_renewed_outside_the_event_loop() {
    let mut scene = Scene::new(Files::None);
    let faults = fill(&mut scene.world, B);
    scene.world.kill(A);
    scene.run(3000);
    let mut operations = faults.operations.take();
    operations.retain(|operation| operation.path.extension().is_some_and(|extension| extension == "reserve"));
    assert!(operations.iter().any(|operation| operation.name == "truncate"));
    assert!(operations.iter().all(|operation| operation.job.is_some()), "{operations:?}");
}

#[test]
fn a_crash_at_any_step_of_a_write_to_a_full_disk_leaves_a_complete_file() {
    for index in 0.. {
        let mut scene = Scene::new(Files::None);
        let id = scene.ask(B, "CLUSTER MYID");
        let size = reserve_size(&scene, B);
        let faults = fill(&mut scene.world, B);
        faults.state.set(State::Armed(index, Effect::Halt));
        let client = scene.world.connect(B).expect("a connection");
        scene.world.send(client, b"CLUSTER SAVECONFIG\r\n");
        scene.world.run_for(50);
        if faults.state.get() != State::Halted {
            assert!(index > 10, "the write has needed its reserve");
            return;
        }
        scene.world.crash(B);
        scene.world.start(B);
        scene.run(500);
        assert_eq!(scene.ask(B, "CLUSTER MYID"), id);
        assert_eq!(reserve_size(&scene, B), size);
    }
}

#[test]
fn a_server_without_state_files_reserves_nothing() {
    let mut world = World::new(1, 1, &[]);
    world.run_for(1000);
    assert_eq!(reserves(&world.disk(0)), [""; 0]);
    assert_eq!(statuses(&mut world, 0), HEALTHY);
}
