use std::{error::Error, panic::AssertUnwindSafe, pin::pin, time::Duration};

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use tokio::time::timeout;
use znode::{Parents, Supervisor};
use znode_recipes::{Cache, Division, Part, Partitioner, RecipeError};

const SHARDS: u32 = 64;

async fn run(zk: &Supervisor, address: &str, stop: impl Future<Output = ()>) -> Result<(), RecipeError> {
    let shards = Partitioner::supervised(zk, "/shards", (0..SHARDS).map(|n| n.to_string()))?;
    serve(shards.with_division(Division::Stable), address, stop, |part| work(zk, part)).await
}

async fn serve<F: Future<Output = ()>>(
    shards: Partitioner,
    address: &str,
    stop: impl Future<Output = ()>,
    work: impl Fn(Part) -> F,
) -> Result<(), RecipeError> {
    let mut stop = pin!(stop);
    let mut share = tokio::select! {
        biased; // Checks `stop` first.
        () = &mut stop => return Ok(()),
        joined = shards.join(address) => joined?,
    };
    let mut working = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            () = &mut stop => break,
            Some(()) = working.next() => {}
            // This `?` returns only if the supervisor was closed. Outages cause no error here.
            Some(part) = share.recv() => working.push(work(part?)),
        }
    }
    // Leaves, and meanwhile lets the work on each part finish its step.
    let finishing = async { while working.next().await.is_some() {} };
    let (left, ()) = tokio::join!(share.leave(), finishing);
    left
}
