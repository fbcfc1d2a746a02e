//! Range queries over the series that a command names. A long one continues in slices, on clones of the series.

use std::collections::BTreeMap;
use std::rc::Rc;

use russet_timeseries::{Error, Merge, Query, Range, Rows, arguments, check_empty_buckets};

use super::{KEY, LATEST, READ, READ_KEY, latest, lookup, run, view};
use crate::service::{STEP_BUDGET, write_row, write_value};
use crate::spec::*;
use crate::state::{Command, DataContext, Handler, Header, Outcome, SlicedReply, Step};
use crate::types::read_series;

pub(crate) const COMMANDS: &[Command] = &[TS_RANGE, TS_REVRANGE, TS_NRANGE, TS_NREVRANGE];

pub(super) const FROM: Argument = string("from");
pub(super) const TO: Argument = string("to");
pub(super) const TIMES: Argument = integer("timestamp").token("FILTER_BY_TS").optional().multiple();
pub(super) const VALUES: Argument =
    block("values", &[double("min"), double("max")]).token("FILTER_BY_VALUE").optional();
pub(super) const COUNT: Argument = integer("count").token("COUNT").optional();
pub(super) const AGGREGATION: Argument = block(
    "aggregation",
    &[
        string("alignment").token("ALIGN").optional(),
        string("aggregators").token("AGGREGATION"),
        integer("bucket-duration"),
        string("position").token("BUCKETTIMESTAMP").optional(),
        token("empty", "EMPTY").optional(),
    ],
)
.optional();

const TS_RANGE: Command = Command {
    info: CommandInfo {
        name: "ts.range",
        arity: Arity::AtLeast(4),
        complexity: "O(N), N the number of samples in the chunks of the range",
        summary: "Returns the samples in a range of times, or their aggregates.",
        arguments: &[KEY, FROM, TO, LATEST, TIMES, VALUES, COUNT, AGGREGATION],
        ..READ
    },
    handler: Handler::Data(|cx| run(cx, range::<false>)),
};

const TS_REVRANGE: Command = Command {
    info: CommandInfo {
        name: "ts.revrange",
        since: "1.4.0",
        summary: "Like TS.RANGE, with the latest sample first.",
        ..TS_RANGE.info
    },
    handler: Handler::Data(|cx| run(cx, range::<true>)),
};

fn range<const IS_REVERSE: bool>(cx: &mut DataContext<'_>) -> Result<Outcome, Error> {
    lookup(&mut cx.db, cx.argv[1])?;
    reply_range(cx, arguments::queries(&cx.argv[2..], 1, IS_REVERSE)?.remove(0))
}

/// Replies with a range of the command's key, which was looked up before.
pub(super) fn reply_range(cx: &mut DataContext<'_>, query: Query) -> Result<Outcome, Error> {
    let key = cx.argv[1];
    let latest = query.wants_latest.then(|| latest(&mut cx.db, key)).flatten();
    let series = view(&cx.db, key)?;
    check_empty_buckets(&mut 0, &query, series, latest)?;
    let mut range = Range::new(query, series, latest);
    let mut rows = range.rows();
    let mut count = 0;
    if range.run(series, &mut rows, &mut { STEP_BUDGET }) {
        cx.reply.array(rows.len());
        for (time, values) in rows.iter() {
            write_row(&mut cx.reply, time, values);
        }
        return Ok(Outcome::Done);
    }
    Ok(SlicedReply::of_key(&cx.db, key, move |entry, reply| {
        let is_done = range.run(read_series(entry)?, &mut rows, &mut (STEP_BUDGET / 2));
        for (time, values) in rows.iter() {
            write_row(reply, time, values);
        }
        count += rows.len();
        rows.clear();
        Some(if is_done { Step::Done(Header::Array(count)) } else { Step::Counting { memory_bytes: 0 } })
    }))
}

const TS_NRANGE: Command = Command {
    info: CommandInfo {
        name: "ts.nrange",
        since: "8.10.0",
        arity: Arity::AtLeast(5),
        summary: "Returns a range of several time series, with one row for each time.",
        flags: READ.flags.or(Flags::MOVABLEKEYS),
        keys: &[KeySpec::counted(1, READ_KEY)],
        arguments: &[integer("numkeys"), KEY.multiple(), FROM, TO, LATEST, TIMES, VALUES, COUNT, AGGREGATION],
        ..TS_RANGE.info
    },
    handler: Handler::Data(|cx| run(cx, joined_range::<false>)),
};

const TS_NREVRANGE: Command = Command {
    info: CommandInfo { name: "ts.nrevrange", summary: "Like TS.NRANGE, with the latest row first.", ..TS_NRANGE.info },
    handler: Handler::Data(|cx| run(cx, joined_range::<true>)),
};

fn joined_range<const IS_REVERSE: bool>(cx: &mut DataContext<'_>) -> Result<Outcome, Error> {
    let count = arguments::natural(cx.argv[1])
        .filter(|count| *count > 0)
        .ok_or(Error::Text("numkeys must be a positive integer"))?;
    let (keys, args) = cx.argv[2..].split_at_checked(count as usize).ok_or(Error::Arity)?;
    let queries = arguments::queries(args, keys.len(), IS_REVERSE)?;
    let rows_max = queries[0].count;
    let mut clones = BTreeMap::new();
    let mut inputs = Vec::new();
    let mut empty_buckets = 0;
    for (key, query) in keys.iter().zip(queries) {
        let series = lookup(&mut cx.db, key)?;
        let series = clones.entry(key).or_insert_with(|| Rc::new(series.clone()));
        // Each mention buffers the rows again, so a short request could otherwise need unbounded memory.
        if Rc::strong_count(series) > 16 {
            return Err(Error::Text("a key is named more than 16 times"));
        }
        let series = series.clone();
        let latest = query.wants_latest.then(|| latest(&mut cx.db, key)).flatten();
        check_empty_buckets(&mut empty_buckets, &query, &series, latest)?;
        inputs.push((series, query, latest));
    }
    let mut ranges = inputs.into_iter().map(|(series, query, latest)| {
        let range = Range::new(query, &series, latest);
        (range.rows(), range, series)
    });
    let mut current = None;
    let mut tables = Vec::new();
    let mut merge = None;
    let mut count = 0;
    let mut memory_bytes = 0;
    Ok(SlicedReply::outcome(None, move |_, reply| {
        let mut budget = STEP_BUDGET;
        let mut values = Vec::new();
        while budget > 0 {
            if let Some((mut rows, mut range, series)) = current.take().or_else(|| ranges.next()) {
                let before = rows.len();
                let is_done = range.run(&series, &mut rows, &mut budget);
                memory_bytes += (rows.len() - before) * (1 + rows.width()) * size_of::<f64>();
                if is_done {
                    tables.push(rows)
                } else {
                    current = Some((rows, range, series))
                }
                continue;
            }
            let merge = merge.get_or_insert_with(|| Merge::new(std::mem::take(&mut tables), IS_REVERSE));
            let Some(time) = merge.join(&mut values) else { return Step::Done(Header::Array(count)) };
            if rows_max == Some(count) {
                return Step::Done(Header::Array(count));
            }
            reply.array(2);
            reply.int(time as i64);
            reply.array(values.len());
            for value in &values {
                write_value(reply, *value);
            }
            count += 1;
            budget = budget.saturating_sub(values.len() * Rows::VALUE_COST);
        }
        Step::Counting { memory_bytes }
    }))
}
