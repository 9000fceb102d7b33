//! The program from its start to its end: log, signals, errors and exit codes.

use std::fs;
#[cfg(unix)]
use std::{process::Command, sync::mpsc, thread, time::Duration};

use znode::{Client, CreateMode};

use crate::{Dir, Server, command, errors};

#[tokio::test]
async fn ephemeral_server_stops_when_its_input_is_closed() {
    let mut server = Server::start(command().arg("--ephemeral"));
    let client = Client::connect(&server.connect_string).await.unwrap();
    client.create("/a", b"", CreateMode::Persistent).await.unwrap();
    drop(server.stdin.take());
    assert!(server.child.wait().unwrap().success());
    let text = errors(server.child.stderr.take().unwrap());
    assert!(text.contains("stopping the server reason=\"standard input has ended\""), "{text}");
}

#[cfg(unix)]
#[tokio::test]
async fn signal_stops_a_server_and_keeps_its_data() {
    let dir = Dir::new();
    let config = dir.config("colour=red\nserverCnxnFactory=org.example.Factory\n");
    for signal in ["-TERM", "-INT"] {
        let mut server = Server::start(command().arg(&config));
        let client = Client::connect(&server.connect_string).await.unwrap();
        client.create(&format!("/{signal}"), b"", CreateMode::Persistent).await.unwrap();
        znode_tests::support::send_signal(server.child.id(), signal).unwrap();
        assert!(server.child.wait().unwrap().success(), "{signal}");
        let text = errors(server.child.stderr.take().unwrap());
        assert!(text.contains("zoo.cfg:5: colour: no such key"), "{text}");
        assert!(text.contains("zoo.cfg:6: serverCnxnFactory: concerns a Java"), "{text}");
    }
    let server = Server::start(command().arg(&config));
    let client = Client::connect(&server.connect_string).await.unwrap();
    for signal in ["-TERM", "-INT"] {
        assert!(client.exists(&format!("/{signal}")).await.unwrap().is_some());
    }
}

/// Returns the result of a function that must not take longer than a minute.
#[cfg(unix)]
fn in_time<T: Send + 'static>(function: impl FnOnce() -> T + Send + 'static) -> T {
    let (sender, result) = mpsc::channel();
    thread::spawn(move || sender.send(function()));
    result.recv_timeout(Duration::from_secs(60)).expect("the server hangs")
}

/// With many nodes, a server takes minutes to load its data.
#[cfg(unix)]
#[test]
fn signal_stops_a_server_that_still_loads_its_data() {
    let dir = Dir::new();
    let config = dir.config("");
    let version = dir.path().join("data/version-2");
    fs::create_dir_all(&version).unwrap();
    // The server reads this snapshot until the other side of the pipe is closed.
    let snapshot = version.join("snapshot.1");
    assert!(Command::new("mkfifo").arg(&snapshot).status().unwrap().success());
    let mut server = command().arg(&config).spawn().unwrap();
    let _pipe = in_time(move || fs::File::options().write(true).open(snapshot).unwrap());
    znode_tests::support::send_signal(server.id(), "-TERM").unwrap();
    assert!(in_time(move || server.wait().unwrap()).success());
}

/// systemd and Docker start programs with a low limit, which a program can raise by itself.
#[cfg(target_os = "linux")]
#[test]
fn server_raises_its_limit_of_open_files() {
    let dir = Dir::new();
    let mut shell = Command::new("sh");
    let limited = "ulimit -S -n 64; exec \"$0\" \"$1\"";
    shell.args(["-c", limited, env!("CARGO_BIN_EXE_znode-server")]).arg(dir.config(""));
    let server = Server::start(&mut shell);
    let limits = fs::read_to_string(format!("/proc/{}/limits", server.child.id())).unwrap();
    let files = limits.lines().find(|line| line.starts_with("Max open files")).unwrap();
    let [soft, hard] = [3, 4].map(|column| files.split_whitespace().nth(column).unwrap());
    assert_eq!(soft, hard, "{limits}");
}

