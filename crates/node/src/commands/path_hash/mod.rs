//! Path hash commands. A key maps binary paths, in their order, to hashes. A prefix is a sequence of bytes, not of path
//! segments. A path vanishes with its last field, and the key with its last path.
//!
//! This file has what reads and writes share. Writes are propagated as they were received.

mod prefixes;
mod read;
mod scan;
mod write;

use crate::keyspace::Db;
use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::Command;
use crate::state::context::Args;
use crate::storage::{PathFields, PathHash};
use crate::types::path_hash;

use super::elements::reply_element;

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[
    write::PHDEL,
    read::PHGET,
    read::PHGETALL,
    read::PHMGET,
    write::PHMSET,
    read::PHPATHCOUNT,
    write::PHPATHDEL,
    read::PHPATHEXISTS,
    scan::PHPATHSCAN,
    prefixes::PHPREFIXES,
    scan::PHSCAN,
    write::PHSET,
];

/// The name of the feature in the error for an older replica.
pub(super) const PATH_HASHES: &str = "The path hash type";

const READ: CommandInfo = CommandInfo {
    since: "9.2.0",
    group: Group::PathHash,
    flags: Flags::READONLY,
    categories: Categories::PATHHASH,
    keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
    ..INFO
};

/// A path with the words that follow its `FIELDS count`.
struct FieldGroup<'a> {
    path: &'a [u8],
    words: &'a [&'a [u8]],
}

/// The path hash of a key that is read.
fn lookup<'a>(db: &'a mut Db<'_>, key: &[u8]) -> Result<Option<&'a PathHash>, CommandError> {
    db.lookup_read(key).map(|entry| path_hash::read(entry).ok_or(CommandError::WrongType)).transpose()
}

/// Parses `(path FIELDS count word...)...` after the key. Each field has `width` words.
fn parse_groups<'a>(argv: &'a [&'a [u8]], width: usize) -> Result<Vec<FieldGroup<'a>>, CommandError> {
    let mut groups = Vec::new();
    let mut rest = &argv[2..];
    while let Some(path) = rest.split_off_first() {
        groups.push(FieldGroup { path, words: take_fields(&mut rest, width)? });
    }
    Ok(groups)
}

/// Takes `FIELDS count word...` from the start of `rest`, and returns the words. Each field has `width` of them.
fn take_fields<'a>(rest: &mut &'a [&'a [u8]], width: usize) -> Result<&'a [&'a [u8]], CommandError> {
    let mut args = Args::new(rest, 0);
    if !args.take_word("FIELDS") {
        return Err(CommandError::Syntax);
    }
    let word_count = number_from(args.required()?, 1)?.saturating_mul(width);
    *rest = &rest[args.position()..];
    rest.split_off(..word_count).ok_or(CommandError::Syntax)
}

/// Parses a number that must be at least `least`.
fn number_from(arg: &[u8], least: i64) -> Result<usize, CommandError> {
    let number = crate::state::context::integer(arg)?;
    if number < least {
        return Err(CommandError::err(format!("value is out of range, value must between {least} and {}", i64::MAX)));
    }
    Ok(number as usize)
}

/// Writes the value of each of these fields, or null, without a header.
fn reply_values(reply: &mut Reply<'_>, fields: Option<&PathFields>, names: &[&[u8]]) {
    for name in names {
        match fields.and_then(|fields| fields.get(name)) {
            Some(value) => reply_element(reply, value),
            None => reply.null(),
        }
    }
}

/// Writes all fields as a map.
fn reply_fields(reply: &mut Reply<'_>, fields: &PathFields) {
    reply.map(fields.len());
    fields.for_each(|name, value| {
        reply.bulk(name);
        reply.bulk(value);
    });
}
