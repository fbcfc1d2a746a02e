//! Set commands that work on the members of a single set. Operations on several sets are in `algebra`.

mod algebra;
mod expire;

use crate::base::Texts;
use crate::commands::elements::{
    RandomChoice, ScanOptions, fork_rng, random_count, reply_element, reply_missing_key, reply_sample_header,
    reply_scan, scan_cursor, set_limits,
};
use crate::commands::unexpired::{LiveSet, copy_unexpired, draw_unexpired};
use crate::keyspace::{Db, Notify, is_due};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{
    Command, CommandResult, DataContext, Handler, Outcome, SLICED_ELEMENTS_MIN, SlicedReply, Step, context,
};
use crate::storage::listpack::Element;
use crate::storage::{DictCursor, EntryMut, EntryRef, Object, Type};
use crate::types::set::{self, SetRef};
use crate::types::{Expiries, Lookup, Member, hash, subkey};

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[
    SADD,
    SREM,
    SMOVE,
    SISMEMBER,
    SMISMEMBER,
    SCARD,
    SMEMBERS,
    SPOP,
    SRANDMEMBER,
    SSCAN,
    expire::SADDEX,
    expire::SEXPIRE,
    expire::SPEXPIRE,
    expire::SEXPIREAT,
    expire::SPEXPIREAT,
    expire::STTL,
    expire::SPTTL,
    expire::SEXPIRETIME,
    expire::SPEXPIRETIME,
    expire::SPERSIST,
    algebra::SINTER,
    algebra::SINTERSTORE,
    algebra::SINTERCARD,
    algebra::SUNION,
    algebra::SUNIONSTORE,
    algebra::SUNIONCARD,
    algebra::SDIFF,
    algebra::SDIFFSTORE,
    algebra::SDIFFCARD,
];

/// The maximum number of members in one command that propagates an effect.
const PROPAGATED_MEMBERS_MAX: usize = 1024;
/// The number of expired members that SADD and SADDEX delete, besides those that they name. It bounds their pause.
const EXPIRED_MEMBERS_MAX: usize = 256;

const SADD: Command = Command {
    info: CommandInfo {
        name: "sadd",
        arity: Arity::AtLeast(3),
        since: "1.0.0",
        group: Group::Set,
        complexity: "O(N), N the number of members given",
        summary: "Adds members to a set, creating it when absent.",
        flags: Flags::DENYOOM.or(Flags::FAST).or(Flags::WRITE),
        categories: Categories::SET,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::INSERT))],
        arguments: &[key("key", 0), string("member").multiple()],
        ..INFO
    },
    handler: Handler::Data(sadd),
};

const SREM: Command = Command {
    info: CommandInfo {
        name: "srem",
        arity: Arity::AtLeast(3),
        since: "1.0.0",
        group: Group::Set,
        complexity: "O(N), N the number of members given",
        summary: "Removes members from a set, and deletes the key if none remain.",
        flags: Flags::FAST.or(Flags::WRITE),
        categories: Categories::SET,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::DELETE))],
        arguments: &[key("key", 0), string("member").multiple()],
        ..INFO
    },
    handler: Handler::Data(srem),
};

const SMOVE: Command = Command {
    info: CommandInfo {
        name: "smove",
        arity: Arity::Exactly(4),
        since: "1.0.0",
        group: Group::Set,
        complexity: "O(1)",
        summary: "Moves a member from one set to another.",
        flags: Flags::FAST.or(Flags::WRITE),
        growth: Some(|_, _| Growth::Value),
        categories: Categories::SET,
        keys: &[
            KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE)),
            KeySpec::at(2, KeyFlags::RW.or(KeyFlags::INSERT)),
        ],
        arguments: &[key("source", 0), key("destination", 1), string("member")],
        ..INFO
    },
    handler: Handler::Data(smove),
};

const SISMEMBER: Command = Command {
    info: CommandInfo {
        name: "sismember",
        arity: Arity::Exactly(3),
        since: "1.0.0",
        group: Group::Set,
        complexity: "O(1)",
        summary: "Reports whether a value is a member of a set.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::SET,
        keys: &[KeySpec::first(KeyFlags::RO)],
        arguments: &[key("key", 0), string("member")],
        ..INFO
    },
    handler: Handler::Data(sismember),
};

