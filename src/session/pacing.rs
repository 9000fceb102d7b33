//! Decides when a client connects, how long an attempt lasts, and whether it may probe.
//!
//! A TLS connection costs a server much more than a request. Apache ZooKeeper 3.9 spends 12 ms or
//! more on each, on the threads that send replies, and even if the client has left. So connections
//! make a server silent, and clients that react to silence with more connections keep it silent
//! forever.
//!
//! The pacer breaks this loop with one number: how long the client has waited in vain for servers
//! that had accepted its TLS connections. Refusals and unfinished TCP handshakes cost a server
//! nothing and do not count, so a client returns promptly after a restart or a dead network.
//!
//! Plain connections cost almost nothing, and do not count either. If they did, an ordinary restart
//! would look like an overload behind a proxy that accepts connections while its servers are down.
//!
//! | the client has waited | consequence |
//! |---|---|
//! | in two attempts of the usual length | each further attempt gets at least as long as it has waited in all |
//! | for more than [`OVERLOAD`] | no probes and no early moves; a backoff between attempts to open a session |
//!
//! The number is reset once a connection has lasted for [`STABLE`]. A supervisor carries it into
//! its next session as a [`History`].

use std::time::Duration;

use super::phase::Waiting;
use super::postponed::Postponed;
use crate::hosts::connect_string::HostPort;
use crate::hosts::{Attempt, HostProvider};
use crate::types::backoff::{Backoff, jittered};
use crate::types::moment::Moment;
use crate::types::random::Random;

/// The time of waiting in vain beyond which the servers count as overloaded. One frozen server
/// costs a client no more than that.
const OVERLOAD: Duration = Duration::from_secs(10);

/// How long a connection must last until the servers count as healthy again.
const STABLE: Duration = Duration::from_secs(30);

/// The longest backoff, and the longest time to which an attempt grows. Two servers can give 3,000
/// clients a TLS connection in half of this time.
const BACKOFF_MAX: Duration = Duration::from_secs(45);

/// The backoff, as a multiple of the waiting beyond [`OVERLOAD`].
const BACKOFF_FACTOR: u32 = 4;

/// The shortest backoff that is logged. So a client logs at most one in this time.
const LONG_BACKOFF: Duration = Duration::from_secs(5);

/// The number of timeouts after which attempts grow. Until then they shrink with the remaining
/// time, so that a session can try three servers before it expires.
const TIMEOUTS_BEFORE_GROWTH: u32 = 2;

/// An attempt that the other side closes after this time counts as a timeout: a server or a load
/// balancer has given up before the client. A server without a quorum closes it at once.
const SLOW: Duration = Duration::from_millis(500);

/// The shortest timeout of an attempt, however short the session timeout or long the list of
/// servers is. An attempt that is shorter than a round trip could never succeed.
const ATTEMPT_MIN: Duration = Duration::from_millis(20);

/// An attempt gets at least the session timeout divided by this number, even if little time is
/// left. If the last attempts were shorter, the client would report that they took too long, and
/// not why a server refuses it.
const ATTEMPT_DIVISOR: u32 = 20;

/// The longest session timeout by which the attempts to open a session are timed. With a much
/// longer one, a single attempt at a frozen server would use up the default connect timeout.
const NEW_SESSION_TIMEOUT_MAX: Duration = Duration::from_mins(2);

/// The timeout of an urgent session's first attempt, and what each timeout adds to it.
const URGENT_FIRST: Duration = Duration::from_secs(2);
const URGENT_STEP: Duration = Duration::from_secs(1);

/// The timeout of a TCP handshake, unless the connect timeout is longer than usual. TCP itself
/// retries ever more rarely, so a new attempt finds a repaired network sooner.
const DIAL_MAX: Duration = Duration::from_secs(4);

/// How many connections in a row may be futile before the client backs off. A futile connection is
/// lost before it has served a request or a ping. Up to this number, the reason may be a single
/// server.
const FUTILE_MAX: u32 = 2;

