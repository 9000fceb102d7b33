//! `Mirror`: the copies of a cache's nodes. It processes watch events and the results of reads, and
//! decides which node is read next.
//!
//! The mirror is sans-IO. A watch event says that a node has changed, but does not contain the new
//! data, so the node is read after each event. If another event arrives during the read, the node
//! is read once more.
//!
//! The mirror is complete once each node was read after the most recent moment at which events may
//! have been missed. The mirror can be complete while reads are in flight, because nodes that
//! change all the time are always being read.

mod children;
mod entry;
mod interruption;
mod node_read;
mod read_scheduler;
mod read_window;
mod scope;
mod slot;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use znode::{Error, EventType, Stat, Version, WatchedEvent, Zxid};

use self::interruption::SessionHistory;
pub(super) use self::interruption::{AfterError, Cause, Interruption};
pub(super) use self::node_read::{ReadJob, ReadKind, ReadOutcome, ReadReply};
pub(super) use self::read_scheduler::{FinishedRead, ReadScheduler, Request, ScheduledRead};
pub(super) use self::read_window::Timing;
pub(super) use self::scope::{PathFilter, Reach, Scope};
use self::slot::{ReadState, Slot};
use super::cached_node::CachedNode;
use super::changes::CacheChange;

/// The number of paths for which the read queue keeps memory when it is empty. The queue can become
/// much larger, because it contains the paths of all nodes while the mirror is filled.
const READ_QUEUE_CAPACITY_KEPT: usize = 1024;

/// The copies of all nodes that belong to a cache, and what is known about how old they are.
#[derive(Debug)]
pub(super) struct Mirror {
    reach: Arc<Reach>,
    slots: BTreeMap<Arc<str>, Slot>,
    /// The paths of the nodes that have to be read, in order.
    read_queue: VecDeque<Arc<str>>,
    /// The greatest depth of a node that a list of children has added to the queue.
    deepest_queued: usize,
    /// The number of times that the mirror was invalidated, because events may have been missed.
    round: u64,
    /// The number of nodes that must be read before the mirror is complete.
    stale_count: usize,
    phase: Phase,
    /// The newest state of the session that a reply has confirmed. All events up to its zxid were
    /// processed.
    processed: SessionAtRequest,
    /// Paths without a slot had no node as of this zxid or a later one. It does not advance while
    /// the mirror is incomplete.
    absent_at: Zxid,
    sessions: SessionHistory,
}

/// The state of a session at the time when it sent a request.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SessionAtRequest {
    /// The newest zxid that the session had seen.
    pub(super) zxid: Zxid,
    pub(super) connection: Connection,
}

/// One connection of a session to a server. A later connection is greater, even if it belongs to
/// another session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Connection {
    /// The generation of the session: the number of sessions that the supervisor had before it.
    pub(super) session: u64,
    /// The generation of the client's state: the number of states that the session had before. Each
    /// connection has its own generation.
    pub(super) state: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The mirror has never been complete.
    Filling,
    /// Events may have been missed since the mirror was complete.
    Resyncing,
    /// The mirror is complete: each node was read after the most recent moment at which events may
    /// have been missed.
    Complete,
}

impl Mirror {
    /// Creates an empty mirror. [`reread_stale`](Self::reread_stale) starts to fill it.
    pub(super) fn new(reach: Arc<Reach>) -> Self {
        let mut mirror = Self {
            reach,
            slots: BTreeMap::new(),
            read_queue: VecDeque::new(),
            deepest_queued: 0,
            round: 0,
            stale_count: 0,
            phase: Phase::Filling,
            processed: SessionAtRequest::default(),
            absent_at: Zxid::ZERO,
            sessions: SessionHistory::default(),
        };
        mirror.invalidate();
        mirror
    }

