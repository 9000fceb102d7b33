//! Apache's server, started and stopped by `tests/interop/zookeeper.sh`.

use std::fs;
use std::path::Path;
use std::process::Command;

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

/// Returns a command that runs `tests/interop/zookeeper.sh`.
pub fn zookeeper_script() -> Command {
    Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("interop/zookeeper.sh"))
}
