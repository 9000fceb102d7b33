//! Clients that change one number at the same time take turns.
#![allow(clippy::disallowed_methods, reason = "the clock is a paused one")]

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use znode::{Acl, Client, CreateMode, Outcome, Perms, Version};
use znode_recipes::{Counter, Mutex, RecipeErrorKind};
use znode_testing::{ClusterSpec, Fault, Simulation, World};

use super::{COUNTER, counter};

const SECOND: Duration = Duration::from_secs(1);
/// The delay of a link in each direction.
const NEAR: Duration = Duration::from_millis(10);
const FAR: Duration = Duration::from_millis(100);

fn simulation() -> Simulation {
    Simulation::new(1).without_sockets().cluster(ClusterSpec::new(1))
}

async fn connect<const N: usize>(world: &World, delays: [Duration; N]) -> [Client; N] {
    let mut clients = Vec::new();
    for (number, delay) in delays.into_iter().enumerate() {
        clients.push(world.connect().await.unwrap());
        world.apply(Fault::SlowLink(number, delay)).await;
    }
    clients.try_into().unwrap()
}

/// Lets tasks add to a counter without a pause for some time. Returns the sums that they have got.
async fn add_for(time: Duration, tasks: usize, counter: &Counter<i64>) -> Vec<i64> {
    let end = Instant::now() + time;
    let task = async |_| {
        let mut sums = Vec::new();
        while Instant::now() < end {
            sums.push(counter.add(1).await.unwrap());
        }
        sums
    };
    join_all((0..tasks).map(task)).await.concat()
}

/// Lets a handle for each client add for ten seconds. Checks the sums, and returns their numbers.
async fn shares(clients: &[Client], tasks: usize) -> Vec<usize> {
    let before = counter(&clients[0]).add(0).await.unwrap();
    let add = async |client| add_for(10 * SECOND, tasks, &counter(client)).await;
    let sums = join_all(clients.iter().map(add)).await;
    let mut all = sums.concat();
    all.sort_unstable();
    assert!(all.iter().zip(1..).all(|(sum, nth)| *sum == before + nth));
    sums.iter().map(Vec::len).collect()
}

#[track_caller]
fn assert_fair(shares: &[usize], total_min: usize) {
    let total: usize = shares.iter().sum();
    assert!(total >= total_min, "{shares:?}");
    assert!(shares.iter().all(|share| share * shares.len() * 10 >= total * 8), "{shares:?}");
}

async fn turns(client: &Client) -> BTreeSet<String> {
    let children = client.get_children(COUNTER).await.unwrap();
    children.into_iter().filter(|name| name.contains("-turn-")).collect()
}

/// Ten seconds are 500 round trips, and a client that reads before each write needs two of them.
#[test]
fn busy_clients_get_equal_shares_and_need_less_than_two_round_trips_for_a_write() {
    for tasks in [1, 20] {
        simulation().run(|world| async move {
            let clients = connect(&world, [NEAR; 5]).await;
            assert_fair(&shares(&clients, tasks).await, 250 * tasks);
            assert_eq!(turns(&clients[0]).await, BTreeSet::new());
        });
    }
}

#[test]
fn far_client_gets_its_turn_beside_a_busy_near_one() {
    simulation().run(|world| async move {
        let [near, far] = connect(&world, [NEAR, FAR]).await.map(|it| counter(&it));
        let changing = async {
            far.add(1_000_000).await.unwrap();
            far.update(|it| Some(it + 1_000_000)).await.unwrap();
        };
        let changing = timeout(8 * SECOND, changing);
        let (sums, changed) = tokio::join!(add_for(10 * SECOND, 1, &near), changing);
        changed.unwrap();
        assert_eq!(near.get().await.unwrap() - 2_000_000, i64::try_from(sums.len()).unwrap());
    });
}

/// The near client takes no turns, and writes between each read and each write of the far client.
#[test]
fn changes_of_a_far_client_end_although_another_library_always_wins() {
    simulation().run(|world| async move {
        let [far, near] = connect(&world, [FAR, Duration::ZERO]).await;
        let far = counter(&far);
        far.set(0).await.unwrap();
        let writing = async {
            for number in 1..i64::MAX {
                near.set_data(COUNTER, number.to_be_bytes(), Version::ANY).await.unwrap();
                sleep(FAR).await; // virtual: the clock is paused
            }
        };
        let changing = async {
            for added in join_all([far.add(-1_000_000), far.add(-1_000_000)]).await {
                let error = added.unwrap_err();
                assert_eq!(error.kind(), RecipeErrorKind::Conflict);
                assert_ne!(error.outcome(), Outcome::Unknown);
            }
            assert!(far.set(0).await.unwrap() > 0, "`set` returns what it replaces");
        };
        tokio::select! {
            biased;
            () = writing => {}
            changed = timeout(90 * SECOND, changing) => changed.unwrap(),
        }
    });
}

#[test]
fn turn_of_a_crashed_client_delays_the_others_only_once() {
    simulation().run(|world| async move {
        let clients = connect(&world, [NEAR; 3]).await;
        counter(&clients[2]).set(0).await.unwrap();
        let turn = format!("{COUNTER}/crashed-turn-");
        clients[2].create(&turn, "", CreateMode::EphemeralSequential).await.unwrap();
        assert_fair(&shares(&clients[..2], 1).await, 250);
    });
}

