//! The change of owner in a slot migration between two shards that have in-sync sets: a two-phase commit in their records.
//!
//! 1. The target has committed all keys. The source commits `Offered`, and from then on none of its nodes serves the slots.
//! 2. The target's master sees that record, and commits `Taken`, or `Refused` if its import has ended.
//! 3. After `Taken` the target claims the slots on the bus. It repeats the claim if a failover has undone it.
//! 4. The source removes its entry when it has lost the slots or was refused. Then the target removes its own.
//!
//! Either shard may fail over at any step, since its next master finds the entry in the record.
//!
//! `Transfers::announced` holds the newest committed records of the other shards. `Transfers::finishing` holds the
//! finished imports, each with the epoch that must be durable before this shard takes the slots.

use crate::base::CommitEpoch;
use crate::cluster::{Cluster, MYSELF, Node, NodeId};
use crate::replication::sync_replication::{Record, Register, Transfer, TransferStep, Version};
use crate::service::sync_replication::SyncContext;
use crate::state::slot_migration::SlotMigrations;
use crate::state::slot_transfer::{is_pending, shard_of, slots_of, union};
use crate::state::sync_replication::{Recipient, SyncReplication};
use crate::state::{MoveState, Server, SlotMigration};

use super::{open_slots, voting};
use crate::service::slot_migration::{MigrationContext, export, import};

const REFUSED: &str = "The target shard has refused the slots";
const FORGOTTEN: &str = "The target node was removed from the cluster";
const WITHDRAWN: &str = "A forced takeover has withdrawn the offer of the slots";

/// On a leading master, stores another shard's committed record if it is newer and concerns a transfer with this shard.
/// Returns true if that shard lists such a transfer and this one lists none, so that it needs this shard's record.
pub(super) fn note_committed(sync: Option<&mut SyncReplication>, shard: String, record: Record) -> bool {
    let Some(sync) = sync.filter(|sync| sync.is_leading) else { return false };
    let is_in_peer_record = record.transfers.iter().any(|transfer| transfer.peer == sync.stored.shard);
    let is_in_own_record = sync.record().is_some_and(|own| own.transfers.iter().any(|transfer| transfer.peer == shard));
    let known = sync.transfers.announced.get(&shard);
    // A stored record is updated even if no transfer remains, so that its withdrawn offers disappear.
    let is_relevant = is_in_peer_record || is_in_own_record || known.is_some();
    let is_newer = known.is_none_or(|known| known.version < record.version);
    if is_relevant && is_newer {
        sync.transfers.announced.insert(shard, record);
        sync.wake();
    }
    // The peer still lists a transfer that this shard does not, so it needs to see this shard's record.
    is_in_peer_record && !is_in_own_record
}

/// Advances the slot transfers of a leading master. Returns the transfer entries that its in-sync record should
/// contain.
pub(super) fn review(server: &mut Server) -> Vec<Transfer> {
    if server.cluster.is_none() {
        return Vec::new();
    }
    let Some(sync) = &server.sync_replication else { return Vec::new() };
    let Some(record) = sync.proposer.proposed().or(sync.proposer.committed()) else { return Vec::new() };
    let mut transfers = record.transfers.clone();
    let record = record.clone();
    // These names include the entries that are removed below, so that this call does not add them again.
    let listed: Vec<String> = transfers.iter().map(|transfer| transfer.name.clone()).collect();
    claim_slots(&mut SyncContext::of(server));
    forget_dissolved(&mut SyncContext::of(server));
    transfers.retain(|transfer| match progress(server, transfer) {
        Progress::Unfinished => true,
        Progress::Finished => false,
        Progress::Refused => {
            abort_refused_export(server, &transfer.name);
            false
        }
    });
    abort_exports_without_target(server, &listed);
    let export_offers = new_offers(server);
    let open_slot_offers = open_slots::new_offers(
        &server.slot_moves,
        server.sync_replication.as_deref_mut(),
        &server.keyspace,
        server.cluster.as_deref(),
        &record,
    );
    let decided = decide_offers(server, &listed);
    let entries = [export_offers, open_slot_offers, decided].concat();
    transfers.extend(entries.into_iter().filter(|transfer| !listed.contains(&transfer.name)));
    transfers
}

