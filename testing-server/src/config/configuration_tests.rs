//! Whole configurations, as products and guides write them: `tests/testdata/configurations`.
//!
//! The tests put a folder of their own in place of `/zookeeper`.

use std::fs;
use std::path::Path;

use tempfile::TempDir;
#[cfg(target_os = "linux")]
use znode::Client;

use crate::Config;
#[cfg(target_os = "linux")]
use crate::TestingServer;

/// The name of each configuration, the number of the server, and what the server makes of it.
const MEANINGS: [(&str, u64, &[&str]); 15] = [
    (
        "clickhouse",
        1,
        &[
            "clients at 127.0.0.1:2181",
            "ticks of 2s, sessions of 4s to 60000s, 2000 connections from one address",
            "server 1 of 3, with 300 ticks to start and 10 to follow",
            "the last server: 127.0.0.1:2890:3890:participant;127.0.0.1:2183",
        ],
    ),
    (
        "container-image",
        1,
        &[
            "clients at 127.0.0.1:2181",
            "ticks of 2s, sessions of 4s to 40s, 60 connections from one address",
        ],
    ),
    (
        "development",
        1,
        &[
            "clients at 127.0.0.1:2181",
            "ticks of 2s, sessions of 4s to 40s, 60 connections from one address",
        ],
    ),
    (
        "groups",
        1,
        &[
            "clients at 127.0.0.1:2181",
            "ticks of 2s, sessions of 4s to 40s, 60 connections from one address",
            "server 1 of 6, with 10 ticks to start and 5 to follow",
            "the last server: 127.0.0.1:2893:3893:participant",
        ],
    ),
    (
        "hbase",
        0,
        &[
            "clients at 127.0.0.1:2181",
            "ticks of 6s, sessions of 12s to 120s, 300 connections from one address",
            "server 0 of 3, with 10 ticks to start and 5 to follow",
            "the last server: 127.0.0.1:2890:3890:participant",
        ],
    ),
    (
        "helm-chart",
        1,
        &[
            "clients at 127.0.0.1:2181",
            "ticks of 2s, sessions of 4s to 40s, 60 connections from one address",
            "server 1 of 1, with 10 ticks to start and 2 to follow",
            "the last server: 127.0.0.1:2888:3888:participant;127.0.0.1:2181",
        ],
    ),
    ("kafka-quick-start", 1, &["clients at 127.0.0.1:2181", "ticks of 3s, sessions of 6s to 60s"]),
    (
        "kafka-sasl",
        1,
        &[
            "clients at 127.0.0.1:2181",
            "ticks of 3s, sessions of 6s to 60s",
            "SASL user kafka with the password brokers",
            "SASL user super with the password all \"nodes\"",
        ],
    ),
    (
        "kafka-tls",
        1,
        &[
            "clients with TLS at 127.0.0.1:2182, certificates: Need",
            "ticks of 3s, sessions of 6s to 60s",
        ],
    ),
    (
        "observer",
        4,
        &[
            "clients at 127.0.0.1:2181",
            "ticks of 2s, sessions of 4s to 40s, 60 connections from one address",
            "server 4 of 4, with 20 ticks to start and 10 to follow",
            "the last server: 127.0.0.1:2891:3891:observer",
        ],
    ),
    (
        "pulsar",
        1,
        &[
            "clients at 127.0.0.1:2181",
            "ticks of 2s, sessions of 4s to 40s, 60 connections from one address",
        ],
    ),
    (
        "solr",
        1,
        &[
            "clients at 127.0.0.1:2181",
            "ticks of 2s, sessions of 4s to 40s, 60 connections from one address",
            "server 1 of 3, with 5 ticks to start and 2 to follow",
            "the last server: 127.0.0.1:2890:3890:participant",
        ],
    ),
    (
        "strimzi",
        1,
        &[
            "clients at 127.0.0.1:12181",
            // Only the port without TLS is limited to local connections.
            "clients with TLS at 0.0.0.0:2181, certificates: Need",
            "ticks of 2s, sessions of 4s to 40s, 60 connections from one address",
            "server 1 of 3, with 5 ticks to start and 2 to follow",
            "the last server: 127.0.0.1:2890:3890:participant;127.0.0.1:12183",
            "TLS between servers, certificates: Need",
        ],
    ),
    (
        "three-servers",
        1,
        &[
            "clients at 127.0.0.1:2181",
            "ticks of 2s, sessions of 4s to 40s, 60 connections from one address",
            "server 1 of 3, with 5 ticks to start and 2 to follow",
            "the last server: 127.0.0.1:2890:3890:participant",
        ],
    ),
    (
        "tls-upgrade",
        1,
        &[
            "clients at 127.0.0.1:2181",
            "ticks of 2s, sessions of 4s to 40s, 60 connections from one address",
            "server 1 of 3, with 10 ticks to start and 5 to follow",
            "the last server: 127.0.0.1:2890:3890:participant",
            "TLS between servers, certificates: Need, and connections without TLS",
        ],
    ),
];

