//! The warnings of `docs/locks.md` and `docs/strict-locks.md`.

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use znode::CreateMode::PersistentSequential;
use znode::{Client, ConnectOptions, Op, Outcome, Parents, Supervisor, Version};
use znode_recipes::{LockError, LockErrorKind, LockOptions, Mutex};
use znode_testing::{Simulation, World};

use super::{Ended, Record, finds, finds_by, passes};
use crate::SECOND;
use crate::exploration::{Checked, only_extras, set_up};

/// The lock is free, so the program must never report another holder.
async fn free_lock_is_not_called_busy(world: World, checks_cause: bool) -> Checked {
    let is_busy = world.program(async move |at| {
        let client = Client::connect(&at).await.ok()?;
        let error = Mutex::new(&client, "/lock").lock_within(2 * SECOND).await.err()?;
        let is_outage = checks_cause && error.client_error().is_some();
        Some(error.kind() == LockErrorKind::Timeout && !is_outage)
    });
    assert_ne!(is_busy.await.flatten(), Some(true), "a free lock is called busy");
    Ok(())
}

#[test]
fn timeout_that_is_taken_for_another_holder_is_found() {
    finds("is called busy", "", async |world| free_lock_is_not_called_busy(world, false).await);
    passes(async |world| free_lock_is_not_called_busy(world, true).await);
}

async fn nested_step_ends(world: World, passes_guard: bool) -> Checked {
    let holder = world.program(async move |at| -> Ended {
        let client = Client::connect(&at).await?;
        let mutex = Mutex::new(&client, "/lock");
        let outer = mutex.lock().await?;
        let inner = if passes_guard { outer } else { mutex.lock().await? };
        Ok(inner.release().await?)
    });
    timeout(60 * SECOND, holder).await.expect("the holder waits for itself");
    Ok(())
}

#[test]
fn holder_that_locks_again_is_found() {
    finds("waits for itself", "no-fault", async |world| nested_step_ends(world, false).await);
    passes(async |world| nested_step_ends(world, true).await);
}

/// The program stops waiting for the test's lock, and goes on with other work.
async fn former_waiter_blocks_nobody(world: World, drops_future: bool) -> Checked {
    let mutex = Mutex::new(&world.connect().await?, "/lock");
    let guard = mutex.lock().await?;
    world.program(async move |at| -> Ended {
        let client = Client::connect(&at).await?;
        let mut waiting = Box::pin(Mutex::new(&client, "/lock").lock());
        let _ = timeout(SECOND, &mut waiting).await;
        if drops_future {
            drop(waiting);
        }
        std::future::pending().await
    });

    sleep(2 * SECOND).await; // virtual: the clock is paused
    guard.release().await?;
    mutex.lock_within(30 * SECOND).await.expect("the lock is blocked").release().await?;
    Ok(())
}

#[test]
fn lock_future_that_is_no_longer_polled_is_found() {
    finds("is blocked", "no-fault", async |world| former_waiter_blocks_nobody(world, false).await);
    passes(async |world| former_waiter_blocks_nobody(world, true).await);
}

/// The test changes a row under the lock `/locks/account`, and the program under `path`.
async fn row_has_one_writer(world: World, path: &'static str) -> Checked {
    let client = set_up(&world, &["/row"]).await?;
    let guard = Mutex::new(&client, "/locks/account").lock().await?;
    let writer = world.program(async move |at| -> Ended {
        let client = Client::connect(&at).await?;
        let guard = Mutex::new(&client, path).lock().await?;
        guard.client().set_data("/row", "theirs", Version::ANY).await?;
        Ok(())
    });

    sleep(SECOND).await; // virtual: the clock is paused
    assert!(client.get_data("/row").await?.0.is_empty(), "the row has two writers");
    guard.release().await?;
    writer.await;
    Ok(())
}

#[test]
fn second_lock_for_the_same_data_is_found() {
    // The lock of a parent does not cover its children.
    finds("two writers", "no-fault", async |world| row_has_one_writer(world, "/locks").await);
    passes(async |world| row_has_one_writer(world, "/locks/account").await);
}

