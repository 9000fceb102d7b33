//! `UniqueIds`: unique numbers that grow with time. Each process reserves them in blocks.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use znode::__private::ClientInternals;
use znode::{Client, Supervisor};

use super::blocks::{Block, Blocks};
use super::number::Counter;
use crate::error::RecipeError;
use crate::support::debug::debug_fields;
use crate::support::runtime::wall_clock;

/// The number of low bits of an id that distinguish the ids of one millisecond. The other bits are
/// the milliseconds since 1970. All 63 bits last until 2248.
const BITS: u32 = 20;
/// The number of ids that a process reserves at a time by default.
const BLOCK: u32 = 1_000;
/// The time for which a process uses a block of ids by default.
const AGE_MAX: Duration = Duration::from_secs(1);

/// Unique ids that grow with time. All clients that use the same node get different ids.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::UniqueIds;
///
/// let orders = UniqueIds::new(&client, "/ids/orders");
/// let order = orders.next().await?;
/// println!("{order:016x} was given at about {:?}", UniqueIds::time(order));
/// # Ok(())
/// # }
/// ```
///
/// Each handle, together with its clones, reserves a block of ids with one request, and then
/// returns them without further requests. A block begins at the millisecond in which it was
/// reserved, or at the end of the previous block if that is later. So each id is larger than all
/// earlier ids of the same handle. But it can be smaller than an id that another handle has
/// returned shortly before, even in the same process. The time between the two is then shorter than
/// the time for which a handle [uses a block](Self::with_age_max), one second by default. No id is
/// returned twice, even if a clock is set back.
#[derive(Clone)]
#[doc(alias = "snowflake")]
#[doc(alias = "id_generator")]
pub struct UniqueIds {
    /// Stores the end of the last reserved block.
    counter: Counter<i64>,
    block: i64,
    age_max: Duration,
    blocks: Blocks,
}

debug_fields!(UniqueIds: counter);

impl UniqueIds {
    /// Creates a handle that reserves ids with the node at `path`. The path is validated when it is
    /// first used.
    pub fn new(client: &Client, path: impl Into<String>) -> Self {
        Self::with_counter(Counter::new(client, path))
    }

    /// Creates a handle that reserves ids with the node at `path`, for all sessions of a
    /// supervisor.
    ///
    /// Ids that are already reserved need no session. Calls that reserve a block choose their
    /// session as with [`Counter::supervised`].
    pub fn supervised(supervisor: &Supervisor, path: impl Into<String>) -> Self {
        Self::with_counter(Counter::supervised(supervisor, path))
    }

    fn with_counter(counter: Counter<i64>) -> Self {
        Self { counter, block: BLOCK.into(), age_max: AGE_MAX, blocks: Blocks::default() }
    }

    /// Sets the number of ids that are reserved at a time, 1,000 by default.
    ///
    /// # Errors
    /// `InvalidArgument` if `count` is zero, or more than 1,048,576 (the number of ids for one
    /// millisecond).
    pub fn with_block(mut self, count: u32) -> Result<Self, RecipeError> {
        if count == 0 || count > 1 << BITS {
            let what =
                format!("the number of ids to reserve is {count}; allowed are 1 to {}", 1 << BITS);
            return Err(RecipeError::invalid_argument(self.counter.path(), what));
        }
        self.block = count.into();
        Ok(self)
    }

    /// Sets how long a block is used, one second by default. After that, the process reserves a new
    /// block, and no process gets the remaining ids of the old one. This limits how far ids of
    /// different processes can be out of order.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
    /// use std::time::Duration;
    /// use znode_recipes::UniqueIds;
    ///
    /// let orders = UniqueIds::new(&client, "/ids/orders")
    ///     .with_block(100)?
    ///     .with_age_max(Duration::from_millis(200));
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_age_max(mut self, time: Duration) -> Self {
        self.age_max = time;
        self
    }

    /// Returns the next unique id. If this process has no reserved ids left, the method first
    /// reserves a new block of ids, with one request. If more calls wait than a block has ids, the
    /// request reserves several blocks.
    ///
    /// # Errors
    /// As [`Counter::add`].
    ///
    /// # Cancel safety
    /// If the future is dropped while it reserves a new block, it can happen that no process gets
    /// the ids of this block.
    pub async fn next(&self) -> Result<i64, RecipeError> {
        let len = self.block;
        let age_max = self.age_max;
        let reserve = move |counter: Counter<i64>| async move {
            // The time is taken before the request, so that the block is not used for longer.
            let expires_at = counter.client().runtime().now().checked_add(age_max);

            // The block begins at the current millisecond, or at the end of the previous block.
            let first = first_id_at(wall_clock());
            let end = counter.calculate(move |end| end.max(first).checked_add(len)).await?;
            Ok(Block { numbers: end - len..=end - 1, expires_at })
        };

        self.blocks.next(&self.counter, len, reserve).await
    }

    /// Returns the time at which an id was reserved, by the clock of the process that has reserved
    /// it. If another process had reserved ids before, and the clock of that process was ahead, the
    /// returned time can be later than the real one.
    pub fn time(id: i64) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(u64::try_from(id >> BITS).unwrap_or(0))
    }
}

/// Returns the first id of the millisecond of `time`. Returns zero for times before 1970 and
/// after 2248.
fn first_id_at(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    let ms = i64::try_from(since.as_millis()).unwrap_or(0);
    ms.checked_mul(1 << BITS).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_contain_the_time_in_milliseconds() {
        let at = |ms| UNIX_EPOCH + Duration::from_millis(ms);
        assert_eq!(first_id_at(at(3)), 3 << BITS);
        assert_eq!(UniqueIds::time((3 << BITS) + 7), at(3));
        assert_eq!(UniqueIds::time(-1), UNIX_EPOCH);
        assert_eq!(first_id_at(UNIX_EPOCH - Duration::from_secs(1)), 0);
        assert_eq!(first_id_at(at(u64::MAX / 2)), 0, "the time is out of range");
        // 2248-09-26, the last day but one.
        assert!(first_id_at(at(8_796_093_000_000)) > 0);
    }
}
