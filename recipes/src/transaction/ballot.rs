//! The steps of a participant in a transaction: vote, wait for the decision, apply it.

use std::pin::pin;
use std::time::Duration;

use super::coordinator_node;
use super::decision::{Decision, Vote};
use super::participant_io::ParticipantIo;
use super::rules::Intent;
use crate::error::RecipeError;
use crate::support::recipe_span::RecipeSpan;

/// A transaction that a participant has to vote on, or whose decision it has to apply. See
/// [`TwoPhaseCommit::ballots`](crate::TwoPhaseCommit::ballots).
///
/// Dropping this value changes nothing: a new stream of ballots for the same participant yields the
/// transaction again.
///
/// ```no_run
/// # fn reserve(id: &str, order: &[u8]) -> bool { true }
/// # async fn example(ballot: znode_recipes::Ballot) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::Vote;
///
/// let vote = match ballot.cast() {
///     Some(before) => before,
///     None if reserve(ballot.id(), ballot.payload()) => Vote::Yes, // a promise to apply it
///     None => Vote::No,
/// };
/// let voted = ballot.vote(vote).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "a transaction waits for every vote"]
pub struct Ballot {
    io: ParticipantIo,
    cast: Option<Vote>,
}

/// A transaction that a participant has voted on, or that was decided before the participant could
/// vote.
///
/// ```no_run
/// # async fn example(voted: znode_recipes::Voted) -> Result<(), znode_recipes::RecipeError> {
/// use std::time::Duration;
///
/// println!("{}: {:?}", voted.id(), voted.vote());
/// let decided = voted.decision_within(Duration::from_secs(5)).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "a participant that votes yes must apply the decision"]
pub struct Voted {
    io: ParticipantIo,
    cast: Option<Vote>,
    decision: Option<Decision>,
}

/// A transaction that was committed or aborted. The participant still has to apply this decision.
///
/// ```no_run
/// # async fn example(voted: znode_recipes::Voted) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::Decided;
///
/// let decided: Decided = voted.decision().await?;
/// if decided.decision().is_committed() {
///     println!("{}: {:?} is done", decided.id(), decided.payload());
/// }
/// decided.applied().await
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "the transaction is kept until all participants have applied it"]
pub struct Decided {
    io: ParticipantIo,
    decision: Decision,
}

impl Ballot {
    pub(super) fn new(io: ParticipantIo, cast: Option<Vote>) -> Self {
        Self { io, cast }
    }

    /// Returns the id of the transaction.
    pub fn id(&self) -> &str {
        znode::path::name(self.io.path())
    }

    /// Returns the payload of the transaction: the data that the coordinator has proposed.
    pub fn payload(&self) -> &[u8] {
        &self.io.header().payload
    }

    /// Returns the names of all participants in the transaction.
    pub fn participants(&self) -> &[String] {
        &self.io.header().participants
    }

    /// Returns the vote that this participant had cast before the ballot was read, for example
    /// before the process was restarted. Returns `None` if it had not voted.
    pub fn cast(&self) -> Option<Vote> {
        self.cast
    }

    /// Casts the vote of this participant, exactly once even if replies are lost. The participant
    /// can cast the same vote again, which changes nothing.
    ///
    /// The first [`Vote::No`] aborts the transaction. The transaction is committed as soon as all
    /// participants have cast [`Vote::Yes`]. Usually, the write that stores the deciding vote also
    /// stores the decision. But if several of the missing votes are cast at the same time, one of
    /// these participants stores the decision in a second write, directly after its vote.
    ///
    /// # Errors
    /// - `Conflict` if this participant has already cast the opposite vote;
    /// - `Lost` if another process of this participant has already applied the decision, or if
    ///   another client has deleted the participant's node;
    /// - `Foreign` if another client has written data of another format into one of the nodes;
    /// - `Client` with the client's own error, such as the end of the session. Then the
    ///   [outcome](RecipeError::outcome) may be `Unknown`; a new ballot for the transaction shows
    ///   whether the vote was cast.
    ///
    /// # Cancel safety
    /// If the future is dropped, a vote that was already submitted is still cast.
    #[doc(alias = "prepare")]
    pub async fn vote(&self, vote: Vote) -> Result<Voted, RecipeError> {
        let voting = pin!(self.io.execute(Intent::Vote(vote)));
        let known = RecipeSpan::begin("vote", self.io.path()).run(voting).await?;
        Ok(Voted { io: self.io.clone(), cast: known.own_vote, decision: known.decision })
    }
}

impl Voted {
    /// Returns the id of the transaction.
    pub fn id(&self) -> &str {
        znode::path::name(self.io.path())
    }

    /// Returns the vote of this participant, or `None` if the transaction was aborted before this
    /// participant voted.
    pub fn vote(&self) -> Option<Vote> {
        self.cast
    }

    /// Waits for the decision. If there is none within the transaction's
    /// [timeout](crate::TwoPhaseCommit::with_patience), this method decides: it commits the
    /// transaction if all participants have voted yes, and aborts it otherwise.
    ///
    /// # Errors
    /// As [`Ballot::vote`], except `Conflict`.
    ///
    /// # Cancel safety
    /// If the future is dropped, a decision that was already submitted is still written. The method
    /// can be called again.
    pub async fn decision(&self) -> Result<Decided, RecipeError> {
        self.decision_within(self.io.header().timeout).await
    }

    /// Waits for the decision as [`decision`](Self::decision) does, but with this timeout instead
    /// of the one that is stored in the transaction.
    ///
    /// # Errors
    /// As [`decision`](Self::decision).
    ///
    /// # Cancel safety
    /// As [`decision`](Self::decision).
    pub async fn decision_within(&self, timeout: Duration) -> Result<Decided, RecipeError> {
        let decision = match &self.decision {
            Some(decision) => decision.clone(),
            None => self.io.wait_for_decision(timeout).await?,
        };
        Ok(Decided { io: self.io.clone(), decision })
    }
}

impl Decided {
    /// Returns the id of the transaction.
    pub fn id(&self) -> &str {
        znode::path::name(self.io.path())
    }

    /// Returns the payload of the transaction: the data that the coordinator has proposed.
    pub fn payload(&self) -> &[u8] {
        &self.io.header().payload
    }

    /// Returns the decision, which is the same for all participants.
    pub fn decision(&self) -> &Decision {
        &self.decision
    }

    /// Confirms that this participant has applied the decision, so that it does not get the
    /// transaction again. The transaction's node is deleted when all participants have confirmed
    /// and the coordinator has read the decision.
    ///
    /// The method can be called more than once. If a participant crashes after it has applied a
    /// decision, but before it has called this method, it gets the transaction again. So applying a
    /// decision must be idempotent.
    ///
    /// # Errors
    /// `Client` with the client's own error, such as the end of the session. A lost connection
    /// alone is not an error: the request is retried.
    ///
    /// # Cancel safety
    /// If the future is dropped, a request that was already submitted is still executed.
    #[doc(alias = "ack", alias = "acknowledge")]
    pub async fn applied(&self) -> Result<(), RecipeError> {
        let own_node = self.io.own_node();
        coordinator_node::delete_child(self.io.client(), own_node)
            .await
            .map_err(|error| RecipeError::of_change(own_node, error))
    }
}
