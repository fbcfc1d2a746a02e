//! The proxy port: forwards the requests of standalone clients to the masters of a cluster, and merges their replies.
//! Each request is split into *parts*, which the client's *session* sends over *links* to the masters.
//! docs/internals/proxy.md describes the protocol and explains why requests stay in order.
//!
//! This is a sans-I/O state machine. Admission and the master's side of a link are in `dispatch::proxy`, and waking
//! clients is in `service::proxy`. Called by those two modules and by `node`.

mod blocking;
mod census;
mod chain;
pub mod cursor;
pub(crate) mod freeze;
pub mod handlers;
mod link;
mod merge;
mod outages;
mod outbox;
mod part;
mod plan;
mod pool;
mod relay;
pub mod route;
mod scripts;
mod session;
mod writes;

pub use super::peer::frame::REFUSAL_MARKER;
pub use freeze::handle_freeze;
pub use merge::Aggregate;
pub use part::Condition;
pub use plan::slot_of;
pub use relay::is_relayed;
pub use route::Route;
pub use session::{Session, Until};

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::client::QueuedCommand;
use super::context::BigArg;
use super::peer::frame;
use super::{Action, Client, ClientFlags, ClientId, ClientIndex, CommandId, CommandTable};
use crate::base::{Account, Ledger, MonoTime, Now, Rng, SLOTS, Slot, Table, shrink_slots};
use crate::cluster::{Cluster, MYSELF, Node, NodeKey, Nodes};
use crate::config::Config;
use crate::pubsub::{Kind, Pubsub};
use crate::resp::CommandError;
use crate::spec::Flags;
use crate::state::client::address::host_of;
use census::Census;
use link::{Answer, Application, Event, Failure, Identity, Link, Ticket};
use outbox::{Message, Outbox};
use part::{Lane, Part};
use plan::Planner;
use pool::Pool;
use relay::Relay;
use scripts::Scripts;
use session::{Disposal, Origin};

/// The version of the `_PROXY` link protocol.
pub const PROTOCOL_VERSION: &[u8] = b"1";
/// Each batch costs both nodes several system calls, so a busy node accumulates requests for up to this many
/// microseconds.
const GATHER_US_MAX: u64 = 250;

pub struct Proxy {
    /// The state of incoming proxy links that have a fenced slot or an active condition. `ClientFlags::PROXY_GUARDED`
    /// caches whether a client has an entry here.
    pub guards: BTreeMap<ClientId, Guard>,
    /// Is the proxy's memory account near its budget? If so, all pipeline windows are reduced.
    pub(crate) is_short_of_memory: bool,
    was_reset: bool,
    hold: Option<freeze::Hold>,
    census: Census,
    /// The masters that had no slots in the last run of cron.
    empty_masters: Vec<NodeKey>,
    forwarded_before_turn: u64,
    gathering_since: Option<MonoTime>,
    sessions: Sessions,
    timers: BTreeSet<(MonoTime, ClientIndex)>,
    /// The clients that have a `Relay`. `masters` holds each master and its slot count as of the last time that these
    /// relays were repaired.
    subscribers: BTreeSet<ClientIndex>,
    masters: Vec<(NodeKey, usize)>,
    backend: Backend,
}

/// The state that a master keeps for an incoming proxy link.
#[derive(Debug, Default)]
pub struct Guard {
    /// The fenced slots. A request for each of them was refused, so later requests are refused too, to keep them from
    /// overtaking its retry.
    pub fenced: BTreeSet<Slot>,
    /// The slot and the condition that `_PROXY BEGIN` has set for the requests that follow it.
    pub scope: Option<(Slot, Condition)>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ProxyStats {
    pub forwarded: u64,
    pub(crate) retries: u64,
    pub(crate) timeouts: u64,
    /// Clients that were disconnected because the outcome of a write is unknown.
    pub(crate) unknown_outcomes: u64,
}

/// The state of the server that the proxy reads.
#[derive(Clone, Copy)]
pub struct View<'a> {
    nodes: &'a Nodes,
    config: &'a Config,
    pubsub: Option<&'a Pubsub>,
    now: MonoTime,
}

