//! Replication: the log of the stream, the state of this server's replicas, and the link to its own master.
//! Deliberately absent: sockets, commands, keys; `service::replication` executes the resulting actions. Called by
//! `state`, `service`, `dispatch` and `commands`.
//!
//! A *propagation offset* is a position in the writes that this process has produced for its AOF and its replicas.
//! Unlike a replication offset, it means nothing to other servers.

mod ack_link;
pub mod compression;
mod early;
mod failover;
mod features;
mod feed;
mod incoming;
mod incoming_file;
pub mod log;
pub mod master_link;
pub mod replicas;
mod retention;
pub mod spill_budget;
mod spool;
mod stream;
pub mod sync_replication;
mod temp_file;

pub use ack_link::AckLink;
pub use failover::{Failover, Target};
pub use features::{Feature, FeatureSet, rdb_version_to_assume};
pub use feed::{Completeness, Feed};
pub use incoming::{Destination, Incoming};
pub use incoming_file::IncomingFile;
pub use retention::{Absent, Place};
pub use spool::{Delivery, Sharing, Spool, SpoolReader, SpoolSink};
pub use stream::Stream;
pub use temp_file::DiskQueue;

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use crate::base::{DiskBudget, MonoTime, PropagationOffset, ReplOffset, Rng};
use crate::config::Config;

use compression::decoder::BadFrame;
use compression::{CompressionStats, Traffic};
use log::Log;
use master_link::{Master, Step};
use replicas::Replicas;
use retention::Places;

/// The null replication ID.
pub(crate) const NO_REPLID: &str = "0000000000000000000000000000000000000000";

/// The maximum length of `former_replids`.
const FORMER_REPLIDS_MAX: usize = 64;
/// The maximum length of `earlier_replids`.
const EARLIER_REPLIDS_MAX: usize = 16;
/// The maximum number of pairs in `applied`. At this limit, a new pair replaces the last.
const APPLIED_MAX: usize = 1000;

/// Redis's minimum backlog size. A setting at or below it means that nothing is retained for disconnected replicas.
pub const BACKLOG_MIN: u64 = 16 << 10;
/// The last word of `+CONTINUE` to a Russet replica, if the master has `Replication::has_redis_writes`.
pub const REDIS_WRITES_WORD: &str = "redis-stream";

/// A replication ID that preceded `replid2`.
struct EarlierReplid {
    replid: String,
    /// The end of its validity, as in `second_repl_offset`.
    end: i64,
}

/// Where the data that a master has loaded at its start end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartPosition {
    /// None if the files record no position. The offset is then zero.
    pub replid: Option<String>,
    pub offset: ReplOffset,
}

/// The master's stream is durable up to `stream` once the AOF is fsynced up to `propagated`.
#[derive(Clone, Copy)]
struct AppliedOffset {
    propagated: PropagationOffset,
    stream: ReplOffset,
}

