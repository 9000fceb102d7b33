//! Semaphores: how many permits can be held, who gets the next permit, and that no permit is lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use znode::proto::OpCode;
use znode::{Client, CreateMode, Version};
use znode_recipes::{Guard, LockErrorKind, LostReason, Mutex, Permits, Semaphore};
use znode_testing::{ClusterSpec, Simulation, TestingServer};

use crate::fixture::{Fixture, delete, is_pending, reconnect, soon};
use znode_tests::support::{Task, Wire, if_free, in_time, size, spawn};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);
const PATH: &str = "/limits/one";
const COUNT: &str = "/limits/one-count";

fn semaphore(client: &Client, permits: u32) -> Semaphore {
    Semaphore::new(client, PATH, permits)
}

/// Waits until there are this many waiting contenders and this many held permits.
#[track_caller]
fn counts_are(client: &Client, waiting: usize, held: usize) -> impl Future<Output = ()> {
    soon(async move {
        for path in ["locks", "leases"] {
            let path = format!("{PATH}/{path}");
            client.ensure_path(&path, znode::Parents::Container).await.unwrap();
        }
        loop {
            let (contenders, _, contenders_watcher) =
                client.get_children_watched(&format!("{PATH}/locks")).await.unwrap();
            let (leases, _, leases_watcher) =
                client.get_children_watched(&format!("{PATH}/leases")).await.unwrap();
            if (contenders.len(), leases.len()) == (waiting, held) {
                return;
            }
            futures::future::select(contenders_watcher, leases_watcher).await;
        }
    })
}

async fn nothing_left(fixture: &Fixture, client: &Client) {
    counts_are(client, 0, 0).await;
    soon(async {
        while !fixture.watched().await.is_empty() {
            client.sync("/").await.unwrap();
        }
    })
    .await;
}

/// A semaphore never grants more permits than its limit allows.
#[tokio::test]
async fn semaphore_grants_permits_in_the_order_of_the_requests() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let first = soon(semaphore(&client, 2).acquire()).await.unwrap();
    let second = soon(semaphore(&other, 2).acquire()).await.unwrap();
    assert!(second.token() > first.token());
    assert!(soon(if_free(semaphore(&client, 2).try_acquire())).await.unwrap().is_none());
    let limited = in_time(semaphore(&client, 2).acquire_within(1, Duration::from_millis(5)));
    assert!(soon(limited).await.unwrap().is_none());
    let mut third = spawn(semaphore(&client, 2).acquire());
    counts_are(&other, 1, 2).await;
    let mut fourth = spawn(semaphore(&client, 2).acquire());
    counts_are(&other, 2, 2).await;
    assert!(is_pending(&mut third) && is_pending(&mut fourth));
    soon(first.release()).await.unwrap();
    let third = soon(third).await.unwrap().unwrap();
    assert!(is_pending(&mut fourth));
    drop(second);
    drop((soon(fourth).await.unwrap().unwrap(), third));
    nothing_left(&fixture, &client).await;
}

#[tokio::test]
async fn the_nodes_of_permits_have_the_same_names_as_in_curator() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let permit = soon(semaphore(&client, 1).acquire()).await.unwrap();
    let name = permit.path().strip_prefix("/limits/one/leases/_c_").unwrap();
    let (guid, digits) = name.split_once("-lease-").unwrap();
    assert_eq!((guid.len(), digits.len()), (36, 10), "{name}");
    let stat = soon(client.exists(permit.path())).await.unwrap().unwrap();
    assert_eq!((stat.ephemeral_owner, stat.czxid), (client.session_id(), permit.token()));
    assert_eq!(permit.lock_path(), PATH);
    let participants = soon(semaphore(&client, 1).participants()).await.unwrap();
    assert_eq!(participants, [permit.path()]);
    for path in [PATH, "/limits/one/locks", "/limits/one/leases"] {
        if let Some(is_container) = fixture.is_container(path).await {
            assert!(is_container, "{path}");
        }
    }
}

