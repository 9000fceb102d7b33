//! The stream of transactions that a participant has to vote on or to apply.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::{self, Display};
use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::join_all;
use futures::stream::{BoxStream, Stream, StreamExt, once, try_unfold};
use znode::{Client, Error, Path, Stat, Watched, Zxid};

use super::ballot::Ballot;
use super::decision::TransactionRole;
use super::participant_io::{ParticipantIo, decode, found};
use super::record::decode_vote;
use super::retention;
use crate::error::RecipeError;
use crate::support::retry::is_unreadable;

/// A stream of the transactions that a participant still has to vote on, or whose decision it still
/// has to apply. They come in the order in which they were proposed. See
/// [`TwoPhaseCommit::ballots`](crate::TwoPhaseCommit::ballots).
///
/// The stream ends after it has yielded an error. The error is `InvalidPath` if the path of the
/// transactions is invalid; in this case, nothing was sent. Otherwise it is `Client` with the
/// client's own error: for example, `NoAuth` if the client is not allowed to list the transactions,
/// or the end of the session. A new stream in the next session yields the unfinished transactions
/// again.
///
/// The stream of a [supervised](crate::TwoPhaseCommit::supervised) handle begins again by itself,
/// with the unfinished transactions: in each new session, and with a growing pause after an error.
/// It ends when the supervisor is closed, or after `InvalidPath`.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::{Ballots, TwoPhaseCommit, Vote};
///
/// let orders = TwoPhaseCommit::new(&client, "/transactions/orders");
/// let mut ballots: Ballots = orders.ballots("stock");
/// while let Some(ballot) = ballots.recv().await {
///     let voted = ballot?.vote(Vote::No).await?;
///     voted.decision().await?.applied().await?;
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "streams do nothing unless polled"]
pub struct Ballots(pub(super) BoxStream<'static, Result<Ballot, RecipeError>>);

/// The sorted names of all transactions, and the metadata of their parent node.
type Names = (Vec<String>, Stat);

struct BallotSources {
    names: Watched<Names>,
    clerk: BallotFinder,
    next: VecDeque<Ballot>,
}

/// Finds the transactions that this participant has not seen yet.
struct BallotFinder {
    client: Client,
    path: Arc<str>,
    participant: String,
    /// The most recent list of the transactions.
    listed: Names,
    /// What is known about the listed nodes, by their names.
    known: BTreeMap<String, KnownTransaction>,
    /// When the retention of each listed transaction has to be checked, by the servers' clock.
    checks: BTreeMap<String, i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KnownTransaction {
    /// The node was read. A node with the same name and another `czxid` is a new transaction.
    Read { czxid: Zxid, ctime: i64 },
    /// This client cannot read the node, and a warning about it was logged.
    Unreadable,
}

impl Ballots {
    /// Waits for the next transaction that the participant has to vote on, or whose decision it has
    /// to apply. Returns `None` once the stream has ended.
    ///
    /// # Errors
    /// `InvalidPath`, or `Client` with the client's own error, such as `NoAuth` or the end of the
    /// session.
    ///
    /// # Cancel safety
    /// No transaction is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<Result<Ballot, RecipeError>> {
        self.next().await
    }

    pub(super) fn new(client: &Client, path: &str, participant: String) -> Self {
        if let Err(invalid) = Path::parse(path) {
            return Self(once(ready(Err(RecipeError::invalid_path(invalid)))).boxed());
        }
        let (client, path, names) = (client.clone(), path.into(), client.watch_children(path));
        let (listed, known, checks) = Default::default();
        let clerk = BallotFinder { client, path, participant, listed, known, checks };
        let desks = BallotSources { names, clerk, next: VecDeque::new() };
        Self(try_unfold(desks, BallotSources::next).boxed())
    }
}

impl BallotSources {
    async fn next(mut self) -> Result<Option<(Ballot, Self)>, RecipeError> {
        loop {
            // A ballot of an ended session is useless, and the next list reports that end.
            if !self.clerk.client.state().is_terminal()
                && let Some(ballot) = self.next.pop_front()
            {
                return Ok(Some((ballot, self)));
            }
            let path = Arc::clone(&self.clerk.path);
            let failed = |error| RecipeError::client(&path, error);
            let Some(listed) = self.names.recv().await else { return Ok(None) };
            let listed = listed.map_err(failed)?.unwrap_or_default();
            let ballots = self.clerk.new_ballots(listed).await.map_err(failed)?;
            self.next.extend(ballots.into_values());
        }
    }
}

impl BallotFinder {
    /// Returns the ballots for those of the listed transactions that are new and that this
    /// participant takes part in.
    async fn new_ballots(&mut self, listed: Names) -> Result<BTreeMap<Zxid, Ballot>, Error> {
        let may_differ = may_have_recreated(&self.listed, &listed);
        let standing: BTreeSet<_> = listed.0.iter().collect();
        self.known.retain(|name, _| standing.contains(name));
        self.checks.retain(|name, _| standing.contains(name));
        let looked = join_all(listed.0.iter().map(|name| self.read_if_new(name, may_differ))).await;
        let mut fresh = BTreeMap::new();
        // The servers' clock has shown at least the time at which a new transaction was created.
        let mut now = i64::MIN;
        for (name, looked) in listed.0.iter().zip(looked) {
            let Some((known, ballot)) = looked? else { continue };
            // The id was used again after the list. The next list has this transaction, and also
            // those that were proposed before it.
            if matches!(known, KnownTransaction::Read { czxid, .. } if czxid > listed.1.pzxid) {
                self.known.remove(name);
                continue;
            }
            self.known.insert(name.clone(), known);
            if let KnownTransaction::Read { czxid, ctime } = known {
                fresh.extend(ballot.map(|ballot| (czxid, ballot)));
                self.checks.insert(name.clone(), ctime.saturating_add(retention::CHECK_AFTER_MS));
                now = now.max(ctime);
            }
        }
        self.listed = listed;
        self.expire(now).await;
        Ok(fresh)
    }

    /// Deletes the transactions that are kept only for a coordinator, if their retention has passed
    /// at the time `now` of the servers' clock.
    async fn expire(&mut self, now: i64) {
        let due = self.checks.iter().filter(|(_, at)| **at <= now);
        let due: Vec<_> = due.map(|(name, _)| znode::path::join(&self.path, name)).collect();
        let checked = due.iter().map(|path| retention::expire(&self.client, path, now));
        for (path, checked) in due.iter().zip(join_all(checked).await) {
            let name = znode::path::name(path);
            self.checks.remove(name);
            match checked {
                Ok(next) => self.checks.extend(next.map(|at| (name.to_owned(), at))),
                Err(error) if error.is_session_over() => {}
                Err(error) => tracing::warn!(
                    session_id = %self.client.session_id(),
                    path,
                    %error,
                    "cannot delete a two-phase-commit transaction after its retention"
                ),
            }
        }
    }

    /// Reads a transaction if it is new to this participant. Returns `None` if it is not, or if its
    /// node was deleted. `may_differ` says whether a known name may belong to a new node.
    async fn read_if_new(
        &self,
        name: &str,
        may_differ: bool,
    ) -> Result<Option<(KnownTransaction, Option<Ballot>)>, Error> {
        let path = znode::path::join(&self.path, name);
        let known = self.known.get(name).copied();
        if let Some(KnownTransaction::Read { czxid, .. }) = known {
            if !may_differ {
                return Ok(None);
            }
            let stat = self.client.retry_idempotent(|| self.client.exists(&path)).await?;
            if stat.is_some_and(|stat| stat.czxid == czxid) {
                return Ok(None);
            }
        }
        match self.read(&path).await {
            Ok(read) => Ok(read),
            // The permissions may change later, so this node is read again after the next change.
            Err(error) if is_unreadable(&error) => {
                if known != Some(KnownTransaction::Unreadable) {
                    self.log_ignored(&path, &error);
                }
                Ok(Some((KnownTransaction::Unreadable, None)))
            }
            Err(error) => Err(error),
        }
    }

    fn log_ignored(&self, path: &str, error: &dyn Display) {
        let session_id = self.client.session_id();
        tracing::warn!(
            %session_id,
            path,
            %error,
            "cannot read a two-phase-commit transaction; ignoring it"
        );
    }

    /// Reads a new transaction. Returns when its node was created, and the ballot of this
    /// participant, if it has one. Returns `None` if the node was deleted.
    async fn read(&self, path: &str) -> Result<Option<(KnownTransaction, Option<Ballot>)>, Error> {
        let read = self.client.retry_idempotent(|| self.client.get_data(path)).await;
        let Some((data, stat)) = found(read)? else { return Ok(None) };
        let known = KnownTransaction::Read { czxid: stat.czxid, ctime: stat.ctime };
        Ok(Some((known, self.ballot(path, &data, &stat).await?)))
    }

    /// Returns the ballot of this participant for a transaction. Returns `None` if the participant
    /// does not take part in the transaction, or has already applied the decision.
    async fn ballot(&self, path: &str, data: &[u8], stat: &Stat) -> Result<Option<Ballot>, Error> {
        let record = match decode(path, data, stat) {
            Ok(record) => record,
            Err(error) => {
                self.log_ignored(path, &error);
                return Ok(None);
            }
        };
        let header = Arc::new(record.header);
        if !header.participants.contains(&self.participant) {
            return Ok(None);
        }
        let own = znode::path::join(path, &header.node_of(&self.participant));
        let read = self.client.retry_idempotent(|| self.client.get_data(&own)).await;
        let Some((data, _)) = found(read)? else { return Ok(None) };
        let Some(cast) = decode_vote(&data) else {
            self.log_ignored(&own, &"the node contains neither a yes nor a no vote");
            return Ok(None);
        };
        let role = TransactionRole::Participant(self.participant.clone());
        Ok(Some(Ballot::new(ParticipantIo::new(&self.client, path, header, role, own), cast)))
    }
}

/// Returns whether a node that is in both lists may have been deleted and created again in between.
fn may_have_recreated(before: &Names, now: &Names) -> bool {
    let [old, new] = [before, now].map(|(names, _)| names.iter().collect::<BTreeSet<_>>());
    let differences = old.symmetric_difference(&new).count();
    // The server counts each creation and each deletion of a child.
    let changes = now.1.cversion.wrapping_sub(before.1.cversion);
    before.1.czxid != now.1.czxid || usize::try_from(changes) != Ok(differences)
}

impl Stream for Ballots {
    type Item = Result<Ballot, RecipeError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for Ballots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ballots")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recreated_transaction_is_noticed_by_the_number_of_changes() {
        let listed = |names: &[&str], czxid, cversion| -> Names {
            let stat = Stat { czxid: Zxid(czxid), cversion, ..Stat::default() };
            (names.iter().map(|name| (*name).to_owned()).collect(), stat)
        };
        let before = listed(&["a", "b"], 1, 2);
        let cases = [
            (listed(&["a", "b", "c"], 1, 3), false),
            (listed(&["a", "c"], 1, 4), false),
            (listed(&["a", "b"], 1, 4), true),
            (listed(&["a", "b", "c"], 1, 5), true),
            (listed(&["a", "b", "c"], 9, 3), true),
        ];
        for (now, expected) in cases {
            assert_eq!(may_have_recreated(&before, &now), expected, "{now:?}");
        }
    }
}
