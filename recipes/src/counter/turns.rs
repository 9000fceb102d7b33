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
use znode::__private::{ChildNames, ClientInternals, child_names};
use znode::{Error, Path, Stat};

use super::store::Store;
use crate::node::queue_node::QueueNode;
use crate::node::sequence::Naming;
use crate::node::{Layout, Mode, NameOptions};

/// The number of conflicts in a row after which a client takes a turn. A single one is usually
/// chance.
const CONFLICTS_MAX: u32 = 2;
/// The maximum number of writes in a turn. Passing it on takes about as long as three.
const WRITES_MAX: u32 = 16;
/// The time after which a client begins no further change in its turn.
const TURN_MAX: Duration = Duration::from_millis(100);
/// How long a client waits for a turn that does not move, and how long it remembers contention.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);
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
    listed_cversion: Option<i32>,
    /// The number of this handle's last turn. It waits for no earlier turn a second time.
    last_number: Option<i32>,
}

enum State {
    /// No other client is known to wait.
    Free {
        conflicts: u32,
        written_at: Option<Instant>,
    },
    /// Contenders were seen at this time.
    Contended(Instant),
    Ours(Turn),
}

struct Turn {
    /// `None` if it could not be created. Dropping it deletes it.
    _node: Option<QueueNode>,
    began_at: Instant,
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
        let state = State::Free { conflicts: 0, written_at: None };
        Self { store, state, stat: Stat::default(), listed_cversion: None, last_number: None }
    }

    pub(super) fn has_turn(&self) -> bool {
        matches!(self.state, State::Ours(_))
    }

    /// Returns whether the next attempt has to [`wait`](Self::wait) for a turn.
    pub(super) fn must_wait(&self) -> bool {
        matches!(self.state, State::Contended(seen_at) if self.is_recent(seen_at))
            && self.can_take_turns()
    }

    /// Waits for a turn. After an error, the handle continues as if it had its turn.
    pub(super) async fn wait(&mut self) {
        let mut has_waited = false;
        let node = match self.create_node().await {
            Ok((node, ahead)) => {
                if let Some(ahead) = ahead {
                    has_waited = true;
                    if let Err(error) = self.wait_for(&ahead).await {
                        self.log_failed_wait(&error);
                    }
                }
                Some(node)
            }
            Err(error) => {
                self.log_failed_wait(&error);
                None
            }
        };

        self.state = State::Ours(Turn { _node: node, began_at: self.now(), writes: 0, has_waited });
    }

    /// Awaits a write. If this handle is busy and the children have changed, also lists them in the
    /// same round trip, to find out whether other clients wait for a turn.
    pub(super) async fn check_for_turns_during<T>(&mut self, write: impl Future<Output = T>) -> T {
        let is_busy = match self.state {
            State::Free { written_at: Some(written_at), .. } => self.is_recent(written_at),
            _ => false,
        };
        // One child is the witness of this handle.
        let has_new_children =
            self.stat.num_children > 1 && self.listed_cversion != Some(self.stat.cversion);

        // `child_names` queues its request at once. Its reply is awaited after the write.
        let list = if is_busy && has_new_children && self.can_take_turns() {
            Some(child_names(&self.store.client, &self.store.path))
        } else {
            None
        };
        let written = write.await;

        if let Some(list) = list {
            self.listed_cversion = Some(self.stat.cversion);
            if let Ok(children) = list.await
                && !self.later_turns(&children).is_empty()
            {
                self.state = State::Contended(self.now());
            }
        }
        written
    }

    /// Records the metadata that a read has returned.
    pub(super) fn observe(&mut self, stat: &Stat) {
        if stat.czxid != self.stat.czxid {
            // Numbers begin again below a recreated node.
            self.listed_cversion = None;
            self.last_number = None;
        }
        self.stat = *stat;
    }

    /// Records a write, with the metadata in its reply.
    pub(super) fn record_write(&mut self, stat: Option<&Stat>) {
        if let Some(stat) = stat {
            self.observe(stat);
        }

        if let State::Ours(turn) = &mut self.state {
            turn.writes += 1;
        } else if !self.must_wait() {
            // A write does not end recent contention: the other clients still wait for a turn.
            self.state = State::Free { conflicts: 0, written_at: Some(self.now()) };
        }
    }

    /// Records that another client has written between a read and a write.
    pub(super) fn record_conflict(&mut self) {
        let now = self.now();
        match &mut self.state {
            State::Free { conflicts, .. } if *conflicts + 1 < CONFLICTS_MAX => *conflicts += 1,
            State::Ours(turn) if now < turn.began_at + TURN_TIMEOUT => {}
            // After that time, the others no longer wait for this turn, so it takes a new one.
            _ => self.state = State::Contended(now),
        }
    }

    /// Leaves the turn if it has had its share of writes or time.
    pub(super) fn leave_if_over(&mut self) {
        if let State::Ours(turn) = &self.state
            && (turn.writes >= WRITES_MAX || self.now() >= turn.began_at + TURN_MAX)
        {
            self.leave();
        }
    }

    /// Leaves the turn. If the handle had to wait for it, its next change takes a turn, too.
    pub(super) fn leave(&mut self) {
        self.state = match self.state {
            State::Ours(Turn { has_waited: true, .. }) => State::Contended(self.now()),
            _ => State::Free { conflicts: 0, written_at: Some(self.now()) },
        };
    }

    /// Creates the child of a turn. Returns it with the turns ahead, if there are any.
    async fn create_node(&mut self) -> Result<(QueueNode, Option<Ahead>), Error> {
        let parent = Path::parse(&self.store.path).expect("each call has validated the path");
        let client = self.store.client.without_compression();
        let names = NameOptions { layout: Layout::Kazoo, prefix: None };
        let mut node = QueueNode::new(&client, &parent, Naming::TURN, Mode::Exclusive, &names)
            .without_parents();
        let children = node.enter(b"").await?;

        // `i32::MAX` marks used-up numbers, and ends the turns until the node is recreated.
        let own = turn_number(node.name()).filter(|own| *own >= 0).unwrap_or(i32::MAX);
        if own == i32::MAX {
            tracing::warn!(
                session_id = %client.session_id(),
                path = &*self.store.path,
                "the sequence numbers below a counter are used up, so its clients no longer take \
                 turns; recreate its node at a time when no client uses it"
            );
        }

        let mut turns = self.later_turns(&children);
        turns.retain(|(number, _)| *number < own);
        let ahead =
            turns.last().map(|(_, name)| Ahead { count: turns.len(), nearest: node.sibling(name) });
        self.last_number = Some(own);
        Ok((node, ahead))
    }

    /// Waits until the nearest turn is deleted, at most for [`TURN_TIMEOUT`] for each of the turns
    /// `ahead`, and only while the children keep changing.
    async fn wait_for(&self, ahead: &Ahead) -> Result<(), Error> {
        let Store { client, path: parent } = &self.store;
        let (Some(_), mut watcher) = client.exists_watched(&ahead.nearest).await? else {
            return Ok(());
        };

        let mut last_cversion = None;
        for timeouts_left in (0..ahead.count).rev() {
            let has_fired = client.runtime().timeout(TURN_TIMEOUT, &mut watcher).await.is_ok();
            if has_fired || timeouts_left == 0 {
                break;
            }

            // If no child was created or deleted during a whole timeout, the turns have stalled.
            let cversion = client.exists(parent).await?.map(|stat| stat.cversion);
            if last_cversion == Some(cversion) {
                break;
            }
            last_cversion = Some(cversion);
        }
        Ok(())
    }

    /// Returns the turns behind the last one of this handle, in their order.
    fn later_turns<'a>(&self, children: &'a ChildNames) -> Vec<(i32, &'a str)> {
        let turns = children.iter().filter_map(|name| Some((turn_number(name)?, name)));
        let mut turns: Vec<_> =
            turns.filter(|(number, _)| Some(*number) > self.last_number).collect();
        turns.sort_unstable();
        turns
    }

    fn can_take_turns(&self) -> bool {
        self.stat.num_children <= CHILDREN_MAX && self.last_number != Some(i32::MAX)
    }

    fn log_failed_wait(&self, error: &Error) {
        tracing::debug!(
            session_id = %self.store.client.session_id(),
            path = &*self.store.path,
            %error,
            "cannot wait for a turn at a counter; changing it without one"
        );
    }

    fn is_recent(&self, at: Instant) -> bool {
        self.now() < at + TURN_TIMEOUT
    }

    fn now(&self) -> Instant {
        self.store.client.runtime().now()
    }
}

/// Returns the sequence number of a child that is a turn.
fn turn_number(name: &str) -> Option<i32> {
    name.rsplit_once("-turn-")?.1.parse().ok()
}
