//! Active defragmentation: moves entries out of nearly empty pages, a few buckets at a time, so that the pages can be
//! released.
//!
//! Deliberately absent: time budgets, and the decision to defragment (both in `dispatch::defrag`).

use crate::storage::table::Unfinished;
use crate::storage::{Mover, Type};
use crate::types::LabelCursor;

use super::Keyspace;

/// A call returns early after moving this many bytes, so that its caller can check the clock.
const CALL_BYTES: u64 = 32 * 1024;

/// The progress of defragmentation, and the scheduling state that `dispatch::defrag` keeps for it.
#[derive(Debug, Default)]
pub struct Defrag {
    pub mover: Mover,
    db: usize,
    cursor: u64,
    /// The partly defragmented large values of the last bucket, and their database.
    unfinished: Vec<Unfinished>,
    unfinished_db: usize,
    /// The cursor in the label index of `unfinished_db`, which follows its table.
    next_label: Option<LabelCursor>,
    /// The percentage of time that defragmentation may use; zero while it is inactive.
    pub running_percent: u32,
    /// When the next slice of time begins, on the monotonic clock.
    pub next_at_us: u64,
    /// When the allocator's fragmentation is next checked.
    pub look_at_us: u64,
    /// When the current run began, and the total duration of earlier runs.
    pub since_us: u64,
    pub total_us: u64,
    /// The counts of moved and skipped allocations at the start of the current pass.
    pub before_walk: (u64, u64),
}

impl Keyspace {
    /// Runs up to `steps` steps, each over one bucket or a few nodes of a large value. Stops early after moving
    /// `CALL_BYTES`. Returns true after the last database; the next call then starts at the first.
    pub fn move_entries(&mut self, steps: usize) -> bool {
        let Defrag { mover, db, cursor, unfinished, unfinished_db, next_label, .. } = &mut self.defrag;
        let bytes_max = mover.moved_bytes + CALL_BYTES;
        for _ in 0..steps {
            if mover.moved_bytes >= bytes_max {
                return false;
            }
            let is_unfinished = !unfinished.is_empty() || next_label.is_some();
            // The databases of slot imports follow the others. Their keys would otherwise pin the pages of evicted ones.
            let mut dbs = self.dbs.iter_mut().chain(self.arrivals.dbs_mut());
            if is_unfinished {
                let Some(state) = dbs.nth(*unfinished_db) else {
                    // The import has ended.
                    unfinished.clear();
                    *next_label = None;
                    continue;
                };
                if let Some(value) = unfinished.pop() {
                    unfinished.extend(state.move_nodes(value, mover));
                    continue;
                }
                *next_label = next_label.and_then(|label| state.move_labels(label, mover));
                continue;
            }
            let Some(state) = dbs.nth(*db) else {
                *db = 0;
                return true;
            };
            *unfinished_db = *db;
            *cursor = if state.table().is_empty() { 0 } else { state.move_entries(*cursor, mover, unfinished) };
            if *cursor == 0 {
                *db += 1;
                if state.tracked_types().contains(Type::TimeSeries) {
                    *next_label = Some(LabelCursor::default());
                }
            }
        }
        false
    }

    /// The number of keys that a pass visits.
    pub fn defrag_key_count(&self) -> usize {
        self.total_keys() + self.arrivals.dbs().map(|db| db.table().len()).sum::<usize>()
    }

    /// Ends the current pass, whether or not it is complete. The next call of `move_entries` starts at the first key.
    /// Returns the bytes that the pass has freed.
    pub fn end_defrag_pass(&mut self) -> usize {
        let defrag = &mut self.defrag;
        defrag.db = 0;
        defrag.cursor = 0;
        defrag.unfinished.clear();
        defrag.next_label = None;
        defrag.mover.end_pass()
    }
}