/// A request that has passed authentication and ACL.
pub(crate) struct Call<'a> {
    pub(crate) index: ClientIndex,
    pub(crate) client: &'a Client,
    /// The slot that the client's database is pinned to, if any.
    pub(crate) pinned: Option<Slot>,
    pub(crate) commands: &'a CommandTable,
    pub(crate) id: CommandId,
    pub(crate) argv: &'a [&'a [u8]],
}

pub(crate) enum Submission {
    Accepted,
    Postponed,
    /// The request was rejected. The client has no outstanding reply, so the caller can write this error immediately.
    Rejected(CommandError),
}

#[derive(Default)]
struct Sessions {
    by_index: Vec<Option<Box<Session>>>,
    /// The sessions that may have replies to deliver or parts to send.
    ready: Vec<ClientIndex>,
}

/// The state that all sessions share.
struct Backend {
    pool: Pool,
    ledger: Ledger,
    /// Sums the long requests that are not answered yet, by the owner of their slot when they were submitted. `ledger`
    /// includes them too, with the sessions.
    long_requests: BTreeMap<NodeKey, Ledger>,
    scripts: Scripts,
    /// The owner of each slot when the slot was last used; empty until the first client connects. `generation` counts
    /// the changes of owner.
    owners: Vec<Option<NodeKey>>,
    generation: u64,
    failures: writes::Failures,
    outbox: Outbox,
    stats: ProxyStats,
}

impl<'a> View<'a> {
    /// None outside a cluster.
    #[inline]
    pub fn of(cluster: Option<&'a Cluster>, config: &'a Config, now: Now) -> Option<View<'a>> {
        Some(View { nodes: cluster?.nodes(), config, pubsub: None, now: now.mono })
    }

    pub(crate) fn with_pubsub(self, pubsub: &'a Pubsub) -> View<'a> {
        View { pubsub: Some(pubsub), ..self }
    }

    fn receivers(self, channel: &[u8]) -> usize {
        self.pubsub.map_or(0, |pubsub| pubsub.receiver_count(channel))
    }

    fn masters(self) -> impl Iterator<Item = (NodeKey, &'a Node)> {
        self.nodes.iter().filter(|(_, node)| node.slot_count > 0)
    }

    fn has_proxy_port(self) -> bool {
        self.config.proxy_port != 0 || self.config.tls_proxy_port != 0
    }

    fn timeout_us(self) -> u64 {
        (self.config.proxy_timeout as u64).saturating_mul(1000)
    }
}

impl Proxy {
    pub fn new(ledger: &Ledger) -> Proxy {
        let mut pool = Pool::default();
        pool.ledger = ledger.clone();
        let scripts = Scripts::new(ledger);
        let stats = ProxyStats::default();
        Proxy {
            guards: BTreeMap::new(),
            is_short_of_memory: false,
            was_reset: false,
            hold: None,
            census: Census::default(),
            empty_masters: Vec::new(),
            forwarded_before_turn: 0,
            gathering_since: None,
            sessions: Sessions::default(),
            timers: BTreeSet::new(),
            subscribers: BTreeSet::new(),
            masters: Vec::new(),
            backend: Backend {
                pool,
                ledger: ledger.clone(),
                long_requests: BTreeMap::new(),
                scripts,
                owners: Vec::new(),
                generation: 0,
                failures: Default::default(),
                outbox: Outbox::default(),
                stats,
            },
        }
    }

    /// Whether a client has ever connected to the proxy port, this node has opened a link for its own requests, or a
    /// hold is running.
    #[inline]
    pub fn is_active(&self) -> bool {
        !self.backend.owners.is_empty() || self.backend.pool.is_used() || self.is_holding()
    }

