//! Creates the runtime of the servers, with no more threads than this process may start.

use std::num::NonZeroUsize;
use std::sync::{PoisonError, RwLock};
use std::{env, io, thread};

use tokio::runtime::{Builder, Runtime};

/// The threads that a server needs beside the workers of its runtime: for loading its data, the
/// disk, snapshots, purging, and changed certificates.
const OTHER_THREADS: usize = 8;

/// Creates a runtime with a worker for each core. If a limit of processes, such as that of a
/// container, does not allow so many threads, the runtime runs on the caller's thread.
///
/// # Errors
/// The operating system refuses a file descriptor of the runtime.
pub(super) fn build() -> io::Result<Runtime> {
    // tokio hangs if it can start only some of its workers.
    match try_threads(workers().saturating_add(OTHER_THREADS)) {
        Ok(()) => Builder::new_multi_thread().enable_all().build(),
        Err(error) => {
            tracing::warn!(
                %error,
                "cannot start a thread for each core; serving all clients on one thread"
            );
            Builder::new_current_thread().enable_all().build()
        }
    }
}

/// Returns the number of workers that tokio starts.
fn workers() -> usize {
    let configured = env::var("TOKIO_WORKER_THREADS").ok().and_then(|text| text.parse().ok());
    configured.or_else(|| thread::available_parallelism().ok()).map_or(1, NonZeroUsize::get)
}

/// Checks that `count` more threads can exist at the same time. They have ended when this returns.
fn try_threads(count: usize) -> io::Result<()> {
    static GATE: RwLock<()> = RwLock::new(());

    let closed = GATE.write().unwrap_or_else(PoisonError::into_inner);
    let mut threads = Vec::new();
    let started = (0..count).try_for_each(|_| {
        threads.push(thread::Builder::new().spawn(|| drop(GATE.read()))?);
        Ok(())
    });

    drop(closed);
    for thread in threads {
        // The thread has nothing that could panic.
        let _ = thread.join();
    }
    started
}