    /// Processes a watch event. Appends the resulting changes to `out`.
    pub(super) fn handle_event(&mut self, event: &WatchedEvent, out: &mut Vec<CacheChange>) {
        // Each child that belongs to the cache has its own events.
        if event.kind == EventType::NodeChildrenChanged || !self.reach.reads(&event.path) {
            return;
        }
        let is_deletion = event.kind == EventType::NodeDeleted;
        let path: Arc<str> = event.path.as_str().into();
        if is_deletion && !self.slots.contains_key(&path) {
            return;
        }

        // The copy was accurate until this event.
        let as_of = self.as_of(&path);
        let slot = self.slot(&path);
        slot.confirm_at(as_of);

        // The event may be older than the copy, so it only deletes a node that was created before
        // it.
        if is_deletion
            && let Some(deleted_at) = event.zxid
            && slot.entry.stat().is_some_and(|stat| stat.czxid < deleted_at)
            && let Some(node) = slot.clear(&path)
        {
            // A stale node is read in any case, because the mirror is incomplete until then.
            let is_settled = slot.read_state == ReadState::Idle && !slot.is_stale;
            self.report(CacheChange::Deleted(node), out);
            if is_settled {
                self.remove_slot(&path);
                return;
            }
        }

        // An unknown node may have children that no event reports. This is also true after
        // `NodeCreated`: a server sends this event for a restored `exists` watch of the same
        // session, however long ago the node was created.
        let is_unknown = !is_deletion && !self.slot(&path).entry.is_node();
        if is_unknown && event.kind == EventType::NodeDataChanged && self.phase != Phase::Complete {
            // The write shows that the node already existed, so the mirror is incomplete without
            // it.
            self.mark_stale(&path);
        }

        // A deletion without a zxid may concern any node that a read in flight returns.
        let deleted_at =
            if is_deletion { event.zxid.unwrap_or(Zxid(i64::MAX)) } else { Zxid::ZERO };
        self.schedule_read(&path, is_unknown, deleted_at);
    }

    /// Records that events may have been missed, so each known node is stale until it is read
    /// again. [`reread_stale`](Self::reread_stale) starts the reads.
    pub(super) fn invalidate(&mut self) {
        if self.phase == Phase::Complete {
            self.absent_at = self.absent_at.max(self.processed.zxid);
            self.phase = Phase::Resyncing;
        }
        self.round += 1;

        // The root needs a slot even if it did not exist, because it may have been created.
        let root = Arc::clone(self.reach.root());
        self.slot(&root);

        for slot in self.slots.values_mut() {
            slot.confirm_at(slot.as_of(self.processed.zxid));
            slot.is_stale = true;
            // A read that is in flight was sent before the events were missed.
            if slot.read_state.is_in_flight() {
                slot.schedule_read(true, Zxid::ZERO);
            }
        }
        self.stale_count = self.slots.len();
    }

    /// Queues reads of all nodes that were not read since the last
    /// [`invalidate`](Self::invalidate).
    pub(super) fn reread_stale(&mut self) {
        let stale_slots = self.slots.iter().filter(|(_, slot)| slot.is_stale);
        let stale_paths: Vec<_> = stale_slots.map(|(path, _)| Arc::clone(path)).collect();
        for path in stale_paths {
            if self.slot(&path).read_state == ReadState::Idle {
                self.schedule_read(&path, true, Zxid::ZERO);
            }
        }
    }

    /// Queues a read of a node that was unreadable, and of everything below it. Returns `false` if
    /// the mirror no longer has such a node.
    pub(super) fn reread_unreadable(&mut self, path: &Arc<str>) -> bool {
        let is_unreadable = self.refusal(path).is_some();
        if is_unreadable {
            self.schedule_read(path, true, Zxid::ZERO);
        }
        is_unreadable
    }

    /// Returns the next node to read. [`handle_read`](Self::handle_read) must be called with the
    /// outcome of each read, unless the mirror is [interrupted](Self::interrupt).
    fn next_job(&mut self) -> Option<ReadJob> {
        let path = self.read_queue.pop_front()?;
        if self.read_queue.is_empty() {
            self.read_queue.shrink_to(READ_QUEUE_CAPACITY_KEPT);
        }

        let slot = self.slot(&path);
        let children_requested = slot.read_state.begin();
        // The missed events of a stale node may include the creation of children.
        let needs_children = children_requested || slot.is_stale;
        let cached_stat = slot.trusted_stat();

        let with_children = needs_children && self.reach.reads_children(&path);
        let with_data = self.reach.reads_data();
        Some(ReadJob { path, cached_stat, with_data, with_children, round: self.round })
    }

