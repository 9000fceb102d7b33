//! Determines the outcome of one transaction of a chain whose reply was an error. Sans-IO.

use znode::__private::is_parent_missing;
use znode::{Error, ErrorKind, Outcome};

/// The error of a transaction, and what it means for the chain.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) cause: Cause,
    /// Whether the transaction has failed because a node that it creates has no parent.
    pub(super) lacks_parent: bool,
    pub(super) error: Error,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The reply was lost. The witness shows whether the transaction was executed.
    Lost,
    /// The transaction may have been executed, and the client cannot ask any more.
    Unknown,
    /// The connection was lost before the transaction was sent.
    Unsent,
    /// The client's queue had no room.
    NoRoom,
    /// The server was overloaded.
    Throttled,
    /// The server has refused the write to the witness.
    Witness,
    /// Any other refusal.
    Refused,
}

/// The outcome of a failed transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It was executed, and only its reply was lost.
    Executed,
    /// The client cannot know whether it was executed.
    Unknown,
    /// It was not executed, and the error is its result.
    Refused,
    /// It was not executed, because a predecessor was not, or for a temporary reason.
    Resend,
    /// It is the first one that a lost connection has prevented. It may be the cause of the loss.
    Lost,
    /// It was not executed, because the witness was deleted or changed, or cannot be written.
    BadWitness,
}

impl Failure {
    /// Classifies the error of a transaction that has `op_count` operations before that of the
    /// witness.
    pub(super) fn new(error: Error, op_count: usize) -> Self {
        let cause = match (error.kind(), error.outcome()) {
            (ErrorKind::ConnectionLoss, Outcome::Unknown) => Cause::Lost,
            (_, Outcome::Unknown) => Cause::Unknown,
            (ErrorKind::ConnectionLoss, _) => Cause::Unsent,
            (ErrorKind::Overloaded, Outcome::NotSent) => Cause::NoRoom,
            (ErrorKind::Overloaded, _) => Cause::Throttled,
            _ if error.op_index() == Some(op_count) => Cause::Witness,
            _ => Cause::Refused,
        };
        Self { cause, lacks_parent: is_parent_missing(&error), error }
    }
}

impl Verdict {
    /// Returns whether the version of the witness cannot be relied on any more.
    pub(super) fn ends_chain(self) -> bool {
        matches!(self, Self::Unknown | Self::BadWitness)
    }
}

/// Returns the outcome of the transaction that has `position` predecessors. `executed` is the
/// number of the chain's executed transactions, if it is known.
pub(super) fn classify(cause: Cause, position: i32, executed: Option<i32>) -> Verdict {
    match (cause, executed) {
        (Cause::Unknown, _) | (Cause::Lost, None) => Verdict::Unknown,
        // A chain is executed in order, so the number tells which transactions were.
        (Cause::Lost, Some(executed)) if position < executed => Verdict::Executed,
        (Cause::Lost, Some(executed)) if position == executed => Verdict::Lost,
        (Cause::Lost | Cause::Unsent | Cause::NoRoom | Cause::Throttled, _) => Verdict::Resend,
        (Cause::Refused, _) => Verdict::Refused,
        // The first transaction creates the witness. A new witness would be refused, too.
        (Cause::Witness, _) if position == 0 => Verdict::Refused,
        // A predecessor has failed, so the witness did not have the expected version.
        (Cause::Witness, Some(executed)) if position > executed => Verdict::Resend,
        (Cause::Witness, _) => Verdict::BadWitness,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_of_the_session_keeps_the_outcome_of_each_request() {
        let expired = |outcome| Error::new(ErrorKind::SessionExpired, "multi", outcome);
        assert_eq!(Failure::new(expired(Outcome::Unknown), 1).cause, Cause::Unknown);
        assert_eq!(Failure::new(expired(Outcome::NotSent), 1).cause, Cause::Refused);
    }

    #[test]
    fn transaction_that_a_lost_connection_has_not_sent_is_sent_again() {
        let unsent = Error::new(ErrorKind::ConnectionLoss, "multi", Outcome::NotSent);
        assert_eq!(classify(Failure::new(unsent, 1).cause, 0, None), Verdict::Resend);
    }
}
