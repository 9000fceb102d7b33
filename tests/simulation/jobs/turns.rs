//! An instance whose attempt has failed passes its turn at later periods.

use std::future::pending;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::sleep;
use znode_tests::support::{run_one_period, spawn};

use super::{TIMEOUT, simulate, succeed};
use crate::SECOND;

#[test]
fn hanging_instances_cost_a_frequent_job_only_one_timeout_each() {
    for (hanging, healthy) in [(1, 2), (4, 1)] {
        simulate(async |scene| {
            let period = TIMEOUT / 5;
            for _ in 0..hanging {
                let work = scene.recorded(|_, _| pending().boxed());
                spawn(scene.job_with_period(period).await.run(work));
            }
            // A hanging instance has begun the first period when the healthy ones start.
            scene.until(5).await;
            for _ in 0..healthy {
                spawn(scene.job_with_period(period).await.run(scene.recorded(succeed)));
            }
            scene.until(202).await;

            let runs = scene.runs();
            assert_eq!(runs.last(), Some(&(196..200, 200)), "{runs:?}");
            assert_eq!(runs.len(), 50 + hanging, "{runs:?}");
        });
    }
}

#[test]
fn instance_passes_until_its_next_success_or_for_a_hundred_times_its_failed_attempt() {
    // The next period is due about 99 s after the failure.
    for (fails_after, next_run) in [(Duration::from_millis(1100), 201), (SECOND * 9 / 10, 200)] {
        simulate(async |scene| {
            let work = scene.recorded(move |nth, term| match nth {
                // virtual: the clock is paused
                1 => sleep(fails_after).map(|()| Err("on purpose")).boxed(),
                _ => succeed(nth, term),
            });
            spawn(scene.job().await.run(work));

            // Another instance repeats the period, and leaves.
            let other = scene.job().await;
            scene.until(100).await;
            sleep(SECOND / 2).await; // virtual: the clock is paused
            run_one_period(&other).await.unwrap();

            scene.until(350).await;
            assert_eq!(scene.runs(), [(0..100, 100), (100..200, next_run), (200..300, 300)]);
        });
    }
}

#[test]
fn success_of_an_instance_ends_its_passing() {
    simulate(async |scene| {
        let work = |nth, term| if nth == 1 { pending().boxed() } else { succeed(nth, term) };
        scene.start(work).await;
        scene.until(250).await;

        // It does not pass at the period that it has failed, either.
        let runs = scene.runs();
        assert!(matches!(runs[1], (_, 120 | 121)), "{runs:?}");
        assert_eq!(runs[2..], [(100..200, 200)]);
    });
}
