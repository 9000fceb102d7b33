//! A hash of all data that clients send and receive in a simulation. Two runs with the same hash
//! were identical.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::exploration::Explorer;
use super::simulated_link::Direction;
use super::timeline::Recording;

/// Records all data that clients send and receive.
#[derive(Debug)]
pub(super) struct Journal {
    start: Instant,
    trace: Mutex<u64>,
    recording: Option<Arc<Recording>>,
    /// Is set if the run belongs to an exploration.
    pub(super) explorer: Option<Arc<Explorer>>,
}

impl Journal {
    #[expect(clippy::disallowed_methods, reason = "the clock is a paused one")]
    pub(super) fn new(recording: Option<Arc<Recording>>, explorer: Option<Arc<Explorer>>) -> Self {
        Self { start: Instant::now(), trace: Mutex::new(0), recording, explorer }
    }

    /// Returns the time at which the simulation started.
    pub(super) fn start(&self) -> Instant {
        self.start
    }

    /// Returns the recording for the timeline, if this run has one.
    pub(super) fn recording(&self) -> Option<&Arc<Recording>> {
        self.recording.as_ref()
    }

    /// Returns the virtual time since the start.
    pub(super) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Adds data that has arrived, and the current time, to the hash.
    pub(super) fn note(&self, client: usize, direction: Direction, bytes: &[u8]) {
        let now = u64::try_from(self.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let header = [now, client as u64, direction as u64];

        let mut trace = self.trace.lock().unwrap_or_else(PoisonError::into_inner);
        for word in header {
            *trace = mix(*trace, word);
        }
        for byte in bytes {
            *trace = mix(*trace, u64::from(*byte));
        }
    }

    /// Returns the current hash.
    pub(super) fn trace(&self) -> u64 {
        *self.trace.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn mix(trace: u64, word: u64) -> u64 {
    (trace.rotate_left(5) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
