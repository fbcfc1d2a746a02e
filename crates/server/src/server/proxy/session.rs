//! The forwarded requests of one client, in the order of their replies.
//!
//! Parts are normally sent as they arrive. After a refusal the session *stalls*: it admits no request, waits for the parts
//! in flight, and then sends one part per slot at a time until all are answered.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use super::link::{Answer, Identity, Ticket};
use super::merge::Merge;
use super::part::{Destination, Lane, Part, State};
use super::plan::{Plan, for_each_master};
use super::relay::Relay;
use super::writes::Writes;
use super::{Backend, View, frame};
use crate::base::account::{Account, Charge};
use crate::base::rng::Rng;
use crate::base::slot::Slot;
use crate::base::time::MonoTime;
use crate::cluster::node::NodeKey;
use crate::keyspace::retention::Retention;
use crate::pubsub::Subscriptions;
use crate::resp::{Output, Proto, Reply};
use crate::server::{ClientId, ClientIndex};
use crate::storage::Shared;

/// The window of a pipeline: its requests, and the bytes of these and of their expected replies.
const WINDOW_REQUESTS_MAX: usize = 128;
pub(super) const WINDOW_BYTES_MAX: usize = 1 << 20;
/// The window while the account is near its budget.
const NARROW_WINDOW_BYTES: usize = WINDOW_BYTES_MAX / 8;
/// The replies of a new pipeline may be longer than earlier ones, so it starts with at most 32 requests.
const START_ESTIMATE_MIN: usize = WINDOW_BYTES_MAX / 32;
/// A longer reply is shared with the client's output, as a value of this node would be, so that it displaces no data.
const COPIED_BYTES_MAX: usize = 64 * 1024;
/// Retries back off from a millisecond to this.
const RETRY_US_MAX: u64 = 50_000;
/// A blocking command that a master has kept for this long was served, so a later refusal restarts `proxy-timeout`.
const SERVED_US: u64 = 1_000_000;
/// The errors with which a master ends a wait that it can no longer serve.
const WAIT_ENDINGS: [&[u8]; 5] = [b"-MOVED ", b"-ASK ", b"-CLUSTERDOWN ", b"-TRYAGAIN ", b"-UNBLOCKED force"];

pub struct Session {
    /// What the client's postponed request waits for.
    pub postponed: Option<Until>,
    /// The error that follows the last reply, after which the connection closes.
    pub protocol_error: Option<String>,
    /// Has a write an unknown outcome? Then the connection must close.
    pub is_broken: bool,
    pub(super) index: ClientIndex,
    pub(super) client: ClientId,
    pub(super) identity: Rc<Identity>,
    pub(super) watch: Option<Watch>,
    pub(super) writes: Writes,
    pub(super) relay: Option<Box<Relay>>,
    /// Is it listed in `Sessions::ready`?
    pub(super) is_ready: bool,
    pub(super) wakes_at: Option<MonoTime>,
    requests: VecDeque<Request>,
    parts: VecDeque<Part>,
    /// The number of `parts[0]` in tickets.
    first_part: u64,
    /// How many parts at the front are known to be done.
    done_prefix: usize,
    in_flight: usize,
    unsent: usize,
    /// The first part's lane, if the only request must complete before the next one begins.
    alone: Option<Lane>,
    broadcast: Option<Box<Part>>,
    /// The tickets of CACHE.GET parts that are to wait for a lease.
    lease_waits: Vec<u64>,
    stall: Option<Stall>,
    /// Did the last attempt fail only because its link was full? Such an attempt is not counted.
    is_congested: bool,
    /// `Backend::generation` when the parts in flight were sent.
    generation: u64,
    /// A decaying maximum of the replies' lengths. The first request of a connection is sent alone.
    reply_estimate: Option<usize>,
    part_bytes: usize,
    charge: Charge,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// All replies are delivered.
    Idle,
    /// The window has space.
    Window,
}

/// The keys that a client watches on a master. If the link is gone, its transaction aborts.
pub(super) struct Watch {
    pub slot: Slot,
    pub link: u64,
    pub importer: Option<NodeKey>,
    pub identity: Rc<Identity>,
}

pub(super) enum Disposal {
    Reuse,
    Close,
}

struct Request {
    part_count: usize,
    merge: Merge,
    is_muted: bool,
}

/// Restarts whenever a part completes, unless that part may be repeated.
#[derive(Clone, Copy)]
struct Stall {
    since: MonoTime,
    retry_at: MonoTime,
    attempts: u32,
}

impl Stall {
    fn new(now: MonoTime) -> Stall {
        Stall { since: now, retry_at: now, attempts: 0 }
    }
}

