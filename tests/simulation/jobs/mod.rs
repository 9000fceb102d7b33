//! Periodic jobs in virtual time: periods, failures, clocks and the checkpoint.

mod checkpoints;
mod faults;
mod turns;

use std::future::pending;
use std::ops::{ControlFlow, Range};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::sleep;
use znode::__private::task::wall_clock;
use znode::{Client, ConnectOptions, CreateMode, Parents, Supervisor, Version, Zxid};
use znode_recipes::{LeaderSelector, LockOptions, PeriodicJob, RecipeError, RecipeErrorKind, Term};
use znode_testing::{ClusterSpec, Fault, InstanceSpec, Simulation, World};
use znode_tests::support::{Capture, Task, run_one_period, spawn, with_wall_clock};

use crate::{SECOND, now};

const JOB: &str = "/job";
const CHECKPOINT: &str = "/job/checkpoint";
const PERIOD: Duration = Duration::from_secs(100);
const TIMEOUT: Duration = Duration::from_secs(20);
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

type Work = BoxFuture<'static, Result<(), &'static str>>;

/// A server, and the attempts of all instances. Times are seconds since the start of the run.
#[derive(Clone)]
struct Scene {
    world: World,
    client: Client,
    began: SystemTime,
    attempts: Arc<Mutex<Vec<Attempt>>>,
}

#[derive(Debug, Clone)]
struct Attempt {
    period: Range<u64>,
    at: u64,
    epoch: Zxid,
}

fn simulate(test: impl AsyncFn(Scene)) {
    let spec = ClusterSpec::new(1).each(InstanceSpec::new().tick(2 * SECOND));
    let simulation = Simulation::new(1).without_sockets().cluster(spec).time_limit(20 * PERIOD);
    simulation.run(|world| {
        let test = &test;
        async move {
            let began = wall_clock() - world.elapsed();
            let client = world.connect().await.unwrap();
            test(Scene { world, client, began, attempts: Arc::default() }).await;
        }
    });
}

impl Scene {
    /// Returns the job, for a new client.
    async fn job(&self) -> PeriodicJob {
        self.job_with_period(PERIOD).await
    }

    async fn job_with_period(&self, period: Duration) -> PeriodicJob {
        let client = self.world.connect().await.unwrap();
        PeriodicJob::new(&client, JOB, move |time| time + period, TIMEOUT)
    }

    /// Returns work that records each attempt, and passes its number to `work`.
    fn recorded<W: Fn(usize, Term) -> Work>(
        &self,
        work: W,
    ) -> impl Fn(Range<SystemTime>, Term) -> Work + use<W> {
        let scene = self.clone();
        move |period, term| {
            let period = scene.seconds(period.start)..scene.seconds(period.end);
            let at = scene.world.elapsed().as_secs();
            scene.attempts.lock().unwrap().push(Attempt { period, at, epoch: term.epoch() });
            work(scene.attempts().len(), term)
        }
    }

    async fn start(&self, work: fn(usize, Term) -> Work) -> Task<RecipeError> {
        let running = self.job().await.run(self.recorded(work));
        spawn(running.map(Result::unwrap_err))
    }

    /// Starts an instance whose clock shows `time` now.
    async fn start_with_clock(&self, time: SystemTime) {
        spawn(with_wall_clock((time, now()), self.job().await.run(self.recorded(succeed))));
    }

    async fn until(&self, seconds: u32) {
        sleep(seconds * SECOND - self.world.elapsed()).await; // virtual: the clock is paused
    }

    fn seconds(&self, time: SystemTime) -> u64 {
        time.duration_since(self.began).unwrap().as_secs()
    }

    fn iso(&self, seconds: u32) -> String {
        iso(self.began + seconds * SECOND)
    }

    fn attempts(&self) -> Vec<Attempt> {
        self.attempts.lock().unwrap().clone()
    }

    /// Returns the period of each attempt, and when the attempt began.
    fn runs(&self) -> Vec<(Range<u64>, u64)> {
        self.attempts().into_iter().map(|attempt| (attempt.period, attempt.at)).collect()
    }

    async fn checkpoint(&self) -> String {
        String::from_utf8(self.client.get_data(CHECKPOINT).await.unwrap().0.to_vec()).unwrap()
    }

    async fn create_checkpoint(&self, data: &str) {
        self.client.ensure_path(JOB, Parents::Persistent).await.unwrap();
        self.client.create(CHECKPOINT, data, CreateMode::Persistent).await.unwrap();
    }
}

pub(crate) fn iso(time: SystemTime) -> String {
    format!("{:.3}", jiff::Timestamp::try_from(time).unwrap())
}

fn succeed(_: usize, _: Term) -> Work {
    async { Ok(()) }.boxed()
}

fn fail(_: usize, _: Term) -> Work {
    async { Err("on purpose") }.boxed()
}

