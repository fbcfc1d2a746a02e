//! A master is killed during its shutdown, before it has saved or failed over. A is that master, and B its replica.

use std::path::Path;

use crate::episodes::{Files, is_master};
use crate::scene::{A, B, Scene};

const VOTERS: [usize; 2] = [1, 2];

/// A cluster in which only A's RDB file has the key `{b}old`.
fn with_old_file() -> Scene {
    let mut scene = Scene::new(Files::Rdb);
    for line in ["SET {b}old 1", "SAVE", "DEL {b}old"] {
        scene.ask(A, line);
    }
    scene.run(500);
    scene
}

/// Starts a shutdown that waits for voters which do not answer.
fn begin_shutdown(scene: &mut Scene, command: &str) {
    for voter in VOTERS {
        scene.world.freeze(voter);
    }
    let operator = scene.world.connect(A).expect("the master runs");
    scene.world.send(operator, format!("{command}\r\n").as_bytes());
    scene.run(1000);
    assert!(is_master(&scene.world, A));
}

fn copy_directory(scene: &Scene) -> Vec<(String, Vec<u8>)> {
    scene.world.disk(A).names().into_iter().map(|name| (name.clone(), scene.file(A, &name))).collect()
}

/// Kills A, overwrites these files, and starts it before the voters answer again.
fn restart_with(scene: &mut Scene, files: &[(String, Vec<u8>)]) {
    scene.world.kill(A);
    for (name, content) in files {
        scene.world.disk(A).put(Path::new(name), content);
    }
    scene.run(100);
    scene.world.start(A);
    scene.run(500);
    scene.settle();
}

#[test]
fn the_old_file_of_an_interrupted_shutdown_does_not_overwrite_the_replica() {
    let mut scene = with_old_file();
    begin_shutdown(&mut scene, "SHUTDOWN");
    restart_with(&mut scene, &[]);
    scene.assert_nothing_lost_and_master_is(B);
}

#[test]
fn a_directory_that_is_restored_after_an_interrupted_shutdown_is_served() {
    let mut scene = with_old_file();
    let backup = copy_directory(&scene);
    begin_shutdown(&mut scene, "SHUTDOWN");
    restart_with(&mut scene, &backup);
    assert_eq!(scene.ask(A, "GET {b}old"), "1");
}

#[test]
fn an_rdb_file_that_is_restored_after_an_interrupted_shutdown_is_served() {
    let mut scene = with_old_file();
    let backup = ("dump.rdb".to_owned(), scene.file(A, "dump.rdb"));
    scene.ask(A, "SAVE");
    scene.run(500);
    begin_shutdown(&mut scene, "SHUTDOWN");
    restart_with(&mut scene, &[backup]);
    assert_eq!(scene.ask(A, "GET {b}old"), "1");
}

#[test]
fn an_interrupted_shutdown_nosave_returns_to_the_old_file() {
    let mut scene = with_old_file();
    begin_shutdown(&mut scene, "SHUTDOWN NOSAVE FAILOVER");
    restart_with(&mut scene, &[]);
    assert_eq!(scene.ask(A, "GET {b}old"), "1");
}

#[test]
fn a_backup_from_after_an_aborted_shutdown_is_served() {
    let mut scene = with_old_file();
    begin_shutdown(&mut scene, "SHUTDOWN");
    assert_eq!(scene.ask(A, "SHUTDOWN ABORT"), "+OK");
    scene.settle();
    let backup = copy_directory(&scene);
    begin_shutdown(&mut scene, "SHUTDOWN");
    restart_with(&mut scene, &backup);
    assert_eq!(scene.ask(A, "GET {b}old"), "1");
}
