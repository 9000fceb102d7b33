//! Runs the workloads of `compare` with znode's client and recipes. The programs in `peers/` do the
//! same with other clients.

mod background;
mod calls;
mod contention;
mod fleet;
mod workers;
mod workloads;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures::TryStreamExt as _;
use futures::future::try_join_all;
use znode::__private::ClientInternals;
use znode::{Client, ConnectOptions};
use znode_recipes::{
    Cache, Counter, Guard, LeaderLatch, LockOptions, Mutex, Semaphore, SimpleQueue,
};

use crate::background::Background;
use crate::calls::Calls;
use crate::contention::Completed;
use crate::fleet::Fleet;
use crate::workloads::{Locker, Meter, Outcome, Round, Session, await_children, now};

/// The data of an item.
const DATA: &[u8] = &[b'x'; 100];

/// The prefix of the workloads that empty a queue.
const BACKLOG: &str = "backlog-";

/// The tick of the servers that fail, which strict guards must know.
const TICK: Duration = Duration::from_secs(2);

/// The pause before a leader leaves, so that the work of the newest candidate is not measured.
const SETTLE: Duration = Duration::from_millis(10);

fn main() -> Outcome<()> {
    let mut begun = BTreeMap::<String, Background>::new();
    let mut completed = Completed::default();
    workloads::serve(async |round| match round.workload.as_str() {
        "reads" => workloads::reads::<Client>(round).await,
        "hand-over" => workloads::hand_over::<Client>(round).await,
        "free-lock" => workloads::free_lock::<Client>(round).await,
        "election" => election(round).await,
        "queue" => queue(round).await,
        "counter" => counter(round).await,
        "shared-counter" => shared_counter(round).await,
        "free-permits" => free_permits(round).await,
        "walk" => read_tree(round, walk).await,
        "tree-cache" => read_tree(round, cache).await,
        hot if hot.starts_with("hot-") => completed.measure(round).await,
        "item-wait" => workers::item_wait(round).await,
        name if name.starts_with(BACKLOG) => workers::backlog(round, &name[BACKLOG.len()..]).await,
        name if let Some(order) = name.strip_prefix("steady-") => {
            workers::steady_backlog(round, order).await
        }
        "completed" => completed.of(round.count),
        "new-lock" => new_lock(round).await,
        "report" => begun.get(&round.path).ok_or("no workload has this path")?.report().await,
        figure @ ("late" | "lost") => match begun.get(&round.path) {
            Some(Background::Fleet(fleet)) if figure == "late" => Ok(fleet.late_clients() as f64),
            Some(Background::Fleet(fleet)) => Ok(fleet.lost_sessions() as f64),
            _ => Err("no fleet has this path".into()),
        },
        _ => {
            let workload = begin(round).await?;
            begun.entry(round.path.clone()).or_insert(workload).report().await
        }
    })
}

async fn begin(round: &Round) -> Outcome<Background> {
    let options = ConnectOptions::new();
    let lock = LockOptions::new();
    match round.workload.as_str() {
        "provider" => Background::provider(round).await,
        "calls" => Ok(Background::Calls(Calls::start(round).await?)),
        "holders" => Background::holders(round, &options, lock).await,
        "writing-holders" => Ok(Background::holders(round, &options, lock).await?.writing(round)),
        "strict-holders" => {
            Background::holders(round, &options.tick_time(TICK), lock.strict()).await
        }
        "writers" => Background::writers(round, &options).await,
        "service-writers" => Background::writers(round, &options.for_service()).await,
        "pair" => Background::pair(round, lock).await,
        "fenced-pair" => Background::pair(round, lock.fenced()).await,
        "fleet" => Ok(Background::Fleet(Fleet::start(round).await?)),
        other => Err(format!("znode has no workload {other}").into()),
    }
}

/// Returns the milliseconds from the request for a lock whose node does not exist to its grant.
async fn new_lock(round: &Round) -> Outcome<f64> {
    let client = Client::open(&round.address).await?;
    let mut meter = Meter::new(round, 1);
    while !meter.is_over() {
        let path = format!("{}/{}", round.path, client.guid());
        let requested = now();
        client.with_lock(&path, || meter.record(requested.elapsed())).await?;
    }
    Ok(meter.mean_ms())
}

