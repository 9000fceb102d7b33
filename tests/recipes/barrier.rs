//! Barriers that one client opens and closes (gates), double barriers, and countdown latches.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use znode::proto::OpCode;
use znode::{
    Acl, Client, ConnectOptions, CreateMode, ErrorKind, Op, Outcome, Parents, Perms, State,
    Supervisor, Version,
};
use znode_recipes::{Barrier, CountdownLatch, DoubleBarrier, Inside, Mutex, RecipeErrorKind};
use znode_testing::TestingServer;
use znode_tests::support::{Task, connect_wired, in_time, spawn};

use crate::fixture::{CUTS, Fixture, Wire, is_pending, reconnect, soon, state_is};
use crate::race::{Race, assert_waits, until_idle};

const GATE: &str = "/barriers/gate";
const DOUBLE: &str = "/barriers/double";
const SHORT_WAIT: Duration = Duration::from_millis(20);

fn double(client: &Client, count: u32) -> DoubleBarrier {
    DoubleBarrier::new(client, DOUBLE, count).unwrap()
}

/// Starts to enter the barrier, and waits until the new member is registered.
async fn enter(client: &Client, count: u32) -> Task<Inside> {
    let before = soon(double(client, count).members()).await.unwrap();
    let barrier = double(client, count);
    let entering = spawn(async move { barrier.enter().await.unwrap() });
    soon(async { while double(client, count).members().await.unwrap() == before {} }).await;
    entering
}

/// Creates the nodes of members that do not join again after a deletion, like those of Curator.
async fn add_passive_members(client: &Client, path: &str, count: usize) {
    for number in 0..count {
        let node = format!("{path}/{number:032}");
        let mode = CreateMode::Ephemeral;
        client.create_with_parents(&node, "", mode, Parents::Persistent).await.unwrap();
    }
}

/// Waits until the barrier has no members, and no node is watched.
async fn nothing_left(fixture: &Fixture, client: &Client) {
    soon(async {
        while double(client, 1).members().await.unwrap() > 0 || !fixture.watched().await.is_empty()
        {
            client.sync("/").await.unwrap();
        }
    })
    .await;
}

/// So `barrier.wait_within(timeout).await?;` never goes on too early.
#[tokio::test(start_paused = true)]
async fn timeout_at_a_barrier_is_an_error() {
    let Race { client, other, server: _server, .. } = Race::start().await;
    let gate = Barrier::new(&client, GATE);
    gate.close().await.unwrap();
    let latch = CountdownLatch::new(&client, "/latch", 1).unwrap();
    let (ours, theirs) = (double(&client, 2), double(&other, 2));
    let alone = ours.enter_within(SHORT_WAIT).await.unwrap_err();
    let (inside, _stays) = tokio::try_join!(ours.enter(), theirs.enter()).unwrap();

    for (error, path, awaited) in [
        (gate.wait_within(SHORT_WAIT).await.unwrap_err(), GATE, "the barrier to open"),
        (latch.wait_within(SHORT_WAIT).await.unwrap_err(), "/latch", "the count to reach zero"),
        (alone, DOUBLE, "enough members to enter"),
        (inside.leave_within(SHORT_WAIT).await.unwrap_err(), DOUBLE, "all members to leave"),
    ] {
        assert_eq!((error.kind(), error.outcome()), (RecipeErrorKind::Timeout, Outcome::NotSent));
        assert_eq!(error.to_string(), format!("{path:?}: timed out: waited 20ms for {awaited}"));
        assert_eq!(std::io::Error::from(error).kind(), std::io::ErrorKind::TimedOut);
    }
}

#[tokio::test(start_paused = true)]
async fn timeout_of_a_member_that_may_have_let_the_others_enter_has_an_unknown_outcome() {
    let Race { client, wire, other, server: _server } = Race::start().await;
    let first = enter(&other, 2).await;
    let barrier = double(&client, 2);

    // The write of `ready` arrives, but its reply does not.
    let written = wire.before(OpCode::Multi, 1, async || ());
    let silence = written.map(|()| wire.hold_replies());
    let (entered, ()) = tokio::join!(barrier.enter_within(Duration::from_secs(1)), silence);
    let error = entered.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (RecipeErrorKind::Timeout, Outcome::Unknown));
    drop(soon(first).await.unwrap());
}

#[tokio::test]
async fn clients_wait_at_a_closed_barrier_until_it_is_opened() {
    let fixture = Fixture::start().await;
    let (one, other) = (fixture.connect().await, fixture.connect().await);
    let (gate, theirs) = (Barrier::new(&one, GATE), Barrier::new(&other, GATE));
    soon(gate.wait()).await.unwrap();
    assert!(!soon(gate.is_closed()).await.unwrap());
    for _ in 0..2 {
        soon(gate.close()).await.unwrap();
    }
    let waiters = [gate.clone(), theirs.clone()];
    let mut waiting: Vec<_> = waiters.map(|gate| spawn(async move { gate.wait().await })).into();
    assert!(soon(in_time(theirs.wait_within(SHORT_WAIT))).await.unwrap().is_none());
    assert!(soon(in_time(theirs.wait_within(Duration::ZERO))).await.unwrap().is_none());
    // A change of the node's data wakes the waiting clients, but does not open the gate.
    soon(other.set_data(GATE, "x", Version::ANY)).await.unwrap();
    soon(other.sync("/")).await.unwrap();
    assert!(waiting.iter_mut().all(is_pending));
    for _ in 0..2 {
        soon(theirs.open()).await.unwrap();
    }
    for waited in soon(join_all(waiting)).await {
        waited.unwrap().unwrap();
    }
    soon(theirs.wait_within(Duration::ZERO)).await.unwrap();
    assert!(fixture.watched().await.is_empty());
}

