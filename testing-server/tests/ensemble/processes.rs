//! Servers of both kinds, each in a process and a directory of its own.

use std::fs::{self, File};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::interval;
use znode::{Client, ConnectOptions};
pub(crate) use znode_tests::support::soon;
use znode_tests::support::{GUARD, send_signal, zookeeper_script};

use crate::words;

/// The pause between two looks at a server.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The usual session timeout.
pub(crate) const SESSION: Duration = Duration::from_secs(20);

/// The time that servers wait for a stopped leader, in ticks of 100 milliseconds: the leader that
/// they follow, and the one that they are connecting to.
pub(crate) const IMPATIENT: [&str; 2] = ["syncLimit=10", "initLimit=30"];

/// A killed process loses nothing that it has passed to the operating system. So servers need not
/// wait for the disk, which may be slow for other reasons.
pub(crate) const UNSYNCED: &str = "forceSync=no";

/// The implementation of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Apache,
    Ours,
}

/// Waits until no other test with many processes runs. Together, they would be too slow for the
/// timeouts of their servers.
pub(crate) async fn turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::const_new(());
    TURN.lock().await
}

/// Calls `look` again and again until it returns a value.
#[track_caller]
pub(crate) fn until<T>(mut look: impl AsyncFnMut() -> Option<T>) -> impl Future<Output = T> {
    soon(async move {
        let mut ticks = interval(POLL_INTERVAL);
        loop {
            ticks.tick().await;
            if let Some(seen) = look().await {
                return seen;
            }
        }
    })
}

/// One server.
pub(crate) struct Member {
    pub(crate) kind: Kind,
    /// The `host:port` for clients.
    pub(crate) address: String,
    directory: PathBuf,
    process: Option<Child>,
    starts: u32,
}

/// Apache's server does not start again if it was killed after it had created the temporary file
/// for its epoch, and before it had written to it. The epoch that it was about to write is the one
/// that it had accepted.
fn complete_epoch(data: &Path) {
    let unwritten = data.join("currentEpoch.tmp");
    if fs::read(&unwritten).is_ok_and(|epoch| epoch.is_empty()) {
        fs::copy(data.join("acceptedEpoch"), unwritten).unwrap();
    }
}

/// The servers of one ensemble, numbered from 1.
pub(crate) struct Ensemble {
    directory: PathBuf,
    pub(crate) members: Vec<Member>,
}

impl Member {
    /// Starts the process, and does not wait until it serves.
    pub(crate) fn start(&mut self) {
        assert!(self.process.is_none(), "{} is already running", self.address);
        self.starts += 1;
        let config = self.directory.join("zoo.cfg");
        let mut command = match self.kind {
            Kind::Ours => {
                let mut command = Command::new(env!("CARGO_BIN_EXE_znode-server"));
                command.arg(config);
                command
            }
            Kind::Apache => {
                complete_epoch(&self.directory.join("data/version-2"));
                let mut command = zookeeper_script();
                command.arg("run").arg(&self.directory);
                command
            }
        };
        let log = File::create(self.log()).unwrap();
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.process = Some(command.spawn().unwrap());
    }

    /// The log of the process that was started most recently.
    pub(crate) fn log(&self) -> PathBuf {
        self.directory.join(format!("server-{}.log", self.starts))
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.directory.join("data/version-2")
    }

    /// Deletes everything that the server has stored, except its number, which the operator has
    /// written.
    pub(crate) fn lose_data(&self) {
        assert!(self.process.is_none(), "{} is running", self.address);
        fs::remove_dir_all(self.data()).unwrap();
    }

    /// Tells the server that it is new, and may start without data.
    pub(crate) fn initialize(&self) {
        fs::write(self.directory.join("data/initialize"), "").unwrap();
    }

    /// Returns the `host:port` for followers, and the one for elections.
    pub(crate) fn peer_ports(&self, number: usize) -> (String, String) {
        let mut config = fs::read_to_string(self.directory.join("zoo.cfg")).unwrap();
        // After a reconfiguration, the members are in a file of their own.
        if let Some((_, dynamic)) = config.split_once("dynamicConfigFile=") {
            config = fs::read_to_string(dynamic.trim()).unwrap();
        }
        let key = format!("server.{number}=");
        let line = config.lines().find_map(|line| line.strip_prefix(&key)).unwrap();
        let mut parts = line.split(':');
        let mut part = || parts.next().unwrap();
        let (host, quorum, election) = (part(), part(), part());
        (format!("{host}:{quorum}"), format!("{host}:{election}"))
    }

    /// Changes the configuration for the next start.
    pub(crate) fn rewrite(&self, change: impl FnOnce(String) -> String) {
        let path = self.directory.join("zoo.cfg");
        let config = fs::read_to_string(&path).unwrap();
        fs::write(path, change(config)).unwrap();
    }

    /// Kills the process with `SIGKILL`.
    pub(crate) fn kill(&mut self) {
        let mut process = self.process.take().expect("the process is running");
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// Ends the process as an operator does, with `SIGTERM`.
    pub(crate) async fn stop(&mut self) {
        self.signal("-TERM");
        self.ended().await;
    }

    /// Waits until the process has ended, and returns its exit status.
    pub(crate) async fn ended(&mut self) -> std::process::ExitStatus {
        let mut process = self.process.take().expect("the process is running");
        until(async || process.try_wait().unwrap()).await
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| process.try_wait().unwrap().is_none())
    }

