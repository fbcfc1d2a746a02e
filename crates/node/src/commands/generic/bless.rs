//! BLESS: exempts keys from eviction.

use super::scan::{Walk, reply_page};
use crate::commands::help;
use crate::keyspace::Notify;
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::Args;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};

const FLAG: Argument = token("no-evict", "NO-EVICT");
const SUBCOMMAND: CommandInfo = CommandInfo {
    since: "8.12.0",
    group: Group::Generic,
    complexity: "O(1)",
    categories: Categories::KEYSPACE,
    ..INFO
};

pub(super) const BLESS: Command = Command {
    info: CommandInfo {
        name: "bless",
        arity: Arity::AtLeast(2),
        since: "8.12.0",
        group: Group::Generic,
        complexity: "Depends on subcommand.",
        summary: "Groups the subcommands that exempt keys from eviction.",
        ..INFO
    },
    handler: Handler::Container(&[CLEAR, GET, HELP, SCAN, SET]),
};

const CLEAR: Command = Command {
    info: CommandInfo {
        name: "clear",
        arity: Arity::Exactly(4),
        summary: "Makes a key evictable again.",
        flags: Flags::FAST.or(Flags::WRITE),
        categories: Categories::DANGEROUS,
        keys: &[KeySpec::at(2, KeyFlags::RW.or(KeyFlags::UPDATE))],
        arguments: &[key("key", 0), FLAG],
        ..SUBCOMMAND
    },
    handler: Handler::Data(|cx| change(cx, false)),
};

const SET: Command = Command {
    info: CommandInfo {
        name: "set",
        summary: "Exempts a key from eviction.",
        flags: CLEAR.info.flags.or(Flags::DENYOOM),
        ..CLEAR.info
    },
    handler: Handler::Data(|cx| change(cx, true)),
};
fn change(cx: &mut DataContext<'_>, is_blessed: bool) -> CommandResult {
    let key = cx.argv[2];
    check_flag(cx.argv[3])?;
    let differs = cx.db.peek(key).ok_or(CommandError::NoSuchKey)?.is_blessed() != is_blessed;
    if differs {
        if is_blessed {
            cx.check_replicas(Feature::BlessedKeys, "BLESS")?;
        }
        cx.db.set_blessed(key, is_blessed);
        cx.db.modified(key);
        cx.db.notify(Notify::GENERIC, if is_blessed { "bless" } else { "unbless" }, key);
    }
    cx.reply.int(differs.into());
    Ok(Outcome::Done)
}

const GET: Command = Command {
    info: CommandInfo {
        name: "get",
        arity: Arity::Exactly(3),
        summary: "Lists the blessings of a key.",
        flags: Flags::FAST,
        keys: &[KeySpec::at(2, KeyFlags::RO)],
        arguments: &[key("key", 0)],
        ..SUBCOMMAND
    },
    handler: Handler::Data(get),
};
fn get(cx: &mut DataContext<'_>) -> CommandResult {
    let is_blessed = cx.db.lookup_object(cx.argv[2]).ok_or(CommandError::NoSuchKey)?.is_blessed();
    cx.reply.array(is_blessed.into());
    if is_blessed {
        cx.reply.bulk(b"NO-EVICT");
    }
    Ok(Outcome::Done)
}

const SCAN: Command = Command {
    info: CommandInfo {
        name: "scan",
        arity: Arity::AtLeast(4),
        complexity: "O(1) for each call, O(N) for a whole iteration, N the number of keys",
        summary: "Iterates over the keys that are exempt from eviction.",
        properties: Properties::LISTS_KEYS,
        arguments: &[integer("cursor"), FLAG, integer("count").token("COUNT").optional()],
        tips: &["nondeterministic_output", "request_policy:special", "response_policy:special"],
        ..SUBCOMMAND
    },
    handler: Handler::Data(|cx| {
        check_flag(cx.argv[3])?;
        // Only commands with the flag `readonly` are assumed to reveal every key.
        cx.db.keyspace().unsynced.see_all();
        let argv = cx.argv;
        reply_page(cx, argv[2], || Walk::parse_blessed(Args::new(argv, 4)))
    }),
};

const HELP: Command = Command {
    info: CommandInfo {
        name: "help",
        arity: Arity::Exactly(2),
        summary: "Lists the subcommands.",
        flags: Flags::LOADING.or(Flags::STALE),
        ..SUBCOMMAND
    },
    handler: Handler::Data(|cx| {
        help::write(
            &mut cx.reply,
            "BLESS",
            &[
                ("CLEAR <key> NO-EVICT", &["Makes the key evictable again."]),
                ("GET <key>", &["Lists the blessings of the key."]),
                ("SCAN <cursor> NO-EVICT [COUNT <count>]", &["Iterates over the keys that are exempt from eviction."]),
                ("SET <key> NO-EVICT", &["Exempts the key from eviction."]),
            ],
        );
        Ok(Outcome::Done)
    }),
};

/// Propagates the blessing of a key whose new value has been propagated as a deletion and further writes.
pub(in crate::commands) fn propagate_blessing(cx: &mut DataContext<'_>, key: &[u8]) {
    if cx.db.view(key).is_some_and(|entry| entry.is_blessed()) {
        cx.propagate_as(&[b"BLESS", b"SET", key, b"NO-EVICT"]);
    }
}

fn check_flag(word: &[u8]) -> Result<(), CommandError> {
    if word.eq_ignore_ascii_case(b"NO-EVICT") { Ok(()) } else { Err(CommandError::Syntax) }
}
