//! Keeps a guard's writes in order while some of them are deferred until the next connection.
//!
//! The session's task calls [`WriteQueue`] when it has connected, and the queue sends the deferred
//! writes in the order of their calls. So no write waits for another caller's future to be polled,
//! and the queue needs no task.
//!
//! A write that another thread makes just as the connection breaks can reach the session's queue
//! after the session has returned the earlier ones as not sent. It cannot be taken back from there.
//! The earlier writes then fail, because sending them again would change the order.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::{FutureExt, OptionFuture, select_all};
use tokio::task::coop::unconstrained;
use tokio::time::Instant;
use znode::__private::{ClientInternals, Mutex, StateListener};
use znode::{Client, Error, ErrorKind, Op, OpResult, Outcome, Reply, State};

use super::lost::{Asker, LostReason};
use super::validity::Validity;

/// The writes of one guard that are deferred or can still be deferred, and those behind them. All
/// its guarded clients share this queue.
#[derive(Default)]
pub(crate) struct WriteQueue(Mutex<Writes>);

/// A caller's reference to its write in a [`WriteQueue`].
pub(super) struct Ticket {
    queue: Arc<WriteQueue>,
    number: u64,
    validities: Arc<[Validity]>,
    grace_end: Option<Instant>,
    /// The client's deadline, for a write without a grace period.
    deadline: Option<Instant>,
}

/// Why a write has failed.
pub(super) enum Failure {
    Lost(LostReason),
    GraceOver,
    Client(Error),
}

#[derive(Default)]
struct Writes {
    /// The writes by their numbers, which follow the order of the calls and begin at 1.
    by_number: BTreeMap<u64, Write>,
    newest: u64,
    /// The newest write that has left `by_number`, and that a server may have received.
    newest_removed: u64,
    /// The generation of the session's state in which the deferred writes were last sent.
    sent_in: Option<u64>,
    to_wake: Vec<Waker>,
}

struct Write {
    /// The locks that must be held; never empty.
    validities: Arc<[Validity]>,
    /// The checks of the locks' nodes, and then the caller's operations.
    ops: Vec<Op>,
    /// A write without a grace period is deferred only behind another one, and is queued only once.
    has_grace: bool,
    /// `None` without a grace period, or if that is too long for the clock.
    grace_end: Option<Instant>,
    /// Wakes the caller. `None` once the caller has dropped its future.
    caller: Option<Waker>,
    stage: Stage,
}

enum Stage {
    /// The write waits for a connection.
    Deferred,
    /// The write was passed to the session.
    Queued(Reply<Vec<OpResult>>),
    /// The session has returned this result.
    Replied(Result<Vec<OpResult>, Error>),
    /// The write was deferred, and will not be sent.
    GivenUp(Failure),
}

impl WriteQueue {
    /// Returns whether a write without a grace period can go straight to the session.
    pub(super) fn is_empty(&self) -> bool {
        self.change(|writes| writes.by_number.is_empty())
    }

    /// Adds a write, and passes it to the session unless it has to wait for a connection.
    pub(super) fn push(
        self: &Arc<Self>,
        validities: &Arc<[Validity]>,
        ops: Vec<Op>,
        grace: Option<Duration>,
    ) -> Ticket {
        let client = validities[0].writer();
        let end_of = |limit| client.runtime().now().checked_add(limit);
        let grace_end = grace.and_then(end_of);
        let deadline = client.request_timeout().filter(|_| grace.is_none()).and_then(end_of);
        let mut write = Write {
            validities: Arc::clone(validities),
            ops,
            has_grace: grace.is_some(),
            grace_end,
            caller: Some(Waker::noop().clone()),
            stage: Stage::Deferred,
        };

        let number = self.change(|writes| {
            if writes.newest == 0 {
                client.on_state_change(self);
            }

            let is_connected = writes.send_if_connected(client);
            if is_connected || (!write.has_grace && !writes.may_send_later()) {
                write.send();
            }
            writes.newest += 1;
            writes.by_number.insert(writes.newest, write);
            writes.newest
        });
        let validities = Arc::clone(validities);
        Ticket { queue: Arc::clone(self), number, validities, grace_end, deadline }
    }

