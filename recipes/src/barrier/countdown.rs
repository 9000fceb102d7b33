//! `CountdownLatch`: clients wait until a shared number has been counted down to zero.

use std::pin::pin;
use std::time::Duration;

use znode::__private::ClientInternals;
use znode::{Client, Supervisor};

use crate::counter::Counter;
use crate::error::RecipeError;
use crate::support::recipe_span::RecipeSpan;
use crate::support::short_limits::wait_or_check;

/// A latch at which clients wait until an event has happened a given number of times. Each call of
/// [`count_down`](Self::count_down) is counted exactly once, even if replies are lost. The latch
/// counts calls, not clients, so a client that restarts and calls again is counted twice.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::CountdownLatch;
///
/// let loaded = CountdownLatch::new(&client, "/latches/loaded", 3)?;
/// println!("{} are still to come", loaded.count_down().await?); // in each of three clients
/// loaded.wait().await?; // in clients that need all three
/// # Ok(())
/// # }
/// ```
///
/// With a timeout:
///
/// ```no_run
/// # use znode_recipes::{CountdownLatch, RecipeError};
/// # async fn example(loaded: CountdownLatch) -> Result<(), RecipeError> {
/// use std::time::Duration;
/// use znode_recipes::RecipeErrorKind;
///
/// while let Err(error) = loaded.wait_within(Duration::from_secs(5)).await {
///     if error.kind() != RecipeErrorKind::Timeout {
///         return Err(error);
///     }
///     println!("{}: {} are still to come", loaded.path(), loaded.count().await?);
/// }
/// # Ok(())
/// # }
/// ```
///
/// The remaining count is stored in the node at the latch's path, in the format of Curator's
/// `SharedCount`. While this node is missing or empty, the count has its initial value.
///
/// After the count has reached zero, it stays zero until a client [resets](Self::reset) the
/// latch or deletes the node. Do this only when no client waits any more: a client that has not yet
/// read the zero would continue to wait. To delete the node, use [`Client::delete_all`], since the
/// node has children: they show a client whether a request with a lost reply was executed.
#[derive(Debug, Clone)]
#[doc(alias = "CountDownLatch")]
#[doc(alias = "WaitGroup")]
pub struct CountdownLatch {
    left: Counter<i32>,
    count: i32,
}

impl CountdownLatch {
    /// Returns the latch at `path`, with `count` as its initial count. The path is validated when
    /// it is first used.
    ///
    /// # Errors
    /// `InvalidArgument` if the count is zero, or larger than 2³¹ - 1.
    pub fn new(client: &Client, path: impl Into<String>, count: u32) -> Result<Self, RecipeError> {
        Self::with_counter(Counter::new(client, path), count)
    }

    /// Returns the latch at `path`, for all sessions of a supervisor.
    ///
    /// A wait begins again in the next session, within its own timeout. Other calls choose their
    /// session as with [`Counter::supervised`].
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn supervised(
        supervisor: &Supervisor,
        path: impl Into<String>,
        count: u32,
    ) -> Result<Self, RecipeError> {
        Self::with_counter(Counter::supervised(supervisor, path), count)
    }

    fn with_counter(left: Counter<i32>, count: u32) -> Result<Self, RecipeError> {
        match i32::try_from(count) {
            Ok(count) if count > 0 => Ok(Self { left, count }),
            _ => {
                let what = format!("the count is {count}; allowed are 1 to {}", i32::MAX);
                Err(RecipeError::invalid_argument(left.path(), what))
            }
        }
    }

    /// Returns the path of the latch's node.
    pub fn path(&self) -> &str {
        self.left.path()
    }

    /// Returns the remaining count, as known to the server that this client is connected to.
    ///
    /// # Errors
    /// As [`Counter::get`].
    ///
    /// # Cancel safety
    /// As [`Counter::get`].
    #[doc(alias = "getCount")]
    pub async fn count(&self) -> Result<u32, RecipeError> {
        let left = self.left.get_if_any().await?;
        Ok(as_count(left.unwrap_or(self.count)))
    }

    /// Counts down by one, unless the count is already zero. Returns the remaining count.
    ///
    /// # Errors
    /// As [`Counter::add`].
    ///
    /// # Cancel safety
    /// As [`Counter::add`].
    #[doc(alias = "countDown")]
    pub async fn count_down(&self) -> Result<u32, RecipeError> {
        let count = self.count;
        let decrement = move |left: Option<i32>| {
            let left = left.unwrap_or(count);
            (left > 0).then(|| left - 1)
        };

        // `None` means that the count was zero already.
        let left = self.left.update_if_any(decrement).await?;
        Ok(left.map_or(0, as_count))
    }

    /// Waits until the count is zero, as known to the server that this client is connected to.
    ///
    /// # Errors
    /// - `InvalidPath`, before anything is sent;
    /// - `Foreign` if the data of the node is not a count;
    /// - `Client` with the client's own error, such as `NoAuth` or the end of the session.
    ///
    /// # Cancel safety
    /// If the future is dropped, its watch is removed.
    pub async fn wait(&self) -> Result<(), RecipeError> {
        RecipeSpan::begin("wait", self.path()).run(pin!(self.left.wait_for(|left| left <= 0))).await
    }

    /// Waits until the count is zero, but for at most `timeout`. If `timeout` is zero, the method
    /// waits only for one reply from a server. After a timeout of less than a second, it waits up
    /// to a second longer for such a reply.
    ///
    /// # Errors
    /// [`Timeout`](crate::RecipeErrorKind::Timeout) if no server has reported a count of zero by
    /// then. Otherwise as [`count`](Self::count) and [`wait`](Self::wait).
    ///
    /// # Cancel safety
    /// As [`wait`](Self::wait).
    #[doc(alias = "timeout")]
    pub async fn wait_within(&self, timeout: Duration) -> Result<(), RecipeError> {
        let is_zero = async { Ok(self.count().await? == 0) };
        if wait_or_check(self.left.client().runtime(), timeout, self.wait(), is_zero).await? {
            return Ok(());
        }
        Err(RecipeError::timeout(self.path(), "the count to reach zero", timeout))
    }

    /// Resets the count to its initial value. Returns the count before the reset.
    ///
    /// ```no_run
    /// # use znode_recipes::{CountdownLatch, RecipeError};
    /// # async fn example(loaded: CountdownLatch) -> Result<(), RecipeError> {
    /// loaded.reset().await?; // before the next start, when no client waits any more
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Counter::add`].
    ///
    /// # Cancel safety
    /// As [`Counter::add`].
    pub async fn reset(&self) -> Result<u32, RecipeError> {
        let before = self.left.replace(self.count).await?;
        Ok(as_count(before.unwrap_or(self.count)))
    }
}

/// Converts a stored count to the remaining one. Other clients may have written a negative number,
/// which counts as zero.
fn as_count(left: i32) -> u32 {
    u32::try_from(left).unwrap_or(0)
}
