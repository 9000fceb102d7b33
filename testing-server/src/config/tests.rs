//! Tests of parsing `zoo.cfg`.

use super::*;
use crate::io::disk::Compression;

const BASE: &str = "dataDir=/d\nclientPort=2181\n";

fn parse(more: &str) -> Result<Config, ConfigError> {
    Config::parse("z", &format!("{BASE}{more}"))
}

fn error(text: &str) -> String {
    Config::parse("z", text).unwrap_err().to_string()
}

#[test]
fn settings_are_read_from_a_zoo_cfg() {
    let config = parse(
        "tickTime=50\nminSessionTimeout=60\nmaxSessionTimeout=70\nsnapCount=9\nforceSync=no\n\
         dataLogDir=/l\nautopurge.purgeInterval=1\nautopurge.snapRetainCount=5\n\
         preAllocSize=7\nextendedTypesEnabled=true\nclientPortAddress=127.0.0.1\n\
         DigestAuthenticationProvider.superDigest=super:x\nsnapshot.trust.empty=true\n\
         maxClientCnxns=0\nmaxCnxns=8\nglobalOutstandingLimit=9\nlargeRequestThreshold=10\n\
         largeRequestMaxBytes=11\n4lw.commands.whitelist=*\nenforceQuota=true\nskipACL=yes\n\
         znode.container.checkIntervalMs=12\nznode.container.maxPerMinute=13\n\
         znode.container.maxNeverUsedIntervalMs=14\ndigest.enabled=false\n\
         snapSizeLimitInKb=15\ntxnLogSizeLimitInKb=16\nfsync.warningthresholdms=17\n\
         snapshot.compression.method=gz\n",
    )
    .unwrap();
    assert!(config.notes().is_empty(), "{:?}", config.notes());
    let mut spec = config.into_spec();
    assert_eq!((spec.port, spec.rules.tick), (2181, Duration::from_millis(50)));
    assert_eq!(spec.rules.session_timeout_min, Duration::from_millis(60));
    assert_eq!(spec.rules.session_timeout_max, Duration::from_millis(70));
    assert_eq!((spec.rules.connections_per_address_max, spec.rules.connections_max), (None, 8));
    assert_eq!((spec.rules.outstanding_max, spec.rules.large_request_bytes_max), (9, 11));
    assert_eq!((spec.rules.large_request_threshold, &*spec.words), (Some(10), "*"));
    assert!(spec.rules.enforce_quota && spec.rules.skip_acl && !spec.rules.digest);
    assert_eq!(spec.rules.container_check_interval, Duration::from_millis(12));
    assert_eq!(spec.rules.containers_per_minute_max, 13);
    assert_eq!(spec.rules.container_never_used_max, Some(Duration::from_millis(14)));
    assert!(spec.rules.extended_types);
    assert_eq!(spec.address, IpAddr::V4(Ipv4Addr::LOCALHOST));
    assert_eq!(spec.rules.super_digest.as_ref().unwrap().expose(), b"super:x");
    let disk = spec.disk_options();
    assert_eq!((disk.snap_count, disk.force_sync, disk.trust_empty), (9, false, true));
    assert_eq!((disk.preallocate, disk.snapshots_kept), (7 * 1024, Some(5)));
    assert_eq!((disk.snap_size, disk.log_size_max), (Some(15 * 1024), Some(16 * 1024)));
    assert_eq!(disk.sync_warning, Duration::from_millis(17));
    assert_eq!(disk.purge_interval, Some(Duration::from_secs(3600)));
    assert_eq!(disk.compression, Compression::Gzip);
    assert_eq!((&*disk.data_dir, &*disk.log_dir), (Path::new("/d"), Path::new("/l")));
}

#[test]
fn default_settings_are_the_same_as_in_apache_zookeeper() {
    let mut spec = parse("").unwrap().into_spec();
    assert_eq!(spec.rules.tick, Duration::from_secs(3));
    assert_eq!(spec.rules.session_timeout_min, Duration::from_secs(6));
    assert_eq!(spec.rules.session_timeout_max, Duration::from_secs(60));
    assert!(!spec.rules.extended_types && spec.rules.digest);
    assert_eq!((spec.rules.connections_per_address_max, &*spec.words), (Some(60), "srvr"));
    let disk = spec.disk_options();
    assert_eq!((disk.snapshots_kept, disk.purge_interval), (None, None));
    assert_eq!((disk.snap_count, disk.preallocate, disk.force_sync), (100_000, 64 << 20, true));
    assert_eq!((disk.snap_size, disk.log_size_max), (Some(4 << 30), None));
    assert_eq!((disk.sync_warning, disk.compression), (Duration::from_secs(1), Compression::None));
    assert_eq!(disk.log_dir, disk.data_dir);
}

