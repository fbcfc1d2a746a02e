//! Which arguments of a request may be passwords. The command logs, MONITOR and error replies hide them.
//!
//! The rules see only the request, so they hold wherever its command fails. A mistyped request has a password in an
//! unexpected position, so most rules also hide the words that they do not recognize. The audit log has its own,
//! stricter rules (`audit::commands`).

use super::table::CommandTable;
use crate::acl::Acl;
use crate::base::number::parse_i64;
use crate::base::shown::shown;
use crate::config::{Directive, Flags};
use crate::resp::CommandError;

pub(crate) const REDACTED: &str = "(redacted)";
/// An error is searched for at most this many hidden words, because both the error and the request can be very long.
const SEARCHED_WORDS_MAX: usize = 16;

pub(in crate::state) const SENTINEL_OPTIONS: &str = "down-after-milliseconds failover-timeout parallel-syncs quorum \
    auth-pass auth-user notification-script client-reconfig-script rename-command sentinel-user sentinel-pass \
    announce-ip announce-port announce-hostnames resolve-hostnames tls-verify-hostnames loglevel";

/// The request, with every argument replaced that may be a secret.
pub(crate) fn redact<'a>(table: &CommandTable, argv: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let mut words = argv.to_vec();
    let mut request = words.as_mut_slice();
    while let Some(start) = nested_request_start(table, request) {
        request = &mut request[start..];
    }
    let name = original_name(table, request);
    let subcommand = request.get(1).copied().unwrap_or_default();
    let is_among = |names: &[&str]| names.iter().any(|name| is(subcommand, name));
    match name {
        "auth" => hide_from(request, 1),
        "hello" => hide_in_hello(request),
        "migrate" => hide_in_migrate(request),
        "acl" if is_among(&["setuser", "getuser", "deluser"]) => hide_from(request, 2),
        "acl" if is(subcommand, "setrole") => hide_from(request, 3),
        "config" if is(subcommand, "set") => hide_in_directives(&mut request[2..]),
        "cluster" if is(subcommand, "migrateslots") => hide_after(request, "auth", 2),
        "sentinel" => hide_in_sentinel_options(request),
        _ => {}
    }
    words
}

/// A handler's error, without the secrets of the request that it quotes. The client has sent them, but applications
/// write errors to their own logs.
#[cold]
pub(crate) fn redact_error(table: &CommandTable, acl: &Acl, argv: &[&[u8]], error: &CommandError) -> String {
    let mut text = error.to_string();
    // The errors of ACL rules hide their passwords themselves, and must show other rules.
    if !matches!(original_name(table, argv), "hello" | "config" | "sentinel") {
        return text;
    }
    // An unknown word is quoted, unless it follows the mention of a secret.
    let Some(start) = argv.iter().position(|word| announces_secret(word)) else { return text };
    let hidden = argv.iter().zip(redact(table, argv)).skip(start + 1).filter(|(word, logged)| *word != logged);
    for (word, _) in hidden.take(SEARCHED_WORDS_MAX) {
        // The logs hide the user name of HELLO too, but an error may concern that user.
        if word.len() < text.len() && acl.user(word).is_none() {
            text = text.replace(&format!("'{}'", shown(word)), &format!("'{REDACTED}'"));
        }
    }
    text
}

/// The index at which another request begins within this one.
fn nested_request_start(table: &CommandTable, argv: &[&[u8]]) -> Option<usize> {
    let subcommand = argv.get(1)?;
    let start = match original_name(table, argv) {
        "acl" if is(subcommand, "dryrun") => 3,
        "command" if is(subcommand, "getkeys") || is(subcommand, "getkeysandflags") => 2,
        _ => return None,
    };
    (start < argv.len()).then_some(start)
}

/// The command's name before any `rename-command`. Of the commands that this server lacks, only those that can have
/// secrets are recognized; the name of any other is empty.
fn original_name(table: &CommandTable, argv: &[&[u8]]) -> &'static str {
    const WITH_SECRETS: [&str; 8] = ["acl", "auth", "cluster", "command", "config", "hello", "migrate", "sentinel"];
    let name = argv.first().copied().unwrap_or_default();
    match table.lookup(name) {
        Some(id) => table.entry(id).info().name,
        None => WITH_SECRETS.into_iter().find(|known| is(name, known)).unwrap_or_default(),
    }
}

fn hide_in_hello(argv: &mut [&[u8]]) {
    let has_version = argv.get(1).is_some_and(|word| parse_i64(word).is_some());
    let mut words = argv.iter_mut().skip(1 + usize::from(has_version));
    while let Some(word) = words.next() {
        if is(word, "auth") {
            for credential in words.by_ref().take(2) {
                hide(credential);
            }
        } else if is(word, "setname") {
            // Without a name, the next word is the option AUTH.
            if words.next().is_some_and(|name| is(name, "auth")) {
                for credential in words.by_ref() {
                    hide(credential);
                }
            }
        } else {
            hide(word);
        }
    }
}

fn hide_in_migrate(argv: &mut [&[u8]]) {
    const FIRST_OPTION: usize = 6;
    hide_after(argv, "auth2", 2);
    hide_after(argv, "auth", 1);
    for word in argv.iter_mut().skip(FIRST_OPTION).take_while(|word| !is(word, "keys")) {
        if !["copy", "replace", "auth", "auth2"].iter().any(|option| is(word, option)) {
            hide(word);
        }
    }
}

/// Hides the values of sensitive and unknown directives, and the unknown names that follow a sensitive directive.
fn hide_in_directives(pairs: &mut [&[u8]]) {
    let mut follows_secret = false;
    for pair in pairs.chunks_mut(2) {
        let is_known = Directive::find(pair[0]).is_some();
        let has_secret_value = !is_known || is_sensitive(pair[0]);
        let mentions_secret = pair.iter().any(|word| is_sensitive(word));
        if follows_secret && !is_known {
            hide(&mut pair[0]);
        }
        if has_secret_value {
            hide_from(pair, 1);
        }
        follows_secret |= mentions_secret;
    }
}

/// Hides everything after the option for a password, except the names of further options.
fn hide_in_sentinel_options(argv: &mut [&[u8]]) {
    for word in argv.iter_mut().skip_while(|word| !is_sentinel_password(word)) {
        if !SENTINEL_OPTIONS.split(' ').any(|option| is(word, option)) {
            hide(word);
        }
    }
}

/// Hides the `count` words after each occurrence of `keyword`.
fn hide_after(argv: &mut [&[u8]], keyword: &str, count: usize) {
    let mut left = 0;
    for word in argv {
        let is_keyword = is(word, keyword);
        if left > 0 {
            hide(word);
            left -= 1;
        }
        if is_keyword {
            left = count;
        }
    }
}

fn hide_from(argv: &mut [&[u8]], start: usize) {
    for word in argv.iter_mut().skip(start) {
        hide(word);
    }
}

fn hide(word: &mut &[u8]) {
    *word = REDACTED.as_bytes();
}

fn announces_secret(word: &[u8]) -> bool {
    is(word, "auth") || is_sentinel_password(word) || is_sensitive(word)
}

fn is_sentinel_password(option: &[u8]) -> bool {
    is(option, "auth-pass") || is(option, "sentinel-pass")
}

fn is_sensitive(name: &[u8]) -> bool {
    Directive::find(name).is_some_and(|directive| directive.flags.contains(Flags::SENSITIVE))
}

fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}
