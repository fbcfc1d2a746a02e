//! The replica's side: acknowledges the stream and its master's heartbeats, and finds out whether it may be promoted.
//!
//! `follower` tracks the master's heartbeats, and the `proposer` asks the voters for the in-sync record. `stored.copy`
//! identifies this node's data in that record. `may_be_restored` is set while this node's membership rests only on an
//! AOF loaded after a crash, which could be a restored backup.

use crate::base::{LinkId, MonoTime};
use crate::cluster::Cluster;
use crate::config::Config;
use crate::replication::sync_replication::wire::{Ack, Heartbeat, Introduction};
use crate::replication::sync_replication::{CopyId, HEARTBEAT_US};
use crate::service::sync_replication::SyncContext;
use crate::state::DebugSwitches;
use crate::state::sync_replication::SyncReplication;

use super::{proof, recovery, state_file, status, voting};

/// A replica trusts its master's in-sync record for this long after a heartbeat. After that it asks the voters.
const HEARTBEAT_TRUST_US: u64 = 3 * HEARTBEAT_US;
/// A replica relies on the voters' answers for this long.
const SURVEY_TRUST_US: u64 = 2_000_000;
/// This long after its start, a replica that is in contact with its master no longer depends on the files that it
/// loaded.
const CAUGHT_UP_US: u64 = 10_000_000;

/// Makes this replica ask the voters for the in-sync record while its master is silent, and updates its status.
pub(super) fn step(cx: &mut SyncContext<'_>, now: MonoTime) {
    let must_ask = !has_master_contact(cx, now) && cx.has_in_sync_set();
    let Some(sync) = cx.sync_replication.as_deref_mut() else { return };
    // `began_at` is when this node last started, changed its role, or had `sync-replication` set.
    let has_caught_up = !must_ask && now.since(sync.began_at) >= CAUGHT_UP_US;
    if has_caught_up {
        sync.may_be_restored = false;
    }
    if must_ask {
        sync.proposer.begin_asking(now);
    } else {
        sync.proposer.stop_asking();
    }
    status::update_replica(cx, now);
}

/// Whether a heartbeat has arrived recently on the current acknowledgement link.
fn has_master_contact(cx: &SyncContext<'_>, now: MonoTime) -> bool {
    let link = cx.replication.master.as_ref().filter(|master| master.is_up()).and_then(|master| master.ack_link.link);
    let heard_at = cx.sync_replication.as_ref().and_then(|sync| sync.follower.heard_on(link));
    heard_at.is_some_and(|at| now.since(at) < HEARTBEAT_TRUST_US)
}

/// Does the master or a quorum confirm that this replica is in the in-sync set? None while neither has answered.
///
/// The result only keeps ineligible candidates out of elections. A promoted replica checks again when it acquires the
/// in-sync record.
pub(super) fn membership(cx: &SyncContext<'_>, now: MonoTime) -> Option<bool> {
    if !cx.persistence.has_started {
        return None;
    }
    let sync = cx.sync_replication.as_deref()?;
    let record = sync.record()?;
    // A quorum must have answered both recently (`has_heard`) and since this replica began to ask (`has_surveyed`).
    let is_recent = sync.proposer.has_heard(record, MonoTime(now.0.saturating_sub(SURVEY_TRUST_US)));
    let has_quorum_contact = is_recent && sync.proposer.has_surveyed(record);
    if !has_master_contact(cx, now) && !has_quorum_contact {
        return None;
    }
    Some(super::is_member(Some(sync), cx.debug))
}

/// The capability with which this replica offers to take part in synchronous replication, regardless of its own
/// `sync-replication` setting. Without an in-sync record it holds only `stream_token`, by which the acknowledgement
/// link later names its replication link.
pub(crate) fn introduction(
    sync_replication: Option<&SyncReplication>,
    cluster: Option<&Cluster>,
    config: &Config,
    debug: &DebugSwitches,
    stream_token: String,
) -> Introduction {
    let Some(sync) = sync_replication.filter(|sync| sync.record().is_some()) else {
        return Introduction { stream_token, ..Introduction::default() };
    };
    let stored = &sync.stored;
    let is_eligible = if cluster.is_some() { !config.cluster_replica_no_failover } else { config.replica_priority > 0 };
    Introduction {
        stream_token,
        shard: stored.shard.clone(),
        copy: stored.copy,
        promised: stored.own().promised,
        is_eligible,
        // This is a checksum of the shard's slots, present only if a master may recover from this replica.
        sponsored_slots: recovery::sponsored_slots(sync_replication, cluster, debug),
    }
}

