//! Support code for `#[znode_testing::test]`: creates the runtime, starts the servers and runs the
//! test function.

use std::io;

use tokio::runtime::{Builder, Runtime};
use znode::Client;

use crate::{ClusterSpec, InstanceSpec, TestingCluster, TestingServer};

/// A test function that takes a server, a client connected to it, or both.
#[diagnostic::on_unimplemented(
    message = "the parameters of a test must be `TestingServer`, `Client`, or both in this order"
)]
pub trait ServerTest<Given> {
    /// The return type of the test function.
    type Output;

    /// Runs the test function.
    fn run(self, server: TestingServer) -> impl Future<Output = Self::Output>;
}

/// A test function that takes a cluster, a client connected to it, or both.
#[diagnostic::on_unimplemented(
    message = "the parameters of a test with `servers` must be `TestingCluster`, `Client`, or both \
               in this order"
)]
pub trait ClusterTest<Given> {
    /// The return type of the test function.
    type Output;

    /// Runs the test function.
    fn run(self, cluster: TestingCluster) -> impl Future<Output = Self::Output>;
}

macro_rules! tests {
    ($test:ident, $servers:ident) => {
        impl<F: FnOnce($servers) -> R, R: Future> $test<($servers,)> for F {
            type Output = R::Output;

            async fn run(self, servers: $servers) -> R::Output {
                self(servers).await
            }
        }

        impl<F: FnOnce(Client) -> R, R: Future> $test<(Client,)> for F {
            type Output = R::Output;

            async fn run(self, servers: $servers) -> R::Output {
                let client = connected(servers.connect().await);
                // Keep the server running until the test has ended.
                let output = self(client).await;
                drop(servers);
                output
            }
        }

        impl<F: FnOnce($servers, Client) -> R, R: Future> $test<($servers, Client)> for F {
            type Output = R::Output;

            async fn run(self, servers: $servers) -> R::Output {
                let client = connected(servers.connect().await);
                self(servers, client).await
            }
        }
    };
}

/// Returns the client of a test.
///
/// # Panics
/// If the client cannot connect.
fn connected(client: Result<Client, znode::Error>) -> Client {
    client.unwrap_or_else(|error| panic!("cannot connect to the test server: {error}"))
}

tests!(ServerTest, TestingServer);
tests!(ClusterTest, TestingCluster);

/// Creates the runtime for one test.
///
/// # Errors
/// The operating system refuses a resource that the runtime needs.
pub fn runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Creates the runtime for one test, with as many threads as the machine has processors.
///
/// # Errors
/// The operating system refuses a resource that the runtime needs.
pub fn runtime_with_threads() -> io::Result<Runtime> {
    Builder::new_multi_thread().enable_all().build()
}

/// Starts a server and runs a test with it.
///
/// # Panics
/// If the server does not start.
pub async fn with_server<Given, T: ServerTest<Given>>(spec: InstanceSpec, test: T) -> T::Output {
    let server = TestingServer::start_with(spec).await;
    let server = server.unwrap_or_else(|error| panic!("cannot start the test server: {error}"));
    test.run(server).await
}

/// Starts a cluster and runs a test with it.
///
/// # Panics
/// If the cluster does not start.
pub async fn with_cluster<Given, T: ClusterTest<Given>>(spec: ClusterSpec, test: T) -> T::Output {
    let cluster = TestingCluster::start_with(spec).await;
    let cluster = cluster.unwrap_or_else(|error| panic!("cannot start the test cluster: {error}"));
    test.run(cluster).await
}
