//! The gates for clients of the proxy port: a request executes here, is forwarded, or waits for earlier replies.

use super::gates::{self, Verdict};
use super::{Flow, memory, proxy_link, reject, transaction};
use crate::acl::Acl;
use crate::pubsub::Kind;
use crate::resp::CommandError;
use crate::scripting::Sha;
use crate::spec::{Flags, Properties};
use crate::state::context::BigArg;
use crate::state::proxy::{self, Call, Route, Submission, Until, View};
use crate::state::{Client, ClientFlags, ClientIndex, CommandEntry, CommandId, CommandTable, Server, audit};

/// Replaces the gates after authentication and ACL. The state of this node does not matter to a forwarded request.
pub(super) fn check(server: &mut Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> Verdict {
    let is_holding = server.proxy.is_holding();
    let (Some(client), Some(session)) = (server.clients.get_at(index), server.proxy.session(index)) else {
        return Verdict::Stop;
    };
    let entry = server.commands.entry(id);
    if is_holding {
        session.postponed = Some(Until::Window);
        return Verdict::Postpone;
    }
    if session.is_abandoned && entry.route != Route::Local {
        return Verdict::Refuse(CommandError::coded(proxy::freeze::ABANDONED));
    }
    let in_multi = client.flags.has(ClientFlags::MULTI);
    let name = entry.full_name.as_str();
    if let Some(error) = gates::only_subscriptions(client, entry) {
        return Verdict::Refuse(error);
    }
    let is_local = |id| matches!(server.commands.entry(id).route, Route::Local | Route::Anywhere);
    let publishes_elsewhere = |id| {
        let pinned =
            proxy::publishing_slot(server.keyspace.pinned_slot(client.db), client).zip(server.cluster.as_ref());
        server.commands.entry(id).full_name == "publish" && pinned.is_some_and(|(slot, cluster)| !cluster.serves(slot))
    };
    let queued = || client.multi.iter().flat_map(|multi| &multi.queue).map(|queued| queued.id);
    match entry.route {
        Route::Cluster => return Verdict::Refuse(CommandError::err("This instance has cluster support disabled")),
        Route::Unsupported => {
            return Verdict::Refuse(CommandError::err(format!(
                "'{name}' is not supported on the proxy port. Use the ordinary port of each node"
            )));
        }
        _ if in_multi && !entry.info().has(Properties::NEVER_QUEUED) => {
            // The transaction is queued on this node and reaches a master only at EXEC, so the master's memory limit
            // cannot protect this node.
            let bytes = client.multi.as_ref().map_or(0, |multi| multi.allocated);
            let limit = server.memory.data_limit;
            if limit == 0 || bytes <= limit.max(server.memory.process_limit / 2) {
                if limit > 0 && server.scripting.parked.is_none() {
                    server.clients.recount_output(index);
                    memory::make_room(server);
                }
                return Verdict::Queue;
            }
            if let Some(client) = server.clients.at(index) {
                client.multi = Some(Box::default());
            }
            return Verdict::Refuse(CommandError::coded("OOM command not allowed when used memory > 'maxmemory'."));
        }
        route
            if matches!(route, Route::Keys | Route::Split { .. }) && session.is_idle()
                || route == Route::Script && session.is_idle() && client.subscriptions.is_none()
                || route == Route::Exec && !session.is_watching() && is_long_and_plain(&server.commands, client) =>
        {
            let pinned = server.keyspace.pinned_slot(client.db);
            let slot = if in_multi { pinned } else { proxy::slot_of(pinned, entry, argv).ok().flatten() };
            if !slot.zip(server.cluster.as_ref()).is_some_and(|(slot, cluster)| cluster.serves(slot)) {
                return Verdict::Forward;
            }
            let flags = entry.info().flags;
            let mut writes = in_multi || flags.has(Flags::WRITE);
            if route == Route::Script {
                writes = !flags.has(Flags::READONLY);
                let is_loaded = || Sha::parse(argv[1]).is_some_and(|sha| server.scripting.scripts.get(&sha).is_some());
                match name {
                    "eval" | "eval_ro" => server.proxy.note_local_script(argv[1]),
                    "evalsha" | "evalsha_ro" if !is_loaded() => return Verdict::Forward,
                    _ => {}
                }
            }
            let verdict = gates::check_state(server, index, id, argv);
            if let (Verdict::Pass, true) = (&verdict, writes)
                && let Some(view) = View::of(server.cluster.as_deref(), &server.config, server.now)
            {
                server.proxy.note_local_write(view, index);
            }
            return if proxy_link::is_retryable(&verdict) { Verdict::Forward } else { verdict };
        }
        Route::Exec if !in_multi || client.flags.has(ClientFlags::DIRTY_EXEC) => {}
        Route::Exec if argv.len() > 1 => return Verdict::Forward,
        Route::Exec
            if queued().any(publishes_elsewhere)
                && queued().all(|id| server.commands.entry(id).route != Route::Local) =>
        {
            return Verdict::Forward;
        }
        Route::Exec if !session.is_watching() && queued().all(is_local) => {}
        Route::Anywhere if publishes_elsewhere(id) => return Verdict::Forward,
        Route::Watch if in_multi => {}
        Route::Subscribe(kind) if session.is_idle() => {
            let is_relayed = argv[1..].iter().any(|name| proxy::is_relayed(kind, name));
            if is_relayed && !may_take_over_relay(&server.acl, client) {
                return Verdict::Refuse(CommandError::coded(
                    "NOPERM This user may not use the channels that the connection has from its previous user. \
                     Unsubscribe from them first",
                ));
            }
            let view = View::of(server.cluster.as_deref(), &server.config, server.now);
            let (Some(view), Some(client)) = (view, server.clients.at(index)) else { return Verdict::Stop };
            return match server.proxy.subscribe(view, index, client, kind, &argv[1..]) {
                Submission::Accepted => Verdict::Pass,
                Submission::Postponed => Verdict::Postpone,
                Submission::Rejected(error) => Verdict::Refuse(error),
            };
        }
        Route::Local | Route::Anywhere | Route::Subscribe(_) => {}
        _ => return Verdict::Forward,
    }
    let is_aborted = name == "exec" && client.flags.has(ClientFlags::DIRTY_EXEC);
    if server.proxy.postpones(index) {
        return Verdict::Postpone;
    }
    if matches!(name, "unwatch" | "reset") || in_multi && matches!(name, "exec" | "discard") {
        server.proxy.unwatch(server.now.mono, index);
    }
    if name == "reset" {
        server.proxy.end_relay(index);
    }
    // These commands access no data, so they must not receive a redirection or this node's LOADING error.
    if is_aborted || matches!(name, "ping" | "echo" | "watch" | "multi" | "select") {
        return Verdict::Pass;
    }
    gates::check_state(server, index, id, argv)
}

/// Whether the client's current user may have all of its relayed subscriptions. A further one moves them to links of that
/// user, and the masters would refuse those that only a previous user may have.
fn may_take_over_relay(acl: &Acl, client: &Client) -> bool {
    let (Some(all), Some(user)) = (&client.subscriptions, acl.user(&client.user)) else { return true };
    if !all.has_had_other_owner(&client.user) {
        return true;
    }
    let kinds = [(Kind::Channel, &all.channels), (Kind::Pattern, &all.patterns), (Kind::Shard, &all.shard_channels)];
    kinds.into_iter().all(|(kind, names)| {
        let mut relayed = names.keys().filter(|name| proxy::is_relayed(kind, name));
        relayed.all(|name| user.allows_channel(name, kind == Kind::Pattern))
    })
}

/// Whether the client's transaction is large and has only commands that are routed by their keys. Such a transaction
/// may execute locally if its pinned database is on this node, because forwarding it over a link would double its
/// memory.
fn is_long_and_plain(commands: &CommandTable, client: &Client) -> bool {
    const LONG_BYTES_MIN: usize = 1 << 20;
    let is_plain = |entry: &CommandEntry| {
        matches!(entry.route, Route::Keys | Route::Split { .. }) && !entry.info().flags.has(Flags::PUBSUB)
    };
    !client.flags.has(ClientFlags::DIRTY_EXEC)
        && client.multi.as_ref().is_some_and(|multi| {
            multi.bytes >= LONG_BYTES_MIN && multi.queue.iter().all(|queued| is_plain(commands.entry(queued.id)))
        })
}

#[inline(never)]
pub(super) fn forward(server: &mut Server, index: ClientIndex, id: CommandId, argv: &[&[u8]], bigs: &[BigArg]) -> Flow {
    let has_audit_log = server.audit_log.is_some();
    let records = if has_audit_log { audit::forwarded_records(server, index, id, argv) } else { Vec::new() };
    let view = View::of(server.cluster.as_deref(), &server.config, server.now);
    let (Some(view), Some(client)) = (view, server.clients.at(index)) else { return Flow::Stop };
    let pinned = server.keyspace.pinned_slot(client.db);
    let commands = &server.commands;
    let queue = client.multi.take().map(|multi| multi.queue).unwrap_or_default();
    let call = Call { index, client, pinned, commands, id, argv };
    match server.proxy.forward(view.with_pubsub(&server.pubsub), &call, bigs, queue) {
        Submission::Postponed => return Flow::Postpone,
        Submission::Rejected(error) => reject(server, index, Some(id), &error),
        Submission::Accepted => {
            client.last_command = Some(id);
            client.prepared = None;
            client.flags = client.flags.without(ClientFlags::REPLY_SKIP);
            if client.flags.has(ClientFlags::MULTI) {
                transaction::discard(server, index);
            }
            for record in records {
                audit::submit(server, &record);
            }
        }
    }
    Flow::Next
}
