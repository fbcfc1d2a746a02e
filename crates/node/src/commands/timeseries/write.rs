//! Adding and deleting samples.

use russet_timeseries::arguments::{self, TIME_MAX};
use russet_timeseries::{Compaction, DuplicatePolicy, Error, Key, Sample};
use smallvec::SmallVec;

use super::create::{CHUNK_SIZE, ENCODING, IGNORE, LABELS, POLICY, RETENTION, create_for_sample};
use super::{KEY, NO_KEY, WRITE, WRITTEN_KEY, WRONG_TYPE, changed, default_policy, failure, rules, run, update, view};
use crate::base::number::{Decimal, parse_f64};
use crate::keyspace::Db;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};

pub(crate) const COMMANDS: &[Command] = &[TS_ADD, TS_MADD, TS_INCRBY, TS_DECRBY, TS_DEL];

const NO_SERIES: Error = Error::Text("the key is not a TSDB key");

/// What became of a sample.
#[derive(Clone, Copy)]
enum Added {
    /// With the policy of `ts-duplicate-policy` if that mattered, because a replica's may differ.
    Stored(Option<DuplicatePolicy>),
    /// The IGNORE options dropped it. The latest sample has this time.
    Ignored(u64),
}

const TS_ADD: Command = Command {
    info: CommandInfo {
        name: "ts.add",
        arity: Arity::AtLeast(4),
        complexity: "O(M), M the number of compaction rules; O(chunk size) unless the sample is the latest",
        summary: "Adds a sample to a time series, which it creates if necessary.",
        arguments: &[
            KEY,
            string("timestamp"),
            double("value"),
            RETENTION,
            ENCODING,
            CHUNK_SIZE,
            POLICY,
            string("override").token("ON_DUPLICATE").optional(),
            IGNORE,
            LABELS,
        ],
        ..WRITE
    },
    handler: Handler::Data(ts_add),
};
fn ts_add(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let options = &cx.argv[4..];
    let sample = parse_sample(cx, cx.argv[2], cx.argv[3]).map_err(|error| failure(cx, error))?;
    let policy = arguments::policy(options, "ON_DUPLICATE").map_err(|error| failure(cx, error))?;
    let (result, is_new) = match add(cx, key, sample, policy, "ts.add") {
        Err(NO_KEY) => (create_for_sample(cx, options).map(|()| add(cx, key, sample, policy, "ts.add"))?, true),
        result => (result, false),
    };
    let added = result.map_err(|error| failure(cx, if error == WRONG_TYPE { NO_SERIES } else { error }))?;
    match added {
        _ if !cx.propagates() => {}
        Added::Stored(Some(policy)) => propagate_with_policy(cx, key, sample, cx.argv[3], policy),
        Added::Stored(None) if is_new || cx.argv[2] == b"*" => {
            cx.propagate_as(&[&[b"TS.ADD", key, Decimal::new().u64(sample.time)], &cx.argv[3..]].concat())
        }
        _ => {}
    }
    reply_time(cx, sample, added);
    Ok(Outcome::Done)
}

const TS_MADD: Command = Command {
    info: CommandInfo {
        name: "ts.madd",
        complexity: "That of TS.ADD for each sample",
        summary: "Adds samples to existing time series.",
        keys: &[KeySpec::range(1, -1, 3, WRITTEN_KEY)],
        arguments: &[block("sample", &[KEY, string("timestamp"), double("value")]).multiple()],
        ..TS_ADD.info
    },
    handler: Handler::Data(|cx| run(cx, ts_madd)),
};
fn ts_madd(cx: &mut DataContext<'_>) -> Result<Outcome, Error> {
    let (triples, []) = cx.argv[1..].as_chunks() else { return Err(Error::Arity) };
    let mut now = Decimal::new();
    let mut stored = vec![&b"TS.MADD"[..]];
    let now = now.i64(cx.now.0);
    cx.reply.array(triples.len());
    for &[key, time, value] in triples {
        match parse_sample(cx, time, value).and_then(|sample| Ok((sample, add(cx, key, sample, None, "ts.add")?))) {
            Ok((sample, added)) => {
                match added {
                    _ if !cx.propagates() => {}
                    Added::Stored(None) => stored.extend([key, if time == b"*" { now } else { time }, value]),
                    Added::Stored(Some(policy)) => {
                        propagate_samples(cx, &mut stored);
                        propagate_with_policy(cx, key, sample, value, policy);
                    }
                    Added::Ignored(_) => {}
                }
                reply_time(cx, sample, added);
            }
            Err(error) => {
                let error = failure(cx, if matches!(error, NO_KEY | WRONG_TYPE) { NO_SERIES } else { error });
                cx.reply.error(&error.to_string());
            }
        }
    }
    propagate_samples(cx, &mut stored);
    Ok(Outcome::Done)
}

