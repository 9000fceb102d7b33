//! Readers share a lock, writers exclude all others, and a reader becomes a writer:
//! `cargo run --example read_write_lock`.
//!
//! An index is stored in two nodes that must be equal. Runs on an embedded server, or on the
//! ensemble at `ZNODE_CONNECT=host:port[,…][/chroot]`. Ends with an error if a reader sees
//! different values.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::task::JoinSet;
use znode::{Client, CreateMode, Op, Version};
use znode_examples::{Cable, Ensemble, Error, Timeline};
use znode_recipes::{ReadGuard, ReadWriteLock, Upgrade, WriteGuard};

const READERS: usize = 4;
const WRITERS: usize = 2;
const ROUNDS: usize = 3;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let ensemble = Ensemble::from_env().await?;
    let timeline = Timeline::start();
    let summary = format!("{READERS} readers and {WRITERS} writers, {}", ensemble.describe());
    timeline.say("main", summary);
    let home = ensemble.home("read-write-lock").await?;

    let observer = ensemble.connect_at(&home, &Cable::default()).await?;
    for path in ["/index", "/backup"] {
        observer.create(path, "0", CreateMode::Persistent).await?;
    }

    let reading = Arc::new(AtomicUsize::new(0));
    let mut tasks = JoinSet::new();
    for number in 1..=READERS {
        let client = ensemble.connect_at(&home, &Cable::default()).await?;
        tasks.spawn(read(client, format!("reader {number}"), Arc::clone(&reading), timeline));
    }
    for number in 1..=WRITERS {
        let client = ensemble.connect_at(&home, &Cable::default()).await?;
        tasks.spawn(write(client, format!("writer {number}"), timeline));
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }

    // The only reader can become a writer, and then a reader again. No other client gets the lock
    // in between.
    let lock = ReadWriteLock::new(&observer, "/lock");
    let Upgrade::Done(writer) = lock.read().await?.try_upgrade().await? else {
        return Err("the only reader could not become a writer".into());
    };
    timeline.say("main", format!("becomes a writer with token {}", writer.token()));
    let last = advance(&observer, &writer).await?;

    let reader = writer.downgrade().await?;
    let value = compare(&observer, &reader).await?;
    timeline.say("main", format!("becomes a reader again, and reads {value}"));
    reader.release().await?;

    if last != WRITERS * ROUNDS + 1 {
        return Err(format!("{last} writes have taken effect").into());
    }
    timeline.say("main", format!("{last} writes, and no reader has seen different values"));
    Ok(())
}

async fn read(
    client: Client,
    who: String,
    reading: Arc<AtomicUsize>,
    timeline: Timeline,
) -> Result<(), Error> {
    for _ in 0..ROUNDS {
        let guard = ReadWriteLock::new(&client, "/lock").read().await?;
        let others = reading.fetch_add(1, Ordering::SeqCst);
        let seen = compare(&client, &guard).await?;
        timeline.say(&who, format!("reads {seen}, together with {others} others"));
        reading.fetch_sub(1, Ordering::SeqCst);
        guard.release().await?;
    }
    Ok(())
}

async fn write(client: Client, who: String, timeline: Timeline) -> Result<(), Error> {
    for _ in 0..ROUNDS {
        let guard = ReadWriteLock::new(&client, "/lock").write().await?;
        let written = advance(&client, &guard).await?;
        timeline.say(&who, format!("writes {written}"));
        guard.release().await?;
    }
    Ok(())
}

/// Writes the next number to both nodes. One transaction writes both or neither, so they stay equal
/// if the lock is lost.
async fn advance(client: &Client, guard: &WriteGuard) -> Result<usize, Error> {
    let (data, _) = client.get_data("/index").await?;
    let next = std::str::from_utf8(&data)?.parse::<usize>()? + 1;
    let write = |path| Op::set_data(path, next.to_string(), Version::ANY);
    guard.multi([write("/index"), write("/backup")]).await?;
    Ok(next)
}

/// Reads both nodes, which no writer changes while the lock is held.
async fn compare(client: &Client, guard: &ReadGuard) -> Result<String, Error> {
    // A server that is behind could return values from before the lock was acquired.
    client.sync("/index").await?;
    let both = async { tokio::try_join!(client.get_data("/index"), client.get_data("/backup")) };
    let ((index, _), (backup, _)) = guard.run(both).await??;
    if index != backup {
        return Err(format!("the nodes differ: {index:?} and {backup:?}").into());
    }
    Ok(String::from_utf8(index.to_vec())?)
}
