//! TCP connections between the machines of a `World`, with the behaviour of Linux where failure detection depends on it.
//!
//! - Bytes arrive in order after a random delay. A connection buffers at most `buffer_bytes` of a server's replies.
//! - A DROP rule delays segments until it is removed. A REJECT rule resets the sender and leaves the other end open.
//! - Closing a socket sends FIN after the buffered bytes. With unread input, or with `SO_LINGER` zero, it sends RST and
//!   discards the bytes that have not left. Input that reaches a closed socket has the same effect.

use std::collections::{BTreeMap, VecDeque};

use russet_core::base::{LinkId, Rng};
use russet_server::state::ClientId;

/// The owner of one end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum End {
    /// A link of a node.
    Link(usize, LinkId),
    /// A client of a node.
    Client(usize, ClientId),
    /// An application, by number. No firewall rule applies to it.
    Outside(u64),
}

impl End {
    pub fn node(self) -> Option<usize> {
        match self {
            End::Link(node, _) | End::Client(node, _) => Some(node),
            End::Outside(_) => None,
        }
    }
}

/// One end of a connection. The two ends differ in the lowest bit; a number is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SocketId(u64);

impl SocketId {
    fn peer(self) -> SocketId {
        SocketId(self.0 ^ 1)
    }

    /// The end that opened the connection.
    fn caller(self) -> SocketId {
        SocketId(self.0 & !1)
    }
}

#[derive(Debug, Hash)]
pub enum Segment {
    /// The connection is established, with this machine.
    SynAck(usize),
    Data(Vec<u8>),
    Fin,
    Rst,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Drop,
    Reject,
    /// Rejects new connections only.
    Refuse,
}

/// A firewall rule for packets from one machine to another, on connections to `port` or on all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    pub from: usize,
    pub to: usize,
    pub port: Option<u16>,
    pub verdict: Verdict,
}

struct Socket {
    end: End,
    is_open: bool,
    /// The port that accepted the connection.
    port: u16,
    /// Segments in flight or unread, with their times of arrival.
    input: VecDeque<(u64, Segment)>,
    input_bytes: usize,
    resets_on_close: bool,
    /// Was a segment rejected? Then only a reset can follow.
    has_gap: bool,
}

pub struct Network {
    pub buffer_bytes: usize,
    /// An additional delay of every packet.
    pub latency_us: u64,
    /// Sockets to look at, and when. The world turns them into events.
    pub due: Vec<(u64, SocketId)>,
    /// Machines with a socket that has become writable again.
    pub writable: Vec<usize>,
    sockets: BTreeMap<SocketId, Socket>,
    open: BTreeMap<End, SocketId>,
    rules: Vec<Rule>,
    /// Pairs of a calling and an accepting machine. A stateful firewall drops all packets of their connections.
    pub blocked_calls: Vec<[usize; 2]>,
    next_id: u64,
    rng: Rng,
}

impl Network {
    pub fn new(seed: u64) -> Network {
        Network {
            buffer_bytes: usize::MAX,
            latency_us: 0,
            due: Vec::new(),
            writable: Vec::new(),
            sockets: BTreeMap::new(),
            open: BTreeMap::new(),
            rules: Vec::new(),
            blocked_calls: Vec::new(),
            next_id: 0,
            rng: Rng::new(seed ^ 0x7c9),
        }
    }

    pub fn delay_us(&mut self) -> u64 {
        // Now and then a packet is late.
        let longest = if self.rng.below(100) == 0 { 20_000 } else { 400 };
        self.latency_us + 100 + self.rng.below(longest)
    }

    pub fn add_rule(&mut self, rule: Rule) {
        self.rules.push(rule);
    }

    /// Removes these rules, or all. Delayed segments arrive.
    pub fn remove_rules(&mut self, now_us: u64, rules: Option<&[Rule]>) {
        self.rules.retain(|rule| rules.is_some_and(|removed| !removed.contains(rule)));
        let waiting = self.sockets.iter().filter(|(_, socket)| !socket.input.is_empty());
        self.due.extend(waiting.map(|(id, _)| (now_us, *id)));
    }

    pub fn verdict(&self, from: Option<usize>, to: Option<usize>, port: u16) -> Option<Verdict> {
        let pair = from.zip(to)?;
        let matches = |rule: &&Rule| (rule.from, rule.to) == pair && rule.port.is_none_or(|only| only == port);
        self.rules.iter().find(matches).map(|rule| rule.verdict)
    }

    /// The machine that has sent a socket's input, and the port that accepted the connection.
    pub fn origin(&self, id: SocketId) -> Option<(usize, u16)> {
        let peer = self.sockets.get(&id.peer())?;
        Some((peer.end.node()?, peer.port))
    }

    fn is_call_blocked(&self, id: SocketId) -> bool {
        self.blocked_calls.iter().any(|machines| {
            let ends = [id.caller(), id.caller().peer()];
            machines.map(Some) == ends.map(|end| self.sockets[&end].end.node())
        })
    }

    fn verdict_toward(&self, id: SocketId) -> Option<Verdict> {
        if self.is_call_blocked(id) {
            return Some(Verdict::Drop);
        }
        let (socket, peer) = (&self.sockets[&id], &self.sockets[&id.peer()]);
        self.verdict(peer.end.node(), socket.end.node(), socket.port).filter(|verdict| *verdict != Verdict::Refuse)
    }

