//! Runs the rounds of all rows, and collects their results.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::{Instant, sleep, timeout};
use znode::Client;
use znode_benchmarks::{Error, Figure};

use crate::contention::{Contest, SESSIONS};
use crate::ensemble::Ensemble;
use crate::plan::{DELAYS, LONG_DELAY, Program, Row, Section, Workload};
use crate::programs::{Driver, bench};
use crate::range::Range;
use crate::servers::{Directory, Server};
use crate::splits::{self, Network};
use crate::{Options, availability, deploy, fleets, proxy, stalls};

/// For how many times the length of a round a virtual machine runs a workload before it is measured.
pub(crate) const WARM_UP_ROUNDS: f64 = 2.0;
/// If a row takes this much longer than planned, a program hangs.
const OVERTIME_MAX: Duration = Duration::from_secs(300);
/// How many failed rounds are repeated in a whole run. Curator's test servers, for example, look
/// for free ports, which may be taken before they listen.
const FAILURES_MAX: u32 = 3;
/// The pause between two requests that measure the round trip, so that they add little load.
const PROBE_PAUSE: Duration = Duration::from_millis(10);
/// The data of the node that clients read.
const DATA: &[u8] = &[b'x'; 100];

/// The result of one round for one cell, in the unit of the drivers.
pub(crate) type Sample = (Row, Program, f64);

/// The results of all rounds.
#[derive(Debug, Default)]
pub(crate) struct Results {
    /// The result of each round, in the unit of the page.
    pub(crate) cells: BTreeMap<(Row, Program), Vec<f64>>,
    /// The milliseconds that a request through the proxy took during each round.
    pub(crate) round_trips: BTreeMap<Row, Vec<f64>>,
    /// The figures that stay from the old page, in a table of which only a part was measured.
    pub(crate) kept: BTreeMap<(Row, Program), Range>,
    /// The verdicts that stay from the old page, for the rows of which nothing was measured.
    pub(crate) kept_verdicts: BTreeMap<Row, String>,
    /// The number of rounds that failed and were repeated.
    pub(crate) failures: u32,
}

/// The processes of a run. They end in the order of the fields.
struct Run<'a> {
    seconds: f64,
    directory: &'a Directory,
    drivers: BTreeMap<(Section, Program), Driver>,
    /// For each delay, the address of a proxy before Apache's server, and a session through it.
    proxies: BTreeMap<Duration, (String, Client)>,
    apache: &'a Server,
    ours: Option<Server>,
    ensembles: Option<(Vec<Ensemble>, Vec<Network>)>,
    results: Results,
}

/// Measures the selected tables.
pub(crate) async fn measure(options: &Options) -> Result<Results, Error> {
    let directory = options.disk.join(format!("znode-compare-{}", std::process::id()));
    let directory = Directory::create(std::path::absolute(directory)?)?;
    let mut results = Results::default();

    let mut sections = options.only.clone();
    sections.retain(|section| *section != Section::Fleets);
    if !sections.is_empty() {
        results = measure_rounds(options, &sections, &directory).await?;
    }
    // Fleets need the whole machine, so they run after all other processes have ended.
    if options.only.contains(&Section::Fleets) {
        fleets::measure(&options.fleets, &directory.0, &mut results).await?;
    }
    Ok(results)
}

