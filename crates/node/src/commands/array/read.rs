//! Arrays: reading and aggregating elements.

use std::ops::{ControlFlow, RangeInclusive};

use crate::base::LongDouble;
use crate::base::number::parse_i64;
use crate::commands::elements::reply_double;
use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::context::integer as parse_integer;
use crate::state::{
    Command, CommandResult, DataContext, Handler, Header, Outcome, SLICED_ELEMENTS_MIN, SlicedReply, Step,
};
use crate::storage::{Array, Item, Order};
use crate::types::array;

use super::{ARRAY, READ, index, lookup, reply_index};

pub(super) const ARGET: Command = Command {
    info: CommandInfo {
        name: "arget",
        arity: Arity::Exactly(3),
        complexity: "O(1)",
        summary: "Reads an element of an array.",
        flags: Flags::FAST.or(Flags::READONLY),
        keys: READ,
        arguments: &[key("key", 0), integer("index")],
        ..ARRAY
    },
    handler: Handler::Data(arget),
};

pub(super) const ARMGET: Command = Command {
    info: CommandInfo {
        name: "armget",
        arity: Arity::AtLeast(3),
        complexity: "O(N), N the number of indexes",
        summary: "Reads elements of an array by their indexes.",
        flags: Flags::FAST.or(Flags::READONLY),
        keys: READ,
        arguments: &[key("key", 0), integer("index").multiple()],
        ..ARRAY
    },
    handler: Handler::Data(armget),
};

pub(super) const ARGETRANGE: Command = Command {
    info: CommandInfo {
        name: "argetrange",
        arity: Arity::Exactly(4),
        complexity: "O(N), N the length of the range",
        summary: "Reads a range of an array, missing elements included.",
        flags: Flags::READONLY,
        keys: READ,
        arguments: &[key("key", 0), integer("start"), integer("end")],
        ..ARRAY
    },
    handler: Handler::Data(argetrange),
};

pub(super) const ARLASTITEMS: Command = Command {
    info: CommandInfo {
        name: "arlastitems",
        arity: Arity::AtLeast(3),
        complexity: "O(N), N the number of elements read",
        summary: "Reads the most recently added elements of an array.",
        flags: Flags::READONLY,
        keys: READ,
        arguments: &[key("key", 0), integer("count"), token("rev", "REV").optional()],
        ..ARRAY
    },
    handler: Handler::Data(arlastitems),
};

pub(super) const ARSCAN: Command = Command {
    info: CommandInfo {
        name: "arscan",
        arity: Arity::AtLeast(4),
        complexity: "O(N), N the number of elements in the range",
        summary: "Reads the elements in a range of an array with their indexes.",
        flags: Flags::READONLY,
        keys: READ,
        arguments: &[key("key", 0), integer("start"), integer("end"), integer("limit").token("LIMIT").optional()],
        ..ARRAY
    },
    handler: Handler::Data(arscan),
};

pub(super) const ARNEXT: Command = Command {
    info: CommandInfo {
        name: "arnext",
        arity: Arity::Exactly(2),
        complexity: "O(1)",
        summary: "Reports the insert index of an array.",
        flags: Flags::FAST.or(Flags::READONLY),
        keys: READ,
        arguments: &[key("key", 0)],
        ..ARRAY
    },
    handler: Handler::Data(arnext),
};

pub(super) const ARLEN: Command = Command {
    info: CommandInfo {
        name: "arlen",
        arity: Arity::Exactly(2),
        complexity: "O(1)",
        summary: "Reports an array's highest index plus one.",
        flags: Flags::FAST.or(Flags::READONLY),
        keys: READ,
        arguments: &[key("key", 0)],
        ..ARRAY
    },
    handler: Handler::Data(arlen),
};

pub(super) const ARCOUNT: Command = Command {
    info: CommandInfo {
        name: "arcount",
        arity: Arity::Exactly(2),
        complexity: "O(1)",
        summary: "Counts the elements of an array.",
        flags: Flags::FAST.or(Flags::READONLY),
        keys: READ,
        arguments: &[key("key", 0)],
        ..ARRAY
    },
    handler: Handler::Data(|cx| crate::commands::inspect(cx, arcount)),
};

