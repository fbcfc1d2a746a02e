//! Decides when readers can see a transaction. The stream carries it earlier, and a key that is deleted then could be
//! filled with the old row again.

use crate::base::MonoTime;
use crate::follower::Obstacle;
use crate::replicas::Replicas;
use crate::source::Position;

/// The result of `pg_current_snapshot()` on the primary.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// All transactions below this have ended.
    xmin: u64,
    /// No transaction from this one on has ended.
    xmax: u64,
    running: Vec<u64>,
}

pub struct Visibility {
    snapshot: Option<Snapshot>,
    /// The catalog was read after the log had reached this position, and showed no change.
    inspected: Position,
    pub(super) replicas: Replicas<Position>,
    barrier: Option<Barrier>,
}

/// What must have happened before a stream is settled.
struct Barrier {
    /// This transaction and all earlier ones have ended.
    xid: u64,
    /// The replicas have reached this position, which is the end of the log when those transactions have ended.
    position: Position,
    has_ended: bool,
}

impl Snapshot {
    /// Parses `xmin:xmax:xid,xid`.
    pub fn parse(text: &str) -> Option<Snapshot> {
        let (xmin, rest) = text.split_once(':')?;
        let (xmax, running) = rest.split_once(':')?;
        let running = running.split_terminator(',').map(|xid| xid.parse().ok()).collect::<Option<_>>()?;
        Some(Snapshot { xmin: xmin.parse().ok()?, xmax: xmax.parse().ok()?, running })
    }

    /// The stream has only the low 32 bits of an ID. The slot keeps all its IDs within 2^31 of the present.
    fn has_ended(&self, xid: u32) -> bool {
        let distance = xid.wrapping_sub(self.xmax as u32).cast_signed();
        distance < 0 && !self.running.contains(&self.xmax.wrapping_add_signed(distance.into()))
    }
}

impl Visibility {
    pub fn new(now: MonoTime, replica_count: usize) -> Visibility {
        let replicas = Replicas::new(now, replica_count);
        Visibility { snapshot: None, inspected: Position(0), replicas, barrier: None }
    }

    /// The stream is not settled until all transactions up to `xid` have ended. `xid` was assigned after the stream's start
    /// was fixed. Comparing with a snapshot's `xmax` instead would pass a commit that waits for a synchronous standby.
    pub fn settle_after(&mut self, xid: u64) {
        self.barrier = Some(Barrier { xid, position: Position(0), has_ended: false });
    }

    pub(super) fn handle_snapshot(&mut self, snapshot: Snapshot) {
        self.snapshot = Some(snapshot);
    }

    /// Takes a snapshot, and the end of the log as it was read after that snapshot and before an unchanged catalog.
    pub fn handle_inspection(&mut self, snapshot: Snapshot, end_of_log: Position) {
        if let Some(barrier) = &mut self.barrier
            && !barrier.has_ended
        {
            barrier.has_ended = snapshot.xmin > barrier.xid;
            barrier.position = end_of_log;
        }
        self.inspected = end_of_log;
        self.replicas.handle_logged(end_of_log);
        self.handle_snapshot(snapshot);
    }

    /// The oldest transaction that was open when the stream began, and that keeps it from settling.
    pub(super) fn awaited_xid(&self) -> Option<u32> {
        let is_settling = self.barrier.as_ref().is_some_and(|barrier| !barrier.has_ended);
        if is_settling { self.snapshot.as_ref().map(|snapshot| snapshot.xmin as u32) } else { None }
    }

    /// `commit` is the start of the transaction's commit record. Leaves stalled replicas behind.
    pub(super) fn obstacle(&mut self, now: MonoTime, xid: u32, commit: Position) -> Option<Obstacle> {
        if !self.snapshot.as_ref().is_some_and(|snapshot| snapshot.has_ended(xid)) {
            return Some(Obstacle::Primary);
        }
        self.replicas.lagging(now, &Position(commit.0.saturating_add(1))).map(Obstacle::Replica)
    }

