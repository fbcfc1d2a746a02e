//! Keys of any type: deleting, renaming, copying, moving, expiring, finding, sorting, and whole databases.

mod bless;
mod expire;
mod flush;
mod migrate;
pub(super) mod object;
pub(in crate::commands) mod scan;
mod sort;

pub(super) use bless::propagate_blessing;

use crate::keyspace::{Db, DbIndex, Freeing, KeepTtl, Notify, cache_stats};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::{self, Args};
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::{Encoding, NewValue, Object, Shared, Type, Value};

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[
    COPY,
    DEL,
    EXISTS,
    MOVE,
    RENAME,
    RENAMENX,
    TOUCH,
    TYPE,
    UNLINK,
    bless::BLESS,
    expire::EXPIRE,
    expire::EXPIREAT,
    expire::EXPIRETIME,
    expire::PERSIST,
    expire::PEXPIRE,
    expire::PEXPIREAT,
    expire::PEXPIRETIME,
    expire::PTTL,
    expire::TTL,
    flush::DBSIZE,
    flush::FLUSHALL,
    flush::FLUSHDB,
    flush::SWAPDB,
    flush::WAIT,
    flush::WAITAOF,
    migrate::MIGRATE,
    object::OBJECT,
    scan::KEYS,
    scan::RANDOMKEY,
    scan::SCAN,
    sort::SORT,
    sort::SORT_RO,
];

const COPY: Command = Command {
    info: CommandInfo {
        name: "copy",
        arity: Arity::AtLeast(3),
        since: "6.2.0",
        group: Group::Generic,
        complexity: "O(1) for large collections, which are copy-on-write; O(N) for small values",
        summary: "Copies a value and its expiry to another key.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::KEYSPACE,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS)), KeySpec::at(2, KeyFlags::OW.or(KeyFlags::UPDATE))],
        arguments: &[
            key("source", 0),
            key("destination", 1),
            integer("destination-db").token("DB").optional(),
            token("replace", "REPLACE").optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(copy),
};
const DEL: Command = Command {
    info: CommandInfo {
        name: "del",
        arity: Arity::AtLeast(2),
        since: "1.0.0",
        group: Group::Generic,
        complexity: "O(N) where N is the number of keys plus the number of elements freed",
        summary: "Removes keys.",
        flags: Flags::WRITE,
        categories: Categories::KEYSPACE,
        keys: &[KeySpec::range(1, -1, 1, KeyFlags::RM.or(KeyFlags::DELETE))],
        arguments: &[key("key", 0).multiple()],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        ..INFO
    },
    handler: Handler::Data(del),
};
const EXISTS: Command = Command {
    info: CommandInfo {
        name: "exists",
        arity: Arity::AtLeast(2),
        since: "1.0.0",
        group: Group::Generic,
        complexity: "O(N) where N is the number of keys",
        summary: "Counts the given keys that exist.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::KEYSPACE,
        keys: &[KeySpec::range(1, -1, 1, KeyFlags::RO)],
        arguments: &[key("key", 0).multiple()],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        ..INFO
    },
    handler: Handler::Data(exists),
};
const MOVE: Command = Command {
    info: CommandInfo {
        name: "move",
        arity: Arity::Exactly(3),
        since: "1.0.0",
        group: Group::Generic,
        complexity: "O(1)",
        summary: "Moves a key to another database.",
        flags: Flags::FAST.or(Flags::WRITE),
        categories: Categories::KEYSPACE,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::UPDATE))],
        arguments: &[key("key", 0), integer("db")],
        ..INFO
    },
    handler: Handler::Data(move_),
};
const RENAME: Command = Command {
    info: CommandInfo {
        name: "rename",
        arity: Arity::Exactly(3),
        since: "1.0.0",
        group: Group::Generic,
        complexity: "O(1), plus the time to free an overwritten value",
        summary: "Renames a key, replacing any key that has the new name.",
        flags: Flags::WRITE,
        growth: Some(|argv, _| Growth::Value.only_if(argv[2].len() > argv[1].len())),
        categories: Categories::KEYSPACE,
        keys: &[
            KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE)),
            KeySpec::at(2, KeyFlags::OW.or(KeyFlags::UPDATE)),
        ],
        arguments: &[key("key", 0), key("newkey", 1)],
        ..INFO
    },
    handler: Handler::Data(rename),
};
const RENAMENX: Command = Command {
    info: CommandInfo {
        name: "renamenx",
        arity: Arity::Exactly(3),
        since: "1.0.0",
        group: Group::Generic,
        complexity: "O(1)",
        summary: "Renames a key unless the new name already exists.",
        flags: Flags::FAST.or(Flags::WRITE),
        growth: Some(|argv, _| Growth::Value.only_if(argv[2].len() > argv[1].len())),
        categories: Categories::KEYSPACE,
        keys: &[
            KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE)),
            KeySpec::at(2, KeyFlags::OW.or(KeyFlags::INSERT)),
        ],
        arguments: &[key("key", 0), key("newkey", 1)],
        ..INFO
    },
    handler: Handler::Data(renamenx),
};
const TOUCH: Command = Command {
    info: CommandInfo {
        name: "touch",
        arity: Arity::AtLeast(2),
        since: "3.2.1",
        group: Group::Generic,
        complexity: "O(N) where N is the number of keys",
        summary: "Marks keys as accessed and counts those that exist.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::KEYSPACE,
        keys: &[KeySpec::range(1, -1, 1, KeyFlags::RO)],
        arguments: &[key("key", 0).multiple()],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        ..INFO
    },
    handler: Handler::Data(touch),
};
const TYPE: Command = Command {
    info: CommandInfo {
        name: "type",
        arity: Arity::Exactly(2),
        since: "1.0.0",
        group: Group::Generic,
        complexity: "O(1)",
        summary: "Reports the type of a value.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::KEYSPACE,
        keys: &[KeySpec::first(KeyFlags::RO)],
        arguments: &[key("key", 0)],
        ..INFO
    },
    handler: Handler::Data(type_),
};
const UNLINK: Command = Command {
    info: CommandInfo {
        name: "unlink",
        arity: Arity::AtLeast(2),
        since: "4.0.0",
        group: Group::Generic,
        complexity: "O(1) for each key; the values are freed in the background",
        summary: "Removes keys and frees them in the background.",
        flags: Flags::FAST.or(Flags::WRITE),
        categories: Categories::KEYSPACE,
        keys: &[KeySpec::range(1, -1, 1, KeyFlags::RM.or(KeyFlags::DELETE))],
        arguments: &[key("key", 0).multiple()],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        ..INFO
    },
    handler: Handler::Data(unlink),
};

