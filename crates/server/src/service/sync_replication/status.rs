//! Describes the state of synchronous replication as text, for INFO, the log, and the error of refused requests.

use crate::base::log;
use crate::base::time::MonoTime;
use crate::replication::sync_replication::proposer::Elector;
use crate::replication::sync_replication::record::Record;
use crate::server::Server;
use crate::server::slot_transfer;
use crate::server::sync_replication::{State, Status, SyncReplication};
use crate::service::sync_replication::SyncContext;

use super::{master, proof, replica, voting};
use crate::dispatch::unsynced;

/// A master reports that the voters do not answer once a change of its record has waited for this long.
const UNANSWERED_US: u64 = 1_000_000;

pub(super) fn update_master(server: &mut Server, now: MonoTime, electors: &[Elector]) {
    let request_timeout_us = master::request_timeout_us(&server.config);
    let is_transferring = slot_transfer::is_pending(server.sync_replication.as_deref());
    let Some(sync) = server.sync_replication.as_deref_mut() else { return };
    let since = &mut sync.transfers.frozen_since;
    *since = is_transferring.then(|| since.unwrap_or(now));
    let is_overdue = |since: Option<MonoTime>| since.is_some_and(|since| now.since(since) >= request_timeout_us);
    // Each attempt to copy a member's data resets `blocked_since`, so after a failed copy the master counts as down
    // without waiting.
    let is_down = is_overdue(sync.blocked_since) || sync.failed_source.is_some() && sync.blocked_since.is_some();
    let is_transfer_stuck = is_overdue(sync.transfers.frozen_since);
    let Some(sync) = server.sync_replication.as_deref() else { return };
    let unsupported = electors
        .iter()
        .find(|elector| elector.is_unsupported)
        .map(|elector| format!("voter {} cannot take part (Redis or Valkey or an older Russet)", elector.name))
        .or_else(|| {
            Some(format!(
                "sentinel {} does not answer and may be unable to take part",
                voting::silent_sentinel(sync, now)?
            ))
        });
    let blocked = if is_down { State::Down } else { State::Waiting };
    let (state, reason) = match (sync.record(), unsupported) {
        _ if !sync.admission.is_limited => (State::Off, String::new()),
        (Some(record), _) if sync.blocked_since.is_some() => (blocked, blocked_reason(server, sync, record, now)),
        (None, _) if !sync.admission.is_open => (blocked, "asking the voters for the in-sync set".to_owned()),
        (None, unsupported) => {
            (State::Inactive, unsupported.unwrap_or_else(|| inactive_reason(server, sync, electors)))
        }
        (Some(_), _) if !server.config.sync_replication => (State::Unguaranteed, "being turned off".to_owned()),
        (Some(_), Some(unsupported)) => (State::Unguaranteed, unsupported),
        (Some(_), None) if is_transfer_stuck => {
            (State::Active, "a slot migration waits for the other shard".to_owned())
        }
        (Some(record), None) if !has_voter_contact(server, sync, record, now) => (State::Active, no_quorum(server)),
        (Some(_), None) if sync.admission.lacks_replicas => {
            (State::Active, "writes are refused because fewer than min-sync-replicas are in sync".to_owned())
        }
        (Some(_), None) => (State::Active, String::new()),
    };
    let code = if server.cluster.is_some() { "CLUSTERDOWN" } else { "MASTERDOWN" };
    let refusal = match state {
        State::Down => Some(format!("{code} Synchronous replication: {reason}")),
        _ => is_transfer_stuck
            .then(|| "TRYAGAIN The slot is changing its owner, and the other shard does not answer".to_owned()),
    };
    if state == State::Down {
        unsynced::drop_uncommitted(server, "the in-sync replicas have not acknowledged its writes");
    }
    if let Some(sync) = &mut server.sync_replication {
        sync.admission.refusal.clone_from(&refusal);
    }
    set(server.sync_replication.as_deref_mut(), Status { state, reason });
}

fn has_voter_contact(server: &Server, sync: &SyncReplication, record: &Record, now: MonoTime) -> bool {
    // Sentinels are polled every second. Cluster nodes are asked only when the record changes.
    let since = match server.cluster {
        Some(_) => sync.proposer.asking_since().filter(|since| now.since(*since) >= UNANSWERED_US),
        None => Some(MonoTime(now.0.saturating_sub(3 * UNANSWERED_US))),
    };
    since.is_none_or(|since| sync.proposer.has_heard(record, since))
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

fn blocked_reason(server: &Server, sync: &SyncReplication, record: &Record, now: MonoTime) -> String {
    let members = record.shown_members();
    let command = takeover_command(server);
    if sync.saving.file.is_written(sync.saving.file.ordered()) == Some(false) {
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

fn inactive_reason(server: &Server, sync: &SyncReplication, electors: &[Elector]) -> String {
    match electors.iter().find(|elector| !sync.proposer.answers().contains_key(&elector.name)) {
        _ if sync.saving.file.written() == 0 => "the state file cannot be written".to_owned(),
        Some(elector) => format!("voter {} does not answer", elector.name),
        None if electors.is_empty() && server.cluster.is_none() => {
            "no sentinel that can take part monitors this server as a master (it must be a current Russet whose user has +replconf)".to_owned()
        }
        None => "waiting for every voter to answer".to_owned(),
    }
}

pub(super) fn update_replica(cx: &mut SyncContext<'_>, now: MonoTime) {
    let Some(sync) = cx.sync_replication.as_deref() else { return };
    let (state, reason) = match (sync.record(), replica::membership(cx, now)) {
        (None, _) if cx.config.sync_replication => (State::Inactive, "no in-sync set is known yet".to_owned()),
        (None, _) => (State::Off, String::new()),
        (Some(_), _) if cx.replication.is_recovering() => (State::Waiting, "copying the data of a member".to_owned()),
        (Some(_), _) if cx.replication.has_failed_command => {
            (State::OutOfSync, "a command from the master has failed here; this replica needs a full sync".to_owned())
        }
        (Some(_), Some(true)) => (State::InSync, String::new()),
        (Some(_), None) if super::is_member(cx.sync_replication.as_deref(), cx.debug) => {
            (State::Waiting, "neither the master nor a majority of the voters answers".to_owned())
        }
        (Some(record), _) => (State::OutOfSync, format!("the in-sync set is {}", record.shown_members())),
    };
    set(cx.sync_replication.as_deref_mut(), Status { state, reason });
}

/// Sets the status and logs the change. Short waits are not logged, because they are part of normal operation.
fn set(sync: Option<&mut SyncReplication>, status: Status) {
    let Some(sync) = sync else { return };
    if status.state != State::Waiting && status != sync.logged_status {
        let Status { state, reason } = &status;
        match reason.as_str() {
            "" => log::notice(&format!("Synchronous replication is {}", state.name())),
            _ => log::warning(&format!("Synchronous replication is {}: {reason}", state.name())),
        }
        sync.logged_status = status.clone();
    }
    sync.status = status;
}
