//! Connects the cluster's state machine to the server: the facts that it needs, and the effects of its events on
//! clients and keys. Deliberately absent: the bus protocol (`crate::cluster`). Called by `node` and `commands`.

mod failback;
pub mod migrate;
mod nodes_conf;
pub mod reconnect;
pub mod repair;
pub mod setslot;

pub use failback::{RESTORE_CLIENT_NAME, failback_facts};
pub use nodes_conf::NodesConf;

use crate::base::{CommitEpoch, Now, Slot, log};
use crate::cluster::wire::Durability;
use crate::cluster::{Cluster, Event, NodeId, Readiness, SlotSet};
use crate::config::{AppendFsync, Config};
use crate::keyspace::{DbIndex, Keyspace};
use crate::persistence::aof::AofState;
use crate::persistence::last_run::LastRun;
use crate::pubsub::Kind;
use crate::service::slot_migration::MigrationContext;
use crate::state::client::messages::{publish, send};
use crate::state::slot_migration::SlotMigrations;
use crate::state::{ClientFlags, ClientId, PauseCause, Server};

use super::disk_stall;
use super::replication::replica;
use super::slot_migration::{export, import, leftovers};
use crate::dispatch::redirect::redirect_blocked;

/// The facts that decide whether this node may serve or be promoted.
pub fn readiness(server: &Server) -> Readiness {
    let Server { persistence, replication, .. } = server;
    let master = replication.master.as_deref();
    // If the shard has an in-sync set, the set's record determines whether this node has the data.
    let compares_data = !server.has_in_sync_set();
    Readiness {
        is_loading_files: persistence.loading.is_some() && !persistence.has_started,
        has_no_data: replication.began_empty,
        may_have_lost_data: compares_data
            && (replication.began_empty || matches!(persistence.last_run, LastRun::Crashed { .. })),
        former_master: if compares_data {
            persistence.last_run.former_master().and_then(|id| NodeId::parse(id.as_bytes()))
        } else {
            None
        },
        is_shutting_down: server.shutdown.signaled.is_some() || server.shutdown.wait.is_some(),
        durability: durability(&server.config),
        is_not_durable: persistence.is_failing()
            || persistence.aof.state == AofState::WaitRewrite
            || disk_stall::is_fsync_overdue(server),
        has_dropped_writes: replica::awaits_disk(server),
        is_draining_stream: master.is_some_and(|master| master.has_ended),
        has_complete_stream: master.is_some_and(|master| master.has_complete_stream),
        has_master_yielded: master.is_some_and(|master| master.has_yielded),
    }
}

pub(super) fn durability(config: &Config) -> Durability {
    match config.appendonly {
        true if config.appendfsync == AppendFsync::Always => Durability::AofAlways,
        true => Durability::Aof,
        false if config.save.0.is_empty() => Durability::None,
        false => Durability::Rdb,
    }
}