#[tokio::test]
async fn a_barrier_can_be_closed_and_opened_despite_lost_replies() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let gate = Barrier::new(&client, GATE);
    for cut in [Wire::cut_before_reply as fn(&Wire, OpCode), Wire::cut_before_arrival] {
        cut(&wire, OpCode::Create2);
        soon(gate.close()).await.unwrap();
        assert!(soon(gate.is_closed()).await.unwrap());
        cut(&wire, OpCode::Delete);
        soon(gate.open()).await.unwrap();
        assert!(!soon(gate.is_closed()).await.unwrap());
    }
}

/// A client that opens or closes the gate and loses the reply repeats its request. By then another
/// client may have done the opposite. Closing a barrier has the same guarantee.
#[tokio::test]
async fn one_call_opens_a_barrier_at_most_once() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let (ours, theirs) = (Barrier::new(&client, GATE), Barrier::new(&other, GATE));
    soon(theirs.close()).await.unwrap();

    wire.refuse();
    wire.cut_before_reply(OpCode::Delete);
    let opening = spawn(async move { ours.open().await });
    soon(theirs.wait()).await.unwrap();
    soon(theirs.close()).await.unwrap();
    wire.admit();
    soon(opening).await.unwrap().unwrap();
    soon(other.sync("/")).await.unwrap();
    assert!(soon(theirs.is_closed()).await.unwrap(), "one call opened the gate twice");

    let ours = Barrier::new(&client, GATE);
    soon(theirs.open()).await.unwrap();
    let (_, closed) = soon(other.exists_watched(GATE)).await.unwrap();
    wire.refuse();
    wire.cut_before_reply(OpCode::Multi);
    let closing = spawn(async move { ours.close().await });
    soon(closed).await.unwrap();
    soon(theirs.open()).await.unwrap();
    wire.admit();
    soon(closing).await.unwrap().unwrap();
    soon(other.sync("/")).await.unwrap();
    assert!(!soon(theirs.is_closed()).await.unwrap(), "one call closed the gate twice");
}

/// The member that completes the group creates the node `ready`, which lets all members enter. If
/// that request is lost, the member must count the others again before it repeats the request,
/// because some of them may have given up.
#[tokio::test]
async fn a_double_barrier_does_not_open_if_a_member_gives_up() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let gone = enter(&other, 3).await;
    let waiting = enter(&other, 3).await;
    // After these round trips, both members have counted the others, and wait.
    for _ in 0..5 {
        soon(other.sync("/")).await.unwrap();
    }
    // The third member sees all three, but its request to create `ready` is lost.
    let creates = wire.count(OpCode::Create2);
    wire.hold_replies();
    let barrier = double(&client, 3);
    let mut third = spawn(async move { barrier.enter().await });
    soon(wire.until(OpCode::Create2, creates + 1)).await;
    wire.refuse();
    wire.cut_before_arrival(OpCode::Multi);
    wire.resume();
    soon(state_is(&client, State::Suspect)).await;
    gone.abort();
    soon(async { while double(&other, 3).members().await.unwrap() > 2 {} }).await;
    let looks = wire.count(OpCode::GetChildren);
    wire.admit();
    soon(wire.until(OpCode::GetChildren, looks + 1)).await;
    soon(client.sync("/")).await.unwrap();
    let ready = soon(other.exists(&format!("{DOUBLE}/ready"))).await.unwrap();
    assert!(ready.is_none(), "two members entered a barrier for three");
    assert!(is_pending(&mut third));
    waiting.abort();
    third.abort();
}

/// The node `ready` is created and deleted while the member has no connection.
#[tokio::test]
async fn a_reconnected_member_notices_that_the_double_barrier_has_opened() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let barrier = double(&client, 2);
    let member = spawn(async move { barrier.enter().await });
    soon(async { while double(&other, 2).members().await.unwrap() < 1 {} }).await;
    soon(wire.until(OpCode::GetChildren, 1)).await;
    wire.refuse();
    wire.cut();
    soon(state_is(&client, State::Suspect)).await;
    let inside = soon(double(&other, 2).enter()).await.unwrap();
    soon(other.delete(&format!("{DOUBLE}/ready"), Version::ANY)).await.unwrap();
    wire.admit();
    let member = soon(member).await.unwrap().unwrap();
    let (one, two) = soon(async { tokio::join!(member.leave(), inside.leave()) }).await;
    one.and(two).unwrap();
}

/// The barrier has a child that is no member (CURATOR-43, kazoo cc8ce89).
#[tokio::test]
async fn foreign_nodes_do_not_count_as_members_of_a_double_barrier() {
    let fixture = Fixture::ignoring_stalls().await;
    let client = fixture.connect().await;
    let barrier = double(&client, 2);
    let note = format!("{}/notes", barrier.path());
    soon(client.create_with_parents(&note, "", CreateMode::Persistent, Parents::Persistent))
        .await
        .unwrap();
    let entering = in_time(barrier.enter_within(SHORT_WAIT));
    assert!(soon(entering).await.unwrap().is_none(), "a member entered alone");
    let (one, other) = soon(async { tokio::join!(barrier.enter(), barrier.enter()) }).await;
    let (one, other) = (one.unwrap(), other.unwrap());
    let (one, other) = soon(async { tokio::join!(one.leave(), other.leave()) }).await;
    one.and(other).unwrap();
    assert!(soon(client.exists(&note)).await.unwrap().is_some());
}

