//! Decides what a walk reads in advance, and puts the replies into the order of the walk.
//!
//! The plan is a list of the known nodes that were not yielded yet, in the order of the walk. It
//! reads only the first nodes of this list. When a node's children arrive, they are inserted behind
//! it, and push later nodes back. Those keep their replies, but no longer take room at the front.
//!
//! This file is sans-IO.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::TreeNode;
use crate::error::{Error, ErrorKind};
use crate::proto::Stat;
use crate::types::path;

/// The number of nodes at the front whose children are requested. With more, the nodes that
/// are pushed back would fill [`VISITS_MAX`] in a deep tree.
const LISTS_AHEAD: usize = 256;

/// The maximum number of nodes that have requests or replies. Each level of a tree can push up to
/// one front back, so only trees that branch on very many levels reach this limit.
const VISITS_MAX: usize = 1_000;

/// The maximum number of nodes whose data is requested or held. Each can have a megabyte.
const DATA_MAX: usize = 64;
/// The part of [`DATA_MAX`] for nodes that can still be pushed back. They could otherwise take all
/// room while a large subtree is walked.
const EARLY_DATA_MAX: usize = DATA_MAX / 2;

/// The state of a walk.
pub(super) struct Plan {
    entries: VecDeque<Entry>,
    with_data: bool,
    /// The number of visits among the entries.
    visits: usize,
    /// The number of visits whose data was requested.
    visits_with_data: usize,
    next_id: VisitId,
}

/// Identifies the node to which a reply belongs.
pub(super) type VisitId = u64;

/// A request that the walk has to send.
pub(super) struct Read {
    pub(super) id: VisitId,
    pub(super) path: String,
    pub(super) kind: ReadKind,
}

#[derive(Clone, Copy)]
pub(super) enum ReadKind {
    Children,
    Data,
}

enum Entry {
    Visit(Box<Visit>),
    /// Siblings that have no requests yet. A path is built only when its node is visited.
    Names {
        parent: String,
        depth: usize,
        names: Arc<SortedNames>,
        next: usize,
    },
}

struct Visit {
    id: VisitId,
    path: String,
    /// The number of levels below the first node of the walk.
    depth: usize,
    children: Part<Arc<SortedNames>>,
    data: Part<Bytes>,
}

/// One of the two reads of a node.
enum Part<T> {
    Unrequested,
    Requested,
    Arrived(Result<(T, Stat), Error>),
}

/// The names of a node's children. The plan can hold many long lists, and a string for each name
/// would take several times the memory.
struct SortedNames {
    text: String,
    /// Where each name ends in the text.
    ends: Vec<usize>,
}

impl Plan {
    pub(super) fn new(path: &str, with_data: bool) -> Self {
        let entries = [Entry::Visit(Visit::new(0, path.to_owned(), 0))].into();
        Self { entries, with_data, visits: 1, visits_with_data: 0, next_id: 1 }
    }

