use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use znode::Supervisor;
use znode_recipes::{PeriodicJob, RecipeError, Term};

async fn nightly(supervisor: &Supervisor, stop: impl Future<Output = ()>) -> Result<(), RecipeError> {
    let timeout = Duration::from_secs(30 * 60); // for each attempt
    let job = PeriodicJob::supervised(supervisor, "/jobs/report", next_midnight, timeout);
    job.run_until(stop, report).await
}

/// Returns the first due time after `time`, in UTC. A cron library can do this, too.
fn next_midnight(time: SystemTime) -> SystemTime {
    const DAY: u64 = 24 * 60 * 60;
    let days = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / DAY;
    UNIX_EPOCH + Duration::from_secs((days + 1) * DAY)
}

async fn report(period: Range<SystemTime>, term: Term) -> std::io::Result<()> {
    println!("reporting {period:?}, with the fencing token {}", term.epoch());
    Ok(())
}
