//! CLUSTER SETSLOT on a master with replicas. The change is replicated before the master applies it, so that it
//! survives a failover.

use crate::base::commit::ReplOffset;
use crate::base::slot::Slot;
use crate::cluster::Cluster;
use crate::cluster::admin::SlotAction;
use crate::cluster::node::{MYSELF, NodeId};
use crate::replication::Replication;
use crate::replication::replicas::Replica;
use crate::resp::CommandError;
use crate::server::client::blocking::{Block, SlotChange, TimeoutReply};
use crate::server::client::wake::{change_wait, unblock_client};
use crate::server::sync_replication::SyncReplication;
use crate::server::{ClientId, Propagation, Server};
use crate::service::sync_replication;

pub use crate::service::slot_migration::has_keys;

/// The first Valkey version whose replicas accept SETSLOT in the replication stream. Russet replicas also report a
/// Valkey version; Redis replicas report none, and would reply with an error.
const SINCE: [u32; 3] = [8, 0, 0];

/// Do this master's replicas accept SETSLOT in the replication stream?
fn has_readers(sync: Option<&SyncReplication>, replication: &Replication) -> bool {
    // A member of the in-sync set must get every change, even if it is disconnected at present.
    let may_join = || replication.replicas.iter().any(|(_, replica)| replica.introduction.is_some());
    if sync.and_then(|sync| sync.record()).is_some_and(|record| record.members.len() > 1 || may_join()) {
        return true;
    }
    let mut online = replication.replicas.iter().filter(|(_, replica)| replica.is_online()).peekable();
    online.peek().is_some() && online.all(|(_, replica)| replica.version.is_some_and(|version| version >= SINCE))
}

/// Replicates a validated change. Returns the `Block` on which the client waits for the replicas, or `None` if there
/// are none to wait for.
pub fn begin(
    server: &mut Server,
    client: ClientId,
    slot: Slot,
    action: SlotAction,
    request: &[&[u8]],
    timeout_ms: u64,
) -> Option<Box<Block>> {
    if !has_readers(server.sync_replication.as_deref(), &server.replication) {
        return None;
    }
    server.propagation.tell_replicas(request);
    let (offset, epoch) = (server.propagation.offset(), server.propagation.epoch());
    let owning_shard = server.cluster.as_deref().and_then(|cluster| owning_shard(cluster, slot));
    server.waiters.slot_changes.push(SlotChange { client, slot, action, owning_shard, offset, epoch });
    server.replication.wants_ack = true;
    Some(Block::without_keys(timeout_ms, TimeoutReply::SlotUntold))
}

/// Replicates a change that cannot wait for the replicas, because it is part of a transaction.
pub fn replicate(
    sync: Option<&SyncReplication>,
    replication: &Replication,
    propagation: &mut Propagation,
    request: &[&[u8]],
) {
    if has_readers(sync, replication) {
        propagation.tell_replicas(request);
    }
}

/// Applies a change. Returns true if it claims the slot; a claim is final only once it is saved in nodes.conf.
///
/// # Errors
/// If the change is invalid in the current state.
pub fn apply(server: &mut Server, slot: Slot, action: SlotAction) -> Result<bool, CommandError> {
    // An atomic migration may have begun while this change waited for the replicas.
    if matches!(action, SlotAction::Migrating(_) | SlotAction::Importing(_)) {
        check_no_atomic_migration(server)?;
    }
    let now = server.now;
    let has_keys = has_keys(&server.keyspace, slot);
    let Some(cluster) = server.cluster.as_deref_mut() else { return Ok(false) };
    let is_involved = cluster.nodes().owner(slot) == Some(MYSELF) || cluster.importing_from(slot).is_some();
    cluster.set_slot(now, slot, action, has_keys)?;
    server.keyspace.leases.invalidate_slot(slot);
    if is_involved || !matches!(action, SlotAction::Node(_)) {
        let Server { sync_replication, cluster, propagation, keyspace, .. } = server;
        sync_replication::note_slot_change(
            sync_replication.as_deref_mut(),
            cluster.as_deref_mut(),
            propagation,
            keyspace,
            now,
        );
    }
    Ok(matches!(action, SlotAction::Node(MYSELF)))
}

/// # Errors
/// If an atomic migration is running, during which no slot may be set to migrating or importing.
pub fn check_no_atomic_migration(server: &Server) -> Result<(), CommandError> {
    match (server.slot_moves.exports.is_empty(), server.slot_moves.imports.is_empty()) {
        (false, _) => Err(CommandError::err("Slot export in progress.")),
        (_, false) => Err(CommandError::err("Slot import in progress.")),
        _ => Ok(()),
    }
}

