//! Our server from the outside: the program `znode-server` as a process, the faults of a
//! `TestingServer`, and the fuzz targets.
#![allow(clippy::unwrap_used, reason = "a panic shows the line of the test that failed")]
#![expect(clippy::unwrap_used, reason = "tests may unwrap")]

mod attribute;
mod control;
mod faults;
mod fuzzing;
mod kill;
mod program;
#[cfg(target_os = "linux")]
mod reconfig;
mod refused_clients;
mod start;
#[cfg(target_os = "linux")]
mod thread_limit;

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, ChildStdin, Command, Stdio};

use tempfile::TempDir;

/// The directory of a server, deleted at the end of the test.
pub(crate) struct Dir(TempDir);

impl Dir {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Writes a `zoo.cfg` with a free port into the directory. `lines` follow the required
    /// settings.
    pub(crate) fn config(&self, lines: &str) -> PathBuf {
        let file = self.path().join("zoo.cfg");
        let data = self.path().join("data");
        let text = format!(
            "dataDir={}\nclientPort=0\nclientPortAddress=127.0.0.1\npreAllocSize=64\n{lines}",
            data.display()
        );
        fs::write(&file, text).unwrap();
        file
    }
}

/// A running server. Dropping it kills the process.
pub(crate) struct Server {
    pub(crate) child: Child,
    pub(crate) connect_string: String,
    pub(crate) stdin: Option<ChildStdin>,
}

pub(crate) fn command() -> Command {
    Command::new(env!("CARGO_BIN_EXE_znode-server"))
}

impl Server {
    /// Starts the program and waits until it listens.
    pub(crate) fn start(command: &mut Command) -> Self {
        Self::start_with_log(command, Stdio::piped())
    }

    /// Starts the program with this standard error, and waits until it listens.
    pub(crate) fn start_with_log(command: &mut Command, log: Stdio) -> Self {
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        if line.is_empty() {
            panic!("the server did not start: {:?}", child.stderr.take().map(errors));
        }
        let stdin = child.stdin.take();
        Self { child, connect_string: line.trim().to_owned(), stdin }
    }

    /// Kills the server with `kill -9`.
    pub(crate) fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) fn errors(stderr: ChildStderr) -> String {
    std::io::read_to_string(stderr).unwrap()
}