#[tokio::test]
async fn barriers_return_errors_for_invalid_arguments_and_missing_permissions() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for path in ["barriers", "/a//b"] {
        let barrier = DoubleBarrier::new(&client, path, 1).unwrap();
        let error = soon(barrier.enter()).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (RecipeErrorKind::InvalidPath, path));
        let error = soon(Barrier::new(&client, path).wait()).await.unwrap_err();
        assert_eq!(error.kind(), RecipeErrorKind::InvalidPath);
        let latch = CountdownLatch::new(&client, path, 1).unwrap();
        let error = soon(latch.wait()).await.unwrap_err();
        assert_eq!(error.kind(), RecipeErrorKind::InvalidPath);
    }
    let error = DoubleBarrier::new(&client, DOUBLE, 0).unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::InvalidArgument);
    for count in [0, 1 << 31] {
        let error = CountdownLatch::new(&client, "/latch", count).unwrap_err();
        assert_eq!(error.kind(), RecipeErrorKind::InvalidArgument);
    }
    let sealed = client.with_default_acl(vec![Acl::read_only()]);
    soon(sealed.create("/sealed", "", CreateMode::Persistent)).await.unwrap();
    let refused = |error: znode_recipes::RecipeError| {
        error.client_error().map(znode::Error::kind) == Some(ErrorKind::NoAuth)
    };
    let barrier = DoubleBarrier::new(&client, "/sealed", 1).unwrap();
    assert!(refused(soon(barrier.enter()).await.unwrap_err()));
    assert!(refused(soon(Barrier::new(&client, "/sealed/gate").close()).await.unwrap_err()));
}

/// Three members pass the same barrier again and again, as fast as they can.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_enter_and_leave_a_double_barrier_together_in_every_round() {
    const COUNT: usize = 3;
    const ROUNDS: usize = 20;
    let fixture = Fixture::start().await;
    let clients = join_all((0..COUNT).map(|_| fixture.connect())).await;
    let (arrived, departed) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let tasks: Vec<_> = clients
        .iter()
        .map(|client| {
            let barrier = double(client, 3);
            let (arrived, departed) = (Arc::clone(&arrived), Arc::clone(&departed));
            spawn(async move {
                for round in 1..=ROUNDS {
                    arrived.fetch_add(1, Ordering::SeqCst);
                    let inside = barrier.enter().await.unwrap();
                    assert!(
                        arrived.load(Ordering::SeqCst) >= round * COUNT,
                        "a member entered before the others arrived"
                    );
                    departed.fetch_add(1, Ordering::SeqCst);
                    inside.leave().await.unwrap();
                    assert!(
                        departed.load(Ordering::SeqCst) >= round * COUNT,
                        "a member left before the others did"
                    );
                }
            })
        })
        .collect();
    for task in tasks {
        soon(task).await.unwrap();
    }
    nothing_left(&fixture, &clients[0]).await;
}

/// In Curator 4.1 and later, any event let a single member enter (apache/curator#1290).
#[tokio::test]
async fn a_single_member_cannot_enter_a_double_barrier() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    // An earlier round has left this node. It does not let members enter, but they watch it.
    let ready = format!("{DOUBLE}/ready");
    let parents = Parents::Persistent;
    let left = other.create_with_parents(&ready, "", CreateMode::Persistent, parents);
    soon(left).await.unwrap();
    let mut entering = enter(&client, 2).await;
    soon(async {
        while !fixture.watched().await.iter().any(|path| path.ends_with("/ready")) {
            tokio::task::yield_now().await;
        }
    })
    .await;
    let before = wire.notifications();
    soon(other.delete(&ready, Version::ANY)).await.unwrap();
    soon(async {
        while wire.notifications() == before {
            client.sync("/").await.unwrap();
        }
    })
    .await;
    for _ in 0..3 {
        // Each new connection wakes the member once more.
        reconnect(&client, &wire).await;
        soon(client.sync("/")).await.unwrap();
        assert!(is_pending(&mut entering));
    }
    let second = enter(&other, 2).await;
    let (one, two) = (soon(entering).await.unwrap(), soon(second).await.unwrap());
    let (one, two) = soon(futures::future::join(one.leave(), two.leave())).await;
    one.and(two).unwrap();
    nothing_left(&fixture, &client).await;
}

/// In kazoo, a member deletes `ready` when it begins to leave.
#[tokio::test]
async fn a_member_enters_even_if_the_ready_node_is_deleted_right_after_its_creation() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let entering = enter(&client, 2).await;
    let (ready, kazoo) = (format!("{DOUBLE}/ready"), format!("{DOUBLE}/0123"));
    soon(other.create(&kazoo, "", CreateMode::Ephemeral)).await.unwrap();
    soon(async {
        while !fixture.watched().await.iter().any(|path| path.ends_with("/ready")) {
            other.sync("/").await.unwrap();
        }
    })
    .await;
    let at_once = [
        Op::create(&ready, "", CreateMode::Persistent),
        Op::delete(&ready, Version::ANY),
        Op::delete(&kazoo, Version::ANY),
    ];
    soon(other.multi(at_once)).await.unwrap();
    soon(soon(entering).await.unwrap().leave()).await.unwrap();
    nothing_left(&fixture, &client).await;
}

