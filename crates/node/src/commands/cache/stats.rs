//! CACHE.STATS. It reports on one node; the proxy port merges the replies of all masters.

use crate::acl::Access;
use crate::keyspace::cache_stats;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext};

const READ: Access = Access { reads: true, writes: false };

pub(super) const STATS: Command = Command {
    info: CommandInfo {
        name: "cache.stats",
        arity: Arity::Exactly(1),
        since: "0.3.0",
        group: Group::Cache,
        complexity: "O(1)",
        summary: "Reports hits, causes of misses, memory and evictions by key prefix, and the hit ratio at other sizes.",
        // Not allowed in scripts, because in a script on the proxy port the command would cover only one shard.
        flags: Flags::NOSCRIPT.or(Flags::STALE),
        categories: Categories::KEYSPACE.or(Categories::READ),
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        ..INFO
    },
    handler: Handler::Server(stats),
};

fn stats(cx: &mut ServerContext<'_>) -> CommandResult {
    let mut report = cache_stats::report(&mut cx.server.keyspace).ok_or_else(|| {
        CommandError::err("Cache statistics are disabled. Enable them with CONFIG SET cache-stats yes")
    })?;
    let user = cx.server.clients.get(cx.client).and_then(|client| cx.server.acl.user(&client.user));
    // The statistics of a prefix cover all databases, so the user needs access to all of them.
    report.retain(|prefix| {
        // A `*` stands for any ID.
        let prefix = prefix.split(|byte| *byte == b'*').next().unwrap_or_default();
        let mut selectors = user.into_iter().flat_map(|user| user.all_selectors());
        selectors.any(|selector| {
            selector.allows_command(cx.command.0, None)
                && selector.allows_all_dbs()
                && selector.allows_prefix(prefix, READ)
        })
    });
    crate::state::metrics::cache_stats::emit(&mut cx.reply, &report);
    Ok(Outcome::Done)
}