const PACKAGE: &str = env!("CARGO_MANIFEST_DIR");

/// The folder that takes the place of `/zookeeper`, with all files of one server.
struct Folder(TempDir);

impl Folder {
    /// Creates the files. `address` takes the place of 127.0.0.1.
    fn new(name: &str, my_id: u64, address: &str) -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        for inner in ["conf", "data", "tls"] {
            fs::create_dir_all(folder.0.path().join(inner)).unwrap();
        }
        fs::write(folder.0.path().join("data/myid"), format!("{my_id}\n")).unwrap();
        let configurations = Path::new(PACKAGE).join("tests/testdata/configurations");
        for file in ["cfg", "cfg.dynamic", "jaas"].map(|ending| format!("{name}.{ending}")) {
            let Ok(text) = fs::read_to_string(configurations.join(&file)) else { continue };
            let text = text.replace("/zookeeper", &folder.0.path().display().to_string());
            let text = text.replace("127.0.0.1", address);
            fs::write(folder.0.path().join("conf").join(&file), text).unwrap();
        }
        let stores = Path::new(PACKAGE).join("../tests/secure/testdata");
        for store in ["keytool.jks", "keytool.p12", "trust.jks", "trust.p12"] {
            fs::copy(stores.join(store), folder.0.path().join("tls").join(store)).unwrap();
        }
        fs::write(folder.0.path().join("tls/password"), "tip-top\n").unwrap();
        folder
    }

    fn config(&self, name: &str) -> Config {
        let conf = self.0.path().join("conf");
        let logins = conf.join(format!("{name}.jaas"));
        let property = ("java.security.auth.login.config".to_owned(), logins.display().to_string());
        let properties = logins.exists().then_some(property);
        let config = Config::read_with_properties(conf.join(format!("{name}.cfg")), properties);
        config.unwrap_or_else(|error| panic!("{name}: {error}"))
    }
}

/// Describes a configuration by its ports, times, limits, members, and authentication.
fn meaning(config: Config) -> Vec<String> {
    let spec = config.into_spec();
    let mut lines = Vec::new();
    lines.extend(spec.plain_address().map(|address| format!("clients at {address}")));
    if let Some(secure) = &spec.secure {
        let (ip, port) = (secure.address.unwrap(), secure.port.unwrap());
        let certificates = secure.tls.client_auth;
        lines.push(format!("clients with TLS at {ip}:{port}, certificates: {certificates:?}"));
    }
    let rules = &spec.rules;
    let (min, max) = (rules.session_timeout_min, rules.session_timeout_max);
    let limit = rules.connections_per_address_max;
    let limit = limit.map(|limit| format!(", {limit} connections from one address"));
    let limit = limit.unwrap_or_default();
    lines.push(format!("ticks of {:?}, sessions of {min:?} to {max:?}{limit}", rules.tick));
    if let Some(ensemble) = &spec.ensemble {
        let (me, count) = (ensemble.my_id.unwrap(), ensemble.members().count());
        let (init, sync) = (ensemble.init_limit, ensemble.sync_limit);
        lines.push(format!(
            "server {me} of {count}, with {init} ticks to start and {sync} to follow"
        ));
        lines.push(format!("the last server: {}", ensemble.members().last().unwrap().1));
    }
    if let Some(peers) = spec.peer_tls.as_ref().filter(|peers| peers.is_spoken) {
        let plain = if peers.plain_too { ", and connections without TLS" } else { "" };
        let certificates = peers.tls.client_auth;
        lines.push(format!("TLS between servers, certificates: {certificates:?}{plain}"));
    }
    for (user, password) in &rules.logins.users {
        let password = String::from_utf8_lossy(password.expose());
        lines.push(format!("SASL user {user} with the password {password}"));
    }
    lines
}

