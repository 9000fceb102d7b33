//! Many tasks of one session at a lock: their order, and callers that fail, give up or are not
//! polled.

use std::cell::RefCell;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all, select_all, try_join_all};
use tokio::time::{sleep, timeout};
use znode::{Acl, Client, ConnectOptions, ErrorKind, Op, Perms, Supervisor, Version};
use znode_recipes::{
    Guard, LockError, LockErrorKind, LockOptions, Mutex, ReadWriteLock, Semaphore,
};
use znode_testing::{Fault, Simulation, World};
use znode_tests::support::{in_time, is_pending};

const LOCK: &str = "/lock";
const MILLISECOND: Duration = Duration::from_millis(1);
const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Runs a test with client 0, which is one [`ROUND_TRIP`] from the servers, and client 1.
fn simulate(test: impl AsyncFn(World, Client, Client)) {
    let test = &test;
    Simulation::new(1).without_sockets().run(|world| async move {
        let (ours, theirs) = (world.connect().await.unwrap(), world.connect().await.unwrap());
        theirs.ensure_path(LOCK, znode::Parents::Persistent).await.unwrap();
        world.apply(Fault::SlowLink(0, ROUND_TRIP / 2)).await;
        test(world, ours, theirs).await;
    });
}

fn mutex(client: &Client) -> Mutex {
    Mutex::new(client, LOCK)
}

/// Returns a request that was polled once.
fn parked(mutex: &Mutex) -> impl Future<Output = Result<Guard, LockError>> + Unpin + use<> {
    let mut request = mutex.lock().boxed();
    assert!(is_pending(&mut request));
    request
}

/// Returns the paths of the lock's nodes, once the work in the background has ended.
async fn nodes(client: &Client) -> Vec<String> {
    sleep(20 * ROUND_TRIP).await; // virtual: the clock is paused
    Mutex::new(client, LOCK).participants().await.unwrap()
}

/// Returns the number of the lock's nodes, as [`nodes`] does.
async fn nodes_of(lock: &ReadWriteLock) -> usize {
    sleep(20 * ROUND_TRIP).await; // virtual: the clock is paused
    lock.participants().await.unwrap().len()
}

#[test]
fn callers_are_granted_in_their_order_each_with_its_own_token() {
    simulate(async |_, ours, theirs| {
        let grants = RefCell::new(Vec::new());
        let call = async |number| {
            let guard = mutex(&ours).lock().await?;
            grants.borrow_mut().push((number, guard.token()));
            guard.release().await
        };
        try_join_all((0..20).map(call)).await.unwrap();
        let grants = grants.into_inner();
        assert!(grants.is_sorted_by(|one, next| one.0 < next.0 && one.1 < next.1), "{grants:?}");
        assert_eq!(nodes(&theirs).await.len(), 0);
    });
}

#[test]
fn cancelled_callers_take_only_their_own_nodes_away() {
    simulate(async |_, ours, theirs| {
        let held = mutex(&theirs).lock().await.unwrap();
        let mut callers: Vec<_> = (0..20).map(|_| parked(&mutex(&ours))).collect();
        let before = nodes(&theirs).await;
        assert_eq!(before.len(), 21);

        callers.drain(..16);
        callers.pop();
        assert_eq!(nodes(&theirs).await[1..], before[17..20]);

        held.release().await.unwrap();
        for (caller, node) in callers.into_iter().zip(&before[17..]) {
            assert_eq!(caller.await.unwrap().path(), node);
        }
        assert_eq!(nodes(&theirs).await.len(), 0);
    });
}

#[test]
fn free_lock_is_granted_with_any_limit_in_one_round_trip() {
    simulate(async |world, ours, _| {
        for limit in [Duration::ZERO, Duration::from_nanos(1), MILLISECOND, Duration::MAX] {
            for callers in [1, 9] {
                let began = world.elapsed();
                let mut calls: Vec<_> =
                    (0..callers).map(|_| mutex(&ours).lock_within(limit).boxed()).collect();
                calls.iter_mut().for_each(|call| assert!(is_pending(call)));
                let guard = calls.remove(0).await.unwrap();
                assert!(world.elapsed() - began < 2 * ROUND_TRIP, "{limit:?}");
                drop((guard, calls));
                assert_eq!(nodes(&ours).await.len(), 0);
            }
        }
    });
}

