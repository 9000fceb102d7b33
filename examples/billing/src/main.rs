//! One replica of the billing service: its settings, and its graceful shutdown.

use std::env;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use billing::database::Postgres;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::warn;
use znode::Supervisor;

/// Together, these end before an orchestrator kills the process. Kubernetes does so after 30 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().init();
    let schedule = env::var("SCHEDULE").context("set SCHEDULE to a cron expression")?;
    let schedule = schedule.parse().context("SCHEDULE is not a cron expression")?;
    let url = env::var("DATABASE_URL").context("set DATABASE_URL to postgres://USER@HOST/NAME")?;
    let db = Postgres::new(&url).context("DATABASE_URL is not a connection string")?;
    let supervisor = Supervisor::from_env()?;

    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stop = CancellationToken::new();
    let overdue = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        stop.cancel();
        sleep(STOP_TIMEOUT).await;
        bail!("some work was not finished in {STOP_TIMEOUT:?}; another replica will repeat it")
    };
    let result = tokio::select! {
        result = billing::serve(&supervisor, &db, schedule, &stop) => result,
        result = overdue => result,
    };

    // The end of the session releases everything that this replica still holds.
    if !matches!(timeout(CLOSE_TIMEOUT, supervisor.close()).await, Ok(Ok(()))) {
        warn!("no server has confirmed the end of the session; it will expire");
    }
    result
}
