//! The settings of ten hosts, which a console changes: `cargo run --example config_center`.
//!
//! A version is tried on some hosts, then on more, and is rolled back. Another version is promoted.
//! A publisher that has not seen the latest version gets an error, and invalid settings are not
//! published. Runs on an embedded server, or on the ensemble at
//! `ZNODE_CONNECT=host:port[,…][/chroot]`. Checks at the end that no host has received an older
//! version after a newer one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;
use znode_examples::{Cable, Ensemble, Error, Timeline};
use znode_recipes::{Configuration, Latest, RecipeErrorKind, Settings, Subscription};

const HOSTS: usize = 10;
const PATH: &str = "/config/shop";

/// The settings of the hosts.
struct Limits {
    workers: u32,
}

impl Settings for Limits {
    type Invalid = String;

    fn to_tree(&self) -> BTreeMap<String, Vec<u8>> {
        [("limits/workers".to_owned(), self.workers.to_string().into_bytes())].into()
    }

    fn from_tree(tree: &BTreeMap<String, Vec<u8>>) -> Result<Self, String> {
        let workers = tree.get("limits/workers").ok_or("limits/workers is missing")?;
        match std::str::from_utf8(workers).ok().and_then(|text| text.parse().ok()) {
            Some(workers @ 1..=64) => Ok(Self { workers }),
            _ => Err("limits/workers must be 1 to 64".to_owned()),
        }
    }
}

/// The versions that each host has received, and the number of errors.
type Log = Arc<Mutex<BTreeMap<String, (Vec<u64>, usize)>>>;

/// Waits until each host has its version, and returns which hosts have which version.
async fn wait_for_hosts(
    hosts: &BTreeMap<String, Latest<Limits>>,
    shop: &Configuration<Limits>,
) -> Result<String, Error> {
    let mut all: BTreeMap<u64, (u32, Vec<&str>)> = BTreeMap::new();
    for (host, latest) in hosts {
        let wanted = shop.get(host).await?.ok_or("no version is published")?;
        while latest.get().is_none_or(|now| now.version < wanted.version) {
            sleep(Duration::from_millis(1)).await;
        }
        let (_, hosts) = all.entry(wanted.version).or_insert((wanted.settings.workers, vec![]));
        hosts.push(host.trim_start_matches("app-"));
    }
    let versions = all.into_iter().map(|(version, (workers, hosts))| {
        format!("version {version} ({workers} workers) on {}", hosts.join(" "))
    });
    Ok(versions.collect::<Vec<_>>().join("; "))
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let ensemble = Ensemble::from_env().await?;
    let timeline = Timeline::start();
    timeline.say("main", format!("{HOSTS} hosts, {}", ensemble.describe()));
    let home = ensemble.home("config-center").await?;

    let mut tasks = JoinSet::new();
    let log = Log::default();
    let mut hosts = BTreeMap::new();
    for number in 0..HOSTS {
        let client = ensemble.connect_at(&home, &Cable::default()).await?;
        let host = format!("app-{number}");
        let changes = Configuration::new(&client, PATH).subscribe(&host);
        hosts.insert(host.clone(), changes.handle());
        tasks.spawn(follow(host, changes, Arc::clone(&log), timeline));
    }

    let client = ensemble.connect_at(&home, &Cable::default()).await?;
    let shop = Configuration::<Limits>::new(&client, PATH);
    let say = async |what: String| {
        timeline.say("console", what);
        timeline.say("hosts", wait_for_hosts(&hosts, &shop).await?);
        Ok::<_, Error>(())
    };

    let first = shop.publish(None, &Limits { workers: 8 }).await?;
    say(format!("publishes version {first}")).await?;
    let second = shop.stage(Some(first), &Limits { workers: 16 }, 20).await?;
    say(format!("tries version {second} on 20 %")).await?;
    shop.roll_out(second, 60).await?;
    say(format!("rolls version {second} out to 60 %")).await?;
    let third = shop.roll_back(second, first).await?;
    say(format!("rolls back: version {third} is equal to version {first}")).await?;

    let fourth = shop.stage(Some(third), &Limits { workers: 12 }, 50).await?;
    say(format!("tries version {fourth} on 50 %")).await?;
    shop.promote(fourth).await?;
    say(format!("promotes version {fourth}")).await?;

    // Three mistakes: settings that replace a version which is not the latest, an invalid value,
    // and settings of another type.
    for (seen, workers, expected) in
        [(third, 9, RecipeErrorKind::Conflict), (fourth, 640, RecipeErrorKind::InvalidValue)]
    {
        match shop.publish(Some(seen), &Limits { workers }).await {
            Err(error) if error.kind() == expected => {
                let why = std::error::Error::source(&error).map(ToString::to_string);
                timeline.say("console", format!("is refused: {}", why.unwrap_or_default()));
            }
            other => return Err(format!("published over version {seen}: {other:?}").into()),
        }
    }

    timeline.say("other console", "publishes a text instead of limits");
    let wrong = Configuration::<String>::new(&client, PATH);
    let fifth = wrong.publish(Some(fourth), &"no limits".to_owned()).await?;
    let hosts_with_error = || {
        let log = log.lock().expect("the lock is not poisoned");
        log.values().filter(|(_, errors)| *errors > 0).count()
    };
    while hosts_with_error() < HOSTS {
        sleep(Duration::from_millis(1)).await;
    }
    let sixth = shop.roll_back(fifth, fourth).await?;
    say(format!("rolls back: version {sixth}")).await?;

    drop(tasks);
    let log = log.lock().expect("the lock is not poisoned");
    if log.len() != HOSTS || !log.values().all(|(seen, _)| seen.is_sorted_by(|a, b| a < b)) {
        return Err(format!("a host has received an older version: {log:?}").into());
    }

    timeline.say(
        "main",
        format!("{} hosts, and none has received an older version after a newer one", log.len()),
    );
    Ok(())
}

/// Records what a host receives. After an error, the host keeps its last settings.
async fn follow(host: String, mut changes: Subscription<Limits>, log: Log, timeline: Timeline) {
    while let Some(received) = changes.recv().await {
        match received {
            Ok(release) => {
                let mut log = log.lock().expect("the lock is not poisoned");
                log.entry(host.clone()).or_default().0.push(release.version);
            }
            Err(error) => {
                if host == "app-0" {
                    let kept = changes.latest().map_or(0, |latest| latest.version);
                    timeline.say(&host, format!("{error}; keeps version {kept}, like all hosts"));
                }
                log.lock().expect("the lock is not poisoned").entry(host.clone()).or_default().1 +=
                    1;
            }
        }
    }
}
