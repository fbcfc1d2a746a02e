//! A replica's link to its master, as a sans-I/O state machine: connect, handshake, PSYNC, snapshot transfer.
//!
//! ```text
//! Connect ──> Connecting ──> Ping ──> Greeted ──> (Identifying, AskingId or CheckingShard) ──> Psync
//! Psync ── +CONTINUE ──> Connected
//! Psync ── +FULLRESYNC ──> SnapshotHeader ──> SnapshotByLength or SnapshotByMark ──> Loading ──> Connected
//! Psync ── a dual-channel sync ──> Connecting (the second link) ──> Greeted ──> Psync
//! ```
//!
//! Every phase returns to `Connect` when the link closes.
//!
//! In a *dual-channel* sync, a second link carries the snapshot, while `early` buffers the stream of the first.

mod frames;
mod handshake;

use crate::base::{LinkId, LinkOwner, MonoTime, ReplOffset, log};

use super::ack_link::AckLink;
use super::early::{Early, Way};
use super::incoming::Incoming;
use super::stream::Stream;

pub use crate::resp::client::write_request;
use frames::Compression;
pub(super) use handshake::login;
pub use handshake::{ClusterGreeting, Greeting, Offers};

/// The retry delay after a failed attempt, in microseconds.
const RETRY_US: u64 = 1_000_000;
/// The retry delay after a master has replied that it will be ready shortly.
const QUICK_RETRY_US: u64 = 50_000;
/// The initial and the maximum retry delay after a full sync that was refused, could not be loaded, or was soon
/// followed by a failed command. The delay grows because every attempt costs the master a snapshot.
const SNAPSHOT_RETRY_US_MIN: u64 = 5_000_000;
const SNAPSHOT_RETRY_US_MAX: u64 = 120_000_000;
/// The largest offset that is accepted from a master or a file. It leaves headroom for signed arithmetic.
const OFFSET_MAX: u64 = 1 << 62;
/// The maximum length of a reply line.
const LINE_MAX: usize = 64 * 1024;
/// Length of the mark that ends a snapshot of unknown length.
const MARK_BYTES: usize = 40;

/// How a replica responds to a master that has restarted without its data, or with older data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    None,
    /// The replica keeps its data until this deadline.
    Until(MonoTime),
    /// The next full sync is accepted.
    Waived,
}

/// The state of the copy that a replica saves before a resync replaces data that may exist nowhere else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SafetyCopy {
    NotNeeded,
    Due,
    /// Every attempt since `since` has failed.
    Failing {
        since: MonoTime,
        retry_at: MonoTime,
    },
    /// The attempts have failed for so long that the operator must act. They continue meanwhile.
    Overdue {
        retry_at: MonoTime,
    },
}

/// An action for the caller to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send these bytes to the master.
    Send(Vec<u8>),
    /// Send these bytes on the main link of a dual-channel sync, which carries the replication stream.
    SendForStream(Vec<u8>),
    /// Open a second link for the snapshot.
    ConnectAgain,
    /// The master has accepted a partial resync. The value is its replication ID, if the reply included one.
    Continue(Option<String>),
    /// A full sync begins, with the snapshot's replication ID, and its offset and size if the master knows them.
    FullSync { replid: String, offset: Option<ReplOffset>, size: Option<u64> },
    /// Bytes of the snapshot.
    Snapshot(Vec<u8>),
    /// The snapshot is complete.
    SnapshotEnd,
    /// Close the link, and retry later.
    GiveUp,
    /// The failover target refused the promotion: do not retry.
    Rejected,
    /// The failover target is a master already: repeat PSYNC without FAILOVER.
    TakenOver,
    /// The master started without data `uptime_us` ago, and waits for this replica to decide whether to accept a full
    /// sync.
    EmptyMaster { uptime_us: u64, has_keys: bool },
    /// The master has restarted with older data than this replica has. For `wait_us`, it accepts no write, so that this
    /// replica can be promoted.
    StaleMaster { wait_us: u64 },
}

