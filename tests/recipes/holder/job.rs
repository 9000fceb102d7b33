//! A replica of a periodic job. It runs until its input ends, and logs each attempt below `/log`.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use tokio::io::{AsyncReadExt, stdin};
use znode::{CreateMode, Op, Supervisor, Version};
use znode_recipes::{PeriodicJob, Term};

use crate::Result;

const PERIOD: Duration = Duration::from_millis(200);
/// Longer than any test.
const TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) async fn run(supervisor: &Supervisor, always_fails: bool) -> Result<()> {
    let job = PeriodicJob::supervised(supervisor, "/job", |time| time + PERIOD, TIMEOUT);
    let stop = async { _ = stdin().read(&mut [0]).await };
    let work = |period, term| attempt(supervisor, period, term, always_fails);
    job.run_until(stop, work).await?;
    Ok(())
}

async fn attempt(
    supervisor: &Supervisor,
    period: Range<SystemTime>,
    term: Term,
    always_fails: bool,
) -> Result<()> {
    let period = format!("{}/{}", iso(period.start)?, iso(period.end)?);
    let (checkpoint, _) = supervisor.client().get_data("/job/checkpoint").await?;
    let checkpoint = std::str::from_utf8(&checkpoint)?;
    // The entries are guarded writes, so their order is that of the attempts.
    let log = |event: &str| {
        let entry = format!("{event} {period} {checkpoint}");
        term.client().create("/log/entry-", entry, CreateMode::PersistentSequential)
    };

    if always_fails {
        log("failed").await?;
        return Err("this replica is broken".into());
    }
    log("begun").await?;

    // The test creates `/hang` to kill a process in the middle of an attempt.
    let hang = [
        Op::delete("/hang", Version::ANY),
        Op::create("/hung", std::process::id().to_string(), CreateMode::Persistent),
    ];
    if term.client().multi(hang).await.is_ok() {
        std::future::pending::<()>().await;
    }
    log("finished").await?;
    Ok(())
}

fn iso(time: SystemTime) -> Result<String> {
    Ok(format!("{:.3}", jiff::Timestamp::try_from(time)?))
}
