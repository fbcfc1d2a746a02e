//! The server's side of CLIENT TRACKING: each client's options, the keys it has read, and the invalidation messages.

use std::collections::{BTreeMap, BTreeSet};

use crate::acl::User;
use crate::base::CommitEpoch;
use crate::keyspace::{DbIndex, Keyspace};
use crate::spec::{Categories, Flags};
use crate::time_share;
use crate::tracking::{Change, PrefixChanges, Tracking};

use super::messages;
use crate::state::table::CommandId;
use crate::state::{ClientFlags, ClientId, ClientIndex, Server};

/// The channel on which RESP2 clients get invalidation messages.
const CHANNEL: &[u8] = b"__redis__:invalidate";
/// The maximum number of keys removed at a time from a tracking table that exceeds its limit.
const FORGET_MAX: usize = 1000;
/// Microseconds of `sweep` in one run of cron.
const SWEEP_US: u64 = 400;

/// A client's options of CLIENT TRACKING.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrackingOptions {
    /// The client that receives the invalidation messages instead of this one (REDIRECT).
    pub redirect: Option<ClientId>,
    /// Does the client get messages for all keys with its prefixes, whether it has read them or not?
    pub broadcast: bool,
    /// Only keys read after CLIENT CACHING YES are tracked.
    pub opt_in: bool,
    /// Keys read after CLIENT CACHING NO are not tracked.
    pub opt_out: bool,
    /// The client gets no messages about its own changes.
    pub no_loop: bool,
    /// The YES or NO that CLIENT CACHING set for the next command.
    pub caching: Option<bool>,
    /// The client's prefixes. No prefix starts with another one, unless that other prefix is empty.
    pub prefixes: BTreeSet<Vec<u8>>,
    /// Bytes of memory that the prefixes take.
    pub(crate) prefix_bytes: usize,
}

/// Turns tracking on for a client, or changes its options. New prefixes are added to the existing ones.
pub fn enable(server: &mut Server, id: ClientId, mut options: TrackingOptions, prefixes: Vec<Vec<u8>>) {
    let Some(client) = server.clients.get_mut(id) else { return };
    if !client.flags.has(ClientFlags::TRACKING) {
        server.tracking.clients += 1;
    }
    if !std::mem::replace(&mut client.has_tracked, true) {
        server.tracking.readers += 1;
    }
    client.flags = client.flags.without(ClientFlags::TRACKING_BROKEN).or(ClientFlags::TRACKING);
    if options.broadcast {
        client.flags = client.flags.or(ClientFlags::TRACKING_BCAST);
    }
    if let Some(old) = client.tracking.take() {
        options.prefixes = old.prefixes;
        options.prefix_bytes = old.prefix_bytes;
        options.caching = old.caching;
    }
    for prefix in prefixes {
        server.tracking.add_prefix(&prefix, id.0);
        let bytes = Tracking::prefix_bytes(&prefix);
        if options.prefixes.insert(prefix) {
            options.prefix_bytes += bytes;
        }
    }
    client.tracking = Some(Box::new(options));
    follow(server);
}

/// Turns tracking off for a client.
pub fn disable(server: &mut Server, id: ClientId) {
    let Some(client) = server.clients.get_mut(id) else { return };
    let Some(options) = client.tracking.take() else { return };
    let gone = ClientFlags::TRACKING.or(ClientFlags::TRACKING_BCAST).or(ClientFlags::TRACKING_BROKEN);
    client.flags = client.flags.without(gone);
    server.tracking.clients -= 1;
    for prefix in &options.prefixes {
        server.tracking.remove_prefix(prefix, id.0);
    }
    follow(server);
}

/// Turns tracking off for a client that is about to be removed. A client that only turns tracking off may turn it on
/// again, and is then notified of changes to keys that it read before.
pub fn leave(server: &mut Server, id: ClientId) {
    disable(server, id);
    if !server.clients.get_mut(id).is_some_and(|client| client.has_tracked) {
        return;
    }
    server.tracking.readers -= 1;
    if server.tracking.readers == 0 {
        // No tracking client is left to notify, so the table is emptied. Redis keeps the keys until they change.
        forget_keys(&mut server.keyspace, &mut server.tracking);
        follow(server);
    } else {
        server.tracking.note_departure();
    }
}

