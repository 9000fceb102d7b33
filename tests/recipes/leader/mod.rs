//! Elections: the leader, its successor, and how other clients learn of them.

mod job;
mod races;
mod standby;
mod stop_signal;

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use futures::{FutureExt, StreamExt};
use znode::{Acl, Client, CreateMode, ErrorKind, State, Version, Zxid};
use znode_recipes::{
    Candidacy, CloseMode, LeaderEvent, LeaderEvents, LeaderLatch, LeaderSelector, LockErrorKind,
    LostReason,
};
use znode_tests::support::{GUARD, spawn};

use crate::fixture::{
    Fixture, LOCK, children_are, contenders, delete, disconnect, drop_at, reach, soon, state_is,
};

/// Returns the next event as text.
async fn next(events: &mut (impl futures::Stream<Item = LeaderEvent> + Unpin)) -> String {
    match soon(events.next()).await {
        Some(LeaderEvent::Elected { .. }) => "elected".to_owned(),
        Some(LeaderEvent::Suspect { .. }) => "suspect".to_owned(),
        Some(LeaderEvent::Reassured { .. }) => "reassured".to_owned(),
        Some(LeaderEvent::Deposed { reason, .. }) => format!("deposed: {reason}"),
        Some(LeaderEvent::Resigned { .. }) => "resigned".to_owned(),
        Some(LeaderEvent::Failed(error)) => format!("failed: {:?}", error.kind()),
        Some(other) => format!("{other:?}"),
        None => "the end".to_owned(),
    }
}

/// Joins the election and waits until this candidate leads. Returns the candidacy and its epoch.
async fn leading(client: &Client, id: &str) -> (Candidacy, Zxid) {
    let candidacy = LeaderLatch::new(client, LOCK).with_id(id).join();
    let epoch = soon(candidacy.until_leader()).await.unwrap();
    (candidacy, epoch)
}

#[tokio::test]
async fn the_next_candidate_leads_when_the_leader_resigns() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mut epochs = Vec::new();
    let first = soon(LeaderLatch::new(&client, LOCK).lead()).await.unwrap();
    let waiting: Vec<_> = (0..3).map(|_| spawn(LeaderLatch::new(&client, LOCK).lead())).collect();
    children_are(&client, 4).await;
    epochs.push(first.token());
    soon(first.release()).await.unwrap();
    for _ in 0..3 {
        let leader = soon(LeaderLatch::new(&client, LOCK).changes().next()).await.unwrap();
        assert!(leader.unwrap().is_some_and(|leader| leader.epoch > epochs[0]));
    }
    for waiter in waiting {
        let guard = soon(waiter).await.unwrap().unwrap();
        epochs.push(guard.token());
        soon(guard.release()).await.unwrap();
    }
    assert!(epochs.is_sorted(), "{epochs:?}");
    fixture.nothing_left().await;
}

