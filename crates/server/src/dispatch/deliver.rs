//! Delivering the effects of a command: propagation, keyspace notifications, watchers, waiting clients, messages to
//! other clients.

use crate::base::CommitEpoch;
use crate::keyspace::{DbIndex, Keyspace, Notification, Notify, Touched, Vanished};
use crate::pubsub::Kind;
use crate::resp::UNLINK_MOVED;
use crate::spec::Properties;
use crate::state::client::blocking::Blocking;
pub use crate::state::client::messages::{check_output_limit, note_output, note_output_at};
use crate::state::client::messages::{publish, quoted, send};
use crate::state::client::watch::{WatchedKey, Watches};
use crate::state::client::{Watched, tracking};
use crate::state::{ClientFlags, ClientId, ClientIndex, Clients, CommandId, Propagation, Server, secrets};
use crate::storage::{EntryRef, Type};

use super::unblock;

/// Delivers everything that a command (or a slice of background work) left in the keyspace's queues.
pub fn after_command(server: &mut Server) {
    // Other clients are notified of a parked script's changes only after the script has finished.
    if server.scripting.parked.is_some() {
        return;
    }
    // Serving a waiting client changes keys again, so this repeats until the queues are empty.
    while !server.keyspace.events.is_quiet() {
        server.keyspace.index_changed_keys();
        propagate_vanished(&mut server.keyspace, &mut server.propagation);
        if server.tracking.is_active() {
            send_pending_invalidations(server, None);
        }
        server.keyspace.events.touched_told = 0;
        server.keyspace.events.flushed_at.clear();
        if server.keyspace.events.is_quiet() {
            return;
        }
        let Server { keyspace, clients, watches, blocking, .. } = server;
        for Touched { db, key, .. } in std::mem::take(&mut keyspace.events.touched) {
            touch_watched(keyspace, clients, watches, blocking, db, &key);
        }
        for db in std::mem::take(&mut keyspace.events.flushed) {
            flush_watched(keyspace, clients, watches, blocking, db);
        }
        for (a, b) in std::mem::take(&mut keyspace.events.swapped) {
            swap_watched(keyspace, clients, watches, blocking, a, b);
        }
        for notification in std::mem::take(&mut server.keyspace.events.notifications) {
            // The notification reveals a write of the current commit epoch, so it is held until that epoch is released.
            let epoch = server.propagation.epoch();
            for_each_message(server.keyspace.events.notify_flags, &notification, |channel, payload| {
                publish(server, Kind::Channel, channel, payload, epoch);
            });
        }
        unblock::serve_ready_keys(server);
    }
}

/// Sends pending invalidations. `acting` is the tracking client that caused them, if any. They are sent after each
/// command of a transaction, so that a change does not invalidate keys that a later command reads.
pub(super) fn send_pending_invalidations(server: &mut Server, acting: Option<ClientId>) {
    let first = server.keyspace.events.touched_told;
    let touched = std::mem::take(&mut server.keyspace.events.touched);
    let mut flushed_at = std::mem::take(&mut server.keyspace.events.flushed_at).into_iter().peekable();
    for at in first..=touched.len() {
        while flushed_at.next_if(|&flushed_at| flushed_at <= at).is_some() {
            tracking::invalidate_all(server);
        }
        if let Some(Touched { db, key, by_client }) = touched.get(at) {
            let by = if *by_client { acting } else { None };
            tracking::invalidate(server, *db, key, by);
        }
    }
    server.keyspace.events.touched_told = touched.len();
    server.keyspace.events.touched = touched;
}

/// Sends the pending broadcast invalidations if this command can change the keys that a tracking client may read.
/// Otherwise the new permissions would filter earlier changes, and the client would keep a stale copy.
pub(super) fn broadcast_before_acl_change(server: &mut Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) {
    let is_subscribed =
        || server.clients.get_at(index).is_some_and(|client| client.flags.has(ClientFlags::TRACKING_BCAST));
    let entry = server.commands.entry(id);
    let changes_permissions = match entry.full_name.as_str() {
        "auth" => is_subscribed(),
        "hello" => is_subscribed() && argv.iter().any(|arg| arg.eq_ignore_ascii_case(b"auth")),
        _ => entry.info().has(Properties::CHANGES_USERS),
    };
    if !changes_permissions {
        return;
    }
    // The earlier commands of a transaction have not reported their changes yet. Those of a parked script must wait.
    if server.scripting.parked.is_none() {
        send_pending_invalidations(server, None);
    }
    tracking::broadcast(server);
}

