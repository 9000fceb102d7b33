//! The *line*: the calls of one session that wait for one lock. Only the oldest of them reads the
//! queue. When it leaves the line, it passes its [`Reading`] to the next one.
//!
//! A call joins the line once it knows its node. So the line has the order of the queue, however
//! often a `create` was repeated, and a call that is not polled before then holds up nobody. While
//! the oldest call is blocked, so are all others: they wait for its node, or for the same writer.
//! The exception is a deleted node, so a writer with readers behind it also watches its own.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{pending, poll_fn};
use std::sync::{Arc, MutexGuard};
use std::task::{Poll, Waker};

use znode::__private::{ChildNames, ClientInternals, Mutex};
use znode::{Path, Zxid};

use super::acquire::LockQueue;
use super::limit::Limit;
use super::look::Reading;
use super::view::View;
use crate::node::Mode;
use crate::node::queue_node::QueueNode;
use crate::node::sequence::{ContenderNode, Naming};

/// How many names the first lists of a line's readers may have in flight together. Such a list saves
/// a reader a round trip. But if the lists wait behind each other, the readers' nodes stay for longer,
/// which makes the next lists longer still. So further readers share a list, as blocked calls do.
const NAMES_IN_FLIGHT_MAX: usize = 1024;

/// A call's part in a line, from before it creates its node. Dropping it leaves the line.
pub(super) struct Ticket {
    lines: Arc<Lines>,
    key: Key,
    mode: Mode,
    stage: Stage,
    /// The permits that the call wants from a semaphore.
    pub(super) permits: u32,
    pub(super) reading: Reading,
    /// Whether the call has got the lock, so that its node stays when it leaves the line.
    is_granted: bool,
}

/// The path of a node that a call has to wait for.
#[derive(PartialEq)]
pub(super) enum Blocker {
    /// The node of an older call in the line.
    Call(String),
    /// The writer's node that an older reader of the line has last waited for. It may be gone.
    Writer(String),
}

enum Stage {
    /// Holds the number of first lists that the line's readers had sent up to this call.
    Creating(usize),
    Waiting(Age),
    Left,
}

/// The `czxid` of a call's node, and its path. Unlike the number, it also orders the nodes of a
/// recreated parent.
type Age = (Zxid, Arc<str>);

/// The lines of a session that have calls.
#[derive(Default)]
struct Lines(Mutex<BTreeMap<Key, Line>>);

/// What calls must agree on to share a view. Each has its own mode, ACL, data and guard.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    path: Arc<str>,
    chroot: Path,
    naming: Naming,
    layout: u8,
    prefix: Option<Arc<str>>,
    limit: Option<Limit>,
}

#[derive(Default)]
struct Line {
    /// The number of tickets, including those whose nodes are still being created.
    calls: usize,
    exclusive_calls: usize,
    first_lists: FirstLists,
    waiting: BTreeMap<Age, Call>,
    /// What a call has left behind, with the `czxid` of that call's node.
    reading: Option<(Zxid, Reading)>,
    /// Whether a reader has waited for a writer since the last reader has got the lock.
    is_reader_blocked: bool,
}

/// The lists that have followed the `create`s of a line's readers. Replies arrive in the order of
/// their requests, so a later reply also accounts for the list of a cancelled call.
#[derive(Default)]
struct FirstLists {
    sent: usize,
    arrived: usize,
    /// The length of the newest one that has arrived.
    len: usize,
}

struct Call {
    mode: Mode,
    /// Whether another call's list has lacked this call's node.
    may_be_deleted: bool,
    /// The path of the writer's node for which this reader has last waited.
    writer: Option<String>,
    /// Whether the call has timed out, and waits only for a reason to give up.
    awaits_blocker: bool,
    /// Wakes the call when something changes that it waits for.
    waker: Option<Waker>,
}

impl Ticket {
    /// Returns a ticket for the session's line at this lock.
    pub(super) fn new(queue: &LockQueue) -> Self {
        Self::in_lines(queue.client.session_local(), queue, None, 0)
    }

    /// Returns a ticket for the line at the mutex of a semaphore with this limit.
    pub(super) fn for_permits(queue: &LockQueue, limit: &Limit, permits: u32) -> Self {
        Self::in_lines(queue.client.session_local(), queue, Some(limit.clone()), permits)
    }

    /// Returns a ticket for a line of its own, for a call that has to read the queue itself.
    pub(super) fn alone(queue: &LockQueue) -> Self {
        Self::in_lines(Arc::default(), queue, None, 0)
    }

    fn in_lines(lines: Arc<Lines>, queue: &LockQueue, limit: Option<Limit>, permits: u32) -> Self {
        let key = Key {
            path: Arc::clone(&queue.path),
            chroot: queue.client.chroot().clone(),
            naming: queue.naming,
            layout: queue.options.names.layout as u8,
            prefix: queue.options.names.prefix.clone(),
            limit,
        };
        let mode = queue.mode;
        Self {
            lines,
            key,
            mode,
            stage: Stage::Left,
            permits,
            reading: Reading::default(),
            is_granted: false,
        }
    }

