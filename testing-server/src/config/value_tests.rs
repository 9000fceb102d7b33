//! Tests of values that Apache's server reads in another way than they look.

use std::io;

use super::*;
use crate::core::auth::digest_algorithm::DigestAlgorithm;
use crate::io::disk::Compression;
use crate::io::socket_options::SocketOptions;

fn find_host(host: &str) -> io::Result<Vec<IpAddr>> {
    match host {
        "zk1" => Ok(vec![IpAddr::from([10, 0, 0, 5])]),
        "self" => Ok(vec![IpAddr::from([127, 0, 1, 1])]),
        _ => hosts::resolve_nothing(host),
    }
}

fn parse(lines: &str) -> Result<Config, ConfigError> {
    let raw = RawSettings { look_up: find_host, ..RawSettings::default() };
    raw.config("z", format!("dataDir=/d\nclientPort=2181\n{lines}").as_bytes())
}

/// Returns the specification that a line leads to, and the note about the line without its place.
fn read(line: &str) -> (InstanceSpec, String) {
    let config = parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    assert!(config.notes().len() < 2, "{:?}", config.notes());
    let note = config.notes().first().cloned().unwrap_or_default();
    let place = format!("z:3: {line}: ");
    assert!(note.is_empty() || note.starts_with(&place), "{note}");
    (config.into_spec(), note.trim_start_matches(&place).to_owned())
}

fn error(lines: &str) -> String {
    parse(lines).unwrap_err().to_string()
}

/// Only "yes" switches `skipACL` on, and only "no" switches `forceSync` off.
#[test]
fn skip_acl_and_force_sync_require_exact_values() {
    let off = "only the value \"yes\" switches this setting on; it is off, as in Apache ZooKeeper";
    for (value, skips, note) in [
        ("yes", true, ""),
        ("no", false, ""),
        ("", false, ""),
        ("true", false, off),
        ("YES", false, off),
    ] {
        let (spec, noted) = read(&format!("skipACL={value}"));
        assert_eq!((spec.rules.skip_acl, &*noted), (skips, note), "{value}");
    }
    let on = "only the value \"no\" switches this setting off; it is on, as in Apache ZooKeeper";
    for (value, syncs, note) in [
        ("no", false, ""),
        ("yes", true, ""),
        ("", true, ""),
        ("false", true, on),
        ("NO", true, on),
    ] {
        let (mut spec, noted) = read(&format!("forceSync={value}"));
        assert_eq!((spec.disk_options().force_sync, &*noted), (syncs, note), "{value}");
    }
}

#[test]
fn switch_in_a_system_property_is_on_only_if_its_value_is_true() {
    let off = "only the value \"true\" switches this setting on; it is off, as in Apache ZooKeeper";
    for (line, note) in [
        ("extendedTypesEnabled=TRUE", ""),
        ("extendedTypesEnabled=no", ""),
        ("extendedTypesEnabled=yes", off),
        ("db.autocreate=yes", off),
        ("snapshot.trust.empty=1", off),
        ("allowSaslFailedClients=on", off),
        ("clientTcpKeepAlive=yes", off),
    ] {
        assert_eq!(read(line).1, note, "{line}");
    }
    assert!(!read("db.autocreate=yes").0.disk_options().trust_missing);
}

/// These settings protect encryption, access or data.
#[test]
fn unclear_value_of_a_protective_setting_is_an_error() {
    for key in [
        "sessionRequireClientSASLAuth",
        "enforce.auth.enabled",
        "enforceQuota",
        "digest.enabled",
        "ssl.quorum.hostnameVerification",
        "audit.enable",
        "ssl.crl",
    ] {
        let error = error(&format!("{key}=yes"));
        assert!(error.starts_with(&format!("z:3: {key}=yes: must be ")), "{error}");
        assert_eq!(read(&format!("{key}=no")).1, "", "{key}");
    }
    let strict = error("sslQuorum=yes");
    assert_eq!(strict, "z:3: sslQuorum=yes: must be true or false");
}

#[test]
fn host_names_in_listen_addresses_are_looked_up() {
    let (spec, note) = read("clientPortAddress=zk1");
    assert_eq!((spec.listen_address().to_string(), &*note), ("10.0.0.5:2181".to_owned(), ""));
    let (spec, note) = read("clientPortAddress=self");
    assert_eq!(spec.listen_address().to_string(), "127.0.1.1:2181");
    assert!(note.ends_with("so only clients on this machine can connect"), "{note}");
    assert_eq!(read("clientPortAddress=").0.listen_address().to_string(), "127.0.0.1:2181");
    let unknown = error("clientPortAddress=zk9");
    assert!(unknown.contains("clientPortAddress=zk9: cannot find this host"), "{unknown}");

    let (spec, note) = read("server.1=h:1:2;zk1:2181");
    assert_eq!((spec.listen_address().to_string(), &*note), ("10.0.0.5:2181".to_owned(), ""));
    let unknown = error("server.1=h:1:2;zk9:2181");
    assert!(unknown.contains("server.1: the client address zk9:2181: cannot find"), "{unknown}");
}

