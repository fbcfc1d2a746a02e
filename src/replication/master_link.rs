//! A replica's link to its master, as a sans-I/O state machine: connect, handshake, PSYNC, snapshot transfer.

use crate::base::link::{LinkId, LinkOwner};
use crate::base::log;
use crate::base::time::MonoTime;

use super::ack_link::AckLink;
use super::early::{Early, Way};
use super::incoming::Incoming;
use super::quorum::wire::Introduction;
use super::stream::Stream;

/// Microseconds between two attempts after one that failed.
const RETRY_US: u64 = 1_000_000;
/// The same after a master has replied that it is about to be ready.
const QUICK_RETRY_US: u64 = 50_000;
/// The first and the longest delay after a full sync that was in vain. Every attempt costs the master a snapshot.
const SNAPSHOT_RETRY_US: (u64, u64) = (5_000_000, 120_000_000);
/// The largest offset that is accepted from a master or a file. It leaves headroom for signed arithmetic.
const OFFSET_MAX: u64 = 1 << 62;
/// Longest line of a reply.
const LINE_MAX: usize = 64 * 1024;
/// Length of the mark that ends a snapshot of unknown length.
const MARK_BYTES: usize = 40;

/// What this server says of itself when it greets its master.
#[derive(Clone, Debug, Default)]
pub struct Greeting {
    /// masteruser.
    pub user: Vec<u8>,
    /// masterauth.
    pub password: Vec<u8>,
    /// The port at which clients find this server.
    pub port: u16,
    /// replica-announce-ip.
    pub announced_ip: Vec<u8>,
    /// The version of Valkey whose files it reads.
    pub version: &'static str,
    /// The history that it has, and the offset up to which.
    pub replid: String,
    /// See `replid`; None asks for a full sync.
    pub offset: Option<u64>,
    /// Is the other server asked to become a master?
    pub is_failover: bool,
    /// Can this server take the snapshot on a second connection, in the ways of Redis and of Valkey?
    pub second_connection: (bool, bool),
    /// What this replica does if the master has lost data.
    pub offers: Offers,
    /// Set in cluster mode.
    pub cluster: Option<ClusterGreeting>,
    /// The offer to take part in synchronous replication.
    pub introduction: Introduction,
    /// Is this replica in its shard's in-sync set, and has `sync-replication`? Also set while a master recovers.
    pub is_member: bool,
}

/// What a replica offers to a master that has restarted with less data. Each is a capability in the handshake.
#[derive(Clone, Copy, Debug, Default)]
pub struct Offers {
    /// It wants `-EMPTYMASTER` instead of a full sync from a master that has restarted without data.
    pub keeps_data: bool,
    /// It can be elected in place of such a master.
    pub replaces_empty: bool,
    /// It can be elected in place of a master that has crashed and loaded older data.
    pub replaces_stale: bool,
    /// It has restarted too, or saw the master shut down.
    pub follows_planned_stop: bool,
    /// It is itself such a master, and asks a member of its in-sync set for the data.
    pub is_recovering: bool,
}

/// The part of the handshake that identifies both nodes.
#[derive(Clone, Debug, Default)]
pub struct ClusterGreeting {
    /// The node that this replica means to replicate.
    pub master_id: String,
    /// This node.
    pub node_id: String,
    /// Names this replication link.
    pub stream_token: String,
}

/// A replica's stance toward a master that has restarted without its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    None,
    /// The replica keeps its data until then.
    Until(MonoTime),
    /// The next full sync is accepted.
    Waived,
}

/// What is to be done next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this to the master.
    Send(Vec<u8>),
    /// Send this on the link that is to bring the stream while this one brings the snapshot.
    SendForStream(Vec<u8>),
    /// Make another link, which is to bring the snapshot.
    ConnectAgain,
    /// The stream goes on where it was; the history may have a new name.
    Continue(Option<String>),
    /// A snapshot comes of this history, as it was at this offset; of so many bytes, if the master knows.
    FullSync { replid: String, offset: u64, size: Option<u64> },
    /// Bytes of the snapshot.
    Snapshot(Vec<u8>),
    /// The snapshot is complete.
    SnapshotEnd,
    /// Give the link up, and try again later.
    GiveUp,
    /// The other server does not become a master: do not try again.
    Rejected,
    /// The other server is a master already: ask again for its stream alone.
    TakenOver,
    /// The master started without data so long ago, and waits for this replica to decide.
    EmptyMaster { uptime_us: u64, has_keys: bool },
}

