//! Runs blocking functions on dedicated threads.
//!
//! This module exists because a tokio runtime that stops waits for the blocking functions that
//! tokio runs. A lookup, or a request to a Kerberos server, can take half a minute, and the end of
//! a program must not wait for it.

use std::io;
use std::thread;

use tokio::sync::{Semaphore, oneshot};

/// Threads that run blocking functions of one kind. The maximum number of threads applies to all
/// clients of the process together. If it is reached, further functions wait until a thread has
/// ended.
pub(in crate::io) struct Threads {
    name: &'static str,
    permits: Semaphore,
}

impl Threads {
    /// Creates a group of at most `max` threads, which all have this name.
    pub(in crate::io) const fn new(name: &'static str, max: usize) -> Self {
        Self { name, permits: Semaphore::const_new(max) }
    }

    /// Runs a function on its own thread. Dropping the future does not stop the function, but
    /// nothing waits for it.
    ///
    /// # Errors
    /// The error of the operating system if no thread can be started, and an `Other` error if the
    /// function has panicked.
    pub(in crate::io) async fn run<T: Send + 'static>(
        &'static self,
        function: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let permit = self.permits.acquire().await.map_err(io::Error::other)?;
        let (sender, receiver) = oneshot::channel();
        let started = thread::Builder::new().name(self.name.to_owned()).spawn(move || {
            // The receiver was dropped if the result is not wanted any more.
            let _ = sender.send(function());
            drop(permit);
        });
        if let Err(error) = started {
            return Err(io::Error::new(error.kind(), format!("cannot start a thread: {error}")));
        }

        // The thread drops the sender without a result only if the function panics.
        receiver.await.map_err(|_| io::Error::other(format!("a {} thread has panicked", self.name)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    static THREADS: Threads = Threads::new("znode-test", 2);

    #[test]
    fn runtime_can_stop_while_a_blocking_function_is_still_running() {
        let (release, released) = mpsc::channel::<()>();
        let (begin, begun) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.spawn(THREADS.run(move || {
            begin.send(()).unwrap();
            // It ends when the test does, whether or not it has passed.
            released.recv_timeout(Duration::from_secs(60))
        }));
        runtime.block_on(begun).unwrap();
        drop(runtime);
        release.send(()).expect("the function is still running");
    }

    #[tokio::test]
    async fn panic_of_a_blocking_function_is_returned_as_an_error() {
        let error = THREADS.run(|| "no number".parse::<u8>().unwrap()).await.unwrap_err();
        assert_eq!(error.to_string(), "a znode-test thread has panicked");
        assert_eq!(error.kind(), io::ErrorKind::Other);
    }
}