    pub fn add_client(&mut self, index: ClientIndex, id: ClientId, local_ip: String) {
        let by_index = &mut self.sessions.by_index;
        let backend = &mut self.backend;
        by_index.resize_with(by_index.len().max(index.as_usize() + 1), || None);
        let charge = backend.pool.ledger.charge(Account::Proxy, 0);
        by_index[index.as_usize()] = Some(Box::new(Session::new(index, id, charge)));
        backend.owners.resize(SLOTS, None);
        backend.pool.local_ip = local_ip;
    }

    /// Drops the client's unsent requests, and cancels its blocking requests.
    pub fn remove_client(&mut self, index: ClientIndex, id: ClientId) {
        self.guards.remove(&id);
        if let Some(session) = self
            .sessions
            .by_index
            .get_mut(index.as_usize())
            .and_then(|session| session.take_if(|session| session.client == id))
        {
            for link in session.own_links() {
                drop(self.backend.pool.close(link));
            }
            self.backend.outbox.handle_departure(id, session.shared_parts_in_flight());
            self.backend.stats.unknown_outcomes += u64::from(session.is_broken);
            if session.has_long_parts() {
                // Once the session is dropped, the links are the only owners of the chunks that they have yet to send,
                // so recount their memory.
                drop(session);
                for link in self.backend.pool.iter_mut().filter(|link| link.has_backlog()) {
                    link.recount();
                }
            }
        }
    }

    /// Drops the replies of a client that has lost its socket. Its requests still execute.
    #[cold]
    pub(crate) fn discard_replies(&mut self, index: ClientIndex) {
        if let Some(link) = self.sessions.at(index).and_then(Session::discard_replies) {
            self.backend.pool.close(link);
        }
    }

    #[inline]
    pub fn session(&mut self, index: ClientIndex) -> Option<&mut Session> {
        self.sessions.at(index)
    }

    /// The client's session, if replies are outstanding.
    pub fn busy_session(&self, index: ClientIndex) -> Option<&Session> {
        self.sessions.by_index.get(index.as_usize())?.as_deref().filter(|session| !session.is_idle())
    }

    /// Whether a reply that this node generates must wait for the client's outstanding forwarded replies. If so, the
    /// caller must postpone the request until the session is idle.
    pub(crate) fn postpones(&mut self, index: ClientIndex) -> bool {
        let session = self.session(index).filter(|session| !session.is_idle());
        session.map(|session| session.postponed = Some(Until::Idle)).is_some()
    }

    /// Forwards a request to the masters. For EXEC, `queue` holds the queued commands. EXEC is never postponed, because
    /// MULTI has already waited for the session to become idle.
    pub(crate) fn forward(
        &mut self,
        view: View<'_>,
        call: &Call<'_>,
        bigs: &[BigArg],
        queue: Vec<QueuedCommand>,
    ) -> Submission {
        let (Some(session), backend) = (self.sessions.at(call.index), &mut self.backend) else {
            return Submission::Postponed;
        };
        let entry = call.commands.entry(call.id);
        if session.is_idle() {
            update_identity(&mut session.identity, call);
            update_application(&mut session.application, call.client);
        } else if !(session.has_window(self.is_short_of_memory)
            || entry.info().flags.has(Flags::WRITE) && session.has_window_for_write(self.is_short_of_memory))
        {
            session.postponed = Some(Until::Window);
            return Submission::Postponed;
        }
        let mut planner = Planner { view, session, backend, bigs };
        let plan = match entry.route {
            Route::Exec => planner.transaction(call.commands, queue, call.argv),
            _ => planner.command(entry, call.argv),
        };
        // A published message must not overtake earlier writes of the same connection.
        let may_overtake = |slot| entry.info().flags.has(Flags::PUBSUB) && session.has_writes_outside(slot);
        let is_pipelined = plan.as_ref().is_ok_and(|plan| {
            !plan.is_paced() && plan.parts.iter().any(|part| part.lane == Lane::Shared && !may_overtake(part.slot))
        });
        if !is_pipelined && !session.is_idle() {
            session.postponed = Some(Until::Idle);
            return Submission::Postponed;
        }
        session.writes.is_reported |= entry.route == Route::Wait;
        let plan = match plan {
            Ok(plan) => plan,
            Err(error) => return Submission::Rejected(error),
        };
        if entry.route == Route::Exec {
            session.watch = None;
        }
        if matches!(entry.route, Route::AllMasters(_)) {
            backend.offer_definitions(view, &session.identity, call);
        }
        backend.stats.forwarded += 1;
        let is_muted = call.client.flags.has(ClientFlags::REPLY_OFF.or(ClientFlags::REPLY_SKIP));
        if !session.submit(backend, view, plan, is_muted) {
            self.sessions.wake(call.index);
        }
        Submission::Accepted
    }