/// The state of replication.
pub struct Replication {
    /// The replication ID, which names the dataset's history: 40 hexadecimal digits.
    pub replid: String,
    /// The previous replication ID, valid up to `second_repl_offset`.
    pub replid2: String,
    /// The replication IDs that this process has replaced with IDs of its own, newest last. They identify a replica
    /// whose data came from this process, and not from before a restart.
    pub former_replids: VecDeque<String>,
    /// Replication IDs older than `replid2`, newest first, each with its end offset as in `second_repl_offset`. They
    /// allow a partial resync of a replica that has missed several failovers.
    earlier_replids: VecDeque<EarlierReplid>,
    /// The offset up to which `replid2` is valid; -1 if there is no second ID.
    pub second_repl_offset: i64,
    /// The log of the replication stream.
    pub log: Log,
    /// Whether writes are appended to the replication log. This starts with the first replica, and stops when the last
    /// one has been gone for `repl-backlog-ttl`.
    pub is_active: bool,
    /// The queue for I/O on temporary files, created on first use.
    pub disk_queue: Option<Arc<DiskQueue>>,
    /// This server's replicas.
    pub replicas: Replicas,
    /// The offsets retained for disconnected replicas.
    pub places: Places,
    /// This server's master.
    pub master: Option<Box<Master>>,
    /// The state of FAILOVER.
    pub failover: Failover,
    /// Do the replication ID and offset describe the dataset? False on a replica that started without a data file.
    pub has_history: bool,
    /// Is the dataset incomplete, because the master's snapshot is being loaded or its load was aborted?
    pub is_incomplete: bool,
    /// Did this process start without a data file, and replicate no master since?
    pub began_empty: bool,
    /// Present if this process started as a master, and has been one ever since.
    pub start_position: Option<StartPosition>,
    /// Propagation offsets that are not yet known to be fsynced, each with its offset in the master's stream.
    applied: VecDeque<AppliedOffset>,
    applied_is_full: bool,
    fsynced: ReplOffset,
    /// The keys with a TTL that clients wrote on this writable replica, with their databases. The replica must expire
    /// them itself, because no master will.
    pub own_expiring: BTreeSet<(u16, Vec<u8>)>,
    /// The scan cursor of `own_expiring`: the last key checked, or None to start at the first.
    pub own_expired_to: Option<(u16, Vec<u8>)>,
    /// Whether a part of the master's stream has been applied but not yet appended to the log.
    pub is_applying: bool,
    /// Have the commands that this replica propagated since the last turn differed from the master's stream?
    pub has_diverged: bool,
    /// Has a command from the master failed since the last full sync? This replica then stays outside the in-sync set.
    pub has_failed_command: bool,
    /// Whether the master's stream may contain writes that Redis 8.12 or later has executed. The stream of a Russet
    /// master does if that master forwards such a stream, or has replaced such a server in a failover. Each sync takes
    /// it from the master.
    pub has_redis_writes: bool,
    /// The number of connections to masters that have been attempted.
    pub links_made: u64,
    /// The replication offset that corresponds to propagation offset zero. Client writes are tracked by propagation
    /// offset.
    pub base: i64,
    /// The replication stream's selected database as restored from the data files, if this server started as a master
    /// with their history. None after a promotion to master.
    pub restored_db: Option<u16>,
    /// Since when no replica has been connected.
    pub alone_since: Option<MonoTime>,
    /// When replicas were last pinged.
    pub last_ping: MonoTime,
    /// The earliest time to retry spilling the log after a failure.
    pub spill_again_at: MonoTime,
    /// Until when no spill file is written, because the disk was full.
    pub spill_suspended_until: MonoTime,
    /// `Disk::full_errors` at the last cron.
    pub disk_full_errors: u64,
    disk_budget: Arc<DiskBudget>,
    /// When the replicas that wait for a snapshot were last sent a keepalive.
    pub last_sign: MonoTime,
    /// Is a client waiting for acknowledgements from replicas?
    pub wants_ack: bool,
    /// The offset at which acknowledgements are requested even if no client waits, to advance the send windows.
    pub ask_at: ReplOffset,
    /// The offsets that the last acknowledgement request occupies in the replication log.
    pub last_question: Range<ReplOffset>,
    /// The numbers of full syncs, accepted partial resyncs and refused partial resyncs.
    pub syncs: [u64; 3],
    compression_stats: CompressionStats,
}

impl Replication {
    /// A master without replicas.
    pub fn new(replid: String) -> Replication {
        Replication {
            replid,
            replid2: NO_REPLID.to_owned(),
            earlier_replids: VecDeque::new(),
            former_replids: VecDeque::new(),
            second_repl_offset: -1,
            log: Log::default(),
            is_active: false,
            disk_queue: None,
            replicas: Replicas::default(),
            places: Places::default(),
            master: None,
            failover: Failover::None,
            has_history: true,
            is_incomplete: false,
            began_empty: false,
            start_position: None,
            applied: VecDeque::new(),
            applied_is_full: false,
            fsynced: ReplOffset::ZERO,
            own_expiring: BTreeSet::new(),
            own_expired_to: None,
            is_applying: false,
            has_diverged: false,
            has_failed_command: false,
            has_redis_writes: false,
            links_made: 0,
            base: 0,
            restored_db: None,
            alone_since: None,
            last_ping: MonoTime(0),
            spill_again_at: MonoTime(0),
            spill_suspended_until: MonoTime(0),
            disk_full_errors: 0,
            disk_budget: Arc::default(),
            last_sign: MonoTime(0),
            wants_ack: false,
            ask_at: ReplOffset::MAX,
            last_question: Range::default(),
            syncs: [0; 3],
            compression_stats: CompressionStats::default(),
        }
    }

    /// The budget of all spill files. Replies use what replication leaves.
    pub fn disk_budget(&self) -> &Arc<DiskBudget> {
        &self.disk_budget
    }

    pub fn compression_stats(&self) -> CompressionStats {
        self.compression_stats
    }

    pub fn reset_compression_stats(&mut self) {
        self.compression_stats = CompressionStats::default();
    }

