//! Deletions that continue in the background even if the caller stops waiting.

use std::future::Future;

use tokio::task::JoinHandle;

use super::failed_deletions::log_failed_deletion;
use super::retry_idempotent::{RetryBackoff, is_transient_for_write};
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::client::reply::Reply;
use crate::error::{Error, ErrorKind, Outcome};
use crate::proto::Version;
use crate::session::Ending;

const NAME: &str = "delete";

/// The error of a deletion. It is logged if it is dropped before the caller has read it.
struct Failure {
    client: Client,
    path: String,
    error: Error,
    is_read: bool,
}

impl Client {
    /// Deletes a node, and retries the request until a server has replied or the session has ended.
    /// A background task does this, even if the future is dropped. (Curator: `guaranteed()`.)
    ///
    /// The first request is queued when this method is called. While the task runs, it keeps the
    /// session open, as a client handle does; [`close`](Self::close) also ends the task. If a reply
    /// is lost and the node does not exist any more, this counts as success. If any client has
    /// recreated the node by then, even this one by a later call, the new node is deleted, too.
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
    /// After a lost reply, the [`Outcome`] of each error is `Unknown`.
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
        let reply = client.delete(&path, Version::ANY);

        self.runtime().spawn_cleanup(async move {
            let deleted = retry_delete(&client, &path, reply).await;
            deleted.map_err(|error| Failure { client: client.weak(), path, error, is_read: false })
        })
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

/// Waits for the `reply` to the first request, and repeats the request until a server has decided.
async fn retry_delete(client: &Client, path: &str, mut reply: Reply<()>) -> Result<(), Error> {
    // Whether a request without a reply may have deleted the node.
    let mut may_have_deleted = false;
    let mut backoff = RetryBackoff::new(1);

    loop {
        match reply.await {
            Err(error) if is_transient_for_write(&error) => {
                may_have_deleted |= error.outcome() == Outcome::Unknown;
                backoff.wait(client, &error).await;

                // Waits for a server that accepts writes.
                let synced = client.retry_idempotent_write(|| client.sync("/")).await;
                if let Err(error) = synced {
                    return Err(caller_error(error, path, may_have_deleted));
                }
                reply = client.delete(path, Version::ANY);
            }
            Err(error) if error.is_session_over() => {
                return Err(caller_error(error, path, may_have_deleted));
            }
            Err(error) if error.kind() == ErrorKind::NoNode && may_have_deleted => return Ok(()),
            result => return result.map_err(|error| error.unknown_if(may_have_deleted)),
        }
    }
}

/// Converts the error that has ended the session into the error of the deletion. Its outcome is
/// unknown if the node may have been deleted.
fn caller_error(error: Error, path: &str, may_have_deleted: bool) -> Error {
    let error = error.renamed(NAME, path);
    if may_have_deleted { error.but_unknown() } else { error }
}
