//! The kinds of nodes that a client can create.

use std::fmt;
use std::time::Duration;

/// The longest time to live of a node, about 34 years: ZooKeeper stores it in milliseconds, as a
/// number of 40 bits.
pub const TTL_MAX: Duration = Duration::from_millis((1 << 40) - 1);

/// The kind of a new node.
///
/// ```
/// use std::time::Duration;
/// use znode::CreateMode;
///
/// let lease = CreateMode::PersistentTtl { ttl: Duration::from_secs(60) };
/// assert!(!lease.is_ephemeral() && !lease.is_sequential());
/// assert!(CreateMode::EphemeralSequential.is_ephemeral());
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CreateMode {
    /// Stays until it is deleted.
    Persistent,
    /// Stays until it is deleted. The server appends an increasing number with ten digits to its
    /// name.
    PersistentSequential,
    /// Deleted by the server when the session that has created the node ends. Cannot have children.
    Ephemeral,
    /// Like [`Ephemeral`](Self::Ephemeral), and the server appends a number to its name, as for
    /// [`PersistentSequential`](Self::PersistentSequential).
    EphemeralSequential,
    /// Deleted by the server some time after its last child was deleted. Servers support this since
    /// ZooKeeper 3.5.1; see [`Client::container_mode`](crate::Client::container_mode).
    ///
    /// Since ZooKeeper 3.10, the server also deletes a container that never had a child, with its
    /// data, after five minutes (`znode.container.maxNeverUsedIntervalMs`). Earlier servers keep it
    /// by default. So store data that must last in a [`Persistent`](Self::Persistent) node.
    Container,
    /// Deleted by the server when it has no children and its data was not written for the time
    /// `ttl`. Servers allow this since ZooKeeper 3.5.3, and only with the
    /// `extendedTypesEnabled=true` setting. Others refuse it with `Unimplemented`.
    #[doc(alias = "PERSISTENT_WITH_TTL")]
    PersistentTtl {
        /// The time to live, from 1 ms to [`TTL_MAX`].
        ttl: Duration,
    },
    /// Like [`PersistentTtl`](Self::PersistentTtl), and the server appends a number to its name, as
    /// for [`PersistentSequential`](Self::PersistentSequential).
    #[doc(alias = "PERSISTENT_SEQUENTIAL_WITH_TTL")]
    PersistentSequentialTtl {
        /// The time to live, from 1 ms to [`TTL_MAX`].
        ttl: Duration,
    },
}

impl CreateMode {
    /// Returns whether the server appends a number to the name of the node.
    pub fn is_sequential(self) -> bool {
        matches!(
            self,
            Self::PersistentSequential
                | Self::EphemeralSequential
                | Self::PersistentSequentialTtl { .. }
        )
    }

    /// Returns whether the server deletes the node when the session that has created it ends.
    pub fn is_ephemeral(self) -> bool {
        matches!(self, Self::Ephemeral | Self::EphemeralSequential)
    }

    /// Returns the number that stands for this mode in a request.
    pub(crate) fn flags(self) -> i32 {
        match self {
            Self::Persistent => 0,
            Self::Ephemeral => 1,
            Self::PersistentSequential => 2,
            Self::EphemeralSequential => 3,
            Self::Container => 4,
            Self::PersistentTtl { .. } => 5,
            Self::PersistentSequentialTtl { .. } => 6,
        }
    }

    /// Returns the time to live in milliseconds, or `None` for a mode that has none.
    pub(crate) fn ttl_ms(self) -> Result<Option<i64>, InvalidTtl> {
        match self {
            Self::PersistentTtl { ttl } | Self::PersistentSequentialTtl { ttl } => {
                match i64::try_from(ttl.as_millis()) {
                    Ok(ttl_ms) if ttl_ms > 0 && ttl <= TTL_MAX => Ok(Some(ttl_ms)),
                    _ => Err(InvalidTtl(ttl)),
                }
            }
            _ => Ok(None),
        }
    }
}

impl fmt::Display for CreateMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Persistent => f.write_str("persistent"),
            Self::PersistentSequential => f.write_str("persistent sequential"),
            Self::Ephemeral => f.write_str("ephemeral"),
            Self::EphemeralSequential => f.write_str("ephemeral sequential"),
            Self::Container => f.write_str("container"),
            Self::PersistentTtl { ttl } => write!(f, "persistent with a time to live of {ttl:?}"),
            Self::PersistentSequentialTtl { ttl } => {
                write!(f, "persistent sequential with a time to live of {ttl:?}")
            }
        }
    }
}

/// The error for a time to live that ZooKeeper cannot store, because it is shorter than 1 ms or
/// longer than [`TTL_MAX`].
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use std::error::Error;
/// use std::time::Duration;
/// use znode::{CreateMode, ErrorKind, InvalidTtl};
///
/// let mode = CreateMode::PersistentTtl { ttl: Duration::ZERO };
/// let error = client.create("/lease", "", mode).await.unwrap_err();
/// assert_eq!(error.kind(), ErrorKind::InvalidTtl);
/// assert!(error.source().is_some_and(|source| source.is::<InvalidTtl>()));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a time to live of {0:?} is not possible; allowed are 1 ms to {TTL_MAX:?}")]
pub struct InvalidTtl(pub(crate) Duration);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn create_modes_are_displayed_as_readable_text() {
        let ttl = Duration::from_secs(90);
        for (mode, text) in [
            (CreateMode::Persistent, "persistent"),
            (CreateMode::PersistentSequential, "persistent sequential"),
            (CreateMode::Ephemeral, "ephemeral"),
            (CreateMode::EphemeralSequential, "ephemeral sequential"),
            (CreateMode::Container, "container"),
            (CreateMode::PersistentTtl { ttl }, "persistent with a time to live of 90s"),
            (
                CreateMode::PersistentSequentialTtl { ttl },
                "persistent sequential with a time to live of 90s",
            ),
        ] {
            assert_eq!(mode.to_string(), text);
        }
    }

    #[test]
    fn time_to_live_has_a_minimum_and_a_maximum() {
        let ttl_ms = |ttl| CreateMode::PersistentTtl { ttl }.ttl_ms();
        assert_eq!(ttl_ms(TTL_MAX), Ok(Some((1 << 40) - 1)));
        assert!(ttl_ms(TTL_MAX + Duration::from_millis(1)).is_err());
        assert!(ttl_ms(Duration::from_micros(999)).is_err());
        assert_eq!(CreateMode::Ephemeral.ttl_ms(), Ok(None));
    }
}
