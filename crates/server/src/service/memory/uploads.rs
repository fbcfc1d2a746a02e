//! Decides whether the rest of a long argument stays in its socket, and resumes reading it. Called by `node`.
//!
//! An argument that has fully arrived is always read, so no later request overtakes it. Otherwise an upload waits only
//! for its pace (`state::uploads`), or on the proxy port for its own shard.

use std::ops::Bound;

use crate::resp::ArgAt;
use crate::state::client::messages::BACKLOG_MIN;
use crate::state::memory::BUDGET_MIN;
use crate::state::proxy::Route;
use crate::state::uploads::{Uploads, Waiter};
use crate::state::{Client, ClientFlags, ClientIndex, KeyPlace, Server};
use crate::storage::Shared;

/// Uploads exceed their budget once the process could not hold this multiple of their bytes in addition. That memory is
/// for their copies in the AOF and the replication log, and for the gaps that their evictions leave.
const HEADROOM_FACTOR: usize = 3;
/// The start of a huge upload, during which its receive buffer may grow.
const UNFROZEN_BYTES: usize = 512 * 1024;
/// The most sockets of waiting uploads that are examined in one turn.
const EXAMINED_MAX: usize = 64;

/// The clients whose uploads never wait. Other servers and the proxy's shared links carry the requests of many clients.
const UNREGULATED: ClientFlags = ClientFlags::PEER.or(ClientFlags::PROXY_LINK);

/// Records the progress of a client's upload, if it has one. The client's usage must be current.
pub fn handle_input(server: &mut Server, index: ClientIndex) {
    let Some(client) = server.clients.get_at(index) else { return };
    if !has_long_argument(client) || !is_regulated(server, client) {
        return;
    }
    let announced_bytes = missing_bytes(client).map_or(0, |missing_bytes| client.query_bytes() + missing_bytes);
    if is_oversized(server, index) || can_never_fit(server, announced_bytes) {
        discard(server, index);
        return;
    }
    let id = client.id;
    let held_bytes = client.usage.unfinished;
    if held_bytes > server.largest_upload_bytes() {
        server.memory.uploads.largest = Some(id);
    }
    server.memory.uploads.handle_input(id, held_bytes, server.memory.awaits_room);
    update_credit(server);
    if let Some(rare) = server.clients.at(index).map(Client::rare_mut)
        && announced_bytes > rare.upload_bytes_max
    {
        rare.upload_bytes_max = announced_bytes;
        server.clients.recount(index);
    }
}

/// Whether the client's current request was too large to keep, and must be refused instead of executed.
pub fn is_oversized(server: &Server, index: ClientIndex) -> bool {
    server.clients.get_at(index).is_some_and(|client| client.flags.has(ClientFlags::OVERSIZED_REQUEST))
}

/// Handles the end of a client's long argument, before its request executes. Megabytes of it may have been read since
/// the last probe, so a write that exceeds the budget by itself waits for another.
pub fn handle_argument(server: &mut Server, index: ClientIndex) {
    server.clients.recount(index);
    handle_input(server, index);
    let held_bytes = server.clients.get_at(index).map_or(0, |client| client.usage.unfinished);
    delay_writers_beyond_budget(server, held_bytes);
}

/// Ends a client's upload, because its request has been answered or is invalid.
pub fn end(server: &mut Server, index: ClientIndex) {
    // Many uploads can complete in one turn, and their copies for the replicas and the AOF stay until its end.
    delay_writers_beyond_budget(server, server.propagation.gathered_bytes());
    let Some(client) = server.clients.at(index) else { return };
    server.memory.uploads.exempt.take_if(|exempt| exempt.client == client.id);
    if client.flags.has(ClientFlags::UPLOAD_WAITED) {
        server.memory.uploads.handle_completion();
    }
    client.flags = client.flags.without(ClientFlags::OVERSIZED_REQUEST.or(ClientFlags::UPLOAD_WAITED));
}

