//! Knows which tasks belong to the program of a client, and holds them back while it is paused.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use futures::future::BoxFuture;
use tokio::sync::Notify;
use znode::__private::Random;

use super::hooks::count_steps;

/// The tasks that are paused together, as the threads of one process are.
#[derive(Debug, Default)]
pub(super) struct Program {
    /// Whether [`World::program`](super::World::program) has started it.
    pub(super) is_under_test: bool,
    state: Mutex<State>,
    has_crashed: Notify,
    /// Whether its future has ended. Its clients and tasks can outlive that.
    has_returned: AtomicBool,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Running,
    Paused {
        /// The tasks that would have run.
        held_back: Vec<Waker>,
        /// Whether the tasks of sessions still run.
        except_sessions: bool,
    },
    Crashed,
}

/// A task, and the program to which it belongs.
struct Task {
    /// `None` only during the drop.
    future: Option<BoxFuture<'static, ()>>,
    owner: Owner,
}

#[derive(Default)]
struct Owner {
    program: Option<Arc<Program>>,
    /// Whether the task is that of a session.
    is_session: bool,
}

/// What a thread is running.
enum Running {
    /// The test function, a server or a link. They belong to no program.
    Simulation,
    Task(Owner),
}

thread_local! {
    static RUNNING: RefCell<Running> = const { RefCell::new(Running::Simulation) };
}

impl Program {
    pub(super) fn under_test() -> Arc<Self> {
        Arc::new(Self { is_under_test: true, ..Self::default() })
    }

    /// Returns the program of the running task. If the task has none, it begins a new one.
    pub(super) fn of_caller() -> Arc<Self> {
        RUNNING.with_borrow_mut(|running| match running {
            Running::Task(owner) => Arc::clone(owner.program.get_or_insert_default()),
            Running::Simulation => Arc::default(),
        })
    }

    /// Moves the running task, which is that of a session, into this program.
    pub(super) fn adopt_session(self: &Arc<Self>) {
        RUNNING.with_borrow_mut(|running| {
            if let Running::Task(owner) = running {
                *owner = Owner { program: Some(Arc::clone(self)), is_session: true };
            }
        });
    }

    /// Calls a function as a part of this program.
    pub(super) fn enter<T>(self: &Arc<Self>, function: impl FnOnce() -> T) -> T {
        let mut owner = Owner { program: Some(Arc::clone(self)), is_session: false };
        let _entered = Entered::new(&mut owner);
        function()
    }

    /// Polls a future only while this program is not paused. The tasks that it starts do not belong
    /// to the program.
    pub(super) async fn gate<F: Future + Unpin>(&self, mut future: F) -> F::Output {
        poll_fn(|context| {
            if self.holds_back(context.waker(), false) {
                return Poll::Pending;
            }
            Pin::new(&mut future).poll(context)
        })
        .await
    }

    pub(super) fn pause(&self) {
        self.pause_except_sessions();
        if let State::Paused { except_sessions, .. } = &mut *self.lock() {
            *except_sessions = false;
        }
    }

    pub(super) fn pause_except_sessions(&self) {
        let mut state = self.lock();
        if matches!(*state, State::Running) {
            *state = State::Paused { held_back: Vec::new(), except_sessions: true };
        }
    }

    /// Wakes the tasks in a random order, since a real program cannot rely on any.
    pub(super) fn resume(&self, random: &mut Random) {
        let mut state = self.lock();
        if let State::Paused { held_back, .. } = &mut *state {
            while !held_back.is_empty() {
                let next = random.below(held_back.len());
                held_back.swap_remove(next).wake();
            }
            *state = State::Running;
        }
    }

    /// Holds the tasks back for ever. Dropping them would close their sessions.
    pub(super) fn crash(&self) {
        *self.lock() = State::Crashed;
        self.has_crashed.notify_one();
    }

    /// Waits for the crash. Only one task may call this.
    pub(super) async fn crashed(&self) {
        self.has_crashed.notified().await;
    }

    pub(super) fn set_returned(&self) {
        self.has_returned.store(true, Relaxed);
    }

    pub(super) fn has_returned(&self) -> bool {
        self.has_returned.load(Relaxed)
    }

    /// Returns whether a task must not run. It is then woken when the program resumes.
    fn holds_back(&self, task: &Waker, is_session: bool) -> bool {
        match &mut *self.lock() {
            State::Running => false,
            State::Paused { except_sessions: true, .. } if is_session => false,
            State::Paused { held_back, .. } => {
                if !held_back.iter().any(|known| known.will_wake(task)) {
                    held_back.push(task.clone());
                }
                true
            }
            State::Crashed => true,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Assigns a new task to the program of the running one.
pub(super) fn in_callers_program(future: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    let program = RUNNING.with_borrow(|running| match running {
        Running::Task(owner) => owner.program.clone(),
        Running::Simulation => None,
    });
    Box::pin(Task { future: Some(future), owner: Owner { program, is_session: false } })
}

impl Future for Task {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { future, owner } = &mut *self;
        if let Some(program) = &owner.program
            && program.holds_back(cx.waker(), owner.is_session)
        {
            return Poll::Pending;
        }

        count_steps(1);
        let _entered = Entered::new(owner);
        future.as_mut().map_or(Poll::Ready(()), |future| future.as_mut().poll(cx))
    }
}

impl Drop for Task {
    /// Recipes start tasks when they are dropped.
    fn drop(&mut self) {
        let _entered = Entered::new(&mut self.owner);
        self.future = None;
    }
}

/// Marks a task as running, until this value is dropped.
struct Entered<'a> {
    owner: &'a mut Owner,
    before: Running,
}

impl<'a> Entered<'a> {
    fn new(owner: &'a mut Owner) -> Self {
        let before = RUNNING.replace(Running::Task(std::mem::take(owner)));
        Self { owner, before }
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        let before = std::mem::replace(&mut self.before, Running::Simulation);
        if let Running::Task(owner) = RUNNING.replace(before) {
            *self.owner = owner;
        }
    }
}
