//! Refuses to let clients accumulate state that the process could hold only by emptying the cache.
//!
//! *Client state* is what a connection keeps between requests: watched keys, subscriptions, tracking prefixes and the
//! fieldsets of HIMPORT. Loaded scripts accumulate too, but belong to no client. Unread messages cannot be refused,
//! so their recipients are closed. Neither can a tracked read, so the tracking table invalidates other keys.

use crate::base::Account;
use crate::resp::CommandError;
use crate::state::client::closing::{self, Holder, Shortage};
use crate::state::client::messages::BACKLOG_MIN;
use crate::state::{ClientFlags, ClientId, Server};

/// A script is stored as its source, and again in compiled form.
const SCRIPT_COPIES: usize = 2;
/// A probe closes recipients until it has freed `1 / CLOSED_BACKLOGS_DIVISOR` of the lagging recipients' messages.
const CLOSED_BACKLOGS_DIVISOR: usize = 2;
/// Backlogs that together take at most `1 / HARMLESS_BACKLOGS_DIVISOR` of `working-memory` close nobody.
const HARMLESS_BACKLOGS_DIVISOR: usize = 4;

/// Checks whether a client may add to its state. One whose state is below an equal share of `working-memory` always may.
///
/// # Errors
/// The refusal for the client.
#[inline]
pub fn check_client_state(server: &Server, id: ClientId) -> Result<(), CommandError> {
    if !server.memory.pressure.refuses_client_state {
        return Ok(());
    }
    let share_bytes = BACKLOG_MIN.min(server.working_allowance() / server.clients.len().max(1));
    let client = server.clients.get(id).filter(|client| !client.flags.has(ClientFlags::PEER));
    if client.is_none_or(|client| client.state_bytes() < share_bytes) {
        return Ok(());
    }
    Err(CommandError::coded("OOM no memory is left for this client's watched keys, subscriptions or other state"))
}

/// Checks whether a client may load another script. The master and a file always may.
///
/// # Errors
/// The refusal for the client.
pub fn check_script_cache(server: &Server, id: ClientId) -> Result<(), CommandError> {
    let is_replayed =
        server.clients.get(id).is_some_and(|client| client.flags.has(ClientFlags::PEER.or(ClientFlags::LOADER)));
    if !server.memory.pressure.refuses_scripts || is_replayed {
        return Ok(());
    }
    Err(CommandError::coded("OOM no memory is left for more scripts; use SCRIPT FLUSH to remove the loaded ones"))
}

/// Decides what is refused until the next reading of the process, and closes the owners of excessive messages.
pub(super) fn regulate(server: &mut Server) {
    let state_bytes = server.clients.usage().connection + server.watches.name_bytes() + server.pubsub.memory_bytes();
    let script_bytes = SCRIPT_COPIES * server.scripting.scripts.bytes();
    server.memory.pressure.refuses_client_state = is_excessive(server, state_bytes);
    server.memory.pressure.refuses_scripts = is_excessive(server, script_bytes);
    server.memory.pressure.shrinks_tracking = must_shrink_tracking(server);
    if is_excessive(server, server.memory_usage().bytes_of(Account::Pushes)) {
        close_lagging_recipients(server);
    }
}

/// Unlike `is_excessive`, this does not wait for a full cache, because an invalidation costs no client an error.
fn must_shrink_tracking(server: &Server) -> bool {
    let bytes = server.tracking.memory_bytes();
    bytes > server.working_allowance() && server.memory.pressure.lacks_headroom_for(bytes)
}

/// Closes the clients with the most unread messages. Publishers cannot be refused, because most recipients keep up.
fn close_lagging_recipients(server: &mut Server) {
    let spared = ClientFlags::PEER.or(ClientFlags::NO_EVICT);
    let clients = server.clients.iter().filter(|client| !client.is_gone() && !client.flags.has(spared));
    // Even the fastest reader has a backlog until the end of the turn.
    let lagging = clients.filter(|client| server.clients.had_backlog(client.id));
    let backlogs = lagging.map(|client| Holder { bytes: client.unread_pushes.min(client.out.len()), id: client.id });
    let backlogs: Vec<Holder> = backlogs.filter(|backlog| backlog.bytes >= BACKLOG_MIN).collect();
    let total_bytes: usize = backlogs.iter().map(|backlog| backlog.bytes).sum();
    // The account also holds the messages of spared and of closed clients.
    if total_bytes > server.working_allowance() / HARMLESS_BACKLOGS_DIVISOR {
        closing::close_largest(server, backlogs, total_bytes / CLOSED_BACKLOGS_DIVISOR, Shortage::ProcessLimit);
    }
}

/// Whether an accumulation exceeds `working-memory`, in a process that is at its limit, or in a full cache whose
/// process could not hold as much again.
fn is_excessive(server: &Server, bytes: usize) -> bool {
    if bytes <= server.working_allowance() {
        return false;
    }
    let memory = &server.memory;
    let is_full = memory.data_limit > 0 && server.memory_usage().data + bytes >= memory.data_limit;
    memory.pressure.is_near() || is_full && memory.pressure.lacks_headroom_for(bytes)
}
