//! A stream of the leaders of an election, for clients that do not take part.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream::{BoxStream, Stream, StreamExt, try_unfold};
use znode::__private::yield_at_end;
use znode::{Client, ErrorKind, OneshotWatcher, Zxid};

use super::election::Election;
use super::participant::{self, Participant};
use crate::error::LockError;
use crate::lock::acquire::LockQueue;
use crate::support::sessions::in_each_session;

/// A stream of the current leader of an election and each later leader; see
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
}

/// The properties that distinguish one leadership from another.
#[derive(PartialEq, Eq)]
struct Leader {
    path: String,
    epoch: Zxid,
}

impl Leader {
    fn new(participant: &Participant) -> Self {
        Self { path: participant.path.clone(), epoch: participant.epoch }
    }
}

impl LeaderChanges {
    /// Waits for the next change of the leader. The first call returns the current leader.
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
        yield_at_end(self.next().await).await
    }

    pub(super) fn new(election: &Election) -> Self {
        let queue = election.queue_in(&election.sessions());
        Self(in_each_session(election.sessions(), move |client: &Client| {
            changes_in_session(queue.in_session(client))
        }))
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

/// Returns the stream of leaders in one session. It ends after an error.
fn changes_in_session(
    queue: LockQueue,
) -> BoxStream<'static, Result<Option<Participant>, LockError>> {
    let changes = try_unfold((queue, LastYielded::Nothing), |(queue, last)| async move {
        let leader = match last {
            LastYielded::Nothing => participant::leader(&queue).await?,
            LastYielded::Leader(previous) => next_leader(&queue, previous).await?,
        };

        let last = LastYielded::Leader(leader.as_ref().map(Leader::new));
        Ok(Some((leader, (queue, last))))
    });
    changes.fuse().boxed()
}

/// Waits until the leader is not `previous` any more, and returns the new one. In both, `None`
/// means that there is no leader.
async fn next_leader(
    queue: &LockQueue,
    previous: Option<Leader>,
) -> Result<Option<Participant>, LockError> {
    loop {
        match &previous {
            Some(leader) => wait_for_change(queue, &leader.path).await?,
            None => wait_for_participant(queue).await?,
        }

        // An event does not prove a new leader: a write to the leader's node causes one, too.
        let leader = participant::leader(queue).await?;
        if leader.as_ref().map(Leader::new) != previous {
            return Ok(leader);
        }
    }
}

/// Waits until the node at `path` has changed, or does not exist.
async fn wait_for_change(queue: &LockQueue, path: &str) -> Result<(), LockError> {
    let client = &queue.client;
    match client.retry_idempotent(|| client.get_data_watched(path)).await {
        Ok((_, _, watcher)) => wait_for_event(queue, watcher).await,
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(()),
        Err(error) => Err(queue.client_error(error)),
    }
}

/// Waits until there may be a participant: until a child or the path itself is created.
async fn wait_for_participant(queue: &LockQueue) -> Result<(), LockError> {
    let client = &queue.client;
    match client.retry_idempotent(|| client.get_children_watched(&queue.path)).await {
        Ok((children, _, watcher)) => {
            // The children may not be participants. In that case, wait until the list of children
            // changes.
            if !children.is_empty() && participant::leader(queue).await?.is_some() {
                return Ok(());
            }
            wait_for_event(queue, watcher).await
        }
        Err(error) if error.kind() == ErrorKind::NoNode => {
            let exists = client.retry_idempotent(|| client.exists_watched(&queue.path)).await;
            let (stat, watcher) = exists.map_err(|error| queue.client_error(error))?;
            if stat.is_some() {
                // The path was created between the two requests.
                return Ok(());
            }
            wait_for_event(queue, watcher).await
        }
        Err(error) => Err(queue.client_error(error)),
    }
}

async fn wait_for_event(queue: &LockQueue, watcher: OneshotWatcher) -> Result<(), LockError> {
    watcher.await.map_err(|error| queue.client_error(error))?;
    Ok(())
}
