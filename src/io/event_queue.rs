//! A bounded queue between a task that reports events and the stream from which a user reads them.
//! Where events were dropped, the reader gets an event that tells their number.
//!
//! The module does not appear in the documentation, because only the streams of the client and of
//! the recipes use it.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use futures::Stream;

use crate::types::mutex::Mutex;

/// The maximum number of events that a queue holds. A task that reads events as they arrive never
/// lags so far behind. A stream that nobody reads uses one or two megabytes, and the memory for the
/// [data](DATA_LEN_MAX) of its events.
pub const EVENTS_MAX: usize = 10_000;

/// The maximum number of bytes of data in all events that a queue holds. It is about as high as
/// the longest reply that the client accepts from a server. Ten thousand unread events of large nodes
/// would otherwise use gigabytes.
pub const DATA_LEN_MAX: usize = 64 * 1024 * 1024;

/// Which events a queue keeps when it is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// Keeps the oldest events, and drops all later events until the reader has read the kept ones.
    /// This is for changes to data of which the reader keeps a copy: after the report of the
    /// dropped events, the reader reads all data again, and no older change follows.
    Oldest,
    /// Keeps the newest events, and drops the oldest. This is for reports of a state: only the
    /// newest report is still true.
    Newest,
}

/// The sender of an event queue, which appends events. Dropping it ends the stream of the reader.
pub struct EventSender<T>(Weak<Mutex<Queue<T>>>);

/// The receiver of an event queue, as a stream of its events.
#[must_use = "streams do nothing unless polled"]
pub struct EventReceiver<T>(Arc<Mutex<Queue<T>>>);

/// The state of an event queue. The sender and the receiver use it behind one lock, so the report
/// of dropped events always has its place between the events before the gap and those after it.
struct Queue<T> {
    keep: Keep,
    /// Creates the event that reports how many events were dropped.
    lagged: fn(u64) -> T,
    /// Returns the number of bytes of data in an event.
    data_len_of: fn(&T) -> usize,
    events: VecDeque<T>,
    /// The number of bytes of data in `events`.
    data_len: usize,
    /// The number of dropped events that the reader has not been told of yet.
    dropped: u64,
    /// The event that ends the stream. It is read after all others, and is never dropped.
    last: Option<T>,
    is_ended: bool,
    reader: Option<Waker>,
}

/// Creates a queue for up to [`EVENTS_MAX`] events. Where events were dropped, the reader gets one
/// that `lagged` creates from their number.
pub fn event_queue<T>(keep: Keep, lagged: fn(u64) -> T) -> (EventSender<T>, EventReceiver<T>) {
    event_queue_with_data(keep, lagged, |_| 0)
}

/// Creates a queue as [`event_queue`] does, for events that contain the data of nodes. The queue
/// holds events with at most [`DATA_LEN_MAX`] bytes of data, or one event with more. `data_len_of`
/// returns the number of these bytes in an event, which must always be the same for one event.
pub fn event_queue_with_data<T>(
    keep: Keep,
    lagged: fn(u64) -> T,
    data_len_of: fn(&T) -> usize,
) -> (EventSender<T>, EventReceiver<T>) {
    let queue = Arc::new(Mutex::new(Queue {
        keep,
        lagged,
        data_len_of,
        events: VecDeque::new(),
        data_len: 0,
        dropped: 0,
        last: None,
        is_ended: false,
        reader: None,
    }));
    (EventSender(Arc::downgrade(&queue)), EventReceiver(queue))
}

impl<T> EventSender<T> {
    /// Appends an event to the queue. Returns `false` if the receiver was dropped.
    pub fn send(&self, event: T) -> bool {
        self.update_and_wake(|queue| queue.push(event))
    }

    /// Appends an event to the queue, but does not wake the reader. Returns the reader's waker if
    /// the reader is waiting. This is for callers that hold a lock: a waker can run any code, which
    /// may need that lock.
    #[must_use = "the reader waits until it is woken"]
    pub fn push(&self, event: T) -> Option<Waker> {
        let queue = self.0.upgrade()?;
        let mut queue = queue.lock();
        queue.push(event);
        queue.reader.take()
    }

