//! What has really happened: the data that the servers have committed, and the injected faults.
//! Reading it takes no time and sends nothing, so it does not change a run.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use znode::{SessionId, Zxid};
use znode_testing::__private::{era, take_writes_of};
use znode_testing::{Fault, NodeView, TestingServer, World};

use super::history::History;
use super::locked;

#[derive(Debug)]
pub(super) struct GroundTruth {
    world: World,
    /// How often the ensemble was wiped or restored before the run. Zxids repeat in each era.
    pub(super) era: usize,
    /// The era and the zxid of the newest transaction that is known to be committed.
    newest_committed: Mutex<(usize, Zxid)>,
    history: Mutex<Arc<History>>,
    /// The nodes that the [operator](super::operator) has tried to delete.
    operator_deletions: Mutex<Vec<String>>,
    /// The node below which the operator has forbidden deletions, and until when.
    deletion_ban: Mutex<Option<(String, Duration)>>,
}

/// The newest committed state of the ensemble.
#[derive(Debug)]
pub(super) struct Committed<'a> {
    server: &'a TestingServer,
    pub(super) zxid: Zxid,
}

impl GroundTruth {
    pub(super) fn new(world: World) -> Self {
        let (era, restored) = era(&world);
        let truth = Self {
            world,
            era,
            newest_committed: Mutex::default(),
            history: Mutex::new(Arc::new(History::new(restored))),
            operator_deletions: Mutex::default(),
            deletion_ban: Mutex::default(),
        };
        // The first call starts the recording of writes.
        truth.history();
        truth
    }

    /// Takes over the operator's deletions whose effects are in the restored data.
    pub(super) fn inherit_deletions(&self, previous: &Self) {
        let mut history = locked(&self.history);
        let mut deletions = previous.history().forced_deletions.clone();
        deletions.retain(|(zxid, _)| *zxid <= history.restored);
        Arc::make_mut(&mut history).forced_deletions.extend(deletions);
    }

    /// Records that the operator is about to delete these nodes.
    pub(super) fn record_deletions(&self, paths: &[String]) {
        locked(&self.operator_deletions).extend_from_slice(paths);
    }

    /// Records that the children of `parent` may not be deleted, until the time `end`.
    pub(super) fn record_deletion_ban(&self, parent: &str, end: Duration) {
        *locked(&self.deletion_ban) = Some((parent.to_owned(), end));
    }

    /// Returns whether the children of `parent` could not be deleted at `time` or later.
    pub(super) fn had_deletion_ban(&self, parent: &str, time: Duration) -> bool {
        let ban = locked(&self.deletion_ban);
        ban.as_ref().is_some_and(|(path, end)| path == parent && *end >= time)
    }

    /// Returns all writes that were committed during the run.
    pub(super) fn history(&self) -> Arc<History> {
        let mut history = locked(&self.history);
        for mut write in take_writes_of(&self.world, self.era) {
            // The simulation marks its own deletions, but takes our operator for an ordinary
            // client.
            if write.node.is_none() && locked(&self.operator_deletions).contains(&write.path) {
                write.is_forced = true;
            }
            Arc::make_mut(&mut history).push(write);
        }
        Arc::clone(&history)
    }

    /// Returns the newest committed state, which includes the transaction `seen` by a client.
    /// Returns `None` in the short time in which only a wiped server had applied it.
    pub(super) fn committed(&self, seen: Zxid) -> Option<Committed<'_>> {
        let cluster = self.world.cluster();
        let servers = cluster.ids().into_iter().map(|id| cluster.server(id));
        let states = servers.map(|server| Committed { server, zxid: inspect(server.zxid()) });
        let newest = states.max_by_key(|state| state.zxid).unwrap();

        let (era, _) = era(&self.world);
        let mut known = locked(&self.newest_committed);
        *known = (*known).max((era, seen.max(newest.zxid)));
        let (_, known_zxid) = *known;
        (newest.zxid == known_zxid).then_some(newest)
    }

    /// Returns whether the ensemble was neither wiped nor restored since the run began.
    pub(super) fn is_current_era(&self) -> bool {
        let (era, _) = era(&self.world);
        era == self.era
    }

    /// Returns whether no fault was injected so far, so that each request gets its reply at once.
    pub(super) fn is_fault_free(&self) -> bool {
        self.world.injected().iter().all(|(_, fault)| *fault == Fault::MendAll)
            && locked(&self.operator_deletions).is_empty()
            && locked(&self.deletion_ban).is_none()
    }

    /// Returns by how much the wall clocks of the servers may differ, or may have been changed.
    pub(super) fn clock_error(&self) -> Duration {
        let mut error_ms = 0;
        for (_, fault) in self.world.injected() {
            if let Fault::SetClock(_, offset_ms) = fault {
                error_ms += 2 * offset_ms.unsigned_abs();
            }
        }
        Duration::from_millis(error_ms)
    }

    /// Returns whether a fault has ended a session of the client before its timeout, since `time`.
    pub(super) fn was_expired_early(&self, client: usize, time: Duration) -> bool {
        let injected = self.world.injected();
        injected.iter().any(|(at, fault)| *at >= time && *fault == Fault::Expire(client))
    }

    /// Returns the length of the longest pause of a client that has ended at `time` or later.
    pub(super) fn longest_pause_since(&self, client: usize, time: Duration) -> Duration {
        let mut longest = Duration::ZERO;
        let mut paused_at = None;
        for (at, fault) in self.world.injected() {
            if fault == Fault::PauseClient(client) {
                paused_at = paused_at.or(Some(at));
            } else if fault == Fault::ResumeClient(client) || fault == Fault::MendAll {
                let Some(began) = paused_at.take() else { continue };
                if at >= time {
                    longest = longest.max(at - began);
                }
            }
        }
        longest
    }
}

impl Committed<'_> {
    pub(super) fn node(&self, path: &str) -> Option<NodeView> {
        inspect(self.server.node(path))
    }

    /// Returns a node and all nodes below it, children before their parents.
    pub(super) fn tree(&self, path: &str) -> Vec<NodeView> {
        let Some(node) = self.node(path) else { return Vec::new() };
        let mut nodes = Vec::new();
        for name in &node.children {
            nodes.extend(self.tree(&format!("{path}/{name}")));
        }
        nodes.push(node);
        nodes
    }

    pub(super) fn has_session(&self, id: SessionId) -> bool {
        inspect(self.server.sessions()).iter().any(|session| session.id == id && !session.closing)
    }

    /// Returns the path and the `czxid` of each child.
    pub(super) fn children(&self, path: &str) -> Vec<(String, Zxid)> {
        let names = self.node(path).into_iter().flat_map(|node| node.children);
        let children = names.filter_map(|name| self.node(&format!("{path}/{name}")));
        children.map(|child| (child.path, child.stat.czxid)).collect()
    }
}

/// Returns the result of a method that reads a server's memory.
fn inspect<T>(inspection: impl Future<Output = T>) -> T {
    inspection.now_or_never().expect("the inspection of a server does not wait")
}