/// In Curator, a client creates its lease before it waits. While it waits, it blocks the contenders
/// after it.
#[tokio::test]
async fn a_semaphore_counts_the_leases_of_curator() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    drop(soon(semaphore(&client, 1).acquire()).await.unwrap());
    counts_are(&client, 0, 0).await;
    let mode = CreateMode::EphemeralSequential;
    let at_head = soon(other.create("/limits/one/locks/_c_x-lock-", "", mode)).await.unwrap();
    let lease = soon(other.create("/limits/one/leases/_c_x-lease-", "", mode)).await.unwrap();
    assert!(
        soon(if_free(semaphore(&client, 2).try_acquire())).await.unwrap().is_none(),
        "another contender is first"
    );
    delete(&other, &at_head.path).await.unwrap();
    assert!(soon(if_free(semaphore(&client, 1).try_acquire())).await.unwrap().is_none());
    drop(soon(semaphore(&client, 2).try_acquire()).await.unwrap());
    let waiter = spawn(semaphore(&client, 1).acquire());
    counts_are(&other, 1, 1).await;
    delete(&other, &lease.path).await.unwrap();
    drop(soon(waiter).await.unwrap().unwrap());
}

/// Requests at the same moment do not prevent each other from getting a free permit.
#[test]
fn simultaneous_requests_get_all_free_permits() {
    let simulation =
        Simulation::new(1).without_sockets().cluster(ClusterSpec::new(1)).time_limit(HOUR);
    simulation.run(|world| async move {
        let clients = join_all((0..12).map(|_| world.connect())).await;
        let clients: Vec<_> = clients.into_iter().map(Result::unwrap).collect();
        for round in 0..size(20, 100) {
            // In some rounds, there are more clients than permits.
            let count = if round % 10 == 0 { 12 } else { 10 };
            // Each request has its own task. In a common task, each reply would wake all requests.
            let tries = clients[..count].iter();
            let tries =
                tries.map(|client| world.spawn(if_free(semaphore(client, 10).try_acquire())));
            let mut permits = Vec::new();
            for tried in join_all(tries).await {
                permits.extend(tried.unwrap().unwrap());
            }
            assert_eq!(permits.len(), 10, "round {round}");
            let releases = permits.into_iter().map(|permit| world.spawn(permit.release()));
            for released in join_all(releases).await {
                released.unwrap().unwrap();
            }
        }
    });
}

#[tokio::test(start_paused = true)]
async fn attempt_to_get_a_permit_gives_up_behind_a_stuck_contender() {
    let server = TestingServer::start().await.unwrap();
    let (client, other) = (server.connect().await.unwrap(), server.connect().await.unwrap());
    drop(semaphore(&client, 2).acquire().await.unwrap());
    counts_are(&client, 0, 0).await;
    let mode = CreateMode::EphemeralSequential;
    other.create("/limits/one/locks/_c_x-lock-", "", mode).await.unwrap();
    let trying = timeout(2 * SECOND, if_free(semaphore(&client, 2).try_acquire()));
    assert!(trying.await.expect("it gives up in time").unwrap().is_none());
    counts_are(&client, 1, 0).await;
}

#[tokio::test]
async fn several_permits_are_granted_together_or_not_at_all() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let three = soon(semaphore(&client, 5).acquire_many(3)).await.unwrap();
    assert_eq!(three.len(), 3);
    let tokens: Vec<_> = three.iter().map(Guard::token).collect();
    assert!(tokens.iter().all(|token| *token == tokens[0]), "one transaction made them");
    assert!(soon(if_free(semaphore(&client, 5).try_acquire_many(3))).await.unwrap().is_none());
    let two = soon(semaphore(&client, 5).try_acquire_many(2)).await.unwrap();
    soon(three.release()).await.unwrap();
    let mut three = soon(semaphore(&client, 5).acquire_many(3)).await.unwrap().into_guards();
    drop(three.pop());
    counts_are(&client, 0, 4).await;
    drop((two, three));
    let none = soon(semaphore(&client, 5).acquire_many(0)).await.unwrap();
    assert!(none.is_empty());
    soon(none.release()).await.unwrap();
    nothing_left(&fixture, &client).await;
}

/// The client refuses the request without asking a server.
#[tokio::test]
async fn request_for_more_permits_than_the_limit_is_refused() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let before = wire.requests();
    for (path, kind) in
        [(PATH, LockErrorKind::Unsatisfiable), ("limits", LockErrorKind::InvalidPath)]
    {
        let semaphore = Semaphore::new(&client, path, 2);
        let asked = if kind == LockErrorKind::InvalidPath { 1 } else { 3 };
        let error = soon(semaphore.acquire_many(asked)).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (kind, Some(path)));
    }
    assert_eq!(wire.requests(), before);
}

