//! `CachedCounter`: reserves numbers of a counter in blocks, so that each block takes only one
//! request.

use std::sync::Arc;

use tokio::sync::Mutex;

use super::number::{Counter, Number};
use crate::error::RecipeError;

/// Generates unique numbers with a [`Counter`]. One request reserves a whole block of numbers, so
/// most calls of [`next`](Self::next) take no request. Two clients never get the same number if
/// both use a `CachedCounter`.
///
/// If a handle is dropped before its block is used up, no client gets the remaining numbers of the
/// block, so there are gaps between the numbers. (Curator calls this recipe `CachedAtomicLong` and
/// `CachedAtomicInteger`.)
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::{CachedCounter, Counter};
///
/// let orders = Counter::<i64>::new(&client, "/counters/orders");
/// let numbers = CachedCounter::new(orders, 100)?;
/// println!("order {}", numbers.next().await?); // a request only for every hundredth number
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct CachedCounter<N> {
    counter: Counter<N>,
    block: N,
    /// The number that was returned last, and the last number of its block.
    left: Arc<Mutex<Option<(N, N)>>>,
}

impl<N: Number> CachedCounter<N> {
    /// Creates a handle that reserves `block` numbers of `counter` at a time. With a
    /// [supervised](Counter::supervised) counter, it works in all sessions. Numbers that are already
    /// reserved need no session.
    ///
    /// # Errors
    /// `InvalidArgument` if `block` is less than one.
    pub fn new(counter: Counter<N>, block: N) -> Result<Self, RecipeError> {
        if block <= N::ZERO {
            let what = format!(
                "the number of values to reserve at a time is {block}; expected at least 1"
            );
            return Err(RecipeError::invalid_argument(counter.path(), what));
        }
        Ok(Self { counter, block, left: Arc::default() })
    }

    /// Returns the next unique number, which is larger than all numbers that this handle has
    /// returned before, unless the counter was deleted or lowered. The very first number is the
    /// value of the counter plus one. If this handle has no reserved numbers left, the method first
    /// reserves a new block of numbers, with one request.
    ///
    /// # Errors
    /// As [`Counter::add`].
    ///
    /// # Cancel safety
    /// If the future is dropped while it reserves a new block, it can happen that no client gets
    /// the numbers of this block.
    pub async fn next(&self) -> Result<N, RecipeError> {
        if let Some(next) = take(&mut *self.left.lock().await) {
            return Ok(next);
        }
        // Without the lock, so that concurrent calls wait for a session side by side.
        let counter = self.counter.in_current_session().await?;
        let mut left = self.left.lock().await;
        if let Some(next) = take(&mut left) {
            return Ok(next);
        }
        let last = counter.add(self.block).await?;
        *left = Some((last.minus(self.block).expect("`last` is the sum of both"), last));
        Ok(take(&mut left).expect("a block has at least one number"))
    }
}

/// Takes the next number of a block, unless the block is used up.
fn take<N: Number>(block: &mut Option<(N, N)>) -> Option<N> {
    let (taken, last) = block.as_mut()?;
    *taken = taken.successor().filter(|next| *next <= *last)?;
    Some(*taken)
}
