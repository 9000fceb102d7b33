//! The wait of one queue node: first in its session's line, and then for the nodes ahead of it.

use std::ops::ControlFlow::{Break, Continue};
use std::pin::pin;
use std::slice;
use std::time::Duration;

use futures::stream::StreamExt;
use tokio::time::Instant;
use znode::__private::{ChildNames, ClientInternals};
use znode::{Client, Error, ErrorKind, OneshotWatcher};

use super::acquire::{LockQueue, Turn};
use super::give_up::{GiveUpPolicy, QueueLimits, Step};
use super::line::{Blocker, Ticket};
use super::look::{Looker, OwnNode};
use super::place::{Place, PlaceListener};
use super::view::{Standing, View};
use super::wait::Wait;
use crate::error::LockError;
use crate::node::Mode;
use crate::node::queue_node::QueueNode;
use crate::node::sequence::{ContenderNode, QueuePosition};
use crate::support::in_task::in_task;
use crate::support::runtime::sleep_until;
use crate::support::telemetry::SlowAcquireWarning;

/// A queue node that was just created, with what its wait needs.
pub(super) struct Contender {
    node: QueueNode,
    /// The children of the lock's path after the node was created, if the lock may have been free.
    first_list: Option<ChildNames>,
    limits: QueueLimits,
    /// The time before the create request, from which the limits count.
    started_at: Instant,
}

/// The state of a contender's wait.
struct Waiter<'a> {
    queue: &'a LockQueue,
    node: &'a QueueNode,
    own: ContenderNode<'a>,
    ticket: &'a mut Ticket,
    policy: GiveUpPolicy,
    started_at: Instant,
    /// A watch that has not fired yet, with its path.
    watch: Option<(String, OneshotWatcher)>,
    slow_warning: SlowAcquireWarning,
}

impl LockQueue {
    /// Creates `node`, and waits until it is the first in the queue or `wait` is over.
    ///
    /// # Cancel safety
    /// If the future is dropped, the node is deleted in the background.
    pub(crate) async fn wait_for_turn(
        &self,
        node: QueueNode,
        wait: Wait,
    ) -> Result<Turn<QueueNode>, LockError> {
        let limits = wait.queue_limits(self.client.runtime());
        let mut ticket = Ticket::new(self);
        let contender = self.create_node(node, &mut ticket, limits).await?;
        if let Some(own) = self.holder_by_first_list(&contender) {
            ticket.leave_as_holder(own, contender.node.token());
            return self.confirm(contender.node, contender.started_at).await;
        }

        // Later calls of the session wait for this one, and its caller may stop polling.
        let queue = self.clone();
        let waiting = async move {
            let turn = queue.wait_until_first(contender, &mut ticket, None).await;
            drop(ticket);
            (turn, queue.client.runtime().now())
        };
        let (turn, read_at) = in_task(self.client.runtime(), waiting).await;
        match turn? {
            Turn::First(node) => self.confirm(node, read_at).await,
            turn => Ok(turn),
        }
    }

    /// Does what [`wait_for_turn`](Self::wait_for_turn) does, for a call that reads the queue itself:
    /// to tell `listener` each position at which it waits, or because it has a `list_interval`.
    pub(crate) async fn wait_alone(
        &self,
        node: QueueNode,
        list_interval: Option<Duration>,
        listener: Option<PlaceListener<'_>>,
    ) -> Result<Turn<QueueNode>, LockError> {
        let limits = QueueLimits { list_interval, ..QueueLimits::default() };
        let mut ticket = Ticket::alone(self);
        let contender = self.create_node(node, &mut ticket, limits).await?;
        self.wait_until_first(contender, &mut ticket, listener).await
    }

