//! `Values`: a stream of the values of a node.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::stream::{BoxStream, Stream, StreamExt};
use znode::__private::yield_at_end;
use znode::{Stat, Watched};

use crate::error::RecipeError;

/// A stream of the value of a node: the current value, and then the new value after each change.
/// See [`Counter::values`](crate::Counter::values) and
/// [`AtomicValue::values`](crate::AtomicValue::values).
///
/// If the value changes several times before the next read, the stream yields only the newest
/// value. The stream ends after an error of the client, unless its handle is
/// [supervised](crate::Counter::supervised).
///
/// In a new session, a supervised stream yields the value again only if the node has changed. If a
/// server refuses to return the data, for example with `NoAuth`, it yields this error once, and
/// then tries again with exponential backoff. It ends when the supervisor is closed, or after
/// `InvalidPath`.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::{Counter, Values};
///
/// let mut limit: Values<i32> = Counter::new(&client, "/limits/workers").values();
/// while let Some(limit) = limit.recv().await {
///     println!("{} workers are allowed", limit?);
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "streams do nothing unless polled"]
#[doc(alias = "SharedCountListener")]
#[doc(alias = "SharedValueListener")]
pub struct Values<T>(BoxStream<'static, Result<T, RecipeError>>);

impl<T> Values<T> {
    /// Waits for the next value. Returns `None` after an error that has ended the stream.
    ///
    /// # Errors
    /// `InvalidPath`; `Foreign` if the data of a counter is not a number of its type and layout;
    /// `Client` with the client's own error.
    ///
    /// # Cancel safety
    /// The future can be dropped, and the method called again.
    pub async fn recv(&mut self) -> Option<Result<T, RecipeError>> {
        yield_at_end(self.next().await).await
    }

    /// Creates a stream of the data that `watched` yields, converted by `decode`.
    pub(super) fn new(
        path: &str,
        watched: Watched<(Bytes, Stat)>,
        decode: impl Fn(Option<&[u8]>) -> Result<T, RecipeError> + Send + 'static,
    ) -> Self
    where
        T: Send + 'static,
    {
        let path = path.to_owned();
        let values = watched.map(move |value| {
            let value = value.map_err(|error| RecipeError::client(&path, error))?;
            decode(value.as_ref().map(|(data, _)| &data[..]))
        });
        Self(Box::pin(values))
    }
}

impl<T> Stream for Values<T> {
    type Item = Result<T, RecipeError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl<T> fmt::Debug for Values<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Values")
    }
}
