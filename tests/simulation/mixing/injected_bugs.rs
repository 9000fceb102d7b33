//! Bugs that a recipe could have, and that the checker must find.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::sleep;
use znode::{CreateMode, SupervisedSession, Supervisor};
use znode_recipes::PersistentNode;
use znode_testing::{Fault, Faults};

use super::process::Process;
use super::registrations::{keep_registered, new_id};
use super::swarm::{Recipe, Swarm};
use super::{FAULTS_END, check_seed};
use crate::{SECOND, simulation};

/// A bug in the recipe that keeps a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InjectedBug {
    /// The recipe registers in two sessions, and not in the third.
    ForgottenSession,
    /// The recipe leaves the node behind when its handle is dropped.
    NodeLeftBehind,
    /// The recipe repeats refused requests without backoff.
    NoBackoff,
}

impl InjectedBug {
    /// Keeps a node for a while, with this bug.
    pub(super) async fn use_node(self, process: &Process) -> Option<()> {
        let supervisor = &process.supervisor;
        let path = &process.path(&format!("/{}", new_id(process)));
        let recipe = match self {
            Self::ForgottenSession => register_in_two_sessions(supervisor, path).boxed(),
            Self::NodeLeftBehind => {
                std::mem::forget(PersistentNode::supervised(supervisor, path, "").unwrap());
                pending().boxed()
            }
            Self::NoBackoff => register_without_backoff(supervisor, path).boxed(),
        };

        tokio::select! {
            biased;
            never = recipe => match never {},
            _ = keep_registered(process, path, false, None) => Some(()),
        }
    }
}

async fn register_in_two_sessions(supervisor: &Supervisor, path: &str) -> Infallible {
    let SupervisedSession { client, generation, .. } = supervisor.session();
    let _first = PersistentNode::ephemeral(&client, path, "").unwrap();

    let next = supervisor.next_session(generation).await.unwrap();
    let _second = PersistentNode::ephemeral(&next.client, path, "").unwrap();
    pending().await
}

async fn register_without_backoff(supervisor: &Supervisor, path: &str) -> Infallible {
    loop {
        let client = supervisor.client();
        match client.create(path, "", CreateMode::Ephemeral).await {
            // Waits until the node is deleted.
            Ok(_) => {
                if let Ok((Some(_), deleted)) = client.exists_watched(path).await {
                    _ = deleted.await;
                }
            }
            Err(error) if error.is_session_over() => {
                _ = supervisor.next_session(supervisor.generation()).await;
            }
            // Without any delay, simulated time would not advance while the client itself refuses.
            Err(_) => sleep(Duration::from_millis(1)).await, // virtual: the clock is paused
        }
    }
}

/// Returns the failure of the first seed that has one. The processes only keep nodes, and the
/// first one loses sessions, or finds a read-only server.
fn first_failure(bug: InjectedBug) -> Option<String> {
    let expiries = [3, 5, 7, 9].map(|second| (second * SECOND, Fault::Expire(0)));
    let faults = Faults::plan(expiries.into_iter().chain([(FAULTS_END, Fault::MendAll)]));

    (1..=10).find_map(|seed| {
        let mut swarm = Swarm::draw(seed);
        swarm.recipes = vec![Recipe::PersistentNode];
        swarm.servers = 3;
        swarm.has_read_only_server = bug == InjectedBug::NoBackoff;
        swarm.bug = Some(bug);

        let simulation = simulation(seed).cluster(swarm.cluster()).faults(faults.clone());
        let failure = simulation.try_run(|world| check_seed(world, swarm.clone())).err()?;
        Some(failure.said)
    })
}

#[test]
fn checker_finds_each_injected_bug() {
    for (bug, message) in [
        (InjectedBug::ForgottenSession, "is not registered again"),
        (InjectedBug::NodeLeftBehind, "a process has left behind"),
        (InjectedBug::NoBackoff, "retries without backoff"),
    ] {
        let failure = first_failure(bug).unwrap_or_else(|| panic!("{bug:?} is not found"));
        assert!(failure.contains(message), "{bug:?}: {failure}");
    }
}
