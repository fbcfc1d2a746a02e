//! Combines the replies of a request's parts into the reply of a standalone server.

use std::collections::BTreeSet;

use super::frame::{elements, is_error, is_null, text};
use crate::base::Rng;
use crate::base::number::parse_i64;
use crate::keyspace::cache_stats::Report;
use crate::resp::Reply;
use crate::state::metrics::cache_stats;

pub(super) const UNEXPECTED: &[u8] = b"-ERR A shard sent an unexpected reply\r\n";

/// A way to combine replies whose order does not matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregate {
    First,
    Sum,
    /// The lowest integer, or the lowest at each index of the arrays.
    Minimum,
    Concatenation,
    /// Any reply that is not null.
    Random,
    /// Succeeds if any part succeeds. With all other aggregates, an error in one part fails the request.
    AnySuccess,
}

/// How the replies of a request's parts are combined into one. Parts are identified by their index within the request.
#[derive(Debug)]
pub(super) enum Merge {
    Aggregate(Aggregate),
    /// An array that is built by taking the next element from each listed part, in order.
    Interleave(Vec<usize>),
    /// An array with a reply for each command, merged from the next element of each of its parts.
    Transaction(Vec<(Merge, Vec<usize>)>),
    /// The reply to PUBLISH: the number of receivers on this node.
    Receivers(usize),
    /// The distinct elements of all arrays.
    Union,
    /// The number of distinct elements in all arrays.
    UnionSize,
    /// The sum for each name, from arrays in which names and counts alternate.
    Counts,
    CacheStats,
}

impl Merge {
    pub(super) const FIRST: Merge = Merge::Aggregate(Aggregate::First);

    /// The length of the reply, if it is an array whose elements can be merged one by one.
    pub(super) fn array_len(&self) -> Option<usize> {
        match self {
            Merge::Interleave(parts) => Some(parts.len()),
            Merge::Transaction(commands) => Some(commands.len()),
            _ => None,
        }
    }

    /// The merge rule for one element of the array that `array_len` describes, and the parts that supply the element.
    pub(super) fn element(&self, index: usize) -> Option<(&Merge, &[usize])> {
        match self {
            Merge::Interleave(parts) => Some((&Merge::FIRST, parts.get(index..=index)?)),
            Merge::Transaction(commands) => commands.get(index).map(|(merge, parts)| (merge, &parts[..])),
            _ => None,
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        match self {
            Merge::Aggregate(_)
            | Merge::Receivers(_)
            | Merge::Union
            | Merge::UnionSize
            | Merge::Counts
            | Merge::CacheStats => 0,
            Merge::Interleave(parts) => parts.capacity() * size_of::<usize>(),
            Merge::Transaction(commands) => {
                let nested =
                    commands.iter().map(|(merge, parts)| merge.memory_bytes() + parts.capacity() * size_of::<usize>());
                commands.capacity() * size_of::<(Merge, Vec<usize>)>() + nested.sum::<usize>()
            }
        }
    }

    pub(super) fn write(&self, out: &mut Reply<'_>, rng: &mut Rng, replies: &[&[u8]]) {
        let tolerates_errors = matches!(self, Merge::Transaction(_) | Merge::Aggregate(Aggregate::AnySuccess))
            && !replies.iter().all(|reply| is_error(reply));
        // Prefer any other error to NOTBUSY, so that SCRIPT KILL returns the error of the shard that is running a
        // script.
        let errors = replies.iter().filter(|reply| !tolerates_errors && is_error(reply));
        if let Some(error) = errors.min_by_key(|error| error.starts_with(b"-NOTBUSY")) {
            return out.raw(error);
        }
        let mut arrays: Vec<_> = replies.iter().map(|reply| elements(reply)).collect();
        let mut next = |part: usize| match replies[part] {
            error if is_error(error) => error,
            _ => arrays[part].next().unwrap_or(UNEXPECTED),
        };
        let distinct = || replies.iter().flat_map(|reply| elements(reply)).collect::<BTreeSet<_>>();
        match self {
            Merge::Receivers(count) => out.int(*count as i64),
            Merge::Union => {
                let names = distinct();
                out.array(names.len());
                for name in &names {
                    out.raw(name);
                }
            }
            Merge::UnionSize => out.int(distinct().len() as i64),
            Merge::Counts => {
                let names = replies.iter().map(|reply| elements(reply).step_by(2).collect::<Vec<_>>());
                let names = names.max_by_key(Vec::len).unwrap_or_default();
                out.array(2 * names.len());
                for name in names {
                    out.raw(name);
                    out.int(
                        arrays.iter_mut().filter_map(|array| array.nth(1)).map(integer).fold(0, i64::saturating_add),
                    );
                }
            }
            Merge::CacheStats => {
                let reports: Vec<_> = replies.iter().copied().map(cache_stats::parse).collect();
                cache_stats::emit(out, &Report::merge(&reports));
            }
            // The transaction was aborted because a watched key has changed.
            Merge::Transaction(_) if is_null(replies[0]) => out.raw(replies[0]),
            Merge::Aggregate(aggregate) => aggregate.write(out, rng, replies),
            Merge::Interleave(parts) => {
                out.array(parts.len());
                for &part in parts {
                    out.raw(next(part));
                }
            }
            Merge::Transaction(commands) => {
                out.array(commands.len());
                for (merge, parts) in commands {
                    merge.write(out, rng, &parts.iter().map(|&part| next(part)).collect::<Vec<_>>());
                }
            }
        }
    }
}

impl Aggregate {
    fn write(self, out: &mut Reply<'_>, rng: &mut Rng, replies: &[&[u8]]) {
        let all = || replies.iter().copied();
        let first = all().find(|reply| !is_error(reply)).unwrap_or(UNEXPECTED);
        match self {
            Aggregate::First | Aggregate::AnySuccess => out.raw(first),
            Aggregate::Sum => out.int(all().map(integer).fold(0, i64::saturating_add)),
            Aggregate::Minimum if first.starts_with(b":") => out.int(all().map(integer).min().unwrap_or(0)),
            Aggregate::Minimum => {
                let count = elements(first).count();
                let mut arrays = all().map(elements).collect::<Vec<_>>();
                out.array(count);
                for _ in 0..count {
                    out.int(arrays.iter_mut().map(|array| array.next().map_or(0, integer)).min().unwrap_or(0));
                }
            }
            Aggregate::Concatenation => {
                out.array(all().flat_map(elements).count());
                for element in all().flat_map(elements) {
                    out.raw(element);
                }
            }
            Aggregate::Random => {
                out.raw(all().filter(|reply| !is_null(reply)).max_by_key(|_| rng.next_u64()).unwrap_or(first))
            }
        }
    }
}

fn integer(reply: &[u8]) -> i64 {
    parse_i64(text(reply)).unwrap_or(0)
}
