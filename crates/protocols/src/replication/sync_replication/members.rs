//! A master's view of its replicas: which writes are committed, how long its lease lasts, and which replicas should
//! join or leave the set.
//!
//! ```text
//! outsider ── catches up in time ──> joining ── has the earlier writes, and a record names it ──> listed
//! joining ── is silent or lags ──> outsider
//! listed ── is silent or lags, and a record without it is stored ──> outsider
//! ```
//!
//! Writes wait for the joining and the listed replicas.
//!
//! The *record* is the list of the in-sync set's members that a quorum stores. A `CopyId` identifies a replica by its
//! copy of the data. A *lease* is a replica's promise not to serve as a master for some time.

use std::collections::{BTreeMap, VecDeque};

use super::record::{CopyId, Member};
use super::wire::Ack;
use super::{HEARTBEAT_US, LEASE_US};
use crate::base::{CommitEpoch, MonoTime, ReplOffset};

/// The master starts to wait for a replica's acknowledgements once that replica catches up with the log within this
/// time.
const CATCH_UP_US: u64 = 2 * HEARTBEAT_US;
/// A member that has been silent for this long is dropped early if a different copy of the data answers from its
/// address, as after a full sync, or if its address is the master's own.
const REPLACED_US: u64 = 2 * HEARTBEAT_US;
/// Beyond this many uncommitted batches, further ones are merged into the last.
const BATCHES_MAX: usize = 4096;

/// The writes of one event loop iteration.
#[derive(Clone, Copy, Debug)]
struct Batch {
    epoch: CommitEpoch,
    /// The replication offset after these writes.
    end: ReplOffset,
    at: MonoTime,
}

#[derive(Debug, Default)]
struct Peer {
    address: String,
    acknowledged: Option<ReplOffset>,
    lease_until: MonoTime,
    /// The arrival time of the replica's last heartbeat echo that was fast enough to sustain a lease.
    heard_at: MonoTime,
    /// Whether the committed or the proposed record lists this replica as a member.
    is_listed: bool,
    /// Set while the master waits for this replica although the record does not list it yet. The value is the offset up
    /// to which writes were committed without the replica.
    joins_from: Option<ReplOffset>,
    /// The time from which the replica's lag is measured.
    waited_since: MonoTime,
    target: Option<CatchUpTarget>,
    may_join_at: MonoTime,
}

/// A past end of the log, to measure how quickly a replica catches up.
#[derive(Clone, Copy, Debug)]
struct CatchUpTarget {
    offset: ReplOffset,
    set_at: MonoTime,
}

/// The replicas of a master, and its uncommitted writes.
#[derive(Debug, Default)]
pub struct Members {
    peers: BTreeMap<CopyId, Peer>,
    batches: VecDeque<Batch>,
    committed_end: ReplOffset,
}

impl Peer {
    fn is_waited_for(&self) -> bool {
        self.is_listed || self.joins_from.is_some()
    }

    fn has_acknowledged(&self, offset: ReplOffset) -> bool {
        self.acknowledged.is_some_and(|acknowledged| acknowledged >= offset)
    }

    /// Does this joining replica have all writes that were committed without it?
    fn has_joined(&self) -> bool {
        self.joins_from.is_some_and(|from| self.has_acknowledged(from))
    }

    /// How long the oldest batch that this replica lacks has waited for it.
    fn lag_us(&self, now: MonoTime, batches: &VecDeque<Batch>) -> u64 {
        let first_missing = batches.partition_point(|batch| self.has_acknowledged(batch.end));
        let Some(batch) = batches.get(first_missing) else { return 0 };
        now.since(batch.at.max(self.waited_since))
    }
}

impl Members {
    /// Queues the writes of one event loop iteration (*epoch*) as uncommitted. They end at the offset `end`.
    pub fn push(&mut self, epoch: CommitEpoch, end: ReplOffset, at: MonoTime) {
        debug_assert!(self.batches.back().is_none_or(|last| last.epoch < epoch), "epochs increase");
        debug_assert!(self.batches.back().is_none_or(|last| last.end <= end), "the offset never decreases");
        let is_full = self.batches.len() >= BATCHES_MAX;
        match self.batches.back_mut() {
            Some(last) if is_full => {
                last.epoch = epoch;
                last.end = end;
            }
            _ => self.batches.push_back(Batch { epoch, end, at }),
        }
    }