    /// Records that the client has executed a write on this node, for a later WAIT.
    pub(crate) fn note_local_write(&mut self, view: View<'_>, index: ClientIndex) {
        if let Some(session) = self.sessions.at(index) {
            session.writes.add(view.nodes, &self.backend.failures, &session.identity.user, view.now, MYSELF);
        }
    }

    pub(crate) fn unwatch(&mut self, now: MonoTime, index: ClientIndex) {
        if let Some(watch) = self.sessions.at(index).and_then(|session| session.watch.take())
            && let Some(link) = self.backend.pool.writable(watch.link)
        {
            link.push_command(&[b"UNWATCH"]);
            link.active_at = now;
            self.backend.pool.release(watch.link);
        }
    }

    /// Forwards the subscriptions in an idle client's request that must be relayed to the masters. The request is
    /// accepted once the masters have confirmed them.
    pub(crate) fn subscribe(
        &mut self,
        view: View<'_>,
        index: ClientIndex,
        client: &mut Client,
        kind: Kind,
        names: &[&[u8]],
    ) -> Submission {
        let relayed = || names.iter().filter(|name| is_relayed(kind, name));
        let Some(session) = self.sessions.at(index) else { return Submission::Accepted };
        if relayed().next().is_none() {
            return Submission::Accepted;
        }
        let relay = session.relay.get_or_insert_with(|| Box::new(Relay::new(index)));
        relay.set_user(&mut self.backend.pool, view, &client.user);
        self.subscribers.insert(index);
        let rejection = relay.rejection.take();
        let rejection = if relay.pending_since.is_some() { rejection } else { None };
        let since = relay.pending_since.take().unwrap_or(view.now);
        if relayed().filter(|name| !relay.subscribe(&mut self.backend.pool, view, (kind, name.to_vec()))).count() == 0 {
            return Submission::Accepted;
        }
        if rejection.is_none() && view.now.since(since) < view.timeout_us() {
            relay.pending_since = Some(since);
            session.postponed = Some(Until::Idle);
            session.recount();
            return Submission::Postponed;
        }
        for name in
            relayed().filter(|&&name| client.subscriptions.as_mut().is_none_or(|all| !all.of(kind).contains_key(name)))
        {
            self.unsubscribe(index, kind, name);
        }
        let timeout = || "CLUSTERDOWN A master did not accept the subscription within proxy-timeout".to_owned();
        Submission::Rejected(CommandError::coded(rejection.unwrap_or_else(timeout)))
    }

    pub fn unsubscribe(&mut self, index: ClientIndex, kind: Kind, name: &[u8]) {
        let Some(relay) = self.sessions.relay(index) else { return };
        relay.unsubscribe(&mut self.backend.pool, &(kind, name.to_vec()));
        if relay.is_empty() {
            self.end_relay(index);
        }
    }

    /// Ends all relayed subscriptions of a client.
    pub(crate) fn end_relay(&mut self, index: ClientIndex) {
        if let Some(relay) = self.sessions.at(index).and_then(|session| session.relay.take()) {
            for link in relay.links() {
                drop(self.backend.pool.close(link));
            }
        }
    }

    pub fn handle_opened(&mut self, number: u64) {
        self.backend.pool.handle_opened(number);
    }

