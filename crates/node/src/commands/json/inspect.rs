//! Commands that describe values. They differ in how they report a missing key, a missing path and a wrong type.

use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::types::json::{Budget, Container, Path, Value};

use super::{
    KEY_AND_OPTIONAL_PATH, READ, READ_KEY, budget, lookup, no_key, no_path, path_at, reply, wrong_arity,
    wrong_value_type,
};

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[JSON_ARRLEN, JSON_DEBUG, JSON_OBJKEYS, JSON_OBJLEN, JSON_STRLEN, JSON_TYPE];

const JSON_TYPE: Command = Command {
    info: CommandInfo {
        name: "json.type",
        arity: Arity::AtLeast(2),
        summary: "Returns the types of the values at a path.",
        arguments: KEY_AND_OPTIONAL_PATH,
        ..READ
    },
    handler: Handler::Data(json_type),
};
fn json_type(cx: &mut DataContext<'_>) -> CommandResult {
    let path = path_at(cx.argv, 2);
    let names: Option<Vec<&str>> =
        read_matches(cx, 1, path, |_, values, _| Ok(values.iter().map(|value| value.type_name()).collect()))?;
    if cx.reply.is_resp3() {
        cx.reply.array(1);
    }
    match (names.as_deref(), Path::is_legacy_text(path)) {
        (None, _) | (Some([]), true) => cx.reply.null(),
        (Some([first, ..]), true) => cx.reply.bulk(first.as_bytes()),
        (Some(names), false) => {
            reply::each(&mut cx.reply, names.iter().map(Some), |reply, name| reply.bulk(name.as_bytes()));
        }
    }
    Ok(Outcome::Done)
}

const JSON_STRLEN: Command = Command {
    info: CommandInfo {
        name: "json.strlen",
        arity: Arity::AtLeast(2),
        summary: "Returns the lengths in bytes of the strings at a path.",
        arguments: KEY_AND_OPTIONAL_PATH,
        ..READ
    },
    handler: Handler::Data(json_strlen),
};
fn json_strlen(cx: &mut DataContext<'_>) -> CommandResult {
    let path = path_at(cx.argv, 2);
    let length = |value: Value<'_>| value.as_string().map(<[u8]>::len);
    reply_lengths(cx, length, no_key, |found| match found {
        Some(value) => Some(wrong_value_type("string", value.type_name())),
        None => Some(no_path(&Path::normalize(path), "")),
    })
}

const JSON_ARRLEN: Command = Command {
    info: CommandInfo {
        name: "json.arrlen",
        arity: Arity::AtLeast(2),
        summary: "Returns the lengths of the arrays at a path.",
        arguments: KEY_AND_OPTIONAL_PATH,
        ..READ
    },
    handler: Handler::Data(json_arrlen),
};
fn json_arrlen(cx: &mut DataContext<'_>) -> CommandResult {
    let path = path_at(cx.argv, 2);
    let length = |value: Value<'_>| value.as_array().map(Container::len);
    reply_lengths(cx, length, no_key, |found| Some(no_path(path, found.map_or("", |_| " or not an array"))))
}

const JSON_OBJLEN: Command = Command {
    info: CommandInfo {
        name: "json.objlen",
        arity: Arity::AtLeast(2),
        summary: "Returns the numbers of members of the objects at a path.",
        arguments: KEY_AND_OPTIONAL_PATH,
        ..READ
    },
    handler: Handler::Data(json_objlen),
};
fn json_objlen(cx: &mut DataContext<'_>) -> CommandResult {
    let path = path_at(cx.argv, 2);
    let length = |value: Value<'_>| value.as_object().map(Container::len);
    let no_key = || no_path(path, " or not an object");
    reply_lengths(cx, length, no_key, |found| found.map(|value| wrong_value_type("object", value.type_name())))
}

const JSON_OBJKEYS: Command = Command {
    info: CommandInfo {
        name: "json.objkeys",
        arity: Arity::AtLeast(2),
        complexity: "O(N), N the number of members, or the size of the document for a path with wildcards or filters",
        summary: "Returns the member names of the objects at a path.",
        arguments: KEY_AND_OPTIONAL_PATH,
        ..READ
    },
    handler: Handler::Data(json_objkeys),
};
fn json_objkeys(cx: &mut DataContext<'_>) -> CommandResult {
    let path = path_at(cx.argv, 2);
    let write_names = |reply: &mut Reply<'_>, object: Container<'_>| {
        reply.array(object.len());
        for (name, _) in object.items() {
            reply.bulk(name);
        }
    };
    let replied = read_matches(cx, 1, path, |reply, values, budget| {
        for object in values.iter().filter_map(|value| value.as_object()) {
            budget.spend_bytes(object.items().map(|(name, _)| name.len() + 8).sum())?;
        }
        match (values.first(), Path::is_legacy_text(path)) {
            (_, false) => reply::each(reply, values.iter().map(|value| value.as_object()), write_names),
            (Some(Value::Object(object)), true) => write_names(reply, *object),
            (Some(_), true) => return Err(no_path(&Path::normalize(path), " or not an object")),
            (None, true) => reply.null(),
        }
        Ok(())
    })?;
    if replied.is_some() { Ok(Outcome::Done) } else { reply_no_key(cx, path, no_key) }
}

