//! The election of the README.

use std::ops::ControlFlow;

use znode::{Client, CreateMode};
use znode_recipes::{LeaderSelector, LockError, Term};

async fn report_as_leader(client: &Client) -> Result<(), LockError> {
    let work = |term: Term| async move {
        // Stores a numbered report. ZooKeeper refuses this write if the process no longer leads.
        let write = term.client().create("/report-", "fine", CreateMode::PersistentSequential);
        ControlFlow::Break(write.await) // Steps down, and makes `run` return this value.
    };
    let written = LeaderSelector::new(client, "/leaders/report").run(work).await?;
    println!("{written:?}");
    Ok(())
}

#[tokio::test]
async fn each_process_of_the_readme_reports_once_as_the_leader() {
    let server = znode_testing::TestingServer::start().await.unwrap();
    let a = server.connect().await.unwrap();
    let b = server.connect().await.unwrap();
    tokio::try_join!(report_as_leader(&a), report_as_leader(&b)).unwrap();

    let names = server.node("/").await.unwrap().children;
    assert_eq!(names.iter().filter(|name| name.starts_with("report-")).count(), 2);
}
