//! The part of an aggregation that runs on each shard.

use std::rc::Rc;

use super::arrange::Sorter;
use super::group::Grouper;
use super::plan::{Load, Source, Step};
use super::records::Records;
use super::value::{Value, Work, check_row_bytes};
use super::{Partial, Request};
use crate::arguments::check_limit;
use crate::base::number::parse_f64;
use crate::index::{Index, Match, Matcher, SortValue};
use crate::resp::CommandError;
use crate::results::{Loaded, all_fields};
use crate::storage::EntryRef;
use crate::{Budget, Progress, Scope, Shards};

/// The estimated time to fill one slot of a row, in nanoseconds. The next constant is the time to look up a key.
const LOAD_NS: usize = 30;
const LOOKUP_NS: usize = 200;

/// Turns the matches of one shard into a `Partial`.
pub struct Collector {
    /// The running query; None once no more matches are needed.
    matcher: Option<Matcher>,
    sink: Sink,
}

/// Runs the shard's steps on each match.
struct Sink {
    request: Rc<Request>,
    /// The number of per-row steps before the first step that needs the rows of all shards.
    split: usize,
    distance_names: Vec<Vec<u8>>,
    /// The number of leading rows to omit. With a single shard, these are the rows before the offset of an unsorted
    /// LIMIT.
    skipped: usize,
    row: Vec<Value>,
    buffer: Vec<u8>,
    /// The number of rows that passed the row-wise steps.
    seen: usize,
    sorter: Sorter,
    grouper: Grouper,
    records: Records,
}

/// A matching document, while its row is filled.
struct Document<'a, 'b> {
    index: &'a Index,
    scope: Scope<'b>,
    found: Match<'a>,
    entry: Option<EntryRef<'b>>,
    loaded_bytes: usize,
}

impl Collector {
    pub(crate) fn new(request: Rc<Request>, index: &Index, shards: Shards) -> Result<Collector, CommandError> {
        let needs_scores = request.plan.loads.iter().any(|load| matches!(load.source, Source::Score));
        let matcher = Matcher::new(index, &request.query, &request.options, needs_scores)?;
        let split = request.plan.split();
        let skipped = match request.plan.steps.get(split) {
            Some(Step::Arrange(arrange)) if arrange.keys.is_none() && shards == Shards::One => arrange.offset,
            _ => 0,
        };
        let sink = Sink {
            split,
            distance_names: matcher.distance_names().to_vec(),
            skipped,
            row: vec![Value::Missing; request.plan.width],
            buffer: Vec::new(),
            seen: 0,
            sorter: Sorter::default(),
            grouper: Grouper::default(),
            records: Records::default(),
            request,
        };
        Ok(Collector { matcher: Some(matcher), sink })
    }

    /// Continues the aggregation on this shard for about `budget`, and returns the shard's result once it is complete.
    pub(crate) fn step(
        &mut self,
        index: &Index,
        scope: Scope<'_>,
        budget: &mut Budget,
    ) -> Result<Option<Partial>, CommandError> {
        let request = Rc::clone(&self.sink.request);
        let sink = &mut self.sink;
        if let Some(matcher) = &mut self.matcher {
            let mut needs_more = Ok(true);
            let progress = matcher.step(index, scope, budget, &mut |found, budget| {
                if matches!(needs_more, Ok(true)) {
                    let document = Document { index, scope, found, entry: None, loaded_bytes: 0 };
                    needs_more = sink.add(&request, document, budget);
                }
                if !matches!(needs_more, Ok(true)) {
                    budget.spend(usize::MAX);
                }
            })?;
            if needs_more? && progress == Progress::More {
                return Ok(None);
            }
            self.matcher = None;
        }
        Ok(match sink.drain(budget)? {
            Progress::More => None,
            Progress::Done => Some(Partial {
                seen: sink.seen as u64,
                skipped: sink.skipped as u64,
                chunks: std::mem::take(&mut sink.records).into_chunks(),
            }),
        })
    }
}

impl Sink {
    /// Processes a matching document. Returns false if no further match can change the result.
    fn add(
        &mut self,
        request: &Request,
        mut document: Document<'_, '_>,
        budget: &mut Budget,
    ) -> Result<bool, CommandError> {
        let plan = &request.plan;
        let mut work = Work::default();
        self.load(plan.loads.iter().filter(|load| load.is_read), &mut document, budget)?;
        for step in &plan.steps[..self.split] {
            if !step.evaluate(&mut self.row, &mut work)? {
                budget.spend(work.ns());
                return Ok(true);
            }
        }
        self.seen += 1;
        let unread = plan.loads.iter().filter(|load| !load.is_read);
        let mut needs_more = true;
        match plan.steps.get(self.split) {
            Some(Step::Group(group)) => self.grouper.add(group, &self.row, &mut work)?,
            Some(Step::Arrange(arrange)) => match &arrange.keys {
                Some(keys) => {
                    if self.sorter.offer(keys, arrange.end(), &self.row, budget)? {
                        self.load(unread, &mut document, budget)?;
                        self.sorter.insert(arrange.end(), &self.row, budget)?;
                    }
                }
                None => {
                    if self.seen > self.skipped && self.seen <= arrange.end() {
                        self.load(unread, &mut document, budget)?;
                        self.push_row(self.seen - self.skipped, budget)?;
                    }
                    needs_more = arrange.counts_all || self.seen < arrange.end();
                }
            },
            _ => {
                self.load(unread, &mut document, budget)?;
                self.push_row(self.seen, budget)?;
            }
        }
        budget.spend(work.ns());
        Ok(needs_more)
    }

