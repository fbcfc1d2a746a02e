//! Merges the results of the shards, and writes the reply of FT.SEARCH.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use super::row::{Rank, Row};
use super::{Partial, Request};
use crate::base::number::{format_17g, format_f64};
use crate::resp::{CommandError, Reply};
use crate::{Budget, Progress};

const MERGE_NS: usize = 300;
const WRITE_NS: usize = 100;

/// The state of FT.SEARCH on the coordinator. Rows move from `incoming` through `nearest` and `ranked` to `page`.
pub(crate) struct Merger {
    request: Rc<Request>,
    total: u64,
    /// Whether the incoming rows are already the requested page. If there is only one shard, it applies LIMIT itself.
    is_page: bool,
    incoming: Vec<std::vec::IntoIter<Row>>,
    /// The keys seen so far, to remove duplicates: a key may be on two shards while its slot migrates.
    seen_keys: BTreeSet<Vec<u8>>,
    /// The k nearest rows by distance and id, used only if the KNN results are sorted by something other than their
    /// distance.
    nearest: BTreeSet<(u64, u32, Row)>,
    /// The best rows, up to the end of the page.
    ranked: BTreeSet<Row>,
    page: VecDeque<Row>,
    is_header_written: bool,
}

impl Merger {
    /// Takes one result from each shard, in any order.
    pub(crate) fn new(request: Rc<Request>, partials: Vec<Partial>) -> Result<Merger, CommandError> {
        let is_page = partials.iter().any(|partial| partial.is_page);
        let rows_max = if is_page { request.count } else { request.reordered_k().unwrap_or(request.page_end()) };
        let is_plausible =
            |partial: &Partial| partial.rows.len() <= rows_max && partial.rows.len() as u64 <= partial.total;
        if is_page && partials.len() > 1 || !partials.iter().all(is_plausible) {
            return Err(malformed());
        }
        let row_count: usize = partials.iter().map(|partial| partial.rows.len()).sum();
        Ok(Merger {
            total: partials.iter().fold(0, |total: u64, partial| total.saturating_add(partial.total)),
            is_page,
            incoming: partials.into_iter().map(|partial| partial.rows.into_iter()).collect(),
            seen_keys: BTreeSet::new(),
            nearest: BTreeSet::new(),
            ranked: BTreeSet::new(),
            page: VecDeque::with_capacity(row_count.min(request.count)),
            is_header_written: false,
            request,
        })
    }

    /// Continues merging for about `budget`. Once this returns `Done`, writing the reply cannot fail.
    pub(crate) fn step(&mut self, budget: &mut Budget) -> Result<Progress, CommandError> {
        while !budget.is_spent() {
            budget.spend(if self.is_page { WRITE_NS } else { MERGE_NS });
            if let Some(rows) = self.incoming.last_mut() {
                match rows.next() {
                    Some(row) => self.receive(row, budget)?,
                    None => _ = self.incoming.pop(),
                }
            } else if let Some((.., row)) = self.nearest.pop_first() {
                insert_bounded(&mut self.ranked, row, self.request.page_end());
            } else if let Some(row) = self.ranked.pop_last() {
                if self.ranked.len() >= self.request.offset {
                    self.page.push_front(row);
                }
            } else if self.seen_keys.pop_first().is_none() {
                return Ok(Progress::Done);
            }
        }
        Ok(Progress::More)
    }

    /// Writes the next part of the reply, after `step` is done.
    pub(crate) fn write(&mut self, reply: &mut Reply<'_>, budget: &mut Budget) -> Progress {
        if !std::mem::replace(&mut self.is_header_written, true) {
            self.write_header(reply);
        }
        while let Some(row) = self.page.pop_front() {
            self.write_row(&row, reply);
            budget.spend(WRITE_NS + row.size() / 4);
            if budget.is_spent() && !self.page.is_empty() {
                return Progress::More;
            }
        }
        if reply.is_resp3() {
            reply.simple("warning");
            reply.array(0);
        }
        Progress::Done
    }

