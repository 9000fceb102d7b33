# Tests of the alert rules with the defaults of Prometheus, which scrapes and evaluates once a minute,
# and of metrics-exporter-prometheus, whose histograms have no buckets. `_` is a missing sample.
rule_files: [../alerts.yml]
evaluation_interval: 1m

tests:
  - name: busy service with a few slow waits, a short outage and a few changes of the leader
    interval: 1m
    input_series:
      - { series: 'znode_connected{job="web"}', values: 1x4 0 0 1x23 }
      - { series: 'znode_requests_denied_total{job="web"}', values: 0x4 1 3x24 }
      - { series: 'znode_leader{job="web", path="/a"}', values: 1x4 0 0 1x23 }
      - { series: 'znode_leader_terms_total{job="web", path="/a"}', values: 1x4 2+2x2 6x22 }
      - { series: 'znode_lock_long_waiters{job="web"}', values: 0x4 1 0x24 }
      - { series: 'znode_lock_wait_seconds_count{job="web"}', values: 0+1500x30 }
      - { series: 'znode_lock_wait_seconds_sum{job="web"}', values: 0+20x30 }
      - { series: 'znode_lock_stuck_waits_total{job="web"}', values: 0x14 4x15 }
      - { series: 'znode_queue_item_age_seconds_sum{job="web"}', values: 0+200x30 }
      - { series: 'znode_queue_item_age_seconds_count{job="web"}', values: 3+400x30 }
      - { series: 'znode_queue_deliveries_total{job="web"}', values: 0+400x30 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[30m])', eval_time: 30m, exp_samples: [] }

  - name: each call waits for ten seconds, and gets its lock
    interval: 1m
    input_series:
      - { series: 'znode_lock_wait_seconds_count{job="web"}', values: 0+6x30 }
      - { series: 'znode_lock_wait_seconds_sum{job="web"}', values: 0+60x30 }
      - { series: 'znode_lock_stuck_waits_total{job="web"}', values: 0x30 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[30m])', eval_time: 30m, exp_samples: [] }

  - name: each call waits for a dead waiter's session, in a crash loop and after a single crash
    interval: 1m
    input_series:
      - { series: 'znode_lock_wait_seconds_count{job="loop"}', values: 0+2x3 _ 10+2x5 }
      - { series: 'znode_lock_wait_seconds_sum{job="loop"}', values: 0+62x3 _ 310+62x5 }
      - { series: 'znode_lock_stuck_waits_total{job="loop"}', values: 0x10 }
      - { series: 'znode_lock_wait_seconds_count{job="once"}', values: 0 0 1x8 }
      - { series: 'znode_lock_wait_seconds_sum{job="once"}', values: 0 0 31x8 }
      - { series: 'znode_lock_stuck_waits_total{job="once"}', values: 0x10 }
    promql_expr_test:
      - expr: count by (alertname, job) (count_over_time(ALERTS{alertstate="firing"}[10m]))
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="ZnodeLockStuck", job="loop"}', value: 1 }

  - name: a process has no session, and no replica leads
    interval: 1m
    input_series:
      - { series: 'znode_connected{job="web"}', values: 1 0 _ 0x5 }
      - { series: 'znode_leader{job="web", path="/a"}', values: 1 0 _ 0x5 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 3m
        exp_samples:
          - { labels: 'ALERTS{alertname="ZnodeNoSession", alertstate="firing", job="web"}', value: 1 }
          - { labels: 'ALERTS{alertname="ZnodeNoLeader", alertstate="firing", job="web", path="/a"}', value: 1 }

  # Real scrapes do not coincide with the evaluations, so a range has one sample less.
  - name: a recipe repeats a denied request about once a minute
    interval: 61s
    input_series:
      - { series: 'znode_requests_denied_total{job="web"}', values: 0 1 2 2 3 4 _ 6 7 8 9 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 9m
        exp_samples:
          - { labels: 'ALERTS{alertname="ZnodeRequestsDenied", alertstate="firing", job="web"}', value: 1 }

  - name: the leader changes twice a minute
    interval: 1m
    input_series:
      - { series: 'znode_leader_terms_total{job="web", path="/a"}', values: 0+2x3 _ 10+2x5 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 7m
        exp_samples:
          - { labels: 'ALERTS{alertname="ZnodeLeaderFlapping", alertstate="firing", job="web", path="/a"}', value: 1 }

  - name: one call hangs
    interval: 1m
    input_series:
      - { series: 'znode_lock_long_waiters{job="web"}', values: 0 1 1 _ 1x5 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 5m
        exp_samples:
          - { labels: 'ALERTS{alertname="ZnodeLockStuck", alertstate="firing", job="web"}', value: 1 }

  - name: all calls for one lock time out while others get their locks
    interval: 1m
    input_series:
      - { series: 'znode_lock_wait_seconds_count{job="web"}', values: 0+1500x10 }
      - { series: 'znode_lock_wait_seconds_sum{job="web"}', values: 0+20x10 }
      - { series: 'znode_lock_stuck_waits_total{job="web"}', values: 0 1 2 _ 4+1x6 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 5m
        exp_samples:
          - { labels: 'ALERTS{alertname="ZnodeLockStuck", alertstate="firing", job="web"}', value: 1 }

  - name: workers get old items, or hang with theirs
    interval: 1m
    input_series:
      - { series: 'znode_queue_item_age_seconds_sum{job="late"}', values: 0+6000x3 _ 30000+6000x6 }
      - { series: 'znode_queue_item_age_seconds_count{job="late"}', values: 0+10x3 _ 50+10x6 }
      - { series: 'znode_queue_deliveries_total{job="late"}', values: 0+10x3 _ 50+10x6 }
      - { series: 'znode_queue_item_age_seconds_count{job="hung"}', values: 10x10 }
      - { series: 'znode_queue_deliveries_total{job="hung"}', values: 7x10 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 7m
        exp_samples:
          - { labels: 'ALERTS{alertname="ZnodeQueueLate", alertstate="firing", job="late"}', value: 1 }
          - { labels: 'ALERTS{alertname="ZnodeQueueLate", alertstate="firing", job="hung"}', value: 1 }
