//! `Allocator`: acquires the parts for one member, within one session. It watches the member list,
//! divides the parts, acquires those that the division assigns to this member, and recalls the
//! others when another member requests them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::task::{AbortHandle, JoinError};
use tokio::time::Instant;
use znode::__private::{ClientInternals, ensure_parent};
use znode::{Client, Parents, Stat, Watched};

use super::agreement::{Agreement, SignatureNode};
use super::assignment::{Division, Members};
use super::state::SharedState;
use crate::error::{LockError, RecipeError};
use crate::guard::Guard;
use crate::lock::acquire::LockQueue;
use crate::lock::wait::{Wait, granted};
use crate::member::{NodeSpec, NodeState, NodeStates, PersistentNode};
use crate::node::until_absent;
use crate::support::in_task::in_task;
use crate::support::interruption::Refusals;
use crate::support::runtime::{AbortOnDrop, sleep_until, task_result};
use crate::support::sessions::{SessionError, Sessions};

/// After this many settling times, the parts are divided even if the member list still changes.
/// Otherwise no member would get the parts of a member that has left, as long as another one is in
/// a crash loop.
const SETTLINGS_MAX: u32 = 10;

/// How often a member that waits for a part checks that its node is still in the part's lock. The
/// holder keeps the part until it sees that node, and misses one that is deleted early.
const REQUEST_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The settings of a member of a partitioner, which are the same in all its sessions.
#[derive(Debug)]
pub(super) struct MemberConfig {
    /// The id of the member, which need not be unique.
    pub(super) id: String,
    /// The path of the node whose children are the members' nodes.
    pub(super) party: Arc<str>,
    /// The path of the member's own node. It is the same in each session, so the other members
    /// recognise the member.
    pub(super) node: String,
    /// The wait queue at the locks' parent node. The queue for each part's lock is below it.
    pub(super) locks: LockQueue,
    pub(super) agreement: Agreement,
    pub(super) settings: DivisionSettings,
    /// Whether the member requests the lock of a part again after a refusal.
    pub(super) is_supervised: bool,
}

/// How the parts are divided among the members, and when.
#[derive(Debug, Clone, Copy)]
pub(super) struct DivisionSettings {
    pub(super) division: Division,
    /// How long the list of members must stay the same before the parts are divided again.
    pub(super) settling: Duration,
}

/// Acquires the parts for one member, in one session. When this value is dropped, the member leaves
/// in the background.
#[derive(Debug)]
pub(super) struct Allocator {
    member: Arc<MemberConfig>,
    locks: LockQueue,
    membership: PersistentNode,
    /// The path of the signature with which the member has joined.
    first_signature: String,
    /// The states of the member's own node.
    states: NodeStates,
    /// The names of all members' nodes, as a stream.
    names: Watched<Names>,
    /// The newest list of members, if the parts are not divided among them yet.
    pending_members: Option<PendingMembers>,
    /// Tasks that each wait for the lock of one part. No task takes more than one lock, so they
    /// cannot block each other.
    lock_tasks: FuturesUnordered<AbortOnDrop<LockAttempt>>,
    /// The handles that abort these tasks, by the names of the parts.
    abort_handles: BTreeMap<Arc<str>, AbortHandle>,
    /// Tasks that each recall one kept part when its lock changes, by the names of the parts.
    recall_tasks: BTreeMap<Arc<str>, AbortOnDrop<()>>,
    shared: Arc<SharedState>,
}

/// A list of members among which the parts are not divided yet.
#[derive(Debug)]
struct PendingMembers {
    members: Members,
    /// When the list first changed after the last division.
    first_change: Instant,
    /// When the parts will be divided. `None` if an `Instant` cannot represent this time.
    deadline: Option<Instant>,
}

/// The names of all members' nodes, and the metadata of their parent.
type Names = (Vec<String>, Stat);

/// The name of a part, and the result of waiting for its lock.
type LockAttempt = (Arc<str>, Result<Guard, LockError>);

