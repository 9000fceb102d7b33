//! Lets one of three Apache servers fail, while all clients hold locks and write.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::try_join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::{sleep, timeout};
use znode_benchmarks::Error;

use crate::plan::{Fault, Program, Row, Section, Workload};
use crate::programs::{Driver, output_of};
use crate::run::Sample;
use crate::servers::{APACHE, Directory};

/// For how long a fault is observed: the longest session timeout, and two ticks.
const OBSERVED: Duration = Duration::from_secs(34);
/// By how much the fault comes later in each round, so that it meets the pings at another moment.
const SHIFT: Duration = Duration::from_millis(1_700);
/// The pause between two questions to a server that starts.
const POLL: Duration = Duration::from_millis(500);
/// A server that starts can accept a connection and never answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Three servers with the timing of Apache's `zoo_sample.cfg`. They are killed when this is dropped.
pub(crate) struct Ensemble {
    fault: Fault,
    directory: Directory,
    addresses: Vec<String>,
}

/// Starts an ensemble for each fault. A round mostly waits, so the faults happen at the same time.
pub(crate) async fn start(parent: &Path) -> Result<Vec<Ensemble>, Error> {
    let mut ensembles = Vec::new();
    for fault in Fault::ALL {
        ensembles.push(Ensemble::start(parent, fault).await?);
    }
    Ok(ensembles)
}

/// Runs a round of all rows, and restarts the failed servers.
pub(crate) async fn round(
    parent: &Path,
    ensembles: &[Ensemble],
    round: u32,
) -> Result<Vec<Sample>, Error> {
    let programs = Section::Availability.columns();
    let begun = programs.iter().map(|program| begin(*program, parent, ensembles, round));
    let mut drivers = try_join_all(begun).await?;
    for (driver, program) in drivers.iter_mut().zip(programs) {
        // This also discards the pauses during the start.
        for (row, _, value) in report(driver, *program, round).await? {
            if matches!(row.workload, Workload::LocksKept { .. }) && value < 100.0 {
                return Err(format!("{} has lost a lock before the fault", program.name()).into());
            }
        }
    }
    sleep(SHIFT * (1 + round % 6)).await;
    let failed = try_join_all(ensembles.iter().map(Ensemble::inject)).await?;
    sleep(OBSERVED).await;
    let reports =
        drivers.iter_mut().zip(programs).map(|(driver, program)| report(driver, *program, round));
    let samples = try_join_all(reports).await?.concat();
    drop(drivers);
    try_join_all(ensembles.iter().zip(failed).map(|(ensemble, id)| ensemble.restart(id))).await?;
    Ok(samples)
}

/// Returns the rows that a program has, each with a node of its own.
fn rows(program: Program, round: u32) -> impl Iterator<Item = (Row, String)> {
    let rows = Section::Availability.rows().into_iter();
    let rows = rows.filter(move |row| row.workload.programs().contains(&program));
    rows.zip(0..).map(move |(row, nth)| (row, format!("/{}-{round}-{nth}", program.name())))
}

/// Starts a driver, and the holders and writers of all its rows.
async fn begin(
    program: Program,
    parent: &Path,
    ensembles: &[Ensemble],
    round: u32,
) -> Result<Driver, Error> {
    let mut driver = Driver::start(program, parent)?;
    for ensemble in ensembles {
        for (row, path) in rows(program, round) {
            if let Some((fault, setup)) = row.workload.fault()
                && fault == ensemble.fault
            {
                driver
                    .run(row.workload, &ensemble.addresses.join(","), &path, setup.timeout())
                    .await?;
            }
        }
    }
    Ok(driver)
}

async fn report(driver: &mut Driver, program: Program, round: u32) -> Result<Vec<Sample>, Error> {
    let mut samples = Vec::new();
    for (row, path) in rows(program, round) {
        samples.push((row, program, driver.report(&path).await?));
    }
    Ok(samples)
}

impl Ensemble {
    async fn start(parent: &Path, fault: Fault) -> Result<Self, Error> {
        let directory = Directory::create(parent.join(format!("{fault:?}")))?;
        let mut ensemble = Self { fault, directory, addresses: Vec::new() };
        let mut command = Command::new(APACHE);
        command.arg("ensemble").arg(&ensemble.directory.0).env("ZK_LOG_LEVEL", "WARN");
        command.args(["3", "tickTime=2000", "initLimit=10", "syncLimit=5", "preAllocSize=1024"]);
        ensemble.addresses = output_of(&mut command).await?.lines().map(str::to_owned).collect();
        Ok(ensemble)
    }

    /// Lets a server fail, and returns its number.
    async fn inject(&self) -> Result<usize, Error> {
        let (mode, signal) = match self.fault {
            Fault::KilledLeader => ("Mode: leader", "-KILL"),
            Fault::FrozenFollower => ("Mode: follower", "-STOP"),
            Fault::FrozenLeader => ("Mode: leader", "-STOP"),
        };
        for (address, id) in self.addresses.iter().zip(1..) {
            if state(address).await?.contains(mode) {
                return self.signal(id, signal).map(|()| id);
            }
        }
        Err(format!("no server of {:?} reports {mode:?}", self.addresses).into())
    }

    /// Starts a failed server again, and waits until it serves. The caller limits the time.
    async fn restart(&self, id: usize) -> Result<(), Error> {
        if self.pid_file(id).exists() {
            self.signal(id, "-KILL")?;
        }
        let directory = self.directory.0.join(id.to_string());
        output_of(Command::new(APACHE).arg("resume").arg(directory)).await?;
        while !state(&self.addresses[id - 1]).await.is_ok_and(|state| state.contains("Mode: ")) {
            sleep(POLL).await;
        }
        Ok(())
    }

    fn pid_file(&self, id: usize) -> PathBuf {
        self.directory.0.join(format!("{id}/pid"))
    }

    fn signal(&self, id: usize, signal: &str) -> Result<(), Error> {
        let pid = std::fs::read_to_string(self.pid_file(id))?;
        if !std::process::Command::new("kill").args([signal, pid.trim()]).status()?.success() {
            return Err(format!("kill {signal} has failed for server {id}").into());
        }
        if signal == "-KILL" {
            // Another process can get this id.
            std::fs::remove_file(self.pid_file(id))?;
        }
        Ok(())
    }
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        for id in (1..=3).filter(|id| self.pid_file(*id).exists()) {
            if let Err(error) = self.signal(id, "-KILL") {
                eprintln!("cannot stop a server in {}: {error}", self.directory.0.display());
            }
        }
    }
}

/// Returns a server's reply to `srvr`.
async fn state(address: &str) -> Result<String, Error> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"srvr").await?;
    let mut state = String::new();
    timeout(ANSWER_MAX, stream.read_to_string(&mut state)).await??;
    Ok(state)
}