/// Measures all rows once, and then again. So the rounds of a row are spread over the whole run,
/// and its range includes slow changes of the machine's speed.
async fn measure_rounds(
    options: &Options,
    sections: &[Section],
    directory: &Directory,
) -> Result<Results, Error> {
    let apache = Server::apache(&directory.0).await?;
    let mut run = Run {
        seconds: options.seconds,
        directory,
        drivers: BTreeMap::new(),
        proxies: BTreeMap::new(),
        apache: &apache,
        ours: None,
        ensembles: None,
        results: Results::default(),
    };

    for delay in DELAYS.into_iter().chain([LONG_DELAY]) {
        let address = proxy::start(apache.address, delay)?.0.to_string();
        let probe = Client::connect(&address).await?;
        run.proxies.insert(delay, (address, probe));
    }

    if sections.iter().any(|section| section.needs_warm_apache()) {
        eprintln!("warming up Apache's server");
        for mode in ["get", "set", "create-delete"] {
            load(&apache, mode, 8, WARM_UP_ROUNDS * options.seconds).await?;
        }
    }

    for round in 0..options.rounds {
        // New processes have another memory layout, whose effect belongs into the range.
        run.drivers.retain(|(_, program), _| *program == Program::Curator);
        run.ours = None;
        if sections.iter().any(|section| section.uses_our_server()) {
            run.ours = Some(Server::ours(&directory.0).await?);
        }

        for row in sections.iter().flat_map(|section| section.rows()) {
            // One contest, stall, deploy or fault gives the results of several rows.
            let rounds = run.results.cells.get(&(row, Program::Znode)).map_or(0, Vec::len);
            if rounds > usize::try_from(round)? {
                continue;
            }
            eprintln!("round {} of {}: {}", round + 1, options.rounds, row.title());
            run.row_until_done(row, round).await?;
        }
    }
    Ok(run.results)
}

impl Results {
    /// Adds the result of a round, in the unit of the drivers.
    pub(crate) fn add(&mut self, row: Row, program: Program, value: f64) {
        self.cells.entry((row, program)).or_default().push(value / row.workload.unit().1);
    }

    /// Returns the figure of a cell, if it has one.
    pub(crate) fn range(&self, row: Row, program: Program) -> Option<Range> {
        match self.cells.get(&(row, program)) {
            Some(rounds) => Range::of(rounds),
            None => self.kept.get(&(row, program)).copied(),
        }
    }

    /// Counts a failed round, which the caller repeats. Returns its error if too many have failed.
    pub(crate) fn count_failure(&mut self, error: String) -> Result<(), Error> {
        if self.failures == FAILURES_MAX {
            return Err(error.into());
        }
        eprintln!("{error}; repeating this round");
        self.failures += 1;
        Ok(())
    }
}

