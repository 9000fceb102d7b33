//! The metrics of the server, which `mntr` returns.

use super::distribution::Distribution;
use super::four_letter_words::version;
use super::metrics::{Metrics, Summary};
use super::text::mean;
use crate::core::connection::{Connection, TlsState};
use crate::core::{Replica, ServerCore};

impl ServerCore {
    /// Returns the reply to `mntr`.
    pub(super) fn monitor(&self) -> String {
        self.metrics().words()
    }

    /// Returns all metrics.
    pub(crate) fn metrics(&self) -> Metrics {
        let mut metrics = Metrics::default();
        self.put_gauges(&mut metrics);
        self.replica.put_counters(&mut metrics);

        for name in COUNTERS {
            metrics.counter(name, 0);
        }
        for name in SUMMARIES {
            metrics.summary(name, Summary::Plain, &Distribution::NONE);
        }
        for name in DISTRIBUTIONS {
            metrics.summary(name, Summary::Distribution, &Distribution::NONE);
        }

        metrics.summary("readlatency", Summary::Distribution, &self.replica.stats.reads);
        metrics.summary("updatelatency", Summary::Distribution, &self.replica.stats.updates);
        metrics.summary("fsynctime", Summary::Plain, &self.replica.stats.syncs);
        metrics.summary("snapshottime", Summary::Plain, &self.replica.stats.snapshots);
        metrics.summary("election_time", Summary::Plain, &self.replica.stats.elections);
        metrics.summary("unavailable_time", Summary::Plain, &self.replica.stats.unavailable);
        let as_leader = &self.replica.stats.unavailable_as_leader;
        metrics.summary("leader_unavailable_time", Summary::Plain, as_leader);
        metrics
    }

    fn put_gauges(&self, metrics: &mut Metrics) {
        let latency = self.replica.stats.latency();
        metrics.text("version", version(self.replica.settings.rules.server_version));
        metrics.text("server_state", self.mode());
        metrics.gauge("ephemerals_count", self.replica.tree.ephemerals().len());
        metrics.gauge("num_alive_connections", self.replica.connections.len());
        metrics.gauge("avg_latency", mean(latency.mean_ms()));
        metrics.gauge("outstanding_requests", self.replica.order.in_progress());
        metrics.gauge("znode_count", self.replica.tree.len() + 1);
        let local = self.replica.sessions.local_count();
        metrics.gauge("global_sessions", self.replica.sessions.iter().count() - local);
        metrics.gauge("local_sessions", local);
        metrics.gauge("non_mtls_remote_conn_count", 0);
        metrics.gauge("non_mtls_local_conn_count", 0);
        let [last, max, min] = self.replica.response_sizes();
        metrics.gauge("last_client_response_size", last);
        metrics.gauge("max_client_response_size", max);
        metrics.gauge("min_client_response_size", min);
        metrics.gauge("packets_sent", self.replica.sent.frames);
        metrics.gauge("packets_received", self.replica.stats.received);
        let drop_share = self.replica.connection_throttle.drop_share();
        metrics.gauge("connection_drop_probability", format_args!("{drop_share:?}"));
        metrics.gauge("watch_count", self.replica.watches.count());
        metrics.gauge("auth_failed_count", self.replica.stats.auth_failed);
        metrics.gauge("min_latency", latency.min_ms());
        metrics.gauge("max_latency", latency.max_ms);

        // Apache's server also reports -1 if a number is unknown.
        let known = |count: Option<usize>| count.map_or(-1, usize::cast_signed);
        metrics.gauge("open_file_descriptor_count", known(self.replica.open_files.count));
        metrics.gauge("max_file_descriptor_count", known(self.replica.open_files.max));
        metrics.gauge("approximate_data_size", self.replica.tree.data_size());
        metrics.gauge("uptime", self.replica.now.since(self.replica.started).as_millis());

        let is_handshaking = |connection: &&Connection| connection.tls == TlsState::Handshaking;
        let handshakes = self.replica.connections.iter().filter(is_handshaking).count();
        metrics.gauge("outstanding_tls_handshake", handshakes);

        if let Some(peer) = &self.peer {
            peer.put_metrics(self.replica.now, metrics);
        }
    }
}

impl Replica {
    /// Returns the sizes of the latest, the longest and the shortest reply in bytes, or -1 for each
    /// before the first reply.
    pub(super) fn response_sizes(&self) -> [i64; 3] {
        let sizes = [self.sent.last, self.sent.longest, self.sent.shortest];
        match self.sent.bytes {
            0 => [-1; 3],
            _ => sizes.map(|size| i64::try_from(size).unwrap_or(i64::MAX)),
        }
    }

