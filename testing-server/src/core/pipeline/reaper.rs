//! The reaper: deletes containers whose last child was deleted, and nodes whose time to live has
//! passed.

use std::collections::VecDeque;
use std::time::Duration;

use znode::__private::proto::{SessionId, Xid};
use znode::Moment;

use super::sequence::{EpochExhausted, Sequencer};
use super::txn::Change;
use crate::core::Replica;
use crate::core::outbox::Outbox;
use crate::core::tree::containers::OwnerKind;
use crate::core::tree::node::DataNode;

/// The minimum length of a jump of the wall clock that the reaper takes into account, in
/// milliseconds. A shorter one makes no difference for times to live.
const JUMP_MS_MIN: i64 = 1000;

/// A jump of the wall clock: it was set forward, or the machine was suspended.
#[derive(Debug, Clone, Copy)]
struct Jump {
    /// The wall clock time before the jump, in milliseconds since 1970.
    from_ms: i64,
    by_ms: i64,
}

/// The state of the reaper.
#[derive(Debug)]
pub(crate) struct Reaper {
    /// The time of the next search for nodes to delete.
    next_search: Moment,
    /// The paths of the nodes that the previous search has found and that are not deleted yet.
    found: VecDeque<Box<[u8]>>,
    /// The earliest time at which the first of these nodes may be deleted.
    next_deletion: Moment,
    /// The last jump of the wall clock, if there was one.
    jump: Option<Jump>,
}

impl Reaper {
    /// Creates a reaper that searches for the first time when `interval` has passed.
    pub(crate) fn new(interval: Duration) -> Self {
        Self {
            next_search: next_multiple(Moment::START, interval),
            found: VecDeque::new(),
            next_deletion: Moment::START,
            jump: None,
        }
    }

    /// Takes into account that the wall clock was corrected.
    pub(crate) fn clock_corrected(&mut self, from_ms: i64, to_ms: i64) {
        let by_ms = to_ms.saturating_sub(from_ms);
        if by_ms >= JUMP_MS_MIN {
            self.jump = Some(Jump { from_ms, by_ms });
        }
    }

    /// Returns how many milliseconds have passed since a node was written at `mtime_ms`.
    ///
    /// A jump of the wall clock after that does not count. Either no time has passed, or clients
    /// could not renew the node, because the server was suspended. Apache's server counts the jump,
    /// so it can delete nodes that are still in use.
    fn elapsed_ms(&self, mtime_ms: i64, wall_ms: i64) -> i64 {
        let jump = self.jump.filter(|jump| mtime_ms <= jump.from_ms);
        wall_ms.saturating_sub(mtime_ms).saturating_sub(jump.map_or(0, |jump| jump.by_ms))
    }
}

#[cfg(feature = "simulation")]
impl crate::core::ServerCore {
    /// Deletes any node without children, for the operator of a simulation. The transaction belongs
    /// to no session. Returns `false` if this server is not the leader.
    pub(crate) fn delete_as_operator(
        &mut self,
        now: Moment,
        path: &[u8],
        out: &mut Outbox,
    ) -> bool {
        self.replica.now = now;
        let crate::core::role::Route::Sequence(mut sequencer) = self.route() else { return false };

        let zxid = sequencer.replica.next_zxid();
        let deleted = sequencer.preparer(SessionId::NONE, zxid, &[]).delete_as_operator(path);
        let change = deleted.unwrap_or_else(Change::Error);
        let txn = sequencer.transaction(zxid, SessionId::NONE, change);
        let outcome = sequencer.append(None, Xid(0), txn, out);

        out.writes.forced.push(zxid);
        self.step_down_if_exhausted(outcome, out);
        true
    }
}