/// Leaves the rest of a client's long argument in its socket until `resume_waiting`, if that is necessary. Returns
/// whether it is.
#[inline]
pub fn postpone_if_needed(server: &mut Server, index: ClientIndex) -> bool {
    let Some(client) = server.clients.get_at(index) else { return false };
    let Some(waiter) = waiter_of(client) else { return false };
    if !must_wait(server, client) {
        return false;
    }
    server.memory.uploads.waiting.insert(waiter);
    if let Some(client) = server.clients.at(index) {
        client.flags = client.flags.or(ClientFlags::UPLOAD_WAITED);
    }
    true
}

/// Whether the process lacks the memory to read more behind a client's postponed request. Its buffer would double.
pub fn lacks_room_behind(server: &Server, client: &Client) -> bool {
    let query_bytes = client.query_bytes();
    query_bytes >= BACKLOG_MIN && server.memory.pressure.lacks_headroom_for(query_bytes)
}

/// Whether the process lacks the memory for a large socket buffer of this client, in which its upload may have to wait.
pub fn lacks_room_in_socket(server: &Server, client: &Client) -> bool {
    // A buffer grows while it is read, and cannot shrink, so this must precede the burst in which a pool fills them all.
    let others_bytes = server.clients.usage().socket_upload - client.usage.socket_upload;
    // A huge upload keeps the buffer that its start has earned. A larger one would let too much of it arrive at once.
    let own_bytes = client.usage.unfinished + missing_bytes(client).unwrap_or(0);
    let is_huge = client.usage.unfinished > UNFROZEN_BYTES && exceeds_budget(server, own_bytes);
    is_huge || client.usage.socket_upload > 0 && exceeds_budget(server, others_bytes)
}

/// The input of a client's unfinished upload that has arrived. Reading it at once keeps later requests from overtaking
/// that upload.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    index: ClientIndex,
    /// The value of `Client::net_input_bytes` once the socket's present content has been read.
    input_end: u64,
    /// The number of the client's requests before the upload.
    command_count: u64,
}

impl Arrival {
    /// None if the client has no unfinished upload.
    pub fn of(server: &Server, index: ClientIndex) -> Option<Arrival> {
        let client = server.clients.get_at(index).filter(|client| has_unfinished_upload(client))?;
        let input_end = client.net_input_bytes + unread_bytes(server, client) as u64;
        Some(Arrival { index, input_end, command_count: client.commands_processed })
    }

    /// Is the same upload still unfinished, and may this input complete it?
    pub fn may_complete_upload(&self, server: &Server) -> bool {
        let Some(client) = server.clients.get_at(self.index) else { return false };
        // Between two long arguments, the length of the rest is unknown.
        let missing_bytes_min = missing_bytes(client).unwrap_or(1) as u64;
        has_unfinished_upload(client)
            && client.commands_processed == self.command_count
            && client.net_input_bytes + missing_bytes_min <= self.input_end
    }
}

/// Does any upload wait? The event loop then polls, because time alone can end the wait.
#[inline]
pub fn has_waiting(server: &Server) -> bool {
    !server.memory.uploads.waiting.is_empty()
}

/// Resumes reading the uploads whose wait is over.
pub(super) fn resume_waiting(server: &mut Server) {
    if !has_waiting(server) {
        return;
    }
    update_credit(server);
    if server.memory.uploads.exempt.is_none() && !server.memory.awaits_room {
        exempt_next(server);
    }
    for waiter in credited_waiters(server) {
        resume(server, waiter);
    }
    // An I/O thread does not report the input of a paused connection, so the rest of an argument can arrive unnoticed.
    for waiter in next_examined(&mut server.memory.uploads) {
        let keeps_waiting = waiting_client(server, waiter).is_some_and(|client| {
            let is_held = !is_exempt(server, client) || awaits_shard(server, client);
            is_held && !has_arrived(server, client, waiter.missing_bytes)
        });
        if !keeps_waiting {
            resume(server, waiter);
        }
    }
}