#[tokio::test]
async fn the_node_of_a_candidate_is_the_same_as_in_curator() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let (candidacy, epoch) = leading(&client, "host-1").await;
    let names = contenders(&client).await;
    let (owner, number) = names[0].split_once("-latch-").unwrap();
    assert!(owner.starts_with("_c_") && owner.len() == 3 + 36, "{owner}");
    assert_eq!(number, "0000000000");
    let (data, stat) = soon(client.get_data(&format!("{LOCK}/{}", names[0]))).await.unwrap();
    assert_eq!((&data[..], stat.czxid), (&b"host-1"[..], epoch));
    assert_eq!(stat.ephemeral_owner, client.session_id());
    assert_ne!(fixture.is_container(LOCK).await, Some(false));
    soon(candidacy.leave(CloseMode::Silent)).await.unwrap();
    // A candidate of Curator comes first, so our candidate waits.
    let theirs = format!("{LOCK}/_c_6bb83e15-9ac1-4ac3-8ac1-52b3bb3f7d5c-latch-");
    let theirs = client.create(&theirs, "jvm", CreateMode::EphemeralSequential);
    let theirs = soon(theirs).await.unwrap().path;
    let latch = LeaderLatch::new(&client, LOCK);
    let ours = spawn(latch.lead());
    children_are(&client, 2).await;
    assert_eq!(soon(latch.leader()).await.unwrap().unwrap().id, "jvm");
    assert!(!ours.is_finished());
    delete(&client, &theirs).await.unwrap();
    soon(soon(ours).await.unwrap().unwrap().release()).await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn candidates_are_listed_in_the_order_of_their_arrival() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let latch = LeaderLatch::new(&client, LOCK);
    assert_eq!(soon(latch.participants()).await.unwrap(), []);
    assert_eq!(soon(latch.leader()).await.unwrap(), None);
    let mut changes = latch.changes();
    assert_eq!(soon(changes.next()).await.unwrap().unwrap(), None);
    let (first, epoch) = leading(&client, "a").await;
    let others: Vec<_> =
        ["b", "c"].into_iter().enumerate().map(|(i, id)| (i, latch.clone().with_id(id))).collect();
    let mut joined = Vec::new();
    for (i, latch) in others {
        joined.push(latch.join());
        children_are(&client, i + 2).await;
    }
    let all = soon(latch.participants()).await.unwrap();
    let listed: Vec<_> = all.iter().map(|one| (one.id.as_str(), one.is_leader)).collect();
    assert_eq!(listed, [("a", true), ("b", false), ("c", false)]);
    assert_eq!((all[0].epoch, all[0].session), (epoch, client.session_id()));
    assert_eq!(soon(changes.next()).await.unwrap().unwrap().unwrap().id, "a");
    soon(first.leave(CloseMode::Silent)).await.unwrap();
    let next = soon(changes.next()).await.unwrap().unwrap().unwrap();
    assert_eq!((next.id.as_str(), next.path.as_str()), ("b", all[1].path.as_str()));
    assert!(next.epoch > epoch);
    drop(joined);
    while soon(changes.next()).await.unwrap().unwrap().is_some() {}
    drop(changes);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_candidate_is_notified_when_it_is_elected_and_when_it_resigns() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for mode in [CloseMode::Silent, CloseMode::NotifyLeader] {
        let candidacy = LeaderLatch::new(&client, LOCK).join();
        let mut early = candidacy.events();
        let epoch = soon(candidacy.until_leader()).await.unwrap();
        assert!(candidacy.is_leader());
        assert_eq!(candidacy.epoch(), Some(epoch));
        let mut late = candidacy.events();
        for events in [&mut early, &mut late] {
            assert_eq!(next(events).await, "elected");
        }
        let writer = candidacy.client().unwrap();
        soon(writer.create("/led", "", CreateMode::Persistent)).await.unwrap();
        soon(candidacy.leave(mode)).await.unwrap();
        for events in [&mut early, &mut late] {
            if mode == CloseMode::NotifyLeader {
                assert_eq!(next(events).await, "resigned");
            }
            assert_eq!(next(events).await, "the end");
        }
        // The guarded client of the former leader can no longer write.
        let error = soon(writer.delete("/led", Version::ANY)).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::LockLost);
        delete(&client, "/led").await.unwrap();
        fixture.nothing_left().await;
    }
}

