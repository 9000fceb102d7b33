//! The limit on a session's ephemeral nodes. These tests run on our server only.

use std::time::Duration;

use futures::StreamExt;
use futures::future::{join_all, try_join_all};
use znode::CreateMode::{Ephemeral, EphemeralSequential, Persistent};
use znode::proto::OpCode;
use znode::{
    Client, ConnectOptions, Error, ErrorKind, Op, Outcome, Supervisor, SupervisorEvent, Version,
};
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::support::{Wire, connect_wired, soon};

const REQUEST_LEN_MAX: usize = 4_096;
/// The number of nodes from [`path`] that a session may own with that limit.
const ROOM: usize = 54;

/// Returns a path that takes 100 bytes in the transaction that ends its session.
fn path(nth: usize) -> String {
    format!("/{nth:095}")
}

fn options(wire: &Wire) -> ConnectOptions {
    ConnectOptions::new().connector(wire.clone()).request_len_max(REQUEST_LEN_MAX)
}

async fn start() -> (TestingServer, Client, Wire) {
    let server = TestingServer::start().await.unwrap();
    let wire = Wire::over(server.connector());
    let client = options(&wire).connect("zk").await.unwrap();
    (server, client, wire)
}

async fn create_all(client: &Client, numbers: std::ops::Range<usize>) {
    soon(try_join_all(numbers.map(|nth| client.create(&path(nth), "", Ephemeral)))).await.unwrap();
}

#[track_caller]
fn assert_refused(error: &Error) {
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::QuotaExceeded, Outcome::NotSent));
    assert!(error.to_string().contains("owns too many ephemeral nodes"), "{error}");
}

async fn assert_full(client: &Client) {
    assert_refused(&soon(client.create(&path(9_999), "", Ephemeral)).await.unwrap_err());
}

#[tokio::test(start_paused = true)]
async fn default_limit_keeps_the_paths_below_two_mebibytes() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    let prefix = format!("/{}", "n".repeat(9_985));

    let creates = (0..500).map(|_| client.create(&prefix, "", EphemeralSequential));
    let results = soon(join_all(creates)).await;
    let (created, refused) = results.split_at(196);
    assert!(created.iter().all(Result::is_ok));
    refused.iter().for_each(|result| assert_refused(result.as_ref().unwrap_err()));
    assert_eq!(wire.count(OpCode::Create2), 196);
    assert!(wire.count(OpCode::GetEphemerals) <= 2);
}