/// Curator counts two members that have given up and one that comes later as three (CURATOR-318).
#[tokio::test]
async fn a_double_barrier_does_not_count_members_that_have_given_up() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_wired().await;
    let barrier = double(&client, 3);
    for is_cut in [false, true, false] {
        if is_cut {
            wire.cut_before_reply(OpCode::Create2);
        }
        assert!(soon(in_time(barrier.enter_within(SHORT_WAIT))).await.unwrap().is_none());
        // The node is deleted before the client's next request, unless the connection was cut.
        if !is_cut {
            assert_eq!(soon(barrier.members()).await.unwrap(), 0);
        }
    }
    let other = fixture.connect().await;
    assert!(soon(in_time(double(&other, 3).enter_within(SHORT_WAIT))).await.unwrap().is_none());
    nothing_left(&fixture, &other).await;
}

/// Drops a call of `enter` while its create request is in flight.
async fn abandon_entry(race: &Race) -> DoubleBarrier {
    race.other.ensure_path(DOUBLE, Parents::Persistent).await.unwrap();
    let barrier = double(&race.client, 2);
    assert!(barrier.enter().now_or_never().is_none());
    barrier
}

#[tokio::test(start_paused = true)]
async fn next_request_does_not_find_the_member_of_a_dropped_enter() {
    let race = Race::start().await;
    let barrier = abandon_entry(&race).await;
    assert_eq!(barrier.members().await.unwrap(), 0);
    assert_eq!(race.wire.count(OpCode::Create2), 1);
}

#[tokio::test(start_paused = true)]
async fn member_does_not_pass_with_the_node_of_its_dropped_enter() {
    let race = Race::start().await;
    // This delays a search for the abandoned node, as a busy thread would.
    race.wire.throttle_next(OpCode::Sync, 3);
    let barrier = abandon_entry(&race).await;
    assert_waits(&mut Box::pin(barrier.enter())).await;
}

#[tokio::test(start_paused = true)]
async fn dropped_enter_leaves_no_member_if_its_deletion_or_the_reply_is_lost() {
    for cut in CUTS {
        let race = Race::start().await;
        cut(&race.wire, OpCode::Delete);
        let barrier = abandon_entry(&race).await;
        soon(race.wire.until_cut()).await;

        tokio::time::sleep(Duration::from_secs(5)).await; // virtual: the clock is paused
        assert_eq!(race.wire.count(OpCode::Create2), 1);
        assert_eq!(barrier.members().await.unwrap(), 0);
    }
}

/// The member gives up in each possible way, and tries again with a new handle.
#[tokio::test(start_paused = true)]
async fn member_does_not_pass_with_its_own_node_whose_deletion_is_delayed() {
    for way in ["cancel", "enter_within", "drop", "leave_within"] {
        let Race { client, wire, other, server: _server } = Race::start().await;
        let barrier = double(&client, 2);
        wire.throttle_next(OpCode::Delete, 12);
        match way {
            "cancel" => assert_waits(&mut Box::pin(barrier.enter())).await,
            "enter_within" => {
                assert!(in_time(barrier.enter_within(SHORT_WAIT)).await.unwrap().is_none());
            }
            _ => {
                let partner = double(&other, 2);
                let (ours, theirs) = tokio::try_join!(barrier.enter(), partner.enter()).unwrap();
                if way == "drop" {
                    drop(ours);
                } else {
                    assert!(in_time(ours.leave_within(SHORT_WAIT)).await.unwrap().is_none());
                }
                drop(theirs);
                until_idle().await;
            }
        }

        let again = double(&client, 2);
        let mut entering = Box::pin(again.enter());
        let entered = tokio::time::timeout(Duration::from_secs(60), &mut entering).await;
        assert!(entered.is_err(), "{way}: the member has entered alone");
        let _inside = tokio::try_join!(soon(entering), soon(barrier.enter())).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_insides_leave_no_node_even_if_their_clients_are_closed_at_once() {
    let server = TestingServer::start().await.unwrap();
    let observer = server.connect().await.unwrap();
    observer.ensure_path(DOUBLE, Parents::Persistent).await.unwrap();
    server.delay_replies(Duration::from_millis(5));

    for count in [1, 3, 20] {
        let member = async |_| {
            let client = server.connect().await.unwrap();
            drop(double(&client, count).enter().await.unwrap());
            client.close().await.unwrap();
        };
        soon(join_all((0..count).map(member))).await;
        assert_eq!(observer.get_children(DOUBLE).await.unwrap(), [""; 0], "{count} members");
    }
}

#[tokio::test(start_paused = true)]
async fn ready_node_stays_until_the_last_member_has_gone() {
    let Race { client, other, server: _server, .. } = Race::start().await;
    let ready = format!("{DOUBLE}/ready");
    let (quick, slow) = (double(&client, 2), double(&other, 2));
    let (early, late) = tokio::try_join!(quick.enter(), slow.enter()).unwrap();

    drop(early);
    let mut entering = Box::pin(quick.enter());
    assert_waits(&mut entering).await;
    assert!(other.exists(&ready).await.unwrap().is_some(), "a member is still inside");

    // The last member to go has never entered.
    drop(late);
    until_idle().await;
    drop(entering);
    until_idle().await;
    assert!(other.exists(&ready).await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn ready_node_of_a_dropped_latecomer_goes_with_the_members_that_leave() {
    let Race { client, other, server: _server, .. } = Race::start().await;
    let barrier = double(&client, 2);
    // The names of the members decide which of them keeps its node.
    for _ in 0..16 {
        let (early, late) = tokio::try_join!(barrier.enter(), barrier.enter()).unwrap();
        let mut leaving = spawn(early.leave());
        assert_waits(&mut leaving).await;

        drop(soon(double(&other, 2).enter()).await.unwrap());
        until_idle().await;
        drop(late);
        soon(leaving).await.unwrap().unwrap();
        until_idle().await;
        assert!(other.exists(&format!("{DOUBLE}/ready")).await.unwrap().is_none());
    }
}

/// The servers would delete such a node, and so open the barrier.
#[tokio::test(start_paused = true)]
async fn barrier_is_not_closed_by_a_container_or_an_ephemeral_node() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let _guard = soon(Mutex::new(&client, format!("{GATE}/lock")).lock()).await.unwrap();
    soon(client.create("/ephemeral", "", CreateMode::Ephemeral)).await.unwrap();

    for path in [GATE, "/ephemeral"] {
        let error = soon(Barrier::new(&client, path).close()).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (RecipeErrorKind::Foreign, path));
    }
}

#[tokio::test]
async fn closed_barrier_can_be_closed_again_without_the_permission_to_read_it() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let unreadable = [Acl::new(Perms::DELETE, "world", "anyone").unwrap()];
    soon(client.create_with_acl("/gate", "", CreateMode::Persistent, &unreadable)).await.unwrap();
    soon(Barrier::new(&client, "/gate").close()).await.unwrap();
}

/// An earlier round has left the node, because all its members lost their sessions.
#[tokio::test]
async fn an_old_ready_node_does_not_open_a_double_barrier() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    for path in ["/barriers", DOUBLE, "/barriers/double/ready"] {
        soon(client.create(path, "", CreateMode::Persistent)).await.unwrap();
    }
    let mut entering = enter(&client, 2).await;
    soon(client.sync("/")).await.unwrap();
    assert!(is_pending(&mut entering), "a member entered alone");
    let second = enter(&other, 2).await;
    drop((soon(entering).await.unwrap(), soon(second).await.unwrap()));
    nothing_left(&fixture, &client).await;
}