/// Handles an event of the cluster. The caller handles the part that concerns replication, when this node's role
/// changes.
pub fn handle_event(server: &mut Server, event: &Event) {
    match event {
        Event::SlotsLost { slots, delete_keys } => {
            if let Server { sync_replication, replication, cluster: Some(cluster), propagation, .. } = server {
                setslot::revoke_lost(sync_replication.as_deref(), replication, cluster, propagation, slots);
            }
            export::slots_lost(server, slots, *delete_keys);
            for slot in slots.iter() {
                server.metrics.slot_stats.forget(slot);
            }
            for slot in slots.iter() {
                server.keyspace.leases.invalidate_slot(slot);
            }
            import::follow_owners(&mut MigrationContext::of(server));
            end_shard_subscriptions(server, slots);
            redirect_blocked(server);
        }
        Event::Promoted => {
            // After an early promotion, schedule a save: this node's RDB file may be much older than the one that the
            // former master has saved.
            let is_early = server.cluster.as_ref().is_some_and(|cluster| cluster.promoted_early_at().is_some());
            server.persistence.rdb_scheduled |= is_early && durability(&server.config) == Durability::Rdb;
            import::settle_imports(&mut MigrationContext::of(server));
            leftovers::find_leftovers(&mut server.slot_moves, &server.keyspace, server.cluster.as_deref());
            redirect_blocked(server);
        }
        Event::Replicate { .. } => {
            export::demoted(server);
            import::abort_all(&mut MigrationContext::of(server), import::FAILED_OVER);
            redirect_blocked(server);
        }
        Event::StateChanged { .. } => redirect_blocked(server),
        Event::Publish { channel, message, is_sharded } => {
            let kind = if *is_sharded { Kind::Shard } else { Kind::Channel };
            publish(server, kind, channel, message, CommitEpoch::NONE);
        }
        Event::PauseWrites { until } => {
            server.pause(PauseCause::Failover, *until, true);
        }
        Event::ResumeWrites => {
            server.end_pause_of(PauseCause::Failover);
        }
        Event::NodeFailed { .. }
        | Event::MasterRestarted
        | Event::ClaimChanged
        | Event::NodeStarted { .. }
        | Event::QuorumMessage { .. } => {}
    }
}

/// Reconciles the keys that a master loaded at start-up with nodes.conf, as Redis does: it claims unassigned slots that have keys,
/// and deletes the keys of other masters' slots. Slots that are being imported are left alone.
pub(super) fn reconcile_loaded_keys(
    slot_moves: &mut SlotMigrations,
    keyspace: &mut Keyspace,
    cluster: Option<&mut Cluster>,
    now: Now,
) {
    let Some(cluster) = cluster else { return };
    if cluster.nodes().myself().is_replica() {
        return;
    }
    let databases: Vec<DbIndex> =
        (0..keyspace.databases()).map(|db| DbIndex(db as u16)).filter(|db| !keyspace.db(*db).is_empty()).collect();
    let (unassigned, foreign): (Vec<Slot>, Vec<Slot>) = Slot::all()
        .filter(|slot| databases.iter().any(|db| keyspace.count_in_slot(*db, *slot) > 0))
        .filter(|slot| !cluster.nodes().myself().slots.has(*slot))
        .filter(|slot| cluster.importing_from(*slot).is_none() && keyspace.arrival_of(*slot).is_none())
        .partition(|slot| cluster.nodes().owner(*slot).is_none());
    if !unassigned.is_empty() && cluster.add_slots(now, &unassigned).is_ok() {
        log::notice(&format!("Claiming {} unassigned slots for which keys were loaded", unassigned.len()));
    }
    if !foreign.is_empty() {
        log::warning(&format!("Deleting the loaded keys of {} slots that belong to other masters", foreign.len()));
        leftovers::find_leftovers(slot_moves, keyspace, Some(cluster));
    }
}

/// Cancels the subscriptions to shard channels in these slots, and notifies the subscribers.
fn end_shard_subscriptions(server: &mut Server, slots: &SlotSet) {
    let names: Vec<Vec<u8>> = server.pubsub.names(Kind::Shard).map(|(name, _)| name.to_vec()).collect();
    for name in names.into_iter().filter(|name| slots.has(Slot::of_key(name))) {
        for listener in server.pubsub.listeners(Kind::Shard, &name) {
            let id = ClientId(listener);
            server.pubsub.unsubscribe(Kind::Shard, &name, listener);
            let Some(client) = server.clients.get_mut(id) else { continue };
            let Some(subscriptions) = &mut client.subscriptions else { continue };
            subscriptions.remove(Kind::Shard, &name);
            let left = subscriptions.count_like(Kind::Shard);
            if subscriptions.is_empty() {
                client.subscriptions = None;
                client.flags = client.flags.without(ClientFlags::PUBSUB);
            }
            send(server, id, CommitEpoch::NONE, |reply| {
                reply.push(3);
                reply.bulk(b"sunsubscribe");
                reply.bulk(&name);
                reply.int(left as i64);
            });
        }
    }
}
