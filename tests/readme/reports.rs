//! The tutorial's test of its leader.

use std::{ops::ControlFlow, time::Duration};

use tokio::time::{sleep, timeout};
use znode::{ConnectOptions, Parents, Supervisor, Version};
use znode_recipes::{LeaderSelector, Term};
use znode_testing::TestingServer;

type Error = Box<dyn std::error::Error + Send + Sync>;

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

fn start_instance(server: &TestingServer, name: &'static str) -> Result<Supervisor, Error> {
    let zk = Supervisor::start(ConnectOptions::new().for_service(), &server.connect_string())?;
    let for_task = zk.clone();
    tokio::spawn(async move { run_reports(&for_task, name, std::future::pending()).await });
    Ok(zk)
}

async fn wait_until(what: &str, condition: impl AsyncFn() -> bool) {
    let polling = async {
        while !condition().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    let waited = timeout(Duration::from_secs(30), polling).await;
    assert!(waited.is_ok(), "timed out waiting until {what}");
}

#[tokio::test]
async fn waiting_instance_takes_over_the_report() -> Result<(), Error> {
    let server = TestingServer::start().await?;
    let client = server.connect().await?;
    let election = LeaderSelector::new(&client, "/leaders/report");
    let both_have_joined = async || election.participants().await.is_ok_and(|all| all.len() == 2);
    let report_is_by = async |name: &str| {
        let report = client.get_data("/report").await;
        report.is_ok_and(|(text, _stat)| text.ends_with(name.as_bytes()))
    };

    let a = start_instance(&server, "A")?;
    wait_until("A reports", async || report_is_by("A").await).await;
    start_instance(&server, "B")?;
    wait_until("B has joined", both_have_joined).await;

    assert!(server.expire(a.client().session_id()).await);
    wait_until("B reports", async || report_is_by("B").await).await;
    Ok(())
}
