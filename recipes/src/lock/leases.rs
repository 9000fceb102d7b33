//! The leases of a semaphore. A client that holds the semaphore's mutex counts them, and creates
//! new ones.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use znode::__private::{OrphanNode, SendMark, check_transaction};
use znode::{
    ChildNames, Client, CreateMode, Error, ErrorKind, Op, OpResult, Path, Reply, Resends, Version,
    Zxid,
};

use super::acquire::LockQueue;
use super::limit::Limit;
use super::give_up::Patience;
use super::wait::Wait;
use crate::error::LockError;
use crate::guard::lock_order::HeldLock;
use crate::guard::renewal::renew;
use crate::guard::{Guard, GuardParams, LockOptions};
use crate::node::Mode;
use crate::node::queue_node::QueueNode;
use crate::node::read_after_sync::{find_own, read_after_sync};
use crate::node::sequence::Naming;
use crate::support::in_task::in_task;
use crate::support::retry::races;
use crate::support::telemetry::{LockKind, LockRequest, LockWait, LongWait};
use crate::support::uninterrupted::Uninterrupted;

/// How often a request for several leases lets smaller requests go first. After that, it stays at
/// the head of the queue until it is granted, so that it does not wait forever.
const STEPS_ASIDE_MAX: usize = 16;

/// How many changes of the leases a request waits for outside of the queue. If there were never
/// enough free leases until then, the request joins the queue again, and stays at the head until it
/// is granted. Otherwise it would wait forever if other clients always hold some leases.
const CHANGES_MAX: usize = 16;

/// How long a request that must not wait still waits for each change in the queue. A client holds
/// the mutex for a few round trips, so this is long enough for a busy server, and short for a caller
/// who does not want to wait.
const TURN_MAX: Duration = Duration::from_secs(1);

/// The name of the child of a semaphore's path below which requests for several leases wait for
/// each other. Curator does not look at it.
const SEVERAL: &str = "several";

/// The leases of one semaphore, and the queue of the requests for them.
#[derive(Debug)]
pub(super) struct Leases {
    /// The path of the semaphore, as the caller gave it.
    pub(super) semaphore: Arc<str>,
    /// The mutex under which leases are counted and created.
    pub(super) queue: LockQueue,
    /// The path of the node whose children are the leases.
    pub(super) parent: Path,
    pub(super) limit: Limit,
    /// The options of the leases.
    pub(super) options: LockOptions,
}

/// What a request for leases finds when it compares the existing leases with the limit.
enum Availability {
    /// Enough leases are free. `spare` of them are left after this request.
    Fits { spare: u32 },
    /// Too few leases are free. `has_some` says whether any are free, which smaller requests could
    /// use. `is_beyond` says whether the request exceeds the present limit, so that it can only be
    /// granted if the limit rises.
    Blocked { has_some: bool, is_beyond: bool },
}

/// When a request for several leases leaves the head of the queue, so that smaller requests can be
/// granted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum YieldPolicy {
    /// Never, because no other request waits behind this one.
    None,
    /// If some leases are free, and this request exceeds the limit, so that it is useless to wait.
    Beyond,
    /// If some leases are free.
    Some,
}

impl YieldPolicy {
    fn should_yield(self, look: &Availability) -> bool {
        match look {
            Availability::Fits { .. } => false,
            Availability::Blocked { has_some, is_beyond } => {
                *has_some && (self == Self::Some || (*is_beyond && self == Self::Beyond))
            }
        }
    }
}