/// How far the way is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Not connected.
    Connect,
    /// A connection is being made.
    Connecting,
    /// PING was sent.
    Ping,
    /// AUTH and so many REPLCONFs were sent, and are not all answered.
    Greeted { auth: bool, left: usize },
    /// `REPLCONF cluster-master` was sent.
    Identifying,
    /// `REPLCONF sync-shard` was sent.
    CheckingShard,
    /// CLUSTER MYID was sent, since the master does not know that option.
    AskingId,
    /// PSYNC was sent.
    Psync,
    /// A snapshot is announced, of this history at this offset.
    SnapshotHeader { replid: String, offset: u64 },
    /// A snapshot of so many bytes comes.
    SnapshotByLength { left: u64 },
    /// A snapshot comes that ends with this mark.
    SnapshotByMark { mark: Vec<u8> },
    /// The snapshot is being loaded.
    Loading,
    /// The stream comes.
    Connected,
}

/// A link that closes so soon after it was requested is brief. After so many in a row, the next attempt is delayed.
const BRIEF_LINK_US: u64 = 100_000;
const BRIEF_LINKS_MAX: u8 = 5;

/// A master and the way to it.
pub struct Master {
    /// Where it is.
    pub host: String,
    /// Where it is.
    pub port: u16,
    /// How far the way is.
    pub phase: Phase,
    /// The link, while there is one.
    pub link: Option<LinkId>,
    /// The local address and the descriptor of that link's socket, for CLIENT LIST.
    pub(crate) socket: (String, i64),
    /// Not before this time is another connection made.
    pub retry_at: MonoTime,
    /// When the latest connection attempt began.
    attempt_at: MonoTime,
    /// How many consecutive links have closed within `BRIEF_LINK_US`.
    brief_links: u8,
    /// When anything last came.
    pub last_io: MonoTime,
    /// Since when the link is down, if it was ever up.
    pub down_since: Option<MonoTime>,
    /// Bytes of the snapshot: all, if that is known, and those that came.
    pub snapshot_bytes: (Option<u64>, u64),
    /// The snapshot that is being received or loaded.
    pub incoming: Option<Incoming>,
    /// When it was last told how far this replica is.
    pub last_ack: MonoTime,
    /// What it was told then.
    pub acked_offset: u64,
    /// Is the link gone, and not all applied that came on it?
    pub has_ended: bool,
    /// How far the stream was at the last look at what is due.
    pub looked_at_offset: u64,
    /// Since when the stream comes.
    pub up_since: Option<MonoTime>,
    /// What has come of the stream.
    pub stream: Stream,
    /// What comes of the stream before the snapshot is loaded.
    pub early: Early,
    /// Full syncs over two connections that have failed in a row.
    failures_with_second: u8,
    /// The database that the stream selected.
    pub db: u16,
    /// The client as which the stream is executed.
    pub client: Option<u64>,
    /// Are the data here this master's? Not before the first sync after REPLICAOF.
    pub is_trusted_with_data: bool,
    pub(crate) refusal: Refusal,
    /// Must the data be saved aside before the next sync?
    pub(crate) needs_safety_copy: bool,
    /// Did it answer the last PSYNC by yielding to this replica?
    pub(crate) has_yielded: bool,
    /// Has an operator named this master? Then it may belong to any shard.
    pub(crate) is_operators_choice: bool,
    /// Set if it is the member from which a master recovers: the offset at which the copy is complete.
    pub(crate) recovers_until: Option<u64>,
    /// Did it fail to confirm, on the last link, that it belongs to this replica's shard?
    is_unconfirmed: bool,
    /// Full syncs in a row that this replica has refused for that reason.
    pub(crate) foreign_syncs: u32,
    /// Full syncs in quick succession that failed commands have caused.
    repairs: u32,
    /// Did it answer the last PSYNC with `-TRYAGAIN`, because it is taking over the in-sync set?
    is_nearly_ready: bool,
    /// Does it close this link cleanly only when this replica has all acknowledged writes (`service::replication::in_sync`)?
    pub(crate) proves_sync: bool,
    /// Did the link end with a clean EOF, while `has_ended`?
    pub(crate) has_eof: bool,
    /// Did the last link that was up end with that proof?
    pub(crate) has_complete_stream: bool,
    pub(crate) ack_link: AckLink,
    /// Did this replica drop the link, and writes that it had received, because it could not persist them? Set until
    /// the link is up again.
    pub awaits_disk: bool,
    /// Consecutive snapshots whose content this server cannot load.
    pub(crate) unsupported_snapshots: u32,
    /// Bytes that are neither a whole line nor surely of the snapshot.
    rest: Vec<u8>,
}

/// Writes a request.
pub fn write_request(out: &mut Vec<u8>, argv: &[&[u8]]) {
    out.extend_from_slice(format!("*{}\r\n", argv.len()).as_bytes());
    for arg in argv {
        out.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
        out.extend_from_slice(arg);
        out.extend_from_slice(b"\r\n");
    }
}

/// The delay after a full sync that was in vain, given the number of such syncs before it.
fn snapshot_retry_us(earlier: u32) -> u64 {
    SNAPSHOT_RETRY_US.0.saturating_mul(2u64.saturating_pow(earlier)).min(SNAPSHOT_RETRY_US.1)
}