pub(super) const ARINFO: Command = Command {
    info: CommandInfo {
        name: "arinfo",
        arity: Arity::AtLeast(2),
        complexity: "O(N), N the number of slices",
        summary: "Describes the internal layout of an array.",
        flags: Flags::READONLY,
        keys: READ,
        arguments: &[key("key", 0), token("full", "FULL").optional()],
        ..ARRAY
    },
    handler: Handler::Data(arinfo),
};

pub(super) const AROP: Command = Command {
    info: CommandInfo {
        name: "arop",
        arity: Arity::AtLeast(5),
        complexity: "O(N), N the number of elements in the range",
        summary: "Computes an aggregate over a range of an array.",
        flags: Flags::READONLY,
        keys: READ,
        arguments: &[
            key("key", 0),
            integer("start"),
            integer("end"),
            oneof(
                "operation",
                &[
                    token("sum", "SUM"),
                    token("min", "MIN"),
                    token("max", "MAX"),
                    token("and", "AND"),
                    token("or", "OR"),
                    token("xor", "XOR"),
                    block("match", &[token("match", "MATCH"), string("value")]),
                    token("used", "USED"),
                ],
            ),
        ],
        ..ARRAY
    },
    handler: Handler::Data(arop),
};

/// The maximum number of elements that ARGETRANGE returns.
const RANGE_MAX: u64 = 1_000_000;

/// Writes an element.
pub(super) fn reply_item(reply: &mut Reply<'_>, item: Item<'_>) {
    match item {
        Item::Int(number) => reply.bulk_int(number),
        _ => reply.bulk(&item.text()),
    }
}

fn reply_found(reply: &mut Reply<'_>, item: Option<Item<'_>>) {
    match item {
        Some(item) => reply_item(reply, item),
        None => reply.null(),
    }
}

/// The indexes between two bounds, and the iteration order.
pub(super) fn range(start: u64, end: u64) -> (RangeInclusive<u64>, Order) {
    if start <= end { (start..=end, Order::Forward) } else { (end..=start, Order::Backward) }
}

fn arget(cx: &mut DataContext<'_>) -> CommandResult {
    let array = lookup(&mut cx.db, cx.argv[1])?;
    let index = index(cx.argv[2])?;
    let item = array.and_then(|array| array.get(index));
    reply_found(&mut cx.reply, item);
    Ok(Outcome::Done)
}

fn armget(cx: &mut DataContext<'_>) -> CommandResult {
    let array = lookup(&mut cx.db, cx.argv[1])?;
    let indexes: Vec<u64> = cx.argv[2..].iter().map(|arg| index(arg)).collect::<Result<_, _>>()?;
    cx.reply.array(indexes.len());
    for index in indexes {
        reply_found(&mut cx.reply, array.and_then(|array| array.get(index)));
    }
    Ok(Outcome::Done)
}

fn argetrange(cx: &mut DataContext<'_>) -> CommandResult {
    let start = index(cx.argv[2])?;
    let end = index(cx.argv[3])?;
    let (indexes, order) = range(start, end);
    let array = lookup(&mut cx.db, cx.argv[1])?;
    if indexes.end() - indexes.start() >= RANGE_MAX {
        return Err(CommandError::err(format!("range exceeds maximum of {RANGE_MAX} items")));
    }
    let mut left = indexes.end() - indexes.start() + 1;
    let reply = &mut cx.reply;
    reply.array(left as usize);
    if let Some(array) = array {
        if left >= SLICED_ELEMENTS_MIN as u64 {
            return Ok(argetrange_sliced(cx, start, end));
        }
        array.visit(indexes, order, |index, item| {
            // The indexes between the previous element of the reply and this one are empty.
            let behind = index.abs_diff(end);
            for _ in behind + 1..left {
                reply.null();
            }
            reply_item(reply, item);
            left = behind;
            ControlFlow::Continue(())
        });
    }
    for _ in 0..left {
        reply.null();
    }
    Ok(Outcome::Done)
}

