//! The events that a client reports, about watched nodes and about its session.

use std::fmt;

use crate::proto::{EventType, Zxid};
use crate::types::state::StateChange;

/// An event of a watched node.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::{EventType, WatchedEvent};
///
/// let (_, gone) = client.exists_watched("/leader").await?;
/// let event: WatchedEvent = gone.await?;
/// println!("{event}"); // node deleted: /leader
/// if event.kind == EventType::NodeDeleted {
///     client.create(&event.path, "me", znode::CreateMode::Ephemeral).await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(alias = "notification")]
pub struct WatchedEvent {
    /// The kind of event.
    pub kind: EventType,
    /// The path of the node, relative to the chroot of the client that has set the watch. In the
    /// stream of [`Client::events`](crate::Client::events), it is relative to the chroot of the
    /// client that has returned the stream.
    pub path: String,
    /// The id of the transaction that caused the event. It is `None` if the server is older than
    /// ZooKeeper 3.9, and for a change that a server reports after a reconnect.
    pub zxid: Option<Zxid>,
}

/// An item of the stream [`PersistentWatcher`](crate::PersistentWatcher): an event, or the reason
/// why events are missing.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::{AddWatchMode, WatchUpdate};
///
/// let mut watcher = client.add_watch("/rate", AddWatchMode::Persistent).await?;
/// while let Some(update) = watcher.recv().await {
///     match update {
///         WatchUpdate::Event(event) => println!("{event}"),
///         WatchUpdate::Gap | WatchUpdate::Lagged(_) => {
///             let (rate, _) = client.get_data("/rate").await?;
///             println!("changes may have been missed; the rate is now {rate:?}");
///         }
///         other => println!("the watch has ended: {other}"),
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchUpdate {
    /// A watched node has changed.
    Event(WatchedEvent),
    /// The connection was lost, and the watch is now set on a new connection. Servers do not report
    /// the changes in between (ZOOKEEPER-4698), so read the nodes that you depend on again. If the
    /// read begins after this update, its result and the events that follow include every change.
    Gap,
    /// The watcher was read too slowly, and this many updates were dropped at this point of the
    /// stream. Read the nodes again.
    Lagged(u64),
    /// The session has moved to a server that does not support persistent watches, such as
    /// ZooKeeper before 3.6. This watch has ended, and no more updates follow. The client assumes
    /// this if the server refuses to set the watch, or if the server closes the connection at least
    /// twice after a request for a persistent watch, and keeps the connection without such a
    /// request.
    Unsupported,
    /// The watch was removed by [`remove_watches`](crate::Client::remove_watches), and no more
    /// updates follow.
    Removed,
}

/// An event of a session, or of a node on which
/// [`Client::default_watch`](crate::Client::default_watch) has set a watch.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::ClientEvent;
///
/// let mut events = client.events();
/// while let Some(event) = events.recv().await {
///     println!("{event}");
///     if let ClientEvent::Node(event) = event {
///         println!("{} has changed", event.path);
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientEvent {
    /// The state of the session has changed.
    State(StateChange),
    /// A server has authenticated this client by SASL. The stream yields this on each new
    /// connection, before the connected state.
    SaslAuthenticated,
    /// A node has changed on which [`default_watch`](crate::Client::default_watch) has set a watch.
    Node(WatchedEvent),
    /// The stream was read too slowly, and this many events were dropped at this point. The events
    /// that follow are the newest ones.
    Lagged(u64),
}

impl fmt::Display for WatchedEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind, self.path)
    }
}

impl fmt::Display for WatchUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Event(event) => event.fmt(f),
            Self::Gap => f.write_str("the watch was interrupted; changes may have been missed"),
            Self::Lagged(count) => write!(f, "{count} events were dropped: the reader is too slow"),
            Self::Unsupported => {
                f.write_str("persistent watches need a server with ZooKeeper 3.6 or later")
            }
            Self::Removed => f.write_str("the watch was removed"),
        }
    }
}

impl fmt::Display for ClientEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::State(change) => change.fmt(f),
            Self::SaslAuthenticated => {
                f.write_str("a server has authenticated this client by SASL")
            }
            Self::Node(event) => event.fmt(f),
            Self::Lagged(count) => write!(f, "{count} events were dropped: the reader is too slow"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::state::State;

    fn event(kind: EventType) -> WatchedEvent {
        WatchedEvent { kind, path: "/a/b".into(), zxid: Some(Zxid(7)) }
    }

    #[test]
    fn events_are_displayed_as_readable_text() {
        for (kind, text) in [
            (EventType::NodeCreated, "node created: /a/b"),
            (EventType::NodeDeleted, "node deleted: /a/b"),
            (EventType::NodeDataChanged, "data changed: /a/b"),
            (EventType::NodeChildrenChanged, "children changed: /a/b"),
            (EventType::DataWatchRemoved, "data watch removed: /a/b"),
        ] {
            assert_eq!(event(kind).to_string(), text);
        }
        for (update, text) in [
            (WatchUpdate::Event(event(EventType::NodeCreated)), "node created: /a/b"),
            (WatchUpdate::Gap, "the watch was interrupted; changes may have been missed"),
            (WatchUpdate::Lagged(3), "3 events were dropped: the reader is too slow"),
            (
                WatchUpdate::Unsupported,
                "persistent watches need a server with ZooKeeper 3.6 or later",
            ),
            (WatchUpdate::Removed, "the watch was removed"),
        ] {
            assert_eq!(update.to_string(), text);
        }
        let change = StateChange { state: State::Suspect, generation: 4 };
        for (event, text) in [
            (ClientEvent::State(change), "suspect"),
            (ClientEvent::SaslAuthenticated, "a server has authenticated this client by SASL"),
            (ClientEvent::Node(event(EventType::NodeDeleted)), "node deleted: /a/b"),
            (ClientEvent::Lagged(3), "3 events were dropped: the reader is too slow"),
        ] {
            assert_eq!(event.to_string(), text);
        }
    }
}
