//! Days of the manual's jobs: edited schedules, nights of downtime, and wrong clocks.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use croner::Cron;
use futures::FutureExt;
use futures::channel::oneshot;
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use znode::__private::ClientInternals;
use znode::__private::task::wall_clock;
use znode::{Client, ConnectOptions, CreateMode, Parents, Supervisor, Version};
use znode_recipes::PeriodicJob;
use znode_testing::{ClusterSpec, Faults, InstanceSpec, Simulation, World};
use znode_tests::support::with_wall_clock;

use super::database::{self, Database, REPORT};
use super::guide::{self, Ended};
use super::{MIDNIGHT, MINUTE};

const HOUR: Duration = Duration::from_secs(3600);
const JOB: &str = "/jobs/report";
const CHECKPOINT: &str = "/jobs/report/checkpoint";

/// Stands for the manual's own schedule among cron expressions.
const NIGHTLY: &str = "nightly";

#[test]
fn report_covers_each_stretch_of_time_once_through_edits_and_nights_of_downtime() {
    simulate(async |mut life| {
        life.run_at(0, &[NIGHTLY; 2], &[0]).await;
        life.run_at(24, &[NIGHTLY; 2], &[24]).await;

        // A later hour, deployed at noon.
        life.run_at(36, &["0 6 * * *"; 2], &[30]).await;
        life.run_at(54, &["0 6 * * *"; 2], &[54]).await;

        // Again, but with the manual's way to avoid the run at 56.
        life.set_checkpoint(&format!("{}/{}", rfc_3339(54), rfc_3339(80))).await;
        life.run_at(60, &["0 6 * * *", "0 8 * * *"], &[]).await;
        life.run_at(80, &["0 8 * * *"; 2], &[80]).await;

        // A longer period, another day, and a shorter period.
        life.run_at(128, &["0 8 * * MON"; 2], &[128]).await;
        life.run_at(153, &["0 8 * * TUE"; 2], &[152]).await;
        life.run_at(168, &["0 */12 * * *"; 2], &[156, 168]).await;

        // A deploy that stops halfway.
        for due in [174, 192, 198] {
            life.run_at(due, &[NIGHTLY, "0 6 * * *"], &[due]).await;
        }

        // A night without instances.
        life.run_at(224, &[NIGHTLY; 2], &[216]).await;

        // A night without the database.
        sleep_until(hour(240) - MINUTE).await;
        database::with(|database| database.is_down = true);
        let instance = life.start(NIGHTLY);
        sleep_until(hour(246)).await;
        life.expect(&[]);
        database::with(|database| database.is_down = false);
        sleep(MINUTE + MINUTE / 2).await;
        life.expect(&[240]);

        // A restored checkpoint repeats the same range, so the work recognizes its key.
        life.set_checkpoint(&rfc_3339(216)).await;
        life.reported_until = hour(216);
        sleep(MINUTE).await;
        life.expect(&[240]);
        instance.stop().await;
        life.run_at(264, &[NIGHTLY; 2], &[264]).await;
    });
}

#[test]
fn newest_only_job_works_when_punctual_and_once_after_downtime_although_a_clock_is_ahead() {
    const PUNCTUAL: u32 = 10;

    // An hour of missed minutes, and a day of missed quarters of an hour.
    for (length, missed) in [(MINUTE, 60), (15 * MINUTE, 96)] {
        simulate(async |life| {
            let start = async || {
                let ahead = wall_clock() + MINUTE + MINUTE / 2;
                let behind = wall_clock() - Duration::from_millis(300);
                let mut instances = Vec::new();
                for time in [ahead, behind, behind] {
                    let client = life.connect().await;
                    let job = PeriodicJob::new(&client, JOB, move |time| time + length, MINUTE);
                    let running = guide::skipping::run_newest(job, length);
                    let clock = (time, client.runtime().now());
                    instances.push(life.world.spawn(with_wall_clock(clock, running)));
                }
                instances
            };
            let due = |nth: u32| hour(0) + nth * length;
            let refreshed = |nth| format!("refreshing {:?}", due(nth - 1)..due(nth));

            sleep_until(hour(0)).await;
            life.set_checkpoint(&rfc_3339(0)).await;
            let instances = start().await;
            sleep_until(due(PUNCTUAL) + MINUTE / 2).await;
            let mut expected: Vec<String> = (1..=PUNCTUAL).map(refreshed).collect();
            assert_eq!(executed("refreshing"), expected);

            for instance in instances {
                instance.abort();
            }
            sleep_until(due(PUNCTUAL + missed) + MINUTE / 4).await;
            let _instances = start().await;
            sleep(MINUTE / 2).await;
            expected.push(refreshed(PUNCTUAL + missed));
            assert_eq!(executed("refreshing"), expected);
        });
    }
}

#[test]
fn failing_period_is_given_up_after_six_hours_and_the_next_one_runs() {
    simulate(async |life| {
        database::with(|database| database.is_down = true);
        sleep_until(hour(6) - 5 * MINUTE).await;
        let start = |client| {
            let job = PeriodicJob::new(&client, JOB, |time| time + 24 * HOUR, HOUR);
            life.world.spawn(guide::skipping::run_recent(job))
        };
        let instance = start(life.connect().await);

        let errors = || database::with(|database| database.errors.clone());
        sleep_until(hour(6) - MINUTE / 60).await;
        assert!(database::received("reminding").len() > 5 && errors().is_empty());
        sleep_until(hour(6) + 2 * MINUTE).await;
        assert_eq!(errors(), [format!("giving up {:?}", hour(-24)..hour(0))]);

        database::with(|database| database.is_down = false);
        instance.abort();
        sleep_until(hour(25)).await;
        let _instance = start(life.connect().await);
        sleep(MINUTE).await;
        assert_eq!(executed("reminding"), [format!("reminding of {:?}", hour(0)..hour(24))]);
    });
}

