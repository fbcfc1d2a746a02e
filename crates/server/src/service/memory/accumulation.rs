//! Refuses to let clients accumulate state that the process could hold only by emptying the cache.
//!
//! *Client state* is what a connection keeps between requests: watched keys, subscriptions, tracking prefixes and the
//! fieldsets of HIMPORT. Loaded scripts accumulate too, but belong to no client.

use crate::resp::CommandError;
use crate::state::client::messages::BACKLOG_MIN;
use crate::state::{ClientFlags, ClientId, Server};

/// A script is stored as its source, and again in compiled form.
const SCRIPT_COPIES: usize = 2;

/// Checks whether a client may add to its state. One whose state is below an equal share of `working-memory` always may.
///
/// # Errors
/// The refusal for the client.
#[inline]
pub fn check_client_state(server: &Server, id: ClientId) -> Result<(), CommandError> {
    let state_bytes = server.clients.usage().connection + server.watches.name_bytes() + server.pubsub.memory_bytes();
    if !is_excessive(server, state_bytes) {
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
    if is_replayed || !is_excessive(server, SCRIPT_COPIES * server.scripting.scripts.bytes()) {
        return Ok(());
    }
    Err(CommandError::coded("OOM no memory is left for more scripts; use SCRIPT FLUSH to remove the loaded ones"))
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
