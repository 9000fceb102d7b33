//! What all recipes have in common: refusals are errors, time limits are kept, deleted parents are
//! created again, and no node is left over.

use std::future::Future;
use std::ops::ControlFlow;
use std::time::Duration;

use futures::StreamExt;
use znode::proto::OpCode;
use znode::{Acl, CreateMode, ErrorKind, State, Version};
use znode_recipes::{
    Barrier, Cache, CountdownLatch, Counter, DoubleBarrier, Group, LeaderLatch, LeaderSelector,
    Mutex, NodeState, Partitioner, PersistentNode, Queue, ShardedQueue, SimpleQueue,
};
use znode_testing::TestingServer;
use znode_tests::catalogue::USES;
use znode_tests::support::{Capture, in_time, spawn};

use crate::fixture::{Fixture, disconnect, is_pending, soon};

/// The parent of all nodes in these tests.
const HOME: &str = "/all";
const COUNTER: &str = "/all/counter";
const QUEUE: &str = "/all/queue";
const SIMPLE: &str = "/all/simple";
const GATE: &str = "/all/gate";
const DOUBLE: &str = "/all/double";
const LATCH: &str = "/all/latch";
const GROUP: &str = "/all/group";

/// Recipes repeat requests until a server replies, but never in another session.
#[tokio::test]
async fn recipe_calls_fail_when_the_session_ends() {
    for recipe in USES {
        let fixture = Fixture::start().await;
        let (client, wire) = fixture.connect_wired().await;
        soon(recipe.run_below(&client, HOME)).await.unwrap();
        let other = fixture.connect().await;
        let tree = soon(other.export(HOME)).await.unwrap();
        // The first request with this operation is lost, and then the session ends.
        for op in [OpCode::Multi, OpCode::Create2, OpCode::GetChildren, OpCode::Sync] {
            wire.cut_before_arrival(op);
        }
        disconnect(&client, &wire).await;
        let mut working = recipe.run_below(&client, HOME);
        assert!(is_pending(&mut working), "{recipe}");
        fixture.end_session(&client, &wire).await;
        let error = soon(working).await.unwrap_err();
        assert!(error.is_session_over(), "{recipe}: {error}");
        let now = soon(other.export(HOME)).await.unwrap();
        assert!(now.nodes().count() <= tree.nodes().count(), "{recipe}:\n{now}");
    }
}

#[tokio::test]
async fn recipes_recreate_their_deleted_parent_nodes() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let member = soon(Group::new(&client, GROUP).join("me", "here")).await.unwrap();
    let queue = Queue::new(&client, QUEUE);
    let mut taking = Box::pin(queue.take());
    assert!(is_pending(&mut taking));
    for _ in 0..3 {
        for recipe in USES {
            soon(recipe.run_below(&client, HOME))
                .await
                .unwrap_or_else(|error| panic!("{recipe}: {error}"));
        }
        // Deleting the tree can fail because the member creates its node again meanwhile.
        soon(async {
            while other.exists(GROUP).await.unwrap().is_none()
                || other.delete_all(HOME).await.is_err()
            {}
        })
        .await;
    }
    soon(async {
        while Group::new(&other, GROUP).members().await.unwrap().is_empty() {
            other.sync("/").await.unwrap();
        }
    })
    .await;
    soon(Queue::new(&other, QUEUE).put("late")).await.unwrap();
    assert_eq!(soon(taking).await.unwrap().data(), b"late");
    soon(member.leave()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn waiting_recipe_calls_continue_after_a_server_restart() {
    let server = TestingServer::start().await.unwrap();
    let (client, other) = (server.connect().await.unwrap(), server.connect().await.unwrap());
    let member = Group::new(&client, GROUP).join("me", "").await.unwrap();
    let cache = Cache::tree(&client, HOME).start().await.unwrap();
    let queue = Queue::new(&client, QUEUE);
    let mut taking = Box::pin(queue.take());
    assert!(is_pending(&mut taking));
    let owner = client.session_id();
    server.stop().await;
    tokio::time::sleep(Duration::from_secs(5)).await; // virtual: the clock is paused
    assert_eq!(client.state(), State::Suspect);
    server.restart().await.unwrap();
    Queue::new(&other, QUEUE).put("x").await.unwrap();
    assert_eq!(taking.await.unwrap().data(), b"x");
    let stat = other.exists(member.path()).await.unwrap().unwrap();
    assert_eq!(stat.ephemeral_owner, owner);
    assert!(cache.get(member.path()).is_some());
    assert_eq!(cache.failure().map(|error| error.to_string()), None);
    member.leave().await.unwrap();
}

#[tokio::test]
async fn every_recipe_reports_missing_permissions() {
    let fixture = Fixture::start().await;
    let owner = fixture.connect().await;
    for recipe in USES {
        soon(recipe.run_below(&owner, HOME)).await.unwrap();
    }
    soon(owner.delete_all(HOME)).await.unwrap();
    let persistent = CreateMode::Persistent;
    soon(owner.create(HOME, "", persistent)).await.unwrap();
    soon(owner.set_acl(HOME, &[Acl::read_only()], Version::ANY)).await.unwrap();
    let stranger = fixture.connect().await;
    for recipe in USES {
        let error = soon(recipe.run_below(&stranger, HOME)).await.unwrap_err();
        let kind = error.client_kind();
        assert_eq!(kind, Some(ErrorKind::NoAuth), "{recipe}: {error}");
    }
}

/// The task also leaves its double barrier.
#[tokio::test]
async fn a_task_that_panics_releases_its_queue_items_and_memberships() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    soon(Queue::new(&client, QUEUE).put("x")).await.unwrap();
    let barrier = DoubleBarrier::new(&client, DOUBLE, 1).unwrap();
    let panicking = spawn({
        let barrier = barrier.clone();
        async move {
            let _delivery = Queue::new(&client, QUEUE).take().await.unwrap();
            let _inside = barrier.enter().await.unwrap();
            let _member = Group::new(&client, GROUP).join("me", "").await.unwrap();
            panic!("on purpose");
        }
    });
    assert!(soon(panicking).await.unwrap_err().is_panic());
    let delivery = soon(Queue::new(&other, QUEUE).take()).await.unwrap();
    soon(delivery.ack()).await.unwrap();
    soon(async {
        let group = Group::new(&other, GROUP);
        while barrier.members().await.unwrap() > 0 || !group.members().await.unwrap().is_empty() {
            other.sync("/").await.unwrap();
        }
    })
    .await;
}