impl Leases {
    /// Acquires `count` leases together, or none. Returns `None` if they are not free and `wait`
    /// does not allow the request to wait.
    ///
    /// All clients wait for the mutex, so a task holds it. The guards are made in the caller's own
    /// poll, which may come much later.
    pub(super) async fn acquire(
        self: Arc<Self>,
        count: u32,
        wait: Wait,
    ) -> Result<Option<Vec<Guard>>, LockError> {
        let (client, leases) = (&self.queue.client, Arc::clone(&self));
        let kind = LockKind::Semaphore;
        let may_wait = wait != Wait::Never;
        let request = LockRequest { kind, path: &self.semaphore, is_shared: false, may_wait };
        let mut waiting = LockWait::begin(client, request);
        let creating = async move {
            let Self { queue: LockQueue { client, .. }, semaphore, parent, .. } = &*leases;
            let mut long_wait = LongWait::new(kind, client.runtime().now());
            let create = pin!(leases.create(count, wait));
            long_wait.during(client, semaphore, || parent.as_str().into(), create).await
        };
        let created = in_task(client.runtime(), creating).await;
        if let Some(waiting) = &mut waiting {
            waiting.set_result(&created);
        }
        let Some(nodes) = created? else { return Ok(None) };
        if let Some(lease) = nodes.first().filter(|_| self.options.strict) {
            // All leases share the deadline of their session, so one renewal is enough.
            let renewed = renew(client, lease.path()).await;
            renewed.map_err(|error| LockError::guarded(&self.semaphore, error))?;
        }
        self.queue.check_session().await?;
        Ok(Some(nodes.into_iter().map(|lease| self.guard(lease)).collect()))
    }

    /// Waits until `count` leases are free, and creates their nodes.
    ///
    /// Only the request at the head of the queue reads the leases; all others wait behind it. A
    /// request for one lease stays at the head until a lease is free, since no smaller request
    /// could be granted before. A request for several leases leaves the queue if some leases are
    /// free, but too few, so that smaller requests can have them. It joins the queue again when
    /// enough leases are free, or after [`CHANGES_MAX`] changes. Meanwhile it holds a second mutex,
    /// for which all other requests for several leases wait, so that these keep their order.
    async fn create(
        self: &Arc<Self>,
        count: u32,
        wait: Wait,
    ) -> Result<Option<Vec<QueueNode>>, LockError> {
        let mut steps_aside = 0;
        let mut first_of_several = None;
        loop {
            if count > 1 && wait != Wait::Never && first_of_several.is_none() {
                first_of_several = self.several().acquire_with(wait).await?;
                if first_of_several.is_none() {
                    return Ok(None);
                }
            }
            let Some(head) = self.head(count, wait).await? else { return Ok(None) };
            let is_polite = steps_aside < STEPS_ASIDE_MAX;
            let courtesy = if is_polite { YieldPolicy::Some } else { YieldPolicy::Beyond };
            match self.wait_at_head(&head, count, wait, courtesy).await? {
                Some(Availability::Fits { .. }) => {
                    if let Some(leases) = self.grant(head, count).await? {
                        return Ok(Some(leases));
                    }
                }
                Some(Availability::Blocked { .. }) if wait.is_over(self.queue.client.runtime()) => {
                    head.release().await?;
                    return Ok(None);
                }
                Some(Availability::Blocked { is_beyond, .. }) => {
                    drop(head);
                    // A request that exceeds the limit must not block the others.
                    first_of_several.take_if(|_| is_beyond);
                    // Wait outside of the queue. Meanwhile the limit can fall below this request.
                    let courtesy = if is_beyond { YieldPolicy::None } else { YieldPolicy::Beyond };
                    let look = tokio::select! {
                        biased;
                        look = self.watch(count, courtesy, CHANGES_MAX) => look?,
                        () = wait.limit(self.queue.client.runtime()) => return Ok(None),
                    };
                    steps_aside = match look {
                        Availability::Fits { .. } => steps_aside + 1,
                        Availability::Blocked { .. } => STEPS_ASIDE_MAX,
                    };
                }
                // Join the queue again.
                None => head.queue_node().log_deletion(),
            }
        }
    }

