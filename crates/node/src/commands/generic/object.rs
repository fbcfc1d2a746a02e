//! OBJECT: inspects a value's encoding and access statistics.

use crate::commands::help;
use crate::keyspace::{AccessPolicy, lru};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::{Encoding, EntryRef, Type};
use crate::types;

pub(super) const OBJECT: Command = Command {
    info: CommandInfo {
        name: "object",
        arity: Arity::AtLeast(2),
        since: "2.2.3",
        group: Group::Generic,
        complexity: "Depends on the subcommand",
        summary: "Groups the subcommands that report a key's encoding and access statistics.",
        flags: Flags::NONE,
        ..INFO
    },
    handler: Handler::Container(&[OBJECT_ENCODING, OBJECT_FREQ, OBJECT_HELP, OBJECT_IDLETIME, OBJECT_REFCOUNT]),
};
const OBJECT_ENCODING: Command = Command {
    info: CommandInfo {
        name: "encoding",
        arity: Arity::Exactly(3),
        since: "2.2.3",
        group: Group::Generic,
        complexity: "O(1)",
        summary: "Reports the encoding of a value.",
        flags: Flags::READONLY,
        categories: Categories::KEYSPACE,
        keys: &[KeySpec::at(2, KeyFlags::RO)],
        arguments: &[key("key", 0)],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Data(object_encoding),
};
const OBJECT_FREQ: Command = Command {
    info: CommandInfo {
        name: "freq",
        arity: Arity::Exactly(3),
        since: "4.0.0",
        group: Group::Generic,
        complexity: "O(1)",
        summary: "Reports the logarithmic access counter of a key.",
        flags: Flags::READONLY,
        categories: Categories::KEYSPACE,
        keys: &[KeySpec::at(2, KeyFlags::RO)],
        arguments: &[key("key", 0)],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Data(object_freq),
};
const OBJECT_HELP: Command = Command {
    info: CommandInfo {
        name: "help",
        arity: Arity::Exactly(2),
        since: "6.2.0",
        group: Group::Generic,
        complexity: "O(1)",
        summary: "Lists the subcommands.",
        flags: Flags::LOADING.or(Flags::STALE),
        categories: Categories::KEYSPACE,
        ..INFO
    },
    handler: Handler::Data(object_help),
};
const OBJECT_IDLETIME: Command = Command {
    info: CommandInfo {
        name: "idletime",
        arity: Arity::Exactly(3),
        since: "2.2.3",
        group: Group::Generic,
        complexity: "O(1)",
        summary: "Reports the seconds since the last access of a key.",
        flags: Flags::READONLY,
        categories: Categories::KEYSPACE,
        keys: &[KeySpec::at(2, KeyFlags::RO)],
        arguments: &[key("key", 0)],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Data(object_idletime),
};
const OBJECT_REFCOUNT: Command = Command {
    info: CommandInfo {
        name: "refcount",
        arity: Arity::Exactly(3),
        since: "2.2.3",
        group: Group::Generic,
        complexity: "O(1)",
        summary: "Reports the number of references to a value.",
        flags: Flags::READONLY,
        categories: Categories::KEYSPACE,
        keys: &[KeySpec::at(2, KeyFlags::RO)],
        arguments: &[key("key", 0)],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Data(object_refcount),
};

/// The name of a value's encoding, as OBJECT ENCODING reports it.
pub(in crate::commands) fn encoding_name(entry: EntryRef<'_>) -> &'static str {
    match entry.value_type() {
        Type::String => types::string::encoding_name(entry),
        Type::List if entry.encoding() == Encoding::Listpack => "listpack",
        Type::List => "quicklist",
        Type::Set => types::set::encoding_name(entry),
        Type::Zset => types::zset::encoding_name(entry),
        Type::Hash => types::hash::encoding_name(entry),
        Type::Stream => "stream",
        Type::Array => "sliced-array",
        Type::Bitmap => "bitmap-roaring",
        Type::PathHash => "pathhash",
        Type::VectorSet
        | Type::Bloom
        | Type::Cuckoo
        | Type::CountMin
        | Type::TopK
        | Type::TDigest
        | Type::Json
        | Type::TimeSeries
        | Type::Suggestions => "raw",
    }
}

fn object_encoding(cx: &mut DataContext<'_>) -> CommandResult {
    match cx.db.lookup_object(cx.argv[2]).map(encoding_name) {
        Some(name) => cx.reply.bulk(name.as_bytes()),
        None => cx.reply.null(),
    }
    Ok(Outcome::Done)
}

fn object_refcount(cx: &mut DataContext<'_>) -> CommandResult {
    match cx.db.lookup_object(cx.argv[2]) {
        Some(_) => cx.reply.int(1),
        None => cx.reply.null(),
    }
    Ok(Outcome::Done)
}

const POLICY_SWITCH_NOTE: &str =
    "Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.";

fn object_freq(cx: &mut DataContext<'_>) -> CommandResult {
    let policy = cx.db.keyspace().policy;
    let now = cx.now;
    let Some(entry) = cx.db.lookup_object(cx.argv[2]) else {
        cx.reply.null();
        return Ok(Outcome::Done);
    };
    if policy.access != AccessPolicy::Lfu {
        let text = "An LFU maxmemory policy is not selected, access frequency not tracked.";
        return Err(CommandError::err(format!("{text} {POLICY_SWITCH_NOTE}")));
    }
    cx.reply.int(i64::from(lru::lfu_counter(entry.lru(), &policy, now)));
    Ok(Outcome::Done)
}

fn object_idletime(cx: &mut DataContext<'_>) -> CommandResult {
    let access = cx.db.keyspace().policy.access;
    let now = cx.now;
    let Some(entry) = cx.db.lookup_object(cx.argv[2]) else {
        cx.reply.null();
        return Ok(Outcome::Done);
    };
    if access == AccessPolicy::Lfu {
        let text = "An LFU maxmemory policy is selected, idle time not tracked.";
        return Err(CommandError::err(format!("{text} {POLICY_SWITCH_NOTE}")));
    }
    if access == AccessPolicy::Queues {
        return Err(CommandError::err("The maxmemory policy allkeys-s3fifo is selected, idle time not tracked."));
    }
    cx.reply.int((lru::idle_ms(entry.lru(), now) / 1000) as i64);
    Ok(Outcome::Done)
}

fn object_help(cx: &mut DataContext<'_>) -> CommandResult {
    help::write(
        &mut cx.reply,
        "OBJECT",
        &[
            ("ENCODING <key>", &["Reports the internal encoding of a key's value."]),
            ("FREQ <key>", &["Reports the logarithmic access counter (LFU) of a key."]),
            ("IDLETIME <key>", &["Reports the seconds since the last access of a key."]),
            ("REFCOUNT <key>", &["Reports the reference count of a key's value."]),
        ],
    );
    Ok(Outcome::Done)
}
