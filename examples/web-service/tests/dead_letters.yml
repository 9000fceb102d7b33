# Tests of the alert for dead letters, with a scrape once a minute. `_` is a missing sample.
rule_files: [../alerts.yml]
evaluation_interval: 1m

tests:
  - name: one item is moved, and the alert ends ten minutes later
    interval: 1m
    input_series:
      - { series: 'znode_queue_deliveries_total{job="web", instance="a", outcome="dead_lettered"}', values: 0x20 _ 1x20 }
      - { series: 'znode_queue_deliveries_total{job="web", instance="b", outcome="dead_lettered"}', values: 0x42 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 20m, exp_samples: [] }
      - expr: ALERTS
        eval_time: 22m
        exp_samples:
          - { labels: 'ALERTS{alertname="ZnodeDeadLetters", alertstate="firing", job="web"}', value: 1 }
      - { expr: ALERTS, eval_time: 33m, exp_samples: [] }

  - name: a new process moves an item before its first scrape
    interval: 1m
    input_series:
      - { series: 'znode_queue_deliveries_total{job="web", instance="a", outcome="dead_lettered"}', values: _x20 1x20 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 22m
        exp_samples:
          - { labels: 'ALERTS{alertname="ZnodeDeadLetters", alertstate="firing", job="web"}', value: 1 }
      - { expr: ALERTS, eval_time: 33m, exp_samples: [] }

  - name: items are returned, and a process with old dead letters misses scrapes and restarts
    interval: 1m
    input_series:
      - { series: 'znode_queue_deliveries_total{job="web", outcome="returned"}', values: 0+50x60 }
      - { series: 'znode_queue_deliveries_total{job="web", outcome="dead_lettered"}', values: 3x25 stale _ 3x20 0x11 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[45m])', eval_time: 60m, exp_samples: [] }
