//! A worker of `tests/interop/compatible_recipes` that uses the last release.
//! `programs.sh worker` compiles it.
//!
//! Its arguments are a connect string, a recipe and a path. For each line `add COUNT`, it adds one
//! so many times, and prints each sum.

use znode::{Client, Version};
use znode_recipes::{Counter, Mutex};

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

/// Adds to the number in an existing node without a condition, so only the lock keeps it exact.
async fn add_under_lock(client: &Client, path: &str) -> Result<i64, Error> {
    let guard = Mutex::new(client, path).lock().await?;
    let sum = Counter::<i64>::new(client, path).get().await? + 1;
    client.set_data(path, sum.to_be_bytes(), Version::ANY).await?;
    guard.release().await?;
    Ok(sum)
}