/// In Curator, a client that waits for several permits blocks all other contenders.
#[tokio::test]
async fn request_for_several_permits_does_not_block_other_clients() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let two = soon(semaphore(&client, 3).acquire_many(2)).await.unwrap();
    let mut large = spawn(semaphore(&client, 3).acquire_many(3));
    // The request for three permits has counted the leases, and does not block others.
    counts_are(&client, 0, 2).await;
    for _ in 0..3 {
        let small = soon(semaphore(&client, 3).acquire()).await.unwrap();
        assert!(is_pending(&mut large));
        soon(small.release()).await.unwrap();
    }
    soon(two.release()).await.unwrap();
    let large = soon(large).await.unwrap().unwrap();
    assert_eq!(large.len(), 3);
    drop(large);
    nothing_left(&fixture, &client).await;
}

/// Clients that want one permit do not keep a client that wants two from getting them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_for_several_permits_is_granted_under_contention() {
    let fixture = Fixture::start().await;
    let clients = join_all((0..3).map(|_| fixture.connect())).await;
    let first = soon(semaphore(&clients[0], 2).acquire()).await.unwrap();
    let stop = Arc::new(AtomicUsize::new(0));
    let small: Vec<_> = clients[1..]
        .iter()
        .map(|client| {
            let (semaphore, stop) = (semaphore(client, 2), Arc::clone(&stop));
            spawn(async move {
                while stop.load(Ordering::SeqCst) == 0 {
                    semaphore.acquire().await.unwrap().release().await.unwrap();
                }
            })
        })
        .collect();
    let large = spawn(semaphore(&clients[0], 2).acquire_many(2));
    drop(first);
    drop(soon(large).await.unwrap().unwrap());
    stop.store(1, Ordering::SeqCst);
    for task in small {
        soon(task).await.unwrap();
    }
    nothing_left(&fixture, &clients[0]).await;
}

/// The other clients release their permits at different times, so that there are never two free
/// permits while a client waits for one.
#[tokio::test(start_paused = true)]
async fn request_for_several_permits_is_granted_although_some_are_always_held() {
    let server = TestingServer::start().await.unwrap();
    for _ in 0..4 {
        let client = server.connect().await.unwrap();
        spawn(async move {
            while let Ok(permit) = semaphore(&client, 2).acquire().await {
                sleep(SECOND).await; // virtual: the clock is paused
                permit.release().await.unwrap();
            }
        });
        sleep(SECOND / 2).await; // virtual: the clock is paused
    }
    let client = server.connect().await.unwrap();
    let both = timeout(HOUR, semaphore(&client, 2).acquire_many(2)).await;
    assert_eq!(both.expect("smaller requests do not go first forever").unwrap().len(), 2);
}

