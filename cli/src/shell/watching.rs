//! The events that a shell reports: of watched nodes, and of its session.

use std::fmt;
use std::future::ready;

use futures::stream::{self, BoxStream, SelectAll};
use futures::{FutureExt, StreamExt};
use serde_json::{Value, json};
use znode::{
    Client, ClientEvent, EventType, OneshotWatcher, PersistentWatcher, State, WatchUpdate,
    WatchedEvent,
};

use super::text::one_line;

/// An event that the shell reports.
#[derive(Debug)]
pub(super) enum Notice {
    /// An event of a watched node, or of the watch itself.
    Node(WatchedEvent),
    /// The new state of the session.
    Session(State),
    /// Another message, such as that events may have been missed.
    Remark(String),
}

/// The events of one session, from all its watches.
pub(super) struct Watching(SelectAll<BoxStream<'static, Notice>>);

impl Watching {
    /// Creates the stream of events for a new session. It contains the events of the client's
    /// default watcher, which receives the events of watches that the option `-w` has set.
    pub(super) fn new(client: &Client) -> Self {
        let events = client.events().map(|event| match event {
            ClientEvent::Node(event) => Notice::Node(event),
            ClientEvent::State(change) => Notice::Session(change.state),
            other => Notice::Remark(other.to_string()),
        });
        let mut all = SelectAll::new();
        all.push(events.boxed());
        Self(all)
    }

    /// Adds the events of a persistent watch to the stream.
    pub(super) fn add(&mut self, path: &str, watcher: PersistentWatcher) {
        let path = path.to_owned();
        let notices = watcher.map(move |update| match update {
            WatchUpdate::Event(event) => Notice::Node(event),
            WatchUpdate::Removed => {
                let kind = EventType::PersistentWatchRemoved;
                Notice::Node(WatchedEvent { kind, path: path.clone(), zxid: None })
            }
            other => Notice::Remark(format!("watch of {}: {other}", one_line(&path))),
        });
        self.0.push(notices.boxed());
    }

    /// Adds the event of a watch that reports only one change.
    pub(super) fn add_once(&mut self, watcher: OneshotWatcher) {
        // The watch fails only when the session ends, which the client's events report.
        let notice = stream::once(watcher).filter_map(|event| ready(event.ok().map(Notice::Node)));
        self.0.push(notice.boxed());
    }

    /// Waits for the next event. Returns `None` once the session has ended.
    pub(super) async fn next(&mut self) -> Option<Notice> {
        self.0.next().await
    }

    /// Returns the next event if it has already arrived.
    pub(super) fn arrived(&mut self) -> Option<Notice> {
        self.0.next().now_or_never().flatten()
    }
}

impl Notice {
    /// Returns the event as JSON, for programs.
    pub(super) fn value(&self) -> Value {
        match self {
            Self::Node(WatchedEvent { kind, path, zxid }) => {
                let zxid = zxid.map(|zxid| zxid.to_string());
                json!({ "event": { "type": format!("{kind:?}"), "path": path, "zxid": zxid } })
            }
            Self::Session(state) => json!({ "state": state.to_string() }),
            Self::Remark(text) => json!({ "remark": text }),
        }
    }
}

/// Writes the event as text, for people. Events of nodes have the format of `zkCli`.
impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(WatchedEvent { kind, path, zxid }) => {
                let path = one_line(path);
                let zxid = zxid.map_or(-1, |zxid| zxid.0);
                write!(f, "WatchedEvent state:SyncConnected type:{kind:?} path:{path} zxid: {zxid}")
            }
            Self::Session(State::Suspect) => f.write_str("The connection is lost; reconnecting"),
            Self::Session(State::Expired) => {
                f.write_str("The session has expired; `connect` opens a new one")
            }
            Self::Session(state) => write!(f, "The session is now {state}"),
            Self::Remark(text) => f.write_str(text),
        }
    }
}
