//! The commands of RedisJSON, with its replies and error texts. This file holds what they share: key access, the work
//! budget, and the parsing of paths and values.
//!
//! A JSONPath yields one reply element per match, and null for a match of the wrong type. A legacy path yields one
//! value: that of the first match in a read, and of the last in a write. As in RedisJSON, most commands ignore surplus
//! arguments.
//!
//! Redis 8 has changed the results of a few writes. A replayed write follows the legacy (pre-Redis 8) rules unless it
//! comes from Redis 8, and a write whose result depends on the rules is propagated as that result. Files and streams
//! thus need no version.

pub(crate) mod array;
pub(crate) mod get;
pub(crate) mod inspect;
mod reply;
pub(crate) mod scalar;
pub(crate) mod set;

use crate::base::log;
use crate::keyspace::{Db, Notify};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::DataContext;
use crate::types::json::{self, Budget, Document, Growth, Kind, Path, Value};
use crate::types::module;

const READ_KEY: KeyFlags = KeyFlags::RO.or(KeyFlags::ACCESS);
/// Every write needs read permission too, because a filter reveals the content of the document.
const WRITTEN_KEY: KeyFlags = KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::UPDATE);

const READ: CommandInfo = CommandInfo {
    group: Group::Module,
    complexity: "O(1) for a path of names and indexes, O(N) for other paths, N the size of the document",
    flags: Flags::MODULE.or(Flags::READONLY),
    categories: Categories::JSON.or(Categories::READ).or(Categories::SLOW),
    keys: &[KeySpec::first(READ_KEY)],
    ..INFO
};
const WRITE: CommandInfo = CommandInfo {
    flags: Flags::MODULE.or(Flags::WRITE),
    categories: Categories::JSON.or(Categories::WRITE).or(Categories::SLOW),
    keys: &[KeySpec::first(WRITTEN_KEY)],
    ..READ
};
/// A write that is refused when memory is exhausted.
const GROWING_WRITE: CommandInfo = CommandInfo { flags: WRITE.flags.or(Flags::DENYOOM), ..WRITE };

const KEY_AND_OPTIONAL_PATH: &[Argument] = &[key("key", 0), string("path").optional()];

/// The most warnings about replayed writes that Redis 8 would have applied differently.
const LEGACY_WARNINGS_MAX: u64 = 100;

/// The default path.
const LEGACY_ROOT: &[u8] = b".";

/// An update that is applied to each match of one JSON type.
struct Update<'a> {
    path: &'a [u8],
    applies: fn(Value<'_>) -> bool,
    growth: Growth,
    /// The keyspace event.
    event: &'static str,
}

impl Update<'_> {
    /// Applies `change` to each match in the document of the command's key. Returns one result per match, which is None
    /// for a match of another JSON type.
    fn run<T>(
        &self,
        cx: &mut DataContext<'_>,
        mut change: impl FnMut(&mut Document, &mut Budget) -> Result<T, CommandError>,
    ) -> Result<Vec<Option<T>>, CommandError> {
        self.run_with_container(cx, |value, _, budget| change(value, budget))
    }

    /// As `run`. `change` also receives the kind of the match's container.
    fn run_with_container<T>(
        &self,
        cx: &mut DataContext<'_>,
        change: impl FnMut(&mut Document, Option<Kind>, &mut Budget) -> Result<T, CommandError>,
    ) -> Result<Vec<Option<T>>, CommandError> {
        let mut budget = budget(cx);
        let results = modify(cx, &mut budget, |document, budget| {
            document.update(&Path::parse(self.path)?, self.applies, self.growth, budget, change)
        })?;
        let results = results.ok_or_else(no_key)?;
        finish(cx, cx.argv[1], results.iter().any(Option::is_some).then_some(self.event), &budget);
        Ok(results)
    }
}

/// The document of a key that is read.
#[inline]
fn lookup<'a>(db: &'a mut Db<'_>, key: &[u8]) -> Result<Option<&'a Document>, CommandError> {
    db.lookup_read(key).map(|entry| json::read(entry).ok_or_else(wrong_key_type)).transpose()
}

/// The document of a key that is about to be written.
#[inline]
fn lookup_before_write<'a>(db: &'a mut Db<'_>, key: &[u8]) -> Result<Option<&'a Document>, CommandError> {
    db.lookup_before_write(key).map(|entry| json::read(entry).ok_or_else(wrong_key_type)).transpose()
}

