//! Starts the programs under test. Each has a connect string of its own, by which its clients are
//! recognized in any task.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt;
use tokio::task::JoinHandle;
use znode::HostPort;

use crate::testing::simulation::World;

/// The beginning of the host names in a program's connect string. Its number and a dot follow.
const PREFIX: &str = "program-";

/// A program that [`World::program`] has started. It resolves to the program's result, or to `None`
/// if the program has crashed.
///
/// # Cancel safety
/// The program continues if this value is dropped.
#[derive(Debug)]
pub struct RunningProgram<T>(JoinHandle<Option<T>>);

impl<T> RunningProgram<T> {
    /// Returns whether the program has returned or crashed.
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl<T> Future for RunningProgram<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        // A program that has panicked has already failed the run.
        self.0.poll_unpin(context).map(|joined| joined.ok().flatten())
    }
}

impl World {
    /// Starts a program under test, and passes it a connect string. [`explore`](crate::explore)
    /// injects faults at the requests of the program's clients. The test's own clients, such as
    /// those of [`connect`](Self::connect), get none, even if the program uses a clone of one.
    ///
    /// A pause or a crash reaches the program's future, the tasks of its clients and recipes, and
    /// its tasks of [`spawn`](Self::spawn). Tasks of `tokio::spawn` continue, but their clients do
    /// nothing. A crash drops the future, and no server learns of that.
    ///
    /// Clients that outlive the future still get faults at their requests, but none at their pings.
    /// So let the future of a service run for as long as the service does.
    pub fn program<F>(&self, main: impl FnOnce(String) -> F) -> RunningProgram<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let (number, program) = self.add_program();
        let servers = self.cluster().connect_string();
        let servers: Vec<_> =
            servers.split(',').map(|host| format!("{PREFIX}{number}.{host}")).collect();
        let task = program.enter(|| self.reporting_panics(main(servers.join(",")).boxed()));
        let explorer = self.explorer().cloned();
        RunningProgram(tokio::spawn(async move {
            let task = async {
                match &explorer {
                    Some(explorer) => explorer.threads.observe(task).await,
                    None => task.await,
                }
            };
            let output = tokio::select! {
                biased;
                () = program.crashed() => None,
                output = task => Some(output),
            };

            program.set_returned();
            if let Some(explorer) = explorer {
                explorer.release_overtaken_write().await;
            }
            output
        }))
    }

    /// Returns whether a fault of the [exploration](crate::explore) has begun in this run. A
    /// program may fail after a fault, but should succeed without one:
    /// `assert!(has_succeeded || world.has_fault())`.
    ///
    /// Outside an exploration, returns whether any fault was [injected](Self::injected).
    pub fn has_fault(&self) -> bool {
        self.explorer().map_or_else(|| !self.injected().is_empty(), |explorer| explorer.has_fault())
    }
}

/// Returns the number of the program and the address of the server, if `host` is from the connect
/// string of a program.
pub(in crate::testing::simulation) fn split_host(host: &HostPort) -> Option<(usize, HostPort)> {
    let (number, server) = host.host().strip_prefix(PREFIX)?.split_once('.')?;
    Some((number.parse().ok()?, HostPort::new(server, host.port())))
}