impl Allocator {
    /// Creates the member's node in the session of `client`, and reads the list of members.
    pub(super) async fn join(
        member: &Arc<MemberConfig>,
        client: &Client,
        shared: &Arc<SharedState>,
    ) -> Result<Self, RecipeError> {
        let locks = member.locks.in_session(client);
        // kazoo's members do not recreate these nodes after the server has deleted them, so they
        // must not be containers.
        let ensure = async |parent: &str| {
            let attempt = || ensure_parent(&locks.client, parent, Parents::Persistent);
            let ensured = locks.client.retry_idempotent_write(attempt).await;
            ensured.map_err(|error| RecipeError::client(parent, error))
        };
        tokio::try_join!(biased; ensure(&member.party), ensure(&locks.path))?;

        // Later members wait until a refused one has deleted its signature.
        let applying = {
            let (member, client) = (Arc::clone(member), locks.client.clone());
            async move { member.agreement.join(&client, &member.id).await }
        };
        let signature = in_task(locks.client.runtime(), applying).await?;

        // Other applications cannot decompress the data, and the locks' client does not compress.
        let membership = PersistentNode::begin(
            Sessions::of_client(&locks.client),
            member.node.clone(),
            member.id.as_bytes(),
            NodeSpec::EPHEMERAL.logged_by_owner(),
        )?;
        membership.until_created().await?;

        let states = membership.states();
        let names = locks.client.watch_children(&member.party);
        let mut allocator = Self {
            member: Arc::clone(member),
            locks,
            membership,
            first_signature: signature.path().to_owned(),
            states,
            names,
            pending_members: None,
            lock_tasks: FuturesUnordered::new(),
            abort_handles: BTreeMap::new(),
            recall_tasks: BTreeMap::new(),
            shared: Arc::clone(shared),
        };

        let first_list = allocator.names.next().await;
        allocator.update_members(first_list)?;
        shared.set_signature(signature);
        Ok(allocator)
    }

    /// Stops waiting for the locks of parts, then deletes the member's node in this session. Also
    /// deletes its signature, unless the application still has a part.
    pub(super) async fn leave(self) -> Result<(), RecipeError> {
        let Self { membership, shared, mut lock_tasks, recall_tasks, .. } = self;
        let signature = shared.take_signature();
        drop(recall_tasks);

        for task in &lock_tasks {
            task.abort();
        }
        while lock_tasks.next().await.is_some() {}

        membership.remove().await?;
        if let Some(mut node) = signature.and_then(SignatureNode::into_last) {
            node.leave().await.map_err(|error| RecipeError::client(node.path(), error))?;
        }
        Ok(())
    }

    /// Acquires all parts that the division assigns to this member, until an error prevents that.
    /// Returns the error.
    pub(super) async fn allocate(&mut self) -> RecipeError {
        let mut signing = pin!(self.replace_deleted_signatures());
        loop {
            self.reconcile();

            let deadline = self.pending_members.as_ref().and_then(|members| members.deadline);
            let runtime = self.locks.client.runtime().clone();
            let members_settled = sleep_until(&runtime, deadline);

            let result = tokio::select! {
                biased;
                state = self.states.next() => self.check_own_node(state),
                names = self.names.next() => self.update_members(names),
                Some(joined) = self.lock_tasks.next(), if !self.lock_tasks.is_empty() => {
                    self.handle_lock_result(joined)
                }
                Err(error) = &mut signing => Err(error),
                // The next iteration requests the lock.
                () = self.shared.until_lock_needed() => Ok(()),
                () = members_settled => {
                    self.divide();
                    Ok(())
                }
            };
            if let Err(error) = result {
                return error;
            }
        }
    }

    /// Joins the agreement again whenever another client deletes the member's signature, because
    /// members with other parts can then join.
    fn replace_deleted_signatures(
        &self,
    ) -> impl Future<Output = Result<Infallible, RecipeError>> + use<> {
        let member = Arc::clone(&self.member);
        let client = self.locks.client.clone();
        let shared = Arc::clone(&self.shared);
        let mut path = self.first_signature.clone();

        async move {
            loop {
                let deleted = until_absent(&client, &path).await;
                deleted.map_err(|error| RecipeError::client(&path, error))?;

                let signature = member.agreement.join(&client, &member.id).await?;
                signature.path().clone_into(&mut path);
                shared.set_signature(signature);
            }
        }
    }

    /// Returns an error if the member's own node is not maintained any more.
    fn check_own_node(&self, state: Option<NodeState>) -> Result<(), RecipeError> {
        match state {
            Some(NodeState::Failed(error)) => Err(error),
            // If the node was deleted, its task recreates it.
            Some(_) => Ok(()),
            None => Err(RecipeError::lost(
                &self.member.party,
                "this member gives up its parts, because its background task has ended",
            )),
        }
    }

    /// Starts a task for each part whose lock is needed, and stops those whose locks are not needed
    /// any more.
    fn reconcile(&mut self) {
        let (to_request, to_cancel) = self.shared.reconcile();

        for part in to_cancel {
            if let Some(handle) = self.abort_handles.remove(&part) {
                handle.abort();
            }
        }

        for part in to_request {
            let path = znode::path::join(&self.locks.path, &part);
            let queue = LockQueue { path: path.into(), ..self.locks.clone() };
            // Only a supervised member retries after a refusal.
            let report_to = self.member.is_supervised.then(|| Arc::clone(&self.shared));
            let delay = self.shared.retake_delay(&part, || self.locks.client.random());
            let acquire = acquire_lock(queue, Arc::clone(&part), delay, report_to);

            let task = self.locks.client.runtime().spawn_owned(acquire);
            self.abort_handles.insert(part, task.abort_handle());
            self.lock_tasks.push(task);
        }
    }

