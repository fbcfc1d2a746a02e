//! Search indexes over hashes and JSON documents, compatible with RediSearch: definitions, the query language, the
//! index structures, and the evaluation of FT.SEARCH and FT.AGGREGATE in bounded steps.
//!
//! Deliberately absent: the keyspace, clients and other nodes. The caller reports every changed key to an `Index` and
//! lends a `Scope` to each step of a query. A query yields one partial result per shard, and the reply merges them.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod aggregate;
mod arguments;
pub mod catalog;
pub mod evaluation;
pub mod explain;
mod index;
mod plan;
mod query;
mod results;
pub mod schema;
mod text;
mod vector;
mod vocabulary;
mod word_set;

pub use index::{DocId, Index};
pub use plan::{Kind, Partial};
pub use vocabulary::{Dump, WordChange, load_dictionaries, save_dictionaries};

use russet_core::{base, resp, storage, types};

use crate::storage::EntryRef;
use crate::types::json;

/// The part of the keyspace that one step of a query may read.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    /// The current time in milliseconds. Documents that expired earlier do not match.
    pub now_ms: i64,
    /// Looks up a key's entry without side effects.
    pub read: &'a dyn Fn(&[u8]) -> Option<EntryRef<'a>>,
    /// If set, a document is counted or returned only if this function accepts its key.
    pub allows: Option<KeyFilter<'a>>,
}

/// Accepts or rejects a key.
pub type KeyFilter<'a> = &'a dyn Fn(&[u8]) -> bool;

/// The work that one step may still do, in estimated nanoseconds. Counting work needs no clock, so a run is reproducible.
#[derive(Debug)]
pub struct Budget(usize);

impl Budget {
    /// The budget of one step.
    pub fn step() -> Budget {
        Budget(100_000)
    }

    /// Accounts for work that was done.
    #[inline]
    pub fn spend(&mut self, estimated_ns: usize) {
        self.0 = self.0.saturating_sub(estimated_ns);
    }

    /// Runs `evaluate`, which evaluates a JSON path on a document of `bytes` bytes, and charges its work to this
    /// budget.
    fn spend_on_path<R>(&mut self, bytes: usize, evaluate: impl FnOnce(&mut json::Budget) -> R) -> R {
        const STEP_NS: usize = 10;
        let mut limit = json::Budget::for_input(bytes);
        let before = limit.steps();
        let result = evaluate(&mut limit);
        self.spend(before.saturating_sub(limit.steps()) * STEP_NS);
        result
    }

    /// Whether the budget is exhausted, so that the step must return.
    #[inline]
    pub fn is_spent(&self) -> bool {
        self.0 == 0
    }
}

/// The state of resumable work after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The budget is spent, and work remains.
    More,
    /// The work is complete.
    Done,
}

/// How many shards answer a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shards {
    One,
    Several,
}