/// Propagates a TS.MADD if it has samples, and removes them.
fn propagate_samples(cx: &mut DataContext<'_>, madd: &mut Vec<&[u8]>) {
    if madd.len() > 1 {
        cx.propagate_as(madd);
        madd.truncate(1);
    }
}

fn propagate_with_policy(cx: &mut DataContext<'_>, key: &[u8], sample: Sample, value: &[u8], policy: DuplicatePolicy) {
    let policy = policy.name().as_bytes();
    cx.propagate_as(&[b"TS.ADD", key, Decimal::new().u64(sample.time), value, b"ON_DUPLICATE", policy]);
}

const TS_INCRBY: Command = Command {
    info: CommandInfo {
        name: "ts.incrby",
        arity: Arity::AtLeast(3),
        summary: "Adds a sample whose value is that of the latest sample plus a number.",
        arguments: &[
            KEY,
            double("number"),
            string("timestamp").token("TIMESTAMP").optional(),
            RETENTION,
            ENCODING,
            CHUNK_SIZE,
            POLICY,
            IGNORE,
            LABELS,
        ],
        ..TS_ADD.info
    },
    handler: Handler::Data(|cx| increment(cx, 1.0, "ts.incrby")),
};

const TS_DECRBY: Command = Command {
    info: CommandInfo {
        name: "ts.decrby",
        summary: "Adds a sample whose value is that of the latest sample minus a number.",
        ..TS_INCRBY.info
    },
    handler: Handler::Data(|cx| increment(cx, -1.0, "ts.decrby")),
};

fn increment(cx: &mut DataContext<'_>, sign: f64, name: &'static str) -> CommandResult {
    let key = cx.argv[1];
    let options = &cx.argv[3..];
    let exists = cx.db.lookup_before_write(cx.argv[1]).is_some();
    let sample = incremented(cx, sign, exists).map_err(|error| failure(cx, error))?;
    if !exists {
        create_for_sample(cx, options)?;
    }
    let added = add(cx, key, sample, Some(DuplicatePolicy::Last), name).map_err(|error| failure(cx, error))?;
    if cx.propagates() && matches!(added, Added::Stored(_)) {
        cx.propagate_as(&[name.as_bytes(), key, cx.argv[2], b"TIMESTAMP", Decimal::new().u64(sample.time)]);
    }
    reply_time(cx, sample, added);
    Ok(Outcome::Done)
}

/// The sample that TS.INCRBY or TS.DECRBY adds.
fn incremented(cx: &DataContext<'_>, sign: f64, exists: bool) -> Result<Sample, Error> {
    let last = if exists { view(&cx.db, cx.argv[1])?.last() } else { None }.unwrap_or_default();
    let number = parse_f64(cx.argv[2]).ok_or(Error::Text("invalid increase/decrease value"))?;
    let time = match arguments::after(&cx.argv[3..], "TIMESTAMP") {
        None | Some([b"*", ..]) => cx.now.0 as u64,
        Some(rest) => rest.first().and_then(|arg| arguments::natural(arg)).ok_or(Error::Text("invalid timestamp"))?,
    };
    if time < last.time {
        return Err(Error::Line("TSDB: timestamp must be equal to or higher than the maximum existing timestamp"));
    }
    let value = Some(last.value + sign * number).filter(|value| !value.is_nan());
    Ok(Sample { time, value: value.ok_or(Error::Text("cannot increment/decrement NaN value"))? })
}

