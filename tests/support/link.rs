//! Functions that cut and restore a client's connection, and end its session.

use std::future::Future;

use futures::StreamExt;
use znode::{Client, ConnectOptions, State};
use znode_testing::TestingServer;

use super::{Raw, Wire, reach};

/// Connects a client whose connection the test controls. It needs no socket, so the clock can be
/// paused.
pub async fn connect_wired(server: &TestingServer) -> (Client, Wire) {
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().connector(wire.clone());
    (options.connect(&server.connect_string()).await.unwrap(), wire)
}

/// Waits until the client is in this state.
#[track_caller]
pub fn state_is(client: &Client, wanted: State) -> impl Future<Output = ()> {
    let mut states = client.states().map(|change| change.state);
    async move { reach(&mut states, wanted).await }
}

/// Cuts the connection, and waits until the client has a new one.
pub async fn reconnect(client: &Client, wire: &Wire) {
    let mut states = client.states().map(|change| change.state);
    wire.cut();
    reach(&mut states, State::Suspect).await;
    reach(&mut states, State::Connected).await;
}

/// Cuts the connection and refuses new ones.
pub async fn disconnect(client: &Client, wire: &Wire) {
    let suspect = state_is(client, State::Suspect);
    wire.refuse();
    wire.cut();
    suspect.await;
}

/// Accepts connections again, and waits until the client is connected.
pub async fn readmit(client: &Client, wire: &Wire) {
    let connected = state_is(client, State::Connected);
    wire.admit();
    connected.await;
}

/// Cuts the connection, refuses new ones, and waits until the session has expired.
pub async fn expire(client: &Client, wire: &Wire) {
    let expired = state_is(client, State::Expired);
    wire.refuse();
    wire.cut();
    expired.await;
}

/// Closes the client's session on the server at this address, as if it had expired there. The
/// client finds out as it would in production: its connection is cut, and the session that it tries
/// to resume no longer exists.
pub async fn end_session(address: &str, client: &Client, wire: &Wire) {
    wire.refuse();
    let password = client.session_password();
    let raw = Raw::resume(address, client.session_id(), &password[..]).await;
    raw.close_session().await;
    wire.admit();
}
