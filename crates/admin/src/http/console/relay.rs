//! Runs a batch of commands on one node. In the JSON of both directions, a string holds one byte per character
//! (ISO 8859-1), so that binary keys and values survive.

use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use serde::Deserialize;

use super::budget::Charge;
use super::dialer::{REPLY_BYTES_MAX, TIMEOUT, Target};
use super::encode::encode;
use super::redact::redact;
use super::sessions::Session;
use super::words::Words;
use crate::acl::User;
use crate::address::Address;
use crate::connection::{Connection, Frame};
use crate::http::access::forbid;
use crate::http::message::{JSON, Refusal, Response, Result, content};
use crate::resp::client::write_request;

const COMMANDS_MAX: usize = 1000;
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
const COMMAND_LINE_CLIENT_NAME: &str = "russet-console-command-line";

/// Commands that the console refuses, because they change the connection's user or need a dedicated connection. For
/// example, an abandoned blocking pop would lose its element, and WAIT would not cover the preceding write.
const UNSUPPORTED: &[&str] = &[
    "auth",
    "hello",
    "reset",
    "quit",
    "select",
    "multi",
    "watch",
    "unwatch",
    "wait",
    "waitaof",
    "readonly",
    "readwrite",
    "monitor",
    "subscribe",
    "psubscribe",
    "ssubscribe",
    "unsubscribe",
    "punsubscribe",
    "sunsubscribe",
    "sync",
    "psync",
    "replconf",
    "client async-replication",
    "client caching",
    "client capa",
    "client import-source",
    "client no-evict",
    "client no-touch",
    "client reply",
    "client setinfo",
    "client setname",
    "client tracking",
    "cluster syncslots",
    "script debug",
    "himport",
    "blpop",
    "brpop",
    "brpoplpush",
    "blmove",
    "blmovem",
    "blmpop",
    "bzpopmin",
    "bzpopmax",
    "bzmpop",
    "bzmove",
];
/// Commands that may change the connection's state, so that the connection is not reused after them.
const STATEFUL: &[&str] = &["client", "asking", "debug"];
/// Commands that affect only the next command, which must therefore be in the same batch.
const PREFIXES: &[&str] = &["asking"];
/// Commands that a node may allow only from loopback.
const PRIVILEGED_ON_LOOPBACK: &[&str] = &["debug", "module", "config set"];

#[derive(Deserialize)]
pub(super) struct Batch {
    node: String,
    #[serde(default)]
    db: u32,
    /// Whether the user typed the commands. Unlike the reads of the views, these count in the cache's statistics.
    #[serde(default)]
    is_typed: bool,
    commands: Vec<Vec<String>>,
}

pub(super) async fn run(session: &Session, user: &User, batch: Batch) -> Result<Response> {
    let invalid = |message: &str| Refusal::new(StatusCode::BAD_REQUEST, message);
    let address: Address = batch.node.parse().map_err(invalid)?;
    if batch.commands.len() > COMMANDS_MAX {
        return Err(invalid("Too many commands"));
    }
    let charge = Arc::new(Charge::new(&session.budget));
    // Each argument is held three times: as text, as bytes, and in the encoded request.
    charge.add(batch.commands.iter().flatten().map(|word| 3 * (word.len() + size_of::<String>())).sum())?;
    let commands: Option<Vec<Words>> = batch.commands.iter().map(|words| Words::parse(words)).collect();
    let commands = commands.ok_or_else(|| invalid("A command is empty, or has characters above U+00FF"))?;
    let find = |names| commands.iter().find_map(|words| words.find(names)).map(str::to_uppercase);
    let unused_prefix = commands.last().and_then(|words| words.find(PREFIXES)).map(str::to_uppercase);
    let blocking_option = commands.iter().any(Words::is_blocking_stream_read).then(|| "BLOCK".to_owned());
    if let Some(name) = find(UNSUPPORTED).or(unused_prefix).or(blocking_option) {
        return Err(invalid(&format!("{name} is not available in the console; use a client such as redis-cli")));
    }
    // A hostname may resolve to loopback too.
    if let Target::Peer(peer) = session.dialer.resolve(&address)?
        && peer.host.parse().map_or(true, |ip: std::net::IpAddr| ip.to_canonical().is_loopback() || ip.is_unspecified())
        && !session.dialer.caller.is_local()
        && let Some(name) = find(PRIVILEGED_ON_LOOPBACK)
    {
        return forbid(&format!("{name} is not relayed to {address}, which could mistake you for a local client"));
    }
    let mut connection = session.client.reuse_or_connect(&address).await?;
    if batch.is_typed {
        connection.call(&["HELLO", "2", "SETNAME", COMMAND_LINE_CLIENT_NAME]).await?;
    }
    if batch.db != 0 {
        connection.call(&["SELECT", &batch.db.to_string()]).await?;
    }
    let mut replies = exchange(&mut connection, &commands, charge.clone()).await?;
    if batch.db == 0 && !batch.is_typed && find(STATEFUL).is_none() {
        session.client.keep(connection);
    }
    let user = user.clone();
    let response_charge = Charge::new(&session.budget);
    // Encode on a blocking thread, because on the HTTP thread a large reply would delay the health probes.
    let encoded = tokio::task::spawn_blocking(move || {
        for (words, reply) in commands.iter().zip(&mut replies) {
            redact(&user, batch.db, words, reply);
        }
        let body = encode(&Frame::Array(replies), response_charge);
        drop(charge);
        body
    });
    let body = encoded.await.map_err(|error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()))??;
    Ok(content(JSON, body))
}

/// Sends the commands and reads their replies. The size limit applies to all replies together.
async fn exchange(connection: &mut Connection, commands: &[Words], charge: Arc<Charge>) -> Result<Vec<Frame>> {
    let mut requests = Vec::new();
    let mut replies = Vec::new();
    for Words(words) in commands {
        write_request(&mut requests, &words.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
    connection.timeout = REPLY_TIMEOUT;
    connection.on_allocate = Some(Box::new(move |bytes| charge.add(bytes)));
    connection.send(&requests).await?;
    for _ in commands {
        let reply = match connection.reply().await {
            Ok(reply) => reply,
            Err(error) if error.is_connection_failure() => {
                return Err(error.with_hint("The command may have been executed.").into());
            }
            Err(error) => Frame::Error(error.reply().into()),
        };
        connection.reply_bytes_max = connection.reply_bytes_max.saturating_sub(memory_bytes(&reply));
        replies.push(reply);
    }
    connection.timeout = TIMEOUT;
    connection.reply_bytes_max = REPLY_BYTES_MAX;
    connection.on_allocate = None;
    Ok(replies)
}

fn memory_bytes(frame: &Frame) -> usize {
    size_of::<Frame>()
        + match frame {
            Frame::SimpleString(bytes) | Frame::BulkString(bytes) => bytes.len(),
            Frame::Error(message) => message.len(),
            Frame::Array(elements) => elements.iter().map(memory_bytes).sum(),
            Frame::Integer(_) | Frame::Null => 0,
        }
}
