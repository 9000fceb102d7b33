//! `Allocator`: gets the parts for one member, within one session. It follows the list of members,
//! divides the parts, and acquires those that the division assigns to this member.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::task::{AbortHandle, JoinError};
use tokio::time::Instant;
use znode::{Client, Parents, Stat, Watched};

use super::assignment::{Division, Members};
use super::state::SharedState;
use crate::error::{LockError, RecipeError};
use crate::guard::Guard;
use crate::lock::acquire::LockQueue;
use crate::lock::wait::{Wait, granted};
use crate::member::{NodeState, NodeStates, PersistentNode};
use crate::support::interruption::Refusals;
use crate::support::runtime::{AbortOnDrop, task_result};
use crate::support::sessions::SessionError;

/// After this many times the settling time, the parts are divided even if the list of members still
/// changes. Otherwise no member would get the parts of a member that has left, as long as another
/// one crashes and restarts again and again.
const SETTLINGS_MAX: u32 = 10;

/// The settings of a member of a partitioner, which are the same in all its sessions.
#[derive(Debug)]
pub(super) struct Member {
    /// The id of the member, which need not be unique.
    pub(super) id: String,
    /// The path of the node whose children are the members' nodes.
    pub(super) party: Arc<str>,
    /// The path of the member's own node. It is the same in each session, so the other members
    /// recognise the member.
    pub(super) node: String,
    /// The queue of the locks' parent node. The queue for the lock of a part is below it.
    pub(super) locks: LockQueue,
    pub(super) terms: Terms,
    /// Whether the member requests the lock of a part again after a refusal.
    pub(super) is_supervised: bool,
}

/// How the parts are divided among the members, and when.
#[derive(Debug, Clone, Copy)]
pub(super) struct Terms {
    pub(super) division: Division,
    /// How long the list of members must stay the same before the parts are divided again.
    pub(super) settling: Duration,
}

/// Gets the parts for one member, in one session. When this value is dropped, the member leaves in
/// the background.
#[derive(Debug)]
pub(super) struct Allocator {
    member: Arc<Member>,
    locks: LockQueue,
    membership: PersistentNode,
    /// The states of the member's own node.
    states: NodeStates,
    /// The names of all members' nodes, as a stream.
    names: Watched<Names>,
    /// The newest list of members, if the parts are not divided among them yet.
    undivided: Option<PendingMembers>,
    /// Tasks that each wait for the lock of one part. No task takes more than one lock, so they
    /// cannot block each other.
    seeking: FuturesUnordered<AbortOnDrop<LockAttempt>>,
    seekers: BTreeMap<Arc<str>, AbortHandle>,
    shared: Arc<SharedState>,
}

/// A list of members among which the parts are not divided yet.
#[derive(Debug)]
struct PendingMembers {
    members: Members,
    /// When the list first changed after the last division.
    since: Instant,
    /// When the parts will be divided. `None` if the clock has no such time.
    settles: Option<Instant>,
}

/// The names of all members' nodes, and the metadata of their parent.
type Names = (Vec<String>, Stat);

/// The name of a part, and the result of waiting for its lock.
type LockAttempt = (Arc<str>, Result<Guard, LockError>);

impl Allocator {
    /// Creates the member's node in the session of `client`, and reads the list of members.
    pub(super) async fn join(
        member: &Arc<Member>,
        client: &Client,
        shared: &Arc<SharedState>,
    ) -> Result<Self, RecipeError> {
        let (party, locks) = (&member.party, member.locks.in_session(client));
        for parent in [party, &locks.path] {
            // kazoo's members do not create these nodes again after the server has deleted them, so
            // they must not be containers.
            let make = || locks.client.ensure_path(parent, Parents::Persistent);
            let made = locks.client.retry_idempotent_write(make).await;
            made.map_err(|error| RecipeError::client(parent, error))?;
        }
        // Other programs cannot decompress the data: this client does not compress it.
        let membership = PersistentNode::ephemeral(&locks.client, &member.node, &member.id)?;
        membership.until_created().await?;
        let (states, names) = (membership.states(), locks.client.watch_children(party));
        let mut allocator = Self {
            member: Arc::clone(member),
            locks,
            membership,
            states,
            names,
            undivided: None,
            seeking: FuturesUnordered::new(),
            seekers: BTreeMap::new(),
            shared: Arc::clone(shared),
        };
        let names = allocator.names.next().await;
        allocator.update_members(names)?;
        Ok(allocator)
    }

    /// Stops waiting for the locks of parts, then deletes the member's node in this session.
    pub(super) async fn leave(self) -> Result<(), RecipeError> {
        let Self { membership, mut seeking, .. } = self;
        seeking.iter().for_each(AbortOnDrop::abort);
        while seeking.next().await.is_some() {}
        membership.remove().await
    }