    /// Creates `node`. Lists the queue in the same round trip, unless the call certainly has to wait.
    pub(super) async fn create_node(
        &self,
        mut node: QueueNode,
        ticket: &mut Ticket,
        limits: QueueLimits,
    ) -> Result<Contender, LockError> {
        let started_at = self.client.runtime().now();
        let data = self.options.node_data(&self.client);
        let has_list = ticket.enter();

        // Only a list shows whether too many contenders are ahead.
        let created = if has_list || limits.ahead_max.is_some() {
            node.enter(data).await.map(Some)
        } else {
            node.create(data).await.map(|()| None)
        };
        let first_list = created.map_err(|error| self.client_error(error))?;
        ticket.record_reply(first_list.as_ref());
        Ok(Contender { node, first_list, limits, started_at })
    }

    /// Waits until the contender does not have to wait for any other node in the queue. If it
    /// reaches one of its limits first, leaves the line and deletes its node.
    ///
    /// # Errors
    /// The error that has ended the wait. The node is deleted in the background.
    ///
    /// # Cancel safety
    /// If the future is dropped, the node is deleted in the background.
    pub(super) async fn wait_until_first(
        &self,
        contender: Contender,
        ticket: &mut Ticket,
        listener: Option<PlaceListener<'_>>,
    ) -> Result<Turn<QueueNode>, LockError> {
        let Contender { node, first_list, limits, started_at } = contender;
        let own = self.naming.parse_contender(node.name());
        let waiter = Waiter {
            queue: self,
            node: &node,
            own: own.ok_or_else(|| LockError::unexpected(&self.path))?,
            ticket,
            policy: GiveUpPolicy::new(limits),
            started_at,
            watch: None,
            slow_warning: SlowAcquireWarning::new(self.kind, started_at),
        };

        match waiter.wait(first_list, listener).await? {
            Turn::First(()) => Ok(Turn::First(node)),
            Turn::GaveUp => {
                // Later calls must not give up because of a node that is leaving.
                ticket.leave();
                node.remove().await.map_err(|error| self.client_error(error))?;
                Ok(Turn::GaveUp)
            }
            Turn::Deleted => {
                node.log_deletion();
                Ok(Turn::Deleted)
            }
        }
    }

    /// Returns the turn of a node that was the first one at `read_at`.
    async fn confirm(
        &self,
        node: QueueNode,
        read_at: Instant,
    ) -> Result<Turn<QueueNode>, LockError> {
        let exists = self.still_exist(slice::from_ref(&node), read_at).await?;
        Ok(if exists { Turn::First(node) } else { Turn::Deleted })
    }

    /// Watches a queue node. Returns `None` if it does not exist. The watch is set by `get_data`,
    /// since `exists` would leave a watch behind in that case.
    async fn watch(&self, path: &str) -> Result<Option<OneshotWatcher>, Error> {
        match self.client.retry_idempotent(|| self.client.get_data_watched(path)).await {
            Ok((_, stat, watcher)) => {
                if !stat.is_ephemeral() {
                    self.warn_of_node_without_session(path);
                }
                Ok(Some(watcher))
            }
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Waits for an event of the node at `path`, for at most `timeout`. A watch that has not fired
    /// stays in `watch`, so that the next call for the same node sends no request.
    async fn wait_for_event(
        &self,
        path: &str,
        watch: &mut Option<(String, OneshotWatcher)>,
        timeout: Option<Duration>,
    ) -> Result<(), Error> {
        let runtime = self.client.runtime();
        let deadline = timeout.and_then(|timeout| runtime.now().checked_add(timeout));

        if watch.as_ref().is_none_or(|(watched, _)| watched != path) {
            *watch = self.watch(path).await?.map(|watcher| (path.to_owned(), watcher));
        }
        // The node was deleted after the newest look.
        let Some((_, watcher)) = watch else { return Ok(()) };

        tokio::select! {
            biased;
            event = watcher => event?,
            () = sleep_until(runtime, deadline) => return Ok(()),
        };
        *watch = None;
        Ok(())
    }

    /// Returns the contender's node if its first list grants the lock, so that it needs no view.
    fn holder_by_first_list<'a>(&self, contender: &'a Contender) -> Option<ContenderNode<'a>> {
        let name = contender.node.name();
        let children = contender.first_list.as_ref()?.iter();
        let mut has_unknown_child = false;
        let position = self
            .naming
            .position_of(children, name, &self.options.names, |_| has_unknown_child = true);

        let is_held = position == Ok(QueuePosition::Held) && !has_unknown_child;
        if is_held { self.naming.parse_contender(name) } else { None }
    }

