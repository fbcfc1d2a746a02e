//! Lets sentinels replace a master that has crashed, and has restarted with older data before they noticed.
//!
//! A master that has files, promotable replicas and only Russet's sentinels says so in the record of its run
//! (`service::last_run`). After a crash, it passes through the stages of a `Comparison`:
//!
//! | stage | writes | event | next stage |
//! |---|---|---|---|
//! | `Waiting` | paused | all promotable replicas have sent PSYNC, or `WAIT_US` has passed | `Open` |
//! | `Waiting`, `Open` | | a promotable replica has newer data | `Yielding` |
//! | `Open` | allowed | a write, or `YIELD_US` has passed | none |
//! | `Yielding` | paused | the master is demoted, or `YIELD_US` has passed | none |
//!
//! A yielding master replies `-STALEMASTER` with the time for which the replica should refuse it (`lost_data`). The
//! sentinels treat a refused master as down. Clusters and in-sync sets have their own rules.

use std::collections::BTreeSet;

use crate::base::{ReplOffset, log};
use crate::persistence::aof::{LAST_KNOWN_FIELD, Position};
use crate::persistence::last_run::{LastRun, SAVE_NUMBER_FIELD, SaveNumber};
use crate::persistence::rdb::LoadReport;
use crate::replication::StartPosition;
use crate::resp::CommandError;
use crate::state::sentinel_group::{Comparison, Stage};
use crate::state::{ClientId, PauseCause, Server};

use super::{lost_data, master, replica};

/// How long a master waits for its replicas. They try to connect every second.
const WAIT_US: u64 = 3_000_000;
/// How long a master waits for the failover.
const YIELD_US: u64 = 30_000_000;
/// How long before that the replicas stop refusing it. Sentinels act on reports of up to this age, and must not promote
/// a replica once the master has accepted writes.
const REPORT_AGE_US_MAX: u64 = 5_000_000;
/// How much later than its stage a pause would expire. Cron ends it first, so that the record of the run is rewritten as
/// the first write executes. The sentinels read the expiry in INFO, and confirm no promotion near it.
const CRON_SLACK_US: u64 = 500_000;

/// Notes where the loaded data end, and pauses writes after a crash. Called once the data files are loaded.
pub(crate) fn handle_start(server: &mut Server, report: &LoadReport) {
    let now = server.now.mono;
    let record = server.persistence.previous_record.clone();
    let group = record.as_ref().and_then(|record| record.run.group.as_ref());
    let expected_replicas = group.map_or(0, |group| group.promotable_replicas);
    if expected_replicas > 0 {
        // The replicas may return before the sentinels.
        server.replication_state.sentinel_group.note_russet_sentinel(now);
    }
    if server.is_replica() {
        return;
    }
    let replication = &mut server.replication;
    replication.start_position = Some(match replication.restored_db {
        Some(_) => StartPosition { replid: Some(replication.replid2.clone()), offset: replication.offset() },
        None => StartPosition { replid: None, offset: ReplOffset::ZERO },
    });
    let Some(record) = record.filter(|_| expected_replicas > 0 && !server.has_in_sync_set()) else { return };
    let loaded_save =
        replica::aux_field(report, SAVE_NUMBER_FIELD.as_bytes()).and_then(|text| SaveNumber::parse(&text));
    let LastRun::Crashed { replid: crashed_replid, .. } = record.outcome(loaded_save.as_ref()) else { return };
    log::notice("This master has crashed. It pauses writes until its replicas have compared their data with its own");
    let last_known = replica::aux_field(report, LAST_KNOWN_FIELD.as_bytes());
    let last_known = last_known.and_then(|line| Position::parse(line.as_bytes())?);
    let torn_offset = last_known.filter(|known| known.replid == crashed_replid).map(|known| ReplOffset(known.offset));
    server.replication_state.sentinel_group.comparison = Some(Comparison {
        crashed_replid,
        torn_offset,
        expected_replicas,
        compared: BTreeSet::new(),
        dirty: server.keyspace.dirty,
        began_at: now,
        stage: Stage::Waiting,
    });
    enter(server, Stage::Waiting);
}

/// Notes a sentinel by its request for INFO.
pub fn note_info_request(server: &mut Server, client: ClientId) {
    let Some(client) = server.clients.get(client) else { return };
    server.replication_state.sentinel_group.note_request(&client.name, server.now.mono);
}