/// Aborts the atomic export with this name. There is none if the offer completes a key-by-key migration, or was made by
/// a former master.
fn abort_refused_export(server: &mut Server, name: &str) {
    let found = server.slot_moves.exports.iter().find(|(_, export)| export.about.name == name);
    if let Some((&number, _)) = found {
        export::abort(server, number, REFUSED);
    }
}

/// Aborts the exports whose offer cannot be recorded, because their target has been forgotten. The offers named in
/// `listed` are recorded already, and another node of the target's shard may still decide them.
fn abort_exports_without_target(server: &mut Server, listed: &[String]) {
    for number in offered_exports(&server.slot_moves) {
        let Some(export) = server.slot_moves.exports.get(&number) else { continue };
        let is_target_known = shard_of(server.cluster.as_deref(), &export.about.target).is_some();
        if !is_target_known && !listed.contains(&export.about.name) {
            export::abort(server, number, FORGOTTEN);
        }
    }
}

/// Aborts the exports that would repeat the offers which a forced takeover withdraws. Their slots stay frozen for as
/// long as the record lists them.
pub(super) fn abort_offered_exports(server: &mut Server) {
    for number in offered_exports(&server.slot_moves) {
        export::abort(server, number, WITHDRAWN);
    }
}

/// The numbers of the exports whose target has requested ownership of the slots.
fn offered_exports(slot_moves: &SlotMigrations) -> Vec<u64> {
    let offered = slot_moves.exports.iter().filter(|(_, export)| export.is_offered);
    offered.map(|(number, _)| *number).collect()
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
    let Some(sync) = sync else { return false };
    let Some(cluster) = cluster else { return false };
    let nodes = cluster.nodes();
    // Ignore a replica whose master has moved to another shard: the replica may be down and not have followed yet.
    let is_in_shard = |node: &Node| {
        node.shard_id.as_str() == shard
            && node.master.and_then(|master| nodes.get(master)).is_none_or(|master| master.shard_id == node.shard_id)
    };
    let has_nodes = nodes.iter().any(|(_, node)| is_in_shard(node));
    // A register holds a shard's newest known record, which is `active()` while the shard has an in-sync set. A shard
    // whose register is unknown here is assumed to take part.
    let is_asynchronous = sync.stored.registers.get(shard).is_some_and(|register| register.active().is_none());
    has_nodes && !is_asynchronous
}

/// The state of a transfer in this shard's record.
#[derive(PartialEq, Eq)]
enum Progress {
    Unfinished,
    Finished,
    /// The other shard has refused this shard's offer, or no longer takes part.
    Refused,
}

/// Compares an entry of this shard's record with the record that the other shard has last announced.
fn progress(server: &Server, transfer: &Transfer) -> Progress {
    let Some(sync) = server.sync_replication.as_deref() else { return Progress::Unfinished };
    let Some(cluster) = server.cluster.as_deref() else { return Progress::Unfinished };
    let peer_takes_part = is_participant(Some(sync), Some(cluster), &transfer.peer);
    let peer_record = sync.transfers.announced.get(&transfer.peer);
    let peer_entry = peer_record.and_then(|record| record.transfers.iter().find(|entry| entry.name == transfer.name));
    match transfer.step {
        // This shard is the source.
        TransferStep::Offered if !peer_takes_part => Progress::Refused,
        TransferStep::Offered => match peer_entry.map(|entry| entry.step) {
            None | Some(TransferStep::Offered) => Progress::Unfinished,
            Some(TransferStep::Refused(_)) => Progress::Refused,
            Some(TransferStep::Taken(_)) => {
                let still_owns_slots = slots_of(transfer).iter().any(|slot| cluster.nodes().is_in_own_shard(slot));
                if still_owns_slots { Progress::Unfinished } else { Progress::Finished }
            }
        },
        // This shard is the target. Only a record that is newer than the offer shows that the source has removed it.
        TransferStep::Taken(offer_version) | TransferStep::Refused(offer_version) => {
            let has_newer_record = peer_record.is_some_and(|record| record.version > offer_version);
            let is_offer_removed = has_newer_record && peer_entry.is_none();
            if is_offer_removed || !peer_takes_part { Progress::Finished } else { Progress::Unfinished }
        }
    }
}

