//! Counters that are updated while requests are processed.

use std::time::Duration;

use znode::__private::proto::{OpCode, Xid, Zxid};
use znode::Moment;

use super::distribution::{Distribution, Period};

/// The latencies of requests, or the durations of other work, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Latency {
    pub(crate) last_ms: u32,
    /// The minimum latency. The value has no meaning before the first request.
    shortest_ms: u32,
    pub(crate) max_ms: u32,
    total_ms: u64,
    count: u64,
}

impl Latency {
    /// The state before the first measurement.
    pub(crate) const NONE: Self =
        Self { last_ms: 0, shortest_ms: u32::MAX, max_ms: 0, total_ms: 0, count: 0 };

    /// Adds the latency of one request.
    #[inline]
    pub(crate) fn note(&mut self, ms: u32) {
        self.last_ms = ms;
        self.shortest_ms = self.shortest_ms.min(ms);
        self.max_ms = self.max_ms.max(ms);
        self.total_ms += u64::from(ms);
        self.count += 1;
    }

    /// Adds a request with zero latency, which nearly all requests have.
    #[inline]
    pub(crate) fn note_none(&mut self) {
        self.last_ms = 0;
        self.shortest_ms = 0;
        self.count += 1;
    }

    /// Returns the statistics of both sets of measurements together.
    pub(crate) fn with(&self, other: &Self) -> Self {
        Self {
            last_ms: self.last_ms,
            shortest_ms: self.shortest_ms.min(other.shortest_ms),
            max_ms: self.max_ms.max(other.max_ms),
            total_ms: self.total_ms + other.total_ms,
            count: self.count + other.count,
        }
    }

    /// Returns the minimum latency, or zero if there are no measurements.
    pub(crate) fn min_ms(&self) -> u32 {
        if self.count == 0 { 0 } else { self.shortest_ms }
    }

    /// Returns the mean latency, or zero if there are no measurements.
    #[expect(clippy::cast_precision_loss, reason = "rounded to four digits anyway")]
    pub(crate) fn mean_ms(&self) -> f64 {
        if self.count == 0 { 0.0 } else { self.total_ms as f64 / self.count as f64 }
    }

    /// Returns the number of measurements.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Returns the sum of all latencies.
    pub(crate) fn total_ms(&self) -> u64 {
        self.total_ms
    }

    /// Returns the mean latency in whole milliseconds, rounded down.
    pub(crate) fn whole_mean_ms(&self) -> u64 {
        self.total_ms.checked_div(self.count).unwrap_or(0)
    }
}

/// The counters of one connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConnectionStats {
    /// The number of received frames.
    pub(crate) received: u64,
    /// The operation of the latest reply.
    pub(crate) last_op: Option<OpCode>,
    /// The xid of the latest reply. Replies with a special xid, such as those to pings, do not
    /// change this field.
    pub(crate) last_xid: Xid,
    /// The zxid of the latest reply.
    pub(crate) last_zxid: Zxid,
    /// The time of the latest reply.
    pub(crate) last_response: Moment,
    pub(crate) latency: Latency,
}

impl ConnectionStats {
    /// All counters at zero.
    pub(crate) const NONE: Self = Self {
        received: 0,
        last_op: None,
        last_xid: Xid(-1),
        last_zxid: Zxid(-1),
        last_response: Moment::START,
        latency: Latency::NONE,
    };

    /// Records a reply, but not its latency.
    #[inline]
    pub(crate) fn answered(&mut self, op: OpCode, xid: Xid, zxid: Zxid, now: Moment) {
        self.last_op = Some(op);
        if xid.0 >= 0 {
            self.last_xid = xid;
        }
        self.last_zxid = zxid;
        self.last_response = now;
    }
}

/// The counters of the whole server.
#[derive(Debug)]
pub(crate) struct ServerStats {
    /// The period to which new durations belong.
    period: Period,
    /// The number of received frames, including four-letter words.
    pub(crate) received: u64,
    /// The number of bytes in the received frames, without their lengths.
    pub(crate) bytes_received: u64,
    pub(crate) reads: Distribution,
    pub(crate) updates: Distribution,
    /// Connections refused because there were too many.
    pub(crate) rejected: u64,
    /// Connections that the client has closed before the server. As with Apache's default
    /// transport, a reset does not count.
    pub(crate) dropped: u64,
    /// Connect requests.
    pub(crate) handshakes: u64,
    /// Connect requests that resumed a session.
    pub(crate) revalidated: u64,
    /// Connections closed because they did not open a session in time.
    pub(crate) sessionless: u64,
    /// Expired sessions.
    pub(crate) expired: u64,
    /// Requests refused because they had waited too long.
    pub(crate) throttled: u64,
    /// Requests refused because of their size.
    pub(crate) large: u64,
    /// Failed TLS handshakes.
    pub(crate) unsuccessful_handshakes: u64,
    /// Failed authentications.
    pub(crate) auth_failed: u64,
    /// Digest mismatches: transactions after which the tree differed from its predicted digest.
    pub(crate) digest_mismatches: u64,
    /// The syncs of the transaction log.
    pub(crate) syncs: Distribution,
    /// Syncs that took longer than `fsync.warningthresholdms`.
    pub(crate) slow_syncs: u64,
    /// The snapshots that were written to the disk.
    pub(crate) snapshots: Distribution,
    /// The elections that have ended with a leader.
    pub(crate) elections: Distribution,
    /// The number of times that this server began to look for a leader.
    pub(crate) looking: u64,
    /// The times from the start or from the end of a role until this server served clients.
    pub(crate) unavailable: Distribution,
    /// Those of these times after which this server was the leader.
    pub(crate) unavailable_as_leader: Distribution,
    /// Transactions that this server has proposed as the leader.
    pub(crate) proposals: u64,
    /// Those of them that it has committed, except for reconfigurations.
    pub(crate) commits: u64,
    /// Learners that this server has synchronized without a snapshot, also if they had to truncate
    /// their log or lacked nothing.
    pub(crate) diffs: u64,
    /// Learners to which this server has sent a snapshot.
    pub(crate) snaps: u64,
    /// Proposals that this server has received while it served clients as a follower.
    pub(crate) proposals_received: u64,
    /// Commits that this server has received while it served clients, except for reconfigurations.
    pub(crate) commits_received: u64,
}