/// CURATOR-498, 620, 653: Curator's latch still led after its node was deleted. The deposed leader
/// contends again.
#[tokio::test]
async fn leader_is_deposed_when_its_node_is_deleted() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let (candidacy, epoch) = leading(&client, "a").await;
    let (mut events, writer) = (candidacy.events(), candidacy.client().unwrap());
    assert_eq!(next(&mut events).await, "elected");
    let next_one = spawn(LeaderLatch::new(&other, LOCK).lead());
    children_are(&other, 2).await;
    let node = soon(LeaderLatch::new(&other, LOCK).leader()).await.unwrap().unwrap().path;
    delete(&other, &node).await.unwrap();
    assert_eq!(next(&mut events).await, format!("deposed: {}", LostReason::Deleted));
    let guard = soon(next_one).await.unwrap().unwrap();
    assert!(guard.token() > epoch);
    assert!(!candidacy.is_leader());
    let error = soon(writer.create("/stale", "", CreateMode::Persistent)).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    children_are(&other, 2).await;
    let second = guard.token();
    soon(guard.release()).await.unwrap();
    assert_eq!(next(&mut events).await, "elected");
    assert!(soon(candidacy.until_leader()).await.unwrap() > second);
    soon(candidacy.leave(CloseMode::Silent)).await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_leader_is_reported_as_suspect_while_it_is_disconnected() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let (candidacy, epoch) = leading(&client, "a").await;
    let mut events = candidacy.events();
    assert_eq!(next(&mut events).await, "elected");
    disconnect(&client, &wire).await;
    assert_eq!(next(&mut events).await, "suspect");
    assert!(!candidacy.is_leader());
    assert_eq!(candidacy.epoch(), Some(epoch), "the leader is not deposed");
    wire.admit();
    assert_eq!(next(&mut events).await, "reassured");
    assert_eq!(soon(candidacy.until_leader()).await.unwrap(), epoch, "nobody else has led");
    soon(candidacy.leave(CloseMode::Silent)).await.unwrap();
    fixture.nothing_left().await;
}

/// In Curator, two latches led at once after a session had ended (CURATOR-444, 504, 652, 696).
#[tokio::test]
async fn a_leader_whose_session_has_ended_is_deposed() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let (candidacy, epoch) = leading(&client, "a").await;
    let mut events = candidacy.events();
    assert_eq!(next(&mut events).await, "elected");
    let successor = spawn(LeaderLatch::new(&other, LOCK).lead());
    children_are(&other, 2).await;
    fixture.end_session(&client, &wire).await;
    let successor = soon(successor).await.unwrap().unwrap();
    assert!(successor.token() > epoch);
    state_is(&client, State::Expired).await;
    let event = next(&mut events).await;
    let event = if event == "suspect" { next(&mut events).await } else { event };
    assert_eq!(event, format!("deposed: {}", LostReason::SessionExpired));
    assert_eq!(next(&mut events).await, "failed: Client");
    assert_eq!(next(&mut events).await, "the end");
    let error = soon(candidacy.until_leader()).await.unwrap_err();
    assert!(error.is_session_over());
    assert!(soon(candidacy.leave(CloseMode::Silent)).await.unwrap_err().is_session_over());
    soon(successor.release()).await.unwrap();
    fixture.nothing_left().await;
}

/// In Curator, such a latch starts, never leads, and reports nothing.
#[tokio::test]
async fn a_candidate_without_permission_gets_an_error() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/sealed", "", CreateMode::Persistent)).await.unwrap();
    soon(client.set_acl("/sealed", &[Acl::read_only()], Version::ANY)).await.unwrap();
    let latch = LeaderLatch::new(&client, "/sealed");
    let refused = |error: &znode_recipes::LockError| {
        error.client_error().map(znode::Error::kind) == Some(ErrorKind::NoAuth)
    };
    assert!(refused(&soon(latch.lead()).await.unwrap_err()));
    let candidacy = latch.join();
    assert!(refused(&soon(candidacy.until_leader()).await.unwrap_err()));
    assert_eq!(next(&mut candidacy.events()).await, "failed: Client");
    assert!(refused(&soon(candidacy.leave(CloseMode::Silent)).await.unwrap_err()));
    for path in ["leaders", "/a//b"] {
        let error = soon(LeaderLatch::new(&client, path).lead()).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::InvalidPath);
    }
    // A lock uses this path.
    let lock = soon(znode_recipes::Mutex::new(&client, LOCK).lock()).await.unwrap();
    let error = soon(LeaderLatch::new(&client, LOCK).lead()).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::OtherRecipe);
    soon(lock.release()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listener_added_during_an_outage_gets_one_suspect_event() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let candidacy = LeaderLatch::new(&client, LOCK).join();
    soon(candidacy.until_leader()).await.unwrap();
    wire.refuse();
    wire.cut();
    // The listeners are added as soon as the leader is suspect. At this moment, the task that
    // reports this state has possibly not run yet.
    #[expect(clippy::disallowed_methods, reason = "a loop without an await cannot use `soon`")]
    let cut_at = Instant::now();
    while candidacy.is_leader() {
        assert!(cut_at.elapsed() < GUARD, "the leader does not notice the outage");
        std::hint::spin_loop();
    }
    let late: Vec<LeaderEvents> = [(); 20].map(|()| candidacy.events()).into();
    let mut last = candidacy.events();
    assert_eq!(next(&mut last).await, "elected");
    assert_eq!(next(&mut last).await, "suspect");
    wire.admit();
    for mut events in late {
        for expected in ["elected", "suspect", "reassured"] {
            assert_eq!(next(&mut events).await, expected);
        }
    }
    soon(candidacy.leave(CloseMode::Silent)).await.unwrap();
}