/// The `Offered` entries for the exports whose target has requested ownership of the slots.
fn new_offers(server: &Server) -> Vec<Transfer> {
    let offered = server.slot_moves.exports.values().filter(|export| export.is_offered);
    let offer = |about: &SlotMigration| {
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

/// Another shard's offer of slots to this shard.
struct ReceivedOffer {
    /// The entry from this shard's point of view: its peer is the source.
    offer: Transfer,
    /// The version of the source's record that contains the offer.
    version: Version,
}

/// Decides whether to take or refuse each slot transfer offered to this shard, except the transfers named in `listed`,
/// which already have an entry in its record. Returns the new entries. Also finishes the offers' atomic imports, and
/// leaves each such offer undecided until that is durable.
fn decide_offers(server: &mut Server, listed: &[String]) -> Vec<Transfer> {
    let Some(sync) = server.sync_replication.as_deref_mut() else { return Vec::new() };
    sync.transfers.finishing.retain(|name, _| !listed.contains(name));
    let offers = undecided_offers(sync, listed);
    // Forget the imports whose offer is gone, because the source may have withdrawn an offer by force.
    sync.transfers.finishing.retain(|name, _| offers.iter().any(|received| received.offer.name == *name));
    let mut decided = Vec::new();
    for ReceivedOffer { offer, version } in offers {
        if let Some(number) = ready_import(&server.slot_moves, &offer.name)
            && let Some(sync) = &mut server.sync_replication
        {
            sync.transfers.finishing.insert(offer.name.clone(), server.propagation.epoch());
            // The keys become ordinary keys. They are in slots of another shard, so no client is served from them yet.
            import::finish(&mut MigrationContext::of(server), number, MoveState::Success, "");
        }
        let finished_in = server.sync_replication.as_ref().and_then(|sync| sync.transfers.finishing.get(&offer.name));
        let step = match finished_in {
            // No atomic import has finished for this offer, so it is taken only if it completes a key-by-key migration.
            None if open_slots::accepts(server, &offer) => TransferStep::Taken(version),
            None => TransferStep::Refused(version),
            Some(epoch) if is_durable(server, *epoch) => TransferStep::Taken(version),
            // The decision waits until the end of the import is durable.
            Some(_) => continue,
        };
        decided.push(Transfer { step, ..offer });
    }
    decided
}

/// The offers to this shard whose names are not in `listed`.
fn undecided_offers(sync: &SyncReplication, listed: &[String]) -> Vec<ReceivedOffer> {
    let mut offers = Vec::new();
    for (source, record) in &sync.transfers.announced {
        for transfer in &record.transfers {
            let is_offered_here = transfer.step == TransferStep::Offered && transfer.peer == sync.stored.shard;
            if is_offered_here && !listed.contains(&transfer.name) {
                let offer = Transfer { peer: source.clone(), ..transfer.clone() };
                offers.push(ReceivedOffer { offer, version: record.version });
            }
        }
    }
    offers
}

/// The number of the import with this name, if it is complete and may be finished.
fn ready_import(slot_moves: &SlotMigrations, name: &str) -> Option<u64> {
    // Tests set this switch with DEBUG SLOTMIGRATION.
    if slot_moves.prevent_failover {
        return None;
    }
    let is_ready = |about: &SlotMigration| about.name == name && about.state == MoveState::AskingForSlots;
    let (&number, _) = slot_moves.imports.iter().find(|(_, import)| is_ready(&import.about))?;
    Some(number)
}

/// Whether the writes of `epoch` are on the in-sync replicas, and on disk if replies wait for that.
fn is_durable(server: &Server, epoch: CommitEpoch) -> bool {
    let aof = &server.persistence.aof;
    // An epoch is a batch of writes, and ends when they are passed to the AOF and the replication log. With propagation
    // disabled, nothing is buffered, so there is no end to wait for.
    let has_ended = epoch < server.propagation.epoch() || !server.propagation.enabled;
    has_ended && server.is_committed(epoch) && aof.is_released(epoch, server.propagation.ended_epoch())
}

/// Claims the slots that the committed record assigns to this master, but that it does not own yet on the cluster bus.
/// Does nothing unless this master has its lease and is in contact with a majority of the masters.
fn claim_slots(cx: &mut SyncContext<'_>) {
    let Some(sync) = cx.sync_replication.as_deref_mut() else { return };
    let Some(cluster) = cx.cluster.as_deref_mut() else { return };
    let now = cx.now;
    let has_lease = sync.admission.is_open && now.mono < sync.admission.lease_until;
    if !has_lease || !cluster.is_up_to_date(now) {
        return;
    }
    let Some(record) = sync.proposer.committed() else { return };
    let taken = union(record.transfers.iter().filter(|transfer| matches!(transfer.step, TransferStep::Taken(_))));
    let mut missing = taken.clone().unwrap_or_default().without(&cluster.nodes().myself().slots);
    // A former master of this shard still owns the slots that it claimed just before its failover. Their keys are here,
    // so claim them too. This happens only while this master is the sole member of the in-sync set, and thus never
    // while the former master is still a member. `is_voter` means a master that owns slots.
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
        let is_claimed = cluster.try_claim_slots(now, &missing);
        if !is_claimed {
            return;
        }
    }
    // When the last `Taken` entry is gone, make sure that this master's claim has the highest config epoch, because a
    // replica of the source may have been elected meanwhile. The voters have reported that replica's epoch by now.
    let has_last_transfer_ended = sync.transfers.had_taken && taken.is_none();
    if has_last_transfer_ended {
        let is_renewed = cluster.try_renew_claim(now);
        if !is_renewed {
            return;
        }
    }
    sync.transfers.had_taken = taken.is_some();
}

/// Notifies the targets of offers that the newly committed record has removed. They would otherwise find out only by
/// polling.
pub(super) fn announce_ended_offers(cx: &mut SyncContext<'_>, before: &Record, committed: &Record) {
    for transfer in ended_offers(before, committed) {
        let nodes = cx.cluster.iter().flat_map(|cluster| cluster.nodes().iter()).map(|(_, node)| node);
        let targets = nodes.filter(|node| node.is_master() && node.shard_id.as_str() == transfer.peer);
        for target in targets.map(|node| node.id.to_string()).collect::<Vec<_>>() {
            // The request carries this shard's record, which the target passes to `note_committed`.
            voting::request(cx, Recipient::Node(target));
        }
    }
}

/// The offers that `before` contains and `after` does not.
fn ended_offers<'a>(before: &'a Record, after: &'a Record) -> impl Iterator<Item = &'a Transfer> {
    before
        .transfers
        .iter()
        .filter(|transfer| transfer.step == TransferStep::Offered && !after.transfers.contains(transfer))
}

/// Sends the target's slot claim to the voters before the register that removes the offer. A voter that stores the
/// register then refuses to elect a replica that has missed the claim and would serve the slots again.
pub(super) fn send_claims_to_voters(cx: &mut SyncContext<'_>, voters: &[NodeId], register: &Register) {
    let Some(sync) = cx.sync_replication.as_deref() else { return };
    let Some(cluster) = cx.cluster.as_deref_mut() else { return };
    let Some(committed) = sync.proposer.committed() else { return };
    let Some(sent) = &register.record else { return };
    for transfer in ended_offers(committed, sent) {
        // One slot identifies the owner, and the message carries all of that owner's slots.
        if let Some(first_slot) = slots_of(transfer).iter().next() {
            cluster.send_owner_of(cx.now, voters, first_slot);
        }
    }
}

/// Is this a cluster master that is responsible for no key?
pub(super) fn is_empty_shard(cx: &SyncContext<'_>) -> bool {
    let Some(cluster) = cx.cluster.as_deref() else { return false };
    let owns_slots = cluster.nodes().myself().is_voter();
    let (is_migrating, is_importing) = cluster.has_open_slots();
    !owns_slots && !is_migrating && !is_importing && !is_pending(cx.sync_replication.as_deref())
}
