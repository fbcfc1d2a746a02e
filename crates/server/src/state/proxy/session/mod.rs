//! A session: the forwarded requests of one client, in reply order.
//!
//! A request is split into *parts*, each for one master, which are normally sent as soon as the request arrives. After
//! a master refuses a part, the session *stalls*: it waits for the parts in flight, and then sends one part per slot at
//! a time until all are answered. New requests wait during a short stall, and are accepted again during a long one.

mod long_reply;

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;

use super::chain::Chain;
use super::freeze::ABANDONED;
use super::link::{Answer, Application, Identity, Ticket};
use super::merge::Merge;
use super::outages::Outages;
use super::outbox::Outbox;
use super::part::{Destination, Lane, Options, Part, State};
use super::plan::{Plan, UNCOUNTED, for_each_master};
use super::relay::Relay;
use super::writes::Writes;
use super::{Backend, View, blocking, frame};
use crate::base::{Account, Charge, MonoTime, Rng, Slot};
use crate::cluster::NodeKey;
use crate::keyspace::Retention;
use crate::pubsub::Subscriptions;
use crate::resp::{Output, Proto, Reply};
use crate::state::{ClientId, ClientIndex};
use crate::storage::Shared;
use long_reply::Progress;

/// The limits of a pipeline's window: the number of requests in flight, and the bytes of those requests and their
/// expected replies.
const WINDOW_REQUESTS_MAX: usize = 1024;
pub(super) const WINDOW_BYTES_MAX: usize = 1 << 20;
/// An idle session keeps the memory for this many requests.
const IDLE_CAPACITY: usize = 128;
/// The window size while the proxy's memory account is near its budget.
const NARROW_WINDOW_BYTES: usize = WINDOW_BYTES_MAX / 8;
/// The minimum reply size that is assumed at the start of a pipeline, because its replies may be longer than earlier
/// ones. A new pipeline therefore starts with at most 32 requests, or twice as many as the previous pipeline had.
const START_ESTIMATE_MIN: usize = WINDOW_BYTES_MAX / 32;
/// A reply longer than this is shared with the client's output instead of copied. It is accounted like a local value
/// that a reply retains, so it causes no eviction.
const COPIED_BYTES_MAX: usize = 64 * 1024;
/// A paced request sends at most this many read parts ahead of the reply that is being delivered.
const PACED_PARTS_MAX: usize = 512;
/// The maximum retry delay. The delay starts at one millisecond and doubles.
const RETRY_US_MAX: u64 = 50_000;
/// After this many failed attempts, a stalled session accepts new requests again, because they may need only other
/// slots.
const PERSISTENT_ATTEMPTS: u32 = 2;
/// After this many attempts, which take about 100 ms, the requests of a disconnected client are dropped.
const DEPARTED_ATTEMPTS_MAX: u32 = 7;
/// If a master has held a blocking command for this long, its slot counts as having been available, so a later refusal
/// restarts `proxy-timeout`.
const SERVED_US: u64 = 1_000_000;
/// The errors with which a master unblocks a client that it can no longer serve.
const UNBLOCK_ERRORS: [&[u8]; 5] = [b"-MOVED ", b"-ASK ", b"-CLUSTERDOWN ", b"-TRYAGAIN ", b"-UNBLOCKED force"];

