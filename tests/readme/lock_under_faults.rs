//! Exploration of the tutorial's long work under a lock, which can also fail.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tokio::time::sleep;
use znode::{Client, ConnectOptions, Supervisor};
use znode_recipes::Mutex;
use znode_testing::Simulation;
use znode_tests::catalogue::sampled;

/// Longer than the session timeout, so that the lock can be lost during the work.
const WORK: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Taxes {
    Unwritable,
    Unwritten,
    Written,
}

tokio::task_local!(static TAXES: Cell<Taxes>);

async fn run_tax_batch(zk: &Supervisor) -> Result<(), Box<dyn std::error::Error>> {
    let guard = Mutex::supervised(zk, "/locks/taxes").lock().await?;
    // The first `?` is for the loss of the lock, and the second for an error of the work.
    guard.run(calculate_taxes(guard.token().into())).await??;
    Ok(())
}

async fn calculate_taxes(_token: i64) -> io::Result<()> {
    sleep(WORK).await;
    if TAXES.with(Cell::get) == Taxes::Unwritable {
        return Err(io::Error::other("the database is down"));
    }
    TAXES.with(|taxes| taxes.set(Taxes::Written));
    Ok(())
}

/// Explores a program that returns whether it has succeeded. Returns the number of successes.
fn explore(
    simulation: &Simulation,
    taxes: Taxes,
    program: fn(String) -> BoxFuture<'static, bool>,
) -> usize {
    let successes = Cell::new(0);
    simulation.explore(async |world| {
        let main = async move |servers| (program(servers).await, TAXES.with(Cell::get));
        let main = |servers| TAXES.scope(Cell::new(taxes), async move { main(servers).await });
        if let Some((true, taxes)) = world.program(main).await {
            assert_eq!(taxes, Taxes::Written, "a success without the work");
            successes.set(successes.get() + 1);
        }
        world.after_faults().await;
        // The run fails at its time limit if the lock stays held.
        Mutex::new(&world.connect().await?, "/locks/taxes").lock().await?.release().await?;
        Ok(())
    });
    successes.get()
}

fn tutorial_program(servers: String) -> BoxFuture<'static, bool> {
    let program = async move {
        let zk = Supervisor::start(ConnectOptions::new(), &servers).unwrap();
        run_tax_batch(&zk).await.is_ok()
    };
    program.boxed()
}

#[test]
fn lock_of_the_tutorial_succeeds_only_after_its_work() {
    assert!(explore(&sampled(Simulation::new(1), 4), Taxes::Unwritten, tutorial_program) > 0);
}

#[test]
fn lock_of_the_tutorial_fails_and_is_released_if_its_work_fails() {
    assert_eq!(explore(&sampled(Simulation::new(1), 4), Taxes::Unwritable, tutorial_program), 0);
}

#[test]
#[should_panic = "a success without the work"]
fn holder_that_only_logs_the_loss_of_its_lock_is_found() {
    async fn careless(servers: String) -> Result<(), znode_recipes::LockError> {
        let client = Client::connect(&servers).await?;
        let guard = Mutex::new(&client, "/locks/taxes").lock().await?;
        tokio::select! {
            _ = calculate_taxes(guard.token().0) => guard.release().await?,
            reason = guard.lost() => eprintln!("stopped: the lock is lost: {reason}"),
        }
        Ok(())
    }
    explore(&Simulation::new(1), Taxes::Unwritten, |servers| {
        careless(servers).map(|ended| ended.is_ok()).boxed()
    });
}
