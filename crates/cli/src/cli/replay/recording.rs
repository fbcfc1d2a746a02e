//! Reads a recording line by line, in bounded memory.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use super::line::{Line, parse_line};
use crate::admin::{Result, bail};
use crate::cli::output::{BYTES, PathContext, bar, note};

/// A line with more bytes or arguments is not replayed.
const LINE_BYTES_MAX: usize = 16 << 20;
const ARGUMENTS_MAX: usize = 200_000;
const SEPARATOR: &[u8] = b"\" \"";
/// The beginning of a line that is enough for its client, its command and, usually, its keys.
const HEAD_BYTES: usize = 256 << 10;
const BUFFER_BYTES: usize = 64 << 10;

pub(super) struct Recording {
    name: PathBuf,
    reader: BufReader<Box<dyn Read + Send>>,
    text: Vec<u8>,
    line_number: u64,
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
        Ok(Recording { name, reader: BufReader::with_capacity(BUFFER_BYTES, input), text: Vec::new(), line_number: 0 })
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
            match parse_line(&self.text) {
                Ok(Some(line)) => return Ok(Some(Entry { line_number: self.line_number, line, is_too_long })),
                Ok(None) => {}
                Err(_) if !is_terminated && !is_too_long && self.line_number > 1 => {
                    note(&format!("Line {} was cut off, and is ignored.", self.line_number));
                }
                Err(cause) => bail!("{}, line {}: {}", self.name.display(), self.line_number, self.explain(cause)),
            }
        }
    }

    fn explain(&self, cause: &str) -> String {
        match self.text[..] {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "the file is in UTF-16; convert it to UTF-8".to_owned(),
            [0x1f, 0x8b, ..] => "the file is compressed; pipe it through gunzip, and pass - as its name".to_owned(),
            _ => format!("this is not a line of MONITOR: {cause}"),
        }
    }
}

/// The length of a long line up to the end of the last argument within `HEAD_BYTES`.
fn head_length(text: &[u8]) -> usize {
    let head = &text[..text.len().min(HEAD_BYTES)];
    // After a backslash the quote may be escaped, and after a space it may open an argument.
    let is_closing_quote = |index: &usize| !matches!(head[..*index], [.., b'\\' | b' ']);
    memchr::memmem::rfind_iter(head, SEPARATOR).find(is_closing_quote).map_or(head.len(), |index| index + 1)
}
