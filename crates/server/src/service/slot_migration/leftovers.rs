//! The deletion of *leftovers*: keys in slots that other nodes own. One run of this deletion is a *trim*.
//!
//! A trim begins when a master loses slots, or finds keys that a former master of its shard has not deleted.
//! `export::work` advances it by one time slice per turn.

use crate::base::Slot;
use crate::cluster::{Cluster, MYSELF, SlotSet};
use crate::dispatch::deliver;
use crate::keyspace::{DbIndex, Keyspace};
use crate::state::slot_migration::SlotMigrations;
use crate::state::{Server, slot_transfer};

use super::has_keys;

/// Deletions are writes: they wait while writes are paused.
pub(super) fn may_delete(server: &Server) -> bool {
    server.slot_moves.has_leftovers && server.pause.until.is_none() && !is_role_uncertain(server)
}

/// Schedules the deletion of the keys in `leftovers` by setting `has_leftovers`, and resets the trim's progress
/// counters. A trim that is already running does not count as started again.
pub(super) fn begin_trim(slot_moves: &mut SlotMigrations, keyspace: &Keyspace) {
    let mut key_count = 0;
    for slot in slot_moves.leftovers.iter() {
        for db in 0..keyspace.databases() {
            key_count += keyspace.count_in_slot(DbIndex(db as u16), slot);
        }
    }
    slot_moves.trim.keys = key_count as u64;
    slot_moves.trim.trimmed = 0;
    if !slot_moves.has_leftovers {
        slot_moves.has_leftovers = true;
        slot_moves.trim.started += 1;
    }
}

/// Whether a trim that is making progress has yet to finish any of `slots`.
pub fn is_trimming(server: &Server, slots: &SlotSet) -> bool {
    may_delete(server) && slots.iter().any(|slot| server.slot_moves.leftovers.has(slot))
}

/// Deletes keys in slots that other nodes own, for up to `budget_us`.
pub(super) fn delete_leftovers(server: &mut Server, budget_us: u64) {
    let slots = server.slot_moves.leftovers.clone();
    delete_in(server, &slots, budget_us);
}

/// Deletes the leftovers in `slots`, for up to `budget_us`. `u64::MAX` requests the deletion of all of them.
/// A complete deletion does not wait until this node's role is certain. A fenced master never deletes keys.
fn delete_in(server: &mut Server, slots: &SlotSet, budget_us: u64) {
    if server.is_replica() {
        // A replica deletes no leftover keys itself, because its master propagates the deletions.
        server.slot_moves.leftovers = SlotSet::default();
        if server.slot_moves.has_leftovers {
            server.slot_moves.has_leftovers = false;
            server.slot_moves.trim.cancelled += 1;
        }
        return;
    }
    // A restarted master may be about to learn that it is now a replica. Its data must then still match its replication
    // offset, so nothing is deleted yet.
    let can_wait = budget_us != u64::MAX;
    let awaits_role = can_wait && is_role_uncertain(server);
    if awaits_role || server.is_fenced() {
        return;
    }
    let until = server.host.mono_us().saturating_add(budget_us);
    // A slot transfer may need the keys of slots that the cluster bus still assigns to another node.
    server.slot_moves.leftovers = server.slot_moves.leftovers.without(&slot_transfer::protected_slots(server));
    let leftovers: Vec<Slot> = server.slot_moves.leftovers.iter().filter(|&slot| slots.has(slot)).collect();
    for slot in leftovers {
        loop {
            let deleted = server.keyspace.flush_some_of_slot(slot);
            if deleted == 0 {
                break;
            }
            server.slot_moves.trim.trimmed += deleted as u64;
            // Propagate the deletions, and notify the clients that watch or track the keys.
            deliver::after_command(server);
            if server.host.mono_us() >= until {
                return;
            }
        }
        server.slot_moves.leftovers.remove(slot);
    }
    if server.slot_moves.leftovers.is_empty() {
        server.slot_moves.has_leftovers = false;
        server.slot_moves.trim.completed += 1;
    }
}

/// Whether this master may yet turn out to be a replica: it is loading or fenced, or the cluster has not confirmed its
/// slots since it started.
fn is_role_uncertain(server: &Server) -> bool {
    server.persistence.loading.is_some()
        || server.is_fenced()
        || server.cluster.as_ref().is_some_and(|cluster| cluster.is_unconfirmed())
}

/// Finds the leftover keys that a former master of this shard had not yet deleted, and schedules their deletion.
pub(crate) fn find_leftovers(slot_moves: &mut SlotMigrations, keyspace: &Keyspace, cluster: Option<&Cluster>) {
    let Some(cluster) = cluster else { return };
    for slot in Slot::all() {
        let has_other_owner = cluster.nodes().owner(slot).is_some_and(|owner| owner != MYSELF);
        if !has_other_owner || !has_keys(keyspace, slot) {
            continue;
        }
        // The import may be key by key (`importing_from`) or atomic (`arrival_of`).
        let is_importing = cluster.importing_from(slot).is_some() || keyspace.arrival_of(slot).is_some();
        // The keys are also kept if the slot's owner may have released it to this shard.
        if !is_importing && !cluster.awaits_release(slot) {
            slot_moves.leftovers.insert(slot);
        }
    }
    if !slot_moves.leftovers.is_empty() {
        begin_trim(slot_moves, keyspace);
    }
}

/// Deletes the leftovers in `slots` immediately, because they would be mistaken for imported keys. A fenced master
/// deletes nothing, and keys that a slot transfer may need are kept.
pub fn end_leftovers_in(server: &mut Server, slots: &SlotSet) {
    if slots.iter().any(|slot| server.slot_moves.leftovers.has(slot)) {
        delete_in(server, slots, u64::MAX);
    }
}

/// Deletes all remaining leftover keys immediately. A fenced master deletes nothing, and keys that a slot transfer may
/// need are kept.
pub fn end_leftovers(server: &mut Server) {
    if server.slot_moves.has_leftovers {
        delete_leftovers(server, u64::MAX);
    }
}
