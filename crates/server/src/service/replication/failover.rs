//! FAILOVER: pauses writes until a replica is in sync, then makes this server a replica of it and promotes it with
//! `PSYNC ... FAILOVER`.

use crate::base::commit::ReplOffset;
use crate::base::log;
use crate::base::time::MonoTime;
use crate::config::ReplicaOf;
use crate::replication::Replication;
use crate::replication::failover::{Failover, Target};
use crate::replication::master_link::Phase;
use crate::replication::replicas::Replica;
use crate::server::{ClientId, Pause, PauseCause, Server};

use super::{master, replica};

/// Minimum microseconds that the target is given to reply to its former master.
const ANSWER_US_MIN: u64 = 5_000_000;

/// Starts a failover to `target`, or to the first replica that is in sync.
pub fn begin(server: &mut Server, target: Option<Target>, timeout_ms: u64, is_forced: bool) {
    let timeout_us = timeout_ms.saturating_mul(1000);
    let until = deadline_after(server, timeout_us);
    server.replication.failover = Failover::WaitingForSync { target, until, timeout_us, is_forced };
    log::notice(&format!("FAILOVER requested to {}.", server.replication.failover.target_name()));
    server.pause(PauseCause::Failover, MonoTime(u64::MAX), true);
}

fn deadline_after(server: &Server, timeout_us: u64) -> Option<MonoTime> {
    (timeout_us > 0).then(|| server.now.mono.plus_us(timeout_us))
}

/// The addresses and acknowledged offsets of the replicas that could take over. Tools that only read the stream are
/// excluded; they announce no port.
fn candidates(server: &Server) -> impl Iterator<Item = (Target, ReplOffset)> {
    let can_take_over = |(_, replica): &(u64, &Replica)| replica.is_online() && replica.port != 0;
    server.replication.replicas.iter().filter(can_take_over).map(|(client, replica)| {
        let host = server.replica_ip(ClientId(client)).to_owned();
        (Target { host, port: replica.port }, replica.ack_offset)
    })
}

/// Could `target` take over? Without a target, could any replica?
pub fn is_known(server: &Server, target: Option<&Target>) -> bool {
    candidates(server).any(|(replica, _)| target.is_none_or(|target| replica == *target))
}

/// Advances the failover in progress, if any. Called at the end of each turn.
pub fn resume(server: &mut Server) {
    let now = server.now.mono;
    let (target, until, timeout_us, is_forced) = match &mut server.replication.failover {
        Failover::None => return,
        Failover::InProgress { until, was_asked, .. } => {
            let is_late = until.take_if(|until| now >= *until).is_some();
            let was_asked = *was_asked;
            if is_late && was_asked {
                // The target may already be the master, so keep waiting: a split brain would be worse than blocked
                // writes.
                warn_of_silent_target(&server.replication.failover);
            } else if is_late {
                abort(server, "Failover target can't be reached");
            }
            return;
        }
        Failover::WaitingForSync { target, until, timeout_us, is_forced } => {
            (target.clone(), *until, *timeout_us, *is_forced)
        }
    };
    let is_late = until.is_some_and(|until| now >= until);
    // The log must include this turn's writes, which preceded the pause.
    master::request_final_acks(server);
    let is_ready = |(replica, acknowledged): &(Target, ReplOffset)| {
        server.replication.is_all(*acknowledged)
            && server.is_all_committed()
            && target.as_ref().is_none_or(|target| replica == target)
    };
    let ready = candidates(server).find(is_ready);
    match (ready, target) {
        (Some((replica, _)), _) => {
            log::notice(&format!("Failover target {replica} is synced, failing over."));
            start_promotion(server, replica, timeout_us);
        }
        (None, Some(target)) if is_late && is_forced => {
            log::notice(&format!("FAILOVER to {target} time out exceeded, failing over."));
            start_promotion(server, target, timeout_us);
        }
        _ if is_late => abort(server, "Replica never caught up before timeout"),
        _ => {}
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

fn start_promotion(server: &mut Server, target: Target, timeout_us: u64) {
    replica::follow(server, &target.host, target.port);
    server.config.replicaof = ReplicaOf { host: target.host.as_str().into(), port: target.port };
    // Allow at least `ANSWER_US_MIN`, because a busy target may still reply. Redis waits for it indefinitely.
    let until = deadline_after(server, if timeout_us > 0 { timeout_us.max(ANSWER_US_MIN) } else { 0 });
    server.replication.failover = Failover::InProgress { target, until, was_asked: false };
    replica::connect_if_due(server);
}

/// Checks the target's reply to PSYNC.
pub(crate) fn note_answer(replication: &mut Replication, pause: &mut Pause, now: MonoTime) {
    let Failover::InProgress { was_asked, .. } = &mut replication.failover else { return };
    let Some(master) = &replication.master else { return };
    *was_asked |= master.phase == Phase::Psync;
    if matches!(master.phase, Phase::SnapshotHeader { .. } | Phase::Connected) || master.incoming.is_some() {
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
