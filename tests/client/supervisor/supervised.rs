//! One handle across several sessions: what the supervisor restores, and which events it reports.

use futures::{FutureExt, Stream, StreamExt};
use znode::proto::OpCode;
use znode::{
    AddWatchMode, Client, ConnectOptions, CreateMode, ErrorKind, EventType, SessionId, Stat, State,
    Supervisor, SupervisorEvent, Version, WatchUpdate,
};

use crate::fixture::{Fixture, SHORT, disconnect, next_event, readmit, soon};
use znode_tests::support::{Capture, Wire};

pub(crate) async fn supervise(fixture: &Fixture) -> (Supervisor, Wire) {
    let wire = Wire::tcp();
    let options = ConnectOptions::new().connector(wire.clone()).session_timeout(SHORT);
    let supervisor = soon(Supervisor::connect(options, &fixture.connect_string())).await.unwrap();
    (supervisor, wire)
}

/// Reads events until `wanted` returns a value.
pub(crate) async fn until<T>(
    events: &mut (impl Stream<Item = SupervisorEvent> + Unpin),
    wanted: impl Fn(&SupervisorEvent) -> Option<T>,
) -> T {
    soon(async {
        loop {
            let event = events.next().await.expect("the supervisor is open");
            if let Some(found) = wanted(&event) {
                return found;
            }
        }
    })
    .await
}

pub(crate) fn created(event: &SupervisorEvent) -> Option<u64> {
    match event {
        SupervisorEvent::EphemeralStands { generation, .. } => Some(*generation),
        _ => None,
    }
}

fn opened(event: &SupervisorEvent) -> Option<(u64, SessionId)> {
    match event {
        SupervisorEvent::SessionOpened { generation, session_id } => {
            Some((*generation, *session_id))
        }
        _ => None,
    }
}

fn lost(event: &SupervisorEvent) -> Option<(u64, State)> {
    match event {
        SupervisorEvent::SessionLost { generation, state } => Some((*generation, *state)),
        _ => None,
    }
}

async fn stat(client: &Client, path: &str) -> Option<Stat> {
    soon(client.exists(path)).await.unwrap()
}

#[tokio::test]
async fn a_supervisor_does_not_close_a_detached_session() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, _) = supervise(&fixture).await;
    let mut events = supervisor.events();
    let first = supervisor.client();
    soon(first.create("/mine", "", CreateMode::Ephemeral)).await.unwrap();
    let ticket = soon(first.detach()).await.unwrap();
    let (_, second) = until(&mut events, opened).await;
    assert_ne!(ticket.session_id(), second);
    let options = ConnectOptions::new().resume(ticket.clone()).session_timeout(SHORT);
    let resumed = soon(options.connect(&fixture.connect_string())).await.unwrap();
    let owner = stat(&resumed, "/mine").await.unwrap().ephemeral_owner;
    assert_eq!(owner, ticket.session_id());
}

#[tokio::test]
async fn a_supervisor_replaces_an_expired_session_and_reports_each_step() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture).await;
    let mut events = supervisor.events();
    let _here = supervisor.ephemeral("/here", "x").unwrap();
    assert_eq!(until(&mut events, created).await, 0);
    let first = supervisor.client();
    fixture.end_session(&first, &wire).await;
    assert_eq!(until(&mut events, lost).await, (0, State::Expired));
    let (generation, second) = until(&mut events, opened).await;
    assert_eq!(until(&mut events, created).await, 1);
    assert_eq!((supervisor.generation(), generation), (1, 1));
    assert_ne!(first.session_id(), second);
    let other = fixture.connect().await;
    assert_eq!(stat(&other, "/here").await.unwrap().ephemeral_owner, second);
    let refused = soon(first.get_data("/here")).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::SessionExpired);
}

