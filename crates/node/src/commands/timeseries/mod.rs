//! The commands of RedisTimeSeries, with its replies and error texts. This file holds what they share.

pub(super) mod create;
pub(super) mod range;
pub(super) mod read;
pub(super) mod rules;
pub(super) mod select;
pub(super) mod write;

use russet_timeseries::{DuplicatePolicy, Error, Sample, Series};

use crate::keyspace::{Db, Notify};
use crate::resp::CommandError;
use crate::service::{command_error, latest_of};
use crate::spec::*;
use crate::state::{CommandResult, DataContext, Outcome};
use crate::types::{module, read_series};

const READ_KEY: KeyFlags = KeyFlags::RO.or(KeyFlags::ACCESS);
const WRITTEN_KEY: KeyFlags = KeyFlags::RW.or(KeyFlags::UPDATE);

const READ: CommandInfo = CommandInfo {
    group: Group::Module,
    complexity: "O(1)",
    flags: Flags::MODULE.or(Flags::READONLY),
    categories: Categories::TIMESERIES.or(Categories::READ),
    keys: &[KeySpec::first(READ_KEY)],
    ..INFO
};
const WRITE: CommandInfo = CommandInfo {
    flags: Flags::MODULE.or(Flags::WRITE).or(Flags::DENYOOM),
    categories: Categories::TIMESERIES.or(Categories::WRITE),
    keys: &[KeySpec::first(WRITTEN_KEY)],
    ..READ
};

const KEY: Argument = key("key", 0);
const LATEST: Argument = token("latest", "LATEST").optional();

const NO_KEY: Error = Error::Text("the key does not exist");
const WRONG_TYPE: Error = Error::Line("ERR WRONGTYPE Operation against a key holding the wrong kind of value");

/// Runs a handler whose errors are those of the engine.
#[inline]
fn run(
    cx: &mut DataContext<'_>,
    handler: impl FnOnce(&mut DataContext<'_>) -> Result<Outcome, Error>,
) -> CommandResult {
    handler(cx).map_err(|error| failure(cx, error))
}

#[cold]
fn failure(cx: &DataContext<'_>, error: Error) -> CommandError {
    command_error(cx.argv[0], error)
}

/// The series of a key that is read.
fn lookup<'a>(db: &'a mut Db<'_>, key: &[u8]) -> Result<&'a Series, Error> {
    read_series(db.lookup_read(key).ok_or(NO_KEY)?).ok_or(WRONG_TYPE)
}

/// The series of a key that was looked up before.
fn view<'a>(db: &'a Db<'_>, key: &[u8]) -> Result<&'a Series, Error> {
    read_series(db.view(key).ok_or(NO_KEY)?).ok_or(WRONG_TYPE)
}

/// Calls `change` with the series of a key. The caller must report the change with `changed`.
#[inline]
fn update<R>(db: &mut Db<'_>, key: &[u8], change: impl FnOnce(&mut Series) -> R) -> Result<R, Error> {
    Ok(change(module::write(&mut db.lookup_write(key).ok_or(NO_KEY)?).ok_or(WRONG_TYPE)?))
}

#[inline]
fn changed(db: &mut Db<'_>, key: &[u8], event: &'static str) {
    db.modified(key);
    db.notify(Notify::MODULE, event, key);
}

/// For LATEST: the open bucket of the rule that feeds a series that was looked up before.
fn latest(db: &mut Db<'_>, key: &[u8]) -> Option<Sample> {
    db.peek(&view(db, key).ok()?.source.clone()?)?;
    latest_of(db, view(db, key).ok()?)
}

#[inline]
fn default_policy(cx: &DataContext<'_>) -> DuplicatePolicy {
    DuplicatePolicy::parse(&cx.config.ts_duplicate_policy).unwrap_or(DuplicatePolicy::Block)
}

fn reply_ok(cx: &mut DataContext<'_>) -> Result<Outcome, Error> {
    cx.reply.ok();
    Ok(Outcome::Done)
}
