//! One attempt to acquire the lock, during which a user at a terminal is told who holds it.

use std::future::pending;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::parent_id;
use std::time::Duration;

use futures::future::OptionFuture;
use tokio::task::spawn_blocking;
use tokio::time::{Sleep, sleep};
use znode::{Acl, Client, ErrorKind, Moment, Perms, State};
use znode_recipes::__private::keep_overdue_node;
use znode_recipes::{Guard, LeaderLatch, LockError, LockErrorKind, LockOptions, Mutex, Semaphore};

use super::clock::now;
use super::cooldown::{Cooldown, Decision};
use super::{Job, Kind};
use crate::ensembles::Settings;
use crate::failure::{Failure, exit_code, report};
use crate::inheritance::inherited_acl;

/// The longest time in which a session must be opened, unless the user has set another one with
/// `--connect-timeout`. It is the default of the client.
const CONNECT_MAX: Duration = Duration::from_secs(10);

/// The session timeout, unless `--session-timeout` or a setting names another one.
const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

/// A shorter `--timeout` limits only the wait for other holders. It may be over before a free lock
/// is acquired.
pub(super) const ATTEMPT_MIN: Duration = Duration::from_secs(1);

/// How long `znode` waits before it names the holders of the lock, at first and after a change.
const NOTICE: Duration = Duration::from_millis(300);

/// The maximum number of holders that are named, and of characters of each name.
const HOLDERS_SHOWN: usize = 5;
const NAME_LEN_SHOWN: usize = 200;

/// The earlier attempts of a job that outlasts outages.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attempts {
    /// When the first attempt has begun.
    pub(super) began_at: Moment,
    pub(super) failed: u32,
}

/// A lock that was acquired, with its session.
pub(super) struct Acquired {
    pub(super) client: Client,
    pub(super) guard: Guard,
    /// Whether the command has to run. `None` if the job has no cooldown.
    pub(super) decision: Option<Decision>,
}

