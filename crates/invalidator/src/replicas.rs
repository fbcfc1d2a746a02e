//! The read replicas that fill the cache. A deletion waits for each of them, unless it has stalled.

use crate::base::MonoTime;
use crate::source::Position;

/// A read replica that has made no progress for this long, while a transaction waits for it, is left behind.
pub(crate) const STALL_US: u64 = 5_000_000;

/// A set of transactions, in the terms that a primary and its replicas share.
pub trait Progress: Clone + Default {
    fn includes(&self, other: &Self) -> bool;

    fn add(&mut self, other: &Self);

    /// A number that grows when a replica applies transactions of this primary.
    fn extent(&self, primary: &Self) -> u128;
}

pub struct Replicas<P> {
    replicas: Vec<Replica<P>>,
    /// The primary's log at the latest probe.
    logged: P,
}

#[derive(Clone)]
struct Replica<P> {
    replayed: P,
    advanced_at: MonoTime,
    /// Set once keys have been deleted without this replica: it has caught up when it has applied these transactions.
    goal: Option<P>,
}

impl<P: Progress> Replicas<P> {
    pub(crate) fn new(now: MonoTime, count: usize) -> Replicas<P> {
        let replica = Replica { replayed: P::default(), advanced_at: now, goal: None };
        Replicas { replicas: vec![replica; count], logged: P::default() }
    }

    pub fn handle_replayed(&mut self, now: MonoTime, index: usize, replayed: P) {
        let replica = &mut self.replicas[index];
        // The goal follows the log during the stall, and stays where it was when the replica resumes.
        if let Some(goal) = &mut replica.goal
            && now.since(replica.advanced_at) > STALL_US
        {
            goal.add(&self.logged);
        }
        if replayed.extent(&self.logged) > replica.replayed.extent(&self.logged) || replayed.includes(&self.logged) {
            replica.advanced_at = now;
        }
        replica.replayed = replayed;
    }

    /// Have keys been deleted without this replica?
    pub fn is_left_behind(&self, index: usize) -> bool {
        self.replicas[index].goal.is_some()
    }

    /// Has a replica that was left behind caught up? Its readers may have stored old rows until then.
    pub fn needs_replay(&self) -> bool {
        self.replicas.iter().any(|replica| replica.goal.as_ref().is_some_and(|goal| replica.replayed.includes(goal)))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.replicas.is_empty()
    }

    pub(crate) fn handle_logged(&mut self, logged: P) {
        self.logged = logged;
    }

    /// The transactions that each replica has applied. None while one of them is left behind.
    pub(crate) fn replayed(&self) -> Option<impl Iterator<Item = &P> + Clone> {
        let is_complete = self.replicas.iter().all(|replica| replica.goal.is_none());
        is_complete.then(|| self.replicas.iter().map(|replica| &replica.replayed))
    }

    /// A replica that lacks some of these transactions. Leaves stalled replicas behind.
    pub(crate) fn lagging(&mut self, now: MonoTime, needed: &P) -> Option<usize> {
        for (index, replica) in self.replicas.iter_mut().enumerate() {
            if replica.replayed.includes(needed) || replica.goal.is_some() {
                continue;
            }
            if now.since(replica.advanced_at) <= STALL_US {
                return Some(index);
            }
            replica.goal.insert(self.logged.clone()).add(needed);
        }
        None
    }
}

/// A position stands for the transactions before it, where replicas have a copy of the primary's log.
impl Progress for Position {
    fn includes(&self, other: &Position) -> bool {
        self >= other
    }

    fn add(&mut self, other: &Position) {
        self.0 = self.0.max(other.0);
    }

    fn extent(&self, _primary: &Position) -> u128 {
        self.0.into()
    }
}
