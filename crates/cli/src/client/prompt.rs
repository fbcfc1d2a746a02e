//! The interactive mode: line editing and history.

use std::borrow::Cow;
use std::env;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{Either, select};
use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::{Hint, Hinter};
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{CompletionType, Config, Context, Editor, Helper};

use super::format::{Printer, write};
use super::help::Help;
use super::link::Link;
use crate::admin::{Connector, Error, Result};
use crate::output::note;
use crate::resp::split_args;
use crate::secrets::is_secret_command;

const HISTORY_LINES_MAX: usize = 1000;
const INTERRUPT_POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) async fn run(link: &mut Link, printer: &Printer<'_>) -> Result<()> {
    let config = Config::builder().completion_type(CompletionType::List).max_history_size(HISTORY_LINES_MAX);
    let mut editor =
        config.and_then(|config| Editor::<Help, FileHistory>::with_config(config.build())).map_err(terminal_error)?;
    editor.set_helper(Some(fetch_help(link).await));
    // Errors are ignored, because the client must work without a history file, for example in a read-only container.
    let history = history_path();
    let _ = history.as_ref().map(|path| editor.load_history(path));
    let interrupted = Arc::new(AtomicBool::new(false));
    signal_hook::flag::register(libc::SIGINT, interrupted.clone()).map_err(|error| terminal_error(error.into()))?;
    loop {
        let input = match editor.readline(&link.prompt()) {
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => return Ok(()),
            result => result.map_err(terminal_error)?,
        };
        interrupted.store(false, Ordering::Relaxed);
        // Pasted text may have several lines.
        for line in input.lines() {
            let Some(words) = split_args(line.as_bytes()) else {
                note("error: unbalanced quotes");
                break;
            };
            let Some(name) = words.first().map(|name| name.to_ascii_lowercase()) else { continue };
            if !is_secret_command(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()) {
                let _ = editor.add_history_entry(line);
                let _ = history.as_ref().map(|path| editor.append_history(path));
            }
            match &name[..] {
                b"quit" | b"exit" => return Ok(()),
                b"clear" => editor.clear_screen().map_err(terminal_error)?,
                b"help" | b"?" if let Some(help) = editor.helper() => {
                    write(help.describe(&String::from_utf8_lossy(&words[1..].join(&b' '))).as_bytes())?;
                }
                _ if let Err(error) = run_interruptibly(link, printer, &words, &interrupted).await => {
                    note(&format!("error: {error}"));
                    break;
                }
                _ => {}
            }
            if matches!(&name[..], b"auth" | b"hello") && editor.helper().is_some_and(Help::is_empty) {
                editor.set_helper(Some(fetch_help(link).await));
            }
        }
    }
}

/// Runs a command that Ctrl-C can interrupt. Ctrl-C closes the connection, which cancels a subscription or a blocked
/// command.
async fn run_interruptibly(
    link: &mut Link,
    printer: &Printer<'_>,
    words: &[Vec<u8>],
    interrupted: &AtomicBool,
) -> Result<()> {
    let interrupt = async {
        while !interrupted.load(Ordering::Relaxed) {
            tokio::time::sleep(INTERRUPT_POLL_INTERVAL).await;
        }
    };
    if let Either::Right((result, _)) = select(pin!(interrupt), pin!(link.run(printer, words))).await {
        return result;
    }
    note("");
    let remark = if link.is_in_transaction() { "; MULTI and WATCH no longer apply" } else { "" };
    link.disconnect();
    Err(format!("interrupted{remark}").into())
}

/// Fetches the command documentation over a separate connection, because the main link may use RESP3.
async fn fetch_help(link: &Link) -> Help {
    let mut help = Help::default();
    if let Ok(mut connection) = link.dialer.connect(&link.address).await
        && let Ok(docs) = connection.call(&["COMMAND", "DOCS"]).await
    {
        help.add(&docs);
    }
    help
}

fn history_path() -> Option<PathBuf> {
    let path =
        env::var_os("RUSSET_HISTORY").map(PathBuf::from).or_else(|| Some(env::home_dir()?.join(".russet_history")));
    // Accept only a regular file: the line editor changes the file's permissions, which must not happen to /dev/null.
    path.filter(|path| path.is_file() || !path.exists())
}

fn terminal_error(error: ReadlineError) -> Error {
    format!("cannot use the terminal: {error}").into()
}

impl Helper for Help {}

impl Validator for Help {}

impl Completer for Help {
    type Candidate = String;

    fn complete(&self, line: &str, cursor: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        let start = line[..cursor].rfind(' ').map_or(0, |space| space + 1);
        Ok((start, self.completions(&line[..start], &line[start..cursor])))
    }
}

/// A syntax hint, which is only displayed: the right arrow key does not insert it.
pub(super) struct Syntax(String);

impl Hint for Syntax {
    fn display(&self) -> &str {
        &self.0
    }

    fn completion(&self) -> Option<&str> {
        None
    }
}

impl Hinter for Help {
    type Hint = Syntax;

    fn hint(&self, line: &str, cursor: usize, _: &Context<'_>) -> Option<Syntax> {
        if cursor == line.len() { Help::hint(self, line).map(Syntax) } else { None }
    }
}

impl Highlighter for Help {
    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        format!("\x1b[2m{hint}\x1b[0m").into()
    }
}
