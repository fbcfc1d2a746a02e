//! Cursors of FT.AGGREGATE. The result is complete before the first page, and stays on the node that received the
//! query.

use std::rc::{Rc, Weak};

use crate::base::{Account, Rng};
use crate::keyspace::Keyspace;
use crate::resp::{CommandError, Reply};
use crate::search::aggregate::{CursorOptions, Merger};
use crate::search::{Budget, Progress};
use crate::service::task::SearchContext;
use crate::state::Server;
use crate::state::search::{Cursor, Search, Step, Task};

use super::access::{self, Caller};
use super::scheduler;

/// The most open cursors on one index.
const CURSORS_PER_INDEX_MAX: usize = 128;
/// The most bytes in all open cursors.
const BYTES_MAX: usize = 1 << 30;
/// Some clients keep the ID of a cursor in a signed 32-bit integer.
const ID_MAX: u64 = i32::MAX as u64;

/// Writes one page, and then keeps the cursor if it has rows left.
pub struct Page {
    id: Rc<u64>,
    cursor: Option<Cursor>,
    has_begun: bool,
}

impl Page {
    pub(super) fn first(
        server: &mut Server,
        rows: Box<Merger>,
        index: &[u8],
        index_id: Option<u64>,
        user: &[u8],
        options: CursorOptions,
    ) -> Result<Page, CommandError> {
        expire(&mut SearchContext::of(server));
        let cursors = || server.search.cursors.values();
        if cursors().filter(|cursor| cursor.index == index).count() >= CURSORS_PER_INDEX_MAX {
            return Err(CommandError::err(format!("An index can have at most {CURSORS_PER_INDEX_MAX} open cursors")));
        }
        if cursors().map(|cursor| cursor.rows.memory_bytes()).sum::<usize>() + rows.memory_bytes() > BYTES_MAX {
            return Err(CommandError::err("The open cursors would exceed 1 GB; read or delete some first"));
        }
        if server.memory_budget().is_exhausted(Account::Queries) {
            return Err(scheduler::out_of_memory());
        }
        let idle_us_max = options.max_idle_ms * 1000;
        let used_at = server.now.mono;
        // The query is charged for the rows until the first page is written.
        let charge = server.keyspace.ledger().charge(Account::Queries, 0);
        let cursor =
            Cursor { rows, index: index.to_vec(), index_id, user: user.to_vec(), idle_us_max, used_at, charge };
        let id = unused_id(&server.search, &mut server.rng);
        Ok(Page::new(&mut server.search, id, cursor))
    }

    /// FT.CURSOR READ.
    pub fn next(
        cx: &mut SearchContext<'_>,
        caller: &Caller,
        id: u64,
        count: Option<usize>,
    ) -> Result<Page, CommandError> {
        let mut cursor = take(cx.search, cx.keyspace, &caller.user, id)
            .ok_or_else(|| CommandError::coded(format!("Cursor not found, id: {id}")))?;
        // A node without slots may lack the catalog. In that case the permission check for the index is skipped.
        if let Ok(definition) = cx.keyspace.indexes.catalog().find(&cursor.index) {
            caller.check(cx.acl, cx.commands, &definition.schema, access::READ)?;
        }
        cursor.rows.next_page(count);
        Ok(Page::new(cx.search, id, cursor))
    }

    fn new(search: &mut Search, id: u64, cursor: Cursor) -> Page {
        let id = Rc::new(id);
        search.busy_cursor_ids.retain(|id| id.strong_count() > 0);
        search.busy_cursor_ids.push(Rc::downgrade(&id));
        Page { id, cursor: Some(cursor), has_begun: false }
    }
}

impl Task for Page {
    fn is_query(&self) -> bool {
        true
    }

    fn step(&mut self, server: &mut Server, reply: &mut Reply<'_>) -> Result<Step<()>, CommandError> {
        if !std::mem::replace(&mut self.has_begun, true) {
            reply.array(2);
        }
        let write = |cursor: &mut Cursor| cursor.rows.write(reply, &mut Budget::step()) == Progress::Done;
        let Some(mut cursor) = self.cursor.take_if(write) else { return Ok(Step::More) };
        if cursor.rows.has_rows() {
            // Add an eighth, because the estimate omits the rounding to allocator size classes.
            cursor.charge.set(cursor.rows.memory_bytes() / 8 * 9);
            server.search.cursors.insert(*self.id, Cursor { used_at: server.now.mono, ..cursor });
            reply.int(*self.id as i64);
        } else {
            reply.int(0);
        }
        Ok(Step::Done(()))
    }
}

/// An ID that no open cursor has. It is random, so that an ID from another node or an earlier run finds no cursor.
fn unused_id(search: &Search, rng: &mut Rng) -> u64 {
    let is_busy = |id: u64| search.busy_cursor_ids.iter().filter_map(Weak::upgrade).any(|busy| *busy == id);
    let mut id = 1 + rng.below(ID_MAX);
    while search.cursors.contains_key(&id) || is_busy(id) {
        id = id % ID_MAX + 1;
    }
    id
}

/// Removes a cursor of this user.
pub fn take(search: &mut Search, keyspace: &Keyspace, user: &[u8], id: u64) -> Option<Cursor> {
    search.cursors.get(&id).filter(|cursor| cursor.user == user)?;
    search.cursors.remove(&id).filter(|cursor| !cursor.is_stale(&keyspace.indexes))
}

/// Removes the cursors that have been idle for too long, or whose index has been dropped or flushed.
pub(super) fn expire(cx: &mut SearchContext<'_>) {
    let now = cx.now.mono;
    let indexes = &cx.keyspace.indexes;
    cx.search.cursors.retain(|_, cursor| now.since(cursor.used_at) <= cursor.idle_us_max && !cursor.is_stale(indexes));
}