/// Parses a database index argument.
pub(super) fn database(cx: &mut DataContext<'_>, arg: &[u8]) -> Result<DbIndex, CommandError> {
    let number = context::database_number(arg)?;
    let known = u16::try_from(number).ok().filter(|&n| usize::from(n) < cx.db.keyspace().databases());
    known.map(DbIndex).ok_or_else(|| CommandError::err("DB index is out of range"))
}

fn delete(cx: &mut DataContext<'_>, freeing: Freeing) -> CommandResult {
    cx.db.prefetch_keys(&cx.argv[1..], 1);
    let mut removed = 0;
    for key in &cx.argv[1..] {
        // A key past its expiry time counts as expired, not as deleted by this command.
        if cx.db.exists(key) && cx.db.delete_by(key, freeing) {
            cx.db.modified(key);
            cx.db.notify(Notify::GENERIC, "del", key);
            removed += 1;
        } else {
            cx.db.invalidate_missing(key);
            cache_stats::note_absent_deletion(&mut cx.db, key);
        }
    }
    cx.reply.int(removed);
    Ok(Outcome::Done)
}

fn del(cx: &mut DataContext<'_>) -> CommandResult {
    let lazy = cx.db.keyspace().policy.lazyfree_lazy_user_del;
    delete(cx, if lazy { Freeing::Lazy } else { Freeing::Sync })
}

fn unlink(cx: &mut DataContext<'_>) -> CommandResult {
    delete(cx, Freeing::Lazy)
}

fn exists(cx: &mut DataContext<'_>) -> CommandResult {
    cx.db.prefetch_keys(&cx.argv[1..], 1);
    let count = cx.argv[1..].iter().filter(|key| cx.db.lookup_untouched(key).is_some()).count();
    cx.reply.int(count as i64);
    Ok(Outcome::Done)
}

