//! PHPREFIXES: the stored paths with which a query begins.

use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};

use super::{READ, lookup, number_from, reply_fields, reply_values, take_fields};

/// The most values in a reply with FIELDS. Their number is a product, and so can be far larger than the request.
const VALUES_MAX: usize = 16 << 20;

pub(super) const PHPREFIXES: Command = Command {
    info: CommandInfo {
        name: "phprefixes",
        arity: Arity::AtLeast(3),
        complexity: "O(M log N) for N paths, of which M share their beginning with the query, plus the returned fields",
        summary: "Lists the paths of a path hash with which a query begins, longest first.",
        arguments: &[
            key("key", 0),
            string("query"),
            token("lengths", "LENGTHS").optional(),
            oneof(
                "values",
                &[
                    token("withvalues", "WITHVALUES"),
                    block("fields", &[integer("numfields"), string("field").multiple()]).token("FIELDS"),
                ],
            )
            .optional(),
            integer("count").token("COUNT").optional(),
            integer("length").token("MAXPATHLEN").optional(),
            token("excludeself", "EXCLUDESELF").optional(),
        ],
        ..READ
    },
    handler: Handler::Data(phprefixes),
};

#[derive(Default)]
struct Options<'a> {
    shows_lengths: bool,
    excludes_self: bool,
    values: Option<Values<'a>>,
    count: Option<usize>,
    path_len_max: Option<usize>,
}

/// The fields that are returned with each path.
#[derive(Clone, Copy)]
enum Values<'a> {
    All,
    Named(&'a [&'a [u8]]),
}

impl<'a> Options<'a> {
    /// No option may be repeated.
    fn parse(mut rest: &'a [&'a [u8]]) -> Result<Options<'a>, CommandError> {
        let mut options = Options::default();
        while let [word, after @ ..] = rest {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            if is("FIELDS") && options.values.is_none() {
                options.values = Some(Values::Named(take_fields(&mut rest, 1)?));
                continue;
            }
            rest = after;
            let mut number = |least| number_from(rest.split_off_first().ok_or(CommandError::Syntax)?, least);
            if is("LENGTHS") && !options.shows_lengths {
                options.shows_lengths = true;
            } else if is("EXCLUDESELF") && !options.excludes_self {
                options.excludes_self = true;
            } else if is("WITHVALUES") && options.values.is_none() {
                options.values = Some(Values::All);
            } else if is("COUNT") && options.count.is_none() {
                options.count = Some(number(1)?);
            } else if is("MAXPATHLEN") && options.path_len_max.is_none() {
                options.path_len_max = Some(number(0)?);
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }
}

fn phprefixes(cx: &mut DataContext<'_>) -> CommandResult {
    let query = cx.argv[2];
    let options = Options::parse(&cx.argv[3..])?;
    let paths = lookup(&mut cx.db, cx.argv[1])?;
    let longest = query.len().checked_sub(usize::from(options.excludes_self));
    let mut matches = Vec::new();
    if let (Some(paths), Some(longest)) = (paths, longest) {
        let query = &query[..longest.min(options.path_len_max.unwrap_or(usize::MAX))];
        matches.extend(paths.prefixes_of(query).take(options.count.unwrap_or(usize::MAX)));
    }
    if let Some(Values::Named(names)) = options.values
        && matches.len().saturating_mul(names.len()) > VALUES_MAX
    {
        return Err(CommandError::err(format!("the reply would have more than {VALUES_MAX} values; use COUNT")));
    }
    cx.reply.array(matches.len());
    for (path, fields) in matches {
        if options.values.is_some() {
            cx.reply.array(2);
        }
        if options.shows_lengths {
            cx.reply.int(path.len() as i64);
        } else {
            cx.reply.bulk(path);
        }
        match options.values {
            None => {}
            Some(Values::All) => reply_fields(&mut cx.reply, fields),
            Some(Values::Named(names)) => {
                cx.reply.array(names.len());
                reply_values(&mut cx.reply, Some(fields), names);
            }
        }
    }
    Ok(Outcome::Done)
}