impl Job<'_> {
    /// Opens a session, waits for the lock, and checks the cooldown. Returns `None` if the lock was
    /// not acquired within `timeout`. Only a job that outlasts outages has `attempts`.
    ///
    /// # Errors
    /// Returns an error if no server can be used in time: it is then unknown whether the lock is
    /// free. That error, and that of a lost session, has the code [`exit_code::NO_CONNECTION`].
    /// Also returns an error if the cooldown record cannot be used.
    pub(super) async fn attempt(
        &self,
        settings: &Settings,
        timeout: Option<Duration>,
        attempts: Option<Attempts>,
    ) -> Result<Option<Acquired>, Failure> {
        let timer = OptionFuture::from(timeout.map(sleep));
        let is_retry = attempts.is_some_and(|attempts| attempts.failed > 0);
        let client = self.connect(settings, timeout, is_retry).await?;

        let late_by = match attempts {
            Some(attempts) => now()?.since(attempts.began_at),
            None => Duration::ZERO,
        };
        let waited = self.wait_for_lock(&client, timeout, timer).await;
        let guard = match waited {
            Ok(Some(guard)) => guard,
            Ok(None) => return Ok(None),
            Err(failure) => return Err(blame_outage(failure, is_cut_off(&client))),
        };

        let Some(length) = self.cooldown else {
            return Ok(Some(Acquired { client, guard, decision: None }));
        };
        match Cooldown::new(&client, &guard).decide(length, late_by).await {
            Ok(decision) => Ok(Some(Acquired { client, guard, decision: Some(decision) })),
            Err(failure) => {
                Err(blame_outage(failure, is_cut_off(&client) || guard.state().is_lost()))
            }
        }
    }

    async fn connect(
        &self,
        settings: &Settings,
        timeout: Option<Duration>,
        is_retry: bool,
    ) -> Result<Client, Failure> {
        let connect_max = settings.connect_timeout().unwrap_or(CONNECT_MAX);
        let connect_timeout = match timeout {
            Some(timeout) if timeout >= ATTEMPT_MIN => timeout.min(connect_max),
            // A short timeout could pass during the handshake, although the lock is free.
            Some(_) | None => connect_max,
        };
        let session_timeout =
            self.run.session_timeout.or(settings.session_timeout()).unwrap_or(SESSION_TIMEOUT);

        // A retry does not try an unusable server again, such as one with a refused certificate. So
        // the backoff between the attempts limits the load of such servers.
        let options = settings.options().fail_fast(is_retry).connect_timeout(connect_timeout);
        settings.connect(options.session_timeout(session_timeout)).await
    }

    /// Waits for the lock until `timer` fires. It was started with `timeout`, if there is one.
    async fn wait_for_lock(
        &self,
        client: &Client,
        timeout: Option<Duration>,
        timer: OptionFuture<Sleep>,
    ) -> Result<Option<Guard>, Failure> {
        // A short timeout may have passed already, so a free lock is tried first, without a timer.
        if let Some(timeout) = timeout
            && timeout < ATTEMPT_MIN
        {
            let guard = self.contend(client, false).await?;
            if guard.is_some() || timeout.is_zero() {
                return Ok(guard);
            }
        }

        tokio::select! {
            biased;
            acquired = self.contend(client, true) => acquired,
            Some(()) = timer => Ok(None),
            () = self.name_holders(client), if io::stderr().is_terminal() => Ok(None),
        }
    }

    /// Refuses an ACL with which nobody could write a new cooldown record, because that record
    /// would block the job for good.
    async fn check_acl(&self, client: &Client, acl: &[Acl]) -> Result<(), Failure> {
        let has_writer = acl.iter().any(|entry| entry.perms().intersects(Perms::WRITE));
        if has_writer || self.cooldown.is_none() {
            return Ok(());
        }
        // An existing record has its own ACL.
        if !matches!(
            client.exists(&format!("{}{}", self.path, super::cooldown::SUFFIX)).await,
            Ok(None)
        ) {
            return Ok(());
        }
        Err(Failure::new(
            exit_code::DENIED,
            format!(
                "cannot write the cooldown record of {:?}: the ACL of new nodes lacks the w(rite) \
                 permission; choose another with the setting default_acl",
                self.path
            ),
        ))
    }

    /// Asks for the lock. Unless the call `waits`, returns `None` if another client has it.
    async fn contend(&self, client: &Client, waits: bool) -> Result<Option<Guard>, Failure> {
        let acl = inherited_acl(client, self.path).await?;
        self.check_acl(client, &acl).await?;
        let client = &client.with_default_acl(acl);
        let id = self.run.id.clone().unwrap_or_else(default_id);
        // An overdue guard keeps its node, because the command may still be ending.
        let options = keep_overdue_node(LockOptions::new().strict()).data(&id);

        let acquired = match self.kind {
            Kind::Mutex => {
                let mutex = Mutex::new(client, self.path).with_options(options);
                if waits { mutex.lock().await } else { mutex.try_lock().await }
            }
            Kind::Semaphore(permits) => {
                let semaphore = Semaphore::new(client, self.path, permits).with_options(options);
                if waits { semaphore.acquire().await } else { semaphore.try_acquire().await }
            }
            // An election cannot be only tried, so the candidate leaves if another one leads.
            Kind::Election => {
                let latch = LeaderLatch::new(client, self.path).with_id(&id).with_options(options);
                tokio::select! {
                    leads = latch.lead() => leads,
                    other = another_leads(&latch, client), if !waits => {
                        other?;
                        return Ok(None);
                    }
                }
            }
        };
        match acquired {
            Err(error) if error.kind() == LockErrorKind::WouldBlock => Ok(None),
            acquired => Ok(Some(acquired?)),
        }
    }

    /// Tells the user who holds the lock, and again when the first holder has changed. Never
    /// returns. After an error it stops telling; the wait for the lock reports what matters to it.
    async fn name_holders(&self, client: &Client) {
        while self.name_current_holders(client).await.is_ok() {}
        pending::<()>().await;
    }

    /// Names the holders, and waits until the first one's node has changed. Returns without a
    /// message if the holders are just changing, or if this process is one of them.
    async fn name_current_holders(&self, client: &Client) -> Result<(), Failure> {
        sleep(NOTICE).await;
        let (nodes, holders_max) = self.contenders(client).await?;
        let Some(first) = nodes.first() else { return Ok(()) };

        let mut names = Vec::new();
        for node in nodes.iter().take(holders_max.min(HOLDERS_SHOWN)) {
            let name = match client.retry_idempotent(|| client.get_data(node)).await {
                Ok((_, stat)) if stat.ephemeral_owner == client.session_id() => return Ok(()),
                Err(error) if error.kind() == ErrorKind::NoNode => return Ok(()),
                Ok((data, _)) if !data.is_empty() => String::from_utf8_lossy(&data).into_owned(),
                // The holder has no id, or this client may not read it.
                _ => node.clone(),
            };
            let shown: String = name.chars().take(NAME_LEN_SHOWN).collect();
            names.push(format!("{shown:?}"));
        }

        let path = self.path;
        let names = names.join(", ");
        let more = if holders_max > HOLDERS_SHOWN { " and others" } else { "" };
        let message = match self.kind {
            Kind::Election => format!("waiting to lead {path:?}; the leader is {names}"),
            _ => format!("waiting for the lock {path:?}, which is held by {names}{more}"),
        };
        // The terminal may be stopped, and the client must continue nevertheless.
        let _ = spawn_blocking(move || report(&message)).await;

        if let (Some(_), changed) = client.exists_watched(first).await? {
            changed.await?;
        }
        Ok(())
    }

    /// Returns the nodes of the contenders in their order, and how many of them can be holders. Of
    /// an election, returns only the leader.
    async fn contenders(&self, client: &Client) -> Result<(Vec<String>, usize), LockError> {
        match self.kind {
            Kind::Mutex => Ok((Mutex::new(client, self.path).participants().await?, 1)),
            Kind::Semaphore(permits) => {
                let nodes = Semaphore::new(client, self.path, permits).participants().await?;
                Ok((nodes, usize::try_from(permits).unwrap_or(usize::MAX)))
            }
            Kind::Election => {
                let leader = LeaderLatch::new(client, self.path).leader().await?;
                Ok((leader.into_iter().map(|leader| leader.path).collect(), 1))
            }
        }
    }
}

/// Returns whether `client` has lost its connection or its session.
fn is_cut_off(client: &Client) -> bool {
    matches!(client.state(), State::Suspect | State::Expired)
}

/// Gives a failure the exit code of an outage if there is one, whichever step has noticed it.
fn blame_outage(mut failure: Failure, is_outage: bool) -> Failure {
    if is_outage {
        failure.code = exit_code::NO_CONNECTION;
    }
    failure
}

/// Waits until a client of another session is the leader.
async fn another_leads(latch: &LeaderLatch, client: &Client) -> Result<(), LockError> {
    let mut changes = latch.changes();
    while let Some(leader) = changes.recv().await {
        if leader?.is_some_and(|leader| leader.session != client.session_id()) {
            return Ok(());
        }
    }
    pending().await
}

/// Returns the default text that identifies the holder of the lock: the host name, and the id
/// of the process that the user has started.
fn default_id() -> String {
    let host = nix::unistd::gethostname().unwrap_or_default();
    format!("{}:{}", host.to_string_lossy(), parent_id())
}
