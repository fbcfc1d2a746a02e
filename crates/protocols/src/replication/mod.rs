//! Replication: the log of the stream, what is known of the replicas of this server, and the way to its own master.
//! Deliberately absent: sockets, commands, keys; `dispatch` carries out what follows from here. Called by `server`,
//! `dispatch` and `commands`.

pub mod ack_link;
pub mod early;
pub mod failover;
pub mod feed;
pub mod incoming;
pub mod incoming_file;
pub mod log;
pub mod master_link;
pub mod replicas;
pub mod retention;
pub mod spill_budget;
pub mod spool;
pub mod stream;
pub mod sync_replication;
pub mod temp_file;

#[doc(hidden)]
pub use sync_replication as quorum;

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use crate::base::commit::{PropagationOffset, ReplOffset};
use crate::base::rng::Rng;
use crate::base::time::MonoTime;
use crate::config::Config;

use failover::Failover;
use log::Log;
use master_link::Master;
use replicas::Replicas;
use retention::Places;
use temp_file::DiskQueue;

/// The name of a history that nobody has.
pub const NO_REPLID: &str = "0000000000000000000000000000000000000000";

/// Former names of the history that are remembered, at most.
const FORMER_REPLIDS_MAX: usize = 64;
const EARLIER_REPLIDS_MAX: usize = 16;
/// Pairs of offsets that are remembered, at most: beyond that they stand further apart.
const APPLIED_MAX: usize = 1000;

/// The smallest backlog that Redis makes. Who asks for no more wants nothing to be kept for replicas that are gone.
pub const BACKLOG_MIN: u64 = 16 << 10;

