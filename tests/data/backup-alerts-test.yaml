# Input of `promtool test rules`. Its clock starts at 0.
rule_files: [../../deploy/monitoring/backup-alerts.yaml]
evaluation_interval: 5m
tests:
  - name: the timer
    interval: 5m
    input_series:
      - { series: 'russet_backup_last_success_timestamp_seconds{directory="daily"}', values: 3600x299 90000x99 }
      - { series: 'russet_backup_last_success_timestamp_seconds{directory="late"}', values: 3600x399 }
      - { series: 'russet_backup_last_success_timestamp_seconds{directory="never"}', values: 0x399 }
      - { series: 'russet_backup_last_success_timestamp_seconds{directory="future"}', values: 9000000x399 }
    promql_expr_test:
      - expr: count by (alertname, directory) (ALERTS{alertstate="firing"})
        eval_time: 28h
        exp_samples:
          - { labels: '{alertname="RussetBackupLate", directory="late"}', value: 1 }
          - { labels: '{alertname="RussetBackupLate", directory="never"}', value: 1 }
          - { labels: '{alertname="RussetBackupLate", directory="future"}', value: 1 }
      - { expr: 'ALERTS{directory="late"}', eval_time: 26h, exp_samples: [] }
  - name: the chart
    interval: 5m
    input_series:
      - { series: 'kube_cronjob_created{cronjob="daily-russet-backup"}', values: 0x399 }
      - { series: 'kube_cronjob_status_last_successful_time{cronjob="daily-russet-backup"}', values: 3600x299 90000x99 }
      - { series: 'kube_cronjob_created{cronjob="late-russet-backup"}', values: 0x399 }
      - { series: 'kube_cronjob_status_last_successful_time{cronjob="late-russet-backup"}', values: 3600x399 }
      - { series: 'kube_cronjob_created{cronjob="never-russet-backup"}', values: 0x399 }
      - { series: 'kube_cronjob_created{cronjob="new-russet-backup"}', values: _x300 90000x99 }
      - { series: 'kube_cronjob_created{cronjob="postgres-backup"}', values: 0x399 }
    promql_expr_test:
      - expr: count by (alertname, cronjob) (ALERTS{alertstate="firing"})
        eval_time: 28h
        exp_samples:
          - { labels: '{alertname="RussetBackupJobLate", cronjob="late-russet-backup"}', value: 1 }
          - { labels: '{alertname="RussetBackupJobLate", cronjob="never-russet-backup"}', value: 1 }
      - { expr: ALERTS, eval_time: 25h, exp_samples: [] }
  - name: one of several schedules vanishes
    interval: 5m
    input_series:
      - { series: 'russet_backup_last_success_timestamp_seconds{instance="stays", directory="d"}', values: 0x60 }
      - { series: 'russet_backup_last_success_timestamp_seconds{instance="vanishes", directory="d"}', values: 0x12 }
      - { series: 'russet_backup_last_success_timestamp_seconds{instance="reboots", directory="d"}', values: 0x41 _x8 0x9 }
      - { series: 'russet_backup_last_success_timestamp_seconds{instance="relabeled", team="a"}', values: 0x12 }
      - { series: 'russet_backup_last_success_timestamp_seconds{instance="relabeled", team="b"}', values: _x12 0x48 }
      - { series: 'kube_cronjob_created{namespace="stays", cronjob="russet-backup", instance="old"}', values: 0x12 }
      - { series: 'kube_cronjob_created{namespace="stays", cronjob="russet-backup", instance="new"}', values: _x12 0x48 }
      - { series: 'kube_cronjob_created{namespace="vanishes", cronjob="russet-backup"}', values: 0x12 }
      - { series: 'kube_cronjob_created{namespace="vanishes", cronjob="postgres-backup"}', values: 0x12 }
    promql_expr_test:
      - expr: count by (alertname, instance, namespace) (ALERTS{alertstate="firing"})
        eval_time: 4h
        exp_samples:
          - { labels: '{alertname="RussetBackupVanished", instance="vanishes"}', value: 1 }
          - { labels: '{alertname="RussetBackupJobVanished", namespace="vanishes"}', value: 1 }
  # Each CronJob last succeeded at 20 h: one by a restore, and the other by a manual backup.
  - name: a restore is no backup
    interval: 5m
    input_series:
      - { series: 'kube_cronjob_created{namespace="restore", cronjob="russet-backup"}', values: 0x599 }
      - series: kube_cronjob_status_last_successful_time{namespace="restore", cronjob="russet-backup"}
        values: 3600x239 72000x359
      - series: kube_job_owner{namespace="restore", job_name="russet-backup-60", owner_kind="CronJob", owner_name="russet-backup"}
        values: 1x599
      - { series: 'kube_job_status_completion_time{namespace="restore", job_name="russet-backup-60"}', values: _x12 3600x587 }
      # This Job is deleted after an hour.
      - series: kube_job_owner{namespace="restore", job_name="restore-1", owner_kind="CronJob", owner_name="russet-backup"}
        values: _x240 1x12
      - { series: 'kube_job_status_completion_time{namespace="restore", job_name="restore-1"}', values: _x240 72000x12 }

      - { series: 'kube_cronjob_created{namespace="manual", cronjob="russet-backup"}', values: 0x599 }
      - series: kube_cronjob_status_last_successful_time{namespace="manual", cronjob="russet-backup"}
        values: _x240 72000x359
      - series: kube_job_owner{namespace="manual", job_name="backup-1", owner_kind="CronJob", owner_name="russet-backup"}
        values: _x240 1x359
      - { series: 'kube_job_status_completion_time{namespace="manual", job_name="backup-1"}', values: _x240 72000x359 }
    promql_expr_test:
      # The last backup, at 1 h, is recent enough.
      - { expr: ALERTS, eval_time: 26h55m, exp_samples: [] }
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 28h
        exp_samples:
          - { labels: '{alertname="RussetBackupJobLate", namespace="restore"}', value: 1 }
      # The alert does not resolve when the restore is 26 hours old.
      - expr: count_over_time(ALERTS{alertstate="firing", namespace="restore"}[20h1m]) > bool 240
        eval_time: 48h
        exp_samples:
          - labels: '{alertname="RussetBackupJobLate", alertstate="firing", cronjob="russet-backup", namespace="restore", severity="warning"}'
            value: 1
  - name: no metrics
    interval: 5m
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - { labels: '{alertname="RussetBackupUnmonitored"}', value: 1 }