/// Removes the entries of disconnected clients from the table, for a slice of time.
pub fn sweep(server: &mut Server) {
    if !server.tracking.wants_sweep() {
        return;
    }
    let end_us = server.host.mono_us() + time_share::slice_us(server, SWEEP_US);
    loop {
        server.tracking.sweep(|reader| server.clients.get(ClientId(reader)).is_some());
        if !server.tracking.wants_sweep() || server.host.mono_us() >= end_us {
            break;
        }
    }
    follow(server);
}

/// Makes the keyspace report changed keys as long as a watching, tracking or waiting client needs them.
pub fn follow(server: &mut Server) {
    server.keyspace.events.track_touched =
        !server.watches.is_empty() || server.tracking.is_active() || server.blocking.nokey_count() > 0;
}

/// Records the keys that a tracking client's command has read.
#[cold]
pub(crate) fn note_command(server: &mut Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) {
    let info = server.commands.entry(id).info();
    let Some(client) = server.clients.at(index) else { return };
    let reader = client.id;
    let in_multi = client.flags.has(ClientFlags::MULTI.or(ClientFlags::DENY_BLOCKING));
    let Some(options) = &mut client.tracking else { return };
    let is_meant = if options.opt_in { options.caching == Some(true) } else { options.caching != Some(false) };
    let is_client_command = server.commands.entry(id).full_name.starts_with("client|");
    if !in_multi && !is_client_command {
        options.caching = None;
    }
    // Script commands such as EVAL_RO are skipped, because the commands that the script calls track its reads.
    let reads = info.flags.has(Flags::READONLY) && !info.flags.has(Flags::SCRIPT_RUNNER)
        || info.categories.has(Categories::READ);
    if options.broadcast || !is_meant || !reads {
        return;
    }
    let keys = info.find_keys(argv).unwrap_or_default();
    for &(at, _) in &keys {
        server.tracking.note_read(argv[at], reader.0, |other| server.clients.get(ClientId(other)).is_some());
    }
    // Even a reader of many keys must remove them as fast as it adds them.
    forget_up_to(server, FORGET_MAX.max(keys.len()));
}

/// Removes keys from a table that exceeds `tracking-table-max-keys` (0: no limit), or the memory that the process can
/// spare for it. Sends invalidations to the clients that read them.
pub fn forget_beyond_limit(server: &mut Server) {
    forget_up_to(server, FORGET_MAX);
}

fn forget_up_to(server: &mut Server, count_max: usize) {
    for _ in 0..count_max {
        let kept_max = kept_keys_max(server);
        let Some((key, readers)) = server.tracking.take_any_beyond(kept_max, &mut server.rng) else { return };
        for &reader in &readers {
            send_invalidation(server, ClientId(reader), Some(&[&key]));
        }
    }
}

/// The number of keys beyond which the table must lose one now.
fn kept_keys_max(server: &Server) -> usize {
    let table_bytes = server.tracking.memory_bytes();
    // An invalidation costs no client an error, so it need not wait until the table has filled the cache.
    if table_bytes > server.working_allowance() && server.memory.pressure.lacks_headroom_for(table_bytes) {
        return 0;
    }
    match server.config.tracking_table_max_keys as usize {
        0 => usize::MAX,
        max => max,
    }
}

/// Handles the change of a key. `by` is the client that changed it.
pub(crate) fn invalidate(server: &mut Server, db: DbIndex, key: &[u8], by: Option<ClientId>) {
    // A client does not know which keys its script changed, so it receives broadcast invalidations for them even with
    // NOLOOP.
    let knows =
        |id: &ClientId| !server.clients.get_mut(*id).is_some_and(|client| client.flags.has(ClientFlags::SCRIPT));
    server.tracking.note_change(db, key, by.filter(knows).map(|id| id.0));
    for reader in server.tracking.take_readers(key) {
        let id = ClientId(reader);
        let Some(client) = server.clients.get_mut(id) else { continue };
        // The client may have turned tracking off or switched to broadcasts since it read the key.
        let Some(options) = client.tracking.as_ref().filter(|options| !options.broadcast) else { continue };
        if !(options.no_loop && by == Some(id)) {
            send_invalidation(server, id, Some(&[key]));
        }
    }
}

