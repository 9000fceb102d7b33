//! The ephemeral nodes of each session.

use std::collections::{BTreeMap, BTreeSet};

use znode::__private::proto::SessionId;

use super::node::NodeId;

/// The ephemeral nodes, indexed by their session.
#[derive(Debug, Default)]
pub(crate) struct Ephemerals {
    /// The nodes of each session. Sessions without nodes are removed.
    by_session: BTreeMap<SessionId, Owned>,
    /// The number of nodes of all sessions.
    len: usize,
    /// The highest [`Owned::list_len`] so far, and its session.
    longest_list: Option<(usize, SessionId)>,
}

/// The ephemeral nodes of one session.
#[derive(Debug, Default)]
struct Owned {
    nodes: BTreeSet<NodeId>,
    /// The bytes of their paths in a transaction, where each path follows its length.
    list_len: usize,
}

impl Ephemerals {
    /// Adds a node to a session.
    pub(super) fn insert(&mut self, session: SessionId, node: NodeId, path_len: usize) {
        let owned = self.by_session.entry(session).or_default();
        if owned.nodes.insert(node) {
            self.len += 1;
            owned.list_len += 4 + path_len;
            self.longest_list = self.longest_list.max(Some((owned.list_len, session)));
        }
    }

    /// Removes a node from a session.
    pub(super) fn remove(&mut self, session: SessionId, node: NodeId, path_len: usize) {
        if let Some(owned) = self.by_session.get_mut(&session)
            && owned.nodes.remove(&node)
        {
            self.len -= 1;
            owned.list_len -= 4 + path_len;
            if owned.nodes.is_empty() {
                self.by_session.remove(&session);
            }
        }
    }

    /// Returns a session that Apache's servers could not have ended at some time. They name all its
    /// nodes in one transaction, which may exceed `jute.maxbuffer` by the same amount again.
    pub(crate) fn oversized_session(&self, frame_len_max: usize) -> Option<SessionId> {
        /// The header of the transaction, the number of paths, and the digest.
        const OTHER_LEN: usize = 32 + 4 + 12;

        let (list_len, session) = self.longest_list?;
        let len_max = frame_len_max.saturating_add(frame_len_max.max(1024));
        (OTHER_LEN + list_len > len_max).then_some(session)
    }

    /// Returns the number of ephemeral nodes of all sessions.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the ephemeral nodes of a session, sorted by their numbers.
    pub(crate) fn of(&self, session: SessionId) -> impl Iterator<Item = NodeId> + '_ {
        self.by_session.get(&session).into_iter().flat_map(|owned| &owned.nodes).copied()
    }

    /// Returns the sorted ids of all sessions that have ephemeral nodes.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionId> + '_ {
        self.by_session.keys().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_without_ephemeral_nodes_are_not_listed() {
        let mut ephemerals = Ephemerals::default();
        ephemerals.insert(SessionId(1), NodeId(7), 2);
        ephemerals.insert(SessionId(1), NodeId(7), 2);
        assert_eq!(ephemerals.of(SessionId(1)).collect::<Vec<_>>(), [NodeId(7)]);
        assert_eq!(ephemerals.len(), 1);
        ephemerals.remove(SessionId(1), NodeId(7), 2);
        ephemerals.remove(SessionId(2), NodeId(7), 2);
        assert_eq!((ephemerals.sessions().count(), ephemerals.len()), (0, 0));
    }
}
