//! Compares znode with other clients and servers in one run:
//! `cargo run --release -p znode-benchmarks --bin compare -- --write BENCHMARKS.md`.
//!
//! Builds the other programs, starts the servers, and runs each workload with each program in
//! turns. Prints medians, spreads and ratios, with the goals. Run this in the root of the
//! repository. It needs Java with Maven, Python, a C compiler, and Debian's packages.

mod calls;
mod counted;
mod idle;
mod members;
mod page;
mod pictures;
mod plan;
mod plot;
mod report;
mod run;
mod samples;
mod sections_of_burdens;
mod sections_of_clients;
mod sections_of_servers;
mod servers;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::env;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use clap::Parser;
use znode_benchmarks::{Error, Figure};

use crate::idle::Idle;
use crate::page::{Page, Part};
use crate::plan::{Column, Row, Section};
use crate::run::Results;
use crate::samples::Samples;
use crate::servers::Server;

/// How often a failed run is repeated. Curator's servers, for example, look for free ports, which
/// may be taken before they listen.
const FAILURES_MAX: u32 = 2;

/// Compares our client, servers and recipes with others.
#[derive(Debug, Parser)]
pub(crate) struct Options {
    /// Rounds, in each of which every program runs every workload
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Seconds of each run
    #[arg(long, default_value_t = 2.0)]
    pub(crate) seconds: f64,
    /// Bytes of data in each node
    #[arg(long, default_value_t = 100)]
    pub(crate) payload: usize,
    /// Nodes of the tree that caches are filled with
    #[arg(long, default_value_t = 100_000)]
    pub(crate) nodes: usize,
    /// Sections to run, separated by commas. The default is all. An unknown name prints all names
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// A file in which the tables are replaced. With --only, the other sections are kept
    #[arg(long)]
    write: Option<String>,
    /// The directory for servers that keep their data
    #[arg(long)]
    disk: Option<PathBuf>,
}

impl Options {
    /// Returns the path of a program that was built with this one.
    pub(crate) fn program(&self, name: &str) -> PathBuf {
        target().join(name)
    }

    pub(crate) fn disk(&self) -> String {
        let disk = self.disk.clone().unwrap_or_else(env::temp_dir);
        disk.to_string_lossy().into_owned()
    }
}

/// Returns the folder of this program, into which cargo also builds the others.
fn target() -> PathBuf {
    let own = env::current_exe().unwrap_or_default();
    own.parent().map_or_else(|| "target/release".into(), Into::into)
}

fn sections() -> Vec<Section> {
    use {
        sections_of_burdens as burdens, sections_of_clients as clients,
        sections_of_servers as servers,
    };
    vec![
        servers::limits(),
        servers::alone_in_memory(),
        servers::durable(),
        servers::ensembles(),
        burdens::outage(),
        servers::growth(),
        burdens::much(),
        burdens::snapshots(),
        servers::in_tests(),
        clients::clients(),
        clients::clients_in_tasks(),
        clients::clients_on_apache(),
        burdens::system_calls(),
        burdens::counted(),
        clients::recipes(),
    ]
}

fn main() -> Result<(), Error> {
    let options = Options::parse();
    let sections = sections();
    let known = |key: &String| sections.iter().any(|section| section.key == key);
    if let Some(unknown) = options.only.iter().find(|key| !known(key)) {
        let keys: Vec<_> = sections.iter().map(|section| section.key).collect();
        return Err(format!("unknown section {unknown}; there are {}", keys.join(", ")).into());
    }
    // A file without a place for the results is refused before anything is measured.
    let old = options.write.as_deref().map(Page::read).transpose()?;
    build()?;
    let circumstances = circumstances(&options)?;
    let kept = old.filter(|_| !options.only.is_empty());
    let is_update = kept.is_some();
    let mut page = kept.unwrap_or_default();
    let asked = |key: &str| options.only.is_empty() || options.only.iter().any(|it| it == key);
    let (mut idle, mut failed) = (Idle::default(), Vec::new());
    for section in sections.iter().filter(|section| asked(section.key)) {
        let mut part = measure_part(section, &options, &mut idle).unwrap_or_else(|error| {
            eprintln!("{}: {error}", section.title);
            failed.push(section.key);
            Part::not_measured(section, &error)
        });
        if is_update {
            part.paragraph(&format!("This section is from a run of its own:\n\n{circumstances}"));
            part.paragraph(&std::mem::take(&mut idle).summary());
        } else {
            page.circumstances = format!("{circumstances}\n\n{}", idle.summary().trim_end());
        }
        page.set(part);
        // The results are written after each section, because a later one may end this program.
        if let Some(path) = &options.write {
            page.write(path)?;
        }
    }
    if options.write.is_none() {
        println!("{}", page.text());
    }
    if failed.is_empty() { Ok(()) } else { Err(format!("failed: {}", failed.join(", ")).into()) }
}

