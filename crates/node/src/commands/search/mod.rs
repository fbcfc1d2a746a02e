//! The commands of RediSearch. They name no keys, so any node of a cluster accepts them. `service::search` runs them.

pub mod definitions;
pub mod query;
pub mod shard;

use crate::server::{ClientFlags, ServerContext};
use crate::spec::*;

const READ: CommandInfo = CommandInfo {
    group: Group::Module,
    flags: Flags::MODULE.or(Flags::READONLY),
    categories: Categories::SEARCH.or(Categories::READ),
    ..INFO
};
const WRITE: CommandInfo =
    CommandInfo { flags: Flags::MODULE.or(Flags::WRITE), categories: Categories::SEARCH.or(Categories::WRITE), ..READ };

/// Does the command come from this server's master or its AOF?
fn is_replayed(cx: &mut ServerContext<'_>) -> bool {
    cx.client().flags.has(ClientFlags::MASTER)
        || cx.server.persistence.loading.as_ref().is_some_and(|state| !state.serves())
}