/// Exempts and resumes the waiting client with the next lower ID, or else with the highest. In ascending order, new
/// connections could prolong a round for ever.
fn exempt_next(server: &mut Server) {
    let uploads = &server.memory.uploads;
    let candidates = uploads.waiting.iter().filter_map(|&waiter| Some((waiter, waiting_client(server, waiter)?)));
    let candidates = candidates.filter(|(_, client)| !awaits_shard(server, client));
    let next = candidates.max_by_key(|(_, client)| (Some(client.id) < uploads.last_exempt, client.id));
    let Some((waiter, client)) = next else { return };
    let held_bytes = client.usage.unfinished;
    server.memory.uploads.make_exempt(waiter.client, held_bytes);
    resume(server, waiter);
}

/// The first waiters, as far as the credit could complete their uploads. Reading more of them at once would make them
/// all hold memory for longer, and complete in the same turn.
fn credited_waiters(server: &Server) -> Vec<Waiter> {
    let mut credit_bytes = credit_bytes(server);
    let mut credited = Vec::new();
    for &waiter in &server.memory.uploads.waiting {
        if credit_bytes == 0 {
            break;
        }
        if waiting_client(server, waiter).is_some_and(|client| !awaits_shard(server, client)) {
            credit_bytes = credit_bytes.saturating_sub(waiter.missing_bytes);
            credited.push(waiter);
        }
    }
    credited
}

/// The waiters whose turn it is to be examined.
fn next_examined(uploads: &mut Uploads) -> Vec<Waiter> {
    let start = uploads.examined.map_or(Bound::Unbounded, Bound::Excluded);
    let later = uploads.waiting.range((start, Bound::Unbounded));
    let count = uploads.waiting.len().min(EXAMINED_MAX);
    let next: Vec<Waiter> = later.chain(&uploads.waiting).take(count).copied().collect();
    uploads.examined = next.last().copied();
    next
}

fn waiter_of(client: &Client) -> Option<Waiter> {
    Some(Waiter { missing_bytes: missing_bytes(client)?, client: client.id })
}

/// A waiter's client. None if that has left, or has been read since.
fn waiting_client(server: &Server, waiter: Waiter) -> Option<&Client> {
    server.clients.get(waiter.client).filter(|client| waiter_of(client) == Some(waiter))
}

fn must_wait(server: &Server, client: &Client) -> bool {
    let Some(missing_bytes) = missing_bytes(client) else { return false };
    if !is_regulated(server, client) {
        return false;
    }
    let lacks_credit = credit_bytes(server) == 0 && !is_exempt(server, client);
    (lacks_credit || awaits_shard(server, client)) && !has_arrived(server, client, missing_bytes)
}

/// Resumes reading a client, unless that has happened already. Its wait does not count toward `timeout`.
fn resume(server: &mut Server, waiter: Waiter) {
    server.memory.uploads.waiting.remove(&waiter);
    let client = server.clients.get_mut(waiter.client);
    if let Some(client) = client.filter(|client| client.flags.has(ClientFlags::READ_PAUSED)) {
        client.last_interaction = server.now.mono;
        server.waiters.unblocked.push(waiter.client);
    }
}

/// If these bytes exceed the budget, makes writers wait until the end of the turn has measured the process.
fn delay_writers_beyond_budget(server: &mut Server, bytes: usize) {
    if exceeds_budget(server, bytes) {
        server.memory.awaits_room = true;
        server.memory.probe.above = 0;
        server.memory.update_gate();
    }
}

fn is_regulated(server: &Server, client: &Client) -> bool {
    server.memory.process_limit > 0 && !client.flags.has(UNREGULATED)
}

/// The bytes of the client's long argument that have not been read. None if it is not sending one.
#[inline]
fn missing_bytes(client: &Client) -> Option<usize> {
    Some(client.partial.as_ref()?.big.as_ref()?.missing())
}