/// CURATOR-45, 79: there, a latch that is closed while it starts leaves its node behind.
#[tokio::test]
async fn candidacy_that_is_dropped_immediately_leaves_no_node() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for _ in 0..20 {
        drop(LeaderLatch::new(&client, LOCK).join());
        let candidacy = LeaderLatch::new(&client, LOCK).join();
        soon(candidacy.leave(CloseMode::Silent)).await.unwrap();
        tokio::task::yield_now().await;
    }
    fixture.nothing_left().await;
}

#[tokio::test]
async fn leader_election_futures_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let latch = LeaderLatch::new(&client, LOCK).with_id("x");
    let selector = LeaderSelector::new(&client, LOCK).with_id("x");
    let work = |_| async { ControlFlow::Break(()) };
    for pending in 1..100 {
        let (candidacy, _) = leading(&client, "y").await;
        let dropped = [
            soon(drop_at(pending, latch.participants())).await.is_none(),
            soon(drop_at(pending, latch.leader())).await.is_none(),
            soon(drop_at(pending, latch.changes().next())).await.is_none(),
            soon(drop_at(pending, candidacy.until_leader())).await.is_none(),
            soon(drop_at(pending, candidacy.leave(CloseMode::NotifyLeader))).await.is_none(),
        ];
        fixture.nothing_left().await;
        let led = soon(drop_at(pending, latch.lead())).await;
        let was_led = led.is_some();
        drop(led);
        fixture.nothing_left().await;
        let worked = soon(drop_at(pending, selector.run(work))).await;
        fixture.nothing_left().await;
        if was_led && worked.is_some() && !dropped.contains(&true) {
            assert!(pending > 1, "nothing was dropped");
            return;
        }
    }
    panic!("the operation never completes");
}

#[tokio::test]
async fn two_leader_selectors_take_turns_as_leader() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let (sender, mut turns) = tokio::sync::mpsc::unbounded_channel();
    let worker = |id: usize| {
        let selector = LeaderSelector::new(&client, LOCK).with_id(id.to_string());
        let (sender, mut rounds) = (sender.clone(), 0);
        spawn(async move {
            let work = |term: znode_recipes::Term| {
                rounds += 1;
                let (sender, rounds) = (sender.clone(), rounds);
                async move {
                    sender.send((id, term.epoch())).unwrap();
                    if rounds == 3 { ControlFlow::Break(id) } else { ControlFlow::Continue(()) }
                }
            };
            selector.run(work).await
        })
    };
    let holder = soon(LeaderSelector::new(&client, LOCK).participants()).await.unwrap();
    assert_eq!(holder, []);
    let first = soon(znode_recipes::Mutex::new(&client, LOCK).lock()).await.unwrap();
    let mut workers = Vec::new();
    for id in 0..2 {
        workers.push(worker(id));
        children_are(&client, id + 2).await;
    }
    let all = soon(LeaderSelector::new(&client, LOCK).participants()).await.unwrap();
    assert_eq!(all.iter().map(|one| one.id.as_str()).collect::<Vec<_>>(), ["", "0", "1"]);
    soon(first.release()).await.unwrap();
    for (id, worker) in workers.into_iter().enumerate() {
        assert_eq!(soon(worker).await.unwrap().unwrap(), id);
    }
    let mut seen = Vec::new();
    while let Ok(turn) = turns.try_recv() {
        seen.push(turn);
    }
    assert_eq!(seen.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [0, 1, 0, 1, 0, 1]);
    assert!(seen.is_sorted_by_key(|(_, epoch)| *epoch));
    fixture.nothing_left().await;
}

