//! Prepares the deletion of a closing session's ephemeral nodes.

use std::collections::BTreeSet;

use super::Preparer;
use crate::core::pipeline::outstanding::NodeState;
use crate::core::pipeline::txn::Change;
use crate::core::tree::parent;

/// The maximum size in bytes of all paths in one transaction that deletes the ephemeral nodes of a
/// closing session. Apache's servers read records of up to 1 MiB, and an operation in a multi needs
/// more space than its path. If their log contained a longer record, they could not start any more
/// (ZOOKEEPER-4306).
const CLOSE_LEN_MAX: usize = 256 * 1024;
/// The maximum number of ephemeral nodes that one such transaction deletes. Other clients wait
/// during the deletion, which takes about a microsecond for each node. A smaller number would split
/// the sessions of ordinary programs. If the leader fails between two of these transactions, the
/// next leader still considers the session open, and its client could resume the session without
/// the deleted nodes.
#[cfg(not(test))]
pub(crate) const CLOSE_COUNT_MAX: usize = 10_000;
/// The maximum number of ephemeral nodes that one such transaction deletes. It is smaller in tests,
/// so that sessions with few nodes need several transactions.
#[cfg(test)]
pub(crate) const CLOSE_COUNT_MAX: usize = 250;

impl Preparer<'_> {
    /// Prepares `closeSession`. The transaction deletes all ephemeral nodes that the session has or
    /// will have after the pending transactions. If there are too many, returns a transaction that
    /// deletes only some of them and leaves the session open.
    pub(in crate::core::pipeline) fn close_session(&mut self) -> Change {
        let (paths, is_complete) = self.ephemerals();
        self.record_deletions(&paths);

        if is_complete {
            Change::CloseSession(paths)
        } else {
            Change::Multi(paths.into_iter().map(Change::Delete).collect())
        }
    }

    /// Returns the sorted paths of ephemeral nodes that the session has or will have after the
    /// pending transactions, and whether these are all such nodes. At most as many paths are
    /// returned as one transaction may delete.
    fn ephemerals(&self) -> (Vec<Box<[u8]>>, bool) {
        let session = self.session.0;
        let is_owned =
            |state: Option<&NodeState>| state.is_some_and(|state| state.owner == session);
        let created = self.outstanding.iter().filter(|(_, state)| is_owned(*state));
        let existing = self.tree.ephemerals().of(self.session).map(|id| self.tree.at(id));

        let mut paths: BTreeSet<&[u8]> = BTreeSet::new();
        let mut len = 0;
        let mut is_complete = true;
        for path in created.map(|(path, _)| path).chain(existing.map(|node| node.image.path())) {
            // A later transaction may delete the node, and another session may own the next one.
            let remains = self.outstanding.find(path).is_none_or(|state| is_owned(state.as_ref()));
            if !remains || paths.contains(path) {
                continue;
            }

            // A path has a length prefix of four bytes. The first one is taken whatever its length,
            // so that each transaction makes progress.
            len += path.len() + 4;
            if paths.len() == CLOSE_COUNT_MAX || (len > CLOSE_LEN_MAX && !paths.is_empty()) {
                is_complete = false;
                break;
            }
            paths.insert(path);
        }
        (paths.into_iter().map(Box::from).collect(), is_complete)
    }

    /// Records the deletion of ephemeral nodes. Consecutive nodes with the same parent change their
    /// parent only once.
    fn record_deletions(&mut self, paths: &[Box<[u8]>]) {
        for siblings in paths.chunk_by(|path, next| parent(path) == parent(next)) {
            let parent_path = parent(&siblings[0]).expect("the root is not ephemeral");
            let Ok(old_parent) = self.state(parent_path) else { continue };

            let mut new_parent = old_parent;
            new_parent.meta.pzxid = new_parent.meta.pzxid.max(self.zxid);
            for path in siblings {
                if let Ok(node) = self.state(path) {
                    new_parent.child_count -= 1;
                    self.record(path, Some(&node), None);
                }
            }
            self.record(parent_path, Some(&old_parent), Some(new_parent));
        }
    }
}
