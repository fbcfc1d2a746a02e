//! Commands on the elements of JSON arrays.

use std::ops::Range;

use crate::base::number::parse_i64;
use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::types::json::{Budget, Container, Document, Error, Growth, Path, Value};

use super::inspect::read_matches;
use super::reply::{self, Format};
use super::{
    GROWING_WRITE, READ, Update, WRITE, last_result, no_path, parse_operand, parse_value, path_at, wrong_arity,
    wrong_value_type,
};

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[JSON_ARRAPPEND, JSON_ARRINDEX, JSON_ARRINSERT, JSON_ARRPOP, JSON_ARRTRIM];

const NOT_AN_ARRAY: &str = " or not an array";
/// Inserting an element is charged to the command's work budget like copying this many bytes.
const INSERTION_BYTES: usize = 64;

const JSON_ARRAPPEND: Command = Command {
    info: CommandInfo {
        name: "json.arrappend",
        arity: Arity::AtLeast(4),
        complexity: "O(log N) for each value and array, N the length of the array",
        summary: "Appends values to the arrays at a path.",
        arguments: &[key("key", 0), string("path"), string("value").multiple()],
        ..GROWING_WRITE
    },
    handler: Handler::Data(json_arrappend),
};
fn json_arrappend(cx: &mut DataContext<'_>) -> CommandResult {
    let lengths = insert(cx, None, "json.arrappend")?;
    reply_lengths(cx, lengths, cx.argv[2])
}

const JSON_ARRINSERT: Command = Command {
    info: CommandInfo {
        name: "json.arrinsert",
        arity: Arity::AtLeast(5),
        summary: "Inserts values before an index of the arrays at a path.",
        arguments: &[key("key", 0), string("path"), integer("index"), string("value").multiple()],
        ..JSON_ARRAPPEND.info
    },
    handler: Handler::Data(json_arrinsert),
};
fn json_arrinsert(cx: &mut DataContext<'_>) -> CommandResult {
    let lengths = insert(cx, Some(parse_index(cx.argv[3])?), "json.arrinsert")?;
    reply_lengths(cx, lengths, &Path::normalize(cx.argv[2]))
}

/// Inserts the values that follow the index argument, or appends those that follow the path.
fn insert(
    cx: &mut DataContext<'_>,
    index: Option<i64>,
    event: &'static str,
) -> Result<Vec<Option<usize>>, CommandError> {
    let first = 3 + usize::from(index.is_some());
    let values = (first..cx.argv.len()).map(|at| parse_value(cx, at)).collect::<Result<Vec<_>, _>>()?;
    let growth = Growth {
        bytes: values.iter().map(|value| value.size() + INSERTION_BYTES).sum(),
        depth: 1 + values.iter().map(|value| value.value().depth()).max().unwrap_or(0),
    };
    let mut is_first_array = true;
    Update { path: cx.argv[2], applies: is_array, growth, event }.run(cx, |array, _| {
        let len = len_of(array);
        let start = index.map_or(len, |index| resolve_index(index, len));
        if !(0..=len).contains(&start) {
            return Err(CommandError::err("index out of bounds"));
        }
        for (position, value) in (start as usize..).zip(&values) {
            array.insert(position, if is_first_array { value.clone() } else { value.deep_copy() });
        }
        is_first_array = false;
        Ok(len as usize + values.len())
    })
}

const JSON_ARRPOP: Command = Command {
    info: CommandInfo {
        name: "json.arrpop",
        arity: Arity::AtLeast(2),
        complexity: "O(log N) for each array, N its length",
        summary: "Removes and returns an element of the arrays at a path.",
        arguments: &[key("key", 0), block("path", &[string("path"), integer("index").optional()]).optional()],
        ..WRITE
    },
    handler: Handler::Data(json_arrpop),
};
fn json_arrpop(cx: &mut DataContext<'_>) -> CommandResult {
    let (format_name, args) = match &cx.argv[2..] {
        [keyword, name, args @ ..] if keyword.eq_ignore_ascii_case(b"FORMAT") => (Some(*name), args),
        args => (None, args),
    };
    // FORMAT requires RESP3, which neither a replication link nor the AOF uses.
    let format = match format_name {
        Some(name) if !cx.is_repeated() => Format::parse(&cx.reply, name, "STRINGS")?,
        _ => Format::Text,
    };
    // RedisJSON treats a malformed index as the default.
    let path = path_at(args, 0);
    let index = args.get(1).and_then(|arg| parse_index(arg).ok()).unwrap_or(-1);
    if format != Format::Text && Path::is_legacy_text(path) {
        return Err(CommandError::coded("Legacy paths are supported only with FORMAT STRINGS"));
    }
    let update = Update { path, applies: is_array, growth: Growth::default(), event: "json.arrpop" };
    let popped = update.run(cx, |array, _| {
        let len = len_of(array);
        Ok((len > 0).then(|| {
            let position = resolve_index(index, len).clamp(0, len - 1) as usize;
            let element = array.child(position);
            array.remove_range(position..position + 1);
            element
        }))
    })?;
    if format_name.is_some() && popped.iter().any(Option::is_some) && !cx.propagation.is_rewritten() {
        // A legacy path named FORMAT would be parsed as the option on replay, so it is normalized.
        let path = if path.eq_ignore_ascii_case(b"FORMAT") { Path::normalize(path) } else { path.into() };
        let key = cx.argv[1];
        cx.propagate_as(&[b"JSON.ARRPOP", key, &path, index.to_string().as_bytes()]);
    }
    let write = |reply: &mut Reply<'_>, element: Option<Document>| match element {
        Some(element) => format.write(reply, element.value()),
        None => reply.null(),
    };
    if Path::is_legacy_text(path) {
        write(&mut cx.reply, last_result(popped, path, NOT_AN_ARRAY)?);
    } else {
        reply::each(&mut cx.reply, popped, write);
    }
    Ok(Outcome::Done)
}