const SMISMEMBER: Command = Command {
    info: CommandInfo {
        name: "smismember",
        arity: Arity::AtLeast(3),
        since: "6.2.0",
        group: Group::Set,
        complexity: "O(N), N the number of members given",
        summary: "Reports for each value whether it is a member of a set.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::SET,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0), string("member").multiple()],
        ..INFO
    },
    handler: Handler::Data(smismember),
};

const SCARD: Command = Command {
    info: CommandInfo {
        name: "scard",
        arity: Arity::Exactly(2),
        since: "1.0.0",
        group: Group::Set,
        complexity: "O(1)",
        summary: "Counts the members of a set.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::SET,
        keys: &[KeySpec::first(KeyFlags::RO)],
        arguments: &[key("key", 0)],
        ..INFO
    },
    handler: Handler::Data(|cx| crate::commands::inspect(cx, scard)),
};

const SMEMBERS: Command = Command {
    info: CommandInfo {
        name: "smembers",
        arity: Arity::Exactly(2),
        since: "1.0.0",
        group: Group::Set,
        complexity: "O(N), N the number of members",
        summary: "Lists all members of a set.",
        flags: Flags::READONLY,
        categories: Categories::SET,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0)],
        tips: &["nondeterministic_output_order"],
        ..INFO
    },
    handler: Handler::Data(smembers),
};

const SPOP: Command = Command {
    info: CommandInfo {
        name: "spop",
        arity: Arity::AtLeast(2),
        since: "1.0.0",
        group: Group::Set,
        complexity: "O(N), N the number of members returned",
        summary: "Removes random members from a set and returns them.",
        flags: Flags::FAST.or(Flags::WRITE),
        categories: Categories::SET,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE))],
        arguments: &[key("key", 0), integer("count").optional().since("3.2.0")],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Data(spop),
};

const SRANDMEMBER: Command = Command {
    info: CommandInfo {
        name: "srandmember",
        arity: Arity::AtLeast(2),
        since: "1.0.0",
        group: Group::Set,
        complexity: "O(N), N the number of members returned",
        summary: "Picks members of a set at random.",
        flags: Flags::READONLY,
        categories: Categories::SET,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0), integer("count").optional().since("2.6.0")],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Data(srandmember),
};

const SSCAN: Command = Command {
    info: CommandInfo {
        name: "sscan",
        arity: Arity::AtLeast(3),
        since: "2.8.0",
        group: Group::Set,
        complexity: "O(1) per call, O(N) for a whole scan of N members",
        summary: "Scans the members of a set incrementally with a cursor.",
        flags: Flags::READONLY,
        categories: Categories::SET,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            integer("cursor"),
            pattern("pattern").token("MATCH").optional(),
            integer("count").token("COUNT").optional(),
        ],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Data(sscan),
};

/// Looks up a key's set for reading.
#[inline]
fn lookup<'a>(db: &'a mut Db<'_>, key: &[u8]) -> Result<Option<SetRef<'a>>, CommandError> {
    match db.lookup_read(key) {
        None => Ok(None),
        Some(entry) => SetRef::of(entry).map(Some).ok_or(CommandError::WrongType),
    }
}

/// Like `lookup`, but returns the entry, which has the expiries of the members too.
#[inline]
fn lookup_entry<'a>(db: &'a mut Db<'_>, key: &[u8]) -> Result<Option<EntryRef<'a>>, CommandError> {
    match db.lookup_read(key) {
        Some(entry) if entry.value_type() != Type::Set => Err(CommandError::WrongType),
        entry => Ok(entry),
    }
}

/// Like `lookup`, for a command that may read any member. Expired members are hidden.
#[inline]
fn lookup_live<'a>(db: &'a mut Db<'_>, key: &[u8]) -> Result<Option<LiveSet<'a>>, CommandError> {
    let clock = db.field_clock();
    let entry = lookup_entry(db, key)?;
    Ok(entry.and_then(|entry| LiveSet::of(entry, clock)))
}

/// Looks up a key's set before a write.
#[inline]
fn lookup_before_write<'a>(db: &'a mut Db<'_>, key: &[u8]) -> Result<Option<SetRef<'a>>, CommandError> {
    match db.lookup_before_write(key) {
        None => Ok(None),
        Some(entry) => SetRef::of(entry).map(Some).ok_or(CommandError::WrongType),
    }
}

/// Is this a member of the entry's set that has not expired by `clock`?
#[inline]
fn is_live(entry: EntryRef<'_>, member: &[u8], clock: i64) -> bool {
    subkey::expiry(entry, member).is_some_and(|expire_at| !is_due(expire_at, clock))
}

