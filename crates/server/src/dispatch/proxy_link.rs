//! The master's side of a connection (link) from a proxy port. It checks the conditions that the proxy attaches to
//! requests, and fences a slot after a refusal so that retried requests stay in order.

use super::gates::Verdict;
use super::redirect::Refusal;
use crate::base::{SLOTS, Slot};
use crate::cluster::Cluster;
use crate::resp::{CommandError, Proto, Reply};
use crate::spec::{Flags, Group, Properties};
use crate::state::proxy::{self, Condition, Proxy, REFUSAL_MARKER, Route};
use crate::state::scripting::Running;
use crate::state::{Client, ClientFlags, ClientIndex, CommandEntry, CommandId, Server};

/// Whether the proxy itself generates this command, which exempts it from ACL checks. If MULTI were denied, the
/// commands after it would execute one by one. `_PROXY SCAN` does its own permission check for SCAN.
pub(super) fn is_exempt_from_acl(entry: &CommandEntry) -> bool {
    entry.info().has(Properties::SENT_BY_PROXY) || entry.full_name.starts_with("_proxy|")
}

/// Whether a request that got this verdict could succeed later, or on another node.
pub(super) fn is_retryable(verdict: &Verdict) -> bool {
    const CODES: [&str; 5] = ["LOADING ", "MASTERDOWN ", "TRYAGAIN ", "CLUSTERDOWN ", "READONLY "];
    match verdict {
        Verdict::Redirect(refusal) => !matches!(refusal, Refusal::CrossSlot | Refusal::PinnedSelect),
        Verdict::Refuse(error) => CODES.iter().any(|code| error.to_string().starts_with(code)),
        _ => false,
    }
}