/// The state of the link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Not connected.
    Connect,
    /// A connection is being made.
    Connecting,
    /// PING was sent.
    Ping,
    /// AUTH and the REPLCONFs were sent, and `left` replies are outstanding.
    Greeted { auth: bool, left: usize },
    /// `REPLCONF cluster-master` was sent.
    Identifying,
    /// `REPLCONF sync-shard` was sent.
    CheckingShard,
    /// CLUSTER MYID was sent, because the master does not support `REPLCONF cluster-master`.
    AskingId,
    /// HELLO was sent, because the master runs Redis, and a partial resync has no snapshot that names its version.
    AskingVersion,
    /// PSYNC was sent.
    Psync,
    /// A snapshot with this replication ID and offset was announced.
    SnapshotHeader { replid: String, offset: Option<ReplOffset> },
    /// Receiving a snapshot of known length.
    SnapshotByLength { left: u64 },
    /// Receiving a snapshot that ends with this mark.
    SnapshotByMark { mark: Vec<u8> },
    /// The snapshot is being loaded.
    Loading,
    /// Receiving the stream.
    Connected,
}

/// A link that closes within this time of its connection attempt counts as short-lived. After more than
/// `BRIEF_LINKS_MAX` such links in a row, the next attempt is delayed.
const BRIEF_LINK_US: u64 = 100_000;
const BRIEF_LINKS_MAX: u8 = 5;

/// A master and the link to it.
pub struct Master {
    /// The master's host.
    pub host: String,
    /// The master's port.
    pub port: u16,
    /// The state of the link.
    pub phase: Phase,
    /// The link, while there is one.
    pub link: Option<LinkId>,
    /// The local address and the descriptor of that link's socket, for CLIENT LIST.
    pub socket: (String, i64),
    /// The earliest time of the next connection attempt.
    pub retry_at: MonoTime,
    /// When the latest connection attempt began.
    attempt_at: MonoTime,
    /// How many consecutive links have closed within `BRIEF_LINK_US`.
    brief_links: u8,
    /// When data was last received.
    pub last_io: MonoTime,
    /// Since when the link is down, if it was ever up.
    pub down_since: Option<MonoTime>,
    /// The snapshot's total size, if known, and the bytes received.
    pub snapshot_bytes: (Option<u64>, u64),
    /// The snapshot that is being received or loaded.
    pub incoming: Option<Incoming>,
    /// When the last acknowledgement was sent.
    pub last_ack: MonoTime,
    /// The offset in the last acknowledgement.
    pub acked_offset: ReplOffset,
    /// Has the link closed with received commands still to be applied?
    pub has_ended: bool,
    /// The replication offset at the last periodic check, to detect an idle stream.
    pub looked_at_offset: ReplOffset,
    /// When the link came up.
    pub up_since: Option<MonoTime>,
    /// The received part of the stream.
    pub stream: Stream,
    /// The part of the stream that arrives before the snapshot is loaded.
    pub early: Early,
    /// Consecutive failed dual-channel syncs.
    failures_with_second: u8,
    /// The database that the replication stream last selected.
    pub db: u16,
    /// The ID of the client that executes the commands of the replication stream.
    pub client: Option<u64>,
    /// Whether the dataset came from this master. False until the first sync after REPLICAOF. Only if it is true does
    /// the replica refuse to sync with a master that has restarted empty, because that master has then lost these data.
    pub is_trusted_with_data: bool,
    pub refusal: Refusal,
    pub safety_copy: SafetyCopy,
    /// Did the master answer the last PSYNC by yielding, that is, by asking for this replica's election because the
    /// replica has more data?
    pub has_yielded: bool,
    /// Did the master refuse the last PSYNC because it pins other databases?
    pub(crate) has_pinning_conflict: bool,
    /// Whether an operator, and not a sentinel, chose this master with REPLICAOF, in which case it may belong to any
    /// shard. It is cleared when the link comes up.
    pub is_operators_choice: bool,
    /// Set while this server is a restarted master that recovers its data from a member of its in-sync set. The value
    /// is the offset at which the copy is complete.
    pub recovers_until: Option<ReplOffset>,
    /// Did the master fail to confirm, on the last link, that it belongs to this replica's shard?
    is_shard_unconfirmed: bool,
    /// The number of consecutive full syncs that this replica refused because the master did not confirm its shard.
    pub foreign_syncs: u32,
    /// The number of full syncs in quick succession that were triggered by failed replicated commands.
    repairs: u32,
    /// Did the master answer the last PSYNC with `-TRYAGAIN`, because it is taking over the in-sync set?
    is_nearly_ready: bool,
    /// Whether a snapshot would be loaded directly from the socket. Compression then costs more time than it saves.
    pub(crate) loads_directly: bool,
    /// Whether a clean EOF on this link proves that this replica has all acknowledged writes (see
    /// `service::replication::in_sync`).
    pub proves_sync: bool,
    /// Whether the last handshake has shown that the master runs Redis, and neither Valkey nor Russet.
    pub is_redis: bool,
    /// Whether the stream that the last partial resync has continued may contain writes that Redis 8.12 or later has
    /// executed. None if the master runs Redis and has not revealed its version.
    pub continues_redis_writes: Option<bool>,
    /// Whether the link ended with a clean EOF. Meaningful only while `has_ended` is set.
    pub has_eof: bool,
    /// Whether the last established link ended with a clean EOF that proves this replica has all acknowledged writes.
    pub has_complete_stream: bool,
    pub ack_link: AckLink,
    /// Did this replica drop the link, and writes that it had received, because it could not persist them? Set until
    /// the link is up again.
    pub awaits_disk: bool,
    /// Consecutive snapshots whose content this server cannot load.
    pub unsupported_snapshots: u32,
    /// Unprocessed input: an incomplete line, or bytes that may begin the snapshot's end mark.
    rest: Vec<u8>,
    compression: Compression,
}

