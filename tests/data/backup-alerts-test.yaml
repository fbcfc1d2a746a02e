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
  - name: no metrics
    interval: 5m
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - { labels: '{alertname="RussetBackupUnmonitored"}', value: 1 }
