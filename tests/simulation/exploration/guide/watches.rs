//! The warnings of `docs/watches.md`.

use tokio::time::sleep;
use znode::{AddWatchMode, Client, Version, WatchUpdate};
use znode_recipes::{Cache, Configuration};
use znode_testing::World;

use super::{Ended, Record, finds, passes};
use crate::SECOND;
use crate::exploration::{Checked, set_up};

/// Raises the length of `/level` to three, one byte at a time, and checks that a program which
/// still runs has noted that level last.
async fn level_is_followed<F>(world: World, follow: impl Fn(String, Record) -> F) -> Checked
where
    F: Future<Output = Ended> + Send + 'static,
{
    let client = set_up(&world, &["/level"]).await?;
    let levels = Record::default();
    let follower = world.program(|at| follow(at, levels.clone()));
    for level in ["+", "++", "+++"] {
        sleep(SECOND).await; // virtual: the clock is paused
        client.set_data("/level", level, Version::ANY).await?;
    }

    sleep(SECOND).await; // virtual: the clock is paused
    world.after_faults().await;
    assert!(follower.is_finished() || levels.entries().last() == Some(&3), "the level is wrong");
    Ok(())
}

async fn follow_values(servers: String, levels: Record, counts_changes: bool) -> Ended {
    let client = Client::connect(&servers).await?;
    let mut values = client.watch_data("/level");
    let mut changes = 0;
    while let Some(value) = values.recv().await {
        let (data, _) = value?.ok_or("the node is missing")?;
        levels.push(if counts_changes { changes } else { data.len().try_into()? });
        changes += 1;
    }
    Ok(())
}

#[test]
fn watch_that_is_taken_for_a_log_is_found() {
    let follows = |counts_changes| {
        async move |world| {
            level_is_followed(world, |at, levels| follow_values(at, levels, counts_changes)).await
        }
    };
    finds("the level is wrong", "", follows(true));
    passes(follows(false));
}

async fn follow_events(servers: String, levels: Record, ignores_gaps: bool) -> Ended {
    let client = Client::connect(&servers).await?;
    let mut updates = client.add_watch("/level", AddWatchMode::Persistent).await?;
    loop {
        let (data, _) = client.get_data("/level").await?;
        levels.push(data.len().try_into()?);

        let mut update = updates.recv().await;
        while ignores_gaps && matches!(update, Some(WatchUpdate::Gap)) {
            update = updates.recv().await;
        }
        update.ok_or("the session has ended")?;
    }
}

#[test]
fn gap_that_is_ignored_is_found() {
    let follows = |ignores_gaps| {
        async move |world| {
            level_is_followed(world, |at, levels| follow_events(at, levels, ignores_gaps)).await
        }
    };
    finds("the level is wrong", "lost-event", follows(true));
    passes(follows(false));
}

/// Waits until `/config/ready` changes, and returns the prices.
async fn read_prices(servers: String, waits_for_prices: bool) -> Ended<Vec<u8>> {
    let client = Client::connect(&servers).await?;
    let config = Cache::tree(&client, "/config").start().await?;
    let mut changes = config.changes();
    let ready = loop {
        if let Some(ready) = config.get("/config/ready").filter(|ready| !ready.data.is_empty()) {
            break ready;
        }
        changes.recv().await.ok_or("the cache has ended")??;
    };

    let prices = if waits_for_prices {
        config.get_at_least("/config/prices", ready.stat.mzxid).await?
    } else {
        config.get("/config/prices")
    };
    Ok(prices.ok_or("the prices are missing")?.data.to_vec())
}

async fn prices_are_ready(world: World, waits_for_prices: bool) -> Checked {
    let client = set_up(&world, &["/config", "/config/prices", "/config/ready"]).await?;
    let reader = world.program(|at| read_prices(at, waits_for_prices));

    // The publisher clears the mark first, so a read of the mark can be in flight before the
    // prices change.
    sleep(SECOND).await; // virtual: the clock is paused
    for (path, data) in [("/config/ready", ""), ("/config/prices", "new"), ("/config/ready", "yes")]
    {
        client.set_data(path, data, Version::ANY).await?;
    }

    if let Some(Ok(prices)) = reader.await {
        assert_eq!(prices, b"new", "the prices are old");
    }
    Ok(())
}

#[test]
fn cache_that_is_expected_to_keep_the_order_of_writes_is_found() {
    finds("the prices are old", "", async |world| prices_are_ready(world, false).await);
    passes(async |world| prices_are_ready(world, true).await);
}

async fn roll_out(servers: String, withdraws_first: bool) -> Ended {
    let client = Client::connect(&servers).await?;
    let greeting = Configuration::<String>::new(&client, "/greeting");
    let rollout = greeting.rollout().await?.ok_or("nothing is published")?;
    let stable = match rollout.staged() {
        Some((left_over, _)) if withdraws_first => greeting.withdraw(left_over).await?,
        _ => rollout.stable(),
    };

    let version = greeting.stage(stable, &"hello".to_owned(), 10).await?;
    Ok(greeting.promote(version).await?)
}

async fn second_publisher_succeeds(world: World, withdraws_first: bool) -> Checked {
    let greeting = Configuration::<String>::new(&world.connect().await?, "/greeting");
    greeting.publish(None, &"good morning".to_owned()).await?;

    let start = || world.program(|at| roll_out(at, withdraws_first));
    if !matches!(start().await, Some(Ok(()))) {
        world.after_faults().await;
        start().await.unwrap().expect("the rollout is blocked");
    }
    Ok(())
}

#[test]
fn publisher_that_expects_no_staged_version_is_found() {
    finds("is blocked", "", async |world| second_publisher_succeeds(world, false).await);
    passes(async |world| second_publisher_succeeds(world, true).await);
}
