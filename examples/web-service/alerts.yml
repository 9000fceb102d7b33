# Alert rules for Prometheus, for any service that uses znode with its feature `metrics`. List this
# file under `rule_files`, and scrape all replicas of a service as one `job`.
#
#   promtool test rules tests/alerts.yml
groups:
  - name: znode
    rules:
      - alert: ZnodeNoSession
        expr: znode_connected == 0
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} has no connection to a ZooKeeper server that accepts writes"
          description: Check the servers and the network. The log has the last error of a connection.

      # Recipes repeat a refused request at least once a minute. A refusal also counts if the
      # client can do without, as when it looks for parents and may not read one of them.
      - alert: ZnodeRequestsDenied
        expr: increase(znode_requests_denied_total[2m]) > 0
        for: 5m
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

      # First case: a call has waited for over a minute. Second case: calls with a time limit give
      # up again and again. 2.5 s is a bucket of the histogram. Choose one between the usual waits
      # of your service and its time limits.
      - alert: ZnodeLockStuck
        expr: |
          znode_lock_long_waiters > 0
          or
          increase(znode_lock_wait_seconds_count[1m])
            - ignoring (le) increase(znode_lock_wait_seconds_bucket{le="2.5"}[1m]) > 0.5
        for: 4m
        annotations:
          summary: "{{ $labels.instance }} does not get a lock of the kind {{ $labels.kind }}"
          description: >-
            The log names the lock in "still waiting for a lock", or in the errors of calls with a
            time limit. `znode holders` shows its holder.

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
