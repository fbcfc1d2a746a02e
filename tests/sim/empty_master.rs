//! A replica outside a cluster whose master restarts without its data.

use std::path::Path;

use russet_core::base::disk::read_all;
use russet_core::config::file::Role;

use crate::ask;
use crate::world::World;

const MASTER: &str = "save \"\"\nrepl-diskless-sync-delay 0\n";

/// A master without persistence that has the key `old`, its replica, and another master.
fn servers() -> World {
    let files = [MASTER, "replicaof 10.0.0.1 6379\n", MASTER].map(|text| (Role::Server, text.to_owned()));
    let mut world = World::of(1, &files);
    ask(&mut world, 0, &["SET", "old", "1"]);
    assert!(world.run_until(5000, |world| has(world, "old")));
    world
}

fn has(world: &mut World, key: &str) -> bool {
    ask(world, 1, &["EXISTS", key]).as_deref() == Some(":1")
}

fn refuses(world: &mut World) -> bool {
    ask(world, 1, &["INFO", "replication"]).is_some_and(|info| info.contains("master_sync_refused:1"))
}

#[test]
fn the_refusal_is_shown_and_ends_with_a_copy_that_can_be_restored() {
    let mut world = servers();
    world.kill(0);
    world.start(0);
    ask(&mut world, 0, &["SET", "new", "1"]);
    assert!(world.run_until(2000, refuses));
    world.run_for(25_000);
    assert!(refuses(&mut world) && has(&mut world, "old"));
    assert!(world.run_until(8000, |world| has(world, "new")));
    assert!(!refuses(&mut world) && !has(&mut world, "old"));
    let copy = read_all(&world.disk(1), Path::new("dump.rdb.before-resync")).expect("a copy");
    world.kill(2);
    world.disk(2).put(Path::new("dump.rdb"), &copy);
    world.start(2);
    assert!(world.run_until(1000, |world| ask(world, 2, &["GET", "old"]).as_deref() == Some("1")));
}

#[test]
fn a_replica_without_persistence_and_a_usable_disk_follows_a_minute_later() {
    let mut world = servers();
    ask(&mut world, 1, &["CONFIG", "SET", "repl-diskless-load", "swapdb", "save", ""]);
    world.fill_disk(1, true);
    world.kill(0);
    world.start(0);
    world.run_for(85_000);
    assert!(has(&mut world, "old"));
    world.run_for(15_000);
    assert_eq!(ask(&mut world, 1, &["DBSIZE"]).as_deref(), Some(":0"));
}

#[test]
fn a_different_master_that_has_data_is_followed_at_once() {
    for restarts in [false, true] {
        let mut world = servers();
        ask(&mut world, 2, &["SET", "other", "1"]);
        world.run_for(15_000);
        world.kill(0);
        world.swap_addresses(0, 2);
        if restarts {
            world.kill(1);
            world.start(1);
        }
        assert!(world.run_until(3000, |world| has(world, "other")));
    }
}