/// Empties the table of keys and their readers. It may have a million entries, so another thread frees it.
fn forget_keys(keyspace: &mut Keyspace, tracking: &mut Tracking) {
    let bytes = tracking.memory_bytes();
    let keys = tracking.take_keys();
    if !keys.is_empty() {
        keyspace.garbage.push_sized(keys, 0, bytes);
    }
}

/// Handles a change of all keys (FLUSHALL).
pub(crate) fn invalidate_all(server: &mut Server) {
    forget_keys(&mut server.keyspace, &mut server.tracking);
    for id in server.clients.ids() {
        if server.clients.get_mut(id).is_some_and(|client| client.tracking.is_some()) {
            send_invalidation(server, id, None);
        }
    }
}

/// Sends the messages of broadcast mode, at the end of a turn or before permissions change. A client learns only the
/// names of keys that its user may read. With REDIRECT, the user of the tracking client counts, not the receiver's.
pub fn broadcast(server: &mut Server) {
    for PrefixChanges { readers, changed } in server.tracking.take_changes() {
        // The clients of one user share a list, so that the rules are evaluated once for each user and key.
        let mut visible_by_user = BTreeMap::new();
        for reader in readers {
            let id = ClientId(reader);
            let Some(client) = server.clients.get(id) else { continue };
            let Some(options) = &client.tracking else { continue };
            let Some(user) = server.acl.user(&client.user) else { continue };
            let visible = visible_by_user.entry(user.name.clone()).or_insert_with(|| visible_changes(user, &changed));
            let is_wanted = |change: &Change| !(options.no_loop && change.by == Some(reader));
            let keys: Vec<&[u8]> =
                visible.iter().filter(|(_, change)| is_wanted(change)).map(|(key, _)| *key).collect();
            if !keys.is_empty() {
                send_invalidation(server, id, Some(&keys));
            }
        }
    }
}

/// The changes of keys that the user may read.
fn visible_changes<'a>(user: &User, changed: &'a BTreeMap<Vec<u8>, Change>) -> Vec<(&'a [u8], &'a Change)> {
    let is_truncated = false;
    changed
        .iter()
        .map(|(key, change)| (key.as_slice(), change))
        .filter(|(key, change)| change.dbs.iter().any(|db| user.may_see_key(db.0.into(), key, is_truncated)))
        .collect()
}

/// Sends an invalidation of `keys` to a client, or to the client that it redirects to. None means all keys.
fn send_invalidation(server: &mut Server, id: ClientId, keys: Option<&[&[u8]]>) {
    let Some(client) = server.clients.get_mut(id) else { return };
    let Some(options) = &client.tracking else { return };
    let redirect = options.redirect;
    let target = redirect.unwrap_or(id);
    // A closing client counts as gone: with I/O threads, it may have read the reply to its QUIT before it is removed.
    let Some(receiver) = server.clients.get_mut(target).filter(|client| !client.flags.has(ClientFlags::CLOSING)) else {
        return report_broken_redirect(server, id, target);
    };
    let is_resp3 = receiver.message_proto() == crate::resp::Proto::Resp3;
    // In RESP2 a message may only be sent to a client that is subscribed: other clients would parse it as a reply.
    if !is_resp3 && (redirect.is_none() || !receiver.is_subscriber()) {
        return;
    }
    let epoch = server.propagation.epoch();
    messages::send(server, target, epoch, |reply| {
        if is_resp3 {
            reply.push(2);
            reply.bulk(b"invalidate");
        } else {
            reply.array(3);
            reply.bulk(b"message");
            reply.bulk(CHANNEL);
        }
        match keys {
            Some(keys) => {
                reply.array(keys.len());
                for key in keys {
                    reply.bulk(key);
                }
            }
            // Redis writes a null bulk string here, also in RESP2.
            None => reply.null(),
        }
    });
}

fn report_broken_redirect(server: &mut Server, id: ClientId, target: ClientId) {
    let Some(client) = server.clients.get_mut(id) else { return };
    client.flags = client.flags.or(ClientFlags::TRACKING_BROKEN);
    if client.message_proto() == crate::resp::Proto::Resp3 {
        messages::send(server, id, CommitEpoch::NONE, |reply| {
            reply.push(2);
            reply.bulk(b"tracking-redir-broken");
            reply.int(target.0 as i64);
        });
    }
}
