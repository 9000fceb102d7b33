//! Measures servers within the benchmark's process: how long they take to start and to stop, and
//! how soon they accept writes again after the death of their leader.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;
use znode::{Client, ConnectOptions, CreateMode, ErrorKind};
use znode_benchmarks::{Error, Figure};
use znode_testing::{InstanceSpec, TestingCluster, TestingServer};

use crate::figures::Figures;
use crate::fill;
use crate::measure::{Counted, Used, resident_mib};
use crate::options::{Mode, Options};

/// The number of voting servers.
const VOTERS: u64 = 3;
/// The maximum number of starts. Each start leaves a connection that the system remembers for a
/// minute. After some thousands of them, finding a free port takes ten times as long as everything
/// else. The starts are spread over the measured time.
const STARTS_MAX: u32 = 400;
/// After this time without an acknowledged write, the benchmark fails.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// One server, or several voting servers.
enum Servers {
    One(Box<TestingServer>),
    Several(TestingCluster),
}

impl Servers {
    async fn start(mode: Mode) -> Result<Self, Error> {
        Ok(match mode {
            Mode::StartCluster | Mode::StopCluster => {
                Self::Several(TestingCluster::start(VOTERS).await?)
            }
            _ => Self::One(Box::new(TestingServer::start().await?)),
        })
    }

    fn connect_string(&self) -> String {
        match self {
            Self::One(server) => server.connect_string(),
            Self::Several(cluster) => cluster.connect_string(),
        }
    }

    async fn stop(self) {
        match self {
            Self::One(server) => server.stop().await,
            Self::Several(cluster) => {
                _ = join_all(cluster.ids().into_iter().map(|id| cluster.stop(id))).await;
            }
        }
    }
}

/// Repeatedly starts servers, waits until a first write is acknowledged, and stops them. The mode
/// decides whether the start or the stop is measured.
#[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
pub(crate) async fn start(options: &Options) -> Result<Figures, Error> {
    let times_stop = matches!(options.mode, Mode::Stop | Mode::StopCluster);
    let mut counted = Counted::empty()?;
    let mut resident = f64::NAN;
    let (before, all_began) = (Used::by_now(options), Instant::now());
    let mut spent = Duration::ZERO;
    for number in 1..=STARTS_MAX {
        let (resident_before, began) = (resident_mib("self"), Instant::now());
        let servers = Servers::start(options.mode).await?;
        let _client = first_write(&servers.connect_string()).await?;
        let started = began.elapsed();
        // The first start grows the memory, and later ones use it again.
        resident = resident.max(resident_mib("self") - resident_before);
        let began = Instant::now();
        servers.stop().await;
        let took = if times_stop { began.elapsed() } else { started };
        spent += took;
        counted.note(took, 1)?;
        tokio::time::sleep_until(all_began + options.measured() * number / STARTS_MAX).await;
        if all_began.elapsed() >= options.measured() {
            break;
        }
    }
    let cost = before.until_now(options);
    Ok(Figures::new(spent, cost, &counted).with(Figure::Memory, resident))
}

/// Repeatedly starts a server with existing files. Measures the time until the server has answered
/// a request.
#[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
pub(crate) async fn restart(options: &Options) -> Result<Figures, Error> {
    let directory = options.directory.join(format!("bench-restart-{}", std::process::id()));
    // Without syncing, the system still writes everything to the files. There is no power failure
    // here.
    let spec = || InstanceSpec::new().data_dir(&directory).force_sync(false);
    let server = TestingServer::start_with(spec()).await?;
    fill::plant(&ConnectOptions::new().connect(&server.connect_string()).await?, options).await?;
    server.stop().await;
    let mut counted = Counted::empty()?;
    let (before, all_began) = (Used::by_now(options), Instant::now());
    while counted.done == 0 || all_began.elapsed() < options.measured() {
        let began = Instant::now();
        let server = TestingServer::start_with(spec()).await?;
        let client = ConnectOptions::new().connect(&server.connect_string()).await?;
        client.get_data(&fill::path(options.nodes - 1)).await?;
        counted.note(began.elapsed(), 1)?;
        client.close().await?;
        server.stop().await;
    }
    std::fs::remove_dir_all(&directory)?;
    Ok(Figures::new(all_began.elapsed(), before.until_now(options), &counted))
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
    let (before, began) = (Used::by_now(options), Instant::now());
    while began.elapsed() < options.measured() {
        let leader = cluster.leader().await;
        let killed = Instant::now();
        cluster.kill(leader).await;
        write(&client).await?;
        waited += killed.elapsed();
        counted.note(killed.elapsed(), 1)?;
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
