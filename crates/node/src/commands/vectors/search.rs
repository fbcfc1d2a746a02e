//! VSIM.

use crate::base::number::{parse_f64, parse_i64};
use crate::commands::elements::reply_double;
use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::context::Args;
use crate::state::{Command, CommandResult, DataContext, Handler, LongWork, Outcome};
use crate::storage::vectors::{self, Near, Stored, VectorSet};
use crate::types::Filter;
use crate::types::vectors::EF_MAX;

use super::{MODULE, READS, VectorArgument, lookup, similarity};

const EF_DEFAULT: usize = 100;
const COUNT_DEFAULT: usize = 10;
/// A search estimated to take more microseconds than this runs on a background thread. Offloading a shorter one costs
/// as much as running it.
const INLINE_US_MAX: usize = 200;
/// The threshold that replaces `INLINE_US_MAX` if the client or the operator disables threads. It equals one turn's
/// time budget for requests.
const NO_THREAD_INLINE_US_MAX: usize = 500;
/// The estimated nanoseconds per filter step. Each byte of the attributes adds one more.
const FILTER_STEP_NS: usize = 100;
/// A search that may evaluate its filter on more elements than this runs on a background thread.
const INLINE_FILTERED_MAX: usize = 1000;
/// The default number of filter evaluations per requested element.
const EFFORT_PER_ELEMENT: usize = 100;

pub(crate) const VSIM: Command = Command {
    info: CommandInfo {
        name: "vsim",
        arity: Arity::AtLeast(4),
        complexity: "O(log(N)), N the number of elements",
        summary: "Lists the elements whose vectors are most similar to a vector or to that of an element.",
        flags: READS,
        arguments: &[
            key("key", 0),
            oneof("format", &[token("ele", "ELE"), token("fp32", "FP32"), token("values", "VALUES")]),
            string("vector_or_element"),
            token("withscores", "WITHSCORES").optional(),
            token("withattribs", "WITHATTRIBS").optional(),
            integer("count").token("COUNT").optional(),
            double("max_distance").token("EPSILON").optional(),
            integer("search-exploration-factor").token("EF").optional(),
            string("expression").token("FILTER").optional(),
            integer("max-filtering-effort").token("FILTER-EF").optional(),
            token("truth", "TRUTH").optional(),
            token("nothread", "NOTHREAD").optional(),
        ],
        ..MODULE
    },
    handler: Handler::Data(vsim),
};

/// A parsed VSIM query.
struct Query {
    vector: Stored,
    count: usize,
    ef: usize,
    /// The maximum distance of a result, from 0 (same direction) to 1 (opposite direction).
    epsilon: Option<f64>,
    filter: Option<Filter>,
    effort: Option<usize>,
    /// Whether the search compares all elements instead of using the graph (TRUTH).
    is_truth: bool,
    with_scores: bool,
    with_attributes: bool,
    /// NOTHREAD: the client asks to run the search on the main thread, blocking other clients.
    no_thread: bool,
}

impl Query {
    fn parse(set: &VectorSet, argv: &[&[u8]]) -> Result<Query, CommandError> {
        let (vector, end) = if argv[2].eq_ignore_ascii_case(b"ELE") {
            let id = set.find(argv[3]).ok_or(CommandError::err("element not found in set"))?;
            (set.direction(id), 4)
        } else {
            let given = VectorArgument::parse(argv, 2)?;
            given.check(set)?;
            (set.store(&given.components), given.end)
        };
        let mut query = Query {
            vector,
            count: COUNT_DEFAULT,
            ef: EF_DEFAULT,
            epsilon: None,
            filter: None,
            effort: None,
            is_truth: false,
            with_scores: false,
            with_attributes: false,
            no_thread: false,
        };
        let mut args = Args::new(argv, end);
        while args.left() > 0 {
            if args.take_word("WITHSCORES") {
                query.with_scores = true;
            } else if args.take_word("WITHATTRIBS") {
                query.with_attributes = true;
            } else if args.take_word("TRUTH") {
                query.is_truth = true;
            } else if args.take_word("NOTHREAD") {
                query.no_thread = true;
            } else if args.left() < 2 {
                return Err(syntax());
            } else if args.take_word("COUNT") {
                query.count = positive(args.required()?, usize::MAX, "invalid COUNT")?;
            } else if args.take_word("EF") {
                query.ef = positive(args.required()?, EF_MAX, "invalid EF")?;
            } else if args.take_word("FILTER-EF") {
                query.effort = Some(positive(args.required()?, usize::MAX, "invalid FILTER-EF")?);
            } else if args.take_word("EPSILON") {
                let epsilon = parse_f64(args.required()?).filter(|epsilon| *epsilon > 0.0);
                query.epsilon = Some(epsilon.ok_or(CommandError::err("invalid EPSILON"))?);
            } else if args.take_word("FILTER") {
                query.filter = Some(Filter::parse(args.required()?).map_err(|near| {
                    let near = String::from_utf8_lossy(near);
                    CommandError::err(format!("syntax error in FILTER expression near: {near}"))
                })?);
            } else {
                return Err(syntax());
            }
        }
        Ok(query)
    }

