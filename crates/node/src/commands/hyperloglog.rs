//! HyperLogLog: cardinality estimation in little memory.

use std::borrow::Cow;

use crate::base::shown::shown;
use crate::keyspace::{KeepTtl, Notify};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::{EntryRef, Type};
use crate::types::hyperloglog::{self as hll, Invalid, Layout};
use crate::types::{bitmap, hyperloglog, string};

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[PFADD, PFCOUNT, PFDEBUG, PFMERGE, PFSELFTEST];

const PFADD: Command = Command {
    info: CommandInfo {
        name: "pfadd",
        arity: Arity::AtLeast(2),
        since: "2.8.9",
        group: Group::Hyperloglog,
        complexity: "O(1) for each element",
        summary: "Adds elements to a HyperLogLog.",
        flags: Flags::DENYOOM.or(Flags::FAST).or(Flags::WRITE),
        categories: Categories::HYPERLOGLOG,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::INSERT))],
        arguments: &[key("key", 0), string("element").multiple().optional()],
        ..INFO
    },
    handler: Handler::Data(pfadd),
};

const PFCOUNT: Command = Command {
    info: CommandInfo {
        name: "pfcount",
        arity: Arity::AtLeast(2),
        since: "2.8.9",
        group: Group::Hyperloglog,
        complexity: "O(1) for one key, O(N) for several",
        summary: "Estimates the number of distinct elements in HyperLogLogs.",
        flags: Flags::READONLY,
        properties: Properties::MAY_REPLICATE,
        categories: Categories::HYPERLOGLOG,
        keys: &[KeySpec::range(1, -1, 1, KeyFlags::RW.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0).multiple()],
        ..INFO
    },
    handler: Handler::Data(pfcount),
};

const PFDEBUG: Command = Command {
    info: CommandInfo {
        name: "pfdebug",
        arity: Arity::Exactly(3),
        since: "2.8.9",
        group: Group::Hyperloglog,
        complexity: "O(N)",
        summary: "Inspects the internal representation of a HyperLogLog, for tests.",
        flags: Flags::ADMIN.or(Flags::DENYOOM).or(Flags::WRITE),
        categories: Categories::HYPERLOGLOG,
        keys: &[KeySpec::at(2, KeyFlags::RW.or(KeyFlags::ACCESS))],
        arguments: &[string("subcommand"), key("key", 0)],
        is_internal: true,
        ..INFO
    },
    handler: Handler::Data(pfdebug),
};

const PFMERGE: Command = Command {
    info: CommandInfo {
        name: "pfmerge",
        arity: Arity::AtLeast(2),
        since: "2.8.9",
        group: Group::Hyperloglog,
        complexity: "O(N)",
        summary: "Merges HyperLogLogs into one.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::HYPERLOGLOG,
        keys: &[
            KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::INSERT)),
            KeySpec::range(2, -1, 1, KeyFlags::RO.or(KeyFlags::ACCESS)),
        ],
        arguments: &[key("destkey", 0), key("sourcekey", 1).multiple().optional()],
        ..INFO
    },
    handler: Handler::Data(pfmerge),
};

const PFSELFTEST: Command = Command {
    info: CommandInfo {
        name: "pfselftest",
        arity: Arity::Exactly(1),
        since: "2.8.9",
        group: Group::Hyperloglog,
        complexity: "O(N)",
        summary: "Runs a self-test of the HyperLogLog implementation.",
        flags: Flags::ADMIN,
        categories: Categories::HYPERLOGLOG,
        is_internal: true,
        ..INFO
    },
    handler: Handler::Data(pfselftest),
};

const NOT_A_HYPERLOGLOG: &str = "WRONGTYPE Key is not a valid HyperLogLog string value.";

fn invalid_error(invalid: Invalid) -> CommandError {
    CommandError::coded(match invalid {
        Invalid::NotHyperLogLog => NOT_A_HYPERLOGLOG,
        Invalid::Corrupted => "INVALIDOBJ Corrupted HLL object detected",
    })
}

/// The bytes of a HyperLogLog key; None if it does not exist.
fn read<'a>(cx: &'a mut DataContext<'_>, key: &[u8]) -> Result<Option<Cow<'a, [u8]>>, CommandError> {
    bytes_of(cx.db.lookup_read(key))
}