/// This server line has a client port without an address.
#[test]
fn client_port_address_completes_a_server_line() {
    let lines = |address: &str| format!("clientPortAddress=zk1\nserver.1=h:1:2;{address}2181");
    let narrow = parse(&lines("")).unwrap();
    let note = "z:4: server.1: clients can connect only to 10.0.0.5, because clientPortAddress is \
                set";
    assert_eq!(narrow.notes(), [note]);
    assert_eq!(narrow.into_spec().listen_address().to_string(), "10.0.0.5:2181");
    assert!(parse(&lines("zk1:")).unwrap().notes().is_empty());
    let other = error(&lines("10.0.0.6:"));
    assert!(other.contains("clientPortAddress=10.0.0.5: must be 10.0.0.6, as in"), "{other}");
}

#[cfg(feature = "admin")]
#[test]
fn addresses_of_the_admin_server_and_metrics_can_be_host_names() {
    let provider = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
    let config = parse(&format!(
        "admin.enableServer=true\nadmin.serverAddress=zk1\nmetricsProvider.className={provider}\n\
         metricsProvider.httpHost=zk1\n"
    ));
    let spec = config.unwrap().into_spec();
    assert_eq!(spec.admin.unwrap().address.to_string(), "10.0.0.5:8080");
    assert_eq!(spec.metrics.unwrap().to_string(), "10.0.0.5:7000");
}

#[test]
fn meaning_of_a_negative_number_or_zero_depends_on_the_setting() {
    let rules = |line: &str| read(line).0.rules;
    assert_eq!(rules("maxClientCnxns=-1").connections_per_address_max, None);
    assert_eq!(rules("maxCnxns=0").connections_max, usize::MAX);
    assert_eq!(rules("globalOutstandingLimit=-1").outstanding_max, 1);
    assert_eq!(rules("largeRequestThreshold=0").large_request_threshold, None);
    assert_eq!(rules("znode.container.maxPerMinute=-1").containers_per_minute_max, u32::MAX);
    assert_eq!(rules("minSessionTimeout=0").session_timeout_min, Duration::from_millis(1));
    for (line, min, max, note) in [
        ("minSessionTimeout=-1", 6000, 60_000, "-1 stands for the default, 2 × tickTime"),
        ("maxSessionTimeout=-1", 6000, 60_000, "-1 stands for the default, 20 × tickTime"),
        ("minSessionTimeout=-5", 1, 60_000, ""),
    ] {
        let (spec, noted) = read(line);
        let limits = (spec.rules.session_timeout_min, spec.rules.session_timeout_max);
        assert_eq!(limits, (Duration::from_millis(min), Duration::from_millis(max)), "{line}");
        assert_eq!(noted, note);
    }
    assert!(error("maxSessionTimeout=0").contains("must be a whole number from 1 to"));
    let disk = |line: &str| read(line).0.disk.unwrap();
    assert_eq!(disk("preAllocSize=-1").preallocate, 0);
    assert_eq!(disk("snapSizeLimitInKb=-1").snap_size, None);
    assert_eq!(disk("fsync.warningthresholdms=-1").sync_warning, Duration::ZERO);
    assert_eq!(disk("snapCount=1").snap_count, 2);
    assert_eq!(read("autopurge.snapRetainCount=1").1, "the server uses the minimum, 3");
    let sockets = |line: &str| read(line).0.client_sockets;
    assert_eq!(sockets("clientPortListenBacklog=-1"), SocketOptions::default());
    assert_eq!(sockets("clientPortListenBacklog=700").backlog, Some(700));
}

#[test]
fn connection_throttle_drop_increase_is_a_decimal_fraction() {
    let increase = |value: &str| {
        let line = format!("connection_throttle_drop_increase={value}");
        parse(&line).map(|config| config.into_spec().rules.connection_throttle.drop_increase)
    };
    for (value, millionths) in [("0.02", 20_000), ("1", 1_000_000), (".5", 500_000), ("0", 0)] {
        assert_eq!(increase(value), Ok(millionths), "{value}");
    }
    for value in ["", ".", "1.1", "-0.1", "2%", "0.0.1"] {
        let error = increase(value).unwrap_err().to_string();
        assert!(error.ends_with("must be a number from 0 to 1, such as 0.02"), "{error}");
    }
}