/// CURATOR-518, 671: there, a selector that had lost its leadership did not contend again. The
/// selector also drops the work of the leadership that it has lost.
#[tokio::test]
async fn leader_selector_contends_again_after_it_was_deposed() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let other = fixture.connect().await;
    let (sender, mut terms) = tokio::sync::mpsc::unbounded_channel();
    let selector = LeaderSelector::new(&client, LOCK);
    let running = spawn(async move {
        selector
            .run(|term| {
                sender.send(term).unwrap();
                // The work runs until it is dropped.
                std::future::pending::<ControlFlow<()>>()
            })
            .await
    });
    let mut epochs = Vec::new();
    for _ in 0..3 {
        let term = soon(terms.recv()).await.unwrap();
        epochs.push(term.epoch());
        assert!(soon(term.sequencer().verify(&other)).await.unwrap());
        let leader = soon(LeaderSelector::new(&other, LOCK).leader()).await.unwrap().unwrap();
        assert_eq!(leader.epoch, term.epoch());
        delete(&other, &leader.path).await.unwrap();
        assert_eq!(soon(term.lost()).await, LostReason::Deleted);
        let error = soon(term.client().create("/x", "", CreateMode::Persistent)).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::LockLost);
    }
    assert!(epochs.is_sorted());
    // The selector ends with its session.
    soon(terms.recv()).await.unwrap();
    soon(client.close()).await.unwrap();
    assert!(soon(running).await.unwrap().unwrap_err().is_session_over());
    fixture.nothing_left().await;
}

/// After a pause of the process, the caller can run before the task that watches the session. With
/// `LockOptions::strict`, `is_leader` is false even then.
#[tokio::test(start_paused = true)]
async fn leadership_ends_during_a_long_pause_of_the_process() {
    let server = znode_testing::TestingServer::start().await.unwrap();
    let options = znode::ConnectOptions::new()
        .session_timeout(Duration::from_secs(30))
        .tick_time(Duration::from_millis(100))
        .connector(server.connector());
    let client = options.connect(&server.connect_string()).await.unwrap();
    let strict = znode_recipes::LockOptions::new().strict();
    let candidacy = LeaderLatch::new(&client, LOCK).with_options(strict).join();
    candidacy.until_leader().await.unwrap();
    assert!(candidacy.is_leader());
    // No other task runs meanwhile.
    tokio::time::advance(Duration::from_secs(31)).now_or_never();
    assert!(!candidacy.is_leader());
    assert!(candidacy.until_leader().now_or_never().is_none());
}

#[tokio::test(start_paused = true)]
async fn leader_is_deposed_before_the_next_leader_is_elected() {
    let server = znode_testing::TestingServer::start().await.unwrap();
    let wire = znode_tests::support::Wire::over(server.connector());
    let options = znode::ConnectOptions::new()
        .session_timeout(Duration::from_secs(30))
        .connector(wire.clone());
    let client = options.connect(&server.connect_string()).await.unwrap();
    let (candidacy, _) = leading(&client, "a").await;
    let other = server.connect().await.unwrap();
    let successor = spawn(LeaderLatch::new(&other, LOCK).lead());
    children_are(&other, 2).await;
    wire.stall();
    let mut states = client.states().map(|change| change.state);
    reach(&mut states, State::Expired).await;
    assert_eq!(candidacy.epoch(), None);
    assert!(!successor.is_finished(), "the successor leads already");
    successor.await.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test]
async fn term_has_a_state_and_a_deadline_until_it_ends() {
    let fixture = Fixture::start().await;
    let client = &fixture.connect().await;
    let leading = LeaderSelector::new(client, LOCK).run(|term| async move {
        assert!(term.state().is_held());
        assert!(term.deadline().unwrap() < client.session_valid_until());
        ControlFlow::Break(term)
    });
    let term = soon(leading).await.unwrap();
    assert!(term.state().is_lost());
    assert_eq!(term.deadline(), None);
}