fn take_ten_seconds(_: usize, _: Term) -> Work {
    sleep(10 * SECOND).map(Ok).boxed() // virtual: the clock is paused
}

#[test]
fn three_instances_run_each_period_once_at_its_end() {
    simulate(async |scene| {
        for _ in 0..3 {
            scene.start(take_ten_seconds).await;
        }
        scene.until(350).await;
        assert_eq!(scene.runs(), [(0..100, 100), (100..200, 200), (200..300, 300)]);
    });
}

#[test]
fn missed_periods_run_in_turn_oldest_first() {
    simulate(async |scene| {
        scene.create_checkpoint(&scene.iso(0)).await;
        scene.until(350).await;
        scene.start(take_ten_seconds).await;
        scene.until(399).await;
        assert_eq!(scene.runs(), [(0..100, 350), (100..200, 360), (200..300, 370)]);
    });
}

#[test]
fn failing_period_is_repeated_with_backoff_and_higher_tokens_and_blocks_later_ones() {
    simulate(async |scene| {
        scene.start(fail).await;
        scene.until(500).await;

        let attempts = scene.attempts();
        assert!((11..=20).contains(&attempts.len()), "{attempts:?}");
        for pair in attempts.windows(2) {
            assert_eq!(pair[1].period, 0..100);
            assert!(pair[1].epoch > pair[0].epoch && pair[1].at - pair[0].at <= 61, "{pair:?}");
        }
    });
}

#[test]
fn next_instance_repeats_a_failed_period_at_once_and_with_the_same_range() {
    simulate(async |scene| {
        scene.start(fail).await;
        scene.until(150).await;
        let before = scene.runs().len();

        spawn(scene.job_with_period(3 * PERIOD / 4).await.run(scene.recorded(succeed)));
        scene.until(151).await;
        assert_eq!(scene.runs()[before..], [(0..100, 150)]);
        // The new schedule applies to the next period.
        scene.until(180).await;
        assert_eq!(scene.runs()[before + 1..], [(100..175, 175)]);
    });
}

#[test]
fn backoff_of_one_period_does_not_delay_the_next() {
    simulate(async |scene| {
        scene.start(fail).await;
        scene.until(199).await;
        run_one_period(&scene.job().await).await.unwrap();
        scene.until(201).await;
        assert!(scene.runs().contains(&(100..200, 200)), "{:?}", scene.runs());
    });
}

#[test]
fn panic_and_timeout_fail_only_their_attempt() {
    simulate(async |scene| {
        let (log, _capturing) = Capture::start();
        let work = |nth, term| match nth {
            1 => panic!("in the closure"),
            2 => async move { panic!("in attempt {nth}") }.boxed(),
            3 => pending().boxed(),
            _ => succeed(nth, term),
        };
        scene.start(work).await;
        scene.until(190).await;

        let periods: Vec<_> = scene.runs().into_iter().map(|(period, _)| period).collect();
        assert_eq!(periods, [0..100, 0..100, 0..100, 0..100]);
        for cause in ["panicked: in the closure", "panicked: in attempt 2", "timeout of 20s"] {
            assert!(log.text().contains(cause), "{cause}");
        }
    });
}

#[test]
fn attempt_whose_lock_is_deleted_is_dropped_and_repeated() {
    simulate(async |scene| {
        scene.start(take_ten_seconds).await;
        scene.until(105).await;
        scene.world.apply(Fault::Delete("/job/instances".into())).await;
        scene.until(190).await;
        assert_eq!(scene.runs(), [(0..100, 100), (0..100, 105)]);
    });
}

#[test]
fn term_of_a_strict_attempt_keeps_the_lock_after_a_timeout_or_a_panic() {
    for panics in [false, true] {
        simulate(async |scene| {
            let kept = Arc::new(Mutex::new(Vec::new()));
            for _ in 0..2 {
                let kept = Arc::clone(&kept);
                // As work on a thread does, this keeps the term after its future was dropped.
                let work = scene.recorded(move |_, term| {
                    kept.lock().unwrap().push(term);
                    assert!(!panics, "on purpose");
                    pending().boxed()
                });
                spawn(scene.job().await.with_options(LockOptions::new().strict()).run(work));
            }

            scene.until(if panics { 101 } else { 121 }).await;
            assert_eq!(scene.runs().len(), 1);
            let term = kept.lock().unwrap().remove(0);
            assert!(term.state().is_lost());

            drop(term);
            sleep(SECOND / 10).await; // virtual: the clock is paused
            assert_eq!(scene.runs().len(), 2);
        });
    }
}

