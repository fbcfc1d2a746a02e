//! Bitmap commands. They treat a string as a sequence of bits, starting with the most significant bit of each byte.

use smallvec::SmallVec;

use std::ops::Range;

use crate::base::number::parse_i64;
use crate::commands::store_empty_result;
use crate::keyspace::{KeepTtl, Notify};
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::{self, Args};
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::{EntryRef, Headroom, Shared, Type};
use crate::types::bit_operation::{self, Operation};
use crate::types::bitmap::{self, Field, Overflow, Unit};
use crate::types::{change_ranges, string};

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] =
    &[BITCONVERT, BITCOUNT, BITFIELD, BITFIELD_RO, BITOP, BITPOS, BITRANGEINTARRAY, BITROAROP, GETBIT, SETBIT];

/// The most offsets in a reply of BITRANGEINTARRAY, which can be a hundred times as long as the string.
const OFFSETS_MAX: usize = 16 << 20;

const BITCOUNT: Command = Command {
    info: CommandInfo {
        name: "bitcount",
        arity: Arity::AtLeast(2),
        since: "2.6.0",
        group: Group::Bitmap,
        complexity: "O(N)",
        summary: "Counts the set bits in a string or a range of it.",
        flags: Flags::READONLY,
        categories: Categories::BITMAP,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            block(
                "range",
                &[
                    integer("start"),
                    integer("end"),
                    oneof("unit", &[token("byte", "BYTE"), token("bit", "BIT")]).optional().since("7.0.0"),
                ],
            )
            .optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(bitcount),
};

const BITFIELD: Command = Command {
    info: CommandInfo {
        name: "bitfield",
        arity: Arity::AtLeast(2),
        since: "3.2.0",
        group: Group::Bitmap,
        complexity: "O(1) for each operation",
        summary: "Reads, sets and increments integers of any width at any bit of a string.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::BITMAP,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::UPDATE).or(KeyFlags::VARIABLE_FLAGS))],
        arguments: &[
            key("key", 0),
            oneof(
                "operation",
                &[
                    block("get-block", &[string("encoding"), integer("offset")]).token("GET"),
                    block(
                        "write",
                        &[
                            oneof(
                                "overflow-block",
                                &[token("wrap", "WRAP"), token("sat", "SAT"), token("fail", "FAIL")],
                            )
                            .token("OVERFLOW")
                            .optional(),
                            oneof(
                                "write-operation",
                                &[
                                    block("set-block", &[string("encoding"), integer("offset"), integer("value")])
                                        .token("SET"),
                                    block(
                                        "incrby-block",
                                        &[string("encoding"), integer("offset"), integer("increment")],
                                    )
                                    .token("INCRBY"),
                                ],
                            ),
                        ],
                    ),
                ],
            )
            .multiple()
            .optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(bitfield),
};

const BITFIELD_RO: Command = Command {
    info: CommandInfo {
        name: "bitfield_ro",
        arity: Arity::AtLeast(2),
        since: "6.0.0",
        group: Group::Bitmap,
        complexity: "O(1) for each operation",
        summary: "Reads integers of any width at any bit of a string.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::BITMAP,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            block("get-block", &[string("encoding"), integer("offset")]).token("GET").multiple_token().optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(bitfield_ro),
};

const BITOP: Command = Command {
    info: CommandInfo {
        name: "bitop",
        arity: Arity::AtLeast(4),
        since: "2.6.0",
        group: Group::Bitmap,
        complexity: "O(N)",
        summary: "Combines strings bit by bit and stores the result.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::BITMAP,
        keys: &[
            KeySpec::at(2, KeyFlags::OW.or(KeyFlags::UPDATE)),
            KeySpec::range(3, -1, 1, KeyFlags::RO.or(KeyFlags::ACCESS)),
        ],
        arguments: &[
            oneof(
                "operation",
                &[
                    token("and", "AND"),
                    token("or", "OR"),
                    token("xor", "XOR"),
                    token("not", "NOT"),
                    token("diff", "DIFF"),
                    token("diff1", "DIFF1"),
                    token("andor", "ANDOR"),
                    token("one", "ONE"),
                ],
            ),
            key("destkey", 0),
            key("key", 1).multiple(),
        ],
        ..INFO
    },
    handler: Handler::Data(bitop),
};

const BITPOS: Command = Command {
    info: CommandInfo {
        name: "bitpos",
        arity: Arity::AtLeast(3),
        since: "2.8.7",
        group: Group::Bitmap,
        complexity: "O(N)",
        summary: "Finds the first set or clear bit in a string.",
        flags: Flags::READONLY,
        categories: Categories::BITMAP,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[
            key("key", 0),
            integer("bit"),
            block(
                "range",
                &[
                    integer("start"),
                    block(
                        "end-unit-block",
                        &[
                            integer("end"),
                            oneof("unit", &[token("byte", "BYTE"), token("bit", "BIT")]).optional().since("7.0.0"),
                        ],
                    )
                    .optional(),
                ],
            )
            .optional(),
        ],
        ..INFO
    },
    handler: Handler::Data(bitpos),
};

const GETBIT: Command = Command {
    info: CommandInfo {
        name: "getbit",
        arity: Arity::Exactly(3),
        since: "2.2.0",
        group: Group::Bitmap,
        complexity: "O(1)",
        summary: "Reads one bit of a string.",
        flags: Flags::FAST.or(Flags::READONLY),
        categories: Categories::BITMAP,
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0), integer("offset")],
        ..INFO
    },
    handler: Handler::Data(getbit),
};

const SETBIT: Command = Command {
    info: CommandInfo {
        name: "setbit",
        arity: Arity::Exactly(4),
        since: "2.2.0",
        group: Group::Bitmap,
        complexity: "O(1)",
        summary: "Sets or clears one bit of a string, returning its previous value.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::BITMAP,
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::UPDATE))],
        arguments: &[key("key", 0), integer("offset"), integer("value")],
        ..INFO
    },
    handler: Handler::Data(setbit),
};

