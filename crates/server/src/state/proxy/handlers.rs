//! The proxy port's interface for the node and for command handlers whose replies differ for proxy clients and proxy
//! links.

use std::fmt::Write;

use super::link::Failure;
use super::{Proxy, View, is_relayed};
use crate::base::LinkEnd;
use crate::cluster::MYSELF;
use crate::keyspace::DbIndex;
use crate::persistence::rdb::functions;
use crate::pubsub::Kind;
use crate::scripting::Libraries;
use crate::state::metrics::info;
use crate::state::{ClientFlags, ClientId, Server};

/// The text of INFO for a client of the proxy port.
pub fn info(server: &Server, text: &str) -> String {
    const HEADING: &str = "# Keyspace\r\n";
    let mut text = info::as_standalone(text);
    if let Some(start) = text.find(HEADING).map(|at| at + HEADING.len())
        && let Some(view) = View::of(server.cluster.as_deref(), &server.config, server.now)
    {
        let len: usize =
            text[start..].split_inclusive('\n').take_while(|line| line.starts_with("db")).map(str::len).sum();
        text.replace_range(start..start + len, &server.proxy.census.total(view, &keyspace_lines(server)));
    }
    text
}

/// This node's lines of INFO keyspace, without the keys of slots that have migrated.
pub fn keyspace_lines(server: &Server) -> String {
    let mut lines = String::new();
    for db in (0..server.keyspace.databases()).map(|db| DbIndex(db as u16)) {
        let (stored, expires, avg_ttl) = server.keyspace.db_size(db);
        if stored > 0
            && let keys @ 1.. = stored.saturating_sub(migrated_keys(server, db))
        {
            // Keys with an expiry are not counted per slot, so their number is estimated proportionally.
            let share = |count: usize| count as u128 * keys as u128 / stored as u128;
            let expires = share(expires);
            let subexpiry = share(server.keyspace.keys_with_field_expiry(db));
            let db = db.0;
            let _ = write!(lines, "db{db}:keys={keys},expires={expires},avg_ttl={avg_ttl},subexpiry={subexpiry}\r\n");
        }
    }
    lines
}

/// The number of keys that another master has imported, and that this one has not deleted yet.
pub fn migrated_keys(server: &Server, db: DbIndex) -> usize {
    let Some(cluster) = server.cluster.as_ref() else { return 0 };
    if !server.slot_moves.has_leftovers {
        return 0;
    }
    let migrated = server.slot_moves.leftovers.without(&cluster.nodes().myself().slots);
    migrated.iter().map(|slot| server.keyspace.count_in_slot(db, slot)).sum()
}

/// This node's share of a channel's subscriber count. A subscription that is relayed to all masters counts only on its
/// client's node.
pub fn subscriber_count(server: &Server, kind: Kind, name: &[u8]) -> usize {
    let listeners = server.pubsub.listeners(kind, name);
    if kind == Kind::Shard || !is_relayed(kind, name) {
        return listeners.len();
    }
    let direct = listeners.iter().filter_map(|&id| server.clients.get(ClientId(id)));
    let relayed = server.proxy.subscribers.iter().filter_map(|&index| server.clients.get_at(index));
    let relayed =
        relayed.filter(|client| client.flags.has(ClientFlags::PROXY)).flat_map(|client| &client.subscriptions);
    direct.filter(|client| !client.flags.has(ClientFlags::PROXY_LINK)).count()
        + relayed.filter(|all| all.channels.contains_key(name)).count()
}

/// Handles CLUSTER RESET. Returns the clients to disconnect, so that they reconnect to a node that is still in the
/// cluster.
pub fn handle_reset(proxy: &mut Proxy) -> Vec<ClientId> {
    proxy.was_reset = true;
    proxy.sessions.by_index.iter().flatten().map(|session| session.client).collect()
}

/// Has this node left its cluster, and not joined or formed one since?
pub fn has_left_cluster(server: &Server) -> bool {
    let nodes = server.cluster.as_ref().map(|cluster| cluster.nodes());
    server.proxy.was_reset && nodes.is_some_and(|nodes| nodes.len() == 1 && nodes.myself().slot_count == 0)
}

/// Handles a link that has broken, or could not be opened.
pub fn handle_link_end(proxy: &mut Proxy, view: View<'_>, number: u64, end: LinkEnd) {
    let failure = match end {
        LinkEnd::Refused => Failure::Absent,
        LinkEnd::Eof => Failure::Closed,
        LinkEnd::Full | LinkEnd::Lost => Failure::Lost,
    };
    proxy.fail_link(view, number, failure);
}

/// Sends this master's function libraries to masters that have just received their first slots, possibly without a
/// migration. A master that already has any of the libraries rejects all of them.
pub fn offer_functions(proxy: &mut Proxy, view: View<'_>, libraries: &Libraries) {
    let were_empty = std::mem::take(&mut proxy.empty_masters);
    if libraries.is_empty() || !view.has_proxy_port() || view.nodes.myself().slot_count == 0 {
        return;
    }
    for (key, node) in view.nodes.iter().filter(|&(key, node)| key != MYSELF && !node.is_replica()) {
        if node.slot_count == 0 {
            proxy.empty_masters.push(key);
        } else if were_empty.contains(&key) {
            let payload = functions::dump(libraries.iter().map(|library| library.code.as_slice()));
            proxy.offer(view, key, &[b"FUNCTION", b"RESTORE", &payload]);
        }
    }
}

/// May more bytes be read from this link?
pub fn takes_from(proxy: &Proxy, number: u64) -> bool {
    proxy.backend.pool.peek(number).is_none_or(|link| !proxy.sessions.pauses(link))
}
