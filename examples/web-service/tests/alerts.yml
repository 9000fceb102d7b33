# Tests of the alert rules with their real durations, and a scrape every 15 seconds:
# `promtool test rules alerts.yml`.
rule_files: [../alerts.yml]
evaluation_interval: 15s

tests:
  - name: busy service with a few slow waits, a short outage and a few changes of the leader
    interval: 15s
    input_series:
      - { series: 'znode_connected{job="web"}', values: 1x20 0x4 1x60 }
      - { series: 'znode_requests_denied_total{job="web"}', values: 0x20 3x60 }
      - { series: 'znode_leader{job="web", path="/a"}', values: 1x20 0x4 1x60 }
      - { series: 'znode_leader_terms_total{job="web", path="/a"}', values: 1x20 2+1x3 5x60 }
      - { series: 'znode_lock_long_waiters{job="web"}', values: 0x20 1x4 0x60 }
      - { series: 'znode_lock_wait_seconds_count{job="web"}', values: 0+1500x80 }
      - { series: 'znode_lock_wait_seconds_sum{job="web"}', values: 0+20x80 }
      - { series: 'znode_lock_wait_seconds_bucket{job="web", le="2.5"}', values: 0+1499x80 }
      - { series: 'znode_lock_stuck_waits_total{job="web"}', values: 0x20 4x60 }
      - { series: 'znode_queue_item_age_seconds_sum{job="web"}', values: 0+50x80 }
      - { series: 'znode_queue_item_age_seconds_count{job="web"}', values: 3+100x80 }
      - { series: 'znode_queue_deliveries_total{job="web"}', values: 0+100x80 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[20m])', eval_time: 20m, exp_samples: [] }

  - name: one call hangs while others get their locks
    interval: 15s
    input_series:
      - { series: 'znode_lock_long_waiters{job="web"}', values: 0x3 1x40 }
      - { series: 'znode_lock_wait_seconds_count{job="web"}', values: 0+1500x40 }
      - { series: 'znode_lock_wait_seconds_bucket{job="web", le="2.5"}', values: 0+1500x40 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 6m
        exp_samples:
          - { labels: 'ALERTS{alertname="ZnodeLockStuck", alertstate="firing", job="web"}', value: 1 }

  - name: all calls for one lock time out while others get their locks
    interval: 15s
    input_series:
      - { series: 'znode_lock_long_waiters{job="web"}', values: 0x40 }
      - { series: 'znode_lock_wait_seconds_count{job="web"}', values: 0+1500x40 }
      - { series: 'znode_lock_wait_seconds_sum{job="web"}', values: 0+20x40 }
      - { series: 'znode_lock_stuck_waits_total{job="web"}', values: 0x3 1+1x36 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 6m
        exp_samples:
          - { labels: 'ALERTS{alertname="ZnodeLockStuck", alertstate="firing", job="web"}', value: 1 }

  - name: workers hang with their items, and an idle service has none
    interval: 15s
    input_series:
      - { series: 'znode_queue_item_age_seconds_count{job="hung"}', values: 10x40 }
      - { series: 'znode_queue_deliveries_total{job="hung", outcome="acked"}', values: 7x40 }
      - { series: 'znode_queue_item_age_seconds_count{job="idle"}', values: 10x40 }
      - { series: 'znode_queue_deliveries_total{job="idle", outcome="acked"}', values: 7x40 }
      - { series: 'znode_queue_deliveries_total{job="idle", outcome="returned"}', values: 3x40 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 10m
        exp_samples:
          - { labels: 'ALERTS{alertname="ZnodeQueueLate", alertstate="firing", job="hung"}', value: 1 }
