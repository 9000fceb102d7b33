use std::{error::Error, pin::pin, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::timeout;
use znode::{Parents, Supervisor};
use znode_recipes::{Cache, Division, Part, Partitioner, RecipeError};

const SHARDS: u32 = 64;

fn shard_of(key: &str) -> u32 {
    // FNV-1a. Unlike `DefaultHasher`, it is the same in each build.
    key.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)) % SHARDS
}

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
        biased;
        () = &mut stop => return Ok(()),
        joined = shards.join(address) => joined?,
    };
    let mut working = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            () = &mut stop => break,
            Some(()) = working.next() => {}
            Some(part) = share.recv() => working.push(work(part?)),
        }
    }
    // Leaving recalls all parts. Each finishes its step.
    tokio::join!(share.leave(), working.count()).0
}

async fn work(zk: &Supervisor, part: Part) {
    let steps = async {
        while !part.is_recalled() {
            let step = async { timeout(Duration::from_secs(10), step(zk, &part)).await? };
            if let Err(error) = step.await {
                eprintln!("shard {} will repeat its step: {error}", part.name());
            }
            _ = timeout(Duration::from_secs(60), part.recalled()).await;
        }
    };
    if let Err(error) = part.guard().run(steps).await {
        eprintln!("a shard is lost: {error}");
    }
}

async fn step(zk: &Supervisor, part: &Part) -> Result<(), Box<dyn Error + Send + Sync>> {
    let checkpoint = format!("/checkpoints/{}", part.name());
    zk.client().ensure_path(&checkpoint, Parents::Persistent).await?;
    let (saved, stat) = zk.client().get_data(&checkpoint).await?;
    let batch = saved[..].try_into().map_or(0, u64::from_be_bytes);
    println!("consuming shard {}, batch {batch}", part.name());
    part.guard().client().set_data(&checkpoint, (batch + 1).to_be_bytes(), stat.version).await?;
    Ok(())
}

async fn routes(zk: &Supervisor) -> Result<Cache, RecipeError> {
    Cache::supervised_tree(zk, "/shards/locks").start().await
}

/// Returns the address of the key's holder: the data of the oldest node in its shard's lock.
fn route(routes: &Cache, key: &str) -> Option<String> {
    let lock = format!("/shards/locks/{}/", shard_of(key));
    let contenders = routes.nodes().into_iter().filter(|node| node.path.starts_with(&lock));
    let holder = contenders.min_by_key(|node| node.stat.czxid)?;
    Some(String::from_utf8_lossy(&holder.data).into_owned())
}
