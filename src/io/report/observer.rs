//! Counts and reports what a session does: statistics, traces, slow requests and metrics.

use std::sync::Arc;
use std::time::Duration;

use crate::hosts::connect_string::HostPort;
use crate::io::shared::Shared;
use crate::io::submissions::Responder;
use crate::proto::ErrorCode;
use crate::session::{Answer, Cause, Failure, Notice, SessionStats};
use crate::types::moment::Moment;
use crate::types::purpose::Purpose;
use crate::types::state::State;

/// The `tracing` target for single requests: at the TRACE level, and at WARN for slow ones.
pub(crate) const REQUESTS: &str = "znode::request";

/// What the task of a session remembers of a request until its reply arrives: the channel to the
/// caller, and the data that traces and metrics need, if there are any.
#[derive(Debug)]
pub(in crate::io) struct PendingRequest {
    pub(in crate::io) reply: Responder,
    pub(in crate::io) summary: Option<Box<RequestSummary>>,
}

/// What traces, warnings of slow requests, and metrics say about a request.
#[derive(Debug)]
pub(crate) struct RequestSummary {
    /// The operation, with the name of its method.
    pub(crate) op: &'static str,
    /// The path, as the caller gave it.
    pub(crate) path: Option<Box<str>>,
    /// When the task of the session has taken the request from the queue.
    pub(crate) dequeued_at: Moment,
}

impl RequestSummary {
    /// Stores what traces, warnings of slow requests and metrics say about a request. Returns
    /// `None` if none of them is enabled.
    pub(crate) fn of(shared: &Shared, op: &'static str, path: Option<&str>) -> Option<Box<Self>> {
        let wants_path = shared.slow_request.is_some()
            || tracing::enabled!(target: REQUESTS, tracing::Level::TRACE);
        if wants_path || cfg!(feature = "metrics") {
            Some(Self::new(op, path.filter(|_| wants_path)))
        } else {
            None
        }
    }

    // A separate cold function, because otherwise it would be inlined into every operation.
    #[cold]
    fn new(op: &'static str, path: Option<&str>) -> Box<Self> {
        Box::new(Self { op, path: path.map(Box::from), dequeued_at: Moment::START })
    }
}

/// Counts what a session does, and reports it.
#[derive(Debug)]
pub(in crate::io) struct Observer {
    /// Contains the statistics. There is no other copy, because it would have to be loaded into the
    /// cache each time that the task wakes up.
    shared: Arc<Shared>,
    /// The server that the client is connected to, or tries to connect to.
    server: Option<HostPort>,
    #[cfg(feature = "metrics")]
    meters: super::meters::Meters,
}

impl Observer {
    pub(in crate::io) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            server: None,
            #[cfg(feature = "metrics")]
            meters: super::meters::Meters::new(),
        }
    }

    pub(in crate::io) fn connecting(&mut self, host: &HostPort) {
        let session_id = self.shared.established().session_id;
        tracing::debug!(%session_id, server = %host, "connecting");
        self.shared.stats.attempts.add(1);
        self.server = Some(host.clone());
    }

    pub(in crate::io) fn sent(&self, bytes: usize) {
        self.shared.stats.bytes_sent.add(bytes as u64);
    }

    /// Counts a received frame. `bytes` does not include its length field.
    pub(in crate::io) fn received(&self, bytes: usize) {
        self.shared.stats.bytes_received.add(bytes as u64 + 4);
    }

    pub(in crate::io) fn notified(&self, notice: &Notice) {
        if matches!(notice, Notice::Event { .. }) {
            self.shared.stats.events.add(1);
        }
    }

    pub(in crate::io) fn entered(&mut self, state: State) {
        #[cfg(feature = "metrics")]
        self.meters.entered(state);
        let stats = &self.shared.stats;

        if state.is_connected() {
            if stats.connections.get() > 0 {
                stats.reconnects.add(1);
            }
            stats.connections.add(1);
        }

        // A client that closes an earlier session would count its expiry a second time.
        if state == State::Expired && self.shared.purpose != Purpose::Closing {
            stats.expiries.add(1);
        }
    }

    /// Counts and reports a request that has got its reply, or that will never get one.
    pub(in crate::io) fn completed(
        &self,
        now: Moment,
        summary: Option<&RequestSummary>,
        outcome: &Result<Answer, Failure>,
    ) {
        let stats = &self.shared.stats;
        let requests = match outcome {
            Ok(reply) if reply.code == ErrorCode::Ok => &stats.requests_ok,
            Ok(_) => &stats.requests_rejected,
            Err(failure) if failure.sent => &stats.requests_unknown,
            Err(_) => &stats.requests_not_sent,
        };
        requests.add(1);

        if let Some(summary) = summary {
            self.report(now.since(summary.dequeued_at), summary, outcome);
        }
    }

    #[cold]
    fn report(
        &self,
        latency: Duration,
        summary: &RequestSummary,
        outcome: &Result<Answer, Failure>,
    ) {
        #[cfg(feature = "metrics")]
        super::meters::record_request(summary.op, outcome, latency);

        let is_slow = self.shared.slow_request.is_some_and(|threshold| latency >= threshold);
        if !is_slow && !tracing::enabled!(target: REQUESTS, tracing::Level::TRACE) {
            return;
        }

        let op = summary.op;
        let path = summary.path.as_deref().unwrap_or_default();
        let latency_us = as_micros(latency);
        let xid = outcome.as_ref().map_or(0, |reply| reply.xid.0);
        let zxid = outcome.as_ref().map_or(0, |reply| reply.zxid.0);
        let outcome = describe_outcome(outcome);
        let server = self.server.as_ref().map(ToString::to_string).unwrap_or_default();
        let session_id = self.shared.established().session_id;

        tracing::trace!(
            target: REQUESTS,
            %session_id,
            op,
            path,
            xid,
            zxid,
            outcome,
            server,
            latency_us,
            "request completed"
        );
        if is_slow {
            tracing::warn!(
                target: REQUESTS,
                %session_id,
                op,
                path,
                outcome,
                server,
                latency_us,
                "slow request"
            );
        }
    }

    /// Publishes the statistics that the session itself collects.
    pub(in crate::io) fn publish(&mut self, session_stats: SessionStats) {
        let stats = &self.shared.stats;
        stats.in_flight.set(session_stats.in_flight as u64);
        stats.waiting.set(session_stats.waiting as u64);
        stats.watches.set(session_stats.watches as u64);
        stats.pings.set(session_stats.pings);
        stats.last_ping_us.set(as_micros(session_stats.last_ping));
        stats.last_latency_us.set(as_micros(session_stats.last_latency));
        stats.max_latency_us.set(as_micros(session_stats.max_latency));
        #[cfg(feature = "metrics")]
        self.meters.update(&stats.read());
    }
}

/// Returns the text of the `outcome` field in the log line of a request.
fn describe_outcome(outcome: &Result<Answer, Failure>) -> String {
    let failure = match outcome {
        Ok(reply) => return format!("{:?}", reply.code),
        Err(failure) => failure,
    };
    let cause = match failure.cause {
        Cause::Ended(ending) => format!("session ended ({ending:?})"),
        cause => format!("{cause:?}"),
    };
    let progress = if failure.sent { "no answer" } else { "not sent" };
    format!("{cause}, {progress}")
}

fn as_micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