    /// Processes the outcome of reading a node. `sent_at` is the state of the session when the read
    /// began. The caller must first process all events that arrived before the reply.
    pub(super) fn handle_read(
        &mut self,
        job: &ReadJob,
        outcome: ReadOutcome,
        sent_at: SessionAtRequest,
        out: &mut Vec<CacheChange>,
    ) {
        let path = &job.path;
        let confirmed_at = sent_at.zxid.max(outcome.newest_zxid());
        self.record_reply(SessionAtRequest { zxid: confirmed_at, ..sent_at });

        // A read that began before the last invalidation leaves the node stale.
        if job.round == self.round {
            self.clear_stale(path);
        }

        let slot = self.slot(path);
        let reread = slot.finish_read();
        match outcome {
            ReadOutcome::Unchanged => slot.confirm_at(confirmed_at),
            ReadOutcome::Missing => {
                slot.confirm_at(confirmed_at);
                if reread.is_some() {
                    // The node may have been recreated since, with new nodes below it.
                    self.remove_and_reread_descendants(path, out);
                } else {
                    self.remove_subtree(path, out);
                }
            }
            ReadOutcome::Refused { error, children } => {
                slot.confirm_at(confirmed_at);
                if let Some(node) = slot.mark_refused(path, error) {
                    self.report(CacheChange::Deleted(node), out);
                }
                if let Some(children) = children {
                    self.compare_children(path, &children);
                }
            }
            ReadOutcome::Node { stat, data, children } => {
                let should_store = match reread {
                    None => true,
                    // The node has changed again. The outcome is still stored if it is progress:
                    // otherwise a node that changes all the time would never be updated.
                    Some(reread) => slot.is_superseded_by(&stat, data.is_some(), reread.deleted_at),
                };
                if should_store {
                    slot.confirm_at(confirmed_at);
                    self.update(path, stat, data, out);
                } else if slot.has_data_of(&stat) {
                    slot.confirm_at(confirmed_at);
                }
                if let Some(children) = children {
                    self.compare_children(path, &children);
                }
            }
        }

        if let Some(reread) = reread {
            self.schedule_read(path, reread.with_children, Zxid::ZERO);
        }
        self.check_complete(out);
    }

    /// Records a reply to a request that the session sent in the state `sent_at`. The mirror is
    /// then up to date with what the session had seen in that state.
    ///
    /// The caller must first process all events that arrived before the reply. They include the
    /// events of all transactions up to that state, and the gap at the start of the connection.
    pub(super) fn record_reply(&mut self, sent_at: SessionAtRequest) {
        self.processed.zxid = self.processed.zxid.max(sent_at.zxid);
        self.processed.connection = self.processed.connection.max(sent_at.connection);
    }

    /// Returns the copy of a node, if there is one.
    pub(super) fn get(&self, path: &str) -> Option<Arc<CachedNode>> {
        let (path, slot) = self.slots.get_key_value(path)?;
        if !self.reach.covers(path) {
            return None;
        }
        slot.entry.node(path)
    }

    /// Returns why a node cannot be read, if it exists and cannot be read.
    pub(super) fn refusal(&self, path: &str) -> Option<&Error> {
        self.slots.get(path)?.entry.refusal()
    }

    /// Returns the paths of nodes that exist but cannot be read.
    pub(super) fn unreadable_paths(&self) -> impl Iterator<Item = &Arc<str>> {
        let unreadable = self.slots.iter().filter(|(_, slot)| slot.entry.refusal().is_some());
        unreadable.map(|(path, _)| path).filter(|path| self.reach.covers(path))
    }

    /// Returns the copies of all nodes, parents before children.
    pub(super) fn nodes(&self) -> impl Iterator<Item = Arc<CachedNode>> {
        let covered = self.slots.iter().filter(|(path, _)| self.reach.covers(path));
        covered.filter_map(|(path, slot)| slot.entry.node(path))
    }

