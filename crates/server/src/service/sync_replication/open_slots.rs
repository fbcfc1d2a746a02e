//! The last step of a key-by-key migration between two shards that have in-sync sets.
//!
//! A claim by SETSLOT NODE alone could lose to a failover in the source's shard, which would then serve the slot without its keys.
//! So SETSLOT NODE, on either master, makes the source offer the empty slot, and waits for that transfer (`transfer`).
//!
//! `slot_transfer::is_recorded` checks whether a migration to or from a node uses such a transfer.

use crate::base::{MonoTime, Slot};
use crate::cluster::{Cluster, MYSELF, NodeId, SlotAction};
use crate::keyspace::Keyspace;
use crate::replication::sync_replication::{HEARTBEAT_US, Record, Transfer, TransferStep};
use crate::service::sync_replication::SyncContext;
use crate::state::client::wake::{change_wait, unblock_client};
use crate::state::client::{Block, TimeoutReply};
use crate::state::slot_migration::SlotMigrations;
use crate::state::sync_replication::{SlotWait, SyncReplication};
use crate::state::{ClientId, Server, slot_transfer};

use super::{master, voting};
use crate::service::slot_migration;

/// The name prefix of a slot transfer that completes a key-by-key migration. Atomic migrations have hexadecimal names.
const NAME_PREFIX: &str = "open-slot-";
const NO_OWNER: &str = "ERR The slot has lost its owner during the transfer. Check CLUSTER NODES";

/// Starts the slot transfer if this SETSLOT completes a key-by-key migration between shards with in-sync sets. Returns
/// the `Block` on which the client waits, or None if no transfer is needed.
pub fn begin(
    cx: &mut SyncContext<'_>,
    client: ClientId,
    slot: Slot,
    action: SlotAction,
    timeout_ms: u64,
) -> Option<Box<Block>> {
    let SlotAction::Node(to) = action else { return None };
    let cluster = cx.cluster.as_deref()?;
    let nodes = cluster.nodes();
    let owner = nodes.owner(slot)?;
    let migration_target = cluster.migrating_to(slot).and_then(|target| nodes.find(&target.id));
    let is_source = owner == MYSELF && migration_target == Some(to);
    let is_target = owner != MYSELF && to == MYSELF && cluster.importing_from(slot).is_some();
    if !is_source && !is_target {
        return None;
    }
    let peer = if is_source { to } else { owner };
    let peer = nodes.get(peer)?.id;
    let shard = nodes.get(to)?.shard_id;
    if !slot_transfer::is_recorded(cx.sync_replication.as_deref(), cx.cluster.as_deref(), cx.config, cx.debug, &peer) {
        return None;
    }
    // The source acts as if the target had requested the slot. A target sends its request in `advance_wait`.
    if is_source {
        handle_request(cx, &peer, slot);
    }
    let request_timeout_ms = master::request_timeout_us(cx.config) / 1000;
    let sync = cx.sync_replication.as_deref_mut()?;
    // Remove any earlier wait of this client, which must have timed out.
    sync.transfers.waits.retain(|wait| wait.client != client);
    sync.transfers.waits.push(SlotWait { client, slot, shard, request_at: MonoTime(0) });
    sync.wake();
    // Zero means no timeout. Any other timeout is extended by the time allowed for the transfer.
    let timeout_ms = if timeout_ms == 0 { 0 } else { timeout_ms.saturating_add(request_timeout_ms) };
    Some(Block::without_keys(timeout_ms, TimeoutReply::SlotNotTransferred))
}

/// Records, on the source, that the master `target` has requested this slot.
pub(super) fn handle_request(cx: &mut SyncContext<'_>, target: &NodeId, slot: Slot) {
    let Some(shard) = slot_transfer::shard_of(cx.cluster.as_deref(), target) else { return };
    if !slot_transfer::is_recorded(cx.sync_replication.as_deref(), cx.cluster.as_deref(), cx.config, cx.debug, target) {
        return;
    }
    if let Some(sync) = cx.sync_replication.as_deref_mut() {
        sync.transfers.requested.insert(slot, shard);
        sync.wake();
    }
}

