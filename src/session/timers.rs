//! The timeouts and deadlines of a session. They are fractions of the session timeout, as in
//! ZooKeeper's own client.

use std::time::Duration;

use crate::types::moment::Moment;

/// The longest time without a request before the client sends a ping, as in ZooKeeper's own client.
/// Firewalls and load balancers drop connections that are idle for longer, whatever the session
/// timeout is.
const PING_MAX: Duration = Duration::from_secs(10);

/// The timeouts and deadlines of a session.
#[derive(Debug)]
pub(super) struct Timers {
    /// The session timeout that the user wants. A server may grant another one.
    requested: Duration,
    /// The session timeout: the one that the user wants, until a server has granted another.
    timeout: Duration,
    /// The read timeout and the ping interval. They are stored, because every step needs them, and
    /// a division would take longer than the rest of the check.
    read: Duration,
    ping: Duration,
    ping_max: Duration,
    /// The end of the connect timeout; `NEVER` once the client has been connected.
    give_up_at: Moment,
    /// The send time of the newest packet that has a reply; `NEVER` before a server has first
    /// confirmed the session. The session lives at least for its timeout from then on.
    answered_at: Moment,
    /// The end of the [grace period](Self::grant_grace_period).
    spared_until: Moment,
}

impl Timers {
    pub(super) fn new(now: Moment, timeout: Duration, connect_timeout: Duration) -> Self {
        Self {
            requested: timeout,
            timeout,
            read: read_timeout(timeout),
            ping: ping_interval(timeout, PING_MAX),
            ping_max: PING_MAX,
            give_up_at: now + connect_timeout,
            answered_at: Moment::NEVER,
            spared_until: Moment::START,
        }
    }

    /// Records that a server has confirmed the session and granted `timeout`. The connect request
    /// was sent at `sent_at`.
    pub(super) fn record_handshake(&mut self, timeout: Duration, sent_at: Moment) {
        self.timeout = timeout;
        self.read = read_timeout(timeout);
        self.ping = ping_interval(timeout, self.ping_max);
        self.answered_at = sent_at;
    }

    /// Sets the longest ping interval. `None` means the default, [`PING_MAX`].
    pub(super) fn limit_ping_interval(&mut self, max: Option<Duration>) {
        self.ping_max = max.unwrap_or(PING_MAX);
        self.ping = ping_interval(self.timeout, self.ping_max);
    }

    /// Cancels the connect timeout, which applies only until the first connection.
    pub(super) fn cancel_connect_timeout(&mut self) {
        self.give_up_at = Moment::NEVER;
    }

    /// Records that a server has replied to a packet that was sent at `sent_at`.
    pub(super) fn record_reply(&mut self, sent_at: Moment) {
        self.answered_at = self.answered_at.max(sent_at);
    }

    /// Returns the send time of the newest packet that has a reply, or `NEVER` before a server has
    /// first confirmed the session.
    pub(super) fn answered_at(&self) -> Moment {
        self.answered_at
    }

    /// Handles the end of a connection that has received data until now. The newest request with a
    /// reply may have been sent more than a session timeout ago. In this case the server has
    /// probably received pings since, although nothing proves it, and the client gets a third of
    /// the timeout to find another server.
    pub(super) fn grant_grace_period(&mut self, now: Moment) {
        if now >= self.lost_at() {
            self.spared_until = now + self.timeout / 3;
        }
    }

    /// Returns the session timeout to request from each server. It does not change if a server has
    /// granted a shorter one.
    pub(super) fn requested_timeout(&self) -> Duration {
        self.requested
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns the end of the connect timeout.
    pub(super) fn give_up_at(&self) -> Moment {
        self.give_up_at
    }

    /// Returns when the session counts as expired, if no server replies until then.
    pub(super) fn lost_at(&self) -> Moment {
        (self.answered_at + self.timeout).max(self.spared_until)
    }

    /// Returns by when the client must be connected: before the session expires, and before the end
    /// of the connect timeout.
    pub(super) fn connect_by(&self) -> Moment {
        self.lost_at().min(self.give_up_at)
    }

    /// Returns the time until which the current connection counts as alive. If no reply arrives
    /// until then, it counts as dead, even if the process had no time to check. The time is counted
    /// from when the request was sent, because its reply may wait unread while the process is
    /// paused.
    pub(super) fn live_until(&self) -> Moment {
        self.answered_at + self.read
    }

    /// Returns how long a connection may be silent before it counts as dead.
    pub(super) fn read_timeout(&self) -> Duration {
        self.read
    }

    /// Returns how long the client may send nothing before a ping is due.
    pub(super) fn ping_interval(&self) -> Duration {
        self.ping
    }
}

/// Returns ⅔ of the session timeout, which leaves ⅓ to find another server.
fn read_timeout(session_timeout: Duration) -> Duration {
    session_timeout.saturating_mul(2) / 3
}

/// Returns ⅓ of the session timeout, but at most `max`.
fn ping_interval(session_timeout: Duration, max: Duration) -> Duration {
    (session_timeout / 3).min(max)
}
