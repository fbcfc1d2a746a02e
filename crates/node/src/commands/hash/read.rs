//! Hashes: reading, sampling and scanning fields.

use crate::base::{Texts, UnixMillis};
use crate::commands::elements::{
    RandomChoice, ScanOptions, fork_rng, random_options, reply_element, reply_missing_key, reply_sample_header,
    reply_scan, scan_cursor,
};
use crate::commands::unexpired::{copy_unexpired, draw_unexpired};
use crate::keyspace::Db;
use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::{
    Command, CommandResult, DataContext, Handler, Header, Outcome, SLICED_ELEMENTS_MIN, SlicedReply, Step,
};
use crate::storage::listpack::Element;
use crate::storage::{DictCursor, EntryRef};
use crate::types::Lookup;
use crate::types::hash::{Field, HashRef};

use super::lookup;

pub(super) const HGET: Command = Command {
    info: CommandInfo {
        name: "hget",
        arity: Arity::Exactly(3),
        since: "2.0.0",
        group: Group::Hash,
        complexity: "O(1)",
        summary: "Reads the value of a field of a hash.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0), string("field")],
        ..INFO
    },
    handler: Handler::Data(hget),
};

pub(super) const HMGET: Command = Command {
    info: CommandInfo {
        name: "hmget",
        arity: Arity::AtLeast(3),
        since: "2.0.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields given",
        summary: "Reads the values of several fields of a hash.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0), string("field").multiple()],
        ..INFO
    },
    handler: Handler::Data(hmget),
};

pub(super) const HGETALL: Command = Command {
    info: CommandInfo {
        name: "hgetall",
        arity: Arity::Exactly(2),
        since: "2.0.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields",
        summary: "Reads all fields of a hash with their values.",
        flags: Flags::READONLY,
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0)],
        tips: &["nondeterministic_output_order"],
        ..INFO
    },
    handler: Handler::Data(hgetall),
};

pub(super) const HKEYS: Command = Command {
    info: CommandInfo {
        name: "hkeys",
        arity: Arity::Exactly(2),
        since: "2.0.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields",
        summary: "Lists the names of all fields of a hash.",
        flags: Flags::READONLY,
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0)],
        tips: &["nondeterministic_output_order"],
        ..INFO
    },
    handler: Handler::Data(hkeys),
};

pub(super) const HVALS: Command = Command {
    info: CommandInfo {
        name: "hvals",
        arity: Arity::Exactly(2),
        since: "2.0.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields",
        summary: "Lists the values of all fields of a hash.",
        flags: Flags::READONLY,
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0)],
        tips: &["nondeterministic_output_order"],
        ..INFO
    },
    handler: Handler::Data(hvals),
};

pub(super) const HLEN: Command = Command {
    info: CommandInfo {
        name: "hlen",
        arity: Arity::Exactly(2),
        since: "2.0.0",
        group: Group::Hash,
        complexity: "O(1)",
        summary: "Counts the fields of a hash.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RO)],
        arguments: &[key("key", 0)],
        ..INFO
    },
    handler: Handler::Data(|cx| crate::commands::inspect(cx, hlen)),
};

pub(super) const HSTRLEN: Command = Command {
    info: CommandInfo {
        name: "hstrlen",
        arity: Arity::Exactly(3),
        since: "3.2.0",
        group: Group::Hash,
        complexity: "O(1)",
        summary: "Reports the length in bytes of a hash field's value.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RO)],
        arguments: &[key("key", 0), string("field")],
        ..INFO
    },
    handler: Handler::Data(hstrlen),
};

pub(super) const HEXISTS: Command = Command {
    info: CommandInfo {
        name: "hexists",
        arity: Arity::Exactly(3),
        since: "2.0.0",
        group: Group::Hash,
        complexity: "O(1)",
        summary: "Reports whether a hash has a field.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RO)],
        arguments: &[key("key", 0), string("field")],
        ..INFO
    },
    handler: Handler::Data(hexists),
};

pub(super) const HRANDFIELD: Command = Command {
    info: CommandInfo {
        name: "hrandfield",
        arity: Arity::AtLeast(2),
        since: "6.2.0",
        group: Group::Hash,
        complexity: "O(N), N the number of fields returned",
        summary: "Picks fields of a hash at random.",
        flags: Flags::READONLY,
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            block("options", &[integer("count"), token("withvalues", "WITHVALUES").optional()]).optional(),
        ],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Data(hrandfield),
};

