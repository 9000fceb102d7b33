//! What a supervisor does when a registration is refused, or when servers, parents or credentials
//! have changed between two sessions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::{FutureExt, StreamExt};
use znode::__private::marked_acl;
use znode::proto::OpCode;
use znode::{
    Acl, Client, ConnectOptions, CreateMode, ErrorKind, NodeValue, Perms, Supervisor,
    SupervisorEvent, SupervisorEvents, Version,
};
use znode_tests::support::{Raw, Wire};

use crate::fixture::{Fixture, SHORT, soon};
use crate::routes::Routes;
use crate::supervisor::supervised::{created, until};

const PARENT: &str = "/app";
const NODE: &str = "/app/host";

fn refused(event: &SupervisorEvent) -> Option<ErrorKind> {
    match event {
        SupervisorEvent::EphemeralRefused { error, .. } => Some(error.kind()),
        _ => None,
    }
}

/// Returns a supervisor that creates open nodes, also after `add_auth`.
async fn supervise(fixture: &Fixture) -> (Supervisor, Wire) {
    let (supervisor, wire) = crate::supervisor::supervised::supervise(fixture).await;
    (supervisor.with_default_acl(vec![Acl::open()]), wire)
}

/// Creates a parent that only clients with the same credentials can use.
async fn create_parent(client: &Client) {
    soon(client.add_auth("digest", "app:secret")).await.unwrap();
    let acl = [Acl::creator_all()];
    soon(client.create_with_acl(PARENT, "", CreateMode::Persistent, &acl)).await.unwrap();
}

#[tokio::test]
async fn next_session_uses_the_credentials_of_the_previous_session() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture).await;
    create_parent(&supervisor.client()).await;
    let mut events = supervisor.events();
    let _node = supervisor.ephemeral(NODE, "x").unwrap();
    assert_eq!(until(&mut events, created).await, 0);
    fixture.end_session(&supervisor.client(), &wire).await;
    assert_eq!(until(&mut events, |event| created(event).or(refused(event).map(|_| 99))).await, 1);
}

/// The parent is deleted between two sessions.
#[tokio::test]
async fn deleted_parent_is_recreated_with_the_same_acl() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture).await;
    create_parent(&supervisor.client()).await;
    let (acl, _) = soon(supervisor.client().get_acl(PARENT)).await.unwrap();
    let mut events = supervisor.events();
    let _node = supervisor.ephemeral(NODE, "x").unwrap();
    until(&mut events, created).await;

    wire.refuse();
    let last = supervisor.client();
    let password = last.session_password();
    let raw = Raw::resume(fixture.address(), last.session_id(), &password[..]).await;
    raw.close_session().await;
    let other = fixture.connect().await;
    soon(other.delete(PARENT, Version::ANY)).await.unwrap();
    wire.admit();

    assert_eq!(until(&mut events, created).await, 1);
    assert_eq!(soon(supervisor.client().get_acl(PARENT)).await.unwrap().0, marked_acl(&acl));
}

/// The operator retires a password in the whole chroot, which causes no event.
#[tokio::test]
async fn recreated_parents_do_not_allow_a_retired_password() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture).await;
    let operator = fixture.connect().await;
    for password in ["old:secret", "new:secret"] {
        soon(operator.add_auth("digest", password)).await.unwrap();
    }
    soon(supervisor.client().add_auth("digest", "new:secret")).await.unwrap();
    let parents = ["/app", "/app/hosts"];
    let both = [Acl::creator_all(), Acl::read_only()];
    soon(operator.set_acl("/", &both, Version::ANY)).await.unwrap();
    for path in parents {
        soon(operator.create_with_acl(path, "", CreateMode::Persistent, &both)).await.unwrap();
    }
    let mut events = supervisor.events();
    let _node = supervisor.ephemeral("/app/hosts/1", "x").unwrap();
    until(&mut events, created).await;
    soon(supervisor.client().sync("/")).await.unwrap();

    wire.refuse();
    let (mut acl, _) = soon(operator.get_acl("/")).await.unwrap();
    acl.retain(|entry| !entry.id().starts_with("old:"));
    soon(operator.set_acl("/", &acl, Version::ANY)).await.unwrap();
    soon(operator.delete_all("/app")).await.unwrap();
    wire.admit();

    until(&mut events, created).await;
    for path in parents {
        assert_eq!(soon(operator.get_acl(path)).await.unwrap().0, marked_acl(&acl), "{path}");
    }
    soon(operator.set_acl("/", &[Acl::open()], Version::ANY)).await.unwrap();
}

