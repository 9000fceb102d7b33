//! Exploration of two workers, with and without each check of `CHARGE`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use billing::database::CREATE_TABLES;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use znode_recipes::Queue;
use znode_testing::Simulation;

use crate::support::{Blocking, Simulated};

/// A customer whose credit covers one and a half invoices.
const RESET: &str = "
    DELETE FROM invoices;
    DELETE FROM customers;
    INSERT INTO customers (id, daily_fee, credit) VALUES (1, 10, 15);
    INSERT INTO invoices (id, customer_id, since, due, amount)
    VALUES (1, 1, '2026-01-01', '2026-01-02', 10), (2, 1, '2026-01-02', '2026-01-03', 10)";

#[test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
fn each_invoice_is_charged_once_despite_faults() -> Result<()> {
    explore_two_workers("fenced", str::to_owned)
}

#[test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
#[should_panic = "the credit is spent twice"]
fn lock_without_the_fence_spends_credit_twice() {
    explore_two_workers("unfenced", |sql| sql.replace("AND token = $2", "AND $2::bigint > 0"))
        .unwrap();
}

#[test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
#[should_panic = "an invoice is charged twice"]
fn fence_without_the_id_charges_twice() {
    explore_two_workers("no_id", |sql| sql.replace("AND from_credit IS NULL", "")).unwrap();
}

fn explore_two_workers(database: &str, edit: fn(&str) -> String) -> Result<()> {
    let postgres = Blocking::create(database)?;
    postgres.execute(CREATE_TABLES)?;

    // Late writes test the fence, so each is tried. The other faults are sampled, to save minutes.
    let simulation =
        Simulation::new(1).delay_limit(1000).run_limit(150).pair_limit(50).extra_limit(100);
    simulation.explore(async |world| {
        postgres.execute(RESET)?;
        let queue = Queue::new(&world.connect().await?, billing::QUEUE);
        // A job that has run twice has queued an invoice again.
        queue.put_all(["1/1", "1/2", "1/1"]).await?;

        let _workers = [world.clone(), world.clone()].map(|for_worker| {
            let postgres = Arc::clone(&postgres);
            world.program(move |servers| async move {
                let mut db = Simulated::start(for_worker, &servers, postgres)?;
                db.edit = edit;
                billing::work(&db.supervisor, &db, &CancellationToken::new()).await;
                anyhow::Ok(())
            })
        });
        while queue.item_count().await? > 0 {
            sleep(Duration::from_secs(5)).await;
        }
        world.after_faults().await;

        let charged = postgres.number("SELECT count(from_credit) FROM invoices")?;
        assert_eq!(charged, 2, "an invoice is not charged");
        let credit = postgres.number("SELECT credit FROM customers")?;
        assert_eq!(credit, 0, "the credit is spent twice, or not at all");
        let paid = postgres.number("SELECT sum(from_credit)::bigint FROM invoices")?;
        assert_eq!(paid, 15, "an invoice is charged twice");
        Ok(())
    });
    Ok(())
}
