//! The policy of supervisors and supervised recipes for errors: how an error is classified, whether
//! it is reported, and how long the backoff before the next attempt is. This file is sans-IO.

use std::time::Duration;

use super::{Error, ErrorKind, Outcome};
use crate::types::backoff::Backoff;

/// How often a request may break a connection on which a read has just succeeded, before the
/// request counts as the cause. A server closes the connection after a request that is longer than
/// its `jute.maxbuffer`, which also ends every other request of the session.
const BROKEN_CONNECTIONS_MAX: u32 = 3;

/// What has to change before a failed attempt can succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorClass {
    /// The client or the server is overloaded, or the server is read-only. This ends in the same
    /// session, without any action of a user.
    Busy,
    /// A connection or a session has failed, or another client has changed a node.
    Transient,
    /// A user has to change a permission, a password, a quota or some data.
    Permanent,
    /// As `Permanent`, or the server has to be upgraded. In addition, each attempt breaks the
    /// connection of the session.
    Disruptive,
}

/// What is retried after an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    /// A request of a supervisor.
    Request,
    /// An attempt of a recipe. It can take seven requests, and a client may run many recipes.
    Recipe,
}

/// The errors of some work since its last success. `K` is the type by which the caller tells its
/// own kinds of errors apart.
#[derive(Debug)]
pub struct Refusals<K = ()> {
    work: Work,
    /// The class of the newest error.
    class: ErrorClass,
    /// The number of retries so far, for each class.
    retries: [u32; 4],
    /// How often the request has broken a connection that worked.
    broken_connections: u32,
    /// The kinds of errors that were reported, each with the kind of its cause.
    reported: Vec<(K, Option<ErrorKind>)>,
}

/// What a supervisor does after a refusal.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Consequence {
    /// The delay before the next attempt.
    pub(crate) pause: Duration,
    /// Whether the refusal is reported. Only the first refusal of each kind is.
    pub(crate) is_reported: bool,
}

impl ErrorClass {
    /// Classifies an error. There is no arm for "all others", so a new kind must be added here.
    pub fn of(error: &Error) -> Self {
        match error.kind() {
            ErrorKind::Overloaded | ErrorKind::NotReadOnly => Self::Busy,
            ErrorKind::ConnectionLoss
            | ErrorKind::Timeout
            | ErrorKind::ConnectTimeout
            | ErrorKind::Unreachable
            | ErrorKind::Tls(_)
            | ErrorKind::SessionExpired
            | ErrorKind::Closed
            | ErrorKind::NoNode
            | ErrorKind::NodeExists
            | ErrorKind::BadVersion
            | ErrorKind::NotEmpty
            | ErrorKind::NoWatcher
            | ErrorKind::Conflict
            | ErrorKind::Other(_) => Self::Transient,
            ErrorKind::NoAuth
            | ErrorKind::AuthFailed
            | ErrorKind::QuotaExceeded
            | ErrorKind::NoChildrenForEphemerals
            | ErrorKind::EphemeralOnLocalSession
            | ErrorKind::BadArguments
            | ErrorKind::InvalidAcl
            | ErrorKind::InvalidPath
            | ErrorKind::InvalidConnectString
            | ErrorKind::InvalidConfig
            | ErrorKind::InvalidTtl
            | ErrorKind::InvalidData
            | ErrorKind::TooLarge
            | ErrorKind::Marshalling
            | ErrorKind::Protocol => Self::Permanent,
            // Servers close the connection after an operation that they do not know.
            ErrorKind::Unimplemented | ErrorKind::AnswerTooLarge => Self::Disruptive,
        }
    }

    /// Returns the backoff between two attempts.
    fn backoff(self, work: Work) -> Backoff {
        let (first_ms, max_s) = match (work, self) {
            (Work::Request, Self::Busy | Self::Transient) => (10, 1),
            (Work::Request, Self::Permanent) => (100, 60),
            (Work::Request, Self::Disruptive) => (1_000, 600),
            (Work::Recipe, Self::Busy) => (250, 4),
            // A recipe retries its requests after lost connections and races, before it fails.
            (Work::Recipe, Self::Transient | Self::Permanent) => (500, 60),
            (Work::Recipe, Self::Disruptive) => (10_000, 60),
        };
        Backoff::new(Duration::from_millis(first_ms), Duration::from_secs(max_s))
    }
}