#[test]
fn error_about_an_invalid_value_says_what_is_allowed() {
    assert_eq!(
        parse("\nsyncEnabled=maybe").unwrap_err().to_string(),
        "z:4: syncEnabled=maybe: must be true or false"
    );
    let wrong = [
        "initLimit=x",
        "tickTime=0x10",
        "autopurge.purgeInterval=1w",
        "clientPort=70000",
        "standaloneEnabled=si",
    ];
    for line in wrong {
        assert!(parse(line).unwrap_err().to_string().contains(": must be "), "{line}");
    }
    assert!(error("clientPort=1").contains("dataDir: must be set"));
    assert!(error("dataDir=/d").contains("clientPort: must be set"));
    assert!(parse("minSessionTimeout=99999").unwrap_err().to_string().contains("at most"));
}

#[test]
fn purge_interval_can_have_a_unit() {
    let interval = |value: &str| {
        let config = parse(&format!("autopurge.purgeInterval={value}"))?;
        Ok::<_, ConfigError>(config.into_spec().disk_options().purge_interval)
    };

    for (values, ms) in [
        (["1500ms", "1500MS"], 1_500),
        (["90s", "90S"], 90_000),
        (["10m", "10M"], 600_000),
        (["2h", "2"], 7_200_000),
        (["30d", "720H"], 2_592_000_000),
    ] {
        for value in values {
            assert_eq!(interval(value), Ok(Some(Duration::from_millis(ms))), "{value}");
        }
    }
    for value in ["0", "0h", "-1", "-5m"] {
        assert_eq!(interval(value), Ok(None), "{value}");
    }
    for value in ["", "h", "1Ms", "1.5h", "1 h", "1hour", "1h30m"] {
        let error = interval(value).unwrap_err().to_string();
        assert!(error.contains("with the unit ms, s, m, h or d"), "{value}: {error}");
    }
}

/// With the common store in its place, the server would trust clients that Apache's refuses.
#[test]
fn separate_stores_and_https_for_metrics_are_refused_by_their_names() {
    let mut keys = vec![
        "metricsProvider.httpsPort".to_owned(),
        "metricsProvider.ssl.keyStore.password".to_owned(),
    ];
    for prefix in ["ssl", "ssl.quorum"] {
        for store in ["server.trustStore", "client.keyStore"] {
            let fields = ["location", "password", "passwordPath", "type"];
            keys.extend(fields.map(|field| format!("{prefix}.{store}.{field}")));
        }
    }

    for key in keys {
        let mut results = vec![
            parse(&format!("{key}=7443")).map(drop),
            parse(&format!("zookeeper.{key}=7443")).map(drop),
        ];
        if key.starts_with("ssl.") {
            let property = (format!("zookeeper.{key}"), "7443".to_owned());
            results.push(InstanceSpec::new().system_properties([property]).map(drop));
        }

        let shown = if key.ends_with(".password") { "***" } else { "7443" };
        for result in results {
            let error = result.expect_err(&key).to_string();
            assert!(error.contains(&format!("{key}={shown}: must not be set: ")), "{error}");
        }
    }
}

/// ZooKeeper 3.10 needs no further key for such a member.
#[test]
fn error_about_a_member_with_only_a_tls_port_names_its_line() {
    assert_eq!(
        error("dataDir=/d\nserver.1=h:1:2;;127.0.0.1:8"),
        "z:2: server.1: the only port for clients is the one for TLS, which this server does not \
         take from this line; set secureClientPort=8 and secureClientPortAddress=127.0.0.1"
    );
}

#[test]
fn single_member_of_an_ensemble_runs_as_a_standalone_server() {
    let config = Config::parse("z", "dataDir=/d\nserver.1=h:1:2;127.0.0.1:77\ninitLimit=5");
    let spec = config.unwrap().into_spec();
    assert_eq!(spec.listen_address().to_string(), "127.0.0.1:77");
    let other = parse("server.1=h:1:2;77").unwrap_err().to_string();
    assert!(other.contains("clientPort=2181: must be 77"), "{other}");
}

