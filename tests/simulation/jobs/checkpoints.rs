//! What running instances do with a checkpoint that an operator has changed.

use futures::FutureExt;
use znode::{Acl, ConnectOptions, Perms, Supervisor, Version};
use znode_recipes::{PeriodicJob, RecipeError, RecipeErrorKind};
use znode_tests::support::{Capture, Task, spawn};

use super::{CHECKPOINT, JOB, PERIOD, Scene, TIMEOUT, simulate, succeed};

async fn start_supervised(scene: &Scene) -> Task<RecipeError> {
    let options = scene.world.linked(ConnectOptions::new());
    let servers = scene.world.cluster().connect_string();
    let supervisor = Supervisor::connect(options, &servers).await.unwrap();
    let job = PeriodicJob::supervised(&supervisor, JOB, |time| time + PERIOD, TIMEOUT);
    spawn(job.run(scene.recorded(succeed)).map(Result::unwrap_err))
}

async fn set_checkpoint(scene: &Scene, data: &str) {
    scene.client.set_data(CHECKPOINT, data, Version::ANY).await.unwrap();
}

fn warnings(log: &Capture, message: &str) -> Vec<String> {
    let text = log.text();
    let lines = text.lines().filter(|line| line.starts_with("WARN") && line.contains(message));
    lines.map(str::to_owned).collect()
}

#[test]
fn time_with_an_offset_is_read_and_the_next_checkpoint_is_written_in_utc() {
    simulate(async |scene| {
        assert_eq!(scene.iso(10), "2023-11-14T22:13:30.000Z");
        scene.create_checkpoint("2023-11-15 03:43:30+05:30").await;
        scene.start(succeed).await;
        scene.until(150).await;

        assert_eq!(scene.runs(), [(10..110, 110)]);
        assert_eq!(scene.checkpoint().await, "2023-11-14T22:15:10.000Z");
    });
}

#[test]
fn running_supervised_instances_log_a_typo_and_continue_once_it_is_corrected() {
    for (typo, advice) in [
        ("2023-11-14T22:15:00", "such as 2026-03-01T00:00:00Z"),
        // This is a time, but the schedule has none after it.
        ("9999-12-31T23:59:59Z", "before the year 10000"),
    ] {
        simulate(async |scene| {
            let (log, _capturing) = Capture::start();
            for _ in 0..2 {
                start_supervised(&scene).await;
            }
            scene.until(150).await;
            set_checkpoint(&scene, typo).await;

            scene.until(330).await;
            assert_eq!(scene.checkpoint().await, typo);
            let lines = warnings(&log, "cannot use the checkpoint of a job");
            assert!(lines.len() == 2 && lines[0].contains(advice), "{lines:?}");

            set_checkpoint(&scene, &scene.iso(200)).await;
            scene.until(350).await;
            assert_eq!(scene.runs(), [(0..100, 100), (200..300, 330)]);
        });
    }
}

#[test]
fn typo_ends_an_instance_that_is_not_supervised() {
    simulate(async |scene| {
        let plain = scene.start(succeed).await;
        scene.until(50).await;
        set_checkpoint(&scene, "tomorrow").await;
        assert_eq!(plain.await.unwrap().kind(), RecipeErrorKind::Foreign);
    });
}

#[test]
fn begun_period_does_not_run_while_its_success_could_not_be_recorded() {
    simulate(async |scene| {
        scene.create_checkpoint(&format!("{}/{}", scene.iso(0), scene.iso(10))).await;
        let set_acl = async |perms| {
            let acl = [Acl::new(perms, "world", "anyone").unwrap()];
            scene.client.set_acl(CHECKPOINT, &acl, Version::ANY).await.unwrap();
        };
        set_acl(Perms::READ | Perms::ADMIN).await;
        start_supervised(&scene).await;
        scene.until(40).await;
        assert_eq!(scene.runs(), []);

        set_acl(Perms::ALL).await;
        scene.until(105).await;
        assert_eq!(scene.runs().len(), 1);
        assert_eq!(scene.checkpoint().await, scene.iso(10));
    });
}

#[test]
fn checkpoint_in_the_future_and_a_deleted_one_are_each_logged_once() {
    const FUTURE: &str = "the checkpoint of a job lies in the future";
    const DELETED: &str = "the checkpoint of a job was deleted";

    simulate(async |scene| {
        let (log, _capturing) = Capture::start();
        scene.start(succeed).await;
        scene.until(150).await;
        // Clocks may differ by this much.
        set_checkpoint(&scene, &scene.iso(200)).await;
        scene.until(160).await;
        assert_eq!(warnings(&log, "checkpoint"), [""; 0]);

        let far = scene.iso(1_000_000);
        set_checkpoint(&scene, &far).await;
        scene.until(300).await;
        set_checkpoint(&scene, &format!("{}/{far}", scene.iso(100))).await;
        scene.until(450).await;
        let lines = warnings(&log, FUTURE);
        assert!(lines.len() == 2 && lines.iter().all(|line| line.contains(&far)), "{lines:?}");

        scene.client.delete(CHECKPOINT, Version::ANY).await.unwrap();
        scene.until(600).await;
        let lines = warnings(&log, DELETED);
        assert!(lines.len() == 1 && lines[0].contains(&far), "{lines:?}");
        assert_eq!(scene.runs(), [(0..100, 100), (450..550, 550)]);
    });
}