    pub(super) fn is_done(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns up to `room` reads that are due, the most urgent one first.
    pub(super) fn next_reads(&mut self, room: usize) -> Vec<Read> {
        // Most data is requested after the list, so the lists have to be further ahead.
        let front_len = if self.with_data { LISTS_AHEAD + DATA_MAX } else { LISTS_AHEAD };
        let mut reads = Vec::new();
        let mut data_max = DATA_MAX;
        // The depth of the first node whose children can still push all later nodes back.
        let mut unlisted_depth = None;

        for position in 0..front_len {
            if reads.len() == room {
                break;
            }
            self.begin_visit(position);
            let Some(Entry::Visit(visit)) = self.entries.get_mut(position) else { break };

            // Only that node's next siblings get their data early, because they are probably
            // leaves.
            if unlisted_depth.is_some_and(|depth| depth != visit.depth) {
                data_max = 0;
            }
            let has_data_room = self.with_data && self.visits_with_data < data_max;
            if has_data_room && matches!(visit.data, Part::Unrequested) {
                visit.data = Part::Requested;
                self.visits_with_data += 1;
                reads.push(visit.read(ReadKind::Data));
            }
            if reads.len() < room && matches!(visit.children, Part::Unrequested) {
                visit.children = Part::Requested;
                reads.push(visit.read(ReadKind::Children));
            }

            if unlisted_depth.is_none() && !visit.children.has_arrived() {
                unlisted_depth = Some(visit.depth);
                data_max = EARLY_DATA_MAX;
            }
        }
        reads
    }

    /// Records the reply to a read of the kind [`ReadKind::Children`].
    pub(super) fn record_children(
        &mut self,
        id: VisitId,
        reply: Result<(Vec<String>, Stat), Error>,
    ) {
        let Some((position, visit)) = self.find(id) else { return };

        let reply = reply.map(|(names, stat)| (Arc::new(SortedNames::new(names)), stat));
        let names = reply.as_ref().ok().map(|(names, _)| Arc::clone(names));
        visit.children = Part::Arrived(reply);

        if let Some(names) = names.filter(|names| names.count() > 0) {
            let parent = visit.path.clone();
            let below = Entry::Names { parent, depth: visit.depth + 1, names, next: 0 };
            self.entries.insert(position + 1, below);
        }
    }

    /// Records the reply to a read of the kind [`ReadKind::Data`].
    pub(super) fn record_data(&mut self, id: VisitId, reply: Result<(Bytes, Stat), Error>) {
        if let Some((_, visit)) = self.find(id) {
            visit.data = Part::Arrived(reply);
        }
    }

    /// Returns the next item of the walk, if its replies have arrived.
    pub(super) fn next_item(&mut self) -> Option<Result<TreeNode, Error>> {
        loop {
            let Entry::Visit(next) = self.entries.front()? else { return None };
            if !next.children.has_arrived() || (self.with_data && !next.data.has_arrived()) {
                return None;
            }

            let depth = next.depth;
            let error = match self.pop_front()?.into_node()? {
                Ok(node) => return Some(Ok(node)),
                Err(error) => error,
            };

            // The list may have succeeded, but no node is yielded without its parent.
            while self.entries.front().is_some_and(|entry| entry.depth() > depth) {
                self.pop_front();
            }
            let was_deleted_meanwhile = error.kind() == ErrorKind::NoNode && depth > 0;
            if !was_deleted_meanwhile {
                return Some(Err(error));
            }
        }
    }

    /// Turns the first name at `position` into a visit, if there is room for one. The next node of
    /// the walk always has room.
    fn begin_visit(&mut self, position: usize) {
        if self.visits >= VISITS_MAX && position > 0 {
            return;
        }
        let Some(Entry::Names { parent, depth, names, next }) = self.entries.get_mut(position)
        else {
            return;
        };

        let path = path::join(parent, names.name(*next));
        let visit = Entry::Visit(Visit::new(self.next_id, path, *depth));
        *next += 1;
        if *next == names.count() {
            self.entries[position] = visit;
        } else {
            self.entries.insert(position, visit);
        }
        self.visits += 1;
        self.next_id += 1;
    }

    /// Removes the first entry, and returns it if it is a visit.
    fn pop_front(&mut self) -> Option<Box<Visit>> {
        let Entry::Visit(visit) = self.entries.pop_front()? else { return None };
        self.visits -= 1;
        if !matches!(visit.data, Part::Unrequested) {
            self.visits_with_data -= 1;
        }
        Some(visit)
    }

    /// Returns a visit and its position, or `None` if it was dropped with a failed ancestor.
    fn find(&mut self, id: VisitId) -> Option<(usize, &mut Visit)> {
        self.entries.iter_mut().enumerate().find_map(|(position, entry)| match entry {
            Entry::Visit(visit) if visit.id == id => Some((position, &mut **visit)),
            _ => None,
        })
    }
}

impl Entry {
    fn depth(&self) -> usize {
        match self {
            Self::Visit(visit) => visit.depth,
            Self::Names { depth, .. } => *depth,
        }
    }
}

impl Visit {
    fn new(id: VisitId, path: String, depth: usize) -> Box<Self> {
        Box::new(Self { id, path, depth, children: Part::Unrequested, data: Part::Unrequested })
    }

    fn read(&self, kind: ReadKind) -> Read {
        Read { id: self.id, path: self.path.clone(), kind }
    }

    /// Returns `None` if the list has not arrived.
    fn into_node(self) -> Option<Result<TreeNode, Error>> {
        let Self { path, children: Part::Arrived(children), data, .. } = self else { return None };

        Some(match (data, children) {
            (Part::Arrived(Err(error)), _) | (_, Err(error)) => Err(error),
            // The metadata has to fit the data, so prefer the one that was read with it.
            (Part::Arrived(Ok((data, stat))), Ok((children, _))) => {
                Ok(TreeNode { path, stat, children: children.to_vec(), data: Some(data) })
            }
            (_, Ok((children, stat))) => {
                Ok(TreeNode { path, stat, children: children.to_vec(), data: None })
            }
        })
    }
}

impl SortedNames {
    fn new(mut names: Vec<String>) -> Self {
        names.sort_unstable();

        let mut ends = Vec::with_capacity(names.len());
        let mut end = 0;
        for name in &names {
            end += name.len();
            ends.push(end);
        }
        Self { text: names.concat(), ends }
    }

    fn count(&self) -> usize {
        self.ends.len()
    }

    fn name(&self, index: usize) -> &str {
        let start = index.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.text[start..self.ends[index]]
    }

    fn to_vec(&self) -> Vec<String> {
        (0..self.count()).map(|index| self.name(index).to_owned()).collect()
    }
}

impl<T> Part<T> {
    fn has_arrived(&self) -> bool {
        matches!(self, Self::Arrived(_))
    }
}
