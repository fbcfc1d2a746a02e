//! CLUSTER SETSLOT on a master with replicas. The change is replicated before the master applies it, so that it
//! survives a failover.

use crate::base::{ReplOffset, Slot};
use crate::cluster::{Cluster, MYSELF, NodeKey, SlotAction, SlotSet};
use crate::dispatch::redirect::redirect_blocked;
use crate::replication::Replication;
use crate::replication::replicas::Replica;
use crate::resp::CommandError;
use crate::service::sync_replication;
use crate::state::client::blocking::SlotChange;
use crate::state::client::wake::{change_wait, unblock_client, waits_for};
use crate::state::client::{Block, TimeoutReply};
use crate::state::proxy::View;
use crate::state::slot_transfer::functions_for;
use crate::state::sync_replication::SyncReplication;
use crate::state::{ClientId, Propagation, Server};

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
    replication.replicas.iter().any(|(_, replica)| replica.is_online()) && !has_unsupported_replica(replication)
}

fn has_unsupported_replica(replication: &Replication) -> bool {
    replication.replicas.iter().any(|(_, replica)| replica.is_online() && replica.version < Some(SINCE))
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
    let sync = server.sync_replication.as_deref();
    replicate(sync, &server.replication, &mut server.propagation, slot, action.owner(), request);
    if !has_readers(sync, &server.replication) {
        return None;
    }
    let offset = server.propagation.offset();
    let epoch = server.propagation.epoch();
    let owning_shard = server.cluster.as_deref().and_then(|cluster| cluster.owning_shard(slot));
    server.waiters.slot_changes.push(SlotChange {
        client,
        slot,
        action,
        is_abandoned: false,
        owning_shard,
        offset,
        epoch,
    });
    server.replication.wants_ack = true;
    Some(Block::without_keys(timeout_ms, TimeoutReply::SlotUntold))
}

/// Replicates a slot change without waiting. Once the stream contains a change of a slot, later changes of that slot
/// are added even while no replica is online, because a reconnecting replica replays the earlier one. `owner` is the
/// node that the change assigns the slot to.
pub fn replicate(
    sync: Option<&SyncReplication>,
    replication: &Replication,
    propagation: &mut Propagation,
    slot: Slot,
    owner: Option<NodeKey>,
    request: &[&[u8]],
) {
    if has_readers(sync, replication)
        || propagation.slot_changes.contains_key(&slot) && !has_unsupported_replica(replication)
    {
        propagation.tell_replicas(request);
        propagation.slot_changes.insert(slot, owner == Some(MYSELF));
    }
}

/// Applies a change. Returns true if it claims the slot; a claim is final only once it is saved in nodes.conf.
///
/// # Errors
/// If the change is invalid in the current state.
pub fn apply(server: &mut Server, slot: Slot, action: SlotAction) -> Result<bool, CommandError> {
    // Check again, because an atomic migration may have begun while this change waited for the replicas.
    if matches!(action, SlotAction::Migrating(_) | SlotAction::Importing(_)) {
        check_no_atomic_migration(server)?;
    }
    let now = server.now;
    let has_keys = has_keys(&server.keyspace, slot);
    let Some(cluster) = server.cluster.as_deref_mut() else { return Ok(false) };
    let was_importing = cluster.importing_from(slot).is_some();
    let is_involved = cluster.nodes().owner(slot) == Some(MYSELF) || was_importing;
    cluster.set_slot(now, slot, action, has_keys)?;
    if let SlotAction::Migrating(to) = action
        && cluster.nodes().myself().is_master()
        && let Some(payload) = cluster.nodes().get(to).and_then(|node| functions_for(&server.scripting.libraries, node))
        && let Some(view) = View::of(Some(cluster), &server.config, now)
    {
        server.proxy.offer(view, to, &[b"FUNCTION", b"RESTORE", &payload, b"REPLACE"]);
    }
    server.keyspace.leases.invalidate_slot(slot);
    // Clients that have followed an ASK may wait here for a key of the abandoned import.
    if was_importing && action == SlotAction::Stable {
        redirect_blocked(server);
    }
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

/// Checks that no atomic slot migration is running on this node.
///
/// # Errors
/// If an atomic migration is running, during which no slot may be set to migrating or importing.
pub fn check_no_atomic_migration(server: &Server) -> Result<(), CommandError> {
    match (server.slot_moves.exports.is_empty(), server.slot_moves.imports.is_empty()) {
        (false, _) => Err(CommandError::err("Slot export in progress.")),
        (_, false) => Err(CommandError::err("Slot import in progress.")),
        _ => Ok(()),
    }
}

/// Checks that `slot` may be migrated key by key.
///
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
    let told = server.working_replicas().map(|replica: &Replica| replica.ack_offset).min().unwrap_or(ReplOffset::MAX);
    let is_told = |server: &Server, change: &SlotChange| {
        server.replication.offset_of(change.offset) <= told && server.is_committed_past(change.epoch)
    };
    let mut abandoned = Vec::new();
    for change in std::mem::take(&mut server.waiters.slot_changes) {
        if change.is_abandoned || !waits_for(server, change.client, TimeoutReply::SlotUntold) {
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
                    server.waiters.awaiting_nodes_conf.push_back((None, change.client));
                } else {
                    unblock_client(server, change.client, None);
                }
            }
        }
    }
    // An abandoned change need not be revoked if a later change to the same slot has superseded it on the replicas.
    abandoned.retain(|slot| server.waiters.slot_changes.iter().all(|change| change.slot != *slot));
    let Server { sync_replication, replication, cluster: Some(cluster), propagation, .. } = server else { return };
    for slot in abandoned {
        revoke(sync_replication.as_deref(), replication, cluster, propagation, slot);
    }
}

