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

#[tokio::main]
async fn main() -> Result<(), Error> {
    let server = TestingServer::start().await?;
    let a = Supervisor::start(ConnectOptions::new().for_service(), &server.connect_string())?;
    let b = Supervisor::start(ConnectOptions::new().for_service(), &server.connect_string())?;

    let first = run_reports(&a, "A", sleep(Duration::from_secs(1)));
    let second = async {
        sleep(Duration::from_millis(500)).await;
        run_reports(&b, "B", sleep(Duration::from_secs(1))).await
    };
    tokio::try_join!(first, second)?;
    Ok(())
}
