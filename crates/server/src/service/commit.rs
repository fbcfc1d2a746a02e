//! The commit step at the end of each turn: passes the turn's writes to the AOF, the replication log and slot migrations,
//! and releases the replies whose writes have become durable. The subsystems' events are routed here too.
//!
//! Each turn that writes is an epoch. A reply that reveals a write is held (`dispatch::unsynced`) until that epoch is
//! fsynced under `appendfsync always`, and until the in-sync replicas have it under `sync-replication`. All other replies
//! are sent at once.

use crate::base::MonoTime;
use crate::persistence::{Purpose, SnapshotEnd};
use crate::service::PersistenceContext;
use crate::service::replication::ReplicationContext;
use crate::service::sync_replication::SyncContext;
use crate::state::client::wake::wake_synced;
use crate::state::{Client, Server};

use super::aof::{self, Postpone, backup, rewrite};
use super::cluster::setslot;
use super::event::Event;
use super::replication::{master, recovery, replica, safety_copy};
use super::{epoch, sync_replication};

/// Writes the turn's commands to the AOF, before the replies are sent.
pub fn write_turn(server: &mut Server) {
    aof::settle(server);
    epoch::end(server);
    // Replies that waited for the last sync are released first, so that they do not wait for the next one.
    release(server);
    let released = server.persistence.aof.released;
    aof::flush(server, Postpone::Allowed);
    if server.persistence.aof.released != released {
        // The flush has released an epoch without an fsync, as `no-appendfsync-on-rewrite` allows, so its replies can
        // be sent.
        release(server);
    }
    if !server.replication.replicas.is_empty() || !server.replication.places.is_empty() {
        master::wake_replicas(server);
    }
    if server.sync_replication.is_some()
        && let Some(ack) = sync_replication::replica::poll_ack(&mut SyncContext::of(server))
    {
        replica::acknowledge_sync(&mut ReplicationContext::of(server), ack);
    }
    backup::seal_after_turn(server);
}

/// Releases the turn's replies at once if its fsync is quick.
pub fn wait_for_quick_sync(server: &mut Server) {
    if aof::wait_for_quick_sync(server) {
        release(server);
    }
}

/// Runs a step of synchronous replication, also while a script is parked: other shards need this node's vote.
pub fn step_sync_replication(server: &mut Server) {
    let now = MonoTime(server.host.mono_us());
    sync_replication::step(server, now);
    // Completing a recovery sync changes this server's role, which schedules another step.
    recovery::step(server, now);
}

/// Delivers an event to the subsystems that react to it.
pub fn route(server: &mut Server, event: Option<Event>) {
    let Some(event) = event else { return };
    match event {
        Event::SnapshotEnded(running, end) => match running.purpose {
            Purpose::AofRewrite => {
                if let Err(failure) = rewrite::finish(&mut PersistenceContext::of(server), &running, end) {
                    rewrite::failed(server, failure);
                }
            }
            Purpose::Replicas => {
                master::snapshot_ended(&mut ReplicationContext::of(server), &end);
                if matches!(end, SnapshotEnd::Written(_)) {
                    master::share(server);
                    master::wake_replicas(server);
                }
            }
            Purpose::SafetyCopy => safety_copy::finish(&mut ReplicationContext::of(server), &end),
            Purpose::Rdb => {}
        },
        Event::ReplicaOnline => {
            setslot::tell_all(
                server.sync_replication.as_deref(),
                &server.replication,
                server.cluster.as_deref(),
                &server.waiters.slot_changes,
                &mut server.propagation,
            );
            setslot::wake(server);
        }
        Event::Replicated => setslot::wake(server),
        Event::BehindMember { host, port, offset } => recovery::begin_copy(server, &host, port, offset),
    }
}

/// Releases the replies, keys and waiting clients whose writes are durable. The turn's commands must have been
/// collected first; otherwise a reply of the current epoch would appear to depend on no write.
pub(super) fn release(server: &mut Server) {
    if server.keyspace.unsynced.is_active() || !server.waiters.held.is_empty() {
        release_replies(server);
    }
    let synced = server.persistence.aof.synced_offset;
    while let Some(&(offset, id)) = server.waiters.fsync.first().filter(|(offset, _)| *offset <= synced) {
        server.waiters.fsync.pop_first();
        wake_synced(server, offset, id, None);
    }
}

fn release_replies(server: &mut Server) {
    let event = sync_replication::master::commit(server);
    route(server, event);
    if sync_replication::proof::has_stale_fsync_claim(server) {
        return;
    }
    let aof = &server.persistence.aof;
    let gathered = server.propagation.ended_epoch();
    let on_disk = if aof.holds_replies { aof.released } else { gathered };
    debug_assert!(on_disk <= gathered, "only a finished epoch is on disk");
    let committed = server
        .sync_replication
        .as_ref()
        .and_then(|sync| sync.committed_epoch)
        .map_or(on_disk, |epoch| epoch.min(on_disk));
    server.keyspace.unsynced.release(committed);
    let mut held = std::mem::take(&mut server.waiters.held);
    held.retain(|&index| {
        let Some(client) = server.clients.at(index) else { return false };
        let released = |client: &Client, epoch| if client.is_sync_in(epoch) { committed } else { on_disk };
        // A reply of an epoch without writes waits only for the earlier epochs.
        while client.holds.front().is_some_and(|&(_, epoch)| epoch.min(gathered) <= released(client, epoch)) {
            client.holds.pop_front();
        }
        if client.sendable() > 0 && !client.pending_write {
            client.pending_write = true;
            server.pending_writes.push(index);
        }
        !client.holds.is_empty()
    });
    server.waiters.held = held;
}
