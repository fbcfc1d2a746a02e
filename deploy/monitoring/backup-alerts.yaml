# Prometheus alerting rules for daily backups. For another schedule, change the 26 hours.
groups:
  - name: russet-backups
    rules:
      # From node_exporter's text file collector. The time is 0 until a run of the systemd timer has succeeded.
      # A time far in the future comes from a wrong clock, and must not silence the alert.
      - alert: RussetBackupLate
        expr: abs(time() - russet_backup_last_success_timestamp_seconds) > 26 * 3600
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} has had no successful backup for 26 hours"
          description: The backup or its upload fails, or the timer is off. Read `journalctl -u russet-backup`.
      # From kube-state-metrics. A CronJob that has never succeeded is measured from its creation.
      - alert: RussetBackupJobLate
        expr: |
          time() - (
            kube_cronjob_status_last_successful_time{cronjob=~".*russet.*-backup"}
            or kube_cronjob_created{cronjob=~".*russet.*-backup"}
          ) > 26 * 3600
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.cronjob }} has had no successful backup for 26 hours"
          description: The backup or its upload fails, or the CronJob is suspended. Read the log of its last Job.
      - alert: RussetBackupUnmonitored
        expr: |
          absent(russet_backup_last_success_timestamp_seconds)
          and absent(kube_cronjob_created{cronjob=~".*russet.*-backup"})
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: No schedule of backups reports to Prometheus
          description: Check METRICS_FILE and node_exporter, or kube-state-metrics and the CronJob's name in these rules.