impl Run<'_> {
    /// Runs a round of a row, and repeats it with new drivers if it fails.
    async fn row_until_done(&mut self, row: Row, round: u32) -> Result<(), Error> {
        let mut programs = row.workload.programs();
        let first = usize::try_from(round)? % programs.len();
        programs.rotate_left(first);
        let planned = self.seconds * (WARM_UP_ROUNDS + programs.len() as f64);
        let limit = Duration::try_from_secs_f64(planned)? + OVERTIME_MAX;
        loop {
            let error = match timeout(limit, self.samples(row, &programs, round)).await {
                Ok(Ok(samples)) => {
                    for (row, program, value) in samples {
                        self.results.add(row, program, value);
                    }
                    return Ok(());
                }
                Ok(Err(error)) => format!("{}: {error}", row.title()),
                Err(_) => format!("{}: no result after {limit:?}", row.title()),
            };
            self.results.count_failure(error)?;
        }
    }

    async fn samples(
        &mut self,
        row: Row,
        programs: &[Program],
        round: u32,
    ) -> Result<Vec<Sample>, Error> {
        let directory = &self.directory.0;
        match row.workload {
            Workload::DeployReceived | Workload::DeploySent => {
                deploy::round(directory, self.apache).await
            }
            Workload::LocksKept { .. } | Workload::WritePause { .. } | Workload::Overlap { .. } => {
                // After a failed round, new ensembles are started.
                let (ensembles, networks) = match self.ensembles.take() {
                    Some(started) => started,
                    None => {
                        (availability::start(directory).await?, splits::start(directory).await?)
                    }
                };
                // The splits take some time, in which the other servers meet their faults.
                let splits = splits::Round::begin(directory, &networks, round).await?;
                let mut samples = availability::round(directory, &ensembles, round).await?;
                samples.extend(splits.finish().await?);
                self.ensembles = Some((ensembles, networks));
                Ok(samples)
            }
            Workload::Grants(_) => {
                // The programs take turns, because a lock that collapses loads the server.
                let delayed = &self.proxies[&stalls::DELAY].0;
                let mut samples = Vec::new();
                for &program in programs {
                    samples.extend(stalls::round(program, directory, self.apache, delayed).await?);
                }
                Ok(samples)
            }
            Workload::Contention(contest, _) => self.contest(row, contest, programs).await,
            Workload::Workers(_) | Workload::FreePermits | Workload::Walk | Workload::TreeCache => {
                self.in_turns(row, programs).await
            }
            _ => self.row(row, programs).await,
        }
    }

    /// Runs a round of a contest with each program, while the other one is idle.
    async fn contest(
        &mut self,
        row: Row,
        contest: Contest,
        programs: &[Program],
    ) -> Result<Vec<Sample>, Error> {
        let mut samples = Vec::new();
        for &program in programs {
            let mut driver = self.take_driver(row.workload, program).await?;
            let before = self.apache.requests().await?;
            let rate = self.drive(&mut driver, row.workload, self.seconds).await?;
            let requests = self.apache.requests().await? - before;
            let mut completed = Vec::new();
            for session in 0..SESSIONS {
                completed.push(driver.completed(session).await?);
            }
            self.drivers.insert((Section::Contention, program), driver);
            let figures = contest.figures(rate, &completed, requests);
            samples.extend(figures.map(|(workload, it)| (Row::direct(workload), program, it)));
        }
        Ok(samples)
    }

    /// Runs a round of a queue's workers or of a tree's reader with each program, while the other
    /// one is idle: unlike the other workloads with a delay, they can load the server.
    async fn in_turns(&mut self, row: Row, programs: &[Program]) -> Result<Vec<Sample>, Error> {
        let delay = row.delay.ok_or("the rows of queues and trees have a delay")?;
        let address = self.proxies[&delay].0.clone();
        let mut samples = Vec::new();
        for &program in programs {
            let mut driver = self.take_driver(row.workload, program).await?;
            let value =
                self.drive_and_delete(&mut driver, row.workload, &address, self.seconds).await?;
            self.drivers.insert((row.workload.section(), program), driver);
            samples.push((row, program, value));
        }
        Ok(samples)
    }

    /// Runs a round of a row with each program. Records nothing if one of them fails.
    async fn row(&mut self, row: Row, programs: &[Program]) -> Result<Vec<Sample>, Error> {
        let workload = row.workload;
        let (values, round_trip) = if let Some(delay) = row.delay {
            let (values, round_trip) = self.side_by_side(workload, programs, delay).await?;
            (values, Some(round_trip))
        } else {
            if programs.contains(&Program::Curator) && workload != Workload::Memory {
                // This also warms the code of Apache's server, so it precedes all turns.
                let driver = self.take_driver(workload, Program::Curator).await?;
                self.drivers.insert((workload.section(), Program::Curator), driver);
            }
            let mut values = Vec::new();
            for program in programs {
                values.push(self.alone(workload, *program).await?);
            }
            (values, None)
        };

        if !values.iter().all(|value| value.is_finite() && *value > 0.0) {
            return Err(format!("{programs:?} have reported {values:?}").into());
        }
        if let Some(round_trip) = round_trip {
            self.results.round_trips.entry(row).or_default().push(round_trip);
        }
        Ok(programs.iter().zip(values).map(|(program, value)| (row, *program, value)).collect())
    }

    /// Runs a round of one program, while all others are idle.
    async fn alone(&mut self, workload: Workload, program: Program) -> Result<f64, Error> {
        let (name, count) = workload.request();
        let name = name.as_str();
        match (program, workload) {
            (Program::ZnodeServer, _) => load(self.ours()?, name, count, self.seconds).await,
            (Program::Apache, _) => load(self.apache, name, count, self.seconds).await,
            (Program::Znode, Workload::Start | Workload::Failover) => {
                Ok(bench(name, self.seconds, &[], Figure::Mean).await? / 1e3)
            }
            // Only the first start in a process shows the memory. Later ones use it again.
            (Program::Znode, Workload::Memory) => bench("start", 0.0, &[], Figure::Memory).await,
            (_, Workload::Memory) => {
                self.drive(&mut Driver::start(program, &self.directory.0)?, workload, 0.0).await
            }
            _ => {
                let mut driver = self.take_driver(workload, program).await?;
                let value = self.drive(&mut driver, workload, self.seconds).await?;
                self.drivers.insert((workload.section(), program), driver);
                Ok(value)
            }
        }
    }

    /// Runs a round of all programs at the same time through a proxy. Returns their results, and
    /// the mean milliseconds of a single request in the meantime.
    async fn side_by_side(
        &mut self,
        workload: Workload,
        programs: &[Program],
        delay: Duration,
    ) -> Result<(Vec<f64>, f64), Error> {
        let mut turns = Vec::new();
        for program in programs {
            let driver = self.take_driver(workload, *program).await?;
            turns.push((driver, self.apache.new_node(&[]).await?));
        }
        let (address, probe) = &self.proxies[&delay];
        let seconds = self.seconds;
        let rounds =
            turns.iter_mut().map(|(driver, path)| driver.run(workload, address, path, seconds));
        let measured = tokio::try_join!(try_join_all(rounds), round_trip_ms(probe, seconds))?;
        for (program, (driver, _)) in programs.iter().zip(turns) {
            self.drivers.insert((workload.section(), *program), driver);
        }
        Ok(measured)
    }

    /// Returns a driver that is warm for a workload. The caller puts it back unless it fails.
    async fn take_driver(&mut self, workload: Workload, program: Program) -> Result<Driver, Error> {
        let mut driver = match self.drivers.remove(&(workload.section(), program)) {
            Some(driver) => driver,
            None => Driver::start(program, &self.directory.0)?,
        };
        if program == Program::Curator && driver.warm.insert(workload) {
            self.drive(&mut driver, workload, WARM_UP_ROUNDS * self.seconds).await?;
        }
        Ok(driver)
    }

    /// Lets a driver run a round on a new node, without a proxy.
    async fn drive(
        &self,
        driver: &mut Driver,
        workload: Workload,
        seconds: f64,
    ) -> Result<f64, Error> {
        if workload.reads_tree() {
            let address = self.apache.address.to_string();
            return self.drive_and_delete(driver, workload, &address, seconds).await;
        }
        let (server, data) = match workload.section() {
            Section::Client => (self.ours()?, DATA),
            _ => (self.apache, &[][..]),
        };
        let path = server.new_node(data).await?;
        driver.run(workload, &server.address.to_string(), &path, seconds).await
    }

    /// Lets a driver run a round on a new node of Apache's server, and deletes that node. The items
    /// and trees of all rounds would slow down the server's snapshots.
    async fn drive_and_delete(
        &self,
        driver: &mut Driver,
        workload: Workload,
        address: &str,
        seconds: f64,
    ) -> Result<f64, Error> {
        let path = if workload.reads_tree() {
            self.apache.new_tree().await?
        } else {
            self.apache.new_node(&[]).await?
        };
        let value = driver.run(workload, address, &path, seconds).await?;
        self.apache.delete_node(&path).await?;
        Ok(value)
    }

    fn ours(&self) -> Result<&Server, Error> {
        Ok(self.ours.as_ref().ok_or("znode-server is not running")?)
    }
}

/// Returns how many requests a second a server answers to sessions with 64 pending requests each.
async fn load(server: &Server, mode: &str, sessions: u32, seconds: f64) -> Result<f64, Error> {
    let address = server.address.to_string();
    let sessions = sessions.to_string();
    let arguments =
        ["--no-embedded", "--against", &address, "--sessions", &sessions, "--depth", "64"];
    bench(mode, seconds, &arguments, Figure::PerSecond).await
}

/// Sends single requests for some seconds, and returns their mean time in milliseconds.
#[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
async fn round_trip_ms(client: &Client, seconds: f64) -> Result<f64, Error> {
    let end = Instant::now() + Duration::try_from_secs_f64(seconds)?;
    let mut total = Duration::ZERO;
    let mut count = 0_u32;
    while count == 0 || Instant::now() < end {
        sleep(PROBE_PAUSE).await;
        let sent = Instant::now();
        client.exists("/").await?;
        total += sent.elapsed();
        count += 1;
    }
    Ok(total.as_secs_f64() * 1e3 / f64::from(count))
}