impl Session {
    pub(super) fn new(index: ClientIndex, client: ClientId, charge: Charge) -> Session {
        let mut session = Session {
            postponed: None,
            protocol_error: None,
            is_broken: false,
            index,
            client,
            identity: Rc::default(),
            watch: None,
            writes: Writes::default(),
            relay: None,
            is_ready: false,
            wakes_at: None,
            requests: VecDeque::new(),
            parts: VecDeque::new(),
            first_part: 0,
            done_prefix: 0,
            in_flight: 0,
            unsent: 0,
            alone: None,
            broadcast: None,
            lease_waits: Vec::new(),
            stall: None,
            is_congested: false,
            generation: 0,
            reply_estimate: None,
            part_bytes: 0,
            charge,
        };
        session.recount();
        session
    }

    pub fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }

    pub fn is_watching(&self) -> bool {
        self.watch.is_some()
    }

    /// Must the requests be dropped if the client disconnects? A pop would lose its element, and a write that has waited
    /// for a failover could undo the writes that the client has made since it timed out.
    pub fn needs_client(&self) -> bool {
        self.alone == Some(Lane::Blocking) || self.stall.is_some_and(|stall| stall.attempts > 4)
    }

    pub fn has_window(&self, is_short_of_memory: bool) -> bool {
        let bytes_max = if is_short_of_memory { NARROW_WINDOW_BYTES } else { WINDOW_BYTES_MAX };
        self.alone.is_none()
            && self.stall.is_none()
            && self.requests.len() < WINDOW_REQUESTS_MAX
            && self.part_bytes + self.requests.len() * self.reply_estimate.unwrap_or(bytes_max) < bytes_max
    }

    /// Writes the oldest request's reply. False if it is incomplete.
    pub fn poll_reply(&mut self, out: &mut Output, rng: &mut Rng, retention: &mut Retention) -> bool {
        while self.parts.get(self.done_prefix).is_some_and(|part| part.state == State::Done) {
            self.done_prefix += 1;
        }
        let Some(request) = self.requests.pop_front_if(|request| request.part_count <= self.done_prefix) else {
            return false;
        };
        let count = request.part_count;
        let mut reply = (count != 1).then(|| {
            let replies: Vec<_> = self.parts.range(..count).map(|part| &part.bytes[..]).collect();
            let mut merged = Output::default();
            merged.lend(Vec::with_capacity(32 + replies.iter().map(|reply| reply.len()).sum::<usize>()));
            request.merge.write(&mut Reply::new(&mut merged, self.identity.proto), rng, &replies);
            merged.into_vec()
        });
        for _ in 0..count {
            let Some(part) = self.parts.pop_front() else { break };
            self.part_bytes -= part.memory_bytes();
            reply.get_or_insert(part.bytes);
        }
        self.part_bytes -= request.merge.memory_bytes();
        let reply = reply.unwrap_or_default();
        let decayed = self.reply_estimate.map_or(0, |estimate| estimate - estimate / 16);
        let has_ended = self.is_idle() && self.postponed.is_none();
        self.reply_estimate = Some(reply.len().max(decayed).max(if has_ended { START_ESTIMATE_MIN } else { 0 }));
        match reply.len() {
            _ if request.is_muted => {}
            ..=COPIED_BYTES_MAX => Reply::new(out, Proto::Resp2).raw(&reply),
            _ => {
                let shared = Shared::new(reply);
                out.push_blob(shared.clone());
                retention.keep_string(shared, Account::ClientOutput);
                self.recount();
            }
        }
        self.first_part += count as u64;
        self.done_prefix -= count;
        if self.is_idle() {
            debug_assert_eq!((self.in_flight, self.unsent, self.part_bytes), (0, 0, 0), "an idle session has no parts");
            (self.alone, self.broadcast, self.stall) = (None, None, None);
            self.parts.shrink_to(WINDOW_REQUESTS_MAX);
        }
        true
    }

    /// The relayed messages for the client, as RESP3 pushes.
    pub fn take_messages(&mut self, confirmed: Option<&Subscriptions>) -> Vec<Vec<u8>> {
        self.relay.as_mut().map(|relay| relay.take_messages(confirmed)).unwrap_or_default()
    }

    /// Updates the memory account.
    pub fn recount(&mut self) {
        let queues = self.requests.capacity() * size_of::<Request>() + self.parts.capacity() * size_of::<Part>();
        let broadcast = self.broadcast.as_ref().map_or(0, |model| model.memory_bytes());
        let relay = self.relay.as_ref().map_or(0, |relay| size_of::<Relay>() + relay.memory_bytes());
        // Rounding spares most requests an atomic operation.
        let bytes =
            ((2 * size_of::<Session>() + queues) * 5 / 4 + broadcast + relay + self.part_bytes).next_multiple_of(1024);
        if bytes != self.charge.bytes() {
            self.charge.set(bytes);
        }
    }

    /// The memory of the replies that wait behind the oldest request.
    pub(super) fn backlog_bytes(&self) -> usize {
        let oldest = self.requests.front().map_or(0, |request| request.part_count);
        self.parts.range(oldest..).filter(|part| part.state == State::Done).map(Part::memory_bytes).sum()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.charge.bytes()
    }

    /// Adds a request and sends its parts. Returns whether all are in flight.
    pub(super) fn submit(&mut self, backend: &mut Backend, view: View<'_>, plan: Plan, is_muted: bool) -> bool {
        let part_count = plan.parts.len();
        self.alone = plan.parts.first().map(|part| part.lane).filter(|&lane| lane != Lane::Shared);
        self.broadcast = plan.broadcast;
        self.part_bytes += plan.merge.memory_bytes();
        self.requests.push_back(Request { part_count, merge: plan.merge, is_muted });
        for part in plan.parts {
            backend.observe(view, part.slot);
            if self.in_flight == 0 {
                self.generation = backend.generation;
            }
            self.push_part(part);
            // After a change of owner, the part could overtake one that is in flight to the previous owner.
            if self.generation == backend.generation {
                self.send(backend, view, self.parts.len() - 1);
            }
        }
        if self.unsent > 0 {
            self.stall = Some(Stall::new(view.now));
        }
        self.recount();
        self.parts.back().is_some_and(|part| matches!(part.state, State::Sent(_))) && self.stall.is_none()
    }

    /// Records the answer for a part. Returns what becomes of its link, unless that stays in use.
    pub(super) fn handle_answer(&mut self, view: View<'_>, number: u64, answer: Answer<'_>) -> Option<Disposal> {
        let at = number.checked_sub(self.first_part)? as usize;
        let part = self.parts.get_mut(at)?;
        let (State::Sent(link), lane) = (part.state, part.lane) else { return None };
        let (importer, fixed) = (part.importer.take(), part.fixed());
        (part.state, self.in_flight, self.unsent) = (State::Unsent, self.in_flight - 1, self.unsent + 1);
        let ends_wait = |reply: &[u8]| lane == Lane::Blocking && WAIT_ENDINGS.iter().any(|end| reply.starts_with(end));
        match (answer, fixed) {
            (Answer::Reply(reply), _) if !ends_wait(&reply) => {
                if lane == Lane::Watch && !frame::is_error(&reply) {
                    self.watch = Some(Watch { slot: part.slot, link, importer, identity: self.identity.clone() });
                }
                if part.options.as_ref().is_some_and(|options| options.lease_wait.is_some()) && is_lease_taken(&reply) {
                    self.lease_waits.push(number);
                } else {
                    self.complete(at, reply);
                }
                if self.broadcast.is_none() {
                    self.stall = self.stall.map(|_| Stall::new(view.now));
                }
            }
            (Answer::Unknown, _) if part.writes => self.is_broken = true,
            (_, Some((_, reply))) => {
                self.complete(at, reply);
                return Some(Disposal::Close);
            }
            (answer, _) => {
                if let Answer::Refused(Some(id)) = answer {
                    part.importer = view.nodes.find(&id);
                }
                let was_waiting = lane == Lane::Blocking && !matches!(answer, Answer::Refused(_));
                self.stall.take_if(|stall| was_waiting && view.now.since(stall.retry_at) > SERVED_US);
                self.stall.get_or_insert(Stall::new(view.now));
            }
        }
        let stays = lane == Lane::Shared || lane == Lane::Watch && self.watch.is_some();
        (!stays).then_some(Disposal::Reuse)
    }

    /// Sends the parts that are due. Returns the time of the next attempt, unless an answer will cause it.
    pub(super) fn retry(&mut self, backend: &mut Backend, view: View<'_>, rng: &mut Rng) -> Option<MonoTime> {
        for number in std::mem::take(&mut self.lease_waits) {
            self.begin_lease_wait(backend, view, (number - self.first_part) as usize);
        }
        let stall = self.stall.as_mut().filter(|_| self.in_flight == 0 && self.unsent > 0 && !self.is_broken)?;
        if view.now < stall.retry_at {
            return Some(stall.retry_at);
        }
        // Without jitter, a read could be fenced by the same refused write at every attempt.
        let backoff_us = RETRY_US_MAX.min(1000 << stall.attempts.min(16));
        stall.retry_at = view.now.plus_us(backoff_us - rng.below(backoff_us / 2));
        stall.attempts = stall.attempts.saturating_add(u32::from(!self.is_congested));
        let (retry_at, has_timed_out) = (stall.retry_at, view.now.since(stall.since) >= view.timeout_us());
        self.replan_broadcast(view);
        let mut slots = BTreeSet::new();
        for at in self.done_prefix..self.parts.len() {
            let Part { slot, state: State::Unsent, .. } = self.parts[at] else { continue };
            if has_timed_out {
                backend.stats.timeouts += 1;
                let error = format!("-CLUSTERDOWN No master served slot {slot} within proxy-timeout\r\n");
                self.complete(at, error);
            } else if slots.insert(slot) {
                backend.stats.retries += 1;
                self.send(backend, view, at);
            }
        }
        (self.in_flight == 0 && self.unsent > 0).then_some(retry_at)
    }

    pub(super) fn is_write(&self, number: u64) -> bool {
        self.parts.get(number.wrapping_sub(self.first_part) as usize).is_some_and(|part| part.writes)
    }

    /// The links that only this session uses.
    pub(super) fn own_links(&self) -> impl Iterator<Item = u64> {
        let busy = self.parts.iter().filter_map(|part| match part.state {
            State::Sent(link) if part.lane != Lane::Shared => Some(link),
            _ => None,
        });
        busy.chain(self.watch.as_ref().map(|watch| watch.link)).chain(self.relay.iter().flat_map(|relay| relay.links()))
    }

    fn send(&mut self, backend: &mut Backend, view: View<'_>, at: usize) {
        let part = &mut self.parts[at];
        let mut acquire = |node| backend.pool.acquire(view, node, &self.identity, part.lane);
        let number = match part.fixed() {
            Some((Destination::Link(number), _)) => Some(number),
            Some((Destination::Node(node), _)) => acquire(node),
            None => part.importer.or_else(|| view.nodes.owner(part.slot)).and_then(acquire),
        };
        // Parts in flight for a fenced slot will be refused, and this one would overtake them.
        let may_overtake = self.in_flight > 0 && self.stall.is_none();
        let link = number.and_then(|number| backend.pool.writable(number));
        self.is_congested = link.as_ref().is_some_and(|link| link.is_full());
        let link = link.filter(|link| {
            part.lane != Lane::Shared || !(self.is_congested || may_overtake && link.fenced.contains(&part.slot))
        });
        let Some((number, link)) = number.zip(link) else {
            part.importer = None;
            return part.fixed().into_iter().for_each(|(_, reply)| self.complete(at, reply));
        };
        let ticket = Ticket { index: self.index, client: self.client, part: self.first_part + at as u64 };
        link.push_part(view.now, &backend.scripts, ticket, part);
        (part.state, self.in_flight, self.unsent) = (State::Sent(number), self.in_flight + 1, self.unsent - 1);
    }

    fn push_part(&mut self, part: Part) {
        self.part_bytes += part.memory_bytes();
        self.unsent += usize::from(part.state == State::Unsent);
        self.parts.push_back(part);
    }

    fn complete(&mut self, at: usize, reply: impl Into<Vec<u8>>) {
        let part = &mut self.parts[at];
        debug_assert_eq!(part.state, State::Unsent, "a part completes once");
        self.part_bytes -= part.memory_bytes();
        (part.state, part.bytes) = (State::Done, reply.into());
        self.part_bytes += part.memory_bytes();
        self.unsent -= 1;
        self.recount();
    }

    /// Later requests proceed during this wait: on a shared connection, one of them may be the fill that ends it.
    fn begin_lease_wait(&mut self, backend: &mut Backend, view: View<'_>, at: usize) {
        let part = &mut self.parts[at];
        self.part_bytes -= part.memory_bytes();
        (part.lane, part.bytes) = (Lane::Blocking, part.options().lease_wait.take().unwrap_or_default());
        self.part_bytes += part.memory_bytes();
        self.send(backend, view, at);
        if self.parts[at].state == State::Unsent {
            self.stall.get_or_insert(Stall::new(view.now));
        }
    }

    /// Keeps the replies of the shards whose slots are unchanged, so that the parts cover each slot once.
    fn replan_broadcast(&mut self, view: View<'_>) {
        let Some(model) = &self.broadcast else { return };
        let (planned, mut previous) = (for_each_master(view, model), std::mem::take(&mut self.parts));
        self.requests[0].part_count = planned.len();
        (self.done_prefix, self.unsent, self.part_bytes) = (0, 0, 0);
        for part in planned {
            let same = previous.iter().position(|old| old.state == State::Done && old.covers(&part));
            self.push_part(same.and_then(|at| previous.remove(at)).unwrap_or(part));
        }
    }
}

/// Is this reply of CACHE.GET a miss without a token?
fn is_lease_taken(reply: &[u8]) -> bool {
    let mut elements = frame::elements(reply);
    elements.next().is_some_and(|status| frame::text(status) == b"miss") && elements.all(frame::is_null)
}
