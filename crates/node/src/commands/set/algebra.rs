//! Sets: intersections, unions and differences, returned, stored or counted.

use std::collections::BTreeMap;

use crate::base::number;
use crate::commands::elements::{reply_element, set_limits};
use crate::commands::store_empty_result;
use crate::commands::unexpired::LiveSet;
use crate::keyspace::{Db, KeepTtl, Notify};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::Args;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::Type;
use crate::types::hash::next_field_expiry;
use crate::types::set::{SetBuilder, SetRef};

use super::{PROPAGATED_MEMBERS_MAX, expire, lookup};

pub(super) const SINTER: Command = Command {
    info: CommandInfo {
        name: "sinter",
        arity: Arity::AtLeast(2),
        since: "1.0.0",
        group: Group::Set,
        complexity: "O(N*M), N the size of the smallest set, M the number of sets",
        summary: "Lists the members of the intersection of sets.",
        flags: Flags::READONLY,
        categories: Categories::SET,
        keys: &[KeySpec::range(1, -1, 1, KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0).multiple()],
        tips: &["nondeterministic_output_order"],
        ..INFO
    },
    handler: Handler::Data(sinter),
};

pub(super) const SINTERSTORE: Command = Command {
    info: CommandInfo {
        name: "sinterstore",
        arity: Arity::AtLeast(3),
        since: "1.0.0",
        group: Group::Set,
        complexity: "O(N*M), N the size of the smallest set, M the number of sets",
        summary: "Computes the intersection of sets and stores it.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::SET,
        keys: &[
            KeySpec::first(KeyFlags::OW.or(KeyFlags::UPDATE)),
            KeySpec::range(2, -1, 1, KeyFlags::RO.or(KeyFlags::ACCESS)),
        ],
        arguments: &[key("destination", 0), key("key", 1).multiple()],
        ..INFO
    },
    handler: Handler::Data(sinterstore),
};