#[test]
fn numbers_are_read_as_java_reads_system_properties() {
    let outstanding = |value: &str| {
        let (spec, note) = read(&format!("globalOutstandingLimit={value}"));
        (spec.rules.outstanding_max, note)
    };
    assert_eq!(outstanding("0x20"), (32, String::new()));
    assert_eq!(outstanding("+7"), (7, String::new()));
    let octal = "the number starts with 0, so it is octal, as in Java; its value is 8";
    assert_eq!(outstanding("010"), (8, octal.to_owned()));
    for value in ["", "1k", "09", "+-1", "0x", "3000000000"] {
        let ignored =
            "must be a whole number from 1 to 2147483647; ignored, as in Apache ZooKeeper";
        assert_eq!(outstanding(value), (1000, ignored.to_owned()), "{value}");
    }
    let (mut spec, note) = read("preAllocSize=64M");
    let kilobytes = "must be a whole number of kilobytes, without a unit; ignored, as in Apache";
    assert!(note.starts_with(kilobytes), "{note}");
    assert_eq!(spec.disk_options().preallocate, 64 << 20);
    assert_eq!(read("preAllocSize=010").0.disk.unwrap().preallocate, 10 * 1024);
}

#[test]
fn empty_values_mean_the_default() {
    for line in [
        "ssl.clientAuth=",
        "ssl.keyStore.location=",
        "ssl.quorum.trustStore.type=",
        "DigestAuthenticationProvider.superDigest=",
        "superUser=",
        "enforce.auth.schemes=",
        "snapshot.compression.method=",
    ] {
        assert_eq!(read(line).1, "", "{line}");
    }
    assert_eq!(read("4lw.commands.whitelist=").0.words, "");
    assert!(read("DigestAuthenticationProvider.superDigest=").0.rules.super_digest.is_none());
    let tls = error("secureClientPort=1\nssl.keyStore.location=");
    assert!(
        tls.contains("requires ssl.keyStore.location") || tls.contains("`tls` Cargo feature"),
        "{tls}"
    );
}

#[test]
fn a_server_line_can_end_with_a_semicolon() {
    let (spec, note) = read("server.1=h:1:2;");
    assert_eq!((spec.port, &*note), (2181, ""));
}

#[test]
fn hash_function_of_the_digest_scheme_can_be_chosen() {
    for (name, algorithm) in
        [("SHA3-256", DigestAlgorithm::Sha3_256), ("SHA-256", DigestAlgorithm::Sha256)]
    {
        let (spec, note) = read(&format!("DigestAuthenticationProvider.digestAlg={name}"));
        assert_eq!((spec.rules.digest_algorithm, &*note), (algorithm, ""));
    }
    let unknown = error("DigestAuthenticationProvider.digestAlg=RipeMD160");
    assert!(unknown.ends_with("SHA3-224, SHA3-256, SHA3-384, SHA3-512"), "{unknown}");
    assert!(!read("DigestAuthenticationProvider.enabled=false").0.rules.has_digest_scheme);
}

#[test]
fn unsupported_snapshot_compression_causes_a_warning() {
    for method in ["snappy", "zstd"] {
        let (mut spec, note) = read(&format!("snapshot.compression.method={method}"));
        assert_eq!(spec.disk_options().compression, Compression::None);
        assert!(note.ends_with("supports only gz; snapshots are not compressed"), "{note}");
    }
}

/// A path that contains `${…}` is refused.
#[test]
fn tilde_in_the_data_folder_path_is_not_expanded() {
    let read = |line: &str| Config::parse("z", &format!("clientPort=1\n{line}"));
    let config = read("dataDir=~/zk").unwrap();
    let used = std::env::current_dir().unwrap().join("~/zk");
    let note =
        format!("z:2: dataDir=~/zk: the server uses the folder {}: ~ does not", used.display());
    assert!(config.notes()[0].starts_with(&note), "{:?}", config.notes());
    let variable = read("dataDir=/d\ndataLogDir=${ZK_LOGS}").unwrap_err().to_string();
    assert!(variable.starts_with("z:3: dataLogDir=${ZK_LOGS}: variables are not"), "{variable}");
}

