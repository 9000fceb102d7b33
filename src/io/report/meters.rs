//! The metrics of the client, which are sums over all clients of the process.

use std::time::Duration;

use super::metric::{Counted, Metric};
use super::stats::ClientStats;
use crate::proto::multi::{MultiResponse, MultiResult};
use crate::proto::{Decoder, ErrorCode, MultiHeader, OpCode};
use crate::session::{Answer, Failure};
use crate::types::state::State;

const LATENCY: Metric =
    Metric::histogram("znode_request_seconds", "Latency of requests, by operation and outcome.");
const DENIED: Metric = Metric::counter(
    "znode_requests_denied_total",
    "Requests that a server has refused for a missing permission.",
);
const CONNECTED: Metric =
    Metric::gauge("znode_connected", "Clients that are connected to a server that accepts writes.");

/// A metric, and the statistic that it shows.
type Statistic = (Metric, fn(&ClientStats) -> u64);

const COUNTERS: [Statistic; 7] = [
    (Metric::counter("znode_bytes_sent_total", "Bytes sent to servers."), |stats| stats.bytes_sent),
    (Metric::counter("znode_bytes_received_total", "Bytes received."), |stats| {
        stats.bytes_received
    }),
    (Metric::counter("znode_watch_events_total", "Events of watches."), |stats| stats.events),
    (Metric::counter("znode_connects_total", "Connections to servers."), |stats| stats.connections),
    (Metric::counter("znode_reconnects_total", "Connections after a session's first."), |stats| {
        stats.reconnects
    }),
    (Metric::counter("znode_expiries_total", "Expired sessions."), |stats| stats.expiries),
    (Metric::counter("znode_pings_total", "Pings of sessions."), |stats| stats.pings),
];

const GAUGES: [Statistic; 3] = [
    (Metric::gauge("znode_requests_in_flight", "Sent requests without an answer."), |stats| {
        stats.in_flight
    }),
    (Metric::gauge("znode_requests_waiting", "Queued requests."), |stats| stats.waiting),
    (Metric::gauge("znode_watches", "Active watchers."), |stats| stats.watches),
];

/// What one client has added to the sums.
#[derive(Debug)]
pub(in crate::io) struct Meters {
    last: ClientStats,
    connected: Option<Counted>,
}

impl Meters {
    pub(in crate::io) fn new() -> Self {
        LATENCY.describe();
        for (metric, _) in COUNTERS.iter().chain(&GAUGES) {
            metric.declare(&[]);
        }
        DENIED.declare(&[]);
        CONNECTED.declare(&[]);

        Self { last: ClientStats::default(), connected: None }
    }

    pub(in crate::io) fn entered(&mut self, state: State) {
        self.connected =
            if state == State::Connected { Some(CONNECTED.count_one(&[])) } else { None };
    }

    /// Adds to the sums what has changed since the last call.
    pub(in crate::io) fn update(&mut self, current: &ClientStats) {
        let last = std::mem::replace(&mut self.last, *current);
        for (counter, read) in &COUNTERS {
            if read(current) > read(&last) {
                counter.add(&[], read(current) - read(&last));
            }
        }

        for (gauge, read) in &GAUGES {
            if read(current) != read(&last) {
                gauge.shift(&[], as_f64(read(current)) - as_f64(read(&last)));
            }
        }
    }
}

/// Subtracts the requests and watches of a client whose session has ended from the sums.
impl Drop for Meters {
    fn drop(&mut self) {
        let ended = ClientStats { in_flight: 0, waiting: 0, watches: 0, ..self.last };
        self.update(&ended);
    }
}

/// Records a completed request.
pub(in crate::io) fn record_request(
    op: &'static str,
    outcome: &Result<Answer, Failure>,
    latency: Duration,
) {
    if outcome.as_ref().is_ok_and(|reply| is_denied(op, reply)) {
        DENIED.add(&[], 1);
    }

    let outcome = match outcome {
        Ok(reply) if reply.code == ErrorCode::Ok => "ok",
        Ok(_) => "rejected",
        Err(failure) if failure.sent => "unknown",
        Err(_) => "not_sent",
    };
    LATENCY.record(&[("op", op), ("outcome", outcome)], latency);
}

/// Returns whether a permission was missing. The reply to several operations has its errors in the
/// results. In a transaction, all of them are errors if one is.
fn is_denied(op: &str, reply: &Answer) -> bool {
    if reply.code == ErrorCode::NoAuth {
        return true;
    }

    let may_have_errors = match op {
        "multi_read" => true,
        // The first result decides, so a successful transaction is not decoded in full.
        "multi" => {
            let first = Decoder::new(&reply.body).read::<MultiHeader>();
            first.is_ok_and(|header| header.op == OpCode::Error.code())
        }
        _ => false,
    };
    if !may_have_errors {
        return false;
    }

    let response = Decoder::new(&reply.body).read::<MultiResponse<'_>>();
    response.is_ok_and(|response| response.results.contains(&MultiResult::Error(ErrorCode::NoAuth)))
}

fn as_f64(number: u64) -> f64 {
    u32::try_from(number).unwrap_or(u32::MAX).into()
}