/// Refuses an assignment that would undo a migration which completed while the command waited.
fn check_owner(cluster: Option<&Cluster>, change: &SlotChange) -> Result<(), CommandError> {
    let (Some(cluster), SlotAction::Node(to), slot) = (cluster, change.action, change.slot) else { return Ok(()) };
    let has_moved = cluster.owning_shard(slot).is_some_and(|shard| Some(shard) != change.owning_shard);
    if has_moved && cluster.nodes().owner(slot) != Some(to) {
        return Err(CommandError::err(format!("Slot {slot} moved to another shard while SETSLOT waited for replicas")));
    }
    Ok(())
}

/// Revokes the replicated assignments of slots that this master has lost, so that a replica that replays the stream
/// does not claim those slots.
pub(super) fn revoke_lost(
    sync: Option<&SyncReplication>,
    replication: &Replication,
    cluster: &Cluster,
    propagation: &mut Propagation,
    lost: &SlotSet,
) {
    for slot in lost.iter() {
        if propagation.slot_changes.get(&slot) == Some(&true) {
            revoke(sync, replication, cluster, propagation, slot);
        }
    }
}

/// Sends replicas the actual state of a slot, after a replicated change that this master did not apply or that is no
/// longer valid.
fn revoke(
    sync: Option<&SyncReplication>,
    replication: &Replication,
    cluster: &Cluster,
    propagation: &mut Propagation,
    slot: Slot,
) {
    if replication.is_replica() || cluster.nodes().myself().is_replica() {
        return;
    }
    let number = slot.to_string();
    let open = cluster.open_slots().into_iter().find(|open| open.0 == slot);
    let request: &[&[u8]] = match &open {
        Some((_, action, node)) => &[b"CLUSTER", b"SETSLOT", number.as_bytes(), action.as_bytes(), node.as_bytes()],
        None => &[b"CLUSTER", b"SETSLOT", number.as_bytes(), b"STABLE"],
    };
    replicate(sync, replication, propagation, slot, None, request);
}

/// Sends the state of all migrating and importing slots to the replicas, because a replica has come online. Pending
/// changes are sent again afterwards; otherwise the replicas would interpret that state as revoking them.
pub(crate) fn tell_all(
    sync: Option<&SyncReplication>,
    replication: &Replication,
    cluster: Option<&Cluster>,
    waiting: &[SlotChange],
    propagation: &mut Propagation,
) {
    let Some(cluster) = cluster else { return };
    let open = cluster.open_slots();
    if open.is_empty() || replication.is_replica() || !has_readers(sync, replication) {
        return;
    }
    for (slot, action, node) in open {
        let number = slot.to_string();
        propagation.tell_replicas(&[b"CLUSTER", b"SETSLOT", number.as_bytes(), action.as_bytes(), node.as_bytes()]);
        let may_apply = |change: &&SlotChange| {
            change.slot == slot && !change.is_abandoned && check_owner(Some(cluster), change).is_ok()
        };
        for change in waiting.iter().filter(may_apply) {
            let (action, node) = match change.action {
                SlotAction::Migrating(to) => ("MIGRATING", to),
                SlotAction::Importing(from) => ("IMPORTING", from),
                SlotAction::Node(owner) => ("NODE", owner),
                SlotAction::Stable => {
                    propagation.tell_replicas(&[b"CLUSTER", b"SETSLOT", number.as_bytes(), b"STABLE"]);
                    continue;
                }
            };
            let Some(node) = cluster.nodes().get(node).map(|node| node.id) else { continue };
            propagation.tell_replicas(&[b"CLUSTER", b"SETSLOT", number.as_bytes(), action.as_bytes(), node.as_bytes()]);
        }
    }
}
