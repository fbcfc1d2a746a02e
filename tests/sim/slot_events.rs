//! Keyspace events, client tracking and WATCH when the keys of a slot leave or arrive. The key `b` is in slot 3300 of
//! node 0. Nodes 3 and 4 replicate nodes 0 and 1.

use russet_server::state::MoveState;

use crate::slots::{begin_move, id_of, last_end};
use crate::world::World;
use crate::{CONFIG, ask, make_cluster};

const OBSERVE: &str = "HELLO 3\r\nREADONLY\r\nCLIENT TRACKING on\r\nGET b\r\nWATCH b\r\nPSUBSCRIBE __keyevent*\r\n";

/// What a client that has sent `OBSERVE` notices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Seen {
    events: usize,
    is_invalidated: bool,
    is_aborted: bool,
}

const NOTHING: Seen = Seen { events: 0, is_invalidated: false, is_aborted: false };
const SILENT_CHANGE: Seen = Seen { events: 0, is_invalidated: true, is_aborted: true };

fn cluster() -> World {
    let mut world = World::new(1, 6, &[CONFIG, &[("notify-keyspace-events", "EA")]].concat());
    make_cluster(&mut world);
    world
}

fn run(world: &mut World, node: usize, command: &str) -> String {
    let reply = ask(world, node, &command.split(' ').collect::<Vec<_>>()).expect("a reply");
    assert!(!reply.starts_with('-'), "{command}: {reply}");
    world.run_for(100);
    reply
}

fn migrate(world: &mut World, from: usize, to: usize) {
    assert!(begin_move(world, from, to, 3300, 3300));
    assert!(world.run_until(5000, |world| last_end(world, from) == Some(MoveState::Success)));
}

/// Observes the master and replica of the first shard, and those of the second.
fn observe(world: &mut World, action: impl FnOnce(&mut World)) -> [Seen; 4] {
    let clients = [0, 3, 1, 4].map(|node| world.connect(node).expect("a connection"));
    for client in clients.iter() {
        world.send(*client, OBSERVE.as_bytes());
    }
    world.run_for(100);
    action(world);
    world.run_for(500);
    for client in clients.iter() {
        world.send(*client, b"MULTI\r\nEXEC\r\n");
    }
    world.run_for(100);
    clients.map(|client| {
        let text = String::from_utf8_lossy(&world.inboxes[&client]);
        Seen {
            events: text.matches("pmessage").count(),
            is_invalidated: text.contains("invalidate"),
            is_aborted: !text.ends_with("*0\r\n"),
        }
    })
}

#[test]
fn the_keys_of_a_lost_slot_are_invalidated_without_events() {
    let reassign = |world: &mut World| {
        for (action, node) in [("IMPORTING", 0), ("NODE", 1)] {
            let id = id_of(world, node);
            run(world, 1, &format!("CLUSTER SETSLOT 3300 {action} {id}"));
        }
    };
    for action in [|world: &mut World| migrate(world, 0, 1), reassign] {
        let world = &mut cluster();
        run(world, 0, "MSET b 1 {b}2 2");
        assert_eq!(observe(world, action), [SILENT_CHANGE, SILENT_CHANGE, NOTHING, NOTHING]);
        assert_eq!([0, 3].map(|node| run(world, node, "DBSIZE")), [":0", ":0"]);
    }
}

#[test]
fn a_deletion_by_a_client_is_an_event_on_master_and_replica() {
    let (world, deleted) = (&mut cluster(), Seen { events: 1, ..SILENT_CHANGE });
    for command in ["UNLINK b", "unlink b", "CLUSTER FLUSHSLOT 3300"] {
        run(world, 0, "SET b 1");
        assert_eq!(observe(world, |world| drop(run(world, 0, command))), [deleted, deleted, NOTHING, NOTHING]);
    }
}

#[test]
fn an_aborted_import_is_invisible() {
    let world = &mut cluster();
    run(world, 0, "SET b 1");
    run(world, 0, "DEBUG SLOTMIGRATION PREVENT-PAUSE 1");
    let seen = observe(world, |world| {
        assert!(begin_move(world, 0, 1, 3300, 3300));
        assert!(world.run_until(5000, |world| run(world, 4, "CLUSTER COUNTKEYSINSLOT 3300") == ":1"));
        run(world, 0, "CLUSTER CANCELSLOTMIGRATIONS");
    });
    assert_eq!(seen, [NOTHING; 4]);
    assert_eq!(run(world, 4, "CLUSTER COUNTKEYSINSLOT 3300"), ":0");
}

#[test]
fn a_key_that_was_created_while_its_slot_was_away_is_invalidated_on_arrival() {
    let seen = observe(&mut cluster(), |world| {
        migrate(world, 0, 1);
        run(world, 1, "SET b 1");
        migrate(world, 1, 0);
    });
    assert_eq!(seen[..2], [SILENT_CHANGE; 2]);
}
