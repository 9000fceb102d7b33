//! Counts the instructions of single operations, which do not depend on other load on the machine:
//! `cargo run --release -p znode-benchmarks --bin instructions`.
//!
//! The program runs itself under valgrind twice for each operation: once with a number of
//! repetitions, and once with twice as many. The difference is the cost of the operation alone. The
//! results are compared with the committed figures, and the program exits with an error if one has
//! grown by more than a tenth. In this case, improve the code, or accept the growth with `--write`.

mod client;
mod figures;
mod whole;

use std::env;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use clap::Parser;
use figures::{Figures, Growth};
use znode_benchmarks::Error;
use znode_testing::__private::counting::{self, Work};

/// The file with the committed figures.
const COMMITTED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/instructions/figures.txt");
/// The accepted growth, in percent.
const TOLERATED: f64 = 10.0;

/// Counts the instructions of single operations.
#[derive(Parser)]
struct Options {
    /// Only measure operations whose names contain this text.
    #[arg(long, default_value = "")]
    only: String,
    /// Write the figures instead of comparing them.
    #[arg(long)]
    write: bool,
    /// The file with the figures.
    #[arg(long, default_value = COMMITTED)]
    figures: PathBuf,
    /// Run one operation, with its whole name, this many times without counting, for a profiler.
    #[arg(long, num_args = 2, value_names = ["NAME", "TIMES"])]
    work: Option<Vec<String>>,
}

fn main() -> Result<ExitCode, Error> {
    let options = Options::parse();
    if let Some([name, times]) = options.work.as_deref() {
        work(name, times.parse()?)?;
        return Ok(ExitCode::SUCCESS);
    }

    let committed = Figures::read(&options.figures)?;
    let mut found = Figures::default();
    let mut grown = 0;
    println!("{:34} {:>12} {:>12}", "instructions of", "committed", "found");
    for (name, times) in works().filter(|(name, ..)| name.contains(&options.only)) {
        let count = count(name, times)?;
        let growth = Growth { committed: committed.of(name), found: count };
        println!("{name:34} {growth}");
        if growth.percent().is_none_or(|percent| percent > TOLERATED) {
            grown += 1;
        }
        found.note(name, count);
    }

    if options.write {
        found.write(&options.figures, &committed, &compiler()?)?;
        return Ok(ExitCode::SUCCESS);
    }

    let removed = committed.names().filter(|name| !works().any(|(known, _)| known == *name));
    let removed: Vec<&str> = removed.collect();
    if grown == 0 && removed.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }

    eprintln!("{grown} operations grew by more than {TOLERATED} %, or have no committed figure");
    eprintln!("operations with a committed figure that no longer exist: {removed:?}");
    eprintln!(
        "the committed figures were counted with {}, and these with {}",
        committed.compiler(),
        compiler()?
    );
    Ok(ExitCode::FAILURE)
}

/// Returns the compiler, because another one may generate other instructions for the same code.
fn compiler() -> Result<String, Error> {
    let output = Command::new("rustc").arg("--version").output()?;
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Returns all operations, and how often each is repeated.
fn works() -> impl Iterator<Item = (&'static str, u32)> {
    let server = counting::WORKS.iter().map(|(name, _)| (*name, 500));
    let client = client::WORKS.iter().map(|(name, _)| (*name, 500));
    client.chain(server).chain(whole::WORKS.iter().map(|(name, _)| (*name, 200)))
}

fn work(name: &str, times: u32) -> Result<(), Error> {
    let all = client::WORKS.iter().chain(counting::WORKS).chain(whole::WORKS);
    let (_, ready) = all.copied().find(|(known, _)| *known == name).ok_or("unknown operation")?;
    let mut work: Work = ready();
    (0..times).for_each(|_| work());
    Ok(())
}

/// Returns the number of instructions for an operation.
fn count(name: &str, times: u32) -> Result<f64, Error> {
    let more = run(name, 2 * times)?.checked_sub(run(name, times)?);
    Ok(more.ok_or("twice the work took fewer instructions")? as f64 / f64::from(times))
}

/// Returns the number of instructions of a whole process.
fn run(name: &str, times: u32) -> Result<u64, Error> {
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]);
    valgrind.arg(env::current_exe()?).args(["--work", name, &times.to_string()]);
    let ended = valgrind.output().map_err(|error| format!("valgrind: {error}"))?;
    let output = String::from_utf8_lossy(&ended.stderr);
    if !ended.status.success() {
        return Err(format!("{name}: {output}").into());
    }
    let collected = output.lines().find_map(|line| line.split_once("Collected :"));
    let (_, count) = collected.ok_or_else(|| format!("{name}: nothing was counted: {output}"))?;
    Ok(count.trim().parse()?)
}