    /// Acquires all parts that the division assigns to this member, until an error prevents that.
    /// Returns the error.
    pub(super) async fn allocate(&mut self) -> RecipeError {
        loop {
            self.reconcile();
            let settles = self.undivided.as_ref().and_then(|undivided| undivided.settles);
            let runtime = self.locks.client.runtime().clone();
            let settled = async {
                match settles {
                    Some(settles) => runtime.sleep_until(settles).await,
                    None => pending().await,
                }
            };
            let done = tokio::select! {
                biased;
                state = self.states.next() => match state {
                    Some(NodeState::Failed(error)) => Err(error),
                    Some(_) => Ok(()),
                    None => {
                        let what = "this member gives up its parts, because its background task \
                                    has ended";
                        Err(RecipeError::lost(&self.member.party, what))
                    }
                },
                names = self.names.next() => self.update_members(names),
                Some(sought) = self.seeking.next(), if !self.seeking.is_empty() => {
                    self.take(sought)
                }
                () = self.shared.needs_lock() => Ok(()),
                () = settled => {
                    self.divide();
                    Ok(())
                }
            };
            if let Err(error) = done {
                return error;
            }
        }
    }

    /// Starts a task for each part whose lock is needed, and stops those whose locks are not needed
    /// any more.
    fn reconcile(&mut self) {
        let (sought, given_up) = self.shared.reconcile();
        for part in given_up {
            if let Some(seeker) = self.seekers.remove(&part) {
                seeker.abort();
            }
        }
        for part in sought {
            let path = znode::path::join(&self.locks.path, &part);
            let queue = LockQueue { path: path.into(), ..self.locks.clone() };
            let seek = request_locks(queue, Arc::clone(&part), self.retries());
            let seeker = self.locks.client.runtime().spawn_owned(seek);
            self.seekers.insert(part, seeker.abort_handle());
            self.seeking.push(seeker);
        }
    }

    /// Returns the state to which refusals are reported, if the member requests refused locks
    /// again.
    fn retries(&self) -> Option<Arc<SharedState>> {
        self.member.is_supervised.then(|| Arc::clone(&self.shared))
    }

    /// Processes a new list of members.
    fn update_members(
        &mut self,
        names: Option<Result<Option<Names>, znode::Error>>,
    ) -> Result<(), RecipeError> {
        let party = &self.member.party;
        let names = match names {
            Some(Ok(names)) => names.map_or_else(Vec::new, |(names, _)| names),
            Some(Err(error)) => return Err(RecipeError::client(party, error)),
            None => {
                let what = "this member gives up its parts, because it can no longer watch the \
                            other members";
                return Err(RecipeError::lost(party, what));
            }
        };
        let (settling, now) = (self.member.terms.settling, self.locks.client.runtime().now());
        let since = self.undivided.as_ref().map_or(now, |undivided| undivided.since);
        let settles = settles_at(settling, since, now);
        self.undivided = Some(PendingMembers { members: Members::of(names), since, settles });
        if settling.is_zero() {
            self.divide();
        }
        Ok(())
    }

    fn divide(&mut self) {
        let node = znode::path::name(self.membership.path());
        if let Some(PendingMembers { members, .. }) = self.undivided.take() {
            self.shared.divide(self.member.terms.division, &members, node);
        }
    }

    /// Processes the result of waiting for the lock of a part. Releases the lock if the part is not
    /// assigned to this member any more.
    fn take(&mut self, sought: Result<LockAttempt, JoinError>) -> Result<(), RecipeError> {
        let Some((part, acquired)) = task_result(sought) else { return Ok(()) };
        let guard = acquired.map_err(|error| RecipeError::of_lock(&error))?;
        if let Some(seeker) = self.seekers.remove(&part) {
            // The task in the map may be a later one for the same part.
            seeker.abort();
        }
        self.shared.grant(&part, guard);
        Ok(())
    }
}

/// Returns when the parts will be divided, if the list of members has just changed, and has first
/// changed at `since`. Returns `None` if the clock has no such time.
fn settles_at(settling: Duration, since: Instant, now: Instant) -> Option<Instant> {
    let longest = settling.checked_mul(SETTLINGS_MAX);
    let latest = longest.and_then(|longest| since.checked_add(longest));
    now.checked_add(settling).into_iter().chain(latest).min()
}

/// Waits for the lock of a part. If `retries` contains a state, a refusal is reported there, once
/// for each kind of error, and the lock is requested again after growing pauses.
async fn request_locks(
    queue: LockQueue,
    part: Arc<str>,
    retries: Option<Arc<SharedState>>,
) -> LockAttempt {
    let mut refusals = Refusals::new();
    loop {
        let acquired = queue.acquire(Wait::UntilAcquired).await.map(granted);
        match (&acquired, &retries) {
            (Err(error), Some(shared)) if !error.is_session_over() && !error.is_invalid() => {
                if refusals.is_news(error) {
                    shared.report_refusal(&part, RecipeError::of_lock(error));
                }
            }
            _ => return (part, acquired),
        }
        refusals.pause(&queue.client).await;
    }
}