/// Propagates the deletion of keys that the server deleted by itself. The deletions precede the command that found the
/// expired keys, because the command may have created a key again.
#[inline]
fn propagate_vanished(keyspace: &mut Keyspace, propagation: &mut Propagation) {
    if keyspace.events.has_vanished() {
        drain_vanished(keyspace, propagation);
    }
}

fn drain_vanished(keyspace: &mut Keyspace, propagation: &mut Propagation) {
    /// The queue keeps capacity for this many keys, so that continuous eviction does not reallocate it each time.
    const KEPT: usize = 4;
    let is_enabled = propagation.enabled;
    let are_members = keyspace.take_expired_members();
    if !is_enabled {
        keyspace.events.vanished.clear();
    }
    for (index, (db, key, why)) in keyspace.events.vanished.drain(..).enumerate() {
        let lazy = match why {
            Vanished::Expired => keyspace.policy.lazyfree_lazy_expire,
            Vanished::Evicted => keyspace.policy.lazyfree_lazy_eviction,
            Vanished::SlotLost => {
                propagation.command(db, &[UNLINK_MOVED, &key]);
                continue;
            }
            Vanished::FieldExpired(field) => {
                let name = if are_members.get(index) == Some(&true) { b"SREM" } else { b"HDEL" };
                propagation.command(db, &[name, &key, &field]);
                continue;
            }
        };
        let name: &[u8] = if lazy { b"UNLINK" } else { b"DEL" };
        propagation.command(db, &[name, &key]);
    }
    keyspace.events.vanished.shrink_to(KEPT);
}

fn touch_watched(
    keyspace: &mut Keyspace,
    clients: &mut Clients,
    watches: &mut Watches,
    blocking: &Blocking,
    db: DbIndex,
    key: &[u8],
) {
    if watches.has(db, key) {
        let after = Watched::of(&mut keyspace.db(db), key);
        let is_same = |before| before == Watched::Due && after == Watched::Absent;
        review_watch(clients, watches, &(db, key.to_vec()), after, is_same);
    }
    let is_stream = |entry: EntryRef<'_>| entry.value_type() == Type::Stream;
    if blocking.nokey_count() > 0 && !keyspace.db(db).peek(key).is_some_and(is_stream) {
        keyspace.events.ready(db, key);
    }
}

/// Checks the clients that WATCH a changed key. A watcher's transaction will fail unless `is_same` returns true for the
/// state that the key had at WATCH time.
fn review_watch(
    clients: &mut Clients,
    watches: &mut Watches,
    watched: &WatchedKey,
    after: Watched,
    is_same: impl Fn(Watched) -> bool,
) {
    watches.review(watched, after, is_same, |id| {
        if let Some(client) = clients.get_mut(id) {
            client.flags = client.flags.or(ClientFlags::DIRTY_CAS);
        }
    });
}

/// Reviews the watched keys of an emptied database. A key that was absent or expired when it was watched has not
/// changed.
fn flush_watched(
    keyspace: &mut Keyspace,
    clients: &mut Clients,
    watches: &mut Watches,
    blocking: &Blocking,
    db: DbIndex,
) {
    for watched in watches.in_db(db) {
        review_watch(clients, watches, &watched, Watched::Absent, |before| before != Watched::Present);
    }
    for key in blocking.keys_in(db) {
        keyspace.events.ready(db, &key);
    }
}

fn swap_watched(
    keyspace: &mut Keyspace,
    clients: &mut Clients,
    watches: &mut Watches,
    blocking: &Blocking,
    a: DbIndex,
    b: DbIndex,
) {
    for db in [a, b] {
        for watched in watches.in_db(db) {
            let after = Watched::of(&mut keyspace.db(db), &watched.1);
            let is_same = |before| before != Watched::Present && after != Watched::Present;
            review_watch(clients, watches, &watched, after, is_same);
        }
        for key in blocking.keys_in(db) {
            keyspace.events.ready(db, &key);
        }
    }
}

