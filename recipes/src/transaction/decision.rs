//! Votes and decisions, and how they are displayed.

use std::fmt;

/// A participant's vote on a transaction. It cannot be changed.
///
/// ```
/// use znode_recipes::Vote;
///
/// let in_stock = 3;
/// let vote = if in_stock > 0 { Vote::Yes } else { Vote::No };
/// assert_eq!(vote.to_string(), "yes");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "a vote is yes or no")]
pub enum Vote {
    /// The participant can apply the transaction, even after a crash. It promises to do so if the
    /// transaction is committed.
    Yes,
    /// The participant cannot apply the transaction. This aborts the transaction.
    No,
}

/// The role of a client in a transaction: coordinator or participant.
///
/// ```
/// use znode_recipes::TransactionRole;
///
/// let stock = TransactionRole::Participant("stock".to_owned());
/// assert_eq!(stock.to_string(), "participant \"stock\"");
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum TransactionRole {
    /// The client that has proposed the transaction, or a client that has called
    /// [`TwoPhaseCommit::recover`](crate::TwoPhaseCommit::recover) for it.
    Coordinator,
    /// The participant with this name.
    Participant(String),
}

/// The final decision on a transaction, which is the same for all participants.
///
/// ```
/// use znode_recipes::{AbortReason, Decision};
///
/// fn describe(decision: &Decision) -> String {
///     match decision {
///         Decision::Committed { by } => format!("committed by {by}"),
///         Decision::Aborted { reason: AbortReason::Late { missing }, .. } => {
///             format!("no vote from {missing:?}")
///         }
///         Decision::Aborted { reason, .. } => reason.to_string(),
///     }
/// }
/// # let _ = describe;
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "a decision is commit or abort")]
pub enum Decision {
    /// All participants have voted yes, and all apply the transaction.
    Committed {
        /// The client that has written the decision.
        by: TransactionRole,
    },
    /// No participant applies the transaction.
    Aborted {
        /// The client that has written the decision.
        by: TransactionRole,
        /// The reason for the abort.
        reason: AbortReason,
    },
}

/// The reason why a transaction was aborted.
///
/// ```
/// use znode_recipes::AbortReason;
///
/// let late = AbortReason::Late { missing: vec!["stock".to_owned()] };
/// assert_eq!(late.to_string(), "no vote in time from \"stock\"");
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum AbortReason {
    /// A participant has voted no.
    Refused,
    /// Votes were still missing when a client that waited for the decision reached its timeout.
    #[doc(alias = "timeout")]
    Late {
        /// The participants that had not voted at that time.
        missing: Vec<String>,
    },
    /// The coordinator has [aborted](crate::Proposal::abort) the transaction.
    Withdrawn,
}

impl Decision {
    /// Returns whether the decision is to commit the transaction. If so, all participants apply it.
    ///
    /// ```
    /// use znode_recipes::{Decision, TransactionRole};
    ///
    /// assert!(Decision::Committed { by: TransactionRole::Coordinator }.is_committed());
    /// ```
    pub fn is_committed(&self) -> bool {
        matches!(self, Self::Committed { .. })
    }

    /// Returns the role of the client that has written the decision.
    ///
    /// ```
    /// use znode_recipes::{Decision, TransactionRole};
    ///
    /// let decision = Decision::Committed { by: TransactionRole::Coordinator };
    /// assert_eq!(decision.by(), &TransactionRole::Coordinator);
    /// ```
    pub fn by(&self) -> &TransactionRole {
        match self {
            Self::Committed { by } | Self::Aborted { by, .. } => by,
        }
    }
}

impl fmt::Display for Vote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Yes => "yes",
            Self::No => "no",
        })
    }
}

impl fmt::Display for TransactionRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Coordinator => f.write_str("the coordinator"),
            Self::Participant(name) => write!(f, "participant {name:?}"),
        }
    }
}

impl fmt::Display for AbortReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused => f.write_str("a participant voted no"),
            Self::Withdrawn => f.write_str("the coordinator withdrew the transaction"),
            Self::Late { missing } => {
                f.write_str("no vote in time from ")?;
                for (index, name) in missing.iter().enumerate() {
                    let separator = if index == 0 { "" } else { ", " };
                    write!(f, "{separator}{name:?}")?;
                }
                Ok(())
            }
        }
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Committed { by } => write!(f, "committed by {by}"),
            Self::Aborted { by, reason: AbortReason::Refused } => {
                write!(f, "aborted: {by} voted no")
            }
            Self::Aborted { by, reason: AbortReason::Withdrawn } => {
                write!(f, "aborted: {by} withdrew the transaction")
            }
            Self::Aborted { by, reason } => write!(f, "aborted by {by}: {reason}"),
        }
    }
}