    /// Commits the oldest batch if every replica that the master waits for has acknowledged it. Returns the batch's
    /// epoch, and the time that was given to `push`.
    pub fn poll_commit(&mut self) -> Option<(CommitEpoch, MonoTime)> {
        let end = self.batches.front()?.end;
        let is_awaited = |peer: &Peer| peer.is_waited_for() && !peer.has_acknowledged(end);
        if self.peers.values().any(is_awaited) {
            return None;
        }
        let batch = self.batches.pop_front()?;
        self.committed_end = batch.end;
        Some((batch.epoch, batch.at))
    }

    /// Bytes of the replication stream that are not committed.
    pub fn uncommitted_bytes(&self) -> u64 {
        let Some(first) = self.batches.front() else { return 0 };
        let last = self.batches.back().unwrap_or(first);
        // Before the first commit, the start of the first batch is unknown, so that batch is not counted.
        let start = if self.committed_end == ReplOffset::ZERO { first.end } else { self.committed_end };
        last.end.bytes_since(start)
    }

    /// The end of this master's lease, until which no other member can serve as a master.
    pub fn lease_until(&self) -> MonoTime {
        let waited = self.peers.values().filter(|peer| peer.is_waited_for());
        waited.map(|peer| peer.lease_until).min().unwrap_or(MonoTime(u64::MAX))
    }

    /// Handles an acknowledgement; `end` is the current end of the log. Returns true if the in-sync set may have to
    /// change.
    pub fn handle_ack(&mut self, now: MonoTime, ack: &Ack, end: ReplOffset, address: impl FnOnce() -> String) -> bool {
        let peer = self.peers.entry(ack.copy).or_default();
        // The stamp echoes the time at which this master sent a heartbeat. A stamp in the future counts as now.
        let lease_until = MonoTime(ack.stamp.min(now.0)).plus_us(LEASE_US);
        // Updated once per heartbeat, because a member can reconnect from another address.
        if lease_until > peer.lease_until {
            peer.lease_until = lease_until;
            peer.address = address();
        }
        peer.acknowledged = peer.acknowledged.max(Some(ack.offset));
        // An echo is timely if its lease lasts beyond the next heartbeat.
        let is_timely = now.plus_us(HEARTBEAT_US) < peer.lease_until;
        if is_timely {
            peer.heard_at = now;
        }
        if peer.is_waited_for() {
            // The set changes only if this replica is joining, and now has all writes that were committed without it.
            return peer.joins_from.is_some_and(|from| ack.offset >= from);
        }
        // An outsider starts to join once it reaches a recent end of the log quickly enough.
        let target = *peer.target.get_or_insert(CatchUpTarget { offset: end, set_at: now });
        if ack.offset < target.offset {
            return false;
        }
        peer.target = None;
        if is_timely && now.since(target.set_at) <= CATCH_UP_US && now >= peer.may_join_at {
            peer.joins_from = Some(end);
            peer.waited_since = now;
        }
        peer.joins_from.is_some()
    }

    /// Sets the replicas whose acknowledgements are required, in addition to those that are joining. `last_heard`
    /// returns when a new member was last known to be running.
    pub fn list(&mut self, now: MonoTime, listed: &[&Member], last_heard: impl Fn(CopyId) -> MonoTime) {
        for (copy, peer) in &mut self.peers {
            if peer.is_listed && listed.iter().all(|member| member.copy != *copy) {
                // Delay the replica's rejoining. If it cannot keep up, it would otherwise stall writes again
                // immediately.
                peer.is_listed = false;
                peer.may_join_at = now.plus_us(LEASE_US);
            }
        }
        for member in listed {
            let new = || Peer { address: member.address.clone(), heard_at: last_heard(member.copy), ..Peer::default() };
            let peer = self.peers.entry(member.copy).or_insert_with(new);
            if !peer.is_waited_for() {
                peer.waited_since = now;
            }
            peer.is_listed = true;
            peer.joins_from = None;
        }
    }