/// Deletes those of `members` that have expired.
#[inline]
fn expire_members(db: &mut Db<'_>, key: &[u8], members: &[&[u8]]) {
    if has_expired_members(db, key) {
        db.expire_fields(key, members.iter().copied());
    }
}

/// Like `expire_members`, but first deletes a batch of any expired members.
#[inline]
fn expire_before_adding(db: &mut Db<'_>, key: &[u8], members: &[&[u8]]) {
    if has_expired_members(db, key) {
        db.expire_due_fields(key, EXPIRED_MEMBERS_MAX);
        db.expire_fields(key, members.iter().copied());
    }
}

#[inline]
fn has_expired_members(db: &Db<'_>, key: &[u8]) -> bool {
    let clock = db.field_clock();
    db.has_expiring_sets()
        && db.view(key).and_then(|entry| LiveSet::of(entry, clock)).is_some_and(|set| set.has_expired)
}

/// Deletes a set that lost its last member.
fn delete_if_empty(cx: &mut DataContext<'_>, key: &[u8]) {
    if cx.db.peek(key).and_then(SetRef::of).is_some_and(SetRef::is_empty) {
        cx.db.delete(key);
        cx.db.notify(Notify::GENERIC, "del", key);
    }
}

/// Adds members to a key's set, creating the set if it is missing. Returns the number of new members.
#[inline]
fn add_members(cx: &mut DataContext<'_>, key: &[u8], members: &[&[u8]]) -> Result<u64, CommandError> {
    let limits = set_limits(cx);
    let seed = cx.db.keyspace().hash_seed();
    let fill = |entry: &mut EntryMut<'_>| {
        let mut added = 0;
        for member in members {
            added += u64::from(set::add(entry, member, limits, seed));
        }
        added
    };
    if let Some(mut entry) = cx.db.lookup_write(key) {
        if entry.value_type() != Type::Set {
            return Err(CommandError::WrongType);
        }
        set::reserve(&mut entry, members.len(), limits, seed);
        return Ok(fill(&mut entry));
    }
    let value = set::new_value_for(members, limits, seed);
    let mut entry = cx.db.add(key, Type::Set, value, None);
    let added = fill(&mut entry);
    if added < members.len() as u64 {
        hash::shrink_to_fit(&mut entry);
    }
    Ok(added)
}

/// Removes members from a key's set. Returns the number removed.
fn remove_members(cx: &mut DataContext<'_>, key: &[u8], members: &[&[u8]]) -> Result<u64, CommandError> {
    let removed = cx.db.change_hash(key, |entry| {
        (entry.value_type() == Type::Set)
            .then(|| members.iter().map(|member| u64::from(set::remove(entry, member))).sum())
    });
    removed.unwrap_or(Some(0)).ok_or(CommandError::WrongType)
}

fn sadd(cx: &mut DataContext<'_>) -> CommandResult {
    cx.db.prefetch_elements(cx.argv[1], &cx.argv[2..], 1);
    let key = cx.argv[1];
    expire_before_adding(&mut cx.db, key, &cx.argv[2..]);
    let mut added = add_members(cx, key, &cx.argv[2..])?;
    if has_expired_members(&cx.db, key) {
        added += renew_expired_members(cx, key);
    }
    if added > 0 {
        cx.db.modified_times(key, added);
        cx.db.notify(Notify::SET, "sadd", key);
    }
    cx.reply.int(added as i64);
    Ok(Outcome::Done)
}

/// Removes the expiry of those members of an SADD that have expired, and returns their number. Such members remain only
/// on a writable replica, which may not delete them.
#[cold]
fn renew_expired_members(cx: &mut DataContext<'_>, key: &[u8]) -> u64 {
    let clock = cx.db.field_clock().0;
    let Some(entry) = cx.db.view(key) else { return 0 };
    let mut expired: Vec<&[u8]> =
        cx.argv[2..].iter().copied().filter(|member| !is_live(entry, member, clock)).collect();
    expired.sort_unstable();
    expired.dedup();
    if !expired.is_empty() {
        expire::set_expiries(cx, key, expired.iter().map(|member| (member, None)));
        cx.propagate_as(cx.argv);
        expire::propagate_expiry(cx, key, None, &expired);
    }
    expired.len() as u64
}