    /// Appends the final event, which is never dropped, and ends the stream.
    pub fn end_with(self, last: T) {
        self.update_and_wake(|queue| queue.last = Some(last));
    }

    /// Returns whether the receiver was dropped.
    pub fn is_closed(&self) -> bool {
        self.0.strong_count() == 0
    }

    /// Changes the queue, and wakes its reader. Returns `false` if the receiver was dropped.
    fn update_and_wake(&self, update: impl FnOnce(&mut Queue<T>)) -> bool {
        let Some(queue) = self.0.upgrade() else { return false };
        let mut queue = queue.lock();
        update(&mut queue);
        let reader = queue.reader.take();
        drop(queue);

        // A waker can run any code, so it is called without the lock.
        if let Some(reader) = reader {
            reader.wake();
        }
        true
    }
}

impl<T> Drop for EventSender<T> {
    fn drop(&mut self) {
        self.update_and_wake(|queue| queue.is_ended = true);
    }
}

impl<T> Queue<T> {
    fn push(&mut self, event: T) {
        let data_len = (self.data_len_of)(&event);
        // After the first dropped event, all later ones are dropped until the reader has seen the
        // gap.
        if self.keep == Keep::Oldest && (self.dropped > 0 || self.is_full(data_len)) {
            self.dropped += 1;
            return;
        }

        // This ends, because an empty queue is never full.
        while self.is_full(data_len) {
            self.pop();
            self.dropped += 1;
        }

        self.data_len = self.data_len.saturating_add(data_len);
        self.events.push_back(event);
    }

    /// Returns whether the queue has no room for an event with this number of bytes of data. An
    /// empty queue has room for every event.
    fn is_full(&self, data_len: usize) -> bool {
        let is_too_long = self.data_len.saturating_add(data_len) > DATA_LEN_MAX;
        self.events.len() >= EVENTS_MAX || (is_too_long && !self.events.is_empty())
    }

    /// Removes and returns the oldest event.
    fn pop(&mut self) -> Option<T> {
        let event = self.events.pop_front()?;
        self.data_len = self.data_len.saturating_sub((self.data_len_of)(&event));
        Some(event)
    }

    /// Removes and returns what the reader gets next: an event, or the report of dropped ones.
    fn next(&mut self) -> Option<T> {
        let is_gap_next = match self.keep {
            Keep::Oldest => self.events.is_empty(),
            Keep::Newest => true,
        };
        if is_gap_next && self.dropped > 0 {
            let dropped = std::mem::take(&mut self.dropped);
            return Some((self.lagged)(dropped));
        }

        self.pop().or_else(|| self.last.take())
    }
}

impl<T> Stream for EventReceiver<T> {
    type Item = T;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let mut queue = self.0.lock();
        let next = queue.next();
        if next.is_some() || queue.is_ended {
            return Poll::Ready(next);
        }
        queue.reader = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl<T> fmt::Debug for EventSender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EventSender")
    }
}