#[test]
fn ensemble_member_reads_its_number_from_the_file_myid() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().to_owned();
    let base = format!("dataDir={}\ninitLimit=5\nsyncLimit=2\n", dir.display());
    let read = |more: &str| Config::parse("z", &format!("{base}{more}"));
    let lines = "server.1=h:1:2;8\nserver.2=h:3:4:participant;9\n";
    let missing = read(lines).unwrap_err().to_string();
    assert!(
        missing.contains("/myid: no such file; write the number of this server into it"),
        "{missing}"
    );
    std::fs::write(dir.join("myid"), "2\n").unwrap();
    let two = read(lines).unwrap();
    let note = &two.notes()[0];
    assert!(note.contains("2 voting servers tolerate no more failures than 1;"), "{note}");
    assert_eq!(two.into_spec().ensemble.unwrap().members().count(), 2);

    let dynamic = dir.join("zoo.cfg.dynamic.a");
    std::fs::write(&dynamic, "server.2=h:1:2;127.0.0.1:8\n").unwrap();
    let file = format!("dynamicConfigFile={}\n", dynamic.display());
    let config = read(&file).unwrap();
    assert_eq!(config.ensemble().version().0, 10);
    assert_eq!(config.ensemble().me().unwrap().client, Some(("127.0.0.1".to_owned(), 8)));
    let both = read(&format!("{file}server.1=h:1:2")).unwrap_err().to_string();
    assert!(both.contains("only that file may describe members"), "{both}");
    std::fs::write(&dynamic, "server.2=h:1:2\nversion=a\n").unwrap();
    let inside = read(&file).unwrap_err().to_string();
    assert!(
        inside.contains("a:2: version=a: not allowed in this file; to set the version"),
        "{inside}"
    );
    std::fs::write(&dynamic, "tickTime=3\n").unwrap();
    let alien = read(&file).unwrap_err().to_string();
    assert!(alien.contains("a:1: tickTime=3: only server.N, group.N"), "{alien}");
    std::fs::write(dir.join("myid"), "two").unwrap();
    assert!(
        read(lines).unwrap_err().to_string().contains("must contain the number of this server")
    );
}

#[test]
fn jute_maxbuffer_can_be_set_in_a_zoo_cfg() {
    let spec = |line| parse(line).unwrap().into_spec();
    assert_eq!(spec("").rules.frame_len_max, 0xf_ffff);
    assert_eq!(spec("jute.maxbuffer=0x2000").rules.frame_len_max, 0x2000);
    assert_eq!(spec("jute.maxbuffer=4000000").rules.frame_len_max, 4_000_000);
    let wrong = parse("jute.maxbuffer=1M").unwrap_err().to_string();
    assert!(wrong.ends_with("must be a whole number from 1024 to 2147483647"), "{wrong}");
}

#[test]
fn settings_of_the_request_throttle_are_read() {
    let lines = "request_throttle_max_requests=7\nthrottled_op_wait_time=8\n\
                 request_stale_latency_check=true\nrequest_throttle_drop_stale=true\n";
    let config = parse(lines).unwrap();
    assert!(config.notes().is_empty(), "{:?}", config.notes());
    let throttle = config.into_spec().rules.throttle;
    assert_eq!((throttle.requests_max, throttle.drop_late), (Some(7), true));
    assert_eq!(throttle.wait_max, Some(Duration::from_millis(8)));
    let off = parse("request_throttle_max_requests=0\nthrottled_op_wait_time=0").unwrap();
    let off = off.into_spec().rules.throttle;
    assert_eq!((off.requests_max, off.wait_max), (None, None));
    let moot = parse("request_throttle_drop_stale=false").unwrap();
    let note =
        "z:3: request_throttle_drop_stale: has no effect on this server: waiting requests of";
    assert!(moot.notes()[0].starts_with(note), "{:?}", moot.notes());
}

#[test]
fn standalone_server_accepts_settings_for_ensembles() {
    let lines = "localSessionsEnabled=true\nlocalSessionsUpgradingEnabled=true\n\
                 readonlymode.enabled=true\n";
    let config = parse(lines).unwrap();
    assert!(config.notes().is_empty(), "{:?}", config.notes());
    // `isro` is added, since clients use it to find a server that accepts writes.
    assert_eq!(config.into_spec().words, "srvr,isro");
    assert!(parse("localSessionsEnabled=si").is_err());
}