const BITRANGEINTARRAY: Command = Command {
    info: CommandInfo {
        name: "bitrangeintarray",
        arity: Arity::AtLeast(4),
        since: "8.12.0",
        summary: "Lists the offsets of the set or clear bits in a range of a string.",
        arguments: &[
            key("key", 0),
            integer("start"),
            integer("end"),
            oneof("unit", &[token("byte", "BYTE"), token("bit", "BIT")]).optional(),
            integer("limit").token("LIMIT").optional(),
            token("zeros", "ZEROS").optional(),
        ],
        ..BITCOUNT.info
    },
    handler: Handler::Data(bitrangeintarray),
};

const BITCONVERT: Command = Command {
    info: CommandInfo {
        name: "bitconvert",
        arity: Arity::Exactly(2),
        since: "8.12.0",
        summary: "Creates an empty bitmap unless the key exists. Redis sends it to replicas before it writes a roaring bitmap.",
        arguments: &[key("key", 0)],
        ..SETBIT.info
    },
    handler: Handler::Data(bitconvert),
};

const BITROAROP: Command = Command {
    info: CommandInfo {
        name: "bitroarop",
        since: "8.12.0",
        summary: "Like BITOP. Redis sends it to replicas if the result is a roaring bitmap.",
        ..BITOP.info
    },
    handler: Handler::Data(|cx| {
        bitop(cx)?;
        cx.propagate_as(&[&[&b"BITOP"[..]], &cx.argv[1..]].concat());
        Ok(Outcome::Done)
    }),
};