/// Covers CURATOR-710, CURATOR-729, GH-1277 and GH-1292.
#[tokio::test]
async fn finished_recipes_leave_no_tasks_or_watches() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    for recipe in USES {
        soon(recipe.run_below(&other, HOME)).await.unwrap();
    }
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let before = (tasks(), client.stats().watches);
    for _ in 0..2 {
        for recipe in USES {
            soon(recipe.run_below(&client, HOME)).await.unwrap();
        }
        let queue = Queue::new(&client, QUEUE);
        let mut taking = Box::pin(queue.take());
        let node = PersistentNode::ephemeral(&client, "/all/mine", "x").unwrap();
        let cache = soon(Cache::tree(&client, HOME).start()).await.unwrap();
        let mut values = Counter::<i64>::new(&client, COUNTER).values();
        assert!(is_pending(&mut taking));
        soon(values.next()).await.unwrap().unwrap();
        soon(node.until_created()).await.unwrap();
        drop((cache.changes(), Group::new(&client, GROUP).changes(), node.states()));
    }
    soon(async {
        while (tasks(), client.stats().watches) != before || !fixture.watched().await.is_empty() {
            client.sync("/").await.unwrap();
        }
    })
    .await;
}

/// Otherwise each deployment would alarm an operator.
#[tokio::test]
async fn recipes_that_end_normally_log_no_warning() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create(HOME, "", CreateMode::Persistent)).await.unwrap();
    let (capture, _recording) = Capture::start();
    for _ in 0..3 {
        for recipe in USES {
            soon(recipe.run_below(&client, HOME)).await.unwrap();
        }
        let guard = soon(Mutex::new(&client, "/all/lock").lock()).await.unwrap();
        // Sets a watch on the node that the release deletes.
        let lost = guard.lost();
        soon(client.sync("/")).await.unwrap();
        soon(guard.release()).await.unwrap();
        soon(lost).await;
        let term = LeaderSelector::new(&client, "/all/selector").run(|term| async move {
            term.client().set_data(HOME, "x", Version::ANY).await.unwrap();
            ControlFlow::Break(())
        });
        soon(term).await.unwrap();
    }
    soon(client.close()).await.unwrap();
    let log = capture.text();
    let is_alarm = |line: &&str| line.starts_with("WARN znode") || line.starts_with("ERROR znode");
    let alarms: Vec<&str> = log.lines().filter(is_alarm).collect();
    assert!(alarms.is_empty(), "{alarms:#?}");
}

/// The clock is paused, so a call with a limit of one minute must take exactly one minute. A limit
/// of zero means one attempt.
#[tokio::test(start_paused = true)]
async fn time_limits_apply_to_the_whole_recipe_call() {
    const MINUTE: Duration = Duration::from_secs(60);
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let gate = Barrier::new(&client, GATE);
    gate.close().await.unwrap();
    let (queue, simple) = (Queue::new(&client, QUEUE), SimpleQueue::new(&client, SIMPLE));
    let double = DoubleBarrier::new(&client, DOUBLE, 2).unwrap();
    let latch = CountdownLatch::new(&client, LATCH, 1).unwrap();
    for limit in [Duration::ZERO, MINUTE] {
        took(limit, async { assert!(queue.take_timeout(limit).await.unwrap().is_none()) }).await;
        took(limit, async { assert_eq!(simple.take_timeout(limit).await.unwrap(), None) }).await;
        assert!(took(limit, in_time(gate.wait_within(limit))).await.unwrap().is_none());
        assert!(took(limit, in_time(double.enter_within(limit))).await.unwrap().is_none());
        assert!(took(limit, in_time(latch.wait_within(limit))).await.unwrap().is_none());
    }
    queue.put("x").await.unwrap();
    assert!(queue.take_timeout(Duration::ZERO).await.unwrap().is_some());
    gate.open().await.unwrap();
    gate.wait_within(Duration::ZERO).await.unwrap();
}

