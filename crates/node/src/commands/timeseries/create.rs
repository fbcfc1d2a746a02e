//! Creating a series, and changing its options.

use russet_timeseries::arguments::{self, DefaultRule};
use russet_timeseries::{Encoding, Error, Options, Rule, Series};

use super::{KEY, WRITE, changed, default_policy, failure, reply_ok, run, update};
use crate::base::KeyOrder;
use crate::keyspace::Notify;
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::Type;
use crate::types::module;

pub(crate) const COMMANDS: &[Command] = &[TS_CREATE, TS_ALTER];

pub(super) const RETENTION: Argument = integer("milliseconds").token("RETENTION").optional();
pub(super) const ENCODING: Argument = string("encoding").token("ENCODING").optional();
pub(super) const CHUNK_SIZE: Argument = integer("bytes").token("CHUNK_SIZE").optional();
pub(super) const POLICY: Argument = string("policy").token("DUPLICATE_POLICY").optional();
pub(super) const IGNORE: Argument =
    block("ignore", &[integer("time-difference"), double("value-difference")]).token("IGNORE").optional();
pub(super) const LABELS: Argument =
    block("labels", &[string("label"), string("value")]).token("LABELS").optional().multiple();

const TS_CREATE: Command = Command {
    info: CommandInfo {
        name: "ts.create",
        arity: Arity::AtLeast(2),
        summary: "Creates a time series.",
        arguments: &[KEY, RETENTION, ENCODING, CHUNK_SIZE, POLICY, IGNORE, LABELS],
        ..WRITE
    },
    handler: Handler::Data(ts_create),
};
fn ts_create(cx: &mut DataContext<'_>) -> CommandResult {
    let series = new_series(cx, &cx.argv[2..])?;
    if cx.db.lookup_before_write(cx.argv[1]).is_some() {
        return Err(failure(cx, Error::Text("key already exists")));
    }
    insert(cx, series);
    cx.db.notify(Notify::MODULE, "ts.create", cx.argv[1]);
    cx.reply.ok();
    Ok(Outcome::Done)
}

const TS_ALTER: Command = Command {
    info: CommandInfo {
        name: "ts.alter",
        complexity: "O(N), N the number of old and new labels",
        summary: "Changes the options or the labels of a time series.",
        arguments: &[KEY, RETENTION, CHUNK_SIZE, POLICY, IGNORE, LABELS],
        ..TS_CREATE.info
    },
    handler: Handler::Data(|cx| run(cx, ts_alter)),
};
fn ts_alter(cx: &mut DataContext<'_>) -> Result<Outcome, Error> {
    let key = cx.argv[1];
    let args = &cx.argv[2..];
    let (_, labels) = arguments::options(args, &mut default_options(cx))?;
    update(&mut cx.db, key, |series| arguments::options(args, &mut series.options))??;
    if let Some(labels) = labels {
        cx.db.set_labels(key, labels);
    }
    changed(&mut cx.db, key, "ts.alter");
    reply_ok(cx)
}

/// Creates the command's key for its first sample, with the rules of `ts-compaction-policy`. `args` are its options.
#[cold]
pub(super) fn create_for_sample(cx: &mut DataContext<'_>, args: &[&[u8]]) -> Result<(), CommandError> {
    let key = cx.argv[1];
    let series = new_series(cx, args)?;
    let labels = series.labels.clone();
    let defaults = default_options(cx);
    insert(cx, series);
    let rules = arguments::default_rules(&cx.config.ts_compaction_policy).unwrap_or_default();
    for DefaultRule { aggregator, buckets, retention_ms } in rules {
        let name = aggregator.name().to_ascii_uppercase();
        let [duration, alignment] = [buckets.duration_ms, buckets.alignment].map(|ms| ms.to_string());
        let suffix = if buckets.alignment == 0 {
            format!("_{name}_{duration}")
        } else {
            format!("_{name}_{duration}_{alignment}")
        };
        let destination = [key, suffix.as_bytes()].concat();
        let index = cx.db.index();
        let keyspace = cx.db.keyspace();
        let is_foreign = keyspace.key_hasher().order() == KeyOrder::BySlot
            && keyspace.slot_in(index, key) != keyspace.slot_in(index, &destination);
        if is_foreign || cx.db.exists(&destination) {
            continue;
        }
        let added = [(&b"aggregation"[..], name.as_bytes()), (b"time_bucket", duration.as_bytes())];
        let options = Options { retention_ms, ..defaults };
        let labels = labels.iter().chain(added).collect();
        let mut series = Series::new(destination[..].into(), default_encoding(cx), options, labels);
        let rule = Rule::new(series.key.clone(), aggregator, buckets);
        update(&mut cx.db, key, |source| source.rules.push(rule)).map_err(|error| failure(cx, error))?;
        series.source = Some(key.into());
        insert(cx, series);
        cx.propagate_as(&[
            b"TS.CREATERULE",
            key,
            &destination,
            b"AGGREGATION",
            name.as_bytes(),
            duration.as_bytes(),
            alignment.as_bytes(),
        ]);
    }
    Ok(())
}

/// An empty series for the command's key.
fn new_series(cx: &mut DataContext<'_>, args: &[&[u8]]) -> Result<Series, CommandError> {
    cx.check_replicas(Feature::TimeSeriesOrSuggestions, "Time series")?;
    let mut options = default_options(cx);
    let (encoding, labels) = arguments::options(args, &mut options).map_err(|error| failure(cx, error))?;
    Ok(Series::new(cx.argv[1].into(), encoding.unwrap_or(default_encoding(cx)), options, labels.unwrap_or_default()))
}

/// Adds the key of an empty series. It is propagated with every option, so the settings of a replica do not matter.
fn insert(cx: &mut DataContext<'_>, series: Series) {
    let key = series.key.clone();
    let Options { retention_ms, chunk_bytes, duplicate_policy, ignore_ms, ignore_value } = series.options;
    if cx.propagates() {
        let encoding = series.encoding().name();
        let policy = duplicate_policy.unwrap_or(default_policy(cx)).name();
        let options = format!(
            "RETENTION {retention_ms} ENCODING {encoding} CHUNK_SIZE {chunk_bytes} DUPLICATE_POLICY {policy} IGNORE {ignore_ms} {ignore_value:e} LABELS"
        );
        let mut argv = vec![&b"TS.CREATE"[..], &key];
        argv.extend(
            options.split(' ').map(str::as_bytes).chain(series.labels.iter().flat_map(|(name, value)| [name, value])),
        );
        cx.propagate_as(&argv);
    }
    cx.db.add(&key, Type::TimeSeries, module::new_value(Box::new(series)), None);
    cx.db.modified(&key);
}

fn default_options(cx: &DataContext<'_>) -> Options {
    let config = cx.config;
    Options {
        retention_ms: config.ts_retention_policy as u64,
        chunk_bytes: config.ts_chunk_size_bytes as usize / 8 * 8,
        duplicate_policy: Some(default_policy(cx)),
        ignore_ms: config.ts_ignore_max_time_diff as u64,
        ignore_value: arguments::float(&config.ts_ignore_max_val_diff).unwrap_or(0.0),
    }
}

fn default_encoding(cx: &DataContext<'_>) -> Encoding {
    Encoding::parse(&cx.config.ts_encoding).unwrap_or(Encoding::Compressed)
}