    /// Processes a new list of members.
    fn update_members(
        &mut self,
        names: Option<Result<Option<Names>, znode::Error>>,
    ) -> Result<(), RecipeError> {
        let names = match names {
            Some(Ok(Some((names, _)))) => names,
            // The parent node does not exist.
            Some(Ok(None)) => Vec::new(),
            Some(Err(error)) => return Err(RecipeError::client(&self.member.party, error)),
            None => {
                return Err(RecipeError::lost(
                    &self.member.party,
                    "this member gives up its parts, because it can no longer watch the other \
                     members",
                ));
            }
        };

        // Each change restarts the settling time, but the upper limit counts from the first one.
        let settling = self.member.settings.settling;
        let now = self.locks.client.runtime().now();
        let first_change = self.pending_members.as_ref().map_or(now, |list| list.first_change);
        self.pending_members = Some(PendingMembers {
            members: Members::from_names(names),
            first_change,
            deadline: division_deadline(settling, first_change, now),
        });

        if settling.is_zero() {
            self.divide();
        }
        Ok(())
    }

    /// Divides the parts among the newest list of members, unless that was already done.
    fn divide(&mut self) {
        let own_node = znode::path::name(self.membership.path());
        if let Some(PendingMembers { members, .. }) = self.pending_members.take() {
            self.shared.divide(self.member.settings.division, &members, own_node);
            self.watch_kept_parts();
        }
    }

    /// Watches the locks of the kept parts, and no others. Only a division adds such parts. If the
    /// application releases one, the deletion of its node ends its watch.
    fn watch_kept_parts(&mut self) {
        let kept = self.shared.kept();
        self.recall_tasks.retain(|part, _| kept.contains_key(part));

        for (part, node) in kept {
            let Entry::Vacant(entry) = self.recall_tasks.entry(Arc::clone(&part)) else { continue };
            let client = self.locks.client.clone();
            let lock = znode::path::join(&self.locks.path, &part);
            let shared = Arc::clone(&self.shared);

            entry.insert(self.locks.client.runtime().spawn_owned(async move {
                // After an error, the member cannot know that no other one waits for the part.
                if let Err(error) = until_not_alone(&client, &lock, &node).await {
                    tracing::debug!(path = lock, %error, "cannot watch the lock of a kept part");
                }
                shared.recall(&part);
            }));
        }
    }

    /// Processes the result of waiting for a part's lock. Releases the lock if the part is not
    /// assigned to this member any more.
    fn handle_lock_result(
        &mut self,
        joined: Result<LockAttempt, JoinError>,
    ) -> Result<(), RecipeError> {
        // An aborted task has no result.
        let Some((part, acquired)) = task_result(joined) else { return Ok(()) };
        let guard = acquired?;

        if let Some(handle) = self.abort_handles.remove(&part) {
            // The task in the map may be a later one for the same part.
            handle.abort();
        }
        self.shared.grant(&part, guard);
        Ok(())
    }
}

/// Returns when the parts will be divided, if the member list has changed at `first_change` and
/// again `now`. Returns `None` if an `Instant` cannot represent this time.
fn division_deadline(settling: Duration, first_change: Instant, now: Instant) -> Option<Instant> {
    let settled = now.checked_add(settling);
    let latest =
        settling.checked_mul(SETTLINGS_MAX).and_then(|limit| first_change.checked_add(limit));
    [settled, latest].into_iter().flatten().min()
}

/// Waits until the children of `lock` are anything but the holder's `node` alone: a contender has
/// come, or the node is deleted.
async fn until_not_alone(client: &Client, lock: &str, node: &str) -> Result<(), znode::Error> {
    let (names, _, changed) = client.retry_idempotent(|| client.get_children_watched(lock)).await?;
    if names == [znode::path::name(node)] {
        changed.await?;
    }
    Ok(())
}

/// Requests a part's lock after `delay`, and waits for it. If `report_to` contains a state, a
/// refusal is reported there, once for each kind of error, and the lock is requested again with
/// backoff.
async fn acquire_lock(
    queue: LockQueue,
    part: Arc<str>,
    delay: Option<Duration>,
    report_to: Option<Arc<SharedState>>,
) -> LockAttempt {
    if let Some(delay) = delay {
        queue.client.runtime().sleep(delay).await;
    }

    let wait_for_turn = |node| queue.wait_alone(node, Some(REQUEST_CHECK_INTERVAL), None);
    let mut refusals = Refusals::new();
    loop {
        let error = match queue.acquire_by(Wait::UntilAcquired, wait_for_turn).await.map(granted) {
            Ok(guard) => return (part, Ok(guard)),
            Err(error) => error,
        };

        let Some(shared) = &report_to else { return (part, Err(error)) };
        // No retry in this session can fix these errors.
        if error.is_session_over() || error.is_invalid() {
            return (part, Err(error));
        }

        if refusals.record(&error) {
            shared.report_refusal(&part, error.into());
        }
        refusals.back_off(&queue.client).await;
    }
}
