//! Leaves a silent server early, while the application depends on the deadline of its session.
//!
//! A session usually waits for two thirds of its timeout. The deadline of a strict guard has passed
//! by then, because it rests on older packets (`validity.rs`). Leaving has a price: the outcome of
//! writes in flight becomes unknown. So only an urgent session does it, and never while bytes
//! arrive.

use std::time::Duration;

use super::machine::Session;
use super::output::{Outbox, Unconfirmed};
use super::phase::{Connected, Phase};
use crate::types::moment::Moment;

/// The shortest silence after which the session leaves a server. A healthy server can pause for a
/// second, to collect garbage or to sync its disk.
const SILENCE_MIN: Duration = Duration::from_millis(1500);

/// The time for reading what has arrived, after the silence was noticed. If the process itself was
/// paused, the reply may be waiting in the socket.
pub(super) const LAST_READ: Duration = Duration::from_millis(50);

/// The number of bytes above which a request explains a silence: it may still be on its way.
const LONG_REQUEST: usize = 64 * 1024;

impl<R> Session<R> {
    /// Returns when [`handle_urgency_deadline`](Self::handle_urgency_deadline) is due, if nothing
    /// arrives until then.
    #[inline]
    pub(super) fn urgency_deadline(&self, connected: &Connected) -> Moment {
        if !self.is_urgent {
            return Moment::NEVER;
        }

        let due_at = self.overdue_at(connected).max(connected.reply_by);
        due_at.max(self.pacer.probes_allowed_at())
    }

    /// Returns when the reply to the oldest request in flight is overdue, so that the server counts
    /// as silent.
    fn overdue_at(&self, connected: &Connected) -> Moment {
        let Some(oldest) = self.pending.front() else { return Moment::NEVER };
        if oldest.len > LONG_REQUEST {
            return Moment::NEVER;
        }
        let silent_since = oldest.sent_at.max(connected.last_received);

        // The server gets a quarter of the time for which the session is proven, and more if the
        // link is known to be slow.
        let proven_for = self.validity.until().since(silent_since);
        let share = (proven_for / 4).min(self.timers.timeout() / 6);
        let two_round_trips = 2 * Duration::from_nanos(self.last_latency);
        silent_since + share.max(SILENCE_MIN).max(two_round_trips)
    }

    /// Gives a silent server the time [`LAST_READ`] at the first call, and leaves it at the second.
    pub(super) fn handle_urgency_deadline(&mut self, now: Moment, out: &mut Outbox<R>) {
        let Phase::Connected(connected) = &self.phase else { return };

        let has_had_last_read = connected.reply_by > self.overdue_at(connected);
        if has_had_last_read {
            self.give_up_connection(now, Unconfirmed::Silent, out);
        } else if let Phase::Connected(connected) = &mut self.phase {
            connected.reply_by = now + LAST_READ;
        }
    }
}
