//! `Mirror`: the copies of a cache's nodes. It processes watch events and the results of reads, and
//! decides which node is read next.
//!
//! This file does no I/O. A watch event says that a node has changed, but does not contain the new
//! data, so the node is read after each event. If another event arrives during the read, the node
//! is read once more.
//!
//! The mirror is complete once each node was read after the most recent moment at which events may
//! have been missed. The mirror can be complete while reads are under way, because nodes that
//! change all the time are always being read.

mod children;
mod entry;
mod interruption;
mod node_read;
mod read_scheduler;
mod scope;
mod slot;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use znode::{Error, EventType, Stat, Version, WatchedEvent, Zxid};

use self::interruption::SessionHistory;
pub(super) use self::interruption::{AfterError, Cause, Interruption};
pub(super) use self::node_read::{Answer, Ask, Job, ReadOutcome};
pub(super) use self::read_scheduler::{FinishedRead, ReadScheduler, Request, ScheduledRead};
pub(super) use self::scope::{PathFilter, Reach, Scope};
use self::slot::{ReadState, Slot};
use super::cached_node::CachedNode;
use super::changes::CacheChange;

/// The number of paths for which the queue of reads keeps memory when it is empty. The queue can
/// become much larger, because it contains the paths of all nodes while the mirror is filled.
const WAITING_KEPT: usize = 1024;

/// The copies of all nodes that belong to a cache, and what is known about how old they are.
#[derive(Debug)]
pub(super) struct Mirror {
    reach: Arc<Reach>,
    slots: BTreeMap<Arc<str>, Slot>,
    /// The paths of the nodes that have to be read, in order.
    waiting: VecDeque<Arc<str>>,
    /// How often events may have been missed so far.
    round: u64,
    /// The number of nodes that must be seen before the mirror is complete.
    stale_count: usize,
    phase: Phase,
    /// The newest state of the session that an answer has shown. All events up to the transaction
    /// of this state were processed.
    processed: SessionAtRequest,
    /// While the mirror is not complete, a path without a slot had no node after this transaction,
    /// or after a later one.
    absent_at: Zxid,
    sessions: SessionHistory,
}

/// The state of a session at the time when it sent a request.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SessionAtRequest {
    /// The newest transaction that the session had seen.
    pub(super) zxid: Zxid,
    pub(super) connection: Connection,
}

/// One connection of a session to a server. A later connection is greater, even if it belongs to
/// another session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Connection {
    /// The generation of the session: the number of sessions that the supervisor had before it.
    pub(super) session: u64,
    /// The number of states that the session had before. Each connection has a state of its own.
    pub(super) state: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The mirror has never been complete.
    Filling,
    /// Events may have been missed since the mirror was complete.
    Checking,
    /// The mirror is complete: each node was read after the most recent moment at which events may
    /// have been missed.
    Whole,
}

