# Prometheus alerting rules. They assume one scrape job per cluster, with "russet" in its name.
groups:
  - name: russet
    rules:
      - alert: RussetDown
        expr: up{job=~".*russet.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: Check the process and its log.
      - alert: RussetEventLoopBlocked
        expr: russet_event_loop_blocked_seconds > 5
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} executes no commands"
          description: A slow command or disk blocks it. Afterwards, read SLOWLOG GET and INFO stalls.
      - alert: RussetOverloaded
        expr: avg_over_time(russet_overloaded[2m]) > 0.5
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} receives more requests than it can execute"
          description: Read INFO commandstats for the costly commands. Reduce the load, set user-limit, or add shards.
      - alert: RussetClusterDown
        expr: min by (job) (redis_cluster_state) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "A node of {{ $labels.job }} reports that its cluster is down"
          description: Run `russet cluster check`.
      - alert: RussetSentinelMasterDown
        expr: max by (job, master_name) (redis_sentinel_master_status) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Master {{ $labels.master_name }} is down and was not replaced"
          description: Run SENTINEL CKQUORUM and check the replicas.
      - alert: RussetPersistenceFailing
        expr: redis_rdb_last_bgsave_status * redis_aof_last_write_status * redis_aof_last_bgrewrite_status == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot write its data files"
          description: It may refuse writes. Check free disk space, the memory limit and the log.
      - alert: RussetStateFileFailing
        expr: russet_state_file_last_write_status == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot write a state file"
          description: This can prevent a failover. The log names the file. Free disk space, or fix the permissions.
      - alert: RussetStateFileReserveMissing
        expr: russet_state_file_reserve_status == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reserve disk space for its state files"
          description: A full disk can prevent a failover. Free disk space, or fix the permissions.
      - alert: RussetReplicaDiverged
        expr: increase(redis_unexpected_error_replies[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} could not apply a command from its master or AOF"
          description: The log names the command. Force a full sync.
      - alert: RussetSafetyCopyFailing
        expr: russet_safety_copy_failed == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has data that its master has lost, and cannot save them"
          description: Free disk space in its dir. Until then, it serves no reads and does not resync.
      - alert: RussetFailover
        expr: max by (job) (increase(russet_failovers_total[10m])) > 0
        labels: { severity: info }
        annotations:
          summary: "A replica in cluster {{ $labels.job }} was promoted"
          description: The console's Topology page has the timeline.
      - alert: RussetNoReplica
        expr: >-
          redis_connected_slaves == 0 and redis_cluster_enabled == 1
          and on (job, instance) redis_instance_info{role="master"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Master {{ $labels.instance }} has no replica"
          description: Restart its replica, or add one with `russet cluster add-node`.
      - alert: RussetMastersCrowdedInZone
        # The second condition holds if an even spread would leave every zone with less than half of the masters.
        expr: >-
          sum by (job, availability_zone) (russet_zone_masters)
          >= on (job) group_left max by (job) (redis_cluster_size) / 2
          and on (job)
          ceil(max by (job) (redis_cluster_size) / count by (job) (sum by (job, availability_zone) (russet_zone_masters)))
          < max by (job) (redis_cluster_size) / 2
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Zone {{ $labels.availability_zone }} has at least half of the masters of {{ $labels.job }}"
          description: Its loss would stop the cluster. Run `russet cluster spread`.
      - alert: RussetReplicaDisconnected
        expr: redis_master_link_up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not in sync with its master"
          description: Read INFO replication and the logs of both nodes.
      - alert: RussetOutsideInSyncSet
        expr: russet_sync_replication_member == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is outside its shard's in-sync set"
          description: It cannot serve as a master. Read sync_replication_reason in INFO replication.
      - alert: RussetReplicaLagging
        expr: russet_replica_lag_bytes > 16 * 1024 * 1024
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A replica of {{ $labels.instance }} is {{ $value | humanize1024 }}B behind"
          description: A failover could lose these writes. Check the replica's CPU and network.
      - alert: RussetMemoryNearlyFull
        expr: >-
          (redis_memory_used_bytes - redis_mem_not_counted_for_eviction_bytes) / (redis_memory_max_bytes > 0) > 0.9
          and on (job, instance) redis_instance_info{maxmemory_policy="noeviction"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of maxmemory"
          description: Writes fail at the limit. Raise it, add a shard or choose an eviction policy.
      - alert: RussetConnectionsRejected
        expr: increase(redis_rejected_connections_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses connections"
          description: Check maxclients, the open file limit and protected mode.
      - alert: RussetMainThreadSaturated
        expr: rate(russet_thread_busy_seconds_total{thread="0"}[5m]) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The main thread of {{ $labels.instance }} is saturated"
          description: Look for hot keys and slow commands, raise io-threads or add a shard.
      - alert: RussetSlotMigrationFailed
        expr: increase(russet_slot_migrations_total{result="failed"}[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A slot migration from {{ $labels.instance }} failed"
          description: CLUSTER GETSLOTMIGRATIONS reports the cause.
      - alert: RussetCertificateExpiring
        expr: russet_tls_certificate_expiry_seconds < 14 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 14 days"
          description: Renew the file and reload it.
      - alert: RussetAuditLogGap
        expr: increase(russet_audit_log_dropped_events_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "The audit log of {{ $labels.instance }} has dropped events"
          description: Check its disk or syslog, and look for a flood of logins or denials.
      - alert: RussetAuditLogStalled
        expr: russet_audit_log_pending_bytes > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log"
          description: Check its disk or syslog. Events are dropped once the queue is full.
