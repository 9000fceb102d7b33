//! The requests that the instances serve with the tutorial's lock, and the check of the balances.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout};
use znode::{Supervisor, path::encode_key};

use super::database;
use super::guide::{self, Ended, Stop};

/// The second name is no valid name of a node.
pub(super) const CUSTOMERS: [&str; 2] = ["ada", "../bob 🙂"];

/// The time between the deposits of one instance for one customer.
const PAUSE: Duration = Duration::from_secs(10);

/// What the instances were told about their deposits for one customer. Each adds 1 to the balance.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Deposits {
    begun: u64,
    confirmed: u64,
    /// Those whose error says that they were not executed.
    refused: u64,
    confirmed_at: Option<Instant>,
}

/// Makes deposits until the stop. Instances that have started together compete for each lock.
pub(super) async fn take(zk: Supervisor, stop: Stop) -> Ended {
    loop {
        join_all(CUSTOMERS.map(|customer| deposit(&zk, customer))).await;
        if timeout(PAUSE, stop.clone()).await.is_ok() {
            return Ok(());
        }
    }
}

/// Returns an error if a deposit is lost or executed twice, or if the deposits have stopped.
pub(super) async fn check(operator: &Supervisor, customer: &'static str) -> Result<(), String> {
    let client = operator.client();
    let account = format!("/accounts/{}", encode_key(customer));
    let before = update(customer, |deposits| *deposits);
    client.sync(&account).await.unwrap();
    let (data, _stat) = client.get_data(&account).await.unwrap();
    let after = update(customer, |deposits| *deposits);

    let balance: u64 = str::from_utf8(&data).unwrap().parse().unwrap();
    if !(before.confirmed..=after.begun - after.refused).contains(&balance) {
        return Err(format!("the balance is {balance} after {after:?}"));
    }
    if after.confirmed_at.is_none_or(|time| time.elapsed() > 2 * PAUSE) {
        return Err(format!("the deposits have stopped: {after:?}"));
    }
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "tokio's clock is the simulation's virtual time")]
async fn deposit(zk: &Supervisor, customer: &'static str) {
    update(customer, |deposits| deposits.begun += 1);
    match guide::lock::run(zk, customer).await {
        Ok(()) => update(customer, |deposits| {
            deposits.confirmed += 1;
            deposits.confirmed_at = Some(Instant::now());
        }),
        Err(error) => {
            if guide::lock_errors::is_safe_to_retry(&error) {
                update(customer, |deposits| deposits.refused += 1);
            }
            database::log_error(format!("a deposit has failed: {error}"));
        }
    }
}

fn update<T>(customer: &'static str, change: impl FnOnce(&mut Deposits) -> T) -> T {
    database::with(|database| change(database.deposits.entry(customer).or_default()))
}