    pub fn handle_sent(&mut self, number: u64, bytes: usize) {
        self.backend.pool.handle_sent(number, bytes);
    }

    pub fn handle_received(&mut self, view: View<'_>, number: u64, bytes: &[u8]) {
        let Backend { pool, failures, outbox, ledger, .. } = &mut self.backend;
        let Some(link) = pool.writable(number) else { return };
        let node = link.node;
        let mut freed = None;
        let origin = Origin { node, since: view.now, is_short_of_memory: self.is_short_of_memory };
        let result = link.handle_received(view.now, bytes, |event| {
            let (ticket, answer) = match event {
                Event::Answer(ticket, answer) => (ticket, answer),
                Event::Message(ticket, position, channel, payload) => {
                    return outbox.handle_returned(ticket, Message::new(ledger, position, channel, payload));
                }
                Event::Chunk(ticket, chunk) => {
                    if let Some(session) = self.sessions.wake_holder(ticket) {
                        session.handle_chunk(ticket.part, chunk);
                    }
                    return;
                }
                Event::Census(reply) => return self.census.handle_reply(view, node, reply),
                Event::Push(index, push) => {
                    if let Some(relay) = self.sessions.relay(index) {
                        relay.handle_push(node, push);
                    }
                    return;
                }
            };
            if outbox.holds_any()
                && matches!(&answer, Answer::Reply(reply) if !frame::is_error(reply) && !frame::is_null(reply))
            {
                outbox.commit(ticket);
            }
            let Some(session) = self.sessions.wake_holder(ticket) else { return outbox.handle_orphan(ticket) };
            if matches!(answer, Answer::Reply(_)) && session.is_write(ticket.part) {
                session.writes.add(view.nodes, failures, &session.identity.user, view.now, node);
            }
            freed = session.handle_answer(view, origin, ticket.part, answer);
            if outbox.holds_any() {
                session.release_messages(outbox);
            }
        });
        if let Some(index) = link.subscriber {
            self.sessions.wake(index);
        }
        match (result, freed) {
            (Err(failure), _) => self.fail_link(view, number, failure),
            (_, Some(Disposal::Reuse)) => pool.release(number),
            (_, Some(Disposal::Close)) => drop(pool.close(number)),
            (_, None) => {}
        }
    }

    pub fn cron(&mut self, view: View<'_>) {
        if view.has_proxy_port() {
            self.census.poll(&mut self.backend.pool, view);
        }
        if !self.is_active() {
            return;
        }
        for link in self.backend.pool.iter_mut().filter(|link| self.sessions.pauses(link)) {
            link.active_at = view.now;
            link.silent_us = 0;
        }
        for number in self.backend.pool.check(view) {
            self.fail_link(view, number, Failure::Lost);
        }
        let silent = self.backend.pool.iter().filter(|(_, link)| link.is_silent());
        for ticket in silent.flat_map(|(_, link)| link.tickets()) {
            if let Some(session) = self.sessions.at(ticket.index).filter(|session| session.client == ticket.client)
                && !std::mem::replace(&mut session.awaits_silent_link, true)
            {
                self.sessions.wake(ticket.index);
            }
        }
        self.backend.failures.observe(view.nodes, view.now);
        let masters = view.masters().map(|(key, node)| (key, node.slot_count)).collect();
        let has_changed = std::mem::replace(&mut self.masters, masters) != self.masters;
        self.subscribers.retain(|&index| {
            let Some(relay) = self.sessions.relay(index) else { return false };
            if has_changed || relay.is_incomplete {
                relay.repair(&mut self.backend.pool, view);
            }
            if relay.pending_since.is_some() {
                self.sessions.wake(index);
            }
            true
        });
    }

    /// Releases the unused capacity of the tables, and returns their memory.
    pub(super) fn shrink_tables(&mut self) -> usize {
        shrink_slots(&mut self.sessions.by_index)
            + self.sessions.ready.shrink_if_sparse()
            + self.backend.owners.shrink_if_sparse()
            + self.backend.pool.shrink_queues()
    }

