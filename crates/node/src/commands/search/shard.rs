//! Internal commands between the nodes of a cluster.

use std::sync::Arc;

use crate::keyspace::indexes::Origin;
use crate::resp::CommandError;
use crate::search::catalog::Catalog;
use crate::service::search::protocol::{self, Request};
use crate::service::search::{Execution, SearchContext, definitions, scheduler};
use crate::spec::*;
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext, context, permission};

use super::{READ, is_replayed};

pub(crate) const COMMANDS: &[Command] = &[FT_READ, FT_WRITE, FT_VERSION];

const INTERNAL: Flags = Flags::MODULE.or(Flags::ADMIN).or(Flags::NOSCRIPT);

const FT_READ: Command = Command {
    info: CommandInfo {
        name: "_ft.read",
        arity: Arity::Exactly(3),
        complexity: "Depends on the request.",
        summary: "Runs this shard's part of a search for another node.",
        flags: INTERNAL.or(Flags::READONLY).or(Flags::NO_MULTI),
        categories: Categories::SEARCH,
        arguments: &[integer("version"), string("request")],
        is_internal: true,
        ..READ
    },
    handler: Handler::Server(execute),
};

const FT_WRITE: Command = Command {
    info: CommandInfo {
        name: "_ft.write",
        summary: "Applies another node's change of the index definitions.",
        flags: INTERNAL.or(Flags::WRITE).or(Flags::NO_MULTI),
        ..FT_READ.info
    },
    handler: Handler::Server(execute),
};

fn execute(cx: &mut ServerContext<'_>) -> CommandResult {
    // A request names the user that it runs as, so the sender must be allowed to replicate. Such a sender can read all
    // data anyway.
    let psync = cx.server.commands.lookup(b"psync");
    let index = cx.server.clients.index_of(cx.client);
    let may_replicate = |(id, index)| permission::check(cx.server, index, id, &[b"psync", b"?", b"-1"]).is_ok();
    if !psync.zip(index).is_some_and(may_replicate) {
        return Err(CommandError::coded("NOPERM This command also requires the permission to run PSYNC"));
    }
    if !crate::service::search::protocol::VERSIONS.contains(&cx.argv[1]) {
        return Err(CommandError::err("Unsupported version of the search protocol"));
    }
    let request: Request = protocol::decode(cx.argv[2])?;
    if request.writes() != cx.server.commands.entry(cx.command).info().flags.has(Flags::WRITE) {
        return Err(CommandError::Syntax);
    }
    let execution = Execution::new(cx.server.now.mono, request);
    scheduler::run_command(cx, execution)
}

const FT_VERSION: Command = Command {
    info: CommandInfo {
        name: "_ft.version",
        arity: Arity::Exactly(2),
        complexity: "O(1)",
        summary: "Sets the version of the index definitions on a replica.",
        flags: INTERNAL.or(Flags::WRITE),
        arguments: &[integer("version")],
        ..FT_READ.info
    },
    handler: Handler::Server(set_version),
};
fn set_version(cx: &mut ServerContext<'_>) -> CommandResult {
    if !is_replayed(cx) {
        return Err(CommandError::err("Only a master or an append-only file can send this command"));
    }
    let mut catalog = Catalog::clone(cx.server.keyspace.indexes.catalog());
    catalog.version = u64::try_from(context::integer(cx.argv[1])?).map_err(|_| CommandError::NotPositive)?;
    definitions::install(
        &mut SearchContext::of(cx.server),
        Arc::new(catalog),
        Origin::Copy,
        definitions::Framing::Together,
    );
    cx.reply.ok();
    Ok(Outcome::Done)
}