impl<K: PartialEq> Refusals<K> {
    /// Creates the state for a recipe that has had no error.
    pub fn of_recipe() -> Self {
        Self::new(Work::Recipe)
    }

    fn new(work: Work) -> Self {
        Self {
            work,
            class: ErrorClass::Permanent,
            retries: [0; 4],
            broken_connections: 0,
            reported: Vec::new(),
        }
    }

    /// Records an error, with the client's error if that is its cause. Returns whether the caller
    /// reports it, which is so only for the first error of each kind.
    pub fn record(&mut self, kind: K, cause: Option<&Error>) -> bool {
        self.class = cause.map_or(ErrorClass::Permanent, ErrorClass::of);

        let key = (kind, cause.map(Error::kind));
        let is_first = !self.reported.contains(&key);
        if is_first {
            self.reported.push(key);
        }
        is_first
    }

    /// Records that the newest attempt has itself broken the connection.
    pub fn mark_disruptive(&mut self) {
        self.class = ErrorClass::Disruptive;
    }

    /// Returns the delay after the newest error. Delays double with each error of the same class,
    /// even if other errors come in between. The number `random` adds jitter: it shortens the delay
    /// by up to one half, so that many clients do not try again at the same time.
    pub fn next_delay(&mut self, random: u64) -> Duration {
        let retries = &mut self.retries[self.class as usize];
        let delay = self.class.backoff(self.work).jittered(*retries, random);
        *retries = retries.saturating_add(1);
        delay
    }
}

impl Refusals {
    pub(crate) fn is_any_reported(&self) -> bool {
        !self.reported.is_empty()
    }

    /// Records the refusal of a supervisor's request, and returns what to do next.
    /// `was_connection_healthy` says whether a read had succeeded on the connection right before.
    pub(crate) fn refused(
        &mut self,
        error: &Error,
        was_connection_healthy: bool,
        random: u64,
    ) -> Consequence {
        let is_connection_loss = error.kind() == ErrorKind::ConnectionLoss;
        if !is_connection_loss {
            self.broken_connections = 0;
        } else if was_connection_healthy && error.outcome() == Outcome::Unknown {
            // Only a request that was sent can have broken the connection.
            self.broken_connections = self.broken_connections.saturating_add(1);
        }
        let breaks_connections = self.broken_connections >= BROKEN_CONNECTIONS_MAX;

        // The session reports a lost connection, unless the request is the cause.
        let is_reported = if is_connection_loss && !breaks_connections {
            false
        } else {
            self.record((), Some(error))
        };

        self.class =
            if breaks_connections { ErrorClass::Disruptive } else { ErrorClass::of(error) };
        Consequence { pause: self.next_delay(random), is_reported }
    }
}

