//! `Blocks`: numbers that were reserved in blocks, and are given out in ascending order.
//!
//! A call takes its number in the poll in which it returns, so the numbers grow in the order in
//! which the calls return. A waiting call owns no particular number, but later calls leave one for
//! it. All waiting calls share one future that reserves more, and any of them can poll it.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use futures::future::join_all;
use tokio::time::Instant;
use znode::__private::{ClientInternals, Mutex};

use super::format::Number;
use super::number::Counter;
use crate::error::RecipeError;
use crate::support::shared_future::{SharedFuture, WeakFuture};

/// The reserved numbers of a handle and its clones.
#[derive(Debug, Clone, Default)]
pub(super) struct Blocks(Arc<Mutex<Stock>>);

#[derive(Debug)]
pub(super) struct Block {
    /// The numbers that were not given out yet.
    pub(super) numbers: RangeInclusive<i64>,
    /// Calls that begin at this time or later get none of them.
    pub(super) expires_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct Stock {
    blocks: VecDeque<Block>,
    /// The number of calls that wait.
    waiters: usize,
    /// The number of calls that have ever waited. Each gets the next number as its ticket.
    tickets: u64,
    /// Weak, so that the reservation ends when all calls that wait for it are dropped.
    refill: Option<WeakFuture<Refilled>>,
}

/// The last ticket for which a refill was begun, and an error if a block is missing.
type Refilled = (u64, Result<(), RecipeError>);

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
        let began_at = counter.client().runtime().now();
        let is_fresh = |expires_at: Instant| began_at < expires_at;
        let waiter = {
            // A new call gets a number at once only if one is left for each waiting call.
            let mut stock = self.0.lock();
            if stock.available(is_fresh) > stock.waiters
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
        let is_usable = |expires_at: Instant| began_at <= expires_at;
        loop {
            // Join the refill in flight, or begin one for all waiting calls.
            let refill = {
                let mut stock = self.0.lock();
                match stock.refill.as_ref().and_then(WeakFuture::upgrade) {
                    Some(refill) => refill,
                    None => {
                        let missing = stock.waiters.saturating_sub(stock.available(is_usable));
                        let count = missing.div_ceil(usize::try_from(len).unwrap_or(usize::MAX));
                        self.begin_refill(&mut stock, (0..count).map(|_| reserve(counter.clone())))
                    }
                }
            };
            let (last_ticket, refilled) = refill.await;

            // A call that came later gets only what the others leave, and none of their errors.
            let was_counted = waiter.ticket <= last_ticket;
            let mut stock = self.0.lock();
            if (was_counted || stock.available(is_usable) >= stock.waiters)
                && let Some(number) = stock.take(is_usable)
            {
                return Ok(number);
            }
            if was_counted {
                refilled?;
            }
        }
    }

    /// Returns a future that awaits these reservations, and adds their blocks to the stock.
    fn begin_refill<F>(
        &self,
        stock: &mut Stock,
        reservations: impl Iterator<Item = F>,
    ) -> SharedFuture<Refilled>
    where
        F: Future<Output = Result<Block, RecipeError>> + Send + 'static,
    {
        let blocks = self.clone();
        let last_ticket = stock.tickets;
        let reserving = join_all(reservations);
        let refill = async move {
            let results = reserving.await;
            let mut stock = blocks.0.lock();
            stock.refill = None;

            // Keep every block that was reserved, and report the first error.
            let mut refilled = Ok(());
            for result in results {
                match result {
                    Ok(block) => stock.blocks.push_back(block),
                    Err(error) if refilled.is_ok() => refilled = Err(error),
                    Err(_) => {}
                }
            }
            (last_ticket, refilled)
        };

        let refill = SharedFuture::new(refill);
        stock.refill = refill.downgrade();
        refill
    }
}

impl Stock {
    /// Returns how many numbers are left in the blocks whose expiry time `is_usable` accepts.
    fn available(&self, is_usable: impl Fn(Instant) -> bool) -> usize {
        let usable = self.blocks.iter().filter(|block| block.expires_at.is_none_or(&is_usable));
        usable.map(|block| block.numbers.size_hint().0).fold(0, usize::saturating_add)
    }

    /// Takes the first such number, and discards the blocks before it.
    fn take(&mut self, is_usable: impl Fn(Instant) -> bool) -> Option<i64> {
        let first_usable = self.blocks.iter().position(|block| {
            !block.numbers.is_empty() && block.expires_at.is_none_or(&is_usable)
        })?;
        self.blocks.drain(..first_usable);
        self.blocks.front_mut()?.numbers.next()
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.blocks.0.lock().waiters -= 1;
    }
}
