//! What an exploration tries, what it spares, and what it reports.

use std::cell::{Cell, RefCell};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use tokio::time::sleep;
use znode::{Client, CreateMode, Error, Version};
use znode_recipes::{LockError, LockOptions, Mutex};
use znode_testing::{ClusterSpec, Fault, Simulation, World, explore, with_error};

use super::{Checked, SECOND};

/// Sends three requests. The second one is longer than a link carries in one piece.
async fn visit(servers: String) -> Result<(), Error> {
    let client = Client::connect(&servers).await?;
    client.create("/visitor", vec![b'x'; 20_000], CreateMode::Ephemeral).await?;
    sleep(SECOND).await; // virtual: the clock is paused
    client.close().await
}

async fn one_visit(world: World) -> Checked {
    world.program(visit).await;
    world.after_faults().await;
    Ok(())
}

#[test]
fn each_fault_happens_at_a_request() {
    let explored = explore(one_visit);
    let summary =
        "explored 3 requests: 17 runs passed with a fault; 6 of 6 pairs of faults were tried";
    assert_eq!(explored.to_string(), summary);
    let request = "`create /visitor` of client 0";
    let faults = explored.faults.iter().filter(|fault| fault.contains(request));
    let expected = [
        "it was lost with the connection, before a server got it",
        "the reply to it was lost, after the server had executed it",
        "server 1 lagged 500ms behind the leader when it got it",
        "the leader was killed while it was under way",
        "the network failed before it reached a server, and the session expired",
        "the program was paused just before it got the reply to it, and the session expired",
        "the program was paused just after it got the reply to it, and the session expired",
        "the program crashed just before it, and the session expired",
        "it reached its server 6.0s late",
    ];
    assert_eq!(faults.map(|fault| fault.replace(request, "it")).collect::<Vec<_>>(), expected);
}

#[test]
fn faults_wait_for_the_data_on_a_slow_link() {
    let program = async |servers: String, world: World, replies: Arc<AtomicUsize>| {
        let client = Client::connect(&servers).await?;
        world.apply(Fault::SlowLink(1, SECOND / 10)).await;
        let [first, second] = ["/a", "/b"].map(|it| client.create(it, "", CreateMode::Persistent));
        first.await?;
        replies.fetch_add(1, Relaxed);
        second.await
    };
    // For each run: whether `/a` exists, and whether the program knows that, during the fault.
    let seen = RefCell::new(Vec::new());
    let explored = Simulation::new(1).pair_limit(0).explore(async |world| {
        let (client, replies) = (world.connect().await?, Arc::default());
        world.program(|at| program(at, world.clone(), Arc::clone(&replies)));
        sleep(3 * SECOND).await; // virtual: the clock is paused
        let exists = client.exists("/a").await?.is_some();
        seen.borrow_mut().push((exists, replies.load(Relaxed) == 1));
        Ok(())
    });
    assert_eq!(explored.faults.len(), explored.runs);
    let during = |fault: &str| {
        seen.borrow()[1 + explored.faults.iter().position(|it| it.contains(fault)).unwrap()]
    };
    assert_eq!(during("paused just before it got the reply to `create /a`"), (true, false));
    assert_eq!(during("paused just after it got the reply to `create /a`"), (true, true));
    assert_eq!(during("crashed just before `create /b`"), (true, false));
}

#[test]
fn test_can_demand_success_without_a_fault() {
    let failure = Simulation::new(1).try_explore(async |world| {
        let read = async |at: String| Client::connect(&at).await?.get_data("/missing").await;
        assert!(matches!(world.program(read).await, Some(Ok(_))) || world.has_fault());
        Ok(())
    });
    assert!(failure.unwrap_err().to_string().ends_with("=no-fault"));
    explore(async |world| {
        assert!(!world.has_fault());
        assert!(matches!(world.program(visit).await, Some(Ok(()))) || world.has_fault());
        Ok(())
    });
}