/// The transfer entries for requested slots that `record` does not list yet. A request is dropped once it is listed, or
/// if its slot cannot be transferred.
pub(super) fn new_offers(
    slot_moves: &SlotMigrations,
    sync_replication: Option<&mut SyncReplication>,
    keyspace: &Keyspace,
    cluster: Option<&Cluster>,
    record: &Record,
) -> Vec<Transfer> {
    let Some(sync) = sync_replication else { return Vec::new() };
    let own_shard = &sync.stored.shard;
    sync.transfers.requested.retain(|slot, peer| {
        let is_listed = record.transfers.iter().any(|transfer| slot_transfer::slots_of(transfer).has(*slot));
        peer != own_shard && !is_listed && may_transfer(slot_moves, keyspace, cluster, *slot, peer)
    });
    let offer = |(slot, peer): (&Slot, &String)| Transfer {
        // Shards match transfers by name. The record's version distinguishes repeated offers of the same slot.
        name: format!("{NAME_PREFIX}{slot}-{own_shard}-{}-{}", record.version.term.number, record.version.serial),
        peer: peer.clone(),
        slots: vec![(slot.index() as u16, slot.index() as u16)],
        step: TransferStep::Offered,
    };
    sync.transfers.requested.iter().map(offer).collect()
}

/// Whether the slot may be transferred to the shard `peer`: this master owns it, it is empty, it is not migrating to
/// any other shard, and no atomic export is running.
fn may_transfer(
    slot_moves: &SlotMigrations,
    keyspace: &Keyspace,
    cluster: Option<&Cluster>,
    slot: Slot,
    peer: &str,
) -> bool {
    let Some(cluster) = cluster else { return false };
    cluster.nodes().owner(slot) == Some(MYSELF)
        && cluster.migrating_to(slot).is_none_or(|target| target.shard_id.as_str() == peer)
        && slot_moves.exports.is_empty()
        && !slot_migration::has_keys(keyspace, slot)
}

/// Is this the offer of a slot that this master is importing key by key?
pub(super) fn accepts(server: &Server, offer: &Transfer) -> bool {
    let is_importing = |slot| server.cluster.as_ref().is_some_and(|cluster| cluster.importing_from(slot).is_some());
    offer.name.starts_with(NAME_PREFIX) && slot_transfer::slots_of(offer).iter().all(is_importing)
}

/// Replies to the clients whose slot has changed or lost its owner. For the slots that are still pending, a target
/// repeats its request.
pub(crate) fn step(server: &mut Server, now: MonoTime) {
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    let mut waits = std::mem::take(&mut sync.transfers.waits);
    waits.retain_mut(|wait| advance_wait(server, wait, now));
    if let Some(sync) = server.sync_replication.as_deref_mut() {
        sync.transfers.waits = waits;
    }
}

/// Advances the wait of one client, and returns whether to keep it.
fn advance_wait(server: &mut Server, wait: &mut SlotWait, now: MonoTime) -> bool {
    let blocked = server.clients.get(wait.client).and_then(|client| client.blocked.as_ref());
    // The client may have timed out or disconnected. The timeout reply identifies a block that `begin` has created.
    let is_waiting = blocked.is_some_and(|blocked| blocked.block.timeout_reply == TimeoutReply::SlotNotTransferred);
    if !is_waiting {
        return false;
    }
    let Some(cluster) = &server.cluster else { return false };
    let nodes = cluster.nodes();
    let myself = nodes.myself();
    let Some(owner) = nodes.owner(wait.slot).and_then(|owner| nodes.get(owner)) else {
        unblock_client(server, wait.client, Some(NO_OWNER));
        return false;
    };
    if owner.shard_id == wait.shard {
        // The transfer is complete. `NodesSaved` replaces the timeout error with the reply OK.
        change_wait(server, wait.client, TimeoutReply::NodesSaved);
        unblock_client(server, wait.client, None);
        return false;
    }
    // `wait.shard` receives the slot, so only the target repeats the request.
    if myself.shard_id == wait.shard && now >= wait.request_at {
        let source = owner.id;
        wait.request_at = now.plus_us(HEARTBEAT_US);
        voting::request_slot(&mut SyncContext::of(server), &source, wait.slot);
    }
    true
}