const TS_DEL: Command = Command {
    info: CommandInfo {
        name: "ts.del",
        since: "1.6.0",
        arity: Arity::Exactly(4),
        complexity: "O(N), N the number of chunks in the range",
        summary: "Removes the samples in a range of times.",
        flags: Flags::MODULE.or(Flags::WRITE),
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::DELETE))],
        arguments: &[KEY, string("from"), string("to")],
        ..WRITE
    },
    handler: Handler::Data(|cx| run(cx, ts_del)),
};
fn ts_del(cx: &mut DataContext<'_>) -> Result<Outcome, Error> {
    let key = cx.argv[1];
    let (from, to) = arguments::span(cx.argv[2], cx.argv[3])?;
    let mut changes = Vec::new();
    let rules = rules::links(&mut cx.db, key)?.1;
    let count = update(&mut cx.db, key, |series| {
        let all = std::mem::replace(&mut series.rules, rules);
        series.delete(from, to, &mut changes).inspect_err(|_| series.rules = all)
    })??;
    compact(&mut cx.db, key, changes);
    changed(&mut cx.db, key, "ts.del");
    cx.reply.int(count as i64);
    Ok(Outcome::Done)
}

#[inline]
fn parse_sample(cx: &DataContext<'_>, time: &[u8], value: &[u8]) -> Result<Sample, Error> {
    let value = arguments::value(value).ok_or(Error::Text("invalid value"))?;
    let time =
        if time == b"*" { cx.now.0 } else { arguments::integer(time).ok_or(Error::Text("invalid timestamp"))? } as u64;
    if time > TIME_MAX {
        Err(Error::Text("invalid timestamp, must be a nonnegative integer"))
    } else {
        Ok(Sample { time, value })
    }
}

/// Adds a sample to an existing series. `policy` overrides that of the series.
#[inline]
fn add(
    cx: &mut DataContext<'_>,
    key: &[u8],
    sample: Sample,
    policy: Option<DuplicatePolicy>,
    event: &'static str,
) -> Result<Added, Error> {
    let default = default_policy(cx);
    let mut changes = Vec::new();
    let mut destinations: SmallVec<SmallVec<u8, 64>, 4> = SmallVec::new();
    let added = update(&mut cx.db, key, |series| {
        destinations.extend(series.rules.iter().map(|rule| SmallVec::from(&*rule.destination)));
        let own = policy.or(series.options.duplicate_policy);
        let last = series.last();
        let policy = own.unwrap_or(default);
        let is_default_relevant = own.is_none()
            && last.is_some_and(|last| sample.time <= last.time || series.ignores(sample, DuplicatePolicy::Last));
        match last {
            Some(last) if series.ignores(sample, policy) => Ok(Added::Ignored(last.time)),
            _ => {
                series.add(sample, policy, &mut changes).map(|()| Added::Stored(is_default_relevant.then_some(policy)))
            }
        }
    })??;
    // A destination is written only once per bucket. Without this access, it would be evicted while its source is used.
    for destination in destinations {
        cx.db.note_access(&destination);
    }
    if !changes.is_empty() {
        compact(&mut cx.db, key, changes);
    }
    if matches!(added, Added::Stored(_)) {
        changed(&mut cx.db, key, event);
        cx.db.ready(key);
    }
    Ok(added)
}

/// Applies the output of a series' rules to the destinations that still name it as their source.
fn compact(db: &mut Db<'_>, source: &[u8], changes: Vec<(Key, Compaction)>) {
    for (key, change) in changes {
        if update(db, &key, |series| series.source.as_deref() == Some(source) && series.compact(change)) == Ok(true) {
            changed(db, &key, if matches!(change, Compaction::Put(_)) { "ts.add:dest" } else { "ts.del" });
            db.ready(&key);
        }
    }
}

fn reply_time(cx: &mut DataContext<'_>, sample: Sample, added: Added) {
    cx.reply.int(if let Added::Ignored(time) = added { time } else { sample.time } as i64);
}
