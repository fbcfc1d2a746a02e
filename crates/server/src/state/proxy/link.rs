//! A link: one connection to the regular client port of a master, with its handshake, its batch of unsent requests, and
//! its outstanding replies.

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use super::chain::{CHUNK_BYTES, Chain, allocated};
use super::frame::{self, REFUSAL_MARKER, Scanner};
use super::part::{Lane, Part};
use super::scripts::Scripts;
use super::{PROTOCOL_VERSION, View};
use crate::acl::DEFAULT_USER;
use crate::base::number::parse_u64;
use crate::base::{Charge, MonoTime, Slot};
use crate::cluster::wire::RunId;
use crate::cluster::{Address, Node, NodeId, NodeKey};
use crate::config::Config;
use crate::keyspace::DbIndex;
use crate::resp::{Proto, write_command};
use crate::scripting::Sha;
use crate::state::{ClientId, ClientIndex, peer};

/// Once a link has this many unwritten bytes or unanswered parts, further parts wait in their client sessions.
const BACKLOG_BYTES_MAX: usize = 4 << 20;
const AWAITED_MAX: usize = 64 * 1024;
/// A buffer larger than this is freed as soon as it is no longer needed.
const BUFFER_BYTES_KEPT: usize = 256 * 1024;
/// A long request is copied for the socket in batches of this size, at most two at a time.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The maximum number of scripts that a link remembers as loaded on its master. It is below 500, the number of EVAL
/// scripts that a master caches.
const LOADED_SCRIPTS_MAX: usize = 256;
/// The estimated memory of a link's socket and table entries. A TLS link adds `TLS_SESSION_BYTES`.
const SOCKET_BYTES: usize = 1024;
const TLS_SESSION_BYTES: usize = 16 * 1024;

/// A link that has waited this many microseconds without receiving a byte counts as unresponsive. Requests of a
/// disconnected client on such a link are considered stuck.
const SILENCE_US_MAX: u64 = 500_000;
const PROGRESS_BYTES_MIN: usize = 32 * 1024;
pub(super) const LACKS_PROXY: &str = "it runs Redis or Valkey";

/// The connection state of a client that the master must reproduce. Clients with equal identities share links.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Identity {
    pub(crate) db: DbIndex,
    pub(crate) pinned: Option<Slot>,
    pub(crate) proto: Proto,
    pub(crate) no_touch: bool,
    pub(crate) is_async: bool,
    pub(crate) user: Vec<u8>,
    /// Does this node publish the messages of transactions and scripts, instead of the master?
    pub(crate) returns_messages: bool,
    /// Whether the link carries this node's own requests rather than those of clients.
    pub(crate) is_internal: bool,
}

/// The application for which a part is sent, as the master's slow log names it. It omits the client's port, so that
/// the connections of one application can alternate on a link without announcements.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Application {
    pub(crate) host: String,
    pub(crate) name: Vec<u8>,
}

/// Identifies one part of a request within a client session.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    pub(crate) index: ClientIndex,
    pub(crate) client: ClientId,
    pub(crate) part: u64,
}

