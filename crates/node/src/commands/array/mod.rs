//! Array commands that write elements. Reading is in `read`, and searching by text is in `grep`.

mod grep;
mod read;

use crate::base::number::parse_i64;
use crate::keyspace::{Db, Notify};
use crate::replication::Feature;
use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::{Array, INDEX_MAX, SliceLimits, TEXT_BYTES_MAX, Type};
use crate::types::array;
use crate::types::stream::parse_part;

/// The name of the feature in the error for an older replica.
pub(super) const ARRAYS: &str = "The array type";

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[
    ARSET,
    ARMSET,
    ARINSERT,
    ARRING,
    ARSEEK,
    ARDEL,
    ARDELRANGE,
    read::ARGET,
    read::ARMGET,
    read::ARGETRANGE,
    read::ARLASTITEMS,
    read::ARSCAN,
    read::ARNEXT,
    read::ARLEN,
    read::ARCOUNT,
    read::ARINFO,
    read::AROP,
    grep::ARGREP,
];

/// The parts that the declarations of all these commands share.
const ARRAY: CommandInfo = CommandInfo { since: "8.8.0", group: Group::Array, categories: Categories::ARRAY, ..INFO };
const UPDATE: &[KeySpec] = &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))];
const DELETE: &[KeySpec] = &[KeySpec::first(KeyFlags::RW.or(KeyFlags::DELETE))];
const READ: &[KeySpec] = &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))];

const ARSET: Command = Command {
    info: CommandInfo {
        name: "arset",
        arity: Arity::AtLeast(4),
        complexity: "O(N), N the number of values",
        summary: "Sets consecutive elements of an array, starting at an index.",
        flags: Flags::DENYOOM.or(Flags::FAST).or(Flags::WRITE),
        keys: UPDATE,
        arguments: &[key("key", 0), integer("index"), string("value").multiple()],
        ..ARRAY
    },
    handler: Handler::Data(arset),
};

const ARMSET: Command = Command {
    info: CommandInfo {
        name: "armset",
        arity: Arity::AtLeast(4),
        complexity: "O(N), N the number of values",
        summary: "Sets elements of an array by their indexes.",
        flags: Flags::DENYOOM.or(Flags::FAST).or(Flags::WRITE),
        keys: UPDATE,
        arguments: &[key("key", 0), block("data", &[integer("index"), string("value")]).multiple()],
        ..ARRAY
    },
    handler: Handler::Data(armset),
};

const ARINSERT: Command = Command {
    info: CommandInfo {
        name: "arinsert",
        arity: Arity::AtLeast(3),
        complexity: "O(N), N the number of values",
        summary: "Writes elements at the insert index of an array and advances that index.",
        flags: Flags::DENYOOM.or(Flags::FAST).or(Flags::WRITE),
        keys: UPDATE,
        arguments: &[key("key", 0), string("value").multiple()],
        ..ARRAY
    },
    handler: Handler::Data(arinsert),
};

const ARRING: Command = Command {
    info: CommandInfo {
        name: "arring",
        arity: Arity::AtLeast(4),
        complexity: "O(N), N the number of values; O(S) if the ring is resized to S elements",
        summary: "Adds elements to an array used as a ring buffer, overwriting the oldest ones.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        keys: UPDATE,
        arguments: &[key("key", 0), integer("size"), string("value").multiple()],
        ..ARRAY
    },
    handler: Handler::Data(arring),
};

const ARSEEK: Command = Command {
    info: CommandInfo {
        name: "arseek",
        arity: Arity::Exactly(3),
        complexity: "O(1)",
        summary: "Sets the insert index of an array.",
        flags: Flags::FAST.or(Flags::WRITE),
        keys: UPDATE,
        arguments: &[key("key", 0), integer("index")],
        ..ARRAY
    },
    handler: Handler::Data(arseek),
};

const ARDEL: Command = Command {
    info: CommandInfo {
        name: "ardel",
        arity: Arity::AtLeast(3),
        complexity: "O(N), N the number of indexes",
        summary: "Removes elements of an array, and deletes the key if none remain.",
        flags: Flags::FAST.or(Flags::WRITE),
        keys: DELETE,
        arguments: &[key("key", 0), integer("index").multiple()],
        ..ARRAY
    },
    handler: Handler::Data(ardel),
};

