//! Apache's servers, started and stopped by `tests/interop/zookeeper.sh`.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

/// A server with a directory of its own.
pub struct Apache {
    /// The directory with `zoo.cfg`, the log and the data. It is deleted with the server.
    pub directory: TempDir,
    /// The `host:port` for plain text.
    pub address: String,
}

impl Apache {
    /// Starts a server with additional lines in `zoo.cfg`, and flags for its virtual machine.
    pub fn start(directory: TempDir, lines: &[String], flags: &str) -> Self {
        let output = zookeeper_script()
            .arg("start")
            .arg(directory.path())
            .args(lines)
            .env("ZK_JVM_EXTRA", flags)
            .output()
            .unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{message}");
        let address = String::from_utf8(output.stdout).unwrap().trim().to_owned();
        Self { directory, address }
    }

    /// Returns the value of a key in the server's configuration.
    pub fn configured(&self, key: &str) -> String {
        let config = fs::read_to_string(self.directory.path().join("zoo.cfg")).unwrap();
        let mut values =
            config.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        values.next_back().unwrap().to_owned()
    }
}

impl Drop for Apache {
    fn drop(&mut self) {
        let stopped = zookeeper_script().arg("stop").arg(self.directory.path()).status();
        if !std::thread::panicking() {
            assert!(stopped.unwrap().success());
        }
    }
}

/// Three servers of one ensemble.
pub struct ApacheEnsemble {
    directory: TempDir,
    flags: &'static str,
    /// The `host:port` of each server.
    pub addresses: Vec<String>,
}

impl ApacheEnsemble {
    /// Starts the servers with additional lines in `zoo.cfg`, and flags for their virtual machines.
    pub fn start(lines: &[&str], flags: &'static str) -> Self {
        let ensemble = Self::prepare(lines, flags);
        assert!(ensemble.on_each_server("resume"));
        ensemble
    }

    /// Starts servers whose addresses accept only TLS, and are published as such in the
    /// configuration. This needs ZooKeeper 3.10.
    pub fn start_with_only_tls(lines: &[&str]) -> Self {
        let ensemble = Self::prepare(lines, "");
        for server in 1..=3 {
            let file = ensemble.directory.path().join(format!("{server}/zoo.cfg"));
            // The address for TLS is the second one in the line of a member.
            let config = fs::read_to_string(&file).unwrap().replace(";127.0.0.1:", ";;127.0.0.1:");
            fs::write(file, config).unwrap();
        }
        assert!(ensemble.on_each_server("resume"));
        ensemble
    }

    /// Writes the files of the servers, and starts none.
    fn prepare(lines: &[&str], flags: &'static str) -> Self {
        let directory = TempDir::new().unwrap();
        let mut prepare = zookeeper_script();
        prepare.arg("prepare").arg(directory.path()).arg("3").args(lines);
        let addresses = String::from_utf8(prepare.output().unwrap().stdout).unwrap();
        let addresses = addresses.lines().map(Into::into).collect();
        Self { directory, flags, addresses }
    }

    /// Sends a signal, such as `-STOP`, to the server with this number.
    pub fn signal(&self, server: usize, name: &str) {
        let pid = fs::read_to_string(self.directory.path().join(format!("{server}/pid"))).unwrap();
        super::send_signal(pid.trim().parse().unwrap(), name).unwrap();
    }

    /// Runs a command of the script for all servers at once. Returns whether it has succeeded.
    pub fn on_each_server(&self, command: &str) -> bool {
        let running = ["1", "2", "3"].map(|server| {
            let mut script = zookeeper_script();
            script.arg(command).arg(self.directory.path().join(server));
            script.env("ZK_JVM_EXTRA", self.flags).stdout(Stdio::null()).spawn().unwrap()
        });
        running.map(|mut script| script.wait().unwrap().success()) == [true; 3]
    }
}

impl Drop for ApacheEnsemble {
    fn drop(&mut self) {
        self.on_each_server("stop");
    }
}

/// Returns a command that runs `tests/interop/zookeeper.sh`.
pub fn zookeeper_script() -> Command {
    Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("interop/zookeeper.sh"))
}
