//! Applies the configuration to the other parts of the server: at the start, and after CONFIG SET.

use crate::base::log;
use crate::cluster;
use crate::config::{AppendFsync, Config, ShutdownFlags};
use crate::keyspace::DbIndex;
use crate::persistence::aof::{AofState, Trust};
use crate::types::Thresholds;

use super::{Server, permission};

/// Applies the directives that CONFIG SET changed.
pub fn apply_changes(server: &mut Server, changed: &[&str]) {
    apply_config(server);
    warn_of_shutdown_flags(&server.config, changed);
    if changed.contains(&"requirepass") {
        let password = server.config.requirepass.to_vec();
        server.acl.set_default_password(&password);
        super::external_users::note_changes(server, "user", &[crate::acl::DEFAULT_USER]);
    }
    // Keep the scheduler active, so that new writes cannot overtake writes that were queued under a limit that has just
    // been removed.
    server.overload.is_scheduling |= changed.contains(&"user-limit") && server.overload.users.has_waiting();
    if changed.contains(&"requirepass") || changed.contains(&"user-limit") {
        permission::follow_users(server, None);
    }
    if let Some(cluster) = &mut server.cluster {
        cluster.set_settings(server.now, cluster::Settings::of(&server.config));
    }
    if changed.contains(&"latency-tracking") && !server.config.latency_tracking {
        server.commands.forget_histograms();
    }
}

/// Copies configured values to the parts of the server that keep their own: at the start and after CONFIG SET.
pub fn apply_config(server: &mut Server) {
    let config = &server.config;
    log::hide_user_data(config.hide_user_data_from_log);
    server.keyspace.set_maxmemory_policy(config.maxmemory_policy, config.lfu_decay_time as u32);
    let policy = &mut server.keyspace.policy;
    policy.lfu_log_factor = config.lfu_log_factor as u32;
    policy.lazyfree_lazy_expire = config.lazyfree_lazy_expire;
    policy.lazyfree_lazy_eviction = config.lazyfree_lazy_eviction;
    policy.lazyfree_lazy_server_del = config.lazyfree_lazy_server_del;
    policy.lazyfree_lazy_user_del = config.lazyfree_lazy_user_del;
    server.keyspace.events.notify_flags = config.notify_keyspace_events;
    server.keyspace.leases.bytes_max = config.lease_table_max_memory as usize;
    server.overload.users.set_limits(&config.user_limit, server.now.mono);
    let thresholds = if config.value_compression_eager { Thresholds::Lowered } else { Thresholds::Normal };
    server.keyspace.compression.configure(config.value_compression.then_some(thresholds));
    server.keyspace.pin_databases(config.pinned_databases());
    server.keyspace.exempt_from_eviction(config.maxmemory_exempt_databases.0.iter().copied().map(DbIndex));
    super::metrics::cache_stats::apply_config(&mut server.keyspace, config);
    server.metrics.hotkeys.look_again();
    if config.hotkeys_top_k == 0 {
        server.metrics.hotkeys.windows.reset();
    }
    server.follow_memory_limits();
    server.update_write_restrictions();
}

/// Warns if one of these directives sets a cluster-only shutdown option outside cluster mode.
pub fn warn_of_shutdown_flags(config: &Config, directives: &[&str]) {
    let known =
        [("shutdown-on-sigint", config.shutdown_on_sigint), ("shutdown-on-sigterm", config.shutdown_on_sigterm)];
    for (name, flags) in known.iter().filter(|(name, _)| directives.contains(name)) {
        for (word, flag) in [("safe", ShutdownFlags::SAFE), ("failover", ShutdownFlags::FAILOVER)] {
            if flags.contains(flag) && !config.cluster_enabled {
                log::warning(&format!("WARNING: '{word}' of {name} has no effect here: it requires cluster mode"));
            }
        }
    }
}

/// Recomputes whether writes are propagated and whether replies are held. Call it when the AOF, `appendfsync`, the
/// replication log, an export or the in-sync set starts or stops.
pub fn follow_consumers(server: &mut Server) {
    let aof = &mut server.persistence.aof;
    // A replica forwards its master's stream, and adds no commands of its own.
    let has_stream = server.replication.is_active && server.replication.master.is_none();
    let enabled = aof.writer.is_some() || has_stream || !server.slot_moves.exports.is_empty();
    server.propagation.enabled = enabled;
    server.keyspace.events.propagate_vanished = enabled;
    let holds_back = aof.state == AofState::On || aof.turning_off.is_some();
    // A restart ignores a file that the manifest does not list yet, so its writes are held under every policy.
    let is_listing = aof.background.as_ref().is_some_and(|background| background.is_listing());
    let always = holds_back && (server.config.appendfsync == AppendFsync::Always || is_listing);
    let is_written = aof.writer.as_ref().is_none_or(|writer| writer.pending() == 0);
    let is_clean = is_written && !aof.unsynced && aof.syncing_since.is_none() && aof.trust == Trust::Good;
    // Unless `appendfsync` is `always`, no reply waits for an fsync, so the current epoch is released too.
    aof.released = match (always, is_clean) {
        (false, _) => server.propagation.epoch(),
        (true, true) => server.propagation.ended_epoch(),
        (true, false) => aof.released.min(server.propagation.ended_epoch()),
    };
    aof.holds_replies = always;
    let awaits_replicas = server.sync_replication.as_ref().is_some_and(|sync| sync.committed_epoch.is_some());
    server.keyspace.unsynced.set_active(always || awaits_replicas, server.propagation.epoch());
}
