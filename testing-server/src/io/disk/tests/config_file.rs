//! Tests of the configuration files beside the `zoo.cfg`.

use std::io;
use std::path::Path;

use znode::__private::proto::Zxid;

use super::super::DiskOptions;
use super::super::config_file::{ConfigFile, load, save};
use super::super::storage::Files;
use super::faulty_files::{FaultyFiles, Operation};
use crate::core::input::ConfigKind;
use crate::ensemble::quorum::text::parse;
use crate::ensemble::quorum::{QuorumConfig, Sid};

fn options(dir: &Path) -> DiskOptions {
    let config_file = Some(ConfigFile { path: dir.join("zoo.cfg"), me: Sid(1) });
    DiskOptions { config_file, ..DiskOptions::new(dir.to_owned()) }
}

fn config(version: i64, lines: &str) -> QuorumConfig {
    parse(&format!("{lines}version={version:x}")).unwrap()
}

const LINES: &str = "server.10=h:1:2:participant;0.0.0.0:3\n\
                     server.1=h:4:5:participant;0.0.0.0:6\n\
                     server.2=h:7:8:observer\n";

#[test]
fn proposed_and_committed_configurations_are_restored() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().to_owned();
    let (files, options) = (Files::default(), options(&dir));
    let static_file = dir.join("zoo.cfg");
    let before = "# mine\ntickTime=9\nserver.1=h:4:5\nclientPort=6\ndataDir=\\\n  /d\n\
                  peerType=participant\nsecureClientPort=8\n";
    std::fs::write(&static_file, before).unwrap();
    assert!(load(&files, &options).unwrap().is_none());
    assert_eq!(std::fs::read_to_string(dir.join("zoo.cfg.bak")).unwrap(), before);

    let (first, second) = (config(0x1_0000_0000, LINES), config(0x1_0000_000a, LINES));
    save(&files, &options, ConfigKind::Next, &first).unwrap();
    let next = std::fs::read_to_string(dir.join("zoo.cfg.dynamic.next")).unwrap();
    assert!(next.ends_with("\nversion=100000000"), "{next}");
    save(&files, &options, ConfigKind::Committed, &first).unwrap();
    assert!(!dir.join("zoo.cfg.dynamic.next").exists());
    let dynamic = dir.join("zoo.cfg.dynamic.100000000");
    assert_eq!(
        std::fs::read_to_string(&dynamic).unwrap(),
        "server.10=h:1:2:participant;0.0.0.0:3\nserver.1=h:4:5:participant;0.0.0.0:6\n\
         server.2=h:7:8:observer"
    );
    let after = std::fs::read_to_string(&static_file).unwrap();
    let pointer = format!("dynamicConfigFile={}\n", dynamic.display());
    let kept = "# mine\ntickTime=9\ndataDir=\\\n  /d\nsecureClientPort=8\n";
    assert_eq!(after, format!("{kept}{pointer}"));
    let loaded = load(&files, &options).unwrap().unwrap();
    assert_eq!(loaded.committed, first);
    assert!(loaded.proposed.is_none());

    save(&files, &options, ConfigKind::Next, &second).unwrap();
    let loaded = load(&files, &options).unwrap().unwrap();
    assert_eq!((loaded.committed, loaded.proposed), (first.clone(), Some(second.clone())));
    // The proposed configuration is newer than this one, so it must be kept.
    save(&files, &options, ConfigKind::Committed, &config(0x1_0000_0005, LINES)).unwrap();
    let loaded = load(&files, &options).unwrap().unwrap();
    assert_eq!(loaded.committed.version, Zxid(0x1_0000_0005));
    assert_eq!(loaded.proposed, Some(second));
    let after = std::fs::read_to_string(&static_file).unwrap();
    assert_eq!(after.matches("dynamicConfigFile").count(), 1, "{after}");
}

/// The first leader gives the initial configuration a version.
#[test]
fn zoo_cfg_must_be_replaced_only_if_the_voters_change() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().to_owned();
    let options = options(&dir);
    let files = FaultyFiles(|operation| {
        let is_replaced = matches!(operation, Operation::Rename(to) if to.ends_with("zoo.cfg"));
        is_replaced.then_some(io::ErrorKind::ResourceBusy)
    });
    let lines = "tickTime=9\nserver.1=h:4:5\nserver.2=h:7:8:observer\nserver.10=h:1:2\n";
    std::fs::write(dir.join("zoo.cfg"), lines).unwrap();
    let first = config(0x1_0000_0000, LINES);
    save(&files, &options, ConfigKind::Next, &first).unwrap();
    save(&files, &options, ConfigKind::Committed, &first).unwrap();
    assert_eq!(std::fs::read_to_string(dir.join("zoo.cfg")).unwrap(), lines);
    let more = config(0x1_0000_0005, &format!("{LINES}server.3=h:9:10:participant\n"));
    for kind in [ConfigKind::Next, ConfigKind::Committed] {
        let error = save(&files, &options, kind, &more).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ResourceBusy, "{kind:?}: {error}");
    }
}

/// Kubernetes mounts configuration files as a folder that a container cannot change.
#[test]
fn server_starts_with_a_zoo_cfg_in_a_read_only_folder() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().to_owned();
    let options = options(&dir);
    let files = FaultyFiles(|operation| {
        let is_change = matches!(operation, Operation::Create(_));
        is_change.then_some(io::ErrorKind::ReadOnlyFilesystem)
    });
    let lines = "server.1=h:4:5\nserver.2=h:7:8:observer\nserver.10=h:1:2\n";
    std::fs::write(dir.join("zoo.cfg"), lines).unwrap();
    assert!(load(&files, &options).unwrap().is_none());
    for kind in [ConfigKind::Next, ConfigKind::Committed] {
        save(&files, &options, kind, &config(0x1_0000_0000, LINES)).unwrap();
    }
}