#[tokio::test]
async fn a_leaving_member_does_not_wait_for_members_without_a_session() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let (one, two) = (enter(&client, 2).await, enter(&other, 2).await);
    let (one, two) = (soon(one).await.unwrap(), soon(two).await.unwrap());
    let mut leaving = spawn(two.leave());
    soon(other.sync("/")).await.unwrap();
    assert!(is_pending(&mut leaving), "the first member is still inside");
    fixture.end_session(&client, &wire).await;
    soon(leaving).await.unwrap().unwrap();
    assert!(soon(one.leave()).await.unwrap_err().is_session_over());
    // `leave_within` returns after its timeout. A member that is dropped has left, too.
    let third = fixture.connect().await;
    let (two, three) = (enter(&other, 2).await, enter(&third, 2).await);
    let (two, three) = (soon(two).await.unwrap(), soon(three).await.unwrap());
    assert!(soon(in_time(two.leave_within(SHORT_WAIT))).await.unwrap().is_none());
    drop(three);
    nothing_left(&fixture, &other).await;
}

/// The slow member is still inside the first round when the quick one is back.
#[tokio::test(start_paused = true)]
async fn member_that_has_left_early_waits_for_the_next_round() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let (quick, slow) = (double(&client, 2), double(&client, 2));
    for is_dropped in [false, true] {
        let (early, late) = tokio::try_join!(quick.enter(), slow.enter()).unwrap();
        if is_dropped {
            drop(early);
        } else {
            assert!(in_time(early.leave_within(SHORT_WAIT)).await.unwrap().is_none());
        }
        let mut entering = Box::pin(quick.enter());
        let entered = tokio::time::timeout(SHORT_WAIT, &mut entering).await;
        assert!(entered.is_err(), "the member is inside the same round again");
        soon(late.leave()).await.unwrap();
        let (one, other) = tokio::try_join!(soon(entering), soon(slow.enter())).unwrap();
        tokio::try_join!(soon(one.leave()), soon(other.leave())).unwrap();
    }
}

/// The slow member arrives at each step of the quick member's `enter`, and then stays inside.
#[tokio::test(start_paused = true)]
async fn member_that_enters_again_at_once_does_not_pass_with_one_that_is_still_entering() {
    let server = TestingServer::start().await.unwrap();
    let (client, other) = (server.connect().await.unwrap(), server.connect().await.unwrap());
    server.delay_replies(Duration::from_millis(5));
    for (is_clone, arrival) in (0..20).flat_map(|step| [(false, 2 * step), (true, 2 * step)]) {
        let path = format!("/steps-{is_clone}-{arrival}");
        let quick = DoubleBarrier::new(&client, &path, 2).unwrap();
        let slow =
            if is_clone { quick.clone() } else { DoubleBarrier::new(&other, &path, 2).unwrap() };
        let stays = async {
            tokio::time::sleep(Duration::from_millis(arrival)).await;
            slow.enter().await.unwrap()
        };
        let returns = async {
            drop(quick.enter().await.unwrap());
            in_time(quick.enter_within(Duration::from_secs(1))).await.unwrap()
        };
        let (late, again) = tokio::join!(soon(stays), soon(returns));
        assert!(again.is_none(), "{path}: the member has passed the second round alone");
        drop(late);
        let (one, two) = tokio::try_join!(soon(quick.enter()), soon(slow.enter())).unwrap();
        tokio::try_join!(soon(one.leave()), soon(two.leave())).unwrap();
    }
}