/// Parses a replication offset.
pub(crate) fn parse_offset(text: &str) -> Option<u64> {
    text.parse().ok().filter(|offset| *offset <= OFFSET_MAX)
}

impl Master {
    /// The way to a master begins.
    pub fn new(host: String, port: u16, now: MonoTime) -> Master {
        Master {
            host,
            port,
            phase: Phase::Connect,
            link: None,
            socket: (String::new(), -1),
            retry_at: now,
            attempt_at: now,
            brief_links: 0,
            last_io: now,
            down_since: None,
            snapshot_bytes: (None, 0),
            incoming: None,
            last_ack: now,
            acked_offset: 0,
            has_ended: false,
            looked_at_offset: 0,
            up_since: None,
            stream: Stream::default(),
            early: Early::default(),
            failures_with_second: 0,
            db: 0,
            client: None,
            is_trusted_with_data: false,
            refusal: Refusal::None,
            needs_safety_copy: false,
            has_yielded: false,
            is_operators_choice: false,
            recovers_until: None,
            is_unconfirmed: false,
            foreign_syncs: 0,
            repairs: 0,
            is_nearly_ready: false,
            proves_sync: false,
            has_eof: false,
            has_complete_stream: false,
            ack_link: AckLink::default(),
            awaits_disk: false,
            unsupported_snapshots: 0,
            rest: Vec::new(),
        }
    }

    /// Is the stream coming?
    pub fn is_up(&self) -> bool {
        self.phase == Phase::Connected
    }

    /// Does this replica keep its data instead of syncing with a master that lacks them?
    pub(crate) fn is_refused(&self, now: MonoTime) -> bool {
        self.has_yielded || self.foreign_syncs > 0 || matches!(self.refusal, Refusal::Until(until) if now < until)
    }

    /// Is a second connection offered for the next full sync? A master that twice did not serve two may serve one.
    pub fn may_try_second(&self) -> bool {
        self.failures_with_second < 2
    }

    /// Is a snapshot on its way, or being loaded?
    pub fn is_syncing(&self) -> bool {
        matches!(
            self.phase,
            Phase::SnapshotHeader { .. }
                | Phase::SnapshotByLength { .. }
                | Phase::SnapshotByMark { .. }
                | Phase::Loading
        )
    }