/// The time from the beginning of a further futile connection to the next attempt.
const FUTILE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// The state from which a session's attempts to connect are timed.
#[derive(Debug)]
pub(crate) struct Pacer {
    stage: Stage,
    /// The end of the newest attempt, if a server accepts its connection.
    deadline: Moment,
    /// Whether the newest attempt uses TLS.
    is_tls: bool,
    /// How long TLS attempts have waited in vain, since the last stable connection.
    waited: Duration,
    /// The number of attempts that have timed out since the last connection.
    timeouts: u32,
    /// The number of those that were not shortened for a guard.
    full_timeouts: u32,
    /// Whether the newest attempt was shortened for a guard.
    is_shortened: bool,
    /// Whether a server was silent since the last connection has begun.
    has_met_silence: bool,
    /// The number of connections that were lost since a server last served a request or a ping.
    futile_connections: u32,
    postponed: Postponed,
    /// The end of the backoff after a timeout.
    backoff_until: Moment,
    /// The length of that backoff, if it is long and has not been logged yet.
    unlogged_backoff: Option<Duration>,
    /// The end of the jitter that spreads the clients of a server that has died.
    jitter_until: Moment,
    /// The newest list of servers, if it was ever replaced.
    updated_hosts: Vec<HostPort>,
    dial_timeout: Duration,
    random: Random,
}

/// How far the current attempt or connection has come.
#[derive(Debug, Clone, Copy)]
enum Stage {
    Idle,
    /// No server has accepted the connection yet.
    Dialing,
    /// A server has accepted the connection, and has not confirmed the session yet.
    Accepted {
        since: Moment,
    },
    Connected {
        since: Moment,
    },
}

/// What the timeout of an attempt depends on, apart from earlier attempts.
#[derive(Debug, Clone, Copy)]
pub(super) struct AttemptLimits {
    pub(super) session_timeout: Duration,
    /// The time until the session expires, or until the connect timeout.
    pub(super) time_left: Duration,
    /// The number of servers that the client should be able to try in one session timeout.
    pub(super) servers: usize,
    /// Whether each name probably stands for one server, and not for a load balancer.
    pub(super) names_each_server: bool,
    /// Whether the servers know the session, which expires unless the client reconnects.
    pub(super) has_session: bool,
    /// Whether the application holds a guard, whose time a frozen server must not use up.
    pub(super) is_urgent: bool,
    pub(super) is_tls: bool,
}

/// What one session has learned about the servers, for the next session of the same application.
#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    waited: Duration,
    postponed: Postponed,
    /// How long the application should wait before it begins the next session.
    pub(crate) backoff: Duration,
}

impl History {
    /// Returns whether the client should make no connection that it can do without.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.waited > OVERLOAD
    }
}

impl Pacer {
    pub(crate) fn new(history: History, connect_timeout: Duration, seed: u64) -> Self {
        Self {
            stage: Stage::Idle,
            deadline: Moment::START,
            is_tls: false,
            waited: history.waited,
            timeouts: 0,
            full_timeouts: 0,
            is_shortened: false,
            has_met_silence: false,
            futile_connections: 0,
            postponed: history.postponed,
            backoff_until: Moment::START,
            unlogged_backoff: None,
            jitter_until: Moment::START,
            updated_hosts: Vec::new(),
            // A long connect timeout says that the application expects a slow connector.
            dial_timeout: DIAL_MAX.max(connect_timeout / 3),
            random: Random::new(seed),
        }
    }

    /// Returns what the next session should know.
    pub(super) fn history(&self, now: Moment) -> History {
        History {
            waited: self.waited,
            postponed: self.postponed.clone(),
            backoff: self.backoff_until.since(now),
        }
    }

    /// Returns the next server to try, and the delay that its provider asks for.
    pub(super) fn next_host(&mut self, hosts: &mut dyn HostProvider) -> Attempt {
        self.postponed.next(hosts)
    }

    /// Plans the next attempt. `answered_at` is the send time of the newest packet with a reply.
    pub(super) fn plan_attempt(
        &mut self,
        now: Moment,
        hosts: &mut dyn HostProvider,
        answered_at: Moment,
    ) -> Waiting {
        let Attempt { host, pause: delay } = self.next_host(hosts);
        let mut until = now + delay;

        // A server may confirm the session and then close the connection, which resets the backoff
        // of the provider. Such a connection has had its last reply at its beginning.
        if let Some(earlier_delays) = self.futile_connections.checked_sub(FUTILE_MAX + 1) {
            until = until.max(answered_at + FUTILE_BACKOFF.delay(earlier_delays));
        }
        Waiting { host, until }
    }

    /// Returns when the planned attempt begins. A queued request ends the jitter, but no backoff.
    pub(super) fn attempt_at(&self, waiting: &Waiting, has_requests: bool) -> Moment {
        let earliest = waiting.until.max(self.backoff_until);
        if has_requests { earliest } else { earliest.max(self.jitter_until) }
    }

