//! The warnings of `docs/leaders.md`, `docs/jobs.md` and `docs/checkpoints.md`.

use std::convert::Infallible;
use std::ops::{ControlFlow, Range};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::join_all;
use tokio::time::sleep;
use znode::__private::task::wall_clock;
use znode::{Client, ConnectOptions, Supervisor};
use znode_recipes::{
    HotStandby, LeaderLatch, LeaderSelector, LockOptions, Mutex, PeriodicJob, Shift, Term,
};
use znode_testing::World;

use super::{Ended, Record, finds, finds_by, finds_late, passes};
use crate::SECOND;
use crate::exploration::{Checked, only_delays, only_extras};

#[derive(Clone, Copy, PartialEq)]
enum Protection {
    Term,
    IsLeader,
    Epoch,
}

/// Stores a report, which is represented by its leader's epoch.
async fn report(servers: String, world: World, reports: Record, protection: Protection) -> Ended {
    let client = Client::connect(&servers).await?;
    let store = |epoch: i64| {
        let reports = reports.clone();
        world.external_write(&client, "store the report", move || {
            let is_stale = reports.entries().last() > Some(&epoch);
            if !(is_stale && protection == Protection::Epoch) {
                reports.push(epoch);
            }
        })
    };

    if protection == Protection::IsLeader {
        let candidacy = LeaderLatch::new(&client, "/leader").join();
        let epoch = candidacy.until_leader().await?;
        if candidacy.is_leader() {
            store(epoch.into()).await;
        }
        return Ok(());
    }

    let work = |term: Term| async move {
        store(term.epoch().into()).await;
        ControlFlow::Break(())
    };
    Ok(LeaderSelector::new(&client, "/leader").run(work).await?)
}

async fn newest_report_stays(world: World, protection: Protection) -> Checked {
    let reports = Record::default();
    let start = |_| world.program(|at| report(at, world.clone(), reports.clone(), protection));
    join_all([1, 2].map(start)).await;
    world.after_faults().await;
    assert!(reports.entries().is_sorted(), "an old report is stored last");
    Ok(())
}

#[test]
fn leader_without_fencing_is_found() {
    for protection in [Protection::Term, Protection::IsLeader] {
        let test = async |world| newest_report_stays(world, protection).await;
        finds_by(only_delays(), "an old report", "late-write", test);
    }
    passes(async |world| newest_report_stays(world, Protection::Epoch).await);
}

/// Leads, and lets a task print for longer than a session timeout.
async fn lead_with_task(servers: String, world: World, printer: Record, stops: bool) -> Ended {
    let client = Client::connect(&servers).await?;
    let work = |term: Term| {
        let printer = printer.clone();
        let task = world.spawn(async move {
            let pages = async {
                for _ in 0..20 {
                    printer.push(term.epoch().into());
                    sleep(SECOND).await; // virtual: the clock is paused
                }
            };
            tokio::select! {
                biased;
                _ = term.lost(), if stops => {}
                () = pages => {}
            }
        });
        async { ControlFlow::Break(task.await) }
    };

    let selector =
        LeaderSelector::new(&client, "/leader").with_options(LockOptions::new().strict());
    Ok(selector.run(work).await??)
}

async fn one_task_prints(world: World, stops: bool) -> Checked {
    let printer = Record::default();
    let start = |_| world.program(|at| lead_with_task(at, world.clone(), printer.clone(), stops));
    join_all([1, 2].map(start)).await;
    assert!(!printer.is_mixed(), "two tasks print");
    Ok(())
}

#[test]
fn task_that_outlives_its_term_is_found() {
    finds_by(only_extras(), "two tasks print", "", async |world| {
        one_task_prints(world, false).await
    });
    passes(async |world| one_task_prints(world, true).await);
}

const PERIOD_SECONDS: u64 = 5;

#[derive(Clone, Copy, PartialEq)]
enum Job {
    OnlyLocked,
    WithoutKey,
    Idempotent,
}

fn period_of(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap().as_secs() / PERIOD_SECONDS
}

fn next_period(time: SystemTime) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs((period_of(time) + 1) * PERIOD_SECONDS)
}

/// Sends the reports until two are sent.
async fn send_reports(servers: String, sent: Record, job: Job) -> Ended {
    let supervisor = Supervisor::start(ConnectOptions::new(), &servers)?;
    if job == Job::OnlyLocked {
        let period = period_of(wall_clock()).cast_signed();
        let _guard = Mutex::supervised(&supervisor, "/report").lock().await?;
        sent.push(period);
        return Ok(());
    }

    let work = |period: Range<SystemTime>, _| {
        let key = period_of(period.start).cast_signed();
        match job {
            Job::Idempotent => sent.push_once(key),
            _ => sent.push(key),
        }
        async { Ok::<_, Infallible>(()) }
    };
    let stop = async {
        while sent.entries().len() < 2 {
            sleep(SECOND).await; // virtual: the clock is paused
        }
    };
    let periodic = PeriodicJob::supervised(&supervisor, "/report", next_period, 60 * SECOND);
    Ok(periodic.run_until(stop, work).await?)
}

async fn each_report_is_sent_once(world: World, job: Job) -> Checked {
    let sent = Record::default();
    // One instance of a periodic job is its own successor.
    let instances = if job == Job::OnlyLocked { 2 } else { 1 };
    let start = |_| world.program(|at| send_reports(at, sent.clone(), job));
    join_all((0..instances).map(start)).await;
    assert!(!sent.has_duplicates(), "a report is sent twice");
    Ok(())
}

#[test]
fn period_that_is_done_twice_is_found() {
    finds("sent twice", "no-fault", async |world| {
        each_report_is_sent_once(world, Job::OnlyLocked).await
    });
    finds_late("sent twice", "", async |world| {
        each_report_is_sent_once(world, Job::WithoutKey).await
    });
    passes(async |world| each_report_is_sent_once(world, Job::Idempotent).await);
}

#[derive(Clone, Copy, PartialEq)]
enum Import {
    NotIdempotent,
    EndsAtFailedSave,
    Right,
}

async fn import_rows(servers: String, rows: Record, import: Import) -> Ended {
    let supervisor = Supervisor::start(ConnectOptions::new(), &servers)?;
    let rows = &rows;
    let work = |shift: Shift| async move {
        let first = shift.checkpoint().and_then(|saved| saved.first().copied()).unwrap_or(0);
        for row in first..2 {
            match import {
                Import::NotIdempotent => rows.push(row.into()),
                _ => rows.push_once(row.into()),
            }
            if shift.save([row + 1]).await.is_err() && import == Import::EndsAtFailedSave {
                break;
            }
        }
        ControlFlow::Break(())
    };
    Ok(HotStandby::supervised(&supervisor, "/import").run(work).await?)
}

async fn each_row_is_imported_once(world: World, import: Import) -> Checked {
    let rows = Record::default();
    let start = || world.program(|at| import_rows(at, rows.clone(), import));
    if start().await.is_none() {
        start().await;
    }

    assert!(!rows.has_duplicates(), "a row is imported twice");
    assert_eq!(rows.entries().len(), 2, "a row is missing");
    Ok(())
}

#[test]
fn import_that_trusts_its_checkpoint_is_found() {
    let imports = |import| async move |world| each_row_is_imported_once(world, import).await;
    finds_late("imported twice", "", imports(Import::NotIdempotent));
    finds("a row is missing", "lost-request", imports(Import::EndsAtFailedSave));
    passes(imports(Import::Right));
}