    /// The state of the link as ROLE names it.
    pub fn state_name(&self) -> &'static str {
        match self.phase {
            Phase::Connect => "connect",
            Phase::Connecting => "connecting",
            Phase::Ping | Phase::Greeted { .. } | Phase::Psync => "handshake",
            Phase::Identifying | Phase::CheckingShard | Phase::AskingId => "handshake",
            Phase::Connected => "connected",
            _ => "sync",
        }
    }

    /// Is it time to connect? Then this is the link to ask for.
    pub fn begin_connecting(&mut self, now: MonoTime, number: u64) -> Option<LinkId> {
        if self.phase != Phase::Connect || now < self.retry_at {
            return None;
        }
        let link = LinkId { owner: LinkOwner::Master, number };
        (self.phase, self.link, self.last_io, self.attempt_at) = (Phase::Connecting, Some(link), now, now);
        self.rest.clear();
        Some(link)
    }

    /// Another link for the snapshot is asked for, while the first one goes on as the stream's.
    pub fn begin_second(&mut self, number: u64) -> LinkId {
        let link = LinkId { owner: LinkOwner::Master, number };
        (self.phase, self.early.link) = (Phase::Connecting, self.link.replace(link));
        link
    }

    /// The snapshot has come on a second link: the first one is the only one again. Returns the second one, to be closed.
    pub fn end_second(&mut self) -> Option<LinkId> {
        let first = self.early.link.take()?;
        self.link.replace(first)
    }

    /// The link is there.
    pub fn handle_opened(&mut self, now: MonoTime, greeting: &Greeting) -> Step {
        self.last_io = now;
        if let Some(way) = self.early.way {
            let (text, left) = greet_again(greeting, way);
            self.phase = Phase::Greeted { auth: !greeting.password.is_empty(), left };
            return Step::Send(text);
        }
        self.phase = Phase::Ping;
        log::notice("Non blocking connect for SYNC fired the event.");
        let mut out = Vec::new();
        write_request(&mut out, &[b"PING"]);
        Step::Send(out)
    }

    /// The link is gone, or given up. What came of the stream and is not applied is asked for again.
    pub fn handle_closed(&mut self, now: MonoTime) {
        // A link that was up is reconnected at once, unless the master keeps closing it, as when an ACL rule refuses its ACKs.
        let is_brief = self.is_up() && now.since(self.attempt_at) < BRIEF_LINK_US;
        self.brief_links = if is_brief { self.brief_links.saturating_add(1) } else { 0 };
        let retry_us = match std::mem::take(&mut self.is_nearly_ready) {
            true => QUICK_RETRY_US,
            // A refused full sync has cost the other server a snapshot.
            false if self.phase == Phase::Psync && self.foreign_syncs > 1 => snapshot_retry_us(self.foreign_syncs - 2),
            false => RETRY_US,
        };
        self.retry_at = if self.is_up() && self.brief_links <= BRIEF_LINKS_MAX { now } else { now.plus_us(retry_us) };
        if self.is_up() {
            // What the master did since is unknown, even if nobody noticed that the link was silent.
            self.down_since = Some(self.last_io);
            self.has_complete_stream =
                self.proves_sync && self.has_eof && self.stream.is_empty() && self.early.bytes() == 0;
        }
        let has_failed = self.early.way.is_some() && !self.is_up() && self.phase != Phase::Loading;
        self.failures_with_second = if has_failed { self.failures_with_second.saturating_add(1) } else { 0 };
        (self.phase, self.link, self.has_ended) = (Phase::Connect, None, false);
        (self.proves_sync, self.has_eof) = (false, false);
        self.rest.clear();
        self.stream.clear();
        self.early.clear();
    }

    /// Delays the next attempt after a snapshot that this server cannot load. Returns the delay in seconds.
    pub(crate) fn back_off(&mut self, now: MonoTime) -> u64 {
        let delay = snapshot_retry_us(self.unsupported_snapshots);
        self.unsupported_snapshots = self.unsupported_snapshots.saturating_add(1);
        self.retry_at = now.plus_us(delay);
        delay / 1_000_000
    }

    /// Schedules the full sync after a failed command: at once, unless the last one has helped only briefly.
    pub(crate) fn schedule_repair(&mut self, now: MonoTime) {
        if self.up_since.is_some_and(|since| now.since(since) > SNAPSHOT_RETRY_US.1) {
            self.repairs = 0;
        }
        self.retry_at = now.plus_us(self.repairs.checked_sub(1).map_or(0, snapshot_retry_us));
        self.repairs = self.repairs.saturating_add(1);
    }

    /// Has nothing come for longer than `timeout_us`?
    pub fn is_silent(&self, now: MonoTime, timeout_us: u64) -> bool {
        self.link.is_some() && self.phase != Phase::Loading && now.since(self.last_io) > timeout_us
    }

    /// Takes bytes of the link in. What follows from them is added to `steps`, in order. Of the stream, bytes gather in
    /// `stream`.
    pub fn handle_received(&mut self, now: MonoTime, bytes: &[u8], greeting: &Greeting, steps: &mut Vec<Step>) {
        self.last_io = now;
        if self.is_up() || self.phase == Phase::Loading {
            return self.handle_stream(now, bytes, steps);
        }
        self.rest.extend_from_slice(bytes);
        loop {
            match &mut self.phase {
                Phase::Connected | Phase::Loading => {
                    let rest = std::mem::take(&mut self.rest);
                    // Nothing follows a snapshot on a link of its own.
                    if self.early.way.is_none() {
                        self.stream.push(&rest);
                    }
                    return;
                }
                Phase::SnapshotByLength { left } => {
                    let count = self.rest.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                    *left -= count as u64;
                    let is_end = *left == 0;
                    let after = self.rest.split_off(count);
                    self.snapshot(steps, after, is_end);
                    if !is_end {
                        return;
                    }
                }
                Phase::SnapshotByMark { mark } => {
                    let found = memchr::memmem::find(&self.rest, mark);
                    let sure = found.unwrap_or_else(|| self.rest.len().saturating_sub(MARK_BYTES - 1));
                    let mut after = self.rest.split_off(sure);
                    if found.is_some() {
                        after.drain(..MARK_BYTES);
                    }
                    self.snapshot(steps, after, found.is_some());
                    if found.is_none() {
                        return;
                    }
                }
                _ => {
                    let Some(end) = memchr::memchr(b'\n', &self.rest) else {
                        if self.rest.len() > LINE_MAX {
                            steps.push(Step::GiveUp);
                        }
                        return;
                    };
                    let after = self.rest.split_off(end + 1);
                    let line = std::mem::replace(&mut self.rest, after);
                    let line = line.trim_ascii_end();
                    // An empty line says that the master is at work.
                    if !line.is_empty() {
                        let step = self.handle_line(&String::from_utf8_lossy(line), greeting);
                        let gives_up = matches!(
                            step,
                            Some(Step::GiveUp | Step::Rejected | Step::TakenOver | Step::EmptyMaster { .. })
                        );
                        let is_first = step == Some(Step::ConnectAgain);
                        steps.extend(step);
                        if is_first {
                            let rest = std::mem::take(&mut self.rest);
                            return self.handle_stream(now, &rest, steps);
                        }
                        if gives_up {
                            return;
                        }
                    }
                }
            }
        }
    }

    /// Takes bytes of the stream in, also those that come before the snapshot is loaded.
    pub fn handle_stream(&mut self, now: MonoTime, bytes: &[u8], steps: &mut Vec<Step>) {
        self.last_io = now;
        if self.early.is_empty() && (self.is_up() || self.early.way.is_none()) {
            return self.stream.push(bytes);
        }
        if self.early.push(bytes).is_err() {
            log::warning("MASTER rejected the PSYNC of a dual-channel full sync");
            steps.push(Step::GiveUp);
        }
        steps.extend(self.early.poll_request().map(Step::SendForStream));
    }

    fn snapshot(&mut self, steps: &mut Vec<Step>, after: Vec<u8>, is_end: bool) {
        let bytes = std::mem::replace(&mut self.rest, after);
        self.snapshot_bytes.1 += bytes.len() as u64;
        if !bytes.is_empty() {
            steps.push(Step::Snapshot(bytes));
        }
        if is_end {
            self.phase = Phase::Loading;
            steps.push(Step::SnapshotEnd);
        }
    }

    fn handle_line(&mut self, line: &str, greeting: &Greeting) -> Option<Step> {
        let error = line.strip_prefix('-');
        match &mut self.phase {
            Phase::Ping => {
                let tolerated = ["NOAUTH", "NOPERM", "ERR operation not permitted"];
                if error.is_some_and(|error| !tolerated.iter().any(|start| error.starts_with(start))) {
                    log::warning(&format!("Error reply to PING from master: '{line}'"));
                    return Some(Step::GiveUp);
                }
                log::notice("Master replied to PING, replication can continue...");
                let (text, left) = greet(greeting);
                self.phase = Phase::Greeted { auth: !greeting.password.is_empty(), left };
                Some(Step::Send(text))
            }
            Phase::Greeted { auth, left } => {
                if std::mem::take(auth) {
                    if error.is_some() {
                        log::warning(&format!("Unable to AUTH to MASTER: {line}"));
                        return Some(Step::GiveUp);
                    }
                } else if let Some(error) = error {
                    if self.early.way.is_some() {
                        log::warning(&format!("MASTER rejected the RDB channel: {error}"));
                        return Some(Step::GiveUp);
                    }
                    log::notice(&format!("(Non critical) Master does not understand an option of REPLCONF: {error}"));
                }
                *left -= 1;
                (*left == 0).then(|| self.identify(greeting))
            }
            Phase::Identifying | Phase::AskingId => self.handle_identity(line, greeting),
            Phase::CheckingShard => {
                self.is_unconfirmed = error.is_some();
                Some(self.ask(greeting))
            }
            Phase::Psync => {
                if self.refuses_full_sync(line, greeting) {
                    return Some(Step::GiveUp);
                }
                let step = self.handle_answer(line, greeting);
                if !greeting.is_failover || step != Some(Step::GiveUp) {
                    return step;
                }
                // It took over when it was asked before, and the answer was lost.
                let is_master = self.is_nearly_ready || line.contains("PSYNC FAILOVER can't be sent to a master");
                Some(if is_master { Step::TakenOver } else { Step::Rejected })
            }
            Phase::SnapshotHeader { replid, offset } => {
                let (replid, offset) = (std::mem::take(replid), *offset);
                let header = line.strip_prefix('$');
                let mark = header.and_then(|header| header.strip_prefix("EOF:"));
                let (phase, size) = match (mark, header.and_then(|header| header.parse::<u64>().ok())) {
                    (Some(mark), _) if mark.len() == MARK_BYTES => {
                        (Phase::SnapshotByMark { mark: mark.as_bytes().to_vec() }, None)
                    }
                    (None, Some(left)) => (Phase::SnapshotByLength { left }, Some(left)),
                    _ => {
                        log::warning(&format!("MASTER aborted replication with an error: {line}"));
                        return Some(Step::GiveUp);
                    }
                };
                (self.phase, self.snapshot_bytes) = (phase, (size, 0));
                Some(Step::FullSync { replid, offset, size })
            }
            _ => Some(Step::GiveUp),
        }
    }

    /// Checks that the master's address still belongs to the master, or outside a cluster to the shard of the in-sync set.
    fn identify(&mut self, greeting: &Greeting) -> Step {
        if self.early.way.is_some() {
            return self.ask(greeting);
        }
        let Some(cluster) = &greeting.cluster else {
            self.is_unconfirmed = false;
            if greeting.introduction.shard.is_empty() || greeting.is_failover || self.is_operators_choice {
                return self.ask(greeting);
            }
            self.phase = Phase::CheckingShard;
            let mut out = Vec::new();
            write_request(&mut out, &[b"REPLCONF", b"sync-shard", greeting.introduction.shard.as_bytes()]);
            return Step::Send(out);
        };
        self.phase = Phase::Identifying;
        let ClusterGreeting { master_id, node_id, stream_token } = cluster;
        let words = ["REPLCONF", "cluster-master", master_id, "cluster-replica", node_id, "stream-token", stream_token];
        let mut out = Vec::new();
        write_request(&mut out, &words.map(str::as_bytes));
        Step::Send(out)
    }

    fn handle_identity(&mut self, line: &str, greeting: &Greeting) -> Option<Step> {
        let expected = greeting.cluster.as_ref().map_or("", |cluster| &cluster.master_id);
        let is_master = match self.phase {
            Phase::Identifying if line.starts_with("-WRONGNODE") => false,
            Phase::Identifying if line != "+OK" => {
                self.phase = Phase::AskingId;
                let mut out = Vec::new();
                write_request(&mut out, &[b"CLUSTER", b"MYID"]);
                return Some(Step::Send(out));
            }
            Phase::Identifying => {
                self.proves_sync = true;
                true
            }
            _ if line.starts_with('$') => return None,
            // The replication user may lack the permission. Redis does not check at all.
            _ => line == expected || line.starts_with('-') && !line.contains("cluster support disabled"),
        };
        if !is_master {
            log::warning(&format!(
                "The server at {}:{} is not node {expected}; not syncing from it",
                self.host, self.port
            ));
            return Some(Step::GiveUp);
        }
        Some(self.ask(greeting))
    }

    /// Would this reply to PSYNC replace a member's data by those of a server that may belong to another shard? An older
    /// master of the same shard cannot confirm it either, but soon drops this replica from the set.
    fn refuses_full_sync(&mut self, line: &str, greeting: &Greeting) -> bool {
        let is_full_sync = line.starts_with('+') && !line.starts_with("+CONTINUE");
        if !(is_full_sync && self.is_unconfirmed && greeting.is_member) {
            self.foreign_syncs *= u32::from(self.is_unconfirmed && line.starts_with('-'));
            return false;
        }
        let (host, port) = (&self.host, self.port);
        log::warning(&format!(
            "Refusing a full sync: this replica is in an in-sync set, and {host}:{port} does not confirm that it belongs to \
             the same shard. REPLICAOF {host} {port} discards this replica's data and syncs anyway"
        ));
        self.foreign_syncs = self.foreign_syncs.saturating_add(1);
        true
    }

    fn ask(&mut self, greeting: &Greeting) -> Step {
        self.phase = Phase::Psync;
        let mut out = Vec::new();
        match self.early.way {
            None => {}
            Some(Way::Redis(_)) => {
                write_request(&mut out, &[b"PSYNC", b"?", b"-1"]);
                return Step::Send(out);
            }
            Some(Way::Valkey) => return Step::Send(b"SYNC\r\n".to_vec()),
        }
        let (replid, offset) = match greeting.offset {
            Some(offset) => (greeting.replid.as_str(), (offset + 1).to_string()),
            None => ("?", "-1".to_owned()),
        };
        log::notice(&format!("Trying a partial resynchronization (request {replid}:{offset})."));
        let failover: &[&[u8]] = if greeting.is_failover { &[b"FAILOVER"] } else { &[] };
        write_request(&mut out, &[&[b"PSYNC", replid.as_bytes(), offset.as_bytes()], failover].concat());
        Step::Send(out)
    }

    fn handle_answer(&mut self, line: &str, greeting: &Greeting) -> Option<Step> {
        let mut words = line.split_ascii_whitespace();
        self.has_yielded = false;
        self.has_complete_stream &= line.starts_with('-');
        match words.next() {
            Some("-YIELDING") => {
                log::notice("MASTER has restarted with less data than this replica has, and waits for its election");
                self.has_yielded = true;
                Some(Step::GiveUp)
            }
            Some("-TRYAGAIN") => {
                log::notice(&format!("Master is currently unable to PSYNC but should be in the future: {line}"));
                self.is_nearly_ready = true;
                Some(Step::GiveUp)
            }
            Some("-EMPTYMASTER") => {
                let uptime_ms: u64 = words.next().and_then(|ms| ms.parse().ok()).unwrap_or(0);
                Some(Step::EmptyMaster {
                    uptime_us: uptime_ms.saturating_mul(1000),
                    has_keys: words.next() == Some("1"),
                })
            }
            Some("+FULLRESYNC") => {
                let replid = words.next().filter(|replid| replid.len() == 40);
                let offset = words.next().and_then(parse_offset);
                let (Some(replid), Some(offset)) = (replid, offset) else {
                    log::warning("Master replied with wrong +FULLRESYNC syntax.");
                    return Some(Step::GiveUp);
                };
                log::notice(&format!("Full resync from master: {replid}:{offset}"));
                self.phase = Phase::SnapshotHeader { replid: replid.to_owned(), offset };
                None
            }
            Some("+RDBCHANNELSYNC") if self.early.way.is_none() => {
                let client = words.next().and_then(|client| client.parse().ok());
                Some(self.split(client.map(Way::Redis)))
            }
            Some("+DUALCHANNELSYNC") if self.early.way.is_none() => Some(self.split(Some(Way::Valkey))),
            Some(word) if word.starts_with("$ENDOFF:") => Some(self.ask_for_stream(line)),
            // Only valid in reply to a request for a partial resync.
            Some("+CONTINUE") if greeting.offset.is_some() && self.early.way.is_none() => {
                log::notice("Successful partial resynchronization with master.");
                self.phase = Phase::Connected;
                Some(Step::Continue(words.next().filter(|replid| replid.len() == 40).map(str::to_owned)))
            }
            // The master cannot serve for now.
            Some("-NOMASTERLINK" | "-LOADING" | "-MASTERDOWN") => {
                log::notice(&format!("Master is currently unable to PSYNC but should be in the future: {line}"));
                Some(Step::GiveUp)
            }
            _ => {
                log::notice(&format!("Unexpected reply to PSYNC from master: {line}"));
                Some(Step::GiveUp)
            }
        }
    }
}

