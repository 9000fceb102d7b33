//! Five members that begin and end each round of work together: `cargo run --example barrier`.
//!
//! A barrier blocks the members until everything is prepared, and a countdown latch shows when all
//! have finished. One client gives up before the others arrive, and is not counted. Runs on an
//! embedded server, or on the ensemble at `ZNODE_CONNECT=host:port[,…][/chroot]`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use znode::Client;
use znode_examples::{Cable, Ensemble, Error, Timeline};
use znode_recipes::{Barrier, CountdownLatch, DoubleBarrier, RecipeErrorKind};

const MEMBERS: usize = 5;
const ROUNDS: usize = 3;

/// Counts how often members have begun and ended a round.
#[derive(Default)]
struct Counts {
    begun: AtomicUsize,
    ended: AtomicUsize,
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let ensemble = Ensemble::from_env().await?;
    let timeline = Timeline::start();
    timeline.say("main", format!("{MEMBERS} members, {}", ensemble.describe()));
    let home = ensemble.home("barrier").await?;
    let coordinator = ensemble.connect_at(&home, &Cable::default()).await?;
    let gate = Barrier::new(&coordinator, "/gate");
    gate.close().await?;
    let done = CountdownLatch::new(&coordinator, "/done", u32::try_from(MEMBERS)?)?;

    // No other client has arrived yet. This one gives up, and is not counted later.
    let impatient = DoubleBarrier::new(&coordinator, "/steps", u32::try_from(MEMBERS)?)?;
    // The limit also applies to the deletion of its node, so it has to allow for a slow server.
    match impatient.enter_within(Duration::from_secs(1)).await {
        Err(error) if error.kind() == RecipeErrorKind::Timeout => {
            let waiting = impatient.members().await?;
            timeline.say("coordinator", format!("gives up; {waiting} members are waiting"));
        }
        entered => entered?.leave().await?,
    }
    let counts = Arc::new(Counts::default());
    let mut members = JoinSet::new();
    for number in 1..=MEMBERS {
        let client = ensemble.connect_at(&home, &Cable::default()).await?;
        members.spawn(work(client, number, Arc::clone(&counts), timeline));
    }
    timeline.say("coordinator", "opens the gate");
    gate.open().await?;
    while let Some(worked) = members.join_next().await {
        worked??;
    }
    done.wait().await?;
    timeline.say("coordinator", "sees that all members are done");
    timeline.say("main", format!("{ROUNDS} rounds, begun and ended together"));
    Ok(())
}

async fn work(
    client: Client,
    number: usize,
    counts: Arc<Counts>,
    timeline: Timeline,
) -> Result<(), Error> {
    let who = format!("member {number}");
    let barrier = DoubleBarrier::new(&client, "/steps", u32::try_from(MEMBERS)?)?;

    Barrier::new(&client, "/gate").wait().await?;
    timeline.say(&who, "passes the gate");

    for round in 1..=ROUNDS {
        counts.begun.fetch_add(1, Ordering::SeqCst);
        let inside = barrier.enter().await?;
        if counts.begun.load(Ordering::SeqCst) < round * MEMBERS {
            return Err(format!("{who} began round {round} before the others").into());
        }

        timeline.say(&who, format!("works, round {round}"));
        counts.ended.fetch_add(1, Ordering::SeqCst);
        inside.leave().await?;
        if counts.ended.load(Ordering::SeqCst) < round * MEMBERS {
            return Err(format!("{who} ended round {round} before the others").into());
        }
    }

    let remaining =
        CountdownLatch::new(&client, "/done", u32::try_from(MEMBERS)?)?.count_down().await?;
    timeline.say(&who, format!("is done; {remaining} members are not"));
    Ok(())
}
