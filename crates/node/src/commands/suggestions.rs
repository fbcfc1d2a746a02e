//! The suggestion dictionaries of RediSearch. Unlike indexes, they are keys.

use crate::base::number::{format_f64, parse_f64, parse_i64};
use crate::keyspace::Notify;
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::Args;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::Type;
use crate::types::{Suggestions, module};

pub(super) const COMMANDS: &[Command] = &[FT_SUGADD, FT_SUGDEL, FT_SUGGET, FT_SUGLEN];

const PREFIX_CHARS_MAX: usize = 100;

const FT_SUGLEN: Command = Command {
    info: CommandInfo {
        name: "ft.suglen",
        arity: Arity::Exactly(2),
        group: Group::Module,
        complexity: "O(1)",
        summary: "Returns the number of suggestions in a dictionary.",
        flags: Flags::MODULE.or(Flags::READONLY),
        categories: Categories::SEARCH.or(Categories::READ),
        keys: &[KeySpec::first(KeyFlags::RO.or(KeyFlags::ACCESS))],
        arguments: &[key("key", 0)],
        ..INFO
    },
    handler: Handler::Data(suglen),
};
fn suglen(cx: &mut DataContext<'_>) -> CommandResult {
    let entry = cx.db.lookup_read(cx.argv[1]);
    let suggestions = entry.map(|entry| Suggestions::of(entry).ok_or(CommandError::WrongType)).transpose()?;
    cx.reply.int(suggestions.map_or(0, Suggestions::count) as i64);
    Ok(Outcome::Done)
}

const FT_SUGADD: Command = Command {
    info: CommandInfo {
        name: "ft.sugadd",
        arity: Arity::AtLeast(4),
        complexity: "O(log N), N the number of suggestions",
        summary: "Adds a suggestion to a dictionary, or changes its score.",
        flags: Flags::MODULE.or(Flags::WRITE).or(Flags::DENYOOM),
        categories: Categories::SEARCH.or(Categories::WRITE),
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::UPDATE))],
        arguments: &[
            key("key", 0),
            string("string"),
            double("score"),
            token("incr", "INCR").optional(),
            string("payload").token("PAYLOAD").optional(),
        ],
        ..FT_SUGLEN.info
    },
    handler: Handler::Data(sugadd),
};
fn sugadd(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let mut args = Args::new(cx.argv, 4);
    let mut increments = false;
    let mut payload = &[][..];
    while let Some(word) = args.next() {
        match &word.to_ascii_uppercase()[..] {
            b"INCR" => increments = true,
            b"PAYLOAD" => {
                payload = args
                    .next()
                    .ok_or(CommandError::coded("Invalid payload: Expected an argument, but none provided"))?
            }
            _ => return Err(CommandError::coded(format!("Unknown argument `{}`", word.escape_ascii()))),
        }
    }
    let weight = parse_f64(cx.argv[3]).ok_or(CommandError::err("invalid score"))? as f32;
    cx.check_replicas(Feature::TimeSeriesOrSuggestions, "Suggestions")?;
    let add =
        |suggestions: &mut Suggestions| (suggestions.add(cx.argv[2], weight, increments, payload), suggestions.count());
    let old_count = cx.db.view(key).and_then(Suggestions::of).map_or(0, Suggestions::count);
    let (has_changed, count) = match cx.db.lookup_write(key) {
        Some(mut entry) => add(module::write(&mut entry).ok_or(CommandError::WrongType)?),
        None => {
            let mut suggestions = Suggestions::default();
            let result = add(&mut suggestions);
            if result.0 {
                cx.db.add(key, Type::Suggestions, module::new_value(Box::new(suggestions)), None);
            }
            result
        }
    };
    if has_changed {
        cx.db.modified(key);
    }
    let is_new = count > old_count;
    if has_changed && weight == 0.0 && (is_new || !increments) {
        // A Redis replica is not known to store a score of zero, so increments sum to it.
        cx.propagate_as(&[b"FT.SUGADD", key, cx.argv[2], b"1", b"PAYLOAD", payload]);
        cx.propagate_as(&[b"FT.SUGADD", key, cx.argv[2], b"-1", b"INCR"]);
    }
    cx.reply.int(count as i64);
    Ok(Outcome::Done)
}