/// Refuses growth by `bytes` that the process cannot hold, if a Redis master asks for it. There the key may be a roaring
/// bitmap of a few bytes.
#[inline]
fn check_growth(cx: &mut DataContext<'_>, bytes: usize) -> Result<(), CommandError> {
    const CHECKED_BYTES_MIN: usize = 1 << 20;
    if bytes >= CHECKED_BYTES_MIN && cx.is_repeated() {
        let keyspace = cx.db.keyspace();
        let headroom = Headroom::below_process_limit(keyspace.process_limit);
        if keyspace.policy.replays_redis_8_json && !headroom.fits(bytes) {
            return Err(CommandError::coded(
                "OOM a roaring bitmap, as a string, would exceed the process's memory limit",
            ));
        }
    }
    Ok(())
}

fn bitconvert(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    if let (_, false) = prepare(cx, key)? {
        cx.db.add(key, Type::String, bitmap::new_bytes(&[]), None);
        cx.db.modified(key);
        cx.propagate_as(&[b"SET", key, b""]);
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

fn bitrangeintarray(cx: &mut DataContext<'_>) -> CommandResult {
    let start = context::integer(cx.argv[2])?;
    let end = context::integer(cx.argv[3])?;
    let mut args = Args::new(cx.argv, 4);
    let mut unit = Unit::Byte;
    let mut limit = usize::MAX;
    let mut wanted = true;
    while args.left() > 0 {
        if args.take_word("LIMIT") {
            limit = usize::try_from(args.integer()?).map_err(|_| CommandError::err("LIMIT can't be negative"))?;
        } else if args.take_word("ZEROS") {
            wanted = false;
        } else {
            unit = unit_of(args.next().as_ref())?;
        }
    }
    let bytes = string_of(cx.db.lookup_read(cx.argv[1]))?;
    let is_nothing = limit == 0 || start < 0 && end < 0 && start > end;
    let mut bits = if is_nothing { 0..0 } else { bitmap::bit_range(bytes.len(), start, end, unit).unwrap_or_default() };
    let mark = cx.reply.mark();
    let mut count = 0;
    while let Some(offset) = bitmap::position(&bytes, bits.clone(), wanted) {
        if count == OFFSETS_MAX {
            cx.reply.truncate(mark);
            return Err(CommandError::err(format!("the range has more than {OFFSETS_MAX} offsets; use LIMIT")));
        }
        cx.reply.int(offset as i64);
        bits.start = offset + 1;
        count += 1;
        if count == limit {
            // In bytes, the limit does not split a byte, so that the next request can start at the next one.
            bits.end = if unit == Unit::Byte { bits.start.next_multiple_of(8) } else { bits.start };
        }
    }
    cx.reply.array_at(mark, count);
    Ok(Outcome::Done)
}

/// The bytes of a string key; empty if it does not exist.
fn string_of<'a>(entry: Option<EntryRef<'a>>) -> Result<std::borrow::Cow<'a, [u8]>, CommandError> {
    match entry {
        None => Ok(std::borrow::Cow::Borrowed(&[])),
        Some(entry) if entry.value_type() != Type::String => Err(CommandError::WrongType),
        Some(entry) => Ok(string::bytes(entry)),
    }
}

/// Parses a bit offset. With a `#` prefix, the number is multiplied by `bits`. As in Redis, only the first bit of a
/// field must be within `proto-max-bulk-len`.
fn bit_offset(cx: &mut DataContext<'_>, arg: &[u8], bits: Option<u32>) -> Result<u64, CommandError> {
    let refusal = || CommandError::err("bit offset is not an integer or out of range");
    let (digits, scale) = match (arg.strip_prefix(b"#"), bits) {
        (Some(rest), Some(bits)) => (rest, i64::from(bits)),
        _ => (arg, 1),
    };
    let offset = parse_i64(digits).and_then(|n| n.checked_mul(scale)).filter(|&n| n >= 0).ok_or_else(refusal)?;
    if !cx.allows_string((offset >> 3) as u64 + 1) {
        return Err(refusal());
    }
    Ok(offset as u64)
}

