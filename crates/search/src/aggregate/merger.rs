//! The part of an aggregation that runs on the coordinator, and the reply.

use std::rc::Rc;

use super::arrange::Sorter;
use super::group::Grouper;
use super::plan::{Column, Plan, Step};
use super::records::{Records, check_bytes};
use super::value::{Reader, Value, Work};
use super::{Partial, Request};
use crate::arguments::check_limit;
use crate::resp::{CommandError, Reply};
use crate::{Budget, Progress};

/// The estimated time to decode or write a row, apart from its bytes.
const ROW_NS: usize = 100;

/// Completes the pipeline on the partial results of all shards, holds the result, and writes it.
pub struct Merger {
    request: Rc<Request>,
    input: Records,
    /// The number of rows that reached the first step on all shards.
    seen_by_shards: usize,
    pipeline: Pipeline,
    /// The index of the step whose buffered rows are being passed on, after all input has been consumed.
    draining: usize,
    /// The number of rows of the current page that remain to be written.
    page_rows: usize,
    is_header_written: bool,
    /// The number of rows of a page.
    page_len: usize,
}

/// The state of each step, and the rows that have passed all steps.
struct Pipeline {
    stages: Vec<Stage>,
    output: Records,
    /// The number of rows that were put into `output`. The next field is the number that were taken from it.
    produced: usize,
    written: usize,
    /// The bytes of the property names that the replies will repeat in each row.
    name_bytes: usize,
    buffer: Vec<u8>,
}

/// The state of one step. A step uses only the fields of its kind.
#[derive(Default)]
struct Stage {
    /// The number of rows that reached a SORTBY or LIMIT.
    seen: usize,
    /// The number of rows taken from the sorter.
    taken: usize,
    sorter: Sorter,
    grouper: Grouper,
}

impl Merger {
    pub(crate) fn new(request: Rc<Request>, partials: Vec<Partial>) -> Result<Merger, CommandError> {
        let plan = &request.plan;
        let split = request.plan.split();
        let seen_by_shards = partials.iter().map(|partial| partial.seen as usize).fold(0, usize::saturating_add);
        let mut stages: Vec<Stage> = plan.steps.iter().map(|_| Stage::default()).collect();
        if let Some(stage) = stages.get_mut(split) {
            stage.seen = partials.iter().map(|partial| partial.skipped as usize).fold(0, usize::saturating_add);
        }
        Ok(Merger {
            input: Records::of(partials)?,
            seen_by_shards,
            pipeline: Pipeline {
                stages,
                output: Records::default(),
                produced: 0,
                written: 0,
                name_bytes: 0,
                buffer: Vec::new(),
            },
            draining: split,
            page_rows: 0,
            is_header_written: false,
            page_len: request.cursor.map_or(usize::MAX, |cursor| cursor.count),
            request,
        })
    }

    /// Continues the pipeline for about `budget`. Once this returns `Done`, writing the reply cannot fail.
    pub(crate) fn step(&mut self, budget: &mut Budget) -> Result<Progress, CommandError> {
        let request = &*self.request;
        let pipeline = &mut self.pipeline;
        let plan = &request.plan;
        let split = request.plan.split();
        let mut row = Vec::new();
        loop {
            if let Some(record) = self.input.pop()? {
                budget.spend(ROW_NS + record.len());
                if let Some(Step::Group(group)) = plan.steps.get(split) {
                    pipeline.stages[split].grouper.merge(group, record, budget)?;
                } else {
                    Reader(record).row(plan.width, &mut row)?;
                    pipeline.push(request, split, &mut row, budget)?;
                }
            } else if self.draining == plan.steps.len() {
                return Ok(Progress::Done);
            } else if pipeline.drain(request, self.draining, &mut row, budget)? == Progress::Done {
                pipeline.stages[self.draining].sorter = Sorter::default();
                self.draining += 1;
            }
            if budget.is_spent() {
                return Ok(Progress::More);
            }
        }
    }

