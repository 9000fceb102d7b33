//! Leaves a silent server early, while the program depends on the deadline of its session.
//!
//! A session usually waits for two thirds of its timeout. The deadline of a strict guard has passed
//! by then, because it rests on older packets (`validity.rs`). Leaving has a price: the outcome of
//! pending writes becomes unknown. So only an urgent session does it, and never while bytes arrive.

use std::time::Duration;

use super::machine::Session;
use super::output::{Outbox, Unconfirmed};
use super::phase::{Connected, Phase};
use crate::types::moment::Moment;

/// The shortest silence after which a server is left. A healthy server can pause for a second, to
/// collect garbage or to sync its disk.
const SILENCE_MIN: Duration = Duration::from_millis(1500);

/// The time for reading what has arrived, after the silence was noticed. If the process itself was
/// paused, the answer may be waiting in the socket.
pub(super) const LAST_READ: Duration = Duration::from_millis(50);

/// The number of bytes above which a request explains a silence: it may still be on its way.
const LONG_REQUEST: usize = 64 * 1024;

impl<R> Session<R> {
    /// Returns when [`on_silence`](Self::on_silence) is due, if nothing arrives until then.
    #[inline]
    pub(super) fn silence_deadline(&self, connected: &Connected) -> Moment {
        match self.is_urgent {
            true => {
                self.silent_at(connected).max(connected.answer_by).max(self.pacer.probes_from())
            }
            false => Moment::NEVER,
        }
    }

    /// Returns when the server counts as silent. It gets a quarter of the time for which the
    /// session is proven, and more if the link is known to be slow.
    fn silent_at(&self, connected: &Connected) -> Moment {
        let Some(oldest) = self.pending.front().filter(|sent| sent.len <= LONG_REQUEST) else {
            return Moment::NEVER;
        };
        let since = oldest.sent_at.max(connected.last_received);
        let share = (self.validity.until().since(since) / 4).min(self.timers.timeout() / 6);
        since + share.max(SILENCE_MIN).max(2 * Duration::from_nanos(self.last_latency))
    }

    /// Gives a silent server a last moment, and then leaves it for another one.
    pub(super) fn on_silence(&mut self, now: Moment, out: &mut Outbox<R>) {
        let Phase::Connected(connected) = &self.phase else { return };
        if connected.answer_by > self.silent_at(connected) {
            self.give_up_connection(now, Unconfirmed::Silent, out);
        } else if let Phase::Connected(connected) = &mut self.phase {
            connected.answer_by = now + LAST_READ;
        }
    }
}