#[tokio::test(start_paused = true)]
async fn all_handles_and_kinds_of_calls_share_the_limit() {
    let server = TestingServer::start().await.unwrap();
    let wire = Wire::over(server.connector());
    let supervisor = Supervisor::connect(options(&wire), "zk").await.unwrap();
    let client = supervisor.client();
    create_all(&client, 0..ROOM - 1).await;
    client.create(&path(100), "", Persistent).await.unwrap();
    let below = client.with_chroot(&path(100)).unwrap();
    below.create("/a", "", Ephemeral).await.unwrap();

    assert_refused(&below.create("/b", "", Ephemeral).await.unwrap_err());
    assert_refused(&client.multi([Op::create(path(101), "", Ephemeral)]).await.unwrap_err());

    let mut events = supervisor.events();
    let _node = supervisor.ephemeral(&path(101), "").unwrap();
    loop {
        if let Some(SupervisorEvent::EphemeralRefused { error, .. }) = soon(events.next()).await {
            break assert_refused(&error);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn full_session_can_do_whatever_adds_no_node() {
    let (_server, client, wire) = start().await;
    create_all(&client, 0..ROOM).await;

    let error = client.create(&path(0), "", Ephemeral).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NodeExists);
    let exchange = [Op::create(path(100), "", Ephemeral), Op::delete(path(0), Version::ANY)];
    client.multi(exchange).await.unwrap();
    let deleted = client.delete(&path(1), Version::ANY);
    tokio::try_join!(deleted, client.create(&path(101), "", Ephemeral)).unwrap();
    client.multi_proven([Op::create(path(102), "", Persistent)], "/").await.unwrap();

    assert_eq!(wire.count(OpCode::GetEphemerals), 0);
    assert_full(&client).await;
}

#[tokio::test(start_paused = true)]
async fn own_deletions_and_refused_creates_cost_no_request() {
    let (_server, client, wire) = start().await;
    create_all(&client, 0..ROOM - 2).await;

    for nth in 100..300 {
        let node = client.create(&path(nth)[..86], "", EphemeralSequential).await.unwrap().path;
        client.multi([Op::delete(node, Version::ANY)]).await.unwrap();

        let create = Op::create(&path(nth)[..86], "", EphemeralSequential);
        let results = client.multi([Op::set_data("/", "x", Version::ANY), create]).await.unwrap();
        let znode::OpResult::Created(created) = &results[1] else { panic!("{results:?}") };
        client.delete_guaranteed(&created.path).await.unwrap();

        client.create(&format!("/none{}", path(nth)), "", Ephemeral).await.unwrap_err();
        client
            .multi([Op::create(path(nth), "", Ephemeral), Op::check("/", 9_999)])
            .await
            .unwrap_err();
    }
    assert_eq!((wire.count(OpCode::Sync), wire.count(OpCode::GetEphemerals)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn nodes_that_other_clients_delete_make_room_and_requests_keep_their_order() {
    let (server, client, wire) = start().await;
    let other = server.connect().await.unwrap();

    for nth in 0..10 * ROOM {
        let created = client.create(&path(nth), "", Ephemeral);
        let found = client.exists(&path(nth));
        assert_eq!(found.await.unwrap(), Some(created.await.unwrap().stat));
        other.delete(&path(nth), Version::ANY).await.unwrap();
    }
    assert_eq!(wire.count(OpCode::GetEphemerals), 9);
}

#[tokio::test(start_paused = true)]
async fn loop_of_refused_creates_gets_few_lists() {
    let (server, client, wire) = start().await;
    create_all(&client, 0..ROOM).await;
    for _ in 0..1_000 {
        assert_full(&client).await;
        tokio::time::advance(Duration::from_millis(10)).await;
    }
    assert!(wire.count(OpCode::GetEphemerals) < 20);

    server.connect().await.unwrap().delete(&path(0), Version::ANY).await.unwrap();
    tokio::time::advance(Duration::from_secs(1)).await;
    create_all(&client, 100..101).await;
}

#[tokio::test(start_paused = true)]
async fn create_without_a_reply_counts_only_if_it_was_executed() {
    let (_server, client, wire) = start().await;
    create_all(&client, 0..ROOM - 2).await;
    wire.cut_before_reply(OpCode::Create2);
    client.create(&path(100), "", Ephemeral).await.unwrap_err();
    wire.cut_before_arrival(OpCode::Create2);
    client.create(&path(101), "", Ephemeral).await.unwrap_err();

    create_all(&client, 102..103).await;
    assert_full(&client).await;
}

#[tokio::test(start_paused = true)]
async fn create_that_a_silent_server_may_execute_keeps_its_room() {
    let (_server, client, wire) = start().await;
    create_all(&client, 0..ROOM - 1).await;
    wire.stall();
    client.create(&path(100), "", Ephemeral).await.unwrap_err();
    wire.until_attempts(2).await;
    wire.cut();
    wire.until_attempts(3).await;
    wire.resume();

    client.retry_idempotent(|| client.exists("/")).await.unwrap();
    assert_full(&client).await;
    create_all(&client, 100..101).await;
}

#[tokio::test(start_paused = true)]
async fn create_can_be_repeated_if_the_list_is_lost_or_throttled() {
    for op in [OpCode::Sync, OpCode::GetEphemerals] {
        let (server, client, wire) = start().await;
        create_all(&client, 0..ROOM).await;
        server.connect().await.unwrap().delete(&path(0), Version::ANY).await.unwrap();

        wire.cut_before_reply(op);
        let error = soon(client.create(&path(100), "", Ephemeral)).await.unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (ErrorKind::ConnectionLoss, Outcome::NotSent));
        wire.throttle_next(op, 1);
        let error = soon(client.create(&path(100), "", Ephemeral)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Overloaded);
        create_all(&client, 100..101).await;
    }
}

#[tokio::test(start_paused = true)]
async fn resumed_session_counts_its_earlier_nodes() {
    let (_server, client, wire) = start().await;
    create_all(&client, 0..ROOM - 1).await;
    let ticket = client.detach().await.unwrap();

    let client = options(&wire).resume(ticket).connect("zk").await.unwrap();
    create_all(&client, 100..101).await;
    assert_full(&client).await;
}

#[tokio::test(start_paused = true)]
async fn resumed_session_creates_a_few_nodes_without_a_list() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    let ticket = client.detach().await.unwrap();

    let options = ConnectOptions::new().connector(wire.clone()).resume(ticket);
    create_all(&options.connect("zk").await.unwrap(), 0..10).await;
    assert_eq!(wire.count(OpCode::GetEphemerals), 0);
}

#[tokio::test(start_paused = true)]
async fn requests_behind_a_waiting_one_keep_their_room_in_flight() {
    let server = TestingServer::start().await.unwrap();
    let options = ConnectOptions::new().connector(server.connector()).waiting_max(0);
    let client = options.connect(&server.connect_string()).await.unwrap();

    let pair = |nth| {
        let created = client.create(&path(nth), "", Persistent);
        futures::future::try_join(created, client.delete_guaranteed(&path(nth)))
    };
    soon(try_join_all((0..20).map(pair))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn close_behind_the_question_to_an_old_server_ends_the_session() {
    let (server, client, wire) = start().await;
    wire.unlearn(OpCode::GetEphemerals);
    create_all(&client, 0..ROOM).await;

    let created = client.create(&path(100), "", Ephemeral);
    soon(client.close()).await.unwrap();
    created.await.unwrap();
    assert_eq!(server.connect().await.unwrap().exists(&path(0)).await.unwrap(), None);
}

/// These servers do not name the nodes in the transaction that ends a session.
#[tokio::test(start_paused = true)]
async fn old_server_has_no_limit_and_fails_no_request() {
    let (_server, client, wire) = start().await;
    wire.unlearn(OpCode::GetEphemerals);
    create_all(&client, 0..5 * ROOM).await;
    assert_eq!(wire.count(OpCode::GetEphemerals), 1);
}

#[tokio::test(start_paused = true)]
async fn server_that_would_end_the_session_is_not_asked() {
    let server = TestingServer::start().await.unwrap();
    let wire = Wire::over(server.connector());
    wire.bind_sessions();
    create_all(&options(&wire).connect("zk").await.unwrap(), 0..2 * ROOM).await;
    assert_eq!(wire.count(OpCode::GetEphemerals), 0);
}

#[test]
fn end_of_the_runtime_sends_no_create_beyond_the_limit() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let servers = runtime();
    let server = servers.block_on(TestingServer::start_with(InstanceSpec::new().own_thread()));
    let server = server.unwrap();

    let options = ConnectOptions::new().request_len_max(REQUEST_LEN_MAX);
    let application = runtime();
    let client = application.block_on(options.connect(&server.connect_string())).unwrap();
    let creates: Vec<_> = (0..=ROOM).map(|nth| client.create(&path(nth), "", Ephemeral)).collect();
    drop(application);

    let results = servers.block_on(join_all(creates));
    let outcomes = results.iter().map(|result| result.as_ref().unwrap_err().outcome());
    assert_eq!(outcomes.filter(|outcome| *outcome == Outcome::Unknown).count(), ROOM);
}