/// Like `read`, for a key that is about to be changed.
fn read_before_write(cx: &mut DataContext<'_>, key: &[u8]) -> Result<Option<Vec<u8>>, CommandError> {
    Ok(bytes_of(cx.db.lookup_before_write(key))?.map(Cow::into_owned))
}

fn bytes_of(entry: Option<EntryRef<'_>>) -> Result<Option<Cow<'_, [u8]>>, CommandError> {
    let Some(entry) = entry else { return Ok(None) };
    if entry.value_type() != Type::String {
        return Err(CommandError::WrongType);
    }
    let bytes = string::bytes(entry);
    hll::layout(&bytes).map_err(invalid_error)?;
    Ok(Some(bytes))
}

/// Stores a HyperLogLog. An existing key keeps its expiry.
fn store(cx: &mut DataContext<'_>, key: &[u8], bytes: &[u8]) {
    let value = bitmap::new_bytes(bytes);
    if let Some(mut entry) = cx.db.lookup_write(key) {
        entry.replace_value(Type::String, value);
        entry.set_raw(true);
        return;
    }
    cx.db.set_value(key, Type::String, value, KeepTtl::Keep);
    if let Some(mut entry) = cx.db.lookup_write(key) {
        entry.set_raw(true);
    }
}

fn sparse_max(cx: &DataContext<'_>) -> usize {
    cx.config.hll_sparse_max_bytes as usize
}

fn pfadd(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let sparse_max = sparse_max(cx);
    let found = bytes_of(cx.db.lookup_before_write(key))?;
    let mut changed = found.is_none();
    if found.as_ref().is_some_and(|bytes| hll::layout(bytes) == Ok(Layout::Dense)) {
        changed |= add_in_place(cx, key);
    } else {
        let mut bytes = found.map_or_else(hll::new, Cow::into_owned);
        for element in &cx.argv[2..] {
            let (index, value) = hll::register_of(element);
            changed |= hll::raise(&mut bytes, index, value, sparse_max).map_err(invalid_error)?;
        }
        if changed {
            hll::invalidate_cache(&mut bytes);
            store(cx, key, &bytes);
        }
    }
    if changed {
        cx.db.modified(key);
        cx.db.notify(Notify::STRING, "pfadd", key);
    }
    cx.reply.int(i64::from(changed));
    Ok(Outcome::Done)
}

/// Adds the command's elements to a dense HyperLogLog without copying it. Returns whether any register changed.
fn add_in_place(cx: &mut DataContext<'_>, key: &[u8]) -> bool {
    let elements = &cx.argv[2..];
    let Some(mut entry) = cx.db.lookup_write(key) else { return false };
    bitmap::change_bytes(&mut entry, 0, |bytes| {
        let mut changed = false;
        for element in elements {
            let (index, value) = hll::register_of(element);
            changed |= hll::raise_dense(bytes, index, value);
        }
        if changed {
            hll::invalidate_cache(bytes);
        }
        changed
    })
}

fn pfcount(cx: &mut DataContext<'_>) -> CommandResult {
    let keys = &cx.argv[1..];
    if let [key] = keys {
        let Some(bytes) = read(cx, key)? else {
            cx.reply.int(0);
            return Ok(Outcome::Done);
        };
        if let Some(cardinality) = hll::cached(&bytes) {
            cx.reply.int(cardinality as i64);
            return Ok(Outcome::Done);
        }
        let cardinality = hll::estimate(&hll::registers(&bytes).map_err(invalid_error)?);
        // Caching the cardinality changes the value, so the command is propagated like a write.
        if let Some(mut entry) = cx.db.lookup_write(key) {
            bitmap::change_bytes(&mut entry, 0, |bytes| hll::set_cached(bytes, cardinality));
        }
        cx.db.modified(key);
        cx.reply.int(cardinality as i64);
        return Ok(Outcome::Done);
    }
    let union = union_of(cx, keys)?.0;
    cx.reply.int(hll::estimate(&union) as i64);
    Ok(Outcome::Done)
}

/// The maximum of each register across all keys, and whether any of the keys is dense.
fn union_of(cx: &mut DataContext<'_>, keys: &[&[u8]]) -> Result<(Vec<u8>, bool), CommandError> {
    let mut union = vec![0; hll::REGISTERS];
    let mut dense = false;
    for key in keys {
        let Some(bytes) = read(cx, key)? else { continue };
        dense |= hll::layout(&bytes) == Ok(Layout::Dense);
        hyperloglog::merge(&mut union, &bytes).map_err(invalid_error)?;
    }
    Ok((union, dense))
}

fn pfmerge(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let sparse_max = sparse_max(cx);
    let (union, dense) = union_of(cx, &cx.argv[1..])?;
    let old = bytes_of(cx.db.lookup_before_write(key))?.unwrap_or_else(|| hll::new().into());
    let mut bytes = if dense { hyperloglog::dense(&old, &union) } else { old.into_owned() };
    if !dense {
        hyperloglog::raise_all(&mut bytes, &union, sparse_max).map_err(invalid_error)?;
    }
    hll::invalidate_cache(&mut bytes);
    store(cx, key, &bytes);
    cx.db.modified(key);
    // As in Redis, PFMERGE emits the `pfadd` event.
    cx.db.notify(Notify::STRING, "pfadd", key);
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn pfdebug(cx: &mut DataContext<'_>) -> CommandResult {
    let word = cx.argv[1].to_ascii_lowercase();
    let key = cx.argv[2];
    let Some(mut bytes) = read_before_write(cx, key)? else {
        return Err(CommandError::err("The specified key does not exist"));
    };
    if cx.argv.len() != 3 {
        return Err(CommandError::err("Wrong number of arguments for the given subcommand"));
    }
    let layout = hll::layout(&bytes).map_err(invalid_error)?;
    match word.as_slice() {
        b"getreg" | b"todense" => {
            hll::to_dense(&mut bytes).map_err(invalid_error)?;
            if layout == Layout::Sparse {
                store(cx, key, &bytes);
                cx.db.modified(key);
            }
            if word == b"todense" {
                cx.reply.int(i64::from(layout == Layout::Sparse));
            } else {
                let registers = hll::registers(&bytes).map_err(invalid_error)?;
                cx.reply.array(registers.len());
                for &value in &registers {
                    cx.reply.int(i64::from(value));
                }
            }
        }
        b"decode" if layout == Layout::Sparse => {
            let text = hll::describe_sparse(&bytes).map_err(invalid_error)?;
            cx.reply.bulk(text.as_bytes());
        }
        b"decode" => return Err(CommandError::err("HLL encoding is not sparse")),
        b"encoding" => cx.reply.simple(if layout == Layout::Dense { "dense" } else { "sparse" }),
        _ => {
            let word = shown(cx.argv[1]);
            return Err(CommandError::err(format!("Unknown PFDEBUG subcommand '{word}'")));
        }
    }
    Ok(Outcome::Done)
}

/// Adds the same numbers to a sparse and a dense HyperLogLog, and compares registers and estimates.
fn pfselftest(cx: &mut DataContext<'_>) -> CommandResult {
    let mut sparse = hll::new();
    let mut dense = hll::new();
    hll::to_dense(&mut dense).map_err(invalid_error)?;
    for n in 1..=20_000u32 {
        let (index, value) = hll::register_of(&n.to_le_bytes());
        let raised = hll::raise(&mut sparse, index, value, usize::MAX).map_err(invalid_error)?;
        if raised != hll::raise_dense(&mut dense, index, value) {
            return Err(CommandError::err("TESTFAILED sparse and dense registers differ"));
        }
        if n.is_power_of_two() || n % 5000 == 0 {
            let registers = hll::registers(&dense).map_err(invalid_error)?;
            let error = (hll::estimate(&registers) as f64 - f64::from(n)).abs();
            // Four times the standard error of 0.81 %.
            if registers != hll::registers(&sparse).map_err(invalid_error)? || error > (0.0325 * f64::from(n)).max(2.0)
            {
                return Err(CommandError::err("TESTFAILED Too big error"));
            }
        }
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}
