//! `Share`: the handle of a member of a partitioner, as a stream of its parts, with its state and
//! events.

use std::collections::BTreeSet;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::stream::{BoxStream, Stream, StreamExt, unfold};
use tokio::sync::oneshot;
use znode::__private::{Mutex, yield_at_end};

use super::events::ShareEvents;
use super::part::Part;
use super::state::SharedState;
use crate::error::RecipeError;
use crate::support::runtime::{AbortOnDrop, task_result};

/// The handle of a member of a [`Partitioner`](crate::Partitioner). The handle is a stream that
/// yields each part as soon as this member has acquired it. The stream ends after an error, such as
/// the end of the session. The stream of a [supervised](crate::Partitioner::supervised) member
/// continues in the next session instead, and ends only when the supervisor is closed.
///
/// The caller keeps each [`Part`], which reports when it should be released. Parts that the stream
/// has not yielded yet are released automatically.
///
/// When the share is dropped, the member [leaves](Self::leave) in the background.
///
/// [`Partitioner`](crate::Partitioner) shows how to work on the parts.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::{Partitioner, Share};
///
/// let queues = Partitioner::new(&client, "/work-queues", ["orders", "mails", "bills"])?;
/// let mut share: Share = queues.join("host-1").await?;
/// if let Some(first) = share.recv().await {
///     println!("{} has got {}, and holds {:?}", share.id(), first?.name(), share.held());
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "dropping it makes the member leave"]
#[doc(alias = "assignment")]
pub struct Share {
    id: Arc<str>,
    path: Arc<str>,
    shared: Arc<SharedState>,
    /// The mutex is never locked. It makes the handle `Sync`.
    parts: Mutex<BoxStream<'static, Result<Part, RecipeError>>>,
    /// Makes the task delete the member's node and end.
    leave_tx: Option<oneshot::Sender<()>>,
    task: AbortOnDrop<Result<(), RecipeError>>,
}

/// The state of a member of a partitioner: the ids of all members, the parts that are assigned to
/// this member, and the parts that it holds. See [`Share::state`].
///
/// This state corresponds to kazoo's states: `ALLOCATING` while the member does not hold all parts
/// that are assigned to it, `RELEASE` while it holds a [recalled](Self::recalled) part, and
/// `ACQUIRED` when it holds exactly the parts that are assigned to it. Unlike in kazoo, a member
/// also keeps a part that is not assigned to it, until another member requests that part.
///
/// ```
/// use znode_recipes::ShareState;
///
/// fn message(state: &ShareState) -> String {
///     let recalled: Vec<_> = state.recalled().collect();
///     match state.is_settled() {
///         true => format!("{:?}, one of {} members", state.held, state.members.len()),
///         false => format!("assigned: {:?}, to be released: {recalled:?}", state.due),
///     }
/// }
/// # let _ = message;
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareState {
    /// The ids of all members at the most recent division of the parts, in order. Empty before the
    /// first division.
    pub members: Vec<String>,
    /// The parts that the most recent division has assigned to this member. Empty while the member
    /// is [interrupted](crate::ShareEvent::Interrupted).
    pub due: BTreeSet<String>,
    /// The parts that this member has acquired and not released. They include parts that the stream
    /// has not yielded yet, but none whose locks are known to be lost.
    pub held: BTreeSet<String>,
    pub(super) recalled: BTreeSet<String>,
}