    /// The maximum number of filter evaluations.
    fn effort(&self) -> usize {
        self.effort.unwrap_or(self.count.saturating_mul(EFFORT_PER_ELEMENT))
    }

    /// The matching elements, most similar first.
    fn run(&self, set: &VectorSet) -> Vec<Near> {
        let count = self.count.min(set.len());
        let mut accepts = |id| match (&self.filter, set.attributes(id)) {
            (Some(filter), Some(attributes)) => filter.accepts(attributes),
            _ => false,
        };
        let effort = if self.is_truth { usize::MAX } else { self.effort() };
        let filter = self.filter.is_some().then_some(vectors::Filter { accepts: &mut accepts, effort });
        let mut found = if self.is_truth {
            set.scan(&self.vector, count, filter)
        } else {
            set.search(&self.vector, count, self.ef, filter)
        };
        if let Some(epsilon) = self.epsilon {
            found.retain(|near| f64::from(near.distance()) / 2.0 <= epsilon);
        }
        found
    }

    /// The estimated duration of the search on a typical CPU, in microseconds.
    fn estimated_us(&self, set: &VectorSet) -> usize {
        let compared = if self.is_truth { set.len() } else { set.compared(self.ef.max(self.count)) };
        let compare_ns = set.compare_ns();
        let Some(filter) = &self.filter else { return compared.saturating_mul(compare_ns) / 1000 };
        // A search continues until it reaches the limit on filter evaluations or has enough matches.
        let effort = if self.is_truth { usize::MAX } else { self.effort() };
        let asked = compared.max(effort).min(set.len());
        if asked > INLINE_FILTERED_MAX {
            return usize::MAX;
        }
        // Each filter step may read all attributes of an element. The elements are few enough to measure here.
        let bytes: usize =
            (0..set.len() as u32).take(INLINE_FILTERED_MAX).filter_map(|id| set.attributes(id)).map(<[u8]>::len).sum();
        let ask_ns = filter.steps().saturating_mul(asked.saturating_mul(FILTER_STEP_NS).saturating_add(bytes));
        asked.saturating_mul(compare_ns).saturating_add(ask_ns) / 1000
    }

    fn write_reply(&self, set: &VectorSet, reply: &mut Reply<'_>) {
        let found = self.run(set);
        let extras = usize::from(self.with_scores) + usize::from(self.with_attributes);
        if extras == 0 {
            reply.array(found.len());
        } else if reply.is_resp3() {
            reply.map(found.len());
        } else {
            reply.array(found.len() * (1 + extras));
        }
        for near in &found {
            reply.bulk(set.name(near.id()));
            if extras == 2 && reply.is_resp3() {
                reply.array(2);
            }
            if self.with_scores {
                reply_double(reply, similarity(near.distance()));
            }
            if self.with_attributes {
                match set.attributes(near.id()) {
                    Some(attributes) => reply.bulk(attributes),
                    None => reply.null(),
                }
            }
        }
    }
}

fn syntax() -> CommandError {
    CommandError::err("syntax error in VSIM command")
}

fn positive(arg: &[u8], most: usize, wrong: &'static str) -> Result<usize, CommandError> {
    let number = parse_i64(arg).and_then(|number| usize::try_from(number).ok());
    number.filter(|number| (1..=most).contains(number)).ok_or(CommandError::err(wrong))
}

fn vsim(cx: &mut DataContext<'_>) -> CommandResult {
    let force_single_threaded = cx.config.vset_force_single_threaded_execution;
    let Some(set) = lookup(&mut cx.db, cx.argv[1])? else {
        cx.reply.array(0);
        return Ok(Outcome::Done);
    };
    let query = Query::parse(set, cx.argv)?;
    let limit_us = if query.no_thread || force_single_threaded { NO_THREAD_INLINE_US_MAX } else { INLINE_US_MAX };
    if cx.deny_blocking || query.estimated_us(set) <= limit_us {
        query.write_reply(set, &mut cx.reply);
        return Ok(Outcome::Done);
    }
    let set = set.clone();
    Ok(Outcome::Later(LongWork(Box::new(move |reply| query.write_reply(&set, reply)))))
}