fn touch(cx: &mut DataContext<'_>) -> CommandResult {
    let count = cx.argv[1..].iter().filter(|key| cx.db.lookup_read(key).is_some()).count();
    cx.reply.int(count as i64);
    Ok(Outcome::Done)
}

fn type_(cx: &mut DataContext<'_>) -> CommandResult {
    let name = cx.db.lookup_untouched(cx.argv[1]).map_or("none", |entry| entry.value_type().name());
    cx.reply.simple(name);
    Ok(Outcome::Done)
}

/// Renames a key. Returns false if the new name exists and must not be replaced.
fn rename_key(cx: &mut DataContext<'_>, replace: bool) -> Result<bool, CommandError> {
    let from = cx.argv[1];
    let to = cx.argv[2];
    if cx.db.lookup_before_write(from).is_none() {
        return Err(CommandError::NoSuchKey);
    }
    if from == to {
        return Ok(false);
    }
    let replaced = cx.db.peek(to).map(|entry| entry.value_type());
    if replaced.is_some() {
        if !replace {
            return Ok(false);
        }
        cx.db.delete(to);
    }
    let Some(mut entry) = cx.db.take(from) else { return Err(CommandError::NoSuchKey) };
    let type_ = entry.read().value_type();
    if type_ == Type::TimeSeries {
        super::timeseries::rules::follow_rename(&mut cx.db, &mut entry, to);
    }
    cx.db.put_back(to, entry);
    cx.db.modified(from);
    cx.db.modified_times(to, 0);
    cx.db.notify(Notify::GENERIC, "rename_from", from);
    cx.db.notify(Notify::GENERIC, "rename_to", to);
    notify_replaced(&mut cx.db, to, replaced, type_);
    Ok(true)
}

/// Emits the keyspace events for an overwritten value, if there was one.
pub(super) fn notify_replaced(db: &mut Db<'_>, key: &[u8], replaced: Option<Type>, type_: Type) {
    let Some(replaced) = replaced else { return };
    db.notify(Notify::OVERWRITTEN, "overwritten", key);
    if replaced != type_ {
        db.notify(Notify::TYPE_CHANGED, "type_changed", key);
    }
}