#[test]
fn requests_of_the_test_never_fail() {
    for servers in [1, 3] {
        Simulation::new(1).cluster(ClusterSpec::new(servers)).explore(async |world| {
            let client = world.connect().await?;
            world.program(visit);
            for version in 0..30 {
                client.set_data("/", "", Version(version)).await?;
            }
            Ok(())
        });
    }
}

#[test]
fn clients_in_tasks_of_tokio_belong_to_their_program() {
    let explored = explore(async |world| {
        world.program(|servers| tokio::spawn(visit(servers))).await;
        world.after_faults().await;
        Ok(())
    });
    assert_eq!((explored.requests, explored.faults.len()), (3, 17));
}

#[test]
fn pings_and_renewals_add_no_requests() {
    let requests = |seconds: u32| {
        let hold = async move |servers: String| {
            let client = Client::connect(&servers).await.unwrap();
            let mutex = Mutex::new(&client, "/lock").with_options(LockOptions::new().strict());
            let _guard = mutex.lock().await?;
            sleep(seconds * SECOND).await; // virtual: the clock is paused
            Ok::<_, LockError>(())
        };
        let test = async |world: World| Ok(world.program(hold).await.unwrap()?);
        Simulation::new(1).run_limit(0).explore(test).requests
    };
    assert_eq!(requests(20), requests(100));
}

#[test]
fn sample_follows_from_the_seed_and_is_announced() {
    let sample = |seed| Simulation::new(seed).run_limit(3).explore(one_visit);
    let first = sample(1);
    assert!(
        first
            .to_string()
            .contains("3 runs passed with a fault; this is only a sample of 17 possible runs")
    );
    assert_eq!(first, sample(1));
    assert_ne!(first, sample(2));
}

#[test]
fn fault_that_a_run_does_not_reach_is_not_claimed() {
    let is_first = Cell::new(true);
    let explored =
        explore(async |world| if is_first.take() { one_visit(world).await } else { Ok(()) });
    assert!(
        explored
            .to_string()
            .ends_with(" 0 runs passed with a fault, and 17 did not reach their fault")
    );
}

#[test]
#[should_panic = "nothing to explore"]
fn test_without_a_program_is_refused() {
    explore(async |world| Ok(visit(world.cluster().connect_string()).await?));
}

fn report(test: impl AsyncFn(World) -> Checked) -> String {
    let failure =
        Simulation::new(1).time_limit(60 * SECOND).try_explore(|world| test(world)).unwrap_err();
    let report = failure.to_string();
    let fault = "`create /visitor` of client 0 was lost";
    assert!(report.contains(fault), "{report}");
    assert!(std::fs::read_to_string(failure.timeline.unwrap()).unwrap().contains(fault));
    report
}

#[test]
fn error_of_the_test_fails_the_run() {
    let report = report(async |world| Ok(world.program(visit).await.unwrap()?));
    assert!(report.starts_with("the test has returned an error"), "{report}");
    assert!(report.ends_with("ZNODE_EXPLORATION_RUN=lost-request.0.2"), "{report}");
}

#[test]
fn test_can_return_an_error_that_is_send_and_sync() {
    type SendError = Box<dyn std::error::Error + Send + Sync>;
    let check = || -> Result<(), SendError> { Err("the check has failed".into()) };
    let failure = Simulation::new(1).try_explore(with_error::<SendError>(async |world| {
        world.connect().await?;
        check()?;
        Ok(())
    }));
    let failure = failure.unwrap_err();
    assert!(failure.said.ends_with("returned an error: the check has failed"));

    let headline = "the test fails before exploration has injected a fault: it has returned";
    assert!(failure.to_string().starts_with(headline), "{failure}");
}