    /// The replicas, and the counters of the frames that are sent to them.
    pub fn replicas_and_traffic(&mut self) -> (&mut Replicas, &mut Traffic) {
        (&mut self.replicas, &mut self.compression_stats.output)
    }

    /// Decodes and counts the next frame from the master. See `Master::decode_frame`.
    pub fn decode_frame(&mut self, steps: &mut Vec<Step>) -> Result<usize, BadFrame> {
        let Some(master) = &mut self.master else { return Ok(0) };
        master.decode_frame(&mut self.compression_stats.input, steps)
    }

    /// Does this server follow a master?
    #[inline]
    pub fn is_replica(&self) -> bool {
        self.master.is_some()
    }

    /// Is this a master that temporarily replicates a member of its in-sync set, to recover its data?
    #[inline]
    pub fn is_recovering(&self) -> bool {
        self.master.as_ref().is_some_and(|source| source.recovers_until.is_some())
    }

    /// The replication offset: the end of the replication log.
    pub fn offset(&self) -> ReplOffset {
        self.log.end()
    }

    /// Does this acknowledged offset cover the whole log, apart from a trailing acknowledgement request?
    pub fn is_all(&self, acknowledged: ReplOffset) -> bool {
        let end = self.offset();
        let request = &self.last_question;
        let lacks_only_request = request.end == end && acknowledged >= request.start;
        acknowledged >= end || lacks_only_request
    }

    /// The offset by which other servers rank this replica; zero while the dataset is incomplete.
    pub fn applied_offset(&self) -> ReplOffset {
        if self.is_incomplete { ReplOffset::ZERO } else { self.offset() }
    }

    /// May a data file record the replication ID and offset? It may not after a replicated command has failed, because
    /// a restart must then lead to a full sync.
    pub fn is_resumable(&self) -> bool {
        self.is_active && self.has_history && !self.has_failed_command
    }

    /// The replication ID, the offset and the stream's selected database, if a partial resync can start from them. On a
    /// master, the database is a placeholder 0: the caller substitutes the one that propagation last selected.
    pub fn position(&self) -> Option<(&str, ReplOffset, u16)> {
        let is_known = self.is_resumable() && !self.is_incomplete && !self.is_applying;
        let db = self.master.as_ref().map_or(0, |master| master.db);
        is_known.then(|| (self.replid.as_str(), self.log.end(), db))
    }

    /// Converts a propagation offset to a replication offset.
    pub fn offset_of(&self, propagated: PropagationOffset) -> ReplOffset {
        ReplOffset(u64::try_from(propagated.0 as i64 + self.base).unwrap_or(0))
    }

    /// Records that the stream is applied up to its current end, which is durable once the AOF is fsynced up to
    /// `propagated`.
    pub fn note_applied(&mut self, propagated: PropagationOffset) {
        let applied = AppliedOffset { propagated, stream: self.log.end() };
        // Replacing the last pair of a full queue is safe: its offset is only reported as durable later.
        match self.applied.back_mut() {
            Some(last) if last.propagated == propagated || self.applied_is_full => *last = applied,
            _ => self.applied.push_back(applied),
        }
        self.applied_is_full = self.applied.len() >= APPLIED_MAX;
    }

    /// Resets the fsynced offset after the dataset was replaced.
    pub fn forget_applied(&mut self) {
        self.applied.clear();
        self.applied_is_full = false;
        self.fsynced = ReplOffset::ZERO;
    }

    /// The replication offset that is durable in the AOF, given that the AOF is fsynced up to the propagation offset
    /// `synced`.
    pub fn fsynced_offset(&mut self, synced: PropagationOffset) -> ReplOffset {
        while let Some(applied) = self.applied.pop_front_if(|applied| applied.propagated <= synced) {
            self.fsynced = applied.stream;
        }
        self.applied_is_full = self.applied.len() >= APPLIED_MAX;
        self.fsynced
    }

    /// Continues the history under a newly generated replication ID, as when this server stops following its master.
    /// Replicas with the old ID can still partially resync.
    pub fn shift_replid(&mut self, rng: &mut Rng) {
        let former = self.rename(rng);
        self.keep_second(former);
    }

    /// Continues the history under a new master's replication ID.
    pub fn take_name(&mut self, replid: String) {
        let former = std::mem::replace(&mut self.replid, replid);
        self.keep_second(former);
    }