fn rename(cx: &mut DataContext<'_>) -> CommandResult {
    rename_key(cx, true)?;
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn renamenx(cx: &mut DataContext<'_>) -> CommandResult {
    let moved = rename_key(cx, false)?;
    cx.reply.int(i64::from(moved));
    Ok(Outcome::Done)
}

fn same_objects() -> CommandError {
    CommandError::err("source and destination objects are the same")
}

/// Refuses a destination database in which the key would belong to a different slot. Replayed commands are exempt,
/// because they may predate the database's pinning.
fn check_same_slot(cx: &mut DataContext<'_>, target: DbIndex) -> Result<(), CommandError> {
    let source = cx.db.index();
    let keyspace = cx.db.keyspace();
    if keyspace.pinned_slot(source) != keyspace.pinned_slot(target) && !cx.is_repeated() {
        return Err(CommandError::err("Keys cannot be moved or copied into or out of a pinned database"));
    }
    Ok(())
}

fn move_(cx: &mut DataContext<'_>) -> CommandResult {
    if cx.config.cluster_enabled && cx.db.keyspace().databases() == 1 {
        return Err(CommandError::err("MOVE is not allowed in cluster mode"));
    }
    let key = cx.argv[1];
    let target = database(cx, cx.argv[2])?;
    check_same_slot(cx, target)?;
    if target == cx.db.index() {
        return Err(same_objects());
    }
    let exists = cx.db.lookup_before_write(key).is_some();
    if !exists {
        cx.db.invalidate_missing(key);
    }
    // A fourth argument is Valkey's REPLACE.
    let replaces = exists && cx.db.at(target).exists(key);
    if !exists || replaces && cx.argv.len() == 3 {
        cx.reply.int(0);
        return Ok(Outcome::Done);
    }
    if replaces {
        cx.db.at(target).delete(key);
        cx.propagation.instead(target, &[b"DEL", key]);
    }
    if cx.argv.len() > 3 {
        cx.propagate_as(&cx.argv[..3]);
    }
    if let Some(entry) = cx.db.take(key) {
        let mut other = cx.db.at(target);
        other.put_back(key, entry);
        other.modified_times(key, 0);
    }
    cx.db.modified(key);
    cx.db.notify(Notify::GENERIC, "move_from", key);
    cx.db.at(target).notify(Notify::GENERIC, "move_to", key);
    cx.reply.int(1);
    Ok(Outcome::Done)
}

/// A value copied out of its entry.
enum Copied {
    Int(i64),
    Bytes(Encoding, Vec<u8>),
    Compressed(crate::storage::Compressed),
    Object(Encoding, Box<crate::storage::Object>),
}

fn copy(cx: &mut DataContext<'_>) -> CommandResult {
    let from = cx.argv[1];
    let to = cx.argv[2];
    let mut target = cx.db.index();
    let mut replace = false;
    let mut args = Args::new(cx.argv, 3);
    while args.left() > 0 {
        if args.take_word("REPLACE") {
            replace = true;
        } else if args.left() >= 2 && args.take_word("DB") {
            let arg = args.required()?;
            target = database(cx, arg)?;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    check_same_slot(cx, target)?;
    if target == cx.db.index() && from == to {
        return Err(same_objects());
    }
    let Some(entry) = cx.db.lookup_read(from) else {
        cx.reply.int(0);
        return Ok(Outcome::Done);
    };
    let type_: Type = entry.value_type();
    let expire = entry.expire_at();
    let is_raw = entry.is_raw();
    let is_source_blessed = entry.is_blessed();
    let copied = match entry.value() {
        Value::Int(number) => Copied::Int(number),
        Value::Compressed(value) => Copied::Compressed(value.into()),
        Value::Bytes(bytes) => Copied::Bytes(entry.encoding(), bytes.to_vec()),
        // The string is copied, because two keys must not share one: when a key is deleted, any remaining reference to
        // its string is accounted as reply memory.
        Value::Object(Object::Blob(blob)) => {
            Copied::Object(Encoding::Blob, Box::new(Object::Blob(Shared::new(blob.to_vec()))))
        }
        // The two values share their nodes until one of them changes (copy-on-write).
        Value::Object(object) => Copied::Object(entry.encoding(), Box::new(object.clone())),
    };
    let mut other = cx.db.at(target);
    let replaced = other.peek(to).map(|entry| entry.value_type());
    let was_blessed = other.view(to).is_some_and(|entry| entry.is_blessed());
    let is_blessed = if other.keyspace().uses_legacy_results() { was_blessed } else { is_source_blessed };
    if replaced.is_some() {
        if !replace {
            cx.reply.int(0);
            return Ok(Outcome::Done);
        }
        other.delete(to);
    }
    let ttl = expire.map_or(KeepTtl::Clear, KeepTtl::At);
    match copied {
        Copied::Int(number) => other.set_value(to, type_, NewValue::Int(number), ttl),
        Copied::Bytes(encoding, bytes) => other.set_value(to, type_, NewValue::Bytes(encoding, &bytes), ttl),
        Copied::Compressed(value) => other.set_value(to, type_, NewValue::Compressed(value.read()), ttl),
        Copied::Object(encoding, object) => other.set_value(to, type_, NewValue::Object(encoding, object), ttl),
    }
    if is_raw && let Some(mut entry) = other.lookup_write(to) {
        entry.set_raw(true);
    }
    if is_blessed {
        other.set_blessed(to, true);
    }
    other.modified(to);
    other.notify(Notify::GENERIC, "copy_to", to);
    notify_replaced(&mut other, to, replaced, type_);
    if was_blessed != is_source_blessed {
        // Russet 0.9 keeps the destination's blessing, and Redis copies the source's.
        let subcommand: &[u8] = if is_blessed { b"SET" } else { b"CLEAR" };
        cx.propagate_as(cx.argv);
        cx.propagation.instead(target, &[b"BLESS", subcommand, to, b"NO-EVICT"]);
    }
    cx.reply.int(1);
    Ok(Outcome::Done)
}
