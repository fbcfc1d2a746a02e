//! The master's side of a dual-channel full sync: one connection carries the snapshot, the other the replication
//! stream. Redis and Valkey start it differently:
//!
//! | | Redis | Valkey |
//! |---|---|---|
//! | the reply to the replica's PSYNC | `+RDBCHANNELSYNC client` | `+DUALCHANNELSYNC` |
//! | the second connection sends | `PSYNC ? -1` | `SYNC`, answered with `$ENDOFF:offset replid db client` |
//! | the first connection gets the stream | as soon as the snapshot begins | when it sends PSYNC |
//!
//! The first connection is in `Stage::Apart` while it waits for Redis's second one, and in `Stage::Parallel` while it
//! gets the stream during the snapshot. `Channel::Snapshot` marks the second connection, and holds the client ID of the
//! first once that is known. A `Place` retains the log from an offset, for a replica that is expected to request it.

use crate::base::{MonoTime, ReplOffset, log};
use crate::replication::compression::CAPABILITY;
use crate::replication::replicas::{Channel, Replica, Stage};
use crate::replication::{Absent, Place, Replication};
use crate::service::replication::{DISCARD_OUTPUT, ReplicationContext};
use crate::state::ClientId;

use super::master;

const SECOND_US: u64 = 1_000_000;

/// The reply to a replica that needs a snapshot and can receive it on a second connection. None if this connection
/// carries both the snapshot and the stream. With a reply, this connection's stage changes so that it waits for the
/// second one.
pub(crate) fn offer(cx: &mut ReplicationContext<'_>, client: u64) -> Option<String> {
    let config = cx.config;
    let replica = cx.replication.replicas.get_mut(client)?;
    // Only a sync on one connection can be compressed.
    if replica.compression().is_some() {
        return None;
    }
    // A Russet replica gains nothing from a second connection, since the log spills to disk. It gets one only if the
    // operator has enabled dual-channel replication.
    let uses_redis_protocol = config.repl_rdb_channel && replica.capa_rdb_channel && !replica.capa_russet;
    let uses_valkey_protocol = config.dual_channel_replication_enabled && replica.capa_dual_channel;
    let has_common_protocol = uses_redis_protocol || uses_valkey_protocol;
    // `Channel::Both` is an ordinary connection, which is not yet one half of a dual-channel sync.
    let can_split = replica.channel == Channel::Both && !replica.rdb_only && replica.capa_eof;
    if !config.repl_diskless_sync || !can_split || !has_common_protocol {
        return None;
    }
    if uses_valkey_protocol {
        // The replica sends another PSYNC on this connection.
        replica.stage = Stage::Greeting;
    } else {
        replica.stage = Stage::Apart;
        replica.channel = Channel::Stream;
    }
    let name = master::name_of(cx.replication, cx.clients, client);
    log::notice(&format!("Replica {name} receives the snapshot over a separate RDB channel"));
    Some(if uses_valkey_protocol { "DUALCHANNELSYNC".to_owned() } else { format!("RDBCHANNELSYNC {client}") })
}

/// REPLCONF main-ch-client-id: pairs the snapshot that `client` requests with the connection `stream`. False if
/// `stream` is not waiting for a snapshot.
pub fn join_stream(replication: &mut Replication, now: MonoTime, client: u64, stream: u64) -> bool {
    let replicas = &mut replication.replicas;
    let waits = replicas.get(stream).is_some_and(|replica| matches!(replica.stage, Stage::Apart));
    if waits {
        replicas.of(client, now).channel = Channel::Snapshot(Some(stream));
    }
    waits
}

/// REPLCONF set-rdb-client-id: `client` is about to request the stream that follows the snapshot sent to the connection
/// `snapshot`. False if that connection is not receiving a snapshot and has not received one recently.
pub fn join_snapshot(cx: &mut ReplicationContext<'_>, client: u64, snapshot: u64) -> bool {
    let until = stream_request_deadline(cx);
    let replication = &mut *cx.replication;
    let is_known = match replication.replicas.get_mut(snapshot) {
        Some(replica) if matches!(replica.channel, Channel::Snapshot(_)) && replica.is_attached() => {
            replica.channel = Channel::Snapshot(Some(client));
            // The log is retained from the snapshot's offset until the stream is requested.
            let place = Place { absent: Absent::Snapshot(snapshot), offset: replica.cursor, until };
            replication.places.keep(place);
            true
        }
        _ => replication.places.has(&Absent::Snapshot(snapshot)),
    };
    if is_known {
        let replica = replication.replicas.of(client, cx.now.mono);
        replica.channel = Channel::Stream;
        // The next PSYNC on this connection takes `joins`, and releases the `Place` of that snapshot.
        replica.joins = Some(snapshot);
    }
    is_known
}