    /// Writes the next part of the reply. With a cursor, the reply is one page, without the outer array and the cursor
    /// id.
    pub fn write(&mut self, reply: &mut Reply<'_>, budget: &mut Budget) -> Progress {
        if !std::mem::replace(&mut self.is_header_written, true) {
            self.page_rows = self.page_len.min(self.pipeline.produced - self.pipeline.written);
            write_header(self.total(), self.page_rows, reply);
        }
        let mut row = Vec::new();
        while self.page_rows > 0 {
            self.take_row(&mut row, budget);
            write_row(&self.request.plan, &row, reply);
            self.page_rows -= 1;
            if budget.is_spent() && self.page_rows > 0 {
                return Progress::More;
            }
        }
        if reply.is_resp3() {
            reply.simple("warning");
            reply.array(0);
        }
        Progress::Done
    }

    /// Makes `write` begin another page. `count` replaces the number of rows of this and later pages.
    pub fn next_page(&mut self, count: Option<usize>) {
        self.page_len = count.filter(|&count| count > 0).unwrap_or(self.page_len);
        self.is_header_written = false;
    }

    /// Are there rows that were not written yet?
    pub fn has_rows(&self) -> bool {
        self.pipeline.written < self.pipeline.produced
    }

    /// The estimated memory of all rows and groups.
    pub fn memory_bytes(&self) -> usize {
        let stage = |stage: &Stage| size_of::<Stage>() + stage.sorter.memory_bytes() + stage.grouper.memory_bytes();
        let stages: usize = self.pipeline.stages.iter().map(stage).sum();
        size_of::<Merger>() + self.input.memory_bytes() + stages + self.pipeline.output.memory_bytes()
    }

    pub(super) fn row_count(&self) -> usize {
        self.pipeline.produced
    }

    /// Takes the next row of the result, which must have one: the value of each column, then the list of `LOAD *`.
    pub(super) fn take_row(&mut self, row: &mut Vec<Value>, budget: &mut Budget) {
        let record = self.pipeline.output.pop().ok().flatten().expect("the output holds the rows that were counted");
        Reader(record).row(self.request.plan.columns.len() + 1, row).expect("the pipeline encoded the row");
        budget.spend(ROW_NS * row.len() + record.len());
        self.pipeline.written += 1;
    }

    /// The total for the reply: the number of rows before the last SORTBY or LIMIT, or without one, the number of
    /// result rows.
    pub(super) fn total(&self) -> usize {
        let plan = &self.request.plan;
        let Some(counted) = plan.counted_step else { return self.pipeline.produced };
        match &plan.steps[counted] {
            _ if counted != plan.split() => self.pipeline.stages[counted].seen,
            Step::Arrange(arrange) if !arrange.counts_all => self.seen_by_shards.min(arrange.end()),
            _ => self.seen_by_shards,
        }
    }
}

impl Pipeline {
    /// Passes a row through the steps from `first` on, until a step drops or buffers it.
    fn push(
        &mut self,
        request: &Request,
        first: usize,
        row: &mut [Value],
        budget: &mut Budget,
    ) -> Result<(), CommandError> {
        let mut work = Work::default();
        let mut passes = true;
        for (step, stage) in request.plan.steps.iter().zip(&mut self.stages).skip(first) {
            passes = stage.push(step, row, &mut work, budget)?;
            if !passes {
                break;
            }
        }
        budget.spend(work.ns());
        if !passes {
            return Ok(());
        }
        check_limit(self.produced + 1, request.rows_max(), "rows")?;
        self.buffer.clear();
        for column in &request.plan.columns {
            row[column.slot].encode(&mut self.buffer)?;
            self.name_bytes += column.name.len();
        }
        check_bytes(self.name_bytes)?;
        request.plan.all_fields.map_or(&Value::Missing, |slot| &row[slot]).encode(&mut self.buffer)?;
        budget.spend(self.buffer.len());
        self.produced += 1;
        self.output.push(&self.buffer)
    }

