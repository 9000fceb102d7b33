//! The task of a supervisor: it opens one session after the other, and registers all nodes and
//! watches in each.

use std::collections::BTreeMap;
use std::mem;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, Shared as SharedFuture, try_join_all};
use futures::{FutureExt, StreamExt};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinHandle;

use super::ephemeral::EphemeralSpec;
use super::keep::keep;
use super::next_session::NextSession;
use super::watch::WatchSpec;
use super::{Shared, SupervisorEvent};
use crate::client::Client;
use crate::connect::options::background::Starting;
use crate::error::Error;
use crate::error::refusals::{Consequence, Refusals};
use crate::framework::retry::{Retries, RetryPolicy};
use crate::session::Ending;
use crate::types::path::Path;
use crate::types::state::State;

/// The shortest time between two checks why the first session is not open yet.
const CHECK_PERIOD_MIN: Duration = Duration::from_secs(1);

/// A session that ends within this time counts as a failed attempt to open one.
const SESSION_AGE_MIN: Duration = Duration::from_secs(1);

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
enum SessionEnd {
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
    /// Whether servers have accepted all identities with which the present session was opened.
    is_authenticated: bool,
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
        let is_authenticated = true;
        Self { shared, next, commands, opened, is_authenticated, specs, keepers, withdrawals }
    }

    /// Waits for the first session, and then continues like [`run`](Self::run).
    pub(super) async fn start(mut self, starting: Starting) {
        let client = starting.client.clone();
        match self.await_first(starting).await {
            Ok(()) => self.run(client).await,
            Err(closed) => self.close(&client, closed).await,
        }
    }

    /// Maintains one session after the other, beginning with that of `client`, until the supervisor
    /// ends.
    pub(super) async fn run(mut self, mut client: Client) {
        let mut is_again = false;
        let mut short_sessions = pauses_after_short_sessions();
        loop {
            let end = self.live(&client, is_again).await;
            is_again = true;
            self.keepers.values().for_each(JoinHandle::abort);
            self.keepers.clear();
            // The server deletes the nodes with their session.
            self.withdrawals.clear();
            if let SessionEnd::Done(closed) = end {
                return self.close(&client, closed).await;
            }
            self.report(|generation| SupervisorEvent::SessionLost {
                generation,
                state: client.state(),
            });
            if client.shared().age() >= SESSION_AGE_MIN {
                short_sessions = pauses_after_short_sessions();
            }
            match self.reopen(&client, &mut short_sessions).await {
                Ok(next) => client = next,
                Err(closed) => {
                    self.mark_closed();
                    if let Some(closed) = closed {
                        drop(closed.send(confirm_end(&client)));
                    }
                    return;
                }
            }
        }
    }

    /// Waits until the first session is open or has ended. Returns an error if the supervisor ends
    /// before.
    async fn await_first(&mut self, starting: Starting) -> Result<(), Option<Closer>> {
        let Starting { client, identities, gate, connect_timeout } = starting;
        self.is_authenticated = false;
        if let Some(gate) = gate {
            self.next.learn(&client);
            drop(self.open(&client).await?);
            self.next.opened();
            drop(gate);
        }
        let mut authenticated = pin!(async {
            client.established().await?;
            try_join_all(identities).await
        });
        let (period, mut reported) = (connect_timeout.max(CHECK_PERIOD_MIN), Vec::new());
        let authenticated = loop {
            let waiting = client.runtime().timeout(period, &mut authenticated);
            if let Ok(answer) = self.without_session(waiting).await? {
                break answer;
            }
            let error = client.connect_error(Ending::ConnectTimeout);
            if client.state() == State::Connecting && !reported.contains(&error.kind()) {
                reported.push(error.kind());
                self.report_unreachable(error, None);
            }
        };
        // The session has ended, which the caller reports.
        let Ok(_) = authenticated else { return Ok(()) };
        self.is_authenticated = true;
        // Warns of a missing chroot, and closes the replaced session if the server was read-only.
        let (options, ensemble) = (self.next.options().create_chroot(false), self.next.ensemble());
        let session_id = client.session_id();
        self.report(|generation| SupervisorEvent::SessionOpened { generation, session_id });
        // Only the creation of a chroot can fail.
        self.without_session(options.prepare(&ensemble, &client)).await.map(drop)
    }

    /// Closes the last session of the supervisor, and answers the caller that has asked for that.
    async fn close(&mut self, client: &Client, closed: Option<Closer>) {
        self.mark_closed();
        if closed.is_none() {
            // No caller has asked for the close, so it must not take a lock from its guard.
            tokio::select! {
                biased;
                () = client.shared().until_no_holds() => {}
                () = client.shared().ended() => {}
            }
        }
        let result = client.close().await.and_then(|()| confirm_end(client));
        if let Some(closed) = closed {
            drop(closed.send(result));
        }
    }

    fn mark_closed(&self) {
        if let Some(shared) = self.shared.upgrade() {
            shared.present().is_closed = true;
        }
    }

    /// Maintains all registrations in one session, until the session or the supervisor ends.
    /// `is_again` says whether there was an earlier session.
    async fn live(&mut self, client: &Client, is_again: bool) -> SessionEnd {
        for (id, spec) in self.specs.clone() {
            self.keep(client, id, spec, is_again);
        }
        let mut states = client.states();
        loop {
            tokio::select! {
                biased;
                change = states.next() => {
                    if change.is_none_or(|change| change.state.is_terminal()) {
                        return SessionEnd::Lost;
                    }
                }
                command = self.commands.recv() => match command {
                    Some(Command::Add(id, spec)) => {
                        self.specs.insert(id, spec.clone());
                        self.keep(client, id, spec, false);
                    }
                    Some(Command::Remove(id)) => self.remove(client, id),
                    Some(Command::Close(closed)) => return SessionEnd::Done(Some(closed)),
                    None => return SessionEnd::Done(None),
                },
            }
        }
    }

    /// Starts a task that maintains a registered node or watch in this session. `is_again` says
    /// whether it also existed in an earlier session.
    fn keep(&mut self, client: &Client, id: u64, spec: Spec, is_again: bool) {
        let shared = Weak::clone(&self.shared);
        let runtime = client.runtime();
        let keeper = match spec {
            Spec::Ephemeral(spec) => {
                let client = spec.client(client);
                let withdrawal = self.withdrawals.get(&spec.path).cloned();
                runtime.spawn(async move {
                    if let Some(withdrawal) = withdrawal {
                        withdrawal.await;
                    }
                    keep(&client, &shared, spec.keeping(Weak::clone(&shared), is_again)).await;
                })
            }
            Spec::Watch(spec) => {
                let client = spec.client(client);
                runtime.spawn(async move {
                    keep(&client, &shared, spec.watching(is_again)).await;
                })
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
        let runtime = client.runtime();
        let (client, shared) = (spec.client(client), Weak::clone(&self.shared));
        let (path, earlier) = (spec.path.clone(), self.withdrawals.remove(&spec.path));
        let withdrawing = runtime.spawn(async move {
            // Its last request is queued once the task has stopped.
            if let Some(keeper) = keeper {
                drop(keeper.await);
            }
            if let Some(earlier) = earlier {
                earlier.await;
            }
            keep(&client, &shared, spec.withdrawal()).await;
        });
        self.withdrawals.insert(path, withdrawing.map(drop).boxed().shared());
    }

    /// Opens the next session, however long this takes. Closes the previous session if the servers
    /// still keep it, because its ephemeral nodes would prevent the creation of the new ones.
    /// Returns an error if the supervisor ends before a session is open.
    async fn reopen(
        &mut self,
        last: &Client,
        pauses: &mut Retries,
    ) -> Result<Client, Option<Closer>> {
        // These retries have no limit, so the result is not an error.
        let _ = self.without_session(pauses.pause(last, ())).await?;
        if let Some(accepted) = last.shared().handover.accepted().filter(|_| self.is_authenticated)
        {
            self.next.identities.inherit(accepted);
        }
        self.next.learn(last);
        self.next.inherit_history(last);
        self.note_refused_identity(last);
        if last.state() != State::Expired && !last.is_closing() {
            // The servers still keep this session, and the next one closes it. That must not free
            // a lock before the deadline of a guard that exists.
            let released = last.shared().until_no_holds();
            let released = last.runtime().timeout_at(last.session_valid_until(), released);
            let _ = self.without_session(released).await?;
        }
        let client = self.open(last).await?;
        self.publish(last, client)
    }

    /// Opens a session, with a backoff between the attempts. `last` is the client that the
    /// handles use meanwhile. Returns an error if the supervisor ends before a session is open.
    async fn open(&mut self, last: &Client) -> Result<Client, Option<Closer>> {
        let mut refusals = Refusals::default();
        let handover = &last.shared().handover;
        let mut replaced = pin!(handover.replaced.notified());
        loop {
            let mut backoff = Duration::ZERO;
            let (options, ensemble) = (self.next.options(), self.next.ensemble());
            let error = match self.without_session(options.begin(&ensemble)).await? {
                Ok(client) => {
                    match self.without_session(options.complete(&ensemble, &client)).await? {
                        Ok(()) => return Ok(client),
                        Err(error) => {
                            self.note_refused_identity(&client);
                            backoff = self.next.inherit_history(&client);
                            error
                        }
                    }
                }
                Err(error) => error,
            };
            self.next.failed();
            let Consequence { pause, is_reported } = refusals.refused(&error, false, last.random());
            let pause = pause.max(backoff);
            if is_reported {
                self.report_unreachable(error, Some(pause));
            }

            let _ = self.without_session(last.runtime().timeout(pause, &mut replaced)).await?;
            // The list of servers or an identity may have been replaced since the last attempt.
            replaced.set(handover.replaced.notified());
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
        self.is_authenticated = true;
        let shared = self.shared.upgrade().ok_or(None)?;
        let mut present = shared.present();
        // Under the lock, so that `Supervisor::replace_auth` reaches one of the two clients.
        for (scheme, new) in last.shared().handover.take_replacements() {
            drop(client.replace_auth(&scheme, new.auth));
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

    fn report_unreachable(&self, error: Error, pause: Option<Duration>) {
        let retry_after = pause.map(tracing::field::debug);
        tracing::warn!(%error, retry_after, "cannot open a session; retrying");
        self.report(|_| SupervisorEvent::Unreachable { error });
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
        self.mark_closed();
        self.opened.notify_waiters();
        self.keepers.values().for_each(JoinHandle::abort);
        if let Some(shared) = self.shared.upgrade() {
            let listeners = mem::take(&mut shared.present().listeners);
            drop(listeners);
        }
    }
}

/// Returns the pauses before new sessions while servers end each one at once.
fn pauses_after_short_sessions() -> Retries {
    RetryPolicy::exponential(Duration::from_millis(10), SESSION_AGE_MIN).at_once(3).retries()
}

/// Returns an error if the servers may still keep the session of `client`, which has ended. A
/// session that was detached belongs to the holder of its ticket.
pub(super) fn confirm_end(client: &Client) -> Result<(), Error> {
    let is_confirmed = client.shared().handover.is_end_confirmed() || client.is_detached();
    if is_confirmed || !client.has_had_session() { Ok(()) } else { Err(Error::close_unconfirmed()) }
}

/// Reports an event to the user, unless the supervisor has ended. `event` creates it from the
/// present generation.
pub(super) fn report(shared: &Weak<Shared>, event: impl FnOnce(u64) -> SupervisorEvent) {
    if let Some(shared) = shared.upgrade() {
        let generation = shared.present().generation;
        Arc::as_ref(&shared).report(&event(generation));
    }
}
