//! The missing parents of a transaction's items and counters.
//!
//! The transaction creates them itself, after the closure's own writes. A parent that was created in
//! advance could be a node that the closure has found missing, or is about to create. The closure
//! would then run again, and take that empty node for another client's work.

use std::collections::BTreeMap;

use znode::__private::{as_sent_by, check_path_limits};
use znode::{Client, CreateMode, Error, Op, Retries};

use crate::error::RecipeError;
use crate::support::retry::races;

/// The parents that a server has reported missing. In the order of their paths, each one follows its
/// own parent.
#[derive(Default)]
pub(super) struct Parents(BTreeMap<String, Parent>);

struct Parent {
    /// The client of the recipe that needs the node.
    client: Client,
    /// `None` if the node has turned out to exist.
    creation: Option<Op>,
    /// Other clients can create and delete the node again and again.
    retries: Retries,
}

impl Parents {
    /// Adds the node at `path`, with the ACL of `client`.
    ///
    /// # Errors
    /// The `refusal` that has shown the need, if the path is too deep, or was added too often.
    pub(super) async fn add(
        &mut self,
        client: &Client,
        path: &str,
        refusal: &Error,
    ) -> Result<(), RecipeError> {
        // Each missing level takes a commit.
        check_path_limits(path).map_err(|_| refusal.clone())?;
        let client = client.without_compression();
        let creation = as_sent_by(&client, Op::create(path, "", CreateMode::Persistent))?;

        let new = || Parent { client, creation: None, retries: races() };
        let parent = self.0.entry(path.to_owned()).or_insert_with(new);
        parent.retries.pause(&parent.client, refusal.clone()).await?;
        parent.creation = Some(creation);
        Ok(())
    }

    /// Records that the node at `path` exists.
    pub(super) fn remove(&mut self, path: &str) {
        if let Some(parent) = self.0.get_mut(path) {
            parent.creation = None;
        }
    }

    /// Returns the paths of the parents to create, each with the client that has added it and with
    /// its operation.
    pub(super) fn creations(&self) -> impl Iterator<Item = (&String, &Client, &Op)> {
        self.0
            .iter()
            .filter_map(|(path, parent)| Some((path, &parent.client, parent.creation.as_ref()?)))
    }
}