    /// When `poll_ready` or `flush` next has work.
    pub fn poll_timeout(&self) -> Option<MonoTime> {
        if let Some(hold) = self.hold {
            return Some(hold.next_step_at);
        }
        let is_due =
            !self.sessions.ready.is_empty() || self.backend.pool.must_flush() || !self.backend.outbox.due.is_empty();
        if is_due { Some(MonoTime(0)) } else { self.timers.first().map(|&(at, _)| at) }
    }

    /// The next client whose session may have replies to deliver or parts to send.
    pub(crate) fn poll_ready(&mut self, now: MonoTime) -> Option<ClientIndex> {
        while let Some(&(_, index)) = self.timers.first().filter(|&&(at, _)| at <= now) {
            self.timers.pop_first();
            self.sessions.wake(index);
        }
        let index = self.sessions.ready.pop()?;
        if let Some(session) = self.sessions.at(index) {
            session.is_ready = false;
        }
        Some(index)
    }

    /// Sends the client's parts that are due for a retry.
    pub(crate) fn retry(&mut self, view: View<'_>, rng: &mut Rng, index: ClientIndex) {
        let Some(session) = self.sessions.at(index) else { return };
        let retry_at = session.retry(&mut self.backend, view, rng).or_else(|| session.poll_pipeline_end(view.now));
        if self.backend.outbox.holds_any() {
            session.release_messages(&mut self.backend.outbox);
        }
        if let Some(at) = retry_at {
            self.wake_at(index, at);
        }
    }

