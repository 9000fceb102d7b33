//! Measures client and server: `cargo run --release -p znode-benchmarks --bin bench -- --help`.
//!
//! Measures the embedded server, other servers, or all of them in turns, so that all ratios come
//! from one run on one machine.

mod constant;
mod embedded;
mod figures;
mod fill;
mod frames;
mod group_commit;
mod growth;
mod hold;
mod live;
mod measure;
mod options;
mod outage;
mod recipes;
mod report;
mod requests;
mod sessions;
mod sizes;
mod target;
mod turns;

use tokio::io::AsyncReadExt as _;
use znode::{Client, CreateMode};
use znode_benchmarks::{Error, Figure};
use znode_testing::TestingServer;

use crate::figures::Figures;
use crate::measure::{answered, peak_mib, threads};
use crate::options::{Mode, Options};
use crate::report::Table;
use crate::target::Target;

/// The prefix of the nodes below which a round creates its own.
const HOME: &str = "/bench-";

fn main() -> Result<(), Error> {
    let options = Options::from_command_line();
    let mut runtime = if options.current_thread {
        tokio::runtime::Builder::new_current_thread()
    } else {
        tokio::runtime::Builder::new_multi_thread()
    };
    runtime.enable_all().build()?.block_on(run(&options))
}

async fn run(options: &Options) -> Result<(), Error> {
    if options.serve_constant {
        println!("{}", constant::start(options)?);
        tokio::io::stdin().read_to_end(&mut Vec::new()).await?;
        return Ok(());
    }
    if let Some(what) = options.mode.without_servers() {
        let mut table = Table::new([what.to_owned()]);
        for _ in 0..options.rounds.max(1) {
            table.add(0, alone(options).await?);
        }
        table.print(options);
        return Ok(());
    }
    let targets = Target::all(options).await?;
    if options.mode == Mode::Hold {
        let target = targets.last().ok_or("hold needs a server; name one with --against")?;
        return hold::run(options, target).await;
    }
    let mut table = Table::new(targets.iter().map(Target::name));
    for _ in 0..options.rounds.max(1) {
        for (row, target) in targets.iter().enumerate() {
            table.add(row, measure(options, target).await?);
        }
    }
    table.print(options);
    options.growth_max.map_or(Ok(()), |max| table.check_growth(max))
}

/// Runs one round of a mode that needs no running server.
async fn alone(options: &Options) -> Result<Figures, Error> {
    match options.mode {
        Mode::Failover => embedded::fail_over(options).await,
        Mode::Inside => {
            let server = Target::Embedded(TestingServer::start().await?.into(), options.over);
            measure(&Options { mode: Mode::Get, ..options.clone() }, &server).await
        }
        Mode::Restart => embedded::restart(options).await,
        _ => embedded::start(options).await,
    }
}

/// Runs one round with one server, with new sessions and nodes. All nodes are deleted afterwards.
async fn measure(options: &Options, target: &Target) -> Result<Figures, Error> {
    let opener = target.opener();
    let owner = opener.open().await?;
    let home = owner.create(HOME, "", CreateMode::PersistentSequential).await?.path;
    if options.mode == Mode::Roam {
        fill::plant(&owner, options).await?;
    }
    let paths = (0..options.mode.sessions(options)).map(|number| options.mode.path(&home, number));
    let paths: Vec<String> = paths.collect();
    for (number, path) in paths.iter().enumerate() {
        if number == 0 || paths.first() != Some(path) {
            options.mode.create_node(&owner, path, options.payload).await?;
        }
    }
    let figures = load(options, target, &owner, &home, paths).await?;
    // A server with constant replies has created nothing. In the mode `GrowNodes`, the server's
    // memory is examined afterwards.
    if home.starts_with(HOME) && options.mode != Mode::GrowNodes {
        owner.delete_all(&home).await?;
    }
    owner.close().await?;
    Ok(figures.with(Figure::PeakMemory, peak_mib()).with(Figure::Threads, threads()))
}

/// Opens a session for each path, and runs one round with these sessions.
async fn load(
    options: &Options,
    target: &Target,
    owner: &Client,
    home: &str,
    paths: Vec<String>,
) -> Result<Figures, Error> {
    let opener = target.opener();
    let mut sessions = Vec::new();
    for path in paths {
        sessions.push((opener.open().await?, path));
    }
    let figures = match options.mode {
        Mode::Connect | Mode::Churn => sessions::open_and_close(options, target, home).await?,
        Mode::FanOut => sessions::fan_out(options, &sessions).await?,
        Mode::Lock | Mode::Contend | Mode::Semaphore | Mode::Queue | Mode::Counter => {
            turns::run(options, recipes::of(options, &sessions), || answered(&sessions)).await?
        }
        Mode::ContendOnce => {
            turns::bursts(options, recipes::of(options, &sessions), || answered(&sessions)).await?
        }
        Mode::Outage => outage::run(options, &target.name(), &sessions).await?,
        Mode::GrowNodes => growth::nodes(options, owner, home).await?,
        Mode::GrowSessions => growth::sessions(options, target).await?,
        Mode::GrowWatches => growth::watches(options, owner, home).await?,
        mode if mode.has_sizes() => sizes::run(options, target, home).await?,
        Mode::Plant => fill::plant(owner, options).await?,
        Mode::Cache => {
            fill::plant(owner, options).await?;
            fill::fill(options, &opener.open().await?).await?
        }
        _ => requests::run(options, &sessions).await?,
    };
    for (client, _) in sessions {
        client.close().await?;
    }
    Ok(figures)
}

impl Mode {
    /// Returns what is measured in modes that need no running server.
    fn without_servers(self) -> Option<&'static str> {
        match self {
            Self::Start | Self::Stop | Self::Inside | Self::Restart => Some("embedded server"),
            Self::StartCluster | Self::StopCluster | Self::Failover => Some("embedded cluster"),
            _ => None,
        }
    }

    /// Returns the number of sessions, without those that the mode opens itself.
    fn sessions(self, options: &Options) -> usize {
        match self {
            Self::Connect | Self::Churn | Self::Plant | Self::Cache => 0,
            Self::GrowNodes | Self::GrowSessions | Self::GrowWatches | Self::Hold => 0,
            mode if mode.has_sizes() => 0,
            Self::Queue => 2 * options.sessions.max(1),
            _ => options.sessions.max(1),
        }
    }

    /// Returns the path of a session's node, which may be the same for all sessions.
    fn path(self, home: &str, number: usize) -> String {
        match self {
            Self::FanOut
            | Self::Contend
            | Self::ContendOnce
            | Self::Semaphore
            | Self::Queue
            | Self::Counter => format!("{home}/all"),
            _ => format!("{home}/{number}"),
        }
    }

    /// Creates the node of a session, unless the recipe creates it itself.
    async fn create_node(self, owner: &Client, path: &str, payload: usize) -> Result<(), Error> {
        let data = match self {
            Self::Counter => return Ok(()),
            Self::Lock | Self::Contend | Self::ContendOnce | Self::Semaphore | Self::Queue => {
                Vec::new()
            }
            _ => vec![b'x'; payload],
        };
        owner.create(path, data, CreateMode::Persistent).await?;
        Ok(())
    }
}
