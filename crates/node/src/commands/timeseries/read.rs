//! The latest sample of a series, its description, and reading that waits for samples.

use russet_timeseries::arguments::{self, TIME_MAX};
use russet_timeseries::{Error, Query};

use super::range::reply_range;
use super::{KEY, LATEST, NO_KEY, READ, default_policy, latest, lookup, rules, run, view};
use crate::base::number::format_f64;
use crate::resp::Reply;
use crate::service::{write_labels, write_last};
use crate::spec::*;
use crate::state::client::{Block, TimeoutReply};
use crate::state::{Command, DataContext, Handler, Outcome};
use crate::storage::Type;

pub(crate) const COMMANDS: &[Command] = &[TS_GET, TS_INFO, TS_READ];

const TS_GET: Command = Command {
    info: CommandInfo {
        name: "ts.get",
        arity: Arity::AtLeast(2),
        summary: "Returns the latest sample of a time series.",
        arguments: &[KEY, LATEST],
        ..READ
    },
    handler: Handler::Data(|cx| run(cx, ts_get)),
};
fn ts_get(cx: &mut DataContext<'_>) -> Result<Outcome, Error> {
    let key = cx.argv[1];
    let option = option(cx.argv)?;
    let last = lookup(&mut cx.db, key)?.last();
    let sample = match option {
        None => last,
        Some(word) if arguments::is(word, "LATEST") => latest(&mut cx.db, key).or(last),
        Some(_) => return Err(Error::Text("wrong 3rd argument")),
    };
    write_last(&mut cx.reply, sample);
    Ok(Outcome::Done)
}

const TS_INFO: Command = Command {
    info: CommandInfo {
        name: "ts.info",
        complexity: "O(N), N the number of labels and rules, and with DEBUG of chunks",
        summary: "Describes a time series.",
        arguments: &[KEY, token("debug", "DEBUG").optional()],
        ..TS_GET.info
    },
    handler: Handler::Data(|cx| run(cx, ts_info)),
};
fn ts_info(cx: &mut DataContext<'_>) -> Result<Outcome, Error> {
    let key = cx.argv[1];
    let is_debug = option(cx.argv)?.is_some_and(|word| arguments::is(word, "DEBUG"));
    cx.db.lookup_before_write(key);
    let options = view(&cx.db, key)?.options;
    let policy = options.duplicate_policy.unwrap_or(default_policy(cx));
    let (source, rules) = rules::links(&mut cx.db, key)?;
    let series = view(&cx.db, key)?;
    let reply = &mut cx.reply;
    let (first, count) = series.tail(0);
    reply.map(if is_debug { 16 } else { 14 });
    write_numbers(
        reply,
        &[
            ("totalSamples", count as u64),
            ("memoryUsage", series.memory_bytes() as u64),
            ("firstTimestamp", first.unwrap_or_default().time),
            ("lastTimestamp", series.last().unwrap_or_default().time),
            ("retentionTime", options.retention_ms),
            ("chunkCount", series.chunks().len() as u64),
            ("chunkSize", options.chunk_bytes as u64),
        ],
    );
    for word in ["chunkType", series.encoding().name(), "duplicatePolicy", policy.name(), "labels"] {
        reply.simple(word);
    }
    write_labels(reply, series.labels.iter().map(|(name, value)| (name, Some(value))));
    reply.simple("sourceKey");
    match source {
        Some(source) => reply.bulk(&source),
        None => reply.null(),
    }
    reply.simple("rules");
    if reply.is_resp3() {
        reply.map(rules.len())
    } else {
        reply.array(rules.len())
    }
    for rule in rules {
        if !reply.is_resp3() {
            reply.array(4);
        }
        reply.bulk(&rule.destination);
        if reply.is_resp3() {
            reply.array(3);
        }
        reply.int(rule.buckets.duration_ms as i64);
        reply.simple(&rule.aggregator().name().to_ascii_uppercase());
        reply.int(rule.buckets.alignment as i64);
    }
    write_numbers(reply, &[("ignoreMaxTimeDiff", options.ignore_ms)]);
    reply.simple("ignoreMaxValDiff");
    reply.double_text(format_f64(options.ignore_value).as_bytes());
    if is_debug {
        reply.simple("keySelfName");
        reply.bulk(key);
        reply.simple("Chunks");
        reply.array(series.chunks().len());
        for chunk in series.chunks() {
            let (start, end) = chunk.span().unwrap_or((u64::MAX, u64::MAX));
            let count = chunk.count() as u64;
            let size = chunk.used_bytes().max(options.chunk_bytes) as u64;
            reply.map(5);
            write_numbers(
                reply,
                &[("startTimestamp", start), ("endTimestamp", end), ("samples", count), ("size", size)],
            );
            reply.simple("bytesPerSample");
            reply
                .double_text(format_f64(if count == 0 { 0.0 } else { (size as f32 / count as f32).into() }).as_bytes());
        }
    }
    Ok(Outcome::Done)
}