pub(super) const HSCAN: Command = Command {
    info: CommandInfo {
        name: "hscan",
        arity: Arity::AtLeast(3),
        since: "2.8.0",
        group: Group::Hash,
        complexity: "O(1) per call, O(N) for a whole scan of N fields",
        summary: "Scans the fields of a hash incrementally with a cursor.",
        flags: Flags::READONLY,
        categories: Categories::HASH,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            integer("cursor"),
            pattern("pattern").token("MATCH").optional(),
            integer("count").token("COUNT").optional(),
            token("novalues", "NOVALUES").optional(),
        ],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Data(hscan),
};

/// The most expired fields that HRANDFIELD deletes before sampling. Any others are skipped.
const EXPIRE_FIELDS_MAX: usize = 1024;

/// Whether this field has expired and must be treated as absent.
fn is_expired(field: &Field<'_>, clock: UnixMillis) -> bool {
    field.expire_at.is_some_and(|at| clock.0 > at)
}

/// Whether any field of the hash has expired and must be treated as absent.
fn has_expired_fields(hash: HashRef<'_>, clock: UnixMillis) -> bool {
    hash.next_expiry().is_some_and(|at| clock.0 > at)
}

/// Accesses a stored field by name. An expired field is deleted and treated as missing.
#[inline]
fn with_field<R>(
    cx: &mut DataContext<'_>,
    key: &[u8],
    name: &[u8],
    show: impl FnOnce(&mut Reply<'_>, Option<Element<'_>>) -> R,
) -> Result<R, CommandError> {
    let clock = cx.db.field_clock();
    let found = lookup(&mut cx.db, key)?.and_then(|hash| hash.get(name));
    if found.is_some_and(|field| is_expired(&field, clock)) {
        cx.db.expire_looked_up_fields(key, [name]);
        return Ok(show(&mut cx.reply, None));
    }
    Ok(show(&mut cx.reply, found.map(|field| field.value)))
}

pub(super) fn reply_value(reply: &mut Reply<'_>, value: Option<Element<'_>>) {
    match value {
        Some(value) => reply_element(reply, value),
        None => reply.null(),
    }
}

fn hget(cx: &mut DataContext<'_>) -> CommandResult {
    with_field(cx, cx.argv[1], cx.argv[2], reply_value)?;
    Ok(Outcome::Done)
}

fn hexists(cx: &mut DataContext<'_>) -> CommandResult {
    with_field(cx, cx.argv[1], cx.argv[2], |reply, value| reply.int(i64::from(value.is_some())))?;
    Ok(Outcome::Done)
}

fn hstrlen(cx: &mut DataContext<'_>) -> CommandResult {
    with_field(cx, cx.argv[1], cx.argv[2], |reply, value| {
        let len = value.map_or(0, |value| value.as_bytes(&mut itoa::Buffer::new()).len());
        reply.int(len as i64);
    })?;
    Ok(Outcome::Done)
}

fn hmget(cx: &mut DataContext<'_>) -> CommandResult {
    cx.db.prefetch_elements(cx.argv[1], &cx.argv[2..], 1);
    let key = cx.argv[1];
    let names = &cx.argv[2..];
    reply_values(cx, key, names, lookup)?;
    Ok(Outcome::Done)
}

/// Writes an array of the values of these fields. Expired fields are deleted and returned as null. `find` is `lookup`
/// or `lookup_before_write`.
pub(super) fn reply_values(
    cx: &mut DataContext<'_>,
    key: &[u8],
    names: &[&[u8]],
    find: for<'a> fn(&'a mut Db<'_>, &[u8]) -> Result<Option<HashRef<'a>>, CommandError>,
) -> Result<(), CommandError> {
    let clock = cx.db.field_clock();
    let seed = cx.db.keyspace().hash_seed();
    let hash = find(&mut cx.db, key)?;
    let mut fields = Lookup::new(hash, names.len(), seed);
    let any_expired = hash.is_some_and(|hash| has_expired_fields(hash, clock));
    cx.reply.array(names.len());
    for name in names {
        let found = fields.find(name).filter(|field| !is_expired(field, clock));
        reply_value(&mut cx.reply, found.map(|field| field.value));
    }
    drop(fields);
    if any_expired {
        cx.db.expire_looked_up_fields(key, names.iter().copied());
    }
    Ok(())
}

