//! The state of search commands that take more than one turn: tasks, cursors, and links to the other shards.
//! `service::task` and `service::search` run them; the indexes are in the keyspace.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::{Rc, Weak};

use crate::base::{Charge, MonoTime, Table};
use crate::cluster::NodeId;
use crate::keyspace::indexes::Indexes;
use crate::resp::{CommandError, Output, Proto, Reply};
use crate::search::aggregate;

use super::{ClientId, CommandId, Server};

/// Work that runs in steps.
pub trait Task {
    /// Runs one step. A task that fails has written nothing.
    fn step(&mut self, server: &mut Server, reply: &mut Reply<'_>) -> Result<Step<()>, CommandError>;

    /// Whether the memory that the steps allocate is charged to the task. False for tasks that change data.
    fn is_query(&self) -> bool {
        false
    }

    /// Does the task continue after its client has disconnected?
    fn outlives_client(&self) -> bool {
        false
    }
}

/// The state of work after a step.
#[derive(Debug)]
pub enum Step<T> {
    Done(T),
    /// The work can continue at once.
    More,
    /// The work continues when another node replies, or at this time.
    Wait(MonoTime),
}

/// A task that continues in later turns.
pub(crate) struct Running {
    pub(crate) task: Box<dyn Task>,
    /// The client that is blocked until the task ends, and its command. None for the server's own task.
    pub(crate) caller: Option<(ClientId, CommandId)>,
    pub(crate) proto: Proto,
    pub(crate) out: Output,
    /// When the waiting task is woken. None while the task is in `Search::runnable`.
    pub(crate) wakes_at: Option<MonoTime>,
    /// The memory of a query, including `out`.
    pub(crate) charge: Charge,
}

/// The unread rows of an FT.AGGREGATE WITHCURSOR.
pub struct Cursor {
    pub(crate) rows: Box<aggregate::Merger>,
    pub(crate) index: Vec<u8>,
    /// The `LiveIndex::id` when the query began. None on a node without slots that lacks the index.
    pub(crate) index_id: Option<u64>,
    pub(crate) user: Vec<u8>,
    pub(crate) idle_us_max: u64,
    pub(crate) used_at: MonoTime,
    pub(crate) charge: Charge,
}

/// The cell that receives another node's reply: its payload, or its error line.
pub(crate) type Inbox = Rc<RefCell<Option<Result<Vec<u8>, String>>>>;

/// A connection to the client port of another master.
pub(crate) struct Link {
    pub(crate) node: NodeId,
    /// The credentials that the link was opened with. After they change, the link gets no new requests and becomes
    /// idle.
    pub(crate) masteruser: Vec<u8>,
    pub(crate) masterauth: Vec<u8>,
    /// Requests that wait for the connection to open. None once it is open.
    pub(crate) unsent: Option<Vec<u8>>,
    pub(crate) received: Vec<u8>,
    /// The memory of `received`.
    pub(crate) charge: Charge,
    /// For each request in flight, its task and inbox. None for AUTH.
    pub(crate) awaited: VecDeque<Option<(u64, Inbox)>>,
    pub(crate) active_at: MonoTime,
}

/// Postpones the commands that move keys or slots away until this value is dropped.
pub(crate) struct MigrationHold {
    _token: Rc<()>,
}

/// The migration holds of running queries. A migration command waits only for the holds that exist when it arrives, so
/// it cannot starve.
#[derive(Default)]
pub(crate) struct MigrationHolds {
    all: Vec<Weak<()>>,
    /// The holds that postponed commands wait for.
    awaited: Vec<Weak<()>>,
    /// Whether the last call of `remove_dropped` found all awaited holds released. If so, all postponed commands are
    /// admitted before the next call.
    is_open: bool,
}

/// All tasks, cursors and links.
#[derive(Default)]
pub struct Search {
    pub(crate) tasks: BTreeMap<u64, Running>,
    pub(crate) runnable: VecDeque<u64>,
    pub(crate) timers: BTreeSet<(MonoTime, u64)>,
    /// The number of the task whose step is running.
    pub(crate) current: u64,
    pub(crate) cursors: BTreeMap<u64, Cursor>,
    /// The IDs of the cursors that have left `cursors` while a page is written. Each is in use until its page is dropped.
    pub(crate) busy_cursor_ids: Vec<Weak<u64>>,
    pub(crate) links: BTreeMap<u64, Link>,
    /// The task that last compared the catalogs of all masters in the background, and when it began.
    pub(crate) last_sync: (u64, MonoTime),
    /// Are backfills paused, because eviction could not bring memory below `maxmemory`?
    pub(crate) lacks_memory: bool,
    /// By how many bytes the running step has grown the indexes.
    pub(crate) indexed_bytes: i64,
    pub(crate) holds: MigrationHolds,
    last_number: u64,
}

impl Search {
    /// Allocates a new number for a task or a link.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Lets a waiting task continue.
    pub(crate) fn wake(&mut self, number: u64) {
        if let Some(at) = self.tasks.get_mut(&number).and_then(|running| running.wakes_at.take()) {
            self.timers.remove(&(at, number));
            self.runnable.push_back(number);
        }
    }

    /// Releases the unused capacity of the queues, and returns their memory.
    pub(super) fn shrink_queues(&mut self) -> usize {
        self.busy_cursor_ids.retain(|id| id.strong_count() > 0);
        let hold_bytes = self.holds.all.shrink_if_sparse() + self.holds.awaited.shrink_if_sparse();
        self.runnable.shrink_if_sparse() + self.busy_cursor_ids.shrink_if_sparse() + hold_bytes
    }
}

impl Cursor {
    /// Whether the cursor's index has been dropped or flushed.
    pub(crate) fn is_stale(&self, indexes: &Indexes) -> bool {
        self.index_id.is_some() && self.index_id != indexes.id_of(&self.index)
    }
}

impl MigrationHolds {
    /// Acquires a hold. The gates check for holds only after the next `Server::update_write_restrictions`.
    pub(crate) fn acquire(&mut self) -> MigrationHold {
        let token = Rc::new(());
        self.all.push(Rc::downgrade(&token));
        MigrationHold { _token: token }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Must a migration command that arrives now wait?
    pub(crate) fn postpones(&mut self) -> bool {
        if self.awaited.is_empty() && !self.is_open {
            self.awaited.clone_from(&self.all);
        }
        !self.awaited.is_empty()
    }

    /// Forgets the holds that have been dropped. Returns whether postponed commands can resume.
    pub(crate) fn remove_dropped(&mut self) -> bool {
        let was_awaited = !self.awaited.is_empty();
        for holds in [&mut self.all, &mut self.awaited] {
            holds.retain(|hold| hold.strong_count() > 0);
        }
        let resumes = was_awaited && self.awaited.is_empty();
        self.is_open = resumes && !self.all.is_empty();
        resumes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn postponed_commands_wait_only_for_the_holds_that_preceded_them() {
        let mut holds = MigrationHolds::default();
        let first = holds.acquire();
        assert_eq!([holds.postpones(), holds.postpones(), holds.remove_dropped()], [true, true, false]);
        let second = holds.acquire();
        drop(first);
        assert_eq!([holds.remove_dropped(), holds.postpones(), holds.postpones()], [true, false, false]);
        assert_eq!([holds.remove_dropped(), holds.postpones()], [false, true]);
        drop(second);
        assert_eq!([holds.remove_dropped(), holds.is_empty()], [true, true]);
    }
}
