//! `russet cluster call`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{Seed, eviction};
use crate::admin::{ErrorKind, Fault, Frame, FrameExt, Node, Result, bail};
use crate::output::Outcome;
use crate::reply::{self, Reply, Token};
use crate::secrets::is_secret_command;
use crate::session::{SAVE_SECONDS, Session};

/// Arrays nested deeper than this are flattened, because JSON serializers and parsers are recursive.
const JSON_DEPTH_MAX: usize = 100;

/// Commands without the `write` flag that need confirmation too.
const DISRUPTIVE: [&str; 6] = [
    "shutdown",
    "cluster|reset",
    "cluster|flushslots",
    "cluster|delslots",
    "cluster|delslotsrange",
    "cluster|failover",
];

/// Commands whose duration grows with the node's data.
const SLOW: [&str; 7] = ["save", "shutdown", "flushall", "flushdb", "cluster|reset", "debug|reload", "debug|digest"];

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// The command; put -- before it if an argument starts with a dash
    #[arg(required = true, allow_negative_numbers = true)]
    command: Vec<String>,
    /// Only on masters; the default for write commands
    #[arg(long, conflicts_with = "replicas")]
    masters: bool,
    /// Only on replicas
    #[arg(long)]
    replicas: bool,
}

/// Whether clap would parse an argument of the Redis command as short options. For example, it reads the ACL rule
/// `-append` as `-a ppend`, and `-hset` as a request for help.
pub(crate) fn has_ambiguous_argument(arguments: &[OsString]) -> bool {
    let pairs = arguments
        .windows(2)
        .skip_while(|pair| pair[0] != "call" && pair[0] != "set-user")
        .take_while(|pair| pair[1] != "--");
    pairs
        .filter(|pair| pair[0] != "-a" && pair[0] != "--password")
        .any(|pair| matches!(pair[1].as_bytes(), [b'-', b'a' | b'h' | b'y', _, ..]))
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let client = &session.client;
    let seed = arguments.seed.address();
    let survey = session.survey(seed).await?;
    let words: Vec<&str> = arguments.command.iter().map(String::as_str).collect();
    let name = words[0].to_lowercase();
    let subcommand = words[..words.len().min(2)].join("|").to_lowercase();
    let info = client.call(seed, &["COMMAND", "INFO", &name, &subcommand]).await?;
    let mut flags = info.elements().iter().filter_map(|command| command.elements().get(2)).flat_map(Frame::elements);
    let is_write = flags.any(|flag| flag.bytes() == b"write");
    let is_selected = |node: &&Node| match node.member.is_master() {
        // Skip a crashed master without slots: it is still listed as a master after its replica has taken over.
        true if (arguments.masters || is_write) && node.error.is_some() && node.member.slots.is_empty() => false,
        true => !arguments.replicas,
        false => arguments.replicas || !(arguments.masters || is_write),
    };
    let nodes: Vec<&Node> = survey.nodes.iter().filter(is_selected).collect();
    if nodes.is_empty() {
        bail!("no node has the selected role");
    }
    let request: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
    let mut warnings = Vec::new();
    if subcommand == "config|set" {
        warnings = eviction::warnings(client, &nodes, words.get(2..).unwrap_or_default().as_chunks().0).await;
    }
    let is_among = |commands: &[&str]| commands.iter().any(|known| *known == name || *known == subcommand);
    if is_write || session.options.dry_run || is_among(&DISRUPTIVE) || !warnings.is_empty() {
        let shown = if is_secret_command(&request) { format!("{} ***", words[0]) } else { words.join(" ") };
        let mut plan = vec![format!("run `{shown}` on")];
        plan.extend(nodes.iter().map(|node| format!("  {}", node.address)));
        plan.extend(warnings);
        if let Some(dry_run) = session.options.confirm(&plan)? {
            return Ok(dry_run);
        }
    }
    let replies = join_all(nodes.iter().map(async |node| {
        node.require_reachable()?;
        let mut connection = client.connect(&node.address).await?;
        if is_among(&SLOW) {
            connection.timeout = connection.timeout.max(Duration::from_secs(SAVE_SECONDS.into()));
        }
        reply::send(&mut connection, &request).await?;
        match Reply::read(&mut connection).await {
            // A successful SHUTDOWN closes the connection without a reply, so that is not an error.
            Err(error) if name == "shutdown" && error.kind == ErrorKind::Connection(Fault::Closed) => {
                Ok(Reply(vec![Token::Status("OK".into())]))
            }
            Ok(reply) if let Some(message) = reply.error() => Err(connection.error_reply(&message)),
            reply => reply,
        }
    }));
    let mut text = String::new();
    let mut results = Vec::new();
    let mut exit_code = 0;
    for (node, reply) in nodes.iter().zip(replies.await) {
        match reply {
            Ok(reply) => {
                let body = to_text(&reply).replace('\n', "\n  ");
                text += &format!("{}:{}{body}\n", node.address, if body.contains('\n') { "\n  " } else { " " });
                results.push(json!({ "address": node.address, "reply": to_json(&reply) }));
            }
            Err(error) => {
                text += &format!("{error}\n");
                results.push(json!({ "address": node.address, "error": error.message }));
                exit_code = 1;
            }
        }
    }
    Ok(Outcome { text, json: json!({ "nodes": results }), exit_code })
}

fn to_text(reply: &Reply) -> String {
    let line = |token: &Token| match token {
        Token::Null => Some("(nil)".to_owned()),
        Token::Error(message) => Some(format!("(error) {}", escape_binary(message))),
        Token::Open(_, 0) => Some("(empty array)".to_owned()),
        _ => Some(escape_binary(&token.text()?).trim_end_matches(['\r', '\n']).to_owned()),
    };
    reply.0.iter().filter_map(line).collect::<Vec<_>>().join("\n")
}

fn to_json(reply: &Reply) -> Value {
    let mut values = Vec::new();
    let mut starts = Vec::new();
    for token in &reply.0 {
        match token {
            Token::Open(..) => starts.push(values.len()),
            Token::Close => {
                let start = starts.pop();
                if let Some(start) = start
                    && starts.len() < JSON_DEPTH_MAX
                {
                    let elements = values.split_off(start);
                    values.push(Value::Array(elements));
                }
            }
            Token::Null => values.push(Value::Null),
            Token::Integer(number) => values.push(json!(number)),
            Token::Error(message) => values.push(json!({ "error": escape_binary(message) })),
            _ => values.extend(token.text().map(|text| escape_binary(&text).into())),
        }
    }
    values.pop().unwrap_or_default()
}

fn escape_binary(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| bytes.escape_ascii().to_string(), str::to_owned)
}
