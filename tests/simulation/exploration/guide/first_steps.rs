//! The warnings of `docs/first-steps.md` and `docs/transactions.md`.

use tokio::time::sleep;
use znode::CreateMode::{Persistent, PersistentSequential};
use znode::{Client, Error, Outcome, Version};
use znode_testing::{Simulation, World};
use znode_tests::support::size;

use super::{Ended, finds, passes};
use crate::SECOND;
use crate::exploration::{Checked, set_up};

/// Sells a ticket, which adds a byte to `/sold`.
async fn sell(client: &Client, has_version: bool) -> Result<(), Error> {
    if has_version {
        let sale = client.transact(async |tx| {
            let sold = tx.get("/sold").await?.unwrap_or_default();
            tx.set("/sold", [&sold[..], b"+"].concat());
            Ok(())
        });
        return sale.await;
    }

    let (sold, _) = client.get_data("/sold").await?;
    client.set_data("/sold", [&sold[..], b"+"].concat(), Version::ANY).await.map(drop)
}

async fn each_sale_is_counted(world: World, has_version: bool) -> Checked {
    let client = set_up(&world, &["/sold"]).await?;
    let seller =
        world.program(async move |at| sell(&Client::connect(&at).await?, has_version).await);
    sleep(SECOND).await; // virtual: the clock is paused
    sell(&client, true).await?;

    let sales = 1 + usize::from(matches!(seller.await, Some(Ok(()))));
    assert!(client.get_data("/sold").await?.0.len() >= sales, "a sale is not counted");
    Ok(())
}

#[test]
fn write_without_a_version_is_found() {
    finds("a sale is not counted", "late-request", async |world| {
        each_sale_is_counted(world, false).await
    });
    passes(async |world| each_sale_is_counted(world, true).await);
}

/// Appends to the job that it has read, while the test replaces that job.
async fn job_is_not_mistaken(world: World, has_witness: bool) -> Checked {
    let client = set_up(&world, &["/jobs"]).await?;
    client.create("/jobs/next", "old", Persistent).await?;

    let worker = world.program(async move |at| {
        let client = Client::connect(&at).await?;
        let finish = client.transact(async |tx| {
            if has_witness {
                tx.witness("/jobs").await?;
            }
            if let Some(job) = tx.get("/jobs/next").await? {
                tx.set("/jobs/next", [&job[..], b" is done"].concat());
            }
            Ok(())
        });
        finish.await
    });

    sleep(SECOND).await; // virtual: the clock is paused
    for next in [None, Some("new")] {
        let replace = client.transact(async |tx| {
            tx.witness("/jobs").await?;
            tx.get("/jobs/next").await?;
            match next {
                Some(job) => tx.create("/jobs/next", job, Persistent),
                None => tx.delete("/jobs/next"),
            }
            Ok(())
        });
        replace.await?;
    }

    worker.await;
    assert!(client.get_data("/jobs/next").await?.0.starts_with(b"new"), "the new job is lost");
    Ok(())
}

#[test]
fn transaction_without_a_witness_is_found() {
    finds("the new job is lost", "late-request", async |world| {
        job_is_not_mistaken(world, false).await
    });
    passes(async |world| job_is_not_mistaken(world, true).await);
}

/// Creates an invoice. After an unknown outcome, it looks for the invoice before it tries again.
async fn invoice(servers: String, syncs: bool) -> Ended {
    let client = Client::connect(&servers).await?;
    loop {
        let Err(error) = client.create("/invoices/i-", "", PersistentSequential).await else {
            return Ok(());
        };
        if error.outcome() != Outcome::Unknown {
            return Err(error.into());
        }

        // This read gives the repaired program a slow commit, too.
        client.exists("/invoices").await?;
        if syncs {
            client.sync("/invoices").await?;
        }
        if !client.get_children("/invoices").await?.is_empty() {
            return Ok(());
        }
    }
}

async fn invoice_is_created_once(world: World, syncs: bool) -> Checked {
    let client = set_up(&world, &["/invoices"]).await?;
    world.program(|at| invoice(at, syncs)).await;
    world.after_faults().await;
    assert!(client.get_children("/invoices").await?.len() <= 1, "invoiced twice");
    Ok(())
}

#[test]
fn read_that_overtakes_an_unknown_write_is_found() {
    for seed in 1..=size(2, 20) {
        let simulation = size(Simulation::new(seed).pair_limit(0), Simulation::new(seed));
        let failure = simulation.try_explore(|world| invoice_is_created_once(world, false));
        let report = failure.unwrap_err().to_string();
        assert!(report.contains("invoiced twice"), "{report}");
    }

    let explored = Simulation::new(1).explore(|world| invoice_is_created_once(world, true));
    let fault = "the servers were slow to commit `create /invoices/i-`";
    assert!(explored.extras.iter().any(|extra| extra.contains(fault)), "{explored:?}");
}

/// Writes the data, prepares the index meanwhile, and writes that.
async fn index_has_its_data(world: World, awaits_data: bool) -> Checked {
    let client = world.connect().await?;
    let writer = world.program(async move |at| {
        let client = Client::connect(&at).await?;
        let data = client.create("/data", "", Persistent);
        sleep(SECOND).await; // virtual: the clock is paused
        if awaits_data {
            data.await?;
        }
        client.create("/index", "", Persistent).await
    });

    writer.await;
    let has_index = client.exists("/index").await?.is_some();
    assert!(!has_index || client.exists("/data").await?.is_some(), "the data is missing");
    Ok(())
}

#[test]
fn write_that_relies_on_an_earlier_one_is_found() {
    finds("the data is missing", "lost-request", async |world| {
        index_has_its_data(world, false).await
    });
    passes(async |world| index_has_its_data(world, true).await);
}
