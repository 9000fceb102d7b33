//! `detach` hands over no node that the application has given up, and keeps those that it has not.

use std::ops::ControlFlow;
use std::time::Duration;

use futures::StreamExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use znode::__private::ClientInternals;
use znode::{Acl, Client, ConnectOptions, CreateMode, ErrorKind, Outcome, Perms, State, Version};
use znode_recipes::{Group, LeaderLatch, LeaderSelector, LockOptions, Mutex, Queue};
use znode_testing::TestingServer;
use znode_tests::catalogue::{USES, stride};
use znode_tests::support::{CutPoint, spawn};

use crate::fixture::{Fixture, LOCK, Wire, disconnect, is_pending, soon, state_is, supervise};

/// Detaches a client, and returns the ephemeral nodes that the next client of its session finds.
async fn handed_over(fixture: &Fixture, client: &Client) -> Vec<String> {
    let ticket = soon(client.detach()).await.unwrap();
    let next = fixture.connect_with(ConnectOptions::new().resume(ticket)).await;
    let mut nodes = soon(next.get_ephemerals("/")).await.unwrap();
    soon(next.close()).await.unwrap();
    nodes.sort();
    nodes
}

async fn connect_wired(server: &TestingServer) -> (Client, Wire) {
    let wire = Wire::over(server.connector());
    (ConnectOptions::new().connector(wire.clone()).connect("zk").await.unwrap(), wire)
}

async fn ephemerals(server: &TestingServer) -> Vec<String> {
    server.ephemerals().await.into_values().flatten().collect()
}

async fn dropped_recipes_leave_no_node() {
    let fixture = Fixture::start().await;
    let mut left = Vec::new();
    for it in USES {
        let client = fixture.connect().await;
        drop(soon(it.begin(&client, &format!("/{it}"))).await.unwrap());
        left.extend(handed_over(&fixture, &client).await);
    }
    assert!(left.is_empty(), "{left:#?}");
}

#[tokio::test]
async fn detach_waits_for_the_deletions_of_each_dropped_recipe() {
    dropped_recipes_leave_no_node().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn detach_waits_for_deletions_on_other_threads() {
    dropped_recipes_leave_no_node().await;
}

/// Each use is dropped after each of its requests, whose reply arrives or is lost.
#[tokio::test(start_paused = true)]
async fn detach_waits_for_the_deletions_of_each_cancelled_call() {
    let mut left = Vec::new();
    for (it, is_cut) in USES.iter().flat_map(|it| [(it, false), (it, true)]) {
        for requests in (1..).step_by(stride()) {
            let server = TestingServer::start().await.unwrap();
            let (client, wire) = connect_wired(&server).await;
            if is_cut {
                wire.cut_at(requests, CutPoint::BeforeReply);
            }
            let ended = wire.drop_after(requests, it.run(&client, "/a/b")).await;

            client.detach().await.unwrap();

            let mut nodes = ephemerals(&server).await;
            // No handle owns the node that `create_protected` has returned.
            nodes.retain(|node| it.name != "client_methods" || !node.starts_with("/a/b/a/_c_"));
            left.extend(nodes.iter().map(|node| format!("{it}, {requests}, {is_cut}: {node}")));
            if ended.is_some() {
                break;
            }
        }
    }
    assert!(left.is_empty(), "{left:#?}");
}

/// The stream has begun to claim the next item when the worker stops. The queue's handle is alive,
/// and has a witness.
#[tokio::test]
async fn worker_that_stops_after_an_ack_hands_over_no_claim() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let queue = Queue::new(&client, "/jobs");
    soon(queue.put_all(["a", "b"])).await.unwrap();
    let mut deliveries = queue.deliveries();
    let first = soon(deliveries.next()).await.unwrap().unwrap();
    assert!(is_pending(&mut deliveries.next()));
    soon(first.ack()).await.unwrap();
    drop(deliveries);

    assert_eq!(handed_over(&fixture, &client).await, [""; 0]);

    let next = fixture.connect().await;
    let second = soon(Queue::new(&next, "/jobs").take()).await.unwrap();
    assert_eq!((second.data(), second.attempts()), (&b"b"[..], 1));
}

#[tokio::test]
async fn detach_keeps_the_nodes_of_recipes_that_are_alive() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let group = Group::new(&client, "/group");
    let kept = soon(group.join("kept", "")).await.unwrap();
    let dropped = soon(group.join("dropped", "")).await.unwrap();
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let candidacy = LeaderLatch::new(&client, "/leaders").join();
    soon(candidacy.until_leader()).await.unwrap();
    drop(dropped);

    let nodes = handed_over(&fixture, &client).await;

    assert_eq!(nodes.len(), 3, "{nodes:?}");
    assert_eq!([&nodes[0], &nodes[2]], [kept.path(), guard.path()]);
}