/// Builds everything that is compared.
fn build() -> Result<(), Error> {
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let release = ["build", "--release", "--locked", "--quiet"];
    done(Command::new(&cargo).args(release).args(["-p", "znode-benchmarks", "--bin", "bench"]))?;
    let server = ["-p", "znode-testing", "--features", "program", "--bin", "znode-server"];
    done(Command::new(&cargo).args(release).args(server))?;
    done(Command::new("benchmarks/peers.sh").arg("fetch"))?;
    done(Command::new("tests/interop/zookeeper.sh").arg("fetch").stdout(Stdio::null()))
}

fn done(command: &mut Command) -> Result<(), Error> {
    let status = command.status().map_err(|error| format!("{command:?}: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("{command:?}: {status}").into()) }
}

/// Measures a section, and returns its table. Draws its pictures if the results go to a file.
fn measure_part(section: &Section, options: &Options, idle: &mut Idle) -> Result<Part, Error> {
    let rows = measure(section, options, idle)?;
    let mut part = Part::measured(section, &rows);
    if let Some(file) = &options.write {
        part.paragraph(&pictures::draw(file, section, &rows)?);
    }
    Ok(part)
}

/// Runs all rounds of a section, with the same servers.
fn measure(section: &Section, options: &Options, idle: &mut Idle) -> Result<Vec<Samples>, Error> {
    let mut servers = BTreeMap::new();
    let mut rows = Vec::new();
    let rounds = if section.fresh || section.once { 1 } else { options.rounds };
    for row in &section.rows {
        if section.fresh {
            servers.clear();
        }
        for kind in section.columns.iter().filter_map(|column| column.server) {
            if let Entry::Vacant(place) = servers.entry(kind) {
                place.insert(Server::start(kind, options)?);
            }
        }
        let mut samples = Samples::default();
        for round in 1..=rounds * row.times.max(row.times_beside_floor) {
            eprintln!("{}: {}, round {round}", section.title, row.name);
            // The order changes, so that no program always runs before or after the same other one.
            let runs =
                |column: &&Column| column.does(row) && round <= rounds * row.times_of(column.name);
            let mut columns: Vec<_> = section.columns.iter().filter(runs).collect();
            let first = round.checked_rem(columns.len()).unwrap_or(0);
            columns.rotate_left(first);
            for column in columns {
                let server = column.server.and_then(|kind| servers.get_mut(&kind));
                samples.add(column.name, attempt(column, row, server, options, idle)?);
            }
        }
        rows.push(samples);
    }
    Ok(rows)
}

/// Runs a workload with a program, and repeats it if it fails.
fn attempt(
    column: &Column,
    row: &Row,
    mut server: Option<&mut Server>,
    options: &Options,
    idle: &mut Idle,
) -> Result<Results, Error> {
    let mut failed = 0;
    loop {
        if let Some(server) = &mut server {
            server.restart_ended()?;
        }
        idle.wait()?;
        match column.run(row, server.as_deref(), options) {
            Ok(mut results) => {
                if let Some(server) = server {
                    results.figures.insert(Figure::ServerMemory, server.resident_mib());
                }
                return Ok(results);
            }
            Err(error) if failed == FAILURES_MAX => return Err(error),
            Err(error) => idle.failed(&error),
        }
        failed += 1;
    }
}

/// Returns a description of the machine, the programs and the options.
fn circumstances(options: &Options) -> Result<String, Error> {
    let output_of = |program: &str, arguments: &[&str]| {
        let output = Command::new(program).args(arguments).output();
        let output = output.map_err(|error| format!("{program}: {error}"))?;
        let text = if output.stdout.is_empty() { output.stderr } else { output.stdout };
        Ok::<_, Error>(String::from_utf8_lossy(&text).trim().to_owned())
    };
    let peers = output_of("benchmarks/peers.sh", &["versions"])?.replace('\n', ", ");
    let java = output_of("java", &["-version"])?;
    let changed = !output_of("git", &["status", "--porcelain", "--untracked-files=no"])?.is_empty();
    let revision = output_of("git", &["rev-parse", "--short", "HEAD"])?;
    let cpu = fs::read_to_string("/proc/cpuinfo")?;
    let model = cpu.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let load = fs::read_to_string("/proc/loadavg")?;
    Ok(format!(
        "- revision {revision}{}\n- {} cores of {}, {} {}\n- {}; {}\n- {peers}\n\
         - {} rounds of {} s for each program; nodes of {} bytes; load average before: {}",
        if changed { ", with changes" } else { "" },
        std::thread::available_parallelism()?,
        model.map_or("unknown", |(_, model)| model),
        output_of("uname", &["-s"])?,
        output_of("uname", &["-r"])?,
        output_of("rustc", &["--version"])?,
        java.lines().next().unwrap_or_default().replace('"', ""),
        options.rounds,
        options.seconds,
        options.payload,
        load.split(' ').next().unwrap_or_default(),
    ))
}