    /// Counts the call in its line. Returns whether a list should follow its `create`, because the
    /// lock may be free for it. A wrong answer costs only that list, or a round trip.
    pub(super) fn enter(&mut self) -> bool {
        let mut lines = self.lines.0.lock();
        let line = lines.entry(self.key.clone()).or_default();
        let FirstLists { sent, arrived, len } = line.first_lists;
        let has_list = match self.mode {
            Mode::Exclusive => line.calls == 0,
            Mode::Shared if line.exclusive_calls > 0 || line.is_reader_blocked => false,
            Mode::Shared => (sent - arrived) * len.max(sent - arrived) < NAMES_IN_FLIGHT_MAX,
        };

        line.first_lists.sent += usize::from(has_list && self.mode == Mode::Shared);
        self.stage = Stage::Creating(line.first_lists.sent);
        line.calls += 1;
        match self.mode {
            Mode::Exclusive => line.exclusive_calls += 1,
            Mode::Shared => {
                let waker = line.take_waker_of_oldest();
                wake(lines, waker);
            }
        }
        has_list
    }

    /// Records that the reply to the call's `create` has arrived, and the list that has followed it.
    pub(super) fn record_reply(&self, first_list: Option<&ChildNames>) {
        let (&Stage::Creating(sent), Mode::Shared) = (&self.stage, self.mode) else { return };
        self.with_line(|Line { first_lists, .. }| {
            first_lists.arrived = first_lists.arrived.max(sent);
            if let Some(children) = first_list {
                first_lists.len = children.iter().len();
            }
        });
    }

    /// Takes the place of `node` among the waiting calls.
    pub(super) fn join(&mut self, node: &QueueNode) {
        let age = (node.token(), node.path().into());
        self.with_line(|line| {
            let call = Call {
                mode: self.mode,
                may_be_deleted: false,
                writer: None,
                awaits_blocker: false,
                waker: None,
            };
            line.waiting.insert(age.clone(), call);
            // The call's own list is newer than what an earlier call has left.
            if !self.reading.view.is_empty() && line.is_oldest(&age) {
                line.reading = None;
            }
        });
        self.stage = Stage::Waiting(age);
    }

    /// Returns whether no older call waits in the line.
    pub(super) fn is_oldest(&self) -> bool {
        let Stage::Waiting(age) = &self.stage else { return true };
        self.with_line(|line| line.is_oldest(age))
    }

    /// Waits until the call has to read the queue: it is the oldest in its line, or its node may be
    /// deleted. Returns the reading with which it continues, unless that is its own.
    pub(super) async fn until_reading(&self) -> Option<Reading> {
        let Stage::Waiting(age) = &self.stage else { return None };
        poll_fn(|cx| {
            self.with_line(|line| {
                if line.is_oldest(age) {
                    let left_behind = line.reading.take_if(|(czxid, _)| *czxid < age.0);
                    return Poll::Ready(left_behind.map(|(_, reading)| reading));
                }

                let call = line.call(age);
                call.waker = Some(cx.waker().clone());
                if call.may_be_deleted {
                    Poll::Ready(Some(Reading::default()))
                } else {
                    Poll::Pending
                }
            })
        })
        .await
    }

    /// Waits until the line has a reader. Only the oldest call is woken for that.
    pub(super) async fn until_reader_waits(&self) {
        let Stage::Waiting(age) = &self.stage else { return pending().await };
        poll_fn(|cx| {
            self.with_line(|line| {
                line.call(age).waker = Some(cx.waker().clone());
                if line.calls > line.exclusive_calls { Poll::Ready(()) } else { Poll::Pending }
            })
        })
        .await;
    }

    /// Lets all calls whose nodes are missing in this list read the queue. If their parent was
    /// deleted, they would otherwise learn of that in turn, and the lock would stay free meanwhile.
    pub(super) fn wake_missing(&self, children: &ChildNames) {
        let Stage::Waiting(_) = self.stage else { return };
        let children: BTreeSet<_> = children.iter().collect();
        let mut lines = self.lines.0.lock();
        let mut wakers = Vec::new();
        for ((_, path), call) in &mut line_of(&mut lines, &self.key).waiting {
            if !children.contains(znode::path::name(path)) {
                call.may_be_deleted = true;
                wakers.extend(call.waker.take());
            }
        }
        wake(lines, wakers);
    }

    /// Returns what the line knows of a node that this call has to wait for.
    pub(super) fn blocker(&self) -> Option<Blocker> {
        let Stage::Waiting(age) = &self.stage else { return None };
        self.with_line(|line| line.blockers(age, self.mode).next())
    }

    /// Waits until the line knows of a blocker, other than one that is `gone`.
    pub(super) async fn until_blocker(&self, gone: Option<&Blocker>) -> Blocker {
        let Stage::Waiting(age) = &self.stage else { return pending().await };
        poll_fn(|cx| {
            self.with_line(|line| {
                let call = line.call(age);
                call.awaits_blocker = true;
                call.waker = Some(cx.waker().clone());
                let blocker = line.blockers(age, self.mode).find(|blocker| Some(blocker) != gone);
                blocker.map_or(Poll::Pending, Poll::Ready)
            })
        })
        .await
    }