/// Compares the data of a replica that sends PSYNC for this history and offset.
///
/// # Errors
/// The reply, if the replica has newer data and should wait for a failover.
pub fn check_psync(
    server: &mut Server,
    client: ClientId,
    replid: &str,
    offset: Option<ReplOffset>,
) -> Result<(), CommandError> {
    advance(server);
    let Some(comparison) = &server.replication_state.sentinel_group.comparison else { return Ok(()) };
    let Some(offers) = server.replication.replicas.get(client.0).map(|replica| replica.offers) else { return Ok(()) };
    let now = server.now.mono;
    let name = master::name_of(&server.replication, &server.clients, client.0);
    let is_ahead =
        offers.keeps_newer && offset.is_some_and(|offset| continues_data(server, comparison, replid, offset));
    let yields_since = match comparison.stage {
        Stage::Yielding { since } if is_ahead => since,
        Stage::Waiting | Stage::Open if is_ahead && offers.replaces_stale => {
            log::unlimited_warning(&format!(
                "Replica {name} has writes that this master lost in its crash. Writes are paused until the sentinels \
                 fail over, for at most {} seconds",
                YIELD_US / 1_000_000
            ));
            enter(server, Stage::Yielding { since: now });
            now
        }
        _ => {
            if offers.replaces_stale {
                note_compared(server, name);
            }
            return Ok(());
        }
    };
    Err(lost_data::stale_master_reply(yields_since.plus_us(YIELD_US - REPORT_AGE_US_MAX).since(now)))
}

/// Whether a replica at `offset` of the history `replid` has everything that this master has loaded, and more.
fn continues_data(server: &Server, comparison: &Comparison, replid: &str, offset: ReplOffset) -> bool {
    if let Some(torn_offset) = comparison.torn_offset {
        // Only the writes of the one torn append can be missing from a replica beyond this offset.
        return replid == comparison.crashed_replid && offset > torn_offset;
    }
    let Some(start) = &server.replication.start_position else { return false };
    // The files may predate the last ID of the crashed process. Offsets are continuous across such a change. An RDB file
    // without a position predates the replica, but a damaged AOF without one may have more than the replica.
    let is_comparable = start.replid.is_some() || !server.config.appendonly || server.replication.began_empty;
    let is_same_history =
        start.replid.as_deref() == Some(replid) || (replid == comparison.crashed_replid && is_comparable);
    is_same_history && offset > start.offset
}

fn note_compared(server: &mut Server, replica: String) {
    let Some(comparison) = &mut server.replication_state.sentinel_group.comparison else { return };
    if comparison.stage != Stage::Waiting {
        return;
    }
    comparison.compared.insert(replica);
    if comparison.compared.len() >= comparison.expected_replicas {
        log::notice("No replica has newer data; accepting writes");
        enter(server, Stage::Open);
    }
}

/// Leaves a stage whose time is up, or that a write has ended. Called by cron.
pub fn advance(server: &mut Server) {
    let Some(comparison) = &server.replication_state.sentinel_group.comparison else { return };
    let now = server.now.mono;
    let age_us = now.since(comparison.began_at);
    match comparison.stage {
        Stage::Waiting if age_us >= WAIT_US => {
            log::warning("Not all replicas have compared their data after this master's crash; accepting writes");
            enter(server, Stage::Open);
        }
        Stage::Open if age_us >= YIELD_US || server.keyspace.dirty != comparison.dirty => end(server),
        Stage::Yielding { since } if now.since(since) >= YIELD_US => {
            log::unlimited_warning("The sentinels have not failed over; accepting writes on the older data");
            end(server);
        }
        _ => {}
    }
}

fn enter(server: &mut Server, stage: Stage) {
    let Some(comparison) = &mut server.replication_state.sentinel_group.comparison else { return };
    comparison.stage = stage;
    let ends_at = match stage {
        Stage::Waiting => comparison.began_at.plus_us(WAIT_US),
        Stage::Yielding { since } => since.plus_us(YIELD_US),
        Stage::Open => {
            server.end_pause_of(PauseCause::Restart);
            return;
        }
    };
    let writes_only = true;
    server.pause(PauseCause::Restart, ends_at.plus_us(CRON_SLACK_US), writes_only);
}

fn end(server: &mut Server) {
    server.replication_state.sentinel_group.comparison = None;
    server.end_pause_of(PauseCause::Restart);
}

/// Called when this server becomes a replica.
pub(super) fn handle_demotion(server: &mut Server) {
    server.replication.start_position = None;
    server.replication_state.sentinel_group.handle_demotion();
    server.end_pause_of(PauseCause::Restart);
}

/// The number of replicas that this server should wait for if it crashed now.
pub(crate) fn promotable_replicas(server: &mut Server) -> usize {
    let now = server.now.mono;
    let has_files = server.config.appendonly || !server.config.save.0.is_empty();
    let is_supervised = server.replication_state.sentinel_group.has_only_russet_sentinels(now);
    if !has_files || !is_supervised || server.is_replica() || server.has_in_sync_set() {
        return 0;
    }
    let replicas = server.replication.replicas.iter();
    let promotable = replicas.filter(|(_, replica)| replica.is_attached() && replica.offers.replaces_stale);
    let connected =
        promotable.map(|(client, _)| master::name_of(&server.replication, &server.clients, client)).collect();
    let group = &mut server.replication_state.sentinel_group;
    let expected = group.comparison.as_ref().map_or(0, |comparison| comparison.expected_replicas);
    group.count_replicas(connected, now).max(expected)
}

/// The last replication ID of the crashed process, while this master has not been open for writes since.
pub(crate) fn unsettled_replid(server: &Server) -> Option<&str> {
    let comparison = server.replication_state.sentinel_group.comparison.as_ref()?;
    (comparison.stage != Stage::Open).then_some(&comparison.crashed_replid)
}
