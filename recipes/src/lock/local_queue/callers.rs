//! The callers in a local queue: which of them gets a granted node or an error, and how many nodes
//! they need. Sans-IO.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::task::{Poll, Waker};

use znode::Zxid;

/// The most nodes that a local queue keeps in the queue of the lock. The nodes behind the first one
/// are created while that one is held, so a grant does not wait for a creation.
const NODES_MAX: usize = 4;

/// The callers that wait, by their tickets, which rise in the order of their arrival. `N` is a queue
/// node, and `E` an error.
#[derive(Debug)]
pub(super) struct Callers<N, E> {
    last_ticket: u64,
    waiting: BTreeSet<u64>,
    /// The waiting callers that have not been skipped since their last poll.
    polled: BTreeMap<u64, Waker>,
    failed: BTreeMap<u64, E>,
    /// A node that has the lock and that no caller has taken yet, with its fencing token.
    granted: Option<(Zxid, N)>,
    /// The callers that have to be woken.
    pub(super) to_wake: Vec<Waker>,
}

impl<N, E> Callers<N, E> {
    pub(super) fn new() -> Self {
        Self {
            last_ticket: 0,
            waiting: BTreeSet::new(),
            polled: BTreeMap::new(),
            failed: BTreeMap::new(),
            granted: None,
            to_wake: Vec::new(),
        }
    }

    /// Adds a caller behind all others, and returns its ticket.
    pub(super) fn join(&mut self) -> u64 {
        self.last_ticket += 1;
        self.waiting.insert(self.last_ticket);
        self.last_ticket
    }

    pub(super) fn leave(&mut self, ticket: u64) {
        self.waiting.remove(&ticket);
        self.polled.remove(&ticket);
        self.failed.remove(&ticket);
        self.wake_next();
    }

    /// Returns the error of a caller, or the granted node if it is that caller's turn.
    pub(super) fn poll(&mut self, ticket: u64, waker: &Waker) -> Poll<Result<N, E>> {
        if let Some(error) = self.failed.remove(&ticket) {
            return Poll::Ready(Err(error));
        }

        self.polled.insert(ticket, waker.clone());
        if !self.is_next(ticket) {
            return Poll::Pending;
        }
        let Some((_, node)) = self.granted.take() else { return Poll::Pending };
        self.leave(ticket);
        Poll::Ready(Ok(node))
    }

    /// Returns whether this caller gets the next granted node.
    fn is_next(&self, ticket: u64) -> bool {
        self.polled.keys().next() == Some(&ticket)
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Returns how many nodes should be waiting for the lock.
    pub(super) fn nodes_wanted(&self) -> usize {
        let nodes = self.len().min(NODES_MAX);
        let granted_nodes = usize::from(self.granted.is_some());
        nodes.saturating_sub(granted_nodes)
    }

    /// Returns the node that no caller has taken yet.
    pub(super) fn granted(&self) -> Option<&N> {
        self.granted.as_ref().map(|(_, node)| node)
    }

    /// Offers a node that has got the lock. Of two such nodes, another client has deleted the older.
    pub(super) fn grant(&mut self, token: Zxid, node: N) {
        if self.granted.as_ref().is_none_or(|(other_token, _)| *other_token < token) {
            self.granted = Some((token, node));
        }
        self.wake_next();
    }

    /// Removes the granted node.
    pub(super) fn withdraw(&mut self) -> Option<N> {
        self.granted.take().map(|(_, node)| node)
    }

    /// Returns the ticket of the caller that has joined last.
    pub(super) fn last_ticket(&self) -> u64 {
        self.last_ticket
    }

    /// Gives the error of one node to the newest caller up to `last_ticket`. The older ones have the
    /// other nodes. Later ones get a new node, because the cause may be older than their calls.
    pub(super) fn fail(&mut self, error: E, last_ticket: u64) {
        let Some(&ticket) = self.waiting.range(..=last_ticket).next_back() else { return };
        self.waiting.remove(&ticket);
        self.failed.insert(ticket, error);
        if let Some(waker) = self.polled.remove(&ticket) {
            self.to_wake.push(waker);
        }
    }

    /// Wakes all callers, and skips each until its next poll. So any number of callers that are not
    /// polled delay the others only once, and all keep their places.
    pub(super) fn skip_all(&mut self) {
        self.to_wake.extend(mem::take(&mut self.polled).into_values());
    }

    /// Wakes all callers that have not been skipped.
    pub(super) fn wake_all(&mut self) {
        self.to_wake.extend(self.polled.values().cloned());
    }

    /// Wakes the caller that gets the granted node.
    fn wake_next(&mut self) {
        if self.granted.is_some()
            && let Some(waker) = self.polled.values().next()
        {
            self.to_wake.push(waker.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Named = Callers<&'static str, &'static str>;

    /// Returns callers with the tickets from 1 to `count`, each polled once.
    fn callers(count: usize) -> Named {
        let mut callers = Callers::new();
        for _ in 0..count {
            let ticket = callers.join();
            assert_eq!(poll(&mut callers, ticket), None);
        }
        callers
    }

    fn poll(callers: &mut Named, ticket: u64) -> Option<Result<&'static str, &'static str>> {
        match callers.poll(ticket, Waker::noop()) {
            Poll::Ready(result) => Some(result),
            Poll::Pending => None,
        }
    }

    #[test]
    fn nodes_are_limited_and_never_outnumber_the_callers() {
        assert_eq!([0, 1, 4, 9].map(|count| callers(count).nodes_wanted()), [0, 1, 4, 4]);
        let mut callers = callers(9);
        callers.grant(Zxid(1), "a");
        assert_eq!(callers.nodes_wanted(), 3);
    }

    #[test]
    fn skipped_caller_keeps_its_place() {
        let mut callers = callers(3);
        callers.grant(Zxid(1), "a");
        assert_eq!(poll(&mut callers, 2), None);
        callers.skip_all();
        assert_eq!(poll(&mut callers, 2), Some(Ok("a")));
        assert_eq!([3, 1].map(|ticket| poll(&mut callers, ticket)), [None, None]);
        callers.grant(Zxid(2), "b");
        assert_eq!([3, 1].map(|ticket| poll(&mut callers, ticket)), [None, Some(Ok("b"))]);
    }

    #[test]
    fn only_the_newer_of_two_granted_nodes_is_offered() {
        for grants in [[(1, "old"), (2, "new")], [(2, "new"), (1, "old")]] {
            let mut callers = callers(2);
            grants.into_iter().for_each(|(token, node)| callers.grant(Zxid(token), node));
            assert_eq!([1, 2].map(|ticket| poll(&mut callers, ticket)), [Some(Ok("new")), None]);
        }
    }

    #[test]
    fn error_fails_only_the_newest_caller_that_has_waited_for_the_node() {
        let mut callers = callers(3);
        callers.fail("quota", 2);
        let results = [1, 2, 3].map(|ticket| poll(&mut callers, ticket));
        assert_eq!(results, [None, Some(Err("quota")), None]);
        callers.leave(1);
        callers.fail("deleted", 2);
        assert_eq!((poll(&mut callers, 3), callers.nodes_wanted()), (None, 1));
    }
}