    fn receive(&mut self, row: Row, budget: &mut Budget) -> Result<(), CommandError> {
        budget.spend(row.size() / 16);
        if !row.content.is_well_formed() {
            return Err(malformed());
        }
        if self.is_page {
            self.page.push_back(row);
        } else if !self.seen_keys.insert(row.key.clone()) {
            self.total -= 1;
        } else if let Some(k) = self.request.reordered_k() {
            insert_bounded(&mut self.nearest, (row.position.distance, row.position.tie, row), k);
        } else {
            insert_bounded(&mut self.ranked, row, self.request.page_end());
        }
        Ok(())
    }

    fn write_header(&self, reply: &mut Reply<'_>) {
        let total_max = self.request.query.knn.as_ref().map_or(i64::MAX as u64, |knn| knn.k as u64);
        let total = self.total.min(total_max) as i64;
        if reply.is_resp3() {
            reply.map(5);
            reply.simple("attributes");
            reply.array(0);
            reply.simple("total_results");
            reply.int(total);
            reply.simple("format");
            reply.simple("STRING");
            reply.simple("results");
            reply.array(self.page.len());
        } else {
            reply.array(1 + self.page.len() * self.parts_per_row());
            reply.int(total);
        }
    }

    /// Writes one result row. In RESP2 its parts go directly into the outer array; in RESP3 each row is a map.
    fn write_row(&self, row: &Row, reply: &mut Reply<'_>) {
        let label = |name: &str, reply: &mut Reply<'_>| {
            if reply.is_resp3() {
                reply.simple(name);
            }
        };
        if reply.is_resp3() {
            reply.map(self.parts_per_row() + 1);
        }
        label("id", reply);
        reply.bulk(&row.key);
        if self.request.with_scores {
            label("score", reply);
            reply.double_text(format_f64(row.score).as_bytes());
        }
        let fields = || row.content.fields().skip(self.request.with_payloads.into());
        if self.request.with_payloads {
            label("payload", reply);
            write_value(row.content.fields().next().and_then(|(_, payload)| payload), reply);
        }
        if self.request.with_sort_keys {
            label("sortkey", reply);
            write_value(self.sort_key(&row.position.rank).as_deref(), reply);
        }
        if self.request.layout.is_some() {
            label("extra_attributes", reply);
            reply.map(fields().count());
            for (name, value) in fields() {
                reply.bulk(name);
                write_value(value, reply);
            }
        }
        if reply.is_resp3() {
            reply.simple("values");
            reply.array(0);
        }
    }

    fn parts_per_row(&self) -> usize {
        let request = &self.request;
        1 + usize::from(request.with_scores)
            + usize::from(request.with_payloads)
            + usize::from(request.with_sort_keys)
            + usize::from(request.layout.is_some())
    }

    /// The sort key for WITHSORTKEYS: `#` followed by a number, or `$` followed by a text.
    fn sort_key(&self, rank: &Rank<'_>) -> Option<Vec<u8>> {
        (self.request.has_sort_by && *rank != Rank::Missing).then(|| match rank.number(self.request.is_descending) {
            Some(number) => format!("#{}", format_17g(number)).into_bytes(),
            None => [b"$", rank.text()].concat(),
        })
    }
}

/// Inserts an item, and keeps the `limit` smallest items.
fn insert_bounded<T: Ord>(set: &mut BTreeSet<T>, item: T, limit: usize) {
    set.insert(item);
    if set.len() > limit {
        set.pop_last();
    }
}

fn write_value(value: Option<&[u8]>, reply: &mut Reply<'_>) {
    match value {
        Some(bytes) => reply.bulk(bytes),
        None => reply.null(),
    }
}

fn malformed() -> CommandError {
    CommandError::err("a shard sent a malformed search result")
}
