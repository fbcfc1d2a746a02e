//! Runs a query on this server's index.

use crate::base::MonoTime;
use crate::cluster::SlotSet;
use crate::keyspace::indexes::{INDEXED_DB, LiveIndex};
use crate::keyspace::{Keyspace, is_due};
use crate::resp::CommandError;
use crate::search::catalog::not_found;
use crate::search::evaluation::{Collector, Plan, ShardResult};
use crate::search::schema::Summary;
use crate::search::{Budget, KeyFilter, Scope, Shards};
use crate::service::task::SearchContext;
use crate::storage::alloc;

/// How many microseconds a query spends helping to backfill a new index before it is answered from the partial index.
const NEW_INDEX_WAIT_US: u64 = 100_000;

/// The keys of a cluster node that a query covers.
pub(super) struct Coverage<'a> {
    pub(crate) slots: &'a SlotSet,
    /// The keys to exclude, sorted.
    pub(crate) except: &'a [Vec<u8>],
}

/// A query on one index of this server.
pub(super) struct LocalQuery {
    index: Vec<u8>,
    plan: Plan,
    shards: Shards,
    started: MonoTime,
    /// The generation of the index that `plan` was parsed for.
    generation: u64,
    collector: Option<Collector>,
}

impl LocalQuery {
    pub(super) fn new(keyspace: &Keyspace, now: MonoTime, index: &[u8], plan: Plan, shards: Shards) -> LocalQuery {
        let generation = keyspace.indexes.get(index).map_or(0, |live| live.generation);
        LocalQuery { index: index.to_vec(), plan, shards, started: now, generation, collector: None }
    }

    /// Returns whether the query must still wait for a backfill. If so, this call has advanced the backfill.
    pub(super) fn prepare(&mut self, cx: &mut SearchContext<'_>, deadline: MonoTime) -> Result<bool, CommandError> {
        cx.search.indexed_bytes += alloc::measure(|| cx.keyspace.index_changed_keys()).1;
        let live = self.live(cx.keyspace)?;
        if !live.is_backfilling() || self.collector.is_some() || self.plan.is_info() {
            return Ok(false);
        }
        let now = MonoTime(cx.host.mono_us());
        let percent = (live.scanned_share() * 100.0) as u32;
        if cx.search.lacks_memory {
            return Err(CommandError::coded(format!(
                "OOM The index is {percent}% built, and the rest exceeds 'maxmemory'"
            )));
        }
        if live.is_new() && (now.since(self.started) >= NEW_INDEX_WAIT_US || now >= deadline) {
            return Ok(false);
        }
        if now >= deadline {
            return Err(CommandError::coded(format!("TRYAGAIN The index is being rebuilt ({percent}% done)")));
        }
        let backfill = || cx.keyspace.backfill(Some(&self.index), &mut Budget::step());
        cx.search.indexed_bytes += alloc::measure(backfill).1;
        Ok(true)
    }

    /// Discards the progress.
    pub(super) fn restart(&mut self) {
        self.collector = None;
    }

    /// Runs one step, after `prepare`. Returns the result once it is complete.
    pub(super) fn step(
        &mut self,
        cx: &mut SearchContext<'_>,
        coverage: Option<Coverage<'_>>,
        deadline: MonoTime,
    ) -> Result<Option<ShardResult>, CommandError> {
        let coverage = coverage.filter(|coverage| {
            !coverage.except.is_empty() || cx.keyspace.has_documents_outside(coverage.slots.as_bytes())
        });
        let live = self.live(cx.keyspace)?;
        if self.collector.is_none() {
            self.collector = self.plan.collector(&live.index, self.shards)?;
        } else if cx.host.mono_us() >= deadline.0 {
            return Err(timed_out());
        }
        let Some(collector) = &mut self.collector else {
            let all_cursors =
                cx.search.cursors.values().filter(|cursor| !cursor.is_stale(&cx.keyspace.indexes)).count();
            return Ok(Some(ShardResult::info(summary(cx, live), all_cursors as u64)));
        };
        let keyspace = &*cx.keyspace;
        let now_ms = cx.now.unix().0;
        let read = |key: &[u8]| keyspace.inspect(INDEXED_DB, key).filter(|entry| !is_due(entry.expire_at(), now_ms));
        let allows = coverage.map(|Coverage { slots, except }| {
            move |key: &[u8]| {
                slots.has(keyspace.slot_in(INDEXED_DB, key))
                    && except.binary_search_by(|known| known[..].cmp(key)).is_err()
            }
        });
        let allows = allows.as_ref().map(|allows| allows as KeyFilter<'_>);
        collector.step(&live.index, Scope { now_ms, read: &read, allows }, &|| cx.host.mono_us(), &mut Budget::step())
    }

    fn live<'a>(&self, keyspace: &'a Keyspace) -> Result<&'a LiveIndex, CommandError> {
        let live = keyspace.indexes.get(&self.index).ok_or_else(|| not_found(&self.index))?;
        if live.generation != self.generation {
            return Err(CommandError::coded("TRYAGAIN The index was altered or flushed during the query"));
        }
        Ok(live)
    }
}

pub(super) fn timed_out() -> CommandError {
    CommandError::coded("SEARCH_TIMEOUT Timeout limit was reached")
}

fn summary(cx: &SearchContext<'_>, live: &LiveIndex) -> Summary {
    let cursors = cx.search.cursors.values().filter(|cursor| cursor.index_id == Some(live.id)).count();
    let stats = live.index.stats();
    Summary {
        documents: stats.documents as u64,
        terms: stats.terms as u64,
        records: stats.records as u64,
        memory_bytes: stats.memory_bytes as u64,
        vector_bytes: stats.vector_bytes as u64,
        failures: stats.failures,
        last_error: stats.last_error,
        is_indexing: live.is_backfilling(),
        percent_indexed: live.scanned_share(),
        cursors: cursors as u64,
    }
}