/// `ulimit` limits the size of files, which has the same effect as a full disk.
#[cfg(unix)]
#[tokio::test]
async fn full_disk_stops_the_server_and_keeps_acknowledged_writes() {
    let dir = Dir::new();
    let config = dir.config("tickTime=100\n");
    let mut shell = Command::new("sh");
    let limited = "trap '' XFSZ; ulimit -f 512; exec \"$0\" \"$1\"";
    shell.args(["-c", limited, env!("CARGO_BIN_EXE_znode-server")]).arg(&config);
    let mut server = Server::start(&mut shell);
    let client = Client::connect(&server.connect_string).await.unwrap();
    let mut acknowledged = 0;
    while client
        .create(&format!("/n{acknowledged}"), [7; 9000], CreateMode::Persistent)
        .await
        .is_ok()
    {
        acknowledged += 1;
        assert!(acknowledged < 1000, "the limit has no effect");
    }
    assert_eq!(server.child.wait().unwrap().code(), Some(1));
    let text = errors(server.child.stderr.take().unwrap());
    let failure =
        text.lines().find(|line| line.contains("ERROR cannot use the server's files; closing"));
    let time = failure.expect(&text).split_whitespace().next().unwrap();
    assert!(time.starts_with("20") && time.ends_with('Z') && time.len() == 24, "{time}");
    assert!(text.contains("version-2/log.1: File too large"), "{text}");
    assert!(acknowledged > 10, "{acknowledged}");

    let server = Server::start(command().arg(&config));
    let client = Client::connect(&server.connect_string).await.unwrap();
    for i in 0..acknowledged {
        assert_eq!(client.get_data(&format!("/n{i}")).await.unwrap().0, [7; 9000][..]);
    }
    client.create("/more", b"", CreateMode::Persistent).await.unwrap();
}

#[tokio::test]
async fn status_command_queries_the_server_in_the_zoo_cfg() {
    let dir = Dir::new();
    let config = dir.config("");
    let server = Server::start(command().arg(&config));
    let port = server.connect_string.rsplit_once(':').unwrap().1.to_owned();
    let config = dir.config(&format!("clientPort={port}\n"));
    let status = command().arg("status").arg(&config).output().unwrap();
    assert!(String::from_utf8_lossy(&status.stdout).contains("Mode: standalone"));
    drop(server);
    let status = command().arg("status").arg(&config).output().unwrap();
    assert!(!status.status.success());
    let printed = command().arg("print-cmd").arg(&config).output().unwrap();
    assert!(String::from_utf8_lossy(&printed.stdout).contains("zoo.cfg"));
}

#[test]
fn log_names_the_setting_that_turns_the_admin_server_on() {
    let dir = Dir::new();
    let mut server = Server::start(command().arg(dir.config("")));
    server.kill();
    let text = errors(server.child.stderr.take().unwrap());
    let expected = "no admin server is running; admin.enableServer=true turns it on";
    assert!(text.contains(expected), "{text}");
}

#[test]
fn server_with_invalid_files_reports_the_error_and_exits() {
    let dir = Dir::new();
    let config = dir.config("tickTime=soon\n");
    let refused = command().arg(&config).output().unwrap();
    assert_eq!(refused.status.code(), Some(2));
    let text = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(text.contains("zoo.cfg:5: tickTime=soon: must be a whole number"), "{text}");
    assert_eq!(command().output().unwrap().status.code(), Some(2));

    let config = dir.config("");
    let version = dir.path().join("data/version-2");
    fs::create_dir_all(&version).unwrap();
    fs::write(version.join("snapshot.1"), "no snapshot").unwrap();
    let refused = command().arg(&config).output().unwrap();
    assert_eq!(refused.status.code(), Some(1));
    let text = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(text.contains("snapshot.1: at offset 0: the file does not start with"), "{text}");
}

/// System properties can also be on the command line. Apache's scripts pass them in both ways.
#[test]
fn system_properties_can_come_from_the_environment() {
    let dir = Dir::new();
    let config = dir.config("");
    let property = "-Dzookeeper.db.autocreate=false";
    for refused in [
        command().arg(property).arg(&config).output().unwrap(),
        command().arg(&config).env("JVMFLAGS", format!("-Xmx1g {property}")).output().unwrap(),
        command().arg("start").arg(&config).env("SERVER_JVMFLAGS", property).output().unwrap(),
        command().arg("start").arg(property).arg(&config).output().unwrap(),
    ] {
        assert_eq!(refused.status.code(), Some(1));
        let text = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(
            text.contains("data: the directory has no data, and db.autocreate=false"),
            "{text}"
        );
    }
    fs::write(dir.path().join("data/initialize"), "").unwrap();
    drop(Server::start(command().arg(property).arg(&config)));
    assert!(!dir.path().join("data/initialize").exists());
    drop(Server::start(command().arg(property).arg(&config)));

    fs::remove_dir_all(dir.path().join("data")).unwrap();
    let disabled = command().arg(&config).env("ZOO_DATADIR_AUTOCREATE_DISABLE", "1").output();
    let text = String::from_utf8_lossy(&disabled.unwrap().stderr).into_owned();
    assert!(text.contains("data/version-2: the directory does not exist, and datadir."), "{text}");
    assert!(!dir.path().join("data").exists());
}
