//! CACHE.PURGE. It names no key, so any master of a cluster accepts it. `service::cache_purge` runs it.

use crate::acl::{Context, Denied};
use crate::resp::CommandError;
use crate::service::cache_purge;
use crate::service::search::protocol::Prefix;
use crate::service::task::Caller;
use crate::spec::*;
use crate::state::{Command, CommandResult, Handler, ServerContext, permission};

/// The maximum length of the prefix. It is limited because the prefix is copied for every shard.
const PREFIX_BYTES_MAX: usize = 4096;

pub(super) const PURGE: Command = Command {
    info: CommandInfo {
        name: "cache.purge",
        arity: Arity::Exactly(2),
        since: "0.2.0",
        group: Group::Cache,
        complexity: "O(N) where N is the number of keys and lease records in the database",
        summary: "Deletes the keys, leases, stale copies and absent markers that have a prefix, on all shards.",
        flags: Flags::WRITE.or(Flags::NOSCRIPT).or(Flags::NO_MULTI),
        categories: Categories::KEYSPACE,
        arguments: &[string("prefix")],
        ..INFO
    },
    handler: Handler::Server(purge),
};

fn purge(cx: &mut ServerContext<'_>) -> CommandResult {
    let prefix = cx.argv[1];
    let db = cx.db_index();
    let caller = Caller::of(cx);
    if !(1..=PREFIX_BYTES_MAX).contains(&prefix.len()) {
        return Err(CommandError::err(format!("The prefix must have 1 to {PREFIX_BYTES_MAX} bytes")));
    }
    if cx.deny_blocking {
        return Err(CommandError::err("CACHE.PURGE needs a client that can block"));
    }
    if let Err(error) = caller.check_prefix(&cx.server.acl, &cx.server.commands, db, prefix) {
        if let Some(index) = cx.server.clients.index_of(cx.client) {
            permission::note_denied(cx.server, index, cx.command, cx.argv, Denied::Key(1), Context::Toplevel);
        }
        return Err(error);
    }
    cache_purge::run_command(cx, Prefix { caller, db: db.0, bytes: prefix.to_vec() })
}
