//! The change of owner in a slot migration between two shards that have in-sync sets: a two-phase commit in their records.
//!
//! 1. The target has committed all keys. The source commits `Offered`, and from then on none of its nodes serves the slots.
//! 2. The target's master sees that record, and commits `Taken`, or `Refused` if its import has ended.
//! 3. After `Taken` the target claims the slots on the bus. It repeats the claim if a failover has undone it.
//! 4. The source removes its entry when it has lost the slots or was refused. Then the target removes its own.
//!
//! Either shard may fail over at any step, since its next master finds the entry in the record.

use crate::base::commit::CommitEpoch;
use crate::cluster::Cluster;
use crate::cluster::node::{MYSELF, Node, NodeId};
use crate::replication::sync_replication::record::{Record, Register, Transfer, TransferStep};
use crate::server::Server;
use crate::server::slot_migration::{MoveState, SlotMigration, SlotMigrations};
use crate::server::slot_transfer::{is_pending, shard_of, slots_of, union};
use crate::server::sync_replication::{Recipient, SyncReplication};
use crate::service::sync_replication::SyncContext;

use super::{open_slots, voting};
use crate::service::slot_migration::{MigrationContext, export, import};

const REFUSED: &str = "The target shard has refused the slots";

/// Stores another shard's committed record. Returns true if that shard awaits confirmation that this shard has finished
/// a transfer.
pub(super) fn note_committed(sync: Option<&mut SyncReplication>, shard: String, record: Record) -> bool {
    let Some(sync) = sync.filter(|sync| sync.is_leading) else { return false };
    let names_this = record.transfers.iter().any(|transfer| transfer.peer == sync.stored.shard);
    let is_named = sync.record().is_some_and(|own| own.transfers.iter().any(|transfer| transfer.peer == shard));
    let known = sync.transfers.announced.get(&shard);
    if (names_this || is_named || known.is_some()) && known.is_none_or(|known| known.version < record.version) {
        sync.transfers.announced.insert(shard, record);
        sync.wake();
    }
    names_this && !is_named
}

/// Advances the slot transfers of a leading master. Returns the transfer entries that its in-sync record should
/// contain.
pub(super) fn review(server: &mut Server) -> Vec<Transfer> {
    let Some(sync) = server.sync_replication.as_ref().filter(|_| server.cluster.is_some()) else { return Vec::new() };
    let Some(record) = sync.proposer.proposed().or(sync.proposer.committed()) else { return Vec::new() };
    let mut transfers = record.transfers.clone();
    let record = record.clone();
    let listed: Vec<String> = transfers.iter().map(|transfer| transfer.name.clone()).collect();
    claim_slots(&mut SyncContext::of(server));
    forget_dissolved(&mut SyncContext::of(server));
    transfers.retain(|transfer| {
        let progress = progress(server, transfer);
        if progress == Progress::Refused {
            let found = server.slot_moves.exports.iter().find(|(_, export)| export.about.name == transfer.name);
            if let Some(number) = found.map(|(number, _)| *number) {
                export::abort(server, number, REFUSED);
            }
        }
        progress == Progress::Unfinished
    });
    let new = [
        new_offers(server),
        open_slots::new_offers(
            &server.slot_moves,
            server.sync_replication.as_deref_mut(),
            &server.keyspace,
            server.cluster.as_deref(),
            &record,
        ),
        decisions(server, &listed),
    ]
    .concat()
    .into_iter();
    transfers.extend(new.filter(|transfer| !listed.contains(&transfer.name)));
    transfers
}

/// Drops the stored records of shards that will never withdraw their slot offers.
fn forget_dissolved(cx: &mut SyncContext<'_>) {
    let announced = cx.sync_replication.iter().flat_map(|sync| sync.transfers.announced.keys());
    let dissolved: Vec<String> = announced
        .filter(|shard| !is_participant(cx.sync_replication.as_deref(), cx.cluster.as_deref(), shard))
        .cloned()
        .collect();
    if let Some(sync) = cx.sync_replication.as_deref_mut() {
        sync.transfers.announced.retain(|shard, _| !dissolved.contains(shard));
    }
}

