//! A late write is tried behind each statement of a successor, and in other schedules. Another
//! system can also reply late.

use std::process::Command;
use std::sync::{Arc, Mutex as StdMutex, OnceLock};

use tokio::time::timeout;
use znode::{Client, Zxid};
use znode_recipes::Mutex;
use znode_testing::{Simulation, World};

use super::{Checked, SECOND, finds_in, only_delays, only_extras};

fn delays_and_extras() -> Simulation {
    only_delays().extra_limit(100)
}

#[derive(Default)]
struct Stock {
    count: u32,
    token: Zxid,
    /// The number of writes that the database has accepted.
    accepted: u32,
}

/// Adds one to the stock, after an unrelated statement. Its read stores no token.
async fn restock(at: String, world: World, stock: Arc<StdMutex<Stock>>) -> Option<()> {
    let client = Client::connect(&at).await.ok()?;
    let guard = Mutex::new(&client, "/lock").lock().await.ok()?;
    let token = guard.token();
    world.external_write(&client, "begin", || ()).await;

    let row = Arc::clone(&stock);
    let count = world.external_write(&client, "read", move || row.lock().unwrap().count).await;
    let write = move || {
        let mut stock = stock.lock().unwrap();
        if stock.token <= token {
            *stock = Stock { count: count + 1, token, accepted: stock.accepted + 1 };
        }
    };
    guard.run(world.external_write(&client, "write", write)).await.ok()
}

#[test]
fn late_write_behind_the_second_statement_of_a_successor_is_found() {
    let failure = delays_and_extras().try_explore(async |world| {
        let stock = Arc::<StdMutex<Stock>>::default();
        let start = |_| world.program(|at| restock(at, world.clone(), Arc::clone(&stock)));
        for contender in [1, 2].map(start) {
            contender.await;
        }
        let stock = stock.lock().unwrap();
        assert_eq!(stock.count, stock.accepted);
        Ok(())
    });

    let report = failure.unwrap_err().to_string();
    assert!(report.contains("directly after the write `read` of client"), "{report}");
    assert!(report.ends_with(".3+after-2"), "{report}");
}

#[test]
fn later_positions_of_a_late_write_count_towards_the_run_limit() {
    let explored = Simulation::new(1).run_limit(40).explore(async |world| {
        let start = |_| world.program(|at| restock(at, world.clone(), Arc::default()));
        for contender in [1, 2].map(start) {
            contender.await;
        }
        Ok(())
    });

    // Half of the runs have the three faults of each of the six writes, and two later positions.
    assert_eq!((explored.runs, explored.pairs.len(), explored.extras.len()), (38, 0, 2));
}

/// Two programs write under a lock. The only one without a fence is the one that comes second in
/// the first run, where it has no successor.
async fn last_holder_writes_last(world: World, fenced: Arc<OnceLock<u8>>) -> Checked {
    let tokens = Arc::new(StdMutex::new(Vec::new()));
    let start = |number: u8| {
        let inner = world.clone();
        let tokens = Arc::clone(&tokens);
        let fenced = Arc::clone(&fenced);
        world.program(async move |at| {
            let client = Client::connect(&at).await.ok()?;
            let guard = Mutex::new(&client, "/lock").lock().await.ok()?;
            let token = guard.token();
            let is_fenced = *fenced.get_or_init(|| number) == number;
            let write = move || {
                let mut tokens = tokens.lock().unwrap();
                if !is_fenced || tokens.last() <= Some(&token) {
                    tokens.push(token);
                }
            };
            inner.external_write(&client, "store", write).await;
            Some(())
        })
    };
    for contender in [1, 2].map(start) {
        contender.await;
    }
    assert!(tokens.lock().unwrap().is_sorted(), "a former holder has written last");
    Ok(())
}

/// Runs itself in another process, because a variable affects all tests of a process.
#[test]
fn mistake_that_needs_another_order_is_found_and_its_run_can_be_repeated() {
    const VARIABLE: &str = "ZNODE_EXPLORATION_RUN";
    const FENCED: &str = "ZNODE_TEST_FENCED";
    let fenced = Arc::new(OnceLock::new());
    // A repetition makes no run in the first schedule, and so must be told its result.
    if let Ok(number) = std::env::var(FENCED) {
        fenced.set(number.parse().unwrap()).unwrap();
    }
    let test = |world| last_holder_writes_last(world, Arc::clone(&fenced));
    let report = delays_and_extras().try_explore(test).unwrap_err().to_string();
    let (_, name) = report.rsplit_once('=').unwrap();
    assert!(name.contains('@'), "{report}");
    if std::env::var_os(VARIABLE).is_some() {
        return;
    }

    let mut command = Command::new(std::env::current_exe().unwrap());
    command.arg("mistake_that_needs_another_order").env(VARIABLE, name);
    command.env(FENCED, fenced.get().unwrap().to_string());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

/// Sends a payment until it is confirmed in time. The mistake is a new key for each attempt.
async fn pay(
    at: String,
    world: World,
    keys: Arc<StdMutex<Vec<u32>>>,
    is_fixed: bool,
) -> Option<()> {
    let client = Client::connect(&at).await.ok()?;
    for attempt in 0..3 {
        let key = if is_fixed { 0 } else { attempt };
        let keys = Arc::clone(&keys);
        let payment = world.external_write(&client, "pay", move || keys.lock().unwrap().push(key));
        if timeout(10 * SECOND, payment).await.is_ok() {
            return Some(());
        }
    }
    None
}

#[test]
fn retry_after_a_late_reply_is_found() {
    let fault = "the write `pay` of client 0 was executed, but its reply was delayed";
    finds_in([only_extras(), only_extras()], "paid twice", fault, async |world, is_fixed| {
        let keys = Arc::default();
        world.program(|at| pay(at, world.clone(), Arc::clone(&keys), is_fixed)).await;
        let mut keys = keys.lock().unwrap();
        keys.dedup();
        assert_eq!(keys.len(), 1, "paid twice");
        Ok(())
    });
}

#[test]
fn test_that_refuses_delays_gets_no_late_reply() {
    let explored = only_extras().delay_limit(0).explore(async |world| {
        world.program(|at| pay(at, world.clone(), Arc::default(), false)).await;
        Ok(())
    });
    assert_eq!(explored.possible_extras, 0);
}
