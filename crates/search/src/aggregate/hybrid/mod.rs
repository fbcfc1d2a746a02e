//! FT.HYBRID: a text search and a vector search, whose best documents are fused into one ranking.
//!
//! It consists of three aggregations over rows of the same layout. Two of them run on every shard and yield the best
//! rows of each search. The coordinator ranks these across the shards, joins them by key, and passes them to the third,
//! which is the pipeline of the command.

mod arguments;
mod fusion;

use std::collections::BTreeMap;
use std::rc::Rc;

use super::merger::write_properties;
use super::records::{Records, check_bytes};
use super::value::Value;
use super::{ID_SLOT, Partial, malformed};
use crate::base::number::format_f64;
use crate::index::Index;
use crate::resp::{CommandError, Reply};
use crate::{Budget, Progress, Scope, Shards};
use fusion::{Fusion, Ranks};

/// The estimated time to insert or remove a joined row.
const JOIN_NS: usize = 300;

/// The first slots of a row, after its key.
pub(super) mod slot {
    pub(crate) const DOC: usize = 1;
    pub(crate) const TEXT: usize = 2;
    /// The distance, which the fusion replaces with the vector score.
    pub(crate) const VECTOR: usize = 3;
    pub(crate) const FUSED: usize = 4;
    pub(crate) const EXPLANATION: usize = 5;
    pub(crate) const SCORES: [usize; 3] = [TEXT, VECTOR, FUSED];
}

/// A parsed FT.HYBRID.
pub(crate) struct Request {
    /// The text search and the vector search.
    searches: [Rc<super::Request>; 2],
    fusion: Fusion,
    pipeline: Rc<super::Request>,
}

/// Runs the two searches on one shard, one after the other.
pub(crate) struct Collector {
    request: Rc<Request>,
    running: super::Collector,
    text: Option<Partial>,
}

/// Fuses the results of all shards, runs the pipeline and writes the reply.
pub(crate) struct Merger {
    request: Rc<Request>,
    searches: [super::Merger; 2],
    /// The number of rows taken from each search.
    taken: [usize; 2],
    joined: BTreeMap<Vec<u8>, (Vec<Value>, Ranks)>,
    joined_bytes: usize,
    fused: Records,
    /// None until all rows are fused.
    pipeline: Option<super::Merger>,
    is_header_written: bool,
}

impl Request {
    pub(crate) fn timeout_ms(&self) -> Option<u64> {
        self.pipeline.timeout_ms()
    }
}

impl Collector {
    pub(crate) fn new(request: Rc<Request>, index: &Index) -> Result<Collector, CommandError> {
        let running = super::Collector::new(request.searches[0].clone(), index, Shards::Several)?;
        Ok(Collector { request, running, text: None })
    }

    pub(crate) fn step(
        &mut self,
        index: &Index,
        scope: Scope<'_>,
        budget: &mut Budget,
    ) -> Result<Option<[Partial; 2]>, CommandError> {
        while let Some(partial) = self.running.step(index, scope, budget)? {
            if let Some(text) = self.text.take() {
                return Ok(Some([text, partial]));
            }
            self.text = Some(partial);
            self.running = super::Collector::new(self.request.searches[1].clone(), index, Shards::Several)?;
        }
        Ok(None)
    }
}

impl Merger {
    pub(crate) fn new(request: Rc<Request>, partials: Vec<[Partial; 2]>) -> Result<Merger, CommandError> {
        let (texts, vectors) = partials.into_iter().map(<(Partial, Partial)>::from).unzip();
        let [text, vector] = request.searches.clone();
        Ok(Merger {
            searches: [super::Merger::new(text, texts)?, super::Merger::new(vector, vectors)?],
            taken: [0; 2],
            joined: BTreeMap::new(),
            joined_bytes: 0,
            fused: Records::default(),
            pipeline: None,
            is_header_written: false,
            request,
        })
    }

    /// Continues for about `budget`. Once this returns `Done`, writing the reply cannot fail.
    pub(crate) fn step(&mut self, budget: &mut Budget) -> Result<Progress, CommandError> {
        if self.pipeline.is_none() {
            if self.join(0, budget)? == Progress::More
                || self.join(1, budget)? == Progress::More
                || self.fuse(budget)? == Progress::More
            {
                return Ok(Progress::More);
            }
            let fused = Partial { chunks: std::mem::take(&mut self.fused).into_chunks(), ..Partial::default() };
            self.pipeline = Some(super::Merger::new(self.request.pipeline.clone(), vec![fused])?);
        }
        self.pipeline.as_mut().map_or(Ok(Progress::More), |pipeline| pipeline.step(budget))
    }

    /// Writes the next part of the reply, after `step` is done.
    pub(crate) fn write(&mut self, reply: &mut Reply<'_>, elapsed_ms: f64, budget: &mut Budget) -> Progress {
        let pipeline = self.pipeline.as_mut().expect("the rows are fused");
        if !std::mem::replace(&mut self.is_header_written, true) {
            reply.map(4);
            reply.simple("total_results");
            reply.int(pipeline.total() as i64);
            reply.simple("results");
            reply.array(pipeline.row_count());
        }
        let mut row = Vec::new();
        let explains = self.request.fusion.explains;
        while pipeline.has_rows() {
            if budget.is_spent() {
                return Progress::More;
            }
            pipeline.take_row(&mut row, budget);
            write_properties(&self.request.pipeline.plan, &row, reply, |column, value, reply| match value {
                Value::List(parts)
                    if explains
                        && column.slot == slot::EXPLANATION
                        && let [Value::Number(score), tree] = &parts[..] =>
                {
                    reply.array(2);
                    reply.double_text(format_f64(*score).as_bytes());
                    tree.write(reply);
                }
                _ => value.write(reply),
            });
        }
        reply.simple("warnings");
        reply.array(0);
        reply.simple("execution_time");
        reply.double_text(format_f64(elapsed_ms).as_bytes());
        Progress::Done
    }

    /// Ranks the rows of one search, and adds them to `joined`.
    fn join(&mut self, side: usize, budget: &mut Budget) -> Result<Progress, CommandError> {
        let search = &mut self.searches[side];
        if search.step(budget)? == Progress::More {
            return Ok(Progress::More);
        }
        while search.has_rows() {
            if budget.is_spent() {
                return Ok(Progress::More);
            }
            let mut row = Vec::new();
            search.take_row(&mut row, budget);
            row.pop();
            budget.spend(JOIN_NS);
            self.joined_bytes += row.iter().map(Value::size).sum::<usize>();
            check_bytes(self.joined_bytes)?;
            self.taken[side] += 1;
            let score = row[slot::SCORES[side]].as_number().ok_or_else(malformed)?;
            let (_, ranks) = self.joined.entry(row[ID_SLOT].to_text().into_owned()).or_insert((row, [None; 2]));
            ranks[side].get_or_insert((self.taken[side], score));
        }
        Ok(Progress::Done)
    }

    fn fuse(&mut self, budget: &mut Budget) -> Result<Progress, CommandError> {
        let mut record = Vec::new();
        while let Some((_, (mut row, ranks))) = self.joined.pop_first() {
            self.request.fusion.score(ranks, &mut row);
            record.clear();
            row.iter().try_for_each(|value| value.encode(&mut record))?;
            self.fused.push(&record)?;
            budget.spend(JOIN_NS + 4 * record.len());
            if budget.is_spent() {
                return Ok(Progress::More);
            }
        }
        Ok(Progress::Done)
    }
}
