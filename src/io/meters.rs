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
    (Metric::counter("znode_bytes_sent_total", "Bytes sent to servers."), |it| it.bytes_sent),
    (Metric::counter("znode_bytes_received_total", "Bytes received."), |it| it.bytes_received),
    (Metric::counter("znode_watch_events_total", "Events of watches."), |it| it.events),
    (Metric::counter("znode_connects_total", "Connections to servers."), |it| it.connections),
    (Metric::counter("znode_reconnects_total", "Connections after a session's first."), |it| {
        it.reconnects
    }),
    (Metric::counter("znode_expiries_total", "Expired sessions."), |it| it.expiries),
    (Metric::counter("znode_pings_total", "Pings of sessions."), |it| it.pings),
];

const GAUGES: [Statistic; 3] = [
    (Metric::gauge("znode_requests_in_flight", "Sent requests without an answer."), |it| {
        it.in_flight
    }),
    (Metric::gauge("znode_requests_waiting", "Queued requests."), |it| it.waiting),
    (Metric::gauge("znode_watches", "Active watchers."), |it| it.watches),
];

/// What one client has added to the sums.
#[derive(Debug)]
pub(super) struct Meters {
    last: ClientStats,
    connected: Option<Counted>,
}

impl Meters {
    pub(super) fn new() -> Self {
        LATENCY.describe();
        let statistics = COUNTERS.iter().chain(&GAUGES).map(|(metric, _)| metric);
        statistics.chain(&[DENIED, CONNECTED]).for_each(|metric| metric.declare(&[]));
        Self { last: ClientStats::default(), connected: None }
    }

    pub(super) fn entered(&mut self, state: State) {
        self.connected = (state == State::Connected).then(|| CONNECTED.count_one(&[]));
    }

    pub(super) fn update(&mut self, now: &ClientStats) {
        let last = std::mem::replace(&mut self.last, *now);
        for (counter, read) in &COUNTERS {
            if read(now) > read(&last) {
                counter.add(&[], read(now) - read(&last));
            }
        }
        for (gauge, read) in &GAUGES {
            if read(now) != read(&last) {
                gauge.shift(&[], as_f64(read(now)) - as_f64(read(&last)));
            }
        }
    }
}

/// Subtracts the requests and watches of a client whose session has ended from the sums.
impl Drop for Meters {
    fn drop(&mut self) {
        let rest = ClientStats { in_flight: 0, waiting: 0, watches: 0, ..self.last };
        self.update(&rest);
    }
}

/// Records a completed request.
pub(super) fn request(op: &'static str, outcome: &Result<Answer, Failure>, latency: Duration) {
    if outcome.as_ref().is_ok_and(|answer| is_denied(op, answer)) {
        DENIED.add(&[], 1);
    }
    let outcome = match outcome {
        Ok(answer) if answer.code == ErrorCode::Ok => "ok",
        Ok(_) => "rejected",
        Err(failure) if failure.sent => "unknown",
        Err(_) => "not_sent",
    };
    LATENCY.record(&[("op", op), ("outcome", outcome)], latency);
}

/// Returns whether a permission was missing. The answer to several operations has its errors in the
/// results. In a transaction, all of them are errors if one is.
fn is_denied(op: &str, answer: &Answer) -> bool {
    let body = || Decoder::new(&answer.body);
    let is_error = |first: MultiHeader| first.op == OpCode::Error.code();
    let may_have_errors = op == "multi_read" || op == "multi" && body().read().is_ok_and(is_error);
    let has_denial =
        |all: MultiResponse<'_>| all.results.contains(&MultiResult::Error(ErrorCode::NoAuth));
    answer.code == ErrorCode::NoAuth || may_have_errors && body().read().is_ok_and(has_denial)
}

fn as_f64(number: u64) -> f64 {
    u32::try_from(number).unwrap_or(u32::MAX).into()
}