/// After each release of the only permit, the server deletes the empty parent of the leases.
#[tokio::test(start_paused = true)]
async fn waiting_request_survives_the_repeated_deletion_of_its_parent_nodes() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let shared = || Semaphore::with_shared_limit(&client, PATH, COUNT, 1);
    let waiter = spawn(shared().acquire_many(2));
    for _ in 0..20 {
        shared().acquire().await.unwrap().release().await.unwrap();
        sleep(size(HOUR / 6, HOUR)).await; // virtual: the clock is paused
    }
    assert!(shared().set_permits(2).await.unwrap());
    let permits = timeout(HOUR, waiter).await.expect("the limit allows two permits");
    assert_eq!(permits.unwrap().unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_never_hold_more_permits_than_the_limit() {
    let fixture = Fixture::start().await;
    let clients = join_all((0..6).map(|_| fixture.connect())).await;
    let held = Arc::new(AtomicUsize::new(0));
    let tasks = clients.iter().enumerate().map(|(number, client)| {
        let (client, held) = (client.clone(), Arc::clone(&held));
        spawn(async move {
            for round in 0..12 {
                let count = 1 + (round + number) % 3;
                let wanted = semaphore(&client, 4).acquire_many(u32::try_from(count).unwrap());
                let permits = wanted.await.unwrap();
                assert!(
                    held.fetch_add(count, Ordering::SeqCst) + count <= 4,
                    "more permits are held than exist"
                );
                // The server must not show more leases, either.
                let leases = client.get_children("/limits/one/leases").await.unwrap();
                assert!(leases.len() <= 4, "{leases:?}");
                held.fetch_sub(count, Ordering::SeqCst);
                permits.release().await.unwrap();
            }
        })
    });
    for task in soon(join_all(tasks)).await {
        task.unwrap();
    }
    nothing_left(&fixture, &clients[0]).await;
}

/// A higher limit grants waiting requests. A lower limit revokes no permit.
#[tokio::test]
async fn limit_of_a_semaphore_can_be_changed_while_permits_are_held() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let shared = || Semaphore::with_shared_limit(&client, PATH, COUNT, 1);
    let first = soon(shared().acquire()).await.unwrap();
    let (data, _) = soon(client.get_data(COUNT)).await.unwrap();
    assert_eq!(&data[..], [0, 0, 0, 1], "as Curator's SharedCount has it");
    // The limit can be raised later, so a request for more permits than the limit is allowed.
    let mut waiters: Vec<_> = (0..4).map(|_| spawn(shared().acquire())).collect();
    counts_are(&client, 4, 1).await;
    // As many waiting requests are granted as there are new permits.
    assert!(soon(shared().set_permits(3)).await.unwrap());
    counts_are(&client, 2, 3).await;
    let is_done: Vec<_> = waiters.iter().map(Task::is_finished).collect();
    soon(client.sync("/")).await.unwrap();
    assert_eq!(is_done.iter().filter(|is_done| **is_done).count(), 2, "{is_done:?}");
    // A lower limit revokes no permits, but no new one is granted until enough were released.
    assert!(soon(shared().set_permits(1)).await.unwrap());
    let mut held = vec![first];
    for at in (0..4).rev() {
        if waiters[at].is_finished() {
            held.push(soon(waiters.remove(at)).await.unwrap().unwrap());
        }
    }
    assert!(held.iter().all(|permit| permit.state().is_held()));
    for left in [2, 1] {
        soon(held.pop().unwrap().release()).await.unwrap();
        counts_are(&client, 2, left).await;
    }
    drop(held);
    counts_are(&client, 1, 1).await;
    waiters.iter().for_each(Task::abort);
    drop(waiters);
    assert!(!soon(semaphore(&client, 1).set_permits(2)).await.unwrap(), "the limit is fixed");
}

#[tokio::test]
async fn acquiring_a_permit_fails_if_the_shared_limit_is_invalid() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/count", "ten", CreateMode::Persistent)).await.unwrap();
    let semaphore = Semaphore::with_shared_limit(&client, PATH, "/count", 1);
    let error = soon(semaphore.acquire()).await.unwrap_err();
    assert_eq!((error.kind(), error.path()), (LockErrorKind::OtherRecipe, Some("/count")));
    counts_are(&client, 0, 0).await;
    let nowhere = Semaphore::with_shared_limit(&client, PATH, "count", 1);
    let error = soon(nowhere.acquire()).await.unwrap_err();
    assert_eq!(error.client_error().unwrap().kind(), znode::ErrorKind::InvalidPath);
}

#[tokio::test]
async fn mutex_and_semaphore_cannot_use_the_same_path() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, PATH).lock()).await.unwrap();
    let error = soon(semaphore(&client, 1).acquire()).await.unwrap_err();
    assert_eq!((error.kind(), error.path()), (LockErrorKind::OtherRecipe, Some(PATH)));
    soon(guard.release()).await.unwrap();
    drop(soon(semaphore(&client, 1).acquire()).await.unwrap());
    let error = soon(Mutex::new(&client, PATH).lock()).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::OtherRecipe);
    let rw = znode_recipes::ReadWriteLock::new(&client, PATH);
    assert_eq!(soon(rw.read()).await.unwrap_err().kind(), LockErrorKind::OtherRecipe);
}

#[tokio::test]
async fn acquiring_a_free_permit_takes_four_requests() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let semaphore = semaphore(&client, 2);
    drop(soon(semaphore.acquire()).await.unwrap());
    let before = wire.requests();
    let permit = soon(semaphore.acquire()).await.unwrap();
    // The requests create a node, list the contenders, list the leases, and create a lease.
    assert_eq!(wire.requests() - before, 4 + 1, "4 requests, and the release of the first permit");
    soon(permit.release()).await.unwrap();
    assert_eq!(wire.count(OpCode::Multi), 2);
}

