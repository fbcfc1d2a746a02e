//! Commands that return values: JSON.GET, JSON.MGET and JSON.RESP.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::types::json::{Budget, Document, Error, Formatter, Item, Kind, Path, Style};

use super::reply::{self, Format};
use super::{KEY_AND_OPTIONAL_PATH, LEGACY_ROOT, READ, READ_KEY, budget, lookup, no_path, path_at, wrong_arity};

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[JSON_GET, JSON_MGET, JSON_RESP];

const COMPLEXITY: &str = "O(N), N the size of the values, or of the document for a path with wildcards or filters";

type Results<'a> = SmallVec<Item<'a>, 1>;

const JSON_GET: Command = Command {
    info: CommandInfo {
        name: "json.get",
        arity: Arity::AtLeast(2),
        complexity: COMPLEXITY,
        summary: "Returns the values at one or more paths as JSON text.",
        arguments: &[
            key("key", 0),
            string("indent").token("INDENT").optional(),
            string("newline").token("NEWLINE").optional(),
            string("space").token("SPACE").optional(),
            string("path").multiple().optional(),
        ],
        ..READ
    },
    handler: Handler::Data(json_get),
};
fn json_get(cx: &mut DataContext<'_>) -> CommandResult {
    let mut style = Style::default();
    let mut format = Format::Text;
    let mut paths = SmallVec::<&[u8], 4>::new();
    let mut args = cx.argv[2..].iter().copied();
    while let Some(arg) = args.next() {
        let is = |keyword: &str| arg.eq_ignore_ascii_case(keyword.as_bytes());
        let mut value = || args.next().ok_or_else(|| wrong_arity(cx.argv));
        match arg {
            _ if is("INDENT") => style.indent = value()?,
            _ if is("NEWLINE") => style.newline = value()?,
            _ if is("SPACE") => style.space = value()?,
            _ if is("FORMAT") => format = Format::parse(&cx.reply, value()?, "STRING")?,
            _ if is("NOESCAPE") => {}
            path => paths.push(path),
        }
    }
    if paths.is_empty() {
        paths.push(LEGACY_ROOT);
    }
    let mut budget = budget(cx);
    let Some(document) = lookup(&mut cx.db, cx.argv[1])? else {
        cx.reply.null();
        return Ok(Outcome::Done);
    };
    budget.add_input(document.size());
    match (format, &paths[..]) {
        (Format::Text, [path]) => {
            let text = text_at(document, &Path::parse(path)?, style, &mut budget)?;
            reply::text(&mut cx.reply, text.ok_or_else(|| no_path(&Path::normalize(path), ""))?);
        }
        (Format::Text, _) => reply::text(&mut cx.reply, text_by_path(document, &paths, style, &mut budget)?),
        _ => all_or_nothing(&mut cx.reply, |reply| {
            reply.array(paths.len());
            for path in &paths {
                let path = Path::parse(path)?;
                let results = evaluate(document, &path, usize::MAX, &mut budget)?;
                reply::each(reply, results.iter().map(Some), |reply, item| format.write(reply, item.value()));
            }
            Ok(())
        })?,
    }
    Ok(Outcome::Done)
}

const JSON_MGET: Command = Command {
    info: CommandInfo {
        name: "json.mget",
        arity: Arity::AtLeast(3),
        complexity: COMPLEXITY,
        summary: "Returns the values at a path in several documents.",
        keys: &[KeySpec::range(1, -2, 1, READ_KEY)],
        arguments: &[key("key", 0).multiple(), string("path")],
        ..READ
    },
    handler: Handler::Data(json_mget),
};
fn json_mget(cx: &mut DataContext<'_>) -> CommandResult {
    let keys = &cx.argv[1..cx.argv.len() - 1];
    let mut budget = budget(cx);
    let path = match Path::parse(cx.argv[cx.argv.len() - 1]) {
        Err(Error::PathSyntax(_)) => None,
        parsed => Some(parsed?),
    };
    let mut seen = BTreeSet::new();
    all_or_nothing(&mut cx.reply, |reply| {
        reply.array(keys.len());
        for key in keys {
            let text = match (lookup(&mut cx.db, key), &path) {
                (Ok(Some(document)), Some(path)) => {
                    // A repeated key raises the budget only once; otherwise nothing would limit the size of the reply.
                    if seen.insert(*key) {
                        budget.add_input(document.size());
                    }
                    text_at(document, path, Style::default(), &mut budget)?
                }
                _ => None,
            };
            match text {
                Some(text) => reply::text(reply, text),
                None => reply.null(),
            }
        }
        Ok(())
    })?;
    Ok(Outcome::Done)
}

