//! The task of a supervisor: it opens one session after the other, and registers all nodes and
//! watches in each.

use std::collections::BTreeMap;
use std::mem;
use std::pin::pin;
use std::sync::{Arc, Weak};

use crate::types::state::State;
use futures::future::{BoxFuture, Shared as SharedFuture};
use futures::{FutureExt, StreamExt};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{timeout, timeout_at};

use super::ephemeral::EphemeralSpec;
use super::keep::keep;
use super::next_session::NextSession;
use super::refusals::{Consequence, Refusals};
use super::watch::WatchSpec;
use super::{Shared, SupervisorEvent};
use crate::client::Client;
use crate::error::Error;
use crate::io::boxed_task;
use crate::types::path::Path;

/// The channel to the caller that waits until the supervisor is closed.
type Closer = oneshot::Sender<Result<(), Error>>;

/// What the handles of a supervisor request from its task.
#[derive(Debug)]
pub(super) enum Command {
    Add(u64, Spec),
    Remove(u64),
    Close(Closer),
}

/// A node or a watch that is registered in every session.
#[derive(Debug, Clone)]
pub(super) enum Spec {
    Ephemeral(EphemeralSpec),
    Watch(WatchSpec),
}

/// Why the task stops maintaining a session.
enum LifeEnd {
    /// The session has ended, but the supervisor has not.
    Lost,
    /// All handles of the supervisor were dropped, or it was closed.
    Done(Option<Closer>),
}

pub(super) struct Task {
    shared: Weak<Shared>,
    next: NextSession,
    commands: mpsc::UnboundedReceiver<Command>,
    /// Notified after each new session.
    opened: Arc<Notify>,
    specs: BTreeMap<u64, Spec>,
    /// The task that keeps each registration in the present session.
    keepers: BTreeMap<u64, JoinHandle<()>>,
    /// Running deletions of nodes whose handles were dropped. If a node is registered again at the
    /// same path, it is created after its deletion has ended.
    withdrawals: BTreeMap<Path, SharedFuture<BoxFuture<'static, ()>>>,
}

impl Task {
    pub(super) fn new(
        shared: Weak<Shared>,
        next: NextSession,
        commands: mpsc::UnboundedReceiver<Command>,
        opened: Arc<Notify>,
    ) -> Self {
        let (specs, keepers, withdrawals) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { shared, next, commands, opened, specs, keepers, withdrawals }
    }

    /// Maintains one session after the other, beginning with that of `client`, until the supervisor
    /// ends.
    pub(super) async fn run(mut self, mut client: Client) {
        loop {
            let end = self.live(&client).await;
            self.keepers.values().for_each(JoinHandle::abort);
            self.keepers.clear();
            // The server deletes the nodes with their session.
            self.withdrawals.clear();
            if let LifeEnd::Done(closed) = end {
                if closed.is_none() {
                    // No caller has asked for the close, so it must not take a lock from its guard.
                    tokio::select! {
                        biased;
                        () = client.shared().until_no_holds() => {}
                        () = client.shared().ended() => {}
                    }
                }
                let result = client.close().await.and_then(|()| confirm_end(&client));
                if let Some(closed) = closed {
                    drop(closed.send(result));
                }
                return;
            }
            self.report(|generation| SupervisorEvent::SessionLost {
                generation,
                state: client.state(),
            });
            match self.reopen(&client).await {
                Ok(next) => client = next,
                Err(closed) => {
                    if let Some(closed) = closed {
                        drop(closed.send(confirm_end(&client)));
                    }
                    return;
                }
            }
        }
    }

