//! Puts data in transit on a link and counts it, so that a fault can wait for its arrival.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use tokio::sync::Notify;

use super::{Direction, Passed, Pieces, SimulatedLink};

/// The pieces of one direction, over all connections.
#[derive(Debug, Default)]
pub(super) struct Transit {
    sent: AtomicUsize,
    /// The pieces that have arrived, or were lost with their connection.
    ended: AtomicUsize,
    changed: Notify,
}

impl Transit {
    pub(super) fn count_ended(&self, pieces: usize) {
        self.ended.fetch_add(pieces, Relaxed);
        self.changed.notify_waiters();
    }

    async fn until_ended(&self) {
        let sent = self.sent.load(Relaxed);
        loop {
            let changed = self.changed.notified();
            if self.ended.load(Relaxed) >= sent {
                return;
            }
            changed.await;
        }
    }
}

impl SimulatedLink {
    /// Gives data, or the end of the stream, its arrival time.
    pub(super) fn send(&self, direction: Direction, pieces: &mut Pieces, passed: Passed) {
        let Pieces { in_transit, has_ended, has_delay, .. } = pieces;
        if *has_ended && *has_delay {
            // The client has left. Its late request arrives before its next handshake can.
            let now = self.journal.start() + self.journal.elapsed();
            for (due, _) in in_transit.iter_mut() {
                *due = now;
            }
        }

        let len_before = in_transit.len();
        let arrival = self.arrival(in_transit.back().map(|(due, _)| *due));
        // An empty piece marks the end of the stream, so no other piece may be empty.
        if *has_ended || !passed.bytes.is_empty() {
            in_transit.push_back((arrival, passed.bytes));
        }
        if let Some((bytes, delay)) = passed.late {
            in_transit.push_back((arrival + delay, bytes));
            *has_delay = true;
        }

        let added = in_transit.len() - len_before;
        self.transit[direction as usize].sent.fetch_add(added, Relaxed);
    }

    /// Waits until the data that is now in transit in a direction has arrived or is lost, or until
    /// that direction is stalled.
    pub(in crate::testing::simulation) async fn after_arrival(&self, direction: Direction) {
        tokio::select! {
            biased;
            () = self.transit[direction as usize].until_ended() => {}
            () = self.until(|state| state.stalled[direction as usize]) => {}
        }
    }

    /// Returns whether data is held back in any direction.
    pub(in crate::testing::simulation) fn is_stalled(&self) -> bool {
        self.lock().stalled != [false; 2]
    }
}
