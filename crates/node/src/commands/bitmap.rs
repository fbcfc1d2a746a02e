//! Bitmap commands. They treat a string as a sequence of bits, starting with the most significant bit of each byte, and
//! give the same replies for a native bitmap.
//!
//! A master decides whether a key becomes a native bitmap (`bitmap-default-roaring`), and propagates that as BITCONVERT
//! or BITROAROP. Replicas and the AOF never consult the directive.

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
use crate::storage::{Bitmap, EntryMut, EntryRef, Shared, Type};
use crate::types::bit_operation::{self, Operation};
use crate::types::bitmap::{self, Bits, BitsMut, Field, Overflow, Unit};
use crate::types::{change_ranges, module, native_bitmap, string};

use super::sketch::MemoryLimit;

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] =
    &[BITCONVERT, BITCOUNT, BITFIELD, BITFIELD_RO, BITOP, BITPOS, BITRANGEINTARRAY, BITROAROP, GETBIT, SETBIT];

/// The most offsets in a reply of BITRANGEINTARRAY, which can be a hundred times as long as the string.
const OFFSETS_MAX: usize = 16 << 20;

/// The name of the feature in the error for an older replica.
pub(super) const NATIVE_BITMAPS: &str = "The native bitmap type";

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
        complexity: "O(N)",
        summary: "Turns a string or a missing key into a native bitmap. Only a master or an AOF can send it.",
        flags: SETBIT.info.flags.or(Flags::NOSCRIPT),
        arguments: &[key("key", 0)],
        properties: Properties::REPLAY_ONLY,
        ..SETBIT.info
    },
    handler: Handler::Data(bitconvert),
};

const BITROAROP: Command = Command {
    info: CommandInfo {
        name: "bitroarop",
        since: "8.12.0",
        summary: "Like BITOP, but always stores a native bitmap. Only a master or an AOF can send it.",
        flags: BITOP.info.flags.or(Flags::NOSCRIPT),
        properties: Properties::REPLAY_ONLY,
        ..BITOP.info
    },
    handler: Handler::Data(|cx| store_combination(cx, Representation::Native)),
};

/// The type that a command gives to a value that is not a native bitmap yet.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Representation {
    String,
    Native,
}

impl Representation {
    #[inline]
    fn configured(cx: &mut DataContext<'_>) -> Representation {
        if cx.config.bitmap_default_roaring && cx.decides_representation() {
            Representation::Native
        } else {
            Representation::String
        }
    }
}

