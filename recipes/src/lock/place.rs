//! Reports the position of a request in the queue of a lock, while the request waits.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{Stream, StreamExt};

use super::acquire::LockQueue;
use super::give_up::Patience;
use super::wait::{Wait, granted, request};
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
    end: Option<Result<Guard, LockError>>,
    /// The newest position that was not reported yet.
    place: Arc<Mutex<Option<Place>>>,
    last: Option<Place>,
}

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
        self.next().await
    }

    pub(super) fn new(queue: PerSession<LockQueue>, interval: Option<Duration>) -> Self {
        let patience = Patience { interval, ..Patience::default() };
        let place = Arc::default();
        let unseen = Arc::clone(&place);
        let request = Box::pin(async move {
            let on_place = |place: &Place| *lock(&unseen) = Some(place.clone());
            let acquire = |queue: Arc<LockQueue>, wait| async move {
                queue.contend(wait, |node| queue.turn(node, patience, on_place)).await
            };
            request(&queue, Wait::UntilAcquired, acquire).await.map(granted)
        });
        Self { request: Some(request), end: None, place, last: None }
    }
}

impl Stream for Waiting {
    type Item = Result<Progress, LockError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(request) = &mut self.request
            && let Poll::Ready(end) = request.as_mut().poll(cx)
        {
            self.request = None;
            self.end = Some(end.inspect(|guard| guard.keep_death_record(true)));
        }
        // The position was set by the poll above, or by an earlier poll.
        let place = lock(&self.place).take();
        if place.is_some() && place != self.last {
            self.last.clone_from(&place);
            return Poll::Ready(place.map(Progress::Waiting).map(Ok));
        }
        match self.end.take() {
            Some(end) => {
                let end = end.inspect(|guard| guard.keep_death_record(false));
                Poll::Ready(Some(end.map(Progress::Granted)))
            }
            None if self.request.is_none() => Poll::Ready(None),
            None => Poll::Pending,
        }
    }
}

fn lock(place: &Mutex<Option<Place>>) -> MutexGuard<'_, Option<Place>> {
    place.lock().unwrap_or_else(PoisonError::into_inner)
}

impl fmt::Debug for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Waiting").field("last", &self.last).finish_non_exhaustive()
    }
}
