//! What a session remembers of a lock's queue, and what that says about one of its nodes. Sans-IO.
//!
//! A list of the queue grows with the number of waiters. If each of them read one after each event,
//! the bytes would grow with the square of that number. So a waiter remembers its list. Its next
//! *look* at the queue can then be a *probe*, which asks only for the remembered nodes up to its own.
//!
//! A probe is as good as a list, because a new node gets a higher number than all that exist. The
//! waiter's own node proves that the parent is still the same, because its name is unique, and a
//! parent with children cannot vanish.
//!
//! The exception is a [downgrade](crate::node::sequence::Downgrade), which puts a reader's node
//! ahead of the waiter. If a probe cannot rule that out, only a list grants the lock exclusively. An
//! upgrade also creates a node ahead, but it is refused if a waiter has listed the queue before.

use std::collections::VecDeque;

use crate::node::Mode;
use crate::node::sequence::{ContenderNode, Downgrade, Sequence};

/// A list of so many names costs no more than any other reply.
const SHORT_LIST: usize = 16;

/// The most reads that Apache's servers accept in one request.
const PROBED_NAMES_MAX: usize = 1000;

/// The remembered queue of a lock. The default knows no node.
#[derive(Debug, Default)]
pub(super) struct View {
    /// The contenders of the newest list in their order, without those that a probe has missed.
    nodes: VecDeque<Node>,
    /// How many of the first `nodes` the newest look has shown. Only these can get the lock.
    shown: usize,
    /// Whether a writer has gone since the list, and may have left a reader in its place.
    may_miss_a_reader: bool,
    /// A node of this session whose deletion was sent after the newest look.
    leaving: Option<Box<str>>,
    batch: Option<Batch>,
}

#[derive(Debug)]
struct Node {
    sequence: Sequence,
    mode: Mode,
    name: Box<str>,
}

/// The first nodes of a semaphore's mutex, whose calls create their leases after one count.
///
/// They belong to one session, and no other node is between them. So no other client gets the mutex
/// while one of them exists, and the count stays valid for the transaction that deletes it.
#[derive(Debug, Clone, Copy)]
struct Batch {
    len: usize,
    /// The permits that are still free once these calls have theirs.
    spare: u32,
}

/// What a view says about a waiter's node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Standing<'a> {
    /// The node has the lock.
    First,
    /// The node has to wait, unless the nodes ahead have gone since the newest look.
    Behind {
        /// The name of the last node that it has to wait for.
        nearest: &'a str,
        /// The name of the first node in the queue.
        first: &'a str,
        /// The number of known nodes ahead.
        position: usize,
    },
    /// Only another look can tell.
    Unknown,
}

/// The question which of the first remembered nodes still exist.
#[derive(Debug)]
pub(super) struct Probe {
    len: usize,
    /// The reads need not be atomic, but must be executed in this order: a writer before the reader
    /// that may replace it, and each node after all that are ahead of it.
    pub(super) names: Vec<String>,
}