/// The readers overlap, and the first of them have waited for a writer.
#[test]
fn readers_of_a_free_lock_take_one_round_trip() {
    simulate(async |world, ours, theirs| {
        let writer = ReadWriteLock::new(&theirs, LOCK).write().await.unwrap();
        let read = async |number: u32| {
            sleep(number * ROUND_TRIP / 7).await; // virtual: the clock is paused
            let began = world.elapsed();
            drop(ReadWriteLock::new(&ours, LOCK).read().await.unwrap());
            world.elapsed() - began
        };
        let release = async {
            sleep(4 * ROUND_TRIP).await; // virtual: the clock is paused
            writer.release().await.unwrap();
        };
        let (times, ()) = tokio::join!(join_all((0..100).map(read)), release);
        assert!(times[50..].iter().all(|time| *time < 5 * ROUND_TRIP / 4), "{times:?}");
    });
}

#[test]
fn timed_reader_behind_waiting_readers_asks_whether_their_writer_is_still_there() {
    simulate(async |_, ours, theirs| {
        let writer = ReadWriteLock::new(&theirs, LOCK).write().await.unwrap();
        let lock = ReadWriteLock::new(&ours, LOCK);
        let patient = tokio::spawn(lock.read());
        assert_eq!(nodes_of(&lock).await, 2);
        let busy = lock.read_within(Duration::ZERO).await.unwrap_err();
        assert_eq!((busy.kind(), busy.client_error().is_some()), (LockErrorKind::Timeout, false));

        writer.release().await.unwrap();
        drop((lock.read_within(Duration::ZERO).await.unwrap(), patient.await.unwrap().unwrap()));
    });
}

#[test]
fn calls_of_one_session_hand_the_lock_over_in_two_round_trips() {
    for work in [0, 1, 2, 3, 8].map(|quarters| quarters * ROUND_TRIP / 4) {
        simulate(async |world, ours, _| {
            let turn = async |_| {
                let guard = mutex(&ours).lock().await.unwrap();
                let granted = world.elapsed();
                sleep(work).await; // virtual: the clock is paused
                drop(guard);
                granted
            };
            let grants = join_all((0..50).map(turn)).await;
            let slowest = grants.array_windows().map(|[one, next]| *next - *one).max().unwrap();
            assert!(slowest < work + 9 * ROUND_TRIP / 4, "{work:?}: {slowest:?}");
        });
    }
}

#[test]
fn free_permits_are_granted_together_in_their_order_and_within_the_limit() {
    for (permits, expected) in [(100, 50), (30, 30)] {
        simulate(async |world, ours, _| {
            let semaphore = Semaphore::new(&ours, LOCK, permits);
            semaphore.acquire().await.unwrap().release().await.unwrap();

            let began = world.elapsed();
            let mut calls: Vec<_> = (0..50).map(|_| semaphore.acquire().boxed()).collect();
            calls.iter_mut().for_each(|call| assert!(is_pending(call)));
            let granted = try_join_all(calls.drain(..expected)).await.unwrap();
            assert!(world.elapsed() - began < 5 * ROUND_TRIP);
            assert!(granted.is_sorted_by_key(Guard::token));

            sleep(20 * ROUND_TRIP).await; // virtual: the clock is paused
            assert_eq!(semaphore.participants().await.unwrap().len(), expected);
        });
    }
}

/// The other client's request is between ours, so it must count the leases itself, and so must ours
/// behind it.
#[test]
fn permits_are_not_granted_together_past_the_request_of_another_client() {
    simulate(async |_, ours, theirs| {
        let gate = Mutex::new(&theirs, format!("{LOCK}/locks")).lock().await.unwrap();
        let mut calls = Vec::new();
        for client in [&ours, &ours, &ours, &theirs, &ours] {
            calls.push(tokio::spawn(Semaphore::new(client, LOCK, 4).acquire()));
            sleep(5 * ROUND_TRIP).await; // virtual: the clock is paused
        }
        gate.release().await.unwrap();

        sleep(20 * ROUND_TRIP).await; // virtual: the clock is paused
        let has_permit: Vec<_> = calls.iter().map(tokio::task::JoinHandle::is_finished).collect();
        assert_eq!(has_permit, [true, true, true, true, false]);
    });
}

#[test]
fn held_lock_fails_each_timed_caller_and_leaves_no_node() {
    simulate(async |world, ours, theirs| {
        let _held = Mutex::new(&theirs, LOCK).lock().await.unwrap();
        let began = world.elapsed();
        for failed in join_all((0..9).map(|_| mutex(&ours).lock_within(MILLISECOND))).await {
            assert_eq!(failed.unwrap_err().kind(), LockErrorKind::Timeout);
        }
        assert!(world.elapsed() - began < 6 * ROUND_TRIP);
        assert_eq!(nodes(&theirs).await.len(), 1);
    });
}