const ARDELRANGE: Command = Command {
    info: CommandInfo {
        name: "ardelrange",
        arity: Arity::AtLeast(4),
        complexity: "O(N), N the number of elements removed",
        summary: "Removes index ranges from an array, and deletes the key if no elements remain.",
        flags: Flags::WRITE,
        keys: DELETE,
        arguments: &[key("key", 0), block("range", &[integer("start"), integer("end")]).multiple()],
        ..ARRAY
    },
    handler: Handler::Data(ardelrange),
};

const BAD_INDEX: &str = "invalid array index";

/// The index that an argument names.
fn index(arg: &[u8]) -> Result<u64, CommandError> {
    parse_part(arg).filter(|index| *index <= INDEX_MAX).ok_or(CommandError::err(BAD_INDEX))
}

/// Writes an index or a length. A value that needs more than 63 bits is written as a big number.
fn reply_index(reply: &mut Reply<'_>, index: u64) {
    match i64::try_from(index) {
        Ok(index) => reply.int(index),
        Err(_) => reply.big_number(itoa::Buffer::new().format(index).as_bytes()),
    }
}

/// Looks up a key's array for reading.
fn lookup<'a>(db: &'a mut Db<'_>, key: &[u8]) -> Result<Option<&'a Array>, CommandError> {
    match db.lookup_read(key) {
        None => Ok(None),
        Some(entry) => array::read(entry).map(Some).ok_or(CommandError::WrongType),
    }
}

/// Refuses values that are too long for an element.
fn check_values(values: &[&[u8]]) -> Result<(), CommandError> {
    if values.iter().any(|value| value.len() > TEXT_BYTES_MAX) { Err(CommandError::StringTooLong) } else { Ok(()) }
}

/// Runs `write` on a key's array, creating it if missing, and emits the event. `write` must leave the array non-empty,
/// unless it fails without changing anything.
fn write<R>(
    cx: &mut DataContext<'_>,
    event: &'static str,
    write: impl FnOnce(&mut Array, SliceLimits) -> Result<R, CommandError>,
) -> Result<R, CommandError> {
    cx.check_replicas(Feature::Arrays, ARRAYS)?;
    let key = cx.argv[1];
    let limits = array::limits(cx.config);
    let written = match cx.db.lookup_write(key) {
        Some(mut entry) => write(array::write(&mut entry).ok_or(CommandError::WrongType)?, limits)?,
        None => {
            let mut new = Array::new(array::slice_size(cx.config));
            let written = write(&mut new, limits)?;
            cx.db.keyspace().has_arrays = true;
            cx.db.add(key, Type::Array, array::new_value(new), None);
            written
        }
    };
    cx.db.modified(key);
    cx.db.notify(Notify::ARRAY, event, key);
    Ok(written)
}

fn arset(cx: &mut DataContext<'_>) -> CommandResult {
    let first = index(cx.argv[2])?;
    let values = &cx.argv[3..];
    if first.checked_add(values.len() as u64 - 1).is_none_or(|last| last > INDEX_MAX) {
        return Err(CommandError::err("array index overflow"));
    }
    check_values(values)?;
    let created = write(cx, "arset", |array, limits| {
        let pairs = (first..=INDEX_MAX).zip(values);
        Ok(pairs.filter(|(index, value)| array.set(*index, value, limits)).count())
    })?;
    cx.reply.int(created as i64);
    Ok(Outcome::Done)
}

fn armset(cx: &mut DataContext<'_>) -> CommandResult {
    let pairs = &cx.argv[2..];
    if !pairs.len().is_multiple_of(2) {
        return Err(CommandError::Arity("armset".into()));
    }
    check_values(pairs)?;
    let indexes: Vec<u64> = pairs.iter().step_by(2).map(|arg| index(arg)).collect::<Result<_, _>>()?;
    let created = write(cx, "armset", |array, limits| {
        let values = pairs.iter().skip(1).step_by(2);
        Ok(indexes.iter().zip(values).filter(|(index, value)| array.set(**index, value, limits)).count())
    })?;
    cx.reply.int(created as i64);
    Ok(Outcome::Done)
}