impl Master {
    /// The master wants to send the snapshot on another connection.
    fn split(&mut self, way: Option<Way>) -> Step {
        let Some(way) = way else { return Step::GiveUp };
        log::notice("PSYNC is not possible, initialize RDB channel.");
        self.early.clear();
        (self.early.way, self.early.peak) = (Some(way), 0);
        Step::ConnectAgain
    }

    /// `$ENDOFF:offset replid db client` tells where the stream goes on behind the snapshot: it is asked for on the first connection.
    fn ask_for_stream(&mut self, line: &str) -> Step {
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        let offset = words[0].split_once(':').and_then(|(_, offset)| parse_offset(offset));
        let (Some(offset), [_, replid, _, client]) = (offset, words.as_slice()) else {
            log::warning("Master replied with wrong $ENDOFF syntax.");
            return Step::GiveUp;
        };
        if replid.len() != 40 || self.early.way != Some(Way::Valkey) {
            return Step::GiveUp;
        }
        self.phase = Phase::SnapshotHeader { replid: (*replid).to_owned(), offset };
        let (mut first, mut second) = (Vec::new(), Vec::new());
        write_request(&mut first, &[b"REPLCONF", b"set-rdb-client-id", client.as_bytes()]);
        write_request(&mut second, &[b"PSYNC", replid.as_bytes(), (offset + 1).to_string().as_bytes()]);
        self.early.expect_replies(second);
        Step::SendForStream(first)
    }
}