/// The slow member has counted the members of the deleted barrier.
#[tokio::test(start_paused = true)]
async fn member_of_a_deleted_barrier_does_not_open_the_next_one() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let step = || tokio::time::sleep(SHORT_WAIT); // virtual: the clock is paused
    for polls in 1..8 {
        let path = format!("/steps-{polls}");
        let barrier = DoubleBarrier::new(&client, &path, 3).unwrap();
        add_passive_members(&client, &path, 2).await;
        let mut slow = Box::pin(async { drop(barrier.enter().await) }.fuse());
        for _ in 0..polls {
            is_pending(&mut slow);
            step().await;
        }
        client.delete_all(&path).await.unwrap();
        let resumes = async {
            step().await;
            let _ = tokio::time::timeout(10 * SHORT_WAIT, slow).await;
        };
        let (entered, ()) = tokio::join!(in_time(barrier.enter_within(20 * SHORT_WAIT)), resumes);
        assert!(entered.unwrap().is_none(), "entered after {polls} polls of the slow member");
    }
}

/// One of three members crashes inside. When it is started again, another member has already left,
/// so it waits for the next round.
#[tokio::test]
async fn leaving_members_do_not_wait_for_a_member_that_was_started_again() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let (crashing, wire) = fixture.connect_wired().await;
    let (one, two) = (enter(&client, 3).await, enter(&other, 3).await);
    let crashed = soon(enter(&crashing, 3).await).await.unwrap();
    let mut inside = [soon(one).await.unwrap(), soon(two).await.unwrap()];
    fixture.end_session(&crashing, &wire).await;
    drop(crashed);
    // The member with the lowest name keeps its node until the others have left.
    inside.sort_by(|one, two| one.path().cmp(two.path()));
    let [last, first] = inside;
    let leaving = spawn(first.leave());
    soon(async { while double(&client, 3).members().await.unwrap() > 1 {} }).await;
    let started_again = enter(&fixture.connect().await, 3).await;
    soon(last.leave()).await.unwrap();
    soon(leaving).await.unwrap().unwrap();

    let members = [enter(&client, 3).await, enter(&other, 3).await, started_again];
    let inside = soon(join_all(members)).await;
    for left in soon(join_all(inside.into_iter().map(|member| member.unwrap().leave()))).await {
        left.unwrap();
    }
    nothing_left(&fixture, &client).await;
}

