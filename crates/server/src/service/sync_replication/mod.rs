//! Synchronous replication on a server: a master holds replies until its in-sync replicas have the writes, and every node stores
//! the shards' records as a voter. See docs/internals/sync-replication.md.
//!
//! Deliberately absent: the protocol's state machines (`replication::sync_replication`), and the gate for requests
//! (`dispatch::sync_replication_gate`). Called by `node`, `commands`, and the services above it.
//!
//! `stored.own()` is the register of this node's shard: the highest promised term and the newest in-sync record.
//! `stored.copy` identifies this node's data in a record. `sync.wake()` schedules a `step` for the end of the turn.
//! `keeps(Rule::..)` is always true in production; only the simulator disables rules.

mod context;
pub mod master;
pub mod open_slots;
pub(crate) mod proof;
pub mod recovery;
pub(crate) mod replica;
pub(crate) mod state_file;
mod status;
mod transfer;
pub mod voting;

pub use context::SyncContext;

use crate::base::{MonoTime, Now, log};
use crate::cluster::Cluster;
use crate::keyspace::Keyspace;
use crate::replication::sync_replication::{HEARTBEAT_US, Rule};
use crate::resp::CommandError;
use crate::state::sync_replication::SyncReplication;
use crate::state::{DebugSwitches, Propagation, Server, State};

use crate::dispatch::unsynced;

/// The interval of steps on a node that only votes.
const VOTER_STEP_US: u64 = 1_000_000;

/// Whether `step` must run, because its timer has expired or a write of the state file has completed.
#[inline]
pub fn is_due(server: &Server) -> bool {
    server
        .sync_replication
        .as_deref()
        .is_some_and(|sync| server.now.mono >= sync.timers.step_at || sync.saving.has_new_write_result())
}

/// When the next step is due.
pub fn wakes_at(server: &Server) -> Option<MonoTime> {
    server.sync_replication.as_ref().map(|sync| sync.timers.step_at)
}

/// Advances this node as a voter and, unless it is a sentinel, as a master or a replica.
pub(super) fn step(server: &mut Server, now: MonoTime) {
    voting::follow_shard(&mut SyncContext::of(server));
    let takes_part = server.sentinel.is_none() && (server.config.sync_replication || server.has_in_sync_set());
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    sync.timers.step_at = now.plus_us(if takes_part { HEARTBEAT_US } else { VOTER_STEP_US });
    // On a node that takes part, such a gap between two steps means that its own event loop was blocked.
    let was_blocked = now.since(sync.timers.stepped_at) > 3 * HEARTBEAT_US;
    sync.timers.stepped_at = now;
    if was_blocked {
        // The replicas did not cause this delay, so their timeouts restart.
        sync.members.excuse(now);
    }
    sync.stats.begin_period_if_due(now);
    state_file::collect_write_results(&mut SyncContext::of(server));
    voting::send_saved(server, now);
    if server.sentinel.is_none() {
        proof::update(&mut SyncContext::of(server), now);
        if server.is_replica() {
            replica::step(&mut SyncContext::of(server), now)
        } else {
            master::step(server, now)
        }
        voting::ask_if_due(&mut SyncContext::of(server), now);
        voting::report_to_cluster(&mut SyncContext::of(server), now);
    }
    voting::forget_orphans(&mut SyncContext::of(server), now);
    // Messages queued in this step are sent now if their register is on disk already, and otherwise after this save.
    state_file::save_if_needed(server.sync_replication.as_deref_mut());
    voting::send_saved(server, now);
}

/// Applies changed directives after CONFIG SET. `is_switched` is true if the directive `sync-replication` itself has
/// just been set.
pub fn follow_config(server: &mut Server, is_switched: bool) {
    if server.config.sync_replication && server.sentinel.is_none() {
        state_file::open(&mut SyncContext::of(server));
    }
    let now = server.now.mono;
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    sync.wake();
    if !server.config.sync_replication && server.cluster.is_none() && sync.stored.own().record.is_none() {
        // Discard the stored term. Without a record, it makes a starting master wait for the sentinels with no timeout
        // (`master::update_discovery`).
        let removed = sync.stored.registers.remove(&sync.stored.shard);
        if removed.is_some() {
            sync.saving.is_needed = true;
        }
    }
    if is_switched && !sync.is_leading {
        // Restart the timeouts of a node that does not hold the record yet, and ask the voters for it immediately.
        sync.began_at = now;
        sync.proposer.ask_now(now);
        master::update_admission(server, now);
    }
}

