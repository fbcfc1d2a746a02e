//! The gates that postpone or refuse a request while keys or slots migrate.

use crate::base::Slot;
use crate::spec::{CommandInfo, Flags};
use crate::state::search::Search;
use crate::state::{ClientFlags, ClientIndex, CommandId, CommandTable, Server, exec_conditions};

use super::gates;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MovingKeys {
    /// The keys that the request names.
    Named,
    /// All keys: scripts may change any key, and so may writes without key arguments, such as FLUSHALL.
    All,
}

/// Which keys in flight (MIGRATE) this request must wait for, because it may change them. None if it need not wait for
/// any.
#[cold]
pub(super) fn awaited_keys(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> Option<MovingKeys> {
    let info = server.commands.entry(id).info();
    let in_multi = server.clients.get_at(index).is_some_and(|client| client.flags.has(ClientFlags::MULTI));
    let wants_all = |server: &Server, info: &CommandInfo, argv: &[&[u8]]| {
        if info.flags.has(Flags::SCRIPT_RUNNER) {
            return gates::may_replicate(server, info, argv);
        }
        info.flags.has(Flags::WRITE) && info.find_keys(argv).unwrap_or_default().is_empty()
    };
    let wants_one = |server: &Server, info: &CommandInfo, argv: &[&[u8]]| {
        let keys = info.find_keys(argv).unwrap_or_default();
        let is_moving = |&(at, _): &(usize, _)| argv.get(at).is_some_and(|key| server.migrations.in_flight.has(key));
        info.flags.has(Flags::WRITE) && keys.iter().any(is_moving)
    };
    let (needs_all, needs_one) = match (info.name, in_multi) {
        ("exec", _) => (gates::any_queued(server, index, wants_all), gates::any_queued(server, index, wants_one)),
        (_, true) => (false, false),
        _ => (wants_all(server, info, argv), wants_one(server, info, argv)),
    };
    if needs_all { Some(MovingKeys::All) } else { needs_one.then_some(MovingKeys::Named) }
}

/// Whether the request must wait because it may write to a slot whose ownership is being transferred. A script or write
/// without key arguments, such as FLUSHALL, may write to any slot.
#[cold]
pub(super) fn must_wait(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> bool {
    let info = server.commands.entry(id).info();
    let in_multi = server.clients.get_at(index).is_some_and(|client| client.flags.has(ClientFlags::MULTI));
    let db = server.clients.get_at(index).map(|client| client.db).unwrap_or_default();
    let writes_there = |server: &Server, info: &CommandInfo, argv: &[&[u8]]| {
        if !gates::may_replicate(server, info, argv) || info.flags.has(Flags::PUBSUB) {
            return false;
        }
        let keys = info.find_keys(argv).unwrap_or_default();
        let exports = &server.slot_moves.exports;
        let is_held = |slot| exports.values().any(|export| export.paused_at.is_some() && export.about.slots.has(slot));
        keys.is_empty()
            || keys.iter().filter_map(|(at, _)| argv.get(*at)).map(|key| server.keyspace.slot_in(db, key)).any(is_held)
    };
    match (info.name, in_multi) {
        ("exec", _) => gates::any_queued(server, index, writes_there),
        (_, true) => false,
        _ => writes_there(server, info, argv),
    }
}

/// Must this request wait, because one of its keys is missing in a slot that is being repaired?
#[cold]
pub(super) fn awaits_repair(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> bool {
    let info = server.commands.entry(id).info();
    let Some((db, flags)) = server.clients.get_at(index).map(|client| (client.db, client.flags)) else { return false };
    let is_lacking = |key: &[u8]| {
        server.migrations.repairs.contains_key(&server.keyspace.slot_in(db, key))
            && server.keyspace.inspect(db, key).is_none()
    };
    let lacks_key = |_: &Server, info: &CommandInfo, argv: &[&[u8]]| {
        let keys = info.find_keys(argv).unwrap_or_default();
        keys.iter().filter_map(|(at, _)| argv.get(*at)).any(|key| is_lacking(key))
    };
    match info.name {
        _ if server.is_replica() => false,
        "migrate" | "restore-asking" => false,
        "exec" => gates::any_queued(server, index, lacks_key) || exec_conditions::keys(argv).any(is_lacking),
        _ => !flags.has(ClientFlags::MULTI) && lacks_key(server, info, argv),
    }
}

/// The slot of the request's key, if the request is a RESTORE-ASKING, with which another master migrates a key to this
/// master.
pub(super) fn restored_slot(server: &Server, index: ClientIndex, info: &CommandInfo, argv: &[&[u8]]) -> Option<Slot> {
    let key = argv.get(1)?;
    if info.name != "restore-asking" || server.is_replica() {
        return None;
    }
    Some(server.keyspace.slot_in(server.clients.get_at(index)?.db, key))
}

/// Whether the request must wait because it would migrate keys or a slot while a search query is running that an
/// earlier migration has already forced to restart.
#[cold]
pub(super) fn awaits_queries(search: &mut Search, commands: &CommandTable, id: CommandId, argv: &[&[u8]]) -> bool {
    let continues_migration = match commands.entry(id).full_name.as_str() {
        "migrate" | "cluster|migrateslots" => true,
        "cluster|setslot" => argv.get(3).is_some_and(|action| action.eq_ignore_ascii_case(b"MIGRATING")),
        _ => false,
    };
    continues_migration && search.holds.postpones()
}