#[test]
fn error_about_a_missing_setting_names_a_misspelt_line() {
    let error = |text: &str| Config::parse("z", text).unwrap_err().to_string();
    assert_eq!(
        error("clientport=2181"),
        "z: dataDir: must be set to a directory\n\
         z:1: clientport: no such key; the right spelling is clientPort; this line is ignored"
    );
    assert_eq!(
        error("dataDir=/d\nclient-port=2181\nserverCnxnFactory=x"),
        "z: clientPort: must be set to a port number, or to 0 for any free port\n\
         z:2: client-port: no such key; the right spelling is clientPort; this line is ignored"
    );
}

#[test]
fn final_line_for_a_setting_overrides_earlier_lines() {
    let config = parse("superUser=ann\nenforceQuota=maybe\nsuperUser=bob\nenforceQuota=true");
    let config = config.unwrap();
    let note = |line: usize, key: &str, last: usize| {
        format!("z:{line}: {key}: line {last} sets this key again, so this line has no effect")
    };
    assert_eq!(config.notes(), [note(3, "superUser", 5), note(4, "enforceQuota", 6)]);
    let rules = config.into_spec().rules;
    assert_eq!((rules.logins.super_users, rules.enforce_quota), (vec!["bob".to_owned()], true));
}

#[test]
fn system_properties_with_an_unexpected_effect_cause_a_warning() {
    let mut raw = RawSettings::default();
    let properties =
        [("zookeeper.skipACL", "true"), ("zookeeper.log.dir", "/l"), ("zookeeper.snapCount", "9")];
    for (name, value) in properties {
        raw.take_system_property(name, value).unwrap();
    }
    let config = raw.config("z", b"dataDir=/d\nclientPort=1").unwrap();
    let note = "-Dzookeeper.skipACL=true: only the value \"yes\" switches this setting on; it is \
                off, as in Apache ZooKeeper";
    assert_eq!(config.notes(), [note]);
}

/// Administrators set this property if they do not use IPv6, and their firewall may ignore IPv6.
#[test]
fn java_property_restricts_a_server_to_ipv4() {
    for (value, restricted) in [("true", true), ("TRUE", true), ("false", false), ("", false)] {
        let mut raw = RawSettings::default();
        raw.take_system_property("java.net.preferIPv4Stack", value).unwrap();
        let spec = raw.config("z", b"dataDir=/d\nclientPort=1").unwrap().into_spec();
        assert_eq!(spec.client_sockets.ipv4_only, restricted, "{value}");
    }
}

#[test]
fn zoo_cfg_overrides_the_superuser_in_a_system_property() {
    let super_users = |line: &str| {
        let mut raw = RawSettings::default();
        for (name, user) in [("zookeeper.superUser", "ann"), ("zookeeper.superUser.2", "eve")] {
            raw.take_system_property(name, user).unwrap();
        }
        let config = raw.config("z", format!("dataDir=/d\nclientPort=1\n{line}").as_bytes());
        config.unwrap().into_spec().rules.logins.super_users
    };
    assert_eq!(super_users(""), ["ann", "eve"]);
    assert_eq!(super_users("superUser=bob"), ["bob", "eve"]);
    assert_eq!(super_users("superUser="), ["eve"]);
    // This is the property `zookeeper.zookeeper.superUser`, which Apache's servers do not read.
    assert_eq!(super_users("zookeeper.superUser=bob"), ["ann", "eve"]);
}

/// The order of the two lines has no effect.
#[test]
fn setting_without_the_prefix_zookeeper_has_priority() {
    let enforces = |lines: &str| parse(lines).unwrap().into_spec().rules.enforce_quota;
    assert!(enforces("zookeeper.enforceQuota=true"));
    assert!(enforces("enforceQuota=true\nzookeeper.enforceQuota=false"));
    assert!(!enforces("zookeeper.enforceQuota=true\nenforceQuota=false"));
}

/// Tests the setting `leaderServes`.
#[test]
fn only_the_value_no_makes_the_leader_refuse_clients() {
    for (value, serves, notes) in
        [("no", false, 0), ("yes", true, 0), ("false", true, 1), ("NO", true, 1)]
    {
        let config = parse(&format!("leaderServes={value}")).unwrap();
        assert_eq!((config.ensemble().leader_serves, config.notes().len()), (serves, notes));
    }
}

#[test]
fn unknown_word_in_the_whitelist_gets_a_note() {
    let notes = |list| parse(&format!("4lw.commands.whitelist={list}")).unwrap().notes().join("\n");
    for (list, word) in [("ruok, CONF", "CONF"), ("conf.", "conf."), ("ruok mntr", "ruok mntr")] {
        let start = format!("z:3: 4lw.commands.whitelist: {word:?} is ignored");
        assert!(notes(list).starts_with(&start), "{}", notes(list));
    }
    assert_eq!(notes("*, ruok,"), "");
}
