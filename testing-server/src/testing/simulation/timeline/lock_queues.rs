//! Finds out which session is the first in the wait queue of each lock, from the ephemeral nodes.
//!
//! Lock recipes use ephemeral sequential nodes below one parent, and the node with the lowest
//! number holds the lock. Simple locks are a single ephemeral node. Other uses of ephemeral nodes
//! look the same, so a "lock" may also be a list of members.

use std::collections::BTreeMap;

use znode::SessionId;

/// The number of digits that a server appends to the name of a sequential node.
const DIGITS: usize = 10;

/// The number and the path of a node.
type QueueNode = (u64, String);

/// The ephemeral nodes of each lock, in order.
#[derive(Debug, Default)]
pub(super) struct LockQueues(BTreeMap<String, BTreeMap<QueueNode, SessionId>>);

/// A change of the first node in a wait queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Handover {
    /// The path of the lock.
    pub(super) lock: String,
    /// The first node and its session; `None` if there is no node.
    pub(super) first: Option<(String, SessionId)>,
}

impl LockQueues {
    /// Adds an ephemeral node. Returns the change if this node is now the first in the wait queue.
    pub(super) fn created(&mut self, path: &str, session: SessionId) -> Option<Handover> {
        self.change(path, Some(session))
    }

    /// Removes a node. Returns the change if this node was the first in the wait queue.
    pub(super) fn deleted(&mut self, path: &str) -> Option<Handover> {
        self.change(path, None)
    }

    /// Adds a node of this session, or removes the node if there is no session.
    fn change(&mut self, path: &str, session: Option<SessionId>) -> Option<Handover> {
        let (lock, place) = place(path);
        let queue = self.0.entry(lock.clone()).or_default();
        let before = queue.keys().next().cloned();

        match session {
            Some(session) => queue.insert(place, session),
            None => queue.remove(&place),
        };

        let first = queue.first_key_value();
        let has_changed = first.map(|(place, _)| place) != before.as_ref();
        let first = first.map(|((_, path), session)| (path.clone(), *session));
        if first.is_none() {
            self.0.remove(&lock);
        }
        has_changed.then_some(Handover { lock, first })
    }
}

/// Returns the path of the lock that a node belongs to, and the place of the node in its queue.
fn place(path: &str) -> (String, QueueNode) {
    let digits = path.len().checked_sub(DIGITS).and_then(|at| path.get(at..));
    let digits = digits.filter(|digits| digits.bytes().all(|digit| digit.is_ascii_digit()));
    let number = digits.and_then(|digits| digits.parse().ok());

    match (number, path.rsplit_once('/')) {
        (Some(number), Some(("", _))) => ("/".to_owned(), (number, path.to_owned())),
        (Some(number), Some((parent, _))) => (parent.to_owned(), (number, path.to_owned())),
        // A node that is not sequential is a lock of its own.
        _ => (path.to_owned(), (0, path.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handover(lock: &str, first: Option<(&str, i64)>) -> Option<Handover> {
        let first = first.map(|(path, session)| (path.to_owned(), SessionId(session)));
        Some(Handover { lock: lock.to_owned(), first })
    }

    #[test]
    fn node_with_the_lowest_number_holds_the_lock() {
        let mut queues = LockQueues::default();
        let (first, second) = ("/lock/b-0000000001", "/lock/a-0000000002");
        let created = queues.created(first, SessionId(1));
        assert_eq!(created, handover("/lock", Some((first, 1))));
        assert_eq!(queues.created(second, SessionId(2)), None);
        assert_eq!(queues.deleted(first), handover("/lock", Some((second, 2))));
        assert_eq!(queues.deleted(second), handover("/lock", None));
        assert_eq!(queues.deleted("/lock"), None, "it is the parent");
    }

    #[test]
    fn ephemeral_node_without_a_number_counts_as_a_lock() {
        let mut queues = LockQueues::default();
        assert_eq!(queues.created("/one", SessionId(1)), handover("/one", Some(("/one", 1))));
        assert_eq!(queues.created("/two", SessionId(2)), handover("/two", Some(("/two", 2))));
        assert_eq!(queues.deleted("/one"), handover("/one", None));
        let at_the_root = queues.created("/0000000007", SessionId(1));
        assert_eq!(at_the_root, handover("/", Some(("/0000000007", 1))));
    }
}
