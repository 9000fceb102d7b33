//! Many clients at one lock, barrier or counter.

use futures::future::{BoxFuture, FutureExt, join_all};
use tokio::time::sleep;
use znode::Client;
use znode_recipes::{
    Barrier, CountdownLatch, Counter, DoubleBarrier, Guard, LeaderLatch, Mutex, PeriodicJob,
    ReadWriteLock, Semaphore,
};
use znode_tests::support::spawn;

use crate::calls::{ROUND_TRIP, round_trips};
use crate::growth::{Growth, LINEAR, Needs, scaled};
use crate::meter::simulate;
use crate::{MINUTE, PATH};

const LISTS: Needs = Needs {
    bytes: Growth::Quadratic(
        "with Curator's nodes, only a list of all waiters shows whose turn it is",
    ),
    ..LINEAR
};

type Acquire = fn(&Client) -> BoxFuture<'static, Guard>;

/// Each lock that has one holder, with the round trips from a release to the next grant.
const LOCKS: [(&str, Acquire, u128); 4] = [
    ("Mutex", |client| Mutex::new(client, PATH).lock().map(Result::unwrap).boxed(), 2),
    (
        "ReadWriteLock",
        |client| ReadWriteLock::new(client, PATH).write().map(|it| it.unwrap().into()).boxed(),
        2,
    ),
    ("LeaderLatch", |client| LeaderLatch::new(client, PATH).lead().map(Result::unwrap).boxed(), 2),
    (
        "Semaphore",
        |client| Semaphore::new(client, PATH, 1).acquire().map(Result::unwrap).boxed(),
        3,
    ),
];

#[test]
fn instances_of_a_job_are_idle_between_periods_and_need_few_requests_for_each() {
    LISTS.check("instances of a PeriodicJob", 4, async |meter, count| {
        for client in meter.clients(count).await {
            let job = PeriodicJob::new(&client, PATH, |time| time + 2 * MINUTE, MINUTE);
            spawn(job.run(|_, _| async { Ok::<_, String>(()) }));
        }
        sleep(MINUTE / 2).await;
        assert_eq!(meter.idle_minute().await.requests, 0);

        let cost = meter.measure(sleep(MINUTE)).await;
        assert!(cost.requests <= 12 * u64::from(count), "{cost:?}");
        cost
    });
}

#[test]
fn waiters_of_a_lock_are_idle_and_need_few_requests_each() {
    for (name, acquire, _) in LOCKS {
        LISTS.check(&format!("waiters of a {name}"), 8, async |meter, count| {
            let holder = acquire(&meter.other).await;
            let clients = meter.clients(count).await;
            let job = async {
                let turn = |client| spawn(acquire(client).then(Guard::release));
                let turns: Vec<_> = clients.iter().map(turn).collect();
                assert_eq!(meter.idle_minute().await.requests, 0, "{name}");
                holder.release().await.unwrap();
                for turn in turns {
                    turn.await.unwrap().unwrap();
                }
            };
            let cost = meter.measure(job).await;
            // After so long a wait, one of them is the `sync` that a guard needs.
            assert!(
                name == "Semaphore" || cost.requests == 6 * u64::from(count),
                "{name}: {cost:?}"
            );
            cost
        });
    }
}

/// Lets six clients request the lock at the same time, and hold it for five round trips. Checks the
/// round trips from each grant to the next.
fn assert_between_grants(acquire: Acquire, expected: u128) {
    simulate(async |meter| {
        // Creates the parents.
        acquire(&meter.other).await.release().await.unwrap();
        meter.round_trip.set(ROUND_TRIP);
        let clients = meter.clients(6).await;
        let turns = join_all(clients.iter().map(async |client| {
            let guard = acquire(client).await;
            let granted = meter.world.elapsed();
            sleep(5 * ROUND_TRIP).await;
            guard.release().await.unwrap();
            granted
        }));
        let mut grants = Vec::new();
        let cost = meter.measure(async { grants = turns.await }).await;
        grants.sort_unstable();
        let gaps: Vec<_> = grants.windows(2).map(|pair| round_trips(pair[1] - pair[0])).collect();
        assert_eq!(gaps, [expected; 5]);
        cost
    });
}

#[test]
fn lock_changes_hands_in_the_documented_round_trips() {
    for (name, acquire, trips) in LOCKS {
        assert_between_grants(acquire, 5 + trips);
        assert!(
            crate::documented(name, "round trips (requests)")
                .contains(&format!("hand-over {trips}"))
        );
    }
}

#[test]
fn semaphore_with_free_permits_grants_one_in_every_two_round_trips() {
    assert_between_grants(
        |client| Semaphore::new(client, PATH, 10).acquire().map(Result::unwrap).boxed(),
        2,
    );
}

#[test]
fn waiters_of_a_barrier_and_a_latch_are_idle_and_cost_linearly() {
    LINEAR.check("waiters of a barrier and a latch", 5, async |meter, count| {
        let latch = |client| CountdownLatch::new(client, "/home/latch", 1).unwrap();
        let barrier = Barrier::new(&meter.other, PATH);
        barrier.close().await.unwrap();
        let clients = meter.clients(count).await;
        let waits = join_all(clients.iter().map(async |client| {
            Barrier::new(client, PATH).wait().await.unwrap();
            latch(client).wait().await.unwrap();
        }));
        let open = async {
            assert_eq!(meter.idle_minute().await.requests, 0);
            barrier.open().await.unwrap();
            assert_eq!(meter.idle_minute().await.requests, 0);
            latch(&meter.other).count_down().await.unwrap();
        };
        meter.measure(async { tokio::join!(waits, open) }).await
    });
}

#[test]
fn members_of_a_double_barrier_need_few_requests_each() {
    for gap in [std::time::Duration::ZERO, ROUND_TRIP] {
        LISTS.check(
            &format!("members of a double barrier, {gap:?} apart"),
            8,
            async |meter, count| {
                let clients = meter.clients(count).await;
                let steps = clients.iter().zip(0..).map(async |(client, nth)| {
                    sleep(nth * gap).await;
                    let inside =
                        DoubleBarrier::new(client, PATH, count).unwrap().enter().await.unwrap();
                    sleep(nth * gap).await;
                    inside.leave().await.unwrap();
                });
                meter.measure(join_all(steps)).await
            },
        );
    }
}

/// Each addition forces all clients that are adding at the same time to read again.
#[test]
fn clients_that_add_at_the_same_time_need_at_most_20_requests_each() {
    let count = scaled(200).min(1_000);
    let cost = simulate(async |meter| {
        meter.round_trip.set(std::time::Duration::ZERO);
        let clients = meter.clients(count).await;
        let add = async |client| Counter::<i64>::new(client, PATH).add(1).await.unwrap();
        let job = async {
            let mut sums = join_all(clients.iter().map(add)).await;
            sums.sort_unstable();
            assert!(sums.into_iter().eq(1..=count.into()));
            sleep(ROUND_TRIP).await;
            assert!(meter.server().ephemerals().await.values().all(Vec::is_empty));
        };
        meter.measure(job).await
    });
    println!("{count} clients of a counter: {cost:?}");
    assert!(cost.requests <= 20 * u64::from(count), "{cost:?}");
}
