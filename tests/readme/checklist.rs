//! The program of `docs/production.md`, as a process that gets SIGTERM.

use std::{ops::ControlFlow, pin::pin, time::Duration};

use futures::FutureExt;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};
use znode::{Acl, Parents, Supervisor, Version, path::encode_key};
use znode_recipes::{LeaderSelector, Mutex, Term};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt().init();
    let name = std::env::var("INSTANCE").map_err(|_| "set INSTANCE to this instance's name")?;
    // This service may change its nodes, and everybody else may only read them.
    let acl = vec![Acl::creator_all(), Acl::read_only()];
    let zk = Supervisor::from_env()?.with_default_acl(acl);

    let mut sigterm = signal(SignalKind::terminate())?;
    let mut ctrl_c = signal(SignalKind::interrupt())?;
    let stop = async move {
        tokio::select! {
            _ = sigterm.recv() => {}
            _ = ctrl_c.recv() => {}
        }
    };
    // `shared` lets several parts of the service wait for the same future.
    let stop = stop.shared();

    let deadline = async {
        stop.clone().await;
        sleep(Duration::from_secs(20)).await;
    };
    tokio::select! {
        ended = serve(&zk, &name, stop.clone()) => ended,
        () = deadline => Err("the shutdown has taken over 20 s; the session will expire".into()),
    }
}

async fn serve(
    zk: &Supervisor,
    name: &str,
    stop: impl Future<Output = ()> + Clone,
) -> Result<(), Error> {
    tokio::try_join!(take_deposits(zk, stop.clone()), run_reports(zk, name, stop))?;
    Ok(zk.close().await?)
}

/// Stands in for your web server: makes a deposit every second, until the shutdown begins.
async fn take_deposits(zk: &Supervisor, stop: impl Future<Output = ()>) -> Result<(), Error> {
    let mut stop = pin!(stop);
    while timeout(Duration::from_secs(1), &mut stop).await.is_err() {
        if let Err(error) = deposit(zk, "ada", 10).await {
            eprintln!("a deposit is not confirmed: {error}");
        }
    }
    Ok(())
}

async fn deposit(zk: &Supervisor, customer: &str, sum: i64) -> Result<(), Error> {
    let name = encode_key(customer);
    let lock = Mutex::supervised(zk, format!("/locks/accounts/{name}"));
    let guard = lock.lock_within(Duration::from_secs(10)).await?;

    let account = format!("/accounts/{name}");
    zk.client().ensure_path(&account, Parents::Persistent).await?;
    let (data, _stat) = zk.client().get_data(&account).await?;
    let balance: i64 = if data.is_empty() { 0 } else { str::from_utf8(&data)?.parse()? };

    guard.client().set_data(&account, (balance + sum).to_string(), Version::ANY).await?;
    Ok(()) // Dropping the guard releases the lock.
}

async fn run_reports(
    zk: &Supervisor,
    name: &str,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    let election = LeaderSelector::supervised(zk, "/leaders/report").with_id(name);
    election.run_until(stop, |term| lead(zk, name, term)).await?;
    Ok(())
}

async fn lead(zk: &Supervisor, name: &str, term: Term) -> ControlFlow<()> {
    while !term.is_stopping() {
        match timeout(Duration::from_secs(5), write_report(zk, name, &term)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => eprintln!("cannot write the report: {error}"),
            Err(_) => eprintln!("the report has timed out"),
        }
        // Pauses for ten seconds, or until the shutdown begins.
        _ = timeout(Duration::from_secs(10), term.until_stopping()).await;
    }
    ControlFlow::Break(())
}

async fn write_report(zk: &Supervisor, name: &str, term: &Term) -> Result<(), Error> {
    zk.client().ensure_path("/accounts", Parents::Persistent).await?;
    zk.client().ensure_path("/report", Parents::Persistent).await?;

    let accounts = zk.client().get_children("/accounts").await?;
    let report = format!("{} accounts, counted by {name}", accounts.len());
    term.client().set_data("/report", report, Version::ANY).await?;
    println!("report written by {name}, with the fencing token {}", term.epoch());
    Ok(())
}

/// Makes the test below run the program, in the process that the same test has started.
const IS_PROGRAM: &str = "RUN_PROGRAM_OF_THE_CHECKLIST";

#[test]
fn program_of_the_tutorial_deposits_reports_and_stops_at_sigterm() {
    if std::env::var_os(IS_PROGRAM).is_some() {
        main().unwrap();
    } else {
        start_and_stop_the_program();
    }
}

#[tokio::main]
async fn start_and_stop_the_program() {
    use tokio::process::Command;
    use znode_tests::support::soon;

    let server = znode_testing::TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();

    let mut program = Command::new(std::env::current_exe().unwrap())
        .arg("program_of_the_tutorial_deposits_reports_and_stops_at_sigterm")
        .env(IS_PROGRAM, "1")
        .env("ZNODE_CONNECT", server.connect_string())
        .env("INSTANCE", "bank-1")
        .env("ZNODE_AUTH", "digest:bank:password")
        .stdout(std::process::Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    for path in ["/report", "/accounts/ada"] {
        let mut values = client.watch_data(path);
        loop {
            let value = soon(values.next_value()).await.unwrap().unwrap();
            if matches!(value, znode::NodeValue::Present { value, .. } if !value.is_empty()) {
                break;
            }
        }
        let error = client.set_data(path, "0", Version::ANY).await.unwrap_err();
        assert_eq!(error.kind(), znode::ErrorKind::NoAuth);
    }
    let leader = LeaderSelector::new(&client, "/leaders/report").leader().await.unwrap();
    assert_eq!(leader.unwrap().id, "bank-1");

    znode_tests::support::send_signal(program.id().unwrap(), "-TERM").unwrap();
    assert!(soon(program.wait()).await.unwrap().success());
    assert!(server.ephemerals().await.is_empty());
}
