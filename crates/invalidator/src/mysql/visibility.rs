//! Decides when readers can see a transaction, and how far a checkpoint may claim the log. The stream carries a
//! transaction before its commit, for as long as a semi-synchronous replica stalls.

use std::collections::VecDeque;

use super::gtid::{Gtid, GtidSet};
use super::position::file_number;
use crate::base::MonoTime;
use crate::follower::Obstacle;
use crate::replicas::{Progress, Replicas};
use crate::source::Position;

/// The length of `marks`. Beyond it, the newest mark is replaced.
const MARKS_MAX: usize = 1024;

/// The transactions that the primary's readers could see at one moment.
pub enum Snapshot {
    Mysql {
        /// `gtid_executed`.
        executed: GtidSet,
    },
    Mariadb {
        commits: Commits,
        /// `gtid_binlog_pos`, which advances before the commit.
        logged: GtidSet,
        /// The XIDs of `XA RECOVER`, as read after the position. That position passes an `XA COMMIT` too early.
        prepared: Vec<String>,
    },
}

/// MariaDB's progress in committing. A rotation of the binlog moves the position too, and can move it past one group of
/// transactions that has not been committed.
#[derive(Clone, Copy)]
pub struct Commits {
    /// `Binlog_snapshot_file` and `Binlog_snapshot_position`.
    pub position: Position,
    /// `Binlog_group_commits`.
    pub group_count: u64,
    /// Does a commit wait for a semi-synchronous replica?
    pub is_waiting: bool,
}

pub(super) struct Visibility {
    snapshot: Option<Snapshot>,
    /// MariaDB has committed the transactions before this position.
    committed: Option<Position>,
    /// A report whose position becomes reliable once another group has been committed.
    doubtful: Option<Commits>,
    /// The catalog was read after the log had reached this position, and showed no change.
    inspected: Position,
    pub(super) replicas: Replicas<GtidSet>,
    /// The stream is settled once the replicas have these transactions.
    barrier: Option<GtidSet>,
    /// The marks that no checkpoint may claim yet.
    marks: VecDeque<Mark>,
}

/// A point between two transactions of the stream.
#[derive(Clone)]
pub(super) struct Mark {
    pub(super) position: Position,
    /// All transactions before it.
    pub(super) gtids: GtidSet,
    /// A position inside the last of them.
    pub(super) last_transaction: Position,
}

impl Snapshot {
    pub fn gtids(&self) -> &GtidSet {
        match self {
            Snapshot::Mysql { executed } => executed,
            Snapshot::Mariadb { logged, .. } => logged,
        }
    }
}

impl Visibility {
    pub(super) fn new(now: MonoTime, replica_count: usize, barrier: Option<GtidSet>) -> Visibility {
        let replicas = Replicas::new(now, replica_count);
        Visibility {
            snapshot: None,
            committed: None,
            doubtful: None,
            inspected: Position(0),
            replicas,
            barrier,
            marks: VecDeque::new(),
        }
    }

    pub(super) fn handle_snapshot(&mut self, snapshot: Snapshot) {
        if let Snapshot::Mariadb { commits, .. } = snapshot {
            self.handle_commits(commits);
        }
        self.snapshot = Some(snapshot);
    }

    pub(super) fn handle_inspection(&mut self, snapshot: Snapshot, end_of_log: Position) {
        self.inspected = end_of_log;
        self.replicas.handle_logged(snapshot.gtids().clone());
        self.handle_snapshot(snapshot);
    }

    /// `position` is inside the transaction. Leaves stalled replicas behind.
    pub(super) fn obstacle(&mut self, now: MonoTime, gtid: &Gtid, position: Position) -> Option<Obstacle> {
        let is_visible = match &self.snapshot {
            None => false,
            Some(Snapshot::Mysql { executed }) => executed.contains(gtid),
            Some(Snapshot::Mariadb { .. }) => self.committed >= Some(position),
        };
        if !is_visible {
            return Some(Obstacle::Primary);
        }
        if self.replicas.is_empty() {
            return None;
        }
        let mut needed = GtidSet::default();
        needed.insert(gtid.clone());
        self.replicas.lagging(now, &needed).map(Obstacle::Replica)
    }

    pub(super) fn is_still_prepared(&self, xid: &str) -> bool {
        matches!(&self.snapshot, Some(Snapshot::Mariadb { prepared, .. }) if prepared.iter().any(|other| other == xid))
    }

    /// May a purge replace the log before the stream's start? Leaves stalled replicas behind.
    pub(super) fn is_settled(&mut self, now: MonoTime) -> bool {
        // A stream from the present omits what a snapshot has called visible, which for MariaDB needs a confirmation.
        if matches!(self.snapshot, Some(Snapshot::Mysql { .. })) || self.committed.is_some() {
            self.barrier.take_if(|barrier| self.replicas.lagging(now, barrier).is_none());
        }
        self.barrier.is_none()
    }

    pub(super) fn barrier(&self) -> Option<&GtidSet> {
        self.barrier.as_ref()
    }

    pub(super) fn add_mark(&mut self, mark: Mark) {
        self.marks.truncate(MARKS_MAX - 1);
        self.marks.push_back(mark);
    }

    /// The newest mark that has become fit for a checkpoint. A transaction that is not visible can still be lost in a
    /// crash, and its GTID is then used again, so this waits for irrelevant transactions too.
    pub(super) fn poll_mark(&mut self) -> Option<Mark> {
        let replayed = self.replicas.replayed()?;
        let snapshot = self.snapshot.as_ref()?;
        let is_visible = |mark: &Mark| match snapshot {
            Snapshot::Mysql { executed } => executed.includes(&mark.gtids),
            Snapshot::Mariadb { .. } => self.committed >= Some(mark.last_transaction),
        };
        let is_fit = |mark: &mut Mark| {
            mark.position <= self.inspected
                && is_visible(mark)
                && replayed.clone().all(|replayed| replayed.includes(&mark.gtids))
        };
        std::iter::from_fn(|| self.marks.pop_front_if(is_fit)).last()
    }

    fn handle_commits(&mut self, commits: Commits) {
        // The server reports the end of its log only when a rotation has finished.
        let is_rotating = file_number(commits.position) > file_number(self.inspected);
        if !commits.is_waiting && !is_rotating {
            self.committed = Some(commits.position);
            self.doubtful = None;
            return;
        }
        if let Some(earlier) = self.doubtful.take_if(|earlier| earlier.group_count != commits.group_count) {
            self.committed = Some(earlier.position);
        }
        self.doubtful.get_or_insert(commits);
    }
}
