//! Starts Apache's servers and ours with the same settings, standalone and as ensembles.

use std::fs;
use std::path::Path;

use tempfile::TempDir;
use znode_testing::{ClusterSpec, InstanceSpec, TestingCluster, TestingServer};
use znode_tests::support::{Apache, zookeeper_script};

use super::shrink::Pair;
use super::words::ask;

/// The settings that `zookeeper.sh` gives to Apache's server. The digest is that of `super:secret`.
const SCRIPT_LINES: &str = "tickTime=100\nminSessionTimeout=200\nmaxSessionTimeout=60000\n\
    DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// The settings of all servers.
const LINES: [&str; 2] = ["forceSync=no", "enforceQuota=true"];

/// The further settings of servers that get pipelines.
const PIPELINE_LINES: [&str; 4] = [
    "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
    "allowSaslFailedClients=true",
    "fips-mode=false",
    "reconfigEnabled=false",
];

/// A stream may take minutes, and each container that a server deletes takes a zxid.
const CONTAINER_CHECKS: (&str, &str) = ("znode.container.checkIntervalMs", "100000000");

/// The smallest ensemble with all roles: a leader, a follower and an observer.
const VOTERS: u64 = 2;
const SERVERS: u64 = VOTERS + 1;

/// The settings of both sides.
pub(crate) struct Settings {
    lines: Vec<String>,
    properties: Vec<(String, String)>,
    /// The directory of our data and of the login file, if the servers have files.
    files: Option<TempDir>,
}

/// Apache's servers in the roles of an ensemble.
pub(crate) struct ApacheEnsemble {
    addresses: Vec<String>,
    directory: TempDir,
}

impl Settings {
    /// Returns settings with which our server keeps its data in memory.
    pub(crate) fn in_memory() -> Self {
        let (name, value) = CONTAINER_CHECKS;
        let properties = vec![(name.to_owned(), value.to_owned())];
        Self { lines: LINES.map(String::from).into(), properties, files: None }
    }

    /// Returns settings with files, and with a user for SASL.
    pub(crate) fn with_files() -> Self {
        let files = TempDir::new().unwrap();
        let logins = files.path().join("logins.conf");
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
        fs::write(&logins, format!("Server {{ {module} required user_bob=\"secret\"; }};"))
            .unwrap();
        let mut settings = Self::in_memory();
        settings.lines.extend(PIPELINE_LINES.map(String::from));
        let property = ("java.security.auth.login.config".to_owned(), logins.display().to_string());
        settings.properties.push(property);
        Self { files: Some(files), ..settings }
    }

    pub(crate) async fn our_server(&self) -> TestingServer {
        TestingServer::start_with(self.spec()).await.unwrap()
    }

    pub(crate) async fn our_ensemble(&self) -> TestingCluster {
        let spec = ClusterSpec::new(VOTERS).observers(SERVERS - VOTERS).each(self.spec());
        // An election would take a new epoch, so a loaded machine must not cause one.
        TestingCluster::start_with(spec.sync_limit(600).reconfig_enabled(false)).await.unwrap()
    }

    pub(crate) fn apache_server(&self) -> Apache {
        Apache::start(TempDir::new().unwrap(), &self.lines, &self.flags())
    }

    pub(crate) fn apache_ensemble(&self) -> ApacheEnsemble {
        let mut ensemble =
            ApacheEnsemble { addresses: Vec::new(), directory: TempDir::new().unwrap() };
        let output = zookeeper_script()
            .arg("ensemble")
            .arg(ensemble.directory.path())
            .arg(SERVERS.to_string())
            .args(&self.lines)
            .arg("syncLimit=600")
            .env("ZK_OBSERVERS", (SERVERS - VOTERS).to_string())
            .env("ZK_JVM_EXTRA", self.flags())
            .env("ZK_LOG_LEVEL", "ERROR")
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        ensemble.addresses.extend(str::from_utf8(&output.stdout).unwrap().lines().map(Into::into));
        ensemble
    }

    fn spec(&self) -> InstanceSpec {
        let mut spec = InstanceSpec::new().own_thread();
        if let Some(files) = &self.files {
            spec = spec.data_dir(files.path().join("data"));
        }
        let spec = spec.system_properties(self.properties.clone()).unwrap();
        spec.zoo_cfg(&format!("{SCRIPT_LINES}\n{}", self.lines.join("\n"))).unwrap()
    }

    fn flags(&self) -> String {
        let flags = self.properties.iter().map(|(name, value)| format!("-D{name}={value}"));
        flags.collect::<Vec<_>>().join(" ")
    }
}

impl ApacheEnsemble {
    /// Returns the servers of both ensembles that have this role.
    pub(crate) fn pair(&self, ours: &TestingCluster, role: &str) -> Pair {
        let ours = ours.connect_string();
        let theirs = with_role(self.addresses.iter().map(String::as_str), role);
        Pair::new(theirs, with_role(ours.split(','), role))
    }
}

impl Drop for ApacheEnsemble {
    fn drop(&mut self) {
        let stop = |server: &Path| zookeeper_script().arg("stop").arg(server).status();
        let servers = (1..=SERVERS).map(|number| self.directory.path().join(number.to_string()));
        let stopped: Vec<_> = servers.map(|server| stop(&server)).collect();
        if !std::thread::panicking() {
            assert!(stopped.into_iter().all(|status| status.unwrap().success()));
        }
    }
}

fn with_role<'a>(mut addresses: impl Iterator<Item = &'a str>, role: &str) -> String {
    let mode = format!("Mode: {role}\n");
    let found = addresses.find(|address| ask(address, b"srvr").contains(&mode));
    found.unwrap_or_else(|| panic!("no server is a {role}")).to_owned()
}
