//! Weeks of a service's life: its schedule is edited, and it is down for a night.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use billing::database::{BILL, CREATE_TABLES};
use jiff::Timestamp;
use tokio::time::sleep;
use znode::{Parents, Version};
use znode_testing::{ClusterSpec, Faults, InstanceSpec, Simulation, World};

use crate::replica::Replica;
use crate::support::{Blocking, documented_sql};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// The time at which a simulation begins, in seconds since 1970: 22:13:20 on 14 November 2023.
const BEGINNING: i64 = 1_700_000_000;

/// The first customer pays a cent a second. An hour costs the others a fraction of a cent, and the
/// last one joins later.
const CUSTOMERS: &str = "
    INSERT INTO customers (id, billed_until, daily_fee, credit)
    VALUES (1, '2023-11-14 00:00Z', 86400, 1e9), (2, '2023-11-14 00:00Z', 7, 1e9),
           (3, '2023-12-10 00:00Z', 33, 1e9);
    CREATE TABLE joined AS SELECT id, billed_until AS joined FROM customers";

#[test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
fn each_stretch_of_time_is_paid_once_through_edits_outages_and_a_restore() -> Result<()> {
    simulate("schedules", async |mut service| {
        service.deploy(&["0 0 1 * *"; 2]).await?;
        service.restart_at("2023-11-30T23:59", &["0 0 1 * *"; 2]).await?;
        service.check_paid_until("2023-12-01T00:00")?;

        // A later hour, and another day. Their due times have passed, so both run at once.
        service.restart_at("2023-12-01T12:00", &["0 6 1 * *"; 2]).await?;
        service.check_paid_until("2023-12-01T06:00")?;
        service.restart_at("2023-12-16T12:00", &["0 6 15 * *"; 2]).await?;
        service.check_paid_until("2023-12-15T06:00")?;

        // A shorter period.
        service.restart_at("2023-12-17T02:10", &["0 0 * * *"; 2]).await?;
        service.check_paid_until("2023-12-17T00:00")?;

        // A deploy that stops halfway.
        service.deploy(&["0 * * * *", "30 * * * *"]).await?;
        sleep(HOUR + 20 * MINUTE).await;
        service.check_paid_until("2023-12-17T03:30")?;

        // A night without replicas.
        service.restart_at("2023-12-17T21:50", &["0 * * * *"; 2]).await?;
        service.restart_at("2023-12-18T06:10", &["0 * * * *"; 2]).await?;
        service.check_paid_until("2023-12-18T06:00")?;

        // A night without the database.
        service.restart_at("2023-12-18T22:10", &["0 * * * *"; 2]).await?;
        service.postgres.is_down.store(true, Ordering::Relaxed);
        sleep(8 * HOUR).await;
        service.check_paid_until("2023-12-18T22:00")?;
        service.postgres.is_down.store(false, Ordering::Relaxed);
        sleep(3 * MINUTE).await;
        service.check_paid_until("2023-12-19T06:00")?;

        // A restored checkpoint, whose periods now have other ends than the first time.
        service.deploy(&["5 6 * * *"; 2]).await?;
        service.set_checkpoint("2023-12-01T00:00:00Z").await?;
        service.check_paid_until("2023-12-19T06:05")?;

        // A longer period.
        service.restart_at("2023-12-31T23:59", &["0 0 1 * *"; 2]).await?;
        service.check_paid_until("2024-01-01T00:00")?;
        service.deploy(&[]).await
    })
}

#[test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
fn five_hundred_missed_periods_queue_each_invoice_once() -> Result<()> {
    simulate("missed", async |mut service| {
        service.restart_at("2023-12-10T00:00", &["0 * * * *"]).await?;
        service.restart_at("2023-12-30T20:10", &["0 * * * *"]).await?;
        service.check_paid_until("2023-12-30T20:00")?;

        let invoices = service.postgres.number("SELECT count(*) FROM invoices")?;
        assert_eq!(invoices, 3 * 500);
        // The version counts each creation and each deletion of a child.
        let (_, queue) = service.world.connect().await?.get_data(billing::QUEUE).await?;
        let items = i64::from(queue.cversion + queue.num_children) / 2;
        assert_eq!(items, invoices);
        service.deploy(&[]).await
    })
}

#[test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
fn checkpoint_that_is_set_back_queues_invoices_that_are_in_no_queue() -> Result<()> {
    simulate("set_back", async |mut service| {
        // An attempt has billed until 21:30, and failed. Then the operator has skipped its period.
        service.bill_without_queue("2023-11-14T21:30")?;
        service.deploy(&["0 * * * *"]).await?;

        service.set_checkpoint("2023-11-14T21:00:00Z").await?;
        service.check_paid_until("2023-11-14T22:00")?;
        service.deploy(&[]).await
    })
}

#[test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
fn each_invoice_is_charged_once_after_the_database_was_restored() -> Result<()> {
    simulate("restored", async |mut service| {
        // The backup is made while the invoices of a period wait in the queue.
        service.bill_without_queue("2023-11-14T22:00")?;
        service.postgres.execute(
            "CREATE TABLE saved_customers AS TABLE customers;
             CREATE TABLE saved_invoices AS TABLE invoices",
        )?;
        service.deploy(&["0 * * * *"]).await?;
        service.set_checkpoint("2023-11-14T21:00:00Z").await?;
        service.restart_at("2023-11-15T02:10", &["0 * * * *"]).await?;
        service.check_paid_until("2023-11-15T02:00")?;

        service.deploy(&[]).await?;
        service.postgres.execute(
            "TRUNCATE customers, invoices;
             INSERT INTO customers TABLE saved_customers;
             INSERT INTO invoices TABLE saved_invoices",
        )?;
        service.follow_steps_after_restore().await?;
        service.deploy(&["0 * * * *"; 2]).await?;
        service.check_paid_until("2023-11-15T02:00")?;
        service.deploy(&[]).await
    })
}