impl<T> fmt::Debug for EventReceiver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EventReceiver")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::future::join;
    use futures::{FutureExt, StreamExt};
    use tokio::time::timeout;

    use super::*;

    const SENT: u64 = 100_000;
    const KEPT: u64 = EVENTS_MAX as u64;

    #[derive(Debug, PartialEq, Eq)]
    enum Event {
        Numbered(u64),
        Lagged(u64),
    }

    use Event::{Lagged, Numbered};

    fn unread(keep: Keep) -> (EventSender<Event>, EventReceiver<Event>) {
        let (sender, receiver) = event_queue(keep, Lagged);
        assert!((0..SENT).all(|number| sender.send(Numbered(number))));
        assert_eq!(receiver.0.lock().events.len(), EVENTS_MAX);
        (sender, receiver)
    }

    /// Returns everything that can be read now, and whether the stream has ended.
    fn read(receiver: &mut EventReceiver<Event>) -> (Vec<Event>, bool) {
        let mut events = Vec::new();
        loop {
            match receiver.next().now_or_never() {
                Some(Some(event)) => events.push(event),
                ended => return (events, ended.is_some()),
            }
        }
    }

    /// The number comes before the events that were kept.
    #[test]
    fn number_of_dropped_old_events_is_reported() {
        let (sender, mut receiver) = unread(Keep::Newest);
        let kept = (SENT - KEPT..SENT).map(Numbered);
        let expected = [Lagged(SENT - KEPT)].into_iter().chain(kept).collect();
        assert_eq!(read(&mut receiver), (expected, false));
        sender.send(Numbered(7));
        assert_eq!(read(&mut receiver), (vec![Numbered(7)], false));
    }

    /// The number comes after the events that were kept.
    #[test]
    fn number_of_dropped_new_events_is_reported() {
        let (sender, mut receiver) = unread(Keep::Oldest);
        assert_eq!(receiver.next().now_or_never(), Some(Some(Numbered(0))));
        sender.send(Numbered(SENT));
        let kept = (1..KEPT).map(Numbered);
        let expected = kept.chain([Lagged(SENT + 1 - KEPT)]).collect();
        assert_eq!(read(&mut receiver), (expected, false));
        sender.send(Numbered(7));
        assert_eq!(read(&mut receiver), (vec![Numbered(7)], false));
    }

    #[test]
    fn data_of_unread_events_is_limited() {
        const QUARTER: u64 = DATA_LEN_MAX as u64 / 4;

        /// Each number stands for an event with that number of bytes.
        fn data_len_of(event: &Event) -> usize {
            match event {
                Numbered(len) => usize::try_from(*len).unwrap(),
                Lagged(_) => 0,
            }
        }

        let (kept, lagged) = ([QUARTER; 4].map(Numbered), [Lagged(3)]);
        for keep in [Keep::Oldest, Keep::Newest] {
            let (sender, mut receiver) = event_queue_with_data(keep, Lagged, data_len_of);
            for _ in 0..2 {
                assert!((0..7).all(|_| sender.send(Numbered(QUARTER))));
                let (events, _) = read(&mut receiver);
                let expected = match keep {
                    Keep::Oldest => [&kept[..], &lagged[..]],
                    Keep::Newest => [&lagged[..], &kept[..]],
                };
                assert!(events.iter().eq(expected.into_iter().flatten()), "{keep:?}: {events:?}");
            }
            // An event with more data is kept if it is the only one.
            sender.send(Numbered(5 * QUARTER));
            assert_eq!(read(&mut receiver), (vec![Numbered(5 * QUARTER)], false));
        }
    }

    #[test]
    fn final_event_of_a_stream_is_never_dropped() {
        for keep in [Keep::Oldest, Keep::Newest] {
            let (sender, mut receiver) = unread(keep);
            sender.end_with(Numbered(7));
            let (events, is_ended) = read(&mut receiver);
            assert!(is_ended);
            assert_eq!(events.last(), Some(&Numbered(7)));
            assert_eq!(events.len(), EVENTS_MAX + 2);
        }
    }

    #[test]
    fn sender_can_see_that_the_receiver_was_dropped() {
        let (sender, receiver) = event_queue(Keep::Newest, Lagged);
        assert!(!sender.is_closed());
        drop(receiver);
        assert!(sender.is_closed() && !sender.send(Numbered(7)));
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_receiver_is_woken_by_an_event_and_by_the_end_of_the_stream() {
        let (sender, mut receiver) = event_queue(Keep::Newest, Lagged);
        let minute = Duration::from_secs(60);
        let sending = async { sender.send(Numbered(7)) };
        let (event, _) = join(timeout(minute, receiver.next()), sending).await;
        assert_eq!(event, Ok(Some(Numbered(7))));
        let (end, ()) = join(timeout(minute, receiver.next()), async { drop(sender) }).await;
        assert_eq!(end, Ok(None));
    }
}
