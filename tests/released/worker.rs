//! A worker of `tests/interop/compatible_recipes` that uses the last release.
//! `programs.sh worker` compiles it.
//!
//! Its arguments are a connect string, a recipe and a path. For each line `add COUNT`, it adds one
//! so many times, and prints each sum. The recipe `read-write` has the commands of Curator's worker.
//! The recipe `record` has an ACL with a second writer, and prints `refused` for a denied write.

use std::time::Duration;

use znode::{Acl, Client, ErrorKind, Perms, Version};
use znode_recipes::{Counter, LockErrorKind, Mutex, ReadWriteLock};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [servers, recipe, path] = &arguments[..] else {
        return Err("expected SERVERS RECIPE PATH".into());
    };
    let client = Client::connect(servers).await?;
    let counter = Counter::<i64>::new(&client, path);
    println!("done");
    if recipe == "read-write" {
        return read_and_write(&ReadWriteLock::new(&client, path)).await;
    }
    if recipe == "record" {
        return write_record(&client, path).await;
    }
    for line in std::io::stdin().lines() {
        for _ in 0..line?.strip_prefix("add ").ok_or("expected add COUNT")?.parse::<u32>()? {
            let sum = match recipe.as_str() {
                "long" => counter.add(1).await?,
                "locked" => add_under_lock(&client, path).await?,
                _ => return Err(format!("there is no recipe {recipe}").into()),
            };
            println!("sum {sum}");
        }
        println!("done");
    }
    Ok(())
}

async fn read_and_write(lock: &ReadWriteLock) -> Result<(), Error> {
    let mut writer = None;
    let mut reader = None;
    for line in std::io::stdin().lines() {
        match line?.as_str() {
            "write" => writer = Some(lock.write().await?),
            "downgrade" => reader = Some(writer.take().ok_or("no writer")?.downgrade().await?),
            "release" => reader.take().ok_or("no reader")?.release().await?,
            "try-write" => match lock.write_within(Duration::ZERO).await {
                Err(error) if error.kind() == LockErrorKind::Timeout => println!("busy"),
                locked => {
                    locked?.release().await?;
                    println!("free");
                }
            },
            command => return Err(format!("there is no command {command}").into()),
        }
        println!("done");
    }
    Ok(())
}

async fn write_record(client: &Client, path: &str) -> Result<(), Error> {
    let second_writer = Acl::new(Perms::READ | Perms::WRITE, "ip", "192.0.2.1")?;
    let client = client.with_default_acl(vec![Acl::open(), second_writer]);
    let mut guards = Vec::new();
    for line in std::io::stdin().lines() {
        match line?.as_str() {
            "lock" => guards.push(Mutex::new(&client, format!("{path}/old")).lock().await?),
            data => match client.update(path, |_| data).await {
                Err(error) if error.kind() == ErrorKind::NoAuth => println!("refused"),
                written => drop(written?),
            },
        }
        println!("done");
    }
    Ok(())
}

/// Adds to the number in an existing node without a condition, so only the lock keeps it exact.
async fn add_under_lock(client: &Client, path: &str) -> Result<i64, Error> {
    let guard = Mutex::new(client, path).lock().await?;
    let sum = Counter::<i64>::new(client, path).get().await? + 1;
    client.set_data(path, sum.to_be_bytes(), Version::ANY).await?;
    guard.release().await?;
    Ok(sum)
}
