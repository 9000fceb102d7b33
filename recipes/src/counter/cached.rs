//! `CachedCounter`: reserves numbers of a counter in blocks, so that each block takes only one
//! request.

use super::blocks::{Block, Blocks};
use super::format::Number;
use super::number::Counter;
use crate::error::RecipeError;
use crate::support::debug::debug_fields;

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
#[derive(Clone)]
#[doc(alias = "CachedAtomicLong")]
#[doc(alias = "CachedAtomicInteger")]
pub struct CachedCounter<N> {
    counter: Counter<N>,
    block: N,
    blocks: Blocks,
}

debug_fields!(CachedCounter<N>: counter);

impl<N: Number> CachedCounter<N> {
    /// Creates a handle that reserves `block` numbers of `counter` at a time. With a
    /// [supervised](Counter::supervised) counter, it works in all sessions. Numbers that are
    /// already reserved need no session.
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
        Ok(Self { counter, block, blocks: Blocks::default() })
    }

    /// Returns the next unique number, which is larger than all numbers that this handle has
    /// returned before, unless the counter was deleted or lowered. The very first number is the
    /// value of the counter plus one. If this handle has no reserved numbers left, the method first
    /// reserves a new block of numbers, with one request. If more calls wait than a block has
    /// numbers, the request reserves several blocks.
    ///
    /// # Errors
    /// As [`Counter::add`].
    ///
    /// # Cancel safety
    /// If the future is dropped while it reserves a new block, it can happen that no client gets
    /// the numbers of this block.
    pub async fn next(&self) -> Result<N, RecipeError> {
        let block = self.block;
        let len = N::widen(block);
        let reserve = move |counter: Counter<N>| async move {
            let last = N::widen(counter.add(block).await?);
            Ok(Block { numbers: last - len + 1..=last, expires_at: None })
        };

        let next = self.blocks.next(&self.counter, len, reserve).await?;
        Ok(N::narrow(next).expect("the number lies between two values of the counter"))
    }
}
