//! The greeting that a replica sends to its master in the handshake.

use crate::config::ReplDisklessLoad;
use crate::replication::master_link::{ClusterGreeting, Greeting};
use crate::replication::{Failover, Replication};
use crate::service::replication::{ReplicationContext, lost_data};
use crate::service::sync_replication;
use crate::state::VALKEY_VERSION;
use crate::state::sync_replication::SyncReplication;

/// Collects everything that this replica sends in its handshake: credentials, address, capabilities, and the arguments
/// of PSYNC.
pub(super) fn greeting(cx: &mut ReplicationContext<'_>) -> Greeting {
    // The offers state how this replica reacts to a master that has lost data. `is_recovering` means that this server
    // is itself a restarted master, which copies its data back from a member of its in-sync set.
    let offers = lost_data::offers(cx);
    let config = cx.config;
    let is_failover = matches!(cx.replication.failover, Failover::InProgress { .. });
    // `may_try_second` is false after repeated failures of dual-channel syncs.
    let may_use_dual_channel = !is_failover
        && !offers.is_recovering
        && cx.replication.master.as_ref().is_some_and(|master| master.may_try_second());
    let own_port = if config.tls_replication { config.tls_port } else { config.port };
    // In a failover, send the current replication ID, because the target compares it with that of its master.
    let replid = if is_failover { &cx.replication.replid } else { known_replid(cx.replication) };
    let can_resume = cx.replication.has_history && !needs_repair(cx.sync_replication, cx.replication);
    let is_member = config.sync_replication && sync_replication::is_member(cx.sync_replication, cx.debug);
    Greeting {
        user: config.masteruser.to_vec(),
        password: config.masterauth.to_vec(),
        port: if config.replica_announce_port != 0 { config.replica_announce_port } else { own_port },
        announced_ip: config.replica_announce_ip.to_vec(),
        version: VALKEY_VERSION,
        replid: replid.to_owned(),
        offset: can_resume.then(|| cx.replication.offset()),
        is_failover,
        // Commands cannot run on the separate databases of `swapdb`. A replica that protects its data must know the
        // snapshot's offset before it replaces them.
        accepts_forkless: config.repl_diskless_load != ReplDisklessLoad::Swapdb && !offers.keeps_data,
        offers,
        cluster: if offers.is_recovering { None } else { cluster_greeting(cx) },
        // The introduction offers to take part in synchronous replication.
        introduction: sync_replication::replica::introduction(
            cx.sync_replication,
            cx.cluster.as_deref(),
            cx.config,
            cx.debug,
            stream_token(cx),
        ),
        is_member: is_member || offers.is_recovering,
        // The pair offers Redis's and Valkey's dual-channel protocol, in this order.
        second_connection: (
            may_use_dual_channel && config.repl_rdb_channel,
            may_use_dual_channel && config.dual_channel_replication_enabled,
        ),
    }
}

/// Must this replica replace its data before it can join the in-sync set?
pub(super) fn needs_repair(sync: Option<&SyncReplication>, replication: &Replication) -> bool {
    replication.has_failed_command && sync.is_some_and(SyncReplication::has_in_sync_set)
}

/// The part of the greeting that identifies this node and its intended master. None outside a cluster.
fn cluster_greeting(cx: &ReplicationContext<'_>) -> Option<ClusterGreeting> {
    let nodes = cx.cluster.as_ref()?.nodes();
    Some(ClusterGreeting {
        master_id: nodes.get(nodes.my_master()?)?.id.to_string(),
        node_id: nodes.myself().id.to_string(),
        pinned: cx.config.pinned_databases(),
        stream_token: stream_token(cx),
    })
}

/// The token that identifies the link carrying the stream. During a dual-channel sync that is the first of two links.
fn stream_token(cx: &ReplicationContext<'_>) -> String {
    let link = cx.replication.master.as_ref().and_then(|master| master.early.link.or(master.link));
    format!("{}-{}", cx.identity.run_id, link.map_or(0, |link| link.number))
}

/// The replication ID to send in PSYNC. After a restart this is the ID in the files, as long as nothing was written
/// under the current ID. That does not apply after REPLICAOF NO ONE, which operators use to force a full sync.
fn known_replid(replication: &Replication) -> &str {
    // `second_repl_offset` is the first offset under the current ID.
    let is_unused = replication.log.end().0 as i64 + 1 == replication.second_repl_offset;
    let is_restored_from_files = replication.restored_db.is_some();
    if is_unused && is_restored_from_files { &replication.replid2 } else { &replication.replid }
}
