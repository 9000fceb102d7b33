//! The fixture of the client tests: a server, and a node of the test's own that is the clients'
//! chroot.

use std::env;
use std::future::Future;
use std::time::Duration;

use futures::{Stream, StreamExt};
use znode::{Client, ClientEvent, ConnectOptions, CreateMode, Error, State, StateChange};
use znode::{WatchUpdate, WatchedEvent};
use znode_testing::InstanceSpec;
use znode_tests::support::ignore_stalls;
pub(crate) use znode_tests::support::{
    Ours, Wire, disconnect, end_session, expire, is_pending, readmit, reconnect, soon,
};

/// The tick time of both servers, ours and Apache's.
pub(crate) const TICK: Duration = Duration::from_millis(100);
/// The shortest session timeout that both servers grant.
pub(crate) const TIMEOUT_MIN: Duration = Duration::from_millis(200);
/// The longest session timeout that both servers grant.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// A session timeout so short that a test can wait for the session to expire. On a busy machine,
/// the session only survives with [`Fixture::ignoring_stalls`].
pub(crate) const SHORT: Duration = Duration::from_millis(400);
/// The digest of the user `super` with the password `secret`, as both servers compute it.
pub(crate) const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// A server, and a node of the test's own on it.
pub(crate) struct Fixture {
    /// `host:port`.
    address: String,
    /// The path of the test's own node.
    root: String,
    /// Our server, unless `ZNODE_TEST_CONNECT` names another. It stops when it is dropped.
    _server: Option<Ours>,
}

impl Fixture {
    pub(crate) async fn start() -> Self {
        let (address, server) = match env::var("ZNODE_TEST_CONNECT") {
            Ok(address) => (address, None),
            Err(_) => {
                let spec = InstanceSpec::new()
                    .tick(TICK)
                    .session_timeout_limits(TIMEOUT_MIN, TIMEOUT_MAX)
                    .super_digest(SUPER_DIGEST);
                let ours = Ours::start(spec).await;
                (ours.server().connect_string(), Some(ours))
            }
        };
        let client = soon(Client::connect(&address)).await.unwrap();
        let root = client.create("/fact-", "", CreateMode::PersistentSequential);
        let root = soon(root).await.unwrap().path;
        soon(client.close()).await.unwrap();
        Self { address, root, _server: server }
    }

    /// Starts the fixture of a test whose short timeouts must not pass early: see [`ignore_stalls`].
    /// With a server in another process, the test keeps the real time.
    pub(crate) async fn ignoring_stalls() -> Self {
        if env::var("ZNODE_TEST_CONNECT").is_err() {
            ignore_stalls();
        }
        Self::start().await
    }

    /// `host:port`.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Returns the full path of the test's own node.
    pub(crate) fn root(&self) -> &str {
        &self.root
    }

    /// `host:port/root`.
    pub(crate) fn connect_string(&self) -> String {
        format!("{}{}", self.address, self.root)
    }

    pub(crate) async fn connect(&self) -> Client {
        self.connect_with(ConnectOptions::new()).await
    }

    pub(crate) async fn connect_with(&self, options: ConnectOptions) -> Client {
        self.try_connect(options).await.unwrap()
    }

    pub(crate) async fn try_connect(&self, options: ConnectOptions) -> Result<Client, Error> {
        soon(options.connect(&self.connect_string())).await
    }

    /// Connects a client whose connection the test controls.
    pub(crate) async fn connect_wired(&self) -> (Client, Wire) {
        let wire = Wire::tcp();
        let options = ConnectOptions::new().connector(wire.clone());
        (self.connect_with(options).await, wire)
    }

    /// Connects a client whose connection the test controls, and whose session expires soon after a
    /// cut.
    pub(crate) async fn connect_short(&self) -> (Client, Wire) {
        let wire = Wire::tcp();
        let options = ConnectOptions::new().connector(wire.clone()).session_timeout(SHORT);
        (self.connect_with(options).await, wire)
    }

    /// Ends the client's session on the server, as if it had expired there.
    pub(crate) async fn end_session(&self, client: &Client, wire: &Wire) {
        end_session(&self.address, client, wire).await;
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