/// A stream of the [states](ShareState) of a member of a partitioner: first the current state, and
/// then the new state after each change. See [`Share::states`]. The stream ends when the member has
/// left, or when an error has ended its membership.
///
/// If the state changes several times before the next read, the stream yields only the newest
/// state.
///
/// ```no_run
/// # async fn example(share: znode_recipes::Share) {
/// use znode_recipes::ShareStates;
///
/// let mut states: ShareStates = share.states();
/// while let Some(state) = states.recv().await {
///     println!("{state:?}");
/// }
/// # }
/// ```
#[must_use = "streams do nothing unless polled"]
pub struct ShareStates(BoxStream<'static, ShareState>);

impl ShareState {
    /// Returns whether the member has exactly the parts that are assigned to it.
    ///
    /// This stays `false` while the member keeps parts that are assigned to a dead member, and so
    /// for as long as another replica is in a crash loop. A readiness probe must not depend on it.
    #[doc(alias = "acquired")]
    pub fn is_settled(&self) -> bool {
        self.due == self.held
    }

    /// Returns the parts that the member should release: those that it has not released yet, and
    /// for which [`Part::is_recalled`] is `true`. Their locks may be lost.
    pub fn recalled(&self) -> impl Iterator<Item = &str> {
        self.recalled.iter().map(|part| &**part)
    }
}

impl Share {
    /// Waits for the next part that this member acquires, and returns it. Returns `None` after the
    /// end of the membership.
    ///
    /// # Errors
    /// The error that has ended the membership. This error is returned once, and the next call
    /// returns `None`. An error ends the membership even if only the lock of one part could not be
    /// acquired:
    /// - `Client` with the client's own error, such as `NoAuth` or the end of the session;
    /// - `Foreign` if another recipe uses the path of a lock;
    /// - `Conflict` if another client has deleted the member's signature, and a member with other
    ///   parts has joined before it was replaced;
    /// - `Lost` if other clients have repeatedly deleted the member's node in a lock's wait queue;
    /// - `Exhausted` if the sequence numbers below a lock are used up.
    ///
    /// A [supervised](crate::Partitioner::supervised) member continues after these errors, and
    /// [`events`](Self::events) reports them.
    ///
    /// # Cancel safety
    /// No part is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<Result<Part, RecipeError>> {
        yield_at_end(self.next().await).await
    }

    pub(super) fn new(
        id: &str,
        path: &Arc<str>,
        shared: &Arc<SharedState>,
        leave_tx: oneshot::Sender<()>,
        task: AbortOnDrop<Result<(), RecipeError>>,
    ) -> Self {
        let parts = unfold(Arc::clone(shared), |shared| async move {
            let part = Arc::clone(&shared).next_part().await?;
            Some((part, shared))
        });
        Self {
            id: id.into(),
            path: Arc::clone(path),
            shared: Arc::clone(shared),
            parts: Mutex::new(parts.fuse().boxed()),
            leave_tx: Some(leave_tx),
            task,
        }
    }

    /// Returns the id of this member.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the path of the partitioner.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the parts that this member holds now, as far as the client can know: those that it
    /// has acquired and neither released nor lost. They include parts that it should release.
    pub fn held(&self) -> BTreeSet<String> {
        self.shared.held()
    }

    /// Returns all members, the parts that are assigned to this member, and the parts that it
    /// holds.
    pub fn state(&self) -> ShareState {
        self.shared.state()
    }

    /// Returns a stream of the [states](Self::state) of this member: first the current state, and
    /// then the new state after each change.
    pub fn states(&self) -> ShareStates {
        let start = (Arc::clone(&self.shared), None);
        let states = unfold(start, |(shared, last): (Arc<SharedState>, _)| async move {
            let (state, number) = shared.next_state(last).await?;
            Some((state, (shared, Some(number))))
        });
        ShareStates(states.fuse().boxed())
    }

    /// Returns a stream of the events that this member has after this call. If the member is
    /// interrupted at the time of the call, the stream begins with that interruption.
    ///
    /// ```no_run
    /// # async fn example(share: znode_recipes::Share) {
    /// use znode_recipes::ShareEvent;
    ///
    /// let mut events = share.events();
    /// while let Some(event) = events.recv().await {
    ///     if let ShareEvent::Interrupted { error, .. } = event {
    ///         println!("no parts for now: {error}");
    ///     }
    /// }
    /// # }
    /// ```
    pub fn events(&self) -> ShareEvents {
        self.shared.events()
    }

    /// Leaves the partitioner, and waits until the member's node is deleted. The other members then
    /// divide all parts among themselves. This member keeps each [`Part`] that it still has until
    /// that part is released or dropped. If the member is supervised and its session has ended, the
    /// method continues in the next session, and takes at most one session timeout in total.
    ///
    /// ```no_run
    /// # async fn example(share: znode_recipes::Share) -> Result<(), znode_recipes::RecipeError> {
    /// println!("leaving {}", share.path()); // before the program ends
    /// share.leave().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The client's error if the member's node could not be deleted, or the earlier error that had
    /// already ended the membership. In both cases, the node is deleted when the session ends, at
    /// the latest.
    ///
    /// # Cancel safety
    /// Cancel safe: the member still leaves, in the background.
    ///
    /// # Panics
    /// Panics if the background task of the member has panicked.
    #[doc(alias = "finish")]
    pub async fn leave(mut self) -> Result<(), RecipeError> {
        if let Some(leave_tx) = self.leave_tx.take() {
            // The task may already have ended.
            let _ = leave_tx.send(());
        }

        match task_result((&mut self.task).await) {
            Some(result) => result,
            None => Err(RecipeError::lost(
                self.path(),
                "the member's node may still exist: the tokio runtime of its task has ended",
            )),
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.task.abort();
        // The share ends now, and not only when the aborted task is dropped.
        self.shared.end(None);
        drop(self.shared.take_signature());
    }
}

impl Stream for Share {
    type Item = Result<Part, RecipeError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.parts.get_mut().poll_next_unpin(cx)
    }
}

impl ShareStates {
    /// Waits for the next state. The first call returns the current state at once. Returns `None`
    /// once the member has left, or an error has ended its membership.
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<ShareState> {
        yield_at_end(self.next().await).await
    }
}

impl Stream for ShareStates {
    type Item = ShareState;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ShareState>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state();
        f.debug_struct("Share")
            .field("id", &self.id)
            .field("path", &self.path)
            .field("state", &state)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for ShareStates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ShareStates")
    }
}