/// # Errors
/// If the slot holds a pinned database, whose scripts must never see only a part of its keys. A migration that began
/// before the database was pinned may continue.
pub fn check_not_pinned(server: &Server, slot: Slot) -> Result<(), CommandError> {
    let pinned = server.keyspace.pinned_databases();
    let is_open = |cluster: &Cluster| cluster.migrating_to(slot).or(cluster.importing_from(slot)).is_some();
    match pinned.iter().find(|&db| pinned.slot(db) == Some(slot)) {
        Some(db) if !server.cluster.as_deref().is_some_and(is_open) => Err(CommandError::err(format!(
            "Slot {slot} holds the pinned database {db} and cannot migrate key by key; use CLUSTER MIGRATESLOTS"
        ))),
        _ => Ok(()),
    }
}

/// Applies the changes that all replicas have acknowledged, in arrival order.
pub fn wake(server: &mut Server) {
    if server.waiters.slot_changes.is_empty() {
        return;
    }
    let online = server.replication.replicas.iter().filter(|(_, replica)| replica.is_online());
    let told = online.map(|(_, replica): (_, &Replica)| replica.ack_offset).min().unwrap_or(ReplOffset::MAX);
    let is_told = |server: &Server, change: &SlotChange| {
        server.replication.offset_of(change.offset) <= told && server.is_committed_past(change.epoch)
    };
    let mut abandoned = Vec::new();
    for change in std::mem::take(&mut server.waiters.slot_changes) {
        let waits = |client: &crate::server::Client| {
            client.blocked.as_ref().is_some_and(|blocked| blocked.block.timeout_reply == TimeoutReply::SlotUntold)
        };
        if !server.clients.get(change.client).is_some_and(waits) {
            abandoned.push(change.slot);
            continue;
        }
        if !is_told(server, &change) {
            server.waiters.slot_changes.push(change);
            continue;
        }
        match check_owner(server.cluster.as_deref(), &change).and_then(|()| apply(server, change.slot, change.action)) {
            Err(error) => {
                abandoned.push(change.slot);
                unblock_client(server, change.client, Some(&error.to_string()));
            }
            Ok(is_claim) => {
                change_wait(server, change.client, TimeoutReply::NodesSaved);
                if is_claim {
                    server.awaiting_nodes_conf.push_back((None, change.client));
                } else {
                    unblock_client(server, change.client, None);
                }
            }
        }
    }
    for slot in abandoned {
        let Some(command) = correction(server, slot) else { continue };
        let argv: Vec<&[u8]> = command.iter().map(String::as_bytes).collect();
        replicate(server.sync_replication.as_deref(), &server.replication, &mut server.propagation, &argv);
    }
}

/// Refuses an assignment that would undo a migration which completed while the command waited.
fn check_owner(cluster: Option<&Cluster>, change: &SlotChange) -> Result<(), CommandError> {
    let (Some(cluster), SlotAction::Node(to), slot) = (cluster, change.action, change.slot) else { return Ok(()) };
    let has_moved = owning_shard(cluster, slot).is_some_and(|shard| Some(shard) != change.owning_shard);
    if has_moved && cluster.nodes().owner(slot) != Some(to) {
        return Err(CommandError::err(format!("Slot {slot} moved to another shard while SETSLOT waited for replicas")));
    }
    Ok(())
}

fn owning_shard(cluster: &Cluster, slot: Slot) -> Option<NodeId> {
    Some(cluster.nodes().get(cluster.nodes().owner(slot)?)?.shard_id)
}

/// The command that restores a slot's state on replicas, after a change that they have applied and this master has not.
fn correction(server: &Server, slot: Slot) -> Option<Vec<String>> {
    let cluster = server.cluster.as_ref().filter(|_| !server.is_replica())?;
    // A later change to the slot has superseded this one on the replicas.
    if server.waiters.slot_changes.iter().any(|change| change.slot == slot) {
        return None;
    }
    let open = cluster.open_slots().into_iter().find(|open| open.0 == slot);
    let mut command = vec!["CLUSTER".to_owned(), "SETSLOT".to_owned(), slot.to_string()];
    match open {
        Some((_, action, node)) => command.extend([action.to_owned(), node.to_string()]),
        None => command.push("STABLE".to_owned()),
    }
    Some(command)
}

/// Sends all migrating and importing slots to the replicas, because a replica has come online.
pub fn tell_all(
    sync: Option<&SyncReplication>,
    replication: &Replication,
    cluster: Option<&Cluster>,
    propagation: &mut Propagation,
) {
    let Some(cluster) = cluster else { return };
    let open = cluster.open_slots();
    if open.is_empty() || replication.is_replica() || !has_readers(sync, replication) {
        return;
    }
    for (slot, action, node) in open {
        let (slot, node) = (slot.to_string(), node.to_string());
        let request = [b"CLUSTER".as_slice(), b"SETSLOT", slot.as_bytes(), action.as_bytes(), node.as_bytes()];
        propagation.tell_replicas(&request);
    }
}

// Alias kept for compatibility with released versions.
#[doc(hidden)]
pub use self::apply as carry_out;