    /// Returns the mutex for which requests for several leases wait before they join the queue.
    fn several(&self) -> LockQueue {
        let path = znode::path::join(&self.semaphore, SEVERAL).into();
        LockQueue { path, ..self.queue.clone() }
    }

    /// Waits for the head of the queue. Returns `None` if the request gives up.
    ///
    /// A request that must not wait still waits for the turns of the requests ahead, which are
    /// short, if there are enough leases for all of them. The leases are read before the queue. So
    /// if another request is granted between these two reads, it is missing in both, but it is
    /// never counted twice. At the head of the queue, the leases are read again.
    async fn head(&self, count: u32, wait: Wait) -> Result<Option<Guard>, LockError> {
        let (queue, mut while_it_moves) = (&self.queue, None);
        if wait == Wait::Never {
            let Availability::Fits { spare } = self.read_unwatched(count, None).await? else {
                return Ok(None);
            };
            let (per_position, ahead_max) = (Some(TURN_MAX), usize::try_from(spare).ok());
            while_it_moves = Some(Patience { per_position, ahead_max, ..Patience::default() });
        }
        let turn = |node: QueueNode| {
            let patience = while_it_moves.unwrap_or_else(|| wait.patience(queue.client.runtime()));
            queue.turn(node.with_second_list(self.parent.clone()), patience, |_| {})
        };
        queue.contend(wait, turn).await
    }

    /// Waits at the head of the queue until enough leases are free, or until other requests should
    /// go first. Returns `None` if the place at the head was lost.
    async fn wait_at_head(
        &self,
        head: &Guard,
        count: u32,
        wait: Wait,
        courtesy: YieldPolicy,
    ) -> Result<Option<Availability>, LockError> {
        // The server has executed this list after the one that has granted the mutex. No other
        // client creates a lease while the node of the mutex exists, and `grant` checks that node.
        let look = self.read_unwatched(count, head.queue_node().take_second_list()).await?;
        let fits = matches!(look, Availability::Fits { .. });
        if fits || wait.is_over(self.queue.client.runtime()) || courtesy.should_yield(&look) {
            return Ok(Some(look));
        }
        tokio::select! {
            biased;
            // After the end of the session, the next request returns the client's error.
            reason = head.until_lost() => match reason.is_session_over() {
                true => self.read_unwatched(count, None).await.map(Some),
                false => Ok(None),
            },
            look = self.watch(count, courtesy, usize::MAX) => look.map(Some),
            () = wait.limit(self.queue.client.runtime()) => {
                self.read_unwatched(count, None).await.map(Some)
            }
        }
    }

    /// Reads the leases once, without setting a watch. `sent` is the reply to a request for them
    /// that was already sent.
    async fn read_unwatched(
        &self,
        count: u32,
        mut sent: Option<Reply<ChildNames>>,
    ) -> Result<Availability, LockError> {
        let client = &self.queue.client;
        let limit = self.limit.read_unwatched(client).await?;
        let parent = self.parent.as_str();
        let list = || sent.take().unwrap_or_else(|| client.child_names(parent));
        match client.retry_idempotent(list).await {
            Ok(children) => self.availability(count, limit, &children),
            Err(error) if error.kind() == ErrorKind::NoNode => {
                self.make_parent().await?;
                self.availability(count, limit, &ChildNames::default())
            }
            Err(error) => Err(self.failed(error)),
        }
    }

