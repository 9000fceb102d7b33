//! When a periodic job is due, and how its attempts end.

use std::future::{pending, ready};
use std::time::{Duration, UNIX_EPOCH};

use znode::__private::ClientInternals;
use znode::__private::task::wall_clock;
use znode_recipes::PeriodicJob;
use znode_tests::support::{spawn, with_wall_clock};

use super::{Scene, pass};

const DUE: &str = "znode_job_due_timestamp_seconds{path=/job}";
const HOUR: Duration = Duration::from_secs(3600);

/// Starts an hourly job with a timeout of ten minutes. Returns when its first period is due.
async fn start<F>(scene: &Scene, work: fn() -> F) -> i64
where
    F: Future<Output = Result<(), &'static str>> + Send + 'static,
{
    let (client, _) = scene.connect().await;
    let job = PeriodicJob::new(&client, "/job", |time| time + HOUR, HOUR / 6);
    // The host's clock has to follow the paused one, as the server's does.
    let now = wall_clock();
    spawn(with_wall_clock((now, client.runtime().now()), job.run(move |_, _| work())));
    pass(1).await;

    let due = scene.metrics.value(DUE);
    let expected = (now + HOUR).duration_since(UNIX_EPOCH).unwrap().as_secs();
    assert!(due.unsigned_abs().abs_diff(expected) <= 60, "{due}, not {expected}");
    due
}

fn attempts(scene: &Scene, outcome: &str) -> i64 {
    scene.metrics.value(&format!("znode_job_attempts_total{{path=/job,outcome={outcome}}}"))
}

#[tokio::test(start_paused = true)]
async fn healthy_job_is_due_in_the_future_and_shows_neither_a_leader_nor_a_waiter() {
    let scene = Scene::start().await;
    let work = || async {
        pass(300).await;
        Ok(())
    };
    let due = start(&scene, work).await;
    start(&scene, work).await;

    // One instance works, and the other one has waited for over a minute.
    pass(3600 + 200).await;
    assert_eq!((scene.metrics.value(DUE), scene.metrics.sum("znode_lock")), (due, 0));
    pass(200).await;
    assert_eq!((scene.metrics.value(DUE), attempts(&scene, "done")), (due + 3600, 1));
    assert_eq!(scene.metrics.value("znode_job_timeout_seconds{path=/job}"), 600);
    assert_eq!(scene.metrics.names("znode_leader"), [""; 0]);

    let [line] = &scene.lines("")[..] else { panic!("{}", scene.log.text()) };
    assert!(line.starts_with("INFO") && line.contains("a job has finished a period"), "{line}");
}

#[tokio::test(start_paused = true)]
async fn failing_job_stays_due_and_counts_a_failure_in_each_minute() {
    let scene = Scene::start().await;
    let due = start(&scene, || ready(Err("the database is down"))).await;
    pass(3600).await;

    for _ in 0..10 {
        let before = attempts(&scene, "error");
        pass(61).await;
        assert!(attempts(&scene, "error") > before);
    }
    assert_eq!((scene.metrics.value(DUE), attempts(&scene, "done")), (due, 0));
    let line = &scene.lines("an attempt of a job has failed")[0];
    assert!(line.starts_with("WARN") && line.contains("error=the database is down"), "{line}");
}

#[tokio::test(start_paused = true)]
async fn hanging_job_stays_due_and_counts_its_timeouts() {
    let scene = Scene::start().await;
    let due = start(&scene, pending).await;
    pass(3600 + 700).await;
    assert_eq!((scene.metrics.value(DUE), attempts(&scene, "timeout")), (due, 1));
    assert_eq!(scene.lines("exceeded its timeout of 600s").len(), 1);
}