/// Handles a heartbeat received on the acknowledgement link. Grants the master its lease, and stores its term and
/// record. The first heartbeat creates this node's state for synchronous replication.
pub(crate) fn handle_heartbeat(cx: &mut SyncContext<'_>, link: LinkId, heartbeat: Heartbeat) {
    state_file::open(cx);
    let now = MonoTime(cx.host.mono_us());
    let Some(sync) = cx.sync_replication.as_deref_mut() else { return };
    if heartbeat.shard != sync.stored.shard {
        // In a cluster, ignore the heartbeat: the bus will soon announce the master's shard.
        if cx.cluster.is_some() {
            return;
        }
        voting::join_shard(sync, heartbeat.shard);
    }
    // A replica asks the voters only while its master is silent. On new contact, `wake` schedules a `step`, which stops
    // asking and updates the status.
    let is_new_contact = sync.proposer.is_asking() || sync.follower.heard_on(Some(link)).is_none();
    sync.follower.handle_heartbeat(now, link, heartbeat.copy, heartbeat.register.promised, heartbeat.stamp);
    if is_new_contact {
        sync.wake();
    }
    voting::merge_own(cx.sync_replication.as_deref_mut(), &heartbeat.register);
}

/// The acknowledgement to send, if the offset or the latest heartbeat has changed since the last one. It then counts as
/// sent.
pub(crate) fn poll_ack(cx: &mut SyncContext<'_>) -> Option<Ack> {
    let saving = &cx.sync_replication.as_ref()?.saving;
    let master = cx.replication.master.as_ref()?;
    // After a failed command this replica lacks a write, so an acknowledgement would be false.
    if cx.replication.has_failed_command || !master.is_up() {
        return None;
    }
    let link = master.ack_link.link?;
    // Do not acknowledge before the state file is written: a member must know after a restart that its shard has an
    // in-sync record.
    let is_saved = saving.file.written() > 0;
    let aof = &cx.persistence.aof;
    if !is_saved || !proof::may_acknowledge(cx.sync_replication.as_deref(), aof, cx.config) {
        return None;
    }
    let offset = if proof::fsyncs(aof, cx.config) {
        cx.replication.fsynced_offset(aof.synced_offset)
    } else if proof::is_always(cx.config) {
        // The configuration promises fsynced writes, but the AOF is not on yet.
        return None;
    } else {
        cx.replication.offset()
    };
    let sync = cx.sync_replication.as_deref_mut()?;
    sync.follower.poll_ack(link, sync.stored.copy, sync.stored.own().promised, offset)
}

/// Leaves the in-sync set, because this node's data are about to be replaced.
pub(crate) fn discard_copy(cx: &mut SyncContext<'_>) {
    cx.replication.has_failed_command = false;
    leave_set(cx);
    // A recovering master copies the data of a member of its own set, so it stays in its shard.
    let may_change_shard = cx.cluster.is_none() && !cx.replication.is_recovering();
    if may_change_shard && let Some(sync) = cx.sync_replication.as_deref_mut() {
        // Switch to a new random shard ID, because the new data may come from a master without an in-sync set. A master
        // that has a set names its shard in its heartbeats.
        voting::join_shard(sync, cx.rng.hex_digits(40));
    }
}

/// Leaves the in-sync set until the next full sync, because this node's data may differ from its master's.
pub(crate) fn note_failed_command(cx: &mut SyncContext<'_>) {
    if !cx.replication.has_failed_command {
        cx.replication.has_failed_command = true;
        leave_set(cx);
    }
}

/// Leaves the in-sync set by giving this node's data a new `CopyId`, which no record lists.
pub(crate) fn leave_set(cx: &mut SyncContext<'_>) {
    if let Some(sync) = cx.sync_replication.as_deref_mut() {
        sync.stored.copy = CopyId(cx.rng.next_u64());
        sync.stored.proof = None;
        sync.saving.is_needed = true;
        sync.saving.next_mark = None;
        sync.may_be_restored = false;
        sync.wake();
    }
}
