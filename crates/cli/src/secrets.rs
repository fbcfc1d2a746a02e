//! Keeps passwords off the terminal, and out of messages and the client's history.

use std::io::{self, BufRead, Write};

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use super::text_file;
use crate::admin::Result;
use crate::base::disk::reason;
use crate::config::{Directive, Flags};

/// Reads a line from standard input. A terminal shows the prompt, but not the answer.
pub(super) fn ask(prompt: &str) -> Result<Vec<u8>> {
    let stdin = io::stdin();
    let mut line = Vec::new();
    let mut read = || {
        let Ok(original) = tcgetattr(&stdin) else { return stdin.lock().read_until(b'\n', &mut line) };
        let mut silent = original.clone();
        silent.local_modes = (silent.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
        tcsetattr(&stdin, OptionalActions::Now, &silent)?;
        let result = write!(io::stderr(), "{prompt}: ").and_then(|()| stdin.lock().read_until(b'\n', &mut line));
        tcsetattr(&stdin, OptionalActions::Now, &original)?;
        result
    };
    read().map_err(|error| format!("cannot read the password: {}", reason(&error)))?;
    while line.pop_if(|byte| matches!(byte, b'\r' | b'\n')).is_some() {}
    Ok(text_file::start_of_input(&line)?.to_vec())
}

/// Hides the credentials in `message`, which may quote the command-line `arguments`. This also works if the arguments
/// are invalid.
pub(super) fn redact(message: &str, arguments: &[String]) -> String {
    let mut message = message.to_owned();
    for argument in arguments {
        let rest = argument.split_once("://").map(|(_, rest)| rest);
        match (rest.unwrap_or(argument).rsplit_once('@'), rest) {
            (Some((credentials, host)), _) if !host.contains('?') && !credentials.contains("password=") => {
                message = message.replace(&format!("{credentials}@{host}"), &format!("***@{host}"));
            }
            (_, Some(rest)) if rest.contains([':', '?']) => message = message.replace(&format!("://{rest}"), "://***"),
            _ => {}
        }
    }
    message
}

pub(super) fn is_secret_directive(name: &[u8]) -> bool {
    Directive::find(name).is_some_and(|directive| directive.flags.contains(Flags::SENSITIVE))
}

/// Can this command contain a password?
pub(super) fn is_secret_command(words: &[&[u8]]) -> bool {
    let words: Vec<Vec<u8>> = words.iter().map(|word| word.to_ascii_lowercase()).collect();
    match words.iter().map(Vec::as_slice).collect::<Vec<_>>().as_slice() {
        [b"auth", ..] | [b"acl", b"setuser", ..] => true,
        [b"config", b"set", rest @ ..] => rest.iter().any(|name| is_secret_directive(name)),
        [b"hello" | b"migrate" | b"sentinel" | b"cluster", rest @ ..] => {
            rest.iter().any(|word| word.starts_with(b"auth") || *word == b"sentinel-pass")
        }
        _ => false,
    }
}
