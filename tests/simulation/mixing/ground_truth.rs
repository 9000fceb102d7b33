//! What has really happened: the data that the servers have committed, and the injected faults.
//! Reading the facts takes no time and sends nothing, so it does not change a run.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use znode::{SessionId, Zxid};
use znode_testing::{Fault, NodeView, TestingServer, World};

use super::history::History;
use super::locked;

#[derive(Debug)]
pub(super) struct Facts {
    world: World,
    /// How often the ensemble was wiped or restored before the run.
    pub(super) era: usize,
    /// The newest transaction that is known to be committed, with its era.
    committed: Mutex<(usize, Zxid)>,
    history: Mutex<Arc<History>>,
    /// The nodes that the [operator](super::operator) has tried to delete.
    deleted: Mutex<Vec<String>>,
    /// The node below which the operator has forbidden deletions, and until when.
    prohibition: Mutex<Option<(String, Duration)>>,
}

/// The newest committed state of the ensemble.
#[derive(Debug)]
pub(super) struct Committed<'a> {
    server: &'a TestingServer,
    pub(super) zxid: Zxid,
}

impl Facts {
    pub(super) fn new(world: World) -> Self {
        let (era, restored) = world.era();
        let history = Mutex::new(Arc::new(History::new(restored)));
        let (committed, deleted, prohibition) = Default::default();
        let facts = Self { world, era, committed, history, deleted, prohibition };
        // Starts the recording.
        facts.history();
        facts
    }

    /// Takes over the operator's deletions whose effects are in the restored data.
    pub(super) fn inherit_deletions(&self, before: &Self) {
        let mut history = locked(&self.history);
        let mut forced = before.history().forced.clone();
        forced.retain(|(zxid, _)| *zxid <= history.restored);
        Arc::make_mut(&mut history).forced.extend(forced);
    }

    /// Notes that the operator is about to delete these nodes.
    pub(super) fn note_deletions(&self, paths: &[String]) {
        locked(&self.deleted).extend_from_slice(paths);
    }

    /// Notes that the children of `parent` may not be deleted, until the time `end`.
    pub(super) fn note_prohibition(&self, parent: &str, end: Duration) {
        *locked(&self.prohibition) = Some((parent.to_owned(), end));
    }

    /// Returns whether the children of `parent` could not be deleted at `time` or later.
    pub(super) fn forbids_deletions(&self, parent: &str, time: Duration) -> bool {
        locked(&self.prohibition).as_ref().is_some_and(|(path, end)| path == parent && *end >= time)
    }

    /// Returns all writes that were committed during the run.
    pub(super) fn history(&self) -> Arc<History> {
        let mut history = locked(&self.history);
        for mut write in self.world.take_writes_of(self.era) {
            write.is_forced |= write.node.is_none() && locked(&self.deleted).contains(&write.path);
            Arc::make_mut(&mut history).push(write);
        }
        Arc::clone(&history)
    }

    /// Returns the newest committed state, which includes the transaction `seen` by a client.
    /// Returns `None` in the short time in which only a wiped server had applied it.
    pub(super) fn committed(&self, seen: Zxid) -> Option<Committed<'_>> {
        let cluster = self.world.cluster();
        let states = cluster.ids().into_iter().map(|id| cluster.server(id));
        let states = states.map(|server| Committed { server, zxid: at_once(server.zxid()) });
        let newest = states.max_by_key(|state| state.zxid).unwrap();
        let mut known = self.committed.lock().unwrap();
        *known = (*known).max((self.world.era().0, seen.max(newest.zxid)));
        (newest.zxid == known.1).then_some(newest)
    }

    /// Returns whether the ensemble was neither wiped nor restored since the run began.
    pub(super) fn is_current(&self) -> bool {
        self.world.era().0 == self.era
    }

    /// Returns whether no fault was injected so far, so that each request is answered at once.
    pub(super) fn is_calm(&self) -> bool {
        !self.any(|_, fault| *fault != Fault::MendAll)
            && locked(&self.deleted).is_empty()
            && locked(&self.prohibition).is_none()
    }

    /// Returns by how much the wall clocks of the servers may differ, or may have been changed.
    pub(super) fn clock_error(&self) -> Duration {
        let changes = self.world.injected().into_iter().map(|(_, fault)| match fault {
            Fault::SetClock(_, by) => 2 * by.unsigned_abs(),
            _ => 0,
        });
        Duration::from_millis(changes.sum())
    }

    /// Returns whether a session of the client was ended before its timeout, since `time`.
    pub(super) fn is_expired_early(&self, client: usize, time: Duration) -> bool {
        self.any(|at, fault| at >= time && *fault == Fault::Expire(client))
    }

    /// Returns the length of the longest pause of a client that has ended at `time` or later.
    pub(super) fn longest_pause_since(&self, client: usize, time: Duration) -> Duration {
        let (mut longest, mut began) = (Duration::ZERO, None);
        for (at, fault) in self.world.injected() {
            if fault == Fault::PauseClient(client) {
                began.get_or_insert(at);
            } else if (fault == Fault::ResumeClient(client) || fault == Fault::MendAll)
                && let Some(began) = began.take().filter(|_| at >= time)
            {
                longest = longest.max(at - began);
            }
        }
        longest
    }

    fn any(&self, matches: impl Fn(Duration, &Fault) -> bool) -> bool {
        self.world.injected().iter().any(|(at, fault)| matches(*at, fault))
    }
}

impl Committed<'_> {
    pub(super) fn node(&self, path: &str) -> Option<NodeView> {
        at_once(self.server.node(path))
    }

    /// Returns a node and all nodes below it.
    pub(super) fn tree(&self, path: &str) -> Vec<NodeView> {
        let Some(node) = self.node(path) else { return Vec::new() };
        let below = node.children.iter().flat_map(|name| self.tree(&format!("{path}/{name}")));
        below.chain([node.clone()]).collect()
    }

    pub(super) fn has_session(&self, id: SessionId) -> bool {
        at_once(self.server.sessions()).iter().any(|session| session.id == id && !session.closing)
    }

    /// Returns the path and the `czxid` of each child.
    pub(super) fn children(&self, path: &str) -> Vec<(String, Zxid)> {
        let names = self.node(path).into_iter().flat_map(|node| node.children);
        let children = names.filter_map(|name| self.node(&format!("{path}/{name}")));
        children.map(|child| (child.path, child.stat.czxid)).collect()
    }
}

fn at_once<T>(inspection: impl Future<Output = T>) -> T {
    inspection.now_or_never().expect("the inspection of a server does not wait")
}
