//! Reads of exact paths, and the count of paths.

use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};

use super::{READ, lookup, parse_groups, reply_fields, reply_values};

pub(super) const PHGET: Command = Command {
    info: CommandInfo {
        name: "phget",
        arity: Arity::AtLeast(4),
        complexity: "O(log N + F) for N paths and F requested fields",
        summary: "Reads fields of one path in a path hash.",
        flags: Flags::READONLY.or(Flags::FAST),
        arguments: &[key("key", 0), string("path"), string("field").multiple()],
        ..READ
    },
    handler: Handler::Data(phget),
};

pub(super) const PHMGET: Command = Command {
    info: CommandInfo {
        name: "phmget",
        arity: Arity::AtLeast(6),
        complexity: "O(P log N + F) for N paths, P requested paths and F requested fields",
        summary: "Reads fields of several paths in a path hash, as one flat array.",
        flags: Flags::READONLY.or(Flags::FAST),
        arguments: &[
            key("key", 0),
            block("group", &[string("path"), integer("numfields").token("FIELDS"), string("field").multiple()])
                .multiple(),
        ],
        ..READ
    },
    handler: Handler::Data(phmget),
};

pub(super) const PHGETALL: Command = Command {
    info: CommandInfo {
        name: "phgetall",
        arity: Arity::Exactly(3),
        complexity: "O(log N + F) for N paths and F fields of the path",
        summary: "Reads all fields and values of one path in a path hash.",
        arguments: &[key("key", 0), string("path")],
        tips: &["nondeterministic_output_order"],
        ..READ
    },
    handler: Handler::Data(phgetall),
};

pub(super) const PHPATHEXISTS: Command = Command {
    info: CommandInfo {
        name: "phpathexists",
        arity: Arity::Exactly(3),
        complexity: "O(log N) for N paths",
        summary: "Checks whether a path hash has exactly this path.",
        flags: Flags::READONLY.or(Flags::FAST),
        arguments: &[key("key", 0), string("path")],
        ..READ
    },
    handler: Handler::Data(phpathexists),
};

pub(super) const PHPATHCOUNT: Command = Command {
    info: CommandInfo {
        name: "phpathcount",
        arity: Arity::AtLeast(2),
        complexity: "O(1), or with a prefix O(log N + M) for N paths and M matches",
        summary: "Counts the paths of a path hash, or those that begin with a prefix.",
        arguments: &[key("key", 0), string("prefix").token("PREFIX").optional()],
        ..READ
    },
    handler: Handler::Data(phpathcount),
};

fn phget(cx: &mut DataContext<'_>) -> CommandResult {
    let fields = lookup(&mut cx.db, cx.argv[1])?.and_then(|paths| paths.get(cx.argv[2]));
    let names = &cx.argv[3..];
    cx.reply.array(names.len());
    reply_values(&mut cx.reply, fields, names);
    Ok(Outcome::Done)
}

fn phmget(cx: &mut DataContext<'_>) -> CommandResult {
    let groups = parse_groups(cx.argv, 1)?;
    let paths = lookup(&mut cx.db, cx.argv[1])?;
    cx.reply.array(groups.iter().map(|group| group.words.len()).sum());
    for group in groups {
        reply_values(&mut cx.reply, paths.and_then(|paths| paths.get(group.path)), group.words);
    }
    Ok(Outcome::Done)
}

fn phgetall(cx: &mut DataContext<'_>) -> CommandResult {
    match lookup(&mut cx.db, cx.argv[1])?.and_then(|paths| paths.get(cx.argv[2])) {
        Some(fields) => reply_fields(&mut cx.reply, fields),
        None => cx.reply.map(0),
    }
    Ok(Outcome::Done)
}

fn phpathexists(cx: &mut DataContext<'_>) -> CommandResult {
    let fields = lookup(&mut cx.db, cx.argv[1])?.and_then(|paths| paths.get(cx.argv[2]));
    cx.reply.int(i64::from(fields.is_some()));
    Ok(Outcome::Done)
}

fn phpathcount(cx: &mut DataContext<'_>) -> CommandResult {
    let prefix = match cx.argv[2..] {
        [] => &[],
        [word, prefix] if word.eq_ignore_ascii_case(b"PREFIX") => prefix,
        _ => return Err(CommandError::Syntax),
    };
    let count = match lookup(&mut cx.db, cx.argv[1])? {
        None => 0,
        Some(paths) if prefix.is_empty() => paths.len(),
        Some(paths) => paths.with_prefix(prefix, None).count(),
    };
    cx.reply.int(count as i64);
    Ok(Outcome::Done)
}