#[test]
fn stop_ends_a_wait_at_once_and_lets_an_attempt_finish() {
    simulate(async |scene| {
        let run_until = async |seconds| {
            let work = scene.recorded(|nth, term| {
                async move {
                    term.until_stopping().await;
                    take_ten_seconds(nth, term).await
                }
                .boxed()
            });
            scene.job().await.run_until(scene.until(seconds), work).await.unwrap();
            scene.world.elapsed().as_secs()
        };
        assert_eq!(run_until(50).await, 50);
        assert_eq!(run_until(105).await, 115);

        assert_eq!(scene.client.get_children("/job/instances").await.unwrap(), [""; 0]);
        assert_eq!(run_until(190).await, 190);
        assert_eq!(scene.runs(), [(0..100, 100)]);
    });
}

#[test]
fn only_a_supervised_job_continues_after_its_session() {
    simulate(async |scene| {
        let plain = scene.start(succeed).await;
        let options = scene.world.linked(ConnectOptions::new());
        let servers = scene.world.cluster().connect_string();
        let supervisor = Supervisor::connect(options, &servers).await.unwrap();
        let job = PeriodicJob::supervised(&supervisor, JOB, |time| time + PERIOD, TIMEOUT);
        let supervised = spawn(job.run(scene.recorded(succeed)));

        scene.until(10).await;
        scene.world.apply(Fault::Expire(1)).await;
        scene.world.apply(Fault::Expire(2)).await;
        assert!(plain.await.unwrap().is_session_over());
        assert!(scene.world.elapsed() < 20 * SECOND);

        scene.until(150).await;
        assert_eq!(scene.runs(), [(0..100, 100)]);
        supervisor.close().await.unwrap();
        assert!(supervised.await.unwrap().unwrap_err().is_session_over());
    });
}

#[test]
fn hosts_with_wrong_clocks_begin_no_first_period_and_run_none_early() {
    simulate(async |scene| {
        let (log, _capturing) = Capture::start();
        for time in [wall_clock() + YEAR, wall_clock() + YEAR, wall_clock() - YEAR] {
            scene.start_with_clock(time).await;
        }
        scene.until(100).await;
        assert_eq!(scene.client.exists(CHECKPOINT).await.unwrap(), None);
        assert!(log.text().contains("the clocks of this host and of ZooKeeper differ"));

        scene.create_checkpoint(&scene.iso(100)).await;
        let before = scene.client.last_zxid();
        scene.until(350).await;
        assert_eq!(scene.runs(), [(100..200, 200), (200..300, 300)]);
        // The hosts that are ahead do not wake each other.
        let writes = scene.world.cluster().server(1).zxid().await.0 - before.0;
        assert!(writes < 100, "{writes}");
    });
}

#[test]
fn servers_that_are_ahead_run_nothing_early_and_those_that_are_behind_delay_the_job() {
    simulate(async |scene| {
        let year = i64::try_from(YEAR.as_millis()).unwrap();
        scene.start(succeed).await;
        scene.until(10).await;
        scene.world.apply(Fault::SetClock(1, year)).await;
        scene.until(150).await;
        scene.world.apply(Fault::SetClock(1, -year - 30_000)).await;
        scene.until(250).await;
        assert_eq!(scene.runs(), [(0..100, 100), (100..200, 230)]);
    });
}

#[test]
fn attempt_begins_at_the_earlier_clock_and_a_leaders_term_at_that_of_its_host() {
    for (host_ahead, servers_ahead_ms) in [(90 * SECOND, 0), (Duration::ZERO, 90_000)] {
        simulate(async |scene| {
            scene.create_checkpoint(&scene.iso(0)).await;
            scene.world.apply(Fault::SetClock(1, servers_ahead_ms)).await;
            scene.until(150).await;
            let clock = (wall_clock() + host_ahead, now());

            let scene = &scene;
            let job = scene.job().await;
            let began = &Mutex::new(Vec::new());
            let record = async |term: Term| {
                sleep(10 * SECOND).await; // virtual: the clock is paused
                began.lock().unwrap().push(scene.seconds(term.began_at()));
            };
            let work = |_, term| record(term).map(Ok::<_, &str>);
            with_wall_clock(clock, job.run_until(scene.until(155), work)).await.unwrap();

            let selector = LeaderSelector::new(&scene.client, "/leader");
            let leading = selector.run(|term| record(term).map(ControlFlow::Break));
            with_wall_clock(clock, leading).await.unwrap();
            assert_eq!(*began.lock().unwrap(), [150, 160 + host_ahead.as_secs()]);
        });
    }
}