    /// Returns whether the planned attempt would have begun, but for the jitter.
    pub(super) fn only_jitter_remains(&self, now: Moment, waiting: &Waiting) -> bool {
        self.attempt_at(waiting, true) <= now && now < self.jitter_until
    }

    /// Returns from when the client may send search probes and liveness probes, and may leave a
    /// silent server early.
    #[inline]
    pub(super) fn probes_allowed_at(&self) -> Moment {
        if self.waited <= OVERLOAD {
            return Moment::START;
        }

        match self.stage {
            Stage::Connected { since } => since + STABLE,
            Stage::Idle | Stage::Dialing | Stage::Accepted { .. } => Moment::NEVER,
        }
    }

    /// Begins an attempt, and returns by when a server must have accepted the connection.
    pub(super) fn begin_attempt(&mut self, now: Moment, limits: AttemptLimits) -> Moment {
        let mut session_timeout = limits.session_timeout;
        if !limits.has_session {
            session_timeout = session_timeout.min(NEW_SESSION_TIMEOUT_MAX);
        }

        // Each server gets its share of the session timeout. Half of the remaining time is kept for
        // another attempt, which behind a load balancer may reach another server. But once one of
        // the named servers was silent, the next silent one is more likely busy with the TLS
        // handshakes of a fleet. Another attempt would only add to that work.
        let expects_busy_server =
            limits.is_tls && limits.has_session && limits.names_each_server && self.has_met_silence;
        let usable = if expects_busy_server { limits.time_left } else { limits.time_left / 2 };
        let servers = u32::try_from(limits.servers).unwrap_or(u32::MAX).max(1);
        let share = session_timeout / servers;
        let affordable = usable.max(session_timeout / ATTEMPT_DIVISOR);
        let mut timeout = share.min(affordable).max(ATTEMPT_MIN);

        // A frozen server must not use up the time that a guard has left. With TLS, that needs a
        // sign of such a server: after a mere restart, the short attempts would cause an overload.
        let is_overloaded = self.waited > OVERLOAD;
        let has_hurried_enough = is_overloaded && self.timeouts >= TIMEOUTS_BEFORE_GROWTH;
        self.is_shortened =
            limits.is_urgent && (self.has_met_silence || !limits.is_tls) && !has_hurried_enough;
        if self.is_shortened {
            timeout = timeout.min(URGENT_FIRST + URGENT_STEP * self.timeouts);
        }
        let accept_by = now + timeout.min(self.dial_timeout);

        // To leave a busy server only puts the client at the end of another server's queue. But a
        // session first tries two servers as usual, whatever happened before its last connection,
        // and also after shortened attempts: otherwise one silent server could use up its
        // remaining time.
        let should_grow = if self.full_timeouts >= TIMEOUTS_BEFORE_GROWTH {
            !self.is_shortened
        } else {
            is_overloaded && !limits.has_session
        };
        if should_grow {
            timeout = timeout.max(self.waited.min(BACKOFF_MAX));
        }

        self.stage = Stage::Dialing;
        self.is_tls = limits.is_tls;
        self.deadline = now + timeout;
        accept_by
    }

    /// Records that a server has accepted the connection, and returns by when it must have
    /// confirmed the session.
    pub(super) fn record_accepted(&mut self, now: Moment) -> Moment {
        if matches!(self.stage, Stage::Dialing) {
            self.stage = Stage::Accepted { since: now };
        }
        self.deadline
    }

    /// Returns whether the attempt counts as a timeout, if the other side has closed it now.
    pub(super) fn is_slow(&self, now: Moment) -> bool {
        matches!(self.stage, Stage::Accepted { since } if now.since(since) >= SLOW)
    }

    /// Records that the attempt has ended without a reply in time. A client that `has_session`
    /// does not back off, because its session would expire meanwhile.
    pub(super) fn record_timeout(&mut self, now: Moment, has_session: bool) {
        self.timeouts = self.timeouts.saturating_add(1);
        self.full_timeouts = self.full_timeouts.saturating_add((!self.is_shortened).into());

        // An unfinished TCP handshake has cost the server nothing, and a plain connection little.
        let Stage::Accepted { since } = self.stage else { return };
        self.stage = Stage::Idle;
        if !self.is_tls {
            return;
        }

        // The time after the deadline is a pause of this process, and says nothing about a server.
        let waited = now.min(self.deadline).since(since);
        self.waited = self.waited.saturating_add(waited);

        if !has_session {
            let excess = self.waited.saturating_sub(OVERLOAD);
            let backoff = excess.saturating_mul(BACKOFF_FACTOR).min(BACKOFF_MAX);
            let backoff = jittered(backoff, self.random.next_u64());
            self.backoff_until = now + backoff;
            self.unlogged_backoff = (backoff >= LONG_BACKOFF).then_some(backoff);
        }
    }

