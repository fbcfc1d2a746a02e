//! Writing to clients: error replies to the calling client, messages to any client, and the limits on pending output.

pub use crate::base::quote::quoted;
use crate::base::{Account, CommitEpoch, Slot};
use crate::pubsub::{Kind, Listener};
use crate::resp::output::SHARE_MIN;
use crate::resp::{Output, Proto, Reply};
use crate::state::client::closing::{self, Holder, Shortage};
use crate::state::client::output::{self, OutputContext};
use crate::storage::Shared;

use crate::base::log;
use crate::state::metrics::slot_stats::{self, Usage};
use crate::state::{ClientFlags, ClientId, ClientIndex, Clients, Propagation, Server};

/// A client with this many unsent bytes has a backlog.
pub(crate) const BACKLOG_MIN: usize = 64 * 1024;
/// The memory account for push messages is checked each time this many bytes have been queued for clients with a
/// backlog.
const PUSH_CHECK_BYTES: usize = 256 * 1024;
/// Stalled clients may keep `1 / STALLED_PUSHES_DIVISOR` of the budget, which is too little to be what exhausts it.
const STALLED_PUSHES_DIVISOR: usize = 8;
/// The memory overhead of sharing a message between recipients: `REFERENCE_BYTES` per recipient, and `SHARED_BYTES` per
/// message.
const REFERENCE_BYTES: usize = 32;
const SHARED_BYTES: usize = 128;

/// Writes an error line to a client and counts it. A replica is disconnected instead: it would parse the line as part
/// of the replication stream.
pub fn write_error(server: &mut Server, index: ClientIndex, line: &str) {
    if server.stats.count_error(line) {
        log::warning(
            "Errorstats stopped adding new errors because the number of errors reached the limit (128). \
             Current errors code list: see INFO errorstats",
        );
    }
    if let Some(client) = server.clients.at(index) {
        if client.flags.has(ClientFlags::REPLICA) {
            let id = client.id;
            let line = line.replace(char::is_control, " ");
            log::warning(&format!(
                "Disconnecting replica {}, whose request has failed: {}",
                client.log_identity(),
                log::user_data(&line)
            ));
            return server.close_client(id, false);
        }
        let muted = ClientFlags::REPLY_OFF.or(ClientFlags::REPLY_SKIP);
        if !client.flags.has(muted) {
            Reply::new(&mut client.out, client.proto).error(line);
        }
        client.flags = client.flags.without(ClientFlags::REPLY_SKIP);
    }
}

/// The latest epoch whose writes this client may know of: its own writes, or writes that its
/// pending replies reveal. A message that the client causes must wait for the same epoch.
pub fn known_to(clients: &Clients, propagation: &Propagation, index: ClientIndex) -> CommitEpoch {
    let epoch = propagation.epoch();
    match clients.get_at(index) {
        // A script may have read writes that no reply has revealed yet.
        Some(client) if client.flags.has(ClientFlags::SCRIPT) => epoch,
        Some(client) => client.holds.back().map_or(CommitEpoch::NONE, |&(_, last)| last),
        None => epoch,
    }
}

/// Sends a message to all subscribers of a channel, and returns their number. `epoch` is the last epoch whose writes
/// the message may reveal.
pub fn publish(server: &mut Server, kind: Kind, channel: &[u8], message: &[u8], epoch: CommitEpoch) -> usize {
    if server.pubsub.is_empty() {
        return 0;
    }
    let mut receivers = 0;
    let label: &[u8] = if kind == Kind::Shard { b"smessage" } else { b"message" };
    receivers += send_to_all(server, &server.pubsub.listeners(kind, channel), epoch, &[label, channel, message]);
    if kind == Kind::Shard {
        if receivers > 0 && slot_stats::is_on(server) {
            let bytes = slot_stats::request_bytes(&[label, channel, message]) * receivers;
            server.metrics.slot_stats.add(Slot::of_key(channel), Usage { bytes_out: bytes as u64, ..Usage::default() });
        }
        return receivers;
    }
    for (pattern, listeners) in server.pubsub.matching(channel) {
        receivers += send_to_all(server, &listeners, epoch, &[b"pmessage", &pattern, channel, message]);
    }
    receivers
}

/// Sends one push message to several clients, and returns how many received it. The message is encoded and stored once.
///
/// While push messages use little memory, a short message is copied to each client instead: copies are faster to send,
/// and are freed at the end of this turn.
fn send_to_all(server: &mut Server, listeners: &[Listener], epoch: CommitEpoch, elements: &[&[u8]]) -> usize {
    if listeners.is_empty() {
        return 0;
    }
    // A message's header depends on the RESP version, so the message is encoded once for each version that a recipient
    // uses.
    let mut encodings: [Option<Shared<Vec<u8>>>; 2] = [None, None];
    let are_few = server.clients.usage().pushes < server.working_allowance() / 8;
    let mut write = |reply: &mut Reply<'_>| {
        let encoded = encodings[usize::from(reply.is_resp3())].get_or_insert_with(|| encode(reply.proto(), elements));
        let saves_memory = || (listeners.len() - 1) * encoded.len() > listeners.len() * REFERENCE_BYTES + SHARED_BYTES;
        if encoded.len() >= SHARE_MIN || !(are_few && reply.len() < BACKLOG_MIN) && saves_memory() {
            reply.raw_shared(encoded);
        } else {
            reply.raw(encoded);
        }
    };
    let count = listeners.iter().filter(|&&listener| send(server, ClientId(listener), epoch, &mut write)).count();
    for encoded in encodings.into_iter().flatten().filter(|encoded| encoded.owners() > 1) {
        server.keyspace.garbage.retention.keep_string(encoded, Account::Pushes);
    }
    count
}