    /// Records the node that this call waits for.
    pub(super) fn set_blocker(&self, path: &str) {
        let Stage::Waiting(age) = &self.stage else { return };
        let mut lines = self.lines.0.lock();
        let line = line_of(&mut lines, &self.key);
        if self.mode == Mode::Shared {
            line.is_reader_blocked = true;
            line.call(age).writer = Some(path.to_owned());
        }

        // Only a reader can lack a blocker in its line.
        if line.calls > line.exclusive_calls {
            let calls = line.waiting.values_mut().filter(|call| call.awaits_blocker);
            let wakers: Vec<_> = calls.filter_map(|call| call.waker.take()).collect();
            wake(lines, wakers);
        }
    }

    /// Records that the call has the lock.
    pub(super) fn set_granted(&mut self) {
        self.is_granted = true;
        if let Stage::Waiting(_) = self.stage
            && self.mode == Mode::Shared
        {
            self.with_line(|line| line.is_reader_blocked = false);
        }
    }

    /// Leaves the line, because the call's first list has granted the lock to the node `own`. The
    /// next call can watch that node without a list.
    pub(super) fn leave_as_holder(&mut self, own: ContenderNode<'_>, czxid: Zxid) {
        self.leave_with(|| Some((czxid, Reading::new(View::of_list(vec![own])))));
    }

    /// Leaves the line, because the call reads the queue before it is the oldest. Otherwise the later
    /// calls would wait for its replies, reach their limits meanwhile, and read the queue, too.
    pub(super) fn step_aside(&mut self) {
        self.leave_with(|| None);
    }

    /// Leaves the line, and passes on what the call has read.
    pub(super) fn leave(&mut self) {
        let Stage::Waiting((czxid, path)) = &self.stage else { return self.leave_with(|| None) };
        let czxid = *czxid;
        let mut reading = std::mem::take(&mut self.reading);
        if !self.is_granted {
            reading.view.expect_deletion(znode::path::name(path));
        }

        let is_useful = !reading.view.is_empty() || reading.is_listing();
        self.leave_with(|| is_useful.then_some((czxid, reading)));
    }

    fn leave_with(&mut self, left_behind: impl FnOnce() -> Option<(Zxid, Reading)>) {
        let age = match std::mem::replace(&mut self.stage, Stage::Left) {
            Stage::Creating(_) => None,
            Stage::Waiting(age) => Some(age),
            Stage::Left => return,
        };

        let mut lines = self.lines.0.lock();
        let line = line_of(&mut lines, &self.key);
        if line.calls == 1 {
            lines.remove(&self.key);
            return;
        }

        line.calls -= 1;
        line.exclusive_calls -= usize::from(self.mode == Mode::Exclusive);
        if let Some(age) = age {
            line.waiting.remove(&age);
        }

        // An older call has its own view, or is about to take the one that was left for it.
        if let Some((czxid, reading)) = left_behind()
            && line.waiting.keys().next().is_none_or(|(oldest, _)| czxid < *oldest)
        {
            line.reading = Some((czxid, reading));
        }

        let waker = line.take_waker_of_oldest();
        wake(lines, waker);
    }

    fn with_line<T>(&self, change: impl FnOnce(&mut Line) -> T) -> T {
        change(line_of(&mut self.lines.0.lock(), &self.key))
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Line {
    fn is_oldest(&self, age: &Age) -> bool {
        self.waiting.keys().next() == Some(age)
    }

    /// Returns what blocks a call of this age and mode, as far as the older calls show it. Their own
    /// nodes come first, and the nearest of them.
    fn blockers(&self, age: &Age, mode: Mode) -> impl Iterator<Item = Blocker> {
        let older = self.waiting.range(..age);
        let excluding = older.clone().rev().filter(move |(_, call)| call.mode.excludes(mode));
        let calls = excluding.map(|((_, path), _)| Blocker::Call(path.to_string()));
        calls.chain(older.filter_map(|(_, call)| call.writer.clone()).map(Blocker::Writer))
    }

    fn call(&mut self, age: &Age) -> &mut Call {
        self.waiting.get_mut(age).expect("only its own ticket removes a call")
    }

    fn take_waker_of_oldest(&mut self) -> Option<Waker> {
        self.waiting.values_mut().next()?.waker.take()
    }
}

fn line_of<'a>(lines: &'a mut BTreeMap<Key, Line>, key: &Key) -> &'a mut Line {
    lines.get_mut(key).expect("a line lasts as long as its calls")
}

/// Wakes calls. A waker may run any code, so the mutex is unlocked first.
fn wake(lines: MutexGuard<'_, BTreeMap<Key, Line>>, wakers: impl IntoIterator<Item = Waker>) {
    drop(lines);
    wakers.into_iter().for_each(Waker::wake);
}