#[tokio::test]
async fn enter_and_leave_of_a_double_barrier_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    let both = async |client: &Client| double(client, 1).enter().await?.leave().await;
    for cut in [None, Some((CUTS[0], OpCode::Create2))] {
        for requests in 1..100 {
            let (client, wire) = fixture.connect_wired().await;
            cut.inspect(|(cut, op)| cut(&wire, *op));
            let ended = wire.drop_after(requests, both(&client)).await.transpose().unwrap();
            nothing_left(&fixture, &other).await;
            if ended.is_some() {
                assert!(requests > 5, "nothing was dropped");
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_countdown_latch_opens_exactly_when_the_count_is_zero() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let latch = CountdownLatch::new(&client, "/latch", 3).unwrap();
    let theirs = CountdownLatch::new(&other, "/latch", 3).unwrap();
    assert_eq!(soon(theirs.count()).await.unwrap(), 3);
    let mut waiting = spawn({
        let theirs = theirs.clone();
        async move { theirs.wait().await }
    });
    for left in [2, 1] {
        wire.cut_before_reply(OpCode::Multi);
        assert_eq!(soon(latch.count_down()).await.unwrap(), left);
        soon(other.sync("/")).await.unwrap();
        assert!(is_pending(&mut waiting));
    }
    assert!(soon(in_time(theirs.wait_within(SHORT_WAIT))).await.unwrap().is_none());
    assert_eq!(soon(theirs.count_down()).await.unwrap(), 0);
    soon(waiting).await.unwrap().unwrap();
    // The count does not go below zero.
    assert_eq!(soon(latch.count_down()).await.unwrap(), 0);
    soon(latch.wait_within(Duration::ZERO)).await.unwrap();
    assert_eq!(soon(latch.reset()).await.unwrap(), 0);
    assert_eq!(soon(theirs.count()).await.unwrap(), 3);
}

/// A missing node means that the countdown has not begun, and not that it has ended.
#[tokio::test]
async fn a_countdown_latch_does_not_open_when_its_node_is_deleted() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let latch = CountdownLatch::new(&client, "/latch", 2).unwrap();
    assert_eq!(soon(latch.count_down()).await.unwrap(), 1);
    let mut waiting = spawn({
        let latch = latch.clone();
        async move { latch.wait().await }
    });
    soon(async {
        while fixture.watched().await.is_empty() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    soon(client.delete_all("/latch")).await.unwrap();
    soon(client.sync("/")).await.unwrap();
    assert_eq!(soon(latch.count()).await.unwrap(), 2);
    assert!(is_pending(&mut waiting), "the deletion has opened the latch");
    assert_eq!(soon(latch.count_down()).await.unwrap(), 1);
    assert!(is_pending(&mut waiting));
    assert_eq!(soon(latch.count_down()).await.unwrap(), 0);
    soon(waiting).await.unwrap().unwrap();
}

/// Starts a member, and returns when it only waits for an event. The clock must be paused.
async fn first_of_two(client: &Client) -> Task<Inside> {
    let mut entering = enter(client, 2).await;
    assert!(tokio::time::timeout(SHORT_WAIT, &mut entering).await.is_err());
    entering
}

/// All members are deleted before the last one lists them, or after it has counted enough of them.
#[tokio::test(start_paused = true)]
async fn member_whose_node_is_deleted_joins_again_instead_of_passing() {
    for op in [OpCode::Create2, OpCode::GetChildren] {
        let server = TestingServer::start().await.unwrap();
        let (client, wire) = connect_wired(&server).await;
        let other = server.connect().await.unwrap();
        add_passive_members(&other, DOUBLE, 1).await;
        let barrier = double(&client, 2);
        let mut entering = Box::pin(barrier.enter());
        // The deletions happen while the reply to `op` is on its way.
        wire.slow(1_000);
        assert!(is_pending(&mut entering));
        wire.until(op, 1).await;

        for name in other.get_children(DOUBLE).await.unwrap() {
            other.delete(&format!("{DOUBLE}/{name}"), Version::ANY).await.unwrap();
        }
        assert!(tokio::time::timeout(100 * SHORT_WAIT, &mut entering).await.is_err(), "{op:?}");
        assert_eq!(barrier.members().await.unwrap(), 1, "{op:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn member_does_not_take_an_old_ready_node_for_its_lost_write() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    let other = server.connect().await.unwrap();
    other.ensure_path(&format!("{DOUBLE}/ready"), Parents::Persistent).await.unwrap();
    let first = first_of_two(&other).await;

    wire.cut_before_arrival(OpCode::Multi);
    let _second = soon(double(&client, 2).enter()).await.unwrap();
    let _first = soon(first).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn member_in_a_new_session_keeps_the_nodes_of_other_members() {
    let server = TestingServer::start().await.unwrap();
    let options = ConnectOptions::new().connector(server.connector());
    let supervisor = Supervisor::connect(options, &server.connect_string()).await.unwrap();
    let barrier = DoubleBarrier::supervised(&supervisor, DOUBLE, 2).unwrap();
    assert!(in_time(barrier.enter_within(SHORT_WAIT)).await.unwrap().is_none());
    let first = first_of_two(&server.connect().await.unwrap()).await;

    let generation = supervisor.generation();
    assert!(server.expire(supervisor.client().session_id()).await);
    soon(supervisor.next_session(generation)).await.unwrap();
    let _second = soon(barrier.enter()).await.unwrap();
    let _first = soon(first).await.unwrap();
}

/// The names of the members decide which of them keeps its node, so the test makes several
/// attempts.
#[tokio::test(start_paused = true)]
async fn leaving_member_keeps_the_ready_node_that_a_latecomer_has_written() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let ready = format!("{DOUBLE}/ready");
    for _ in 0..16 {
        let barrier = double(&client, 2);
        let (early, late) = tokio::try_join!(barrier.enter(), barrier.enter()).unwrap();
        let mut leaving = spawn(early.leave());
        assert!(tokio::time::timeout(SHORT_WAIT, &mut leaving).await.is_err());

        let latecomer = soon(double(&client, 2).enter()).await.unwrap();
        drop(late);
        soon(leaving).await.unwrap().unwrap();
        assert!(client.exists(&ready).await.unwrap().is_some());

        soon(latecomer.leave()).await.unwrap();
        assert!(client.exists(&ready).await.unwrap().is_none());
    }
}

/// Each round's `ready` node begins at version 0, so the version does not tell them apart.
#[tokio::test(start_paused = true)]
async fn slow_member_deletes_the_ready_node_only_if_it_is_that_of_its_own_round() {
    for has_next_round in [false, true] {
        let server = TestingServer::start().await.unwrap();
        let (client, wire) = connect_wired(&server).await;
        let other = server.connect().await.unwrap();
        let ready = format!("{DOUBLE}/ready");
        // No name is lower, so this member leaves last.
        let last = format!("{DOUBLE}/00000000-0000-0000-0000-000000000000");
        other
            .create_with_parents(&last, "", CreateMode::Ephemeral, Parents::Persistent)
            .await
            .unwrap();
        let mut leaving = spawn(soon(double(&client, 2).enter()).await.unwrap().leave());
        assert!(tokio::time::timeout(SHORT_WAIT, &mut leaving).await.is_err());

        wire.stall();
        other.delete(&last, Version::ANY).await.unwrap();
        if has_next_round {
            other.delete(&ready, Version::ANY).await.unwrap();
            let next = format!("{DOUBLE}/ffffffff-ffff-ffff-ffff-ffffffffffff");
            other.create(&next, "", CreateMode::Ephemeral).await.unwrap();
            other.create(&ready, "", CreateMode::Persistent).await.unwrap();
        }
        wire.resume();
        soon(leaving).await.unwrap().unwrap();
        until_idle().await;
        assert_eq!(other.exists(&ready).await.unwrap().is_some(), has_next_round);
    }
}

/// That member is about to enter again, and would count a node that stays for another round trip.
#[tokio::test(start_paused = true)]
async fn last_member_deletes_its_node_at_once_if_a_curator_member_has_deleted_ready() {
    let Race { client, wire, other, server: _server } = Race::start().await;
    let inside = double(&client, 1).enter().await.unwrap();

    let deleting = wire.before(OpCode::Multi, 1, async || {
        other.delete(&format!("{DOUBLE}/ready"), Version::ANY).await.unwrap();
    });
    let leaving = spawn(inside.leave());
    deleting.await;
    wire.hold_replies();
    until_idle().await;
    assert_eq!(double(&other, 1).members().await.unwrap(), 0);

    wire.resume();
    soon(leaving).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn member_backs_off_while_its_write_of_ready_is_throttled() {
    let Race { client, wire, server: _server, .. } = Race::start().await;
    let barrier = double(&client, 1);
    wire.throttle_next(OpCode::Multi, 20);

    let mut entering = pin!(barrier.enter());
    assert_waits(&mut entering).await;
    let _inside = soon(entering).await.unwrap();
}

/// A kazoo member deletes `ready` as soon as it leaves.
#[tokio::test(start_paused = true)]
async fn member_that_backs_off_notices_a_short_lived_ready_node() {
    let Race { client, wire, other, server: _server } = Race::start().await;
    let barrier = double(&client, 1);
    wire.throttle_next(OpCode::Multi, 1_000);
    let mut entering = pin!(barrier.enter());
    assert_waits(&mut entering).await;
    until_idle().await;

    let ready = format!("{DOUBLE}/ready");
    let ops = [Op::create(&ready, "", CreateMode::Persistent), Op::delete(&ready, Version::ANY)];
    other.multi(ops).await.unwrap();
    let _inside = soon(entering).await.unwrap();
}

/// The member reads `ready` again after a backoff, and after a reconnect.
#[tokio::test(start_paused = true)]
async fn member_notices_a_short_lived_ready_node_just_before_it_reads_again() {
    for is_reconnect in [false, true] {
        let Race { client, wire, other, server: _server } = Race::start().await;
        let barrier = double(&client, if is_reconnect { 2 } else { 1 });
        wire.throttle_next(OpCode::Multi, 1_000);
        let mut entering = pin!(barrier.enter());
        assert_waits(&mut entering).await;
        until_idle().await;

        let ready = format!("{DOUBLE}/ready");
        let ops =
            [Op::create(&ready, "", CreateMode::Persistent), Op::delete(&ready, Version::ANY)];
        let opening = wire.before(OpCode::Exists, 1, async || {
            // Let the server restore the watch first.
            until_idle().await;
            other.multi(ops).await.unwrap()
        });
        if is_reconnect {
            wire.cut();
        }
        let (entered, _) = tokio::join!(soon(entering), opening);
        let _inside = entered.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_members_join_again_after_their_nodes_or_the_path_were_deleted() {
    for deletes_path in [false, true] {
        let Race { client, other, server, .. } = Race::start().await;
        server.delay_replies(Duration::from_millis(5));
        let barrier = double(&client, 21);
        let mut waiting = Box::pin(join_all((0..20).map(|_| barrier.enter())));
        assert_waits(&mut waiting).await;

        if deletes_path {
            soon(other.delete_all(DOUBLE)).await.unwrap();
        } else {
            for name in other.get_children(DOUBLE).await.unwrap() {
                other.delete(&format!("{DOUBLE}/{name}"), Version::ANY).await.unwrap();
            }
        }
        assert_waits(&mut waiting).await;

        let _last = soon(double(&other, 21).enter()).await.unwrap();
        assert!(soon(waiting).await.iter().all(Result::is_ok));
    }
}

/// The new member arrives at each step of its predecessor's cleanup, and is cancelled at each step.
#[tokio::test(start_paused = true)]
async fn member_that_arrives_during_a_cleanup_leaves_no_node() {
    let Race { client, other, server, .. } = Race::start().await;
    server.delay_replies(Duration::from_millis(10));
    for (pause, limit) in (0..12).flat_map(|pause| (0..8).map(move |limit| (pause, limit))) {
        drop(double(&client, 1).enter().await.unwrap());
        tokio::time::sleep(Duration::from_millis(5 * pause)).await; // virtual: the clock is paused
        let barrier = double(&client, 2);
        let entered = tokio::time::timeout(Duration::from_millis(5 * limit), barrier.enter()).await;
        assert!(entered.is_err());

        tokio::time::sleep(Duration::from_millis(200)).await;
        assert_eq!(other.get_children(DOUBLE).await.unwrap_or_default(), [""; 0]);
    }
}

/// Members of Curator and kazoo would pass at once.
#[tokio::test(start_paused = true)]
async fn member_that_enters_again_after_a_drop_does_not_wait_beside_the_old_ready_node() {
    let Race { client, other, server: _server, .. } = Race::start().await;
    drop(double(&client, 1).enter().await.unwrap());

    let barrier = double(&client, 2);
    let mut entering = Box::pin(barrier.enter());
    assert_waits(&mut entering).await;
    assert_eq!(other.exists(&format!("{DOUBLE}/ready")).await.unwrap(), None);
}