/// The state of replication.
pub struct Replication {
    /// The name of this data's history, 40 hexadecimal digits.
    pub replid: String,
    /// The name that it had before, and up to which offset that history is this one.
    pub replid2: String,
    /// All names that the data had since this process began, without the present one, the newest last.
    pub former_replids: VecDeque<String>,
    /// Names of the history older than `replid2`, the latest first, and the offsets that ended each name, as
    /// `second_repl_offset`: a replica may have slept through several failovers.
    earlier_replids: VecDeque<(String, i64)>,
    /// See `replid2`; -1 where there is no second name.
    pub second_repl_offset: i64,
    /// The stream.
    pub log: Log,
    /// Is the stream written? From the first replica on, until the last one has been gone for `repl-backlog-ttl`.
    pub is_active: bool,
    /// Work on temporary files, from the first on.
    pub disk_queue: Option<Arc<DiskQueue>>,
    /// Who replicates this server.
    pub replicas: Replicas,
    /// What the log keeps for replicas that are gone and may come back.
    pub places: Places,
    /// Whom this server replicates.
    pub master: Option<Box<Master>>,
    /// Is a replica about to take over?
    pub failover: Failover,
    /// Do name and offset tell of the data that are here? Not where a server that is to be a replica found no file.
    pub has_history: bool,
    /// Are the data at best a part of the master's, since its snapshot is being loaded or broke off?
    pub is_incomplete: bool,
    /// Did this process find no data file when it began, and follow nobody since?
    pub began_empty: bool,
    /// Offsets of propagation, and those of the master's stream that they stand for, where the append-only file is not known to be
    /// synced up to them.
    applied: VecDeque<(PropagationOffset, ReplOffset)>,
    applied_is_full: bool,
    fsynced: ReplOffset,
    /// Keys with a time to live that clients wrote on this writable replica, by database: no master deletes them.
    pub own_expiring: BTreeSet<(u16, Vec<u8>)>,
    /// The last of `own_expiring` that was looked at, unless the next look begins with the first.
    pub own_expired_to: Option<(u16, Vec<u8>)>,
    /// Is a part of the master's stream applied that the log does not count yet?
    pub is_applying: bool,
    /// Did what this replica executed since the last turn lead to other commands than the master's?
    pub has_diverged: bool,
    /// Has a command from the master failed since the last full sync? This replica then stays outside the in-sync set.
    pub has_failed_command: bool,
    /// Links to masters that were asked for.
    pub links_made: u64,
    /// The offset of the stream at which propagation's offset was zero: writes of clients are told by the latter.
    pub base: i64,
    /// The database that the stream in the files had selected, if this server began as a master with their history. None once the
    /// server was made a master.
    pub restored_db: Option<u16>,
    /// Since when no replica is connected.
    pub alone_since: Option<MonoTime>,
    /// When replicas were last pinged.
    pub last_ping: MonoTime,
    /// Not before this time is the log moved to a file again, after that failed.
    pub spill_again_at: MonoTime,
    /// Until when no spill file is written, because the disk was full.
    pub spill_suspended_until: MonoTime,
    /// `Disk::full_errors` at the last cron.
    pub disk_full_errors: u64,
    /// When waiting replicas last got a sign of life.
    pub last_sign: MonoTime,
    /// Does a client wait for replicas to acknowledge what they have?
    pub wants_ack: bool,
    /// The offset at which replicas are asked again without that, so that they can be sent more.
    pub ask_at: ReplOffset,
    /// The part of the log that asks replicas whether they have all before it.
    pub last_question: Range<ReplOffset>,
    /// Full syncs, partial ones, and partial ones that were refused.
    pub syncs: [u64; 3],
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
            applied: VecDeque::new(),
            applied_is_full: false,
            fsynced: ReplOffset::ZERO,
            own_expiring: BTreeSet::new(),
            own_expired_to: None,
            is_applying: false,
            has_diverged: false,
            has_failed_command: false,
            links_made: 0,
            base: 0,
            restored_db: None,
            alone_since: None,
            last_ping: MonoTime(0),
            spill_again_at: MonoTime(0),
            spill_suspended_until: MonoTime(0),
            disk_full_errors: 0,
            last_sign: MonoTime(0),
            wants_ack: false,
            ask_at: ReplOffset::MAX,
            last_question: Range::default(),
            syncs: [0; 3],
        }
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

    /// The offset of the stream.
    pub fn offset(&self) -> ReplOffset {
        self.log.end()
    }

    /// Has a replica all of the log that acknowledged this offset?
    pub fn is_all(&self, acknowledged: ReplOffset) -> bool {
        let (end, question) = (self.offset(), &self.last_question);
        acknowledged >= end || question.end == end && acknowledged >= question.start
    }

    /// The offset up to which the data here are a replica's, as other servers compare replicas by it.
    pub fn applied_offset(&self) -> ReplOffset {
        if self.is_incomplete { ReplOffset::ZERO } else { self.offset() }
    }

    /// May a file name the history of its data? After a failed command, a restart must not lead to a partial resync.
    pub fn is_resumable(&self) -> bool {
        self.is_active && self.has_history && !self.has_failed_command
    }

    /// The history and the offset of the data that are here, if other servers could go on from them, and the database that the stream
    /// has selected.
    pub fn position(&self) -> Option<(&str, ReplOffset, u16)> {
        let is_known = self.is_resumable() && !self.is_incomplete && !self.is_applying;
        let db = self.master.as_ref().map_or(0, |master| master.db);
        is_known.then(|| (self.replid.as_str(), self.log.end(), db))
    }

    /// The offset of the stream that corresponds to one of propagation.
    pub fn offset_of(&self, propagated: PropagationOffset) -> ReplOffset {
        ReplOffset(u64::try_from(propagated.0 as i64 + self.base).unwrap_or(0))
    }

    /// Notes that the stream is applied up to its present end, which an append-only file has once it is synced up to `propagated`.
    pub fn note_applied(&mut self, propagated: PropagationOffset) {
        let end = self.log.end();
        match self.applied.back_mut().filter(|(at, _)| *at == propagated || self.applied_is_full) {
            Some(last) => *last = (propagated, end),
            None => self.applied.push_back((propagated, end)),
        }
        self.applied_is_full = self.applied.len() >= APPLIED_MAX;
    }

    /// Forgets how far the stream is fsynced, since the data have been replaced.
    pub fn forget_applied(&mut self) {
        self.applied.clear();
        (self.applied_is_full, self.fsynced) = (false, ReplOffset::ZERO);
    }

    /// The offset up to which the master's stream is in an append-only file that is synced up to `synced`.
    pub fn fsynced_offset(&mut self, synced: PropagationOffset) -> ReplOffset {
        while self.applied.front().is_some_and(|&(propagated, _)| propagated <= synced) {
            self.fsynced = self.applied.pop_front().map_or(ReplOffset::ZERO, |(_, offset)| offset);
        }
        self.applied_is_full = self.applied.len() >= APPLIED_MAX;
        self.fsynced
    }

    /// The data go on without the master whose history this was: under a new name, while replicas of the old one may go on.
    pub fn shift_replid(&mut self, rng: &mut Rng) {
        let former = self.rename(rng);
        self.keep_second(former);
    }

    /// The history goes on under the name that a new master has given it.
    pub fn take_name(&mut self, replid: String) {
        let former = std::mem::replace(&mut self.replid, replid);
        self.keep_second(former);
    }

    fn keep_second(&mut self, former: String) {
        let second = std::mem::replace(&mut self.replid2, former);
        if self.second_repl_offset >= 0 {
            self.earlier_replids.truncate(EARLIER_REPLIDS_MAX - 1);
            self.earlier_replids.push_front((second, self.second_repl_offset));
        }
        self.second_repl_offset = self.log.end().0 as i64 + 1;
    }

    /// A history of its own begins.
    pub fn new_replid(&mut self, rng: &mut Rng) {
        self.rename(rng);
        self.forget_second();
    }

    /// Gives the history a new name, and returns the former one.
    fn rename(&mut self, rng: &mut Rng) -> String {
        let former = std::mem::replace(&mut self.replid, rng.hex_digits(40));
        if self.former_replids.len() == FORMER_REPLIDS_MAX {
            self.former_replids.pop_front();
        }
        self.former_replids.push_back(former.clone());
        former
    }

    /// Forgets the second name.
    pub fn forget_second(&mut self) {
        self.earlier_replids.clear();
        NO_REPLID.clone_into(&mut self.replid2);
        self.second_repl_offset = -1;
    }

    /// Do this server's data include the history `replid` up to `offset`, whether or not the backlog reaches back so far?
    pub fn includes(&self, replid: &str, offset: ReplOffset) -> bool {
        let is_current = replid.eq_ignore_ascii_case(&self.replid) && offset <= self.log.end();
        is_current || self.end_of_former(replid).is_some_and(|end| u64::try_from(end).is_ok_and(|end| offset.0 < end))
    }

    /// The offset, counted from one, of the first byte that was written after the history had this name.
    fn end_of_former(&self, replid: &str) -> Option<i64> {
        let second = (&self.replid2, self.second_repl_offset);
        let earlier = self.earlier_replids.iter().map(|(name, end)| (name, *end));
        // A history may have had one name twice: the later end counts.
        [second].into_iter().chain(earlier).find(|(name, _)| replid.eq_ignore_ascii_case(name)).map(|(_, end)| end)
    }

    /// Where a replica goes on that asks for the byte after `offset` of the history `replid`.
    ///
    /// # Errors
    /// Why it must have a full sync, as the log tells it.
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

    /// Forgets history that neither the backlog nor a replica needs.
    pub fn trim(&mut self, backlog_bytes: u64) {
        let backlog = self.log.end().saturating_sub(backlog_bytes);
        // What a new history lacks is kept for nobody.
        let log = &self.log;
        self.places.retain(|place| log.has(place.offset));
        let asks = self.master.is_none();
        let needed = self.replicas.iter().filter_map(|(_, replica)| match backlog_bytes > BACKLOG_MIN {
            true => replica.needs_from(asks),
            false => replica.lacks_from(),
        });
        let needed = needed.chain(self.places.first_offset()).min();
        self.log.forget_before(needed.unwrap_or(backlog).min(backlog));
    }
}
