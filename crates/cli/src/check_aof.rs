//! `russet check-aof`, also called as `redis-check-aof`: connects the AOF checker to standard input and output.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::ExitCode;

use crate::base::HashSeed;
use crate::base::text::without_mark;
use crate::persistence::aof::{Check, Console, Mode};
use crate::persistence::convert;

use crate::reactor::{Clock, RealDisk};

struct Terminal;

impl Console for Terminal {
    fn show(&mut self, text: &str) {
        // A write error is ignored, because it could not be reported either.
        let _ = std::io::stdout().write_all(text.as_bytes());
        let _ = std::io::stdout().flush();
    }

    fn answer(&mut self) -> String {
        let mut line = String::new();
        // If no answer can be read, the line stays empty and counts as a refusal.
        let _ = std::io::stdin().read_line(&mut line);
        line
    }
}

/// Checks an append-only file. `arguments` are the words after the tool's name.
pub(super) fn run(arguments: &[OsString]) -> ExitCode {
    let usage = || {
        println!("Usage: redis-check-aof [--fix|--truncate-to-timestamp $timestamp] <file.manifest|file.aof>");
        ExitCode::FAILURE
    };
    let words: Vec<&[u8]> = arguments.iter().map(|argument| argument.as_bytes()).collect();
    let (mode, path) = match words.as_slice() {
        [_] => (Mode::Check, 0),
        [b"--fix", _] => (Mode::Fix, 1),
        [b"--truncate-to-timestamp", time, _] => match String::from_utf8_lossy(time).parse() {
            Ok(time) if time > 0 => (Mode::TruncateTo(time), 2),
            _ => {
                println!("Invalid timestamp, aborting...");
                return ExitCode::FAILURE;
            }
        },
        _ => return usage(),
    };
    let Some(path) = arguments.get(path) else { return usage() };
    if let Some(fault) = manifest_fault(Path::new(path)) {
        println!("{}: {fault}", path.display());
        return ExitCode::FAILURE;
    }
    let now = Clock::new().now().unix();
    let options = convert::load_options(HashSeed::new(0), usize::from(u16::MAX), now);
    ExitCode::from(Check::new(&RealDisk, options, mode, &mut Terminal).run(Path::new(path)))
}

/// Names the change by an editor that keeps every server from loading this manifest. The checker would otherwise
/// mistake a manifest with a byte-order mark for a damaged AOF, and offer to empty it.
fn manifest_fault(path: &Path) -> Option<&'static str> {
    if path.extension()? != "manifest" {
        return None;
    }
    let content = std::fs::read(path).ok()?;
    let Ok(text) = without_mark(&content) else {
        return Some("the manifest is UTF-16; save it as UTF-8 without a byte-order mark");
    };
    if text.len() < content.len() {
        return Some("the manifest begins with a byte-order mark; save it without one");
    }
    let last_line = text.rsplit(|byte| *byte == b'\n').next()?;
    let is_unterminated = last_line.starts_with(b"file ");
    is_unterminated.then_some("the manifest's last line has no newline; if that line is complete, add one")
}