pub(super) const SINTERCARD: Command = Command {
    info: CommandInfo {
        name: "sintercard",
        arity: Arity::AtLeast(3),
        since: "7.0.0",
        group: Group::Set,
        complexity: "O(N*M), N the size of the smallest set, M the number of sets",
        summary: "Counts the members of the intersection of sets.",
        flags: Flags::MOVABLEKEYS.or(Flags::READONLY),
        categories: Categories::SET,
        keys: &[KeySpec::counted(1, KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[integer("numkeys"), key("key", 0).multiple(), integer("limit").token("LIMIT").optional()],
        ..INFO
    },
    handler: Handler::Data(sintercard),
};

pub(super) const SUNION: Command = Command {
    info: CommandInfo {
        name: "sunion",
        arity: Arity::AtLeast(2),
        since: "1.0.0",
        group: Group::Set,
        complexity: "O(N), N the number of members of all sets",
        summary: "Lists the members of the union of sets.",
        flags: Flags::READONLY,
        categories: Categories::SET,
        keys: &[KeySpec::range(1, -1, 1, KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0).multiple()],
        tips: &["nondeterministic_output_order"],
        ..INFO
    },
    handler: Handler::Data(sunion),
};

pub(super) const SUNIONSTORE: Command = Command {
    info: CommandInfo {
        name: "sunionstore",
        arity: Arity::AtLeast(3),
        since: "1.0.0",
        group: Group::Set,
        complexity: "O(N), N the number of members of all sets",
        summary: "Computes the union of sets and stores it.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::SET,
        keys: &[
            KeySpec::first(KeyFlags::OW.or(KeyFlags::UPDATE)),
            KeySpec::range(2, -1, 1, KeyFlags::RO.or(KeyFlags::ACCESS)),
        ],
        arguments: &[key("destination", 0), key("key", 1).multiple()],
        ..INFO
    },
    handler: Handler::Data(sunionstore),
};

pub(super) const SUNIONCARD: Command = Command {
    info: CommandInfo {
        name: "sunioncard",
        arity: Arity::AtLeast(3),
        since: "8.10.0",
        group: Group::Set,
        complexity: "O(N), N the number of members of all sets",
        summary: "Counts the members of the union of sets.",
        flags: Flags::MOVABLEKEYS.or(Flags::READONLY),
        categories: Categories::SET,
        keys: &[KeySpec::counted(1, KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            integer("numkeys"),
            key("key", 0).multiple(),
            token("approx", "APPROX").optional(),
            integer("limit").token("LIMIT").optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(sunioncard),
};

pub(super) const SDIFF: Command = Command {
    info: CommandInfo {
        name: "sdiff",
        arity: Arity::AtLeast(2),
        since: "1.0.0",
        group: Group::Set,
        complexity: "O(N), N the number of members of all sets",
        summary: "Lists the members of the first set that are in none of the other sets.",
        flags: Flags::READONLY,
        categories: Categories::SET,
        keys: &[KeySpec::range(1, -1, 1, KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0).multiple()],
        tips: &["nondeterministic_output_order"],
        ..INFO
    },
    handler: Handler::Data(sdiff),
};

pub(super) const SDIFFSTORE: Command = Command {
    info: CommandInfo {
        name: "sdiffstore",
        arity: Arity::AtLeast(3),
        since: "1.0.0",
        group: Group::Set,
        complexity: "O(N), N the number of members of all sets",
        summary: "Stores the members of the first set that are in none of the other sets.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::SET,
        keys: &[
            KeySpec::first(KeyFlags::OW.or(KeyFlags::UPDATE)),
            KeySpec::range(2, -1, 1, KeyFlags::RO.or(KeyFlags::ACCESS)),
        ],
        arguments: &[key("destination", 0), key("key", 1).multiple()],
        ..INFO
    },
    handler: Handler::Data(sdiffstore),
};

pub(super) const SDIFFCARD: Command = Command {
    info: CommandInfo {
        name: "sdiffcard",
        arity: Arity::AtLeast(3),
        since: "8.10.0",
        group: Group::Set,
        complexity: "O(N), N the number of members of all sets",
        summary: "Counts the members of the first set that are in none of the other sets.",
        flags: Flags::MOVABLEKEYS.or(Flags::READONLY),
        categories: Categories::SET,
        keys: &[KeySpec::counted(1, KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[integer("numkeys"), key("key", 0).multiple(), integer("limit").token("LIMIT").optional()],
        ..INFO
    },
    handler: Handler::Data(sdiffcard),
};

/// How sets are combined.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Inter,
    Union,
    Diff,
}

/// Looks up the sets of these keys, without expired members. A missing key gives None.
fn lookup_all<'a>(db: &'a mut Db<'_>, keys: &[&[u8]]) -> Result<Vec<Option<LiveSet<'a>>>, CommandError> {
    for key in keys {
        lookup(db, key)?;
    }
    Ok(view_all(db, keys))
}

/// Like `lookup_all`, for keys that have been looked up.
fn view_all<'a>(db: &'a Db<'_>, keys: &[&[u8]]) -> Vec<Option<LiveSet<'a>>> {
    let clock = db.field_clock();
    keys.iter().map(|key| LiveSet::of(db.view(key)?, clock)).collect()
}

/// A member of a result that has an expiry in at least one source.
struct ExpiringMember {
    name: Vec<u8>,
    /// The latest of its expiries in a union, and otherwise the earliest.
    expire_at: i64,
    /// Whether it is part of a union, and has no expiry in another source. Russet 0.9 gives such a member no expiry.
    is_ambiguous: bool,
}

fn expiring_members(operation: Operation, sets: &[Option<LiveSet<'_>>], result: SetRef<'_>) -> Vec<ExpiringMember> {
    if sets.iter().flatten().all(|set| next_field_expiry(set.entry).is_none()) {
        return Vec::new();
    }
    let is_union = operation == Operation::Union;
    let mut digits = itoa::Buffer::new();
    let expiring = |name: &[u8]| {
        let mut expiries = sets.iter().flatten().filter_map(|set| set.expiry(name));
        let times = expiries.clone().flatten();
        let expire_at = if is_union { times.max()? } else { times.min()? };
        let is_ambiguous = is_union && expiries.any(|expiry| expiry.is_none());
        Some(ExpiringMember { name: name.to_vec(), expire_at, is_ambiguous })
    };
    result.iter().filter_map(|member| expiring(member.as_bytes(&mut digits))).collect()
}

/// Sets the expiries of a stored result. Those that depend on the reader's version are propagated after the request.
fn store_expiries(cx: &mut DataContext<'_>, destination: &[u8], members: &[ExpiringMember]) {
    let is_legacy = cx.db.keyspace().uses_legacy_results();
    let expiry = |member: &ExpiringMember| if is_legacy && member.is_ambiguous { None } else { Some(member.expire_at) };
    let expiries = members.iter().map(|member| (&member.name, expiry(member)));
    expire::set_expiries(cx, destination, expiries.filter(|(_, expiry)| expiry.is_some()));
    if !cx.propagates() {
        return;
    }
    let mut ambiguous: BTreeMap<Option<i64>, Vec<&[u8]>> = BTreeMap::new();
    for member in members.iter().filter(|member| member.is_ambiguous) {
        ambiguous.entry(expiry(member)).or_default().push(&member.name);
    }
    if !ambiguous.is_empty() {
        cx.propagate_as(cx.argv);
    }
    for (expiry, names) in ambiguous {
        for names in names.chunks(PROPAGATED_MEMBERS_MAX) {
            expire::propagate_expiry(cx, destination, expiry, names);
        }
    }
}

/// Calls `show` for each member of the intersection until it returns false.
fn intersect(sets: &[Option<LiveSet<'_>>], mut show: impl FnMut(&[u8]) -> bool) {
    let Some(mut sets) = sets.iter().copied().collect::<Option<Vec<LiveSet<'_>>>>() else { return };
    sets.sort_by_key(|set| set.stored.len());
    let Some((smallest, others)) = sets.split_first() else { return };
    let mut digits = itoa::Buffer::new();
    for member in smallest.iter() {
        let text = member.as_bytes(&mut digits);
        if others.iter().all(|set| set.contains(text)) && !show(text) {
            return;
        }
    }
}

/// Builds the union of the sets, up to `limit` members.
fn unite(sets: &[Option<LiveSet<'_>>], result: &mut SetBuilder, limit: usize) {
    let mut digits = itoa::Buffer::new();
    let mut count = 0;
    for set in sets.iter().flatten() {
        for member in set.iter() {
            count += usize::from(result.add(member.as_bytes(&mut digits)));
            if count == limit {
                return;
            }
        }
    }
}

/// Calls `show` for each member of the first set that no other set has, until it returns false. Looks each member up in
/// the other sets.
fn subtract(sets: &[Option<LiveSet<'_>>], mut show: impl FnMut(&[u8]) -> bool) {
    let Some((Some(first), others)) = sets.split_first() else { return };
    // The largest set is the most likely to contain a member.
    let mut others: Vec<LiveSet<'_>> = others.iter().flatten().copied().collect();
    others.sort_by_key(|set| std::cmp::Reverse(set.stored.len()));
    let mut digits = itoa::Buffer::new();
    for member in first.iter() {
        let text = member.as_bytes(&mut digits);
        if !others.iter().any(|set| set.contains(text)) && !show(text) {
            return;
        }
    }
}

fn combine(operation: Operation, sets: &[Option<LiveSet<'_>>], result: &mut SetBuilder) {
    match operation {
        Operation::Inter => intersect(sets, |member| {
            result.add(member);
            true
        }),
        Operation::Union => unite(sets, result, usize::MAX),
        Operation::Diff => {
            let Some(Some(first)) = sets.first() else { return };
            let (count, all) = sets.iter().flatten().fold((0, 0), |(count, all), set| (count + 1, all + set.len()));
            // Choose the cheaper algorithm: look up each member of the first set in the other sets, or remove the
            // members of the other sets from a copy of the first. The choice affects the encoding of the result.
            if first.len().saturating_mul(count) / 2 <= all {
                return subtract(sets, |member| {
                    result.add(member);
                    true
                });
            }
            unite(&sets[..1], result, usize::MAX);
            let mut digits = itoa::Buffer::new();
            for member in sets[1..].iter().flatten().flat_map(|set| set.iter()) {
                result.remove(member.as_bytes(&mut digits));
            }
        }
    }
}

fn reply_combined(cx: &mut DataContext<'_>, operation: Operation) -> CommandResult {
    let mut result = SetBuilder::new(set_limits(cx), cx.db.keyspace().hash_seed());
    let sets = lookup_all(&mut cx.db, &cx.argv[1..])?;
    if operation == Operation::Inter {
        let mark = cx.reply.mark();
        let mut count = 0;
        intersect(&sets, |member| {
            cx.reply.bulk(member);
            count += 1;
            true
        });
        cx.reply.set_at(mark, count);
        return Ok(Outcome::Done);
    }
    combine(operation, &sets, &mut result);
    let result = result.view();
    cx.reply.set(result.len());
    for member in result.iter() {
        reply_element(&mut cx.reply, member);
    }
    Ok(Outcome::Done)
}

fn store_combined(cx: &mut DataContext<'_>, operation: Operation, event: &'static str) -> CommandResult {
    let destination = cx.argv[1];
    let mut result = SetBuilder::new(set_limits(cx), cx.db.keyspace().hash_seed());
    for key in &cx.argv[2..] {
        // A replica does not skip expired members, so their deletion must precede the request.
        cx.db.expire_due_members(key);
        lookup(&mut cx.db, key)?;
    }
    let sets = view_all(&cx.db, &cx.argv[2..]);
    combine(operation, &sets, &mut result);
    let count = result.view().len();
    let expiring = expiring_members(operation, &sets, result.view());
    if count > 0 {
        result.store(|value| cx.db.set_value(destination, Type::Set, value, KeepTtl::Clear));
        if !expiring.is_empty() {
            store_expiries(cx, destination, &expiring);
        }
        cx.db.modified(destination);
        cx.db.notify(Notify::SET, event, destination);
    } else {
        store_empty_result(cx, destination);
    }
    cx.reply.int(count as i64);
    Ok(Outcome::Done)
}

fn reply_cardinality(cx: &mut DataContext<'_>, operation: Operation) -> CommandResult {
    let count = number::parse_i64(cx.argv[1]).and_then(|count| usize::try_from(count).ok()).filter(|&count| count > 0);
    let count = count.ok_or(CommandError::err("numkeys should be greater than 0"))?;
    if count > cx.argv.len() - 2 {
        return Err(CommandError::err("Number of keys can't be greater than number of args"));
    }
    let mut args = Args::new(cx.argv, 2 + count);
    let mut limit = 0;
    while args.left() > 0 {
        if args.left() > 1 && args.take_word("LIMIT") {
            let given = args.next().and_then(number::parse_i64).and_then(|limit| usize::try_from(limit).ok());
            limit = given.ok_or(CommandError::err("LIMIT can't be negative"))?;
        } else if operation != Operation::Union || !args.take_word("APPROX") {
            // APPROX allows an inexact result, but the exact count is returned anyway.
            return Err(CommandError::Syntax);
        }
    }
    let limit = if limit == 0 { usize::MAX } else { limit };
    let mut united = SetBuilder::new(set_limits(cx), cx.db.keyspace().hash_seed());
    let sets = lookup_all(&mut cx.db, &cx.argv[2..2 + count])?;
    let mut found = 0;
    let mut tally = |_: &[u8]| {
        found += 1;
        found < limit
    };
    match operation {
        Operation::Inter => intersect(&sets, &mut tally),
        Operation::Diff => subtract(&sets, &mut tally),
        Operation::Union => {
            unite(&sets, &mut united, limit);
            found = united.view().len();
        }
    }
    cx.reply.int(found as i64);
    Ok(Outcome::Done)
}

fn sinter(cx: &mut DataContext<'_>) -> CommandResult {
    reply_combined(cx, Operation::Inter)
}

fn sinterstore(cx: &mut DataContext<'_>) -> CommandResult {
    store_combined(cx, Operation::Inter, "sinterstore")
}

fn sintercard(cx: &mut DataContext<'_>) -> CommandResult {
    reply_cardinality(cx, Operation::Inter)
}

fn sunion(cx: &mut DataContext<'_>) -> CommandResult {
    reply_combined(cx, Operation::Union)
}

fn sunionstore(cx: &mut DataContext<'_>) -> CommandResult {
    store_combined(cx, Operation::Union, "sunionstore")
}

fn sunioncard(cx: &mut DataContext<'_>) -> CommandResult {
    reply_cardinality(cx, Operation::Union)
}

fn sdiff(cx: &mut DataContext<'_>) -> CommandResult {
    reply_combined(cx, Operation::Diff)
}

fn sdiffstore(cx: &mut DataContext<'_>) -> CommandResult {
    store_combined(cx, Operation::Diff, "sdiffstore")
}

fn sdiffcard(cx: &mut DataContext<'_>) -> CommandResult {
    reply_cardinality(cx, Operation::Diff)
}
