//! The request throttle. While too many requests are in progress, it holds back new ones and
//! continues with them in order of arrival.
//!
//! The throttle is the first stage, so the held requests have not been decoded yet. A request that
//! has waited too long is refused. It still passes through the later stages, so that the client
//! gets the error in the right order. Requests of a closed connection are dropped.

use std::collections::VecDeque;
use std::time::Duration;

use znode::Moment;

use crate::core::input::ConnId;
use crate::core::outbox::Outbox;
use crate::core::refusal::Refusal;
use crate::core::{Replica, ServerCore};

/// The settings of the request throttle.
#[derive(Debug, Clone, Default)]
pub(crate) struct ThrottleSettings {
    /// The maximum number of requests in progress; `None` if there is no limit:
    /// `request_throttle_max_requests`.
    pub(crate) requests_max: Option<usize>,
    /// The maximum time that a request may be held before it is refused: `throttled_op_wait_time`.
    pub(crate) wait_max: Option<Duration>,
    /// Whether a connection is closed if one of its requests was held for longer than the session
    /// timeout: `request_stale_latency_check`.
    pub(crate) drop_late: bool,
}

/// A request that the throttle holds back.
#[derive(Debug)]
struct ThrottledRequest {
    conn: ConnId,
    /// The complete frame.
    bytes: Box<[u8]>,
    since: Moment,
}

/// The requests that the throttle holds back, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    queue: VecDeque<ThrottledRequest>,
}

impl Throttle {
    /// Returns the number of held requests.
    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Returns whether no request is held.
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Drops all held requests.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns the length of each held request, in bytes.
    pub(crate) fn lens(&self) -> impl Iterator<Item = usize> {
        self.queue.iter().map(|held| held.bytes.len())
    }
}

impl ServerCore {
    /// Holds back a request.
    pub(super) fn hold(&mut self, conn: ConnId, bytes: &[u8]) {
        self.touch_connection(conn);
        if let Some(connection) = self.replica.connections.get_mut(conn) {
            connection.held += 1;
        }
        self.replica.throttle.queue.push_back(ThrottledRequest {
            conn,
            bytes: bytes.into(),
            since: self.replica.now,
        });
    }

    /// Passes held requests on, until too many requests are in progress again.
    pub(crate) fn release_held(&mut self, out: &mut Outbox) {
        while let Some(first) = self.replica.throttle.queue.front() {
            // A request of a closed connection is dropped even at the limit.
            let is_connected = self.replica.connections.get(first.conn).is_some();
            if is_connected && self.replica.is_at_throttle_limit() {
                return;
            }

            let Some(held) = self.replica.throttle.queue.pop_front() else { return };
            let Some(connection) = self.replica.connections.get_mut(held.conn) else { continue };
            connection.held -= 1;

            let ThrottleSettings { wait_max, drop_late, .. } = self.replica.settings.rules.throttle;
            let waited = self.replica.now.since(held.since);
            let session =
                connection.phase.session().and_then(|slot| self.replica.sessions.get(slot));
            let is_stale =
                session.is_some_and(|session| !session.closing && waited > session.timeout);

            if drop_late && is_stale {
                self.replica.refuse(held.conn, Refusal::LATE_REQUEST, out);
            } else {
                let is_late = wait_max.is_some_and(|max| waited > max);
                self.start_in_turn(held.conn, &held.bytes, is_late, out);
            }
        }
    }
}

impl Replica {
    /// Returns whether the throttle must hold back a new request.
    pub(super) fn must_hold(&self) -> bool {
        !self.throttle.is_empty() || self.is_at_throttle_limit()
    }

    fn is_at_throttle_limit(&self) -> bool {
        self.settings.rules.throttle.requests_max.is_some_and(|max| self.order.in_progress() >= max)
    }
}
