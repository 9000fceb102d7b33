//! What the manual says about bad replicas, where a share of the work cannot show it.

use std::cell::Cell;
use std::ops::ControlFlow;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use znode::{Client, ConnectOptions, Parents};
use znode_recipes::{ColdStandby, Queue, Semaphore};
use znode_testing::{Simulation, World};

use crate::SECOND;

fn run(test: impl AsyncFn(World, Client)) {
    Simulation::new(1).like_apache().without_sockets().run(async |world| {
        let client = world.connect().await.unwrap();
        test(world, client).await;
    });
}

#[test]
fn one_dead_waiter_leaves_all_permits_unused_for_a_session_timeout() {
    run(async |world, client| {
        let semaphore = Semaphore::new(&client, "/permits", 3);
        let all = semaphore.acquire_many(3).await.unwrap();
        let waiter = world.program(|servers| async move {
            let client = ConnectOptions::new().for_service().connect(&servers).await.unwrap();
            Semaphore::new(&client, "/permits", 3).acquire().await.map(drop)
        });
        sleep(SECOND).await;
        waiter.kill();

        all.release().await.unwrap();
        assert!(semaphore.acquire_within(1, 25 * SECOND).await.is_err());
        let _all = semaphore.acquire_within(3, 10 * SECOND).await.unwrap();
    });
}

#[test]
fn worker_that_fails_at_once_makes_dead_letters_of_a_backlog() {
    run(async |world, client| {
        let failed = Queue::new(&client, "/failed");
        let open = async || {
            Queue::new(&world.connect().await.unwrap(), "/queue").with_dead_letters(&failed, 20)
        };
        let (healthy, bad) = (open().await, open().await);
        healthy.put_all(["good"; 10]).await.unwrap();

        let work = async |queue: &Queue, fails: bool| {
            loop {
                let item = queue.take().await.unwrap();
                if fails {
                    item.nack().await.unwrap();
                } else {
                    sleep(120 * SECOND).await;
                    item.ack().await.unwrap();
                }
            }
        };
        let workers = join_all([work(&healthy, false), work(&bad, true)]);
        assert!(timeout(570 * SECOND, workers).await.is_err());
        assert!(failed.item_count().await.unwrap() > 0);
    });
}

#[test]
fn cold_standby_repeats_failing_work_without_a_pause() {
    run(async |_, client| {
        client.ensure_path("/jobs/one", Parents::Persistent).await.unwrap();
        let attempts = Cell::new(0);
        let fail = |_| async {
            attempts.set(attempts.get() + 1);
            ControlFlow::<()>::Continue(())
        };

        assert!(timeout(SECOND, ColdStandby::new(&client, "/jobs").run(fail)).await.is_err());
        assert!(attempts.get() > 10, "{attempts:?}");
    });
}
