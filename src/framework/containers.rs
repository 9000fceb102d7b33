//! Finds out whether the servers support container nodes. If they do not, persistent nodes are
//! created instead.
//!
//! No request returns the version of a server, so the client has to try. Servers without containers
//! respond like this:
//!
//! | server | `createContainer` | the same inside a transaction |
//! |---|---|---|
//! | ZooKeeper before 3.5.1 | `Unimplemented`, then it closes the connection | `MarshallingError` |
//! | older ClickHouse Keeper | ends the session without a reply | the same |
//!
//! So the client sends a transaction that would create a container but always fails, and decides by
//! the error. It recognises ClickHouse Keeper without such a request.

use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::error::{Error, ErrorKind};
use crate::ops::Op;
use crate::types::create_mode::CreateMode;

use super::resends::Resends;

/// How often in a row a server may close the connection instead of replying to the probe for
/// containers. After that, the client assumes that the server does not support containers.
///
/// The limit is lower than that of [`Resends`], because such a server costs the session a connection
/// for each probe.
const LOST_REPLIES_MAX: u32 = 3;

impl Client {
    /// Returns the mode for a node that the server should delete once it has no children left:
    /// [`Container`](CreateMode::Container), or [`Persistent`](CreateMode::Persistent) if the
    /// server does not support containers. Such a persistent node stays until a client deletes it.
    ///
    /// Servers support containers since ZooKeeper 3.5.1. The client sends one request to find out
    /// whether its server does, and remembers the result for the rest of the session. Methods with
    /// the argument [`Parents::Container`](crate::Parents) choose the mode in the same way. For
    /// ClickHouse Keeper this method always returns `Persistent`, because older versions of it end
    /// the session when a client requests a container.
    ///
    /// Since ZooKeeper 3.10, a container that gets no child within five minutes is deleted, too,
    /// with its data.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let mode = client.container_mode().await?;
    /// client.create("/batch-7", "started by cron", mode).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NotReadOnly` if the server is cut off from its quorum, or the reason why the session has
    /// ended. A lost connection is not an error: the request is retried.
    ///
    /// # Cancel safety
    /// Cancel safe: the request changes nothing.
    pub async fn container_mode(&self) -> Result<CreateMode, Error> {
        if self.shared().has_containers.get().is_none() {
            // ClickHouse Keeper gets no probe, because it may end the session.
            let is_supported = !self.ends_with_connection() && self.probe_containers().await?;
            self.record_container_support(is_supported);
        }

        let is_supported = self.shared().has_containers.get() == Some(&true);
        Ok(container_or_persistent(is_supported))
    }

    /// Returns whether `error` means that a create has failed because the server does not support
    /// containers. Such a server also closes the connection, so its reply can be lost.
    async fn lacks_containers(&self, error: &Error) -> bool {
        let may_be_unsupported = match error.kind() {
            ErrorKind::Unimplemented | ErrorKind::Marshalling => true,
            _ => Resends::needs_check(error),
        };
        may_be_unsupported && matches!(self.container_mode().await, Ok(CreateMode::Persistent))
    }

    /// Remembers whether the servers of this session support containers. Only the first call has an
    /// effect.
    fn record_container_support(&self, is_supported: bool) {
        let is_first_call = self.shared().has_containers.set(is_supported).is_ok();
        if is_first_call && !is_supported {
            tracing::info!(
                session_id = %self.session_id(),
                "the server does not support container nodes; the client creates missing parents \
                 as persistent nodes, and these remain after their last child is deleted"
            );
        }
    }

    /// Finds out whether the server supports containers, by a transaction that would create one but
    /// always fails: at its first operation if the server can decode the container, and as a whole
    /// if not.
    async fn probe_containers(&self) -> Result<bool, Error> {
        let client = self.without_chroot();
        let mut resends = Resends::new();
        let mut lost_replies = 0;

        loop {
            let failing_check = Op::check("/", i32::MAX);
            let acl = client.default_acl.or_open();
            let create = Op::create_with_acl("/container", "", CreateMode::Container, acl);
            let Err(error) = client.multi([failing_check, create]).await else { return Ok(true) };

            // The server has refused a single operation, so it has decoded the whole request.
            if error.op_index().is_some() {
                return Ok(true);
            }
            if matches!(error.kind(), ErrorKind::Marshalling | ErrorKind::Unimplemented) {
                return Ok(false);
            }

            // A server without containers may close the connection before its refusal arrives.
            if Resends::needs_check(&error) {
                lost_replies += 1;
            }
            if lost_replies == LOST_REPLIES_MAX {
                return Ok(false);
            }
            resends.pause(self, error).await?;
        }
    }
}

fn container_or_persistent(has_containers: bool) -> CreateMode {
    if has_containers { CreateMode::Container } else { CreateMode::Persistent }
}

/// Calls `write` with [`CreateMode::Container`]. If that fails because the server does not
/// support containers, calls it again with [`CreateMode::Persistent`].
///
/// # Errors
/// Those of `write`.
///
/// # Cancel safety
/// The same as that of `write`.
pub async fn with_container_mode<T, F>(
    client: &Client,
    write: impl Fn(CreateMode) -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    // Until a probe has decided, assume support, unless a wrong guess would end the session.
    let known_support = client.shared().has_containers.get().copied();
    let mode = container_or_persistent(known_support.unwrap_or(!client.ends_with_connection()));

    match write(mode).await {
        Err(error) if mode == CreateMode::Container && client.lacks_containers(&error).await => {
            write(CreateMode::Persistent).await
        }
        result => result,
    }
}