pub struct Session {
    /// What the client's postponed request waits for.
    pub(crate) postponed: Option<Until>,
    /// The error that follows the last reply, after which the connection closes.
    pub protocol_error: Option<String>,
    /// Whether the connection must close, because a write has an unknown outcome or the rest of a reply is lost.
    pub(crate) is_broken: bool,
    /// Whether the client has closed its connection by the end of a `freeze`.
    pub(crate) is_abandoned: bool,
    pub(super) index: ClientIndex,
    pub(super) client: ClientId,
    pub(super) identity: Rc<Identity>,
    pub(super) application: Rc<Application>,
    pub(super) watch: Option<Watch>,
    pub(super) writes: Writes,
    pub(super) relay: Option<Box<Relay>>,
    /// Whether the session is listed in `Sessions::ready`.
    pub(super) is_ready: bool,
    pub(super) wakes_at: Option<MonoTime>,
    requests: VecDeque<Request>,
    parts: VecDeque<Part>,
    /// The part number of `parts[0]`, as used in tickets.
    first_part: u64,
    /// How many parts at the front are known to be done.
    done_prefix: usize,
    in_flight: usize,
    unsent: usize,
    /// Set to the first part's lane if the session's only request must complete before another may begin.
    alone: Option<Lane>,
    broadcast: Option<Box<Part>>,
    /// Whether a part is in flight on an unresponsive link, and no other part has received a reply since that was
    /// detected.
    pub(super) awaits_silent_link: bool,
    parked: usize,
    /// If the session's only request is paced (sent gradually), the index of its first part that may be parked.
    paced_from: Option<usize>,
    progress: Option<Box<Progress>>,
    /// The first part whose reply was dropped for lack of memory. That part and all later ones are reads, and are sent
    /// again.
    rereads_from: Option<u64>,
    outages: Outages,
    stall: Option<Stall>,
    /// Did the last attempt fail only because its link was full? Such an attempt is not counted.
    is_congested: bool,
    /// The value of `Backend::generation` when the parts in flight were sent.
    generation: u64,
    /// The estimated reply length: a decaying maximum of earlier replies. None before the first reply, so a
    /// connection's first request is sent alone.
    reply_estimate: Option<usize>,
    /// The number of replies delivered so far in the current pipeline.
    delivered: usize,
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

/// The keys that a client watches on a master. If the link to that master is lost, its transaction aborts.
pub(super) struct Watch {
    pub(crate) slot: Slot,
    pub(crate) link: u64,
    pub(crate) importer: Option<NodeKey>,
    pub(crate) identity: Rc<Identity>,
}

/// Where and when an answer arrived, and whether memory was low at the time.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(crate) node: NodeKey,
    /// The time of the answer. For a failed link, the time when it became unresponsive.
    pub(crate) since: MonoTime,
    pub(crate) is_short_of_memory: bool,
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

/// The retry state of a stalled session. It is reset whenever a part completes, unless that part may have to be
/// repeated.
#[derive(Clone, Copy)]
struct Stall {
    retry_at: MonoTime,
    attempts: u32,
}

impl Request {
    /// Whether the request's reply is the unchanged reply of its only part.
    #[inline]
    fn is_verbatim(&self) -> bool {
        self.part_count == 1 && matches!(self.merge, Merge::Aggregate(_) | Merge::Interleave(_))
    }
}

impl Stall {
    fn new(now: MonoTime) -> Stall {
        Stall { retry_at: now, attempts: 0 }
    }
}

impl Session {
    pub(super) fn new(index: ClientIndex, client: ClientId, charge: Charge) -> Session {
        let mut session = Session {
            postponed: None,
            protocol_error: None,
            is_broken: false,
            is_abandoned: false,
            index,
            client,
            identity: Rc::default(),
            application: Rc::default(),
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
            awaits_silent_link: false,
            parked: 0,
            paced_from: None,
            progress: None,
            rereads_from: None,
            outages: Outages::default(),
            stall: None,
            is_congested: false,
            generation: 0,
            reply_estimate: None,
            delivered: 0,
            part_bytes: 0,
            charge,
        };
        session.recount();
        session
    }

    pub fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }

    pub(crate) fn is_watching(&self) -> bool {
        self.watch.is_some()
    }

    /// Whether the requests must be dropped if the client disconnects. A blocking pop would lose its element. A write
    /// that is waiting for a master could overwrite newer writes that the client has made after timing out.
    pub fn needs_client(&self) -> bool {
        self.alone == Some(Lane::Blocking)
            || self.awaits_silent_link
            || self.stall.is_some_and(|stall| stall.attempts > DEPARTED_ATTEMPTS_MAX)
    }