    /// Returns the length of a long backoff that has begun since the last call.
    #[inline]
    pub(super) fn take_long_backoff(&mut self) -> Option<Duration> {
        self.unlogged_backoff.take()
    }

    /// Records that one of `host_count` servers was silent, so that all others are tried first.
    pub(super) fn postpone(&mut self, host: &HostPort, host_count: usize) {
        self.has_met_silence = true;
        self.postponed.add(host, host_count);
    }

    /// Records that a server has confirmed the session.
    pub(super) fn record_connected(&mut self, now: Moment) {
        self.stage = Stage::Connected { since: now };
        self.timeouts = 0;
        self.full_timeouts = 0;
        self.has_met_silence = false;
        self.postponed.clear();
    }

    /// Records that a server has served a request or a ping.
    #[inline]
    pub(super) fn record_served(&mut self) {
        self.futile_connections = 0;
    }

    /// Records that the connection was lost. It counts as futile until another one is served.
    pub(super) fn record_connection_lost(&mut self) {
        self.futile_connections = self.futile_connections.saturating_add(1);
    }

    /// Records the end of the attempt or the connection, whatever has ended it.
    pub(super) fn record_disconnected(&mut self, now: Moment) {
        if matches!(self.stage, Stage::Connected { since } if now >= since + STABLE) {
            self.waited = Duration::ZERO;
        }
        self.stage = Stage::Idle;
    }

    /// Delays the next attempt until `until`, unless a request is queued.
    pub(super) fn set_jitter(&mut self, until: Moment) {
        self.jitter_until = until;
    }

    /// Ends the backoff if the list of servers has changed, because other servers may be healthy.
    pub(super) fn record_hosts(&mut self, hosts: &[HostPort]) {
        if self.updated_hosts != hosts {
            self.updated_hosts = hosts.to_vec();
            self.end_backoff();
        }
    }

