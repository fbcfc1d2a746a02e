//! ARGREP: finds elements by exact text, substring or pattern.

use std::borrow::Cow;
use std::ops::ControlFlow;

use memchr::memmem::Finder;

use crate::base::glob::{self, Case};
use crate::base::{BACKREFERENCE, PATTERN_BYTES_MAX, PosixRegex};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::Args;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};

use super::read::{parse_limit, range, reply_item};
use super::{ARRAY, READ, index, lookup, reply_index};

pub(super) const ARGREP: Command = Command {
    info: CommandInfo {
        name: "argrep",
        arity: Arity::AtLeast(6),
        complexity: "O(N*P), N the number of elements in the range and P the number of predicates",
        summary: "Searches a range of an array by exact value, substring, glob or regular expression.",
        flags: Flags::READONLY,
        keys: READ,
        arguments: &[
            key("key", 0),
            string("start"),
            string("end"),
            oneof(
                "predicate",
                &[
                    block("exact", &[token("exact", "EXACT"), string("string")]),
                    block("match", &[token("match", "MATCH"), string("string")]),
                    block("glob", &[token("glob", "GLOB"), string("pattern")]),
                    block("re", &[token("re", "RE"), string("pattern")]),
                ],
            )
            .multiple(),
            oneof(
                "options",
                &[
                    token("and", "AND"),
                    token("or", "OR"),
                    integer("limit").token("LIMIT"),
                    token("withvalues", "WITHVALUES"),
                    token("nocase", "NOCASE"),
                ],
            )
            .optional()
            .multiple(),
        ],
        ..ARRAY
    },
    handler: Handler::Data(argrep),
};

const PREDICATES_MAX: usize = 250;