fn hlen(cx: &mut DataContext<'_>) -> CommandResult {
    let len = lookup(&mut cx.db, cx.argv[1])?.map_or(0, HashRef::len);
    cx.reply.int(len as i64);
    Ok(Outcome::Done)
}

/// The number of unexpired fields, and an iterator over them.
fn live_fields(hash: HashRef<'_>, clock: UnixMillis) -> (usize, impl Iterator<Item = Field<'_>>) {
    let filter = has_expired_fields(hash, clock);
    let count = match hash {
        _ if !filter => hash.len(),
        HashRef::Dict(dict) => dict.unexpired_len(clock.0),
        _ => hash.iter().filter(|field| !is_expired(field, clock)).count(),
    };
    (count, hash.iter().filter(move |field| !filter || !is_expired(field, clock)))
}

fn hgetall(cx: &mut DataContext<'_>) -> CommandResult {
    let clock = cx.db.field_clock();
    let Some(hash) = lookup(&mut cx.db, cx.argv[1])? else {
        cx.reply.map(0);
        return Ok(Outcome::Done);
    };
    if is_large(hash) {
        return Ok(reply_sliced(cx, Parts::Both));
    }
    let (count, fields) = live_fields(hash, clock);
    cx.reply.map(count);
    for field in fields {
        reply_element(&mut cx.reply, field.name);
        reply_element(&mut cx.reply, field.value);
    }
    Ok(Outcome::Done)
}

fn hkeys(cx: &mut DataContext<'_>) -> CommandResult {
    reply_each(cx, Parts::Names, |field| field.name)
}

fn hvals(cx: &mut DataContext<'_>) -> CommandResult {
    reply_each(cx, Parts::Values, |field| field.value)
}

fn reply_each(cx: &mut DataContext<'_>, parts: Parts, part: impl Fn(Field<'_>) -> Element<'_>) -> CommandResult {
    let clock = cx.db.field_clock();
    let Some(hash) = lookup(&mut cx.db, cx.argv[1])? else {
        cx.reply.array(0);
        return Ok(Outcome::Done);
    };
    if is_large(hash) {
        return Ok(reply_sliced(cx, parts));
    }
    let (count, fields) = live_fields(hash, clock);
    cx.reply.array(count);
    for field in fields {
        reply_element(&mut cx.reply, part(field));
    }
    Ok(Outcome::Done)
}

/// Which parts of each field (name, value or both) a reply contains.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Parts {
    Names,
    Values,
    Both,
}

fn is_large(hash: HashRef<'_>) -> bool {
    matches!(hash, HashRef::Dict(dict) if dict.len() >= SLICED_ELEMENTS_MIN)
}

#[cold]
fn reply_sliced(cx: &mut DataContext<'_>, parts: Parts) -> Outcome {
    let clock = cx.db.field_clock();
    let mut cursor = DictCursor::default();
    let mut visited = 0;
    let mut count = 0;
    SlicedReply::of_key(&cx.db, cx.argv[1], move |entry, reply| {
        let hash @ HashRef::Dict(dict) = HashRef::of(entry)? else { return None };
        // If some fields have expired, the number of live fields is known only after iterating.
        let is_counting = has_expired_fields(hash, clock);
        if visited == 0 && !is_counting {
            if parts == Parts::Both { reply.map(dict.len()) } else { reply.array(dict.len()) }
        }
        let visited_max = visited + 2 * SLICED_ELEMENTS_MIN;
        dict.visit_from(&mut cursor, |field| {
            visited += 1;
            if !is_expired(&Field::from(field), clock) {
                count += 1;
                if parts != Parts::Values {
                    reply.bulk(field.field);
                }
                if parts != Parts::Names {
                    reply.bulk(field.value);
                }
            }
            !reply.is_slice_full() && visited < visited_max
        });
        Some(match parts {
            _ if !is_counting => Step::after(visited, dict.len()),
            _ if visited < dict.len() => Step::Counting { memory_bytes: 0 },
            Parts::Both => Step::Done(Header::Map(count)),
            Parts::Names | Parts::Values => Step::Done(Header::Array(count)),
        })
    })
}

