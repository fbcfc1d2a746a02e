//! The metrics that mirror one field of the snapshot. A node that lacks the field omits the metric.

use super::{attribute, number};
use Label::{Attribute, Name, Suffix};

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Counter,
    Gauge,
    Histogram,
    Summary,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
            Kind::Summary => "summary",
        }
    }
}

pub(super) struct Metric {
    pub(super) kind: Kind,
    pub(super) name: &'static str,
    pub(super) field: &'static str,
    /// The field's value is divided by this to convert it to the metric's unit.
    divisor: f64,
    pub(super) help: &'static str,
}

impl Metric {
    pub(super) fn value(&self, text: &str) -> Option<f64> {
        Some(number(text)? / self.divisor)
    }
}

/// A group of INFO lines that start with `prefix`, such as `cmdstat_get:calls=1,usec=2`. Each line yields one sample of
/// every metric in `metrics`.
pub(super) struct List {
    pub(super) prefix: &'static str,
    pub(super) labels: &'static [(&'static str, Label)],
    pub(super) metrics: &'static [Metric],
}

/// The part of a list's line that is the value of a label.
pub(super) enum Label {
    Name,
    /// The line's field name without the list's `prefix`.
    Suffix,
    Attribute(&'static str),
}

impl Label {
    pub(super) fn read<'a>(&self, list: &List, name: &'a str, line: &'a str) -> &'a str {
        match self {
            Name => name,
            Suffix => &name[list.prefix.len()..],
            Attribute(key) => attribute(line, key),
        }
    }
}

macro_rules! metrics {
    ($($kind:ident $name:literal = $field:literal $(/ $divisor:literal)?, $help:literal;)*) => {
        &[$(Metric { kind: Kind::$kind, name: $name, field: $field, divisor: 1.0 $(* $divisor)?, help: $help }),*]
    };
}

pub(super) const SCALARS: &[Metric] = metrics! {
    Gauge "redis_up" = "up", "Always 1; Prometheus's own up metric reports an unreachable node.";
    Gauge "redis_start_time_seconds" = "start_time", "Unix time of the start.";
    Gauge "redis_uptime_in_seconds" = "uptime_in_seconds", "Time since the start.";
    Gauge "redis_process_id" = "process_id", "Process ID.";
    Gauge "redis_config_io_threads" = "io_threads", "I/O threads, including the main thread.";
    Gauge "redis_io_threads_active" = "io_threads_active", "1 if I/O threads run.";
    Gauge "russet_ready" = "ready", "1 if the node is loaded, in sync and its cluster is up.";
    Gauge "russet_event_loop_blocked_seconds" = "blocked_usec" / 1e6, "Duration of the current stall, or 0.";
    Counter "russet_failovers_total" = "failovers", "Promotions that this node has observed.";
    // Clients
    Gauge "redis_connected_clients" = "connected_clients", "Client connections, without replicas.";
    Gauge "redis_blocked_clients" = "blocked_clients", "Clients in a blocking command.";
    Gauge "redis_tracking_clients" = "tracking_clients", "Clients with client-side caching.";
    Gauge "redis_pubsub_clients" = "pubsub_clients", "Subscribers.";
    Gauge "redis_watching_clients" = "watching_clients", "Clients that watch keys.";
    Gauge "redis_clients_in_timeout_table" = "clients_in_timeout_table", "Blocked clients with a timeout.";
    Gauge "redis_total_watched_keys" = "total_watched_keys", "Watched keys.";
    Gauge "redis_total_blocking_keys" = "total_blocking_keys", "Keys that clients are blocked on.";
    Gauge "redis_max_clients" = "maxclients", "The maxclients directive.";
    Gauge "redis_config_maxclients" = "maxclients", "The maxclients directive.";
    Gauge "redis_client_recent_max_input_buffer_bytes" = "client_recent_max_input_buffer", "Largest input buffer.";
    Gauge "redis_client_recent_max_output_buffer_bytes" = "client_recent_max_output_buffer", "Largest output buffer.";
    Counter "redis_connections_received_total" = "total_connections_received", "Accepted connections.";
    Counter "redis_rejected_connections_total" = "rejected_connections", "Refused connections.";
    Counter "redis_evicted_clients_total" = "evicted_clients", "Clients closed by maxmemory-clients.";
    Counter "redis_client_query_buffer_limit_disconnections_total" = "client_query_buffer_limit_disconnections",
        "Clients closed at the input limit.";
    Counter "redis_client_output_buffer_limit_disconnections_total" = "client_output_buffer_limit_disconnections",
        "Clients closed at the output limit.";
    Counter "redis_acl_access_denied_auth_total" = "acl_access_denied_auth", "Failed logins.";
    Counter "redis_acl_access_denied_cmd_total" = "acl_access_denied_cmd", "Denied commands.";
    Counter "redis_acl_access_denied_key_total" = "acl_access_denied_key", "Denied key accesses.";
    Counter "redis_acl_access_denied_channel_total" = "acl_access_denied_channel", "Denied channel accesses.";
    Counter "russet_audit_log_events_total" = "audit_log_events", "Events of the audit log, including dropped ones.";
    Counter "russet_audit_log_dropped_events_total" = "audit_log_dropped_events", "Events that the audit log lacks.";
    Gauge "russet_audit_log_pending_bytes" = "audit_log_pending_bytes", "Unwritten bytes of the audit log.";
    Gauge "russet_audit_log_last_write_status" = "audit_log_last_write_status", "0 if the last audit log write failed.";
    // Memory
    Gauge "redis_memory_used_bytes" = "used_memory", "Allocated memory.";
    Gauge "redis_memory_used_rss_bytes" = "used_memory_rss", "Resident memory.";
    Gauge "redis_memory_used_peak_bytes" = "used_memory_peak", "Peak of allocated memory.";
    Gauge "redis_memory_used_lua_bytes" = "used_memory_lua", "Memory of the Lua state.";
    Gauge "redis_memory_used_scripts_bytes" = "used_memory_scripts", "Memory of scripts and functions.";
    Gauge "redis_memory_used_overhead_bytes" = "used_memory_overhead", "Memory other than the dataset.";
    Gauge "redis_memory_used_startup_bytes" = "used_memory_startup", "Memory at start-up.";
    Gauge "redis_memory_used_dataset_bytes" = "used_memory_dataset", "Memory of keys and values.";
    Gauge "redis_total_system_memory_bytes" = "total_system_memory", "Memory of the machine.";
    Gauge "redis_memory_max_bytes" = "maxmemory", "The maxmemory directive.";
    Gauge "redis_config_maxmemory" = "maxmemory", "The maxmemory directive.";
    Gauge "redis_allocator_allocated_bytes" = "allocator_allocated", "Allocations, as the allocator counts them.";
    Gauge "redis_allocator_active_bytes" = "allocator_active", "Pages that hold allocations.";
    Gauge "redis_allocator_resident_bytes" = "allocator_resident", "Resident pages of the allocator.";
    Gauge "redis_allocator_frag_ratio" = "allocator_frag_ratio", "Active over allocated bytes.";
    Gauge "redis_allocator_frag_bytes" = "allocator_frag_bytes", "Active minus allocated bytes.";
    Gauge "redis_allocator_rss_ratio" = "allocator_rss_ratio", "Resident over active bytes.";
    Gauge "redis_allocator_rss_bytes" = "allocator_rss_bytes", "Resident minus active bytes.";
    Gauge "redis_mem_fragmentation_ratio" = "mem_fragmentation_ratio", "Resident over used memory.";
    Gauge "redis_mem_fragmentation_bytes" = "mem_fragmentation_bytes", "Resident minus used memory.";
    Gauge "redis_mem_clients_normal" = "mem_clients_normal", "Memory of clients.";
    Gauge "redis_mem_clients_slaves" = "mem_clients_slaves", "Memory of replica connections.";
    Gauge "redis_mem_cluster_links_bytes" = "mem_cluster_links", "Memory of bus links.";
    Gauge "redis_mem_aof_buffer_bytes" = "mem_aof_buffer", "Memory of the AOF buffer.";
    Gauge "redis_mem_replication_backlog_bytes" = "mem_replication_backlog", "Memory of the backlog.";
    Gauge "redis_mem_total_replication_buffers_bytes" = "mem_total_replication_buffers",
        "Memory of the replication log.";
    Gauge "redis_mem_not_counted_for_eviction_bytes" = "mem_not_counted_for_evict", "Memory exempt from maxmemory.";
    Gauge "russet_process_memory_limit_bytes" = "process_memory_limit", "Memory limit of the container or machine.";
    Gauge "russet_value_compression" = "value_compression", "1 if value-compression is on.";
    Gauge "russet_compressed_values" = "compressed_values", "Values that are stored compressed.";
    Gauge "russet_compression_saved_bytes" = "compression_saved_bytes", "Memory that compression saves.";
    Gauge "russet_memory_used_uncompressed_bytes" = "used_memory_uncompressed", "Memory needed without compression.";
    Gauge "russet_compression_dictionaries" = "compression_dictionaries", "Compression dictionaries.";
    Gauge "russet_compression_pending_bytes" = "compression_pending_bytes", "Values that await compression.";
    Gauge "russet_compression_hot_bytes" = "compression_hot_bytes", "Frequently read values that stay plain.";
    Counter "russet_compression_decompressions_total" = "compression_decompressions", "Decompressions of values.";
    Counter "russet_compression_background_seconds_total" = "compression_background_usec" / 1e6,
        "CPU time of compression on background threads.";
    Counter "russet_compression_main_thread_seconds_total" = "compression_main_thread_usec" / 1e6,
        "CPU time of compression on the main thread.";
    Counter "russet_client_output_pauses_total" = "client_output_pauses", "Pauses of clients with unread replies.";
    Counter "russet_client_output_spilled_bytes_total" = "client_output_spilled_bytes",
        "Unsent replies that were moved to a file near the memory limit.";
    Counter "russet_delayed_writes_total" = "delayed_writes", "Writes that waited for working memory.";
    Gauge "russet_proxy_clients" = "proxy_clients", "Clients of the proxy port.";
    Gauge "russet_proxy_links" = "proxy_links", "Connections from the proxy port to masters.";
    Counter "russet_proxy_forwarded_requests_total" = "proxy_forwarded_requests", "Requests forwarded to masters.";
    Counter "russet_proxy_retries_total" = "proxy_retries", "Further attempts to forward a request.";
    Counter "russet_proxy_timeouts_total" = "proxy_timeouts", "Requests that found no master within proxy-timeout.";
    Counter "russet_proxy_unknown_outcomes_total" = "proxy_unknown_outcomes",
        "Clients disconnected because the outcome of a forwarded write is unknown.";
    Gauge "russet_overloaded" = "overloaded", "1 while requests wait longer than overload-target-delay.";
    Gauge "russet_queue_delay_seconds" = "queue_delay_usec" / 1e6, "Longest wait for execution in the last second.";
    Counter "russet_overload_episodes_total" = "overload_episodes", "Episodes of overload.";
    Counter "russet_overload_disconnections_total" = "overload_disconnections",
        "Closed connections whose reads were discarded under overload.";
    Counter "russet_user_limit_delays_total" = "user_limit_delays", "Requests or pipelines that user-limit delayed.";
    Gauge "redis_number_of_cached_scripts" = "number_of_cached_scripts", "Cached scripts.";
    Gauge "redis_number_of_functions" = "number_of_functions", "Loaded functions.";
    Gauge "redis_lazyfree_pending_objects" = "lazyfree_pending_objects", "Values that wait to be freed.";
    Gauge "redis_active_defrag_running" = "active_defrag_running", "CPU percentage for defragmentation.";
    Gauge "redis_defrag_hits" = "active_defrag_hits", "Allocations moved by defragmentation.";
    Gauge "redis_defrag_misses" = "active_defrag_misses", "Allocations skipped by defragmentation.";
    Gauge "redis_defrag_key_hits" = "active_defrag_key_hits", "Keys moved by defragmentation.";
    Gauge "redis_defrag_key_misses" = "active_defrag_key_misses", "Keys skipped by defragmentation.";
    // Persistence
    Gauge "redis_loading_dump_file" = "loading", "1 while a dataset is loaded.";
    Gauge "redis_async_loading" = "async_loading", "1 while a replica loads and serves its old data.";
    Gauge "redis_rdb_changes_since_last_save" = "rdb_changes_since_last_save", "Changes that no RDB file holds.";
    Gauge "redis_rdb_bgsave_in_progress" = "rdb_bgsave_in_progress", "1 during a snapshot.";
    Gauge "redis_rdb_last_save_timestamp_seconds" = "rdb_last_save_time", "Unix time of the last save.";
    Gauge "redis_rdb_last_bgsave_status" = "rdb_last_bgsave_status", "0 if the last save failed.";
    Gauge "redis_rdb_last_bgsave_duration_sec" = "rdb_last_bgsave_time_sec", "Duration of the last save.";
    Gauge "redis_rdb_current_bgsave_duration_sec" = "rdb_current_bgsave_time_sec", "Age of the running save.";
    Counter "redis_rdb_saves_total" = "rdb_saves", "Saves.";
    Gauge "redis_rdb_last_cow_size_bytes" = "rdb_last_cow_size", "Extra memory of the last save.";
    Gauge "redis_aof_enabled" = "aof_enabled", "1 if the AOF is on.";
    Gauge "redis_aof_rewrite_in_progress" = "aof_rewrite_in_progress", "1 during a rewrite.";
    Gauge "redis_aof_rewrite_scheduled" = "aof_rewrite_scheduled", "1 if a rewrite is pending.";
    Gauge "redis_aof_pending_rewrite" = "aof_pending_rewrite", "1 if a rewrite is pending.";
    Gauge "redis_aof_last_rewrite_duration_sec" = "aof_last_rewrite_time_sec", "Duration of the last rewrite.";
    Gauge "redis_aof_current_rewrite_duration_sec" = "aof_current_rewrite_time_sec", "Age of the running rewrite.";
    Gauge "redis_aof_last_cow_size_bytes" = "aof_last_cow_size", "Extra memory of the last rewrite.";
    Gauge "redis_aof_current_size_bytes" = "aof_current_size", "Size of the AOF.";
    Gauge "redis_aof_base_size_bytes" = "aof_base_size", "Size of the AOF after the last rewrite.";
    Gauge "redis_aof_buffer_length" = "aof_buffer_length", "Bytes not yet written to the AOF.";
    Gauge "redis_aof_pending_bio_fsync" = "aof_pending_bio_fsync", "1 during an fsync.";
    Gauge "redis_aof_delayed_fsync" = "aof_delayed_fsync", "Fsyncs that were late.";
    Gauge "redis_aof_last_bgrewrite_status" = "aof_last_bgrewrite_status", "0 if the last rewrite failed.";
    Gauge "redis_aof_last_write_status" = "aof_last_write_status", "0 if the last AOF write failed.";
    Gauge "russet_state_file_last_write_status" = "state_file_last_write_status", "0 if a state file cannot be written.";
    Gauge "russet_state_file_reserve_status" = "state_file_reserve_status", "0 if a state file lacks reserved space.";
    Gauge "redis_latest_fork_seconds" = "latest_fork_usec" / 1e6, "Always 0, because Russet does not fork.";
    // Requests
    Counter "redis_commands_processed_total" = "total_commands_processed", "Executed commands.";
    Counter "redis_net_input_bytes_total" = "total_net_input_bytes", "Received bytes.";
    Counter "redis_net_output_bytes_total" = "total_net_output_bytes", "Sent bytes.";
    Counter "redis_total_reads_processed" = "total_reads_processed", "Socket reads.";
    Counter "redis_total_writes_processed" = "total_writes_processed", "Socket writes.";
    Counter "redis_io_threaded_reads_processed" = "io_threaded_reads_processed", "Reads by I/O threads.";
    Counter "redis_io_threaded_writes_processed" = "io_threaded_writes_processed", "Writes by I/O threads.";
    Counter "redis_total_error_replies" = "total_error_replies", "Error replies.";
    Counter "redis_unexpected_error_replies" = "unexpected_error_replies", "Failed commands of the master or AOF.";
    Counter "redis_keyspace_hits_total" = "keyspace_hits", "Lookups that found their key.";
    Counter "redis_keyspace_misses_total" = "keyspace_misses", "Lookups of missing keys.";
    Counter "redis_expired_keys_total" = "expired_keys", "Expired keys.";
    Counter "redis_expired_subkeys_total" = "expired_subkeys", "Expired hash fields and set members.";
    Counter "redis_expired_time_cap_reached_total" = "expired_time_cap_reached_count", "Expiry cycles cut short.";
    Counter "redis_evicted_keys_total" = "evicted_keys", "Keys evicted by maxmemory.";
    Gauge "redis_pubsub_channels" = "pubsub_channels", "Channels with subscribers.";
    Gauge "redis_pubsub_patterns" = "pubsub_patterns", "Patterns with subscribers.";
    Gauge "redis_pubsubshard_channels" = "pubsubshard_channels", "Shard channels with subscribers.";
    Gauge "russet_leases_active" = "leases_active", "Leases that are held.";
    Counter "russet_leases_granted_total" = "leases_granted", "Tokens returned by CACHE.GET.";
    Counter "russet_leases_expired_total" = "leases_expired", "Leases that expired unused.";
    Counter "russet_lease_waits_total" = "lease_waits", "CACHE.GET calls that waited for a fill.";
    Counter "russet_lease_stale_hits_total" = "lease_stale_hits", "CACHE.GET replies with a stale value.";
    Counter "russet_lease_absent_hits_total" = "lease_absent_hits", "CACHE.GET replies from an absent marker.";
    Counter "russet_lease_rejected_sets_total" = "lease_rejected_sets", "Fills rejected for an invalid token.";
    Gauge "russet_lease_table_fallbacks" = "lease_table_fallbacks", "Stale copies and absent markers.";
    Gauge "russet_lease_table_bytes" = "lease_table_bytes", "Estimated memory of the lease table.";
    Counter "russet_lease_table_evictions_total" = "lease_table_evictions", "Evictions from the lease table.";
    Counter "russet_throttled_requests_total" = "throttled_requests", "Requests that CL.THROTTLE limited.";
    Gauge "redis_tracking_total_keys" = "tracking_total_keys", "Keys tracked for client-side caching.";
    Gauge "redis_tracking_total_items" = "tracking_total_items", "Tracked pairs of key and client.";
    Gauge "redis_tracking_total_prefixes" = "tracking_total_prefixes", "Tracked prefixes.";
    Gauge "redis_migrate_cached_sockets_total" = "migrate_cached_sockets", "Open MIGRATE connections.";
    Gauge "redis_slowlog_length" = "slowlog_length", "Entries in the slow log.";
    Gauge "redis_slowlog_last_id" = "slowlog_last_id", "ID of the newest slow log entry.";
    Gauge "redis_last_slow_execution_duration_seconds" = "slowlog_last_usec" / 1e6, "Newest slow log entry's duration.";
    // CPU
    Counter "redis_eventloop_cycles_total" = "eventloop_cycles", "Event loop iterations.";
    Counter "redis_eventloop_duration_sum_usec_total" = "eventloop_duration_sum", "Busy time of the event loop.";
    Counter "redis_cpu_sys_seconds_total" = "used_cpu_sys", "System CPU time.";
    Counter "redis_cpu_user_seconds_total" = "used_cpu_user", "User CPU time.";
    Counter "redis_cpu_sys_children_seconds_total" = "used_cpu_sys_children", "System CPU time of children.";
    Counter "redis_cpu_user_children_seconds_total" = "used_cpu_user_children", "User CPU time of children.";
    Counter "redis_cpu_sys_main_thread_seconds_total" = "used_cpu_sys_main_thread", "Main thread's system time.";
    Counter "redis_cpu_user_main_thread_seconds_total" = "used_cpu_user_main_thread", "Main thread's user time.";
    // Replication
    Gauge "redis_connected_slaves" = "connected_slaves", "Connected replicas.";
    Gauge "redis_master_repl_offset" = "master_repl_offset", "Replication offset.";
    Gauge "redis_second_repl_offset" = "second_repl_offset", "End of the previous replication ID.";
    Gauge "redis_replication_backlog_bytes" = "repl_backlog_size", "The repl-backlog-size directive.";
    Gauge "redis_repl_backlog_is_active" = "repl_backlog_active", "1 if a backlog is kept.";
    Gauge "redis_repl_backlog_first_byte_offset" = "repl_backlog_first_byte_offset", "Start of the backlog.";
    Gauge "redis_repl_backlog_history_bytes" = "repl_backlog_histlen", "Length of the backlog.";
    Gauge "redis_slave_priority" = "slave_priority", "The replica-priority directive.";
    Gauge "redis_replica_resyncs_full" = "sync_full", "Full syncs served.";
    Gauge "redis_replica_partial_resync_accepted" = "sync_partial_ok", "Partial resyncs served.";
    Gauge "redis_replica_partial_resync_denied" = "sync_partial_err", "Partial resyncs refused.";
    Counter "redis_net_repl_input_bytes_total" = "total_net_repl_input_bytes", "Bytes from the master.";
    Counter "redis_net_repl_output_bytes_total" = "total_net_repl_output_bytes", "Bytes to replicas.";
    Gauge "russet_sync_replication_guaranteed" = "sync_replication_guaranteed", "1 on a master that gives the guarantee.";
    Gauge "russet_sync_replication_member" = "sync_replication_member", "1 if this node is in the in-sync set.";
    Gauge "russet_sync_replication_replicas" = "sync_replication_replicas", "Replicas in the in-sync set.";
    Gauge "russet_sync_replication_voters" = "sync_replication_voters", "Voters that store the in-sync set.";
    Gauge "russet_sync_replication_uncommitted_bytes" = "sync_replication_uncommitted_bytes",
        "Writes that an in-sync replica has not acknowledged.";
    Counter "russet_sync_replication_commits_total" = "sync_replication_commits", "Committed batches of writes.";
    Counter "russet_sync_replication_commit_seconds_total" = "sync_replication_commit_usec" / 1e6,
        "Time that batches have waited for replicas.";
    Gauge "russet_sync_replication_commit_p50_seconds" = "sync_replication_commit_p50_usec" / 1e6,
        "Median of the recent commit latency.";
    Gauge "russet_sync_replication_commit_p99_seconds" = "sync_replication_commit_p99_usec" / 1e6,
        "99th percentile of the recent commit latency.";
    Counter "russet_sync_replication_replicas_added_total" = "sync_replication_replicas_added",
        "Replicas added to the in-sync set.";
    Counter "russet_sync_replication_replicas_dropped_total" = "sync_replication_replicas_dropped",
        "Replicas dropped from the in-sync set.";
    Counter "russet_sync_replication_clients_closed_total" = "sync_replication_clients_closed",
        "Connections closed because the outcome of their writes is unknown.";
    // Cluster
    Gauge "redis_cluster_enabled" = "cluster_enabled", "1 in cluster mode.";
    Gauge "redis_cluster_state" = "cluster_state", "1 if the cluster is up.";
    Gauge "redis_cluster_connections" = "cluster_connections", "Bus links.";
    Gauge "redis_cluster_known_nodes" = "cluster_known_nodes", "Known nodes.";
    Gauge "redis_cluster_size" = "cluster_size", "Masters with slots.";
    Gauge "redis_cluster_slots_assigned" = "cluster_slots_assigned", "Slots with an owner.";
    Gauge "redis_cluster_slots_ok" = "cluster_slots_ok", "Slots of healthy nodes.";
    Gauge "redis_cluster_slots_pfail" = "cluster_slots_pfail", "Slots of suspected nodes.";
    Gauge "redis_cluster_slots_fail" = "cluster_slots_fail", "Slots of failed nodes.";
    Gauge "redis_cluster_nodes_pfail" = "cluster_nodes_pfail", "Suspected nodes.";
    Gauge "redis_cluster_nodes_fail" = "cluster_nodes_fail", "Failed nodes.";
    Gauge "redis_cluster_voting_nodes_pfail" = "cluster_voting_nodes_pfail", "Suspected masters with slots.";
    Gauge "redis_cluster_voting_nodes_fail" = "cluster_voting_nodes_fail", "Failed masters with slots.";
    Gauge "redis_cluster_current_epoch" = "cluster_current_epoch", "The cluster's epoch.";
    Gauge "redis_cluster_my_epoch" = "cluster_my_epoch", "The shard's configuration epoch.";
    Counter "redis_cluster_messages_sent_total" = "cluster_stats_messages_sent", "Sent bus messages.";
    Counter "redis_cluster_messages_received_total" = "cluster_stats_messages_received", "Received bus messages.";
    Gauge "redis_cluster_slot_migration_active_tasks" = "cluster_slot_migration_active_tasks", "Running migrations.";
    Counter "redis_cluster_bus_auth_failures" = "cluster_bus_auth_failures", "Rejected bus links.";
    Gauge "redis_cluster_bus_unauthenticated_links" = "cluster_bus_unauthenticated_links",
        "Bus links without the secret.";
    // Sentinel
    Gauge "redis_sentinel_masters" = "sentinel_masters", "Monitored masters.";
    Gauge "redis_sentinel_tilt" = "sentinel_tilt", "1 in TILT mode.";
    Gauge "redis_sentinel_running_scripts" = "sentinel_running_scripts", "Running scripts.";
    Gauge "redis_sentinel_scripts_queue_length" = "sentinel_scripts_queue_length", "Queued scripts.";
};

/// The metrics of a replica, labelled with its master's address.
pub(super) const OF_REPLICAS: &[Metric] = metrics! {
    Gauge "redis_master_link_up" = "master_link_status", "1 if the link to the master is up.";
    Gauge "redis_master_sync_in_progress" = "master_sync_in_progress", "1 during a full sync.";
    Gauge "russet_safety_copy_failed" = "master_safety_copy_failed", "1 while a resync waits for a copy that cannot be saved.";
    Gauge "redis_master_last_io_seconds_ago" = "master_last_io_seconds_ago", "Time since the master sent data.";
    Gauge "redis_slave_repl_offset" = "slave_repl_offset", "Applied replication offset.";
};

pub(super) const LISTS: &[List] = &[
    List {
        prefix: "cmdstat_",
        labels: &[("cmd", Suffix)],
        metrics: metrics! {
            Counter "redis_commands_total" = "calls", "Calls by command.";
            Counter "redis_commands_duration_seconds_total" = "usec" / 1e6, "Execution time by command.";
            Counter "redis_commands_rejected_calls_total" = "rejected_calls", "Calls refused before execution.";
            Counter "redis_commands_failed_calls_total" = "failed_calls", "Calls that returned an error.";
        },
    },
    List {
        prefix: "errorstat_",
        labels: &[("err", Suffix)],
        metrics: metrics! {
            Counter "redis_errors_total" = "count", "Error replies by code.";
        },
    },
    List {
        prefix: "db",
        labels: &[("db", Name)],
        metrics: metrics! {
            Gauge "redis_db_keys" = "keys", "Keys.";
            Gauge "redis_db_keys_expiring" = "expires", "Keys with a TTL.";
            Gauge "redis_db_avg_ttl_seconds" = "avg_ttl" / 1e3, "Mean TTL.";
        },
    },
    List {
        prefix: "slave",
        labels: &[
            ("slave_ip", Attribute("ip")),
            ("slave_port", Attribute("port")),
            ("slave_state", Attribute("state")),
        ],
        metrics: metrics! {
            Gauge "redis_connected_slave_offset_bytes" = "offset", "A replica's acknowledged offset.";
            Gauge "redis_connected_slave_lag_seconds" = "lag", "Time since a replica's last acknowledgement.";
        },
    },
    List {
        prefix: "master",
        labels: &[("master_name", Attribute("name")), ("master_address", Attribute("address"))],
        metrics: metrics! {
            Gauge "redis_sentinel_master_slaves" = "slaves", "Known replicas of a master.";
            Gauge "redis_sentinel_master_sentinels" = "sentinels", "Known sentinels of a master.";
        },
    },
    List {
        prefix: "master",
        labels: &[
            ("master_name", Attribute("name")),
            ("master_address", Attribute("address")),
            ("master_status", Attribute("status")),
        ],
        metrics: metrics! {
            Gauge "redis_sentinel_master_status" = "status", "1 if a monitored master is up.";
        },
    },
    List {
        prefix: "spike_",
        labels: &[("event_name", Suffix)],
        metrics: metrics! {
            Gauge "redis_latency_spike_last" = "at", "Unix time of the last latency event.";
            Gauge "redis_latency_spike_duration_seconds" = "ms" / 1e3, "Duration of the last latency event.";
        },
    },
    List {
        prefix: "mem_account_",
        labels: &[("account", Suffix)],
        metrics: metrics! {
            Gauge "russet_memory_account_bytes" = "used", "Memory of the data, of all working memory, or of one account.";
            Gauge "russet_memory_account_budget_bytes" = "budget", "The budget of an account; 0 is no limit.";
        },
    },
    List {
        prefix: "stall_",
        labels: &[("cause", Suffix)],
        metrics: metrics! {
            Counter "russet_stalls_total" = "count", "Event loop iterations over 1 ms.";
            Counter "russet_stall_seconds_total" = "usec" / 1e6, "Total duration of stalls.";
            Gauge "russet_stall_max_seconds" = "worst_usec" / 1e6, "Longest stall since the last reset.";
        },
    },
    List {
        prefix: "io_thread_",
        labels: &[("thread", Suffix)],
        metrics: metrics! {
            Counter "russet_thread_busy_seconds_total" = "busy_usec" / 1e6, "Busy time; thread 0 is the main thread.";
        },
    },
    List {
        prefix: "exports_",
        labels: &[("result", Suffix)],
        metrics: metrics! {
            Counter "russet_slot_migrations_total" = "count", "Finished atomic slot migrations from this node.";
        },
    },
];
