//! Decides how long a supervisor waits before it repeats a refused request, and which refusals it
//! reports.

use std::time::Duration;

use crate::error::{Error, ErrorKind, Outcome};
use crate::framework::retry::jittered;

/// How often a request may break a connection that has just answered a read, before the request
/// counts as the cause. A server closes the connection after a request that is longer than its
/// `jute.maxbuffer`, which also ends every other request of the session.
const BROKEN_MAX: u32 = 3;

/// The refusals of one request, which a supervisor repeats until a server accepts it.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    outlook: Outlook,
    /// The number of consecutive refusals after which the request had the same outlook.
    in_a_row: u32,
    /// How often the request has broken a connection that worked.
    broken: u32,
    reported: Vec<ErrorKind>,
}

/// When a refused request is likely to succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Outlook {
    /// Soon, and without any action of a user: the connection was lost, the client is overloaded,
    /// the server is read-only, or a parent is missing.
    #[default]
    Soon,
    /// Only after a user has changed a permission, a password or a quota.
    Later,
    /// Only after a change by a user, as with `Later`, or after an upgrade of the server. In
    /// addition, each attempt breaks the connection of the session.
    Disruptive,
}

/// What the supervisor does after a refusal.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Consequence {
    /// The pause before the next attempt.
    pub(super) pause: Duration,
    /// Whether the refusal is reported. Only the first refusal of each kind is.
    pub(super) is_reported: bool,
}

impl Outlook {
    fn of(error: &Error) -> Self {
        match error.kind() {
            ErrorKind::NoAuth
            | ErrorKind::InvalidAcl
            | ErrorKind::NoChildrenForEphemerals
            | ErrorKind::EphemeralOnLocalSession
            | ErrorKind::BadArguments
            | ErrorKind::TooLarge
            | ErrorKind::AuthFailed
            | ErrorKind::QuotaExceeded
            | ErrorKind::Marshalling
            | ErrorKind::Protocol => Self::Later,
            // Servers close the connection after an operation that they do not know.
            ErrorKind::Unimplemented => Self::Disruptive,
            _ => Self::Soon,
        }
    }

    /// Returns the shortest and the longest pause between two attempts.
    fn pauses(self) -> (Duration, Duration) {
        match self {
            Self::Soon => (Duration::from_millis(10), Duration::from_secs(1)),
            Self::Later => (Duration::from_millis(100), Duration::from_secs(60)),
            Self::Disruptive => (Duration::from_secs(1), Duration::from_secs(600)),
        }
    }
}

impl Refusals {
    pub(super) fn is_any_reported(&self) -> bool {
        !self.reported.is_empty()
    }

    /// Records a refusal, and returns what to do next. `is_proven` says whether the connection had
    /// answered a read right before. The number `random` changes the length of the pause, so that
    /// many clients do not try again at the same time.
    pub(super) fn refused(&mut self, error: &Error, is_proven: bool, random: u64) -> Consequence {
        let is_lost = error.kind() == ErrorKind::ConnectionLoss;
        if !is_lost {
            self.broken = 0;
        } else if is_proven && error.outcome() == Outcome::Unknown {
            self.broken += 1;
        }
        let outlook =
            if self.broken >= BROKEN_MAX { Outlook::Disruptive } else { Outlook::of(error) };
        if outlook != self.outlook {
            (self.outlook, self.in_a_row) = (outlook, 0);
        }
        let (shortest, longest) = outlook.pauses();
        let pause = shortest.saturating_mul(1 << self.in_a_row.min(16)).min(longest);
        self.in_a_row += 1;
        // The session reports a lost connection, unless the request is the cause.
        let concerns_request = !is_lost || outlook == Outlook::Disruptive;
        let is_reported = concerns_request && !self.reported.contains(&error.kind());
        if is_reported {
            self.reported.push(error.kind());
        }
        Consequence { pause: jittered(pause, random), is_reported }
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

    /// Returns the pauses after `count` refusals with the same error, and the number of refusals
    /// that were reported.
    fn after(count: u32, error: &Error, is_proven: bool) -> (Vec<Duration>, usize) {
        let mut refusals = Refusals::default();
        // The largest part of the random half.
        let random = u64::MAX;
        let consequences = (0..count).map(|_| refusals.refused(error, is_proven, random));
        let consequences: Vec<_> = consequences.collect();
        let reports = consequences.iter().filter(|consequence| consequence.is_reported).count();
        (consequences.into_iter().map(|consequence| consequence.pause).collect(), reports)
    }

    #[test]
    fn pauses_grow_up_to_a_maximum_that_depends_on_the_error() {
        let cases = [
            (rejected(ErrorCode::NoNode), Duration::from_secs(1)),
            (rejected(ErrorCode::NotReadOnly), Duration::from_secs(1)),
            (lost(false), Duration::from_secs(1)),
            (rejected(ErrorCode::NoAuth), Duration::from_secs(60)),
            (rejected(ErrorCode::AuthFailed), Duration::from_secs(60)),
        ];
        for (error, longest) in cases {
            let (pauses, _) = after(20, &error, false);
            assert!(pauses[0] <= Duration::from_millis(100), "{error}: {pauses:?}");
            assert!(pauses.windows(2).all(|pair| pair[1] >= pair[0] / 2), "{error}: {pauses:?}");
            let last = pauses[19];
            assert!(last >= longest / 2 && last <= longest, "{error}: {last:?}");
        }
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
        let (pauses, reports) = after(20, &lost(true), true);
        assert_eq!(reports, 1);
        assert!(pauses[1] < Duration::from_millis(100) && pauses[2] >= Duration::from_millis(500));
        assert!(pauses[19] >= Duration::from_secs(300), "{pauses:?}");
        let first_hour = pauses.iter().scan(Duration::ZERO, |at, pause| {
            *at += *pause;
            Some(*at)
        });
        assert!(first_hour.take_while(|at| *at < Duration::from_secs(3600)).count() < 20);
    }

    #[test]
    fn operation_that_the_server_does_not_know_is_rarely_repeated() {
        let (pauses, reports) = after(20, &rejected(ErrorCode::Unimplemented), false);
        assert_eq!(reports, 1);
        assert!(pauses[0] >= Duration::from_millis(500), "{pauses:?}");
        assert!(pauses[19] >= Duration::from_secs(300), "{pauses:?}");
    }

    #[test]
    fn refused_request_resets_the_count_of_broken_connections() {
        let mut refusals = Refusals::default();
        for _ in 0..10 {
            for _ in 1..BROKEN_MAX {
                assert!(!refusals.refused(&lost(true), true, 0).is_reported);
            }
            refusals.refused(&rejected(ErrorCode::NoNode), true, 0);
        }
    }
}