/// Abandons the term and all other state of this node's former role, and recomputes which requests may run. A replica
/// also closes the clients that await a commit, because the outcome of their writes is unknown. Called before the next
/// request runs, after a role change, at startup, and when a master leaves the in-sync set.
pub(crate) fn update_write_restrictions(server: &mut Server) {
    if server.sync_replication.is_none() {
        return;
    }
    voting::follow_shard(&mut SyncContext::of(server));
    let is_replica = server.is_replica();
    if is_replica && server.keeps(Rule::CloseUnknown) {
        unsynced::drop_uncommitted(server, "this server is no longer the master");
    }
    let now = server.now.mono;
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    sync.proposer.resign(now);
    sync.members = Default::default();
    sync.transfers = Default::default();
    sync.sponsor = None;
    sync.failed_source = None;
    sync.is_leading = false;
    sync.is_successor = false;
    if is_replica {
        sync.wants_takeover = false;
        sync.is_starting = false;
    }
    sync.began_at = now;
    sync.blocked_since = None;
    sync.wake();
    master::update_admission(server, now);
}

/// Requests a forced takeover: a later step makes this master, or this replica once it is promoted, the only member of
/// its shard's in-sync set. Does nothing if the shard has no such set.
pub fn force(sync: Option<&mut SyncReplication>) {
    let Some(sync) = sync.filter(|sync| sync.record().is_some()) else { return };
    log::unlimited_warning("Forced takeover of the in-sync set: acknowledged writes that this node lacks are lost");
    sync.wants_takeover = true;
    sync.wake();
}

/// Holds back acknowledgements until nodes.conf contains the slot's new migrating or importing state. A master also
/// holds all replies until its replicas have acknowledged everything that it has propagated so far.
pub fn note_slot_change(
    sync: Option<&mut SyncReplication>,
    cluster: Option<&mut Cluster>,
    propagation: &mut Propagation,
    keyspace: &mut Keyspace,
    now: Now,
) {
    let Some(sync) = sync else { return };
    let Some(cluster) = cluster else { return };
    if !sync.has_in_sync_set() {
        return;
    }
    // The save runs in the background. `has_changed_slots` makes the node note which version of nodes.conf to wait for,
    // and `awaits_nodes_conf` blocks acknowledgements until that version is written.
    cluster.save_config(now);
    sync.has_changed_slots = true;
    sync.awaits_nodes_conf = true;
    let holds_replies = sync.committed_epoch.is_some();
    if holds_replies {
        // All keys count as uncommitted until the replicas have acknowledged this PING.
        propagation.tell_replicas(&[b"PING"]);
        keyspace.unsynced.note_all();
    }
}

/// Whether this is a master with an in-sync set for which a forced takeover may be a remedy: it is not `Active`, even
/// if only briefly, or its voters or the other shard of a slot transfer do not answer.
pub fn is_stuck(server: &Server) -> bool {
    let Some(sync) = server.sync_replication.as_deref() else { return false };
    if server.is_replica() || !sync.has_in_sync_set() {
        return false;
    }
    // An active master has a reason only if something is wrong. A takeover is no remedy for a lack of replicas.
    let is_impaired = !sync.status.reason.is_empty() && sync.status.reason != status::LACKS_REPLICAS;
    sync.status.state != State::Active || is_impaired
}

/// Checks that this server may be promoted. `remedy` is the command that the error recommends for forcing a takeover.
///
/// # Errors
/// If this replica is outside its shard's in-sync set, so that only a forced takeover can promote it.
pub fn check_member(server: &Server, remedy: &str) -> Result<(), CommandError> {
    let is_outside_set = server.has_in_sync_set() && !is_member(server.sync_replication.as_deref(), &server.debug);
    if server.is_replica() && is_outside_set {
        return Err(CommandError::err(format!(
            "This replica is not in the in-sync set, and may lack acknowledged writes. {remedy} promotes it anyway"
        )));
    }
    Ok(())
}

/// Whether the newest in-sync record that this node knows lists this node's copy of the data.
pub(crate) fn is_member(sync: Option<&SyncReplication>, debug: &DebugSwitches) -> bool {
    let Some(sync) = sync else { return false };
    let Some(record) = sync.stored.own().active() else { return false };
    record.has_member(sync.stored.copy) || !debug.keeps(Rule::OnlyMembers)
}