#[tokio::test]
async fn detach_ends_beside_recipes_that_keep_giving_up_nodes() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let (rounds, mut has_run) = mpsc::unbounded_channel();
    for number in 0..16 {
        let group = Group::new(&client, format!("/busy-{number}"));
        let (client, rounds) = (client.clone(), rounds.clone());
        spawn(async move {
            while group.join(&client.guid(), "").await.is_ok() && rounds.send(()).is_ok() {}
        });
    }
    for _ in 0..64 {
        soon(has_run.recv()).await.unwrap();
    }
    drop(soon(Group::new(&client, "/group").join("dropped", "")).await.unwrap());

    let nodes = handed_over(&fixture, &client).await;

    assert!(nodes.iter().all(|node| node.starts_with("/busy-")), "{nodes:?}");
}

#[tokio::test]
async fn detach_waits_for_the_deletions_of_a_supervisor_in_a_later_session() {
    let fixture = Fixture::start().await;
    let (supervisor, wire) = supervise(&fixture, ConnectOptions::new()).await;
    let node = supervisor.ephemeral("/node", "").unwrap();
    let candidacy = LeaderLatch::supervised(&supervisor, "/leaders").join();
    let first = supervisor.session();
    fixture.end_session(&first.client, &wire).await;
    let client = soon(supervisor.next_session(first.generation)).await.unwrap().client;
    soon(candidacy.until_leader()).await.unwrap();
    soon(async { while client.exists("/node").await.unwrap().is_none() {} }).await;
    drop((node, candidacy));

    assert_eq!(handed_over(&fixture, &client).await, [""; 0]);
}

#[tokio::test]
async fn detach_waits_for_a_connection_even_if_its_future_is_dropped() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let member = soon(Group::new(&client, "/group").join("me", "")).await.unwrap();
    disconnect(&client, &wire).await;

    drop(member);
    drop(client.detach());
    wire.admit();

    soon(client.states().count()).await;
    assert!(client.is_detached());
    assert_eq!(handed_over(&fixture, &client).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn detach_fails_while_the_servers_refuse_a_deletion() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let guard = Mutex::new(&client, LOCK).lock().await.unwrap();
    let node = guard.path().to_owned();
    let all_others = Perms::READ | Perms::WRITE | Perms::CREATE | Perms::ADMIN;
    let acl = [Acl::new(all_others, "world", "anyone").unwrap()];
    client.set_acl(LOCK, &acl, Version::ANY).await.unwrap();
    drop(guard);

    let error = client.detach().await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Timeout, Outcome::NotSent));
    assert!(error.to_string().contains(&node), "{error}");

    // The client is not detached, and the next call waits for the sweeper.
    client.set_acl(LOCK, &[Acl::open()], Version::ANY).await.unwrap();
    client.detach().await.unwrap();
    assert_eq!(ephemerals(&server).await, [""; 0]);
}

/// Runs a call whose first request gets no reply from a silent server.
async fn after_silence<T>(client: &Client, wire: &Wire, call: impl Future<Output = T>) -> T {
    let resume = async {
        state_is(client, State::Suspect).await;
        wire.cut();
        wire.resume();
    };
    wire.stall();
    tokio::join!(call, resume).0
}

#[tokio::test(start_paused = true)]
async fn detach_fails_at_once_while_a_late_request_can_create_a_node() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    drop(after_silence(&client, &wire, Mutex::new(&client, LOCK).lock()).await.unwrap());

    let error = timeout(Duration::from_secs(1), client.detach()).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    assert!(error.to_string().contains(&format!("may still create {LOCK}/")), "{error}");

    sleep(Duration::from_secs(300)).await; // virtual: the clock is paused
    client.detach().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn late_request_for_a_wanted_node_or_a_witness_does_not_prevent_detach() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    client.create("/group", "", CreateMode::Persistent).await.unwrap();
    let group = Group::new(&client, "/group");
    let member = after_silence(&client, &wire, group.join("me", "")).await.unwrap();
    let queue = Queue::new(&client, "/jobs");
    queue.put("a").await.unwrap();
    after_silence(&client, &wire, queue.put("b")).await.unwrap();
    drop(queue);

    client.detach().await.unwrap();

    assert!(ephemerals(&server).await.iter().any(|node| node == member.path()));
}

/// The leader's work may still run on a thread, so its node stays until the deadline.
#[tokio::test(start_paused = true)]
async fn detach_waits_for_the_node_that_a_cancelled_strict_leader_keeps() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let selector = LeaderSelector::new(&client, "/a").with_options(LockOptions::new().strict());
    let (terms, mut begun) = mpsc::unbounded_channel();
    let leading = selector.run(|term| {
        terms.send(term).unwrap();
        std::future::pending::<ControlFlow<()>>()
    });
    let term = tokio::select! {
        _ = leading => unreachable!("the work never ends"),
        term = begun.recv() => term.unwrap(),
    };
    #[expect(clippy::disallowed_methods, reason = "the clock is paused")]
    let began_at = Instant::now();

    client.detach().await.unwrap();

    assert_eq!(ephemerals(&server).await, [""; 0]);
    assert!(began_at.elapsed() > client.session_timeout() / 4);
    drop(term);
}