/// The `zoo.cfg` of a server that joins an ensemble can contain other voters.
#[test]
fn proposed_configuration_is_restored_even_if_none_was_committed() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().to_owned();
    let (files, options) = (Files::default(), options(&dir));
    let lines = "tickTime=9\nserver.1=h:4:5\nserver.3=h:9:10\n";
    std::fs::write(dir.join("zoo.cfg"), lines).unwrap();
    let proposed = config(0x1_0000_0005, LINES);
    save(&files, &options, ConfigKind::Next, &proposed).unwrap();
    let loaded = load(&files, &options).unwrap().unwrap();
    assert_eq!(loaded.committed.version, Zxid::ZERO);
    assert_eq!(loaded.committed.voters().collect::<Vec<_>>(), [Sid(1), Sid(3)]);
    assert_eq!(loaded.proposed, Some(proposed));
}

/// Returns the lines about the address of clients in a `zoo.cfg` after a reconfiguration.
fn client_lines(before: &str, line_of_server: &str) -> String {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().to_owned();
    let (files, options) = (Files::default(), options(&dir));
    std::fs::write(dir.join("zoo.cfg"), before).unwrap();
    let config = config(7, &format!("server.1=h:4:5:participant{line_of_server}\n"));
    save(&files, &options, ConfigKind::Committed, &config).unwrap();
    let after = std::fs::read_to_string(dir.join("zoo.cfg")).unwrap();
    let lines = after.lines().filter(|line| line.starts_with("clientPort"));
    lines.collect::<Vec<_>>().join(" ")
}

#[test]
fn reconfiguration_keeps_the_restriction_by_client_port_address() {
    let restricted = "clientPort=6\nclientPortAddress=127.0.0.1\n";
    for (before, line, after) in [
        (restricted, ";0.0.0.0:6", "clientPort=6 clientPortAddress=127.0.0.1"),
        (restricted, ";127.0.0.1:6", "clientPort=6 clientPortAddress=127.0.0.1"),
        (restricted, ";0.0.0.0:7", "clientPort=7 clientPortAddress=127.0.0.1"),
        (restricted, ";10.0.0.5:7", "clientPort=7 clientPortAddress=10.0.0.5"),
        (restricted, "", "clientPort=6 clientPortAddress=127.0.0.1"),
        ("clientPortAddress = zk1\n", ";0.0.0.0:7", "clientPort=7 clientPortAddress=zk1"),
        // The other line is invalid. The administrator may be editing the file.
        ("clientPortAddress=::1\na=\\u\n", ";0.0.0.0:7", "clientPort=7 clientPortAddress=::1"),
        // Without a restriction, the keys are removed, as by Apache's servers.
        ("clientPort=6\n", ";0.0.0.0:7", ""),
        ("clientPort=6\nclientPortAddress=0.0.0.0\n", ";127.0.0.1:7", ""),
        ("clientPort=6\nclientPortListenBacklog=9\n", ";7", "clientPortListenBacklog=9"),
    ] {
        assert_eq!(client_lines(before, line), after, "{before:?} {line}");
    }
}

#[test]
fn changed_zoo_cfg_keeps_its_encoding_and_its_line_ends() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().to_owned();
    let (files, options) = (Files::default(), options(&dir));
    let static_file = dir.join("zoo.cfg");
    let kept = b"# Gr\xf6\xdfe\r\ndataLogDir=/gr\xc3\xb6\xc3\x9fe\r\n";
    let before = [&b"\xef\xbb\xbf"[..], kept, b"server.1=h:4:5"].concat();
    std::fs::write(&static_file, &before).unwrap();
    assert!(load(&files, &options).unwrap().is_none());
    assert_eq!(std::fs::read(dir.join("zoo.cfg.bak")).unwrap(), before);

    let first = config(7, LINES);
    save(&files, &options, ConfigKind::Committed, &first).unwrap();
    let after = std::fs::read(&static_file).unwrap();
    let pointer = after.strip_prefix(kept).expect("the other lines are unchanged");
    assert!(pointer.starts_with(b"dynamicConfigFile=") && pointer.is_ascii(), "{pointer:?}");
    assert_eq!(load(&files, &options).unwrap().unwrap().committed, first);

    std::fs::write(dir.join("zoo.cfg.dynamic.7"), b"\xff\xfes\0e\0").unwrap();
    let refused = load(&files, &options).unwrap_err().to_string();
    assert!(refused.contains("zoo.cfg.dynamic.7: line 1: the file is in UTF-16"), "{refused}");
}

#[test]
fn error_names_the_invalid_or_missing_configuration_file() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().to_owned();
    let (files, options) = (Files::default(), options(&dir));
    save(&files, &options, ConfigKind::Committed, &config(5, LINES)).unwrap();
    let made = std::fs::read_to_string(dir.join("zoo.cfg")).unwrap();
    assert!(made.starts_with("dynamicConfigFile="), "{made}");
    std::fs::write(dir.join("zoo.cfg.dynamic.next"), "colour=red").unwrap();
    let damaged = load(&files, &options).unwrap_err().to_string();
    assert!(damaged.contains("zoo.cfg.dynamic.next: colour=red: the key"), "{damaged}");
    std::fs::remove_file(dir.join("zoo.cfg.dynamic.5")).unwrap();
    let missing = load(&files, &options).unwrap_err().to_string();
    assert!(missing.contains("zoo.cfg.dynamic.5: the file does not exist"), "{missing}");
}