    /// Maintains all registrations in one session, until the session or the supervisor ends.
    async fn live(&mut self, client: &Client) -> LifeEnd {
        for (id, spec) in self.specs.clone() {
            self.keep(client, id, spec, true);
        }
        let mut states = client.states();
        loop {
            tokio::select! {
                biased;
                change = states.next() => {
                    if change.is_none_or(|change| change.state.is_terminal()) {
                        return LifeEnd::Lost;
                    }
                }
                command = self.commands.recv() => match command {
                    Some(Command::Add(id, spec)) => {
                        self.specs.insert(id, spec.clone());
                        self.keep(client, id, spec, false);
                    }
                    Some(Command::Remove(id)) => self.remove(client, id),
                    Some(Command::Close(closed)) => return LifeEnd::Done(Some(closed)),
                    None => return LifeEnd::Done(None),
                },
            }
        }
    }

    /// Starts a task that maintains a registered node or watch in this session. `is_again` says
    /// whether it also existed in an earlier session.
    fn keep(&mut self, client: &Client, id: u64, spec: Spec, is_again: bool) {
        let shared = Weak::clone(&self.shared);
        let keeper = match spec {
            Spec::Ephemeral(spec) => {
                let client = spec.client(client);
                let withdrawal = self.withdrawals.get(&spec.path).cloned();
                tokio::spawn(boxed_task(async move {
                    if let Some(withdrawal) = withdrawal {
                        withdrawal.await;
                    }
                    keep(&client, &shared, spec.keeping(Weak::clone(&shared), is_again)).await;
                }))
            }
            Spec::Watch(spec) => {
                let client = spec.client(client);
                tokio::spawn(boxed_task(async move {
                    keep(&client, &shared, spec.watching(is_again)).await;
                }))
            }
        };
        self.keepers.insert(id, keeper);
    }

    /// Ends a registration. If a node was registered, deletes the node, and repeats the request
    /// until a server accepts it.
    fn remove(&mut self, client: &Client, id: u64) {
        let keeper = self.keepers.remove(&id);
        if let Some(keeper) = &keeper {
            keeper.abort();
        }
        let Some(Spec::Ephemeral(spec)) = self.specs.remove(&id) else { return };
        self.withdrawals.retain(|_, withdrawal| withdrawal.peek().is_none());
        let (client, shared) = (spec.client(client), Weak::clone(&self.shared));
        let (path, earlier) = (spec.path.clone(), self.withdrawals.remove(&spec.path));
        let withdrawing = tokio::spawn(boxed_task(async move {
            // Its last request is queued once the task has stopped.
            if let Some(keeper) = keeper {
                drop(keeper.await);
            }
            if let Some(earlier) = earlier {
                earlier.await;
            }
            keep(&client, &shared, spec.withdrawal()).await;
        }));
        self.withdrawals.insert(path, withdrawing.map(drop).boxed().shared());
    }

    /// Opens the next session, however long this takes. Closes the previous session if the servers
    /// still keep it, because its ephemeral nodes would prevent the creation of the new ones.
    /// Returns an error if the supervisor ends before a session is open.
    async fn reopen(&mut self, last: &Client) -> Result<Client, Option<Closer>> {
        let mut refusals = Refusals::default();
        if let Some(accepted) = last.shared().handover.accepted() {
            self.next.identities.inherit(accepted);
        }
        self.next.learn(last);
        self.note_refused_identity(last);
        if last.state() != State::Expired && !last.is_closing() {
            // The servers still keep this session, and the next one closes it. That must not free
            // a lock before the deadline of a guard that exists.
            let released = timeout_at(last.session_valid_until(), last.shared().until_no_holds());
            let _ = self.without_session(released).await?;
        }
        loop {
            let (options, ensemble) = (self.next.options(), self.next.ensemble());
            let error = match self.without_session(options.begin(&ensemble)).await? {
                Ok(client) => {
                    match self.without_session(options.complete(&ensemble, &client)).await? {
                        Ok(()) => return self.publish(last, client),
                        Err(error) => {
                            self.note_refused_identity(&client);
                            error
                        }
                    }
                }
                Err(error) => error,
            };
            self.next.failed();
            let Consequence { pause, is_reported } = refusals.refused(&error, false, last.random());
            if is_reported {
                let what = "cannot open a session; retrying";
                tracing::warn!(%error, retry_after = ?pause, "{what}");
                self.report(|_| SupervisorEvent::Unreachable { error });
            }
            let replaced = Arc::clone(&self.shared.upgrade().ok_or(None)?.identity_replaced);
            let _ = self.without_session(timeout(pause, replaced.notified())).await?;
            // Its list of servers or an identity may have been replaced since.
            self.next.learn(last);
        }
    }