#[cold]
fn argetrange_sliced(cx: &DataContext<'_>, start: u64, end: u64) -> Outcome {
    let total = start.abs_diff(end) + 1;
    let mut done = 0;
    let nth = move |offset: u64| if start <= end { start + offset } else { start - offset };
    SlicedReply::of_key(&cx.db, cx.argv[1], move |entry, reply| {
        // This limits the number of nulls in one slice of the reply.
        let until = total.min(done + 4 * SLICED_ELEMENTS_MIN as u64);
        let (indexes, order) = range(nth(done), nth(until - 1));
        array::read(entry)?.visit(indexes, order, |index, item| {
            for _ in done..index.abs_diff(start) {
                reply.null();
            }
            reply_item(reply, item);
            done = index.abs_diff(start) + 1;
            if reply.is_slice_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if !reply.is_slice_full() {
            for _ in done..until {
                reply.null();
            }
            done = until;
        }
        Some(Step::after(done as usize, total as usize))
    })
}

fn arlastitems(cx: &mut DataContext<'_>) -> CommandResult {
    let count = parse_i64(cx.argv[2]).ok_or(CommandError::err("invalid COUNT"))?;
    let is_latest_first = match &cx.argv[3..] {
        _ if count <= 0 => false,
        [] => false,
        [word] if word.eq_ignore_ascii_case(b"REV") => true,
        [_] => return Err(CommandError::Syntax),
        _ => return Err(CommandError::Arity("arlastitems".into())),
    };
    let array = if count > 0 { lookup(&mut cx.db, cx.argv[1])? } else { None };
    let Some(array) = array else {
        cx.reply.array(0);
        return Ok(Outcome::Done);
    };
    // Empty indexes count, so the reply can be much longer than the number of elements.
    let count = array.len().min(count as u64);
    if count > RANGE_MAX {
        return Err(CommandError::err(format!("count exceeds maximum of {RANGE_MAX} items")));
    }
    let from = array.cursor.unwrap_or(u64::MAX).min(array.len() - 1);
    let mut indexes: Vec<u64> = array::latest_indexes(array, from, count).collect();
    if !is_latest_first {
        indexes.reverse();
    }
    cx.reply.array(indexes.len());
    for index in indexes {
        reply_found(&mut cx.reply, array.get(index));
    }
    Ok(Outcome::Done)
}

fn arscan(cx: &mut DataContext<'_>) -> CommandResult {
    let start = index(cx.argv[2])?;
    let end = index(cx.argv[3])?;
    let limit = match &cx.argv[4..] {
        [] => u64::MAX,
        [word, limit] if word.eq_ignore_ascii_case(b"LIMIT") => parse_limit(limit)?,
        [_, _] => return Err(CommandError::Syntax),
        _ => return Err(CommandError::Arity("arscan".into())),
    };
    let array = lookup(&mut cx.db, cx.argv[1])?;
    let reply = &mut cx.reply;
    let mark = reply.mark();
    let len_before = reply.len();
    let mut scan = Scan { next: array.map(|_| start), end, count: 0, limit };
    if let Some(array) = array {
        scan.write(array, reply, |_| false);
    }
    if scan.next.is_none() {
        reply.array_at(mark, scan.count as usize);
        return Ok(Outcome::Done);
    }
    let mut written = reply.split_off(len_before);
    Ok(SlicedReply::of_key(&cx.db, cx.argv[1], move |entry, reply| {
        reply.raw(&std::mem::take(&mut written));
        scan.write(array::read(entry)?, reply, |reply| reply.is_slice_full());
        Some(scan.next.map_or(Step::Done(Header::Array(scan.count as usize)), |_| Step::Counting { memory_bytes: 0 }))
    }))
}

/// The progress of ARSCAN.
struct Scan {
    /// The index to continue from; none at the end.
    next: Option<u64>,
    end: u64,
    count: u64,
    limit: u64,
}

impl Scan {
    /// Writes up to `SLICED_ELEMENTS_MIN` elements, and stops earlier if `is_full` returns true for the reply.
    fn write(&mut self, array: &Array, reply: &mut Reply<'_>, is_full: impl Fn(&Reply<'_>) -> bool) {
        let Some(start) = self.next.take() else { return };
        let (indexes, order) = range(start, self.end);
        let count_max = self.limit.min(self.count + SLICED_ELEMENTS_MIN as u64);
        array.visit(indexes, order, |index, item| {
            reply.array(2);
            reply_index(reply, index);
            reply_item(reply, item);
            self.count += 1;
            if self.count < count_max && !is_full(reply) {
                return ControlFlow::Continue(());
            }
            if self.count < self.limit && index != self.end {
                self.next = Some(if order == Order::Forward { index + 1 } else { index - 1 });
            }
            ControlFlow::Break(())
        });
    }
}

/// Parses the argument of the LIMIT option.
pub(super) fn parse_limit(arg: &[u8]) -> Result<u64, CommandError> {
    let limit = u64::try_from(parse_integer(arg)?).ok().filter(|limit| *limit > 0);
    limit.ok_or(CommandError::err("LIMIT must be positive"))
}

fn arnext(cx: &mut DataContext<'_>) -> CommandResult {
    match lookup(&mut cx.db, cx.argv[1])?.map_or(Some(0), array::next_index) {
        Some(index) => reply_index(&mut cx.reply, index),
        None => cx.reply.null(),
    }
    Ok(Outcome::Done)
}

fn arlen(cx: &mut DataContext<'_>) -> CommandResult {
    let len = lookup(&mut cx.db, cx.argv[1])?.map_or(0, Array::len);
    reply_index(&mut cx.reply, len);
    Ok(Outcome::Done)
}

fn arcount(cx: &mut DataContext<'_>) -> CommandResult {
    let count = lookup(&mut cx.db, cx.argv[1])?.map_or(0, Array::count);
    reply_index(&mut cx.reply, count);
    Ok(Outcome::Done)
}

/// The size of the slice directory that Redis would use for this array, and its number of blocks if it has two levels.
fn directory(array: &Array) -> (u64, u64) {
    const BLOCK: u64 = 2048;
    let last = (array.len() - 1) / u64::from(array.slice_size());
    if last < BLOCK {
        return ((last + 1).next_power_of_two(), 0);
    }
    let mut blocks: Vec<u64> = array.slice_numbers().map(|number| number / BLOCK).collect();
    blocks.dedup();
    let count = blocks.len() as u64;
    (count.next_power_of_two().max(4), count)
}

fn arinfo(cx: &mut DataContext<'_>) -> CommandResult {
    let is_full = match &cx.argv[2..] {
        [] => false,
        [word] if word.eq_ignore_ascii_case(b"FULL") => true,
        _ => return Err(CommandError::Syntax),
    };
    let array = lookup(&mut cx.db, cx.argv[1])?.ok_or(CommandError::NoSuchKey)?;
    let reply = &mut cx.reply;
    reply.map(if is_full { 12 } else { 7 });
    let (directory_size, blocks) = directory(array);
    let numbers = [
        ("count", array.count()),
        ("len", array.len()),
        ("next-insert-index", array::next_index(array).unwrap_or(0)),
        ("slices", array.slice_count() as u64),
        ("directory-size", directory_size),
        ("super-dir-entries", blocks),
        ("slice-size", u64::from(array.slice_size())),
    ];
    for (name, number) in numbers {
        reply.bulk(name.as_bytes());
        reply_index(reply, number);
    }
    if is_full {
        let form = array.form();
        for (name, number) in [("dense-slices", form.dense), ("sparse-slices", form.sparse)] {
            reply.bulk(name.as_bytes());
            reply_index(reply, number);
        }
        let ratio = |part: u64, whole: u64| if whole == 0 { 0.0 } else { part as f64 / whole as f64 };
        let averages = [
            ("avg-dense-size", ratio(form.dense_room, form.dense)),
            ("avg-dense-fill", ratio(form.dense_used, form.dense_room)),
            ("avg-sparse-size", ratio(form.sparse_room, form.sparse)),
        ];
        for (name, number) in averages {
            reply.bulk(name.as_bytes());
            reply_double(reply, number);
        }
    }
    Ok(Outcome::Done)
}

/// An operation of AROP.
enum Operation<'a> {
    /// Combines two numbers into one.
    Numbers(Reduction),
    /// Combines the integer parts of two numbers.
    Integers(fn(i64, i64) -> i64),
    Match(&'a [u8]),
    Used,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reduction {
    Sum,
    Min,
    Max,
}

/// A number, with a fast path for the common case of integers.
#[derive(Clone, Copy)]
enum Number {
    Int(i64),
    Long(LongDouble),
}

impl Operation<'_> {
    fn parse<'a>(args: &[&'a [u8]]) -> Result<Operation<'a>, CommandError> {
        let (word, rest) = args.split_first().ok_or(CommandError::Syntax)?;
        let operation = match word.to_ascii_uppercase().as_slice() {
            b"MATCH" => {
                let [value] = rest else { return Err(CommandError::err("MATCH requires a value argument")) };
                return Ok(Operation::Match(value));
            }
            b"SUM" => Operation::Numbers(Reduction::Sum),
            b"MIN" => Operation::Numbers(Reduction::Min),
            b"MAX" => Operation::Numbers(Reduction::Max),
            b"AND" => Operation::Integers(|a, b| a & b),
            b"OR" => Operation::Integers(|a, b| a | b),
            b"XOR" => Operation::Integers(|a, b| a ^ b),
            b"USED" => Operation::Used,
            _ => return Err(CommandError::err("unknown operation")),
        };
        if rest.is_empty() { Ok(operation) } else { Err(CommandError::Arity("arop".into())) }
    }
}

