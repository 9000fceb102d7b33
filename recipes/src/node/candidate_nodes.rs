//! The nodes that a candidate has created, so that it can confirm their deletion when it leaves.

use std::collections::VecDeque;
use std::sync::Arc;

use znode::__private::{Mutex, read_after_sync};
use znode::{Client, Error, ErrorKind};

use super::queue_node::QueueNode;
use crate::support::retry::empty_if_no_node;

/// The number of nodes that are remembered. Older ones were deleted long ago, by the candidate or
/// with their session.
const NODES_MAX: usize = 16;

/// The name prefixes of a candidate's most recent nodes. Each contains most of a GUID. Clones share
/// the prefixes.
#[derive(Debug, Clone, Default)]
pub(crate) struct CandidateNodes(Arc<Mutex<VecDeque<String>>>);

impl CandidateNodes {
    /// Records the name of a node before the request that creates it is sent.
    pub(crate) fn add(&self, node: QueueNode) -> QueueNode {
        let mut prefixes = self.0.lock();
        if prefixes.len() == NODES_MAX {
            prefixes.pop_front();
        }
        prefixes.push_back(node.stem().to_owned());
        node
    }

    /// Deletes those of the nodes that still exist below `election`, whichever session owns them.
    ///
    /// # Errors
    /// A server's refusal, or the end of the session.
    pub(crate) async fn delete(&self, client: Client, election: &str) -> Result<(), Error> {
        let prefixes = self.0.lock().clone();
        if prefixes.is_empty() {
            return Ok(());
        }

        let listed = read_after_sync(&client, election, || client.get_children(election)).await;
        for name in empty_if_no_node(listed)? {
            if !prefixes.iter().any(|prefix| name.starts_with(prefix)) {
                continue;
            }

            let path = znode::path::join(election, &name);
            if let Err(error) = client.delete_guaranteed(&path).await
                && error.kind() != ErrorKind::NoNode
            {
                return Err(error);
            }
        }
        Ok(())
    }
}
