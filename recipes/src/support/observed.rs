//! A value whose changes tasks can wait for.

use std::pin::pin;
use std::sync::MutexGuard;

use tokio::sync::Notify;
use znode::__private::Mutex;

/// A value behind a mutex. Tasks can wait until it changes.
#[derive(Debug, Default)]
pub(crate) struct Observed<T> {
    value: Mutex<T>,
    changed: Notify,
}

impl<T> Observed<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: Mutex::new(value), changed: Notify::new() }
    }

    /// Locks the value. A change through the returned guard does not wake the waiting tasks.
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.value.lock()
    }

    /// Changes the value, and wakes all waiting tasks.
    pub(crate) fn change<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let result = change(&mut self.lock());
        self.changed.notify_waiters();
        result
    }

    /// Changes the value, and wakes all waiting tasks if `change` returns `true`.
    pub(crate) fn change_if(&self, change: impl FnOnce(&mut T) -> bool) {
        let is_changed = change(&mut self.lock());
        if is_changed {
            self.changed.notify_waiters();
        }
    }

    /// Waits until `check` returns `Some` for the value. Calls `check` now and after each change.
    ///
    /// # Cancel safety
    /// Cancel safe: when `check` returns `Some`, this returns in the same poll.
    pub(crate) async fn until<R>(&self, mut check: impl FnMut(&mut T) -> Option<R>) -> R {
        loop {
            // The wait begins before the check, so that no change between the two is missed.
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();

            let result = check(&mut self.lock());
            if let Some(result) = result {
                return result;
            }
            changed.await;
        }
    }
}

/// Returns the next item for a reader of a stream of states. `last` is the number of the state that
/// the reader got before, and `current` is the current state with its number. Returns `None` if the
/// reader has to wait for a change, and `Some(None)` if the stream has ended.
pub(crate) fn next_state<S>(
    last: Option<u64>,
    current: (u64, impl FnOnce() -> S),
    is_over: bool,
) -> Option<Option<(S, u64)>> {
    let (number, make_state) = current;
    // The reader gets the final state before the stream ends.
    if last != Some(number) {
        return Some(Some((make_state(), number)));
    }
    if is_over { Some(None) } else { None }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn change_wakes_a_waiting_task() {
        let observed = Observed::new(0);
        let mut checks = 0;
        let waiting = observed.until(|value| {
            checks += 1;
            (*value == 2).then_some(checks)
        });
        let mut waiting = Box::pin(waiting);
        assert_eq!(waiting.as_mut().now_or_never(), None);
        observed.change(|value| *value = 1);
        observed.change_if(|value| {
            *value = 2;
            false
        });
        assert_eq!(waiting.now_or_never(), Some(2));
    }

    #[test]
    fn stream_yields_the_current_state_before_it_ends() {
        let next = |last, is_over| next_state(last, (7, || 'x'), is_over);
        assert_eq!(next(None, false), Some(Some(('x', 7))));
        assert_eq!(next(Some(6), true), Some(Some(('x', 7))));
        assert_eq!((next(Some(7), false), next(Some(7), true)), (None, Some(None)));
    }
}