/// Each permit is an ephemeral node, which is deleted when the session of its holder ends. The
/// holder notices that it has lost the permit. See CURATOR-595.
#[tokio::test]
async fn permits_become_free_when_the_session_of_their_holder_ends() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let permits = soon(semaphore(&client, 2).acquire_many(2)).await.unwrap();
    let waiter = spawn(semaphore(&other, 2).acquire_many(2));
    counts_are(&other, 1, 2).await;
    fixture.end_session(&client, &wire).await;
    assert_eq!(soon(permits.lost()).await, LostReason::SessionExpired);
    let next: Permits = soon(waiter).await.unwrap().unwrap();
    let write = permits[1].client().create("/a", "", CreateMode::Persistent);
    assert_eq!(soon(write).await.unwrap_err().kind(), LockErrorKind::LockLost);
    let error = soon(permits.release()).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    drop(next);
    nothing_left(&fixture, &other).await;
}

/// In Curator, leases remained after a lost reply, and were counted forever (CURATOR-315,
/// CURATOR-335, CURATOR-462).
#[tokio::test]
async fn no_unused_lease_remains_after_a_lost_reply() {
    let fixture = Fixture::start().await;
    let observer = fixture.connect().await;
    drop(soon(semaphore(&observer, 3).acquire()).await.unwrap());
    let ops = [OpCode::Create2, OpCode::GetChildren, OpCode::GetChildren2, OpCode::Multi];
    for op in ops {
        for cut in [Wire::cut_before_reply as fn(&Wire, OpCode), Wire::cut_before_arrival] {
            let (client, wire) = fixture.connect_wired().await;
            let semaphore = semaphore(&client, 3);
            drop(soon(semaphore.acquire()).await.unwrap());
            counts_are(&observer, 0, 0).await;
            cut(&wire, op);
            let permits = soon(semaphore.acquire_many(2)).await.unwrap();
            counts_are(&observer, 0, 2).await;
            assert!(permits.iter().all(|permit| permit.state().is_held()));
            cut(&wire, OpCode::Delete);
            soon(permits.release()).await.unwrap();
            nothing_left(&fixture, &observer).await;
        }
    }
}

#[tokio::test]
async fn request_gets_all_its_permits_if_one_is_deleted_after_a_lost_reply() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    let (client, wire) = fixture.connect_wired().await;
    drop(soon(semaphore(&client, 3).acquire()).await.unwrap());
    counts_are(&other, 0, 0).await;
    wire.refuse();
    wire.cut_before_reply(OpCode::Multi);
    let deletion = async {
        counts_are(&other, 0, 3).await;
        let leases = other.get_children(&format!("{PATH}/leases")).await.unwrap();
        other.delete(&format!("{PATH}/leases/{}", leases[0]), Version::ANY).await.unwrap();
        wire.admit();
    };
    let (permits, ()) = tokio::join!(soon(semaphore(&client, 3).acquire_many(3)), deletion);
    assert_eq!(permits.unwrap().len(), 3);
}

/// Covers CURATOR-315, CURATOR-335 and CURATOR-462.
#[tokio::test]
async fn dropping_a_request_for_a_permit_leaves_no_lease_node() {
    let fixture = Fixture::start().await;
    let (observer, other) = (fixture.connect().await, fixture.connect().await);
    for (is_cut, is_held) in [(false, false), (true, false), (false, true)] {
        for pending in 1..100 {
            let (client, wire) = fixture.connect_wired().await;
            let held = soon(semaphore(&other, 3).acquire_many(2)).await.unwrap();
            if is_cut {
                wire.cut_before_reply(OpCode::Multi);
            }
            let count = if is_held { 2 } else { 1 };
            let wanted = semaphore(&client, 3).acquire_many(count);
            // The other client releases its permits while this one waits.
            let watched = wire.clone();
            let release = spawn(async move {
                if is_held {
                    watched.until(OpCode::GetChildren2, 1).await;
                }
                held.release().await
            });
            let output = wire.drop_after(pending, wanted).await;
            let is_complete = output.is_some();
            drop(output.transpose().unwrap());
            release.abort();
            drop(release.await);
            let all = soon(semaphore(&other, 3).acquire_many(3)).await.unwrap();
            soon(all.release()).await.unwrap();
            nothing_left(&fixture, &observer).await;
            if is_complete {
                assert!(pending > 3, "nothing was dropped");
                break;
            }
        }
    }
}

