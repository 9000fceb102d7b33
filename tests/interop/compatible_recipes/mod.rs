//! Our recipes, Curator's and kazoo's use the same nodes of one server, which deletes empty
//! containers at once. Each addition counts once, each item is taken once, no client passes a
//! barrier alone, no part has two owners, and all clients see all members.
//!
//! `tests/interop/compatible_recipes.sh` installs Curator and kazoo, builds a program of our newest
//! release, and runs these tests. Each test repeats its work for five seconds times the scale.

mod barriers;
mod containers;
mod counters;
mod discovery;
mod downgrades;
mod members;
mod partition;
mod queues;
mod worker;

use std::time::Duration;

use tokio::time::Instant;
use znode::{Client, CreateMode, Version};
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::support::{scaled, soon};

use worker::{Others, Worker};

/// The pause between two searches for empty containers.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The server, and the time until which the tests repeat their work.
pub(crate) struct Fixture {
    pub(crate) server: TestingServer,
    ends: Instant,
    rounds: usize,
}

impl Fixture {
    /// Starts a server.
    pub(crate) async fn open() -> Self {
        let spec =
            InstanceSpec::new().container_checks(CHECK_INTERVAL).containers_per_minute(1_000_000);
        let server = TestingServer::start_with(spec).await.unwrap();
        let ends = now() + Duration::from_secs(scaled(5));
        let fixture = Self { server, ends, rounds: 0 };
        fixture.create_parent("/all").await;
        fixture
    }

    /// Returns a path for the next round, until the time is over. There is at least one round.
    pub(crate) fn next_path(&mut self) -> Option<String> {
        if self.rounds > 0 && now() >= self.ends {
            return None;
        }
        self.rounds += 1;
        Some(format!("/all/{}", self.rounds))
    }

    pub(crate) async fn connect(&self) -> Client {
        soon(self.server.connect()).await.unwrap()
    }

    pub(crate) async fn worker(&self, others: Others, recipe: &str, path: &str) -> Worker {
        Worker::start(others, &self.server.connect_string(), recipe, path).await
    }

    /// Creates a persistent node. If a container is deleted while kazoo creates a node below it,
    /// kazoo returns an error.
    pub(crate) async fn create_parent(&self, path: &str) {
        soon(self.connect().await.create(path, "", CreateMode::Persistent)).await.unwrap();
    }

    /// Waits until all containers that are empty now have been deleted.
    pub(crate) async fn reap_containers(&self) {
        let client = self.connect().await;
        // The server checks containers in the order of their paths.
        soon(client.create("/z", "", CreateMode::Container)).await.unwrap();
        soon(client.create("/z/z", "", CreateMode::Persistent)).await.unwrap();
        let (_, deleted) = soon(client.exists_watched("/z")).await.unwrap();
        soon(client.delete("/z/z", Version::ANY)).await.unwrap();
        soon(deleted).await.unwrap();
        soon(client.close()).await.unwrap();
    }
}

#[expect(clippy::disallowed_methods, reason = "the environment sets the real time to run")]
fn now() -> Instant {
    Instant::now()
}
