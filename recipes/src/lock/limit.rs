//! The limit of a semaphore: a fixed number, or one that is stored in a node.

use std::sync::Arc;

use bytes::Bytes;
use futures::TryFutureExt;
use znode::__private::may_have_changed;
use znode::{Client, CreateMode, Error, ErrorKind, OneshotWatcher, Outcome, Version};

use crate::counter::Counter;
use crate::error::LockError;
use crate::node::overwrite::{overwrite, overwritten};
use crate::support::retry::{ConflictBackoff, make_parent, races};

/// The maximum number of leases of a semaphore.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Limit {
    Fixed(u32),
    /// The number is stored in a node, in the format of Curator's `SharedCount`.
    Shared {
        path: Arc<str>,
        /// The limit that is written if the node is missing or empty.
        seed: u32,
    },
}

/// Whether the writes of a call have stored its limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stored {
    No,
    Perhaps,
    Yes,
}

impl Limit {
    /// Returns the current limit, without setting a watch.
    pub(super) async fn read_unwatched(&self, client: &Client) -> Result<u32, LockError> {
        let (path, seed) = match self {
            Self::Fixed(limit) => return Ok(*limit),
            Self::Shared { path, seed } => (path, *seed),
        };
        let (data, _) =
            read_or_seed(client, path, seed, &mut Stored::No, || client.get_data(path)).await?;
        parse(path, &data)
    }

    /// Returns the current limit, and a watcher that reports its next change. A fixed limit has no
    /// watcher.
    pub(super) async fn watch(
        &self,
        client: &Client,
    ) -> Result<(u32, Option<OneshotWatcher>), LockError> {
        let (path, seed) = match self {
            Self::Fixed(limit) => return Ok((*limit, None)),
            Self::Shared { path, seed } => (path, *seed),
        };
        let read = || client.get_data_watched(path).map_ok(|(data, _, watcher)| (data, watcher));
        let (data, watcher) = read_or_seed(client, path, seed, &mut Stored::No, read).await?;
        Ok((parse(path, &data)?, Some(watcher)))
    }

    /// Changes the limit. Returns `false` if it is fixed.
    pub(super) async fn write(&self, client: &Client, limit: u32) -> Result<bool, LockError> {
        let Self::Shared { path, .. } = self else { return Ok(false) };

        let mut stored = Stored::No;
        let result = store(client, path, limit, &mut stored).await;
        result.map_err(|error| error.unknown_if(stored != Stored::No))?;
        Ok(true)
    }
}

/// Stores a new limit. Like the functions below, it records the effect of its writes in `stored`.
async fn store(
    client: &Client,
    path: &str,
    limit: u32,
    stored: &mut Stored,
) -> Result<(), LockError> {
    let data = encode(limit);
    let mut races = races();
    let mut backoff = ConflictBackoff::new();

    loop {
        let (current, stat) =
            read_or_seed(client, path, limit, stored, || client.get_data(path)).await?;

        match *stored {
            Stored::Yes => return Ok(()),
            Stored::Perhaps if current == data[..] => return Ok(()),
            // This call may have created the node, and another client has written it since.
            Stored::Perhaps if stat.version != Version(0) => {
                return Err(LockError::client(path, overwritten()));
            }
            Stored::Perhaps | Stored::No => {}
        }

        let written = overwrite(client, path, &data, &stat).await;
        if written.as_ref().is_err_and(may_have_changed) {
            *stored = Stored::Perhaps;
        }
        match written {
            Ok(()) => return Ok(()),
            // The node was written since the read.
            Err(error) if error.kind() == ErrorKind::BadVersion => backoff.next(client).await,
            // The node was deleted since the read. The next read creates it again.
            Err(error) if error.kind() == ErrorKind::NoNode => {
                let error = LockError::client(path, error);
                races.pause(client, error).await?;
            }
            Err(error) => return Err(LockError::client(path, error)),
        }
    }
}

