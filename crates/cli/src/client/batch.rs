//! The non-interactive modes of the client.

use std::io::{self, BufRead, Read};
use std::os::unix::ffi::OsStrExt;
use std::pin::pin;

use futures_util::future::select;

use super::Arguments;
use super::format::Printer;
use super::link::Link;
use crate::admin::hidden_keys::has_hidden_keys;
use crate::admin::{Error, Result, bail};
use crate::base::disk::reason;
use crate::key_scan::HIDDEN_KEYS_NOTICE;
use crate::output::{Outcome, note};
use crate::reactor::start::random_seed;
use crate::reply::{self, Reply, Token};
use crate::resp::split_args;
use crate::text_file;

/// How long `--pipe` waits for a reply after its input has ended. The input may have ended in the middle of a command.
const PIPE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);
/// The length of the longest byte-order mark that is recognized.
const MARK_BYTES: u64 = 3;

/// Commands that inspect or administer one node. In batch input, they run on the node that the operator specified.
/// All other commands run on the node of the last redirection, as WAIT, MULTI and EVALSHA require.
const NODE_COMMANDS: &[&str] = &[
    "ACL",
    "BACKUP",
    "BGREWRITEAOF",
    "BGSAVE",
    "CLIENT KILL",
    "CLIENT LIST",
    "CLIENT PAUSE",
    "CLIENT UNBLOCK",
    "CLIENT UNPAUSE",
    "CLUSTER",
    "COMMANDLOG",
    "CONFIG",
    "DBSIZE",
    "DEBUG",
    "FAILOVER",
    "FLUSHALL",
    "FLUSHDB",
    "FUNCTION DELETE",
    "FUNCTION FLUSH",
    "FUNCTION KILL",
    "FUNCTION RESTORE",
    "HOTKEYS",
    "INFO",
    "KEYS",
    "LASTSAVE",
    "LATENCY",
    "MEMORY DOCTOR",
    "MEMORY PURGE",
    "MEMORY STATS",
    "MODULE",
    "MONITOR",
    "READONLY",
    "REPLICAOF",
    "ROLE",
    "SAVE",
    "SCAN",
    "SCRIPT FLUSH",
    "SCRIPT KILL",
    "SHUTDOWN",
    "SLAVEOF",
    "SLOWLOG",
    "SWAPDB",
];

pub(super) async fn command(link: &mut Link, printer: &Printer<'_>, arguments: &Arguments) -> Result<()> {
    let mut words: Vec<Vec<u8>> = arguments.command.iter().map(|word| word.as_bytes().to_vec()).collect();
    if let Some(path) = &arguments.eval {
        let key_count = words.iter().take_while(|word| *word != b",").count();
        let head = [b"EVAL".to_vec(), text_file::read(path)?, key_count.to_string().into_bytes()];
        words = [&head, &words[..key_count], words.get(key_count + 1..).unwrap_or_default()].concat();
    }
    if arguments.append_input {
        let mut input = Vec::new();
        io::stdin().read_to_end(&mut input).map_err(input_error)?;
        if loads_code(&words) {
            input = text_file::start_of_input(&input)?.to_vec();
        }
        words.push(input);
    }
    for round in 0..u64::try_from(arguments.repeat.unwrap_or(1)).unwrap_or(u64::MAX) {
        if let Some(interval) = arguments.interval
            && round > 0
        {
            tokio::time::sleep(interval).await;
        }
        link.run(printer, &words).await?;
    }
    Ok(())
}

/// Is the next argument the source of a script or a library? Any other argument is data, which must stay as it is.
fn loads_code(words: &[Vec<u8>]) -> bool {
    let [name, subcommand, ..] = words else { return false };
    let is_container = name.eq_ignore_ascii_case(b"script") || name.eq_ignore_ascii_case(b"function");
    is_container && subcommand.eq_ignore_ascii_case(b"load")
}