pub(super) enum Event<'a> {
    Answer(Ticket, Answer<'a>),
    /// The next chunk of a long reply. After the last chunk, the part is answered with an empty reply.
    Chunk(Ticket, Vec<u8>),
    Push(ClientIndex, &'a [u8]),
    /// A message published by a script in this part: the script's index in its transaction, the channel and the
    /// payload.
    Message(Ticket, usize, &'a [u8], &'a [u8]),
    Census(&'a [u8]),
}

/// The result of sending a part.
pub(super) enum Answer<'a> {
    Reply(Cow<'a, [u8]>),
    /// The part was not executed, and may succeed later. If a node ID is given, that node imports the part's slot and
    /// may serve it.
    Refused(Option<NodeId>),
    /// The part may or may not have been executed.
    Unknown,
}

/// Why a link cannot be used any more.
pub(super) enum Failure {
    /// The master closed the link cleanly.
    Closed,
    Lost,
    /// The node is not running at its address.
    Absent,
    /// The master has rejected the handshake, for a reason that only an operator can fix.
    Rejected(String),
}

pub(super) struct Link {
    pub(crate) node: NodeKey,
    /// The node's address when the link was opened.
    address: Address,
    /// The node's process when the link was opened.
    run: Option<RunId>,
    pub(crate) identity: Rc<Identity>,
    /// When a byte last arrived, or the link stopped being idle.
    pub(crate) active_at: MonoTime,
    /// How long the link has been waiting for data, excluding time during which this node was busy.
    pub(crate) silent_us: u64,
    /// The lane (kind of link) that the most recent part required.
    pub(crate) lane: Lane,
    /// Since when the link has been silent while its node is suspected to have failed.
    pub(crate) doubted_since: Option<MonoTime>,
    /// Whether the node has owned slots at any time since the link was opened. If not, it may be importing its first
    /// slot.
    pub(crate) had_slots: bool,
    /// Whether the link is in the list for the next flush.
    pub(crate) is_dirty: bool,
    /// Whether the handshake has succeeded. Until then parts are held back, because they would execute as `masteruser`.
    pub(crate) is_ready: bool,
    /// The slots that the master refuses until it has answered `_PROXY RESUME`.
    pub(crate) fenced: BTreeSet<Slot>,
    /// The client whose subscriptions the link carries.
    pub(crate) subscriber: Option<ClientIndex>,
    handshake: Vec<u8>,
    /// Unsent bytes that precede `output`. Used only if they include a long request.
    backlog: Chain,
    output: Vec<u8>,
    awaited: VecDeque<Awaited>,
    /// How many entries at the end of `awaited` are still in `output`.
    unflushed: usize,
    /// The sizes of the batches that are not fully written to the socket. `batch_bytes` is their memory, and
    /// `written_bytes` counts the bytes already written.
    batches: VecDeque<usize>,
    batch_bytes: usize,
    written_bytes: usize,
    input: Vec<u8>,
    scanner: Scanner,
    /// The part whose reply is arriving in chunks.
    chunked: Option<Ticket>,
    /// The first refusal among the replies to the oldest part. `first_error` is the first error among the same replies.
    refusal: Option<Answer<'static>>,
    first_error: Option<Vec<u8>>,
    loaded_scripts: BTreeSet<Sha>,
    /// The application that was last announced.
    application: Rc<Application>,
    socket_bytes: usize,
    counted_capacity: usize,
    charge: Charge,
}

enum Awaited {
    Auth,
    Hello,
    Ignored,
    Census,
    Application,
    Resume(Slot),
    Part { ticket: Ticket, replies: usize, embeds_messages: bool },
}

impl Identity {
    pub(crate) fn of_node(config: &Config) -> Identity {
        let is_default = config.masteruser.is_empty() || config.masterauth.is_empty();
        let user = if is_default { DEFAULT_USER.to_vec() } else { config.masteruser.to_vec() };
        Identity { user, is_internal: true, ..Identity::default() }
    }
}

impl Link {
    pub(crate) fn new(view: View<'_>, key: NodeKey, node: &Node, identity: Rc<Identity>, charge: Charge) -> Link {
        let config = view.config;
        let mut handshake = Vec::new();
        let mut awaited = VecDeque::new();
        if peer::write_auth(config, &mut handshake) {
            awaited.push_back(Awaited::Auth);
        }
        let db = identity.db.0.to_string();
        let mut hello: Vec<&[u8]> =
            vec![b"_PROXY", b"HELLO", PROTOCOL_VERSION, node.id.as_bytes(), &identity.user, db.as_bytes()];
        let options = [
            ("PINNED", identity.pinned.is_some()),
            ("RESP3", identity.proto == Proto::Resp3),
            ("NO-TOUCH", identity.no_touch),
            ("ASYNC", identity.is_async),
            ("MESSAGES", identity.returns_messages),
        ];
        hello.extend(options.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| name.as_bytes()));
        write_command(&mut handshake, &hello);
        awaited.push_back(Awaited::Hello);
        Link {
            node: key,
            address: node.address.clone(),
            run: node.run_id(),
            identity,
            active_at: view.now,
            doubted_since: None,
            silent_us: 0,
            lane: Lane::Shared,
            application: Rc::default(),
            had_slots: node.slot_count > 0,
            is_dirty: false,
            is_ready: false,
            fenced: BTreeSet::new(),
            subscriber: None,
            handshake,
            backlog: Chain::default(),
            output: Vec::new(),
            awaited,
            unflushed: 0,
            batches: VecDeque::new(),
            batch_bytes: 0,
            written_bytes: 0,
            input: Vec::new(),
            scanner: Scanner::default(),
            chunked: None,
            refusal: None,
            first_error: None,
            loaded_scripts: BTreeSet::new(),
            counted_capacity: 0,
            socket_bytes: SOCKET_BYTES + if config.tls_cluster { TLS_SESSION_BYTES } else { 0 },
            charge,
        }
    }

    /// Has the node restarted at another address? A dead machine does not close its links. A process that merely
    /// announces a new address still answers on them.
    pub(crate) fn is_outdated(&self, view: View<'_>) -> bool {
        view.nodes.get(self.node).is_some_and(|node| node.run_id() != self.run && node.address != self.address)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.awaited.is_empty()
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.silent_us > SILENCE_US_MAX
    }

    pub(crate) fn tickets(&self) -> impl Iterator<Item = Ticket> {
        self.awaited
            .iter()
            .filter_map(|awaited| if let Awaited::Part { ticket, .. } = awaited { Some(*ticket) } else { None })
    }

    pub(crate) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.backlog.len() + self.output.len() + self.batch_bytes >= BACKLOG_BYTES_MAX
            || self.awaited.len() >= AWAITED_MAX
    }

    /// Adds a part to the next batch.
    pub(crate) fn push_part(
        &mut self,
        now: MonoTime,
        scripts: &Scripts,
        application: &Rc<Application>,
        ticket: Ticket,
        part: &Part,
    ) {
        if self.is_idle() {
            self.active_at = now;
        }
        self.lane = part.lane;
        if self.application != *application {
            self.application = application.clone();
            write_command(&mut self.output, &[b"_PROXY", b"FOR", application.host.as_bytes(), &application.name]);
            self.expect(Awaited::Application);
        }
        for sha in part.options.iter().flat_map(|options| &options.scripts) {
            if self.loaded_scripts.len() >= LOADED_SCRIPTS_MAX {
                self.loaded_scripts.clear();
            }
            if let Some(source) = scripts.get(sha) {
                let is_new = self.loaded_scripts.insert(*sha);
                if is_new {
                    self.push_command(&[b"_PROXY", b"LOAD", source]);
                }
            }
        }
        if let Some(condition) = part.condition() {
            self.push_command(&[b"_PROXY", b"BEGIN", part.slot.to_string().as_bytes(), condition.word()]);
        }
        if part.importer.is_some() {
            self.push_command(&[b"ASKING"]);
        }
        if let Some(long) = &part.long {
            self.backlog.push(std::mem::take(&mut self.output));
            for chunk in long.request.chunks() {
                self.backlog.push_shared(chunk.clone());
            }
        }
        self.output.extend_from_slice(&part.bytes);
        let embeds_messages = part.options.as_ref().is_some_and(|options| options.embeds_messages);
        self.expect(Awaited::Part { ticket, replies: part.command_count, embeds_messages });
        if part.condition().is_some() {
            self.push_command(&[b"_PROXY", b"END"]);
        }
    }

    /// Adds a command whose reply is ignored.
    pub(crate) fn push_command(&mut self, argv: &[&[u8]]) {
        write_command(&mut self.output, argv);
        self.expect(Awaited::Ignored);
    }

    /// Requests the master's INFO keyspace lines, unless such a request is already outstanding.
    pub(crate) fn push_census(&mut self, now: MonoTime) {
        if !matches!(self.awaited.back(), Some(Awaited::Census)) {
            self.active_at = now;
            write_command(&mut self.output, &[b"_PROXY", b"KEYSPACE"]);
            self.expect(Awaited::Census);
        }
    }

    /// Adds a subscription command, which is answered by a push message instead of a reply. `_PROXY END` is sent after
    /// it; the reply to that confirms the execution.
    pub(crate) fn push_subscription(&mut self, argv: &[&[u8]]) {
        write_command(&mut self.output, argv);
        self.push_command(&[b"_PROXY", b"END"]);
    }

    /// Returns the first bytes to send on the newly opened link.
    pub(crate) fn handle_opened(&mut self) -> Vec<u8> {
        let handshake = std::mem::take(&mut self.handshake);
        self.note_batch(handshake)
    }

    pub(crate) fn poll_transmit(&mut self) -> Option<Vec<u8>> {
        if self.is_ready && self.has_backlog() {
            self.backlog.push(std::mem::take(&mut self.output));
            self.unflushed = 0;
            let batch = (self.batch_bytes <= BATCH_BYTES_MAX).then(|| self.backlog.read(BATCH_BYTES_MAX));
            return batch.map(|batch| self.note_batch(batch));
        }
        if !self.is_ready || self.output.is_empty() {
            return None;
        }
        let is_large = self.output.capacity() > BUFFER_BYTES_KEPT;
        let batch = if is_large { std::mem::take(&mut self.output) } else { self.output.clone() };
        self.output.clear();
        self.unflushed = 0;
        Some(self.note_batch(batch))
    }

    pub(crate) fn handle_sent(&mut self, bytes: usize) {
        // Only a large write counts as progress, because the socket of a frozen master still accepts short requests.
        if bytes >= PROGRESS_BYTES_MIN {
            self.silent_us = 0;
        }
        self.written_bytes += bytes;
        while let Some(size) = self.batches.pop_front_if(|size| *size <= self.written_bytes) {
            self.written_bytes -= size;
            self.batch_bytes -= allocated(size);
        }
        self.recount();
    }

    /// Parses received bytes, and reports each reply and push message that they complete.
    pub(crate) fn handle_received(
        &mut self,
        now: MonoTime,
        bytes: &[u8],
        mut report: impl FnMut(Event<'_>),
    ) -> Result<(), Failure> {
        self.active_at = now;
        self.silent_us = 0;
        self.doubted_since = None;
        let mut rest = bytes;
        if !self.input.is_empty() || self.chunked.is_some() {
            let buffered = self.input.len();
            self.input.extend_from_slice(bytes);
            let Some(len) = self.scanner.scan(&self.input).map_err(|_| Failure::Lost)? else {
                self.report_chunk(&mut report);
                self.recount();
                return Ok(());
            };
            // A long reply's buffer is passed on to the client's socket without copying.
            let mut reply = std::mem::take(&mut self.input);
            reply.truncate(len);
            reply.shrink_to_fit();
            if let Some(ticket) = self.chunked.take() {
                self.first_error = None;
                self.awaited.pop_front();
                report(Event::Chunk(ticket, reply));
                report(Event::Answer(ticket, Answer::Reply(Cow::default())));
            } else {
                self.handle_reply(reply.into(), &mut report)?;
            }
            rest = &bytes[len - buffered..];
        }
        while let Some(len) = self.scanner.scan(rest).map_err(|_| Failure::Lost)? {
            self.handle_reply(rest[..len].into(), &mut report)?;
            rest = &rest[len..];
        }
        self.input = rest.to_vec();
        self.recount();
        Ok(())
    }

    /// The bytes received so far of a reply that the link must buffer in full, and the ticket of its part.
    pub(crate) fn incomplete_reply(&self) -> Option<(usize, Ticket)> {
        match self.awaited.front()? {
            Awaited::Part { ticket, .. } => Some((self.input.len(), *ticket)),
            _ => None,
        }
    }

    /// The part whose reply is arriving in chunks, provided that no other client awaits a reply on this link.
    #[inline]
    pub(crate) fn sole_receiver(&self) -> Option<Ticket> {
        self.chunked.filter(|first| self.tickets().all(|ticket| ticket.client == first.client))
    }

    /// Frees the buffer capacity left over from a burst of traffic.
    pub(crate) fn shrink(&mut self) {
        self.output.shrink_to_fit();
        self.awaited.shrink_to_fit();
        self.recount();
    }

    /// Consumes a failed link, and returns an outcome for each part that has no reply yet.
    pub(crate) fn into_unanswered(self) -> impl Iterator<Item = (Ticket, Answer<'static>)> {
        let flushed = self.awaited.len() - self.unflushed;
        self.awaited.into_iter().enumerate().filter_map(move |(index, awaited)| match awaited {
            Awaited::Part { ticket, .. } if index < flushed => Some((ticket, Answer::Unknown)),
            Awaited::Part { ticket, .. } => Some((ticket, Answer::Refused(None))),
            _ => None,
        })
    }

    /// Forwards the beginning of a long reply as a chunk, unless the link itself must examine the reply.
    fn report_chunk(&mut self, report: &mut impl FnMut(Event<'_>)) {
        if self.input.len() >= CHUNK_BYTES
            && let Some(&Awaited::Part { ticket, replies: 1, embeds_messages: false }) = self.awaited.front()
            && (self.chunked.is_some() || b"$=*%~".contains(&self.input[0]))
            && self.refusal.is_none()
            && self.awaited.len() > self.unflushed
            && let len @ 1.. = self.scanner.consume(self.input.len())
        {
            let mut rest = Vec::with_capacity(CHUNK_BYTES);
            rest.extend(self.input.drain(len..));
            self.chunked = Some(ticket);
            report(Event::Chunk(ticket, std::mem::replace(&mut self.input, rest)));
        }
    }

    fn handle_reply(&mut self, whole: Cow<'_, [u8]>, report: &mut impl FnMut(Event<'_>)) -> Result<(), Failure> {
        let reply = &*whole;
        let subscriber = if self.is_ready { self.subscriber } else { None };
        match (subscriber, reply[0]) {
            (Some(index), b'>') => {
                report(Event::Push(index, reply));
                return Ok(());
            }
            (Some(_), b'-' | REFUSAL_MARKER) => return Err(Failure::Lost),
            _ => {}
        }
        let is_expected = self.awaited.len() > self.unflushed;
        if !is_expected {
            return Err(Failure::Lost);
        }
        match self.awaited.front_mut().ok_or(Failure::Lost)? {
            Awaited::Part { .. } if reply[0] == REFUSAL_MARKER => return self.handle_refusal(frame::text(reply)),
            Awaited::Part { ticket, .. } if reply[0] == b'>' => {
                let mut texts = frame::elements(reply).map(frame::text);
                let (channel, payload) = texts.next().zip(texts.next()).ok_or(Failure::Lost)?;
                report(Event::Message(*ticket, 0, channel, payload));
                return Ok(());
            }
            Awaited::Part { replies: replies @ 2.., .. } => {
                *replies -= 1;
                if frame::is_error(reply) {
                    self.first_error.get_or_insert_with(|| reply[1..].to_vec());
                }
                return Ok(());
            }
            Awaited::Part { ticket, embeds_messages, .. } => {
                if reply.starts_with(b"-NOSCRIPT") {
                    self.loaded_scripts.clear();
                }
                // The client has seen QUEUED for all commands, so the reply to EXEC must report why the master rejected
                // one of them.
                let first_error = self.first_error.take();
                let cause = if frame::is_error(reply) { first_error } else { None };
                let abort = cause.map(|cause| [b"-EXECABORT Transaction discarded because of: ", &cause[..]].concat());
                let changed = abort.or_else(|| embeds_messages.then(|| extract_messages(*ticket, reply, report)));
                let answer = self.refusal.take().unwrap_or(Answer::Reply(changed.map_or(whole, Cow::Owned)));
                report(Event::Answer(*ticket, answer));
            }
            Awaited::Auth if !frame::is_error(reply) || peer::needs_no_password(frame::text(reply)) => {}
            Awaited::Hello if reply == b"+OK\r\n" => self.is_ready = true,
            Awaited::Auth | Awaited::Hello => return Err(handshake_failure(frame::text(reply))),
            Awaited::Census if frame::is_error(reply) => {}
            Awaited::Census => report(Event::Census(reply)),
            Awaited::Resume(slot) => _ = self.fenced.remove(slot),
            Awaited::Ignored if frame::is_error(reply) => self.loaded_scripts.clear(),
            Awaited::Ignored | Awaited::Application => {}
        }
        self.awaited.pop_front();
        Ok(())
    }

    /// Handles the line `@SLOT FENCE [IMPORTER]`. FENCE is 1 if this refusal has fenced the slot.
    fn handle_refusal(&mut self, line: &[u8]) -> Result<(), Failure> {
        let mut words = line.split(|&byte| byte == b' ');
        let slot = words.next().and_then(parse_u64).and_then(Slot::new).ok_or(Failure::Lost)?;
        if words.next() == Some(b"1") {
            self.fenced.insert(slot);
            write_command(&mut self.output, &[b"_PROXY", b"RESUME", slot.to_string().as_bytes()]);
            self.expect(Awaited::Resume(slot));
        }
        self.refusal.get_or_insert(Answer::Refused(words.next().and_then(NodeId::parse)));
        Ok(())
    }

    fn expect(&mut self, awaited: Awaited) {
        self.awaited.push_back(awaited);
        self.unflushed += 1;
        // Between two batches, the link's memory changes only if a buffer has grown.
        let capacity = self.output.capacity() + self.awaited.capacity();
        if capacity != self.counted_capacity {
            self.recount();
        }
    }

    fn note_batch(&mut self, mut batch: Vec<u8>) -> Vec<u8> {
        batch.shrink_to_fit();
        self.batches.push_back(batch.len());
        self.batch_bytes += allocated(batch.len());
        self.recount();
        batch
    }

    pub(crate) fn recount(&mut self) {
        self.counted_capacity = self.output.capacity() + self.awaited.capacity();
        let tables = self.awaited.capacity() * size_of::<Awaited>() + self.loaded_scripts.len() * 2 * size_of::<Sha>();
        let buffers = allocated(self.output.capacity()) + allocated(self.input.capacity()) + self.batch_bytes;
        let bytes = (size_of::<Link>() + self.socket_bytes + tables) * 5 / 4 + buffers + self.backlog.unshared_bytes();
        if bytes != self.charge.bytes() {
            self.charge.set(bytes);
        }
    }
}

/// Reports the messages in a reply to EXEC, and returns the reply without them.
#[cold]
fn extract_messages(ticket: Ticket, reply: &[u8], report: &mut impl FnMut(Event<'_>)) -> Vec<u8> {
    let mut plain = reply[..reply.len() - frame::body(reply).len()].to_vec();
    for (index, mut element) in frame::elements(reply).enumerate() {
        while let Some((channel, payload)) = frame::take_attribute(&mut element) {
            report(Event::Message(ticket, index, channel, payload));
        }
        plain.extend_from_slice(element);
    }
    plain
}

fn handshake_failure(error: &[u8]) -> Failure {
    let error = String::from_utf8_lossy(&error[..error.len().min(200)]).replace(char::is_control, " ");
    Failure::Rejected(match error.split(' ').next() {
        Some("TRYAGAIN") => return Failure::Absent,
        _ if peer::denies_access(&error) => format!("check masteruser and masterauth ({error})"),
        _ if error.starts_with("ERR unknown command") => LACKS_PROXY.to_owned(),
        _ => error.trim_start_matches("ERR ").to_owned(),
    })
}
