//! ASKING, READONLY and READWRITE: connection flags that suppress redirects.

use super::cluster_of;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{ClientFlags, Command, CommandResult, Handler, Outcome, ServerContext};

pub(super) const ASKING: Command = Command {
    info: CommandInfo {
        name: "asking",
        arity: Arity::Exactly(1),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(1)",
        summary: "Allows the next command to access a slot that this node is importing.",
        flags: Flags::FAST,
        properties: Properties::CLUSTER_HANDSHAKE.or(Properties::SENT_BY_PROXY),
        categories: Categories::CONNECTION,
        ..INFO
    },
    handler: Handler::Server(asking),
};
fn asking(cx: &mut ServerContext<'_>) -> CommandResult {
    cluster_of(cx)?;
    let client = cx.client();
    client.flags = client.flags.without(ClientFlags::ASKED).or(ClientFlags::ASKING);
    cx.reply.ok();
    Ok(Outcome::Done)
}

pub(super) const READONLY: Command = Command {
    info: CommandInfo {
        name: "readonly",
        arity: Arity::Exactly(1),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(1)",
        summary: "Lets this connection read from a replica.",
        flags: Flags::FAST.or(Flags::LOADING).or(Flags::STALE),
        properties: Properties::CLUSTER_HANDSHAKE,
        categories: Categories::CONNECTION,
        ..INFO
    },
    handler: Handler::Server(readonly),
};
fn readonly(cx: &mut ServerContext<'_>) -> CommandResult {
    check_redirects(cx)?;
    let client = cx.client();
    client.flags = client.flags.or(ClientFlags::READONLY);
    cx.reply.ok();
    Ok(Outcome::Done)
}

pub(super) const READWRITE: Command = Command {
    info: CommandInfo {
        name: "readwrite",
        arity: Arity::Exactly(1),
        since: "3.0.0",
        group: Group::Cluster,
        complexity: "O(1)",
        summary: "Redirects this connection's reads to masters again.",
        flags: Flags::FAST.or(Flags::LOADING).or(Flags::STALE),
        properties: Properties::CLUSTER_HANDSHAKE,
        categories: Categories::CONNECTION,
        ..INFO
    },
    handler: Handler::Server(readwrite),
};
fn readwrite(cx: &mut ServerContext<'_>) -> CommandResult {
    check_redirects(cx)?;
    let client = cx.client();
    client.flags = client.flags.without(ClientFlags::READONLY);
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// Outside a cluster, these commands are accepted only from a client that has enabled redirections (CLIENT CAPA
/// redirect).
fn check_redirects(cx: &mut ServerContext<'_>) -> Result<(), CommandError> {
    if cx.client().capa_redirect { Ok(()) } else { cluster_of(cx).map(drop) }
}