/// The state for a request of a supervisor that has had no error.
impl Default for Refusals {
    fn default() -> Self {
        Self::new(Work::Request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::ErrorCode;
    use crate::session::{Cause, Failure};

    fn rejected(code: ErrorCode) -> Error {
        Error::rejected("create", code)
    }

    fn lost(sent: bool) -> Error {
        Error::failed("create", Failure { cause: Cause::ConnectionLoss, sent })
    }

    /// Returns the delays after `count` refusals with the same error, and the number of refusals
    /// that were reported.
    fn after(count: u32, error: &Error, was_connection_healthy: bool) -> (Vec<Duration>, usize) {
        let mut refusals = Refusals::default();
        // The largest part of the random half.
        let random = u64::MAX;
        let consequences =
            (0..count).map(|_| refusals.refused(error, was_connection_healthy, random));
        let consequences: Vec<_> = consequences.collect();
        let reports = consequences.iter().filter(|consequence| consequence.is_reported).count();
        (consequences.into_iter().map(|consequence| consequence.pause).collect(), reports)
    }

    #[test]
    fn delays_grow_up_to_a_maximum_that_depends_on_the_error() {
        let cases = [
            (rejected(ErrorCode::NoNode), Duration::from_secs(1)),
            (rejected(ErrorCode::NotReadOnly), Duration::from_secs(1)),
            (lost(false), Duration::from_secs(1)),
            (rejected(ErrorCode::NoAuth), Duration::from_secs(60)),
            (rejected(ErrorCode::AuthFailed), Duration::from_secs(60)),
        ];
        for (error, max) in cases {
            let (delays, _) = after(20, &error, false);
            assert!(delays[0] <= Duration::from_millis(100), "{error}: {delays:?}");
            assert!(delays.windows(2).all(|pair| pair[1] >= pair[0] / 2), "{error}: {delays:?}");
            let last = delays[19];
            assert!(last >= max / 2 && last <= max, "{error}: {last:?}");
        }
    }

    #[test]
    fn recipes_back_off_for_at_most_a_minute() {
        for (cause, first_ms, max_s) in [
            (Some(rejected(ErrorCode::ThrottledOp)), 250, 4),
            (Some(rejected(ErrorCode::NotReadOnly)), 250, 4),
            (Some(rejected(ErrorCode::NoNode)), 500, 60),
            (Some(rejected(ErrorCode::NoAuth)), 500, 60),
            (None, 500, 60),
            (Some(rejected(ErrorCode::Unimplemented)), 10_000, 60),
        ] {
            let mut refusals = Refusals::of_recipe();
            refusals.record((), cause.as_ref());
            // The random number 0 halves each delay.
            let delays: Vec<_> = (0..40).map(|_| 2 * refusals.next_delay(0)).collect();
            let first = Duration::from_millis(first_ms);
            let expected = [first, 2 * first, Duration::from_secs(max_s)];
            assert_eq!([delays[0], delays[1], delays[39]], expected, "{cause:?}");
        }
    }

    #[test]
    fn delays_grow_if_errors_of_two_classes_alternate() {
        let mut refusals = Refusals::default();
        let mut last = Duration::ZERO;
        for _ in 0..20 {
            refusals.refused(&lost(false), false, 0);
            last = refusals.refused(&rejected(ErrorCode::NoAuth), false, 0).pause;
        }
        assert_eq!(last, Duration::from_secs(30));
    }

    #[test]
    fn errors_of_a_recipe_are_told_apart_by_their_kind_and_their_cause() {
        let mut refusals = Refusals::of_recipe();
        let denied = rejected(ErrorCode::NoAuth);
        let errors = [('a', None), ('b', None), ('a', Some(&denied)), ('a', None)];
        assert_eq!(
            errors.map(|(kind, cause)| refusals.record(kind, cause)),
            [true, true, true, false]
        );
    }

    #[test]
    fn each_kind_of_refusal_is_reported_only_once() {
        let mut refusals = Refusals::default();
        let mut reported = |code| refusals.refused(&rejected(code), false, 0).is_reported;
        let [missing, denied] = [ErrorCode::NoNode, ErrorCode::NoAuth];
        let reports = [missing, missing, denied, missing, denied].map(&mut reported);
        assert_eq!(reports, [true, false, true, false, false]);
    }

    #[test]
    fn lost_connection_is_not_reported_as_a_refusal() {
        assert_eq!(after(20, &lost(true), false).1, 0);
        assert_eq!(after(20, &lost(false), true).1, 0);
    }

    #[test]
    fn request_that_always_breaks_the_connection_is_rarely_repeated() {
        let (delays, reports) = after(20, &lost(true), true);
        assert_eq!(reports, 1);
        assert!(delays[1] < Duration::from_millis(100) && delays[2] >= Duration::from_millis(500));
        assert!(delays[19] >= Duration::from_secs(300), "{delays:?}");
        let first_hour = delays.iter().scan(Duration::ZERO, |at, delay| {
            *at += *delay;
            Some(*at)
        });
        assert!(first_hour.take_while(|at| *at < Duration::from_secs(3600)).count() < 20);
    }

    #[test]
    fn operation_that_the_server_does_not_know_is_rarely_repeated() {
        let (delays, reports) = after(20, &rejected(ErrorCode::Unimplemented), false);
        assert_eq!(reports, 1);
        assert!(delays[0] >= Duration::from_millis(500), "{delays:?}");
        assert!(delays[19] >= Duration::from_secs(300), "{delays:?}");
    }

    #[test]
    fn refused_request_resets_the_count_of_broken_connections() {
        let mut refusals = Refusals::default();
        for _ in 0..10 {
            for _ in 1..BROKEN_CONNECTIONS_MAX {
                assert!(!refusals.refused(&lost(true), true, 0).is_reported);
            }
            refusals.refused(&rejected(ErrorCode::NoNode), true, 0);
        }
    }
}
