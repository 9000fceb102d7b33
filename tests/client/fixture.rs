//! The fixture of the client tests, which is that of the recipe tests, and helpers for their
//! streams.

#[path = "../recipes/fixture.rs"]
#[expect(dead_code, unused_imports, reason = "only the recipe tests need the helpers for locks")]
mod shared;

use std::future::Future;
use std::time::Duration;

use futures::{Stream, StreamExt};
use znode::{Client, ClientEvent, ConnectOptions, Error, State, StateChange};
use znode::{WatchUpdate, WatchedEvent};
pub(crate) use znode_tests::support::{
    Wire, disconnect, expire, is_pending, readmit, reconnect, soon,
};

pub(crate) use self::shared::{Fixture, SHORT, SUPER_DIGEST};

/// The tick time of both servers, ours and Apache's.
pub(crate) const TICK: Duration = Duration::from_millis(100);
/// The shortest session timeout that both servers grant.
pub(crate) const TIMEOUT_MIN: Duration = Duration::from_millis(200);
/// The longest session timeout that both servers grant.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(60);

impl Fixture {
    /// `host:port`.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Returns the full path of the test's own node.
    pub(crate) fn root(&self) -> &str {
        &self.root
    }

    pub(crate) async fn try_connect(&self, options: ConnectOptions) -> Result<Client, Error> {
        soon(options.connect(&self.connect_string())).await
    }
}

/// Reads states until the client is in the wanted one.
#[track_caller]
pub(crate) fn reach<S>(states: &mut S, wanted: State) -> impl Future<Output = StateChange>
where
    S: Stream<Item = StateChange> + Unpin,
{
    soon(async move {
        loop {
            let change = states.next().await.expect("the stream has not ended");
            if change.state == wanted {
                return change;
            }
        }
    })
}

/// Waits until all notifications that the server has sent to this client so far have arrived.
pub(crate) async fn settle(client: &Client) {
    soon(client.sync("/")).await.unwrap();
}

/// Returns the next event that is about a node.
pub(crate) async fn next_node<S>(events: &mut S) -> WatchedEvent
where
    S: Stream<Item = ClientEvent> + Unpin,
{
    loop {
        if let ClientEvent::Node(event) =
            soon(events.next()).await.expect("the stream has not ended")
        {
            return event;
        }
    }
}

/// Returns the next update of a persistent watcher, which must be an event.
pub(crate) async fn next_event<S>(updates: &mut S) -> WatchedEvent
where
    S: Stream<Item = WatchUpdate> + Unpin,
{
    match soon(updates.next()).await {
        Some(WatchUpdate::Event(event)) => event,
        other => panic!("expected an event, got {other:?}"),
    }
}