/// Calls `change` with the document of the command's key. None if the key does not exist.
#[inline]
fn modify<R>(
    cx: &mut DataContext<'_>,
    budget: &mut Budget,
    change: impl FnOnce(&mut Document, &mut Budget) -> Result<R, CommandError>,
) -> Result<Option<R>, CommandError> {
    let Some(mut entry) = cx.db.lookup_write(cx.argv[1]) else { return Ok(None) };
    let document = module::write::<Document>(&mut entry).ok_or_else(wrong_key_type)?;
    budget.add_input(document.size());
    change(document, budget).map(Some)
}

/// Completes a write: signals the change and emits `event`, which is None if the key is unchanged. If `budget` shows
/// that the result depends on whether the legacy rules apply, the resulting document is propagated instead of the
/// command.
fn finish(cx: &mut DataContext<'_>, key: &[u8], event: Option<&'static str>, budget: &Budget) {
    if budget.is_ambiguous && budget.is_legacy {
        warn_of_legacy_result(&mut cx.db, key);
    }
    let Some(event) = event else { return };
    cx.db.modified(key);
    cx.db.notify(Notify::MODULE, event, key);
    if budget.is_ambiguous && cx.propagates() {
        match cx.db.lookup_before_write(key).and_then(json::read).map(|document| document.value().to_text()) {
            Some(text) => cx.propagate_as(&[b"JSON.SET", key, b"$", &text]),
            None => cx.propagate_as(&[b"DEL", key]),
        }
    }
}

/// Logs a replayed write whose result was determined by the legacy rules, because it may actually have come from Redis
/// 8.
#[cold]
fn warn_of_legacy_result(db: &mut Db<'_>, key: &[u8]) {
    let warnings = &mut db.keyspace().legacy_json_warnings;
    if *warnings < LEGACY_WARNINGS_MAX {
        *warnings += 1;
        log::warning(&format!(
            "Replayed a write to the JSON key '{}' by the rules from before Redis 8. If Redis 8 executed that write, the \
             key now differs: load an RDB file or a rewritten AOF of that server, or force a full sync",
            log::user_data(&key[..key.len().min(128)].escape_ascii().to_string())
        ));
    }
}

/// The work budget for the command, sized by its arguments. The caller adds the sizes of the documents that it uses. A
/// replayed command has an unlimited budget.
#[inline]
fn budget(cx: &mut DataContext<'_>) -> Budget {
    if !cx.is_repeated() {
        return Budget::for_input(cx.argv.iter().map(|arg| arg.len()).sum());
    }
    let mut budget = Budget::UNLIMITED;
    budget.is_legacy = !cx.db.keyspace().policy.replays_redis_8_json;
    budget
}

/// Parses the JSON value in the argument at `index`. RedisJSON ignores trailing text after the value, so a replicated
/// command may contain some.
#[inline]
fn parse_value(cx: &mut DataContext<'_>, index: usize) -> Result<Document, CommandError> {
    let text = cx.argv[index];
    Document::parse(text).or_else(|error| {
        let prefix = if cx.is_repeated() { Document::parse_prefix(text).ok() } else { None };
        prefix.map(|(value, _)| value).ok_or_else(|| CommandError::coded(error.to_string()))
    })
}

/// Parses a JSON operand that is not stored as a whole. Its errors start with `ERR`, unlike those of `parse_value`.
fn parse_operand(text: &[u8]) -> Result<Document, CommandError> {
    Document::parse(text).map_err(|error| CommandError::err(error.to_string()))
}

fn path_at<'a>(argv: &[&'a [u8]], index: usize) -> &'a [u8] {
    argv.get(index).copied().unwrap_or(LEGACY_ROOT)
}

/// The result of a write with a legacy path, which is the result for the last match. If there is none, fails with
/// `no_path`, and `lack` is appended to its message.
fn last_result<T>(results: Vec<Option<T>>, path: &[u8], lack: &str) -> Result<T, CommandError> {
    results.into_iter().flatten().last().ok_or_else(|| no_path(&Path::normalize(path), lack))
}

fn no_key() -> CommandError {
    CommandError::err("could not perform this operation on a key that doesn't exist")
}

fn wrong_key_type() -> CommandError {
    CommandError::coded("Existing key has wrong Redis type")
}

/// The error for a path that does not exist, with `lack` appended to the message. The caller chooses the form of
/// `path`, because some messages quote a legacy path as it was given, and others in its normalized form.
fn no_path(path: &[u8], lack: &str) -> CommandError {
    CommandError::err(format!("Path '{}' does not exist{lack}", String::from_utf8_lossy(path)))
}

fn wrong_value_type(expected: &str, found: &str) -> CommandError {
    CommandError::coded(format!("WRONGTYPE wrong type of path value - expected {expected} but found {found}"))
}

fn wrong_arity(argv: &[&[u8]]) -> CommandError {
    CommandError::Arity(String::from_utf8_lossy(argv[0]).to_ascii_lowercase().into())
}