/// Calls `publish` with the channel and payload of each message that `flags` enable for a notification.
fn for_each_message(flags: Notify, notification: &Notification, mut publish: impl FnMut(&[u8], &[u8])) {
    let Notification { class: _, event, key, db, subkeys } = notification;
    let db = db.0;
    if flags.has(Notify::KEYSPACE) {
        let mut channel = format!("__keyspace@{db}__:").into_bytes();
        channel.extend_from_slice(key);
        publish(&channel, event.as_bytes());
    }
    if flags.has(Notify::KEYEVENT) {
        let channel = format!("__keyevent@{db}__:{event}").into_bytes();
        publish(&channel, key);
    }
    if subkeys.is_empty() {
        return;
    }
    let list = |payload: &mut Vec<u8>| {
        for (index, subkey) in subkeys.iter().enumerate() {
            if index > 0 {
                payload.push(b',');
            }
            payload.extend_from_slice(format!("{}:", subkey.len()).as_bytes());
            payload.extend_from_slice(subkey);
        }
    };
    if flags.has(Notify::SUBKEYSPACE) {
        let mut channel = format!("__subkeyspace@{db}__:").into_bytes();
        channel.extend_from_slice(key);
        let mut payload = format!("{event}|").into_bytes();
        list(&mut payload);
        publish(&channel, &payload);
    }
    if flags.has(Notify::SUBKEYEVENT) {
        let channel = format!("__subkeyevent@{db}__:{event}").into_bytes();
        let mut payload = format!("{}:", key.len()).into_bytes();
        payload.extend_from_slice(key);
        payload.push(b'|');
        list(&mut payload);
        publish(&channel, &payload);
    }
    // A line feed separates the key from the subkey, so a key that contains one would be ambiguous.
    if flags.has(Notify::SUBKEYSPACEITEM) && !key.contains(&b'\n') {
        for subkey in subkeys {
            let mut channel = format!("__subkeyspaceitem@{db}__:").into_bytes();
            channel.extend_from_slice(key);
            channel.push(b'\n');
            channel.extend_from_slice(subkey);
            publish(&channel, event.as_bytes());
        }
    }
    if flags.has(Notify::SUBKEYSPACEEVENT) {
        let mut channel = format!("__subkeyspaceevent@{db}__:{event}|").into_bytes();
        channel.extend_from_slice(key);
        let mut payload = Vec::new();
        list(&mut payload);
        publish(&channel, &payload);
    }
}

/// Shows a command to all clients in MONITOR. `epoch` is the last epoch whose writes the line may reveal. The line
/// names the database that the client has selected after the command: for SELECT, the new one.
pub(super) fn feed_monitors(server: &mut Server, index: ClientIndex, argv: &[&[u8]], epoch: CommitEpoch) {
    let Some(client) = server.clients.at(index) else { return };
    let us = server.now.unix_us;
    let mut line = format!(
        "{}.{:06} [{} {}]",
        us.div_euclid(1_000_000),
        us.rem_euclid(1_000_000),
        client.db.0,
        if client.flags.has(ClientFlags::SCRIPT) {
            "lua".to_owned()
        } else if client.flags.has(ClientFlags::UNIX_SOCKET) {
            format!("unix:{}", client.addr.strip_suffix(":0").unwrap_or(&client.addr))
        } else {
            client.addr.clone()
        }
    );
    for arg in secrets::redact(&server.commands, argv) {
        line.push(' ');
        line.push_str(&quoted(arg));
    }
    for monitor in server.monitors.clone() {
        send(server, monitor, epoch, |reply| reply.simple(&line));
    }
}

/// Collects a command's effect for propagation: the replacement commands that its handler chose, or else the request
/// itself if it changed data. Returns whether anything was collected.
pub(crate) fn propagate(
    keyspace: &mut Keyspace,
    propagation: &mut Propagation,
    db: DbIndex,
    argv: &[&[u8]],
    changed: bool,
) -> bool {
    let before = propagation.offset();
    // Expired keys that the command looked up were deleted before it ran, so their deletions are propagated first.
    propagate_vanished(keyspace, propagation);
    propagation.settle(db, argv, changed);
    propagation.offset() != before
}