fn encode(proto: Proto, elements: &[&[u8]]) -> Shared<Vec<u8>> {
    let mut encoded = Output::default();
    encoded.lend(Vec::with_capacity(4 + elements.iter().map(|element| element.len() + 16).sum::<usize>()));
    let mut reply = Reply::new(&mut encoded, proto);
    reply.push(elements.len());
    for element in elements {
        reply.bulk(element);
    }
    Shared::new(encoded.into_vec())
}

/// Sends a message to any client: at once, or after the reply of EXEC if the client's transaction is running. The
/// message waits until `epoch` is released. Returns false if the client has disconnected.
pub(crate) fn send(server: &mut Server, id: ClientId, epoch: CommitEpoch, write: impl FnOnce(&mut Reply<'_>)) -> bool {
    let Some(index) = server.clients.index_of(id) else { return false };
    match server.clients.at(index) {
        Some(client) if client.flags.has(ClientFlags::CLOSING) => false,
        Some(client) if client.flags.has(ClientFlags::DENY_BLOCKING) => {
            let proto = client.message_proto();
            let deferred = client.deferred.get_or_insert_default();
            write(&mut Reply::new(deferred, proto));
            let deferred_bytes = deferred.limited_bytes();
            output::check_limit(&mut OutputContext::of(server), index, deferred_bytes);
            true
        }
        Some(_) => send_now_at(server, index, epoch, write),
        None => false,
    }
}

/// Sends a message to any client at once, between its replies. The message waits until `epoch` is released. Returns
/// false if the client has disconnected.
pub fn send_now(server: &mut Server, id: ClientId, epoch: CommitEpoch, write: impl FnOnce(&mut Reply<'_>)) -> bool {
    server.clients.index_of(id).is_some_and(|index| send_now_at(server, index, epoch, write))
}

fn send_now_at(
    server: &mut Server,
    index: ClientIndex,
    epoch: CommitEpoch,
    write: impl FnOnce(&mut Reply<'_>),
) -> bool {
    let Some(client) = server.clients.at(index) else { return false };
    if client.flags.has(ClientFlags::CLOSING) {
        return false;
    }
    if epoch > CommitEpoch::NONE && server.keyspace.unsynced.is_active() {
        let position = client.out.position();
        server.hold_output(index, position, epoch);
    }
    let Some(client) = server.clients.at(index) else { return false };
    // Write the message regardless of CLIENT REPLY, which mutes only replies.
    let before = client.out.len();
    client.out.reserve_piece(index.as_usize());
    write(&mut Reply::new(&mut client.out, client.proto));
    let bytes = client.out.len() - before;
    client.unread_pushes = client.unread_pushes.min(before) + bytes;
    let has_backlog = before >= BACKLOG_MIN;
    note_output_at(server, index);
    if has_backlog {
        server.clients.recount_output(index);
        server.memory.pushed_bytes += bytes;
        if server.memory.pushed_bytes >= PUSH_CHECK_BYTES {
            limit_pushes(server);
        }
    }
    true
}

/// While the memory account for push messages is over its budget, disconnects monitors and tracking clients that have
/// stopped reading and have no output limit, largest backlog first. All other recipients are subject only to
/// `client-output-buffer-limit`.
#[cold]
pub(crate) fn limit_pushes(server: &mut Server) {
    server.memory.pushed_bytes = 0;
    let budget = server.memory_budget();
    if !budget.is_exhausted(Account::Pushes) {
        return;
    }
    let limit = &server.config.client_output_buffer_limit.normal;
    let unlimited = server.clients.stalled().filter(|client| {
        client.flags.has(ClientFlags::PROXY_LINK)
            || !client.is_subscriber() && limit.hard_bytes == 0 && limit.soft_bytes == 0
    });
    let backlogs: Vec<Holder> =
        unlimited.map(|client| Holder { bytes: client.unread_pushes.min(client.out.len()), id: client.id }).collect();
    let total_bytes: usize = backlogs.iter().map(|backlog| backlog.bytes).sum();
    let excess = total_bytes.saturating_sub(budget.bytes / STALLED_PUSHES_DIVISOR);
    closing::close_largest(server, backlogs, excess, Shortage::UnreadPushes);
}

/// Adds a client to the list of clients whose output is written at the end of the turn, and checks its output limit.
pub fn note_output(server: &mut Server, id: ClientId) {
    let Some(index) = server.clients.index_of(id) else { return };
    note_output_at(server, index);
}

/// Like `note_output`, for the client at `index`.
#[inline]
pub fn note_output_at(server: &mut Server, index: ClientIndex) {
    output::schedule(&mut OutputContext::of(server), index);
}

/// Closes a client whose output exceeds client-output-buffer-limit.
#[inline]
pub fn check_output_limit(server: &mut Server, index: ClientIndex) {
    output::check_limit(&mut OutputContext::of(server), index, 0);
}
