//! FAILOVER: pauses writes until a replica is in sync, then makes this server a replica of it and promotes it with
//! `PSYNC ... FAILOVER`.
//!
//! | `Failover` | event | next state |
//! |---|---|---|
//! | `None` | FAILOVER | `WaitingForSync` |
//! | `WaitingForSync` | the target is in sync, or the timeout expires with FORCE | `InProgress` |
//! | `WaitingForSync` | the timeout expires, or FAILOVER ABORT | `None`, as master |
//! | `InProgress` | the target takes over | `None`, as replica |
//! | `InProgress` | the target refuses or is not reached in time, or FAILOVER ABORT | `None`, as master |

use crate::base::{MonoTime, ReplOffset, log};
use crate::config::ReplicaOf;
use crate::replication::master_link::Phase;
use crate::replication::replicas::Replica;
use crate::replication::{Failover, Replication, Target};
use crate::state::{ClientId, Pause, PauseCause, Server, config_rewrite};

use super::{master, replica};

/// Minimum microseconds that the target is given to reply to its former master.
const ANSWER_US_MIN: u64 = 5_000_000;

/// A replica that could take over.
struct Candidate {
    address: Target,
    ack_offset: ReplOffset,
}

/// Starts a failover to `target`, or to the first replica that is in sync.
pub fn begin(server: &mut Server, target: Option<Target>, timeout_ms: u64, is_forced: bool) {
    let timeout_us = timeout_ms.saturating_mul(1000);
    let until = deadline_after(server, timeout_us);
    server.replication.failover = Failover::WaitingForSync { target, until, timeout_us, is_forced };
    log::notice(&format!("FAILOVER requested to {}.", server.replication.failover.target_name()));
    let indefinitely = MonoTime(u64::MAX);
    let writes_only = true;
    server.pause(PauseCause::Failover, indefinitely, writes_only);
}

/// The time at which a timeout expires. None for 0, which means no timeout.
fn deadline_after(server: &Server, timeout_us: u64) -> Option<MonoTime> {
    (timeout_us > 0).then(|| server.now.mono.plus_us(timeout_us))
}

/// The replicas that could take over. Tools that only read the stream are excluded; they announce no port.
fn candidates(server: &Server) -> impl Iterator<Item = Candidate> {
    let can_take_over = |(_, replica): &(u64, &Replica)| replica.is_online() && replica.port != 0;
    server.replication.replicas.iter().filter(can_take_over).map(|(client, replica)| {
        let host = server.replica_ip(ClientId(client)).to_owned();
        Candidate { address: Target { host, port: replica.port }, ack_offset: replica.ack_offset }
    })
}

/// Could `target` take over? Without a target, could any replica?
pub fn is_known(server: &Server, target: Option<&Target>) -> bool {
    candidates(server).any(|candidate| target.is_none_or(|target| candidate.address == *target))
}

/// Advances the failover in progress, if any. Called at the end of each turn.
pub fn resume(server: &mut Server) {
    match server.replication.failover {
        Failover::None => {}
        Failover::WaitingForSync { .. } => promote_if_synced(server),
        Failover::InProgress { .. } => check_promotion_timeout(server),
    }
}

/// Promotes the target once it has all writes. At the timeout, promotes it anyway with FORCE, and aborts otherwise.
fn promote_if_synced(server: &mut Server) {
    let Failover::WaitingForSync { ref target, until, timeout_us, is_forced } = server.replication.failover else {
        return;
    };
    let target = target.clone();
    let is_late = until.is_some_and(|until| server.now.mono >= until);
    // The log must include this turn's writes, which preceded the pause.
    master::request_final_acks(server);
    let synced = candidates(server).find(|candidate| {
        let is_requested = target.as_ref().is_none_or(|target| candidate.address == *target);
        let has_whole_log = server.replication.is_all(candidate.ack_offset);
        // With synchronous replication, no write may still be waiting for the in-sync set either.
        is_requested && has_whole_log && server.is_all_committed()
    });
    if let Some(Candidate { address, .. }) = synced {
        log::notice(&format!("Failover target {address} is synced, failing over."));
        start_promotion(server, address, timeout_us);
    } else if is_late
        && is_forced
        && let Some(target) = target
    {
        log::notice(&format!("FAILOVER to {target} time out exceeded, failing over."));
        start_promotion(server, target, timeout_us);
    } else if is_late {
        abort(server, "Replica never caught up before timeout");
    }
}

/// Acts once on a target that has not taken over in time.
fn check_promotion_timeout(server: &mut Server) {
    let Failover::InProgress { until, was_asked, .. } = &mut server.replication.failover else { return };
    let is_late = until.is_some_and(|until| server.now.mono >= until);
    if !is_late {
        return;
    }
    *until = None;
    if *was_asked {
        // The target may already be the master, so keep waiting: a split brain would be worse than blocked writes.
        warn_of_silent_target(&server.replication.failover);
    } else {
        abort(server, "Failover target can't be reached");
    }
}

/// Reports a target that was asked to take over and has not replied in time.
fn warn_of_silent_target(failover: &Failover) {
    log::warning(&format!(
        "FAILOVER to {}: the target was asked to take over and does not answer, so it may be the master. Writes wait until it \
         answers, or for FAILOVER ABORT, which makes this server the master again.",
        failover.target_name()
    ));
}

/// Makes this server a replica of `target`. Its PSYNC then asks the target to become the master.
fn start_promotion(server: &mut Server, target: Target, timeout_us: u64) {
    replica::follow(server, &target.host, target.port);
    server.config.replicaof = ReplicaOf { host: target.host.as_str().into(), port: target.port };
    config_rewrite::note_assigned(server, "replicaof");
    // Allow at least `ANSWER_US_MIN`, because a busy target may still reply. Redis waits for it indefinitely.
    let answer_timeout_us = if timeout_us > 0 { timeout_us.max(ANSWER_US_MIN) } else { 0 };
    let until = deadline_after(server, answer_timeout_us);
    server.replication.failover = Failover::InProgress { target, until, was_asked: false };
    replica::connect_if_due(server);
}

/// Follows the handshake with the target: records that PSYNC was sent, and completes the failover once the target has
/// accepted it with a partial or a full resync.
pub(crate) fn note_answer(replication: &mut Replication, pause: &mut Pause, now: MonoTime) {
    let Failover::InProgress { was_asked, .. } = &mut replication.failover else { return };
    let Some(master) = &replication.master else { return };
    if master.phase == Phase::Psync {
        *was_asked = true;
    }
    let has_accepted =
        matches!(master.phase, Phase::SnapshotHeader { .. } | Phase::Connected) || master.incoming.is_some();
    if has_accepted {
        complete(replication, pause, now);
    }
}

/// Completes the failover after the target has taken over.
pub(crate) fn complete(replication: &mut Replication, pause: &mut Pause, now: MonoTime) {
    replication.failover = Failover::None;
    pause.end(now, PauseCause::Failover);
}

/// Aborts a failover. This server is the master afterwards, even if it had already become a replica.
pub fn abort(server: &mut Server, why: &str) {
    let failover = std::mem::take(&mut server.replication.failover);
    log::notice(&format!("FAILOVER to {} aborted: {why}", failover.target_name()));
    if let Failover::InProgress { .. } = failover {
        server.config.replicaof = ReplicaOf::default();
        replica::promote(server);
    }
    server.end_pause_of(PauseCause::Failover);
}