fn setbit(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let offset = bit_offset(cx, cx.argv[2], None)?;
    let on = match cx.argv[3] {
        b"0" => false,
        b"1" => true,
        _ => return Err(CommandError::err("bit is not an integer or out of range")),
    };
    let (len_before, exists) = prepare(cx, key)?;
    let byte = (offset >> 3) as usize;
    let mask = 128u8 >> (offset & 7);
    check_growth(cx, byte.saturating_sub(len_before))?;
    let old = change(cx, key, exists, std::iter::once(byte..byte + 1), |bytes| {
        let old = bytes[byte] & mask != 0;
        bytes[byte] = if on { bytes[byte] | mask } else { bytes[byte] & !mask };
        old
    });
    if old != on || len_before <= byte || !exists {
        cx.db.modified(key);
        cx.db.notify(Notify::STRING, "setbit", key);
    }
    cx.reply.int(i64::from(old));
    Ok(Outcome::Done)
}

/// Looks up a string that is about to change. Returns its length, and whether the key exists.
fn prepare(cx: &mut DataContext<'_>, key: &[u8]) -> Result<(usize, bool), CommandError> {
    match cx.db.lookup_write(key) {
        None => Ok((0, false)),
        Some(entry) if entry.value_type() != Type::String => Err(CommandError::WrongType),
        Some(entry) => Ok((string::len(entry.read()), true)),
    }
}

/// Edits the bytes of a string within `ranges`, after creating it or growing it to cover them.
fn change<R>(
    cx: &mut DataContext<'_>,
    key: &[u8],
    exists: bool,
    ranges: impl Iterator<Item = Range<usize>> + Clone,
    edit: impl FnOnce(&mut [u8]) -> R,
) -> R {
    let len = ranges.clone().map(|range| range.end).max().unwrap_or(0);
    if !exists {
        let mut entry = cx.db.add(key, Type::String, bitmap::new_bytes(&[]), None);
        return change_ranges(&mut entry, len, ranges, edit);
    }
    match cx.db.lookup_write(key) {
        Some(mut entry) => change_ranges(&mut entry, len, ranges, edit),
        None => edit(&mut vec![0; len]),
    }
}

fn getbit(cx: &mut DataContext<'_>) -> CommandResult {
    let offset = bit_offset(cx, cx.argv[2], None)?;
    let bytes = string_of(cx.db.lookup_read(cx.argv[1]))?;
    let byte = bytes.get((offset >> 3) as usize).copied().unwrap_or(0);
    cx.reply.int(i64::from(byte >> (7 - (offset & 7)) & 1));
    Ok(Outcome::Done)
}

fn unit_of(arg: Option<&&[u8]>) -> Result<Unit, CommandError> {
    match arg {
        None => Ok(Unit::Byte),
        Some(word) if word.eq_ignore_ascii_case(b"BYTE") => Ok(Unit::Byte),
        Some(word) if word.eq_ignore_ascii_case(b"BIT") => Ok(Unit::Bit),
        Some(_) => Err(CommandError::Syntax),
    }
}

fn bitcount(cx: &mut DataContext<'_>) -> CommandResult {
    let range = match cx.argv.len() {
        2 => None,
        3 => Some((context::integer(cx.argv[2]).map_err(|_| CommandError::Syntax)?, -1, Unit::Byte)),
        4 | 5 => Some((context::integer(cx.argv[2])?, context::integer(cx.argv[3])?, unit_of(cx.argv.get(4))?)),
        _ => return Err(CommandError::Syntax),
    };
    let bytes = string_of(cx.db.lookup_read(cx.argv[1]))?;
    let (start, end, unit) = range.unwrap_or((0, -1, Unit::Byte));
    // Two negative offsets in reverse order give an empty range, regardless of clamping. (BITPOS clamps them.)
    let is_nothing = start < 0 && end < 0 && start > end;
    let range = if is_nothing { None } else { bitmap::bit_range(bytes.len(), start, end, unit) };
    let count = range.map_or(0, |range| bitmap::count(&bytes, range));
    cx.reply.int(count as i64);
    Ok(Outcome::Done)
}

