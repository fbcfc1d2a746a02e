//! Handles a master that has restarted with less data than its replica has. In Redis, the resync would overwrite the
//! replica's data.
//!
//! The master detects this in PSYNC. A cluster master that has not served requests yet replies `-YIELDING`, and the
//! replica is elected. Otherwise a master that started empty replies `-EMPTYMASTER`. The replica then keeps its data
//! for a bounded time, during which Sentinel or an operator can promote it. After that it saves a safety copy and syncs
//! from the master. A master that has loaded older data replies `-STALEMASTER`, with the time for which it pauses writes
//! for a failover (`stale_master`). That is zero unless it has crashed under Sentinel. If the master is not a Russet
//! server, the replica checks its snapshot instead.
//!
//! | the replica's `Refusal` | event | next state |
//! |---|---|---|
//! | `None` | the master has lost its data | `Until` |
//! | `None` | the master has keys, and may never have had this replica's data | `Waived` |
//! | `Until` | the period expires | `Waived`, with a safety copy |
//! | any | a sync completes | `None` |
//!
//! In its handshake the replica announces `Offers`: whether it refuses an empty master (`keeps_data`) or a stale one
//! (`keeps_newer`), and whether it can replace a master that has lost all data (`replaces_empty`) or its latest writes (`replaces_stale`).

use crate::base::{MonoTime, ReplOffset, log};
use crate::cluster::NodeId;
use crate::keyspace::{DbIndex, Keyspace};
use crate::persistence::Head;
use crate::persistence::last_run::{LastRun, RunState};
use crate::persistence::rdb::LoadError;
use crate::replication::Replication;
use crate::replication::master_link::{Offers, Refusal, SafetyCopy};
use crate::resp::CommandError;
use crate::service::replication::ReplicationContext;
use crate::state::ClientId;
use crate::state::sync_replication::SyncReplication;

use super::master;

/// How long a replica outside a cluster refuses an empty master.
const REFUSAL_US: u64 = 30_000_000;

/// What a master has lost in its restart.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    AllData,
    LatestWrites,
}

/// The master's check of a PSYNC for this history and offset.
///
/// # Errors
/// The reply, if a sync would destroy data that only the replica has.
pub fn check_psync(
    cx: &mut ReplicationContext<'_>,
    client: ClientId,
    replid: &str,
    offset: Option<ReplOffset>,
) -> Result<(), CommandError> {
    let replication = &*cx.replication;
    // In a cluster shard with an in-sync set, the check is skipped, because the set decides which node has the data.
    let is_decided = cx.cluster.is_some() && cx.sync_replication.is_some_and(SyncReplication::has_in_sync_set);
    if is_decided {
        return Ok(());
    }
    let Some(replica) = replication.replicas.get(client.0) else { return Ok(()) };
    let offers = replica.offers;
    let node_id = NodeId::parse(&replica.node_id);
    let is_own_history = replication.former_replids.iter().chain([&replication.replid]).any(|name| name == replid);
    let has_lost_all = replication.began_empty && !is_own_history;
    let yields_as_empty = offers.replaces_empty && has_lost_all;
    let yields_as_stale = offers.replaces_stale && is_ahead(cx, offers, replid, offset);
    let now = cx.now;
    let name = master::name_of(cx.replication, cx.clients, client.0);
    if let Some(cluster) = &mut cx.cluster {
        if yields_as_empty || yields_as_stale {
            let has_yielded = cluster.yield_to(now, &name);
            if has_yielded {
                return Err(CommandError::coded(
                    "YIELDING This master has restarted with less data than the replica has",
                ));
            }
        }
        if cluster.is_yielding() {
            return Err(CommandError::coded("MASTERDOWN A failover is in progress"));
        }
        if let Some(node_id) = &node_id {
            // Record that this replica gives the master no reason to yield.
            cluster.note_compared(node_id);
        }
    }
    if has_lost_all && offers.keeps_data {
        let uptime_ms = now.mono.since(cx.identity.started) / 1000;
        return Err(CommandError::coded(format!("EMPTYMASTER {uptime_ms} {}", u8::from(has_keys(cx.keyspace)))));
    }
    // A master with an in-sync set recovers the writes that it has acknowledged.
    let has_in_sync_set = cx.sync_replication.is_some_and(SyncReplication::has_in_sync_set);
    if offers.keeps_newer
        && !has_in_sync_set
        && offset.is_some_and(|offset| may_have_lost(cx.replication, replid, offset))
    {
        return Err(stale_master_reply(0));
    }
    Ok(())
}

