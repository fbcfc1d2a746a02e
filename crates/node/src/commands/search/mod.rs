//! The commands of RediSearch. They name no keys, so any node of a cluster accepts them. `service::search` runs them.

pub(crate) mod config;
pub(crate) mod definitions;
pub(crate) mod query;
pub(crate) mod shard;
pub(crate) mod vocabulary;

use crate::spec::*;
use crate::state::{ClientFlags, Command, CommandResult, Handler, ServerContext};

const READ: CommandInfo = CommandInfo {
    group: Group::Module,
    flags: Flags::MODULE.or(Flags::READONLY),
    categories: Categories::SEARCH.or(Categories::READ),
    tips: &["dont_cache"],
    ..INFO
};
const WRITE: CommandInfo =
    CommandInfo { flags: Flags::MODULE.or(Flags::WRITE), categories: Categories::SEARCH.or(Categories::WRITE), ..READ };
const GROWING_WRITE: CommandInfo = CommandInfo { flags: WRITE.flags.or(Flags::DENYOOM), ..WRITE };

/// The internal form of a command, which a master sends to its replicas.
const fn idempotent(name: &'static str, like: Command, run: fn(&mut ServerContext<'_>) -> CommandResult) -> Command {
    Command { info: CommandInfo { name, is_internal: true, ..like.info }, handler: Handler::Server(run) }
}

/// Does the command come from this server's master or its AOF?
fn is_replayed(cx: &mut ServerContext<'_>) -> bool {
    cx.client().flags.has(ClientFlags::MASTER)
        || cx.server.persistence.loading.as_ref().is_some_and(|state| !state.serves())
}