fn bitpos(cx: &mut DataContext<'_>) -> CommandResult {
    let wanted = match context::integer(cx.argv[2])? {
        0 => false,
        1 => true,
        _ => return Err(CommandError::err("The bit argument must be 1 or 0.")),
    };
    if cx.argv.len() > 6 {
        return Err(CommandError::Syntax);
    }
    let start = cx.argv.get(3).map_or(Ok(0), |arg| context::integer(arg))?;
    let unit = unit_of(cx.argv.get(5))?;
    let end = cx.argv.get(4).map(|arg| context::integer(arg)).transpose()?;
    let entry = cx.db.lookup_read(cx.argv[1]);
    if entry.is_none() {
        // A missing key reads as an infinite sequence of zeros.
        cx.reply.int(if wanted { -1 } else { 0 });
        return Ok(Outcome::Done);
    }
    let bytes = string_of(entry)?;
    let found = bitmap::bit_range(bytes.len(), start, end.unwrap_or(-1), unit)
        .map(|range| bitmap::position(&bytes, range.clone(), wanted).unwrap_or(range.end));
    let position = match found {
        None => -1,
        Some(at)
            if bitmap::bit_range(bytes.len(), start, end.unwrap_or(-1), unit).is_none_or(|range| at < range.end) =>
        {
            at as i64
        }
        // Without an end, the string is taken to be followed by zeros.
        Some(at) if !wanted && end.is_none() => at as i64,
        Some(_) => -1,
    };
    cx.reply.int(position);
    Ok(Outcome::Done)
}

fn bitop(cx: &mut DataContext<'_>) -> CommandResult {
    let name = cx.argv[1].to_ascii_uppercase();
    let operation = Operation::parse(&name).ok_or(CommandError::Syntax)?;
    let sources = &cx.argv[3..];
    if operation == Operation::Not && sources.len() != 1 {
        return Err(CommandError::err("BITOP NOT must be called with a single source key."));
    }
    if operation.needs_two() && sources.len() < 2 {
        let name = String::from_utf8_lossy(&name).into_owned();
        return Err(CommandError::err(format!("BITOP {name} must be called with at least two source keys.")));
    }
    let is_newer_operation = operation.needs_two() || operation == Operation::One;
    if is_newer_operation {
        cx.check_replicas(Feature::BitOperations, "This operation of BITOP")?;
    }
    let mut len = 0;
    for key in sources {
        match cx.db.lookup_read(key) {
            Some(entry) if entry.value_type() != Type::String => return Err(CommandError::WrongType),
            entry => len = len.max(entry.map_or(0, string::len)),
        }
    }
    check_growth(cx, len)?;
    let strings: SmallVec<_, 4> = sources.iter().map(|key| string_of(cx.db.view(key))).collect::<Result<_, _>>()?;
    let result = Shared::new(bit_operation::combine(operation, &strings));
    drop(strings);
    if is_newer_operation {
        cx.propagation.note_feature(Feature::BitOperations);
    }
    let destination = cx.argv[2];
    if result.is_empty() {
        store_empty_result(cx, destination);
    } else {
        cx.db.set_value(destination, Type::String, string::new_bytes(&result, Some(result.clone())), KeepTtl::Clear);
        if let Some(mut entry) = cx.db.lookup_write(destination) {
            entry.set_raw(true);
        }
        cx.db.modified(destination);
        cx.db.notify(Notify::STRING, "set", destination);
    }
    cx.reply.int(result.len() as i64);
    Ok(Outcome::Done)
}

