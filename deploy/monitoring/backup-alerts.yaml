# Prometheus alerting rules for daily backups. For another schedule, change the 26 hours.
# The label `cluster` is optional. It distinguishes sites or Kubernetes clusters that report to one Prometheus.
# The rules miss a CronJob whose name lacks "russet". See "Monitoring backups" in docs/operations/backups.md.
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
      # RussetBackupLate cannot fire without its series. A timer that is retired on purpose needs a silence for 7 days.
      - alert: RussetBackupVanished
        expr: |
          max_over_time(russet_backup_last_success_timestamp_seconds[7d])
          unless on (cluster, instance, directory) russet_backup_last_success_timestamp_seconds
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} no longer reports its backups"
          description: The machine or node_exporter is down, or METRICS_FILE or its link was removed.
      # From kube-state-metrics: each Job of a backup CronJob that has succeeded within 26 hours, even a deleted one.
      - record: job_name:russet_backup_job_succeeded:26h
        expr: |
          label_replace(
            max_over_time(kube_job_owner{owner_kind="CronJob", owner_name=~".*russet.*-backup"}[26h]),
            "cronjob", "$1", "owner_name", "(.*)"
          )
          and on (cluster, namespace, job_name)
            time() - max_over_time(kube_job_status_completion_time[26h]) <= 26 * 3600
      # A CronJob that has never succeeded is measured from its creation. Kubernetes counts a restore as a success of
      # the CronJob, so the second part requires a Job that was scheduled, or whose name begins with "backup-".
      - alert: RussetBackupJobLate
        expr: |
          time() - (
            kube_cronjob_status_last_successful_time{cronjob=~".*russet.*-backup"}
            or kube_cronjob_created{cronjob=~".*russet.*-backup"}
          ) > 26 * 3600
          or (
            time() - kube_cronjob_created{cronjob=~".*russet.*-backup"} > 26 * 3600
            and on (cluster, namespace, cronjob) job_name:russet_backup_job_succeeded:26h
            unless on (cluster, namespace, cronjob)
              job_name:russet_backup_job_succeeded:26h{job_name=~".*russet.*-backup-[0-9]+|backup-.*"}
          )
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.cronjob }} has had no successful backup for 26 hours"
          description: The backup or its upload fails, or the CronJob is suspended. Read the log of its last Job.
      # The other labels of these series change when kube-state-metrics restarts.
      - alert: RussetBackupJobVanished
        expr: |
          max by (cluster, namespace, cronjob) (max_over_time(kube_cronjob_created{cronjob=~".*russet.*-backup"}[7d]))
          unless on (cluster, namespace, cronjob) kube_cronjob_created
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.cronjob }} no longer reports its backups"
          description: The CronJob was deleted, as by an upgrade without backup.enabled, or kube-state-metrics is down.
      - alert: RussetBackupUnmonitored
        expr: |
          absent(russet_backup_last_success_timestamp_seconds)
          and absent(kube_cronjob_created{cronjob=~".*russet.*-backup"})
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: No schedule of backups reports to Prometheus
          description: Check METRICS_FILE and node_exporter, or kube-state-metrics and the CronJob's name in these rules.
