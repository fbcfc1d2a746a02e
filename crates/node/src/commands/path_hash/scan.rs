//! PHPATHSCAN, which iterates over paths, and PHSCAN, which iterates over the fields of one.

use crate::base::Texts;
use crate::commands::elements::{ScanOptions, reply_scan, scan_cursor};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};

use super::{READ, lookup, number_from};

/// A cursor of PHPATHSCAN is 0, or this text and the last returned path in hexadecimal.
const CURSOR_PREFIX: &str = "1:";
const DEFAULT_COUNT: usize = 10;

pub(super) const PHPATHSCAN: Command = Command {
    info: CommandInfo {
        name: "phpathscan",
        arity: Arity::AtLeast(3),
        complexity: "O(log N + C) for N paths and C returned paths",
        summary: "Iterates over the paths of a path hash, in their order.",
        arguments: &[
            key("key", 0),
            string("cursor"),
            string("prefix").token("PREFIX").optional(),
            integer("count").token("COUNT").optional(),
        ],
        ..READ
    },
    handler: Handler::Data(phpathscan),
};

pub(super) const PHSCAN: Command = Command {
    info: CommandInfo {
        name: "phscan",
        arity: Arity::AtLeast(4),
        complexity: "O(log N) for each call with N paths, plus the visited fields",
        summary: "Iterates over the fields of one path in a path hash.",
        arguments: &[
            key("key", 0),
            string("path"),
            integer("cursor"),
            pattern("pattern").token("MATCH").optional(),
            integer("count").token("COUNT").optional(),
        ],
        tips: &["nondeterministic_output"],
        ..READ
    },
    handler: Handler::Data(phscan),
};

struct Options<'a> {
    /// The argument of PREFIX or MATCH.
    filter: Option<&'a [u8]>,
    count: usize,
}

impl<'a> Options<'a> {
    /// Parses COUNT and the option `filter_word`. Neither may be repeated.
    fn parse(words: &[&'a [u8]], filter_word: &str) -> Result<Options<'a>, CommandError> {
        let mut filter = None;
        let mut count = None;
        for option in words.chunks(2) {
            match *option {
                [word, arg] if filter.is_none() && word.eq_ignore_ascii_case(filter_word.as_bytes()) => {
                    filter = Some(arg)
                }
                [word, arg] if count.is_none() && word.eq_ignore_ascii_case(b"COUNT") => {
                    count = Some(number_from(arg, 1)?)
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        Ok(Options { filter, count: count.unwrap_or(DEFAULT_COUNT) })
    }
}

fn phpathscan(cx: &mut DataContext<'_>) -> CommandResult {
    let options = Options::parse(&cx.argv[3..], "PREFIX")?;
    let after = parse_path_cursor(cx.argv[2])?;
    let prefix = options.filter.unwrap_or_default();
    if after.as_ref().is_some_and(|path| !path.starts_with(prefix)) {
        return Err(CommandError::err("cursor does not belong to the requested prefix"));
    }
    let paths = lookup(&mut cx.db, cx.argv[1])?;
    let mut matches = paths.into_iter().flat_map(|paths| paths.with_prefix(prefix, after.as_deref()));
    let page: Vec<&[u8]> = matches.by_ref().take(options.count).collect();
    cx.reply.array(2);
    match page.last() {
        Some(last) if matches.next().is_some() => {
            cx.reply.bulk(format!("{CURSOR_PREFIX}{}", hex::encode(last)).as_bytes())
        }
        _ => cx.reply.bulk(b"0"),
    }
    cx.reply.array(page.len());
    for path in page {
        cx.reply.bulk(path);
    }
    Ok(Outcome::Done)
}

/// The path after which a scan continues. None at its start.
fn parse_path_cursor(cursor: &[u8]) -> Result<Option<Vec<u8>>, CommandError> {
    if cursor == b"0" {
        return Ok(None);
    }
    let path = cursor.strip_prefix(CURSOR_PREFIX.as_bytes()).and_then(|digits| hex::decode(digits).ok());
    path.map(Some).ok_or(CommandError::err("invalid cursor"))
}

fn phscan(cx: &mut DataContext<'_>) -> CommandResult {
    let cursor = scan_cursor(cx.argv[3])?;
    let Options { filter, count } = Options::parse(&cx.argv[4..], "MATCH")?;
    let options = ScanOptions { count, pattern: filter.filter(|pattern| *pattern != b"*"), names_only: false };
    let fields = lookup(&mut cx.db, cx.argv[1])?.and_then(|paths| paths.get(cx.argv[2]));
    let mut elements = Texts::default();
    let visit = |name: &[u8], value: &[u8]| {
        if options.matches_pattern(name) {
            elements.push(name);
            elements.push(value);
        }
    };
    let next = fields.map_or(0, |fields| fields.scan(cursor, count, visit));
    reply_scan(&mut cx.reply, next, &elements);
    Ok(Outcome::Done)
}
