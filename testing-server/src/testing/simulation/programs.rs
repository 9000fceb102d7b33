//! Knows which tasks belong to the program of a client, and holds them back while it is paused.

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use futures::future::BoxFuture;
use znode::Random;
use znode::task::{VirtualClock, Wrapper, replace_wall_clock, replace_wrapper};

/// The tasks that are paused together, as the threads of one process are.
#[derive(Debug, Default)]
pub(super) struct Program {
    /// While the program is paused: the tasks that would have run.
    held_back: Mutex<Option<Vec<Waker>>>,
}

/// Assigns the tasks that clients and recipes start on this thread to programs, until it is
/// dropped.
#[derive(Debug)]
pub(super) struct Tracking(Option<Wrapper>, Option<VirtualClock>);

/// A task, and the program to which it belongs.
struct Task {
    /// `None` only during the drop.
    future: Option<BoxFuture<'static, ()>>,
    program: Option<Arc<Program>>,
}

/// What a thread is running.
enum Running {
    /// The test function, a server or a link. They belong to no program.
    Simulation,
    Task(Option<Arc<Program>>),
}

thread_local! {
    static RUNNING: RefCell<Running> = const { RefCell::new(Running::Simulation) };
}

impl Program {
    /// Returns the program of the running task. If the task has none, it begins a new one.
    pub(super) fn of_caller() -> Arc<Self> {
        RUNNING.with_borrow_mut(|running| match running {
            Running::Task(program) => Arc::clone(program.get_or_insert_default()),
            Running::Simulation => Arc::default(),
        })
    }

    /// Moves the running task into this program.
    pub(super) fn adopt_caller(self: &Arc<Self>) {
        RUNNING.with_borrow_mut(|running| {
            if let Running::Task(program) = running {
                *program = Some(Arc::clone(self));
            }
        });
    }

    pub(super) fn pause(&self) {
        self.lock().get_or_insert_default();
    }

    /// Wakes the tasks in a random order, since a real program cannot rely on any.
    pub(super) fn resume(&self, random: &mut Random) {
        let mut tasks = self.lock().take().unwrap_or_default();
        while !tasks.is_empty() {
            tasks.swap_remove(random.below(tasks.len())).wake();
        }
    }

    /// Returns whether the program is paused. If so, the task is woken when the program resumes.
    fn park_if_paused(&self, task: &Waker) -> bool {
        let mut held_back = self.lock();
        let Some(tasks) = &mut *held_back else { return false };
        if !tasks.iter().any(|known| known.will_wake(task)) {
            tasks.push(task.clone());
        }
        true
    }

    fn lock(&self) -> MutexGuard<'_, Option<Vec<Waker>>> {
        self.held_back.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tracking {
    pub(super) fn begin() -> Self {
        Self(replace_wrapper(Some(in_callers_program)), replace_wall_clock(None))
    }
}

impl Drop for Tracking {
    fn drop(&mut self) {
        replace_wrapper(self.0);
        replace_wall_clock(self.1);
    }
}

fn in_callers_program(future: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    let program = RUNNING.with_borrow(|running| match running {
        Running::Task(program) => program.clone(),
        Running::Simulation => None,
    });
    Box::pin(Task { future: Some(future), program })
}

impl Future for Task {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { future, program } = &mut *self;
        if program.as_ref().is_some_and(|program| program.park_if_paused(cx.waker())) {
            return Poll::Pending;
        }
        let _entered = Entered::new(program);
        future.as_mut().map_or(Poll::Ready(()), |future| future.as_mut().poll(cx))
    }
}

impl Drop for Task {
    /// Recipes start tasks when they are dropped.
    fn drop(&mut self) {
        let _entered = Entered::new(&mut self.program);
        self.future = None;
    }
}

/// Marks a task as running, until this value is dropped.
struct Entered<'a> {
    program: &'a mut Option<Arc<Program>>,
    before: Running,
}

impl<'a> Entered<'a> {
    fn new(program: &'a mut Option<Arc<Program>>) -> Self {
        let before = RUNNING.replace(Running::Task(program.take()));
        Self { program, before }
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        let before = std::mem::replace(&mut self.before, Running::Simulation);
        if let Running::Task(program) = RUNNING.replace(before) {
            *self.program = program;
        }
    }
}
