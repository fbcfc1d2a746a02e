//! Active defragmentation: entries that keep nearly empty pages from being given back move together, a few buckets at a time.
//!
//! Deliberately absent: time, and whether it is worth it (`dispatch::memory` decides both).

use crate::storage::mover::Mover;
use crate::storage::table::defrag::Unfinished;

use super::Keyspace;

/// Bytes that are moved after which a call ends before its steps are done, so that its caller looks at the clock.
const CALL_BYTES: u64 = 32 * 1024;

/// How far the moving is, and what `dispatch::memory` notes of it.
#[derive(Debug, Default)]
pub struct Defrag {
    pub mover: Mover,
    db: usize,
    cursor: u64,
    /// Large values of the last bucket that are moved in part, and the database that they are in.
    unfinished: Vec<Unfinished>,
    unfinished_db: usize,
    /// The share of time that it takes, in percent; zero when it rests.
    pub running_percent: u32,
    /// When the next slice of time begins, on the monotonic clock.
    pub next_at_us: u64,
    /// When the allocator is next asked whether it is worth it.
    pub look_at_us: u64,
    /// Since when it runs, and how long it did before.
    pub since_us: u64,
    pub total_us: u64,
    /// Allocations that were moved, and that stayed, when the walk in hand began.
    pub before_walk: (u64, u64),
}

impl Keyspace {
    /// Moves entries in so many steps, of a bucket each or of a node or a few of a large value, or in fewer if these move much.
    /// True at the end of all databases; the next call begins anew.
    pub fn move_entries(&mut self, steps: usize) -> bool {
        let Defrag { mover, db, cursor, unfinished, unfinished_db, .. } = &mut self.defrag;
        let bytes_max = mover.moved_bytes + CALL_BYTES;
        for _ in 0..steps {
            if mover.moved_bytes >= bytes_max {
                return false;
            }
            if let Some(value) = unfinished.pop() {
                unfinished.extend(self.dbs[*unfinished_db].move_nodes(value, mover));
                continue;
            }
            let Some(state) = self.dbs.get_mut(*db) else {
                *db = 0;
                return true;
            };
            *unfinished_db = *db;
            *cursor = if state.table().is_empty() { 0 } else { state.move_entries(*cursor, mover, unfinished) };
            if *cursor == 0 {
                *db += 1;
            }
        }
        false
    }
}