fn hrandfield(cx: &mut DataContext<'_>) -> CommandResult {
    let (count, with_values) = random_options(cx.argv, "WITHVALUES")?;
    let mut rng = fork_rng(cx);
    let bin = cx.db.keyspace().garbage.bin();
    let clock = cx.db.field_clock();
    cx.db.expire_due_fields(cx.argv[1], EXPIRE_FIELDS_MAX);
    let entry = cx.db.lookup_read(cx.argv[1]);
    let hash = entry.map(|entry| HashRef::of(entry).ok_or(CommandError::WrongType)).transpose()?;
    let size = hash.map_or(0, |hash| live_fields(hash, clock).0);
    let (Some(entry), Some(hash), 1..) = (entry, hash, size) else {
        reply_missing_key(&mut cx.reply, count);
        return Ok(Outcome::Done);
    };
    if let Some(sample) = draw_unexpired(entry, clock, count, &mut rng) {
        reply_sample_header(&mut cx.reply, count, sample.len(), with_values);
        for field in sample {
            reply_sampled_field(&mut cx.reply, field.into(), with_values);
        }
        return Ok(Outcome::Done);
    }
    let Some(count) = count else {
        if let Some(field) = LiveFields::of(hash, clock).nth(rng.below(size as u64) as usize) {
            reply_element(&mut cx.reply, field.name);
        }
        return Ok(Outcome::Done);
    };
    let copy = |entry: EntryRef<'_>| copy_unexpired(entry, clock);
    let choice = RandomChoice { rng, count, size, pairs: with_values, bin };
    choice.reply(&mut cx.reply, entry, copy, move |entry, next, reply| {
        let Some(hash) = HashRef::of(entry) else { return };
        let live_fields = LiveFields::of(hash, clock);
        while let Some(index) = next(reply.len()) {
            let Some(field) = live_fields.nth(index) else { continue };
            reply_sampled_field(reply, field, with_values);
        }
    });
    Ok(Outcome::Done)
}

#[inline]
fn reply_sampled_field(reply: &mut Reply<'_>, field: Field<'_>, with_value: bool) {
    if with_value && reply.is_resp3() {
        reply.array(2);
    }
    reply_element(reply, field.name);
    if with_value {
        reply_element(reply, field.value);
    }
}

/// The unexpired fields of a hash, by index.
struct LiveFields<'a> {
    hash: HashRef<'a>,
    /// Empty for a large hash without expired fields, which is sampled directly.
    listed: Vec<Field<'a>>,
}

impl<'a> LiveFields<'a> {
    fn of(hash: HashRef<'a>, clock: UnixMillis) -> LiveFields<'a> {
        let is_listed = !matches!(hash, HashRef::Dict(_)) || has_expired_fields(hash, clock);
        LiveFields { hash, listed: if is_listed { live_fields(hash, clock).1.collect() } else { Vec::new() } }
    }

    fn nth(&self, index: usize) -> Option<Field<'a>> {
        match self.hash {
            HashRef::Dict(dict) if self.listed.is_empty() => dict.nth(index as u64).map(Field::from),
            _ => self.listed.get(index).copied(),
        }
    }
}

fn hscan(cx: &mut DataContext<'_>) -> CommandResult {
    let cursor = scan_cursor(cx.argv[2])?;
    let clock = cx.db.field_clock();
    let Some(hash) = lookup(&mut cx.db, cx.argv[1])? else {
        reply_scan(&mut cx.reply, 0, &Texts::default());
        return Ok(Outcome::Done);
    };
    let options = ScanOptions::parse(cx.argv, Group::Hash)?;
    let mut elements = Texts::default();
    let mut digits = itoa::Buffer::new();
    let mut visit = |field: Field<'_>| {
        if is_expired(&field, clock) || !options.matches_pattern(field.name.as_bytes(&mut digits)) {
            return;
        }
        elements.push(field.name.as_bytes(&mut digits));
        if !options.names_only {
            elements.push(field.value.as_bytes(&mut digits));
        }
    };
    let next = match hash {
        HashRef::Dict(dict) => dict.scan(cursor, options.count, |field| visit(Field::from(field))),
        HashRef::Packed(..) | HashRef::Template(..) => {
            hash.iter().for_each(visit);
            0
        }
    };
    reply_scan(&mut cx.reply, next, &elements);
    Ok(Outcome::Done)
}