/// Gives Valkey's second connection the version that its first has announced, which selects the snapshot's format.
/// Valkey 9.1.0 announces none on the second connection, and names its first only after the snapshot has begun. The
/// two are therefore matched by IP address and listening port. Called when `client` sends SYNC.
pub(super) fn inherit_version(cx: &mut ReplicationContext<'_>, client: u64) {
    let Some(second) = cx.replication.replicas.get(client) else { return };
    if second.channel != Channel::Snapshot(None) || second.version.is_some() {
        return;
    }
    let name = master::name_of(cx.replication, cx.clients, client);
    let mut version = None;
    // The newest matching connection counts, because an older one may remain from before a restart of the replica.
    for (other_client, other) in cx.replication.replicas.iter() {
        let awaits_second = other.capa_dual_channel && !other.is_attached();
        if awaits_second && master::name_of(cx.replication, cx.clients, other_client) == name {
            version = other.version;
        }
    }
    cx.replication.replicas.of(client, cx.now.mono).version = version;
}

/// The deadline for a replica to request the stream that follows its snapshot.
fn stream_request_deadline(cx: &ReplicationContext<'_>) -> MonoTime {
    cx.now.mono.plus_us(cx.config.repl_timeout.max(1) as u64 * SECOND_US)
}

/// The line, if any, that precedes the snapshot on this connection. An ordinary SYNC (`uses_sync`) gets none, unlike
/// PSYNC and the SYNC of Valkey's second connection.
pub(crate) fn first_line(replica: &Replica, client: u64, replid: &str, offset: ReplOffset) -> Option<String> {
    if replica.compression().is_some() {
        Some(format!("+FULLRESYNC {replid} {offset} {CAPABILITY}\r\n"))
    } else if !replica.uses_sync {
        Some(format!("+FULLRESYNC {replid} {offset}\r\n"))
    } else if matches!(replica.channel, Channel::Snapshot(_)) {
        // The database is reported as -1, because the stream sends a new SELECT after a snapshot.
        Some(format!("$ENDOFF:{offset} {replid} -1 {client}\r\n"))
    } else {
        None
    }
}

/// Starts the streams paired with these clients, whose snapshots are starting.
pub(crate) fn begin_streams(replication: &mut Replication, snapshots: &[u64], offset: ReplOffset) {
    for &snapshot in snapshots {
        let channel = replication.replicas.get(snapshot).map(|replica| replica.channel);
        if let Some(Channel::Snapshot(Some(stream))) = channel
            && let Some(replica) = replication.replicas.get_mut(stream)
        {
            replica.stage = Stage::Parallel;
            replica.cursor = offset;
            replica.joined_at = offset;
            replica.ack_offset = ReplOffset::ZERO;
        }
    }
}

/// Handles the loss of one of a replica's two connections. If the snapshot is incomplete, the other connection is
/// closed too. After a complete snapshot, the log is retained for a replica that has not requested the stream yet.
pub(crate) fn handle_disconnect(cx: &mut ReplicationContext<'_>, client: u64, gone: &Replica) {
    let lacks_snapshot = |stage: &Stage| matches!(stage, Stage::Waiting | Stage::Snapshot(_));
    let partner = match gone.channel {
        Channel::Both => return,
        Channel::Snapshot(stream) if lacks_snapshot(&gone.stage) => stream,
        Channel::Snapshot(None) if matches!(gone.stage, Stage::Loading) => {
            let place =
                Place { absent: Absent::Snapshot(client), offset: gone.cursor, until: stream_request_deadline(cx) };
            cx.replication.places.keep(place);
            return;
        }
        Channel::Snapshot(_) => return,
        Channel::Stream => {
            let mut replicas = cx.replication.replicas.iter();
            let is_partner = |replica: &Replica| replica.channel == Channel::Snapshot(Some(client));
            replicas.find(|(_, replica)| is_partner(replica) && lacks_snapshot(&replica.stage)).map(|(other, _)| other)
        }
    };
    if let Some(other) = partner {
        log::warning("Background RDB transfer error: one of the replica's two connections was closed");
        cx.clients.close(cx.actions, ClientId(other), DISCARD_OUTPUT);
    }
}