    /// Returns the number of nodes in the mirror, including those that are being read for the first
    /// time.
    pub(super) fn len(&self) -> usize {
        // A cache of children has a slot for their parent, which does not belong to the cache.
        let root = self.reach.root();
        let has_extra_slot = !self.reach.covers(root) && self.slots.contains_key(root);
        self.slots.len() - usize::from(has_extra_slot)
    }

    /// Returns whether the mirror has ever been complete.
    pub(super) fn is_filled(&self) -> bool {
        self.phase != Phase::Filling
    }

    /// Returns how recent the copy of a path is: the node matched the copy as of this zxid or a
    /// later one.
    pub(super) fn as_of(&self, path: &str) -> Zxid {
        match self.slots.get(path) {
            Some(slot) => slot.as_of(self.processed.zxid),
            None => self.absent_as_of(),
        }
    }

    /// Returns whether the mirror is complete and follows all changes, given that `connection` is
    /// the current one.
    pub(super) fn is_complete_on(&self, connection: Connection) -> bool {
        self.complete_on() == Some(connection)
    }

    /// Returns the connection on which the mirror is complete, if it is.
    pub(super) fn complete_on(&self) -> Option<Connection> {
        (self.phase == Phase::Complete).then_some(self.processed.connection)
    }

    /// Returns the same as [`as_of`](Self::as_of), if the copy of this node is certainly up to
    /// date: the mirror is [complete](Self::is_complete_on), and the node is neither being read nor
    /// unreadable.
    pub(super) fn settled_as_of(&self, path: &str, connection: Connection) -> Option<Zxid> {
        if !self.is_complete_on(connection) {
            return None;
        }
        if let Some(slot) = self.slots.get(path)
            && (slot.read_state != ReadState::Idle || slot.entry.refusal().is_some())
        {
            return None;
        }
        Some(self.as_of(path))
    }

    /// Returns the number of copies, if the mirror is complete and no node is being read.
    pub(super) fn settled_len(&self, connection: Connection) -> Option<usize> {
        let is_idle = self.slots.values().all(|slot| slot.read_state == ReadState::Idle);
        if !is_idle || !self.is_complete_on(connection) {
            return None;
        }
        Some(self.len() - self.unreadable_paths().count())
    }

    /// Returns the same as [`as_of`](Self::as_of) for all paths without a slot.
    fn absent_as_of(&self) -> Zxid {
        match self.phase {
            Phase::Complete => self.absent_at.max(self.processed.zxid),
            Phase::Filling | Phase::Resyncing => self.absent_at,
        }
    }

    /// Marks the mirror as complete if no stale node is left, and reports the transition.
    fn check_complete(&mut self, out: &mut Vec<CacheChange>) {
        if self.stale_count > 0 {
            return;
        }

        self.sessions.reset_errors();
        match self.phase {
            Phase::Filling => out.push(CacheChange::Filled),
            Phase::Resyncing => out.push(CacheChange::Resynced),
            Phase::Complete => {}
        }
        self.phase = Phase::Complete;
    }

    /// Returns the slot of a path. Creates an empty slot if there is none.
    fn slot(&mut self, path: &Arc<str>) -> &mut Slot {
        let confirmed_at = self.absent_as_of();
        self.slots
            .entry(Arc::clone(path))
            .or_insert_with(|| Slot { confirmed_at, ..Slot::default() })
    }

    /// Removes the slot of a path, with the copy of its node.
    fn remove_slot(&mut self, path: &str) {
        let Some(slot) = self.slots.remove(path) else { return };
        if slot.is_stale {
            self.stale_count -= 1;
        }
    }

    /// Keeps the mirror incomplete until this node was read.
    fn mark_stale(&mut self, path: &Arc<str>) {
        let slot = self.slot(path);
        if !slot.is_stale {
            slot.is_stale = true;
            self.stale_count += 1;
        }
    }

    /// Records that the mirror no longer needs this node to become complete.
    fn clear_stale(&mut self, path: &Arc<str>) {
        let slot = self.slot(path);
        if slot.is_stale {
            slot.is_stale = false;
            self.stale_count -= 1;
        }
    }

