//! Exploration of the guide's lock, with work that takes long, and that can fail.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tokio::time::sleep;
use znode::Client;
use znode_recipes::Mutex;
use znode_testing::Simulation;
use znode_tests::catalogue::sampled;

/// Longer than the session timeout, so that the lock can be lost during the work.
const WORK: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Invoices {
    Unsendable,
    Unsent,
    Sent,
}

tokio::task_local!(static INVOICES: Cell<Invoices>);

async fn invoice_run(zookeeper: &str) -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect(zookeeper).await?;
    let guard = Mutex::new(&client, "/locks/invoice-run").lock().await?;
    // The first `?` is for the loss of the lock, and the second for the work.
    guard.run(send_invoices(guard.token().into())).await??;
    Ok(())
}

async fn send_invoices(_token: i64) -> io::Result<()> {
    sleep(WORK).await;
    if INVOICES.with(Cell::get) == Invoices::Unsendable {
        return Err(io::Error::other("the mail server is down"));
    }
    INVOICES.with(|invoices| invoices.set(Invoices::Sent));
    Ok(())
}

/// Explores a program that returns whether it has succeeded. Returns the number of successes.
fn explore(
    simulation: &Simulation,
    invoices: Invoices,
    program: fn(String) -> BoxFuture<'static, bool>,
) -> usize {
    let successes = Cell::new(0);
    simulation.explore(async |world| {
        let main = async move |servers| (program(servers).await, INVOICES.with(Cell::get));
        let main =
            |servers| INVOICES.scope(Cell::new(invoices), async move { main(servers).await });
        if let Some((true, invoices)) = world.program(main).await {
            assert_eq!(invoices, Invoices::Sent, "a success without the work");
            successes.set(successes.get() + 1);
        }
        world.after_faults().await;
        // The run fails at its time limit if the lock stays held.
        Mutex::new(&world.connect().await?, "/locks/invoice-run").lock().await?.release().await?;
        Ok(())
    });
    successes.get()
}

fn guide_program(servers: String) -> BoxFuture<'static, bool> {
    async move { invoice_run(&servers).await.is_ok() }.boxed()
}

#[test]
fn lock_of_the_guide_succeeds_only_after_its_work() {
    assert!(explore(&sampled(Simulation::new(1), 4), Invoices::Unsent, guide_program) > 0);
}

#[test]
fn lock_of_the_guide_fails_and_is_released_if_its_work_fails() {
    assert_eq!(explore(&sampled(Simulation::new(1), 4), Invoices::Unsendable, guide_program), 0);
}

#[test]
#[should_panic = "a success without the work"]
fn holder_that_only_logs_the_loss_of_its_lock_is_found() {
    async fn careless(servers: String) -> Result<(), znode_recipes::LockError> {
        let client = Client::connect(&servers).await?;
        let guard = Mutex::new(&client, "/locks/invoice-run").lock().await?;
        tokio::select! {
            _ = send_invoices(guard.token().0) => guard.release().await?,
            reason = guard.lost() => eprintln!("stopped: the lock is lost: {reason}"),
        }
        Ok(())
    }
    explore(&Simulation::new(1), Invoices::Unsent, |servers| {
        careless(servers).map(|ended| ended.is_ok()).boxed()
    });
}