#[test]
fn schedule_in_a_time_zone_is_due_once_a_day_when_the_clocks_change() {
    let cron: Cron = "30 2 * * *".parse().unwrap();
    let berlin = TimeZone::get("Europe/Berlin").unwrap();
    for due_times in [
        // On 29 March, Berlin has no 02:30.
        ["2026-03-28T02:30:00+01:00", "2026-03-29T03:00:00+02:00", "2026-03-30T02:30:00+02:00"],
        // On 25 October, it has two.
        ["2026-10-24T02:30:00+02:00", "2026-10-25T02:30:00+02:00", "2026-10-26T02:30:00+01:00"],
    ] {
        let times = due_times.map(|text| text.parse::<Timestamp>().unwrap().try_into().unwrap());
        for pair in times.windows(2) {
            assert_eq!(guide::time_zone::next(&berlin, &cron, pair[0]), pair[1], "{due_times:?}");
        }
    }
}

/// The operator of the manual's report.
struct Life {
    world: World,
    /// The end of the last period that was checked, and how many were checked.
    reported_until: SystemTime,
    checked: usize,
}

struct Instance {
    /// Dropping it is the SIGTERM.
    running: oneshot::Sender<()>,
    task: JoinHandle<Ended>,
}

fn simulate(test: impl AsyncFn(Life)) {
    // Long ticks and sessions make idle hours cheap.
    let server = InstanceSpec::new().tick(HOUR).session_timeout_limits(4 * HOUR, 4 * HOUR);
    let simulation = Simulation::new(1).cluster(ClusterSpec::new(1).each(server));
    let simulation = simulation.without_sockets().faults(Faults::none());
    simulation.time_limit(300 * HOUR).run(async |world| {
        database::with(|database| *database = Database::default());
        let life = Life { world, reported_until: hour(-24), checked: 0 };

        let operator = life.connect().await;
        operator.ensure_path(JOB, Parents::Persistent).await.unwrap();
        operator.create(CHECKPOINT, rfc_3339(-24), CreateMode::Persistent).await.unwrap();
        operator.close().await.unwrap();
        test(life).await;
    });
}

impl Life {
    async fn connect(&self) -> Client {
        self.world.connect().await.unwrap()
    }

    /// Runs an instance for each schedule around this hour, and expects reports that end at `ends`.
    /// No instance runs in between, because the heartbeats of several days would take a minute.
    async fn run_at(&mut self, nth: i32, schedules: &[&str], ends: &[i32]) {
        sleep_until(hour(nth) - MINUTE).await;
        let instances: Vec<_> = schedules.iter().map(|schedule| self.start(schedule)).collect();
        sleep(2 * MINUTE).await;
        self.expect(ends);

        for instance in instances {
            instance.stop().await;
        }
    }

    fn start(&self, schedule: &str) -> Instance {
        let (running, stopped) = oneshot::channel();
        let stop = stopped.map(drop).boxed().shared();
        let options = self.world.linked(ConnectOptions::new());
        let supervisor =
            Supervisor::start(options, &self.world.cluster().connect_string()).unwrap();
        if schedule == NIGHTLY {
            return Instance { running, task: self.world.spawn(guide::job::run(supervisor, stop)) };
        }

        let cron: Cron = schedule.parse().unwrap();
        let next = move |time| guide::time_zone::next(&TimeZone::UTC, &cron, time);
        Instance { running, task: self.world.spawn(guide::job::run_by(next, supervisor, stop)) }
    }

    async fn set_checkpoint(&self, data: &str) {
        let operator = self.connect().await;
        operator.set_data(CHECKPOINT, data, Version::ANY).await.unwrap();
        operator.close().await.unwrap();
    }

    /// Checks that the new reports continue the earlier ones, and end at these hours.
    fn expect(&mut self, ends: &[i32]) {
        let reports = executed(REPORT).split_off(self.checked);
        assert_eq!(reports.len(), ends.len(), "until {ends:?}: {reports:?}");

        for (report, end) in reports.iter().zip(ends) {
            let period = self.reported_until..hour(*end);
            assert!(report.contains(&format!("{period:?}")), "until {end}: {report}");
            self.reported_until = period.end;
        }
        self.checked += reports.len();
    }
}

impl Instance {
    async fn stop(self) {
        assert!(!self.task.is_finished(), "an instance has ended by itself");
        drop(self.running);
        self.task.await.unwrap().unwrap();
    }
}

/// Returns the time so many hours after the simulation's first midnight, which begins a Wednesday.
fn hour(nth: i32) -> SystemTime {
    let offset = nth.unsigned_abs() * HOUR;
    if nth < 0 { UNIX_EPOCH + MIDNIGHT - offset } else { UNIX_EPOCH + MIDNIGHT + offset }
}

/// Formats an [`hour`] as `date -u -Iseconds` does.
fn rfc_3339(nth: i32) -> String {
    Timestamp::try_from(hour(nth)).unwrap().display_with_offset(Offset::UTC).to_string()
}

async fn sleep_until(time: SystemTime) {
    sleep(time.duration_since(wall_clock()).unwrap()).await;
}

fn executed(start: &str) -> Vec<String> {
    database::executed(start).into_iter().map(|statement| statement.text).collect()
}
