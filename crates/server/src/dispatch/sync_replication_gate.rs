//! The admission check for synchronous replication: a data request runs only while this master holds both a lease and
//! its shard's in-sync record.
//!
//! A request that cannot run is postponed, so that a short interruption causes no errors. If the interruption persists,
//! the request is refused. In neither case has it been executed.

use crate::resp::CommandError;
use crate::spec::{Categories, CommandInfo, Flags, Properties};
use crate::state::sync_replication::SyncReplication;
use crate::state::{ClientFlags, ClientIndex, CommandId, MoveState, Server};

use super::gates::{self, Verdict};

/// Requests wait while this many bytes of the replication stream are uncommitted.
const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;
/// A client's requests wait while this many bytes of its replies are held.
const HELD_BYTES_MAX: usize = 1 << 20;

/// Must this request wait?
#[inline]
pub(super) fn must_wait(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> bool {
    let Some(sync) = server.sync_replication.as_deref().filter(|sync| sync.admission.is_limited) else { return false };
    let admission = &sync.admission;
    let Some(client) = server.clients.get_at(index) else { return false };
    // The clock is read after the request has arrived: the process may have been suspended since the turn began.
    let may_run = (client.flags.has(ClientFlags::ASYNC_REPLICATION) || server.host.mono_us() < admission.lease_until.0)
        && sync.members.uncommitted_bytes() < UNCOMMITTED_BYTES_MAX
        && (client.holds.is_empty() || client.out.len() - client.sendable() < HELD_BYTES_MAX);
    let is_blocked = !admission.is_open || !may_run;
    let is_moving = sync.record().is_some_and(|record| !record.transfers.is_empty())
        || admission.frozen.is_some()
        || !server.slot_moves.exports.is_empty();
    (is_blocked || is_moving) && is_affected(server, index, id, argv, is_blocked)
}

/// Like `must_wait`, for a request whose redirection reveals that a key is missing. Inside MULTI, the redirection is
/// sent immediately, whereas execution is deferred to EXEC.
#[cold]
pub(super) fn redirect_must_wait(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> bool {
    let needs_lease =
        server.clients.get_at(index).is_some_and(|client| !client.flags.has(ClientFlags::ASYNC_REPLICATION));
    let may_be_outdated = server.is_fenced() || needs_lease && server.lacks_lease();
    may_be_outdated && !server.is_replica() || must_wait(server, index, id, argv)
}

#[cold]
fn is_affected(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]], is_blocked: bool) -> bool {
    let info = server.commands.entry(id).info();
    let waits = |server: &Server, info: &CommandInfo, argv: &[&[u8]]| {
        (info.flags.has(Flags::READONLY.or(Flags::WRITE).or(Flags::SCRIPT_RUNNER))
            || info.categories.has(Categories::READ))
            && (is_blocked || touches_frozen_slot(server, index, info, argv))
    };
    let record = server.sync_replication.as_ref().and_then(|sync| sync.record());
    match info.name {
        "exec" => gates::any_queued(server, index, waits),
        _ if server.clients.get_at(index).is_none_or(|client| client.flags.has(ClientFlags::MULTI)) => false,
        "setslot" if record.is_some_and(|record| !record.transfers.is_empty()) => true,
        _ => is_blocked && info.has(Properties::READS_REPLICATED_STATE) || waits(server, info, argv),
    }
}

/// The verdict on a request that must wait.
pub(super) fn delay(sync: &mut SyncReplication) -> Verdict {
    let admission = &mut sync.admission;
    admission.has_postponed = true;
    admission.refusal.clone().map_or(Verdict::Postpone, |error| Verdict::Refuse(CommandError::coded(error)))
}

/// Whether the request may access a slot that another shard now serves. A write without key arguments may access any
/// slot.
pub(super) fn touches_frozen_slot(server: &Server, index: ClientIndex, info: &CommandInfo, argv: &[&[u8]]) -> bool {
    let Some(sync) = server.sync_replication.as_ref().filter(|sync| sync.committed_epoch.is_some()) else {
        return false;
    };
    let granted = server.slot_moves.exports.values().filter(|export| export.about.state == MoveState::Granted);
    let mut frozen = granted.map(|export| &export.about.slots).chain(sync.admission.frozen.as_deref());
    let keys = info.find_keys(argv).unwrap_or_default();
    let db = server.clients.get_at(index).map(|client| client.db).unwrap_or_default();
    frozen.any(|slots| match keys.is_empty() {
        true => gates::may_replicate(server, info, argv),
        false => keys.iter().filter_map(|(at, _)| argv.get(*at)).any(|key| slots.has(server.keyspace.slot_in(db, key))),
    })
}
