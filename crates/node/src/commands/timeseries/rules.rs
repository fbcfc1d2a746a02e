//! Compaction rules, which link two keys.
//!
//! A link is in effect only while both series name each other. Deleting one of them therefore needs no change to the
//! other, whose half of the link is ignored, and removed when its rules next change.

use russet_timeseries::{Error, Key, Rule, Series, arguments};

use super::{NO_KEY, WRITE, WRITTEN_KEY, changed, reply_ok, run, update, view};
use crate::keyspace::Db;
use crate::spec::*;
use crate::state::{Command, DataContext, Handler, Outcome};
use crate::storage::OwnedEntry;
use crate::types::{module, read_series};

pub(crate) const COMMANDS: &[Command] = &[TS_CREATERULE, TS_DELETERULE];

const TS_CREATERULE: Command = Command {
    info: CommandInfo {
        name: "ts.createrule",
        arity: Arity::AtLeast(6),
        complexity: "O(M), M the number of the source's rules",
        summary: "Aggregates the future samples of a time series into another.",
        keys: &[KeySpec::first(WRITTEN_KEY.or(KeyFlags::ACCESS)), KeySpec::at(2, WRITTEN_KEY)],
        arguments: &[
            key("source", 0),
            key("destination", 1),
            string("aggregator").token("AGGREGATION"),
            integer("bucket-duration"),
            integer("alignment").optional(),
        ],
        ..WRITE
    },
    handler: Handler::Data(|cx| run(cx, ts_createrule)),
};
fn ts_createrule(cx: &mut DataContext<'_>) -> Result<Outcome, Error> {
    let source = cx.argv[1];
    let destination = cx.argv[2];
    let (aggregator, buckets) = arguments::rule(&cx.argv[3..])?;
    if source == destination {
        return Err(Error::Text("the source key and destination key should be different"));
    }
    let (None, mut rules) = links(&mut cx.db, source)? else {
        return Err(Error::Text("the source key already has a source rule"));
    };
    match links(&mut cx.db, destination)? {
        (_, rules) if !rules.is_empty() => return Err(Error::Text("the destination key already has a dst rule")),
        (Some(_), _) => return Err(Error::Text("the destination key already has a src rule")),
        (None, _) => rules.push(Rule::new(destination.into(), aggregator, buckets)),
    }
    set_links(&mut cx.db, source, None, rules, "ts.createrule:src")?;
    set_links(&mut cx.db, destination, Some(source.into()), Vec::new(), "ts.createrule:dest")?;
    reply_ok(cx)
}

const TS_DELETERULE: Command = Command {
    info: CommandInfo {
        name: "ts.deleterule",
        arity: Arity::Exactly(3),
        summary: "Removes a compaction rule, and keeps its destination.",
        flags: Flags::MODULE.or(Flags::WRITE),
        keys: &[KeySpec::first(WRITTEN_KEY), KeySpec::at(2, WRITTEN_KEY)],
        arguments: &[key("source", 0), key("destination", 1)],
        ..TS_CREATERULE.info
    },
    handler: Handler::Data(|cx| run(cx, ts_deleterule)),
};
fn ts_deleterule(cx: &mut DataContext<'_>) -> Result<Outcome, Error> {
    let source = cx.argv[1];
    let destination = cx.argv[2];
    let (own_source, mut rules) = links(&mut cx.db, source)?;
    let index = rules.iter().position(|rule| *rule.destination == *destination);
    rules.remove(index.ok_or(Error::Text("compaction rule does not exist"))?);
    set_links(&mut cx.db, source, own_source, rules, "ts.deleterule:src")?;
    update(&mut cx.db, destination, |series| series.source = None)?;
    changed(&mut cx.db, destination, "ts.deleterule:dest");
    reply_ok(cx)
}

/// The source and the rules of a series that are in effect.
pub(super) fn links(db: &mut Db<'_>, key: &[u8]) -> Result<(Option<Key>, Vec<Rule>), Error> {
    db.peek(key).ok_or(NO_KEY)?;
    let (source, mut rules) = view(db, key).map(|series| (series.source.clone(), series.rules.clone()))?;
    rules.retain(|rule| {
        db.peek(&rule.destination).and_then(read_series).is_some_and(|it| it.source.as_deref() == Some(key))
    });
    Ok((
        source.filter(|source| db.peek(source).and_then(read_series).is_some_and(|it| it.rule_to(key).is_some())),
        rules,
    ))
}

/// Keeps the links of an entry that RENAME has taken out of the database, if it is a series.
pub(crate) fn follow_rename(db: &mut Db<'_>, entry: &mut OwnedEntry, to: &[u8]) {
    let mut entry = entry.edit();
    let Some(series) = module::write::<Series>(&mut entry) else { return };
    let old = series.key.clone();
    let new = Key::from(to);
    for partner in series.rules.iter().map(|rule| &rule.destination).chain(&series.source) {
        let relink = |other: &mut Series| {
            let is_fed = series.feeds(other);
            let is_feeding = other.feeds(series);
            if is_feeding {
                for rule in &mut other.rules {
                    if rule.destination == old {
                        rule.destination = new.clone();
                    }
                }
            }
            if is_fed
                && let Some(key) = &mut other.source
                && *key == old
            {
                *key = new.clone();
            }
        };
        if update(db, partner, relink).is_ok() {
            db.modified_times(partner, 0);
        }
    }
    series.key = new;
}

fn set_links(
    db: &mut Db<'_>,
    key: &[u8],
    source: Option<Key>,
    rules: Vec<Rule>,
    event: &'static str,
) -> Result<(), Error> {
    update(db, key, |series| {
        series.source = source;
        series.rules = rules;
    })?;
    changed(db, key, event);
    Ok(())
}