/// The client gives up its session before the server does, so the old node still exists.
#[tokio::test]
async fn a_supervisor_replaces_the_node_of_its_previous_session() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture).await;
    let mut events = supervisor.events();
    let _here = supervisor.ephemeral("/here", "x").unwrap();
    until(&mut events, created).await;
    wire.stall();
    until(&mut events, lost).await;
    wire.cut();
    wire.resume();
    assert_eq!(until(&mut events, created).await, 1);
    let other = fixture.connect().await;
    let owner = stat(&other, "/here").await.unwrap().ephemeral_owner;
    assert_eq!(owner, supervisor.client().session_id());
}

#[tokio::test]
async fn a_supervisor_recreates_a_node_that_another_client_has_deleted() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, _wire) = supervise(&fixture).await;
    let mut events = supervisor.events();
    let _here = supervisor.ephemeral("/here", "x").unwrap();
    until(&mut events, created).await;
    let other = fixture.connect().await;
    soon(other.delete("/here", Version::ANY)).await.unwrap();
    until(&mut events, created).await;
    assert!(stat(&other, "/here").await.is_some());
}

#[tokio::test]
async fn a_supervisor_waits_while_another_client_owns_the_node() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, _wire) = supervise(&fixture).await;
    let other = fixture.connect().await;
    soon(other.create("/here", "", CreateMode::Ephemeral)).await.unwrap();
    let mut events = supervisor.events();
    let (capture, _recording) = Capture::start();
    let _here = supervisor.ephemeral("/here", "x").unwrap();
    let owner = until(&mut events, |event| match event {
        SupervisorEvent::EphemeralTaken { owner, .. } => Some(*owner),
        _ => None,
    });
    assert_eq!(owner.await, other.session_id());
    let log = capture.text();
    assert!(log.contains("another client has a node at the path of an ephemeral node"), "{log}");
    soon(other.delete("/here", Version::ANY)).await.unwrap();
    until(&mut events, created).await;
}

#[tokio::test]
async fn a_supervisor_reports_why_the_server_refused_to_create_a_node() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, _wire) = supervise(&fixture).await;
    let mut events = supervisor.events();
    let _here = supervisor.ephemeral("/no/parent", "x").unwrap();
    let kind = until(&mut events, |event| match event {
        SupervisorEvent::EphemeralRefused { error, .. } => Some(error.kind()),
        _ => None,
    });
    assert_eq!(kind.await, ErrorKind::NoNode);
    let invalid = supervisor.ephemeral("no path", "x").unwrap_err();
    assert_eq!(invalid.kind(), ErrorKind::InvalidPath);
}

#[tokio::test]
async fn dropping_the_handle_of_a_supervised_node_deletes_the_node() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture).await;
    let mut events = supervisor.events();
    let here = supervisor.ephemeral("/here", "x").unwrap();
    until(&mut events, created).await;
    let other = fixture.connect().await;
    let (_, deleted) = soon(other.exists_watched("/here")).await.unwrap();
    drop(here);
    assert_eq!(soon(deleted).await.unwrap().kind, EventType::NodeDeleted);
    fixture.end_session(&supervisor.client(), &wire).await;
    until(&mut events, opened).await;
    soon(supervisor.client().sync("/")).await.unwrap();
    assert_eq!(stat(&other, "/here").await, None);
}

/// The watcher reports a gap, because it may have missed changes.
#[tokio::test]
async fn a_supervised_watch_continues_in_the_next_session() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture).await;
    let other = fixture.connect().await;
    let mut updates = supervisor.watch("/a", AddWatchMode::Persistent).unwrap();
    // The watch is set before this request is answered.
    soon(supervisor.client().sync("/")).await.unwrap();
    soon(other.create("/a", "", CreateMode::Persistent)).await.unwrap();
    soon(other.set_data("/a", "x", Version::ANY)).await.unwrap();
    next_event(&mut updates).await;
    fixture.end_session(&supervisor.client(), &wire).await;
    while soon(updates.recv()).await.unwrap() != WatchUpdate::Gap {}
    soon(other.delete("/a", Version::ANY)).await.unwrap();
    assert_eq!(next_event(&mut updates).await.kind, EventType::NodeDeleted);
}

