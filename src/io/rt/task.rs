//! Prepares futures to be spawned. Each task of the client and of the recipes passes through here,
//! so that a simulation can pause all tasks of one simulated process. A simulation also replaces
//! the wall clock of these tasks.

use std::cell::Cell;
use std::time::SystemTime;

use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub use super::abort_on_drop::AbortOnDrop;
pub use super::runtime::{Elapsed, Runtime};

/// The end of the names of simulated servers. No real host has such a name (RFC 6761).
pub const SIMULATED_DOMAIN: &str = ".simulation.invalid";

/// A function that wraps the future of a new task.
type WrapTask = fn(BoxFuture<'static, ()>) -> BoxFuture<'static, ()>;

thread_local! {
    /// The hook that a simulation on this thread has set for new tasks.
    pub(crate) static WRAP_TASK: Cell<Option<WrapTask>> = const { Cell::new(None) };
    static WALL_CLOCK: Cell<Option<VirtualClock>> = const { Cell::new(None) };
}

/// A wall clock that follows the clock of tokio: it shows this time at this instant.
pub type VirtualClock = (SystemTime, Instant);

/// Sets the wall clock of this thread; `None` is that of the system. Returns the previous one.
pub fn replace_wall_clock(clock: Option<VirtualClock>) -> Option<VirtualClock> {
    WALL_CLOCK.replace(clock)
}

/// Returns the time of this thread's wall clock.
#[expect(clippy::disallowed_methods, reason = "the wall clock of the recipes enters here")]
pub fn wall_clock() -> SystemTime {
    match WALL_CLOCK.get() {
        Some((time, instant)) => time + instant.elapsed(),
        None => SystemTime::now(),
    }
}

/// Boxes the future of a task. The compiler generates the runtime's code for tasks once for each
/// type of future, which adds to the time of every build of an application that uses this crate.
pub fn boxed_task<T: Send + 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> BoxFuture<'static, T> {
    apply_hook(Box::pin(task))
}

/// Lets the simulation of this thread wrap a task, if there is one.
fn apply_hook<T: Send + 'static>(task: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    let Some(wrap) = WRAP_TASK.get() else { return task };

    // The hook is not generic, so the task's output bypasses it in a channel.
    let (sender, mut output) = oneshot::channel();
    let task = wrap(Box::pin(async move {
        let _ = sender.send(task.await);
    }));
    Box::pin(async move {
        task.await;
        output.try_recv().expect("a wrapper completes its task")
    })
}
