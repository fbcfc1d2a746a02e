//! Clients that close their connection. As in Redis, a close cancels a wait that the client or an operator has
//! requested. Requests that only Russet has delayed still execute, because Redis would have executed them before it saw
//! the close.

use super::Node;
use super::request_class::{self, Class};
use crate::dispatch::{backpressure, memory, transaction, unblock};
use crate::pubsub::Kind;
use crate::service::commit;
use crate::service::replication::{ReplicationContext, master};
use crate::service::slot_migration::import;
use crate::state::client::tracking;
use crate::state::{ClientFlags, ClientId, ClientIndex, Lane};

/// A rate-limited user with this many waiting clients is treated as overloaded. Otherwise clients that have closed
/// their connection but still have queued requests would fill `maxclients`.
const THROTTLED_CLIENTS_MAX: usize = 128;
/// A close within this time of the last request does not count as a client timeout: the client has half-closed, or
/// wants no reply.
const TIMEOUT_US_MIN: u64 = 5000;

impl Node {
    /// Notes that a client has sent its last byte. True if the caller must close the connection now. Otherwise an
    /// `Action::Close` follows.
    pub fn end_input(&mut self, id: ClientId) -> bool {
        let Some(index) = self.server.clients.index_of(id) else { return true };
        self.record_eof(index);
        let is_idle = self.server.clients.at(index).is_some_and(|client| {
            client.out.is_empty() && client.bytes_in_flight == 0 && !client.flags.has(ClientFlags::CLOSING)
        });
        if is_idle && !self.has_delayed_requests(index) {
            return true;
        }
        self.close_if_finished(index);
        false
    }

    /// Notes that the caller has closed a client's socket. A client with delayed requests remains registered without a
    /// socket, until an `Action::Close`.
    pub fn detach(&mut self, id: ClientId) {
        let Some(index) = self.server.clients.index_of(id) else { return };
        let is_delayed = self.has_delayed_requests(index);
        let Some(client) = self.server.clients.at(index) else { return };
        // Keeping the client is pointless if only read commands are pending behind an output pause, or if it is blocked
        // and no further requests follow the blocked command.
        let is_pointless = client.flags.of(ClientFlags::OUTPUT_PAUSED.or(ClientFlags::WRITE_WAITS))
            == ClientFlags::OUTPUT_PAUSED
            || client.flags.has(ClientFlags::BLOCKED) && client.partial.is_none();
        if !is_delayed || is_pointless || client.flags.has(ClientFlags::PEER.or(ClientFlags::SCRIPT)) {
            return self.disconnect(id);
        }
        client.flags = client.flags.or(ClientFlags::DETACHED).or(ClientFlags::REPLY_OFF);
        backpressure::note_output_sent(&mut self.server, index);
        self.record_eof(index);
    }

    /// Removes the client of a closed connection.
    pub fn disconnect(&mut self, id: ClientId) {
        let server = &mut self.server;
        let Some(index) = server.clients.index_of(id) else { return };
        if let Some(running) = &mut server.scripting.parked
            && running.client == id
        {
            // The client's script runs to its end, and the client is removed then.
            running.is_orphan = true;
            return;
        }
        unblock::forget_blocked(server, id);
        transaction::discard(server, index);
        tracking::leave(server, id);
        memory::forget_memory(&mut server.clients, &mut server.memory.client_memory, id);
        let event = master::forget(&mut ReplicationContext::of(server), id);
        commit::route(server, event);
        import::client_gone(server, id);
        server.proxy.remove_client(index, id);
        server.monitors.retain(|&monitor| monitor != id);
        server.waiters.postponed.remove(&id);
        let Some(mut client) = server.clients.remove(id) else { return };
        if let Some(ticket) = client.ticket() {
            server.overload.users.remove(ticket, server.now.mono);
        }
        server.overload.users.release(&mut client, server.now.mono);
        if let Some(subscriptions) = client.subscriptions {
            let kinds = [
                (Kind::Channel, subscriptions.channels),
                (Kind::Pattern, subscriptions.patterns),
                (Kind::Shard, subscriptions.shard_channels),
            ];
            for (kind, names) in kinds {
                for name in names.keys() {
                    server.pubsub.unsubscribe(kind, name, id.0);
                }
            }
        }
    }