fn srem(cx: &mut DataContext<'_>) -> CommandResult {
    cx.db.prefetch_elements(cx.argv[1], &cx.argv[2..], 1);
    let key = cx.argv[1];
    let removed = remove_members(cx, key, &cx.argv[2..])?;
    if removed > 0 {
        cx.db.modified_times(key, removed);
        cx.db.notify(Notify::SET, "srem", key);
        delete_if_empty(cx, key);
    }
    cx.reply.int(removed as i64);
    Ok(Outcome::Done)
}

fn smove(cx: &mut DataContext<'_>) -> CommandResult {
    let source = cx.argv[1];
    let destination = cx.argv[2];
    let member = cx.argv[3];
    expire_members(&mut cx.db, source, &[member]);
    if lookup_before_write(&mut cx.db, source)?.is_none() {
        cx.reply.int(0);
        return Ok(Outcome::Done);
    }
    lookup_before_write(&mut cx.db, destination)?;
    let clock = cx.db.field_clock().0;
    let is_member = cx.db.view(source).is_some_and(|entry| is_live(entry, member, clock));
    if !is_member || source == destination {
        cx.reply.int(i64::from(is_member));
        return Ok(Outcome::Done);
    }
    expire_members(&mut cx.db, destination, &[member]);
    let expiry = cx.db.view(source).and_then(|entry| subkey::expiry(entry, member)).flatten();
    let old_expiry = cx.db.view(destination).and_then(|entry| subkey::expiry(entry, member));
    remove_members(cx, source, &[member])?;
    cx.db.notify(Notify::SET, "srem", source);
    delete_if_empty(cx, source);
    cx.db.modified(source);
    let is_added = add_members(cx, destination, &[member])? > 0;
    if is_added {
        cx.db.notify(Notify::SET, "sadd", destination);
    }
    // If the destination has the member, Russet 0.9 keeps its expiry there, and Redis replaces it.
    let is_ambiguous = old_expiry.is_some_and(|old_expiry| old_expiry != expiry);
    let keeps_expiry = !is_added && cx.db.keyspace().uses_legacy_results();
    let writes_expiry = !keeps_expiry && (expiry.is_some() || is_ambiguous);
    if writes_expiry {
        expire::set_expiries(cx, destination, [(member, expiry)].into_iter());
        cx.db.notify(Notify::SET, if expiry.is_some() { "sexpire" } else { "spersist" }, destination);
    }
    if is_added || writes_expiry {
        cx.db.modified(destination);
    }
    if is_ambiguous {
        cx.propagate_as(&[b"SREM", source, member]);
        if writes_expiry {
            expire::propagate_expiry(cx, destination, expiry, &[member]);
        }
    }
    cx.reply.int(1);
    Ok(Outcome::Done)
}

fn sismember(cx: &mut DataContext<'_>) -> CommandResult {
    // A fourth argument is Valkey's XX.
    let clock = cx.db.field_clock().0;
    let without_key = if cx.argv.len() > 3 { -1 } else { 0 };
    expire_members(&mut cx.db, cx.argv[1], &cx.argv[2..3]);
    let entry = lookup_entry(&mut cx.db, cx.argv[1])?;
    cx.reply.int(entry.map_or(without_key, |entry| is_live(entry, cx.argv[2], clock).into()));
    Ok(Outcome::Done)
}

fn smismember(cx: &mut DataContext<'_>) -> CommandResult {
    cx.db.prefetch_elements(cx.argv[1], &cx.argv[2..], 1);
    let clock = cx.db.field_clock().0;
    let seed = cx.db.keyspace().hash_seed();
    let members = &cx.argv[2..];
    expire_members(&mut cx.db, cx.argv[1], members);
    let entry = lookup_entry(&mut cx.db, cx.argv[1])?;
    let mut expiries = Lookup::new(entry.map(Expiries), members.len(), seed);
    cx.reply.array(members.len());
    for member in members {
        let is_live = expiries.find(member).is_some_and(|expire_at| !is_due(expire_at, clock));
        cx.reply.int(i64::from(is_live));
    }
    Ok(Outcome::Done)
}

fn scard(cx: &mut DataContext<'_>) -> CommandResult {
    let len = lookup(&mut cx.db, cx.argv[1])?.map_or(0, SetRef::len);
    cx.reply.int(len as i64);
    Ok(Outcome::Done)
}

