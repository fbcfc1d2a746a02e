//! Holds back the master's stream near the process's limit, while defragmentation, lazy freeing or a snapshot is behind.
//! The unapplied commands are not acknowledged, so the master keeps the rest of its stream.

use crate::base::Account;
use crate::spec::Properties;
use crate::state::pressure::Level;
use crate::state::replication_state::StreamHold;
use crate::state::{ClientIndex, Server};

/// The longest time for which received commands are held back, in microseconds.
const HOLD_US_MAX: u64 = 100_000;
/// A hold also lasts at most `1 / TIMEOUT_DIVISOR` of `sync-replication-timeout`. A command can wait for five holds,
/// because the master's send window is four times the replica's buffer.
const TIMEOUT_DIVISOR: u64 = 8;

/// Decides whether the stream's `buffered_bytes` must wait in this turn.
pub(super) fn holds_stream(server: &mut Server, buffered_bytes: usize) -> bool {
    if !awaits_memory(server) || is_master_being_replaced(server) {
        return false;
    }
    let now = server.now.mono;
    let timeout_us = server.config.sync_replication_timeout as u64 * 1000;
    let until = now.plus_us(HOLD_US_MAX.min(timeout_us / TIMEOUT_DIVISOR));
    let state = &mut server.replication_state;
    state.has_held_commands = true;
    let hold = state.stream_hold.get_or_insert(StreamHold { until, bytes: buffered_bytes });
    now < hold.until
}

/// Will the next turn probably hold the stream back too? The event loop polls while writers wait.
pub(super) fn is_holding(server: &Server) -> bool {
    let is_within_hold = server.replication_state.stream_hold.is_some_and(|hold| server.now.mono < hold.until);
    let is_waiting = server.memory.awaits_room || awaits_snapshot(server);
    is_within_hold && is_waiting && !is_master_being_replaced(server)
}

/// Notes that bytes of the stream were applied. The next hold can begin once all bytes of the last one have been.
pub(super) fn note_applied(hold: &mut Option<StreamHold>, applied_bytes: usize) {
    let Some(current) = hold else { return };
    current.bytes = current.bytes.saturating_sub(applied_bytes);
    if current.bytes == 0 {
        *hold = None;
    }
}

/// May the stream's buffer have commands that were held back?
pub(super) fn may_have_held(server: &Server) -> bool {
    awaits_memory(server) || server.replication_state.has_held_commands
}

/// May a client's next request, with the command `name`, promote this replica?
pub(super) fn may_promote(server: &Server, index: ClientIndex, name: &[u8]) -> bool {
    let Some(client) = server.clients.get_at(index).filter(|client| client.is_authenticated()) else { return false };
    let Some(id) = server.commands.lookup(name) else { return false };
    let is_promoting = |id| server.commands.entry(id).info().has(Properties::MAY_PROMOTE);
    match &client.multi {
        Some(multi) => {
            server.commands.entry(id).full_name == "exec" && multi.queue.iter().any(|queued| is_promoting(queued.id))
        }
        None => is_promoting(id),
    }
}

fn awaits_memory(server: &Server) -> bool {
    server.awaits_pages() || awaits_snapshot(server)
}

/// Is a snapshot at its budget, while the process lacks the memory for more copies of changed keys?
fn awaits_snapshot(server: &Server) -> bool {
    server.memory.pressure.level >= Level::AboveTarget && server.memory.is_delayed_by(Account::Snapshots)
}

/// May this replica be promoted soon, so that it needs all of its master's writes?
fn is_master_being_replaced(server: &Server) -> bool {
    let has_link_ended = server.replication.master.as_ref().is_some_and(|master| master.has_ended);
    has_link_ended || server.cluster.as_ref().is_some_and(|cluster| cluster.may_replace_master())
}
