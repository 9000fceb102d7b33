//! Reads files on another thread if possible, and without a panic if no thread can be started.
//!
//! tokio's `spawn_blocking` panics if the operating system refuses a thread, as it does in a
//! container that has reached its limit of processes. So each read gets a dedicated thread. If that
//! is refused, the calling task reads the files itself: they are small, and a client without its
//! certificates could not connect at all.
//!
//! A paused clock waits only for `spawn_blocking`: during a read on any other thread, it would jump
//! to the next timeout. So tests with a paused clock, and simulations, use `spawn_blocking`.

use std::io;
use std::sync::{Arc, Once};

use tokio::runtime::Handle;

use super::clock::is_paused;
use super::threads::Threads;
use crate::types::mutex::Mutex;

/// The threads on which files are read.
static THREADS: Threads = Threads::new("znode-files", 256);

/// Calls `read`, for a client whose timers are those of `runtime`.
///
/// # Errors
/// `read` has panicked on another thread.
pub(in crate::io) async fn read_files<T: Send + 'static>(
    runtime: &Handle,
    read: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    static WARNING: Once = Once::new();

    if is_paused(runtime) {
        return Ok(runtime.spawn_blocking(read).await?);
    }

    // A thread that is refused drops its function, so `read` stays here until the thread runs.
    let slot = Arc::new(Mutex::new(Some(read)));
    let read_once = move || {
        let read = slot.lock().take();
        read.map(|read| read())
    };
    let error = match THREADS.run(read_once.clone()).await {
        Ok(output) => return Ok(output.expect("the thread is the first to take the function")),
        Err(error) => error,
    };

    // The slot is empty if the thread has run, and has panicked.
    let Some(output) = read_once() else { return Err(error) };
    let message = "reading files without a thread of their own; a slow disk can stall the client";
    WARNING.call_once(|| tracing::warn!(%error, "{message}"));
    Ok(output)
}
