//! Removes the containers whose data the servers would delete within minutes, so that the checks of
//! a test see the loss. Few tests last until the servers' own check.

use std::time::Duration;

use tokio::time::sleep;

use super::explorer::Explorer;
use crate::core::tree::Tree;
use crate::core::tree::containers::OwnerKind;
use crate::core::tree::node::DataNode;
use crate::testing::cluster::TestingCluster;
use crate::testing::simulation::operator;

/// The time for requests in flight to take effect, and for their events to arrive. All faults are
/// repaired by now, so this is many round trips.
const SETTLING: Duration = Duration::from_millis(100);

/// How the node of a `TwoPhaseCommit` transaction begins. That recipe wants the servers to remove
/// the node, so a report must not call that a mistake.
const TWO_PHASE_COMMIT: &[u8] = b"znode-transaction-";

#[derive(PartialEq, Eq)]
struct Container {
    path: String,
    is_commit: bool,
}

impl Explorer {
    /// Removes each container with written data that has had a child, and has only removable
    /// containers below it. Records them for the report.
    pub(in crate::testing::simulation) async fn remove_written_containers(
        &self,
        cluster: &TestingCluster,
    ) {
        // A program that has dropped its guard can return before the lock's node is deleted.
        let may_go =
            |node: &DataNode| is_used_container(node) || OwnerKind::of(node.owner).is_ephemeral();
        if written_containers(cluster, may_go).is_empty() {
            return;
        }
        sleep(SETTLING).await;

        let containers = written_containers(cluster, is_used_container);
        if containers.is_empty() {
            return;
        }
        for container in &containers {
            operator::delete(cluster, &container.path);
        }
        sleep(SETTLING).await;

        // The leader has refused to delete a container that was just getting a child.
        let kept = written_containers(cluster, |_| true);
        for container in containers {
            if !container.is_commit && !kept.contains(&container) {
                self.lock().lost_containers.insert(container.path);
            }
        }
    }
}

/// Returns whether a node is a container that has had a child. Servers keep those that never had
/// one.
pub(super) fn is_used_container(node: &DataNode) -> bool {
    OwnerKind::of(node.owner) == OwnerKind::Container && node.cversion > 0
}

/// Returns the leader's used containers that have written data, and below which each node
/// `is_removable`.
fn written_containers(
    cluster: &TestingCluster,
    is_removable: fn(&DataNode) -> bool,
) -> Vec<Container> {
    let Some(leader) = cluster.current_leader() else { return Vec::new() };
    let engine = cluster.server(leader).shared().lock();
    let tree = &engine.core.replica.tree;

    let mut containers = Vec::new();
    for node in tree.reapable_nodes().map(|id| tree.at(id)) {
        // A client that creates a container with data knows that the data ends with it.
        let is_written = node.version != 0 && node.image.data_len() > 0;
        let is_commit = node.image.data().is_some_and(|data| data.starts_with(TWO_PHASE_COMMIT));
        if is_used_container(node) && is_written && all_below(tree, node, is_removable) {
            let path = String::from_utf8_lossy(node.image.path()).into_owned();
            containers.push(Container { path, is_commit });
        }
    }
    containers
}

fn all_below(tree: &Tree, node: &DataNode, condition: fn(&DataNode) -> bool) -> bool {
    let mut children = node.children().iter().map(|id| tree.at(*id));
    children.all(|child| condition(child) && all_below(tree, child, condition))
}
