//! The real program, with its own connections and signals.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{ChildStdout, Command};
use tokio::time::timeout;
use znode_testing::TestingServer;

use crate::support::{connect, create_database, server_url};

#[tokio::test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
async fn program_charges_after_an_outage_and_stops_at_sigterm() -> Result<()> {
    let zookeeper = TestingServer::start().await?;
    let url = create_database("process").await?;
    let server = connect(&server_url()?).await?;
    let db = connect(&url).await?;

    let mut replica = Command::new(env!("CARGO_BIN_EXE_billing"))
        .env_clear()
        .env("ZNODE_CONNECT", zookeeper.connect_string())
        .env("DATABASE_URL", &url)
        .env("SCHEDULE", "* * * * * *")
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut log = BufReader::new(replica.stdout.take().context("no pipe")?).lines();
    until_logged(&mut log, "a job has finished a period").await?;

    server.batch_execute("ALTER DATABASE billing_test_process ALLOW_CONNECTIONS false").await?;
    until_logged(&mut log, "is not currently accepting connections").await?;
    db.batch_execute("INSERT INTO customers VALUES (1, now() - interval '1 day', 10, 7)").await?;
    server.batch_execute("ALTER DATABASE billing_test_process ALLOW_CONNECTIONS true").await?;
    until_logged(&mut log, "the invoice is charged").await?;

    let terminate = format!("kill -TERM {}", replica.id().context("the replica has ended")?);
    assert!(Command::new("sh").args(["-c", &terminate]).status().await?.success());
    assert!(replica.wait().await?.success());
    let paid = db.query_one("SELECT sum(from_credit)::bigint FROM invoices", &[]).await?;
    assert_eq!(paid.get::<_, i64>(0), 7);
    Ok(())
}

async fn until_logged(log: &mut Lines<BufReader<ChildStdout>>, text: &str) -> Result<()> {
    let search = async {
        while let Some(line) = log.next_line().await? {
            println!("{line}");
            if line.contains(text) {
                return Ok(());
            }
        }
        bail!("the replica has ended before it logged {text:?}")
    };
    timeout(Duration::from_secs(180), search).await.with_context(|| format!("no {text:?}"))?
}