#[test]
fn settings_without_a_zoo_cfg_line_stay_unchanged() {
    let spec = InstanceSpec::new()
        .sasl_user("bob", "x")
        .require_sasl()
        .connections_per_address(7)
        .tick(Duration::from_millis(20));
    let same = spec.clone().zoo_cfg("# nothing\n").unwrap();
    let (before, after) = (format!("{spec:?}"), format!("{same:?}"));
    assert_eq!(before, after.replace("initial_config: \"# nothing\\n\"", "initial_config: \"\""));
    let changed = spec.zoo_cfg("maxClientCnxns=0\nskipACL=yes\nmaxSessionTimeout=900").unwrap();
    assert_eq!((changed.rules.connections_per_address_max, changed.rules.skip_acl), (None, true));
    assert_eq!(changed.rules.session_timeout_max, Duration::from_millis(900));
    assert_eq!((changed.rules.tick, changed.disk.is_none()), (Duration::from_millis(20), true));
    let kept = changed.zoo_cfg("dataDir=/d\nsnapCount=9").unwrap().zoo_cfg("forceSync=no");
    let disk = kept.unwrap().disk.unwrap();
    assert_eq!((disk.snap_count, disk.force_sync, &*disk.log_dir), (9, false, Path::new("/d")));
}

#[test]
fn instance_spec_refuses_misleading_zoo_cfg_lines() {
    let error = |lines| InstanceSpec::new().zoo_cfg(lines).unwrap_err().to_string();
    assert_eq!(error("\ncolour=red"), "zoo.cfg:2: colour: no such key");
    assert!(error("audit.enable=true").contains("must be false: this server writes no audit log"));
    assert!(error("forceSnapshotSync=true").contains("not supported by this server: a "));
    assert!(error("skipACL=true").ends_with(r#"only the value "yes" switches this setting on"#));
    assert!(error("preAllocSize=64M").ends_with("number of kilobytes, without a unit"));
    assert!(error("maxSessionTimeout=1").contains("must be at most"));
    assert!(error("server.1=h:1:2;7\nclientPort=8").contains("clientPort=8: must be 7,"));
    assert!(InstanceSpec::new().zoo_cfg("serverCnxnFactory=x.Y\nflushDelay=5").is_ok());
}

#[test]
fn settings_without_an_effect_cause_a_warning() {
    let lines = "serverCnxnFactory=x.Y\nssl.certReload=true\nwhatever=1\n\
                 zookeeper.skipACL=yes\nrequireClientAuthScheme=sasl\n";
    let config = parse(lines).unwrap();
    assert_eq!(config.notes().len(), 5);
    assert!(config.notes()[3].contains("without the prefix `zookeeper.`"));
    assert!(config.notes()[0].contains("Java virtual machine"));
}

#[test]
fn no_line_about_members_is_ignored() {
    let three = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\ninitLimit=5\nsyncLimit=2\n";
    for (line, raw) in [
        ("server.O4=d:1:2", "z:8: server.O4=d:1:2: the key must end with a number"),
        ("server.zk1=d:1:2", "z:8: server.zk1=d:1:2: the key must end with a number"),
        ("server.=d:1:2", "z:8: server.=d:1:2: the key must end with a number"),
        ("server.-1=d:1:2", "z:8: server.-1=d:1:2: the key must end with a number"),
        ("server.9223372036854775808=d:1:2", "the key must end with a number"),
        ("server.257=d:1:2", "conflicts with server.1: both servers can create the same"),
        ("server.3=d:1:2", "z:8: server.3=d:1:2: line 5 says server.3=c:1:2; only one line"),
        ("server.03=d:1:2", "z:8: server.03=d:1:2: line 5 says server.3=c:1:2"),
        ("server.4=d:1", "z:8: server.4=d:1: a member must be host:port:port"),
        ("server4=d:1:2", "z:8: server4=d:1:2: no such key, but the value names a server"),
        ("Server.4=d:1:2", "no such key, but the value names a server: the key must be server.N"),
        ("zookeeper.server.4=d:1:2", "no such key, but the value names a server"),
        ("group.x=1:2:3", "z:8: group.x=1:2:3: the key must end with a number"),
        ("group1=1:2:3", "z:8: group1=1:2:3: the key must be server.N"),
        ("groups.1=1:2:3", "z:8: groups.1=1:2:3: the key must be server.N"),
        ("group.1=1:2:3:4", "z:8: group.1=1:2:3:4: there is no server.4"),
        ("group.1=1:2", "server.3: is in no group"),
        ("group.1=1:2:3\nweight.4=2", "z:9: weight.4=2: there is no server.4"),
        ("group.1=1:2:3\nweight.O1=2", "z:9: weight.O1=2: the key must end with a number"),
        ("group.1=1:2:3\nweight.1=2\nweight.1=3", "z:10: weight.1=3: line 9 says weight.1=2"),
    ] {
        let error = parse(&format!("{three}{line}")).unwrap_err().to_string();
        assert!(error.contains(raw), "{line}: {error}");
        // The dynamic file gives the same result, except for lines that do not describe members.
        if !line.to_lowercase().contains("server4") && !line.contains("Server") {
            let mut ensemble = Ensemble::default();
            let lines = format!("server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\n{line}");
            let taken = ensemble.take_dynamic("d", &lines);
            assert!(taken.is_err() || raw.contains("in no group"), "{line}");
        }
    }
    // A repeated line with the same value is allowed.
    let mut raw = RawSettings::default();
    raw.take("z", &format!("{three}server.3=c:1:2\n")).unwrap();
    assert_eq!(raw.ensemble.members().count(), 3);
}

#[test]
fn server_refuses_to_start_if_sasl_between_servers_is_required() {
    for key in ["enableSasl", "learnerRequireSasl", "serverRequireSasl"] {
        let error = parse(&format!("quorum.auth.{key}=true")).unwrap_err().to_string();
        let raw = format!("z:3: quorum.auth.{key}=true: must be false: this server cannot");
        assert!(error.starts_with(&raw), "{error}");
        assert!(parse(&format!("quorum.auth.{key}=false")).unwrap().notes().is_empty());
    }
}

/// These settings protect data or access.
#[test]
fn protective_settings_also_work_with_the_prefix_zookeeper() {
    let disk = |lines: &str| parse(lines).unwrap().into_spec().disk.unwrap();
    assert!(disk("").trust_missing && disk("").make_folders);
    for prefix in ["", "zookeeper."] {
        let lines = format!("{prefix}db.autocreate=false\n{prefix}datadir.autocreate=false");
        let disk = disk(&lines);
        assert!(!disk.trust_missing && !disk.make_folders, "{prefix}");
    }
    let wrong = parse("zookeeper.quorum.auth.enableSasl=true").unwrap_err().to_string();
    assert!(wrong.contains("must be false"), "{wrong}");
    // Apache's servers ignore these lines, so they must not open this server.
    for line in ["zookeeper.skipACL=yes", "zookeeper.4lw.commands.whitelist=*"] {
        let config = parse(line).unwrap();
        assert_eq!(config.notes().len(), 1);
        let spec = config.into_spec();
        assert_eq!((spec.rules.skip_acl, &*spec.words), (false, "srvr"), "{line}");
    }
}

#[test]
fn lines_of_a_zoo_cfg_override_system_properties() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().to_owned();
    let file = dir.join("zoo.cfg");
    let logins = dir.join("jaas.conf");
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    let text = format!("Server {{ {module} required user_admin=\"${{ADMIN}}\"; }};");
    std::fs::write(&logins, text).unwrap();
    std::fs::write(&file, format!("{BASE}snapCount=9\n")).unwrap();
    let read = |properties: &[(&str, &str)]| {
        let properties =
            properties.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        Config::read_with_properties(&file, properties)
    };
    let logins = logins.to_str().unwrap();
    let config = read(&[
        ("zookeeper.db.autocreate", "false"),
        ("zookeeper.snapCount", "7"),
        ("zookeeper.tickTime", "5"),
        ("zookeeper.log.dir", "/l"),
        ("java.security.auth.login.config", logins),
        ("ADMIN", "secret"),
    ]);
    let spec = config.unwrap().into_spec();
    let disk = spec.disk.unwrap();
    assert_eq!((disk.trust_missing, disk.snap_count), (false, 9));
    assert_eq!(spec.rules.tick, Duration::from_secs(3), "no property of Apache's");
    assert_eq!(spec.rules.logins.users["admin"].expose(), b"secret");
    let unset = read(&[("java.security.auth.login.config", logins)]).unwrap_err().to_string();
    assert!(unset.contains("jaas.conf: line 1: user_admin: ${ADMIN}: there is no such"), "{unset}");
    let wrong = read(&[("zookeeper.ssl.crl", "true")]).unwrap_err().to_string();
    assert!(wrong.starts_with("-Dzookeeper.ssl.crl=true: must be false: "), "{wrong}");
}

/// The same files as different editors and systems save them.
#[test]
fn encoding_and_line_ends_do_not_change_the_meaning_of_configuration_files() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().to_owned();
    let file = |name: &str| dir.join(name);
    let [config, dynamic, logins] = ["zoo.cfg", "zoo.cfg.dynamic", "jaas.conf"].map(file);
    let [folder, members, users] = [&dir, &dynamic, &logins].map(|path| path.display().to_string());
    let zoo_cfg = format!(
        "tickTime=50\n# größe\ndataDir=\\\n  {folder}\ninitLimit=5\nsyncLimit=2\n\
         dynamicConfigFile={members}\njava.security.auth.login.config={users}\n"
    );
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    let texts = [
        (&config, zoo_cfg),
        (&file("myid"), "2\n".to_owned()),
        (&dynamic, "server.1=h:1:2;8\n# größe\nserver.2=h:3:4;9\n".to_owned()),
        (&logins, format!("Server {{ // größe\n  {module} required\n  user_bob=\"s\";\n}};\n")),
    ];
    let latin_1 =
        |text: &str| -> Vec<u8> { text.chars().map(|c| u8::try_from(c).unwrap()).collect() };
    let utf_8 = |text: &str| text.as_bytes().to_vec();
    type Form<'a> = &'a dyn Fn(&str) -> Vec<u8>;
    let forms: [(&str, Form<'_>); 7] = [
        ("as it is", &utf_8),
        ("Latin-1", &latin_1),
        ("byte-order mark", &|text| utf_8(&format!("\u{feff}{text}"))),
        ("CRLF", &|text| utf_8(&text.replace('\n', "\r\n"))),
        ("CR", &|text| utf_8(&text.replace('\n', "\r"))),
        ("blanks", &|text| utf_8(&text.replace('\n', " \n").replace("\\ \n", "\\\n"))),
        ("no final line end", &|text| utf_8(text.trim_end())),
    ];
    for (name, form) in forms {
        for (path, text) in &texts {
            std::fs::write(path, form(text)).unwrap();
        }
        let read = Config::read(&config).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!((read.data_dir(), read.ensemble().my_id), (&*dir, Some(2)), "{name}");
        let spec = read.into_spec();
        assert_eq!((spec.rules.tick, spec.port), (Duration::from_millis(50), 9), "{name}");
        assert_eq!(spec.rules.logins.users["bob"].expose(), b"s", "{name}");
        assert_eq!(spec.ensemble.unwrap().members().count(), 2, "{name}");
    }
}

#[test]
fn error_about_an_unreadable_file_names_its_line_and_the_cause() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().to_owned();
    let [config, my_id, logins] = ["zoo.cfg", "myid", "jaas.conf"].map(|name| dir.join(name));
    let text = format!("dataDir={}\nclientPort=1\n", dir.display());
    let with_logins = format!("{text}java.security.auth.login.config={}\n", logins.display());
    let error = || Config::read(&config).unwrap_err().to_string();
    let utf_16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();

    std::fs::write(&config, utf_16(&format!("\u{feff}{text}"))).unwrap();
    assert!(error().ends_with("zoo.cfg:1: the file is in UTF-16; save it as UTF-8"));
    std::fs::write(&config, format!("{text}dataLogDir=C:\\users\n")).unwrap();
    assert!(error().contains("zoo.cfg:3: `\\u` must be followed by four"), "{}", error());

    std::fs::write(&config, &with_logins).unwrap();
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    let user = format!("Server {{ {module} required\n user_bob=\"gr");
    std::fs::write(&logins, [user.as_bytes(), b"\xf6\xdfe\"; };"].concat()).unwrap();
    assert!(error().contains("jaas.conf: line 2: contains bytes that are not valid UTF-8"));
    std::fs::write(&logins, utf_16(&user)).unwrap();
    assert!(error().contains("jaas.conf: line 1: contains a zero byte"), "{}", error());

    std::fs::write(&config, &text).unwrap();
    // PowerShell writes this for `echo 1 > myid`.
    std::fs::write(&my_id, utf_16("\u{feff}1\r\n")).unwrap();
    assert!(error().contains("myid:1: the file is in UTF-16"), "{}", error());
}