    /// Closes a client that has sent its last byte, once none of its requests is left to execute.
    pub(super) fn close_if_finished(&mut self, index: ClientIndex) {
        if !self.has_delayed_requests(index)
            && let Some(id) = self.server.clients.at(index).map(|client| client.id)
        {
            unblock::forget_blocked(&mut self.server, id);
            self.server.close_client(id, true);
        }
    }

    /// Discards the reads of a closed connection, but only while the clients of its user evidently time out.
    pub(super) fn discard_if_abandoned(&mut self, index: ClientIndex) {
        let Some(client) = self.server.clients.get_at(index) else { return };
        let id = client.id;
        let user = client.user_index;
        if self.server.overload.users.is_newest_first(user, self.server.now.mono) && self.has_abandoned_reads(index) {
            self.server.stats.overload_disconnections += 1;
            self.server.close_client(id, true);
        }
    }

    /// Closes a departed client whose next queued request is a blocking pop, if its user is rate-limited or times out.
    /// The pop could take an element that was pushed long after the close, and nobody would receive it.
    pub(super) fn end_blocking_pop(&mut self, index: ClientIndex) {
        let state = ClientFlags::EOF.or(ClientFlags::MULTI).or(ClientFlags::PEER);
        let Some(client) = self.server.clients.at(index).filter(|client| client.flags.of(state) == ClientFlags::EOF)
        else {
            return;
        };
        let is_late = client.flags.has(ClientFlags::RATE_LIMITED)
            || self.server.overload.users.is_newest_first(client.user_index, self.server.now.mono);
        if !is_late {
            return;
        }
        let id = client.id;
        let Some(input) = client.unexecuted_input() else { return };
        if let Some((Class::BlockingPop, _)) =
            request_class::parse_first(&self.server, &mut self.scheduler.parser, index, &input)
        {
            self.server.close_client(id, true);
        }
    }

    fn record_eof(&mut self, index: ClientIndex) {
        let Some(client) = self.server.clients.at(index).filter(|client| !client.flags.has(ClientFlags::EOF)) else {
            return;
        };
        client.flags = client.flags.or(ClientFlags::EOF);
        if self.server.pause.is_by_client() {
            client.flags = client.flags.or(ClientFlags::EOF_IN_PAUSE);
        }
        let Some(ticket) = client.ticket() else { return };
        let has_waited = self.scheduler.previous_turn.since(client.last_interaction) >= TIMEOUT_US_MIN;
        if has_waited && self.has_abandoned_reads(index) {
            self.server.overload.users.note_abandoned(ticket.user, self.server.now.mono);
        }
        self.discard_if_abandoned(index);
        self.update_ticket(index);
    }

    /// Whether the client has closed its side of the connection under overload, and all its waiting requests are read
    /// commands.
    fn has_abandoned_reads(&mut self, index: ClientIndex) -> bool {
        let server = &self.server;
        let Some(client) = server.clients.get_at(index) else { return false };
        let is_user_overloaded = client.flags.has(ClientFlags::RATE_LIMITED)
            && server.overload.users.waiting_count(client.user_index) >= THROTTLED_CLIENTS_MAX;
        client.flags.of(ClientFlags::EOF.or(ClientFlags::CLOSING).or(ClientFlags::PEER)) == ClientFlags::EOF
            && server.config.overload_control
            && (server.overload.detector.is_overloaded() || is_user_overloaded)
            && client.unexecuted_input().is_some_and(|input| self.lane_of(index, &input) == Some(Lane::Reads))
    }

    fn has_delayed_requests(&self, index: ClientIndex) -> bool {
        let server = &self.server;
        let Some(client) = server.clients.get_at(index) else { return false };
        let flags = client.flags;
        if flags.has(ClientFlags::CLOSING) {
            false
        } else if let Some(session) = server.proxy.busy_session(index) {
            !session.needs_client()
        } else if let Some(blocked) = &client.blocked {
            !blocked.block.timeout_reply.may_end_early()
        } else if flags.has(ClientFlags::PAUSED) {
            flags.has(ClientFlags::DELAYED) || client.prepared.is_some() || !flags.has(ClientFlags::EOF_IN_PAUSE)
        } else {
            flags.has(
                ClientFlags::SCRIPT.or(ClientFlags::OUTPUT_PAUSED).or(ClientFlags::INPUT_LEFT).or(ClientFlags::QUEUED),
            ) || client.partial.is_some() && server.waiters.unblocked.contains(&client.id)
        }
    }
}
