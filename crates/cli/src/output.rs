//! What subcommands print. Results go to standard output; progress and errors go to standard error.

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::LazyLock;

use indicatif::{MultiProgress, ProgressBar, ProgressFinish, ProgressStyle};
use serde_json::{Value, json};

use crate::admin::Result;
use crate::base::disk::reason;

const COLUMNS: usize = 80;
pub(super) const BYTES: &str = "{bytes} of {total_bytes}";

/// The result of a subcommand, as text and as JSON.
pub(super) struct Outcome {
    pub(super) text: String,
    pub(super) json: Value,
    pub(super) exit_code: u8,
}

impl Outcome {
    pub(super) fn new(text: String, json: Value) -> Outcome {
        Outcome { text, json, exit_code: 0 }
    }

    pub(super) fn message(text: String) -> Outcome {
        Outcome { json: json!({ "message": text }), text, exit_code: 0 }
    }

    /// Adds a field to the JSON object.
    pub(super) fn with(mut self, name: &str, value: impl Into<Value>) -> Outcome {
        self.json[name] = value.into();
        self
    }
}

pub(super) fn finish(result: Result<Outcome>, json: bool, failure_code: u8) -> ExitCode {
    let outcome = match result {
        Ok(outcome) => outcome,
        Err(error) => {
            note(&format!("error: {error}"));
            Outcome { text: String::new(), json: json!({ "error": error.message }), exit_code: failure_code }
        }
    };
    let text = if json { format!("{:#}", outcome.json) } else { printable(outcome.text.trim_end()) };
    if !text.is_empty()
        && let Err(error) = writeln!(io::stdout(), "{text}")
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        note(&format!("error: cannot write the result: {}", reason(&error)));
        return ExitCode::from(failure_code);
    }
    ExitCode::from(outcome.exit_code)
}

pub(super) fn note(text: &str) {
    // Write errors are ignored, so that a closed standard error does not abort the command.
    let _ = writeln!(io::stderr(), "{}", printable(text));
}

/// Escapes control characters, so that a reply or a key cannot control the terminal.
pub(super) fn printable(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.replace("\r\n", "\n").chars() {
        if c.is_control() && !matches!(c, '\n' | '\t') { out.extend(c.escape_default()) } else { out.push(c) }
    }
    out
}

/// Escapes a key or a prefix so that it fits on one line and has no invisible characters.
pub(super) fn escape(name: &[u8]) -> String {
    str::from_utf8(name).map_or_else(|_| name.escape_ascii().to_string(), |text| text.escape_debug().to_string())
}

/// Aligns rows under a header of space-separated titles.
pub(super) fn table(header: &str, mut rows: Vec<Vec<String>>) -> String {
    rows.insert(0, header.split(' ').map(str::to_owned).collect());
    let width = |column| rows.iter().filter_map(|row| row.get(column)).map(String::len).max().unwrap_or(0).min(200);
    let widths: Vec<usize> = (0..rows[0].len()).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells: Vec<String> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        format!("{}\n", cells.join("  ").trim_end())
    };
    rows.iter().map(line).collect()
}

/// Like `table`, but columns beyond the width of a terminal continue in further tables, which repeat the first column.
pub(super) fn folded_table(header: &str, rows: &[Vec<String>]) -> String {
    let titles: Vec<&str> = header.split(' ').collect();
    let part = |start: usize, end: usize| {
        let rows = rows.iter().map(|row| [&row[..1], &row[start..end]].concat());
        table(&[&titles[..1], &titles[start..end]].concat().join(" "), rows.collect())
    };
    let mut parts = Vec::new();
    let mut start = 1;
    while start < titles.len() {
        let fits = |end: &usize| part(start, *end).lines().all(|line| line.len() <= COLUMNS);
        let end = (start + 1..=titles.len()).take_while(fits).last().unwrap_or(start + 1);
        parts.push(part(start, end));
        start = end;
    }
    parts.join("\n")
}

/// Breaks a paragraph at the width of a terminal, and indents the further lines. A `command` stays on one line.
pub(super) fn wrap(text: &str) -> String {
    let mut wrapped = String::new();
    let mut width = 0;
    let mut is_command = false;
    for word in text.split_inclusive(|c| {
        is_command ^= c == '`';
        c == ' ' && !is_command
    }) {
        if width > 2 && width + word.trim_end().len() > COLUMNS {
            wrapped = format!("{}\n  ", wrapped.trim_end());
            width = 2;
        }
        wrapped += word;
        width += word.len();
    }
    wrapped + "\n"
}

/// Formats a count with its noun: `1 key`, `2 keys`.
pub(super) fn counted(count: impl ToString, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// A progress bar on the terminal, if there is one. It disappears when it is dropped.
pub(super) fn bar(what: &'static str, total: u64, amount: &str) -> ProgressBar {
    /// Gives each of several concurrent bars its own line.
    static BARS: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);
    let bar = BARS.add(ProgressBar::new(total)).with_message(what).with_finish(ProgressFinish::AndClear);
    match ProgressStyle::with_template(&format!("{{msg}} [{{wide_bar}}] {amount}, {{eta}} left")) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

pub(super) trait PathContext<T> {
    /// Adds the file's path to the error.
    fn at(self, path: &Path) -> Result<T>;
}

impl<T> PathContext<T> for io::Result<T> {
    fn at(self, path: &Path) -> Result<T> {
        self.map_err(|error| format!("{}: {}", path.display(), reason(&error)).into())
    }
}