/// Whether a shard still takes part in slot transfers. False if it has been forgotten, replicates asynchronously, or
/// has joined another shard after losing its last slot.
fn is_participant(sync: Option<&SyncReplication>, cluster: Option<&Cluster>, shard: &str) -> bool {
    let Some((sync, cluster)) = sync.zip(cluster) else { return false };
    let nodes = cluster.nodes();
    // Ignore a replica whose master has moved to another shard: the replica may be down and not have followed yet.
    let is_in_shard = |node: &Node| {
        node.shard_id.as_str() == shard
            && node.master.and_then(|master| nodes.get(master)).is_none_or(|master| master.shard_id == node.shard_id)
    };
    nodes.iter().any(|(_, node)| is_in_shard(node))
        && sync.stored.registers.get(shard).is_none_or(|register| register.active().is_some())
}

/// The state of a transfer in this shard's record.
#[derive(PartialEq, Eq)]
enum Progress {
    Unfinished,
    Finished,
    /// The other shard has refused this shard's offer, or no longer takes part.
    Refused,
}

fn progress(server: &Server, transfer: &Transfer) -> Progress {
    let Some((sync, cluster)) = server.sync_replication.as_ref().zip(server.cluster.as_deref()) else {
        return Progress::Unfinished;
    };
    let exists = is_participant(server.sync_replication.as_deref(), server.cluster.as_deref(), &transfer.peer);
    let other = sync.transfers.announced.get(&transfer.peer);
    let other_step = other
        .and_then(|other| other.transfers.iter().find(|entry| entry.name == transfer.name))
        .map(|entry| entry.step);
    let is_unfinished = match (transfer.step, other_step) {
        (TransferStep::Offered, Some(TransferStep::Taken(_))) if exists => {
            slots_of(transfer).iter().any(|slot| cluster.nodes().is_in_own_shard(slot))
        }
        (TransferStep::Offered, None | Some(TransferStep::Offered)) if exists => true,
        (TransferStep::Offered, _) => return Progress::Refused,
        (TransferStep::Taken(offer) | TransferStep::Refused(offer), _) => {
            exists && (other_step.is_some() || other.is_none_or(|other| other.version <= offer))
        }
    };
    if is_unfinished { Progress::Unfinished } else { Progress::Finished }
}

fn new_offers(server: &Server) -> Vec<Transfer> {
    let offered = server.slot_moves.exports.values().filter(|export| export.is_offered);
    let offer = |about: &crate::server::slot_migration::SlotMigration| {
        let slots =
            about.slots.ranges().into_iter().map(|range| (*range.start() as u16, *range.end() as u16)).collect();
        Some(Transfer {
            name: about.name.clone(),
            peer: shard_of(server.cluster.as_deref(), &about.target)?,
            slots,
            step: TransferStep::Offered,
        })
    };
    offered.filter_map(|export| offer(&export.about)).collect()
}

/// Decides whether to take or refuse each slot transfer offered to this shard, except the transfers named in `listed`,
/// which already have an entry in its record. Returns the new entries.
fn decisions(server: &mut Server, listed: &[String]) -> Vec<Transfer> {
    let Some(sync) = server.sync_replication.as_deref_mut() else { return Vec::new() };
    sync.transfers.finishing.retain(|name, _| !listed.contains(name));
    let mut offers = Vec::new();
    for (source, record) in &sync.transfers.announced {
        let is_open = |transfer: &&Transfer| {
            transfer.step == TransferStep::Offered
                && transfer.peer == sync.stored.shard
                && !listed.contains(&transfer.name)
        };
        offers.extend(
            record
                .transfers
                .iter()
                .filter(is_open)
                .map(|offer| (Transfer { peer: source.clone(), ..offer.clone() }, record.version)),
        );
    }
    // Forget the imports whose offer is gone, because the source may have withdrawn an offer by force.
    sync.transfers.finishing.retain(|name, _| offers.iter().any(|(offer, _)| offer.name == *name));
    let mut decided = Vec::new();
    for (offer, version) in offers {
        if let Some(number) = ready_import(&server.slot_moves, &offer.name)
            && let Some(sync) = &mut server.sync_replication
        {
            sync.transfers.finishing.insert(offer.name.clone(), server.propagation.epoch());
            // The keys become ordinary keys. They are in slots of another shard, so no client is served from them yet.
            import::finish(&mut MigrationContext::of(server), number, MoveState::Success, "");
        }
        let step = match server.sync_replication.as_ref().and_then(|sync| sync.transfers.finishing.get(&offer.name)) {
            None if open_slots::accepts(server, &offer) => TransferStep::Taken(version),
            None => TransferStep::Refused(version),
            Some(epoch) if is_durable(server, *epoch) => TransferStep::Taken(version),
            Some(_) => continue,
        };
        decided.push(Transfer { step, ..offer });
    }
    decided
}