/// Books an entry under the lock, and repeats that after an unknown outcome.
async fn entry_is_booked_once(world: World, expected: Version) -> Checked {
    let client = set_up(&world, &["/ledger", "/lock"]).await?;
    let holder = world.program(async move |at| -> Ended {
        let client = Client::connect(&at).await?;
        let guard = Mutex::new(&client, "/lock").lock().await?;
        loop {
            let head = Op::set_data("/ledger", "", expected);
            let entry = Op::create("/ledger/e-", "", PersistentSequential);
            match guard.client().multi([head, entry]).await {
                Err(error) if error.outcome() == Outcome::Unknown => {}
                booked => return Ok(booked.map(drop)?),
            }
        }
    });

    holder.await;
    assert!(client.get_children("/ledger").await?.len() <= 1, "booked twice");
    Ok(())
}

#[test]
fn retry_of_a_guarded_write_without_a_version_is_found() {
    finds("booked twice", "lost-reply", async |world| {
        entry_is_booked_once(world, Version::ANY).await
    });
    passes(async |world| entry_is_booked_once(world, Version(0)).await);
}

/// The tutorial's deposit, with its work inside `guard.run`.
async fn deposit(zk: &Supervisor, sum: i64) -> Ended {
    let guard = Mutex::supervised(zk, "/lock").lock_within(10 * SECOND).await?;
    let work = async {
        zk.client().ensure_path("/account", Parents::Persistent).await?;
        let (data, _) = zk.client().get_data("/account").await?;
        let balance: i64 = if data.is_empty() { 0 } else { str::from_utf8(&data)?.parse()? };
        guard.client().set_data("/account", (balance + sum).to_string(), Version::ANY).await?;
        Ok(())
    };
    guard.run(work).await?
}

/// Starts the deposit over after each error for which the tutorial allows that.
async fn money_arrives_at_most_once(world: World) -> Checked {
    let client = set_up(&world, &["/account", "/lock"]).await?;
    let customer = world.program(async move |at| -> Ended {
        let zk = Supervisor::connect(ConnectOptions::new(), &at).await?;
        for _ in 0..5 {
            let Err(error) = deposit(&zk, 10).await else { break };
            if error.downcast_ref().map(LockError::outcome) == Some(Outcome::Unknown) {
                break;
            }
        }
        Ok(())
    });

    customer.await;
    let (balance, _) = client.get_data("/account").await?;
    assert!(balance.is_empty() || balance == "10", "deposited twice");
    Ok(())
}

#[test]
fn deposit_inside_run_is_safe_to_retry_by_its_outcome() {
    Simulation::new(1).explore(money_arrives_at_most_once);
}

/// Prints for longer than a session timeout, and stops as soon as its guard is lost.
async fn print(servers: String, options: LockOptions, printer: Record, job: i64) -> Ended {
    let client = Client::connect(&servers).await?;
    let guard = Mutex::new(&client, "/printer").with_options(options).lock().await?;
    let pages = async {
        for _ in 0..16 {
            printer.push(job);
            sleep(SECOND).await; // virtual: the clock is paused
        }
    };
    Ok(guard.run(pages).await?)
}

async fn jobs_are_not_mixed(world: World, options: LockOptions) -> Checked {
    let printer = Record::default();
    let start = |job| world.program(|at| print(at, options.clone(), printer.clone(), job));
    join_all([1, 2].map(start)).await;
    assert!(!printer.is_mixed(), "the pages are mixed");
    Ok(())
}

#[test]
fn fenced_lock_for_a_device_without_fencing_is_found() {
    let fenced = async |world| jobs_are_not_mixed(world, LockOptions::new().fenced()).await;
    finds_by(only_extras(), "the pages are mixed", "+cut-off-server", fenced);

    passes(async |world| jobs_are_not_mixed(world, LockOptions::new()).await);

    let strict = async |world| jobs_are_not_mixed(world, LockOptions::new().strict()).await;
    passes(strict);
    let explored = only_extras().explore(strict);
    assert!(explored.extras.iter().any(|extra| extra.contains("was cut off")), "{explored:?}");
}
