//! The body of notifications, and the numbers of event types, watcher types and connection states.

use std::borrow::Cow;
use std::fmt;

use super::jute::DecodeError;

macro_rules! numbers {
    ($what:literal, $(#[$meta:meta])* $name:ident {
        $($(#[$variant_meta:meta])* $variant:ident = $code:literal,)*
    }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        #[repr(i32)]
        pub enum $name {
            $($(#[$variant_meta])* $variant = $code,)*
        }

        impl $name {
            /// Returns the number that stands for this value in a record.
            pub fn code(self) -> i32 {
                self as i32
            }
        }

        impl TryFrom<i32> for $name {
            type Error = DecodeError;

            fn try_from(code: i32) -> Result<Self, DecodeError> {
                match code {
                    $($code => Ok(Self::$variant),)*
                    _ => Err(DecodeError::UnknownValue { what: $what, value: i64::from(code) }),
                }
            }
        }
    };
}

__record! {
    /// The body of a notification, by which a server reports a watch event.
    pub struct WatcherEvent<'a> {
        /// The type of the event; see [`EventType`]. Servers may also send unknown numbers.
        pub kind: i32,
        /// The state of the connection; see [`KeeperState`]. Servers always send `SyncConnected`.
        pub state: i32,
        /// The path of the node that has changed.
        pub path: Cow<'a, str>,
    }
}

numbers! { "event type",
    /// The type of an event: what has happened to a node, or to a watch.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let (_, watcher) = client.exists_watched("/leader").await?;
    /// match watcher.await?.kind {
    ///     znode::EventType::NodeDeleted => println!("there is no leader"),
    ///     other => println!("{other}"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    EventType {
        /// The state of the connection has changed. Java's client reports this event. This client
        /// yields [`ClientEvent::State`](crate::ClientEvent) instead.
        None = -1,
        /// The node was created.
        NodeCreated = 1,
        /// The node was deleted.
        NodeDeleted = 2,
        /// The node's data was written.
        NodeDataChanged = 3,
        /// A child was created or deleted.
        NodeChildrenChanged = 4,
        /// A data watch was removed by [`remove_watches`](crate::Client::remove_watches). The
        /// client itself reports this event.
        DataWatchRemoved = 5,
        /// A child watch was removed by [`remove_watches`](crate::Client::remove_watches). The
        /// client itself reports this event.
        ChildWatchRemoved = 6,
        /// A persistent watch was removed. Java's client reports this event. This client yields
        /// [`WatchUpdate::Removed`](crate::WatchUpdate) instead.
        PersistentWatchRemoved = 7,
    }
}

numbers! { "keeper state",
    /// The state of a connection, with ZooKeeper's numbers.
    KeeperState {
        /// The connection was lost.
        Disconnected = 0,
        /// Connected to a server that is in contact with a quorum.
        SyncConnected = 3,
        /// Authentication has failed, and will not be tried again.
        AuthFailed = 4,
        /// Connected to a read-only server.
        ConnectedReadOnly = 5,
        /// The server has authenticated the client by SASL.
        SaslAuthenticated = 6,
        /// The session was closed.
        Closed = 7,
        /// The session has expired.
        Expired = -112,
    }
}

numbers! { "watcher type",
    /// The type of the watches that a request removes or asks about.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// client.remove_watches("/leader", znode::WatcherType::Any).await?;
    /// # Ok(())
    /// # }
    /// ```
    WatcherType {
        /// Watches that were set by listing children.
        Children = 1,
        /// Watches that were set by reading data or by `exists`.
        Data = 2,
        /// All watches on the node.
        Any = 3,
        /// Persistent watches.
        Persistent = 4,
        /// Persistent recursive watches.
        PersistentRecursive = 5,
    }
}

impl fmt::Display for EventType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "connection state changed",
            Self::NodeCreated => "node created",
            Self::NodeDeleted => "node deleted",
            Self::NodeDataChanged => "data changed",
            Self::NodeChildrenChanged => "children changed",
            Self::DataWatchRemoved => "data watch removed",
            Self::ChildWatchRemoved => "child watch removed",
            Self::PersistentWatchRemoved => "persistent watch removed",
        })
    }
}
