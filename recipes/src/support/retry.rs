//! The retries of recipes after a race with another client. A request that is only sent again, after
//! a lost connection or an overload, follows the client's rule, `RetryBackoff`.

use std::time::Duration;

use znode::__private::ensure_parent;
use znode::{Client, Error, ErrorKind, Parents, Retries, RetryPolicy};

/// How often an operation creates a missing node before it fails. Each time, another client has
/// deleted the node again.
pub(crate) const RACES_MAX: u32 = 10;

/// The shortest delay between two attempts.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// The longest delay between two attempts.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The number of retries without a delay. A parent that was just created usually still exists, so
/// the first retries are likely to succeed.
const IMMEDIATE_RETRIES: u32 = 3;

/// Returns the limited retries of an operation that fails because a node that it needs does not
/// exist, or exists already.
pub(crate) fn races() -> Retries {
    policy().attempts_max(RACES_MAX).retries()
}

/// The exponential backoff of an operation that is retried without a limit until it succeeds. No
/// limit is needed, because each failure means that another client has succeeded, or that a lost
/// connection has made the operation read again.
#[derive(Debug)]
pub(crate) struct ConflictBackoff(Retries);

impl ConflictBackoff {
    pub(crate) fn new() -> Self {
        Self(policy().retries())
    }

    /// Waits until the next attempt is due.
    ///
    /// # Cancel safety
    /// If the future is dropped, the failed attempt still counts.
    pub(crate) async fn next(&mut self, client: &Client) {
        // These retries have no limit, so this call does not return an error.
        let _ = self.0.pause(client, ()).await;
    }
}

/// Returns the backoff policy, without a limit on the number of attempts.
fn policy() -> RetryPolicy {
    RetryPolicy::exponential(BACKOFF_MIN, BACKOFF_MAX).at_once(IMMEDIATE_RETRIES)
}

/// Creates the missing parent of a persistent node, and all missing nodes above the parent.
///
/// # Errors
/// Returns `missing`, the error of the node's creation, if the parent is the root. In this case the
/// chroot of the client does not exist, and the user has to create it. Also returns the errors of
/// [`Client::ensure_path`].
pub(crate) async fn make_parent(client: &Client, path: &str, missing: Error) -> Result<(), Error> {
    match znode::path::parent(path) {
        None | Some("/") => Err(missing),
        Some(parent) => ensure_parent(client, parent, Parents::Persistent).await,
    }
}

/// Returns whether an error means that a listed node exists, but that this client cannot read it.
pub(crate) fn is_unreadable(error: &Error) -> bool {
    // Some servers accept names with control characters. The client refuses these names.
    matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::InvalidData | ErrorKind::InvalidPath)
}

/// Replaces the error `NoNode` of a read by `None`.
pub(crate) fn none_if_no_node<T>(read: Result<T, Error>) -> Result<Option<T>, Error> {
    empty_if_no_node(read.map(Some))
}

/// Replaces the error `NoNode` by an empty list, because a missing node has no children.
pub(crate) fn empty_if_no_node<T: Default>(listed: Result<T, Error>) -> Result<T, Error> {
    match listed {
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(T::default()),
        listed => listed,
    }
}
