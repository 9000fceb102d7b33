//! Whole replicas in virtual time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::sleep;
use znode_recipes::Queue;
use znode_testing::{Faults, Simulation};

use crate::replica::Replica;
use crate::support::Blocking;

const MINUTE: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
fn each_period_is_billed_once_through_deploys_and_outages() -> Result<()> {
    let postgres = Blocking::create("deploys")?;
    let simulation = Simulation::new(1).faults(Faults::none()).time_limit(30 * MINUTE);
    simulation.run(async |world| {
        let start = || Replica::start(&world, &postgres, "* * * * *");
        let queue = Queue::new(&world.connect().await?, billing::QUEUE);

        // The first start. Two customers pay ten cents a minute, and the third joins after all periods.
        let mut replicas = vec![start(), start(), start()];
        sleep(Duration::from_secs(1)).await;
        postgres.execute(
            "INSERT INTO customers (id, billed_until, daily_fee, credit)
             VALUES (1, '2023-11-14 22:13Z', 14400, 1000), (2, '2023-11-14 22:13Z', 14400, 25),
                    (3, 'infinity', 14400, 5)",
        )?;
        sleep(MINUTE).await;

        // A rolling deploy.
        for _ in 0..3 {
            replicas.remove(0).stop().await?;
            replicas.push(start());
            sleep(MINUTE).await;
        }

        // A minute without the database hits the job, a worker, and a replica that starts.
        postgres.is_down.store(true, Ordering::Relaxed);
        postgres.execute("INSERT INTO invoices VALUES (0, 3, 'epoch', 'epoch', 10)")?;
        queue.put("3/0").await?;
        replicas.push(start());
        sleep(MINUTE).await;
        assert_eq!(queue.item_count().await?, 1);
        postgres.is_down.store(false, Ordering::Relaxed);
        sleep(2 * MINUTE).await;

        // A second start, after periods without any replica.
        for replica in replicas {
            replica.stop().await?;
        }
        sleep(3 * MINUTE).await;
        let replica = start();
        sleep(MINUTE / 2).await;
        assert_eq!(queue.item_count().await?, 0);
        replica.stop().await
    })?;

    let count = |rows: &str| postgres.number(&format!("SELECT count(*) FROM {rows}"));
    let periods = count("invoices WHERE customer_id = 1")?;
    assert!((10..=11).contains(&periods), "{periods} periods in ten and a half minutes");
    let span = "SELECT extract(epoch FROM max(due) - min(due))::bigint FROM invoices WHERE id > 0";
    assert_eq!(postgres.number(span)?, (periods - 1) * 60);
    assert_eq!(count("invoices WHERE extract(second FROM due) <> 0")?, 0);
    assert_eq!(count("invoices")?, 2 * periods + 1);
    assert_eq!(count("invoices WHERE from_credit IS NULL")?, 0);

    let credit =
        |id: i64| postgres.number(&format!("SELECT credit FROM customers WHERE id = {id}"));
    assert_eq!([credit(1)?, credit(2)?, credit(3)?], [1000 - 10 * periods, 0, 0]);
    Ok(())
}

#[test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
fn schedule_without_a_due_time_ends_the_replica() -> Result<()> {
    let postgres = Blocking::create("never_due")?;
    let simulation = Simulation::new(1).faults(Faults::none());
    let ended = simulation.run(async |world| {
        let february_30 = "0 0 30 2 *";
        Replica::start(&world, &postgres, february_30).program.await
    });

    let error = ended.context("the replica has crashed")?.unwrap_err();
    assert!(error.to_string().contains("schedule"), "{error}");
    Ok(())
}
