//! Delivers the replies of the proxy port to its clients, resumes those that waited, and enforces its memory budget.

use crate::base::{Account, CommitEpoch, log};
use crate::dispatch::{backpressure, write_error};
use crate::pubsub::Kind;
use crate::state::client::closing::{self, Holder, Shortage};
use crate::state::client::messages::{BACKLOG_MIN, note_output_at, publish, send};
use crate::state::proxy::{Until, View};
use crate::state::{ClientFlags, ClientIndex, Server};

/// While the proxy's memory account is below this many bytes, it fits within any budget and is not checked.
const UNCHECKED_BYTES_MAX: usize = 256 * 1024;
/// The proxy is short of memory once it holds `1 / SHORTAGE_DIVISOR` of what the process could give it.
const SHORTAGE_DIVISOR: usize = 4;
/// Beyond `1 / ABORT_DIVISOR` of that, it aborts its largest requests.
const ABORT_DIVISOR: usize = 2;
/// Microseconds until the next delivery to a client that is not reading.
const PAUSED_US: u64 = 5000;

/// Called once a turn, after the links were read.
pub fn run(server: &mut Server) {
    server.proxy.step_hold(&server.clients, server.now.mono);
    while !server.proxy.is_holding()
        && let Some(index) = server.proxy.poll_ready(server.now.mono)
    {
        serve(server, index);
    }
    // As in Redis, a message is delivered after the publisher's reply. No client has been resumed yet at this point.
    for message in server.proxy.take_due_messages() {
        publish(server, Kind::Channel, &message.channel, &message.payload, CommitEpoch::NONE);
        if let Some(cluster) = &mut server.cluster {
            cluster.publish(server.now, &message.channel, &message.payload, false);
        }
    }
    server.proxy.is_short_of_memory = false;
    // Memory can only be limited after the fact: a shared link must be read even if one of its clients is not reading,
    // and the size of a reply is unknown until it arrives.
    while server.keyspace.ledger().bytes_of(Account::Proxy) > UNCHECKED_BYTES_MAX
        && let Some(view) = View::of(server.cluster.as_deref(), &server.config, server.now)
    {
        let budget = server.memory_budget();
        let proxy = &mut server.proxy;
        let used = budget.usage.bytes_of(Account::Proxy);
        let free_limit = budget.free_limit_of(Account::Proxy);
        proxy.is_short_of_memory = budget.is_reached(Account::Proxy) || used > free_limit / SHORTAGE_DIVISOR;
        // Replies that cannot be requested again may use the process's free memory.
        let is_exhausted = used > free_limit && server.memory.pressure.is_near();
        let victim = (used > free_limit / ABORT_DIVISOR).then(|| proxy.abort_largest(view, is_exhausted)).flatten();
        let Some((bytes, index, id)) = victim else { break };
        server.proxy.remove_client(index, id);
        closing::close(server, Holder { bytes, id }, Shortage::ProxyBudget);
    }
}

fn serve(server: &mut Server, index: ClientIndex) {
    let view = View::of(server.cluster.as_deref(), &server.config, server.now);
    let (Some(view), Some(client)) = (view, server.clients.get_at(index)) else { return };
    let id = client.id;
    let is_short_of_memory = server.proxy.is_short_of_memory;
    if client.flags.has(ClientFlags::CLOSING) {
        return server.proxy.remove_client(index, id);
    }
    if client.flags.has(ClientFlags::DETACHED) {
        server.proxy.discard_replies(index);
    }
    server.proxy.retry(view, &mut server.rng, index);
    let pushes = server.proxy.session(index).map(|session| session.take_messages(client.subscriptions.as_deref()));
    for push in pushes.unwrap_or_default() {
        send(server, id, CommitEpoch::NONE, |reply| {
            reply.raw(if reply.is_resp3() { b">" } else { b"*" });
            reply.raw(&push[1..]);
        });
    }
    while let (Some(client), Some(session)) = (server.clients.at(index), server.proxy.session(index)) {
        if client.flags.has(ClientFlags::OUTPUT_PAUSED) && !session.is_idle() {
            server.proxy.wake_at(index, server.now.mono.plus_us(PAUSED_US));
            break;
        }
        let out = &mut client.out;
        let rng = &mut server.rng;
        let retention = &mut server.keyspace.garbage.retention;
        // A subscriber's reply is never streamed, because a message could arrive in the middle of the incomplete reply.
        let may_begin = is_short_of_memory && client.subscriptions.is_none();
        let has_written = session.poll_reply(out, rng, retention)
            || session.may_have_long_reply() && session.poll_long_reply(out, rng, retention, may_begin);
        if !has_written {
            break;
        }
        client.last_interaction = server.now.mono;
        if client.out.len() >= BACKLOG_MIN && backpressure::pause_if_backlogged(server, index) {
            // Resume the client, so that the node can lift the output pause if a write is waiting.
            server.waiters.unblocked.push(id);
        }
    }
    let (Some(client), Some(session)) = (server.clients.at(index), server.proxy.session(index)) else { return };
    session.recount();
    let is_idle = session.is_idle();
    let has_window = session.has_window(is_short_of_memory);
    let must_unpark = session.has_due_parked_parts() && !client.flags.has(ClientFlags::OUTPUT_PAUSED);
    if session.is_broken {
        log::verbose(&format!(
            "Closing client {}: its link failed during a write or a long reply",
            client.log_identity()
        ));
        server.proxy.remove_client(index, id);
        server.close_client(id, true);
    } else if client.flags.has(ClientFlags::EOF) && session.needs_client() {
        server.proxy.remove_client(index, id);
        server.close_client(id, true);
    } else if let Some(error) = session.protocol_error.take_if(|_| is_idle) {
        write_error(server, index, &error);
        server.close_client(id, true);
    } else if session.postponed.take_if(|until| is_idle || has_window && *until == Until::Window).is_some() {
        client.flags = client.flags.without(ClientFlags::PAUSED);
        server.waiters.unblocked.push(id);
    } else if client.flags.has(ClientFlags::EOF) || client.flags.has(ClientFlags::READ_PAUSED) && session.needs_client()
    {
        // Resuming the client closes it if it has disconnected and has nothing left to execute. Otherwise its socket is
        // read, which detects a disconnection.
        server.waiters.unblocked.push(id);
    }
    if must_unpark {
        server.proxy.wake_at(index, server.now.mono);
    }
    note_output_at(server, index);
}
