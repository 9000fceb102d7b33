//! Mistakes that a recipe could make, and that the judge must find.

use std::time::Duration;

use tokio::time::sleep;
use znode::{CreateMode, SupervisedSession};
use znode_recipes::PersistentNode;

use super::registrations::{Handle, Kind, Registrant, Running};

/// A mistake of the recipe that keeps a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mistake {
    /// The recipe registers in two sessions, and not in the third.
    ForgottenSession,
    /// The recipe leaves the node behind when its handle is dropped.
    NodeLeftBehind,
    /// The recipe repeats refused requests without a pause.
    NoPause,
}

impl Mistake {
    /// Keeps the node of a client, and makes the mistake.
    pub(super) fn register(self, registrant: &Registrant) -> Handle {
        let this = registrant.clone();
        let path = format!("{}/{}", Kind::PersistentNode.parents()[0], this.name);
        match self {
            Self::ForgottenSession => Box::new(Running(registrant.world.spawn(async move {
                let SupervisedSession { client, generation, .. } = this.supervisor.session();
                let _first = PersistentNode::ephemeral(&client, &path, &this.name).unwrap();
                let next = this.supervisor.next_session(generation).await.unwrap();
                let _second = PersistentNode::ephemeral(&next.client, &path, &this.name).unwrap();
                std::future::pending::<()>().await;
            }))),
            Self::NodeLeftBehind => {
                let node = PersistentNode::supervised(&this.supervisor, path, &this.name).unwrap();
                std::mem::forget(node);
                Box::new(())
            }
            Self::NoPause => Box::new(Running(registrant.world.spawn(async move {
                loop {
                    let client = this.supervisor.client();
                    let created = client.create(&path, &this.name, CreateMode::Ephemeral).await;
                    match created {
                        // Waits until the node is deleted.
                        Ok(_) => {
                            let watched = client.exists_watched(&path).await;
                            if let Ok((Some(_), deleted)) = watched {
                                drop(deleted.await);
                            }
                        }
                        Err(error) if error.is_session_over() => {
                            let generation = this.supervisor.generation();
                            drop(this.supervisor.next_session(generation).await);
                        }
                        // An overloaded client refuses requests at once, so without a pause,
                        // simulated time would not advance.
                        Err(_) => sleep(Duration::from_millis(1)).await, // virtual
                    }
                }
            }))),
        }
    }
}