    /// Changes the writes, and then wakes their callers. Wakers may run any code, so the mutex is
    /// unlocked first.
    fn change<T>(&self, change: impl FnOnce(&mut Writes) -> T) -> T {
        let mut writes = self.0.lock();
        let result = change(&mut writes);
        let wakers = mem::take(&mut writes.to_wake);
        drop(writes);

        for waker in wakers {
            waker.wake();
        }
        result
    }
}

impl StateListener for WriteQueue {
    fn state_changed(&self) {
        self.change(|writes| {
            if let Some(write) = writes.by_number.values().next() {
                let client = write.client().clone();
                writes.send_if_connected(&client);
            }
        });
    }
}

impl Ticket {
    /// Waits for the result of the write.
    pub(super) async fn result(self) -> Result<Vec<OpResult>, Failure> {
        while self.until(|stage| !matches!(stage, Stage::Queued(_))).await {
            tokio::select! {
                biased;
                _ = self.until(|stage| !stage.is_deferred()) => {}
                failure = self.until_given_up() => self.queue.change(|writes| {
                    let write = writes.get(self.number);
                    // Another thread may just have sent it.
                    if write.stage.is_deferred() {
                        write.stage = Stage::GivenUp(failure);
                    }
                }),
            }
        }

        match self.queue.change(|writes| writes.remove(self.number)).map(|write| write.stage) {
            Some(Stage::Replied(result)) => result.map_err(Failure::Client),
            Some(Stage::GivenUp(failure)) => Err(failure),
            _ => unreachable!("the loop ends with the write, and only its ticket removes it"),
        }
    }

    /// Waits until the stage of the write meets `condition`. Returns whether it is deferred then.
    async fn until(&self, condition: fn(&Stage) -> bool) -> bool {
        poll_fn(|cx| {
            self.queue.change(|writes| {
                let stage = writes.poll(self.number, cx.waker());
                if condition(stage) { Poll::Ready(stage.is_deferred()) } else { Poll::Pending }
            })
        })
        .await
    }

    /// Waits until a lock is lost, or the grace period or the deadline is over.
    async fn until_given_up(&self) -> Failure {
        if let Some(reason) = self.validities.iter().find_map(Validity::lost_unasked) {
            return Failure::Lost(reason);
        }

        let runtime = self.validities[0].writer().runtime();
        let at = |end: Option<Instant>| OptionFuture::from(end.map(|end| runtime.sleep_until(end)));
        let losses =
            self.validities.iter().map(|validity| validity.loss_cell().lost(Asker::Library));
        let lost = select_all(losses);
        tokio::select! {
            biased;
            (reason, ..) = lost => Failure::Lost(reason),
            Some(()) = at(self.grace_end) => Failure::GraceOver,
            Some(()) = at(self.deadline) => Failure::not_sent(ErrorKind::Timeout),
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        // Bound to a name, so that the caller's waker is dropped after the mutex is unlocked.
        let _removed = self.queue.change(|writes| {
            let write = writes.by_number.get_mut(&self.number)?;
            write.check_reply();

            // Without a grace period, a write is executed even if its future is dropped.
            if write.stage.is_deferred() && !write.has_grace {
                writes.to_wake.extend(write.caller.take());
                return None;
            }
            writes.remove(self.number)
        });
    }
}

impl Failure {
    fn not_sent(kind: ErrorKind) -> Self {
        Self::Client(Error::new(kind, "multi", Outcome::NotSent))
    }
}

impl Writes {
    fn get(&mut self, number: u64) -> &mut Write {
        self.by_number.get_mut(&number).expect("a write stays as long as its ticket")
    }

    fn remove(&mut self, number: u64) -> Option<Write> {
        let write = self.by_number.remove(&number)?;
        if write.stage.may_be_sent() {
            self.newest_removed = self.newest_removed.max(number);
        }
        Some(write)
    }

    /// Returns the stage of a write, and wakes `waker` when that changes.
    fn poll(&mut self, number: u64, waker: &Waker) -> &Stage {
        let write = self.get(number);
        if !write.caller.as_ref().is_some_and(|caller| caller.will_wake(waker)) {
            // Dropping a waker may run any code, too.
            let previous = write.caller.replace(waker.clone());
            self.to_wake.extend(previous);
        }

        let write = self.get(number);
        write.check_reply();
        // The caller may be the first to see the new connection.
        if write.stage.is_deferred() && connection(write.client()).is_some() {
            self.send_deferred();
        }
        &self.get(number).stage
    }

