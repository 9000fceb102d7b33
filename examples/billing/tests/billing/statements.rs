//! Statements that run at the same time. In a simulation, they always run one after the other.

use std::time::Duration;

use anyhow::Result;
use billing::database::{CHARGE, CLAIM, CREATE_TABLES, Database, Postgres};
use tokio::time::timeout;

use crate::support::{connect, create_database};

#[tokio::test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
async fn replicas_create_the_tables_at_the_same_time() -> Result<()> {
    let db = Postgres::new(&create_database("tables").await?)?;
    let create = || db.query(CREATE_TABLES, &[]);
    tokio::try_join!(create(), create(), create(), create())?;

    assert!(db.query("SELECT FROM customers, invoices", &[]).await?.is_empty());
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
async fn charge_that_overlaps_a_later_claim_is_refused() -> Result<()> {
    let url = create_database("overlap").await?;
    let former = connect(&url).await?;
    let successor = connect(&url).await?;
    former.batch_execute(CREATE_TABLES).await?;
    former
        .batch_execute("INSERT INTO customers (id, fee, credit, token) VALUES (1, 10, 15, 7)")
        .await?;
    former.batch_execute("INSERT INTO invoices VALUES (1, 1, now(), 10)").await?;

    // The transaction stretches the moment between the claim and its commit.
    successor.batch_execute("BEGIN").await?;
    successor.query_one(CLAIM, &[&1_i64, &8_i64, &1_i64]).await?;
    let charge = async { former.query(CHARGE, &[&1_i64, &7_i64, &1_i64, &10_i64]).await };
    let commit = async {
        let blocked = "SELECT FROM pg_locks WHERE pg_backend_pid() = ANY(pg_blocking_pids(pid))";
        while successor.query(blocked, &[]).await?.is_empty() {}
        successor.batch_execute("COMMIT").await
    };
    let both = async { tokio::try_join!(charge, commit) };
    let (holder, ()) = timeout(Duration::from_secs(120), both).await??;

    assert!(holder.is_empty());
    let row = former.query_one("SELECT credit, from_credit FROM customers, invoices", &[]).await?;
    assert_eq!((row.get(0), row.get(1)), (15_i64, None::<i64>));
    Ok(())
}
