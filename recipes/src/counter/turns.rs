//! `Turns`: clients that change one node at the same time write one after the other.
//!
//! The client that has written last knows the version, and writes again in one round trip. All
//! others need two, so they would never win. So a client that keeps losing creates an ephemeral
//! sequential child, waits until the one ahead is deleted, makes a few writes, and deletes its
//! child. The winner sees in the replies to its writes that the children have changed, and lists
//! them. If it finds a turn, it takes turns, too.
//!
//! Turns only prevent conflicts. Versions and the witness keep each write safe without them. So a
//! client goes on if it cannot create its child or if the one ahead does not move, and it never
//! checks that its child still exists.

use std::time::Duration;

use tokio::time::Instant;
use znode::{ChildNames, Error, Path, Stat};

use super::store::Store;
use crate::node::queue_node::QueueNode;
use crate::node::sequence::Naming;
use crate::node::{Layout, Mode, NameOptions};

/// The number of defeats in a row after which a client takes a turn. A single one is usually chance.
const DEFEATS_MAX: u32 = 2;
/// The maximum number of writes in a turn. Passing it on takes about as long as three.
const WRITES_MAX: u32 = 16;
/// The time after which a client begins no further change in its turn.
const TURN_MAX: Duration = Duration::from_millis(100);
/// How long a client waits for a turn that does not move, and how long it remembers competition.
const PATIENCE: Duration = Duration::from_secs(1);
/// The maximum number of children at which turns are taken. Each turn lists them all, and each
/// handle has a witness among them.
const CHILDREN_MAX: i32 = 4_096;

/// The turns of one handle.
pub(super) struct Turns {
    store: Store,
    state: State,
    /// The newest metadata of the node.
    stat: Stat,
    /// The node's `cversion` when its children were last searched for turns.
    listed: Option<i32>,
    /// The number of this handle's last turn. It waits for no earlier turn a second time.
    last_number: Option<i32>,
}

enum State {
    /// No other client is known to wait.
    Free {
        defeats: u32,
        written: Option<Instant>,
    },
    /// Other clients have competed at this time.
    Contended(Instant),
    Ours(Turn),
}

struct Turn {
    /// `None` if it could not be created. Dropping it deletes it.
    _node: Option<QueueNode>,
    begun: Instant,
    writes: u32,
    has_waited: bool,
}

/// The turns ahead of a new one.
struct Ahead {
    count: usize,
    /// The path of the last of them.
    nearest: String,
}

impl Turns {
    pub(super) fn new(store: Store) -> Self {
        let state = State::Free { defeats: 0, written: None };
        Self { store, state, stat: Stat::default(), listed: None, last_number: None }
    }

    pub(super) fn is_ours(&self) -> bool {
        matches!(self.state, State::Ours(_))
    }

    /// Returns whether the next attempt has to [`wait`](Self::wait) for a turn.
    pub(super) fn is_due(&self) -> bool {
        matches!(self.state, State::Contended(at) if self.is_recent(at)) && self.are_possible()
    }

    /// Waits for a turn.
    pub(super) async fn wait(&mut self) {
        let (node, has_waited) = match self.enter().await {
            Ok((node, None)) => (Some(node), false),
            Ok((node, Some(ahead))) => {
                self.check(self.wait_for(&ahead).await);
                (Some(node), true)
            }
            Err(error) => {
                self.check(Err(error));
                (None, false)
            }
        };
        self.state = State::Ours(Turn { _node: node, begun: self.now(), writes: 0, has_waited });
    }

    /// Awaits a write. If this handle is busy and the children have changed, also lists them, in the
    /// same round trip.
    pub(super) async fn looking<T>(&mut self, write: impl Future<Output = T>) -> T {
        let is_busy =
            matches!(self.state, State::Free { written: Some(at), .. } if self.is_recent(at));
        // One child is the witness of this handle.
        let has_news = self.stat.num_children > 1 && self.listed != Some(self.stat.cversion);
        let is_needed = is_busy && has_news && self.are_possible();
        let list = is_needed.then(|| self.store.client.child_names(&self.store.path));
        let written = write.await;
        if let Some(list) = list {
            self.listed = Some(self.stat.cversion);
            if list.await.is_ok_and(|children| !self.open_turns(&children).is_empty()) {
                self.state = State::Contended(self.now());
            }
        }
        written
    }

    /// Records the metadata that a read has returned.
    pub(super) fn observe(&mut self, stat: &Stat) {
        if stat.czxid != self.stat.czxid {
            // Numbers begin again below a recreated node.
            (self.listed, self.last_number) = (None, None);
        }
        self.stat = *stat;
    }