#[test]
fn checkpoint_is_stored_as_uncompressed_text() {
    simulate(async |scene| {
        scene.create_checkpoint("2001-02-28T00:00:00.000Z").await;
        // The due time is rounded up to a millisecond.
        let schedule = |time| time + Duration::new(24 * 3600, 1);
        let job = PeriodicJob::new(&scene.client.with_compression(), JOB, schedule, TIMEOUT);

        let scene = &scene;
        let work = |period: Range<SystemTime>, _| async move {
            assert_eq!(period.start, UNIX_EPOCH + Duration::from_secs(983_318_400));
            let during = scene.checkpoint().await;
            assert_eq!(during, "2001-02-28T00:00:00.000Z/2001-03-01T00:00:00.001Z");
            sleep(10 * SECOND).await; // virtual: the clock is paused
            Ok::<_, &str>(())
        };
        job.run_until(scene.until(5), work).await.unwrap();
        assert_eq!(scene.checkpoint().await, "2001-03-01T00:00:00.001Z");
    });
}

#[test]
fn operator_can_repeat_and_skip_periods_while_the_instances_run() {
    simulate(async |scene| {
        let set = |seconds| scene.client.set_data(CHECKPOINT, scene.iso(seconds), Version::ANY);
        scene.start(take_ten_seconds).await;
        scene.until(150).await;
        set(20).await.unwrap();

        // The running attempt does not overwrite this.
        scene.until(155).await;
        set(140).await.unwrap();

        scene.until(260).await;
        scene.client.delete(CHECKPOINT, Version::ANY).await.unwrap();
        scene.until(380).await;
        let expected = [(0..100, 100), (20..120, 150), (140..240, 240), (260..360, 360)];
        assert_eq!(scene.runs(), expected);
    });
}

#[test]
fn unreadable_checkpoint_is_an_error_that_names_the_node_and_the_remedy_and_is_kept() {
    simulate(async |scene| {
        let servers = scene.world.cluster().connect_string();
        let supervisor = Supervisor::connect(ConnectOptions::new(), &servers).await.unwrap();
        let supervised = PeriodicJob::supervised(&supervisor, JOB, |time| time + PERIOD, TIMEOUT);
        scene.create_checkpoint("").await;

        for data in ["", "row 17", "2001-02-30T00:00:00Z"] {
            let written = scene.client.set_data(CHECKPOINT, data, Version::ANY).await.unwrap();
            for job in [&scene.job().await, &supervised] {
                let error = run_one_period(job).await.unwrap_err();
                assert_eq!((error.kind(), error.path()), (RecipeErrorKind::Foreign, CHECKPOINT));
                let text = error.to_string();
                assert!(text.contains(CHECKPOINT) && text.contains("set it to the time"), "{text}");
            }
            assert_eq!(scene.client.exists(CHECKPOINT).await.unwrap(), Some(written));
        }
    });
}

#[test]
fn invalid_arguments_are_errors() {
    use RecipeErrorKind::{InvalidArgument, InvalidPath};
    type Schedule = fn(SystemTime) -> SystemTime;

    simulate(async |scene| {
        let valid: Schedule = |time| time + PERIOD;
        for (path, schedule, timeout, kind, text) in [
            ("job", valid, TIMEOUT, InvalidPath, "job"),
            ("/job/", valid, TIMEOUT, InvalidPath, "/job/"),
            (JOB, valid, Duration::ZERO, InvalidArgument, "timeout"),
            (JOB, |time| time, TIMEOUT, InvalidArgument, "expected a later time"),
            (JOB, |_| UNIX_EPOCH - YEAR, TIMEOUT, InvalidArgument, "expected a later time"),
            (JOB, |time| time + 10_000 * YEAR, TIMEOUT, InvalidArgument, "before the year 10000"),
        ] {
            let job = PeriodicJob::new(&scene.client, path, schedule, timeout);
            let error = run_one_period(&job).await.unwrap_err();
            assert!(error.kind() == kind && error.to_string().contains(text), "{error:?}");
        }
        run_one_period(&PeriodicJob::new(&scene.client, "/", valid, Duration::MAX)).await.unwrap();
    });
}

#[test]
fn schedule_that_ignores_its_argument_causes_one_warning() {
    simulate(async |scene| {
        let (capture, _recording) = Capture::start();
        let warnings = || capture.text().matches("keeps moving its due time").count();
        let job = PeriodicJob::new(&scene.client, JOB, |_| wall_clock() + PERIOD, TIMEOUT);
        spawn(job.run(scene.recorded(succeed)));

        // A schedule that reads the application's settings may move a due time once.
        scene.until(150).await;
        assert_eq!(warnings(), 0);
        scene.until(250).await;
        assert_eq!(warnings(), 1);
        scene.until(950).await;
        assert_eq!((warnings(), scene.runs()), (1, vec![]));
    });
}

#[test]
fn instance_that_finds_each_period_done_does_not_blame_its_schedule() {
    simulate(async |scene| {
        let (capture, _recording) = Capture::start();
        for _ in 0..3 {
            scene.start(succeed).await;
        }
        scene.until(550).await;
        assert_eq!(scene.runs().len(), 5);
        assert!(!capture.text().contains("keeps moving its due time"));
    });
}