#[test]
fn report_shortens_the_guid_of_a_lock() {
    let lock = async |servers: String| {
        let client = Client::connect(&servers).await.ok()?;
        Mutex::new(&client, "/lock").lock_within(SECOND).await.err()
    };
    let failure = Simulation::new(1).run_limit(0).delay_limit(10).try_explore(async |world| {
        assert!(world.program(lock).await.flatten().is_none());
        Ok(())
    });

    let report = failure.unwrap_err().to_string();
    let (_, name) = report.split_once("/lock/_c_").expect(&report);
    assert!(name[4..].starts_with("…-lock-"), "{report}");
}

/// Writes two rows without a transaction. Meanwhile, a dropped watcher removes its watch.
async fn write_two_rows(servers: String, world: World, rows: Arc<AtomicUsize>) -> Option<()> {
    let client = Client::connect(&servers).await.ok()?;
    let (_, watcher) = client.exists_watched("/settings").await.ok()?;
    let insert = |name| {
        let rows = Arc::clone(&rows);
        world.external_write(&client, name, move || rows.fetch_add(1, Relaxed))
    };

    insert("insert the order").await;
    drop(watcher);
    sleep(SECOND / 10).await; // virtual: the clock is paused
    insert("insert its item").await;
    Some(())
}

/// With `is_awaited`, only a crash fails the test. Otherwise only a slow program does.
fn report_of_two_rows(is_awaited: bool) -> String {
    let failure = Simulation::new(1).try_explore(async |world| {
        let rows = Arc::<AtomicUsize>::default();
        let program = world.program(|at| write_two_rows(at, world.clone(), Arc::clone(&rows)));
        sleep(5 * SECOND).await; // virtual: the clock is paused
        let has_ended = program.is_finished();
        if is_awaited {
            program.await;
        }
        assert!(rows.load(Relaxed) != 1 || (has_ended && !is_awaited), "half written");
        Ok(())
    });
    failure.unwrap_err().to_string()
}

#[test]
fn crash_between_two_writes_is_reported_at_the_second() {
    let report = report_of_two_rows(true);
    assert!(report.contains("crashed just before the write `insert its item`"), "{report}");
}

#[test]
fn pause_between_two_writes_is_not_reported_at_a_background_request() {
    let report = report_of_two_rows(false);
    assert!(report.contains("after it got the reply to `exists /settings`"), "{report}");
}

#[test]
fn panic_in_a_detached_task_fails_the_run() {
    let report = report(async |world| {
        world.program(async |at| drop(tokio::spawn(async { visit(at).await.expect("no visit") })));
        sleep(5 * SECOND).await; // virtual: the clock is paused
        Ok(())
    });
    assert!(report.contains("no visit"), "{report}");
}

#[test]
fn hang_fails_the_run() {
    let report = report(async |world| match world.program(visit).await {
        Some(Err(_)) => std::future::pending().await,
        _ => Ok(()),
    });
    assert!(report.contains("has not ended within 60s"), "{report}");
}

/// Runs itself in other processes, because a variable affects all tests of a process.
#[test]
fn variable_selects_one_run() {
    const VARIABLE: &str = "ZNODE_EXPLORATION_RUN";
    if std::env::var_os(VARIABLE).is_some() {
        let explored = explore(one_visit);
        return println!("{:?} {:?}", explored.faults, explored.pairs);
    }
    for (value, expected) in [
        ("crash.0.1", r#"["the program crashed just before `connect` of client 0"]"#),
        ("no-fault", "[] []"),
        ("lost-request.0.1+crash.0.3", "the program crashed just before `create /visitor`"),
        ("crash.0.9", "this test has no such run"),
        ("lag.0.1", "this test has no such run"),
        ("crash.0.1+crash.0.2", "has passed without reaching this fault"),
        ("7", "must be from a report"),
    ] {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--show-output", "variable_selects_one_run"]).env(VARIABLE, value);
        let printed = String::from_utf8(command.output().unwrap().stdout).unwrap();
        assert!(printed.contains(expected), "{value}: {printed}");
    }
}