#[test]
#[ignore = "needs PostgreSQL: .ci/long postgres"]
fn each_invoice_is_charged_once_after_zookeeper_was_replaced() -> Result<()> {
    simulate("replaced", async |mut service| {
        // The queue and the high fencing tokens were those of the former ensemble.
        service.bill_without_queue("2023-11-14T20:00")?;
        service.postgres.execute("UPDATE customers SET token = 1e15")?;

        service.follow_steps_after_restore().await?;
        service.deploy(&["0 * * * *"; 2]).await?;
        service.check_paid_until("2023-11-14T22:00")?;
        service.deploy(&[]).await
    })
}

struct Service {
    world: World,
    postgres: Arc<Blocking>,
    replicas: Vec<Replica>,
}

fn simulate(database: &str, test: impl AsyncFn(Service) -> Result<()>) -> Result<()> {
    let postgres = Blocking::create(database)?;
    postgres.execute(CREATE_TABLES)?;
    postgres.execute(CUSTOMERS)?;

    // Long sessions save the heartbeats of a night.
    let server = InstanceSpec::new().tick(MINUTE).session_timeout_limits(10 * MINUTE, 10 * MINUTE);
    let cluster = ClusterSpec::new(1).each(server);
    let simulation = Simulation::new(1).cluster(cluster).faults(Faults::none());
    simulation.time_limit(60 * 24 * HOUR).run(async |world| {
        test(Service { world, postgres: Arc::clone(&postgres), replicas: Vec::new() }).await
    })
}

impl Service {
    /// Replaces the replicas by one for each schedule, and gives them time for the work that is due.
    async fn deploy(&mut self, schedules: &[&'static str]) -> Result<()> {
        let start = |schedule: &&'static str| Replica::start(&self.world, &self.postgres, schedule);
        let started = schedules.iter().map(start).collect();
        for replica in std::mem::replace(&mut self.replicas, started) {
            replica.stop().await?;
        }
        sleep(3 * MINUTE).await;
        Ok(())
    }

    /// Stops everything until `time`, because weeks of heartbeats would take too long, and deploys.
    async fn restart_at(&mut self, time: &str, schedules: &[&'static str]) -> Result<()> {
        self.deploy(&[]).await?;
        self.world.cluster().kill(1).await;
        let elapsed = Duration::from_secs((seconds(time)? - BEGINNING).try_into()?);
        sleep(elapsed - self.world.elapsed()).await;

        self.world.cluster().restart(1).await?;
        self.deploy(schedules).await
    }

    async fn set_checkpoint(&self, time: &str) -> Result<()> {
        let operator = self.world.connect().await?;
        operator.set_data("/billing/job/checkpoint", time, Version::ANY).await?;
        operator.close().await?;
        sleep(MINUTE).await;
        Ok(())
    }

    /// Writes the invoices until `time`, and queues none of them.
    fn bill_without_queue(&self, time: &str) -> Result<()> {
        self.postgres.execute(&BILL.replace("$1", &seconds(time)?.to_string()))
    }

    /// Does what the README says, while no replica runs.
    async fn follow_steps_after_restore(&self) -> Result<()> {
        let time = self.postgres.printed(documented_sql("After a restore")?[0])?;

        let operator = self.world.connect().await?;
        if operator.exists(billing::QUEUE).await?.is_some() {
            operator.delete_all(billing::QUEUE).await?;
        }
        operator.ensure_path("/billing/job/checkpoint", Parents::Persistent).await?;
        operator.close().await?;
        self.set_checkpoint(&time).await
    }

    /// Checks that each customer has paid for the time from joining until `time`, and for no more.
    fn check_paid_until(&self, time: &str) -> Result<()> {
        let count = |rows: &str| self.postgres.number(&format!("SELECT count(*) FROM {rows}"));
        assert_eq!(count("invoices WHERE from_credit IS DISTINCT FROM amount")?, 0, "{time}");

        let gaps_and_overlaps = "(
            SELECT since, lag(due, 1, joined) OVER (PARTITION BY customer_id ORDER BY due) AS before
            FROM invoices JOIN joined ON joined.id = customer_id
        ) AS stretches WHERE since <> before";
        assert_eq!(count(gaps_and_overlaps)?, 0, "{time}");

        for (id, joined, daily_fee) in
            [(1, "2023-11-14", 86_400), (2, "2023-11-14", 7), (3, "2023-12-10", 33)]
        {
            let duration = (seconds(time)? - seconds(&format!("{joined}T00:00"))?).max(0);
            let paid = format!("SELECT 1000000000 - credit FROM customers WHERE id = {id}");
            assert_eq!(self.postgres.number(&paid)?, daily_fee * duration / 86_400, "{id}, {time}");
        }
        Ok(())
    }
}

/// Converts a time in UTC, such as `2023-12-01T06:00`, to seconds since 1970.
fn seconds(time: &str) -> Result<i64> {
    Ok(format!("{time}:00Z").parse::<Timestamp>()?.as_second())
}