    pub(crate) fn has_window(&self, is_short_of_memory: bool) -> bool {
        let is_delayed = self.stall.is_some() || self.awaits_silent_link;
        self.has_window_for(is_short_of_memory, if is_delayed { START_ESTIMATE_MIN } else { WINDOW_BYTES_MAX })
    }

    /// Whether the window has space for a write. Writes have short replies, so they need not wait for the connection's
    /// first reply to provide a size estimate.
    pub(super) fn has_window_for_write(&self, is_short_of_memory: bool) -> bool {
        self.has_window_for(is_short_of_memory, START_ESTIMATE_MIN)
    }

    fn has_window_for(&self, is_short_of_memory: bool, first_estimate: usize) -> bool {
        let bytes_max = if is_short_of_memory { NARROW_WINDOW_BYTES } else { WINDOW_BYTES_MAX };
        self.alone.is_none()
            && self.rereads_from.is_none()
            && self.stall.is_none_or(|stall| stall.attempts >= PERSISTENT_ATTEMPTS && !self.is_congested)
            && self.requests.len() < WINDOW_REQUESTS_MAX
            && self.part_bytes + self.requests.len() * self.reply_estimate.unwrap_or(first_estimate) < bytes_max
    }

    /// Writes the oldest request's reply. False if it is incomplete.
    pub(crate) fn poll_reply(&mut self, out: &mut Output, rng: &mut Rng, retention: &mut Retention) -> bool {
        self.extend_done_prefix();
        let Some(request) = self.requests.front().filter(|request| request.part_count <= self.done_prefix) else {
            return false;
        };
        let count = request.part_count;
        let is_verbatim = request.is_verbatim();
        let mut written = 0;
        let may_be_long = if is_verbatim { self.parts[0].long.is_some() } else { self.may_have_long_reply() };
        if may_be_long {
            self.poll_long_reply(out, rng, retention, true);
            written = self.progress.take().map_or(0, |progress| progress.bytes);
        }
        let Some(request) = self.requests.pop_front() else { return false };
        let mut reply = (!is_verbatim && written == 0).then(|| {
            for at in 0..count {
                self.join_chunks(at);
            }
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
        self.delivered += 1;
        let floor = if has_ended {
            START_ESTIMATE_MIN.min(WINDOW_BYTES_MAX / 2 / std::mem::take(&mut self.delivered))
        } else {
            0
        };
        self.reply_estimate = Some((written + reply.len()).max(decayed).max(floor));
        match reply.len() {
            _ if request.is_muted || written > 0 => {}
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
            if self.stall.take().is_some() {
                self.outages.end_stall();
            }
            if has_ended {
                self.outages.end_pipeline();
            }
            self.alone = None;
            self.broadcast = None;
            self.rereads_from = None;
            self.awaits_silent_link = false;
            self.paced_from = None;
            self.parts.shrink_to(IDLE_CAPACITY);
            self.requests.shrink_to(IDLE_CAPACITY);
        }
        true
    }

    /// The relayed messages for the client, as RESP3 pushes.
    pub(crate) fn take_messages(&mut self, confirmed: Option<&Subscriptions>) -> Vec<Vec<u8>> {
        self.relay.as_mut().map(|relay| relay.take_messages(confirmed)).unwrap_or_default()
    }

    /// Updates the memory account.
    pub(crate) fn recount(&mut self) {
        let queues = self.requests.capacity() * size_of::<Request>() + self.parts.capacity() * size_of::<Part>();
        let broadcast = self.broadcast.as_ref().map_or(0, |model| model.memory_bytes());
        let relay = self.relay.as_ref().map_or(0, |relay| size_of::<Relay>() + relay.memory_bytes());
        // The size is rounded, so that most requests do not need an atomic update of the account.
        let bytes =
            ((2 * size_of::<Session>() + queues) * 5 / 4 + broadcast + relay + self.part_bytes).next_multiple_of(1024);
        if bytes != self.charge.bytes() {
            self.charge.set(bytes);
        }
    }

    /// The memory that disconnecting the client would free. A request that is making progress is not counted, because
    /// it will soon be freed anyway.
    pub(super) fn abortable_bytes(&self) -> usize {
        let reply =
            |part: &Part| if part.state == State::Done { part.memory_bytes() } else { part.chunked_reply_len() };
        if self.needs_client() { self.charge.bytes() } else { self.parts.iter().map(reply).sum() }
    }

    pub(super) fn has_long_parts(&self) -> bool {
        self.parts.iter().any(|part| part.long.is_some())
    }

    /// Adds a request and sends its parts. Returns whether all are in flight.
    pub(super) fn submit(&mut self, backend: &mut Backend, view: View<'_>, mut plan: Plan, is_muted: bool) -> bool {
        let part_count = plan.parts.len();
        self.alone = plan.parts.first().map(|part| part.lane).filter(|&lane| lane != Lane::Shared);
        if plan.is_paced() {
            self.alone = Some(Lane::Shared);
            self.paced_from = Some(PACED_PARTS_MAX);
            for part in plan.parts[PACED_PARTS_MAX..].iter_mut().filter(|part| !part.writes) {
                part.state = State::Parked;
                self.parked += 1;
            }
        }
        self.broadcast = plan.broadcast;
        self.part_bytes += plan.merge.memory_bytes();
        self.requests.push_back(Request { part_count, merge: plan.merge, is_muted });
        if !plan.messages.is_empty() {
            let first = self.first_part + self.parts.len() as u64;
            backend.outbox.hold(self.client, first..=first + part_count as u64 - 1, plan.messages);
        }
        for mut part in plan.parts {
            backend.count_long_request(view, &mut part);
            backend.observe(view, part.slot);
            if self.in_flight == 0 {
                self.generation = backend.generation;
            }
            let is_due = part.state == State::Unsent;
            self.push_part(part);
            // Send the part now only if no slot has changed its owner. Otherwise it could overtake a part that is in
            // flight to the previous owner.
            if is_due && self.generation == backend.generation && self.stall.is_none() {
                self.send(backend, view, self.parts.len() - 1);
            }
        }
        if self.unsent > 0 {
            self.stall.get_or_insert(Stall::new(view.now)).retry_at = view.now;
        }
        self.recount();
        self.parts.back().is_some_and(|part| matches!(part.state, State::Sent(_))) && self.stall.is_none()
    }

    /// Records the answer for a part. Returns what to do with the part's link, or None if the link stays in use.
    pub(super) fn handle_answer(
        &mut self,
        view: View<'_>,
        origin: Origin,
        number: u64,
        answer: Answer<'_>,
    ) -> Option<Disposal> {
        let at = number.checked_sub(self.first_part)? as usize;
        if self.parts.get(at)?.long.is_some() && !matches!(answer, Answer::Reply(_)) {
            self.change_part(at, Part::take_chunked_reply);
            self.is_broken |= at == 0 && self.is_relaying();
        }
        let part = &mut self.parts[at];
        let (State::Sent(link), lane) = (part.state, part.lane) else { return None };
        let importer = part.importer.take();
        let fixed = part.fixed();
        let slot = part.slot;
        part.state = State::Unsent;
        self.in_flight -= 1;
        self.unsent += 1;
        let ends_wait =
            |reply: &[u8]| lane == Lane::Blocking && UNBLOCK_ERRORS.iter().any(|end| reply.starts_with(end));
        match (answer, fixed) {
            (Answer::Reply(reply), _) if !ends_wait(&reply) => {
                if lane == Lane::Watch && !frame::is_error(&reply) {
                    self.watch = Some(Watch { slot: part.slot, link, importer, identity: self.identity.clone() });
                }
                self.handle_reply(at, reply, origin);
                self.awaits_silent_link = false;
                if let Some(stall) = &mut self.stall {
                    self.outages.end(slot);
                    if self.broadcast.is_none() {
                        *stall = Stall::new(view.now);
                    }
                }
            }
            (Answer::Unknown, _) if part.writes || self.is_broken => self.is_broken = true,
            (answer, Some((_, reply))) if reply != UNCOUNTED || !matches!(answer, Answer::Unknown) => {
                self.complete(at, reply);
                return Some(Disposal::Close);
            }
            (answer, _) => {
                if let Answer::Refused(Some(id)) = answer {
                    part.importer = view.nodes.find(&id);
                }
                let was_waiting = lane == Lane::Blocking && !matches!(answer, Answer::Refused(_));
                if self.stall.take_if(|stall| was_waiting && view.now.since(stall.retry_at) > SERVED_US).is_some() {
                    self.outages.end(slot);
                }
                self.outages.note_failure(slot, Some(origin.node), origin.since);
                self.stall.get_or_insert(Stall::new(view.now));
            }
        }
        let stays = lane == Lane::Shared || lane == Lane::Watch && self.watch.is_some();
        (!stays).then_some(Disposal::Reuse)
    }

    /// Sends the parts that are due. Returns the time of the next attempt, or None if an answer will trigger it.
    pub(super) fn retry(&mut self, backend: &mut Backend, view: View<'_>, rng: &mut Rng) -> Option<MonoTime> {
        let may_retry = |session: &Session| {
            session.unsent > 0 && (session.in_flight == 0 || session.awaits_silent_link && session.alone.is_none())
        };
        if self.has_due_parked_parts() {
            self.unpark(backend, view);
        }
        let is_due = may_retry(self) && !self.is_broken;
        if !is_due {
            return None;
        }
        let stall = self.stall.as_mut()?;
        if view.now < stall.retry_at {
            return Some(stall.retry_at);
        }
        // Add jitter. Without it, a read could be blocked at every attempt by the fence of the same refused write.
        let backoff_us = RETRY_US_MAX.min(1000 << stall.attempts.min(16));
        stall.retry_at = view.now.plus_us(backoff_us - rng.below(backoff_us / 2));
        stall.attempts = stall.attempts.saturating_add(u32::from(!self.is_congested));
        let retry_at = stall.retry_at;
        self.replan_broadcast(view);
        // Only the oldest part of each slot is sent. `slots` maps each slot seen so far to whether it has timed out; if
        // so, its parts fail instead.
        let in_flight =
            self.parts.iter().filter(|part| matches!(part.state, State::Sent(_)) && part.lane == Lane::Shared);
        let mut slots: BTreeMap<Slot, bool> = in_flight.map(|part| (part.slot, false)).collect();
        for at in self.done_prefix..self.parts.len() {
            let Part { slot, state: State::Unsent, .. } = self.parts[at] else { continue };
            let is_oldest = !slots.contains_key(&slot);
            if *slots.entry(slot).or_insert_with(|| self.outages.expire(view, slot)) {
                backend.stats.timeouts += 1;
                let error = format!("-CLUSTERDOWN No master served slot {slot} within proxy-timeout\r\n");
                self.complete(at, error);
            } else if is_oldest || self.is_abandoned {
                backend.stats.retries += 1;
                self.send(backend, view, at);
            }
        }
        may_retry(self).then_some(retry_at)
    }

    /// After a timeout, returns when to check again whether the pipeline has ended. Polling is needed because the
    /// pipeline's last requests may execute locally.
    #[inline]
    pub(super) fn poll_pipeline_end(&mut self, now: MonoTime) -> Option<MonoTime> {
        if self.is_idle() {
            self.outages.end_pipeline();
        }
        self.outages.has_timeouts().then(|| now.plus_us(RETRY_US_MAX))
    }

    /// Does the oldest request have parked parts that can be sent now?
    #[inline]
    pub(crate) fn has_due_parked_parts(&self) -> bool {
        self.parked > 0 && self.parts.range(self.due_range()).any(|part| part.state == State::Parked)
    }

    /// Releases the messages of completed requests, up to the first request that is incomplete.
    pub(super) fn release_messages(&mut self, outbox: &mut Outbox) {
        self.extend_done_prefix();
        outbox.release(self.client, self.first_part + self.done_prefix as u64);
    }

    /// The numbers of the parts whose answers will arrive even if the session ends.
    pub(super) fn shared_parts_in_flight(&self) -> impl Iterator<Item = u64> {
        let numbered = self.parts.iter().zip(self.first_part..);
        numbered
            .filter(|(part, _)| matches!(part.state, State::Sent(_)) && part.lane == Lane::Shared)
            .map(|(_, number)| number)
    }

    /// Whether the session has a write part for a slot other than `slot`. A request for `slot` could overtake that
    /// write.
    pub(super) fn has_writes_outside(&self, slot: Slot) -> bool {
        self.parts.iter().any(|part| part.writes && part.slot != slot)
    }

    pub(super) fn counts_subscribers(&self) -> bool {
        self.parts.front().and_then(Part::fixed).is_some_and(|(_, reply)| reply == UNCOUNTED)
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
        if self.is_abandoned {
            self.complete(at, format!("-{ABANDONED}\r\n"));
            return;
        }
        if self.parts[at].lane == Lane::Blocking {
            self.change_part(at, |part| {
                let timeout = if part.options().stream_wait.is_none() { part.options().timeout } else { None };
                if let Some(request) = timeout.and_then(|timeout| timeout.shorten(&part.bytes, view.now)) {
                    part.bytes = request;
                }
            });
        }
        let part = &mut self.parts[at];
        let mut acquire = |node| backend.pool.acquire(view, node, &self.identity, part.lane);
        let number = match part.fixed() {
            Some((Destination::Link(number), _)) => Some(number),
            Some((Destination::Node(node), _)) => acquire(node),
            None => part.importer.or_else(|| view.nodes.owner(part.slot)).and_then(acquire),
        };
        // Parts in flight for a fenced slot will be refused, and this part would overtake their retries.
        let may_overtake = self.in_flight > 0 && self.stall.is_none();
        let link = number.and_then(|number| backend.pool.writable(number));
        self.is_congested = link.as_ref().is_some_and(|link| link.is_full());
        // After a timeout, the rest of the pipeline does not wait for another handshake with that master.
        let link = link.filter(|link| {
            link.is_ready || part.lane != Lane::Shared || !self.outages.has_timed_out(view.now, Some(link.node))
        });
        match &link {
            Some(link) => self.awaits_silent_link |= link.is_silent(),
            None if part.fixed().is_none() => {
                self.outages.note_failure(part.slot, view.nodes.owner(part.slot), view.now)
            }
            None => {}
        }
        let link = link.filter(|link| {
            part.lane != Lane::Shared || !(self.is_congested || may_overtake && link.fenced.contains(&part.slot))
        });
        let Some((number, link)) = number.zip(link) else {
            part.importer = None;
            if let Some((_, reply)) = part.fixed() {
                self.complete(at, reply);
            }
            return;
        };
        let ticket = Ticket { index: self.index, client: self.client, part: self.first_part + at as u64 };
        link.push_part(view.now, &backend.scripts, &self.application, ticket, part);
        part.state = State::Sent(number);
        self.in_flight += 1;
        self.unsent -= 1;
    }

    #[inline]
    fn extend_done_prefix(&mut self) {
        while self.parts.get(self.done_prefix).is_some_and(|part| part.state == State::Done) {
            self.done_prefix += 1;
        }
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
        part.state = State::Done;
        part.bytes = reply.into();
        if let Some(long) = &mut part.long {
            long.request = Chain::default();
            long.request_charge = None;
        }
        self.part_bytes += part.memory_bytes();
        self.unsent -= 1;
        self.recount();
    }

    /// Completes a part, or parks it if it needs another round trip.
    #[inline]
    fn handle_reply(&mut self, at: usize, reply: Cow<'_, [u8]>, origin: Origin) {
        match self.parts[at].options.as_deref() {
            Some(Options { stream_wait: Some(_), .. }) => self.change_part(at, |part| {
                let reply = if reply.is_empty() { part.take_chunked_reply().read(usize::MAX).into() } else { reply };
                part.bytes = blocking::resolve(&part.options().stream_wait.take().unwrap_or_default(), &reply);
            }),
            // Later requests proceed during this wait, because on a shared connection one of them may be the cache fill
            // that this request waits for.
            Some(Options { lease_wait: Some(_), .. }) if is_lease_taken(&reply) => self.change_part(at, |part| {
                part.bytes = part.options().lease_wait.take().unwrap_or_default();
                part.lane = Lane::Blocking;
            }),
            None if self.must_reread(at, reply.len(), origin) => {
                self.change_part(at, Part::take_chunked_reply);
                let number = self.first_part + at as u64;
                self.rereads_from = Some(self.rereads_from.map_or(number, |first| first.min(number)));
            }
            _ => return self.complete(at, reply),
        }
        self.reply_estimate.get_or_insert(START_ESTIMATE_MIN);
        (self.parts[at].state, self.unsent, self.parked) = (State::Parked, self.unsent - 1, self.parked + 1);
    }

    /// Whether a reply must be dropped to save memory, and its read sent again later. A shared link cannot be paused,
    /// but a read can be repeated if only reads follow it. Those later reads are repeated too, or they could return
    /// older values than the repeated read.
    #[inline]
    fn must_reread(&self, at: usize, reply_bytes: usize, origin: Origin) -> bool {
        let is_excess = origin.is_short_of_memory
            && reply_bytes + self.parts[at].chunked_reply_len() > START_ESTIMATE_MIN
            && self.part_bytes + reply_bytes > WINDOW_BYTES_MAX;
        (self.rereads_from.is_some_and(|first| first < self.first_part + at as u64)
            || is_excess && self.parts.range(at..).all(|part| !part.writes && part.options.is_none()))
            && at >= self.requests[0].part_count
    }

    /// The index range of the parts that may be sent now if they are parked.
    fn due_range(&self) -> Range<usize> {
        let count = self.requests[0].part_count;
        let reached = self.progress.as_ref().map_or(self.done_prefix, |progress| progress.offsets.len());
        self.paced_from.map_or(0..count, |first| first..count.min(reached + PACED_PARTS_MAX))
    }

    fn unpark(&mut self, backend: &mut Backend, view: View<'_>) {
        let due = self.due_range();
        self.paced_from = self.paced_from.and(Some(due.end));
        for at in due {
            if self.parts[at].state == State::Parked {
                (self.parts[at].state, self.unsent, self.parked) = (State::Unsent, self.unsent + 1, self.parked - 1);
                self.send(backend, view, at);
            }
        }
        if self.unsent > 0 {
            self.stall.get_or_insert(Stall::new(view.now));
        }
    }

    fn change_part<T>(&mut self, at: usize, change: impl FnOnce(&mut Part) -> T) -> T {
        let part = &mut self.parts[at];
        self.part_bytes -= part.memory_bytes();
        let result = change(part);
        self.part_bytes += part.memory_bytes();
        result
    }

    /// Plans a broadcast again after a topology change, so that its parts cover each slot once. The replies of shards
    /// whose slots are unchanged are kept.
    fn replan_broadcast(&mut self, view: View<'_>) {
        let Some(model) = &self.broadcast else { return };
        let planned = for_each_master(view, model);
        let mut previous = std::mem::take(&mut self.parts);
        self.requests[0].part_count = planned.len();
        self.done_prefix = 0;
        self.unsent = 0;
        self.part_bytes = 0;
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