    pub(crate) fn signal(&self, signal: &str) {
        let pid = self.process.as_ref().expect("the process is running").id();
        send_signal(pid, signal).unwrap();
        // A running thread may continue for a moment.
        #[expect(clippy::disallowed_methods, reason = "a loop without an await cannot use `soon`")]
        let sent_at = Instant::now();
        while signal == "-STOP" && !is_stopped(pid) {
            assert!(sent_at.elapsed() < GUARD, "process {pid} does not stop");
            std::thread::yield_now();
        }
    }

    /// Connects a client to this server alone.
    pub(crate) async fn connect(&self) -> Client {
        let options = ConnectOptions::new().connect_timeout(GUARD).session_timeout(SESSION);
        soon(options.connect(&self.address)).await.unwrap()
    }
}

/// Returns whether all threads of a process are stopped.
fn is_stopped(pid: u32) -> bool {
    if !Path::new("/proc/self").exists() {
        // macOS stops a process as a whole.
        let ps = Command::new("ps").args(["-o", "stat=", "-p", &pid.to_string()]).output().unwrap();
        assert!(ps.status.success(), "the process {pid} has ended");
        return ps.stdout.trim_ascii_start().starts_with(b"T");
    }

    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("the process is there");
    threads.flatten().all(|thread| {
        let stat = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        stat.rsplit(')').next().is_some_and(|rest| rest.trim_start().starts_with('T'))
    })
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Ensemble {
    /// Prepares the directories of servers of these kinds, and starts none. The last `observers` of
    /// them do not vote.
    pub(crate) fn prepare(kinds: &[Kind], observers: usize, lines: &[&str]) -> Self {
        // `Drop` deletes the directory, unless the test has failed.
        let directory = TempDir::with_prefix("znode-ensemble-").unwrap().keep();
        let output = zookeeper_script()
            .arg("prepare")
            .arg(&directory)
            .arg(kinds.len().to_string())
            .args(["preAllocSize=64", "maxSessionTimeout=60000"])
            .args(lines)
            .env("ZK_OBSERVERS", observers.to_string())
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let addresses = String::from_utf8(output.stdout).unwrap();
        let members = kinds.iter().zip(addresses.lines()).enumerate();
        let members = members.map(|(i, (kind, address))| Member {
            kind: *kind,
            address: address.to_owned(),
            directory: directory.join((i + 1).to_string()),
            process: None,
            starts: 0,
        });
        Self { members: members.collect(), directory }
    }

    /// Prepares the servers, starts them, and waits until they serve.
    pub(crate) async fn start(kinds: &[Kind], observers: usize, lines: &[&str]) -> Self {
        let mut ensemble = Self::prepare(kinds, observers, lines);
        ensemble.members.iter_mut().for_each(Member::start);
        ensemble.all_serve().await;
        ensemble
    }

    /// Returns a server by its number.
    pub(crate) fn member(&mut self, number: usize) -> &mut Member {
        &mut self.members[number - 1]
    }

    pub(crate) fn connect_string(&self) -> String {
        let addresses: Vec<&str> = self.members.iter().map(|member| &*member.address).collect();
        addresses.join(",")
    }

    /// Waits until the server serves clients, and returns its role.
    pub(crate) async fn serves(&mut self, number: usize) -> String {
        let member = self.member(number);
        let (address, log) = (member.address.clone(), member.log());
        until(async || {
            let running = member.is_running();
            assert!(running, "{number} has ended: {}", fs::read_to_string(&log).unwrap());
            words::mode(&address).await
        })
        .await
    }

    pub(crate) async fn all_serve(&mut self) {
        for number in 1..=self.members.len() {
            self.serves(number).await;
        }
    }

    /// The path of a server's `zoo.cfg`.
    pub(crate) fn config(&self, number: usize) -> PathBuf {
        self.members[number - 1].directory.join("zoo.cfg")
    }

    /// A path in the ensemble's directory.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// The logs of all processes of all servers.
    pub(crate) fn logs(&self) -> Vec<PathBuf> {
        let logs = self.members.iter().flat_map(|member| {
            (1..=member.starts).map(|start| member.directory.join(format!("server-{start}.log")))
        });
        logs.collect()
    }

    /// Waits for a leader among the running servers, except this one, and returns its number.
    pub(crate) async fn leader_except(&mut self, but: Option<usize>) -> usize {
        let members = &mut self.members;
        let running = members.iter_mut().map(Member::is_running).collect::<Vec<_>>();
        let members = &self.members;
        until(async || {
            for (i, member) in members.iter().enumerate() {
                let asked = running[i] && but != Some(i + 1);
                if asked && words::mode(&member.address).await.as_deref() == Some("leader") {
                    return Some(i + 1);
                }
            }
            None
        })
        .await
    }

    /// Waits for a leader, and returns its number.
    pub(crate) async fn leader(&mut self) -> usize {
        self.leader_except(None).await
    }
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        self.members.clear();
        if std::thread::panicking() {
            eprintln!("logs and data are left in {}", self.directory.display());
        } else {
            let _ = fs::remove_dir_all(&self.directory);
        }
    }
}
