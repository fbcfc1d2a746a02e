//! The client that sends SHUTDOWN gets no reply, and its connection closes only when the server exits.

use crate::episodes::{Files, Setup, is_master};
use crate::sync::Scene;
use crate::world::World;
use crate::{ask, request};

fn send_shutdown(world: &mut World) -> u64 {
    let client = world.connect(0).expect("a connection");
    world.send(client, &request(&["SHUTDOWN"]));
    world.run_for(20);
    client
}

fn is_demoted(world: &mut World) -> bool {
    world.node(0).is_some_and(|node| node.server.is_replica())
}

#[track_caller]
fn assert_waits_for_exit(world: &mut World, client: u64) {
    assert!(world.run_until(15_000, |world| world.hung_up.contains(&client)));
    assert!(world.node(0).is_none(), "the connection has closed before the exit");
    assert_eq!(String::from_utf8_lossy(&world.inboxes.remove(&client).unwrap_or_default()), "");
}

#[test]
fn shutdown_waits_through_a_cluster_failover() {
    let world = &mut Setup::of(Files::Rdb).start(1);
    world.run_for(1000);
    let client = send_shutdown(world);
    assert_waits_for_exit(world, client);
    assert!(is_master(world, 3));
}

#[test]
fn shutdown_waits_through_a_failover_by_sentinels() {
    let world = &mut Scene::sentinels(1, Files::Rdb, 1).world;
    let client = send_shutdown(world);
    assert!(world.run_until(5000, is_demoted));
    assert_waits_for_exit(world, client);
}

#[test]
fn shutdown_waits_through_a_demotion_by_command() {
    for command in ["REPLICAOF 10.0.0.2 6379", "FAILOVER TO 10.0.0.2 6379 TIMEOUT 100 FORCE"] {
        let world = &mut World::new(1, 2, &[("repl-diskless-sync-delay", "0")]);
        ask(world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
        world.run_for(3000);
        world.pause(1, 3000);
        ask(world, 0, &["SET", "k", "v"]);
        let client = send_shutdown(world);
        assert_eq!(ask(world, 0, &command.split(' ').collect::<Vec<_>>()).as_deref(), Some("+OK"));
        assert!(world.run_until(1000, is_demoted));
        assert_waits_for_exit(world, client);
    }
}

#[test]
fn a_master_without_a_replica_exits_without_a_delay() {
    let world = &mut Setup { replicas: 0, ..Setup::of(Files::Rdb) }.start(1);
    send_shutdown(world);
    assert!(world.node(0).is_none());
}