fn arinsert(cx: &mut DataContext<'_>) -> CommandResult {
    let values = &cx.argv[2..];
    check_values(values)?;
    let last = write(cx, "arinsert", |array, limits| {
        let first = array::next_index(array);
        let last = first.and_then(|first| first.checked_add(values.len() as u64 - 1));
        let (Some(first), Some(last)) = (first, last.filter(|last| *last <= INDEX_MAX)) else {
            return Err(CommandError::err("insert index overflow"));
        };
        for (index, value) in (first..=last).zip(values) {
            array.set(index, value, limits);
        }
        array.cursor = Some(last);
        Ok(last)
    })?;
    reply_index(&mut cx.reply, last);
    Ok(Outcome::Done)
}

fn arring(cx: &mut DataContext<'_>) -> CommandResult {
    let size = parse_i64(cx.argv[2]).ok_or(CommandError::err("invalid size"))?;
    let size = u64::try_from(size).ok().filter(|size| *size > 0).ok_or(CommandError::err("size must be positive"))?;
    let values = &cx.argv[3..];
    check_values(values)?;
    let last = write(cx, "arring", |array, limits| {
        array::fit_to_ring(array, size, limits);
        Ok(values.iter().fold(0, |_, value| array::push_to_ring(array, value, size, limits)))
    })?;
    reply_index(&mut cx.reply, last);
    Ok(Outcome::Done)
}

fn arseek(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let next = parse_part(cx.argv[2]).ok_or(CommandError::err(BAD_INDEX))?;
    cx.check_replicas(Feature::Arrays, ARRAYS)?;
    let found = match cx.db.lookup_write(key) {
        None => false,
        Some(mut entry) => {
            array::write(&mut entry).ok_or(CommandError::WrongType)?.cursor = next.checked_sub(1);
            true
        }
    };
    if found {
        cx.db.modified(key);
        cx.db.notify(Notify::ARRAY, "arseek", key);
    }
    cx.reply.int(i64::from(found));
    Ok(Outcome::Done)
}

/// Removes elements, and deletes the key if the array becomes empty. `remove` returns the number removed.
fn delete(
    cx: &mut DataContext<'_>,
    event: &'static str,
    remove: impl FnOnce(&mut Array, SliceLimits) -> u64,
) -> CommandResult {
    cx.check_replicas(Feature::Arrays, ARRAYS)?;
    let key = cx.argv[1];
    let limits = array::limits(cx.config);
    let (removed, is_empty) = match cx.db.lookup_write(key) {
        None => (0, false),
        Some(mut entry) => {
            let array = array::write(&mut entry).ok_or(CommandError::WrongType)?;
            (remove(array, limits), array.is_empty())
        }
    };
    if removed > 0 {
        cx.db.modified_times(key, removed);
        cx.db.notify(Notify::ARRAY, event, key);
        if is_empty {
            cx.db.delete(key);
            cx.db.notify(Notify::GENERIC, "del", key);
        }
    }
    reply_index(&mut cx.reply, removed);
    Ok(Outcome::Done)
}

fn ardel(cx: &mut DataContext<'_>) -> CommandResult {
    let indexes: Vec<u64> = cx.argv[2..].iter().map(|arg| index(arg)).collect::<Result<_, _>>()?;
    delete(cx, "ardel", |array, limits| indexes.into_iter().filter(|index| array.remove(*index, limits)).count() as u64)
}

fn ardelrange(cx: &mut DataContext<'_>) -> CommandResult {
    let (ranges, rest) = cx.argv[2..].as_chunks::<2>();
    if !rest.is_empty() {
        return Err(CommandError::Arity("ardelrange".into()));
    }
    let ends = |[start, end]: &[&[u8]; 2]| Ok((index(start)?, index(end)?));
    let ranges: Vec<(u64, u64)> = ranges.iter().map(ends).collect::<Result<_, CommandError>>()?;
    delete(cx, "ardelrange", |array, limits| {
        ranges.into_iter().map(|(start, end)| array.remove_range(start.min(end)..=start.max(end), limits)).sum()
    })
}