    /// May a purge replace the log before the stream's start? Leaves stalled replicas behind.
    pub(super) fn is_settled(&mut self, now: MonoTime) -> bool {
        match self.barrier {
            None => true,
            Some(Barrier { has_ended, position, .. }) => has_ended && self.replicas.lagging(now, &position).is_none(),
        }
    }

    /// The position that a checkpoint may claim, once the keys before `streamed` are deleted.
    pub(super) fn reached(&self, streamed: Position) -> Option<Position> {
        let limits = self.replicas.replayed()?.copied().chain([self.inspected]);
        let reached = limits.fold(streamed, Position::min);
        // Zero means that a server has not been asked yet.
        (reached > Position(0)).then_some(reached)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replicas::STALL_US;

    fn snapshot(text: &str) -> Snapshot {
        Snapshot::parse(text).expect(text)
    }

    #[test]
    fn ids_are_widened_across_an_epoch() {
        let epoch = 1u64 << 32;
        let snapshot = snapshot(&format!("{}:{}:{},{}", epoch - 2, epoch + 5, epoch - 2, epoch + 3));
        let xids = [u32::MAX - 2, u32::MAX - 1, u32::MAX, 3, 4, 5, 6];
        assert_eq!(xids.map(|xid| snapshot.has_ended(xid)), [true, false, true, false, true, false, false]);
    }

    #[test]
    fn a_settling_stream_waits_for_older_transactions_and_their_commits() {
        let mut visibility = Visibility::new(MonoTime(0), 1);
        visibility.settle_after(20);
        visibility.replicas.handle_replayed(MonoTime(0), 0, Position(100));
        visibility.handle_inspection(snapshot("19:25:19"), Position(100));
        assert!(!visibility.is_settled(MonoTime(0)));
        visibility.handle_inspection(snapshot("25:25:"), Position(200));
        assert!(!visibility.is_settled(MonoTime(0)));
        visibility.handle_inspection(snapshot("26:26:"), Position(300));
        visibility.replicas.handle_replayed(MonoTime(0), 0, Position(250));
        assert!(visibility.is_settled(MonoTime(0)));
        assert_eq!(visibility.reached(Position(400)), Some(Position(250)));
    }

    #[test]
    fn a_dead_replica_holds_the_position_but_not_the_purge() {
        let mut visibility = Visibility::new(MonoTime(0), 1);
        visibility.settle_after(20);
        visibility.handle_inspection(snapshot("25:25:"), Position(200));
        assert!(visibility.is_settled(MonoTime(2 * STALL_US)));
        assert_eq!(visibility.reached(Position(200)), None);
        visibility.replicas.handle_replayed(MonoTime(3 * STALL_US), 0, Position(200));
        assert!(visibility.replicas.needs_replay());
    }

    #[test]
    fn only_a_replica_without_progress_is_left_behind() {
        let second = |count: u64| MonoTime(count * 1_000_000);
        let mut visibility = Visibility::new(second(0), 1);
        visibility.handle_inspection(snapshot("9:9:"), Position(500));
        for time in 1..20 {
            visibility.replicas.handle_replayed(second(time), 0, Position(time));
            assert_eq!(visibility.obstacle(second(time), 8, Position(100)), Some(Obstacle::Replica(0)));
        }
        assert_eq!(visibility.obstacle(second(25), 8, Position(100)), None);
        assert_eq!(visibility.reached(Position(500)), None);
        visibility.handle_inspection(snapshot("9:9:"), Position(900));
        visibility.replicas.handle_replayed(second(30), 0, Position(600));
        assert!(!visibility.replicas.needs_replay());
        visibility.handle_inspection(snapshot("9:9:"), Position(2000));
        visibility.replicas.handle_replayed(second(31), 0, Position(900));
        assert!(visibility.replicas.needs_replay());
    }
}