    /// Reads the leases again after each change of them or of the limit, until enough are free, or
    /// until other requests should go first. Also returns after `changes_max` changes, unless the
    /// request exceeds the limit.
    async fn watch(
        &self,
        count: u32,
        courtesy: YieldPolicy,
        changes_max: usize,
    ) -> Result<Availability, LockError> {
        let client = &self.queue.client;
        let (mut changes, mut attempts) = (0, races());
        loop {
            let (limit, limit_watcher) = self.limit.watch(client).await?;
            let parent = self.parent.as_str();
            let (children, watcher) =
                match client.retry_idempotent(|| client.child_names_watched(parent)).await {
                    Ok((children, _, watcher)) => (children, watcher),
                    Err(error) if error.kind() == ErrorKind::NoNode => {
                        attempts.pause(client, self.failed(error)).await?;
                        self.make_parent().await?;
                        continue;
                    }
                    Err(error) => return Err(self.failed(error)),
                };
            // The server deletes the parent each time when it has become empty. During a long wait
            // this can happen often, so only failures in a row count.
            attempts = races();
            let look = self.availability(count, limit, &children)?;
            let is_over = match look {
                Availability::Fits { .. } => true,
                Availability::Blocked { is_beyond, .. } => {
                    courtesy.should_yield(&look) || (!is_beyond && changes >= changes_max)
                }
            };
            if is_over {
                return Ok(look);
            }
            let limit_changed = async {
                match limit_watcher {
                    Some(watcher) => watcher.await.map(drop),
                    None => pending().await,
                }
            };
            let changed = tokio::select! {
                biased;
                event = watcher => event.map(drop),
                changed = limit_changed => changed,
            };
            changed.map_err(|error| self.failed(error))?;
            changes += 1;
        }
    }

    fn availability(
        &self,
        count: u32,
        limit: u32,
        children: &ChildNames,
    ) -> Result<Availability, LockError> {
        let leases = Naming::LEASE.contenders(children.iter(), &self.options.names);
        let leases = leases.map_err(|refusal| LockError::refused(&self.semaphore, refusal))?;
        let held = u32::try_from(leases.len()).unwrap_or(u32::MAX);
        Ok(match limit.checked_sub(held) {
            Some(free) if free >= count => Availability::Fits { spare: free - count },
            free => {
                let has_some = free.is_some_and(|free| free > 0);
                Availability::Blocked { has_some, is_beyond: limit < count }
            }
        })
    }

    async fn make_parent(&self) -> Result<(), LockError> {
        let (client, parents) = (&self.queue.client, self.options.names.layout.parents());
        let made = client.ensure_path(self.parent.as_str(), parents).await;
        made.map_err(|error| self.failed(error))
    }

    /// Creates the leases and deletes the queue node at the head of the queue, in one transaction.
    /// If that queue node does not exist any more, the transaction fails, no lease is created, and
    /// the result is `None`. If the caller's future is dropped after the transaction was sent, the
    /// new leases are released in the background.
    async fn grant(
        self: &Arc<Self>,
        head: Guard,
        count: u32,
    ) -> Result<Option<Vec<QueueNode>>, LockError> {
        let (runtime, leases) = (head.runtime(), Arc::clone(self));
        let (head, held_lock) = head.disarm();
        drop(held_lock);
        let making = async move { leases.make(head, count).await };
        Uninterrupted::new(&runtime, making).await
    }

