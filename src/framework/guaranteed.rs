//! Deletions that continue in the background even if the caller stops waiting.

use std::future::Future;

use tokio::task::JoinHandle;

use super::retry_idempotent::{Pauses, is_unwritten};
use crate::client::Client;
use crate::error::{Error, ErrorKind, Outcome};
use crate::proto::Version;
use crate::session::Ending;

const NAME: &str = "delete";

impl Client {
    /// Deletes a node, and repeats the request until a server has answered or the session has
    /// ended. A background task does this, even if the future is dropped. (Curator:
    /// `guaranteed()`.)
    ///
    /// The first request is queued when this method is called. While the task runs, it keeps the
    /// session open, as a client handle does; [`close`](Self::close) also ends the task. If a reply
    /// is lost and the node does not exist any more, this counts as success. If another client has
    /// recreated the node by then, the new node is deleted, too.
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
    ///
    /// # Cancel safety
    /// Dropping the future does not stop the deletion; only its result is lost.
    pub fn delete_guaranteed(
        &self,
        path: &str,
    ) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        let task = self.spawn_delete(path);
        async move {
            // The task ends when the client's runtime shuts down, which also ends the session.
            let gone = |_| Err(Error::ended(NAME, Ending::RuntimeEnded).but_unknown());
            task.await.unwrap_or_else(gone)
        }
    }

    fn spawn_delete(&self, path: &str) -> JoinHandle<Result<(), Error>> {
        let client = self.for_background().without_deadline();
        let path = path.to_owned();
        let mut reply = client.delete(&path, Version::ANY);
        self.runtime().spawn(async move {
            // Whether a request without an answer may have deleted the node.
            let mut may_be_ours = false;
            let mut pauses = Pauses::new(1);
            loop {
                match reply.await {
                    Err(error) if is_unwritten(&error) => {
                        may_be_ours |= error.outcome() == Outcome::Unknown;
                        pauses.after(&client, &error).await;
                        // Waits for a server that accepts writes.
                        if let Err(error) = client.retry_idempotent_write(|| client.sync("/")).await
                        {
                            return Err(caller_error(error, &path, may_be_ours));
                        }
                        reply = client.delete(&path, Version::ANY);
                    }
                    Err(error) if error.is_session_over() => {
                        return Err(caller_error(error, &path, may_be_ours));
                    }
                    Err(error) if error.kind() == ErrorKind::NoNode && may_be_ours => {
                        return Ok(());
                    }
                    answered => return answered,
                }
            }
        })
    }
}

/// Converts the error that has ended the session into the error of the deletion. Its outcome is
/// unknown if the node may have been deleted.
fn caller_error(error: Error, path: &str, may_be_done: bool) -> Error {
    let error = error.renamed(NAME, path);
    if may_be_done { error.but_unknown() } else { error }
}
