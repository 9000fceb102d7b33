//! A stream of the leaders of an election, for clients that do not take part.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream::{BoxStream, Stream, StreamExt, unfold};
use znode::{Client, ErrorKind, Zxid};

use super::election::Election;
use super::participant::{self, Participant};
use crate::error::LockError;
use crate::lock::acquire::LockQueue;
use crate::support::sessions::in_each_session;

/// A stream of the present leader of an election and each later leader; see
/// [`LeaderLatch::changes`](crate::LeaderLatch::changes). The stream ends after an error, unless
/// the latch is [supervised](crate::LeaderLatch::supervised).
///
/// If leaders change quickly, the stream can leave out some of them, but it always yields the
/// newest leader.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use znode_recipes::{LeaderChanges, LeaderLatch};
///
/// let mut changes: LeaderChanges = LeaderLatch::new(&client, "/leaders/billing").changes();
/// let leader = changes.recv().await.transpose()?.flatten();
/// println!("{:?}", leader.map(|leader| leader.id));
/// # Ok(())
/// # }
/// ```
#[must_use = "streams do nothing unless polled"]
pub struct LeaderChanges(BoxStream<'static, Result<Option<Participant>, LockError>>);

/// What the stream has yielded last.
enum LastYielded {
    Nothing,
    /// The leader, or `None` if nobody led.
    Leader(Option<Leader>),
    AnError,
}

/// The properties that distinguish one leadership from another.
#[derive(PartialEq, Eq)]
struct Leader {
    path: String,
    epoch: Zxid,
}

impl Leader {
    fn of(participant: &Participant) -> Self {
        Self { path: participant.path.clone(), epoch: participant.epoch }
    }
}

impl LeaderChanges {
    /// Waits for the next change of the leader. The first call returns the present leader.
    /// `Some(Ok(None))` means that there is no leader. Returns `None` after an error that has ended
    /// the stream.
    ///
    /// # Errors
    /// `InvalidPath`; `Client` with the client's own error, such as `NoAuth` or the end of the
    /// session.
    ///
    /// # Cancel safety
    /// The future can be dropped, and the method called again.
    pub async fn recv(&mut self) -> Option<Result<Option<Participant>, LockError>> {
        self.next().await
    }

    pub(super) fn new(election: &Election) -> Self {
        let queue = election.queue_in(&election.sessions());
        let begin = move |client: &Client| Self::in_one_session(queue.in_session(client)).0;
        Self(in_each_session(election.sessions(), begin))
    }

    fn in_one_session(queue: LockQueue) -> Self {
        let next = |(queue, last): (LockQueue, LastYielded)| async move {
            let before = match last {
                LastYielded::AnError => return None,
                LastYielded::Nothing => None,
                LastYielded::Leader(leader) => Some(leader),
            };
            match next(&queue, before).await {
                Ok(leader) => {
                    let last = LastYielded::Leader(leader.as_ref().map(Leader::of));
                    Some((Ok(leader), (queue, last)))
                }
                Err(error) => Some((Err(error), (queue, LastYielded::AnError))),
            }
        };
        Self(unfold((queue, LastYielded::Nothing), next).fuse().boxed())
    }
}

/// Waits until the leader is not `before` any more, and returns the new leader. If `before` is
/// `None`, the leader was not read yet, so this reads and returns it at once.
async fn next(
    queue: &LockQueue,
    before: Option<Option<Leader>>,
) -> Result<Option<Participant>, LockError> {
    loop {
        match &before {
            None => {}
            Some(Some(leader)) => wait_for_change(queue, &leader.path).await?,
            Some(None) => until_participant(queue).await?,
        }
        let leader = participant::leader(queue).await?;
        if before != Some(leader.as_ref().map(Leader::of)) {
            return Ok(leader);
        }
    }
}

/// Waits until the node at `path` has changed, or does not exist.
async fn wait_for_change(queue: &LockQueue, path: &str) -> Result<(), LockError> {
    match queue.client.retry_idempotent(|| queue.client.get_data_watched(path)).await {
        Ok((_, _, watcher)) => watcher.await.map(drop).map_err(|error| queue.client_error(error)),
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(()),
        Err(error) => Err(queue.client_error(error)),
    }
}

/// Waits until there may be a participant: until a child or the path itself is created.
async fn until_participant(queue: &LockQueue) -> Result<(), LockError> {
    let client = &queue.client;
    let failed = |error| queue.client_error(error);
    match client.retry_idempotent(|| client.get_children_watched(&queue.path)).await {
        Ok((children, _, watcher)) if children.is_empty() => {
            watcher.await.map(drop).map_err(failed)
        }
        // The children may not be participants. In that case, wait until the list of children
        // changes.
        Ok((_, _, watcher)) => match participant::leader(queue).await? {
            Some(_) => Ok(()),
            None => watcher.await.map(drop).map_err(failed),
        },
        Err(error) if error.kind() == ErrorKind::NoNode => {
            let exists = client.retry_idempotent(|| client.exists_watched(&queue.path)).await;
            match exists.map_err(failed)? {
                (Some(_), _) => Ok(()),
                (None, watcher) => watcher.await.map(drop).map_err(failed),
            }
        }
        Err(error) => Err(failed(error)),
    }
}

impl Stream for LeaderChanges {
    type Item = Result<Option<Participant>, LockError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for LeaderChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LeaderChanges")
    }
}