    /// Records a write, with the metadata in its reply.
    pub(super) fn won(&mut self, stat: Option<&Stat>) {
        stat.inspect(|stat| self.observe(stat));
        let is_due = self.is_due();
        match &mut self.state {
            State::Ours(turn) => turn.writes += 1,
            _ if is_due => {}
            _ => self.state = State::Free { defeats: 0, written: Some(self.now()) },
        }
    }

    /// Records that another client has written between a read and a write.
    pub(super) fn lost(&mut self) {
        let now = self.now();
        match &mut self.state {
            State::Free { defeats, .. } if *defeats + 1 < DEFEATS_MAX => *defeats += 1,
            State::Ours(turn) if now < turn.begun + PATIENCE => {}
            // After that time, the others no longer wait for this turn, so it takes a new one.
            _ => self.state = State::Contended(now),
        }
    }

    pub(super) fn leave_if_over(&mut self) {
        if let State::Ours(turn) = &self.state
            && (turn.writes >= WRITES_MAX || self.now() >= turn.begun + TURN_MAX)
        {
            self.leave();
        }
    }

    pub(super) fn leave(&mut self) {
        self.state = match self.state {
            State::Ours(Turn { has_waited: true, .. }) => State::Contended(self.now()),
            _ => State::Free { defeats: 0, written: Some(self.now()) },
        };
    }

    /// Creates the child of a turn. Returns it with the turns ahead, if there are any.
    async fn enter(&mut self) -> Result<(QueueNode, Option<Ahead>), Error> {
        let parent = Path::parse(&self.store.path).expect("each call has validated the path");
        let client = self.store.client.without_compression();
        let names = NameOptions { layout: Layout::Kazoo, prefix: None };
        let mut node = QueueNode::new(&client, &parent, Naming::TURN, Mode::Exclusive, &names)
            .without_parents();
        let children = node.enter(b"").await?;
        let own = number(node.name()).filter(|own| *own >= 0).unwrap_or(i32::MAX);
        if own == i32::MAX {
            tracing::warn!(
                session_id = %client.session_id(),
                path = &*self.store.path,
                "the sequence numbers below a counter are used up, so its clients no longer take \
                 turns; recreate its node at a time when no client uses it"
            );
        }
        let mut turns = self.open_turns(&children);
        turns.retain(|(number, _)| *number < own);
        let ahead =
            turns.last().map(|(_, name)| Ahead { count: turns.len(), nearest: node.sibling(name) });
        self.last_number = Some(own);
        Ok((node, ahead))
    }

    /// Waits until the nearest turn is deleted, at most for [`PATIENCE`] for each of the turns
    /// `ahead`, and only while the children keep changing.
    async fn wait_for(&self, ahead: &Ahead) -> Result<(), Error> {
        let Store { client, path: parent } = &self.store;
        let (Some(_), mut deleted) = client.exists_watched(&ahead.nearest).await? else {
            return Ok(());
        };
        let mut seen = None;
        for left in (0..ahead.count).rev() {
            if client.runtime().timeout(PATIENCE, &mut deleted).await.is_ok() || left == 0 {
                break;
            }
            let cversion = client.exists(parent).await?.map(|stat| stat.cversion);
            if seen.replace(cversion) == Some(cversion) {
                break;
            }
        }
        Ok(())
    }

    /// Returns the turns behind the last one of this handle, in their order.
    fn open_turns<'a>(&self, children: &'a ChildNames) -> Vec<(i32, &'a str)> {
        let turns = children.iter().filter_map(|name| Some((number(name)?, name)));
        let mut turns: Vec<_> = turns.filter(|(it, _)| Some(*it) > self.last_number).collect();
        turns.sort_unstable();
        turns
    }

    fn are_possible(&self) -> bool {
        self.stat.num_children <= CHILDREN_MAX && self.last_number != Some(i32::MAX)
    }

    fn check(&self, waited: Result<(), Error>) {
        if let Err(error) = waited {
            tracing::debug!(
                session_id = %self.store.client.session_id(),
                path = &*self.store.path,
                %error,
                "cannot wait for a turn at a counter; changing it without one"
            );
        }
    }

    fn is_recent(&self, at: Instant) -> bool {
        self.now() < at + PATIENCE
    }

    fn now(&self) -> Instant {
        self.store.client.runtime().now()
    }
}

/// Returns the sequence number of a child that is a turn.
fn number(name: &str) -> Option<i32> {
    name.rsplit_once("-turn-")?.1.parse().ok()
}