/// A predicate as given in the request.
enum RawPredicate<'a> {
    Exact(&'a [u8]),
    Match(&'a [u8]),
    Glob(&'a [u8]),
    Regex(&'a [u8]),
}

/// A compiled predicate.
enum Predicate<'a> {
    Exact(&'a [u8]),
    Match(Box<Finder<'a>>),
    Glob(&'a [u8]),
    Regex(PosixRegex),
}

struct Query<'a> {
    predicates: Vec<Predicate<'a>>,
    /// Must all predicates hold?
    all: bool,
    limit: u64,
    with_values: bool,
    case: Case,
}

impl<'a> Query<'a> {
    fn parse(argv: &'a [&'a [u8]], first: usize) -> Result<Query<'a>, CommandError> {
        let mut asked = Vec::new();
        let mut args = Args::new(argv, first);
        let mut query =
            Query { predicates: Vec::new(), all: false, limit: u64::MAX, with_values: false, case: Case::Sensitive };
        while args.left() > 0 {
            if args.take_word("AND") {
                query.all = true;
            } else if args.take_word("OR") {
                query.all = false;
            } else if args.take_word("NOCASE") {
                query.case = Case::Ignored;
            } else if args.take_word("WITHVALUES") {
                query.with_values = true;
            } else if args.take_word("LIMIT") {
                query.limit = parse_limit(args.required()?)?;
            } else {
                let predicate = if args.take_word("EXACT") {
                    RawPredicate::Exact(args.required()?)
                } else if args.take_word("MATCH") {
                    RawPredicate::Match(args.required()?)
                } else if args.take_word("GLOB") {
                    RawPredicate::Glob(args.required()?)
                } else if args.take_word("RE") {
                    RawPredicate::Regex(check_length(args.required()?)?)
                } else {
                    return Err(CommandError::Syntax);
                };
                if asked.len() == PREDICATES_MAX {
                    return Err(CommandError::err(format!("too many predicates, maximum is {PREDICATES_MAX}")));
                }
                asked.push(predicate);
            }
        }
        if asked.is_empty() {
            return Err(CommandError::Syntax);
        }
        let regexes = asked.iter().filter(|asked| matches!(asked, RawPredicate::Regex(_))).count();
        query.predicates = asked.into_iter().map(|asked| query.prepare(asked, regexes)).collect::<Result<_, _>>()?;
        Ok(query)
    }

    fn prepare(&self, asked: RawPredicate<'a>, regexes: usize) -> Result<Predicate<'a>, CommandError> {
        Ok(match asked {
            RawPredicate::Exact(text) => Predicate::Exact(text),
            RawPredicate::Glob(pattern) => Predicate::Glob(pattern),
            RawPredicate::Match(text) if self.case == Case::Ignored => {
                Predicate::Match(Box::new(Finder::new(&text.to_ascii_lowercase()).into_owned()))
            }
            RawPredicate::Match(text) => Predicate::Match(Box::new(Finder::new(text))),
            RawPredicate::Regex(text) if self.case == Case::Sensitive && text.iter().all(u8::is_ascii_alphanumeric) => {
                Predicate::Match(Box::new(Finder::new(text)))
            }
            RawPredicate::Regex(pattern) => {
                let regex = PosixRegex::new(pattern, self.case == Case::Ignored, regexes);
                Predicate::Regex(regex.map_err(|why| {
                    let what =
                        if why == BACKREFERENCE { "regular expression " } else { "invalid regular expression: " };
                    CommandError::err(format!("{what}{why}"))
                })?)
            }
        })
    }

    fn holds(&self, text: &[u8]) -> bool {
        let holds = |predicate: &Predicate<'_>| match predicate {
            Predicate::Exact(wanted) if self.case == Case::Ignored => wanted.eq_ignore_ascii_case(text),
            Predicate::Exact(wanted) => *wanted == text,
            Predicate::Match(finder) => {
                let ignores_case = self.case == Case::Ignored;
                let text = if ignores_case { Cow::Owned(text.to_ascii_lowercase()) } else { Cow::Borrowed(text) };
                finder.find(&text).is_some()
            }
            Predicate::Glob(pattern) => glob::is_match(pattern, text, self.case),
            Predicate::Regex(regex) => regex.is_match(text),
        };
        if self.all { self.predicates.iter().all(holds) } else { self.predicates.iter().any(holds) }
    }
}

fn check_length(pattern: &[u8]) -> Result<&[u8], CommandError> {
    match pattern.len() {
        0 => Err(CommandError::err("regular expression is empty")),
        1..=PATTERN_BYTES_MAX => Ok(pattern),
        _ => {
            let text = format!("regular expression is too long, maximum is {PATTERN_BYTES_MAX} bytes");
            Err(CommandError::err(text))
        }
    }
}

/// One end of the range: an index, or `-` for the first and `+` for the last element.
fn end(arg: &[u8]) -> Result<Option<u64>, CommandError> {
    match arg {
        b"-" => Ok(Some(0)),
        // The last index of the array.
        b"+" => Ok(None),
        _ => index(arg).map(Some),
    }
}

fn argrep(cx: &mut DataContext<'_>) -> CommandResult {
    let ends = [end(cx.argv[2])?, end(cx.argv[3])?];
    let query = Query::parse(cx.argv, 4)?;
    let array = lookup(&mut cx.db, cx.argv[1])?;
    let reply = &mut cx.reply;
    let mark = reply.mark();
    let mut found = 0;
    let mut digits = itoa::Buffer::new();
    if let Some(array) = array {
        let [from, to] = ends.map(|end| end.unwrap_or(array.len().saturating_sub(1)));
        let (indexes, order) = range(from, to);
        array.visit(indexes, order, |index, item| {
            if query.holds(&item.text_in(&mut digits)) {
                if query.with_values {
                    reply.array(2);
                }
                reply_index(reply, index);
                if query.with_values {
                    reply_item(reply, item);
                }
                found += 1;
            }
            if found as u64 == query.limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
    }
    reply.array_at(mark, found);
    Ok(Outcome::Done)
}