/// The request that logs in to the master, if there is to be one.
pub(super) fn login(greeting: &Greeting) -> Option<Vec<&[u8]>> {
    match (greeting.user.is_empty(), greeting.password.is_empty()) {
        (_, true) => None,
        (true, false) => Some(vec![b"AUTH", &greeting.password]),
        (false, false) => Some(vec![b"AUTH", &greeting.user, &greeting.password]),
    }
}

/// What a second connection begins with, and how many replies that has.
fn greet_again(greeting: &Greeting, way: Way) -> (Vec<u8>, usize) {
    let mut out = Vec::new();
    let login = login(greeting);
    login.iter().for_each(|argv| write_request(&mut out, argv));
    let (port, stream) = (greeting.port.to_string(), if let Way::Redis(client) = way { client } else { 0 }.to_string());
    let mut words: Vec<&[u8]> =
        vec![b"REPLCONF", b"capa", b"eof", b"capa", b"russet", b"rdb-only", b"1", b"rdb-channel", b"1"];
    match way {
        Way::Redis(_) => words.extend([b"main-ch-client-id", stream.as_bytes()]),
        Way::Valkey => words.extend([&b"version"[..], greeting.version.as_bytes()]),
    }
    words.extend([&b"listening-port"[..], port.as_bytes()]);
    if !greeting.announced_ip.is_empty() {
        words.extend([&b"ip-address"[..], &greeting.announced_ip]);
    }
    write_request(&mut out, &words);
    (out, 1 + usize::from(login.is_some()))
}