/// Each node waits only for nodes whose callers are giving up.
#[test]
fn sessions_with_one_impatient_caller_each_do_not_leave_the_lock_free() {
    simulate(async |world, _, _| {
        let mut clients = Vec::new();
        for number in 2..12 {
            clients.push(world.connect().await.unwrap());
            world.apply(Fault::SlowLink(number, ROUND_TRIP / 2)).await;
        }
        let call = async |number: u32| {
            sleep(number * ROUND_TRIP / 2).await; // virtual: the clock is paused
            let mutex = mutex(&clients[number as usize % clients.len()]);
            in_time(mutex.lock_within(MILLISECOND)).await.unwrap().is_some()
        };
        assert!(join_all((0..80).map(call)).await[30..60].contains(&true));
    });
}

#[test]
fn callers_that_are_not_polled_keep_their_places_and_block_no_earlier_one() {
    simulate(async |_, ours, theirs| {
        let held = mutex(&theirs).lock().await.unwrap();
        let first = parked(&mutex(&ours));
        let mut later: Vec<_> = (0..9).map(|_| parked(&mutex(&ours))).collect();
        assert_eq!(nodes(&theirs).await.len(), 11);

        held.release().await.unwrap();
        first.await.unwrap().release().await.unwrap();
        let newest = in_time(mutex(&ours).lock_within(9 * ROUND_TRIP)).await;
        assert!(newest.unwrap().is_none());
        later.remove(0).await.unwrap().release().await.unwrap();
    });
}

#[test]
fn untaken_node_that_an_operator_has_deleted_grants_nothing() {
    simulate(async |_, ours, theirs| {
        let _parked = parked(&mutex(&ours));
        let untaken = nodes(&theirs).await.remove(0);
        let waiting = parked(&mutex(&theirs));
        theirs.delete(&untaken, Version::ANY).await.unwrap();
        let _held = waiting.await.unwrap();
        assert!(in_time(mutex(&ours).lock_within(9 * ROUND_TRIP)).await.unwrap().is_none());
    });
}

#[test]
fn caller_that_polls_long_after_its_grant_gets_no_guard_for_a_deleted_node() {
    type Lock = fn(&Client) -> BoxFuture<'static, Result<Guard, LockError>>;

    let locks: [Lock; 2] = [
        |client| mutex(client).lock().boxed(),
        |client| Semaphore::new(client, LOCK, 1).acquire().boxed(),
    ];
    for (lock, parent) in locks.into_iter().zip([LOCK, "/lock/leases"]) {
        for has_to_wait in [true, false] {
            simulate(async |_, ours, theirs| {
                let held = if has_to_wait { Some(lock(&theirs).await.unwrap()) } else { None };
                let mut caller = lock(&ours);
                // A new semaphore checks its path first.
                let polled_for = if has_to_wait || parent != LOCK { 3 } else { 1 } * ROUND_TRIP / 2;
                assert!(timeout(polled_for, &mut caller).await.is_err());
                drop(held);

                sleep(Duration::from_mins(1)).await; // virtual: the clock is paused
                let [untaken] = &theirs.get_children(parent).await.unwrap()[..] else { panic!() };
                theirs.delete(&format!("{parent}/{untaken}"), Version::ANY).await.unwrap();
                let held = lock(&theirs).await.unwrap();
                assert!(timeout(9 * ROUND_TRIP, &mut caller).await.is_err(), "{parent}");
                held.release().await.unwrap();
                caller.await.unwrap().release().await.unwrap();
            });
        }
    }
}

#[test]
fn reader_passes_a_writer_of_its_session_whose_node_is_deleted() {
    for is_deleted_first in [true, false] {
        simulate(async |_, ours, theirs| {
            let _holder = ReadWriteLock::new(&theirs, LOCK).read().await.unwrap();
            let lock = ReadWriteLock::new(&ours, LOCK);
            tokio::spawn(lock.write());
            assert_eq!(nodes_of(&lock).await, 2);
            let (_, writer) = lock.participants().await.unwrap().remove(1);

            if is_deleted_first {
                theirs.delete(&writer, Version::ANY).await.unwrap();
            }
            let reader = tokio::spawn(lock.read());
            if !is_deleted_first {
                assert_eq!(nodes_of(&lock).await, 3);
                theirs.delete(&writer, Version::ANY).await.unwrap();
            }
            drop(timeout(9 * ROUND_TRIP, reader).await.unwrap().unwrap().unwrap());
        });
    }
}

#[test]
fn lock_is_granted_again_soon_after_all_its_nodes_were_deleted() {
    simulate(async |_, ours, theirs| {
        let _held = mutex(&theirs).lock().await.unwrap();
        let callers: Vec<_> = (0..100).map(|_| tokio::spawn(mutex(&ours).lock())).collect();
        let deletions = nodes(&theirs).await.into_iter().map(|node| Op::delete(node, Version::ANY));
        theirs.multi(deletions).await.unwrap();

        let (granted, ..) = timeout(9 * ROUND_TRIP, select_all(callers)).await.unwrap();
        drop(granted.unwrap().unwrap());
    });
}