    /// Makes `former` the second replication ID, valid up to the current offset. The previous second ID is kept too.
    fn keep_second(&mut self, former: String) {
        let second = std::mem::replace(&mut self.replid2, former);
        if self.second_repl_offset >= 0 {
            self.earlier_replids.truncate(EARLIER_REPLIDS_MAX - 1);
            self.earlier_replids.push_front(EarlierReplid { replid: second, end: self.second_repl_offset });
        }
        // As in PSYNC, this offset counts from one: it names the first byte that is written under the new ID.
        self.second_repl_offset = self.log.end().0 as i64 + 1;
    }

    /// Starts a new, unrelated history.
    pub fn new_replid(&mut self, rng: &mut Rng) {
        self.rename(rng);
        self.forget_second();
    }

    /// Generates a new replication ID, and returns the former ID.
    fn rename(&mut self, rng: &mut Rng) -> String {
        let former = std::mem::replace(&mut self.replid, rng.hex_digits(40));
        if self.former_replids.len() == FORMER_REPLIDS_MAX {
            self.former_replids.pop_front();
        }
        self.former_replids.push_back(former.clone());
        former
    }

    /// Clears `replid2` and the earlier IDs.
    pub fn forget_second(&mut self) {
        self.earlier_replids.clear();
        NO_REPLID.clone_into(&mut self.replid2);
        self.second_repl_offset = -1;
    }

    /// Do this server's data include the history `replid` up to `offset`, whether or not the backlog reaches back so
    /// far?
    pub fn includes(&self, replid: &str, offset: ReplOffset) -> bool {
        let is_current = replid.eq_ignore_ascii_case(&self.replid) && offset <= self.log.end();
        is_current || self.end_of_former(replid).is_some_and(|end| u64::try_from(end).is_ok_and(|end| offset.0 < end))
    }

    /// The offset, counted from one, of the first byte that was written after `replid` was replaced. None if `replid`
    /// is neither `replid2` nor in `earlier_replids`.
    fn end_of_former(&self, replid: &str) -> Option<i64> {
        // An ID may occur twice. The search starts with the newest, so that its later end offset applies.
        if replid.eq_ignore_ascii_case(&self.replid2) {
            return Some(self.second_repl_offset);
        }
        let earlier = self.earlier_replids.iter().find(|earlier| replid.eq_ignore_ascii_case(&earlier.replid))?;
        Some(earlier.end)
    }

    /// Checks whether a replica can partially resync from the byte after `offset` of the history `replid`.
    ///
    /// # Errors
    /// The reason why a full sync is needed, as a log message.
    pub fn continue_from(&self, replid: &str, offset: ReplOffset) -> Result<(), String> {
        let wanted = offset + 1;
        if !replid.eq_ignore_ascii_case(&self.replid) {
            let Some(end) = self.end_of_former(replid) else {
                return Err(format!(
                    "Partial resynchronization not accepted: Replication ID mismatch (Replica asked for '{replid}', my \
                     replication IDs are '{}' and '{}')",
                    self.replid, self.replid2
                ));
            };
            if wanted.0 as i64 > end {
                return Err(format!(
                    "Partial resynchronization not accepted: Requested offset for second ID was {wanted}, but I can reply \
                     up to {end}",
                ));
            }
        }
        if !self.is_active || !self.log.has(offset) {
            return Err(format!(
                "Unable to partial resync with replica for lack of backlog (Replica request was: {wanted})."
            ));
        }
        Ok(())
    }

    /// Bytes that the log holds beyond its backlog, for replicas that are behind.
    pub fn excess_bytes(&self, config: &Config) -> usize {
        self.log.memory_bytes().saturating_sub(config.repl_backlog_size as usize)
    }

    /// Discards history that neither the backlog nor a replica needs.
    pub fn trim(&mut self, backlog_bytes: u64) {
        let backlog = self.log.end().saturating_sub(backlog_bytes);
        // Drop retained offsets that are outside the log, as after a change of history.
        let log = &self.log;
        self.places.retain(|place| log.has(place.offset));
        // A replica forwards its master's stream verbatim, so it cannot add requests for acknowledgements.
        let requests_acks = self.master.is_none();
        // With the minimum backlog, sent bytes are not kept for the case that a connection breaks.
        let keeps_sent_bytes = backlog_bytes > BACKLOG_MIN;
        let needed = self.replicas.iter().filter_map(|(_, replica)| {
            // `lacks_from` is the first unsent byte. `needs_from` also covers sent bytes that are not acknowledged.
            if keeps_sent_bytes { replica.needs_from(requests_acks) } else { replica.lacks_from() }
        });
        let needed = needed.chain(self.places.first_offset()).min();
        self.log.forget_before(needed.unwrap_or(backlog).min(backlog));
    }
}