const JSON_ARRTRIM: Command = Command {
    info: CommandInfo {
        name: "json.arrtrim",
        arity: Arity::AtLeast(5),
        complexity: "O(N), N the size of the removed elements",
        summary: "Keeps an inclusive range of the arrays at a path.",
        arguments: &[key("key", 0), string("path"), integer("start"), integer("stop")],
        ..WRITE
    },
    handler: Handler::Data(json_arrtrim),
};
fn json_arrtrim(cx: &mut DataContext<'_>) -> CommandResult {
    let path = cx.argv[2];
    let start = parse_index(cx.argv[3])?;
    let stop = parse_index(cx.argv[4])?;
    let update = Update { path, applies: is_array, growth: Growth::default(), event: "json.arrtrim" };
    let lengths = update.run(cx, |array, _| {
        let len = len_of(array);
        let end = resolve_index(stop, len).max(0).min(len - 1) + 1;
        let kept = resolve_index(start, len).clamp(0, end) as usize..end as usize;
        array.remove_range(kept.end..len as usize);
        array.remove_range(0..kept.start);
        Ok(kept.len())
    })?;
    reply_lengths(cx, lengths, &Path::normalize(path))
}

const JSON_ARRINDEX: Command = Command {
    info: CommandInfo {
        name: "json.arrindex",
        arity: Arity::AtLeast(4),
        complexity: "O(N), N the size of the arrays",
        summary: "Returns the first index of a value in the arrays at a path.",
        arguments: &[
            key("key", 0),
            string("path"),
            string("value"),
            block("range", &[integer("start"), integer("stop").optional()]).optional(),
        ],
        ..READ
    },
    handler: Handler::Data(json_arrindex),
};
fn json_arrindex(cx: &mut DataContext<'_>) -> CommandResult {
    let path = cx.argv[2];
    let wanted = parse_operand(cx.argv[3])?;
    let index_at = |at: usize| cx.argv.get(at).map_or(Ok(0), |arg| parse_index(arg));
    let start = index_at(4)?;
    let stop = index_at(5)?;
    if cx.argv.len() > 6 {
        return Err(wrong_arity(cx.argv));
    }
    let replied = read_matches(cx, 1, path, |reply, values, budget| {
        let mut search = |value: &Value<'_>| {
            let search = |array| position_of(array, wanted.value(), search_range(array, start, stop), budget);
            value.as_array().map(search).transpose()
        };
        if Path::is_legacy_text(path) {
            let first = values.first().ok_or_else(|| no_path(&Path::normalize(path), ""))?;
            reply.int(search(first)?.ok_or_else(|| wrong_value_type("array", first.type_name()))?);
        } else {
            let positions = values.iter().map(search).collect::<Result<Vec<_>, _>>()?;
            reply::each(reply, positions, |reply, position| reply.int(position));
        }
        Ok(())
    })?;
    replied.map(|()| Outcome::Done).ok_or_else(|| no_path(path, ""))
}

/// `stop` is exclusive, and 0 means the end. A `start` beyond the end means the last element.
fn search_range(array: Container<'_>, start: i64, stop: i64) -> Range<usize> {
    let len = array.len() as i64;
    let end = if stop == 0 { len } else { resolve_index(stop, len).clamp(0, len) };
    resolve_index(start, len).min(len - 1).max(0) as usize..end as usize
}

/// The index of the value within the range, or -1 if the range does not contain it.
fn position_of(
    array: Container<'_>,
    wanted: Value<'_>,
    range: Range<usize>,
    budget: &mut Budget,
) -> Result<i64, Error> {
    for (position, (_, element)) in range.clone().zip(array.items_from(range.start)) {
        if element.equals(wanted, budget)? {
            return Ok(position as i64);
        }
    }
    Ok(-1)
}

/// `quoted_path` is the form of the path that an error message shows.
fn reply_lengths(cx: &mut DataContext<'_>, lengths: Vec<Option<usize>>, quoted_path: &[u8]) -> CommandResult {
    if Path::is_legacy_text(cx.argv[2]) {
        let last = lengths.into_iter().flatten().last();
        reply::count(&mut cx.reply, last.ok_or_else(|| no_path(quoted_path, NOT_AN_ARRAY))?);
    } else {
        reply::each(&mut cx.reply, lengths, reply::count);
    }
    Ok(Outcome::Done)
}

fn is_array(value: Value<'_>) -> bool {
    value.as_array().is_some()
}

fn len_of(array: &Document) -> i64 {
    array.value().as_array().map_or(0, |array| array.len() as i64)
}

/// A negative index counts from the end. The result may be out of range.
fn resolve_index(index: i64, len: i64) -> i64 {
    if index < 0 { len + index } else { index }
}

fn parse_index(arg: &[u8]) -> Result<i64, CommandError> {
    parse_i64(arg).ok_or(CommandError::coded("Couldn't parse as integer"))
}
