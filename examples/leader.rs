//! Five candidates, and one leader at a time: `cargo run --example leader`.
//!
//! Each leader writes to a register with the epoch of its leadership. One leader loses its
//! connection, and learns that it is no longer the leader. Runs on an embedded server, or on the
//! ensemble at `ZNODE_CONNECT=host:port[,…][/chroot]`. Checks at the end that each leader had a
//! higher epoch than the previous one.

use tokio::task::JoinSet;
use znode::{Client, CreateMode};
use znode_examples::{Cable, Ensemble, Error, Timeline};
use znode_recipes::{LeaderLatch, LockError};

const CANDIDATES: usize = 5;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let ensemble = Ensemble::from_env().await?;
    let timeline = Timeline::start();
    timeline.say("main", format!("{CANDIDATES} candidates, {}", ensemble.describe()));
    let home = ensemble.home("leader").await?;
    let observer = ensemble.connect_at(&home, &Cable::default()).await?;
    observer.create("/terms", "", CreateMode::Persistent).await?;

    let mut candidates = JoinSet::new();
    for number in 1..=CANDIDATES {
        let cable = Cable::default();
        let client = ensemble.connect_at(&home, &cable).await?;
        // One candidate loses its connection while it leads.
        let cable = (number == 2).then_some(cable);
        candidates.spawn(take_part(client, format!("candidate {number}"), cable, timeline));
    }
    while let Some(result) = candidates.join_next().await {
        result??;
    }
    check_terms(&observer, timeline).await
}

/// Takes part in the election once, leads, and resigns.
async fn take_part(
    client: Client,
    who: String,
    cable: Option<Cable>,
    timeline: Timeline,
) -> Result<(), Error> {
    let latch = LeaderLatch::new(&client, "/election").with_id(&who);
    let term = latch.lead().await?;
    timeline.say(&who, format!("leads, epoch {}", term.token()));

    let note = |what: &str| {
        let entry = format!("{} {who} {what}", term.token().0);
        term.client().create("/terms/entry-", entry, CreateMode::PersistentSequential)
    };
    note("begins").await?;

    // The candidate with a cable loses its connection while it leads.
    if let Some(cable) = cable {
        cable.pull_out();
        timeline.say(&who, "has its cable pulled out");
        timeline.say(&who, format!("is no longer the leader: {}", term.lost().await));
        return match note("continues").await {
            Ok(_) => Err("a former leader could write".into()),
            Err(error) => {
                timeline.say(&who, format!("may not write: {error}"));
                Ok(())
            }
        };
    }

    note("resigns").await?;
    term.release().await?;
    timeline.say(&who, "resigns");
    client.close().await?;
    Ok(())
}

/// Reads the register in the order of the server's transactions.
async fn check_terms(observer: &Client, timeline: Timeline) -> Result<(), Error> {
    let mut entries = Vec::new();
    for name in observer.get_children("/terms").await? {
        let (entry, stat) = observer.get_data(&format!("/terms/{name}")).await?;
        entries.push((stat.czxid, String::from_utf8(entry.to_vec())?));
    }
    entries.sort();
    let epoch = |entry: &str| entry.split(' ').next().and_then(|epoch| epoch.parse::<i64>().ok());
    let epochs: Vec<i64> = entries.iter().filter_map(|(_, entry)| epoch(entry)).collect();
    if !epochs.is_sorted() || entries.len() != 2 * CANDIDATES - 1 {
        return Err(format!("two candidates have led at the same time: {entries:?}").into());
    }
    // A client without a connection gives up its session before the server ends it. If that
    // candidate was the last one, its node may still exist. One more term waits for its deletion.
    let latch = LeaderLatch::new(observer, "/election");
    latch.lead().await?.release().await?;
    let leader: Result<_, LockError> = latch.leader().await;
    timeline.say(
        "main",
        format!("{} entries, and epochs only rose; the leader is {:?}", epochs.len(), leader?),
    );
    Ok(())
}
