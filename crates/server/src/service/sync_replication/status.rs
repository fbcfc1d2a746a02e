//! Describes the state of synchronous replication as text, for INFO, the log, and the error of refused requests.

use crate::base::{MonoTime, log};
use crate::replication::sync_replication::{Elector, Record};
use crate::service::sync_replication::SyncContext;
use crate::state::sync_replication::{Status, SyncReplication};
use crate::state::{Server, State, slot_transfer};

use super::{master, proof, replica, voting};
use crate::dispatch::unsynced;

/// A master reports that the voters do not answer once a change of its record has waited for this long.
const UNANSWERED_US: u64 = 1_000_000;
/// The reason of an active master whose only impairment is a lack of replicas.
pub(super) const LACKS_REPLICAS: &str = "writes are refused because fewer than min-sync-replicas are in sync";

/// Updates a master's status, and the error for requests that have waited too long. A master that is down closes the
/// clients that await a commit.
pub(super) fn update_master(server: &mut Server, now: MonoTime, electors: &[Elector]) {
    // Requests for a slot wait while it changes its owner. `frozen_since` times that wait.
    let is_transferring = slot_transfer::is_pending(server.sync_replication.as_deref());
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    if !is_transferring {
        sync.transfers.frozen_since = None;
    } else if sync.transfers.frozen_since.is_none() {
        sync.transfers.frozen_since = Some(now);
    }
    let Some(sync) = server.sync_replication.as_deref() else { return };
    let status = master_status(server, sync, now, electors);
    let refusal = if status.state == State::Down {
        let code = if server.cluster.is_some() { "CLUSTERDOWN" } else { "MASTERDOWN" };
        Some(format!("{code} Synchronous replication: {}", status.reason))
    } else if is_overdue(server, sync.transfers.frozen_since, now) {
        Some("TRYAGAIN The slot is changing its owner, and the other shard does not answer".to_owned())
    } else {
        None
    };
    if status.state == State::Down {
        unsynced::drop_uncommitted(server, "the in-sync replicas have not acknowledged its writes");
    }
    if let Some(sync) = &mut server.sync_replication {
        sync.admission.refusal.clone_from(&refusal);
    }
    set(server.sync_replication.as_deref_mut(), status);
}

/// Whether requests that began to wait at `since` must now be refused.
fn is_overdue(server: &Server, since: Option<MonoTime>, now: MonoTime) -> bool {
    since.is_some_and(|since| now.since(since) >= master::request_timeout_us(&server.config))
}

/// Derives a master's state and its reason. `admission.is_limited` means that synchronous replication applies to this
/// master, and `admission.is_open` that it holds the in-sync record or needs none. An `Inactive` master replicates
/// asynchronously. An `Unguaranteed` one waits for its replicas, but cannot give the full guarantee.
fn master_status(server: &Server, sync: &SyncReplication, now: MonoTime, electors: &[Elector]) -> Status {
    if !sync.admission.is_limited {
        return Status { state: State::Off, reason: String::new() };
    }
    let is_blocked = sync.blocked_since.is_some();
    // `failed_source` is the member whose data this master has failed to copy in a recovery. Each attempt resets
    // `blocked_since`, so after a failed copy the master counts as down without waiting.
    let has_failed_recovery = is_blocked && sync.failed_source.is_some();
    let is_down = is_overdue(server, sync.blocked_since, now) || has_failed_recovery;
    let blocked_state = if is_down { State::Down } else { State::Waiting };
    let Some(record) = sync.record() else {
        if !sync.admission.is_open {
            return Status { state: blocked_state, reason: "asking the voters for the in-sync set".to_owned() };
        }
        let reason = unsupported_reason(sync, now, electors).unwrap_or_else(|| inactive_reason(server, sync, electors));
        return Status { state: State::Inactive, reason };
    };
    if is_blocked {
        Status { state: blocked_state, reason: blocked_reason(server, sync, record, now) }
    } else if !server.config.sync_replication {
        Status { state: State::Unguaranteed, reason: "being turned off".to_owned() }
    } else if let Some(reason) = unsupported_reason(sync, now, electors) {
        Status { state: State::Unguaranteed, reason }
    } else {
        Status { state: State::Active, reason: active_warning(server, sync, record, now) }
    }
}

/// Describes a voter that does not support synchronous replication, or seems not to.
fn unsupported_reason(sync: &SyncReplication, now: MonoTime, electors: &[Elector]) -> Option<String> {
    if let Some(elector) = electors.iter().find(|elector| elector.is_unsupported) {
        return Some(format!("voter {} cannot take part (Redis or Valkey)", elector.name));
    }
    let sentinel = voting::silent_sentinel(sync, now)?;
    Some(format!("sentinel {sentinel} does not answer and may be unable to take part"))
}

/// What impairs an active master. Empty if it is healthy.
fn active_warning(server: &Server, sync: &SyncReplication, record: &Record, now: MonoTime) -> String {
    if is_overdue(server, sync.transfers.frozen_since, now) {
        "a slot migration waits for the other shard".to_owned()
    } else if !has_voter_contact(server, sync, record, now) {
        no_quorum(server)
    } else if sync.admission.lacks_replicas {
        LACKS_REPLICAS.to_owned()
    } else {
        String::new()
    }
}