    /// Ends the backoff that has followed a timeout.
    pub(super) fn end_backoff(&mut self) {
        self.backoff_until = Moment::START;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hosts::ShuffledRing;

    const SECOND: Duration = Duration::from_secs(1);

    /// Three servers, and a session of 9 s that is far from its end.
    const LIMITS: AttemptLimits = AttemptLimits {
        session_timeout: Duration::from_secs(9),
        time_left: Duration::MAX,
        servers: 3,
        names_each_server: true,
        has_session: true,
        is_urgent: false,
        is_tls: true,
    };

    /// A pacer and its clock.
    struct Paced {
        pacer: Pacer,
        now: Moment,
    }

    impl Paced {
        fn new(history: History) -> Self {
            Self { pacer: Pacer::new(history, 10 * SECOND, 1), now: Moment::START }
        }

        fn overloaded() -> Self {
            Self::new(History { waited: 60 * SECOND, ..History::default() })
        }

        /// Lets an attempt time out at a silent server, and returns its length in seconds.
        fn time_out(&mut self, limits: AttemptLimits, has_session: bool) -> u64 {
            let began_at = self.now;
            self.pacer.begin_attempt(began_at, AttemptLimits { has_session, ..limits });
            self.now = self.pacer.record_accepted(began_at);
            self.pacer.record_timeout(self.now, has_session);
            self.pacer.postpone(&HostPort::new("zk", 1), limits.servers);
            self.now.since(began_at).as_secs()
        }

        fn backoff(&self) -> Duration {
            self.pacer.history(self.now).backoff
        }
    }

    #[test]
    fn attempts_grow_after_two_timeouts_up_to_a_maximum() {
        let mut paced = Paced::new(History::default());
        let lengths = [(); 7].map(|()| paced.time_out(LIMITS, true));
        assert_eq!(lengths, [3, 3, 6, 12, 24, 45, 45]);
    }

    #[test]
    fn plain_attempts_never_grow_and_cause_no_backoff() {
        let plain = AttemptLimits { is_tls: false, ..LIMITS };
        let mut paced = Paced::new(History::default());
        assert_eq!([(); 20].map(|()| paced.time_out(plain, false)), [3; 20]);
        assert_eq!(paced.backoff(), Duration::ZERO);
        assert_eq!(paced.pacer.probes_allowed_at(), Moment::START);
    }

    #[test]
    fn attempts_of_an_urgent_session_stay_short_until_the_servers_count_as_overloaded() {
        let urgent = AttemptLimits { session_timeout: 30 * SECOND, is_urgent: true, ..LIMITS };
        let mut paced = Paced::new(History::default());
        let lengths =
            [(); 5].map(|()| paced.time_out(AttemptLimits { is_tls: false, ..urgent }, true));
        assert_eq!(lengths, [2, 3, 4, 5, 6]);

        let mut paced = Paced::new(History::default());
        assert_eq!(paced.time_out(urgent, true), 10, "with TLS, and no server has been silent");
        let mut paced = Paced::new(History::default());
        paced.pacer.postpone(&HostPort::new("zk", 1), 3);
        assert_eq!([(); 7].map(|()| paced.time_out(urgent, true)), [2, 3, 4, 5, 10, 10, 34]);
    }

    #[test]
    fn earlier_overload_does_not_let_one_frozen_server_use_up_a_session() {
        let mut paced = Paced::overloaded();
        assert_eq!([(); 3].map(|()| paced.time_out(LIMITS, true)), [3, 3, 45]);
        assert_eq!(Paced::overloaded().time_out(LIMITS, false), 45, "a new session has no hurry");
    }

    #[test]
    fn only_a_client_without_a_session_backs_off() {
        let mut paced = Paced::overloaded();
        paced.time_out(LIMITS, true);
        assert_eq!(paced.backoff(), Duration::ZERO);

        paced.time_out(LIMITS, false);
        assert!((BACKOFF_MAX / 2..=BACKOFF_MAX).contains(&paced.backoff()));
        let mut hosts = ShuffledRing::new(vec![HostPort::new("zk", 1)], 1);
        let waiting = paced.pacer.plan_attempt(paced.now, &mut hosts, Moment::NEVER);
        assert_eq!(paced.pacer.attempt_at(&waiting, true), paced.now + paced.backoff());
    }

    #[test]
    fn one_frozen_server_causes_no_backoff() {
        let mut paced = Paced::new(History::default());
        paced.time_out(AttemptLimits { session_timeout: 30 * SECOND, ..LIMITS }, false);
        assert_eq!(paced.backoff(), Duration::ZERO);
    }

    #[test]
    fn unfinished_tcp_handshakes_are_short_and_cause_no_backoff() {
        let mut paced = Paced::overloaded();
        let limits = AttemptLimits { session_timeout: 40 * SECOND, servers: 1, ..LIMITS };
        for _ in 0..10 {
            let accept_by = paced.pacer.begin_attempt(paced.now, limits);
            assert_eq!(accept_by.since(paced.now), DIAL_MAX);
            assert!(!paced.pacer.is_slow(accept_by));
            paced.now = accept_by;
            paced.pacer.record_timeout(paced.now, false);
            assert_eq!(paced.backoff(), Duration::ZERO);
        }
    }

    #[test]
    fn pause_of_the_process_does_not_count_as_waiting() {
        let mut paced = Paced::new(History::default());
        paced.pacer.begin_attempt(paced.now, LIMITS);
        paced.pacer.record_accepted(paced.now);
        paced.now += 3600 * SECOND;
        paced.pacer.record_timeout(paced.now, false);
        assert!(!paced.pacer.history(paced.now).is_overloaded());
    }

    #[test]
    fn overload_ends_only_after_a_stable_connection() {
        let mut paced = Paced::overloaded();
        assert_eq!(paced.pacer.probes_allowed_at(), Moment::NEVER);
        for (lasted, is_overloaded) in [(STABLE - SECOND, true), (STABLE, false)] {
            paced.pacer.record_connected(paced.now);
            assert_eq!(paced.pacer.probes_allowed_at(), paced.now + STABLE);
            paced.now += lasted;
            paced.pacer.record_disconnected(paced.now);
            assert_eq!(paced.pacer.history(paced.now).is_overloaded(), is_overloaded);
        }
        assert_eq!(paced.pacer.probes_allowed_at(), Moment::START);
    }

    #[test]
    fn only_a_changed_list_of_servers_ends_the_backoff() {
        let mut paced = Paced::overloaded();
        let hosts = [HostPort::new("new", 1)];
        for is_changed in [true, false] {
            paced.time_out(LIMITS, false);
            paced.pacer.record_hosts(&hosts);
            assert_eq!(paced.backoff().is_zero(), is_changed);
        }
    }
}