#[test]
fn untaken_node_leaves_the_record_of_a_dead_holder() {
    simulate(async |world, ours, theirs| {
        let dead = mutex(&theirs).with_lock_delay(ROUND_TRIP).lock().await.unwrap();
        world.apply(Fault::Expire(1)).await;
        let mutex = mutex(&ours).with_lock_delay(ROUND_TRIP);
        let caller = parked(&mutex);
        assert_eq!(nodes(&ours).await.len(), 1);
        drop(caller);
        let guard = mutex.lock().await.unwrap();
        assert_eq!(guard.unclean_death().unwrap().holder().token(), dead.token());
    });
}

#[test]
fn strict_guard_of_a_node_that_has_waited_has_a_deadline() {
    simulate(async |_, ours, _| {
        let caller = parked(&mutex(&ours).with_options(LockOptions::new().strict()));
        sleep(3 * ours.session_timeout()).await; // virtual: the clock is paused
        assert!(caller.await.unwrap().run(sleep(ROUND_TRIP)).await.is_ok());
    });
}

#[test]
fn end_of_the_session_reaches_each_caller() {
    simulate(async |world, ours, _| {
        // The first node is granted, but not taken.
        let callers: Vec<_> = (0..20).map(|_| parked(&mutex(&ours))).collect();
        assert_eq!(nodes(&ours).await.len(), 20);
        world.apply(Fault::Expire(0)).await;
        znode_tests::support::state_is(&ours, znode::State::Expired).await;
        for ended in join_all(callers).await {
            assert!(ended.unwrap_err().is_session_over());
        }
    });
}

#[test]
fn supervised_callers_go_on_in_the_next_session() {
    simulate(async |world, _, theirs| {
        let options = world.linked(ConnectOptions::new());
        let supervisor = Supervisor::connect(options, &world.cluster().connect_string()).await;
        let mutex = Mutex::supervised(&supervisor.unwrap(), LOCK);
        let held = Mutex::new(&theirs, LOCK).lock().await.unwrap();
        let callers = try_join_all((0..9).map(async |_| mutex.lock().await?.release().await));
        let expire = async {
            let before = nodes(&theirs).await;
            world.apply(Fault::Expire(2)).await;
            assert!(!nodes(&theirs).await.contains(&before[1]));
            held.release().await
        };
        tokio::try_join!(callers, expire).unwrap();
    });
}

#[test]
fn refusal_reaches_each_caller_and_is_not_remembered() {
    simulate(async |_, ours, theirs| {
        let acl = |perms| [Acl::new(perms, "world", "anyone").unwrap()];
        let allow = |perms| theirs.set_acl(LOCK, &acl(perms), Version::ANY);
        allow(Perms::READ | Perms::ADMIN).await.unwrap();
        let _parked = parked(&mutex(&ours));
        for refused in join_all((0..9).map(|_| mutex(&ours).lock())).await {
            assert_eq!(refused.unwrap_err().client_error().unwrap().kind(), ErrorKind::NoAuth);
        }
        allow(Perms::ALL).await.unwrap();
        mutex(&ours).lock().await.unwrap().release().await.unwrap();
        let invalid = Mutex::new(&ours, "lock").lock().await;
        assert_eq!(invalid.unwrap_err().kind(), LockErrorKind::InvalidPath);
    });
}

#[test]
fn refusal_reaches_each_timed_caller() {
    simulate(async |_, ours, theirs| {
        theirs.set_acl(LOCK, &[Acl::read_only()], Version::ANY).await.unwrap();
        for limit in [MILLISECOND, 3 * ROUND_TRIP] {
            for refused in join_all((0..50).map(|_| mutex(&ours).lock_within(limit))).await {
                let error = refused.unwrap_err();
                let cause = error.client_error().map(znode::Error::kind);
                assert_eq!(cause, Some(ErrorKind::NoAuth), "{error}");
            }
        }
    });
}

#[test]
fn end_of_the_runtime_reaches_each_caller() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (_server, _held, callers) = runtime.block_on(async {
        let server = znode_testing::TestingServer::start().await.unwrap();
        let mutex = mutex(&server.connect().await.unwrap());
        let held = mutex.lock().await.unwrap();
        (server, held, (0..9).map(|_| parked(&mutex)).collect::<Vec<_>>())
    });
    drop(runtime);
    for ended in futures::executor::block_on(join_all(callers)) {
        assert!(ended.unwrap_err().is_session_over());
    }
}