/// The last gate: the error if the request's slot is fenced, or if its condition does not hold.
pub(super) fn check(server: &Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> Option<CommandError> {
    let client = server.clients.get_at(index)?;
    let cluster = server.cluster.as_ref()?;
    let guard = server.proxy.guards.get(&client.id)?;
    let slot = slot_of(server, client, id, argv)?;
    let myself = cluster.nodes().myself();
    let entry = server.commands.entry(id);
    // During a key-by-key migration, a flush could miss a key, or the key could be on a master that receives no part of
    // the request.
    let may_miss_keys = || {
        let is_flush = entry.info().flags.has(Flags::WRITE);
        let is_unsafe = |slot| is_flush || cluster.migrating_to(slot).is_some_and(|node| node.slot_count == 0);
        entry.info().group != Group::Scripting && cluster.open_slots().into_iter().any(|(slot, ..)| is_unsafe(slot))
    };
    // The source of a migration keeps the migrated keys briefly, so these commands could return them twice. DBSIZE
    // subtracts such keys.
    let may_repeat_keys =
        || server.slot_moves.has_leftovers && matches!(entry.full_name.as_str(), "keys" | "randomkey");
    let holds = guard.scope.as_ref().is_none_or(|(_, condition)| match condition {
        Condition::Any => true,
        Condition::Owner if entry.full_name == "_proxy|scan" => cluster.serves(slot),
        Condition::Owner => cluster.is_ok() && myself.slots.has(slot),
        Condition::Shard(id) if entry.route == Route::Wait => {
            myself.is_master() && cluster.predecessor().is_some_and(|node| node.as_str() == id)
        }
        shard => cluster.is_ok() && *shard == Condition::of_shard(myself) && !may_miss_keys() && !may_repeat_keys(),
    });
    (!holds || guard.fenced.contains(&slot)).then(|| CommandError::coded("TRYAGAIN The slot is changing its master"))
}

/// The error for a script command that would apply only to this shard, although the application expects it to cover the
/// whole database.
pub(super) fn check_script_call(server: &Server, running: &Running, id: CommandId) -> Option<CommandError> {
    let entry = server.commands.entry(id);
    let nodes = server.cluster.as_ref()?.nodes();
    let name = &entry.full_name;
    let uses_data = entry.info().flags.has(Flags::READONLY.or(Flags::WRITE));
    let reason = match entry.route {
        _ if nodes.myself().slot_count == SLOTS && (uses_data || nodes.len() == 1) => return None,
        Route::AllMasters(_) if uses_data => "it would cover one shard. Use FLUSHDB in a pinned database",
        Route::AllMasters(_) => "it would cover one node. Send it outside the script",
        _ if server.keyspace.pinned_slot(running.before.db).is_some() => return None,
        Route::Database(_) | Route::Scan => "it would cover one shard. Use a pinned database",
        Route::Anywhere => return None,
        _ if uses_data && running.request.run.keys.iter().next().is_none() => {
            "the script declares no key. Declare its keys, or use a pinned database"
        }
        _ => return None,
    };
    // The error ends with a period, because the script's source position is appended to it.
    Some(CommandError::err(format!("A script cannot call '{name}' on the proxy port: {reason}.")))
}

/// Puts the message of a script's PUBLISH before the script's reply, if the link has asked for that. Returns the reply to
/// PUBLISH. Within a transaction, the reply to EXEC has already begun, so the message is an attribute, not a push.
pub(super) fn return_message(server: &Server, running: &mut Running, id: CommandId, argv: &[&[u8]]) -> Option<Vec<u8>> {
    if server.commands.entry(id).full_name != "publish"
        || !server.clients.get(running.client)?.flags.has(ClientFlags::RETURNS_MESSAGES)
    {
        return None;
    }
    let mut out = Reply::new(&mut running.before.out, Proto::Resp3);
    out.raw(if running.before.flags.has(ClientFlags::DENY_BLOCKING) { b"|1\r\n" } else { b">2\r\n" });
    for word in argv[1..].iter() {
        out.bulk(word);
    }
    Some(format!(":{}\r\n", server.pubsub.receiver_count(argv[1])).into_bytes())
}

/// The slot of a refused request, if the request came over a proxy link and may be retried.
pub(super) fn retried_slot(
    server: &Server,
    index: ClientIndex,
    id: CommandId,
    argv: &[&[u8]],
    verdict: &Verdict,
) -> Option<Slot> {
    let link = server.clients.get_at(index).filter(|client| client.flags.has(ClientFlags::PROXY_LINK));
    let link = link?;
    if !is_retryable(verdict) {
        return None;
    }
    slot_of(server, link, id, argv)
}

/// Fences `slot`, which `retried_slot` returned for a refused request, and writes the marker that precedes the error.
pub(super) fn mark_refusal(
    proxy: &mut Proxy,
    cluster: Option<&Cluster>,
    client: &mut Client,
    slot: Slot,
    verdict: &Verdict,
) {
    let is_new = proxy.guards.entry(client.id).or_default().fenced.insert(slot);
    client.flags = client.flags.or(ClientFlags::PROXY_GUARDED);
    let is_ask = matches!(verdict, Verdict::Redirect(Refusal::Ask(..)));
    let importer = if is_ask { cluster.and_then(|cluster| cluster.migrating_to(slot)) } else { None };
    let importer = importer.map_or("", |node| node.id.as_str());
    let line = format!("{}{slot} {} {importer}\r\n", char::from(REFUSAL_MARKER), u8::from(is_new));
    client.out.tail().extend_from_slice(line.as_bytes());
}

/// The slot by which the proxy routed a request. None for commands that only wrap another request.
fn slot_of(server: &Server, client: &Client, id: CommandId, argv: &[&[u8]]) -> Option<Slot> {
    let entry = Some(server.commands.entry(id))
        .filter(|entry| !is_exempt_from_acl(entry) || entry.full_name == "_proxy|scan")?;
    match server.proxy.guards.get(&client.id).and_then(|guard| guard.scope.as_ref()) {
        Some(&(slot, _)) => Some(slot),
        None => proxy::slot_of(server.keyspace.pinned_slot(client.db), entry, argv).ok()?,
    }
}