#[tokio::test]
async fn recreated_parent_keeps_an_identity_that_may_still_create_nodes_above_it() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture).await;
    let operator = fixture.connect().await;
    for client in [&operator, &supervisor.client()] {
        soon(client.add_auth("digest", "service:secret")).await.unwrap();
    }
    for path in ["/app", "/app/hosts"] {
        let private = [Acl::creator_all()];
        soon(operator.create_with_acl(path, "", CreateMode::Persistent, &private)).await.unwrap();
    }
    let mut events = supervisor.events();
    let _node = supervisor.ephemeral("/app/hosts/1", "x").unwrap();
    until(&mut events, created).await;
    soon(supervisor.client().sync("/")).await.unwrap();

    wire.refuse();
    let cdr = Perms::CREATE | Perms::DELETE | Perms::READ;
    let admin = Acl::new(Perms::ALL, "ip", "192.0.2.1").unwrap();
    let acl = [Acl::new(cdr, "world", "anyone").unwrap(), admin];
    soon(operator.set_acl("/app", &acl, Version::ANY)).await.unwrap();
    soon(operator.delete_all("/app/hosts")).await.unwrap();
    wire.admit();

    until(&mut events, created).await;
}

/// The node is unreadable when the next session begins. Its data never changes.
#[tokio::test]
async fn followed_value_is_yielded_again_after_an_error() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture).await;
    let other = fixture.connect().await;
    soon(other.create("/a", "x", CreateMode::Persistent)).await.unwrap();
    let mut values = supervisor.watch_data("/a");
    assert!(soon(values.next_value()).await.unwrap().is_some());
    let hidden = [Acl::new(Perms::ADMIN, "world", "anyone").unwrap()];
    soon(other.set_acl("/a", &hidden, Version::ANY)).await.unwrap();
    fixture.end_session(&supervisor.client(), &wire).await;
    let error = soon(values.next_value()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoAuth);
    soon(other.set_acl("/a", &[Acl::open()], Version::ANY)).await.unwrap();
    let value = soon(values.next_value()).await.unwrap().and_then(NodeValue::into_value);
    assert_eq!(value.unwrap(), "x");
}

#[tokio::test]
async fn refused_deletion_does_not_block_the_same_path_in_another_chroot() {
    let fixture = Fixture::start().await;
    let (supervisor, _) = supervise(&fixture).await;
    let mut events = supervisor.events();
    let other = fixture.connect().await;
    for path in ["/a", "/b"] {
        soon(other.create(path, "", CreateMode::Persistent)).await.unwrap();
    }
    let [a, b] = ["/a", "/b"].map(|path| supervisor.with_chroot(path).unwrap());

    let in_a = a.ephemeral("/host", "").unwrap();
    until(&mut events, created).await;
    soon(other.set_acl("/a", &[Acl::read_only()], Version::ANY)).await.unwrap();
    drop(in_a);
    assert_eq!(until(&mut events, refused).await, ErrorKind::NoAuth);

    let in_b = b.ephemeral("/host", "").unwrap();
    until(&mut events, created).await;
    let (_, _, deleted) = soon(b.client().get_data_watched("/host")).await.unwrap();
    drop(in_b);
    soon(deleted).await.unwrap();
}

/// A server that lags behind can still show a node that the first attempt has deleted.
#[tokio::test]
async fn deletion_of_a_supervised_node_syncs_before_each_attempt() {
    let fixture = Fixture::start().await;
    let (supervisor, wire) = supervise(&fixture).await;
    let mut events = supervisor.events();
    let node = supervisor.ephemeral("/host", "").unwrap();
    until(&mut events, created).await;

    let syncs = wire.count(OpCode::Sync);
    wire.cut_before_reply(OpCode::Delete);
    drop(node);
    soon(wire.until(OpCode::Sync, syncs + 2)).await;
}

/// Connects a supervisor whose client accepts one request at a time.
async fn supervise_narrowly(fixture: &Fixture) -> (Supervisor, SupervisorEvents, Wire) {
    let wire = Wire::tcp();
    let options = ConnectOptions::new().connector(wire.clone()).in_flight_max(1).waiting_max(0);
    let supervisor = soon(Supervisor::connect(options, &fixture.connect_string())).await.unwrap();
    let events = supervisor.events();
    (supervisor, events, wire)
}