const TS_READ: Command = Command {
    info: CommandInfo {
        name: "ts.read",
        since: "8.10.0",
        arity: Arity::AtLeast(3),
        complexity: "O(N), N the number of samples returned",
        summary: "Returns the samples from a time on, and can wait for them.",
        flags: READ.flags.or(Flags::BLOCKING),
        arguments: &[
            KEY,
            string("timestamp"),
            block("block", &[integer("milliseconds"), integer("min-count")]).token("BLOCK").optional(),
            integer("max-count").token("MAX_COUNT").optional(),
        ],
        ..READ
    },
    handler: Handler::Data(|cx| run(cx, ts_read)),
};
fn ts_read(cx: &mut DataContext<'_>) -> Result<Outcome, Error> {
    let positive = |arg, error| {
        arguments::natural(arg).filter(|count| *count > 0).map(|count| count as usize).ok_or(Error::Text(error))
    };
    let key = cx.argv[1];
    let mut rest = &cx.argv[3..];
    let mut wait = None;
    let mut count = None;
    while !rest.is_empty() {
        rest = match rest {
            [word, ms, count_min, rest @ ..] if arguments::is(word, "BLOCK") => {
                let ms =
                    arguments::natural(ms).ok_or(Error::Text("BLOCK milliseconds must be a non-negative integer"))?;
                wait = Some((ms, positive(count_min, "BLOCK min_count must be a positive integer")?));
                rest
            }
            [word, count_max, rest @ ..] if arguments::is(word, "MAX_COUNT") => {
                count = Some(positive(count_max, "MAX_COUNT must be a positive integer")?);
                rest
            }
            _ => return Err(Error::Arity),
        };
    }
    let series = match lookup(&mut cx.db, key) {
        Err(NO_KEY) => None,
        result => Some(result?),
    };
    let last = series.and_then(|series| series.last());
    let from = match cx.argv[2] {
        b"-" => 0,
        b"+" => last.map_or(0, |last| last.time),
        b"$" => last.map_or(0, |last| last.time + 1),
        time => arguments::natural(time).ok_or(Error::Text("invalid timestamp"))?,
    };
    if let Some((timeout_ms, count_min)) = wait
        && from <= TIME_MAX
        && series.is_none_or(|series| series.tail(from).1 < count_min)
    {
        if cx.deny_blocking {
            return Err(Error::Text(
                "blocking TS.READ (with BLOCK) is not allowed inside MULTI, EVAL, or a deny-blocking context",
            ));
        }
        let count_max = count.unwrap_or(i64::MAX as usize);
        let decimal = |number: &dyn ToString| number.to_string().as_bytes().to_vec();
        // The BLOCK clause must come last. At the timeout or the key's deletion, `dispatch::unblock` removes it and runs
        // the request again, so that it returns the available samples instead of blocking.
        let request = vec![
            cx.argv[0].to_vec(),
            key.to_vec(),
            decimal(&from),
            b"MAX_COUNT".to_vec(),
            decimal(&count_max),
            b"BLOCK".to_vec(),
            decimal(&timeout_ms),
            decimal(&count_min),
        ];
        return Ok(Outcome::Block(Box::new(Block {
            keys: vec![key.to_vec()],
            wanted: Some(Type::TimeSeries),
            timeout_ms,
            timeout_reply: TimeoutReply::NullArray,
            unblock_on_nokey: true,
            group: None,
            request: Some(request),
            retry_ms: None,
        })));
    }
    if series.is_none() {
        cx.reply.array(0);
        return Ok(Outcome::Done);
    }
    reply_range(cx, Query { from, to: TIME_MAX, count, ..Query::default() })
}

/// The only argument after the key, if there is one.
fn option<'a>(argv: &[&'a [u8]]) -> Result<Option<&'a [u8]>, Error> {
    if argv.len() > 3 { Err(Error::Arity) } else { Ok(argv.get(2).copied()) }
}

fn write_numbers(reply: &mut Reply<'_>, fields: &[(&str, u64)]) {
    for (name, number) in fields {
        reply.simple(name);
        reply.int(*number as i64);
    }
}