    /// The messages that this node must publish before it resumes any client.
    pub(crate) fn take_due_messages(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.backend.outbox.due)
    }

    /// Sends a command to a node as `masteruser`, and ignores its outcome.
    pub(crate) fn offer(&mut self, view: View<'_>, node: NodeKey, argv: &[&[u8]]) {
        self.backend.pool.offer(view, node, &Rc::new(Identity::of_node(view.config)), argv);
    }

    /// Replaces the session's timer.
    pub(crate) fn wake_at(&mut self, index: ClientIndex, at: MonoTime) {
        if let Some(previous) = self.sessions.at(index).and_then(|session| session.wakes_at.replace(at)) {
            self.timers.remove(&(previous, index));
        }
        self.timers.insert((at, index));
    }

    /// Sends one batch per link. Sending is deferred if this turn added requests and the batches are younger than
    /// `GATHER_US_MAX`. In that case the next turn starts without sleeping, so batches accumulate only while requests
    /// keep arriving.
    pub fn flush(&mut self, now: MonoTime, actions: &mut Vec<Action>) {
        let forwarded = self.backend.stats.forwarded;
        let has_grown = std::mem::replace(&mut self.forwarded_before_turn, forwarded) != forwarded;
        if !has_grown || now.since(*self.gathering_since.get_or_insert(now)) >= GATHER_US_MAX {
            self.gathering_since = None;
            self.backend.pool.flush(actions);
        }
    }

    /// Chooses the client to disconnect when the proxy's memory exceeds half of the free memory. Unless `is_exhausted`
    /// is set, only replies that must be copied are considered. If the largest reply is buffered in a link, that link
    /// is closed too.
    pub(crate) fn abort_largest(
        &mut self,
        view: View<'_>,
        is_exhausted: bool,
    ) -> Option<(usize, ClientIndex, ClientId)> {
        let sessions = self.sessions.by_index.iter().flatten().filter(|session| is_exhausted || session.copies_reply());
        let sessions = sessions.map(|session| (session.abortable_bytes(), session.index, session.client, None));
        let links = self.backend.pool.iter().filter_map(|(number, link)| {
            link.incomplete_reply().map(|(bytes, ticket)| (bytes, ticket.index, ticket.client, Some(number)))
        });
        let (bytes, index, id, link) =
            sessions.chain(links).max().filter(|&(bytes, ..)| bytes > 2 * session::WINDOW_BYTES_MAX)?;
        if let Some(number) = link {
            self.fail_link(view, number, Failure::Lost);
        }
        Some((bytes, index, id))
    }

    /// Keeps the source of a script that executes on this node, for an EVALSHA on another shard.
    pub(crate) fn note_local_script(&mut self, source: &[u8]) {
        self.backend.scripts.insert(source);
    }

    pub fn forget_scripts(&mut self) {
        self.backend.scripts.clear();
    }

    pub fn client_count(&self) -> usize {
        self.sessions.by_index.iter().flatten().count()
    }

    pub fn link_count(&self) -> usize {
        self.backend.pool.len()
    }

    /// The bytes of the long requests that were forwarded to a master, and are not answered yet.
    pub(crate) fn long_request_bytes(&self, master: NodeKey) -> usize {
        self.backend.long_requests.get(&master).map_or(0, |sum| sum.bytes_of(Account::Proxy))
    }

    pub fn stats(&self) -> ProxyStats {
        self.backend.stats
    }

    fn fail_link(&mut self, view: View<'_>, number: u64, failure: Failure) {
        let Some(link) = self.backend.pool.close(number) else { return };
        let has_no_subscribers = match &failure {
            Failure::Lost | Failure::Closed => view.nodes.get(link.node).is_none_or(Node::is_suspect),
            Failure::Absent => true,
            Failure::Rejected(why) => why == link::LACKS_PROXY,
        };
        let is_closed = matches!(failure, Failure::Closed);
        let error = match (failure, view.nodes.get(link.node)) {
            (Failure::Rejected(why), Some(Node { address, .. })) => {
                let port = if address.port == 0 { address.tls_port } else { address.port };
                Some(format!("ERR The proxy port cannot use node {}:{port}: {why}", address.ip))
            }
            _ => None,
        };
        if let Some(relay) = link.subscriber.and_then(|index| self.sessions.relay(index)) {
            relay.is_incomplete = true;
            relay.rejection = error.clone();
        } else if link.is_ready && is_closed {
            self.backend.failures.note_closed(view.nodes, link.node, &link.identity.user, view.now);
        } else if link.is_ready {
            self.backend.failures.note(view.nodes, link.node, view.now);
        }
        let error = error.map(|error| format!("-{error}\r\n"));
        // Time without data counts toward the outage only on a shared link or during the handshake, because a healthy
        // dedicated link may be silent for a long time.
        let since = if link.lane == Lane::Shared || !link.is_ready { link.active_at } else { view.now };
        let origin = Origin { node: link.node, since, is_short_of_memory: self.is_short_of_memory };
        let was_ready = link.is_ready;
        for (ticket, answer) in link.into_unanswered() {
            let Some(session) = self.sessions.wake_holder(ticket) else {
                self.backend.outbox.handle_orphan(ticket);
                continue;
            };
            // Retry the subscriber count instead of treating the node as empty: only a new connection shows whether it
            // is still running.
            let answer = if was_ready && session.counts_subscribers() { Answer::Unknown } else { answer };
            let is_empty = has_no_subscribers && session.counts_subscribers();
            let reply = if is_empty { Some(plan::NO_SUBSCRIBERS) } else { error.as_deref() };
            let answer = reply.map_or(answer, |reply| Answer::Reply(reply.as_bytes().into()));
            session.handle_answer(view, origin, ticket.part, answer);
        }
    }
}

impl Sessions {
    #[inline]
    fn at(&mut self, index: ClientIndex) -> Option<&mut Session> {
        self.by_index.get_mut(index.as_usize())?.as_deref_mut()
    }

    /// Whether reading from a link must pause until its only client has consumed more of a long reply.
    #[inline]
    fn pauses(&self, link: &Link) -> bool {
        link.sole_receiver().is_some_and(|ticket| {
            let session = self.by_index.get(ticket.index.as_usize()).and_then(Option::as_deref);
            session.is_some_and(|session| session.client == ticket.client && session.is_backed_up(ticket.part))
        })
    }

    fn relay(&mut self, index: ClientIndex) -> Option<&mut Relay> {
        self.at(index)?.relay.as_deref_mut()
    }