    /// Sends the deferred writes, once for each connection. Returns whether there is a connection.
    fn send_if_connected(&mut self, client: &Client) -> bool {
        let Some(generation) = connection(client) else { return false };
        if self.sent_in.replace(generation) != Some(generation) {
            self.send_deferred();
        }
        true
    }

    /// Passes the deferred writes to the session, in their order. The session must be connected: it
    /// has then failed all requests of its previous connection.
    fn send_deferred(&mut self) {
        let mut newest_sent = self.newest_removed;
        for (number, write) in &mut self.by_number {
            write.check_reply();
            if write.stage.may_be_sent() {
                newest_sent = newest_sent.max(*number);
            }
        }

        let mut dropped = Vec::new();
        for (number, write) in &mut self.by_number {
            if write.stage.is_deferred() {
                write.send_late(*number < newest_sent);
            }
            match &write.caller {
                Some(caller) => self.to_wake.push(caller.clone()),
                None => dropped.push(*number),
            }
        }
        for number in dropped {
            self.remove(number);
        }
    }

    /// Returns whether a write is deferred, or will be if the session has not sent it.
    fn may_send_later(&mut self) -> bool {
        self.by_number.values_mut().rev().any(|write| {
            if write.check_reply() {
                self.to_wake.extend(write.caller.clone());
            }
            match write.stage {
                Stage::Deferred => true,
                Stage::Queued(_) => write.has_grace,
                Stage::Replied(_) | Stage::GivenUp(_) => false,
            }
        })
    }
}

impl Write {
    fn client(&self) -> &Client {
        self.validities[0].writer()
    }

    fn send(&mut self) {
        self.stage = Stage::Queued(self.client().multi(self.ops.clone()));
    }

    /// Sends a deferred write, unless it is too late for that.
    fn send_late(&mut self, is_overtaken: bool) {
        // Only a recorded loss counts, because recording one wakes the holder. The guard checks for
        // a loss at each change of the session's state, before this queue learns of the change.
        let loss = self.validities.iter().find_map(|validity| validity.loss_cell().decided());
        let now = self.client().runtime().now();

        if let Some(reason) = loss {
            self.stage = Stage::GivenUp(Failure::Lost(reason));
        } else if self.grace_end.is_some_and(|end| now > end) {
            self.stage = Stage::GivenUp(Failure::GraceOver);
        } else if is_overtaken {
            self.stage = Stage::GivenUp(Failure::not_sent(ErrorKind::ConnectionLoss));
        } else {
            self.send();
        }
    }

    /// Takes the result of a queued write from the session. Returns whether there was one.
    fn check_reply(&mut self) -> bool {
        let Stage::Queued(reply) = &mut self.stage else { return false };
        let mut cx = Context::from_waker(self.caller.as_ref().unwrap_or(Waker::noop()));
        // The budget of the current task must not hide a result.
        let Poll::Ready(result) = unconstrained(reply).poll_unpin(&mut cx) else { return false };

        self.stage = match result {
            // The write has certainly had no effect, so it can wait for the next connection.
            Err(error) if self.has_grace && is_unsent(&error) => Stage::Deferred,
            result => Stage::Replied(result),
        };
        true
    }
}

impl Stage {
    fn is_deferred(&self) -> bool {
        matches!(self, Self::Deferred)
    }

    /// Returns whether a server may have received the write, or may still receive it.
    fn may_be_sent(&self) -> bool {
        match self {
            Self::Queued(_) | Self::Replied(Ok(_)) => true,
            Self::Replied(Err(error)) => error.outcome() != Outcome::NotSent,
            Self::Deferred | Self::GivenUp(_) => false,
        }
    }
}

/// Returns the generation of the session's state, if a server accepts its writes.
fn connection(client: &Client) -> Option<u64> {
    let (change, _) = client.liveness();
    (change.state == State::Connected).then_some(change.generation)
}

/// Returns whether the connection was lost before the request was sent.
fn is_unsent(error: &Error) -> bool {
    error.kind() == ErrorKind::ConnectionLoss && error.outcome() == Outcome::NotSent
}