fn smembers(cx: &mut DataContext<'_>) -> CommandResult {
    let Some(set) = lookup_live(&mut cx.db, cx.argv[1])? else {
        cx.reply.set(0);
        return Ok(Outcome::Done);
    };
    let count = set.len();
    cx.reply.set(count);
    if count >= SLICED_ELEMENTS_MIN && matches!(set.stored, SetRef::Dict(_)) {
        return Ok(smembers_sliced(cx));
    }
    for member in set.iter() {
        reply_element(&mut cx.reply, member);
    }
    Ok(Outcome::Done)
}

#[cold]
fn smembers_sliced(cx: &DataContext<'_>) -> Outcome {
    let mut cursor = DictCursor::default();
    let mut done = 0;
    let clock = cx.db.field_clock().0;
    SlicedReply::of_key(&cx.db, cx.argv[1], move |entry, reply| {
        let SetRef::Dict(dict) = SetRef::of(entry)? else { return None };
        dict.visit_from(&mut cursor, |member| {
            if !is_due(member.expire_at, clock) {
                reply.bulk(member.field);
            }
            done += 1;
            !reply.is_slice_full()
        });
        Some(Step::after(done, dict.len()))
    })
}

fn spop(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let count = match cx.argv.get(2) {
        None => None,
        Some(_) if cx.argv.len() > 3 => return Err(CommandError::Syntax),
        Some(count) => {
            let count = context::integer(count).ok().and_then(|count| usize::try_from(count).ok());
            Some(count.ok_or(CommandError::NotPositive)?)
        }
    };
    cx.db.expire_due_members(key);
    let stored_count = lookup_before_write(&mut cx.db, key)?.map_or(0, SetRef::len);
    let live_members = live_members_among_expired(&cx.db, key);
    let size = live_members.as_ref().map_or(stored_count, Vec::len);
    if size == 0 || count == Some(0) {
        if count.is_some() {
            cx.reply.set(0)
        } else {
            cx.reply.null()
        }
        return Ok(Outcome::Done);
    }
    let wanted = count.unwrap_or(1);
    if count.is_some() {
        cx.reply.set(wanted.min(size));
    }
    let popped = match live_members {
        Some(members) => pop_among(cx, key, members, wanted)?,
        None if wanted >= size && count.is_some() => {
            pop_all(cx, key, size)?;
            return Ok(Outcome::Done);
        }
        None => pop_some(cx, key, wanted),
    };
    for member in &popped {
        cx.reply.bulk(member);
    }
    cx.db.modified_times(key, popped.len() as u64);
    cx.db.notify(Notify::SET, "spop", key);
    delete_if_empty(cx, key);
    if cx.propagates() {
        for members in popped.chunks(PROPAGATED_MEMBERS_MAX) {
            let mut argv: Vec<&[u8]> = vec![b"SREM", key];
            argv.extend(members.iter().map(Vec::as_slice));
            cx.propagate_as(&argv);
        }
    }
    Ok(Outcome::Done)
}

/// The unexpired members of a set that also has expired ones, and None for any other key. After `expire_due_members`,
/// only a writable replica has such a set.
#[inline]
fn live_members_among_expired(db: &Db<'_>, key: &[u8]) -> Option<Vec<Vec<u8>>> {
    if !has_expired_members(db, key) {
        return None;
    }
    let set = LiveSet::of(db.view(key)?, db.field_clock())?;
    Some(set.iter().map(|member| member.as_bytes(&mut itoa::Buffer::new()).to_vec()).collect())
}

/// Removes and returns up to `count` random ones of `members`.
#[cold]
fn pop_among(
    cx: &mut DataContext<'_>,
    key: &[u8],
    mut members: Vec<Vec<u8>>,
    count: usize,
) -> Result<Vec<Vec<u8>>, CommandError> {
    let mut rng = fork_rng(cx);
    let mut popped = Vec::new();
    while popped.len() < count && !members.is_empty() {
        let index = rng.below(members.len() as u64) as usize;
        popped.push(members.swap_remove(index));
    }
    let names: Vec<&[u8]> = popped.iter().map(Vec::as_slice).collect();
    remove_members(cx, key, &names)?;
    Ok(popped)
}