impl View {
    /// Returns the view of a list with these contenders.
    pub(super) fn of_list(mut contenders: Vec<ContenderNode<'_>>) -> Self {
        contenders.sort_unstable();
        let nodes: VecDeque<_> = contenders.into_iter().map(Node::from).collect();
        Self { shown: nodes.len(), nodes, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(super) fn contains(&self, own: ContenderNode<'_>) -> bool {
        self.nodes.get(self.position(own)).is_some_and(|node| node.name.as_ref() == own.name)
    }

    /// Returns the number of known nodes ahead of `own`, which may be newer than the list.
    pub(super) fn position(&self, own: ContenderNode<'_>) -> usize {
        self.nodes.partition_point(|node| node.as_contender() < own)
    }

    /// Returns whether the node `own` has the lock. At a semaphore, its call wants `permits`.
    pub(super) fn standing(&self, own: ContenderNode<'_>, permits: u32) -> Standing<'_> {
        let position = self.position(own);
        let is_listed = self.contains(own);
        let joins_batch =
            self.batch.is_some_and(|batch| batch.len == position && permits <= batch.spare);
        if is_listed && joins_batch {
            return Standing::First;
        }

        let blocker = self.nodes.range(..position).rfind(|node| node.mode.excludes(own.mode));
        if let Some(nearest) = blocker {
            // The next look follows the deletion, so a watch would only cost a round trip.
            if self.leaving.as_ref() == Some(&nearest.name) {
                return Standing::Unknown;
            }
            let first = &self.nodes[0].name;
            return Standing::Behind { nearest: &nearest.name, first, position };
        }

        let is_shown = is_listed && position < self.shown;
        let may_be_blocked = own.mode == Mode::Exclusive && self.may_miss_a_reader;
        if is_shown && !may_be_blocked { Standing::First } else { Standing::Unknown }
    }

    /// Returns the probe for the next look of `own`, or `None` if a list is needed or as cheap.
    pub(super) fn probe(&self, own: ContenderNode<'_>) -> Option<Probe> {
        if !self.contains(own) || (own.mode == Mode::Exclusive && self.may_miss_a_reader) {
            return None;
        }

        // Readers that follow each other get the lock by the same look.
        let behind = self.position(own) + 1;
        let readers = self.nodes.range(behind..).take_while(|node| !node.mode.excludes(own.mode));
        let len = behind + readers.count();
        // A probe carries each name to the server, and a list also shows the newer nodes.
        if 2 * len + SHORT_LIST >= self.nodes.len() {
            return None;
        }

        let mut names = Vec::with_capacity(len);
        for node in self.nodes.range(..len) {
            names.push(node.name.to_string());
            match Downgrade::of(&node.name) {
                Downgrade::To(reader) => names.push(reader),
                // The probe could not grant the lock, and would only cost a round trip.
                Downgrade::ToUnknownName if own.mode == Mode::Exclusive => return None,
                Downgrade::ToUnknownName | Downgrade::Impossible => {}
            }
        }
        (names.len() <= PROBED_NAMES_MAX).then_some(Probe { len, names })
    }

    /// Records the reply to a probe: whether each of its names exists.
    pub(super) fn apply_probe(&mut self, probe: &Probe, exists: &[bool]) {
        let mut exists = exists.iter().copied();
        let mut remaining = Vec::new();
        for node in self.nodes.drain(..probe.len) {
            let is_there = exists.next() == Some(true);
            let may_have_reader = match Downgrade::of(&node.name) {
                Downgrade::Impossible => false,
                Downgrade::To(_) => exists.next() != Some(false),
                Downgrade::ToUnknownName => true,
            };
            if is_there {
                remaining.push(node);
            } else {
                self.may_miss_a_reader |= may_have_reader;
            }
        }

        self.shown = remaining.len();
        self.leaving = None;
        self.batch = None;
        for node in remaining.into_iter().rev() {
            self.nodes.push_front(node);
        }
    }

    /// Records that a call of this session has ended without the lock, and deletes its node.
    pub(super) fn expect_deletion(&mut self, name: &str) {
        self.leaving = Some(name.into());
    }

    /// Returns the free permits of a semaphore, if an earlier call of the batch has counted them.
    pub(super) fn spare_permits(&self) -> Option<u32> {
        self.batch.map(|batch| batch.spare)
    }

    /// Records that the call that has the mutex creates its leases, and leaves `spare` permits.
    pub(super) fn extend_batch(&mut self, spare: u32) {
        let len = self.batch.map_or(0, |batch| batch.len) + 1;
        self.batch = Some(Batch { len, spare });
    }
}

impl Node {
    fn as_contender(&self) -> ContenderNode<'_> {
        ContenderNode { sequence: self.sequence, mode: self.mode, name: &self.name }
    }
}

impl From<ContenderNode<'_>> for Node {
    fn from(ContenderNode { sequence, mode, name }: ContenderNode<'_>) -> Self {
        Self { sequence, mode, name: name.into() }
    }
}

#[cfg(test)]
mod tests;
