//! Applies `state::uploads` to the clients: a long argument is read only when there is room for it. Called by `node`
//! after each input.

use crate::state::client::closing::{self, Holder, Shortage};
use crate::state::client::messages::BACKLOG_MIN;
use crate::state::memory::BUDGET_MIN;
use crate::state::{Client, ClientFlags, ClientId, ClientIndex, Server};
use crate::storage::Shared;

/// Uploads may reserve `1 / ROOM_DIVISOR` of the process's free memory. The rest is for their copies in the AOF and the
/// replication log, and for the gaps that their evictions leave.
const ROOM_DIVISOR: usize = 4;

/// The clients whose uploads never wait. Other servers and the proxy's shared links carry the requests of many clients.
const UNREGULATED: ClientFlags = ClientFlags::PEER.or(ClientFlags::PROXY_LINK);

/// Records the progress of a client's upload, if it has one.
pub fn handle_input(server: &mut Server, index: ClientIndex) {
    let Some(client) = server.clients.at(index) else { return };
    let has_long_argument =
        client.partial.as_ref().is_some_and(|partial| partial.big.is_some() || !partial.bigs.is_empty());
    if !has_long_argument || server.memory.process_limit == 0 || client.flags.has(UNREGULATED) {
        return;
    }
    let id = client.id;
    let received_bytes = client.query_bytes();
    // Only a long argument asks for more room. The short ones after it just count as progress.
    let announced_bytes = missing_bytes(client).map_or(0, |missing_bytes| received_bytes + missing_bytes);
    if is_oversized(server, index) || can_never_fit(server, announced_bytes) {
        discard(server, index);
        server.memory.uploads.remove(id);
    } else {
        server.memory.uploads.set_forwarded(server.proxy.long_request_bytes());
        server.memory.uploads.handle_input(server.now.mono, id, received_bytes, announced_bytes);
        if server.memory.uploads.is_waiting(id) == Some(true) {
            release_spare(server, index);
        }
    }
}

/// Whether the client's current request was too large to keep, and must be refused instead of executed.
pub fn is_oversized(server: &Server, index: ClientIndex) -> bool {
    server.clients.get_at(index).is_some_and(|client| client.flags.has(ClientFlags::OVERSIZED_REQUEST))
}

/// Ends a client's upload, because its request has been answered.
pub fn complete(server: &mut Server, index: ClientIndex) {
    let Some(id) = server.clients.get_at(index).map(|client| client.id) else { return };
    server.memory.uploads.complete(server.now.mono, id);
    end(server, index);
}

/// Ends a client's upload, whether or not all of it has arrived.
pub fn end(server: &mut Server, index: ClientIndex) {
    let Some(client) = server.clients.at(index) else { return };
    client.flags = client.flags.without(ClientFlags::OVERSIZED_REQUEST);
    server.memory.uploads.remove(client.id);
}

/// Must the rest of this client's long argument stay in its socket?
#[inline]
pub fn must_wait(server: &Server, client: &Client) -> bool {
    if missing_bytes(client).is_none() {
        return false;
    }
    let memory = &server.memory;
    memory.uploads.is_waiting(client.id).is_some_and(|lacks_reservation| lacks_reservation || memory.awaits_room)
}

/// Whether the process lacks the memory to read more behind a client's postponed request. Its buffer would double.
pub fn lacks_room_behind(server: &Server, client: &Client) -> bool {
    let query_bytes = client.query_bytes();
    query_bytes >= BACKLOG_MIN && server.memory.pressure.lacks_headroom_for(query_bytes)
}

/// Whether the process lacks the memory for a large socket buffer of this client, which is not being read.
pub fn lacks_room_in_socket(server: &Server, client: &Client) -> bool {
    let memory = &server.memory;
    let lacks_reservation = memory.uploads.is_waiting(client.id) == Some(true);
    let socket_bytes = memory.pressure.socket_bytes;
    let are_sockets_large = socket_bytes >= BUDGET_MIN && memory.pressure.lacks_headroom_for(socket_bytes);
    lacks_reservation || memory.awaits_room && are_sockets_large
}