fn bitconvert(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    match cx.db.lookup_write(key).map(|entry| entry.read().value_type()) {
        Some(Type::Bitmap) => {}
        type_ @ (None | Some(Type::String)) => {
            convert(cx, key, type_.is_some(), |_| ())?;
            cx.db.modified(key);
        }
        Some(_) => return Err(CommandError::WrongType),
    }
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// Turns a string or a missing key, which was just looked up for writing, into a native bitmap. Passes it to `edit`.
/// The caller must report the change with `modified`.
fn convert<R>(
    cx: &mut DataContext<'_>,
    key: &[u8],
    exists: bool,
    edit: impl FnOnce(&mut Bitmap) -> R,
) -> Result<R, CommandError> {
    cx.check_replicas(Feature::Bitmaps, NATIVE_BITMAPS)?;
    let string = if exists { cx.db.inspect(key).map(string::bytes) } else { None };
    let mut bitmap = Bitmap::from_bytes(&string.unwrap_or_default());
    let result = edit(&mut bitmap);
    let value = module::new_value(Box::new(bitmap));
    if exists {
        cx.db.convert_value(key, Type::Bitmap, value);
    } else {
        cx.db.add(key, Type::Bitmap, value, None);
    }
    Ok(result)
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
    let bits = bits_of(cx.db.lookup_read(cx.argv[1]))?;
    let is_nothing = limit == 0 || start < 0 && end < 0 && start > end;
    let range = if is_nothing { None } else { bitmap::bit_range(bits.len_bytes(), start, end, unit) };
    let mark = cx.reply.mark();
    let mut count = 0;
    let mut last_offset = 0;
    bits.visit_offsets(range.unwrap_or_default(), wanted, |offset| {
        // In bytes, the limit does not split a byte, so that the next request can start at the next one.
        if count >= limit && offset / 8 != last_offset / 8 {
            return false;
        }
        cx.reply.int(offset as i64);
        count += 1;
        last_offset = offset;
        !cx.reply.has_overflowed() && count <= OFFSETS_MAX && (count < limit || unit == Unit::Byte)
    });
    if count > OFFSETS_MAX {
        cx.reply.truncate(mark);
        return Err(CommandError::err(format!("the range has more than {OFFSETS_MAX} offsets; use LIMIT")));
    }
    cx.reply.array_at(mark, count);
    Ok(Outcome::Done)
}

/// The bits of a key; none if it does not exist.
#[inline]
fn bits_of(entry: Option<EntryRef<'_>>) -> Result<Bits<'_>, CommandError> {
    entry.map_or(Ok(Bits::EMPTY), |entry| Bits::of(entry).ok_or(CommandError::WrongType))
}

fn offset_out_of_range() -> CommandError {
    CommandError::err("bit offset is not an integer or out of range")
}

/// Parses a bit offset. With a `#` prefix, the number is multiplied by `bits`. As in Redis, only the first bit of a
/// field must be within `proto-max-bulk-len`. A replayed command has passed that check before.
fn bit_offset(cx: &mut DataContext<'_>, arg: &[u8], bits: Option<u32>) -> Result<u64, CommandError> {
    let (digits, scale) = match (arg.strip_prefix(b"#"), bits) {
        (Some(rest), Some(bits)) => (rest, i64::from(bits)),
        _ => (arg, 1),
    };
    let offset = parse_i64(digits).and_then(|n| n.checked_mul(scale)).and_then(|n| u64::try_from(n).ok());
    let offset = offset.ok_or_else(offset_out_of_range)?;
    if offset / 8 >= cx.config.proto_max_bulk_len && !cx.is_repeated() {
        return Err(offset_out_of_range());
    }
    Ok(offset)
}

fn setbit(cx: &mut DataContext<'_>) -> CommandResult {
    let offset = bit_offset(cx, cx.argv[2], None)?;
    let is_set = match cx.argv[3] {
        b"0" => false,
        b"1" => true,
        _ => return Err(CommandError::err("bit is not an integer or out of range")),
    };
    let byte = (offset / 8) as usize;
    let mut was_set = false;
    change(cx, std::iter::once(byte..byte + 1), |mut bits| {
        was_set = bits.set(offset, is_set);
        was_set != is_set
    })?;
    cx.reply.int(i64::from(was_set));
    Ok(Outcome::Done)
}

/// Edits the bytes of the request's key within `ranges`, after creating, converting or growing it. `edit` returns
/// whether it has changed a bit.
#[inline]
fn change(
    cx: &mut DataContext<'_>,
    ranges: impl Iterator<Item = Range<usize>> + Clone,
    edit: impl FnOnce(BitsMut<'_>) -> bool,
) -> Result<(), CommandError> {
    let key = cx.argv[1];
    let len = ranges.clone().map(|range| range.end).max().unwrap_or(0);
    if len as u64 > Bitmap::BYTES_MAX {
        return Err(offset_out_of_range());
    }
    let representation = Representation::configured(cx);
    // A field may end this far beyond the limit of a string.
    let fits_string = cx.allows_string(len.saturating_sub(size_of::<i64>()) as u64);
    let (has_changed, class) = match cx.db.lookup_write(key) {
        Some(mut entry) if entry.value_type() != Type::String => {
            let bitmap = module::write(&mut entry).ok_or(CommandError::WrongType)?;
            (change_native(bitmap, len, edit), Notify::BITMAP)
        }
        entry if representation == Representation::Native => {
            let exists = entry.is_some();
            let has_changed = convert(cx, key, exists, |bitmap| change_native(bitmap, len, edit))?;
            if !has_changed {
                // The conversion alone modifies the key.
                cx.db.modified(key);
            }
            cx.propagate_as(&[b"BITCONVERT", key]);
            cx.propagate_as(cx.argv);
            (has_changed, Notify::BITMAP)
        }
        _ if !fits_string => return Err(offset_out_of_range()),
        Some(mut entry) => (change_string(&mut entry, len, ranges, edit), Notify::STRING),
        None => {
            let mut entry = cx.db.add(key, Type::String, bitmap::new_bytes(&[]), None);
            (change_string(&mut entry, len, ranges, edit), Notify::STRING)
        }
    };
    if has_changed {
        cx.db.modified(key);
        cx.db.notify(class, "setbit", key);
    }
    Ok(())
}

/// Returns whether the length or a bit has changed.
fn change_native(bitmap: &mut Bitmap, len: usize, edit: impl FnOnce(BitsMut<'_>) -> bool) -> bool {
    let grows = len as u64 > bitmap.len_bytes();
    bitmap.grow(len as u64);
    edit(BitsMut::Native(bitmap)) || grows
}

/// Like `change_native`.
fn change_string(
    entry: &mut EntryMut<'_>,
    len: usize,
    ranges: impl Iterator<Item = Range<usize>> + Clone,
    edit: impl FnOnce(BitsMut<'_>) -> bool,
) -> bool {
    let grows = len > string::len(entry.read());
    change_ranges(entry, len, ranges, |bytes| edit(BitsMut::String(bytes))) || grows
}

fn getbit(cx: &mut DataContext<'_>) -> CommandResult {
    let offset = bit_offset(cx, cx.argv[2], None)?;
    let bits = bits_of(cx.db.lookup_read(cx.argv[1]))?;
    cx.reply.int(i64::from(bits.get(offset)));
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
    let bits = bits_of(cx.db.lookup_read(cx.argv[1]))?;
    let (start, end, unit) = range.unwrap_or((0, -1, Unit::Byte));
    // Two negative offsets in reverse order give an empty range, regardless of clamping. (BITPOS clamps them.)
    let is_nothing = start < 0 && end < 0 && start > end;
    let range = if is_nothing { None } else { bitmap::bit_range(bits.len_bytes(), start, end, unit) };
    let count = range.map_or(0, |range| bits.count(range));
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
    let bits = bits_of(entry)?;
    let range = bitmap::bit_range(bits.len_bytes(), start, end.unwrap_or(-1), unit);
    let position = range.and_then(|range| {
        // Without an end, the value is taken to be followed by zeros.
        let padding = (!wanted && end.is_none()).then_some(range.end);
        bits.position(range, wanted).or(padding)
    });
    cx.reply.int(position.map_or(-1, |offset| offset as i64));
    Ok(Outcome::Done)
}

fn bitop(cx: &mut DataContext<'_>) -> CommandResult {
    let representation = Representation::configured(cx);
    store_combination(cx, representation)
}

/// Executes BITOP. `representation` applies unless a source is a native bitmap.
fn store_combination(cx: &mut DataContext<'_>, representation: Representation) -> CommandResult {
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
    let mut has_native_source = false;
    for key in sources {
        let Some(entry) = cx.db.lookup_read(key) else { continue };
        if let Some(bitmap) = native_bitmap::read(entry) {
            has_native_source = true;
            len = len.max(bitmap.len_bytes());
        } else if entry.value_type() == Type::String {
            len = len.max(string::len(entry) as u64);
        } else {
            return Err(CommandError::WrongType);
        }
    }
    let destination = cx.argv[2];
    if len == 0 {
        store_empty_result(cx, destination);
    } else if has_native_source || representation == Representation::Native {
        store_native(cx, operation)?;
        if !has_native_source {
            cx.propagate_as(&[&[&b"BITROAROP"[..]], &cx.argv[1..]].concat());
        }
    } else {
        store_string(cx, operation);
    }
    if is_newer_operation {
        cx.propagation.note_feature(Feature::BitOperations);
    }
    cx.reply.int(len as i64);
    Ok(Outcome::Done)
}

/// Stores the result of BITOP, whose sources are strings.
fn store_string(cx: &mut DataContext<'_>, operation: Operation) {
    let destination = cx.argv[2];
    let strings: SmallVec<_, 4> =
        cx.argv[3..].iter().map(|key| cx.db.view(key).map(string::bytes).unwrap_or_default()).collect();
    let result = Shared::new(bit_operation::combine(operation, &strings));
    drop(strings);
    cx.db.set_value(destination, Type::String, string::new_bytes(&result, Some(result.clone())), KeepTtl::Clear);
    if let Some(mut entry) = cx.db.lookup_write(destination) {
        entry.set_raw(true);
    }
    cx.db.modified(destination);
    cx.db.notify(Notify::STRING, "set", destination);
}

/// Stores the result of BITOP as a native bitmap.
fn store_native(cx: &mut DataContext<'_>, operation: Operation) -> Result<(), CommandError> {
    let destination = cx.argv[2];
    cx.check_replicas(Feature::Bitmaps, NATIVE_BITMAPS)?;
    if operation == Operation::Not {
        let missing = cx.db.view(cx.argv[3]).and_then(native_bitmap::read).map_or(0, Bitmap::missing_containers);
        check_complement(cx, missing)?;
    }
    let sources: Vec<Bits<'_>> = cx.argv[3..].iter().map(|key| bits_of(cx.db.view(key))).collect::<Result<_, _>>()?;
    let result = native_bitmap::combine(operation, &sources);
    drop(sources);
    cx.db.set_value(destination, Type::Bitmap, module::new_value(Box::new(result)), KeepTtl::Clear);
    cx.db.modified(destination);
    cx.db.notify(Notify::BITMAP, "set", destination);
    Ok(())
}

/// Bounds BITOP NOT, which allocates a container for each of the `missing` ones of its source. A client can complement
/// every bitmap that it can create. A replayed command is limited only by the machine's memory.
fn check_complement(cx: &mut DataContext<'_>, missing: u64) -> Result<(), CommandError> {
    /// The length of the string that one container stands for, and the memory of a full container.
    const COVERED_BYTES: u64 = 8192;
    const CONTAINER_BYTES: u64 = 56;
    const ALLOWED_MIN: u64 = 65_536;
    let longest_bytes = cx.config.proto_max_bulk_len.saturating_add(size_of::<i64>() as u64);
    let allowed = longest_bytes.div_ceil(COVERED_BYTES).max(ALLOWED_MIN);
    if missing > allowed && !cx.is_repeated() {
        return Err(CommandError::err(format!(
            "BITOP NOT would materialize more than {allowed} missing Roaring chunks"
        )));
    }
    if missing > ALLOWED_MIN + 1 && missing * CONTAINER_BYTES > MemoryLimit::of(cx).budget(0).0 as u64 {
        return Err(CommandError::coded("OOM the complement would exceed the available memory"));
    }
    Ok(())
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
    if ranges.clone().next().is_none() {
        let bits = bits_of(cx.db.lookup_read(key))?;
        cx.reply.array(steps.len());
        for step in steps {
            cx.reply.int(bits.field(step.field, step.offset));
        }
        return Ok(Outcome::Done);
    }
    let mut results = Vec::with_capacity(steps.len());
    change(cx, ranges, |mut bits| {
        let mut has_changed = false;
        for step in steps {
            let old = bits.as_bits().field(step.field, step.offset);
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
                bits.replace_field(step.field, step.offset, old, new);
                has_changed |= new != old;
            }
            results.push(result);
        }
        has_changed
    })?;
    cx.reply.array(results.len());
    for result in results {
        match result {
            Some(number) => cx.reply.int(number),
            None => cx.reply.null(),
        }
    }
    Ok(Outcome::Done)
}
