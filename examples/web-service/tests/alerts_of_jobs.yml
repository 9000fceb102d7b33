# Tests of the alert on periodic jobs, with a scrape once a minute. The time begins at 0, and each
# hourly job is first due after ten minutes.
rule_files: [../alerts.yml]
evaluation_interval: 1m

tests:
  - name: healthy job whose attempt takes 28 of its 30 minutes, after one that has failed
    interval: 1m
    input_series:
      - { series: 'znode_job_due_timestamp_seconds{job="web", instance="a", path="/j"}', values: 600x38 4200x30 }
      - { series: 'znode_job_timeout_seconds{job="web", instance="a", path="/j"}', values: 1800x69 }
      - { series: 'znode_job_attempts_total{job="web", instance="a", path="/j", outcome="done"}', values: 0x38 1x30 }
      - { series: 'znode_job_attempts_total{job="web", instance="b", path="/j", outcome="error"}', values: 0x10 1x58 }
      # This replica has no session, and never learns of the progress.
      - { series: 'znode_job_due_timestamp_seconds{job="web", instance="c", path="/j"}', values: 600x69 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[69m])', eval_time: 69m, exp_samples: [] }

  - name: healthy job with periods shorter than a scrape, and a replica that always fails
    interval: 1m
    input_series:
      - { series: 'znode_job_due_timestamp_seconds{job="web", path="/j"}', values: -55+60x30 }
      - { series: 'znode_job_timeout_seconds{job="web", path="/j"}', values: 5x30 }
      - { series: 'znode_job_attempts_total{job="web", path="/j", outcome="error"}', values: 0+6x30 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS[30m])', eval_time: 30m, exp_samples: [] }

  - name: job keeps failing long before its timeout, and recovers
    interval: 1m
    input_series:
      - { series: 'znode_job_due_timestamp_seconds{job="web", path="/j"}', values: 600x24 4200x5 }
      - { series: 'znode_job_timeout_seconds{job="web", path="/j"}', values: 1800x30 }
      - { series: 'znode_job_attempts_total{job="web", path="/j", outcome="error"}', values: 0x10 6+1x13 19x5 }
    alert_rule_test:
      - eval_time: 20m
        alertname: ZnodeJobOverdue
        exp_alerts:
          - exp_labels: { job: web, path: /j }
            exp_annotations:
              summary: The job /j is overdue by 10m 0s
              description: Search the logs for "an attempt of a job has failed", which has the error.
      - { eval_time: 25m, alertname: ZnodeJobOverdue, exp_alerts: [] }

  - name: two replicas take turns at attempts that fail after eight of their 180 minutes
    interval: 1m
    input_series:
      - { series: 'znode_job_due_timestamp_seconds{job="web", instance="a", path="/j"}', values: 600x60 }
      - { series: 'znode_job_timeout_seconds{job="web", instance="a", path="/j"}', values: 10800x60 }
      - { series: 'znode_job_attempts_total{job="web", instance="a", path="/j", outcome="error"}', values: 0x17 1x15 2x15 3x10 }
      - { series: 'znode_job_attempts_total{job="web", instance="b", path="/j", outcome="error"}', values: 0x25 1x15 2x15 3x2 }
    promql_expr_test:
      # It fires five minutes after the second failure, and without a gap.
      - expr: count_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="ZnodeJobOverdue", alertstate="firing", job="web", path="/j"}', value: 30 }

  - name: no attempt ends, because the runner hangs or the clock of the servers is behind
    interval: 1m
    input_series:
      - { series: 'znode_job_due_timestamp_seconds{job="web", path="/j"}', values: 600x50 }
      - { series: 'znode_job_timeout_seconds{job="web", path="/j"}', values: 1800x50 }
      - { series: 'znode_job_attempts_total{job="web", path="/j", outcome="error"}', values: 0x50 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 50m
        exp_samples:
          - { labels: 'ALERTS{alertname="ZnodeJobOverdue", alertstate="firing", job="web", path="/j"}', value: 1 }