/// Reads the node that stores the limit by calling `read`. If the node is missing or empty, stores
/// the limit `seed` first.
async fn read_or_seed<T, F: Future<Output = Result<(Bytes, T), Error>>>(
    client: &Client,
    path: &str,
    seed: u32,
    stored: &mut Stored,
    mut read: impl FnMut() -> F,
) -> Result<(Bytes, T), LockError> {
    let mut races = races();
    loop {
        match client.retry_idempotent(&mut read).await {
            Err(error) if error.kind() == ErrorKind::NoNode => {
                races.pause(client, LockError::client(path, error)).await?;
                create(client, path, seed, stored).await?;
            }
            Ok((data, _)) if data.is_empty() => {
                races.pause(client, LockError::not_a_count(path, 0)).await?;
                Box::pin(initialize(client, path, seed, stored)).await?;
            }
            Ok(reply) => return Ok(reply),
            Err(error) => return Err(LockError::client(path, error)),
        }
    }
}

/// Stores the limit in an empty node, unless another client has stored one. A counter does that, so
/// that the number also stays in a container.
async fn initialize(
    client: &Client,
    path: &str,
    limit: u32,
    stored: &mut Stored,
) -> Result<(), LockError> {
    let value = i32::from_be_bytes(encode(limit));
    let initialized = Counter::new(client, path).initialize(value).await;
    match &initialized {
        Ok(true) => *stored = Stored::Yes,
        Err(error) if error.outcome() == Outcome::Unknown => *stored = Stored::Perhaps,
        Ok(false) | Err(_) => {}
    }

    let Err(error) = initialized else { return Ok(()) };
    match error.client_error() {
        Some(error) => Err(LockError::client(path, error.clone())),
        None => Err(LockError::not_a_count(path, 0)),
    }
}

/// Creates the node that stores the limit, unless another client has created it. If the parent is
/// missing, creates only that: the caller reads again, and then calls this again.
async fn create(
    client: &Client,
    path: &str,
    limit: u32,
    stored: &mut Stored,
) -> Result<(), LockError> {
    let data = encode(limit);
    let created =
        client.retry_idempotent(|| client.create(path, data, CreateMode::Persistent)).await;
    match &created {
        Ok(_) => *stored = Stored::Yes,
        Err(error) if may_have_changed(error) => *stored = Stored::Perhaps,
        Err(_) => {}
    }

    match created {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == ErrorKind::NodeExists => Ok(()),
        Err(error) if error.kind() == ErrorKind::NoNode => {
            let created = make_parent(client, path, error).await;
            created.map_err(|error| LockError::client(path, error))
        }
        Err(error) => Err(LockError::client(path, error)),
    }
}

/// Encodes a limit as a signed 32-bit number, big-endian. Higher limits are written as `i32::MAX`,
/// the highest number that Curator can read.
fn encode(limit: u32) -> [u8; 4] {
    i32::try_from(limit).unwrap_or(i32::MAX).to_be_bytes()
}

/// Decodes a limit. A negative number counts as zero.
fn parse(path: &str, data: &[u8]) -> Result<u32, LockError> {
    match *data {
        [a, b, c, d] => Ok(u32::try_from(i32::from_be_bytes([a, b, c, d])).unwrap_or(0)),
        _ => Err(LockError::not_a_count(path, data.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn semaphore_limit_is_stored_in_the_format_of_curators_shared_count() {
        assert_eq!(encode(258), [0, 0, 1, 2]);
        for (data, limit) in [
            (&[0; 4], 0),
            (&[0, 0, 0, 7], 7),
            (&[0xff, 0xff, 0xff, 0xff], 0),
            (&[0x7f, 0xff, 0xff, 0xff], 0x7fff_ffff),
        ] {
            assert_eq!(parse("/a", data).unwrap(), limit);
        }
        assert!(parse("/a", b"10").is_err());
        assert_eq!(parse("/a", &encode(u32::MAX)).unwrap(), 0x7fff_ffff);
    }
}
