//! The recipes that each session uses repeatedly.

use std::sync::Arc;

use tokio::sync;
use znode::Client;
use znode_benchmarks::Error;
use znode_recipes::{Counter, Guard, Mutex, Semaphore, SimpleQueue};

use crate::options::{Mode, Options};

/// The maximum number of items in a queue. Producers wait for space, because otherwise the result
/// would depend on the length of the queue.
const ITEMS_MAX: usize = 64;

/// The number of permits of a semaphore.
const PERMITS: u32 = 2;

/// One use of a recipe.
pub(crate) enum Recipe {
    /// Take the lock, and release it.
    Lock { mutex: Mutex, dropped: bool },
    /// Take a permit, and release it.
    Permit { semaphore: Semaphore, dropped: bool },
    /// Put an item into the queue when there is space for it.
    Put(SimpleQueue, Vec<u8>, Arc<sync::Semaphore>),
    /// Take an item, and make space for another one.
    Take(SimpleQueue, Arc<sync::Semaphore>),
    /// Add one to the counter.
    Count(Counter<i64>),
}

/// Returns the recipe of the mode for each session. Items count when they are taken.
pub(crate) fn of(options: &Options, sessions: &[(Client, String)]) -> Vec<Recipe> {
    let room = Arc::new(sync::Semaphore::new(ITEMS_MAX));
    let dropped = options.dropped;
    let recipe = |(number, (client, path)): (usize, &(Client, String))| match options.mode {
        Mode::Queue => {
            let (queue, room) = (SimpleQueue::new(client, path), Arc::clone(&room));
            match number.is_multiple_of(2) {
                true => Recipe::Put(queue, vec![b'x'; options.payload], room),
                false => Recipe::Take(queue, room),
            }
        }
        Mode::Counter => Recipe::Count(Counter::new(client, path)),
        Mode::Semaphore => {
            Recipe::Permit { semaphore: Semaphore::new(client, path, PERMITS), dropped }
        }
        _ => Recipe::Lock { mutex: Mutex::new(client, path), dropped },
    };
    sessions.iter().enumerate().map(recipe).collect()
}

async fn release(guard: Guard, dropped: bool) -> Result<(), Error> {
    if dropped {
        drop(guard);
    } else {
        guard.release().await?;
    }
    Ok(())
}

impl Recipe {
    /// Returns whether the turns of this session are counted. The other sessions only keep these
    /// busy, and continue as long as they do.
    pub(crate) fn is_counted(&self) -> bool {
        !matches!(self, Self::Put(..))
    }

    /// Uses the recipe once.
    pub(crate) async fn take(&self) -> Result<(), Error> {
        match self {
            Self::Lock { mutex, dropped } => release(mutex.lock().await?, *dropped).await?,
            Self::Permit { semaphore, dropped } => {
                release(semaphore.acquire().await?, *dropped).await?;
            }
            Self::Put(queue, item, room) => {
                room.acquire().await?.forget();
                queue.put(item).await?;
            }
            Self::Take(queue, room) => {
                queue.take().await?;
                room.add_permits(1);
            }
            Self::Count(counter) => _ = counter.add(1).await?,
        }
        Ok(())
    }
}
