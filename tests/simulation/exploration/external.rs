//! Writes to other systems arrive late, wherever the program makes them.

use std::sync::{Arc, Mutex as StdMutex};

use tokio::time::sleep;
use znode::{Client, Version, Zxid};
use znode_recipes::{GuardState, LockOptions, Mutex};
use znode_testing::World;

use super::{SECOND, finds, finds_in, only_delays, set_up};

type Tokens = Arc<StdMutex<Vec<Zxid>>>;

#[derive(Clone, Copy, PartialEq)]
enum Style {
    InRun,
    AfterLookAtStrictGuard,
    InTask,
    AfterLongWork,
}

async fn hold(
    at: String,
    world: World,
    tokens: Tokens,
    style: Style,
    is_fenced: bool,
) -> Option<()> {
    let client = Client::connect(&at).await.ok()?;
    let mut mutex = Mutex::new(&client, "/lock");
    if style == Style::AfterLookAtStrictGuard {
        mutex = mutex.with_options(LockOptions::new().strict());
    }
    let guard = mutex.lock().await.ok()?;
    let token = guard.token();
    let effect = move || {
        let mut tokens = tokens.lock().unwrap();
        if !is_fenced || tokens.last() <= Some(&token) {
            tokens.push(token);
        }
    };
    let write = async move { world.external_write(&client, "store", effect).await };
    match style {
        Style::InRun => guard.run(write).await.ok(),
        Style::AfterLookAtStrictGuard if guard.state() == GuardState::Held => {
            write.await;
            Some(())
        }
        Style::AfterLookAtStrictGuard => None,
        Style::InTask => tokio::spawn(guard.run(write)).await.ok()?.ok(),
        Style::AfterLongWork => {
            guard.run(sleep(15 * SECOND)).await.ok()?; // virtual: the clock is paused
            guard.run(write).await.ok()
        }
    }
}

/// The test checks its fake as soon as the programs have ended.
fn finds_missing_fence(style: Style) {
    let fault = "the network failed while the write `store` of client ";
    let simulations = [only_delays(), only_delays()];
    finds_in(simulations, "a former holder has written last", fault, async |world, is_fenced| {
        let tokens = Tokens::default();
        let start =
            |_| world.program(|at| hold(at, world.clone(), tokens.clone(), style, is_fenced));
        for rival in [1, 2].map(start) {
            rival.await;
        }
        assert!(tokens.lock().unwrap().is_sorted(), "a former holder has written last");
        Ok(())
    });
}

#[test]
fn unfenced_write_inside_run_is_found() {
    finds_missing_fence(Style::InRun);
}

#[test]
fn unfenced_write_after_a_look_at_a_strict_guard_is_found() {
    finds_missing_fence(Style::AfterLookAtStrictGuard);
}

#[test]
fn unfenced_write_in_a_task_of_tokio_is_found() {
    finds_missing_fence(Style::InTask);
}

#[test]
fn late_write_waits_for_a_slow_successor_and_is_drawn() {
    let failure = only_delays().try_explore(async |world| {
        let tokens = Tokens::default();
        for _ in 0..2 {
            world
                .program(|at| hold(at, world.clone(), tokens.clone(), Style::AfterLongWork, false));
            sleep(SECOND).await; // virtual: the clock is paused
        }
        sleep(20 * SECOND).await; // virtual: the clock is paused
        world.after_faults().await;
        assert!(tokens.lock().unwrap().is_sorted());
        Ok(())
    });
    let failure = failure.unwrap_err();
    let report = failure.to_string();
    assert!(report.contains("meanwhile, client 1 sent the write `store`"), "{report}");
    assert!(report.ends_with("=late-write.0.1"), "{report}");
    let page = std::fs::read_to_string(failure.timeline.unwrap()).unwrap();
    assert!(page.contains("client 0: store") && page.contains("client 1: store"));
}

/// The balance of an account, the highest token that has claimed it, and the booked deposits.
type Account = Arc<StdMutex<(u32, Zxid, Vec<u32>)>>;

/// Claims the account, and adds a deposit. Returns nothing if the write is refused.
async fn deposit(
    at: String,
    world: World,
    account: Account,
    sum: u32,
    is_fenced: bool,
) -> Option<()> {
    let client = Client::connect(&at).await.ok()?;
    let guard = Mutex::new(&client, "/lock").lock().await.ok()?;
    let (token, row) = (guard.token(), Arc::clone(&account));
    let claim = move || {
        let (balance, newest, _) = &mut *row.lock().unwrap();
        *newest = token.max(*newest);
        *balance
    };
    let read = world.external_write(&client, "claim", claim).await;
    let write = move || {
        let (balance, newest, booked) = &mut *account.lock().unwrap();
        // Without the fence, only the successor's own write shuts a former holder out.
        let is_allowed =
            if is_fenced { token == *newest } else { token == *newest || booked.is_empty() };
        is_allowed.then(|| {
            *balance = read + sum;
            booked.push(sum);
        })
    };
    world.external_write(&client, "write", write).await
}

#[test]
fn write_between_the_read_and_the_write_of_a_successor_is_found() {
    let fault = "the network failed while the write `write` of client ";
    finds_in(
        [only_delays(), only_delays()],
        "a deposit is lost",
        fault,
        async |world, is_fenced| {
            let account = Account::default();
            let start = |sum| {
                world.program(|at| deposit(at, world.clone(), account.clone(), sum, is_fenced))
            };
            for rival in [1, 2].map(start) {
                rival.await;
            }
            let (balance, _, booked) = &*account.lock().unwrap();
            assert_eq!(*balance, booked.iter().sum::<u32>(), "a deposit is lost");
            Ok(())
        },
    );
}

/// Takes a job and sends its mail, in a task that no crash ends. It deletes the job too early.
async fn mail(at: String, world: World, sent: Arc<StdMutex<bool>>, is_fixed: bool) -> Option<()> {
    let client = Client::connect(&at).await.ok()?;
    let send = world.external_write(&client, "mail", move || *sent.lock().unwrap() = true);
    if is_fixed {
        send.await;
        return client.delete("/job", Version::ANY).await.ok();
    }
    let _ = client.retry_idempotent(|| client.delete("/job", Version::ANY)).await;
    send.await;
    Some(())
}

#[test]
fn crash_before_a_write_is_found() {
    let fault = "the program crashed just before the write `mail` of client 1";
    finds("the job is lost", fault, async |world, is_fixed| {
        let client = set_up(&world, &["/job"]).await?;
        let sent = Arc::new(StdMutex::new(false));
        world.program(|at| tokio::spawn(mail(at, world.clone(), sent.clone(), is_fixed))).await;
        world.after_faults().await;
        assert!(client.exists("/job").await?.is_some() || *sent.lock().unwrap(), "the job is lost");
        Ok(())
    });
}
