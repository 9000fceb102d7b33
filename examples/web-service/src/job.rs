//! The job that one replica at a time runs.

use std::ops::ControlFlow;
use std::time::Duration;

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tower::BoxError;
use znode::{Parents, Version};
use znode_recipes::{Mutex, Term};

use crate::App;

const REPORT: &str = "/web/report";
/// A program that needs an unchanging report holds this lock meanwhile, such as `znode lock`.
const REPORT_LOCK: &str = "/web/locks/report";
const PERIOD: Duration = Duration::from_secs(1);

/// Writes a report every second while this replica leads. If the leadership is lost, the job is
/// dropped at once. At the stop, it finishes its report first.
pub(crate) async fn run_while_leading(app: &App, stop: &CancellationToken) -> Result<(), BoxError> {
    let job = |term: Term| async move {
        while !term.is_stopping() {
            if let Err(error) = write_report(app, &term, stop).await {
                eprintln!("cannot write the report: {error}");
            }
            // Returns early at the stop.
            drop(timeout(PERIOD, term.until_stopping()).await);
        }
        ControlFlow::<()>::Continue(())
    };
    app.selector.run_until(stop.cancelled(), job).await?;
    Ok(())
}

async fn write_report(app: &App, term: &Term, stop: &CancellationToken) -> Result<(), BoxError> {
    let lock = Mutex::supervised(&app.supervisor, REPORT_LOCK);
    let Some(_guard) = stop.run_until_cancelled(lock.lock()).await.transpose()? else {
        return Ok(());
    };
    app.supervisor.client().ensure_path(REPORT, Parents::Persistent).await?;
    let report = format!("{} sees {} replicas", app.address, app.replicas.count());
    // This write takes effect only while this replica leads.
    term.client().set_data(REPORT, report, Version::ANY).await?;
    Ok(())
}
