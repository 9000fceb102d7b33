//! `ReadWindow`: limits the bytes of the replies that a cache waits for.
//!
//! The window is sans-IO. A session gets its replies in order, so its other requests wait behind
//! those of a cache. That includes the `sync` without which a guard is lost. A fixed limit would be
//! too high for a slow link, or too low for a fast one. So the window is what the link delivers in
//! the interval of these `sync`s, at the rate that the newest reply has shown.
//!
//! The length of a node's data is unknown until it was read. It is estimated from other nodes at
//! the same depth, because the leaves of a tree are often much larger than their parents.

use std::collections::BTreeMap;
use std::time::Duration;

use znode::__private::session::contact_interval;

/// The smallest window, in bytes. One node can be that large, so a lower limit could not be kept.
const WINDOW_MIN: u64 = 1024 * 1024;

/// The maximum number of samples in flight: reads at a depth from which no reply has arrived yet.
/// Each of them can return the largest node that servers accept.
pub(super) const SAMPLES_MAX: usize = 8;

/// The maximum number of nodes in a mean length. Older nodes count less and less.
const MEAN_COUNT_MAX: u64 = 1024;

/// Knows how many bytes a cache waits for, and for how many it may wait.
#[derive(Debug)]
pub(super) struct ReadWindow {
    /// The limit for `in_flight`. The last request can exceed it.
    size: u64,
    /// The estimated length of all replies in flight.
    in_flight: u64,
    /// The length of all replies so far.
    delivered: u64,
    samples_in_flight: usize,
    /// The data of the nodes that were read for the first time, by their depth.
    lengths: BTreeMap<usize, Lengths>,
}

/// The part of the window that one request occupies.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reservation {
    len: u64,
    delivered_before: u64,
}

/// How long a request has taken, and the timeout of its session.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::cache) struct Timing {
    pub(in crate::cache) latency: Duration,
    pub(in crate::cache) session_timeout: Duration,
}

#[derive(Debug, Default)]
struct Lengths {
    sum: u64,
    count: u64,
}

impl ReadWindow {
    pub(super) fn new() -> Self {
        Self {
            size: WINDOW_MIN,
            in_flight: 0,
            delivered: 0,
            samples_in_flight: 0,
            lengths: BTreeMap::new(),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.in_flight >= self.size
    }

    /// Records a request whose reply is estimated at `len` bytes.
    pub(super) fn reserve(&mut self, len: usize) -> Reservation {
        let len = len as u64;
        self.in_flight += len;
        Reservation { len, delivered_before: self.delivered }
    }

    /// Records that a request is no longer in flight.
    pub(super) fn release(&mut self, reservation: Reservation) {
        self.in_flight -= reservation.len;
    }

    /// Resizes the window after a reply of `len` bytes.
    pub(super) fn record_reply(&mut self, reservation: Reservation, len: usize, timing: Timing) {
        self.delivered += len as u64;

        // All these bytes have arrived while the request was in flight, so the link is at least
        // that fast.
        let delivered = u128::from(self.delivered - reservation.delivered_before);
        let interval = contact_interval(timing.session_timeout);
        let size = delivered * interval.as_nanos() / timing.latency.as_nanos().max(1);
        self.size = u64::try_from(size).unwrap_or(u64::MAX).max(WINDOW_MIN);
    }

    /// Returns the estimated length of a node's data, or `None` if its read would be a sample.
    pub(super) fn data_len(&self, path: &str) -> Option<usize> {
        let Lengths { sum, count } = self.lengths.get(&depth(path))?;
        Some(usize::try_from(sum / count).unwrap_or(usize::MAX))
    }

    /// Records the length of a node's data, for the estimates.
    pub(super) fn record_data_len(&mut self, path: &str, len: usize) {
        let lengths = self.lengths.entry(depth(path)).or_default();
        if lengths.count == MEAN_COUNT_MAX {
            lengths.sum /= 2;
            lengths.count /= 2;
        }
        lengths.sum += len as u64;
        lengths.count += 1;
    }

    /// Records that a sample begins. Returns `false` if it has to wait for the earlier ones.
    pub(super) fn try_begin_sample(&mut self) -> bool {
        let has_room = self.samples_in_flight < SAMPLES_MAX;
        self.samples_in_flight += usize::from(has_room);
        has_room
    }

    pub(super) fn end_sample(&mut self) {
        self.samples_in_flight -= 1;
    }
}

/// Returns the number of levels by which a node lies below `/`.
pub(super) fn depth(path: &str) -> usize {
    path.trim_end_matches('/').matches('/').count()
}
