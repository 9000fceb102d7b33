//! `Blocks`: numbers that were reserved in blocks, and are given out in ascending order.
//!
//! A call takes its number in the poll in which it returns, so the numbers grow in the order of the
//! returns. A waiting call owns no particular number, but later calls leave one for it. All waiting
//! calls share one future that reserves more, and any of them can poll it.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::{BoxFuture, FutureExt, Shared, WeakShared, join_all};
use tokio::time::Instant;

use super::format::Number;
use super::number::Counter;
use crate::error::RecipeError;

/// The reserved numbers of a handle and its clones.
#[derive(Debug, Clone, Default)]
pub(super) struct Blocks(Arc<Mutex<Stock>>);

#[derive(Debug)]
pub(super) struct Block {
    /// The numbers that were not given out yet.
    pub(super) numbers: RangeInclusive<i64>,
    /// Calls that begin at this time or later get none of them.
    pub(super) until: Option<Instant>,
}

#[derive(Debug, Default)]
struct Stock {
    blocks: VecDeque<Block>,
    /// The number of calls that wait.
    waiters: usize,
    /// The number of calls that have ever waited.
    tickets: u64,
    /// Weak, so that the reservation ends when all calls that wait for it are dropped.
    refill: Option<WeakShared<Refill>>,
}

/// Adds blocks to the stock. Returns the last ticket for which it was begun, and an error if a block
/// is missing.
type Refill = BoxFuture<'static, (u64, Result<(), RecipeError>)>;

/// Counts a call as waiting.
struct Waiter<'a> {
    blocks: &'a Blocks,
    ticket: u64,
}

impl Blocks {
    /// Returns the next number. If none is left, calls `reserve` once for each block of `len`
    /// numbers that the waiting calls need.
    ///
    /// # Errors
    /// As `reserve`, or `Timeout` if there is no session.
    ///
    /// # Cancel safety
    /// If all waiting calls are dropped, the blocks that are being reserved can be lost.
    pub(super) async fn next<N: Number, F>(
        &self,
        counter: &Counter<N>,
        len: i64,
        reserve: impl Fn(Counter<N>) -> F,
    ) -> Result<i64, RecipeError>
    where
        F: Future<Output = Result<Block, RecipeError>> + Send + 'static,
    {
        let begun = counter.client().runtime().now();
        let is_fresh = |until: Instant| begun < until;
        let waiter = {
            let mut stock = self.stock();
            if stock.len(is_fresh) > stock.waiters
                && let Some(number) = stock.take(is_fresh)
            {
                return Ok(number);
            }
            stock.waiters += 1;
            stock.tickets += 1;
            Waiter { blocks: self, ticket: stock.tickets }
        };
        let counter = counter.in_current_session().await?;
        // A block that was reserved during this call is usable, also with a maximum age of zero.
        let is_usable = |until: Instant| begun <= until;
        loop {
            let refill = {
                let mut stock = self.stock();
                stock.refill.as_ref().and_then(WeakShared::upgrade).unwrap_or_else(|| {
                    let lack = stock.waiters.saturating_sub(stock.len(is_usable));
                    let count = lack.div_ceil(usize::try_from(len).unwrap_or(usize::MAX));
                    self.begin_refill(&mut stock, (0..count).map(|_| reserve(counter.clone())))
                })
            };
            let (last_ticket, refilled) = refill.await;
            // A call that came later gets only what the others leave, and none of their errors.
            let is_counted = waiter.ticket <= last_ticket;
            let mut stock = self.stock();
            if (is_counted || stock.len(is_usable) >= stock.waiters)
                && let Some(number) = stock.take(is_usable)
            {
                return Ok(number);
            }
            if is_counted {
                refilled?;
            }
        }
    }

    fn begin_refill<F>(&self, stock: &mut Stock, blocks: impl Iterator<Item = F>) -> Shared<Refill>
    where
        F: Future<Output = Result<Block, RecipeError>> + Send + 'static,
    {
        let (this, last_ticket, reserving) = (self.clone(), stock.tickets, join_all(blocks));
        let refill = async move {
            let reserved = reserving.await;
            let mut stock = this.stock();
            stock.refill = None;
            let mut refilled = Ok(());
            for block in reserved {
                refilled = refilled.and(block.map(|block| stock.blocks.push_back(block)));
            }
            (last_ticket, refilled)
        };
        let refill = refill.boxed().shared();
        stock.refill = refill.downgrade();
        refill
    }

    fn stock(&self) -> MutexGuard<'_, Stock> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Stock {
    /// Returns how many numbers are left in the blocks whose time `is_usable` accepts.
    fn len(&self, is_usable: impl Fn(Instant) -> bool) -> usize {
        let usable = self.blocks.iter().filter(|block| block.until.is_none_or(&is_usable));
        usable.map(|block| block.numbers.size_hint().0).fold(0, usize::saturating_add)
    }

    /// Takes the first such number, and discards the blocks before it.
    fn take(&mut self, is_usable: impl Fn(Instant) -> bool) -> Option<i64> {
        let has_one =
            |block: &Block| !block.numbers.is_empty() && block.until.is_none_or(&is_usable);
        self.blocks.drain(..self.blocks.iter().position(has_one)?);
        self.blocks.front_mut()?.numbers.next()
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.blocks.stock().waiters -= 1;
    }
}
