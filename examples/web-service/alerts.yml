# Alert rules for Prometheus, for any service that uses znode with its feature `metrics`. List this
# file under `rule_files`, and scrape all replicas of a service as one `job`.
#
# The rules need a scrape at least once a minute, and no buckets of histograms. Each range spans three
# scrapes or more, so that it has a rate even if one of them fails.
#
#   promtool test rules tests/*.yml
groups:
  - name: znode
    rules:
      - alert: ZnodeNoSession
        expr: znode_connected == 0
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} has no connection to a ZooKeeper server that accepts writes"
          description: Check the servers and the network. The log has the last error of a connection.

      # Recipes repeat a refused request at least once a minute. A single refusal fires no alert:
      # each session learns from one that it may not read an ancestor of its nodes.
      - alert: ZnodeRequestsDenied
        expr: increase(znode_requests_denied_total[3m]) > 0
        for: 6m
        annotations:
          summary: "ZooKeeper refuses requests of {{ $labels.instance }} for a missing permission"
          description: Check the password of the service, and the access control lists of its nodes.

      # The series of an election stays until its process ends. Exclude the `path` of an election
      # that your service leaves for good.
      - alert: ZnodeNoLeader
        expr: sum by (job, path) (znode_leader) == 0
        for: 2m
        annotations:
          summary: "No replica of {{ $labels.job }} leads {{ $labels.path }}"
          description: "`znode holders {{ $labels.path }}` shows whose node is the first."

      # A rolling restart causes at most one term for each replica.
      - alert: ZnodeLeaderFlapping
        expr: sum by (job, path) (increase(znode_leader_terms_total[10m])) > 10
        annotations:
          summary: "The leader of {{ $labels.path }} changes all the time"
          description: Search the logs for "this client no longer leads", which has the reason.

      # First case: a period is late by more than an attempt may take. Second case: it is late, and
      # two attempts have failed in half an hour. Widen that range if an attempt can take over 20
      # minutes to fail. The three minutes allow for the age of a scrape. A replica that waits for
      # the lock reports an older due time, so the newest one counts. Exclude the `path` of a job
      # that your service stops for good.
      - alert: ZnodeJobOverdue
        expr: |
          time() - max by (job, path) (znode_job_due_timestamp_seconds)
            > max by (job, path) (znode_job_timeout_seconds) + 3 * 60
          or
          time() - max by (job, path) (znode_job_due_timestamp_seconds) > 3 * 60
            and sum by (job, path) (increase(znode_job_attempts_total{outcome!="done"}[30m])) > 1.5
        for: 5m
        annotations:
          summary: "The job {{ $labels.path }} is overdue by {{ $value | humanizeDuration }}"
          description: Search the logs for "an attempt of a job has failed", which has the error.

      # First case: a call has waited for over a minute. Second case: all calls for one lock time out.
      # Third case: the mean wait is over 15 s, as when a crash loop leaves a dead waiter at each
      # start, which blocks the lock for a session timeout. Keep this limit below that timeout, but
      # raise it if healthy holders make your calls wait so long.
      - alert: ZnodeLockStuck
        expr: |
          znode_lock_long_waiters > 0
          or
          increase(znode_lock_stuck_waits_total[3m]) > 0
          or
          rate(znode_lock_wait_seconds_sum[3m]) / rate(znode_lock_wait_seconds_count[3m]) > 15
        for: 4m
        annotations:
          summary: "{{ $labels.instance }} does not get a lock of the kind {{ $labels.kind }}"
          description: >-
            A holder hangs or is slow, or a replica in a crash loop leaves dead waiters. The log names
            the lock in "still waiting for a lock" after a minute, or in the errors of calls with a
            timeout. `znode holders` shows its holder and its waiters.

      # First case: the workers get old items. Second case: they have items, and finish none.
      - alert: ZnodeQueueLate
        expr: |
          sum by (job) (rate(znode_queue_item_age_seconds_sum[5m]))
            / sum by (job) (rate(znode_queue_item_age_seconds_count[5m])) > 5 * 60
          or
          sum by (job) (znode_queue_item_age_seconds_count) > sum by (job) (znode_queue_deliveries_total)
            and sum by (job) (rate(znode_queue_deliveries_total[5m])) == 0
        for: 5m
        annotations:
          summary: "The workers of {{ $labels.job }} fall behind their queue"
          description: Add workers, or search the logs for "item delivered many times".

      # The second case is a new process that has moved an item before its first scrape, as after
      # an item has crashed its workers. The alert ends by itself, while the dead letters remain.
      - alert: ZnodeDeadLetters
        expr: |
          sum by (job) (
            increase(znode_queue_deliveries_total{outcome="dead_lettered"}[10m]) > 0
            or
            znode_queue_deliveries_total{outcome="dead_lettered"} > 0
              unless count_over_time(znode_queue_deliveries_total[10m] offset 10m)
          )
        annotations:
          summary: "The workers of {{ $labels.job }} have moved items to a dead-letter queue"
          description: >-
            The log names both queues in "item delivered too often". Repair the cause, and put the
            items back.
