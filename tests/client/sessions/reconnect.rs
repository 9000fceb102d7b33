//! After a lost connection, the client reconnects, and its session continues.

use futures::StreamExt;
use futures::future::join_all;
use znode::proto::OpCode;
use znode::{ClientEvent, CreateMode, State};

use crate::fixture::{Fixture, SHORT, disconnect, reach, readmit, reconnect, soon};

#[tokio::test]
async fn a_session_survives_a_lost_connection() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let session = client.session_id();
    soon(client.create("/e", "", CreateMode::Ephemeral)).await.unwrap();
    for _ in 0..3 {
        reconnect(&client, &wire).await;
    }
    assert_eq!(client.session_id(), session);
    let stat = soon(client.exists("/e")).await.unwrap().unwrap();
    assert_eq!(stat.ephemeral_owner, session);
    let handshakes = wire.handshakes();
    assert_eq!(handshakes.len(), 4);
    assert!(handshakes[1..].iter().all(|shake| shake.session == session));
}

/// This also holds if the stream is read late.
#[tokio::test]
async fn a_stream_of_states_contains_every_state_in_order() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let late = client.states();
    for _ in 0..3 {
        reconnect(&client, &wire).await;
    }
    soon(client.close()).await.unwrap();
    let changes: Vec<_> = soon(late.collect()).await;
    let states: Vec<State> = changes.iter().map(|change| change.state).collect();
    let (up, down) = (State::Connected, State::Suspect);
    assert_eq!(states, [up, down, up, down, up, down, up, State::Closed]);
    for pair in changes.windows(2) {
        assert_eq!(pair[1].generation, pair[0].generation + 1);
    }
}

#[tokio::test]
async fn every_stream_of_states_begins_with_the_current_state() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    assert_eq!(client.state(), State::Connected);
    disconnect(&client, &wire).await;
    assert_eq!(client.state(), State::Suspect);
    let first = soon(client.states().next()).await.unwrap();
    assert_eq!(first.state, State::Suspect);
    readmit(&client, &wire).await;
    assert_eq!(client.state(), State::Connected);
    let again = soon(client.states().next()).await.unwrap();
    assert_eq!(again.state, State::Connected);
    assert_eq!(again.generation, first.generation + 1);
    assert!(!again.state.is_terminal());
}

#[tokio::test]
async fn client_events_contain_state_changes_and_node_events_in_their_order() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let mut events = client.events();
    soon(client.default_watch().exists("/a")).await.unwrap();
    soon(client.create("/a", "", CreateMode::Persistent)).await.unwrap();
    reconnect(&client, &wire).await;
    soon(client.default_watch().exists("/a")).await.unwrap();
    soon(client.delete("/a", -1)).await.unwrap();
    soon(client.close()).await.unwrap();
    let mut received = Vec::new();
    while let Some(event) = soon(events.next()).await {
        received.push(match event {
            ClientEvent::State(change) => format!("{:?}", change.state),
            ClientEvent::Node(event) => format!("{:?}", event.kind),
            other => panic!("unexpected event: {other:?}"),
        });
    }
    if received.first().is_some_and(|first| first == "Connected") {
        received.remove(0);
    }
    assert_eq!(received, ["NodeCreated", "Suspect", "Connected", "NodeDeleted", "Closed"]);
}

#[tokio::test]
async fn requests_made_while_disconnected_are_sent_after_the_reconnect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    disconnect(&client, &wire).await;
    let creates: Vec<_> =
        (0..10).map(|_| client.create("/n-", "", CreateMode::PersistentSequential)).collect();
    let attempts = wire.attempts();
    wire.until_attempts(attempts + 1).await;
    assert_eq!(wire.count(OpCode::Create2), 0);
    wire.admit();
    for (i, created) in soon(join_all(creates)).await.into_iter().enumerate() {
        assert_eq!(created.unwrap().path, format!("/n-{i:010}"));
    }
}

#[tokio::test]
async fn a_client_tries_to_reconnect_until_its_session_expires() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    disconnect(&client, &wire).await;
    let attempts = wire.attempts();
    wire.until_attempts(attempts + 2).await;
    assert_eq!(client.state(), State::Suspect);
    readmit(&client, &wire).await;
    soon(client.get_data("/")).await.unwrap();
}

#[tokio::test]
async fn a_client_connects_again_if_the_connection_breaks_during_the_handshake() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let mut states = client.states();
    for _ in 0..3 {
        let attempts = wire.attempts();
        wire.stall();
        wire.cut();
        wire.until_attempts(attempts + 1).await;
        wire.cut();
        wire.resume();
        reach(&mut states, State::Suspect).await;
        reach(&mut states, State::Connected).await;
    }
    soon(client.get_data("/")).await.unwrap();
}

#[tokio::test]
async fn a_client_whose_server_is_silent_opens_another_connection() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_short().await;
    let mut states = client.states();
    wire.stall();
    let attempts = wire.attempts();
    reach(&mut states, State::Suspect).await;
    wire.until_attempts(attempts + 1).await;
    wire.resume();
    // It depends on the timing whether the session survives, but the client does not stay suspect.
    let settled = soon(async {
        loop {
            match states.next().await.unwrap().state {
                State::Suspect => {}
                settled => return settled,
            }
        }
    })
    .await;
    assert!(matches!(settled, State::Connected | State::Expired));
}

#[tokio::test]
async fn requests_survive_a_short_stall_of_the_connection() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    wire.stall();
    let creates: Vec<_> =
        (0..10).map(|_| client.create("/n-", "", CreateMode::PersistentSequential)).collect();
    tokio::task::yield_now().await;
    wire.resume();
    for created in soon(join_all(creates)).await {
        created.unwrap();
    }
    assert_eq!(wire.attempts(), 1);
}

#[tokio::test]
async fn an_idle_session_is_kept_alive() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_short().await;
    // A client sends a ping after each third of the timeout, so six pings take two timeouts.
    wire.until(OpCode::Ping, 6).await;
    assert_eq!(client.state(), State::Connected);
    assert_eq!(client.session_timeout(), SHORT);
    assert_eq!(wire.handshakes().len(), 1);
    soon(client.get_data("/")).await.unwrap();
}

#[tokio::test]
async fn a_busy_session_needs_no_ping() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    for _ in 0..200 {
        soon(client.exists("/")).await.unwrap();
    }
    assert_eq!(wire.count(OpCode::Ping), 0);
}
