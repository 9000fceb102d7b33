//! Starts the programs under test. Each has a connect string of its own, by which its clients are
//! recognized in any task.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;
use znode::HostPort;

use crate::testing::simulation::World;

/// The beginning of the host names in a program's connect string. Its number and a dot follow.
const PREFIX: &str = "program-";

/// The main function of a program, which gets its connect string.
type Main<'a, T> = Box<dyn FnOnce(String) -> BoxFuture<'static, T> + 'a>;

/// A program that [`World::program`] has started. It resolves to the program's result, or to `None`
/// if the program has crashed or was [killed](Self::kill).
///
/// # Cancel safety
/// The program continues if this value is dropped.
pub struct RunningProgram<T> {
    task: JoinHandle<Option<T>>,
    /// The wrapper keeps the handle unwind safe. A panic ends the run of the world.
    world: AssertUnwindSafe<World>,
    number: usize,
}

impl<T> RunningProgram<T> {
    /// Returns whether the program has returned or crashed.
    pub fn is_finished(&self) -> bool {
        self.task.is_finished()
    }

    /// Kills the program, as `kill -9` does. It stops at once, and its connections break. Requests
    /// and [external writes](World::external_write) that it has sent still arrive. Its sessions
    /// keep their nodes until they expire, which [`World::after_faults`] waits for.
    ///
    /// A kill reaches the same tasks as [a crash](World::program), so those of `tokio::spawn`
    /// continue. If the program has returned, it keeps its result, and only the clients and tasks
    /// that have outlived it stop.
    ///
    /// The [timeline](crate::Simulation::timeline) shows the kill. But it is a step of the test,
    /// and no fault: it changes neither [`World::has_fault`] nor [`World::injected`].
    ///
    /// ```
    /// use std::time::Duration;
    /// use znode::{Client, CreateMode};
    /// use znode_testing::Simulation;
    ///
    /// Simulation::new(1).run(async |world| {
    ///     let worker = world.program(|servers| async move {
    ///         let client = Client::connect(&servers).await.unwrap();
    ///         client.create("/worker", "", CreateMode::Ephemeral).await.unwrap();
    ///         std::future::pending::<()>().await;
    ///     });
    ///     tokio::time::sleep(Duration::from_secs(1)).await;
    ///     worker.kill();
    ///     assert_eq!(worker.await, None);
    ///
    ///     let client = world.connect().await.unwrap();
    ///     assert!(client.exists("/worker").await.unwrap().is_some());
    ///     world.after_faults().await;
    ///     assert!(client.exists("/worker").await.unwrap().is_none());
    /// });
    /// ```
    #[doc(alias = "crash", alias = "SIGKILL")]
    pub fn kill(&self) {
        self.world.kill_program(self.number);
    }
}

impl<T> fmt::Debug for RunningProgram<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunningProgram").field("number", &self.number).finish_non_exhaustive()
    }
}

impl<T> Future for RunningProgram<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        // A program that has panicked has already failed the run.
        self.task.poll_unpin(context).map(|joined| joined.ok().flatten())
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
        self.program_boxed(Box::new(|servers| main(servers).boxed()))
    }

    /// Is compiled once for each type of output, and not for each program.
    fn program_boxed<T: Send + 'static>(&self, main: Main<'_, T>) -> RunningProgram<T> {
        let (number, program) = self.add_program();
        let servers = program_connect_string(number, &self.cluster().connect_string());
        // `main` can create clients and tasks before it returns its future. They belong to the
        // program, too.
        let future = program.enter(|| self.reporting_panics(main(servers)));

        let explorer = self.explorer().cloned();
        let task = tokio::spawn(async move {
            let observed = async {
                match &explorer {
                    Some(explorer) => explorer.threads.observe(future).await,
                    None => future.await,
                }
            };
            // A crashed program is never polled again, so its future would not end by itself.
            let output = tokio::select! {
                biased;
                () = program.crashed() => None,
                output = observed => Some(output),
            };

            program.set_returned();
            if let Some(explorer) = explorer {
                explorer.release_overtaken_write().await;
            }
            output
        });

        RunningProgram { task, world: AssertUnwindSafe(self.clone()), number }
    }

    /// Returns whether a fault of the [exploration](crate::explore) has begun in this run. A
    /// program may fail after a fault, but should succeed without one:
    /// `assert!(has_succeeded || world.has_fault())`.
    ///
    /// Outside an exploration, returns whether any fault was [injected](Self::injected).
    pub fn has_fault(&self) -> bool {
        match self.explorer() {
            Some(explorer) => explorer.has_fault(),
            None => !self.injected().is_empty(),
        }
    }
}

/// Returns the number of the program and the address of the server, if `host` is from the connect
/// string of a program.
pub(in crate::testing::simulation) fn split_host(host: &HostPort) -> Option<(usize, HostPort)> {
    let (number, server) = host.host().strip_prefix(PREFIX)?.split_once('.')?;
    Some((number.parse().ok()?, HostPort::new(server, host.port())))
}

/// Returns the connect string `servers`, with the number of a program in each host name.
fn program_connect_string(number: usize, servers: &str) -> String {
    let hosts: Vec<_> = servers.split(',').map(|host| format!("{PREFIX}{number}.{host}")).collect();
    hosts.join(",")
}