    /// Waits for `work` while there is no session, and records the commands in the meantime.
    /// Returns an error if the supervisor ends first.
    async fn without_session<F: Future>(&mut self, work: F) -> Result<F::Output, Option<Closer>> {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return Ok(done),
                command = self.commands.recv() => match command {
                    Some(Command::Add(id, spec)) => drop(self.specs.insert(id, spec)),
                    Some(Command::Remove(id)) => drop(self.specs.remove(&id)),
                    Some(Command::Close(closed)) => return Err(Some(closed)),
                    None => return Err(None),
                },
            }
        }
    }

    /// Counts the refusal of an identity if that has ended the session of `client`, and reports if
    /// the identity is given up.
    fn note_refused_identity(&mut self, client: &Client) {
        let Some(identity) = client.shared().handover.refused() else { return };
        if self.next.identities.refuse(&identity) {
            let (scheme, _) = identity;
            tracing::warn!(
                scheme,
                "servers refuse an identity; later sessions do not have this identity, and may \
                 lack permissions; renew identities with Supervisor::replace_auth"
            );
            self.report(|_| SupervisorEvent::IdentityDropped { scheme });
        }
    }

    /// Makes the session of `client` the present one, after that of `last`, and reports it.
    fn publish(&mut self, last: &Client, client: Client) -> Result<Client, Option<Closer>> {
        self.next.opened();
        let shared = self.shared.upgrade().ok_or(None)?;
        let mut present = shared.present();
        // Under the lock, so that `Supervisor::replace_auth` reaches one of the two clients.
        for (scheme, auth) in last.shared().handover.take_replacements() {
            drop(client.replace_auth(&scheme, auth));
        }
        present.client = client.clone();
        present.generation += 1;
        let generation = present.generation;
        drop(present);
        let session_id = client.session_id();
        tracing::info!(%session_id, generation, "the supervisor continues in a new session");
        self.opened.notify_waiters();
        shared.report(&SupervisorEvent::SessionOpened { generation, session_id });
        Ok(client)
    }

    fn report(&self, event: impl FnOnce(u64) -> SupervisorEvent) {
        report(&self.shared, event);
    }
}

/// Ends the streams of all watches, because the task has their senders. Also ends the streams of
/// events, and wakes all callers that wait for the next session.
impl Drop for Task {
    fn drop(&mut self) {
        // First, so that no further listener is added.
        self.commands.close();
        self.opened.notify_waiters();
        self.keepers.values().for_each(JoinHandle::abort);
        if let Some(shared) = self.shared.upgrade() {
            let listeners = mem::take(&mut shared.present().listeners);
            drop(listeners);
        }
    }
}

/// Returns an error if the servers may still keep the session of `client`, which has ended. A
/// session that was detached belongs to the holder of its ticket.
pub(super) fn confirm_end(client: &Client) -> Result<(), Error> {
    let is_confirmed = client.shared().handover.is_end_confirmed() || client.is_detached();
    if is_confirmed { Ok(()) } else { Err(Error::close_not_told()) }
}

/// Reports an event to the user, unless the supervisor has ended. `event` creates it from the
/// present generation.
pub(super) fn report(shared: &Weak<Shared>, event: impl FnOnce(u64) -> SupervisorEvent) {
    if let Some(shared) = shared.upgrade() {
        let generation = shared.present().generation;
        Arc::as_ref(&shared).report(&event(generation));
    }
}