    fn put_counters(&self, metrics: &mut Metrics) {
        let stats = &self.stats;
        // The length of a frame has four bytes, and so has a four-letter word.
        metrics.counter("bytes_received_count", stats.bytes_received + 4 * stats.received);
        metrics.counter("response_bytes", self.sent.bytes);
        metrics.counter("connection_request_count", stats.handshakes);
        metrics.counter("connection_revalidate_count", stats.revalidated);
        metrics.counter("connection_drop_count", stats.dropped);
        metrics.counter("connection_rejected", stats.rejected);
        metrics.counter("sessionless_connections_expired", stats.sessionless);
        metrics.counter("stale_sessions_expired", stats.expired);
        metrics.counter("looking_count", stats.looking);
        metrics.counter("proposal_count", stats.proposals);
        metrics.counter("commit_count", stats.commits);
        metrics.counter("diff_count", stats.diffs);
        metrics.counter("snap_count", stats.snaps);
        metrics.counter("learner_proposal_received_count", stats.proposals_received);
        metrics.counter("learner_commit_received_count", stats.commits_received);
        metrics.counter("throttled_ops", stats.throttled);
        metrics.counter("large_requests_rejected", stats.large);
        metrics.counter("digest_mismatches_count", stats.digest_mismatches);
        metrics.counter("unsuccessful_handshake", stats.unsuccessful_handshakes);
    }
}

/// Counters that this server does not have. They are always zero, and included because Apache
/// reports them.
const COUNTERS: &[&str] = &[
    "add_dead_watcher_stall_time",
    "cnxn_closed_without_zk_server_running",
    "dead_watchers_cleared",
    "dead_watchers_queued",
    "ensemble_auth_fail",
    "ensemble_auth_skip",
    "ensemble_auth_success",
    "insecure_admin_count",
    "outstanding_changes_queued",
    "outstanding_changes_removed",
    "prep_processor_request_queued",
    "quit_leading_due_to_disloyal_voter",
    "request_commit_queued",
    "request_throttle_wait_count",
    "requests_not_forwarded_to_commit_processor",
    "response_packet_cache_hits",
    "response_packet_cache_misses",
    "response_packet_get_children_cache_hits",
    "response_packet_get_children_cache_misses",
    "restore_error_count",
    "restore_rate_limited_count",
    "revalidate_count",
    "skip_learner_request_to_next_processor_count",
    "snapshot_error_count",
    "snapshot_rate_limited_count",
    "stale_replies",
    "stale_requests",
    "stale_requests_dropped",
    "sync_processor_request_queued",
    "tls_handshake_exceeded",
    "unrecoverable_error_count",
    "watch_bytes",
];

/// Averages that this server does not measure. They are always zero, and included because Apache
/// reports them.
const SUMMARIES: &[&str] = &[
    "commit_commit_proc_req_queued",
    "commit_process_time",
    "concurrent_request_processing_in_commit_processor",
    "connection_token_deficit",
    "dbinittime",
    "follower_sync_time",
    "inflight_diff_count",
    "inflight_snap_count",
    "learner_request_processor_queue_size",
    "netty_queued_buffer_capacity",
    "node_changed_watch_count",
    "node_children_watch_count",
    "node_created_watch_count",
    "node_deleted_watch_count",
    "observer_sync_time",
    "pending_session_queue_size",
    "prep_process_time",
    "prep_processor_queue_size",
    "proposal_process_time",
    "read_commit_proc_issued",
    "read_commit_proc_req_queued",
    "reads_after_write_in_session_queue",
    "reads_issued_from_session_queue",
    "requests_in_session_queue",
    "restore_time",
    "session_queues_drained",
    "socket_closing_time",
    "startup_snap_load_time",
    "startup_txns_load_time",
    "startup_txns_loaded",
    "sync_process_time",
    "sync_processor_batch_size",
    "sync_processor_queue_size",
    "time_waiting_empty_pool_in_commit_processor_read_ms",
    "write_batch_time_in_commit_processor",
    "write_commit_proc_issued",
    "write_commit_proc_req_queued",
];

/// Distributions that this server does not measure. They are always empty, and included because
/// Apache reports them.
const DISTRIBUTIONS: &[&str] = &[
    "close_session_prep_time",
    "commit_propagation_latency",
    "dead_watchers_cleaner_latency",
    "jvm_pause_time_ms",
    "local_write_committed_time_ms",
    "om_commit_process_time_ms",
    "om_proposal_process_time_ms",
    "prep_processor_queue_time_ms",
    "propagation_latency",
    "proposal_ack_creation_latency",
    "proposal_latency",
    "quorum_ack_latency",
    "read_commitproc_time_ms",
    "read_final_proc_time_ms",
    "request_throttle_queue_time_ms",
    "server_write_committed_time_ms",
    "sync_processor_queue_and_flush_time_ms",
    "sync_processor_queue_flush_time_ms",
    "sync_processor_queue_time_ms",
    "write_commitproc_time_ms",
    "write_final_proc_time_ms",
];