    /// Logs that this request waits for a node that is not deleted when a session ends. Tools that
    /// restore a backup create such nodes, and a client of kazoo can do so on purpose.
    #[cold]
    fn warn_of_node_without_session(&self, ahead: &str) {
        tracing::warn!(
            session_id = %self.client.session_id(),
            path = ahead,
            "a lock waits for this node, which belongs to no session and stays until a client \
             deletes it; if the node was restored from a backup, delete it"
        );
    }
}

impl Waiter<'_> {
    /// Waits for the lock.
    ///
    /// A waiter watches one node, so a release wakes one client: there is no thundering herd. After
    /// each event, it looks at the queue again. Only a reply that shows the waiter's own node grants
    /// the lock, because another client may have deleted that node during the wait.
    ///
    /// A watch on the own node could not replace the look. If one transaction deletes the node ahead
    /// and then this one, the server sends two events, and the first one looks like a release. Newer
    /// servers also withhold the event of a node that the client may not read.
    async fn wait(
        mut self,
        first_list: Option<ChildNames>,
        listener: Option<PlaceListener<'_>>,
    ) -> Result<Turn<()>, LockError> {
        let client = &self.queue.client;
        let looker = Looker { queue: self.queue, node: self.node, own: self.own };
        if let Some(children) = first_list
            && let OwnNode::Missing(_) =
                looker.read_list(children, &mut self.ticket.reading).await?
        {
            return Ok(Turn::Deleted);
        }

        self.ticket.join(self.node);
        if self.standing() != Standing::First {
            // Only the look that grants a semaphore's mutex may count the leases.
            drop(self.node.take_second_list());
            if !self.wait_in_line().await? {
                return Ok(Turn::GaveUp);
            }
        }

        loop {
            let waited = self.waited();
            match self.ticket.reading.view.standing(self.own, self.ticket.permits) {
                Standing::First => {
                    self.ticket.set_granted();
                    return Ok(Turn::First(()));
                }
                Standing::Unknown => {}
                Standing::Behind { .. } if self.ticket.reading.is_listing() => {}
                Standing::Behind { nearest, first, position } => {
                    let place = Place { position, ahead: self.node.sibling(nearest) };
                    self.ticket.set_blocker(&place.ahead);
                    match self.policy.step(waited, position, first, || client.random()) {
                        Step::GiveUp => return Ok(Turn::GaveUp),
                        // Reads are faster than deletions. The `sync` makes the next look wait for
                        // those. The call queues the request, so its reply need not be awaited.
                        Step::LookAgain => drop(client.sync("/")),
                        Step::Watch(timeout) => self.wait_at(&place, timeout, listener).await?,
                    }
                }
            }

            if let OwnNode::Missing(children) = looker.look(&mut self.ticket.reading).await? {
                self.ticket.wake_missing(&children);
                return Ok(Turn::Deleted);
            }
        }
    }

    /// Waits until the call has to read the queue itself, usually because it is the oldest in its line.
    /// Returns `false` if it gives up before that.
    async fn wait_in_line(&mut self) -> Result<bool, LockError> {
        let LockQueue { client, path, .. } = self.queue;
        let runtime = client.runtime();
        let waited = self.waited();
        let time_left = self.policy.time_left(waited, self.ticket.reading.view.position(self.own));
        let deadline = time_left.and_then(|left| runtime.now().checked_add(left));
        let is_timeout =
            time_left.is_some_and(|left| self.policy.is_timed_out(waited.saturating_add(left)));

        // The call gets the view of its predecessor. With their own, a burst of readers would keep
        // memory that grows with the square of their number.
        if time_left != Some(Duration::ZERO) && !self.ticket.is_oldest() {
            self.ticket.reading.view = View::default();
        }

        let ticket = &*self.ticket;
        let limit = async {
            sleep_until(runtime, deadline).await;
            if !is_timeout {
                // Only a look shows whether the call's position has changed.
                return Ok(Continue(None));
            }
            until_blocked(client, ticket).await.map(|()| Break(()))
        };
        let exit = async {
            tokio::select! {
                biased;
                reading = ticket.until_reading() => Ok(Continue(reading)),
                exit = limit => exit,
                // The stream ends with the session. If the runtime has ended, too, no task reads
                // for an older call that is not polled.
                () = async { client.states().for_each(|_| async {}).await } => Ok(Continue(None)),
            }
        };
        let find_blocker = || match ticket.blocker() {
            Some(Blocker::Call(blocker) | Blocker::Writer(blocker)) => blocker,
            None => path.to_string(),
        };
        let exit = self.slow_warning.during(client, path, find_blocker, pin!(exit)).await;

        let Continue(reading) = exit.map_err(|error| self.queue.client_error(error))? else {
            return Ok(false);
        };
        if let Some(reading) = reading {
            self.ticket.reading = reading;
        }
        if !self.ticket.is_oldest() {
            self.ticket.step_aside();
        }
        Ok(true)
    }

    /// Waits until the node ahead changes, for at most `timeout`.
    async fn wait_at(
        &mut self,
        place: &Place,
        timeout: Option<Duration>,
        listener: Option<PlaceListener<'_>>,
    ) -> Result<(), LockError> {
        let LockQueue { client, path, naming, options, .. } = self.queue;
        tracing::debug!(
            session_id = %client.session_id(),
            path = self.node.path(),
            ahead = place.ahead,
            "waiting for the lock"
        );
        if let Some(listener) = listener {
            listener.report(place);
        }
        // The reply is short, but keeps the buffer into which a long list was read.
        drop(self.node.take_second_list());

        // If another client deletes this writer's node, the readers behind it need not wait for the
        // reader ahead.
        let ahead = naming.parse_contender(znode::path::name(&place.ahead));
        let is_behind_reader = ahead.is_some_and(|ahead| ahead.mode == Mode::Shared);
        let own_event = async {
            self.ticket.until_reader_waits().await;
            self.queue.wait_for_event(self.node.path(), &mut None, None).await
        };
        let event = pin!(async {
            tokio::select! {
                biased;
                event = self.queue.wait_for_event(&place.ahead, &mut self.watch, timeout) => event,
                event = own_event, if is_behind_reader => event,
            }
        });
        let waited = self.slow_warning.during(client, path, || place.ahead.clone(), event).await;
        waited.map_err(|error| self.queue.client_error(error))?;

        // A guard needs a recent reply of the leader. It shares the round trip of the next look.
        if options.needs_contact() && client.has_missed_contacts(1) {
            drop(client.sync("/"));
        }
        Ok(())
    }

    fn standing(&self) -> Standing<'_> {
        self.ticket.reading.view.standing(self.own, self.ticket.permits)
    }

    fn waited(&self) -> Duration {
        self.queue.client.runtime().now() - self.started_at
    }
}

/// Waits until it is certain that a call which is not the oldest in its line has to wait. It can then
/// give up without a look: the oldest call stays until the lock is not free; see [`GiveUpPolicy`].
async fn until_blocked(client: &Client, ticket: &Ticket) -> Result<(), Error> {
    let mut gone = None;
    while let Blocker::Writer(writer) = ticket.until_blocker(gone.as_ref()).await {
        // The readers ahead in the line may not know yet that their writer has gone.
        if client.retry_idempotent(|| client.exists(&writer)).await?.is_some() {
            break;
        }
        gone = Some(Blocker::Writer(writer));
    }
    Ok(())
}