/// Runs a command per line of standard input.
pub(super) async fn lines(link: &mut Link, printer: &Printer<'_>) -> Result<()> {
    let address = link.address.clone();
    let socket = link.dialer.unix_socket.clone();
    for (line, number) in io::stdin().lock().split(b'\n').zip(1u64..) {
        let line = line.map_err(input_error)?;
        let line = if number == 1 { text_file::start_of_input(&line)? } else { &line };
        let Some(words) = split_args(line) else { bail!("line {number} has unbalanced quotes") };
        match words.first().map(|name| name.to_ascii_lowercase()).as_deref() {
            None => {}
            Some(b"quit" | b"exit") => break,
            Some(_) => {
                if let Some(name) = node_command(&words)
                    && link.address != address
                {
                    if link.is_in_transaction() {
                        bail!(
                            "line {number}: {name} is meant for {address}, but the transaction is on {}",
                            link.address
                        );
                    }
                    note(&format!("-> Returned to {address} for {name}"));
                    link.disconnect();
                    link.address = address.clone();
                    link.dialer.unix_socket = socket.clone();
                }
                link.run(printer, &words).await?;
            }
        }
    }
    Ok(())
}

fn node_command(words: &[Vec<u8>]) -> Option<&'static str> {
    let has =
        |(index, part): (usize, &str)| words.get(index).is_some_and(|word| word.eq_ignore_ascii_case(part.as_bytes()));
    NODE_COMMANDS.iter().copied().find(|name| name.split(' ').enumerate().all(has))
}

pub(super) async fn scan(link: &mut Link, printer: &Printer<'_>, arguments: &Arguments) -> Result<()> {
    let connection = link.connection().await?;
    if has_hidden_keys(connection).await? {
        note(HIDDEN_KEYS_NOTICE);
    }
    let count = arguments.count.to_string();
    let mut cursor = bytes::Bytes::from("0");
    loop {
        reply::send(
            connection,
            &[b"SCAN", &cursor, b"MATCH", arguments.pattern.as_bytes(), b"COUNT", count.as_bytes()],
        )
        .await?;
        let reply = Reply::read(connection).await?;
        if let Some(message) = reply.error() {
            return Err(connection.error_reply(&message));
        }
        let mut scalars = reply.scalars();
        cursor = scalars.next().ok_or_else(|| connection.failure("invalid reply to SCAN"))?;
        scalars.try_for_each(|key| printer.print(&[], &Reply(vec![Token::Bulk(key)])))?;
        if cursor == "0" {
            return Ok(());
        }
        if let Some(interval) = arguments.interval {
            tokio::time::sleep(interval).await;
        }
    }
}

/// Runs `--pipe`. The input is sent without being parsed, and a final ECHO of a random marker shows when all replies
/// have arrived.
pub(super) async fn pipe(mut link: Link) -> Result<Outcome> {
    let (mut reader, mut writer) = link.take_connection().await?.split();
    let mark = hex::encode(random_seed());
    let replies = std::cell::Cell::new(0u64);
    let send = async {
        let mut start = Vec::new();
        io::stdin().take(MARK_BYTES).read_to_end(&mut start).map_err(input_error)?;
        writer.send(text_file::start_of_input(&start)?).await?;
        let mut buffer = vec![0; 64 << 10];
        while let length @ 1.. = io::stdin().read(&mut buffer).map_err(input_error)? {
            writer.send(&buffer[..length]).await?;
            tokio::task::yield_now().await;
        }
        writer.send(b"\r\n").await?;
        reply::send(&mut writer, &[b"ECHO", mark.as_bytes()]).await?;
        loop {
            let before = replies.get();
            tokio::time::sleep(PIPE_TIMEOUT).await;
            if replies.get() == before {
                bail!("no reply for {} s; is the last command complete?", PIPE_TIMEOUT.as_secs());
            }
        }
    };
    let receive = async {
        let mut errors = 0u64;
        loop {
            let reply = Reply::read(&mut reader).await?;
            if matches!(&reply.0[..], [Token::Bulk(text)] if *text == mark) {
                let text = format!("errors: {errors}, replies: {}", replies.get());
                return Ok(Outcome { exit_code: u8::from(errors > 0), ..Outcome::message(text) });
            }
            replies.update(|count| count + 1);
            if let Some(message) = reply.error() {
                note(&message);
                errors += 1;
            }
        }
    };
    select(pin!(receive), pin!(send)).await.factor_first().0
}

fn input_error(error: io::Error) -> Error {
    format!("cannot read standard input: {}", reason(&error)).into()
}