/// May the next turn resume a waiting upload?
#[inline]
pub fn may_admit(server: &Server) -> bool {
    !server.memory.uploads.is_empty() && server.memory.uploads.may_admit(server.proxy.long_request_bytes())
}

/// Sets the room from the process's free memory, which includes the bytes that uploads hold already.
pub(super) fn set_room(server: &mut Server, free_bytes: usize) {
    server.memory.uploads.set_room((free_bytes / ROOM_DIVISOR).max(BUDGET_MIN));
}

/// Resumes reading the uploads for which there is room now.
pub(super) fn admit_waiting(server: &mut Server) {
    if may_admit(server) {
        server.memory.uploads.set_forwarded(server.proxy.long_request_bytes());
        for id in server.memory.uploads.admit_waiting(server.now.mono) {
            resume(server, id);
        }
    }
}

/// Resumes reading the uploads that have waited together with the writers.
pub(super) fn resume_admitted(server: &mut Server) {
    let admitted: Vec<ClientId> = server.memory.uploads.admitted().collect();
    for id in admitted {
        resume(server, id);
    }
}

/// Resumes reading a client. The time for which it has waited counts neither as a stall nor toward `timeout`.
fn resume(server: &mut Server, id: ClientId) {
    let Some(client) = server.clients.get_mut(id).filter(|client| client.flags.has(ClientFlags::READ_PAUSED)) else {
        return;
    };
    client.last_interaction = server.now.mono;
    server.memory.uploads.excuse(server.now.mono, id);
    server.waiters.unblocked.push(id);
}

/// Closes the clients whose uploads have stalled, if others wait for their room.
pub(super) fn cron(server: &mut Server) {
    let now = server.now.mono;
    for id in server.memory.uploads.stalled(now) {
        let Some(client) = server.clients.get(id) else { continue };
        let is_complete = client.partial.as_ref().is_some_and(|partial| partial.parser.is_complete());
        let is_held_back = client.flags.has(ClientFlags::READ_PAUSED) || is_complete && missing_bytes(client).is_none();
        if is_held_back {
            server.memory.uploads.excuse(now, id);
            continue;
        }
        let holder = Holder { bytes: client.query_bytes(), id };
        let is_exempt = client.flags.has(ClientFlags::NO_EVICT);
        server.memory.uploads.remove(id);
        if !is_exempt {
            closing::close(server, holder, Shortage::StalledUpload);
        }
    }
}

/// The bytes of the client's long argument that have not arrived. None if it is not sending one.
#[inline]
fn missing_bytes(client: &Client) -> Option<usize> {
    Some(client.partial.as_ref()?.big.as_ref()?.missing())
}

/// Would a request of this size exceed the process's limit even without any data?
fn can_never_fit(server: &Server, request_bytes: usize) -> bool {
    let copies = if server.propagation.enabled { 2 } else { 1 };
    request_bytes.saturating_mul(copies) > server.memory.process_limit
}

/// Frees the buffer that a waiting upload has no reservation for.
fn release_spare(server: &mut Server, index: ClientIndex) {
    let partial = server.clients.at(index).and_then(|client| client.partial.as_mut());
    if let Some(argument) = partial.and_then(|partial| partial.big.as_mut()) {
        argument.release_spare();
    }
}

/// Drops the received bytes of a request's long arguments, and marks it as oversized.
#[cold]
fn discard(server: &mut Server, index: ClientIndex) {
    let Some(partial) = server.clients.at(index).and_then(|client| client.partial.as_mut()) else { return };
    partial.bigs.fill_with(|| Shared::new(Vec::new()));
    if let Some(argument) = &mut partial.big {
        argument.discard_received();
    }
    if let Some(client) = server.clients.at(index) {
        client.flags = client.flags.or(ClientFlags::OVERSIZED_REQUEST);
    }
}