const FT_SUGDEL: Command = Command {
    info: CommandInfo {
        name: "ft.sugdel",
        arity: Arity::Exactly(3),
        summary: "Removes a suggestion from a dictionary.",
        flags: Flags::MODULE.or(Flags::WRITE),
        keys: &[KeySpec::first(KeyFlags::RW.or(KeyFlags::DELETE))],
        arguments: &[key("key", 0), string("string")],
        ..FT_SUGADD.info
    },
    handler: Handler::Data(sugdel),
};
fn sugdel(cx: &mut DataContext<'_>) -> CommandResult {
    let key = cx.argv[1];
    let mut left = None;
    if cx.db.lookup_read(key).is_some()
        && let Some(mut entry) = cx.db.lookup_write(key)
    {
        let suggestions: &mut Suggestions = module::write(&mut entry).ok_or(CommandError::WrongType)?;
        left = suggestions.remove(cx.argv[2]).then(|| suggestions.count());
    }
    if left == Some(0) {
        cx.db.delete(key);
        cx.db.notify(Notify::GENERIC, "del", key);
    }
    if left.is_some() {
        cx.db.modified(key);
    }
    cx.reply.int(left.is_some().into());
    Ok(Outcome::Done)
}

const FT_SUGGET: Command = Command {
    info: CommandInfo {
        name: "ft.sugget",
        arity: Arity::AtLeast(3),
        complexity: "O(N), N the number of suggestions that match",
        summary: "Returns the best suggestions for a prefix.",
        arguments: &[
            key("key", 0),
            string("prefix"),
            token("fuzzy", "FUZZY").optional(),
            token("withscores", "WITHSCORES").optional(),
            token("withpayloads", "WITHPAYLOADS").optional(),
            integer("max").token("MAX").optional(),
        ],
        ..FT_SUGLEN.info
    },
    handler: Handler::Data(sugget),
};
fn sugget(cx: &mut DataContext<'_>) -> CommandResult {
    let prefix = cx.argv[2];
    let mut args = Args::new(cx.argv, 3);
    let mut count = 5;
    let [mut is_fuzzy, mut has_scores, mut has_payloads, mut trims] = [false; 4];
    if String::from_utf8_lossy(prefix).chars().count() > PREFIX_CHARS_MAX {
        return Err(CommandError::coded("Invalid query length"));
    }
    while let Some(word) = args.next() {
        match &word.to_ascii_uppercase()[..] {
            b"FUZZY" => is_fuzzy = true,
            b"WITHSCORES" => has_scores = true,
            b"WITHPAYLOADS" => has_payloads = true,
            b"TRIM" => trims = true,
            b"OPTIMIZE" => {}
            b"MAX" => {
                count = args
                    .next()
                    .and_then(parse_i64)
                    .ok_or(CommandError::coded("MAX: Could not convert argument to expected type"))?;
                if count < 1 {
                    return Err(CommandError::coded("MAX: Value is outside acceptable bounds"));
                }
            }
            _ => return Err(CommandError::coded(format!("Unrecognized argument: {}", word.escape_ascii()))),
        }
    }
    let mut found = match cx.db.lookup_read(cx.argv[1]) {
        Some(entry) => {
            Suggestions::of(entry).ok_or(CommandError::WrongType)?.complete(prefix, is_fuzzy, count as usize)
        }
        None => Vec::new(),
    };
    if let Some(&(_, best)) = found.first().filter(|first| trims && first.1 > 0.0) {
        found.retain(|(_, score)| *score >= best / 10.0);
    }
    cx.reply.array(found.len() * (1 + usize::from(has_scores) + usize::from(has_payloads)));
    for (suggestion, score) in found {
        cx.reply.bulk(suggestion.text());
        if has_scores {
            cx.reply.double_text(format_f64(score.into()).as_bytes());
        }
        match suggestion.payload() {
            _ if !has_payloads => {}
            [] => cx.reply.null(),
            payload => cx.reply.bulk(payload),
        }
    }
    Ok(Outcome::Done)
}
