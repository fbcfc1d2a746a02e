//! The command reference of the console's command line. It comes from the static declarations, because COMMAND DOCS would
//! stall the event loop.

use serde::Serialize;

use crate::commands::{FAMILIES, of_sentinel};
use crate::spec::{ArgKind, Argument, Categories, CommandInfo, Flags, KeyFlags};

/// Administrative commands and subcommands that only read.
const INSPECTIONS: &[&str] = &[
    "get",
    "list",
    "len",
    "help",
    "info",
    "role",
    "lastsave",
    "latest",
    "history",
    "histogram",
    "graph",
    "doctor",
    "getuser",
    "users",
    "dryrun",
    "master",
    "masters",
    "replicas",
    "slaves",
    "sentinels",
    "myid",
    "ckquorum",
    "get-master-addr-by-name",
    "getslotmigrations",
];
/// Commands and subcommands that can destroy data, although their declarations do not imply it.
const DESTRUCTIVE: &[&str] = &[
    "flush",
    "delete",
    "restore",
    "kill",
    "eval",
    "evalsha",
    "fcall",
    "expire",
    "pexpire",
    "expireat",
    "pexpireat",
    "hexpire",
    "hpexpire",
    "hexpireat",
    "hpexpireat",
    "sexpire",
    "spexpire",
    "sexpireat",
    "spexpireat",
    "saddex",
    "vrem",
    "getex",
    "hgetex",
    "xadd",
    "load",
    "arring",
];

/// Commands whose purpose is to set a value. The console asks for no confirmation merely because they can overwrite one.
const ASSIGNMENTS: &[&str] = &["set", "setex", "psetex", "setnx", "mset", "msetex", "msetnx", "cache.set"];

#[derive(Serialize)]
pub(super) struct Help {
    name: String,
    syntax: String,
    summary: &'static str,
    group: &'static str,
    complexity: &'static str,
    needs_confirmation: bool,
}

pub(super) fn commands(mode: &str) -> Vec<Help> {
    let commands: Vec<_> =
        if mode == "sentinel" { of_sentinel().collect() } else { FAMILIES.iter().copied().flatten().collect() };
    let mut all = Vec::new();
    for command in commands {
        all.push(Help::of(command.info.name, &command.info));
        for sub in command.handler.subcommands() {
            all.push(Help::of(&format!("{} {}", command.info.name, sub.info.name), &sub.info));
        }
    }
    all
}

impl Help {
    fn of(name: &str, info: &CommandInfo) -> Help {
        let is_dangerous = info.flags.has(Flags::ADMIN) || info.all_categories().has(Categories::DANGEROUS);
        let deletes = info.keys.iter().any(|key| key.flags.has(KeyFlags::RM.or(KeyFlags::DELETE)));
        let overwrites = info.keys.iter().any(|key| key.flags.has(KeyFlags::OW)) && !ASSIGNMENTS.contains(&info.name);
        Help {
            name: name.to_uppercase(),
            syntax: join(info.arguments, " "),
            summary: info.summary,
            group: info.group.name(),
            complexity: info.complexity,
            needs_confirmation: deletes
                || overwrites
                || DESTRUCTIVE.contains(&info.name)
                || (is_dangerous && !INSPECTIONS.contains(&info.name)),
        }
    }
}

fn join(arguments: &[Argument], separator: &str) -> String {
    arguments.iter().map(syntax).collect::<Vec<_>>().join(separator)
}

fn syntax(argument: &Argument) -> String {
    let value = match argument.kind {
        ArgKind::PureToken => String::new(),
        ArgKind::OneOf(choices) if argument.is_optional && argument.token.is_none() => join(choices, " | "),
        ArgKind::OneOf(choices) => format!("<{}>", join(choices, " | ")),
        ArgKind::Block(parts) => join(parts, " "),
        _ => argument.display.unwrap_or(argument.name).to_owned(),
    };
    let mut text = format!("{} {value}", argument.token.unwrap_or_default()).trim().to_owned();
    if argument.is_multiple {
        text = format!("{text} [{} ...]", if argument.is_multiple_token { &text } else { &value });
    }
    if argument.is_optional { format!("[{text}]") } else { text }
}
