//! A billing service with any number of replicas. Once per period, one replica writes the invoices
//! and queues them. All replicas charge them, each under a fenced lock of its customer.

pub mod database;

use std::ops::Range;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use croner::Cron;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use znode::Supervisor;
use znode_recipes::{Delivery, Mutex, PeriodicJob, Queue};

use crate::database::{BILL, CHARGE, CLAIM, CREATE_TABLES, Database, UNCHARGED};

/// The queue of invoices. An item is `CUSTOMER/INVOICE`, with the two ids.
pub const QUEUE: &str = "/billing/uncharged";

/// The timeout of each attempt to bill a period.
const BILL_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The items of one `put_all`, which must fit into about a megabyte.
const BATCH_LEN: usize = 500;
/// The longest delay of a replica that has started while the database was down.
const START_BACKOFF_MAX: Duration = Duration::from_secs(30);

/// Runs one replica. After `stop`, it finishes the work that it has begun.
///
/// # Errors
/// If the schedule has no further due time, or the job's checkpoint has foreign data at the start. An
/// outage of ZooKeeper or of the database only delays the work.
pub async fn serve(
    supervisor: &Supervisor,
    db: &impl Database,
    schedule: Cron,
    stop: &CancellationToken,
) -> Result<()> {
    if stop.run_until_cancelled(create_tables(db)).await.is_none() {
        return Ok(());
    }

    let queue = Queue::supervised(supervisor, QUEUE);
    let schedule = move |after| next_due(&schedule, after);
    let job = PeriodicJob::supervised(supervisor, "/billing/job", schedule, BILL_TIMEOUT);
    let billing = job.run_until(stop.cancelled(), |period, _term| bill(db, &queue, period));
    let charging = async {
        work(supervisor, db, stop).await;
        Ok(())
    };
    tokio::try_join!(billing, charging)?;
    Ok(())
}

async fn create_tables(db: &impl Database) {
    let mut backoff = Duration::from_secs(1);
    while let Err(error) = db.query(CREATE_TABLES, &[]).await {
        warn!("cannot create the tables; trying again in {backoff:?}: {error:#}");
        sleep(backoff).await;
        backoff = START_BACKOFF_MAX.min(backoff * 2);
    }
}

/// Returns the first due time after `after`, in UTC. If there is none, it returns `after`, which
/// makes the job fail.
fn next_due(schedule: &Cron, after: SystemTime) -> SystemTime {
    let Ok(time) = Timestamp::try_from(after) else { return after };
    let due = schedule.find_next_occurrence(&time.to_zoned_datetime(TimeZone::UTC), false);
    due.ok().and_then(|due| due.try_into().ok()).unwrap_or(after)
}

/// Bills each customer in arrears, until the end of the period, and queues the period's invoices.
///
/// This runs at least once per period. It needs no fence, because a repeated or late run is
/// harmless: [`BILL`] bills no time twice, and [`CHARGE`] ignores a second item.
async fn bill(db: &impl Database, queue: &Queue, period: Range<SystemTime>) -> Result<()> {
    let start = Timestamp::try_from(period.start)?.as_second();
    let end = Timestamp::try_from(period.end)?.as_second();
    db.query(BILL, &[end]).await?;

    let mut items = Vec::new();
    for row in db.query(UNCHARGED, &[start, end]).await? {
        let customer: i64 = row.try_get("customer_id")?;
        let invoice: i64 = row.try_get("id")?;
        items.push(format!("{customer}/{invoice}"));
    }
    for batch in items.chunks(BATCH_LEN) {
        queue.put_all(batch).await?;
    }
    Ok(())
}

/// Charges invoices from the queue, one at a time, until `stop`.
pub async fn work(supervisor: &Supervisor, db: &impl Database, stop: &CancellationToken) {
    let mut deliveries = Queue::supervised(supervisor, QUEUE).deliveries();
    while let Some(taken) = stop.run_until_cancelled(deliveries.recv()).await.flatten() {
        let item = match taken {
            Ok(item) => item,
            Err(error) => {
                warn!("cannot take an invoice; trying again after a backoff: {error}");
                continue;
            }
        };

        let settled = match charge(supervisor, db, &item).await {
            Ok(()) => item.ack().await,
            // The item returns after a backoff of up to a minute. Its attempts are not limited, so
            // no outage of the database is too long.
            Err(error) => {
                warn!(item = item.path(), "cannot charge an invoice for now: {error:#}");
                item.nack().await
            }
        };
        if let Err(error) = settled {
            warn!("an invoice may be delivered again: {error}");
        }
    }
}

/// Pays an invoice from its customer's credit, as far as the credit covers it.
async fn charge(supervisor: &Supervisor, db: &impl Database, item: &Delivery) -> Result<()> {
    let ids = str::from_utf8(item.data())?.split_once('/');
    let (customer, invoice) = ids.context("the item is not CUSTOMER/INVOICE")?;
    let customer: i64 = customer.parse()?;
    let invoice: i64 = invoice.parse()?;

    // Without the lock, two invoices of one customer could spend the same credit.
    let guard = Mutex::supervised(supervisor, format!("/billing/locks/{customer}")).lock().await?;
    let token = i64::from(guard.token());
    let claimed = db.query(CLAIM, &[customer, token, invoice]).await?;
    let row = claimed.first().context("the lock has a later holder, or the invoice is unknown")?;

    // Your own rules go here. The process may pause at any point, and lose its lock unawares.
    let credit: i64 = row.try_get("credit")?;
    let amount: i64 = row.try_get("amount")?;
    let from_credit = amount.min(credit);

    let holder = db.query(CHARGE, &[customer, token, invoice, from_credit]).await?;
    ensure!(!holder.is_empty(), "the lock has a later holder");
    info!(customer, invoice, "the invoice is charged");
    Ok(())
}
