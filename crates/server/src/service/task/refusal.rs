//! Translates the errors of another shard into failures that name the node and the remedy.
//!
//! Errors travel between nodes as text, and the nodes that matter here run older releases, whose texts cannot change.
//! This module derives the kind of an error from that text, so that no task has to.

use crate::cluster::{Cluster, NodeId};
use crate::resp::CommandError;
use crate::state::peer;

use super::message::Failure;
use super::shards::{name_of, unavailable};

/// The error text that follows the name of a node that lacks a feature.
const OLDER_VERSION: &str = ", which runs an older version; upgrade every master";

/// The protocol that a request belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// `_FT.READ` and `_FT.WRITE`.
    Search,
    /// `_TS.SELECT`.
    TimeSeries,
}

/// Why a node has sent an error reply instead of a response.
enum Refusal {
    /// The credentials are missing, wrong or insufficient.
    Denied,
    /// The node lacks the whole protocol.
    UnknownCommand,
    /// The node has the protocol, but cannot decode this request.
    UnknownRequest,
    /// Any other error that a retry would not resolve.
    Permanent,
    /// The link has failed, or the node is in a state that passes, such as loading.
    Transient,
}

impl Refusal {
    fn parse(line: &str) -> Refusal {
        let code = line.split(' ').next();
        let is_malformed = line.starts_with("ERR Malformed search message");
        let is_newer_version = line.starts_with("ERR Unsupported version of the search");
        if peer::denies_access(line) {
            Refusal::Denied
        } else if line.starts_with("ERR unknown command") {
            Refusal::UnknownCommand
        } else if is_malformed || is_newer_version {
            Refusal::UnknownRequest
        } else if matches!(code, Some("ERR" | "MISCONF" | "NOREPLICAS")) {
            Refusal::Permanent
        } else {
            Refusal::Transient
        }
    }
}

/// The failure for an error reply of another node, or for an error of the link to it.
pub(super) fn explain_reply(cluster: Option<&Cluster>, node: NodeId, protocol: Protocol, line: &str) -> Failure {
    let name = name_of(cluster, node);
    let error = match Refusal::parse(line) {
        Refusal::Denied => {
            format!("ERR {name} refuses this node's search requests; check masteruser and masterauth ({line})")
        }
        Refusal::UnknownCommand => match protocol {
            Protocol::Search => format!("ERR {name} does not support Russet's search; upgrade every master"),
            Protocol::TimeSeries => "ERR A master lacks Russet's time series; upgrade every master".to_owned(),
        },
        Refusal::UnknownRequest => unsupported_command(&name),
        Refusal::Permanent => format!("{line} (at {name})"),
        Refusal::Transient => return unavailable(cluster, node, line),
    };
    Failure::Error(error)
}

/// The failure for an error that another node has met while it executed a search request. This node has parsed the same
/// definition or query, so a node that cannot parse it must run an older version.
pub(super) fn explain_search_error(cluster: Option<&Cluster>, node: NodeId, line: String) -> Failure {
    let name = name_of(cluster, node);
    let is_syntax_error = line == CommandError::Syntax.to_string();
    if CommandError::is_unsupported_feature(&line) {
        Failure::Error(format!("{line} by {name}{OLDER_VERSION}"))
    } else if is_syntax_error {
        Failure::Error(unsupported_command(&name))
    } else {
        Failure::Error(line)
    }
}

fn unsupported_command(node_name: &str) -> String {
    format!("ERR This command is not supported by {node_name}{OLDER_VERSION}")
}