/// What follows the answer to PING, all at once, and how many replies it has.
fn greet(greeting: &Greeting) -> (Vec<u8>, usize) {
    let mut out = Vec::new();
    let mut replies = 0;
    let mut request = |argv: &[&[u8]]| {
        write_request(&mut out, argv);
        replies += 1;
    };
    if let Some(argv) = login(greeting) {
        request(&argv);
    }
    request(&[b"REPLCONF", b"listening-port", greeting.port.to_string().as_bytes()]);
    if !greeting.announced_ip.is_empty() {
        request(&[b"REPLCONF", b"ip-address", &greeting.announced_ip]);
    }
    let mut capabilities: Vec<&[u8]> = vec![b"REPLCONF", b"capa", b"eof", b"capa", b"psync2", b"capa", b"russet"];
    let (redis, valkey) = greeting.second_connection;
    let Offers { keeps_data, replaces_empty, replaces_stale, follows_planned_stop, is_recovering } = greeting.offers;
    let optional = [
        (redis, "rdb-channel-repl"),
        (valkey, "dual-channel"),
        (keeps_data, "keep-data"),
        (replaces_empty, "replace-empty"),
        (replaces_stale, "replace-stale"),
        (follows_planned_stop, "planned-stop"),
        (is_recovering, "recover"),
    ];
    for (_, name) in optional.into_iter().filter(|(has, _)| *has) {
        capabilities.extend([b"capa", name.as_bytes()]);
    }
    let introduction = greeting.introduction.emit();
    capabilities.extend([b"capa", introduction.as_bytes()]);
    request(&capabilities);
    request(&[b"REPLCONF", b"version", greeting.version.as_bytes()]);
    (out, replies)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: MonoTime = MonoTime(5_000_000);
    const ID: &str = "0123456789012345678901234567890123456789";

    fn greeted(greeting: &Greeting) -> Master {
        let mut master = Master::new("here".to_owned(), 1, NOW);
        assert!(master.begin_connecting(NOW, 7).is_some() && master.begin_connecting(NOW, 8).is_none());
        assert_eq!(master.handle_opened(NOW, greeting), Step::Send(b"*1\r\n$4\r\nPING\r\n".to_vec()));
        let mut steps = Vec::new();
        master.handle_received(NOW, b"+PONG\r\n+OK\r\n", greeting, &mut steps);
        master.handle_received(NOW, b"+OK\r\n-ERR Unrecognized REPLCONF option: version\r\n", greeting, &mut steps);
        assert_eq!((steps.len(), &master.phase), (2, &Phase::Psync));
        master
    }

    #[test]
    fn a_snapshot_ends_with_its_mark_wherever_the_bytes_are_cut() {
        let (greeting, mark) = (Greeting::default(), "m".repeat(MARK_BYTES));
        let text = format!("+FULLRESYNC {ID} 77\r\n\n\n$EOF:{mark}\r\nREDISmmmm{mark}*1\r\n$4\r\nping\r\n");
        for step in 1..text.len() {
            let mut master = greeted(&greeting);
            let mut steps = Vec::new();
            for part in text.as_bytes().chunks(step) {
                master.handle_received(NOW, part, &greeting, &mut steps);
            }
            assert_eq!(steps[0], Step::FullSync { replid: ID.to_owned(), offset: 77, size: None });
            let bytes: Vec<u8> = steps
                .iter()
                .filter_map(|step| if let Step::Snapshot(bytes) = step { Some(bytes) } else { None })
                .flatten()
                .copied()
                .collect();
            // The mark's first occurrence ends the snapshot; a master draws one that is not in it.
            assert_eq!((bytes.as_slice(), steps.last()), (&b"REDIS"[..], Some(&Step::SnapshotEnd)));
            assert_eq!(master.stream.len(), 14 + 4);
        }
    }

    #[test]
    fn a_snapshot_of_known_length_is_followed_by_the_stream() {
        let greeting = Greeting::default();
        let mut master = greeted(&greeting);
        let mut steps = Vec::new();
        let text = format!("+FULLRESYNC {ID} 0\r\n$5\r\nREDIS*1\r\n");
        master.handle_received(NOW, text.as_bytes(), &greeting, &mut steps);
        assert_eq!(steps[1..], [Step::Snapshot(b"REDIS".to_vec()), Step::SnapshotEnd]);
        assert_eq!((master.phase, master.stream.len()), (Phase::Loading, 4));
    }

    #[test]
    fn unsupported_snapshots_back_off_exponentially() {
        let mut master = Master::new("here".to_owned(), 1, NOW);
        assert_eq!([(); 7].map(|()| master.back_off(NOW)), [5, 10, 20, 40, 80, 120, 120]);
        assert!(master.begin_connecting(NOW.plus_us(119 * RETRY_US), 1).is_none());
    }

    #[test]
    fn what_a_master_refuses_is_tried_again_later() {
        for answer in ["-LOADING wait\r\n", "-ERR unknown command\r\n", "+FULLRESYNC short 1\r\n", "+WHAT\r\n"] {
            let greeting = Greeting::default();
            let mut master = greeted(&greeting);
            let mut steps = Vec::new();
            master.handle_received(NOW, answer.as_bytes(), &greeting, &mut steps);
            assert_eq!(steps, [Step::GiveUp]);
            master.handle_closed(NOW);
            assert!(master.begin_connecting(NOW, 9).is_none());
            assert!(master.begin_connecting(NOW.plus_us(RETRY_US), 9).is_some());
        }
    }
}
