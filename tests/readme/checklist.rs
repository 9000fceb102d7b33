//! The program of `docs/production.md`, as a process that gets SIGTERM.

use std::{ops::ControlFlow, time::Duration};

use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};
use znode::{Acl, Supervisor, Version};
use znode_recipes::{LeaderSelector, LockOptions, Term};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();
    let mut stop = signal(SignalKind::terminate())?;
    let mut stopping = signal(SignalKind::terminate())?;

    let acl = vec![Acl::creator_all(), Acl::read_only()];
    let supervisor = Supervisor::from_env()?.with_default_acl(acl);
    let selector = LeaderSelector::supervised(&supervisor, "/leaders/reports")
        .with_options(LockOptions::new().strict());
    tokio::select! {
        ended = selector.run_until(async { _ = stop.recv().await }, report) => Ok(ended.map(drop)?),
        () = async { stopping.recv().await; sleep(Duration::from_secs(5)).await } => {
            Err("the stop took more than 5 s; the session will expire".into())
        }
    }
}

async fn report(term: Term) -> ControlFlow<()> {
    while !term.is_stopping() {
        // An operator has created this node.
        if let Err(error) = term.client().set_data("/report", "fine", Version::ANY).await {
            eprintln!("cannot write the report: {error}");
        }
        // Returns early after SIGTERM.
        _ = timeout(Duration::from_secs(10), term.until_stopping()).await;
    }
    ControlFlow::Continue(())
}

/// Makes the test below run the program, in the process that the same test has started.
const IS_PROGRAM: &str = "RUN_PROGRAM_OF_THE_CHECKLIST";

#[test]
fn program_of_the_checklist_reports_and_stops_at_sigterm() {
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
    client.create("/report", "", znode::CreateMode::Persistent).await.unwrap();
    let (.., written) = client.get_data_watched("/report").await.unwrap();
    let mut program = Command::new(std::env::current_exe().unwrap())
        .arg("program_of_the_checklist_reports_and_stops_at_sigterm")
        .env(IS_PROGRAM, "1")
        .env("ZNODE_CONNECT", server.connect_string())
        .env("ZNODE_TICK_TIME", "2s")
        .env("ZNODE_AUTH", "digest:reports:password")
        .stdout(std::process::Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    soon(written).await.unwrap();
    assert_eq!(client.get_children("/leaders/reports").await.unwrap().len(), 1);

    let pid = program.id().unwrap().to_string();
    assert!(Command::new("kill").args(["-TERM", &pid]).status().await.unwrap().success());
    assert!(soon(program.wait()).await.unwrap().success());
    assert!(server.ephemerals().await.is_empty());
}