/// One operation of BITFIELD.
struct FieldStep {
    field: Field,
    offset: u64,
    operation: FieldOperation,
    overflow: Overflow,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldOperation {
    Get,
    Set(i64),
    Increment(i64),
}

fn bitfield(cx: &mut DataContext<'_>) -> CommandResult {
    let steps = parse_steps(cx)?;
    run_steps(cx, &steps)
}

fn bitfield_ro(cx: &mut DataContext<'_>) -> CommandResult {
    let steps = parse_steps(cx)?;
    if steps.iter().any(|step| step.operation != FieldOperation::Get) {
        return Err(CommandError::err("BITFIELD_RO only supports the GET subcommand"));
    }
    run_steps(cx, &steps)
}

fn parse_steps(cx: &mut DataContext<'_>) -> Result<Vec<FieldStep>, CommandError> {
    let mut args = Args::new(cx.argv, 2);
    let mut overflow = Overflow::Wrap;
    let mut steps = Vec::new();
    while let Some(word) = args.next() {
        let word = word.to_ascii_uppercase();
        let left = args.left();
        match word.as_slice() {
            b"OVERFLOW" if left >= 1 => {
                overflow = match args.required()?.to_ascii_uppercase().as_slice() {
                    b"WRAP" => Overflow::Wrap,
                    b"SAT" => Overflow::Saturate,
                    b"FAIL" => Overflow::Fail,
                    _ => return Err(CommandError::err("Invalid OVERFLOW type specified")),
                };
                continue;
            }
            b"GET" if left >= 2 => {}
            b"SET" | b"INCRBY" if left >= 3 => {}
            _ => return Err(CommandError::Syntax),
        }
        let field = Field::parse(args.required()?).ok_or_else(|| {
            CommandError::err(
                "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
            )
        })?;
        let offset = bit_offset(cx, args.required()?, Some(field.bits))?;
        let operation = match word.as_slice() {
            b"GET" => FieldOperation::Get,
            b"SET" => FieldOperation::Set(args.integer()?),
            _ => FieldOperation::Increment(args.integer()?),
        };
        steps.push(FieldStep { field, offset, operation, overflow });
    }
    Ok(steps)
}

fn run_steps(cx: &mut DataContext<'_>, steps: &[FieldStep]) -> CommandResult {
    let key = cx.argv[1];
    let ranges = steps
        .iter()
        .filter(|step| step.operation != FieldOperation::Get)
        .map(|step| (step.offset / 8) as usize..(step.offset + u64::from(step.field.bits)).div_ceil(8) as usize);
    let Some(len) = ranges.clone().map(|range| range.end).max() else {
        let bytes = string_of(cx.db.lookup_read(key))?;
        cx.reply.array(steps.len());
        for step in steps {
            cx.reply.int(step.field.read(&bytes, step.offset));
        }
        return Ok(Outcome::Done);
    };
    let (len_before, exists) = prepare(cx, key)?;
    check_growth(cx, len.saturating_sub(len_before))?;
    let mut has_changed = len > len_before;
    let mut results = Vec::with_capacity(steps.len());
    change(cx, key, exists, ranges, |bytes| {
        for step in steps {
            let old = step.field.read(bytes, step.offset);
            let (result, new) = match step.operation {
                FieldOperation::Get => (Some(old), None),
                FieldOperation::Set(value) => {
                    let new = step.field.fit(value, step.overflow);
                    (new.map(|_| old), new)
                }
                FieldOperation::Increment(by) => {
                    let new = step.field.add(old, by, step.overflow);
                    (new, new)
                }
            };
            if let Some(new) = new {
                step.field.write(bytes, step.offset, new);
                has_changed |= new != old;
            }
            results.push(result);
        }
    });
    cx.reply.array(results.len());
    for result in results {
        match result {
            Some(number) => cx.reply.int(number),
            None => cx.reply.null(),
        }
    }
    if has_changed {
        cx.db.modified(key);
        cx.db.notify(Notify::STRING, "setbit", key);
    }
    Ok(Outcome::Done)
}
