//! Schedules the write of a client's new output, and enforces `client-output-buffer-limit`.

use crate::base::{Now, log};
use crate::config::{Config, OutputBufferLimit};
use crate::state::client::closing::{self, Holder, Shortage};
use crate::state::memory::Memory;
use crate::state::{Action, Client, ClientFlags, ClientIndex, Clients, Server, Stats};

/// The state for sending output. Functions that take it can only write to clients and close them.
pub(crate) struct OutputContext<'a> {
    pub(crate) clients: &'a mut Clients,
    pub(crate) pending_writes: &'a mut Vec<ClientIndex>,
    pub(crate) actions: &'a mut Vec<Action>,
    pub(crate) stats: &'a mut Stats,
    pub(crate) memory: &'a Memory,
    pub(crate) config: &'a Config,
    pub(crate) now: &'a Now,
}

impl OutputContext<'_> {
    #[inline(always)]
    pub(super) fn of(server: &mut Server) -> OutputContext<'_> {
        let Server { clients, pending_writes, actions, stats, memory, config, now, .. } = server;
        OutputContext { clients, pending_writes, actions, stats, memory, config, now }
    }
}

/// Adds a client with output to the list for the turn's write step, and checks its output limit.
#[inline(always)]
pub(crate) fn schedule(cx: &mut OutputContext<'_>, index: ClientIndex) {
    let Some(client) = cx.clients.at(index) else { return };
    if client.out.is_empty() {
        return;
    }
    client.buf_peak = client.buf_peak.max(client.out.len());
    if !client.pending_write {
        client.pending_write = true;
        cx.pending_writes.push(index);
    }
    if cx.memory.is_gated {
        cx.clients.recount_output(index);
    }
    check_limit(cx, index, 0);
}

/// Bounds a client's output while a command writes its reply.
#[inline(always)]
pub(crate) fn begin_reply(client: &mut Client, config: &Config) {
    // The output of another server is the replication stream or a slot migration, which have their own bounds.
    if client.flags.has(ClientFlags::PEER) {
        return;
    }
    let hard_bytes = limit_of(client, config).hard_bytes;
    let is_limited = hard_bytes > 0 && !client.flags.has(ClientFlags::PROXY_LINK);
    client.out.begin_bound(if is_limited { hard_bytes as usize } else { usize::MAX });
}

/// Ends the bound of `begin_reply`, and closes the client if its output has overflowed.
#[inline(always)]
pub(crate) fn end_reply(server: &mut Server, index: ClientIndex) {
    if let Some(bytes) = server.clients.at(index).and_then(|client| client.out.end_bound()) {
        close_overflowed(server, index, bytes as u64);
    }
}

#[cold]
fn close_overflowed(server: &mut Server, index: ClientIndex, bytes: u64) {
    let Some(client) = server.clients.at(index) else { return };
    // The rest of a transaction still executes, and must not append to the gap.
    client.flags = client.flags.or(ClientFlags::REPLY_OFF);
    if client.is_gone() {
        return;
    }
    let hard_bytes = limit_of(client, &server.config).hard_bytes;
    if hard_bytes > 0 && bytes >= hard_bytes {
        close_at_limit(&mut OutputContext::of(server), index, bytes);
        return;
    }
    let holder = Holder { bytes: bytes as usize, id: client.id };
    closing::close(server, holder, Shortage::OverflowedReply);
}

#[inline(always)]
fn limit_of<'a>(client: &Client, config: &'a Config) -> &'a OutputBufferLimit {
    let limits = &config.client_output_buffer_limit;
    if client.is_subscriber() { &limits.pubsub } else { &limits.normal }
}

/// Closes a client whose output, with `deferred_bytes` of messages that will follow it, exceeds its limit.
#[inline(always)]
pub(super) fn check_limit(cx: &mut OutputContext<'_>, index: ClientIndex, deferred_bytes: usize) {
    let now = cx.now.mono;
    let Some(client) = cx.clients.at(index) else { return };
    if client.flags.has(ClientFlags::PEER.or(ClientFlags::PROXY_LINK)) {
        // This limit applies neither to other servers nor to proxy links. Replicas have their own limit, which applies
        // to the part of the replication stream retained for them. A proxy link carries replies for many clients, and
        // the proxy's node applies the limit to each of those clients.
        return;
    }
    // A long reply counts with its full length even if parts of it are serialized later, because Redis would buffer all
    // of it at once.
    let bytes = (client.out.limited_bytes() + client.detached_bytes() + deferred_bytes) as u64;
    let bytes = bytes.saturating_add(client.out.unwritten_bytes_min());
    let limit = limit_of(client, cx.config);
    let is_hard = limit.hard_bytes > 0 && bytes >= limit.hard_bytes;
    let is_soft = limit.soft_bytes > 0 && bytes >= limit.soft_bytes;
    if !is_hard && !is_soft {
        client.soft_limit_since = None;
        return;
    }
    let since = *client.soft_limit_since.get_or_insert(now);
    let is_over = is_hard || now.since(since) / 1_000_000 >= limit.soft_seconds.max(0) as u64 && since != now;
    if is_over && !client.is_gone() {
        close_at_limit(cx, index, bytes);
    }
}

#[cold]
fn close_at_limit(cx: &mut OutputContext<'_>, index: ClientIndex, bytes: u64) {
    let Some(client) = cx.clients.at(index) else { return };
    let id = client.id;
    log::warning(&format!(
        "Client {} omem={bytes} scheduled to be closed ASAP for overcoming of output buffer limits.",
        client.log_identity()
    ));
    cx.stats.client_output_buffer_limit_disconnections += 1;
    cx.clients.close(cx.actions, id, false);
}