    /// The replicas that the next record should list: those that keep up, and those that have finished joining.
    /// It also aborts the joins of replicas that fall behind, and forgets silent outsiders.
    pub fn review(&mut self, now: MonoTime, timeout_us: u64, own_address: &str) -> Vec<Member> {
        let mut wanted = Vec::new();
        let is_current = |peer: &&Peer| now.since(peer.heard_at) <= REPLACED_US;
        let others = self.peers.values().filter(is_current).map(|peer| peer.address.clone());
        let active_addresses: Vec<String> = others.chain([own_address.to_owned()]).collect();
        let is_silent = |peer: &Peer| {
            let silence_us = now.since(peer.heard_at);
            let is_replaced = silence_us > REPLACED_US && active_addresses.contains(&peer.address);
            silence_us > timeout_us || is_replaced
        };
        for (copy, peer) in &mut self.peers {
            let keeps_up = !is_silent(peer) && peer.lag_us(now, &self.batches) <= timeout_us;
            if keeps_up && (peer.is_listed || peer.has_joined()) {
                wanted.push(Member { copy: *copy, address: peer.address.clone() });
            }
            if !keeps_up && peer.joins_from.is_some() {
                peer.joins_from = None;
                peer.may_join_at = now.plus_us(timeout_us);
            }
        }
        // A silent replica is remembered while a record lists it, or while it may not join again.
        self.peers.retain(|_, peer| !is_silent(peer) || peer.is_listed || now < peer.may_join_at);
        wanted
    }

    /// Has this replica answered one of the last heartbeats?
    pub fn is_present(&self, now: MonoTime, copy: CopyId) -> bool {
        self.peers.get(&copy).is_some_and(|peer| peer.acknowledged.is_some() && now.since(peer.heard_at) <= REPLACED_US)
    }

    /// The outsiders that are still catching up, however far they lag. Only the simulator uses this, to add members
    /// before they are in sync.
    pub fn outsiders(&self) -> impl Iterator<Item = Member> {
        // A replica has a `target` while it sends acknowledgements but has not caught up.
        let outsiders = self.peers.iter().filter(|(_, peer)| !peer.is_waited_for() && peer.target.is_some());
        outsiders.map(|(copy, peer)| Member { copy: *copy, address: peer.address.clone() })
    }

    /// Restarts the replicas' timeouts after this master itself was blocked, because the replicas did not cause that
    /// delay.
    pub fn excuse(&mut self, now: MonoTime) {
        for peer in self.peers.values_mut() {
            peer.heard_at = now;
            peer.waited_since = now;
        }
    }

    /// Resets the replicas' state at the start of a term. The uncommitted writes are kept.
    pub fn begin_term(&mut self) {
        self.peers.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::super::record::Term;
    use super::*;

    const TIMEOUT_US: u64 = 1_000_000;
    const REPLICA: CopyId = CopyId(7);

    fn ms(ms: u64) -> MonoTime {
        MonoTime(ms * 1000)
    }

    fn acknowledge(members: &mut Members, at_ms: u64, offset: u64, end: u64) {
        let (offset, end) = (ReplOffset(offset), ReplOffset(end));
        let ack = Ack { copy: REPLICA, promised: Term::default(), offset, stamp: ms(at_ms - 1).0 };
        members.handle_ack(ms(at_ms), &ack, end, || "replica".to_owned());
    }

    #[test]
    fn a_replica_is_waited_for_before_it_is_added() {
        let mut members = Members::default();
        acknowledge(&mut members, 1000, 10, 500);
        acknowledge(&mut members, 1300, 500, 900);
        assert_eq!(members.lease_until(), MonoTime(u64::MAX), "it took too long to catch up");
        acknowledge(&mut members, 1310, 800, 900);
        acknowledge(&mut members, 1320, 900, 950);
        members.push(CommitEpoch(1), ReplOffset(960), ms(1320));
        assert_eq!((members.poll_commit(), members.review(ms(1320), TIMEOUT_US, "master")), (None, vec![]));
        acknowledge(&mut members, 1330, 960, 960);
        assert_eq!(
            (members.poll_commit(), members.review(ms(1330), TIMEOUT_US, "master").len()),
            (Some((CommitEpoch(1), ms(1320))), 1)
        );
        assert_eq!(members.lease_until(), ms(1329).plus_us(LEASE_US));
    }

    #[test]
    fn a_late_member_is_waited_for_until_it_is_unlisted() {
        let mut members = Members::default();
        members.list(ms(1000), &[&Member { copy: REPLICA, address: "replica".to_owned() }], |_| ms(1000));
        members.push(CommitEpoch(1), ReplOffset(100), ms(1000));
        acknowledge(&mut members, 1900, 50, 100);
        assert_eq!(members.review(ms(1990), TIMEOUT_US, "master").len(), 1);
        assert_eq!((members.review(ms(2010), TIMEOUT_US, "master"), members.poll_commit()), (vec![], None));
        members.list(ms(2020), &[], |_| ms(0));
        assert_eq!(members.poll_commit(), Some((CommitEpoch(1), ms(1000))));
    }
}