/// The server refuses to restore the watch, as a server before ZooKeeper 3.6 does.
#[tokio::test]
async fn a_supervised_watch_continues_after_a_connection_to_an_old_server() {
    let fixture = Fixture::start().await;
    let wire = Wire::tcp();
    let options = ConnectOptions::new().connector(wire.clone());
    let supervisor = soon(Supervisor::connect(options, &fixture.connect_string())).await.unwrap();
    let other = fixture.connect().await;
    soon(other.create("/a", "", CreateMode::Persistent)).await.unwrap();
    let mut updates = supervisor.watch("/a", AddWatchMode::Persistent).unwrap();
    wire.until(OpCode::AddWatch, 1).await;
    let client = supervisor.client();
    soon(client.sync("/")).await.unwrap();
    disconnect(&client, &wire).await;
    wire.unlearn(OpCode::SetWatches2);
    readmit(&client, &wire).await;
    soon(async {
        while !matches!(updates.next().now_or_never(), Some(Some(WatchUpdate::Event(_)))) {
            other.set_data("/a", "", Version::ANY).await.unwrap();
        }
    })
    .await;
    assert_eq!(supervisor.generation(), 0);
}

#[tokio::test]
async fn a_closed_supervisor_opens_no_new_session() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture).await;
    let mut events = supervisor.events();
    let _here = supervisor.ephemeral("/here", "x").unwrap();
    let mut updates = supervisor.watch("/a", AddWatchMode::Persistent).unwrap();
    until(&mut events, created).await;
    soon(supervisor.close()).await.unwrap();
    assert_eq!(supervisor.client().state(), State::Closed);
    assert_eq!(soon(updates.recv()).await, None);
    let other = fixture.connect().await;
    assert_eq!(stat(&other, "/here").await, None);
    assert_eq!(wire.handshakes().len(), 1);
    soon(supervisor.close()).await.unwrap();
}

/// A task that reads the events must end, although another task still has a handle.
#[tokio::test]
async fn events_end_when_the_supervisor_is_closed() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, _wire) = supervise(&fixture).await;
    let mut events = supervisor.events();
    soon(supervisor.close()).await.unwrap();
    while soon(events.recv()).await.is_some() {}
    let mut late = supervisor.events();
    assert!(soon(late.recv()).await.is_none());
}

#[tokio::test]
async fn dropping_a_supervisor_closes_its_session() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, _wire) = supervise(&fixture).await;
    let client = supervisor.client();
    let mut states = client.states();
    drop(supervisor);
    crate::fixture::reach(&mut states, State::Closed).await;
}

#[tokio::test]
async fn unread_events_of_a_supervisor_are_dropped_and_counted() {
    const NODES: usize = 10_500;

    let fixture = Fixture::ignoring_stalls().await;
    // Deleting all these nodes may take longer than a short session lasts.
    let options = ConnectOptions::new();
    let supervisor = soon(Supervisor::connect(options, &fixture.connect_string())).await.unwrap();
    let (mut read, unread) = (supervisor.events(), supervisor.events());
    let nodes = (0..NODES).map(|node| supervisor.ephemeral(&format!("/{node}"), "").unwrap());
    let nodes: Vec<_> = nodes.collect();
    for _ in 0..NODES {
        until(&mut read, created).await;
    }
    soon(supervisor.close()).await.unwrap();
    drop((supervisor, nodes));
    let mut events = soon(unread.collect::<Vec<_>>()).await.into_iter();
    let Some(SupervisorEvent::Lagged(dropped)) = events.next() else {
        panic!("no event was dropped")
    };
    assert_eq!(usize::try_from(dropped).unwrap() + events.len(), NODES);
}