    pub fn establish(&mut self, now_us: u64, caller: End, acceptor: End, port: u16) {
        let id = SocketId(self.next_id);
        self.next_id += 2;
        for (id, end) in [(id, caller), (id.peer(), acceptor)] {
            let socket = Socket {
                end,
                is_open: true,
                port,
                input: VecDeque::new(),
                input_bytes: 0,
                resets_on_close: false,
                has_gap: false,
            };
            self.sockets.insert(id, socket);
            self.open.insert(end, id);
        }
        if let (End::Link(..), Some(node)) = (caller, acceptor.node()) {
            self.push(now_us, id, Segment::SynAck(node));
        }
    }

    pub fn is_open(&self, end: End) -> bool {
        self.open.contains_key(&end)
    }

    /// The open sockets of a machine.
    pub fn ends_of(&self, node: usize) -> Vec<End> {
        self.open.keys().filter(|end| end.node() == Some(node)).copied().collect()
    }

    /// The owner of a socket that is open.
    pub fn owner(&self, id: SocketId) -> Option<End> {
        self.sockets.get(&id).filter(|socket| socket.is_open).map(|socket| socket.end)
    }

    /// Bytes that a write would take.
    pub fn room(&self, end: End) -> usize {
        let buffered = self.open.get(&end).map_or(usize::MAX, |id| self.sockets[&id.peer()].input_bytes);
        self.buffer_bytes.saturating_sub(buffered)
    }

    pub fn set_reset_on_close(&mut self, end: End, resets: bool) {
        if let Some(socket) = self.open.get(&end).and_then(|id| self.sockets.get_mut(id)) {
            socket.resets_on_close = resets;
        }
    }

    pub fn send(&mut self, now_us: u64, from: End, bytes: Vec<u8>) {
        if let Some(id) = self.open.get(&from) {
            self.push(now_us, id.peer(), Segment::Data(bytes));
        }
    }

    fn push(&mut self, now_us: u64, to: SocketId, segment: Segment) {
        let at = now_us + self.delay_us();
        let socket = self.sockets.get_mut(&to).expect("both sockets exist until both are closed");
        if socket.has_gap && !matches!(segment, Segment::Rst) {
            return;
        }
        let at = socket.input.back().map_or(at, |(last, _)| at.max(last + 1));
        if let Segment::Data(bytes) = &segment {
            socket.input_bytes += bytes.len();
        }
        socket.input.push_back((at, segment));
        self.due.push((at, to));
    }

    pub fn close(&mut self, now_us: u64, end: End) {
        let Some(id) = self.open.remove(&end) else { return };
        if !self.sockets[&id.peer()].is_open {
            self.sockets.remove(&id);
            self.sockets.remove(&id.peer());
            return;
        }
        let is_reachable = self.verdict_toward(id).is_none();
        let socket = self.sockets.get_mut(&id).expect("an open socket");
        socket.is_open = false;
        let has_unread = is_reachable && matches!(socket.input.front(), Some((at, Segment::Data(_))) if *at <= now_us);
        if has_unread || socket.resets_on_close {
            self.reset(now_us, id.peer());
        } else {
            self.push(now_us, id.peer(), Segment::Fin);
        }
    }

    /// A proxy between a machine and the other machines dies: both ends of each connection read EOF, and new ones are refused.
    pub fn close_from_the_middle(&mut self, now_us: u64, node: usize) {
        for end in self.ends_of(node) {
            let id = self.open[&end];
            let Some(other) = self.sockets[&id.peer()].end.node() else { continue };
            self.push(now_us, id, Segment::Fin);
            self.push(now_us, id.peer(), Segment::Fin);
            for (from, to) in [(node, other), (other, node)] {
                self.add_rule(Rule { from, to, port: None, verdict: Verdict::Refuse });
            }
        }
    }

    /// Resets a socket. Of its input only the part that has reached its receive buffer stays readable.
    fn reset(&mut self, now_us: u64, id: SocketId) {
        let mut room = if self.verdict_toward(id).is_some() { 0 } else { self.buffer_bytes / 2 };
        let socket = self.sockets.get_mut(&id).expect("a socket");
        let has_arrived = |(_, segment): &&(u64, Segment)| {
            let len = if let Segment::Data(bytes) = segment { bytes.len() } else { 1 };
            room.checked_sub(len).map(|left| room = left).is_some()
        };
        let arrived = socket.input.iter().take_while(has_arrived).count();
        socket.input.truncate(arrived);
        self.push(now_us, id, Segment::Rst);
    }

    /// The next segment that the socket's owner can read.
    pub fn receive(&mut self, now_us: u64, id: SocketId) -> Option<Segment> {
        let (_, next) = self.sockets.get(&id)?.input.front().filter(|(at, _)| *at <= now_us)?;
        let is_rst = matches!(next, Segment::Rst);
        let verdict = self.verdict_toward(id);
        let socket = self.sockets.get_mut(&id)?;
        if verdict == Some(Verdict::Drop) {
            return None;
        }
        if !socket.is_open || verdict == Some(Verdict::Reject) && !is_rst {
            socket.input.clear();
            socket.has_gap = true;
            if self.sockets[&id.peer()].is_open {
                self.reset(now_us, id.peer());
            }
            return None;
        }
        let (_, segment) = socket.input.pop_front()?;
        if let Segment::Data(bytes) = &segment {
            let was_full = socket.input_bytes >= self.buffer_bytes;
            socket.input_bytes -= bytes.len();
            self.writable.extend(self.sockets[&id.peer()].end.node().filter(|_| was_full));
        }
        Some(segment)
    }

    /// Does a DROP rule keep this socket's output from leaving its machine?
    pub fn is_output_dropped(&self, end: End) -> bool {
        self.open.get(&end).is_some_and(|id| self.verdict_toward(id.peer()) == Some(Verdict::Drop))
    }
}
