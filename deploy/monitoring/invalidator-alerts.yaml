# Prometheus alerting rules for `russet invalidator run --http ADDR`. Give the instances of one file the same `job`.
# See "Monitoring" in docs/applications/invalidator.md.
groups:
  - name: russet-invalidator
    rules:
      - alert: RussetInvalidatorNotWorking
        expr: |
          max by (job) (max_over_time(russet_invalidator_working[1d]))
          unless max by (job) (russet_invalidator_working) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No instance of {{ $labels.job }} follows the database, so the cache serves old rows"
          description: Read the invalidator's log. If it is retired, run `russet invalidator drop` to free the slot.
      - alert: RussetInvalidatorNotReady
        expr: russet_invalidator_ready == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The checkpoints of {{ $labels.instance }} are missing or more than 30 s behind"
          description: /readyz names the cause, and the log has its details. Run `russet invalidator check`.
      # Lower this below max_slot_wal_keep_size, at which the slot is lost and all prefixes are purged.
      - alert: RussetInvalidatorRetainsLog
        expr: russet_invalidator_retained_log_bytes > 5e9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The database retains {{ $value | humanize }}B of log for {{ $labels.instance }}"
          description: A master of the cache or a read replica is down, or a transaction has been open for long.
      - alert: RussetInvalidatorPurgesOften
        expr: sum by (job, table, cause) (increase(russet_invalidator_purges_total[15m])) > 5
        labels: { severity: warning }
        annotations:
          summary: "The keys of {{ $labels.table }} are purged repeatedly, because of {{ $labels.cause }}"
          description: Each purge empties the rule's prefixes. Run `russet invalidator check`.
      - alert: RussetInvalidatorFindsNoKeys
        expr: |
          sum by (job, rule, table) (increase(russet_invalidator_deletions_total[1d])) > 1000
          and sum by (job, rule, table) (increase(russet_invalidator_hits_total[1d])) == 0
        labels: { severity: warning }
        annotations:
          summary: "No deletion for {{ $labels.table }} has found a key for a day"
          description: A template may be misspelled, or the application has changed its keys. Run `russet invalidator check`.