impl Mirror {
    /// Creates an empty mirror. [`reread_stale`](Self::reread_stale) starts to fill it.
    pub(super) fn new(reach: Arc<Reach>) -> Self {
        let mut mirror = Self {
            reach,
            slots: BTreeMap::new(),
            waiting: VecDeque::new(),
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
    pub(super) fn event(&mut self, event: &WatchedEvent, out: &mut Vec<CacheChange>) {
        let is_gone = event.kind == EventType::NodeDeleted;
        let is_of_children = event.kind == EventType::NodeChildrenChanged;
        if is_of_children || !self.reach.reads(&event.path) {
            return;
        }
        let path: Arc<str> = event.path.as_str().into();
        if is_gone && !self.slots.contains_key(&path) {
            return;
        }
        // Until this event, the node was as the copy holds it.
        let as_of = self.as_of(&path);
        let slot = self.slot(&path);
        slot.confirm_at(as_of);
        // The event may be older than the copy. It deletes the node only if the node was created
        // before.
        let gone = event.zxid.filter(|_| is_gone);
        let was_it = |stat: Stat| gone.is_some_and(|zxid| stat.czxid < zxid);
        if slot.held.stat().is_some_and(was_it)
            && let Some(node) = slot.clear(&path)
        {
            // If the node must be seen before the copy is whole, it is read in any case.
            let is_settled = slot.reading == ReadState::Not && !slot.is_stale;
            self.report(CacheChange::Deleted(node), out);
            if is_settled {
                return self.forget(&path);
            }
        }
        // An unknown node may have children that no event reports. This is also true after
        // `NodeCreated`: a server sends this event for a restored `exists` watch of the same
        // session, however long ago the node was created.
        let is_unknown = !is_gone && !self.slot(&path).held.is_node();
        if is_unknown && event.kind == EventType::NodeDataChanged && self.phase != Phase::Whole {
            self.mark_stale(&path);
        }
        let deleted_at = if is_gone { event.zxid.unwrap_or(Zxid(i64::MAX)) } else { Zxid::ZERO };
        self.schedule_read(&path, is_unknown, deleted_at);
    }

    /// Records that events may have been missed, so each known node must be seen again.
    /// [`reread_stale`](Self::reread_stale) starts the reads.
    pub(super) fn invalidate(&mut self) {
        if self.phase == Phase::Whole {
            self.absent_at = self.absent_at.max(self.processed.zxid);
            self.phase = Phase::Checking;
        }
        self.round += 1;
        let root = Arc::clone(self.reach.root());
        self.slot(&root);
        for slot in self.slots.values_mut() {
            slot.confirm_at(slot.as_of(self.processed.zxid));
            slot.is_stale = true;
            // A read that is under way was sent before the events were missed.
            if slot.reading.is_under_way() {
                slot.schedule_read(true, Zxid::ZERO);
            }
        }
        self.stale_count = self.slots.len();
    }

    /// Queues reads of all nodes that were not seen since [`invalidate`](Self::invalidate) was called.
    pub(super) fn reread_stale(&mut self) {
        let stale_count = self.slots.iter().filter(|(_, slot)| slot.is_stale);
        for path in stale_count.map(|(path, _)| Arc::clone(path)).collect::<Vec<_>>() {
            if self.slot(&path).reading == ReadState::Not {
                self.schedule_read(&path, true, Zxid::ZERO);
            }
        }
    }

    /// Returns the next node to read. [`answered`](Self::answered) must be called with the result
    /// of each read, unless the mirror is [interrupted](Self::interrupt).
    fn next_job(&mut self) -> Option<Job> {
        let path = self.waiting.pop_front()?;
        if self.waiting.is_empty() {
            self.waiting.shrink_to(WAITING_KEPT);
        }
        let round = self.round;
        let slot = self.slot(&path);
        let with_children = slot.reading.ask() || slot.is_stale;
        let known = slot.known();
        let with_children = with_children && self.reach.reads_children(&path);
        Some(Job { path, known, with_data: self.reach.reads_data(), with_children, round })
    }

    /// Processes the result of reading a node. `asked` is the state of the session when the read
    /// began. Events that have arrived before the answer must have been processed before.
    pub(super) fn answered(
        &mut self,
        job: &Job,
        seen: ReadOutcome,
        asked: SessionAtRequest,
        out: &mut Vec<CacheChange>,
    ) {
        let path = Arc::clone(&job.path);
        let is_of_round = job.round == self.round;
        let confirmed_at = asked.zxid.max(seen.newest());
        self.note_answer(SessionAtRequest { zxid: confirmed_at, ..asked });
        let slot = self.slot(&path);
        let is_paid = is_of_round && std::mem::take(&mut slot.is_stale);
        let again = slot.done();
        self.stale_count -= usize::from(is_paid);
        match seen {
            ReadOutcome::Same => self.slot(&path).confirm_at(confirmed_at),
            ReadOutcome::Missing => {
                self.slot(&path).confirm_at(confirmed_at);
                match again {
                    Some(_) => self.remove_old(&path, out),
                    None => self.remove(&path, out),
                }
            }
            ReadOutcome::Refused { error, children } => {
                let slot = self.slot(&path);
                slot.confirm_at(confirmed_at);
                if let Some(node) = slot.refuse(&path, error) {
                    self.report(CacheChange::Deleted(node), out);
                }
                if let Some(children) = children {
                    self.compare_children(&path, &children);
                }
            }
            ReadOutcome::Node { stat, data, children } => {
                let slot = self.slot(&path);
                if again.is_none_or(|again| slot.is_newer(&stat, data.is_some(), again.deleted_at))
                {
                    slot.confirm_at(confirmed_at);
                    self.update(&path, stat, data, out);
                } else if slot.has(&stat) {
                    slot.confirm_at(confirmed_at);
                }
                if let Some(children) = children {
                    self.compare_children(&path, &children);
                }
            }
        }
        if let Some(again) = again {
            self.schedule_read(&path, again.with_children, Zxid::ZERO);
        }
        self.settle(out);
    }

    /// Records that a request was answered, so the mirror is up to date with what the session had
    /// seen when it sent the request; `asked` is the state of the session at that time. Events that
    /// have arrived before the answer must have been processed before. They include the events of
    /// all transactions up to that state, and the gap at the start of the connection.
    pub(super) fn note_answer(&mut self, asked: SessionAtRequest) {
        self.processed.zxid = self.processed.zxid.max(asked.zxid);
        self.processed.connection = self.processed.connection.max(asked.connection);
    }

    /// Returns the copy of a node, if there is one.
    pub(super) fn get(&self, path: &str) -> Option<Arc<CachedNode>> {
        let (path, slot) = self.slots.get_key_value(path).filter(|_| self.reach.covers(path))?;
        slot.held.node(path)
    }

    /// Returns why a node cannot be read, if it exists and cannot be read.
    pub(super) fn refusal(&self, path: &str) -> Option<&Error> {
        self.slots.get(path)?.held.refusal()
    }

    /// Returns the paths of nodes that exist but cannot be read.
    pub(super) fn hidden(&self) -> impl Iterator<Item = &Arc<str>> {
        let hidden = self.slots.iter().filter(|(_, slot)| slot.held.refusal().is_some());
        hidden.map(|(path, _)| path).filter(|path| self.reach.covers(path))
    }

    /// Returns the copies of all nodes, parents before children.
    pub(super) fn nodes(&self) -> impl Iterator<Item = Arc<CachedNode>> {
        let held = self.slots.iter().filter(|(path, _)| self.reach.covers(path));
        held.filter_map(|(path, slot)| slot.held.node(path))
    }

    /// Returns the number of nodes in the mirror, including those that are being read for the first
    /// time.
    pub(super) fn len(&self) -> usize {
        let root = self.reach.root();
        let is_beside = !self.reach.covers(root) && self.slots.contains_key(root);
        self.slots.len() - usize::from(is_beside)
    }

    /// Returns whether the mirror has ever been complete.
    pub(super) fn is_filled(&self) -> bool {
        self.phase != Phase::Filling
    }

    /// Returns a transaction that shows how old the copy of a path is: after this transaction, or
    /// after a later one, the node was in the state of the copy.
    pub(super) fn as_of(&self, path: &str) -> Zxid {
        match self.slots.get(path) {
            Some(slot) => slot.as_of(self.processed.zxid),
            None => self.absent_as_of(),
        }
    }

    /// Returns whether the mirror is complete and follows all changes, if `connection` is the
    /// present one.
    pub(super) fn is_followed(&self, connection: Connection) -> bool {
        self.followed_on() == Some(connection)
    }

    /// Returns the connection on which the mirror is complete, if it is.
    pub(super) fn followed_on(&self) -> Option<Connection> {
        (self.phase == Phase::Whole).then_some(self.processed.connection)
    }

    /// Returns the same as [`as_of`](Self::as_of), if the copy of this node is certainly up to
    /// date: the mirror [follows](Self::is_followed) all changes, and the node is not being read.
    pub(super) fn settled(&self, path: &str, connection: Connection) -> Option<Zxid> {
        let is_unsure =
            |slot: &Slot| slot.reading != ReadState::Not || slot.held.refusal().is_some();
        let is_unsure = self.slots.get(path).is_some_and(is_unsure);
        (self.is_followed(connection) && !is_unsure).then(|| self.as_of(path))
    }

    /// Returns the number of copies, if the mirror follows all changes and no node is being read.
    pub(super) fn settled_len(&self, connection: Connection) -> Option<usize> {
        let is_idle = self.slots.values().all(|slot| slot.reading == ReadState::Not);
        (is_idle && self.is_followed(connection)).then(|| self.len() - self.hidden().count())
    }

    /// Returns the same as [`as_of`](Self::as_of) for all paths without a slot.
    fn absent_as_of(&self) -> Zxid {
        match self.phase {
            Phase::Whole => self.absent_at.max(self.processed.zxid),
            Phase::Filling | Phase::Checking => self.absent_at,
        }
    }

    fn settle(&mut self, out: &mut Vec<CacheChange>) {
        if self.stale_count > 0 {
            return;
        }
        self.sessions.recover();
        match std::mem::replace(&mut self.phase, Phase::Whole) {
            Phase::Filling => out.push(CacheChange::Filled),
            Phase::Checking => out.push(CacheChange::Resynced),
            Phase::Whole => {}
        }
    }

    /// Returns the slot of a path, with the copy of its node. Creates an empty slot if there is
    /// none.
    fn slot(&mut self, path: &Arc<str>) -> &mut Slot {
        let confirmed_at = self.absent_as_of();
        self.slots
            .entry(Arc::clone(path))
            .or_insert_with(|| Slot { confirmed_at, ..Slot::default() })
    }

    /// Removes the slot of a path, with the copy of its node.
    fn forget(&mut self, path: &str) {
        if self.slots.remove(path).is_some_and(|slot| slot.is_stale) {
            self.stale_count -= 1;
        }
    }

    /// Makes the mirror incomplete until this node was seen.
    fn mark_stale(&mut self, path: &Arc<str>) {
        let slot = self.slot(path);
        if !std::mem::replace(&mut slot.is_stale, true) {
            self.stale_count += 1;
        }
    }

    /// Queues a read of a node. If the node is already being read, it is read again afterwards.
    fn schedule_read(&mut self, path: &Arc<str>, with_children: bool, deleted_at: Zxid) {
        let slot = self.slot(path);
        let is_new = slot.reading == ReadState::Not;
        slot.schedule_read(with_children, deleted_at);
        if is_new {
            self.waiting.push_back(Arc::clone(path));
        }
    }

    fn update(
        &mut self,
        path: &Arc<str>,
        stat: Stat,
        data: Option<Box<[u8]>>,
        out: &mut Vec<CacheChange>,
    ) {
        let slot = self.slot(path);
        let before = slot.held.node(path);
        let data = match (data, &before) {
            (Some(data), _) => data,
            (None, Some(before)) => before.data.clone(),
            // The node was removed from the copy after the read was sent. If it exists again, its
            // data is needed.
            (None, None) => return self.schedule_read(path, true, Zxid::ZERO),
        };
        let after = Arc::new(CachedNode { path: Arc::clone(path), stat, data });
        slot.hold(&after);
        match before {
            None => self.report(CacheChange::Created(after), out),
            // A recreated node may have the same version (CURATOR-391). If the ensemble has lost
            // transactions, the same transaction id may belong to another change.
            Some(before) if created(&before.stat) != created(&after.stat) => {
                self.report(CacheChange::Deleted(before), out);
                self.report(CacheChange::Created(after), out);
            }
            Some(before)
                if written(&before.stat) != written(&after.stat) || before.data != after.data =>
            {
                self.report(CacheChange::Changed { before, after }, out);
            }
            Some(_) => {}
        }
    }

    /// Removes the copy of a node that has been deleted at some time before its last event. Nodes
    /// below it may have been created since, so they are read.
    fn remove_old(&mut self, path: &Arc<str>, out: &mut Vec<CacheChange>) {
        for below in self.below(path).cloned().collect::<Vec<_>>() {
            self.schedule_read(&below, true, Zxid::ZERO);
        }
        if let Some(node) = self.slot(path).clear(path) {
            self.report(CacheChange::Deleted(node), out);
        }
    }

    /// Removes the copies of a node and of everything below it. Appends the changes to `out`.
    fn remove(&mut self, path: &Arc<str>, out: &mut Vec<CacheChange>) {
        let gone: Vec<Arc<str>> = self.below(path).cloned().collect();
        for path in gone.iter().rev().chain([path]) {
            let slot = self.slot(path);
            let node = slot.clear(path);
            if slot.reading.is_under_way() {
                // The answer may still show the deleted node.
                slot.schedule_read(true, Zxid(i64::MAX));
            } else if slot.reading == ReadState::Not {
                self.forget(path);
            }
            if let Some(node) = node {
                self.report(CacheChange::Deleted(node), out);
            }
        }
    }

    /// Returns the known paths below a path, in sorted order.
    fn below<'a>(&'a self, path: &str) -> impl Iterator<Item = &'a Arc<str>> + use<'a> {
        let below = format!("{}/", path.trim_end_matches('/'));
        let from = (Bound::Included(below.as_str()), Bound::Unbounded);
        let paths = self.slots.range::<str, _>(from).map(|(path, _)| path);
        paths.take_while(move |path| path.starts_with(&below))
    }

    fn report(&self, change: CacheChange, out: &mut Vec<CacheChange>) {
        if change.node().is_none_or(|node| self.reach.covers(&node.path)) {
            out.push(change);
        }
    }
}

/// Returns when a node was created. This distinguishes it from other nodes at the same path. The
/// transaction alone does not: servers that were restored or wiped use its id for other changes.
fn created(stat: &Stat) -> (Zxid, i64) {
    (stat.czxid, stat.ctime)
}

/// Returns what distinguishes the most recent write of a node's data from all others.
fn written(stat: &Stat) -> (Zxid, i64, Version, i32) {
    (stat.mzxid, stat.mtime, stat.version, stat.data_length)
}

#[cfg(test)]
mod tests;
