//! The engine behind the `TS.*` commands: chunks of samples, range queries, compaction rules, labels and the serialized
//! form of RedisTimeSeries.
//!
//! It has no keyspace, replies or I/O, and depends on no other crate of Russet, so it compiles beside the C libraries.
//! `russet-core` makes a `Series` a value type and indexes its labels, and the commands call the rest.
//!
//! This crate is internal to Russet. Programs use the crate `russet`.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod aggregator;
pub mod arguments;
mod chunk;
mod chunks;
mod labels;
mod range;
pub mod rdb;
mod rows;
mod rule;
mod series;
#[cfg(test)]
mod tests;

pub use aggregator::Aggregator;
pub use chunk::{Chunk, Encoding};
pub use labels::{Filter, Labels};
pub use range::{Aggregation, Buckets, Query, Range, check_empty_buckets};
pub use rows::{Merge, Rows};
pub use rule::{Compaction, Rule};
pub use series::{DuplicatePolicy, Options, Series};

/// The name of a key.
pub type Key = Box<[u8]>;

/// A value at a time, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    pub time: u64,
    pub value: f64,
}

/// A client's mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    Arity,
    /// The text that follows `ERR TSDB: `.
    Text(&'static str),
    /// A whole error line, for the few that have no error code.
    Line(&'static str),
}

/// Moves allocations for defragmentation. An `Arc` stays in place; only what an unshared one owns is moved.
pub trait Relocator {
    fn bytes(&mut self, bytes: &mut Box<[u8]>);
    fn vec<T>(&mut self, vec: &mut Vec<T>);
}