const JSON_RESP: Command = Command {
    info: CommandInfo {
        name: "json.resp",
        arity: Arity::AtLeast(2),
        complexity: COMPLEXITY,
        summary: "Returns the values at a path as nested RESP arrays.",
        arguments: KEY_AND_OPTIONAL_PATH,
        ..READ
    },
    handler: Handler::Data(json_resp),
};
fn json_resp(cx: &mut DataContext<'_>) -> CommandResult {
    let text = path_at(cx.argv, 2);
    let mut budget = budget(cx);
    let Some(document) = lookup(&mut cx.db, cx.argv[1])? else {
        cx.reply.null();
        return Ok(Outcome::Done);
    };
    budget.add_input(document.size());
    let path = Path::parse(text)?;
    let results = evaluate(document, &path, if path.is_legacy() { 1 } else { usize::MAX }, &mut budget)?;
    if !path.is_legacy() {
        cx.reply.array(results.len());
    } else if results.is_empty() {
        return Err(no_path(&Path::normalize(text), ""));
    }
    for item in &results {
        reply::tagged(&mut cx.reply, item.value());
    }
    Ok(Outcome::Done)
}

/// At most `count_max` results of a path. Charges the budget for sending them.
#[inline]
fn evaluate<'a>(
    document: &'a Document,
    path: &'a Path,
    count_max: usize,
    budget: &mut Budget,
) -> Result<Results<'a>, Error> {
    let mut results = path.evaluate(document.value(), budget)?;
    results.truncate(count_max);
    budget.spend_bytes(results.iter().map(|item| item.value().size()).sum())?;
    Ok(results)
}

/// The JSON text of a path's result. None if a legacy path matches nothing.
fn text_at(document: &Document, path: &Path, style: Style<'_>, budget: &mut Budget) -> Result<Option<Vec<u8>>, Error> {
    let mut formatter = Formatter::new(style, budget);
    let is_written = if path.is_legacy() {
        write_first(&mut formatter, document, path, budget)?
    } else {
        write_all(&mut formatter, document, path, budget).map(|()| true)?
    };
    is_written.then(|| formatter.finish()).transpose()
}

/// Builds a JSON object with a member for each distinct path. If any of the paths is a JSONPath, every value is a list
/// of matches.
fn text_by_path(
    document: &Document,
    paths: &[&[u8]],
    style: Style<'_>,
    budget: &mut Budget,
) -> Result<Vec<u8>, CommandError> {
    let is_legacy = paths.iter().all(|path| Path::is_legacy_text(path));
    let mut formatter = Formatter::new(style, budget);
    let mut seen = BTreeSet::new();
    formatter.open(Kind::Object);
    for text in paths.iter().filter(|text| seen.insert(**text)) {
        let path = Path::parse(text)?;
        formatter.item(Kind::Object, text);
        if !is_legacy {
            write_all(&mut formatter, document, &path, budget)?;
        } else if !write_first(&mut formatter, document, &path, budget)? {
            return Err(no_path(text, ""));
        }
    }
    formatter.close(Kind::Object);
    Ok(formatter.finish()?)
}

/// Writes the first result of a path. Returns false if there is none.
fn write_first(out: &mut Formatter<'_>, document: &Document, path: &Path, budget: &mut Budget) -> Result<bool, Error> {
    Ok(evaluate(document, path, 1, budget)?.first().map(|item| out.value(item.value())).is_some())
}

fn write_all(out: &mut Formatter<'_>, document: &Document, path: &Path, budget: &mut Budget) -> Result<(), Error> {
    out.open(Kind::Array);
    for item in &evaluate(document, path, usize::MAX, budget)? {
        out.item(Kind::Array, b"");
        out.value(item.value());
    }
    out.close(Kind::Array);
    Ok(())
}

/// Withdraws the partial reply if `write` fails.
fn all_or_nothing(reply: &mut Reply<'_>, write: impl FnOnce(&mut Reply<'_>) -> Result<(), Error>) -> Result<(), Error> {
    let mark = reply.mark();
    write(reply).inspect_err(|_| reply.truncate(mark))
}