    fn load<'a>(
        &mut self,
        loads: impl Iterator<Item = &'a Load>,
        document: &mut Document<'_, '_>,
        budget: &mut Budget,
    ) -> Result<(), CommandError> {
        for load in loads {
            let value = document.value(&self.request, &load.source, &self.distance_names, budget)?;
            let size = value.size();
            budget.spend(LOAD_NS + size / 4);
            document.loaded_bytes += size;
            check_row_bytes(document.loaded_bytes)?;
            self.row[load.slot] = value;
        }
        Ok(())
    }

    /// Stores the current row. `count` is the number of rows including this one.
    fn push_row(&mut self, count: usize, budget: &mut Budget) -> Result<(), CommandError> {
        check_limit(count, self.request.rows_max(), "rows")?;
        self.buffer.clear();
        self.row.iter().try_for_each(|value| value.encode(&mut self.buffer))?;
        budget.spend(LOAD_NS + self.buffer.len());
        self.records.push(&self.buffer)
    }

    /// Moves the sorted rows or the groups into `records`, which become the shard's partial result.
    fn drain(&mut self, budget: &mut Budget) -> Result<Progress, CommandError> {
        loop {
            self.buffer.clear();
            if let Some(entry) = self.sorter.take_last() {
                self.buffer.extend_from_slice(entry.row());
            } else if !self.grouper.take_record(&mut self.buffer, budget) {
                return Ok(Progress::Done);
            }
            self.records.push(&self.buffer)?;
            budget.spend(LOOKUP_NS + self.buffer.len() / 4);
            if budget.is_spent() {
                return Ok(Progress::More);
            }
        }
    }
}

impl<'b> Document<'_, 'b> {
    fn value(
        &mut self,
        request: &Request,
        source: &Source,
        distance_names: &[Vec<u8>],
        budget: &mut Budget,
    ) -> Result<Value, CommandError> {
        let doc = self.found.doc;
        let now_ms = self.scope.now_ms;
        let value = match source {
            Source::Key => Some(Value::text(self.index.key(doc))),
            Source::Id => Some(Value::Number(doc.into())),
            Source::Score => Some(Value::Number(self.found.score)),
            Source::Distance(alias) => {
                let mut distances = distance_names.iter().zip(self.found.distances);
                distances.find(|(name, distance)| *name == alias && !distance.is_nan()).map(|(_, d)| Value::Number(*d))
            }
            Source::Stored(field) => self.index.sort_value(doc, *field).map(|value| match value {
                SortValue::Number(number) => Value::Number(number),
                SortValue::Text(text) => Value::text(text),
            }),
            Source::Document { projection, is_array } => {
                let loaded = self.entry(budget).map(|entry| projection.value(entry, now_ms, budget)).transpose()?;
                loaded.flatten().map(|loaded| match loaded {
                    Loaded::Null => Value::Null,
                    Loaded::Number(number) => Value::Number(number),
                    Loaded::Text(text) => match first_number(&text).filter(|_| *is_array) {
                        Some(number) => Value::Formatted(number, text.into()),
                        None => Value::Text(text.into()),
                    },
                })
            }
            Source::AllFields => self.entry(budget).map(|entry| {
                let fields = all_fields(entry, now_ms, request.options.dialect).into_iter();
                let fields = fields.filter(|(name, _)| !self.index.schema().hides(name));
                Value::List(
                    fields.flat_map(|(name, value)| [name, value]).map(|text| Value::Text(text.into())).collect(),
                )
            }),
        };
        Ok(value.unwrap_or_default())
    }

    fn entry(&mut self, budget: &mut Budget) -> Option<EntryRef<'b>> {
        budget.spend(LOOKUP_NS);
        self.entry = self.entry.or_else(|| (self.scope.read)(self.index.key(self.found.doc)));
        self.entry
    }
}

/// The first element of a JSON array, if it is a number.
fn first_number(array: &[u8]) -> Option<f64> {
    parse_f64(array.strip_prefix(b"[")?.split(|byte| matches!(byte, b',' | b']')).next()?)
}