#[test]
fn example_configurations_have_the_same_meaning_as_in_apache_zookeeper() {
    for (name, my_id, expected) in MEANINGS {
        let folder = Folder::new(name, my_id, "127.0.0.1");
        assert_eq!(meaning(folder.config(name)), expected, "{name}");
    }
}

#[test]
fn every_example_configuration_has_a_title_and_is_tested() {
    let mut names = Vec::new();
    for entry in fs::read_dir(Path::new(PACKAGE).join("tests/testdata/configurations")).unwrap() {
        let path = entry.unwrap().path();
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.starts_with("# ") || text.starts_with("// "), "{}", path.display());
        if path.extension().is_some_and(|extension| extension == "cfg") {
            names.push(path.file_stem().unwrap().to_str().unwrap().to_owned());
        }
    }
    names.sort_unstable();
    assert_eq!(names, MEANINGS.map(|(name, ..)| name));
}

#[test]
fn unusual_settings_in_the_example_configurations_have_an_effect() {
    let spec = |name: &str| Folder::new(name, 1, "127.0.0.2").config(name).into_spec();
    let solr = spec("solr");
    assert_eq!((solr.rules.frame_len_max, &*solr.words), (0x9f_ffff, "mntr,conf,ruok"));

    let disk = spec("clickhouse").disk.unwrap();
    assert_eq!((disk.snap_count, disk.preallocate), (3_000_000, 128 << 20));
    assert_eq!(disk.snapshots_kept, Some(10));
    assert!(disk.data_dir.ends_with("data") && disk.log_dir.ends_with("logs"));

    // Two of the three groups have votes, so both of them are needed.
    let members = spec("groups").ensemble.unwrap().config;
    assert!(members.is_quorum(|sid| sid.0 <= 4));
    assert!(!members.is_quorum(|sid| sid.0 <= 2 || sid.0 >= 5));
}

/// Linux has many loopback addresses. One that belongs to this process lets the servers use the
/// ports of their configurations while other tests run.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn standalone_example_configurations_start_a_server_that_accepts_clients() {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let address = format!("127.{}.{middle}.{low}", 64 | high);
    let mut started = Vec::new();
    for (name, my_id, _) in MEANINGS {
        let folder = Folder::new(name, my_id, &address);
        let config = folder.config(name);
        if config.ensemble().members().count() > 1 {
            continue;
        }
        let server = TestingServer::start_with(config.into_spec()).await;
        let server = server.unwrap_or_else(|error| panic!("{name}: {error}"));
        let connect_string = server.connect_string();
        if connect_string.starts_with("tls://") {
            assert_eq!(connect_string, format!("tls://{address}:2182"));
        } else {
            assert_eq!(connect_string, format!("{address}:2181"), "{name}");
            let client = Client::connect(&connect_string).await;
            let client = client.unwrap_or_else(|error| panic!("{name}: {error}"));
            assert!(client.exists("/zookeeper").await.unwrap().is_some(), "{name}");
        }
        server.stop().await;
        started.push(name);
    }
    let expected = [
        "container-image",
        "development",
        "helm-chart",
        "kafka-quick-start",
        "kafka-sasl",
        "kafka-tls",
        "pulsar",
    ];
    assert_eq!(started, expected);
}
