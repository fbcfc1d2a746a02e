//! FT.CONFIG: the `search-*` directives under the names of RediSearch 2.

use crate::commands::server::config::set_directives;
use crate::config::set;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext};

use super::READ;

pub(crate) const COMMANDS: &[Command] = &[FT_CONFIG];

const OPTIONS: [(&str, &str); 10] = [
    ("DEFAULT_DIALECT", "search-default-dialect"),
    ("ENABLE_UNSTABLE_FEATURES", "search-enable-unstable-features"),
    ("MAXAGGREGATERESULTS", "search-max-aggregate-results"),
    ("MAXEXPANSIONS", "search-max-prefix-expansions"),
    ("MAXPREFIXEXPANSIONS", "search-max-prefix-expansions"),
    ("MAXSEARCHRESULTS", "search-max-search-results"),
    ("MINPREFIX", "search-min-prefix"),
    ("ON_TIMEOUT", "search-on-timeout"),
    ("TIMEOUT", "search-timeout"),
    ("WORKERS", "search-workers"),
];
/// Truth values as FT.CONFIG and as a directive spell them.
const BOOLEANS: [(&[u8], &[u8]); 2] = [(b"true", b"yes"), (b"false", b"no")];

const FT_CONFIG: Command = Command {
    info: CommandInfo {
        name: "ft.config",
        arity: Arity::AtLeast(3),
        summary: "Reads or sets a search directive on this node.",
        flags: Flags::MODULE.or(Flags::ADMIN).or(Flags::NOSCRIPT),
        categories: Categories::SEARCH,
        deprecated: Some(("8.0.0", "`CONFIG GET` and `CONFIG SET`")),
        arguments: &[
            oneof("action", &[token("get", "GET"), token("set", "SET")]),
            string("option"),
            string("value").optional(),
        ],
        ..READ
    },
    handler: Handler::Server(ft_config),
};
fn ft_config(cx: &mut ServerContext<'_>) -> CommandResult {
    let action = cx.argv[1].to_ascii_uppercase();
    let name = cx.argv[2].to_ascii_uppercase();
    match (&action[..], &cx.argv[3..]) {
        (b"GET", []) => {
            let options: Vec<_> =
                OPTIONS.iter().filter(|(option, _)| name == b"*" || name == option.as_bytes()).collect();
            if cx.reply.is_resp3() {
                cx.reply.map(options.len())
            } else {
                cx.reply.array(options.len())
            }
            for (option, directive) in options {
                if !cx.reply.is_resp3() {
                    cx.reply.array(2);
                }
                let value = set::get(&cx.server.config, &[directive.as_bytes()])
                    .pop()
                    .map(|(_, value)| value)
                    .unwrap_or_default();
                cx.reply.simple(option);
                cx.reply.bulk(BOOLEANS.iter().find(|(_, word)| *word == value).map_or(&value, |(word, _)| word));
            }
            Ok(Outcome::Done)
        }
        (b"SET", &[value]) => {
            let (_, directive) = OPTIONS
                .iter()
                .find(|(option, _)| name == option.as_bytes())
                .ok_or(CommandError::coded("Invalid option"))?;
            let value =
                BOOLEANS.iter().find(|(word, _)| word.eq_ignore_ascii_case(value)).map_or(value, |(_, word)| word);
            set_directives(cx, &[directive.as_bytes(), value])
        }
        _ => Err(CommandError::Syntax),
    }
}
