//! Watchers: a future for a one-shot watch, a stream for a persistent one. Dropping a watcher
//! removes its watch.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::{Stream, StreamExt};
use tokio::sync::oneshot;

use crate::client::handle::Handle;
use crate::error::Error;
use crate::io::event_queue::EventReceiver;
use crate::io::rt::budget::yield_at_end;
use crate::proto::ErrorCode;
use crate::session::{Ending, WatcherId};
use crate::types::event::{WatchUpdate, WatchedEvent};

/// The registration of a watcher in the session. Dropping it removes the watch.
#[derive(Debug)]
pub(crate) struct Claim {
    pub(crate) handle: Arc<Handle>,
    pub(crate) id: WatcherId,
    /// Whether the watch has ended, so that there is nothing to remove.
    pub(crate) is_spent: bool,
}

impl Claim {
    /// Removes the watch, and waits until the server has removed it.
    fn remove(mut self) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        const NAME: &str = "remove";

        // The removal is queued now, not when the future is polled.
        let submissions = &self.handle.shared.submissions;
        let removal = if self.is_spent { None } else { Some(submissions.remove(self.id)) };
        // Otherwise the drop of `self` would queue a second removal.
        self.is_spent = true;

        async move {
            let Some(removal) = removal else { return Ok(()) };
            match removal.await {
                Ok(Ok(reply)) if reply.code == ErrorCode::Ok => Ok(()),
                // The watch was triggered, or removed by its path, in the meantime. In both cases
                // it does not exist any more.
                Ok(Ok(reply)) if reply.code == ErrorCode::NoWatcher => Ok(()),
                Ok(Ok(reply)) => Err(Error::rejected(NAME, reply.code)),
                // The connection or the session has ended. The server's watch has ended with it,
                // and the client restores only watches that still have a watcher.
                Ok(Err(_)) | Err(_) => Ok(()),
            }
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if !self.is_spent {
            self.handle.shared.submissions.unwatch(self.id);
        }
    }
}

/// The watcher that a request will set. The client keeps it until the reply arrives, and then
/// returns it to the caller.
#[derive(Debug)]
pub(crate) enum PendingWatcher {
    Oneshot(OneshotWatcher),
    Persistent(PersistentWatcher),
}

impl PendingWatcher {
    pub(crate) fn oneshot(self) -> OneshotWatcher {
        match self {
            Self::Oneshot(watcher) => watcher,
            Self::Persistent(_) => unreachable!("reads bring one-shot watchers"),
        }
    }

    pub(crate) fn persistent(self) -> PersistentWatcher {
        match self {
            Self::Persistent(watcher) => watcher,
            Self::Oneshot(_) => unreachable!("add_watch brings persistent watchers"),
        }
    }
}

/// A one-shot watch on a node, as a future. It resolves when the node changes for the first time
/// after the read that has set the watch.
///
/// The watch survives reconnects. If the node has changed while the connection was down, the watch
/// reports that after the reconnect. ZooKeeper has one exception: if a node was created and deleted
/// again while the connection was down, an `exists` watch is not notified.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use std::time::Duration;
///
/// let (rate, _, mut changed) = client.get_data_watched("/rate").await?;
/// match tokio::time::timeout(Duration::from_secs(60), &mut changed).await {
///     Ok(event) => println!("{rate:?}, then {}", event?),
///     Err(_) => changed.remove().await?, // or go on waiting
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// The session has ended before the node changed.
///
/// # Cancel safety
/// To stop waiting and continue later, await the watcher by reference (`&mut watcher`): no event is
/// lost. Dropping the watcher itself removes it from the client. The client also removes the watch
/// from the server, unless another watcher of this client needs the same watch.
///
/// If the path also has a persistent watch, the server keeps the dropped watch until the persistent
/// one is removed.
#[must_use = "dropping a watcher removes its watch"]
#[doc(alias = "Watcher", alias = "CuratorWatcher")]
pub struct OneshotWatcher {
    claim: Claim,
    event: oneshot::Receiver<Result<WatchedEvent, Ending>>,
}

impl OneshotWatcher {
    pub(crate) fn new(
        claim: Claim,
        event: oneshot::Receiver<Result<WatchedEvent, Ending>>,
    ) -> Self {
        Self { claim, event }
    }

    /// Removes this watcher from the client. The client also removes the watch from the server,
    /// unless another watcher of this client needs the same watch.
    ///
    /// # Errors
    /// The server refuses to remove the watch. Even then, the watcher is removed from this client.
    ///
    /// # Cancel safety
    /// The request is queued when this method is called; dropping the future does not cancel it.
    pub fn remove(self) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        self.claim.remove()
    }
}

impl Future for OneshotWatcher {
    type Output = Result<WatchedEvent, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // The channel closes without an event if a runtime that shuts down drops the send task.
        let event = ready!(Pin::new(&mut self.event).poll(cx)).unwrap_or(Err(Ending::RuntimeEnded));
        self.claim.is_spent = true;

        let purpose = self.claim.handle.shared.purpose;
        Poll::Ready(
            event.map_err(|ending| Error::ended("watch", ending).with_session_hint(purpose)),
        )
    }
}

impl fmt::Debug for OneshotWatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OneshotWatcher").field("id", &self.claim.id).finish_non_exhaustive()
    }
}

/// A persistent watch, as a stream of change events. Wherever events may have been missed, the
/// stream yields [`Gap`](WatchUpdate::Gap) or [`Lagged`](WatchUpdate::Lagged).
///
/// The watch survives reconnects. The stream keeps up to 10,000 updates that were not read yet. If
/// there are more, the later ones are dropped, and `Lagged` takes their place. The stream ends when
/// the session or the watch has ended.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::{AddWatchMode, PersistentWatcher};
///
/// let mut watcher: PersistentWatcher = client.add_watch("/rate", AddWatchMode::Persistent).await?;
/// if let Some(update) = watcher.recv().await {
///     println!("{update}"); // data changed: /rate
/// }
/// watcher.remove().await?; // dropping it does the same, but does not wait for the server
/// # Ok(())
/// # }
/// ```
///
/// # Cancel safety
/// Dropping the watcher removes it from the client. The client also removes the watch from the
/// server, unless another watcher of this client needs the same watch.
#[must_use = "dropping a watcher removes its watch"]
#[doc(alias = "addWatch")]
pub struct PersistentWatcher {
    claim: Claim,
    updates: EventReceiver<WatchUpdate>,
}

impl PersistentWatcher {
    pub(crate) fn new(claim: Claim, updates: EventReceiver<WatchUpdate>) -> Self {
        Self { claim, updates }
    }

    /// Waits for the next update. Returns `None` once the session or the watch has ended.
    ///
    /// # Cancel safety
    /// No update is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<WatchUpdate> {
        yield_at_end(self.updates.next().await).await
    }

    /// Removes this watcher from the client. The client also removes the watch from the server,
    /// unless another watcher of this client needs the same watch. Events that were not read yet
    /// are lost.
    ///
    /// # Errors
    /// The server refuses to remove the watch. Even then, the watcher is removed from this client.
    ///
    /// # Cancel safety
    /// The request is queued when this method is called; dropping the future does not cancel it.
    pub fn remove(self) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        self.claim.remove()
    }
}

impl Stream for PersistentWatcher {
    type Item = WatchUpdate;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<WatchUpdate>> {
        self.updates.poll_next_unpin(cx)
    }
}

impl fmt::Debug for PersistentWatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PersistentWatcher").field("id", &self.claim.id).finish_non_exhaustive()
    }
}