/// Returns the milliseconds from the call that closes the leader's session until the next candidate
/// leads.
async fn election(round: &Round) -> Outcome<f64> {
    let mut candidates = VecDeque::new();
    let mut meter = Meter::new(round, 1);
    while !meter.is_over() {
        while candidates.len() < round.count {
            let client = Client::open(&round.address).await?;
            let candidacy = LeaderLatch::new(&client, &round.path).join();
            await_children(&client, &round.path, candidates.len() + 1).await?;
            candidates.push_back((client, candidacy));
        }
        tokio::time::sleep(SETTLE).await;
        let (leader, _candidacy) = candidates.pop_front().ok_or("there is no candidate")?;
        let (_, next) = candidates.front().ok_or("an election needs two candidates")?;
        let closed = now();
        let closing = leader.close();
        next.until_leader().await?;
        meter.record(closed.elapsed());
        closing.await?;
    }
    Ok(meter.mean_ms())
}

/// Returns the milliseconds in which one session puts an item, and then another one takes the oldest.
async fn queue(round: &Round) -> Outcome<f64> {
    let path = format!("{}/queue", round.path);
    let producer = SimpleQueue::new(&Client::open(&round.address).await?, &path);
    let consumer = SimpleQueue::new(&Client::open(&round.address).await?, &path);
    for _ in 0..round.count {
        producer.put(DATA).await?;
    }
    repeat(round, async || {
        producer.put(DATA).await?;
        consumer.take().await?;
        Ok(())
    })
    .await
}

/// Returns the milliseconds for adding one to a counter.
async fn counter(round: &Round) -> Outcome<f64> {
    let client = Client::open(&round.address).await?;
    let counter = Counter::<i64>::new(&client, format!("{}/counter", round.path));
    repeat(round, async || {
        counter.add(1).await?;
        Ok(())
    })
    .await
}

/// Returns the milliseconds for an addition, if several sessions add to a counter in turns.
async fn shared_counter(round: &Round) -> Outcome<f64> {
    let mut counters = Vec::new();
    for _ in 0..round.count {
        let client = Client::open(&round.address).await?;
        counters.push(Counter::<i64>::new(&client, format!("{}/counter", round.path)));
    }

    let all = repeat(round, async || {
        for counter in &counters {
            counter.add(1).await?;
        }
        Ok(())
    });
    Ok(all.await? / round.count as f64)
}

/// Returns the milliseconds in which the tasks of one session get half of a semaphore's permits.
async fn free_permits(round: &Round) -> Outcome<f64> {
    let client = Client::open(&round.address).await?;
    let semaphore = Semaphore::new(&client, &round.path, u32::try_from(2 * round.count)?);
    semaphore.acquire().await?.release().await?;

    let mut meter = Meter::new(round, 0);
    while !meter.is_over() {
        let began = now();
        let permits = try_join_all((0..round.count).map(|_| semaphore.acquire())).await?;
        meter.record(began.elapsed());
        try_join_all(permits.into_iter().map(Guard::release)).await?;
    }
    Ok(meter.mean_ms())
}

/// Returns the mean milliseconds for reading a tree. `read` returns the number of its nodes.
async fn read_tree(
    round: &Round,
    read: impl AsyncFn(&Client, &str) -> Outcome<usize>,
) -> Outcome<f64> {
    let client = Client::open(&round.address).await?;
    let mut meter = Meter::new(round, 0);
    while !meter.is_over() {
        let began = now();
        let nodes = read(&client, &round.path).await?;
        meter.record(began.elapsed());
        if nodes != round.count {
            return Err(format!("the tree has {} nodes, not {nodes}", round.count).into());
        }
    }
    Ok(meter.mean_ms())
}

async fn walk(client: &Client, path: &str) -> Outcome<usize> {
    Ok(client.walk(path).try_collect::<Vec<_>>().await?.len())
}

async fn cache(client: &Client, path: &str) -> Outcome<usize> {
    Ok(Cache::tree(client, path).start().await?.nodes().len())
}

/// Repeats an operation, and returns its mean time in milliseconds.
async fn repeat(round: &Round, operation: impl AsyncFn() -> Outcome<()>) -> Outcome<f64> {
    let mut meter = Meter::new(round, 1);
    while !meter.is_over() {
        let began = now();
        operation().await?;
        meter.record(began.elapsed());
    }
    Ok(meter.mean_ms())
}

impl Session for Client {
    async fn open(address: &str) -> Outcome<Self> {
        Ok(Self::connect(address).await?)
    }

    async fn read(&self, path: &str) -> Outcome<()> {
        self.get_data(path).await?;
        Ok(())
    }
}

impl Locker for Client {
    async fn with_lock(&self, path: &str, granted: impl FnOnce() + Send) -> Outcome<()> {
        let guard = Mutex::new(self, path).lock().await?;
        granted();
        Ok(guard.release().await?)
    }

    async fn children(&self, path: &str) -> Outcome<usize> {
        Ok(self.get_children(path).await?.len())
    }
}
