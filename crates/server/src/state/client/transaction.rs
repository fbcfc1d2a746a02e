//! Discarding a transaction, and releasing watched keys.

use super::tracking;
use crate::state::{ClientFlags, ClientIndex, Server};

/// Releases all keys that a client watches.
pub fn unwatch(server: &mut Server, index: ClientIndex) {
    let Some(client) = server.clients.at(index) else { return };
    let id = client.id;
    for key in std::mem::take(&mut client.watched) {
        server.watches.remove(&key, id);
    }
    tracking::follow(server);
}

/// Discards a transaction without running it.
pub fn discard(server: &mut Server, index: ClientIndex) {
    if let Some(client) = server.clients.at(index) {
        client.multi = None;
        let ended = ClientFlags::MULTI.or(ClientFlags::DIRTY_CAS).or(ClientFlags::DIRTY_EXEC);
        client.flags = client.flags.without(ended);
    }
    unwatch(server, index);
}