impl ServerStats {
    /// Sets the time to which the next durations belong.
    #[inline]
    pub(crate) fn advance(&mut self, now: Moment) {
        if now >= self.period.end {
            self.begin_period(Period::at(now));
        }
    }

    #[cold]
    fn begin_period(&mut self, next: Period) {
        for distribution in [
            &mut self.reads,
            &mut self.updates,
            &mut self.syncs,
            &mut self.snapshots,
            &mut self.elections,
            &mut self.unavailable,
            &mut self.unavailable_as_leader,
        ] {
            distribution.end_period(self.period, next);
        }
        self.period = next;
    }

    /// Records how long a sync of the transaction log has taken.
    pub(crate) fn synced(&mut self, took: Duration, is_slow: bool) {
        self.syncs.note_time(took);
        self.slow_syncs += u64::from(is_slow);
    }

    /// Returns the latencies of all requests.
    pub(crate) fn latency(&self) -> Latency {
        self.reads.all.with(&self.updates.all)
    }

    /// Resets the counters when an operator requests it. As on Apache's server, the numbers of
    /// failed authentications and slow syncs are kept.
    pub(crate) fn reset(&mut self) {
        let Self { period, auth_failed, slow_syncs, .. } = *self;
        *self = Self { period, auth_failed, slow_syncs, ..Self::NONE };
    }

    /// All counters at zero.
    pub(crate) const NONE: Self = Self {
        period: Period::NONE,
        received: 0,
        bytes_received: 0,
        reads: Distribution::NONE,
        updates: Distribution::NONE,
        rejected: 0,
        dropped: 0,
        handshakes: 0,
        revalidated: 0,
        sessionless: 0,
        expired: 0,
        throttled: 0,
        large: 0,
        unsuccessful_handshakes: 0,
        auth_failed: 0,
        digest_mismatches: 0,
        syncs: Distribution::NONE,
        slow_syncs: 0,
        snapshots: Distribution::NONE,
        elections: Distribution::NONE,
        looking: 0,
        unavailable: Distribution::NONE,
        unavailable_as_leader: Distribution::NONE,
        proposals: 0,
        commits: 0,
        diffs: 0,
        snaps: 0,
        proposals_received: 0,
        commits_received: 0,
    };
}

/// The file descriptors of the server's process. A number is `None` if it is unknown.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OpenFiles {
    /// How many are open.
    pub(crate) count: Option<usize>,
    /// How many the process may have.
    pub(crate) max: Option<usize>,
}

/// The counters of sent data.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Sent {
    /// The number of sent frames. An event counts once for each receiver.
    pub(crate) frames: u64,
    /// The number of sent bytes.
    pub(crate) bytes: u64,
    /// The sizes in bytes of the latest, the longest and the shortest frame: this field and the
    /// next two. They are valid only if at least one byte was sent.
    pub(crate) last: usize,
    pub(crate) longest: usize,
    pub(crate) shortest: usize,
}

impl Sent {
    /// Records the size of an encoded frame, in bytes.
    #[inline]
    pub(crate) fn encoded(&mut self, len: usize) {
        self.last = len;
        self.longest = self.longest.max(len);
        if self.bytes == 0 || len < self.shortest {
            self.shortest = len;
        }
        self.bytes += len as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_zero_before_the_first_request() {
        let mut latency = Latency::NONE;
        assert_eq!((latency.min_ms(), latency.max_ms, latency.whole_mean_ms()), (0, 0, 0));
        assert!(latency.mean_ms().abs() < f64::EPSILON);
        latency.note(3);
        latency.note(6);
        assert_eq!((latency.min_ms(), latency.max_ms, latency.last_ms), (3, 6, 6));
        assert_eq!(latency.whole_mean_ms(), 4);
    }

    #[test]
    fn reset_keeps_failed_authentications_and_slow_syncs() {
        let mut stats = ServerStats { auth_failed: 3, received: 9, ..ServerStats::NONE };
        stats.synced(Duration::from_secs(2), true);
        stats.reset();
        assert_eq!((stats.auth_failed, stats.slow_syncs), (3, 1));
        assert_eq!((stats.received, stats.syncs.all.count()), (0, 0));
    }

    #[test]
    fn ping_does_not_change_the_last_xid() {
        let mut stats = ConnectionStats::NONE;
        stats.answered(OpCode::GetData, Xid(7), Zxid(3), Moment::START);
        stats.answered(OpCode::Ping, Xid::PING, Zxid(4), Moment::START);
        assert_eq!((stats.last_xid, stats.last_zxid), (Xid(7), Zxid(4)));
    }
}
