//! `Transaction`: the votes and the decision of a transaction, as a client has read them.

use std::collections::BTreeMap;

use super::decision::{Decision, Vote};
use super::record::Record;

/// The state of a two-phase-commit transaction, as
/// [`TwoPhaseCommit::transactions`](crate::TwoPhaseCommit::transactions) has read it.
///
/// ```
/// fn describe(transaction: &znode_recipes::Transaction) -> String {
///     let (id, payload) = (transaction.id(), transaction.payload().len());
///     match transaction.decision() {
///         Some(decision) => {
///             format!("{id}: {decision}; not yet applied by {:?}", transaction.votes().keys())
///         }
///         None => format!("{id}, {payload} bytes; votes: {:?}", transaction.votes()),
///     }
/// }
/// # let _ = describe;
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    pub(super) id: String,
    pub(super) record: Record,
    pub(super) votes: BTreeMap<String, Option<Vote>>,
}

impl Transaction {
    /// Returns whether the transaction is decided, and all participants have applied the decision.
    pub(super) fn is_finished(&self) -> bool {
        self.decision().is_some() && self.votes.is_empty()
    }

    /// Returns the id of the transaction.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the payload of the transaction: the data that the coordinator has proposed.
    pub fn payload(&self) -> &[u8] {
        &self.record.header.payload
    }

    /// Returns the decision, if there is one.
    pub fn decision(&self) -> Option<&Decision> {
        self.record.decision.as_ref()
    }

    /// Returns the vote of each participant, or `None` for those that have not voted. Participants
    /// that have applied the decision are not included.
    pub fn votes(&self) -> &BTreeMap<String, Option<Vote>> {
        &self.votes
    }
}
