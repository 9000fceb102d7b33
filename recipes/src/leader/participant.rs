//! The participants of an election.

use futures::future::join_all;
use znode::{ErrorKind, SessionId, Zxid};

use crate::error::LockError;
use crate::lock::acquire::LockQueue;
use crate::support::retry::ConflictBackoff;

/// A participant of an election: the leader, or a candidate that waits.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use znode_recipes::{LeaderLatch, Participant};
///
/// let all: Vec<Participant> =
///     LeaderLatch::new(&client, "/leaders/billing").participants().await?;
/// for Participant { id, session, is_leader, .. } in all {
///     println!("{id} of session {session}{}", if is_leader { " leads" } else { "" });
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Participant {
    /// The id of the participant. If none was set, it is the name that
    /// [`for_service`](znode::ConnectOptions::for_service) gives the client, or else empty.
    pub id: String,
    /// The path of the participant's node.
    pub path: String,
    /// The session of the participant.
    pub session: SessionId,
    /// The fencing token that the participant has when it leads, now or later. It is higher than
    /// the tokens of all earlier leaders.
    #[doc(alias = "fencing_token")]
    pub epoch: Zxid,
    /// Whether the participant leads, because it was the first in the queue.
    pub is_leader: bool,
}

/// Returns all participants in the queue of an election, the leader first. Participants that leave
/// while their nodes are read are left out.
///
/// # Errors
/// As [`LockQueue::contenders`].
pub(super) async fn all(queue: &LockQueue) -> Result<Vec<Participant>, LockError> {
    let paths = queue.contenders(|_, path| path).await?;
    let reads = paths.into_iter().map(|path| read(queue, path));

    let mut participants = Vec::new();
    for result in join_all(reads).await {
        participants.extend(result?);
    }

    if let Some(leader) = participants.first_mut() {
        leader.is_leader = true;
    }
    Ok(participants)
}

/// Returns the leader of an election, if there is one.
///
/// # Errors
/// As [`LockQueue::contenders`].
pub(super) async fn leader(queue: &LockQueue) -> Result<Option<Participant>, LockError> {
    let mut backoff = ConflictBackoff::new();
    loop {
        let paths = queue.contenders(|_, path| path).await?;
        let Some(path) = paths.into_iter().next() else { return Ok(None) };

        // The participant may have left since it was listed. In that case another one leads.
        if let Some(leader) = read(queue, path).await? {
            return Ok(Some(Participant { is_leader: true, ..leader }));
        }
        backoff.next(&queue.client).await;
    }
}

/// Reads a participant's node. Returns `None` if the participant has left.
async fn read(queue: &LockQueue, path: String) -> Result<Option<Participant>, LockError> {
    match queue.client.retry_idempotent(|| queue.client.get_data(&path)).await {
        Ok((data, stat)) => Ok(Some(Participant {
            id: String::from_utf8_lossy(&data).into_owned(),
            path,
            session: stat.ephemeral_owner,
            epoch: stat.czxid,
            is_leader: false,
        })),
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(None),
        Err(error) => Err(queue.client_error(error)),
    }
}