    /// Queues a read of a node. If a read is already in flight, the node is read again afterwards.
    fn schedule_read(&mut self, path: &Arc<str>, with_children: bool, deleted_at: Zxid) {
        let slot = self.slot(path);
        let was_idle = slot.read_state == ReadState::Idle;
        slot.schedule_read(with_children, deleted_at);
        if was_idle {
            self.read_queue.push_back(Arc::clone(path));
        }
    }

    /// Stores a new copy of a node, and reports how it differs from the previous one. `data` is
    /// `None` if it has not changed.
    fn update(
        &mut self,
        path: &Arc<str>,
        stat: Stat,
        data: Option<Box<[u8]>>,
        out: &mut Vec<CacheChange>,
    ) {
        let slot = self.slot(path);
        let before = slot.entry.node(path);
        let data = match (data, &before) {
            (Some(data), _) => data,
            (None, Some(before)) => before.data.clone(),
            (None, None) => {
                // The copy was removed after the read was sent. If the node exists again, its data
                // is needed.
                self.schedule_read(path, true, Zxid::ZERO);
                return;
            }
        };
        let after = Arc::new(CachedNode { path: Arc::clone(path), stat, data });
        slot.store(&after);

        let Some(before) = before else {
            self.report(CacheChange::Created(after), out);
            return;
        };
        // A recreated node may have the same version (CURATOR-391). If the ensemble has lost
        // transactions, the same zxid may belong to another change.
        if creation_id(&before.stat) != creation_id(&after.stat) {
            self.report(CacheChange::Deleted(before), out);
            self.report(CacheChange::Created(after), out);
        } else if write_id(&before.stat) != write_id(&after.stat) || before.data != after.data {
            self.report(CacheChange::Changed { before, after }, out);
        }
    }

    /// Removes the copy of a node that was deleted at some time before its last event. Nodes below
    /// it may have been created since, so they are read.
    fn remove_and_reread_descendants(&mut self, path: &Arc<str>, out: &mut Vec<CacheChange>) {
        let descendants: Vec<Arc<str>> = self.descendants(path).cloned().collect();
        for descendant in descendants {
            self.schedule_read(&descendant, true, Zxid::ZERO);
        }

        if let Some(node) = self.slot(path).clear(path) {
            self.report(CacheChange::Deleted(node), out);
        }
    }

    /// Removes the copies of a node and of everything below it, children before their parents.
    /// Appends the changes to `out`.
    fn remove_subtree(&mut self, path: &Arc<str>, out: &mut Vec<CacheChange>) {
        let descendants: Vec<Arc<str>> = self.descendants(path).cloned().collect();
        for path in descendants.iter().rev().chain([path]) {
            let slot = self.slot(path);
            let node = slot.clear(path);
            if slot.read_state.is_in_flight() {
                // The reply may still show the deleted node.
                slot.schedule_read(true, Zxid(i64::MAX));
            } else if slot.read_state == ReadState::Idle {
                self.remove_slot(path);
            }

            if let Some(node) = node {
                self.report(CacheChange::Deleted(node), out);
            }
        }
    }

    /// Returns the known paths below a path, in sorted order.
    fn descendants<'a>(&'a self, path: &str) -> impl Iterator<Item = &'a Arc<str>> + use<'a> {
        let prefix = format!("{}/", path.trim_end_matches('/'));
        let range = (Bound::Included(prefix.as_str()), Bound::Unbounded);
        let paths = self.slots.range::<str, _>(range).map(|(path, _)| path);
        paths.take_while(move |path| path.starts_with(&prefix))
    }

    /// Appends a change to `out`, unless its node does not belong to the cache.
    fn report(&self, change: CacheChange, out: &mut Vec<CacheChange>) {
        if change.node().is_none_or(|node| self.reach.covers(&node.path)) {
            out.push(change);
        }
    }
}

/// Returns what distinguishes a node from other nodes at the same path. The `czxid` alone does not,
/// because servers that were restored or wiped use it again for other changes.
fn creation_id(stat: &Stat) -> (Zxid, i64) {
    (stat.czxid, stat.ctime)
}

/// Returns what distinguishes the most recent write of a node's data from all others.
fn write_id(stat: &Stat) -> (Zxid, i64, Version, i32) {
    (stat.mzxid, stat.mtime, stat.version, stat.data_length)
}

#[cfg(test)]
mod tests;
