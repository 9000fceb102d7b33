//! Measures servers within the benchmark's process: how long they take to start, and how soon they
//! accept writes again after the death of their leader.

use std::time::Duration;

use tokio::time::Instant;
use znode::{Client, ConnectOptions, CreateMode, ErrorKind};
use znode_benchmarks::{Error, Figure};
use znode_testing::{TestingCluster, TestingServer};

use crate::figures::Figures;
use crate::measure::{Counted, Used, resident_mib};
use crate::options::Options;

/// The number of voting servers.
const VOTERS: u64 = 3;
/// The maximum number of starts. Each start leaves a connection that the system remembers for a
/// minute. After some thousands of them, finding a free port takes ten times as long as everything
/// else. The starts are spread over the measured time.
const STARTS_MAX: u32 = 400;
/// After this time without an acknowledged write, the benchmark fails.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Repeatedly starts a server, and measures the time until it has acknowledged a first write.
#[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
pub(crate) async fn start(options: &Options) -> Result<Figures, Error> {
    let mut counted = Counted::empty()?;
    let mut resident = f64::NAN;
    let before = Used::by_now(options);
    let run_began = Instant::now();
    let mut spent = Duration::ZERO;
    for number in 1..=STARTS_MAX {
        let resident_before = resident_mib();
        let began = Instant::now();
        let server = TestingServer::start().await?;
        let _client = first_write(&server.connect_string()).await?;
        let took = began.elapsed();
        // The first start grows the memory, and later ones use it again.
        resident = resident.max(resident_mib() - resident_before);
        server.stop().await;

        spent += took;
        counted.note(took)?;
        tokio::time::sleep_until(run_began + options.measured() * number / STARTS_MAX).await;
        if run_began.elapsed() >= options.measured() {
            break;
        }
    }
    let cost = before.until_now(options);
    Ok(Figures::new(spent, cost, &counted).with(Figure::Memory, resident))
}

/// Connects over TCP, as another process would, and waits for a first write.
async fn first_write(servers: &str) -> Result<Client, Error> {
    let client = ConnectOptions::new().connect(servers).await?;
    client.create("/first", "", CreateMode::Persistent).await?;
    Ok(client)
}

/// Kills one leader after the other, and measures the time from its death to the next acknowledged
/// write of the same session.
#[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
pub(crate) async fn fail_over(options: &Options) -> Result<Figures, Error> {
    let cluster = TestingCluster::start(VOTERS).await?;
    let client = first_write(&cluster.connect_string()).await?;
    let session = client.session_id();

    let mut counted = Counted::empty()?;
    let mut waited = Duration::ZERO;
    let before = Used::by_now(options);
    let began = Instant::now();
    while began.elapsed() < options.measured() {
        let leader = cluster.leader().await;
        let killed = Instant::now();
        cluster.kill(leader).await;
        write(&client).await?;
        waited += killed.elapsed();
        counted.note(killed.elapsed())?;

        cluster.restart(leader).await?;
        cluster.await_converged().await;
    }

    if client.session_id() != session {
        return Err("the session was replaced".into());
    }
    Ok(Figures::new(waited, before.until_now(options), &counted))
}

/// Writes until a write is acknowledged.
#[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
async fn write(client: &Client) -> Result<(), Error> {
    let began = Instant::now();
    loop {
        match client.create("/next-", "", CreateMode::PersistentSequential).await {
            Ok(_) => return Ok(()),
            Err(error) if error.kind() == ErrorKind::ConnectionLoss => {
                if began.elapsed() > PAUSE_MAX {
                    return Err(error.into());
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}