const JSON_DEBUG: Command = Command {
    info: CommandInfo {
        name: "json.debug",
        arity: Arity::AtLeast(2),
        summary: "Returns the memory usage of the values at a path.",
        keys: &[KeySpec::at(2, READ_KEY)],
        arguments: &[oneof(
            "subcommand",
            &[token("help", "HELP"), block("memory", KEY_AND_OPTIONAL_PATH).token("MEMORY")],
        )],
        ..READ
    },
    handler: Handler::Data(json_debug),
};
fn json_debug(cx: &mut DataContext<'_>) -> CommandResult {
    match cx.argv[1].to_ascii_lowercase().as_slice() {
        b"memory" if cx.argv.len() > 2 => debug_memory(cx),
        b"memory" => Err(wrong_arity(cx.argv)),
        b"help" => {
            cx.reply.array(2);
            cx.reply.bulk(b"MEMORY <key> [path] - returns the memory usage of a value in bytes");
            cx.reply.bulk(b"HELP                - lists the subcommands");
            Ok(Outcome::Done)
        }
        _ => Err(CommandError::err("unknown subcommand - try `JSON.DEBUG HELP`")),
    }
}

fn debug_memory(cx: &mut DataContext<'_>) -> CommandResult {
    let path = path_at(cx.argv, 3);
    let sizes: Option<Vec<usize>> =
        read_matches(cx, 2, path, |_, values, _| Ok(values.iter().map(|value| value.size()).collect()))?;
    match (sizes, Path::is_legacy_text(path)) {
        (None, true) => cx.reply.int(0),
        (Some(sizes), true) => {
            reply::count(&mut cx.reply, *sizes.first().ok_or_else(|| no_path(&Path::normalize(path), ""))?);
        }
        (sizes, false) => reply::each(&mut cx.reply, sizes.unwrap_or_default().into_iter().map(Some), reply::count),
    }
    Ok(Outcome::Done)
}

/// Calls `read` with the matches of a path in the document of the key at `key_index`. None if the key does not exist.
pub(super) fn read_matches<R>(
    cx: &mut DataContext<'_>,
    key_index: usize,
    path: &[u8],
    read: impl FnOnce(&mut Reply<'_>, &[Value<'_>], &mut Budget) -> Result<R, CommandError>,
) -> Result<Option<R>, CommandError> {
    let mut budget = budget(cx);
    let Some(document) = lookup(&mut cx.db, cx.argv[key_index])? else { return Ok(None) };
    budget.add_input(document.size());
    let path = Path::parse(path)?;
    let values = path.select(document.value(), &mut budget)?;
    read(&mut cx.reply, &values, &mut budget).map(Some)
}

/// Replies with the length of each match. For a legacy path whose first match is missing or has no length,
/// `legacy_error` is called with that match; if it returns no error, the reply is null.
fn reply_lengths(
    cx: &mut DataContext<'_>,
    length: fn(Value<'_>) -> Option<usize>,
    no_key: impl FnOnce() -> CommandError,
    legacy_error: impl FnOnce(Option<Value<'_>>) -> Option<CommandError>,
) -> CommandResult {
    let path = path_at(cx.argv, 2);
    let replied = read_matches(cx, 1, path, |reply, values, _| {
        let first = values.first().copied();
        if !Path::is_legacy_text(path) {
            reply::each(reply, values.iter().copied().map(length), reply::count);
        } else if let Some(len) = first.and_then(length) {
            reply::count(reply, len);
        } else {
            legacy_error(first).map_or(Ok(()), Err)?;
            reply.null();
        }
        Ok(())
    })?;
    if replied.is_some() { Ok(Outcome::Done) } else { reply_no_key(cx, path, no_key) }
}

/// A missing key is null for a legacy path, and an error for a JSONPath.
fn reply_no_key(cx: &mut DataContext<'_>, path: &[u8], error: impl FnOnce() -> CommandError) -> CommandResult {
    if !Path::is_legacy_text(path) {
        return Err(error());
    }
    cx.reply.null();
    Ok(Outcome::Done)
}