/// The retry delay in microseconds after a wasted full sync. `earlier` is the number of wasted syncs before it, each of
/// which doubles the delay.
fn snapshot_retry_us(earlier: u32) -> u64 {
    SNAPSHOT_RETRY_US_MIN.saturating_mul(2u64.saturating_pow(earlier)).min(SNAPSHOT_RETRY_US_MAX)
}

/// Parses a replication offset.
pub fn parse_offset(text: &str) -> Option<ReplOffset> {
    text.parse().ok().filter(|offset| *offset <= OFFSET_MAX).map(ReplOffset)
}

impl Master {
    /// A master that is not connected yet.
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
            acked_offset: ReplOffset::ZERO,
            has_ended: false,
            looked_at_offset: ReplOffset::ZERO,
            up_since: None,
            stream: Stream::default(),
            early: Early::default(),
            failures_with_second: 0,
            db: 0,
            client: None,
            is_trusted_with_data: false,
            refusal: Refusal::None,
            safety_copy: SafetyCopy::NotNeeded,
            has_yielded: false,
            has_pinning_conflict: false,
            is_operators_choice: false,
            recovers_until: None,
            is_shard_unconfirmed: false,
            foreign_syncs: 0,
            repairs: 0,
            is_nearly_ready: false,
            loads_directly: false,
            proves_sync: false,
            is_redis: false,
            continues_redis_writes: None,
            has_eof: false,
            has_complete_stream: false,
            ack_link: AckLink::default(),
            awaits_disk: false,
            unsupported_snapshots: 0,
            rest: Vec::new(),
            compression: Compression::Off,
        }
    }

    /// Did the master refuse the last handshake because of `cluster-pinned-databases`?
    pub fn has_pinning_conflict(&self) -> bool {
        self.has_pinning_conflict
    }

    /// Chooses whether the next handshake asks for an uncompressed snapshot.
    pub fn set_loads_directly(&mut self, loads_directly: bool) {
        self.loads_directly = loads_directly;
    }

    /// Has the master chosen a dual-channel sync? This stays true after the sync, until the link closes.
    fn uses_dual_channel(&self) -> bool {
        self.dual_channel_protocol().is_some()
    }

    /// Whether the dual-channel sync follows Redis's protocol or Valkey's. None without such a sync.
    fn dual_channel_protocol(&self) -> Option<Way> {
        self.early.way
    }

    /// Is the link up and receiving the stream?
    pub fn is_up(&self) -> bool {
        self.phase == Phase::Connected
    }

    /// Does this replica keep its data instead of syncing with a master that lacks them?
    pub fn is_refused(&self, now: MonoTime) -> bool {
        // The master has less data and awaits this replica's election, may belong to another shard, or restarted empty.
        self.has_yielded || self.foreign_syncs > 0 || matches!(self.refusal, Refusal::Until(until) if now < until)
    }

    /// Does the resync wait because the safety copy has failed?
    pub fn has_failed_safety_copy(&self) -> bool {
        matches!(self.safety_copy, SafetyCopy::Failing { .. } | SafetyCopy::Overdue { .. })
    }

    /// Does this replica wait for the operator, because it cannot save its safety copy?
    pub fn is_safety_copy_overdue(&self) -> bool {
        matches!(self.safety_copy, SafetyCopy::Overdue { .. })
    }

    /// Whether to offer dual-channel sync for the next full sync. After two consecutive failures it is not offered,
    /// because a sync over a single connection may still work.
    pub fn may_try_second(&self) -> bool {
        self.failures_with_second < 2
    }

    /// Is a snapshot being received or loaded?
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
            Phase::Identifying | Phase::CheckingShard | Phase::AskingId | Phase::AskingVersion => "handshake",
            Phase::Connected => "connected",
            _ => "sync",
        }
    }

    /// Returns the link to open, if a connection attempt is due. `number` is a new ID for that link.
    pub fn begin_connecting(&mut self, now: MonoTime, number: u64) -> Option<LinkId> {
        if self.phase != Phase::Connect || now < self.retry_at {
            return None;
        }
        let link = LinkId { owner: LinkOwner::Master, number };
        self.phase = Phase::Connecting;
        self.link = Some(link);
        self.last_io = now;
        self.attempt_at = now;
        self.rest.clear();
        Some(link)
    }

    /// Returns a second link to open for the snapshot. The first link stays open for the stream.
    pub fn begin_second(&mut self, number: u64) -> LinkId {
        let link = LinkId { owner: LinkOwner::Master, number };
        self.phase = Phase::Connecting;
        self.early.link = self.link.replace(link);
        link
    }

    /// Switches back to the main link after the snapshot transfer. Returns the second link, to be closed.
    pub fn end_second(&mut self) -> Option<LinkId> {
        let first = self.early.link.take()?;
        self.link.replace(first)
    }

    /// Handles a lost or aborted link. Unapplied bytes of the stream are discarded and requested again.
    pub fn handle_closed(&mut self, now: MonoTime) {
        let is_brief = self.is_up() && now.since(self.attempt_at) < BRIEF_LINK_US;
        self.brief_links = if is_brief { self.brief_links.saturating_add(1) } else { 0 };
        self.retry_at = now.plus_us(self.retry_delay_us());
        self.is_nearly_ready = false;
        if self.is_up() {
            // Count the link as down since the last input: this replica lacks the master's later writes, even if it
            // noticed the failure only afterwards.
            self.down_since = Some(self.last_io);
            // The EOF proves nothing if unapplied bytes remain, because they are discarded below.
            let is_all_applied = self.undecoded_bytes() == 0 && self.stream.is_empty() && self.early.bytes() == 0;
            self.has_complete_stream = self.proves_sync && self.has_eof && is_all_applied;
        }
        // Once the snapshot has arrived, the second link has worked, so a later failure does not count against it.
        let has_dual_channel_failed = self.uses_dual_channel() && !self.is_up() && self.phase != Phase::Loading;
        self.failures_with_second =
            if has_dual_channel_failed { self.failures_with_second.saturating_add(1) } else { 0 };
        self.phase = Phase::Connect;
        self.link = None;
        self.has_ended = false;
        self.proves_sync = false;
        self.has_eof = false;
        self.compression = Compression::Off;
        self.rest.clear();
        self.stream.clear();
        self.early.clear();
    }

    /// The delay before the next attempt, if the link closes in its current phase.
    fn retry_delay_us(&self) -> u64 {
        // A link that was up is reconnected at once, unless the master keeps closing it, as when an ACL rule refuses
        // its acknowledgements.
        if self.is_up() && self.brief_links <= BRIEF_LINKS_MAX {
            return 0;
        }
        if self.is_nearly_ready {
            return QUICK_RETRY_US;
        }
        // Back off from the second refusal on, because each refused full sync has cost the other server a snapshot.
        if self.phase == Phase::Psync && self.foreign_syncs >= 2 {
            return snapshot_retry_us(self.foreign_syncs - 2);
        }
        RETRY_US
    }

    /// Delays the next attempt after a snapshot that this server cannot load. Returns the delay in seconds. Call it
    /// after `handle_closed`, which would overwrite `retry_at`.
    pub fn back_off(&mut self, now: MonoTime) -> u64 {
        let delay = snapshot_retry_us(self.unsupported_snapshots);
        self.unsupported_snapshots = self.unsupported_snapshots.saturating_add(1);
        self.retry_at = now.plus_us(delay);
        delay / 1_000_000
    }

    /// Sets the time of the reconnection for a *repair*: the full sync after a replicated command has failed. It is
    /// immediate, unless the previous repair was recent. The caller has already closed the link.
    pub fn schedule_repair(&mut self, now: MonoTime) {
        // A link that has lasted longer than the longest delay shows that the last repair worked, so the backoff
        // restarts.
        if self.up_since.is_some_and(|since| now.since(since) > SNAPSHOT_RETRY_US_MAX) {
            self.repairs = 0;
        }
        let delay_us = if self.repairs == 0 { 0 } else { snapshot_retry_us(self.repairs - 1) };
        self.retry_at = now.plus_us(delay_us);
        self.repairs = self.repairs.saturating_add(1);
    }

    /// Has nothing been received for longer than `timeout_us`?
    pub fn is_silent(&self, now: MonoTime, timeout_us: u64) -> bool {
        // Loading does not count as silence, because this replica may not be reading the link during the load.
        self.link.is_some() && self.phase != Phase::Loading && now.since(self.last_io) > timeout_us
    }

    /// Processes received bytes, and appends the resulting actions to `steps`. Stream bytes are buffered in `stream`.
    pub fn handle_received(&mut self, now: MonoTime, bytes: &[u8], greeting: &Greeting, steps: &mut Vec<Step>) {
        self.last_io = now;
        match &mut self.compression {
            Compression::Active(decoder) => decoder.push(bytes),
            _ => self.handle_plain(now, bytes, greeting, steps),
        }
    }

    /// Processes bytes that were received without compression, or have been decoded.
    fn handle_plain(&mut self, now: MonoTime, bytes: &[u8], greeting: &Greeting, steps: &mut Vec<Step>) {
        if self.is_up() || self.phase == Phase::Loading {
            self.handle_stream(now, bytes, steps);
            return;
        }
        self.rest.extend_from_slice(bytes);
        loop {
            match &mut self.phase {
                Phase::Connected | Phase::Loading => {
                    let rest = std::mem::take(&mut self.rest);
                    // A dedicated snapshot connection carries nothing after the snapshot.
                    if !self.uses_dual_channel() {
                        self.stream.push(&rest);
                    }
                    return;
                }
                Phase::SnapshotByLength { left } => {
                    let count = self.rest.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                    *left -= count as u64;
                    let is_end = *left == 0;
                    let after = self.rest.split_off(count);
                    self.emit_snapshot_bytes(steps, after, is_end);
                    if !is_end {
                        return;
                    }
                }
                Phase::SnapshotByMark { mark } => {
                    let found = memchr::memmem::find(&self.rest, mark);
                    // Without a match, the last bytes may be the start of the mark, so they are held back.
                    let snapshot_len = found.unwrap_or_else(|| self.rest.len().saturating_sub(MARK_BYTES - 1));
                    let mut after = self.rest.split_off(snapshot_len);
                    if found.is_some() {
                        after.drain(..MARK_BYTES);
                    }
                    self.emit_snapshot_bytes(steps, after, found.is_some());
                    if found.is_none() {
                        return;
                    }
                }
                _ => {
                    let may_continue = self.handle_next_line(now, greeting, steps);
                    if !may_continue {
                        return;
                    }
                    self.begin_frames_if_due();
                }
            }
        }
    }

    /// Handles the next reply line in `rest`. Returns false if it is incomplete, or ends the handshake on this link.
    fn handle_next_line(&mut self, now: MonoTime, greeting: &Greeting, steps: &mut Vec<Step>) -> bool {
        let Some(end) = memchr::memchr(b'\n', &self.rest) else {
            if self.rest.len() > LINE_MAX {
                steps.push(Step::GiveUp);
            }
            return false;
        };
        let after = self.rest.split_off(end + 1);
        let line = std::mem::replace(&mut self.rest, after);
        let line = line.trim_ascii_end();
        // An empty line is a keepalive.
        if line.is_empty() {
            return true;
        }
        let Some(step) = self.handle_line(&String::from_utf8_lossy(line), greeting) else { return true };
        let is_aborted = matches!(step, Step::GiveUp | Step::Rejected | Step::TakenOver | Step::EmptyMaster { .. });
        let starts_dual_channel = step == Step::ConnectAgain;
        steps.push(step);
        if starts_dual_channel {
            // From now on, this link carries only the stream.
            let rest = std::mem::take(&mut self.rest);
            self.handle_stream(now, &rest, steps);
            return false;
        }
        !is_aborted
    }

    /// Buffers bytes of the stream, including those that arrive before the snapshot is loaded.
    pub fn handle_stream(&mut self, now: MonoTime, bytes: &[u8], steps: &mut Vec<Step>) {
        self.last_io = now;
        let is_dual_channel_sync = self.uses_dual_channel() && !self.is_up();
        // After such a sync, new bytes must still queue behind those that it has buffered.
        if !is_dual_channel_sync && self.early.is_empty() {
            self.stream.push(bytes);
            return;
        }
        if self.early.push(bytes).is_err() {
            log::warning("MASTER rejected the PSYNC of a dual-channel full sync");
            steps.push(Step::GiveUp);
        }
        // In Valkey's protocol, PSYNC follows on this link once the master has answered the preceding REPLCONF.
        if let Some(request) = self.early.poll_request() {
            steps.push(Step::SendForStream(request));
        }
    }

    /// Passes on `rest` as bytes of the snapshot, and keeps `after` as the unprocessed input.
    fn emit_snapshot_bytes(&mut self, steps: &mut Vec<Step>, after: Vec<u8>, is_end: bool) {
        let bytes = std::mem::replace(&mut self.rest, after);
        let (_total_bytes, received_bytes) = &mut self.snapshot_bytes;
        *received_bytes += bytes.len() as u64;
        if !bytes.is_empty() {
            steps.push(Step::Snapshot(bytes));
        }
        if is_end {
            self.phase = Phase::Loading;
            steps.push(Step::SnapshotEnd);
        }
    }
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
            assert_eq!(steps[0], Step::FullSync { replid: ID.to_owned(), offset: Some(ReplOffset(77)), size: None });
            let bytes: Vec<u8> = steps
                .iter()
                .filter_map(|step| if let Step::Snapshot(bytes) = step { Some(bytes) } else { None })
                .flatten()
                .copied()
                .collect();
            // The mark's first occurrence ends the snapshot; a master picks a mark that is not in the data.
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
    fn a_handshake_that_the_master_refuses_is_retried_later() {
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