/// Returns all members and deletes the set.
fn pop_all(cx: &mut DataContext<'_>, key: &[u8], size: usize) -> Result<(), CommandError> {
    if let Some(set) = lookup(&mut cx.db, key)? {
        for member in set.iter() {
            reply_element(&mut cx.reply, member);
        }
    }
    cx.db.notify(Notify::SET, "spop", key);
    cx.db.delete(key);
    cx.db.notify(Notify::GENERIC, "del", key);
    cx.db.modified_times(key, size as u64);
    let is_lazy = cx.db.keyspace().policy.lazyfree_lazy_server_del;
    cx.propagate_as(&[if is_lazy { b"UNLINK" } else { b"DEL" }, key]);
    Ok(())
}

/// Removes and returns `count` random members. `count` is one, or less than the size of the set.
fn pop_some(cx: &mut DataContext<'_>, key: &[u8], count: usize) -> Vec<Vec<u8>> {
    let mut rng = fork_rng(cx);
    let mut popped = Vec::with_capacity(count);
    cx.db.change_hash(key, |entry| {
        for _ in 0..count {
            if let Some(Object::Dict(dict)) = entry.object_mut() {
                popped.extend(dict.take_random(&mut rng, |member| member.field.to_vec()));
                continue;
            }
            let Some(set) = SetRef::of(entry.read()).filter(|set| !set.is_empty()) else { break };
            let mut member = Vec::new();
            if let Some(element) = set.nth(rng.below(set.len() as u64) as usize) {
                element.write_to(&mut member);
            }
            set::remove(entry, &member);
            popped.push(member);
        }
    });
    popped
}

fn srandmember(cx: &mut DataContext<'_>) -> CommandResult {
    if cx.argv.len() > 3 {
        return Err(CommandError::Syntax);
    }
    let count = cx.argv.get(2).map(|count| random_count(count)).transpose()?;
    let mut rng = fork_rng(cx);
    let bin = cx.db.keyspace().garbage.bin();
    let clock = cx.db.field_clock();
    cx.db.expire_due_members(cx.argv[1]);
    let set = lookup_live(&mut cx.db, cx.argv[1])?;
    let size = set.map_or(0, |set| set.len());
    let (Some(set), 1..) = (set, size) else {
        reply_missing_key(&mut cx.reply, count);
        return Ok(Outcome::Done);
    };
    let pairs = false;
    if let Some(sample) = draw_unexpired(set.entry, clock, count, &mut rng) {
        reply_sample_header(&mut cx.reply, count, sample.len(), pairs);
        for member in sample {
            cx.reply.bulk(member.field);
        }
        return Ok(Outcome::Done);
    }
    let Some(count) = count else {
        if let Some(member) = set.nth(rng.below(size as u64) as usize) {
            reply_element(&mut cx.reply, member);
        }
        return Ok(Outcome::Done);
    };
    let choice = RandomChoice { rng, count, size, pairs, bin };
    let copy = |entry: EntryRef<'_>| copy_unexpired(entry, clock);
    choice.reply(&mut cx.reply, set.entry, copy, move |entry, next, reply| {
        let Some(set) = LiveSet::of(entry, clock) else { return };
        // Where indexing takes linear time, collect the members once.
        let is_listed = set.has_expired || matches!(set.stored, SetRef::Packed(_));
        let listed: Vec<Element<'_>> = if is_listed { set.iter().collect() } else { Vec::new() };
        while let Some(index) = next(reply.len()) {
            if let Some(member) = listed.get(index).copied().or_else(|| set.nth(index)) {
                reply_element(reply, member);
            }
        }
    });
    Ok(Outcome::Done)
}

fn sscan(cx: &mut DataContext<'_>) -> CommandResult {
    let cursor = scan_cursor(cx.argv[2])?;
    let clock = cx.db.field_clock().0;
    let Some(entry) = lookup_entry(&mut cx.db, cx.argv[1])? else {
        reply_scan(&mut cx.reply, 0, &Texts::default());
        return Ok(Outcome::Done);
    };
    let options = ScanOptions::parse(cx.argv, Group::Set)?;
    let mut members = Texts::default();
    let mut digits = itoa::Buffer::new();
    let mut visit = |member: Member<'_>| {
        let name = member.name.as_bytes(&mut digits);
        if !is_due(member.expire_at, clock) && options.matches_pattern(name) {
            members.push(name);
        }
    };
    let next = match SetRef::of(entry) {
        Some(SetRef::Dict(dict)) => dict.scan(cursor, options.count, |member| visit(member.into())),
        _ => {
            for member in subkey::members(entry) {
                visit(member);
            }
            0
        }
    };
    reply_scan(&mut cx.reply, next, &members);
    Ok(Outcome::Done)
}