impl Number {
    /// Parses an element as a number, if it is one.
    #[inline(always)]
    fn of(item: Item<'_>) -> Option<Number> {
        match item {
            Item::Int(number) => Some(Number::Int(number)),
            Item::Float(number) => Some(Number::Long(LongDouble::from_f64(number))),
            Item::Short(..) | Item::Long(_) => LongDouble::parse(&item.text()).map(Number::Long),
        }
    }

    fn long(self) -> LongDouble {
        match self {
            Number::Int(number) => LongDouble::from_i64(number),
            Number::Long(number) => number,
        }
    }

    /// The integer part of the number, if it fits an `i64`.
    fn integer_part(self) -> Option<i64> {
        match self {
            Number::Int(number) => Some(number),
            Number::Long(number) => number.to_i64(),
        }
    }

    #[inline(always)]
    fn reduce(self, other: Number, reduction: Reduction) -> Number {
        if let (Number::Int(a), Number::Int(b)) = (self, other) {
            let reduced = match reduction {
                Reduction::Sum => a.checked_add(b),
                Reduction::Min => Some(a.min(b)),
                Reduction::Max => Some(a.max(b)),
            };
            if let Some(reduced) = reduced {
                return Number::Int(reduced);
            }
        }
        let a = self.long();
        let b = other.long();
        match reduction {
            Reduction::Sum => Number::Long(a.add(b)),
            Reduction::Min => {
                if b.is_less(a) {
                    other
                } else {
                    self
                }
            }
            Reduction::Max => {
                if a.is_less(b) {
                    other
                } else {
                    self
                }
            }
        }
    }
}

