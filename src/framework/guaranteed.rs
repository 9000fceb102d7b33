//! Deletions that continue in the background even if the caller stops waiting.

use std::sync::{Arc, OnceLock};

use tokio::task::JoinHandle;

use super::after_sync::read_after_sync;
use super::failed_deletions::log_failed_deletion;
use super::retry_idempotent::{RetryBackoff, is_transient_for_write};
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::client::reply::Reply;
use crate::error::{Error, ErrorKind, Outcome, with_advice};
use crate::proto::Zxid;
use crate::session::Ending;
use crate::types::state::{State, StateListener};

const NAME: &str = "delete";

/// The error of a deletion. It is logged if it is dropped before the caller has read it.
struct Failure {
    client: Client,
    path: String,
    error: Error,
    is_read: bool,
}

/// One request for the deletion.
struct Attempt {
    reply: Reply<()>,
    seen: Arc<SeenZxid>,
}

/// The newest transaction that is certainly older than a request without a reply. Replies arrive in
/// order, so that is the newest one in a reply before the connection was lost.
struct SeenZxid {
    /// Does not keep the session open.
    client: Client,
    at_call: Zxid,
    at_loss: OnceLock<Zxid>,
}

impl Client {
    /// Deletes a node, and retries the request until a server has replied or the session has ended.
    /// A background task does this, even if the future is dropped. (Curator: `guaranteed()`.)
    ///
    /// The first request is queued when this method is called. While the task runs, it keeps the
    /// session open, as a client handle does; [`close`](Self::close) also ends the task. If a reply
    /// is lost and the node does not exist any more, this counts as success.
    ///
    /// Another client may have recreated the node by then. So after a lost reply, the task deletes
    /// only a node that is certainly older than the lost request, or an ephemeral node of this
    /// session. A node is certainly older if an earlier request of this session has created or read
    /// it, and has got its reply. So the request waits for the reply to a `create` of a persistent
    /// node at its path, and later requests wait with it. Await the deletion before you create an
    /// ephemeral node at the same path.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// client.delete_guaranteed("/locks/mine").await?; // continues if the future is dropped
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// A server's refusal, such as `NoNode`, `NotEmpty` or `NoAuth`, or the end of the session.
    /// `NodeExists` if a reply was lost, and the node may be a new one. After a lost reply, the
    /// [`Outcome`] of each error is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not stop the deletion; a refusal other than `NoNode` is then logged
    /// as a warning.
    #[doc(alias = "guaranteed")]
    pub fn delete_guaranteed(
        &self,
        path: &str,
    ) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        let task = self.spawn_delete(path);
        async move {
            // The task ends when the client's runtime shuts down, which also ends the session.
            match task.await {
                Ok(result) => result.map_err(Failure::read),
                Err(_) => Err(Error::ended(NAME, Ending::RuntimeEnded).but_unknown()),
            }
        }
    }

    /// Queues the first request, and starts the task that retries it.
    fn spawn_delete(&self, path: &str) -> JoinHandle<Result<(), Failure>> {
        let client = self.for_background().without_deadline();
        let path = path.to_owned();
        // Queued outside the task, so that it keeps its place among the caller's requests.
        let attempt = Attempt::queue(&client, &path);

        self.runtime().spawn_cleanup(async move {
            let deleted = retry_delete(&client, &path, attempt).await;
            deleted.map_err(|error| Failure { client: client.weak(), path, error, is_read: false })
        })
    }
}

impl Attempt {
    fn queue(client: &Client, path: &str) -> Self {
        let at_call = client.last_zxid();
        let seen = Arc::new(SeenZxid { client: client.weak(), at_call, at_loss: OnceLock::new() });
        client.on_state_change(&seen);
        Self { reply: client.delete_after_creates(path), seen }
    }
}

impl SeenZxid {
    fn get(&self) -> Zxid {
        self.at_loss.get().copied().unwrap_or(self.at_call)
    }
}

impl StateListener for SeenZxid {
    /// The session reports a lost connection before it fails the requests.
    fn state_changed(&self) {
        if self.client.shared().change().state == State::Suspect {
            self.at_loss.get_or_init(|| self.client.last_zxid());
        }
    }
}

impl Failure {
    fn read(mut self) -> Error {
        self.is_read = true;
        self.error.clone()
    }
}

impl Drop for Failure {
    fn drop(&mut self) {
        if !self.is_read {
            let message = "cannot delete a node in the background; not retrying";
            log_failed_deletion(&self.client, &self.path, &self.error, message);
        }
    }
}

/// Waits for the reply to the first `attempt`, and repeats the request until a server has decided.
async fn retry_delete(client: &Client, path: &str, mut attempt: Attempt) -> Result<(), Error> {
    // Whether a request without a reply may have deleted the node.
    let mut may_have_deleted = false;
    let mut backoff = RetryBackoff::new(1);

    loop {
        match (&mut attempt.reply).await {
            Err(error) if is_transient_for_write(&error) => {
                may_have_deleted |= error.outcome() == Outcome::Unknown;
                backoff.wait(client, &error).await;

                // Both wait for a server that accepts writes.
                let is_needed = if may_have_deleted {
                    has_survived(client, path, attempt.seen.get()).await
                } else {
                    client.retry_idempotent_write(|| client.sync("/")).await.map(|()| true)
                };
                if !is_needed.map_err(|error| caller_error(error, path, may_have_deleted))? {
                    return Ok(());
                }

                attempt = Attempt::queue(client, path);
            }
            Err(error) if error.is_session_over() => {
                return Err(caller_error(error, path, may_have_deleted));
            }
            Err(error) if error.kind() == ErrorKind::NoNode && may_have_deleted => return Ok(()),
            result => return result.map_err(|error| error.unknown_if(may_have_deleted)),
        }
    }
}

/// Returns whether the node still exists after a deletion without a reply. `seen` is the newest
/// transaction that is certainly older than that deletion.
///
/// # Errors
/// `NodeExists` if the node may have been created after the deletion; a refusal of the read; the
/// end of the session.
async fn has_survived(client: &Client, path: &str, seen: Zxid) -> Result<bool, Error> {
    let read = || read_after_sync(client, "/", || client.exists(path));
    let Some(stat) = client.retry_idempotent_write(read).await? else { return Ok(false) };
    if stat.czxid <= seen || stat.ephemeral_owner == client.session_id() {
        return Ok(true);
    }

    let advice = "the reply to the deletion was lost, and another client may have created this \
                  node since; read the node, and delete it again if it is the old one";
    Err(with_advice(Error::refused(NAME, ErrorKind::NodeExists), advice))
}

/// Converts the error that has ended the retries into the error of the deletion. Its outcome is
/// unknown if the node may have been deleted.
fn caller_error(error: Error, path: &str, may_have_deleted: bool) -> Error {
    let error = error.renamed(NAME, path);
    if may_have_deleted { error.but_unknown() } else { error }
}