    /// Passes one of the rows that a step has buffered to the next step. Returns `Done` if none remains.
    fn drain(
        &mut self,
        request: &Request,
        index: usize,
        row: &mut Vec<Value>,
        budget: &mut Budget,
    ) -> Result<Progress, CommandError> {
        let stage = &mut self.stages[index];
        match &request.plan.steps[index] {
            Step::Group(_) if stage.grouper.is_empty() => return Ok(Progress::Done),
            Step::Group(group) => match stage.grouper.take_row(group, budget)? {
                Some(taken) => *row = taken,
                None => return Ok(Progress::More),
            },
            Step::Arrange(_) if stage.sorter.sort(budget) == Progress::More => return Ok(Progress::More),
            Step::Arrange(arrange) => {
                let Some(entry) = stage.sorter.take_first() else { return Ok(Progress::Done) };
                budget.spend(ROW_NS + entry.row().len());
                stage.taken += 1;
                if stage.taken <= arrange.offset {
                    return Ok(Progress::More);
                }
                Reader(entry.row()).row(request.plan.width_at(index), row)?;
            }
            Step::Apply { .. } | Step::Filter(_) => return Ok(Progress::Done),
        }
        self.push(request, index + 1, row, budget)?;
        Ok(Progress::More)
    }
}

impl Stage {
    /// Runs a step on a row. Returns true if the row continues to the next step immediately, and false if it is dropped
    /// or buffered.
    fn push(
        &mut self,
        step: &Step,
        row: &mut [Value],
        work: &mut Work,
        budget: &mut Budget,
    ) -> Result<bool, CommandError> {
        match step {
            Step::Group(group) => self.grouper.add(group, row, work)?,
            Step::Arrange(arrange) => {
                self.seen = self.seen.saturating_add(1);
                let Some(keys) = &arrange.keys else {
                    return Ok(self.seen > arrange.offset && self.seen <= arrange.end());
                };
                if self.sorter.offer(keys, arrange.end(), row, budget)? {
                    self.sorter.insert(arrange.end(), row, budget)?;
                }
            }
            Step::Apply { .. } | Step::Filter(_) => return step.evaluate(row, work),
        }
        Ok(false)
    }
}

fn write_header(total: usize, rows: usize, reply: &mut Reply<'_>) {
    let total = i64::try_from(total).unwrap_or(i64::MAX);
    if !reply.is_resp3() {
        reply.array(1 + rows);
        return reply.int(total);
    }
    reply.map(5);
    reply.simple("attributes");
    reply.array(0);
    reply.simple("total_results");
    reply.int(total);
    reply.simple("format");
    reply.simple("STRING");
    reply.simple("results");
    reply.array(rows);
}

fn write_row(plan: &Plan, row: &[Value], reply: &mut Reply<'_>) {
    if reply.is_resp3() {
        reply.map(2);
        reply.simple("extra_attributes");
    }
    write_properties(plan, row, reply, |_, value, reply| value.write(reply));
    if reply.is_resp3() {
        reply.simple("values");
        reply.array(0);
    }
}

/// Writes a row of `Merger::take_row` as a map. `write_value` writes the value of a column.
pub(super) fn write_properties(
    plan: &Plan,
    row: &[Value],
    reply: &mut Reply<'_>,
    write_value: impl Fn(&Column, &Value, &mut Reply<'_>),
) {
    let columns = plan.columns.iter().zip(row).filter(|(_, value)| !matches!(value, Value::Missing));
    let fields = match row.last() {
        Some(Value::List(fields)) => fields.as_chunks().0,
        _ => &[],
    };
    let is_new = |[name, _]: &&[Value; 2]| !columns.clone().any(|(column, _)| column.name == *name.to_text());
    let fields: Vec<&[Value; 2]> = fields.iter().filter(is_new).collect();
    reply.map(columns.clone().count() + fields.len());
    for (column, value) in columns {
        reply.bulk(&column.name);
        write_value(column, value, reply);
    }
    for value in fields.into_iter().flatten() {
        value.write(reply);
    }
}