fn arop(cx: &mut DataContext<'_>) -> CommandResult {
    let start = index(cx.argv[2])?;
    let end = index(cx.argv[3])?;
    let operation = Operation::parse(&cx.argv[4..])?;
    let array = lookup(&mut cx.db, cx.argv[1])?;
    let reply = &mut cx.reply;
    let mut count = 0;
    match operation {
        Operation::Numbers(reduction) => {
            let mut result: Option<Number> = None;
            for_each_item(array, start, end, |item| {
                if let Some(number) = Number::of(item) {
                    result = Some(result.map_or(number, |result| result.reduce(number, reduction)));
                }
            });
            match result {
                Some(number) => reply.bulk(number.long().format_general().as_bytes()),
                None => reply.null(),
            }
        }
        Operation::Integers(reduce) => {
            let mut result: Option<i64> = None;
            for_each_item(array, start, end, |item| {
                if let Some(number) = Number::of(item).and_then(Number::integer_part) {
                    result = Some(result.map_or(number, |result| reduce(result, number)));
                }
            });
            match result {
                Some(number) => reply.int(number),
                None => reply.null(),
            }
        }
        Operation::Match(value) => {
            let mut digits = itoa::Buffer::new();
            for_each_item(array, start, end, |item| count += i64::from(*item.text_in(&mut digits) == *value));
            reply.int(count);
        }
        Operation::Used => {
            for_each_item(array, start, end, |_| count += 1);
            reply.int(count);
        }
    }
    Ok(Outcome::Done)
}

/// Visits the elements from `start` to `end` in that direction, on which the rounding of a sum depends.
fn for_each_item(array: Option<&Array>, start: u64, end: u64, mut visit: impl FnMut(Item<'_>)) {
    let Some(array) = array else { return };
    let (indexes, order) = range(start, end);
    array.visit(indexes, order, |_, item| {
        visit(item);
        ControlFlow::Continue(())
    });
}
