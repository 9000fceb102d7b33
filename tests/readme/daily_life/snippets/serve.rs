use std::{ops::ControlFlow, pin::pin};

use futures::{FutureExt, StreamExt};
use znode::Supervisor;
use znode_recipes::{Group, LeaderSelector, Queue, RecipeError, Term};

async fn serve(zk: Supervisor, id: &str, stop: impl Future<Output = ()>) -> Result<(), RecipeError> {
    let stop = stop.shared();
    let announce = async {
        let hosts = Group::supervised(&zk, "/billing/hosts");
        let membership = tokio::select! {
            biased; // Checks `stop` first, so that a stopping instance does not join.
            () = stop.clone() => return Ok(()),
            joined = hosts.join(id, "ready") => joined?,
        };
        stop.clone().await;
        membership.leave().await
    };
    let lead = async {
        let while_leading = |term: Term| async move {
            term.until_stopping().await; // in place of the leader's work
            ControlFlow::Break(())
        };
        let election = LeaderSelector::supervised(&zk, "/billing/leader");
        election.run_until(stop.clone(), while_leading).await?;
        Ok(())
    };
    let work = async {
        let invoices = Queue::supervised(&zk, "/billing/invoices");
        let mut deliveries = pin!(invoices.deliveries().take_until(stop.clone()));
        while let Some(delivery) = deliveries.next().await {
            let sent = async {
                let invoice = delivery?;
                println!("sending {:?}", invoice.data());
                invoice.ack().await
            };
            if let Err(error) = sent.await {
                eprintln!("an invoice will be sent later, or again: {error}");
            }
        }
        Ok(())
    };
    tokio::try_join!(announce, lead, work)?;
    Ok(zk.close().await?)
}
