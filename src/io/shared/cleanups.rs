//! Counts the cleanups that run in the background after a drop, so that `detach` can wait for them.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::types::mutex::Mutex;

/// How many cleanups can follow from each other. For example, a dropped share of a partitioner ends
/// its task, which ends the task that waits for a part, which starts the deletion of a node. The
/// longest of these chains has about half this length.
const CHAIN_LEN_MAX: usize = 12;

/// Makes [`Client::detach`](crate::Client::detach) wait until this value is dropped. A cleanup that
/// hands its work to another one must begin that one before it ends.
#[derive(Debug)]
#[must_use = "dropping it ends the cleanup"]
pub struct Cleanup {
    cleanups: Arc<Cleanups>,
    number: u64,
}

/// A [`Cleanup`] for which [`Client::close`](crate::Client::close) waits, too: it takes back a
/// change that would outlast the session.
#[derive(Debug)]
#[must_use = "dropping it lets the session end"]
pub struct Undoing {
    _before_detach: Cleanup,
    _before_close: Cleanup,
}

/// The cleanups of a session that are [`Undoing`].
pub(crate) type Undoings = Cleanups;

/// The cleanups of a client, or of all sessions of a supervisor.
#[derive(Debug, Default)]
pub(crate) struct Cleanups {
    numbers: Mutex<Numbers>,
    oldest_ended: Notify,
}

/// Cleanups are numbered in the order in which they begin.
#[derive(Debug, Default)]
struct Numbers {
    newest: u64,
    running: BTreeSet<u64>,
}

impl Undoing {
    pub(crate) fn begin(cleanup: Cleanup, undoings: &Arc<Undoings>) -> Self {
        Self { _before_detach: cleanup, _before_close: undoings.begin() }
    }
}

impl Cleanups {
    pub(in crate::io) fn begin(self: &Arc<Self>) -> Cleanup {
        let mut numbers = self.numbers.lock();
        numbers.newest += 1;
        let number = numbers.newest;
        numbers.running.insert(number);
        Cleanup { cleanups: Arc::clone(self), number }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.numbers.lock().running.is_empty()
    }

    /// Waits for the cleanups that run now, and for those that follow from them.
    ///
    /// Recipes that are in use keep beginning cleanups, so there may never be a moment without one.
    /// Instead, each round waits for the cleanups that have begun before it, and so for at least
    /// one more link of each chain.
    pub(crate) async fn until_ended(&self) {
        for _ in 0..CHAIN_LEN_MAX {
            let newest = self.numbers.lock().newest;
            self.until_ended_up_to(newest).await;
        }
    }

    async fn until_ended_up_to(&self, number: u64) {
        loop {
            // Created before the check, so that no end is missed.
            let oldest_ended = self.oldest_ended.notified();
            if self.numbers.lock().running.first().is_none_or(|oldest| *oldest > number) {
                return;
            }
            oldest_ended.await;
        }
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        let mut numbers = self.cleanups.numbers.lock();
        let was_oldest = numbers.running.first() == Some(&self.number);
        numbers.running.remove(&self.number);
        drop(numbers);

        if was_oldest {
            self.cleanups.oldest_ended.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;

    #[test]
    fn wait_follows_a_chain_of_cleanups_but_not_an_endless_one() {
        let cleanups = Arc::new(Cleanups::default());
        let mut running = cleanups.begin();
        let mut waiting = pin!(cleanups.until_ended());

        for _ in 0..CHAIN_LEN_MAX {
            assert!(waiting.as_mut().now_or_never().is_none());
            drop(std::mem::replace(&mut running, cleanups.begin()));
        }

        assert!(waiting.now_or_never().is_some());
    }
}
