//! What a simulation does not show: statements that run at the same time, and permissions.

use std::time::Duration;

use anyhow::Result;
use billing::database::{BILL, CHARGE, CLAIM, CREATE_TABLES, Database, Postgres, UNCHARGED};
use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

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
        .batch_execute("INSERT INTO customers (id, daily_fee, credit, token) VALUES (1, 10, 15, 7)")
        .await?;
    former.batch_execute("INSERT INTO invoices VALUES (1, 1, 'epoch', now(), 10)").await?;

    // The transaction stretches the moment between the claim and its commit.
    successor.batch_execute("BEGIN").await?;
    successor.query_one(CLAIM, &[&1_i64, &8_i64, &1_i64]).await?;
    let charge = async { former.query(CHARGE, &[&1_i64, &7_i64, &1_i64, &10_i64]).await };
    let both = async { tokio::try_join!(charge, commit_once_it_blocks(&successor)) };
    let (holder, ()) = timeout(Duration::from_secs(120), both).await??;

    assert!(holder.is_empty());
    let row = former.query_one("SELECT credit, from_credit FROM customers, invoices", &[]).await?;
    assert_eq!((row.get(0), row.get(1)), (15_i64, None::<i64>));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
async fn overlapping_runs_with_different_due_times_bill_no_time_twice() -> Result<()> {
    let url = create_database("two_runs").await?;
    let first = connect(&url).await?;
    let second = connect(&url).await?;
    first.batch_execute(CREATE_TABLES).await?;
    first.batch_execute("INSERT INTO customers VALUES (1, 'epoch', 10)").await?;

    let bill = async |client: &Client, days: i64| {
        client.query_typed(BILL, &[(&(days * 86_400), Type::INT8)]).await
    };
    first.batch_execute("BEGIN").await?;
    bill(&first, 1).await?;
    let both = async { tokio::try_join!(bill(&second, 3), commit_once_it_blocks(&first)) };
    timeout(Duration::from_secs(120), both).await??;

    let rows = first.query("SELECT amount FROM invoices ORDER BY due", &[]).await?;
    let amounts: Vec<i64> = rows.iter().map(|row| row.get(0)).collect();
    assert_eq!(amounts, [10, 20]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
async fn open_transaction_that_refers_to_a_customer_delays_no_statement() -> Result<()> {
    let url = create_database("reference").await?;
    let other = connect(&url).await?;
    other.batch_execute(CREATE_TABLES).await?;
    other.batch_execute("INSERT INTO customers VALUES (1, 'epoch', 10, 15)").await?;
    other.batch_execute("CREATE TABLE orders (customer_id bigint REFERENCES customers)").await?;
    other.batch_execute("BEGIN; INSERT INTO orders VALUES (1)").await?;

    let db = Postgres::new(&url)?;
    db.query(BILL, &[86_400]).await?;
    let invoice = db.query(UNCHARGED, &[0, 86_400]).await?[0].get("id");
    db.query(CLAIM, &[1, 7, invoice]).await?;
    assert_eq!(db.query(CHARGE, &[1, 7, invoice, 10]).await?.len(), 1);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
async fn role_that_may_not_create_tables_uses_the_existing_ones() -> Result<()> {
    let url = create_database("role").await?;
    let owner = connect(&url).await?;
    owner.batch_execute(CREATE_TABLES).await?;
    let prepare = "
        DROP ROLE IF EXISTS billing_test_role;
        CREATE ROLE billing_test_role;
        REVOKE CREATE ON SCHEMA public FROM PUBLIC;
        GRANT SELECT, INSERT, UPDATE ON customers, invoices TO billing_test_role;
        INSERT INTO customers VALUES (1, 'epoch', 10, 15)";
    owner.batch_execute(prepare).await?;

    let db = Postgres::new(&format!("{url} options='-c role=billing_test_role'"))?;
    assert!(db.query("CREATE TABLE other ()", &[]).await.is_err());
    db.query(CREATE_TABLES, &[]).await?;
    db.query(BILL, &[86_400]).await?;
    let invoice = db.query(UNCHARGED, &[0, 86_400]).await?[0].get("id");
    db.query(CLAIM, &[1, 7, invoice]).await?;
    db.query(CHARGE, &[1, 7, invoice, 10]).await?;

    assert_eq!(owner.query_one("SELECT credit FROM customers", &[]).await?.get::<_, i64>(0), 5);
    Ok(())
}

/// Commits the open transaction of `client` as soon as another statement waits for it.
async fn commit_once_it_blocks(client: &Client) -> Result<(), tokio_postgres::Error> {
    let blocked = "SELECT FROM pg_locks WHERE pg_backend_pid() = ANY(pg_blocking_pids(pid))";
    while client.query(blocked, &[]).await?.is_empty() {}
    client.batch_execute("COMMIT").await
}
