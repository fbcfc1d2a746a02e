//! Commands for synonyms and spelling dictionaries.

use crate::search::WordChange;
use crate::service::search::access::Caller;
use crate::service::search::vocabulary::{change_words, dump_dictionary, dump_synonyms};
use crate::spec::*;
use crate::state::{ClientFlags, Command, CommandResult, Handler, ServerContext};

use super::{GROWING_WRITE, READ, WRITE, idempotent, is_replayed};

pub(crate) const COMMANDS: &[Command] = &[
    FT_SYNUPDATE,
    FT_SYNDUMP,
    FT_DICTADD,
    FT_DICTDEL,
    FT_DICTDUMP,
    idempotent("_ft.synupdate", FT_SYNUPDATE, |cx| change(cx, WordChange::Synonyms)),
    idempotent("_ft.dictadd", FT_DICTADD, |cx| change(cx, WordChange::Add)),
    idempotent("_ft.dictdel", FT_DICTDEL, |cx| change(cx, WordChange::Delete)),
];

const FT_SYNUPDATE: Command = Command {
    info: CommandInfo {
        name: "ft.synupdate",
        arity: Arity::AtLeast(4),
        complexity: "O(N), N the number of terms",
        summary: "Adds terms to a synonym group.",
        arguments: &[
            string("index"),
            string("group"),
            token("skipinitialscan", "SKIPINITIALSCAN").optional(),
            string("term").multiple(),
        ],
        ..GROWING_WRITE
    },
    handler: Handler::Server(|cx| change(cx, WordChange::Synonyms)),
};

const FT_SYNDUMP: Command = Command {
    info: CommandInfo {
        name: "ft.syndump",
        arity: Arity::Exactly(2),
        complexity: "O(N), N the number of synonyms",
        summary: "Returns the synonyms of an index with their groups.",
        arguments: &[string("index")],
        ..READ
    },
    handler: Handler::Server(dump_synonyms),
};

const FT_DICTADD: Command = Command {
    info: CommandInfo {
        name: "ft.dictadd",
        arity: Arity::AtLeast(3),
        complexity: "O(N), N the number of words given",
        summary: "Adds words to a spelling dictionary.",
        arguments: &[string("dictionary"), string("word").multiple()],
        ..GROWING_WRITE
    },
    handler: Handler::Server(|cx| change(cx, WordChange::Add)),
};

const FT_DICTDEL: Command = Command {
    info: CommandInfo {
        name: "ft.dictdel",
        summary: "Removes words from a spelling dictionary.",
        flags: WRITE.flags,
        ..FT_DICTADD.info
    },
    handler: Handler::Server(|cx| change(cx, WordChange::Delete)),
};

const FT_DICTDUMP: Command = Command {
    info: CommandInfo {
        name: "ft.dictdump",
        arity: Arity::Exactly(2),
        complexity: "O(N), N the number of words",
        summary: "Returns the words of a spelling dictionary.",
        arguments: &[string("dictionary")],
        ..READ
    },
    handler: Handler::Server(dump_dictionary),
};

fn change(cx: &mut ServerContext<'_>, change: WordChange) -> CommandResult {
    let is_copy = is_replayed(cx) || cx.client().flags.has(ClientFlags::SLOT_SOURCE);
    let caller = (!is_copy).then(|| Caller::of(cx));
    change_words(cx, change, caller)
}