fn has_long_argument(client: &Client) -> bool {
    client.partial.as_ref().is_some_and(|partial| partial.big.is_some() || !partial.bigs.is_empty())
}

/// Has the client begun an upload whose rest is not in the server's memory?
fn has_unfinished_upload(client: &Client) -> bool {
    let is_complete = client.partial.as_ref().is_some_and(|partial| partial.parser.is_complete());
    has_long_argument(client) && !is_complete && client.queued.is_none()
}

/// May the rest of a client's long argument have arrived?
fn has_arrived(server: &Server, client: &Client, missing_bytes: usize) -> bool {
    missing_bytes <= unread_bytes(server, client)
}

/// An upper bound of the client's input that has arrived, but has not been read.
fn unread_bytes(server: &Server, client: &Client) -> usize {
    // A TLS session can hold bytes that have left the socket.
    let session_bytes = if client.flags.has(ClientFlags::TLS) { BACKLOG_MIN } else { 0 };
    server.host.unread_socket_bytes(client.fd) + session_bytes
}

fn exceeds_budget(server: &Server, bytes: usize) -> bool {
    bytes > BUDGET_MIN && server.memory.pressure.lacks_headroom_for(bytes.saturating_mul(HEADROOM_FACTOR))
}

/// No upload needs credit within the budget. Beyond it, the exempt one needs none unless writers wait.
fn is_exempt(server: &Server, client: &Client) -> bool {
    let has_turn = server.memory.uploads.exempt.is_some_and(|exempt| exempt.client == client.id);
    has_turn && !server.memory.awaits_room || !exceeds_budget(server, server.clients.usage().unfinished)
}

fn credit_bytes(server: &Server) -> usize {
    server.memory.uploads.credit_bytes(paced_bytes(server))
}

fn update_credit(server: &mut Server) {
    let paced_bytes = paced_bytes(server);
    if exceeds_budget(server, server.clients.usage().unfinished) {
        server.memory.uploads.advance(server.now.mono, paced_bytes, server.memory.awaits_room);
    } else {
        server.memory.uploads.reset(paced_bytes);
    }
}

fn paced_bytes(server: &Server) -> usize {
    let exempt = server.memory.uploads.exempt.and_then(|exempt| server.clients.get(exempt.client));
    server.clients.usage().unfinished.saturating_sub(exempt.map_or(0, |client| client.usage.unfinished))
}

/// Is this an upload to the proxy port, for a shard whose unanswered long requests exceed the budget by themselves?
fn awaits_shard(server: &Server, client: &Client) -> bool {
    if !client.flags.has(ClientFlags::PROXY) {
        return false;
    }
    let Some(cluster) = &server.cluster else { return false };
    let slot = first_key(server, client).map(|key| server.keyspace.slot_in(client.db, key));
    let owner = slot.and_then(|slot| cluster.nodes().owner(slot));
    owner.is_some_and(|owner| exceeds_budget(server, server.proxy.long_request_bytes(owner)))
}

/// The first key of a client's upload, if it precedes the long argument at a known position.
fn first_key<'a>(server: &Server, client: &'a Client) -> Option<&'a [u8]> {
    let partial = client.partial.as_ref()?;
    let argument = |position: usize| match *partial.parser.args.get(position)? {
        ArgAt::Buffer { start, len } => partial.buf.get(start..start + len),
        ArgAt::Big(_) => None,
    };
    let entry = server.commands.entry(server.commands.lookup(argument(0)?)?);
    match (entry.route, entry.key_place) {
        (Route::Script, _) if argument(2)? != b"0" => argument(3),
        (Route::Split { .. }, _) | (Route::Keys, KeyPlace::First) => argument(1),
        _ => None,
    }
}

/// Would a request of this size exceed the process's limit even without any data?
fn can_never_fit(server: &Server, request_bytes: usize) -> bool {
    let copies = if server.propagation.enabled { 2 } else { 1 };
    request_bytes.saturating_mul(copies) > server.memory.process_limit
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
    server.clients.recount(index);
}