/// Whether a replica at `offset` of the history `replid` may have writes that this master has lost in its restart.
fn may_have_lost(replication: &Replication, replid: &str, offset: ReplOffset) -> bool {
    let Some(start) = &replication.start_position else { return false };
    let is_loaded_history = start.replid.as_deref() == Some(replid);
    let is_known = replication.former_replids.iter().chain([&replication.replid]).any(|name| name == replid);
    // Offsets are continuous across changes of the ID, so they are comparable even if the files have an older one.
    !replication.began_empty && (is_loaded_history || !is_known) && offset > start.offset
}

/// The reply to a replica with newer data, which should refuse this master for `wait_us`.
pub(super) fn stale_master_reply(wait_us: u64) -> CommandError {
    CommandError::coded(format!("STALEMASTER {}", wait_us / 1000))
}

/// Whether a replica at `offset` of the history `replid` has everything that this master loaded after a crash, and
/// more.
fn is_ahead(cx: &ReplicationContext<'_>, offers: Offers, replid: &str, offset: Option<ReplOffset>) -> bool {
    let LastRun::Crashed { replid: last_replid, state } = &cx.persistence.last_run else { return false };
    let Some(offset) = offset else { return false };
    // After a restart, `replid2` names the history of the loaded data, and `second_repl_offset` is one past their end.
    let is_beyond_loaded_data = offset.0 as i64 >= cx.replication.second_repl_offset;
    // `former_master` is set if this node was promoted, and crashed before its first save as a master.
    if cx.persistence.last_run.former_master().is_some() {
        // Compare only the offsets: the replication ID may have changed any number of times since the loaded snapshot
        // was saved, but offsets are continuous.
        return is_beyond_loaded_data;
    }
    // The replication ID changes at a promotion or a restart, so the loaded RDB file may have an older ID than the
    // crashed process last had.
    let is_rdb_from_before_rename = *last_replid != cx.replication.replid2 && !cx.config.appendonly;
    // With `follows_planned_stop`, the replica has restarted too or saw this master shut down, so the older data may be
    // a deliberately restored backup. A backup of the whole directory looks like a crash, but its RDB file was normally
    // saved for that backup, and so has the latest ID. Neither does such a backup show an interrupted shutdown.
    let is_shutdown_unfinished = *state == RunState::Stopped;
    if offers.follows_planned_stop && !is_rdb_from_before_rename && !is_shutdown_unfinished {
        return false;
    }
    if replid == cx.replication.replid2 {
        return is_beyond_loaded_data;
    }
    // A replica with the crashed process's last ID is ahead of any file that was saved before that ID existed.
    replid == last_replid && is_rdb_from_before_rename
}

/// The capabilities that this replica announces in its handshake. It refuses an empty master only if its data came from
/// that master (`is_trusted_with_data`).
pub(crate) fn offers(cx: &mut ReplicationContext<'_>) -> Offers {
    let protects = cx.config.replica_refuse_empty_master && has_keys(cx.keyspace);
    let Some(master) = &cx.replication.master else { return Offers::default() };
    let cluster = cx.cluster.as_deref();
    let may_refuse = cx.config.replica_refuse_empty_master
        && master.is_trusted_with_data
        && cx.replication.has_history
        && master.refusal != Refusal::Waived;
    let is_promotable = cx.config.replica_refuse_empty_master && cx.config.replica_priority > 0;
    Offers {
        keeps_data: protects && may_refuse,
        // This holds without keys too, because the latest write may have deleted them.
        keeps_newer: may_refuse,
        replaces_empty: protects && cluster.is_some_and(|cluster| cluster.can_replace_empty_master()),
        replaces_stale: cluster.map_or(is_promotable, |cluster| cluster.can_replace_stale_master()),
        follows_planned_stop: cluster.is_some_and(|cluster| cluster.follows_planned_stop()),
        is_recovering: cx.replication.is_recovering(),
    }
}

/// Handles a master's reply that it started without data `uptime_us` ago. The link is already closed.
pub(crate) fn handle_empty_master(cx: &mut ReplicationContext<'_>, uptime_us: u64, has_keys: bool) {
    let now = cx.now.mono;
    let Some(master) = &mut cx.replication.master else { return };
    // The master has restarted after the link was lost if its uptime is no longer than the link's downtime. The
    // comparison allows for an error of one second.
    let has_started_since_link_loss =
        master.down_since.is_some_and(|since| uptime_us <= now.since(since).saturating_add(1_000_000));
    if !has_keys {
        refuse(cx, Loss::AllData, REFUSAL_US);
    } else if has_started_since_link_loss {
        // The refusal period counts from the master's restart, because promoting this replica discards all writes that
        // the master has accepted since then.
        refuse(cx, Loss::AllData, REFUSAL_US.saturating_sub(uptime_us));
    } else if master.refusal == Refusal::None {
        // Do not refuse the sync: there is no evidence that this master ever had this replica's data.
        master.refusal = Refusal::Waived;
        master.retry_at = now;
    }
}

