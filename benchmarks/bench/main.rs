//! Measures client and server: `cargo run --release -p znode-benchmarks --bin bench -- --help`.
//!
//! Measures the embedded server, other servers, or all of them in turns, so that all ratios come
//! from one run on one machine.

mod constant;
mod embedded;
mod figures;
mod frames;
mod group_commit;
mod live;
mod measure;
mod options;
mod report;
mod requests;
mod target;

use tokio::io::AsyncReadExt as _;
use znode::CreateMode;
use znode_benchmarks::{Error, Figure};

use crate::figures::Figures;
use crate::measure::{peak_mib, threads};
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

    let table = match options.mode {
        Mode::Get | Mode::Set | Mode::CreateDelete => measure_in_turns(options).await?,
        Mode::Start => repeat(options, "embedded server", embedded::start).await?,
        Mode::Failover => repeat(options, "embedded cluster", embedded::fail_over).await?,
    };
    table.print(options);
    Ok(())
}

/// Runs all rounds of a mode that starts its own servers.
async fn repeat(
    options: &Options,
    name: &str,
    round: impl AsyncFn(&Options) -> Result<Figures, Error>,
) -> Result<Table, Error> {
    let mut table = Table::new([name.to_owned()]);
    for _ in 0..options.rounds.max(1) {
        table.add(0, round(options).await?);
    }
    Ok(table)
}

/// Runs all rounds of a mode that sends requests. Each round measures all servers.
async fn measure_in_turns(options: &Options) -> Result<Table, Error> {
    let targets = Target::all(options).await?;
    let mut table = Table::new(targets.iter().map(Target::name));
    for _ in 0..options.rounds.max(1) {
        for (row, target) in targets.iter().enumerate() {
            table.add(row, measure(options, target).await?);
        }
    }
    Ok(table)
}

/// Runs one round with one server, with new sessions and nodes. All nodes are deleted afterwards.
async fn measure(options: &Options, target: &Target) -> Result<Figures, Error> {
    let owner = target.connect().await?;
    let home = owner.create(HOME, "", CreateMode::PersistentSequential).await?.path;

    let mut sessions = Vec::new();
    for number in 0..options.sessions.max(1) {
        let path = format!("{home}/{number}");
        owner.create(&path, vec![b'x'; options.payload], CreateMode::Persistent).await?;
        sessions.push((target.connect().await?, path));
    }

    let figures = requests::run(options, &sessions).await?;

    for (client, _) in sessions {
        client.close().await?;
    }
    // A server with constant replies has created nothing.
    if home.starts_with(HOME) {
        owner.delete_all(&home).await?;
    }
    owner.close().await?;
    Ok(figures.with(Figure::PeakMemory, peak_mib()).with(Figure::Threads, threads()))
}
