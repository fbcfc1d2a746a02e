//! Queries about the slot transfers that are stored in the shards' in-sync records. The protocol is in
//! `service::sync_replication::transfer`.

use super::{DebugSwitches, Server};
use crate::base::Slot;
use crate::cluster::{Cluster, Node, NodeId, SlotSet};
use crate::config::Config;
use crate::persistence::rdb::functions;
use crate::replication::sync_replication::{Rule, Transfer, TransferStep};
use crate::scripting::Libraries;
use crate::state::sync_replication::SyncReplication;

/// Whether a migration to `target` transfers slot ownership through the in-sync records of the two shards.
pub(crate) fn is_recorded(
    sync: Option<&SyncReplication>,
    cluster: Option<&Cluster>,
    config: &Config,
    debug: &DebugSwitches,
    target: &NodeId,
) -> bool {
    let Some((sync, shard)) = sync.zip(shard_of(cluster, target)) else { return false };
    let has_set = sync.stored.registers.get(&shard).is_some_and(|register| register.active().is_some());
    has_set && sync.is_leading && config.sync_replication && debug.keeps(Rule::RecordTransfers)
}

pub(crate) fn shard_of(cluster: Option<&Cluster>, node: &NodeId) -> Option<String> {
    let nodes = cluster?.nodes();
    Some(nodes.get(nodes.find(node)?)?.shard_id.to_string())
}

/// Is a transfer of slot ownership in progress for this shard?
pub fn is_pending(sync_replication: Option<&SyncReplication>) -> bool {
    entries(sync_replication).next().is_some()
        || sync_replication.is_some_and(|sync| !sync.transfers.finishing.is_empty())
}

/// The slots that this shard has offered to another shard, and must not serve.
pub(crate) fn frozen_slots(server: &Server) -> Option<Box<SlotSet>> {
    union(entries(server.sync_replication.as_deref()).filter(|transfer| transfer.step == TransferStep::Offered))
        .map(Box::new)
}

/// The slots that this shard has taken over according to its in-sync record, regardless of their owner on the cluster
/// bus.
pub(crate) fn taken_slots(sync: Option<&SyncReplication>) -> Option<SlotSet> {
    union(entries(sync).filter(|transfer| matches!(transfer.step, TransferStep::Taken(_))))
}

/// The slots whose keys must not be deleted, although the cluster bus names another node as their owner.
pub(crate) fn protected_slots(server: &Server) -> SlotSet {
    let Some((sync, cluster)) =
        server.sync_replication.as_ref().zip(server.cluster.as_deref()).filter(|_| server.has_in_sync_set())
    else {
        return SlotSet::default();
    };
    let announced = sync.transfers.announced.values().flat_map(|record| &record.transfers);
    let finishing =
        union(announced.filter(|transfer| sync.transfers.finishing.contains_key(&transfer.name))).unwrap_or_default();
    let taken = taken_slots(server.sync_replication.as_deref()).unwrap_or_default();
    let is_protected = |slot: &Slot| finishing.has(*slot) || taken.has(*slot) || cluster.nodes().is_in_own_shard(*slot);
    server.slot_moves.leftovers.iter().filter(is_protected).collect()
}

pub(crate) fn slots_of(transfer: &Transfer) -> SlotSet {
    transfer.slots.iter().flat_map(|(first, last)| (*first..=*last).filter_map(|slot| Slot::new(slot.into()))).collect()
}

pub(crate) fn union<'a>(transfers: impl Iterator<Item = &'a Transfer>) -> Option<SlotSet> {
    let slots: Vec<Slot> = transfers.flat_map(|transfer| slots_of(transfer).iter().collect::<Vec<_>>()).collect();
    (!slots.is_empty()).then(|| slots.into_iter().collect())
}

/// The slot transfers from all of this shard's in-sync records that a quorum of voters may have stored.
fn entries(sync: Option<&SyncReplication>) -> impl Iterator<Item = &Transfer> {
    let records =
        sync.into_iter().flat_map(|sync| sync.proposer.committed().into_iter().chain(sync.stored.own().active()));
    records.flat_map(|record| &record.transfers)
}

/// The payload of FUNCTION RESTORE for a master that is about to get its first slots, and so may have missed FUNCTION LOAD.
pub(crate) fn functions_for(libraries: &Libraries, target: &Node) -> Option<Vec<u8>> {
    let codes = libraries.iter().map(|library| library.code.as_slice());
    (target.slot_count == 0 && !libraries.is_empty()).then(|| functions::dump(codes))
}