#[test]
fn sum_is_exact_while_another_client_deletes_turns() {
    simulation().run(|world| async move {
        let [operator, clients @ ..] = connect(&world, [Duration::ZERO, NEAR, NEAR, NEAR]).await;
        counter(&operator).set(0).await.unwrap();
        let deleting = async {
            let mut deleted = 0;
            for _ in 0..50 {
                for name in turns(&operator).await {
                    let deletion = operator.delete(&format!("{COUNTER}/{name}"), Version::ANY);
                    deleted += usize::from(deletion.await.is_ok());
                }
                sleep(FAR).await; // virtual: the clock is paused
            }
            deleted
        };
        let (shares, deleted) = tokio::join!(shares(&clients, 2), deleting);
        assert!(deleted > 10 && shares.iter().all(|share| *share > 50), "{deleted} {shares:?}");
    });
}

#[test]
fn clients_that_may_create_no_turn_continue_without_one() {
    simulation().run(|world| async move {
        let clients = connect(&world, [NEAR; 2]).await;
        let counters = clients.each_ref().map(counter);
        for counter in &counters {
            counter.set(0).await.unwrap();
        }
        let acl =
            [Acl::new(Perms::READ | Perms::WRITE | Perms::DELETE, "world", "anyone").unwrap()];
        clients[0].set_acl(COUNTER, &acl, Version::ANY).await.unwrap();
        let sums = join_all(counters.iter().map(|it| add_for(2 * SECOND, 1, it))).await.concat();
        assert_eq!(counters[0].add(0).await.unwrap(), i64::try_from(sums.len()).unwrap());
    });
}

#[test]
fn lock_on_the_path_of_a_counter_ignores_its_turns() {
    simulation().run(|world| async move {
        let clients = connect(&world, [NEAR; 3]).await;
        let locking = async {
            sleep(SECOND).await; // virtual: the clock is paused
            assert!(!turns(&clients[0]).await.is_empty());
            drop(Mutex::new(&clients[0], COUNTER).try_lock().await.unwrap());
        };
        tokio::join!(shares(&clients, 1), locking);
    });
}

#[test]
fn addition_takes_one_round_trip_again_after_the_competition() {
    simulation().run(|world| async move {
        let counters = connect(&world, [NEAR; 2]).await.map(|it| counter(&it));
        join_all(counters.iter().map(|it| add_for(SECOND, 1, it))).await;
        add_for(SECOND, 1, &counters[0]).await;
        assert_eq!(add_for(SECOND, 1, &counters[0]).await.len(), 50);
    });
}

#[test]
fn node_can_be_deleted_directly_after_competing_handles_are_dropped() {
    simulation().run(|world| async move {
        let [client] = connect(&world, [NEAR]).await;
        for count in 1..=8 {
            let add = async |_| counter(&client).add(1).await.unwrap();
            join_all((0..count).map(add)).await;
            client.delete(COUNTER, Version::ANY).await.unwrap();
        }
    });
}

#[test]
fn handle_that_is_dropped_while_it_waits_for_a_turn_leaves_no_child() {
    simulation().run(|world| async move {
        let [ours, theirs] = connect(&world, [NEAR, Duration::ZERO]).await;
        let counter = counter(&ours);
        counter.set(0).await.unwrap();
        let turn = format!("{COUNTER}/other-turn-");
        let turn = theirs.create(&turn, "", CreateMode::EphemeralSequential).await.unwrap();
        // The handle notices the turn in these additions, and then waits behind it.
        timeout(SECOND / 2, add_for(SECOND, 1, &counter)).await.unwrap_err();
        assert_eq!(turns(&theirs).await.len(), 2);

        drop(counter);
        let children = ours.get_children(COUNTER).await.unwrap();
        assert!(matches!(&children[..], [name] if turn.path.ends_with(name)), "{children:?}");
    });
}

async fn create_turns(client: &Client, count: usize) {
    let prefix = format!("{COUNTER}/crashed-turn-");
    for _ in 0..count {
        client.create(&prefix, "", CreateMode::EphemeralSequential).await.unwrap();
    }
}

#[test]
fn delays_for_the_turns_of_many_crashed_clients_do_not_add_up() {
    simulation().run(|world| async move {
        let [ours, crashed] = connect(&world, [NEAR, Duration::ZERO]).await;
        let counter = counter(&ours);
        counter.set(0).await.unwrap();
        create_turns(&crashed, 20).await;
        timeout(5 * SECOND, add_for(SECOND, 1, &counter)).await.unwrap();
    });
}

/// The turns below the new node have lower numbers than the near client's last one.
#[test]
fn far_client_gets_its_turn_after_the_node_was_recreated() {
    simulation().run(|world| async move {
        let [near, far, operator] = connect(&world, [NEAR, FAR, Duration::ZERO]).await;
        let (near, far) = (counter(&near), counter(&far));
        near.set(0).await.unwrap();
        create_turns(&operator, 20).await;
        add_for(SECOND, 1, &near).await;
        sleep(2 * SECOND).await; // virtual: the clock is paused
        operator.delete_all(COUNTER).await.unwrap();

        tokio::select! {
            biased;
            _ = add_for(8 * SECOND, 1, &near) => panic!("the far client has had no turn"),
            added = far.add(1) => assert!(added.unwrap() > 1),
        }
    });
}