/// The number of the import with this name, if it is complete and may be finished.
fn ready_import(slot_moves: &SlotMigrations, name: &str) -> Option<u64> {
    let is_ready = |about: &SlotMigration| about.name == name && about.state == MoveState::AskingForSlots;
    let (&number, _) = slot_moves.imports.iter().find(|(_, import)| is_ready(&import.about))?;
    (!slot_moves.prevent_failover).then_some(number)
}

fn is_durable(server: &Server, epoch: CommitEpoch) -> bool {
    let aof = &server.persistence.aof;
    let is_gathered = epoch < server.propagation.epoch() || !server.propagation.enabled;
    is_gathered
        && server.is_committed(epoch)
        && (!aof.holds_replies || aof.is_released(epoch, server.propagation.ended_epoch()))
}

/// Claims the slots that the committed record assigns to this master, but that it does not own yet on the cluster bus.
fn claim_slots(cx: &mut SyncContext<'_>) {
    let (Some(sync), Some(cluster), now) = (cx.sync_replication.as_deref_mut(), cx.cluster.as_deref_mut(), cx.now)
    else {
        return;
    };
    let is_current = sync.admission.is_open && now.mono < sync.admission.lease_until && cluster.is_up_to_date(now);
    let Some(record) = sync.proposer.committed().filter(|_| is_current) else { return };
    let taken = union(record.transfers.iter().filter(|transfer| matches!(transfer.step, TransferStep::Taken(_))));
    let mut missing = taken.clone().unwrap_or_default().without(&cluster.nodes().myself().slots);
    // A former master of this shard still owns the slots that it claimed just before its failover. Their keys are here,
    // so claim them too.
    if record.members.len() == 1 {
        let myself = cluster.nodes().myself();
        let former = cluster
            .nodes()
            .iter()
            .filter(|(key, node)| *key != MYSELF && node.is_voter() && node.shard_id == myself.shard_id);
        for slot in former.flat_map(|(_, node)| node.slots.iter()) {
            missing.insert(slot);
        }
    }
    if !missing.is_empty() {
        cluster.claim_slots(now, &missing);
    }
    // Renew the claim, because a replica of the source may have been elected meanwhile. The voters have reported that
    // replica's epoch by now.
    if std::mem::replace(&mut sync.transfers.had_taken, taken.is_some()) && taken.is_none() {
        cluster.renew_claim(now);
    }
}

/// Notifies the targets of offers that the newly committed record has removed. They would otherwise find out only by
/// polling.
pub(super) fn announce_ended_offers(cx: &mut SyncContext<'_>, before: &Record, committed: &Record) {
    for transfer in ended_offers(before, committed) {
        let nodes = cx.cluster.iter().flat_map(|cluster| cluster.nodes().iter()).map(|(_, node)| node);
        let targets = nodes.filter(|node| node.is_master() && node.shard_id.as_str() == transfer.peer);
        for target in targets.map(|node| node.id.to_string()).collect::<Vec<_>>() {
            voting::request(cx, Recipient::Node(target));
        }
    }
}

fn ended_offers<'a>(before: &'a Record, after: &'a Record) -> impl Iterator<Item = &'a Transfer> {
    before
        .transfers
        .iter()
        .filter(|transfer| transfer.step == TransferStep::Offered && !after.transfers.contains(transfer))
}

/// Sends the target's slot claim to the voters before the register that removes the offer. A voter that stores the
/// register then refuses to elect a replica that has missed the claim and would serve the slots again.
pub(super) fn send_claims_to_voters(cx: &mut SyncContext<'_>, voters: &[NodeId], register: &Register) {
    let (Some(sync), Some(cluster), now) = (cx.sync_replication.as_deref(), cx.cluster.as_deref_mut(), cx.now) else {
        return;
    };
    let Some((committed, sent)) = sync.proposer.committed().zip(register.record.as_ref()) else { return };
    for slot in ended_offers(committed, sent).filter_map(|transfer| slots_of(transfer).iter().next()) {
        cluster.send_owner_of(now, voters, slot);
    }
}

/// Is this a cluster master that is responsible for no key?
pub(super) fn is_empty_shard(cx: &SyncContext<'_>) -> bool {
    let is_empty =
        |cluster: &Cluster| !cluster.nodes().myself().is_voter() && cluster.has_open_slots() == (false, false);
    cx.cluster.as_deref().is_some_and(is_empty) && !is_pending(cx.sync_replication.as_deref())
}