/// kazoo's semaphore deadlocked when its session was lost while it held the inner lock (kazoo
/// a674322).
#[tokio::test]
async fn semaphore_grants_permits_after_a_waiting_client_has_died() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let held = soon(semaphore(&other, 1).acquire()).await.unwrap();
    let head = spawn(semaphore(&client, 1).acquire());
    counts_are(&other, 1, 1).await;
    let next = spawn(semaphore(&other, 1).acquire());
    counts_are(&other, 2, 1).await;
    wire.until(OpCode::GetChildren2, 1).await;
    fixture.end_session(&client, &wire).await;
    let error = soon(head).await.unwrap().unwrap_err();
    // This client has never had a permit, so the error does not say that it has lost one.
    assert_eq!((error.kind(), error.is_session_over()), (LockErrorKind::Client, true));
    soon(held.release()).await.unwrap();
    drop(soon(next).await.unwrap().unwrap());
    nothing_left(&fixture, &other).await;
}

#[tokio::test]
async fn contender_for_a_permit_recreates_its_deleted_node() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let held = soon(semaphore(&other, 1).acquire()).await.unwrap();
    let waiter = spawn(semaphore(&client, 1).acquire());
    counts_are(&other, 1, 1).await;
    let head = soon(other.get_children("/limits/one/locks")).await.unwrap().remove(0);
    soon(other.delete(&format!("/limits/one/locks/{head}"), Version::ANY)).await.unwrap();
    counts_are(&other, 1, 1).await;
    soon(held.release()).await.unwrap();
    drop(soon(waiter).await.unwrap().unwrap());
    nothing_left(&fixture, &other).await;
}

#[tokio::test]
async fn a_contender_for_permits_keeps_its_position_after_reconnects() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let held = soon(semaphore(&other, 1).acquire()).await.unwrap();
    let mut waiter = spawn(semaphore(&client, 1).acquire());
    counts_are(&other, 1, 1).await;
    for _ in 0..3 {
        reconnect(&client, &wire).await;
    }
    assert!(is_pending(&mut waiter));
    crate::fixture::disconnect(&client, &wire).await;
    soon(held.release()).await.unwrap();
    wire.admit();
    drop(soon(waiter).await.unwrap().unwrap());
    nothing_left(&fixture, &other).await;
}

/// One permit is always free, so each request lets smaller ones go first.
#[test]
fn equal_requests_for_several_permits_are_granted_in_their_order() {
    Simulation::new(1).without_sockets().cluster(ClusterSpec::new(1)).run(|world| async move {
        let held = semaphore(&world.connect().await.unwrap(), 3).acquire_many(2).await.unwrap();
        let mut requests = Vec::new();
        for _ in 0..6 {
            let request = semaphore(&world.connect().await.unwrap(), 3).acquire_many(2);
            requests.push(world.spawn(async move {
                let permits = request.await.unwrap();
                sleep(SECOND).await; // virtual: the clock is paused
                permits[0].token()
            }));
            sleep(SECOND).await; // virtual: the clock is paused
        }
        held.release().await.unwrap();
        let tokens: Vec<_> = join_all(requests).await.into_iter().map(Result::unwrap).collect();
        assert!(tokens.is_sorted(), "{tokens:?}");
    });
}

#[tokio::test(start_paused = true)]
async fn last_of_concurrent_limits_stays() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let limit = async || client.get_data(COUNT).await.unwrap().0[3];
    let semaphore = Semaphore::with_shared_limit(&client, PATH, COUNT, 9);

    // The first two calls find no node.
    for _ in 0..2 {
        tokio::try_join!(semaphore.set_permits(1), semaphore.set_permits(2)).unwrap();
        assert_eq!(limit().await, 2);
    }

    // These are more than tokio's budget for one poll, and only the last call is polled again.
    let mut calls: Vec<_> = (1..=200).map(|limit| Box::pin(semaphore.set_permits(limit))).collect();
    assert!(calls.iter_mut().all(is_pending));
    soon(calls.pop().unwrap()).await.unwrap();
    soon(join_all(calls)).await;
    assert_eq!(limit().await, 200);
}