#[expect(clippy::disallowed_methods, reason = "it measures virtual time")]
async fn took<T>(limit: Duration, what: impl Future<Output = T>) -> T {
    let since = tokio::time::Instant::now();
    let output = what.await;
    let took = since.elapsed();
    assert!((limit..limit + Duration::from_millis(100)).contains(&took), "{limit:?} took {took:?}");
    output
}

/// CURATOR-623: after a long outage, a consumer got no events any more. See also CURATOR-311 and
/// CURATOR-329.
#[tokio::test]
async fn recipes_notice_changes_that_happened_during_an_outage() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let (queue, gate) = (Queue::new(&client, QUEUE), Barrier::new(&client, GATE));
    soon(Barrier::new(&other, GATE).close()).await.unwrap();
    let mut values = Counter::<i64>::new(&client, COUNTER).values();
    assert_eq!(soon(values.next()).await.unwrap().unwrap(), 0);
    let (mut taking, mut waiting) = (Box::pin(queue.take()), Box::pin(gate.wait()));
    for round in 1..=3 {
        soon(async {
            while fixture.watched().await.len() < 3 {
                assert!(is_pending(&mut taking) && is_pending(&mut waiting));
                client.sync("/").await.unwrap();
            }
        })
        .await;
        disconnect(&client, &wire).await;
        assert!(is_pending(&mut taking) && is_pending(&mut waiting));
        // CURATOR-311, CURATOR-329: a shared value was not read again after an outage.
        soon(Counter::<i64>::new(&other, COUNTER).set(round)).await.unwrap();
        if round == 3 {
            soon(Queue::new(&other, QUEUE).put("late")).await.unwrap();
            soon(Barrier::new(&other, GATE).open()).await.unwrap();
        }
        wire.admit();
        assert_eq!(soon(values.next()).await.unwrap().unwrap(), round);
    }
    assert_eq!(soon(taking).await.unwrap().data(), b"late");
    soon(waiting).await.unwrap();
}

/// CURATOR-56, CURATOR-224: an item that is returned again and again keeps its name and its
/// position.
#[tokio::test]
async fn queue_item_keeps_its_name_after_a_hundred_failed_attempts() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let queue = Queue::new(&client, QUEUE);
    soon(queue.put("x")).await.unwrap();
    let before = soon(client.get_children(QUEUE)).await.unwrap();
    for _ in 0..100 {
        soon(soon(queue.take()).await.unwrap().nack_after(Duration::ZERO)).await.unwrap();
    }
    assert_eq!(soon(client.get_children(QUEUE)).await.unwrap(), before);
}

/// Until then, a node of another session exists at the path.
#[tokio::test]
async fn maintained_node_is_created_when_its_path_becomes_free() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let ephemeral = CreateMode::Ephemeral;
    soon(other.create("/mine", "x", ephemeral)).await.unwrap();
    let node = PersistentNode::ephemeral(&client, "/mine", "x").unwrap();
    let mut states = node.states();
    let is_theirs = |state: &NodeState| match state {
        NodeState::Occupied { owner, .. } => *owner == other.session_id(),
        _ => false,
    };
    soon(async { while !is_theirs(&states.next().await.unwrap()) {} }).await;
    soon(other.close()).await.unwrap();
    soon(node.until_created()).await.unwrap();
    let stat = soon(client.exists("/mine")).await.unwrap().unwrap();
    assert_eq!(stat.ephemeral_owner, client.session_id());
}

/// The clock cannot represent a time that is so far in the future. The calls must not panic.
#[tokio::test]
async fn recipes_accept_the_longest_possible_duration_as_an_interval() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let queues = ShardedQueue::new(&client, QUEUE).with_check_interval(Duration::MAX);
    for _ in 0..2 {
        soon(queues.put("x")).await.unwrap();
    }
    assert_eq!(soon(queues.item_count()).await.unwrap(), 2);
    let parts = Partitioner::new(&client, HOME, ["a"]).unwrap().with_settling(Duration::MAX);
    let mut share = soon(parts.join("1")).await.unwrap();
    for _ in 0..3 {
        soon(client.sync("/")).await.unwrap();
    }
    assert!(is_pending(&mut share.next()), "no part is ever assigned");
    soon(share.leave()).await.unwrap();
}

#[tokio::test]
async fn recipe_streams_keep_returning_none_after_their_end() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let node = PersistentNode::ephemeral(&client, "/node", "").unwrap();
    let mut states = node.states();
    let mut leaders = LeaderLatch::new(&client, "/leader").changes();
    let mut jobs = Queue::new(&client, QUEUE).deliveries();
    soon(client.close()).await.unwrap();
    while soon(states.recv()).await.is_some() {}
    while soon(leaders.recv()).await.is_some() {}
    while soon(jobs.recv()).await.is_some() {}
    let again = (states.recv().await, leaders.recv().await, jobs.recv().await);
    assert!(matches!(again, (None, None, None)));
}
