//! Settings whose publishers, readers, servers and connections fail at random. No reader gets an
//! older version after a newer one, and each version has the same content for all readers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex as Std};
use std::time::Duration;

use futures::StreamExt;
use tokio::time::timeout;
use znode::{Client, ConnectOptions, State};
use znode_recipes::{Configuration, RecipeError, RecipeErrorKind, Rollout};
use znode_testing::{Fault, Faults, World};

use crate::{SECOND, simulation};

const PATH: &str = "/settings";

/// The content of each version that a client has seen, and how often versions were published and
/// received.
#[derive(Clone, Default)]
struct SeenVersions(Arc<Std<Versions>>);

#[derive(Default)]
struct Versions {
    contents: BTreeMap<u64, String>,
    published: usize,
    received: usize,
}

impl SeenVersions {
    /// Records the content of a version, which must be the same for all clients.
    fn record(&self, version: u64, text: &str) {
        let mut seen = self.0.lock().unwrap();
        let before = seen.contents.entry(version).or_insert_with(|| text.to_owned());
        assert_eq!(before, text, "version {version} has two contents");
    }
}

fn settings(client: &Client) -> Configuration<String> {
    Configuration::new(client, PATH).with_history(4)
}

async fn connect(world: &World) -> Option<Client> {
    world.connect_with(ConnectOptions::new().session_timeout(2 * SECOND)).await.ok()
}

/// Publishes, stages, promotes and withdraws versions, as the current state allows.
async fn publish(world: World, seen: SeenVersions, who: usize) {
    let mut count = 0;
    while world.elapsed() < 20 * SECOND {
        let Some(client) = connect(&world).await else { continue };
        while client.state() != State::Expired && world.elapsed() < 20 * SECOND {
            count += 1;
            // The publisher may be killed at any point.
            let life = Duration::from_millis(1 + world.random_below(2_000) as u64);
            let change = change(&world, &client, &seen, format!("{who}-{count}"));
            if let Ok(Err(error)) = timeout(life, change).await {
                let kind = error.kind();
                let is_expected = [RecipeErrorKind::Conflict, RecipeErrorKind::Client];
                assert!(is_expected.contains(&kind), "{error:?}");
            }
            world.random_pause(SECOND / 5).await;
        }
    }
}

async fn change(
    world: &World,
    client: &Client,
    seen: &SeenVersions,
    text: String,
) -> Result<(), RecipeError> {
    let settings = settings(client);
    let rollout = settings.rollout().await?;
    let stable = rollout.as_ref().and_then(Rollout::stable);
    let staged = rollout.as_ref().and_then(Rollout::staged);
    let version = match (staged, world.random_below(3)) {
        (Some((version, percent)), 0) => {
            return settings.roll_out(version, percent.saturating_add(20).min(100)).await;
        }
        (Some((version, _)), 1) => return settings.promote(version).await,
        (Some((version, _)), _) => return settings.withdraw(version).await.map(drop),
        (None, 0) => settings.stage(stable, &text, 30).await?,
        (None, _) => settings.publish(stable, &text).await?,
    };
    seen.record(version, &text);
    seen.0.lock().unwrap().published += 1;
    Ok(())
}

/// Follows the settings in one session after the other. Each version must be higher than the
/// previous one.
async fn follow(world: World, seen: SeenVersions, member: String) {
    let mut last = 0;
    while world.elapsed() < 25 * SECOND {
        let Some(client) = connect(&world).await else { continue };
        let mut changes = settings(&client).subscribe(&member);
        let mut is_first = true;
        // After three seconds without a change, this connects to another server, which has possibly
        // not caught up.
        while let Ok(Some(received)) = timeout(3 * SECOND, changes.next()).await {
            let latest = match received {
                Ok(latest) => latest,
                Err(error) => {
                    assert_eq!(error.kind(), RecipeErrorKind::Client, "{error:?}");
                    continue;
                }
            };
            let is_again = is_first && latest.version == last;
            assert!(latest.version > last || is_again, "{} after {last}", latest.version);
            (last, is_first) = (latest.version, false);
            assert_eq!(changes.latest().map(|latest| latest.version), Some(last));
            seen.record(last, &latest.settings);
            seen.0.lock().unwrap().received += 1;
        }
    }
}

async fn run(world: World) -> (usize, usize) {
    let seen = SeenVersions::default();
    let tasks: Vec<_> = (0..2)
        .map(|who| world.spawn(publish(world.clone(), seen.clone(), who)))
        .chain((0..3).map(|number| {
            world.spawn(follow(world.clone(), seen.clone(), format!("host-{number}")))
        }))
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    world.after_faults().await;
    // After the faults, any client can publish, and a new member gets the latest version.
    let last = world.connect().await.unwrap();
    last.sync("/").await.unwrap();
    let settings = settings(&last);
    let rollout = settings.rollout().await.unwrap().expect("a version was published");
    if let Some((version, _)) = rollout.staged() {
        settings.promote(version).await.unwrap();
    }
    let newest = settings.rollout().await.unwrap().unwrap().stable();
    let next = settings.publish(newest, &"last".to_owned()).await.unwrap();
    let latest = settings.subscribe("host-9").next().await.unwrap().unwrap();
    assert_eq!((latest.version, &latest.settings[..]), (next, "last"));
    let trees = last.get_children(&format!("{PATH}/versions")).await.unwrap();
    assert!(trees.len() <= 4, "old versions were not deleted: {trees:?}");
    let seen = seen.0.lock().unwrap();
    (seen.published, seen.received)
}

/// All subscribers get the same content of a version.
#[test]
fn subscribers_never_get_an_older_version_of_the_settings() {
    let (mut published, mut received) = (0, 0);
    for seed in 1..=crate::seed_count() {
        let faults = Faults::random().until(20 * SECOND);
        let (some, more) = simulation(seed).faults(faults).run(run);
        (published, received) = (published + some, received + more);
    }
    crate::assert_per_seed(published, 10.0, "published versions");
    crate::assert_per_seed(received, 25.0, "received versions");
}

/// The next subscription uses a server that has fewer transactions than the previous one.
#[test]
fn new_subscription_never_returns_older_settings() {
    for behind in 1..=3 {
        simulation(behind).run(move |world| async move {
            let clients = [world.connect().await.unwrap(), world.connect().await.unwrap()];
            let publisher = world.connect().await.unwrap();
            let configuration = settings(&publisher);
            let mut version = configuration.publish(None, &"first".to_owned()).await.unwrap();
            for other in (1..=3).filter(|other| *other != behind) {
                let lag = Duration::from_millis(200);
                world.apply(Fault::SlowServers(behind, other, lag)).await;
            }
            for round in 0..6 {
                let text = format!("round {round}");
                version = configuration.publish(Some(version), &text).await.unwrap();
                // No client, and not even the publisher itself, may get an older version than
                // another client has seen.
                for client in [&publisher, &clients[round % 2], &clients[(round + 1) % 2]] {
                    let received =
                        settings(client).subscribe("host").next().await.unwrap().unwrap();
                    assert_eq!(received.version, version, "server {behind} is behind");
                }
            }
        });
    }
}
