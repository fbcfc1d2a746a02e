//! Disconnects the clients that would not notice a change of this node's role, so that they read the topology again.
//!
//! This applies only to changes that Redis would not have made. After an operator's failover or the node timeout, all
//! connections stay open, as in Redis.

use crate::base::glob::{self, Case};
use crate::base::log;
use crate::keyspace::Notify;
use crate::pubsub::Kind;
use crate::resp::Proto;
use crate::state::proxy::is_relayed;
use crate::state::{Client, ClientFlags, ClientId, Server};

/// The `lib-name` of StackExchange.Redis. Applications may append a suffix.
const STACK_EXCHANGE_LIB_NAME: &[u8] = b"SE.Redis";

/// Disconnects StackExchange.Redis from a promoted node. That library sends no write to a node that it knows as a
/// replica, even after MOVED, and reads the node's role only when it connects and once a minute.
pub fn after_promotion(server: &mut Server) {
    disconnect(server, "StackExchange.Redis clients", |client| {
        // Under RESP2, the library subscribes on a second connection, on which it reads no role.
        let only_subscribes = client.proto == Proto::Resp2 && client.subscriptions.is_some();
        client.lib_name.starts_with(STACK_EXCHANGE_LIB_NAME) && !only_subscribes
    });
}

/// Disconnects the subscribers to keyspace notifications from a demoted node, because a replica publishes no `expired`
/// or `evicted` events.
pub fn after_demotion(server: &mut Server) {
    let has_notifications = server.config.notify_keyspace_events != Notify::NONE;
    if has_notifications {
        disconnect(server, "subscribers to keyspace notifications", subscribes_to_notifications);
    }
}

fn subscribes_to_notifications(client: &Client) -> bool {
    let Some(subscriptions) = &client.subscriptions else { return false };
    // The proxy port relays the same channels, because only masters publish on them.
    let mut names = subscriptions.channels.keys().chain(subscriptions.patterns.keys());
    let has_notification_prefix = names.any(|name| is_relayed(Kind::Channel, name));
    let matches_expired = |pattern: &Vec<u8>| glob::is_match(pattern, b"__keyevent@0__:expired", Case::Sensitive);
    has_notification_prefix || subscriptions.patterns.keys().any(matches_expired)
}

/// Closes the affected connections after their pending replies. `description` names them in the log.
fn disconnect(server: &mut Server, description: &str, is_affected: fn(&Client) -> bool) {
    let is_unasked = server.cluster.as_ref().is_some_and(|cluster| cluster.is_role_change_unasked());
    if !is_unasked {
        return;
    }
    // The proxy port follows a failover by itself, and a blocked client would lose the reply to its running command.
    let exempt = ClientFlags::PROXY.or(ClientFlags::PROXY_LINK).or(ClientFlags::BLOCKED);
    let affected = server.clients.iter().filter(|client| !client.flags.has(exempt) && is_affected(client));
    let ids: Vec<ClientId> = affected.map(|client| client.id).collect();
    if !ids.is_empty() {
        log::notice(&format!("Disconnecting {description} ({}), so that they notice this node's new role", ids.len()));
    }
    for id in ids {
        let flush_output = true;
        server.close_client(id, flush_output);
    }
}