/// The session stays the same.
#[tokio::test]
async fn overloaded_client_creates_the_supervised_node_later() {
    let fixture = Fixture::start().await;
    let (supervisor, mut events, wire) = supervise_narrowly(&fixture).await;
    wire.hold_replies();
    let unanswered = supervisor.client().exists("/");
    let _node = supervisor.ephemeral("/here", "x").unwrap();
    assert_eq!(until(&mut events, refused).await, ErrorKind::Overloaded);
    wire.resume();
    soon(unanswered).await.unwrap();
    assert_eq!(until(&mut events, created).await, 0);
}

#[tokio::test]
async fn overloaded_client_deletes_the_node_of_a_dropped_handle_later() {
    let fixture = Fixture::start().await;
    let (supervisor, mut events, wire) = supervise_narrowly(&fixture).await;
    let node = supervisor.ephemeral("/here", "x").unwrap();
    until(&mut events, created).await;
    let other = fixture.connect().await;
    let (_, deleted) = soon(other.exists_watched("/here")).await.unwrap();
    wire.hold_replies();
    let unanswered = supervisor.client().exists("/");
    drop(node);
    assert_eq!(until(&mut events, refused).await, ErrorKind::Overloaded);
    wire.resume();
    soon(unanswered).await.unwrap();
    soon(deleted).await.unwrap();
    assert_eq!(supervisor.generation(), 0);
}

#[tokio::test]
async fn next_session_uses_the_updated_list_of_servers() {
    let fixture = Fixture::ignoring_stalls().await;
    let routes = Routes::to(fixture.address());
    let wire = Wire::over(routes.clone());
    let options = ConnectOptions::new().connector(wire.clone()).session_timeout(SHORT);
    let connect_string = format!("old:1{}", fixture.root());
    let supervisor = soon(Supervisor::connect(options, &connect_string)).await.unwrap();
    let mut events = supervisor.events();
    let _node = supervisor.ephemeral("/here", "x").unwrap();
    until(&mut events, created).await;
    supervisor.client().update_hosts("new:1").unwrap();
    routes.take_down("old");
    fixture.end_session(&supervisor.client(), &wire).await;
    assert_eq!(until(&mut events, created).await, 1);
}

#[tokio::test]
async fn session_survives_a_supervised_node_that_is_too_large() {
    /// A length of data that exceeds the default `jute.maxbuffer`, in bytes.
    const TOO_LONG: usize = 1_200_000;

    let fixture = Fixture::start().await;
    let options = ConnectOptions::new().request_len_max(2 * TOO_LONG);
    let supervisor = soon(Supervisor::connect(options, &fixture.connect_string())).await.unwrap();
    let mut events = supervisor.events();
    let _small = supervisor.ephemeral("/small", "x").unwrap();
    until(&mut events, created).await;
    let _large = supervisor.ephemeral("/large", vec![0; TOO_LONG]).unwrap();
    assert_eq!(until(&mut events, refused).await, ErrorKind::ConnectionLoss);
    let client = supervisor.client();
    for _ in 0..100 {
        let write = || client.set_data("/small", "y", Version::ANY);
        soon(client.retry_idempotent(write)).await.unwrap();
    }
    assert!(client.stats().reconnects < 10, "{:?}", client.stats());
    assert_eq!(reported(&mut events), []);
    assert_eq!(supervisor.generation(), 0);
}

/// Returns the refusals that were reported so far.
fn reported(events: &mut SupervisorEvents) -> Vec<ErrorKind> {
    std::iter::from_fn(|| events.next().now_or_never().flatten())
        .filter_map(|event| refused(&event))
        .collect()
}

#[tokio::test]
async fn supervisor_returns_each_session_with_its_generation() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture).await;
    let is_over = Arc::new(AtomicBool::new(false));
    let reading = tokio::task::spawn_blocking({
        let (supervisor, is_over) = (supervisor.clone(), Arc::clone(&is_over));
        move || {
            let mut seen = BTreeMap::new();
            while !is_over.load(Ordering::Relaxed) {
                let session = supervisor.session();
                let id = session.client.session_id();
                assert_eq!(*seen.entry(session.generation).or_insert(id), id);
            }
            seen
        }
    });
    let mut session = supervisor.session();
    let mut opened = BTreeMap::from([(session.generation, session.client.session_id())]);
    for _ in 0..5 {
        fixture.end_session(&session.client, &wire).await;
        session = soon(supervisor.next_session(session.generation)).await.unwrap();
        opened.insert(session.generation, session.client.session_id());
    }
    is_over.store(true, Ordering::Relaxed);
    let seen = soon(reading).await.unwrap();
    assert!(seen.iter().all(|(generation, id)| opened.get(generation) == Some(id)));
}
