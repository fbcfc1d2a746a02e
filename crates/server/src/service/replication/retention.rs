//! Retains the replication log for disconnected replicas, up to a time and size limit, so that they can resume by
//! partial resync.
//!
//! Each retained offset is a `Place` in `Replication::places`.

use crate::base::{MonoTime, log};
use crate::cluster::Nodes;
use crate::config::{Config, OutputBufferLimit, OutputBufferLimits};
use crate::replication::replicas::Replica;
use crate::replication::{Absent, BACKLOG_MIN, Place, Replication};
use crate::service::replication::ReplicationContext;

/// Maximum bytes pending for a replica if `client-output-buffer-limit replica` has its default value.
const WAITING_MAX: u64 = 16 << 30;
const SECOND_US: u64 = 1_000_000;

/// The limit on the stream data pending for one replica.
pub(crate) fn limit(config: &Config) -> OutputBufferLimit {
    let limit = config.client_output_buffer_limit.replica;
    if limit == OutputBufferLimits::DEFAULT.replica {
        // The default limit is meant for data buffered in memory, but this data is buffered on disk.
        return OutputBufferLimit { hard_bytes: WAITING_MAX, soft_bytes: 0, soft_seconds: 0 };
    }
    limit
}

/// Retains the log from the offset at which a disconnected replica would resume.
pub(crate) fn retain_log_for(cx: &mut ReplicationContext<'_>, name: String, replica: &Replica) {
    let config = cx.config;
    let ttl = config.repl_lost_replica_ttl.max(0) as u64;
    let backlog = config.repl_backlog_size as u64;
    // A client that announced no port, or used SYNC, is a tool that will not resume.
    let may_resume = replica.port != 0 && !replica.uses_sync;
    // Setting `repl-backlog-size` to its minimum also turns retention off.
    let is_disabled = ttl == 0 || backlog <= BACKLOG_MIN;
    if is_disabled || !may_resume {
        return;
    }
    if let Some(offset) = replica.resumes_from() {
        let until = cx.now.mono.plus_us(ttl * SECOND_US);
        cx.replication.places.keep(Place { absent: Absent::Replica(name), offset, until });
    }
}

/// On a replica whose link is up, releases the offsets retained for servers that will not replicate from it again.
/// After a failover, these are its new master and the replicas that follow that master.
pub(crate) fn release_former_replicas(cx: &mut ReplicationContext<'_>) {
    let Some(master) = cx.replication.master.as_deref() else { return };
    if cx.replication.places.is_empty() || !master.is_up() {
        return;
    }
    let master_name = format!("{}:{}", master.host, master.port);
    // A replica that is down may return after a failback. Outside a cluster, it may also keep following this server.
    let have_all_moved = cx.cluster.as_deref().is_some_and(|cluster| !has_replicas(cluster.nodes()));
    let failover_offset = cx.replication.second_repl_offset;
    cx.replication.places.retain(|place| {
        let Absent::Replica(name) = &place.absent else { return true };
        let is_master = name.replace(['[', ']'], "") == master_name;
        let left_before_failover = (place.offset.0 as i64) < failover_offset;
        let follows_other_master = left_before_failover && have_all_moved;
        !is_master && !follows_other_master
    });
}

/// Did any node name this one as its master when it was last heard from?
fn has_replicas(nodes: &Nodes) -> bool {
    let Some(myself) = nodes.find(&nodes.myself().id) else { return false };
    nodes.replicas_of(myself).next().is_some()
}

/// Releases retained offsets that have expired, or that would make the log exceed the limit. `is_stuck` means that the
/// log kept for lagging replicas cannot be written to disk.
pub(crate) fn cron(replication: &mut Replication, config: &Config, now: MonoTime, is_stuck: bool) {
    if replication.places.is_empty() {
        return;
    }
    let hard_bytes = limit(config).hard_bytes;
    let end = replication.log.end();
    let backlog = config.repl_backlog_size as u64;
    replication.places.retain(|place| {
        // Bytes that the backlog keeps anyway do not count toward the limit.
        let bytes = end.bytes_since(place.offset).saturating_sub(backlog);
        let why = if now >= place.until {
            "it did not reconnect within repl-lost-replica-ttl"
        } else if is_stuck {
            "the stream cannot be written to disk"
        } else if hard_bytes > 0 && bytes >= hard_bytes {
            "the size limit was reached"
        } else {
            return true;
        };
        // The other kind of entry, for a dual-channel sync that has yet to request its stream, is released silently.
        if let Absent::Replica(name) = &place.absent {
            log::notice(&format!(
                "Discarding the stream retained for a partial resync of replica {name} ({bytes} bytes beyond the \
                 backlog): {why}"
            ));
        }
        false
    });
}
