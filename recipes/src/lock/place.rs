//! Reports the position of a request in the queue of a lock, while the request waits.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{Stream, StreamExt};
use znode::__private::{Mutex, yield_at_end};

use super::acquire::LockQueue;
use super::wait::{Wait, granted};
use crate::error::LockError;
use crate::guard::Guard;
use crate::support::per_session::PerSession;

/// The position of a request in the queue of a lock.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use znode_recipes::{Mutex, Place, Progress};
///
/// let mut waiting = Mutex::new(&client, "/locks/one").queue(None);
/// let progress = waiting.recv().await.transpose()?;
/// if let Some(Progress::Waiting(Place { position, ahead, .. })) = progress {
///     println!("{position} requests are ahead of us, the nearest is {ahead}");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "queue_position")]
pub struct Place {
    /// The number of requests ahead, including those that hold the lock.
    pub position: usize,
    /// The path of the queue node that this request waits for.
    pub ahead: String,
}

/// The progress of a request for a lock, as an item of the stream [`Waiting`].
///
/// ```
/// use znode_recipes::Progress;
///
/// fn describe(progress: &Progress) -> String {
///     match progress {
///         Progress::Waiting(place) => format!("{} ahead of us", place.position),
///         Progress::Granted(guard) => format!("ours, token {}", guard.token()),
///         _ => "waiting".to_owned(),
///     }
/// }
/// # let _ = describe;
/// ```
#[derive(Debug)]
#[non_exhaustive]
pub enum Progress {
    /// The request is waiting in the queue.
    Waiting(Place),
    /// The lock was acquired.
    Granted(Guard),
}

/// A stream that waits for a lock and reports the position in its queue; see
/// [`Mutex::queue`](crate::Mutex::queue). It ends after [`Progress::Granted`] or an error.
///
/// The request advances only while the stream is polled. If the position changes several times
/// between two polls, only the newest position is reported.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use znode_recipes::{Mutex, Progress, Waiting};
///
/// let mut waiting: Waiting = Mutex::new(&client, "/locks/one").queue(None);
/// while let Some(progress) = waiting.recv().await.transpose()? {
///     if let Progress::Granted(guard) = progress {
///         guard.release().await?;
///     }
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Cancel safety
/// If the stream is dropped before it ends, this client's node in the queue is deleted in the
/// background.
#[must_use = "streams do nothing unless polled"]
pub struct Waiting {
    /// The request for the lock; `None` once it has ended.
    request: Option<BoxFuture<'static, Result<Guard, LockError>>>,
    /// The result of the request. It is kept here until the newest position has been reported.
    result: Option<Result<Guard, LockError>>,
    /// The newest position that was not reported yet.
    unreported: Arc<Mutex<Option<Place>>>,
    last_reported: Option<Place>,
}

/// The slot from which a [`Waiting`] stream takes the newest position of its contender.
#[derive(Clone, Copy)]
pub(crate) struct PlaceListener<'a>(&'a Mutex<Option<Place>>);

impl Waiting {
    /// Waits until the request makes progress. Returns its new position in the queue, or the guard
    /// of the lock. Returns `None` if the guard or an error was already returned.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// The place in the queue is kept if the future is dropped.
    pub async fn recv(&mut self) -> Option<Result<Progress, LockError>> {
        yield_at_end(self.next().await).await
    }

    pub(super) fn new(queue: PerSession<LockQueue>, list_interval: Option<Duration>) -> Self {
        let unreported = Arc::default();
        let slot = Arc::clone(&unreported);
        let request = Box::pin(async move {
            queue.wait(|queue| acquire_and_report(queue, list_interval, &slot)).await
        });
        Self { request: Some(request), result: None, unreported, last_reported: None }
    }
}

impl Stream for Waiting {
    type Item = Result<Progress, LockError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(request) = &mut self.request
            && let Poll::Ready(result) = request.as_mut().poll(cx)
        {
            self.request = None;
            // The stream may be dropped before it yields the guard. The next holder must then still
            // find the tombstone of a previous holder that has died.
            if let Ok(guard) = &result {
                guard.keep_previous_tombstone(true);
            }
            self.result = Some(result);
        }

        // The position was set by the poll above, or by an earlier poll.
        let newest = self.unreported.lock().take();
        if let Some(place) = newest
            && self.last_reported.as_ref() != Some(&place)
        {
            self.last_reported = Some(place.clone());
            return Poll::Ready(Some(Ok(Progress::Waiting(place))));
        }

        match self.result.take() {
            Some(Ok(guard)) => {
                guard.keep_previous_tombstone(false);
                Poll::Ready(Some(Ok(Progress::Granted(guard))))
            }
            Some(Err(error)) => Poll::Ready(Some(Err(error))),
            None if self.request.is_none() => Poll::Ready(None),
            None => Poll::Pending,
        }
    }
}

impl fmt::Debug for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Waiting").field("last", &self.last_reported).finish_non_exhaustive()
    }
}

impl PlaceListener<'_> {
    pub(super) fn report(self, place: &Place) {
        *self.0.lock() = Some(place.clone());
    }
}

/// Acquires the lock, and stores each position in `slot`.
async fn acquire_and_report(
    queue: Arc<LockQueue>,
    list_interval: Option<Duration>,
    slot: &Mutex<Option<Place>>,
) -> Result<Guard, LockError> {
    let wait_for_turn = |node| queue.wait_alone(node, list_interval, Some(PlaceListener(slot)));
    queue.acquire_by(Wait::UntilAcquired, wait_for_turn).await.map(granted)
}
