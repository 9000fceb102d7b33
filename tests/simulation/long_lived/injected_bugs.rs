//! Bugs that a recipe could have, and that the checker must find.

use std::time::Duration;

use tokio::time::sleep;
use znode::{CreateMode, SupervisedSession};
use znode_recipes::PersistentNode;

use super::registrations::{Handle, Kind, Registrant, Running};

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
    /// Keeps the node of a client, with this bug.
    pub(super) fn register(self, registrant: &Registrant) -> Handle {
        let Registrant { world, supervisor, name, .. } = registrant;
        let path = format!("{}/{name}", Kind::PersistentNode.parents()[0]);
        match self {
            Self::ForgottenSession => {
                let task = world.spawn(register_in_two_sessions(registrant.clone(), path));
                Box::new(Running(task))
            }
            Self::NodeLeftBehind => {
                let node = PersistentNode::supervised(supervisor, path, name).unwrap();
                std::mem::forget(node);
                Box::new(())
            }
            Self::NoBackoff => {
                let task = world.spawn(register_without_backoff(registrant.clone(), path));
                Box::new(Running(task))
            }
        }
    }
}

async fn register_in_two_sessions(registrant: Registrant, path: String) {
    let Registrant { supervisor, name, .. } = &registrant;
    let SupervisedSession { client, generation, .. } = supervisor.session();
    let _first = PersistentNode::ephemeral(&client, &path, name).unwrap();

    let next = supervisor.next_session(generation).await.unwrap();
    let _second = PersistentNode::ephemeral(&next.client, &path, name).unwrap();
    std::future::pending::<()>().await;
}

async fn register_without_backoff(registrant: Registrant, path: String) {
    let Registrant { supervisor, name, .. } = &registrant;
    loop {
        let client = supervisor.client();
        let created = client.create(&path, name, CreateMode::Ephemeral).await;
        match created {
            // Waits until the node is deleted.
            Ok(_) => {
                let watched = client.exists_watched(&path).await;
                if let Ok((Some(_), deleted)) = watched {
                    _ = deleted.await;
                }
            }
            Err(error) if error.is_session_over() => {
                _ = supervisor.next_session(supervisor.generation()).await;
            }
            // An overloaded client refuses requests at once, so without any delay, simulated time
            // would not advance.
            Err(_) => sleep(Duration::from_millis(1)).await, // virtual
        }
    }
}