    async fn make(&self, head: QueueNode, count: u32) -> Result<Option<Vec<QueueNode>>, LockError> {
        let (client, options) = (&self.queue.client, &self.options);
        let name = Naming::LEASE.prefix(&options.names, Mode::Exclusive, &client.guid());
        let prefix = znode::path::join(self.parent.as_str(), &name);
        let reserved = znode::Reservation::sequential(client, &prefix, count);
        let _until_created = reserved.map_err(|error| self.failed(error))?;
        let create =
            || Op::create(&prefix, options.node_data(client), CreateMode::EphemeralSequential);
        if count > 1 {
            let checked = check_transaction(client, &vec![&create(); count as usize]).await;
            checked.map_err(|error| self.failed(error))?;
        }
        let (mut races, mut resends) = (races(), Resends::new());
        // Only one attempt can delete `head`. That may be a late one, whose leases have no owner.
        let sent_at = SendMark::new(client);
        let sweep_late_leases = || {
            if sent_at.may_be_late(client) {
                OrphanNode::late(client, &prefix, znode::Reservation::default())
                    .sequential()
                    .sweep();
            }
        };
        loop {
            let leave = Op::delete(head.path(), Version::ANY);
            let ops = std::iter::once(leave).chain((0..count).map(|_| create()));
            match client.multi(ops).await {
                Ok(results) => {
                    head.forget();
                    let made = results.into_iter().filter_map(|result| match result {
                        OpResult::Created(created) => Some((created.path, created.stat.czxid)),
                        _ => None,
                    });
                    return Ok(Some(self.contenders(made)));
                }
                Err(error) if error.kind() == ErrorKind::NoNode => match error.op_index() {
                    Some(0) => {
                        sweep_late_leases();
                        return Ok(None);
                    }
                    _ => {
                        races.pause(client, self.failed(error)).await?;
                        self.make_parent().await?;
                    }
                },
                Err(error) => {
                    if Resends::needs_check(&error) {
                        let made = self.find(&name).await.map_err(|error| self.failed(error))?;
                        if !made.is_empty() {
                            head.forget();
                            // If one is missing, dropping the others deletes them.
                            let leases = self.contenders(made);
                            return Ok((leases.len() == count as usize).then_some(leases));
                        }
                    }
                    let paused = resends.pause(client, error).await;
                    paused.inspect_err(|_| sweep_late_leases()).map_err(|it| self.failed(it))?;
                }
            }
        }
    }

    /// Finds the leases of this request after the reply to the transaction that creates them was
    /// lost. Returns their paths, each with its `czxid`. Another client may have deleted some.
    async fn find(&self, name: &str) -> Result<Vec<(String, Zxid)>, Error> {
        let (client, parent): (&Client, _) = (&self.queue.client, self.parent.as_str());
        let listed = read_after_sync(client, parent, || client.get_children(parent)).await;
        let children = match listed {
            Err(error) if error.kind() == ErrorKind::NoNode => Vec::new(),
            children => children?,
        };
        let mut found = Vec::new();
        for child in children.iter().filter(|child| child.starts_with(name)) {
            let path = znode::path::join(parent, child);
            if let Some(stat) = find_own(client, &path).await? {
                found.push((path, stat.czxid));
            }
        }
        Ok(found)
    }

    fn contenders(&self, made: impl IntoIterator<Item = (String, Zxid)>) -> Vec<QueueNode> {
        let position = |(path, czxid)| QueueNode::existing(&self.queue.client, path, czxid);
        made.into_iter().map(position).collect()
    }

    fn guard(&self, lease: QueueNode) -> Guard {
        let (lock, options) = (Arc::clone(&self.semaphore), &self.options);
        let held_lock = HeldLock::held(&self.queue.client, &self.semaphore);
        let (writer, mode) = (&self.queue.writer, Mode::Shared);
        Guard::new(
            lease,
            GuardParams {
                lock,
                kind: LockKind::Semaphore,
                writer,
                mode,
                options,
                died: None,
                held_lock,
            },
        )
    }

    pub(super) fn failed(&self, error: Error) -> LockError {
        LockError::client(&self.semaphore, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tests a request for several leases after it has let others go first as often as allowed.
    /// Then another client lowers the limit.
    #[test]
    fn request_beyond_the_limit_does_not_block_smaller_requests() {
        let some = |is_beyond| Availability::Blocked { has_some: true, is_beyond };
        assert!(YieldPolicy::Beyond.should_yield(&some(true)));
        assert!(
            !YieldPolicy::Beyond.should_yield(&some(false)),
            "the request can be granted later"
        );
        assert!(YieldPolicy::Some.should_yield(&some(false)));
        // Outside of the queue it waits until all its leases are free.
        assert!(!YieldPolicy::None.should_yield(&some(true)));
        let none = Availability::Blocked { has_some: false, is_beyond: true };
        assert!(!YieldPolicy::Beyond.should_yield(&none), "no permit is free for smaller requests");
    }
}
