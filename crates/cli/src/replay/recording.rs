//! Reads a recording line by line, in bounded memory.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use super::line::{Line, UNBALANCED, parse_line};
use crate::admin::{Result, bail};
use crate::base::text::without_mark;
use crate::output::{BYTES, PathContext, bar, note};

/// A line with more bytes or arguments is not replayed.
const LINE_BYTES_MAX: usize = 16 << 20;
const ARGUMENTS_MAX: usize = 200_000;
const SEPARATOR: &[u8] = b"\" \"";
/// The beginning of a line that is enough for its client, its command and, usually, its keys.
const HEAD_BYTES: usize = 256 << 10;
const BUFFER_BYTES: usize = 64 << 10;
/// How the lines begin that redis-cli prints itself, or the shell and the container tools around it.
const MESSAGES: [&str; 20] = [
    "Warning:",
    "Error:",
    "(error)",
    "AUTH failed",
    "Could not connect",
    "I/O error",
    "ERR ",
    "DENIED",
    "LOADING",
    "NOAUTH",
    "NOPERM",
    "WRONGPASS",
    "^C",
    "Killed",
    "Terminated",
    "nohup:",
    "Defaulted container",
    "Unable to use a TTY",
    "command terminated",
    "Connection to ",
];
/// Further messages are skipped without a note.
const NOTES_MAX: u64 = 10;

pub(super) struct Recording {
    name: PathBuf,
    reader: BufReader<Box<dyn Read + Send>>,
    text: Vec<u8>,
    line_number: u64,
    message_count: u64,
}

pub(super) struct Entry {
    pub(super) line_number: u64,
    pub(super) line: Line,
    /// Whether the line was too long, so that `line` has only its first arguments.
    pub(super) is_too_long: bool,
}

impl Recording {
    pub(super) fn open(path: &Path) -> Result<Recording> {
        let (name, input): (_, Box<dyn Read + Send>) = if path == Path::new("-") {
            ("standard input".into(), Box::new(bar("Replaying", 0, "{bytes}").wrap_read(io::stdin())))
        } else {
            let file = File::open(path).at(path)?;
            let size = file.metadata().at(path)?.len();
            (path.to_owned(), Box::new(bar("Replaying", size, BYTES).wrap_read(file)))
        };
        let reader = BufReader::with_capacity(BUFFER_BYTES, input);
        Ok(Recording { name, reader, text: Vec::new(), line_number: 0, message_count: 0 })
    }

    pub(super) fn next_entry(&mut self) -> Result<Option<Entry>> {
        loop {
            self.text.clear();
            self.text.shrink_to(BUFFER_BYTES);
            self.line_number += 1;
            let mut limited = (&mut self.reader).take(LINE_BYTES_MAX as u64);
            let length = limited.read_until(b'\n', &mut self.text).at(&self.name)?;
            if length == 0 {
                return Ok(None);
            }
            let is_terminated = self.text.ends_with(b"\n");
            let is_truncated = !is_terminated && length == LINE_BYTES_MAX;
            if is_truncated {
                self.reader.skip_until(b'\n').at(&self.name)?;
            }
            let has_many_arguments = || memchr::memmem::find_iter(&self.text, SEPARATOR).count() >= ARGUMENTS_MAX;
            let is_too_long = is_truncated || length > ARGUMENTS_MAX && has_many_arguments();
            if is_too_long {
                self.text.truncate(head_length(&self.text));
            }
            // Concatenated recordings have byte-order marks on later lines too.
            let text = match without_mark(&self.text) {
                Ok(text) => text,
                // A crash can leave zero bytes at the end of a recording.
                Err(_) if !is_terminated && self.line_number > 1 => &self.text[..],
                Err(cause) => bail!("{}, line {}: {cause}", self.name.display(), self.line_number),
            };
            match parse_line(text) {
                Ok(Some(line)) => return Ok(Some(Entry { line_number: self.line_number, line, is_too_long })),
                Ok(None) => {}
                Err(_) if let Some(beginning) = message(text) => self.note_message(beginning),
                Err(_) if !is_terminated && !is_too_long && self.line_number > 1 => {
                    note(&format!("Line {} was cut off, and is ignored.", self.line_number));
                }
                Err(cause) => bail!("{}, line {}: {}", self.name.display(), self.line_number, self.explain(cause)),
            }
        }
    }

    /// Prints only the known beginning, because the rest may be secret.
    fn note_message(&mut self, beginning: &str) {
        self.message_count += 1;
        if self.message_count <= NOTES_MAX {
            let beginning = beginning.trim_end();
            note(&format!("Line {} is a message (\"{beginning} ...\"), and is ignored.", self.line_number));
        }
    }

    fn explain(&self, cause: &str) -> String {
        match self.text[..] {
            [0x1f, 0x8b, ..] => "the file is compressed; pipe it through gunzip, and pass - as its name".to_owned(),
            _ if cause == UNBALANCED => format!(
                "{cause}. Valkey 8.1.1, as in Debian 13, does not escape quotes in MONITOR, which makes its recordings \
                 ambiguous. Record on Valkey 8.1.2 or later"
            ),
            _ => format!("this is not a line of MONITOR: {cause}"),
        }
    }
}

/// The entry of `MESSAGES` with which a line begins.
fn message(text: &[u8]) -> Option<&'static str> {
    // An error that was recorded without redis-cli has the protocol's prefix.
    let text = text.strip_prefix(b"-").unwrap_or(text);
    MESSAGES.into_iter().find(|beginning| text.starts_with(beginning.as_bytes()))
}

/// The length of a long line up to the end of the last argument within `HEAD_BYTES`.
fn head_length(text: &[u8]) -> usize {
    let head = &text[..text.len().min(HEAD_BYTES)];
    // After a backslash the quote may be escaped, and after a space it may open an argument.
    let is_closing_quote = |index: &usize| !matches!(head[..*index], [.., b'\\' | b' ']);
    memchr::memmem::rfind_iter(head, SEPARATOR).find(is_closing_quote).map_or(head.len(), |index| index + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_line_is_cut_after_a_whole_argument() {
        let long = "x".repeat(HEAD_BYTES);
        for (arguments, kept) in
            [(r#""a" "b""#, &["a", "b"][..]), (r#""a" "b\" ""#, &["a"]), (r#""a" " ""#, &["a"]), (r#""""#, &[""])]
        {
            let text = format!("1.1 [0 client] \"SET\" {arguments} \"{long}\" \"last\"\n").into_bytes();
            let line = parse_line(&text[..head_length(&text)]).expect("a valid line").expect("a command");
            assert_eq!(line.words[1..], kept.iter().map(|word| word.as_bytes()).collect::<Vec<_>>(), "{arguments}");
        }
    }
}
