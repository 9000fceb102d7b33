//! Reads files without blocking a task, and without a panic if no thread can be started.
//!
//! tokio's `spawn_blocking` panics if the operating system refuses a thread, as it does in a
//! container that has reached its limit of processes. So each read gets a dedicated thread. But a
//! paused clock waits only for `spawn_blocking`: during a read on any other thread, it would jump to
//! the next timeout. So tests with a paused clock, and simulations, use `spawn_blocking`.

use std::io;

use tokio::runtime::Handle;

use super::clock::is_paused;
use super::threads::Threads;

/// The threads on which files are read.
static THREADS: Threads = Threads::new("znode-files", 256);

/// Calls `read` on another thread, for a client whose timers are those of `runtime`.
///
/// # Errors
/// No thread can be started, or `read` has panicked.
pub(super) async fn read_files<T: Send + 'static>(
    runtime: &Handle,
    read: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if is_paused(runtime) {
        return Ok(runtime.spawn_blocking(read).await?);
    }
    THREADS.run(read).await
}