/// Whether a quorum of the voters has answered recently, or no answer is overdue.
fn has_voter_contact(server: &Server, sync: &SyncReplication, record: &Record, now: MonoTime) -> bool {
    if server.cluster.is_none() {
        // Sentinels are polled every second.
        let since = MonoTime(now.0.saturating_sub(3 * UNANSWERED_US));
        return sync.proposer.has_heard(record, since);
    }
    // Cluster nodes are asked only when the record changes.
    let Some(asking_since) = sync.proposer.asking_since() else { return true };
    now.since(asking_since) < UNANSWERED_US || sync.proposer.has_heard(record, asking_since)
}

fn takeover_command(server: &Server) -> &'static str {
    if server.cluster.is_some() { "CLUSTER FAILOVER TAKEOVER" } else { "FAILOVER TAKEOVER" }
}

fn no_quorum(server: &Server) -> String {
    let command = takeover_command(server);
    format!(
        "a majority of the voters does not answer and the in-sync set cannot change. Run {command} only if they are gone for good"
    )
}

/// Explains why a master whose shard has an in-sync record cannot serve requests.
fn blocked_reason(server: &Server, sync: &SyncReplication, record: &Record, now: MonoTime) -> String {
    let members = record.shown_members();
    let command = takeover_command(server);
    let latest_version = sync.saving.file.ordered();
    let has_write_failed = sync.saving.file.is_written(latest_version) == Some(false);
    if has_write_failed {
        "the state file cannot be written".to_owned()
    } else if let Some(source) = &sync.failed_source {
        format!("this master cannot copy the data of member {source}. Check masterauth and that member's log")
    } else if voting::is_excluded(server.sync_replication.as_deref(), &server.replication, &server.debug) {
        format!(
            "this master may lack acknowledged writes. Waiting for a node of the in-sync set ({members}) that has its data and may be promoted; \
             {command} accepts the loss"
        )
    } else if sync.proposer.is_asking() && !sync.proposer.has_surveyed(record) {
        no_quorum(server)
    } else if sync.is_leading {
        format!("waiting for the in-sync set ({members})")
    } else if !voting::is_endorsed(server.sync_replication.as_deref(), server.cluster.as_deref(), now) {
        "the voters do not regard this server as the master".to_owned()
    } else if !proof::may_acknowledge(server.sync_replication.as_deref(), &server.persistence.aof, &server.config) {
        "waiting for the disk".to_owned()
    } else {
        "taking over the in-sync set".to_owned()
    }
}

/// Explains why the shard's first in-sync record, which needs an answer from every voter, does not exist yet.
fn inactive_reason(server: &Server, sync: &SyncReplication, electors: &[Elector]) -> String {
    // No request is sent to the voters before this process has written the state file once. This reason also appears
    // while that first write is still in flight.
    if sync.saving.file.written() == 0 {
        return "the state file cannot be written".to_owned();
    }
    match electors.iter().find(|elector| !sync.proposer.answers().contains_key(&elector.name)) {
        Some(elector) => format!("voter {} does not answer", elector.name),
        None if electors.is_empty() && server.cluster.is_none() => {
            "no sentinel that can take part monitors this server as a master (it must be a current Russet whose user has +replconf)".to_owned()
        }
        None => "waiting for every voter to answer".to_owned(),
    }
}

pub(super) fn update_replica(cx: &mut SyncContext<'_>, now: MonoTime) {
    let status = replica_status(cx, now);
    set(cx.sync_replication.as_deref_mut(), status);
}

fn replica_status(cx: &SyncContext<'_>, now: MonoTime) -> Status {
    let sync = cx.sync_replication.as_deref();
    let Some(record) = sync.and_then(SyncReplication::record) else {
        if cx.config.sync_replication {
            return Status { state: State::Inactive, reason: "no in-sync set is known yet".to_owned() };
        }
        return Status { state: State::Off, reason: String::new() };
    };
    // A master outside the in-sync set is temporarily a replica while it recovers a member's data.
    if cx.replication.is_recovering() {
        return Status { state: State::Waiting, reason: "copying the data of a member".to_owned() };
    }
    if cx.replication.has_failed_command {
        let reason = "a command from the master has failed here; this replica needs a full sync".to_owned();
        return Status { state: State::OutOfSync, reason };
    }
    // The membership is None while neither the master nor a quorum of voters has answered.
    match replica::membership(cx, now) {
        Some(true) => Status { state: State::InSync, reason: String::new() },
        None if super::is_member(sync, cx.debug) => Status {
            state: State::Waiting,
            reason: "neither the master nor a majority of the voters answers".to_owned(),
        },
        _ => Status { state: State::OutOfSync, reason: format!("the in-sync set is {}", record.shown_members()) },
    }
}

/// Sets the status and logs the change. `State::Waiting` is not logged, because waits are part of normal operation.
fn set(sync: Option<&mut SyncReplication>, status: Status) {
    let Some(sync) = sync else { return };
    if status.state != State::Waiting && status != sync.logged_status {
        let Status { state, reason } = &status;
        match reason.as_str() {
            "" => log::notice(&format!("Synchronous replication is {}", state.name())),
            _ => log::unlimited_warning(&format!("Synchronous replication is {}: {reason}", state.name())),
        }
        sync.logged_status = status.clone();
    }
    sync.status = status;
}
