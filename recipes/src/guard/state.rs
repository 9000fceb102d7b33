//! The states of a held lock, as its guard reports them.

use std::fmt;
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::FutureExt;
use futures::stream::{Stream, StreamExt};
use tokio::time::Instant;
use znode::__private::yield_at_end;
use znode::{State, StateStream};

use super::lost::{Asker, Lost, LostReason};
use super::validity::Validity;
use crate::support::debug::debug_fields;
use crate::support::runtime::now;

/// The state of a lock, as far as its holder can know it.
///
/// ```
/// use znode_recipes::{GuardState, LostReason};
///
/// assert!(GuardState::Held.is_held() && !GuardState::Held.is_suspect());
/// assert!(GuardState::Lost(LostReason::Deleted).is_lost());
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum GuardState {
    /// The client is connected, and no deletion of the lock's node was reported.
    ///
    /// This is [no proof](super#what-a-guard-proves) that the lock is still held. But no other
    /// client can get the lock before the [deadline](crate::Guard::deadline), and a
    /// [strict](crate::LockOptions::strict) guard is lost when the deadline has passed.
    Held,
    /// The connection is down or has been silent for too long, or its server is cut off from the
    /// quorum. It is unknown whether the lock is still held. If the session survives, the lock is
    /// held again, with the same fencing token.
    #[doc(alias("SUSPENDED", "jeopardy"))]
    #[non_exhaustive]
    Suspect {
        /// Until this time no other client can get the lock. The time can already be in the past.
        /// See [`Guard::deadline`](crate::Guard::deadline).
        until: Instant,
    },
    /// The lock is lost and cannot be recovered.
    Lost(LostReason),
}

/// A stream of the states of a lock; see [`Guard::states`](crate::Guard::states). The manual says
/// [what a holder may do](znode::manual::strict_locks#what-a-guard-knows) in each state. To stop
/// work when the lock is lost, use [`Guard::run`](crate::Guard::run).
#[must_use = "streams do nothing unless polled"]
pub struct GuardStates {
    validity: Validity,
    lost: Lost,
    states: StateStream,
    last: Option<GuardState>,
}

impl GuardState {
    /// Returns the state of a lock whose session is in the state `state`. Until `until`, no other
    /// client can get the lock.
    pub(crate) fn from_session(state: State, until: Instant) -> Self {
        match LostReason::from_session(state) {
            Some(reason) => Self::Lost(reason),
            None if state == State::Connected => Self::Held,
            None => Self::Suspect { until },
        }
    }

    /// Returns whether the lock is held, as far as the client knows. This is also `false` while a
    /// server restarts, so blocking work that should end with the lock tests
    /// [`is_lost`](Self::is_lost).
    pub fn is_held(self) -> bool {
        matches!(self, Self::Held)
    }

    /// Returns `true` if the client does not know whether the lock is still held.
    pub fn is_suspect(self) -> bool {
        matches!(self, Self::Suspect { .. })
    }

    /// Returns whether the lock is lost.
    pub fn is_lost(self) -> bool {
        matches!(self, Self::Lost(_))
    }
}

impl GuardStates {
    /// Waits for the next state. Returns `None` if [`GuardState::Lost`] was already returned, or if
    /// the guard was released.
    ///
    /// # Cancel safety
    /// If the future is dropped, the next call returns the state that this call would have
    /// returned, or a newer one.
    pub async fn recv(&mut self) -> Option<GuardState> {
        yield_at_end(self.next().await).await
    }

    pub(crate) fn new(validity: &Validity) -> Self {
        let lost = validity.lost();
        let states = validity.client().states();
        Self { validity: validity.clone(), lost, states, last: None }
    }

    /// Returns this stream for a task of the library, which is not the holder.
    pub(crate) fn unasked(self) -> Self {
        Self { lost: self.validity.loss_cell().lost(Asker::Library), ..self }
    }
}

impl Stream for GuardStates {
    type Item = GuardState;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<GuardState>> {
        if self.last.is_some_and(GuardState::is_lost) {
            return Poll::Ready(None);
        }

        // Check for a lost lock first: the deletion of a node is older than the current session
        // state.
        if let Poll::Ready(reason) = self.lost.poll_unpin(cx) {
            self.last = Some(GuardState::Lost(reason));
            // A release only ends the stream.
            if reason == LostReason::Released {
                return Poll::Ready(None);
            }
            return Poll::Ready(self.last);
        }

        loop {
            let state = match ready!(self.states.poll_next_unpin(cx)) {
                Some(change) => GuardState::from_session(change.state, self.validity.promise()),
                None => GuardState::Lost(LostReason::Closed),
            };

            // Several states of the session mean `Suspect`. Another deadline alone is no change.
            let is_unchanged =
                self.last.is_some_and(|last| mem::discriminant(&last) == mem::discriminant(&state));
            if !is_unchanged {
                self.last = Some(state);
                return Poll::Ready(Some(state));
            }
        }
    }
}

/// Displays the time that is left until a deadline instead of the deadline.
impl fmt::Display for GuardState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Held => f.write_str("held"),
            Self::Suspect { until } => match remaining(*until) {
                Duration::ZERO => {
                    f.write_str("connection lost; another client may already have the lock")
                }
                left => write!(
                    f,
                    "connection lost; no other client can get the lock in the next {left:?}"
                ),
            },
            Self::Lost(reason) => write!(f, "lost: {reason}"),
        }
    }
}

/// Returns the time that is left until `until`, rounded down to whole milliseconds.
pub(crate) fn remaining(until: Instant) -> Duration {
    let left = until.saturating_duration_since(now());
    Duration::from_millis(u64::try_from(left.as_millis()).unwrap_or(u64::MAX))
}

debug_fields!(GuardStates: last);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn displayed_lock_state_contains_the_remaining_time() {
        let until = now() + Duration::from_micros(3_217_900);
        let suspect = GuardState::Suspect { until };
        for (state, text) in [
            (GuardState::Held, "held"),
            (suspect, "connection lost; no other client can get the lock in the next 3.217s"),
            (
                GuardState::Lost(LostReason::Deleted),
                "lost: another client deleted this client's node, or the session expired",
            ),
        ] {
            assert_eq!(state.to_string(), text);
        }
        tokio::time::advance(Duration::from_secs(4)).await;
        assert_eq!(
            suspect.to_string(),
            "connection lost; another client may already have the lock"
        );
    }

    #[test]
    fn lock_state_depends_on_the_connection_state() {
        let until = now();
        for (state, held) in [
            (State::Connected, GuardState::Held),
            (State::ConnectedReadOnly, GuardState::Suspect { until }),
            (State::Suspect, GuardState::Suspect { until }),
            (State::Connecting, GuardState::Suspect { until }),
            (State::Expired, GuardState::Lost(LostReason::SessionExpired)),
            (State::AuthFailed, GuardState::Lost(LostReason::AuthFailed)),
            (State::Closed, GuardState::Lost(LostReason::Closed)),
        ] {
            assert_eq!(GuardState::from_session(state, until), held, "{state}");
        }
    }
}