/// Handles a master's reply that it has older data, and pauses writes for `wait_us`. The link is already closed.
pub(crate) fn handle_stale_master(cx: &mut ReplicationContext<'_>, wait_us: u64) {
    let wait_us = wait_us.min(REFUSAL_US);
    let deadline = cx.now.mono.plus_us(wait_us);
    match &mut cx.replication.master {
        // The master has restarted again, so its pause has a new end.
        Some(master) if master.refusal != Refusal::None => master.refusal = Refusal::Until(deadline),
        _ => refuse(cx, Loss::LatestWrites, wait_us),
    }
}

/// The replica's check of a snapshot from a master that does not check PSYNC.
///
/// # Errors
/// If the snapshot must not replace the data yet.
pub(crate) fn check_snapshot(cx: &mut ReplicationContext<'_>, head: &Head) -> Result<(), LoadError> {
    if !offers(cx).keeps_data {
        return Ok(());
    }
    let Some(master) = &cx.replication.master else { return Ok(()) };
    let replid = &cx.replication.replid;
    // A Russet master that started empty lists its replication IDs in this field. Without the field, only a snapshot
    // without keys shows a loss.
    let began_empty_field = head.aux.iter().find(|(name, _)| name == BEGAN_EMPTY.as_bytes());
    let has_lost_all = match began_empty_field {
        None => !head.has_keys,
        Some((_, names)) => {
            let is_own_history = names.split(|&byte| byte == b',').any(|name| name == replid.as_bytes());
            let began_empty = !names.is_empty();
            let has_lost_link = master.down_since.is_some();
            // If the master has keys, only a lost link is evidence that it has restarted since it sent these data.
            began_empty && !is_own_history && (!head.has_keys || has_lost_link)
        }
    };
    let is_same_history = master.incoming.as_ref().is_some_and(|incoming| incoming.replid == *replid);
    let is_suspect = has_lost_all || master.refusal != Refusal::None;
    // A master that still has this replica's replication ID has not restarted, so its keys were deleted normally.
    if is_same_history {
        return Ok(());
    }
    // Redis and Valkey continue the offset of their RDB file, or begin at zero. A Russet master has checked the PSYNC.
    let offset = master.incoming.as_ref().and_then(|incoming| incoming.offset);
    let is_behind = offset.is_some_and(|offset| offset < cx.replication.offset());
    if is_suspect {
        refuse(cx, Loss::AllData, REFUSAL_US);
    } else if is_behind && began_empty_field.is_none() {
        refuse(cx, Loss::LatestWrites, 0);
    } else {
        return Ok(());
    }
    Err(LoadError::Unwanted("Discarding the snapshot of a MASTER that has restarted with less data".to_owned()))
}

/// Starts a period of `wait_us` in which this replica keeps its data, unless a refusal has begun or was waived already.
fn refuse(cx: &mut ReplicationContext<'_>, loss: Loss, wait_us: u64) {
    // In a cluster the replica does not wait: a master that has not yielded accepts writes, which a promotion of this
    // replica would lose.
    let wait_us = if cx.cluster.is_some() { 0 } else { wait_us };
    let Some(master) = cx.replication.master.as_mut().filter(|master| master.refusal == Refusal::None) else {
        return;
    };
    master.refusal = Refusal::Until(cx.now.mono.plus_us(wait_us));
    let host = &master.host;
    let port = master.port;
    let choice = match wait_us.div_ceil(1_000_000) {
        0 => String::new(),
        seconds => {
            format!(" in {seconds} seconds. REPLICAOF NO ONE keeps the data; REPLICAOF {host} {port} discards them now")
        }
    };
    let lost = if loss == Loss::AllData { "its data" } else { "its latest writes" };
    log::warning(&format!(
        "MASTER {host}:{port} has restarted without {lost}. This replica will save a copy of its own data and resync{choice} \
         (replica-refuse-empty-master)"
    ));
}

/// Stops refusing the master once the refusal period has expired.
pub(crate) fn cron(replication: &mut Replication, now: MonoTime) {
    let Some(master) = &mut replication.master else { return };
    let has_expired = matches!(master.refusal, Refusal::Until(until) if now >= until);
    if has_expired && master.link.is_none() && !master.is_syncing() {
        master.refusal = Refusal::Waived;
        master.safety_copy = SafetyCopy::Due;
        master.retry_at = now;
    }
}

/// The RDB AUX field in which a master that started without data lists every replication ID that it has had since. A
/// replica whose ID is listed got its data from this process, so the master did not lose that data in a restart. The
/// field is empty if the process started with data.
pub(crate) const BEGAN_EMPTY: &str = "began-empty";

pub(crate) fn has_keys(keyspace: &mut Keyspace) -> bool {
    (0..keyspace.databases()).any(|db| !keyspace.db(DbIndex(db as u16)).is_empty())
}
