//! Until when a session lives, as its task has last computed it. Handles compare this with the
//! clock, because the task may not have run for a long time.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::types::moment::Moment;

/// The value of `expires_at` once a handle has reported that the session has expired.
const EXPIRED: u64 = 0;

/// The times at which a session and its connection end if no further reply arrives.
#[derive(Debug)]
pub(in crate::io) struct Lifetime {
    /// The send time of the newest request that has a reply, in nanoseconds.
    answered_at: AtomicU64,
    /// Until when the connection counts as alive, in nanoseconds.
    live_until: AtomicU64,
    /// When the session counts as expired, in nanoseconds, or [`EXPIRED`].
    expires_at: AtomicU64,
}

impl Lifetime {
    pub(in crate::io) fn new() -> Self {
        Self {
            answered_at: AtomicU64::new(0),
            live_until: AtomicU64::new(0),
            expires_at: AtomicU64::new(Moment::NEVER.as_nanos()),
        }
    }

    /// Records what the task has computed. Returns `false` if it comes too late: a handle has
    /// already reported that the session has expired, so the task must end it.
    #[must_use]
    pub(in crate::io) fn update(
        &self,
        answered_at: Moment,
        live_until: Moment,
        expires_at: Moment,
    ) -> bool {
        self.answered_at.store(answered_at.as_nanos(), Ordering::Release);
        self.live_until.store(live_until.as_nanos(), Ordering::Release);

        // An expiry that a handle has reported is final, and an unchanged value needs no write.
        let new = expires_at.as_nanos();
        let previous = self.expires_at.try_update(Ordering::AcqRel, Ordering::Acquire, |old| {
            if old == EXPIRED || old == new { None } else { Some(new) }
        });
        previous != Err(EXPIRED)
    }

    pub(in crate::io) fn answered_at(&self) -> Moment {
        Moment::from_nanos(self.answered_at.load(Ordering::Acquire))
    }

    pub(in crate::io) fn live_until(&self) -> Moment {
        Moment::from_nanos(self.live_until.load(Ordering::Acquire))
    }

    /// Returns whether the session has expired by `now`. Once this is `true`, it stays so.
    pub(in crate::io) fn has_expired(&self, now: Moment) -> bool {
        // `EXPIRED` is 0, so it is due at every later call.
        let marked = self.expires_at.try_update(Ordering::AcqRel, Ordering::Acquire, |deadline| {
            if now.as_nanos() >= deadline { Some(EXPIRED) } else { None }
        });
        marked.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The task may have been interrupted between reading a reply and recording it.
    #[test]
    fn late_update_does_not_revive_an_expired_session() {
        let at = Moment::from_nanos;
        let lifetime = Lifetime::new();
        assert!(lifetime.update(at(1), at(7), at(10)));
        assert!(!lifetime.has_expired(at(9)));
        assert!(lifetime.update(at(2), at(8), at(11)));
        assert!(lifetime.has_expired(at(11)));
        assert!(!lifetime.update(at(10), at(16), at(19)));
        assert!(lifetime.has_expired(at(12)));
    }
}
