//! The time limits of a session. They are fractions of the session timeout, as in ZooKeeper's own
//! client.

use std::time::Duration;

use crate::types::moment::Moment;

/// The longest time without a request before the client sends a ping, as in ZooKeeper's own client.
/// Firewalls and load balancers drop connections that are idle for longer, whatever the session
/// timeout is.
const PING_MAX: Duration = Duration::from_secs(10);

/// The time limits of a session, which all depend on the session timeout.
#[derive(Debug)]
pub(super) struct Timers {
    /// The session timeout that the user wants. A server may grant another one.
    requested: Duration,
    /// The session timeout: the one that the user wants, until a server has granted another.
    timeout: Duration,
    /// The results of the methods `read` and `ping`, which are fractions of the session timeout.
    /// They are stored, because every step needs them, and a division would take longer than the
    /// rest of the check.
    read: Duration,
    ping: Duration,
    ping_max: Duration,
    /// When the client gives up if no server has confirmed the session; `NEVER` once one has.
    give_up_at: Moment,
    /// When the newest packet was sent that a server has answered; `NEVER` before a server has
    /// first confirmed the session. The session lives at least for its timeout from then on.
    answered_at: Moment,
    /// Until when the client may search for another server, although the session timeout has passed
    /// since the newest answered request.
    spared_until: Moment,
}

impl Timers {
    pub(super) fn new(now: Moment, timeout: Duration, connect_timeout: Duration) -> Self {
        let give_up_at = now + connect_timeout;
        let (read, ping) = parts(timeout, PING_MAX);
        let (answered_at, spared_until) = (Moment::NEVER, Moment::START);
        let requested = timeout;
        Self {
            requested,
            timeout,
            read,
            ping,
            ping_max: PING_MAX,
            give_up_at,
            answered_at,
            spared_until,
        }
    }

    /// Records that a server has confirmed the session and granted `timeout`. The connect request
    /// was sent at `sent_at`.
    pub(super) fn confirmed(&mut self, timeout: Duration, sent_at: Moment) {
        self.timeout = timeout;
        (self.read, self.ping) = parts(timeout, self.ping_max);
        self.answered_at = sent_at;
    }

    /// Sets the longest time without a request before a ping. `None` is the usual one.
    pub(super) fn limit_ping(&mut self, max: Option<Duration>) {
        self.ping_max = max.unwrap_or(PING_MAX);
        (self.read, self.ping) = parts(self.timeout, self.ping_max);
    }

    /// Records that the client is connected, so the time limit for connecting does not apply any
    /// more.
    pub(super) fn connected(&mut self) {
        self.give_up_at = Moment::NEVER;
    }

    /// Records that a server has answered a packet that was sent at `sent_at`.
    pub(super) fn answered(&mut self, sent_at: Moment) {
        self.answered_at = self.answered_at.max(sent_at);
    }

    /// Returns when the newest packet was sent that a server has answered, or `NEVER` before a
    /// server has first confirmed the session.
    pub(super) fn answered_at(&self) -> Moment {
        self.answered_at
    }

    /// Handles the end of a connection that has received data until now. The newest answered
    /// request may have been sent longer ago than the session timeout. In this case the server has
    /// probably received pings since, although nothing proves it, and the client gets a third of
    /// the timeout to find another server.
    pub(super) fn cut_off(&mut self, now: Moment) {
        if now >= self.lost_at() {
            self.spared_until = now + self.timeout / 3;
        }
    }

    /// Returns the session timeout to request from each server. It does not change if a server has
    /// granted a shorter one.
    pub(super) fn requested(&self) -> Duration {
        self.requested
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns when the client gives up if no server has confirmed the session.
    pub(super) fn give_up_at(&self) -> Moment {
        self.give_up_at
    }

    /// Returns when the session counts as lost, if no server answers until then.
    pub(super) fn lost_at(&self) -> Moment {
        (self.answered_at + self.timeout).max(self.spared_until)
    }

    /// Returns the time until which the present connection counts as alive. If no answer arrives
    /// until then, it counts as dead, even if the process had no time to check. The time is counted
    /// from when the answered request was sent, because an answer may wait unread while the process
    /// is paused.
    pub(super) fn live_until(&self) -> Moment {
        self.answered_at + self.read()
    }

    /// Returns the time that is left for connecting: until the session is lost, or until the
    /// connect timeout.
    pub(super) fn time_left(&self, now: Moment) -> Duration {
        self.lost_at().min(self.give_up_at).since(now)
    }

    /// Returns how long a connection may be silent before it counts as dead: ⅔ of the session
    /// timeout, which leaves ⅓ to find another server.
    pub(super) fn read(&self) -> Duration {
        self.read
    }

    /// Returns how long the client may send nothing before a ping is due: ⅓ of the session timeout,
    /// but at most 10 s, or its [limit](Self::limit_ping).
    pub(super) fn ping(&self) -> Duration {
        self.ping
    }
}

/// Returns how long a connection may be silent, and how long the client may send nothing on it, for
/// a session timeout.
fn parts(timeout: Duration, ping_max: Duration) -> (Duration, Duration) {
    (timeout.saturating_mul(2) / 3, (timeout / 3).min(ping_max))
}
