# Input of `promtool test rules`. Only the job `healthy` has no alert.
rule_files: [../../deploy/monitoring/invalidator-alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - { series: 'russet_invalidator_working{job="healthy", instance="a"}', values: 1x10 0x20 }
      - { series: 'russet_invalidator_working{job="healthy", instance="b"}', values: 0x10 1x20 }
      - { series: 'russet_invalidator_ready{job="healthy"}', values: 1x27 0 0 1 }
      - { series: 'russet_invalidator_retained_log_bytes{job="healthy"}', values: 1e8x30 }
      - { series: 'russet_invalidator_purges_total{job="healthy"}', values: 0x20 1x10 }
      - { series: 'russet_invalidator_deletions_total{job="healthy"}', values: 0+100x30 }
      - { series: 'russet_invalidator_hits_total{job="healthy"}', values: 0+1x30 }
      - { series: 'russet_invalidator_working{job="vanished"}', values: 1x10 }
      - { series: 'russet_invalidator_working{job="faulty"}', values: 0x30 }
      - { series: 'russet_invalidator_ready{job="faulty"}', values: 0x30 }
      - { series: 'russet_invalidator_retained_log_bytes{job="faulty"}', values: 6e9x30 }
      - { series: 'russet_invalidator_purges_total{job="faulty"}', values: 0+1x30 }
      - { series: 'russet_invalidator_deletions_total{job="faulty"}', values: 0+100x30 }
      - { series: 'russet_invalidator_hits_total{job="faulty"}', values: 0x30 }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{job="vanished"}', value: 1 }
          - { labels: '{job="faulty"}', value: 5 }