impl Sequencer<'_> {
    /// Searches for nodes to delete at every multiple of the interval, and deletes them one at a
    /// time. The rate is limited, since many deletions at once would delay all clients.
    pub(crate) fn reap(&mut self, now: Moment, out: &mut Outbox) -> Result<(), EpochExhausted> {
        if !self.is_ordering_writes() {
            return Ok(());
        }

        if self.replica.reaper.found.is_empty() && now >= self.replica.reaper.next_search {
            self.replica.search_for_reapable(now);
        }

        let per_minute_max = self.replica.settings.rules.containers_per_minute_max.max(1);
        let spacing = Duration::from_secs(60) / per_minute_max;
        while now >= self.replica.reaper.next_deletion
            && let Some(path) = self.replica.reaper.found.pop_front()
        {
            // Check again, since the node may be in use again or may have been replaced by another
            // node.
            let wall_ms = self.replica.wall_ms(now);
            let node = self.replica.tree.lookup(&path).map(|id| self.replica.tree.at(id));
            if node.is_some_and(|node| self.replica.is_candidate(node, wall_ms)) {
                self.replica.reaper.next_deletion += spacing;
                self.delete_container(&path, out)?;
            }
        }
        Ok(())
    }

    /// Deletes a node with a transaction that belongs to no session. If a child was created in the
    /// meantime, the transaction fails and changes nothing.
    fn delete_container(&mut self, path: &[u8], out: &mut Outbox) -> Result<(), EpochExhausted> {
        let zxid = self.replica.next_zxid();
        let deleted = self.preparer(SessionId::NONE, zxid, &[]).delete_container(path);
        let change = deleted.unwrap_or_else(Change::Error);

        let txn = self.transaction(zxid, SessionId::NONE, change);
        self.append(None, Xid(0), txn, out)
    }
}

impl Replica {
    /// Returns the time at which the server must call [`reap`](Sequencer::reap) again. This is
    /// never if there are no containers and no nodes with a time to live.
    pub(crate) fn reaper_deadline(&self) -> Moment {
        if !self.reaper.found.is_empty() {
            self.reaper.next_deletion
        } else if self.tree.reapable_nodes().next().is_some() {
            self.reaper.next_search
        } else {
            Moment::NEVER
        }
    }

    /// Lists the nodes that can be deleted now, and schedules the next search.
    fn search_for_reapable(&mut self, now: Moment) {
        self.reaper.next_search = next_multiple(now, self.settings.rules.container_check_interval);
        self.reaper.next_deletion = now;

        let wall_ms = self.wall_ms(now);
        let nodes = self.tree.reapable_nodes().map(|id| self.tree.at(id));
        let candidates = nodes.filter(|node| self.is_candidate(node, wall_ms));
        self.reaper.found = candidates.map(|node| node.image.path().into()).collect();
    }

    /// Returns whether the reaper may delete a node. A container is deleted only if it had a child,
    /// since it may be new otherwise. A setting can limit the lifetime of containers that never had
    /// a child. The time to live of a node starts with the last write to its data. Changes of its
    /// children do not extend it.
    fn is_candidate(&self, node: &DataNode, wall_ms: i64) -> bool {
        if !node.children().is_empty() {
            return false;
        }

        let elapsed_ms = self.reaper.elapsed_ms(node.mtime_ms(), wall_ms);
        match OwnerKind::of(node.owner) {
            OwnerKind::Container if node.cversion > 0 => true,
            OwnerKind::Container => {
                let unused_max = self.settings.rules.container_never_used_max;
                unused_max.is_some_and(|max| i128::from(elapsed_ms) > max.as_millis().cast_signed())
            }
            OwnerKind::Ttl(ttl_ms) => elapsed_ms > ttl_ms,
            _ => false,
        }
    }
}

/// Returns the first multiple of `interval` that is later than `now`.
fn next_multiple(now: Moment, interval: Duration) -> Moment {
    let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX).max(1);
    let next_ms = (now.as_millis() / interval_ms).saturating_add(1).saturating_mul(interval_ms);
    Moment::START + Duration::from_millis(next_ms)
}
