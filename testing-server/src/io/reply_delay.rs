//! Delays the data for a client, if a test requests it.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// The longest delay of a reply or a link. No test lasts that long, and `Duration::MAX` would
/// overflow the clock.
pub(crate) const DELAY_MAX: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

/// Delayed data, in order.
#[derive(Debug, Default)]
pub(super) struct ReplyDelay {
    /// The delay for new data.
    pub(super) by: Duration,
    waiting: VecDeque<(Instant, Vec<u8>)>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl ReplyDelay {
    /// Returns whether no data is waiting.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Takes new data from `output`, and puts the data there whose delay is over. The task is woken
    /// when the next delay is over.
    #[expect(clippy::disallowed_methods, reason = "the shell is where the clock is read")]
    pub(super) fn pass(&mut self, context: &mut Context<'_>, output: &mut Vec<u8>) {
        if self.by.is_zero() && self.waiting.is_empty() {
            return;
        }

        let now = Instant::now();
        if !output.is_empty() {
            // Data is never sent before earlier data.
            let last = self.waiting.back().map_or(now, |(due, _)| *due);
            self.waiting.push_back((last.max(now + self.by), std::mem::take(output)));
        }

        let due_count = self.waiting.iter().take_while(|(due, _)| *due <= now).count();
        for (_, bytes) in self.waiting.drain(..due_count) {
            output.extend_from_slice(&bytes);
        }

        self.timer = None;
        if let Some((due, _)) = self.waiting.front() {
            let mut timer = Box::pin(sleep_until(*due));
            if timer.as_mut().poll(context) == Poll::Ready(()) {
                context.waker().wake_by_ref();
            }
            self.timer = Some(timer);
        }
    }
}