    fn wake(&mut self, index: ClientIndex) -> Option<&mut Session> {
        let session = self.by_index.get_mut(index.as_usize())?.as_deref_mut()?;
        if !std::mem::replace(&mut session.is_ready, true) {
            self.ready.push(index);
        }
        Some(session)
    }

    /// Wakes the session of a ticket, unless its client has disconnected.
    fn wake_holder(&mut self, ticket: Ticket) -> Option<&mut Session> {
        self.wake(ticket.index).filter(|session| session.client == ticket.client)
    }
}

impl Backend {
    /// Adds a part's long request to `long_requests`, unless the part may block for any time.
    #[inline]
    fn count_long_request(&mut self, view: View<'_>, part: &mut Part) {
        if let Some(long) = &mut part.long
            && part.lane != Lane::Blocking
            && let Some(owner) = view.nodes.owner(part.slot)
        {
            self.long_requests.retain(|_, sum| sum.bytes_of(Account::Proxy) > 0);
            let charge = self.long_requests.entry(owner).or_default().charge(Account::Proxy, long.request.len());
            long.request_charge = Some(Rc::new(charge));
        }
    }

    /// Also sends script and function definitions to the masters whose replies the request does not wait for.
    fn offer_definitions(&mut self, view: View<'_>, identity: &Rc<Identity>, call: &Call<'_>) {
        let is_omitted = |node: &Node| match call.commands.entry(call.id).full_name.as_str() {
            "script|load" => node.slot_count > 0 && call.pinned.is_some_and(|slot| !node.slots.has(slot)),
            "function|load" | "function|delete" | "function|flush" | "function|restore" => node.slot_count == 0,
            _ => false,
        };
        for (key, _) in view.nodes.iter().filter(|(_, node)| node.is_master() && is_omitted(node)) {
            self.pool.offer(view, key, identity, call.argv);
        }
    }

    fn observe(&mut self, view: View<'_>, slot: Slot) {
        let owner = view.nodes.owner(slot);
        let previous = std::mem::replace(&mut self.owners[slot.index()], owner);
        self.generation += u64::from(previous.is_some() && previous != owner);
    }
}

/// The slot whose master publishes this client's messages, so that all messages of a pinned database have a single
/// order. None if this node publishes them, as it does for a subscriber, which must receive its own message after the
/// reply.
#[inline]
pub(crate) fn publishing_slot(pinned: Option<Slot>, client: &Client) -> Option<Slot> {
    let pinned = pinned?;
    client.subscriptions.is_none().then_some(pinned)
}

fn update_application(application: &mut Rc<Application>, client: &Client) {
    /// Limits the bytes that precede a request on a link.
    const NAME_BYTES_MAX: usize = 128;
    let name = &client.name[..client.name.len().min(NAME_BYTES_MAX)];
    if application.host.is_empty() || application.name != name {
        let host = host_of(&client.addr).unwrap_or(&client.addr);
        *application = Rc::new(Application { host: host.to_owned(), name: name.to_vec() });
    }
}

/// Updates the session's identity from its client. Commands that change the identity wait until the session is idle, so
/// it is constant while parts are in flight.
fn update_identity(identity: &mut Rc<Identity>, call: &Call<'_>) {
    let Client { db, proto, flags, ref user, .. } = *call.client;
    let no_touch = flags.has(ClientFlags::NO_TOUCH);
    let is_async = flags.has(ClientFlags::ASYNC_REPLICATION);
    let current = (identity.db, identity.proto, identity.no_touch, identity.is_async, &identity.user);
    let returns_messages = publishing_slot(call.pinned, call.client).is_none();
    if current != (db, proto, no_touch, is_async, user) || identity.returns_messages != returns_messages {
        *identity = Rc::new(Identity {
            db,
            pinned: call.pinned,
            proto,
            no_touch,
            is_async,
            user: user.clone(),
            returns_messages,
            is_internal: false,
        });
    }
}
