//! FT.SEARCH: its arguments, the selection of the best matches on each shard, and the reply.
//!
//! Every shard parses the same `Request` and runs a `Collector`, which yields a `Partial`. The coordinator passes the
//! partial results to a `Merger`. Deliberately absent: score explanations.

mod collector;
mod highlight;
pub(crate) mod load;
mod merger;
mod request;
mod row;
#[cfg(test)]
mod tests;
mod top;

pub(crate) use collector::Collector;
pub(crate) use load::{Loaded, Projection, all_fields};
pub(crate) use merger::Merger;
pub(crate) use request::Request;
pub(crate) use row::Partial;

/// The largest offset and the largest count of LIMIT.
pub(crate) const RESULTS_MAX: usize = 1_000_000;
/// The maximum number of bytes of keys, sort values and fields that one shard holds for a query.
pub(crate) const RESULT_BYTES_MAX: usize = 256 << 20;
/// The maximum number of arguments of RETURN.
pub(crate) const RETURN_ARGUMENTS_MAX: usize = 4096;
/// The maximum number of keys of INKEYS.
pub(crate) const INKEYS_MAX: usize = 65_536;
/// The maximum number of FILTER and GEOFILTER options.
pub(crate) const FILTERS_MAX: usize = 1024;
