//! Starts the program as `zkServer.sh`, test harnesses and scripts do.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
#[cfg(unix)]
use std::os::{fd::OwnedFd, unix::net::UnixStream};
use std::process::{Command, Output};
#[cfg(unix)]
use std::time::Duration;

use znode::Client;
#[cfg(unix)]
use znode::CreateMode;
#[cfg(unix)]
use znode_tests::support::reserved_port;

use crate::{Dir, Server, command, errors};

/// Returns a command that runs the program in a directory, without the environment variables that
/// name a configuration file.
fn command_in(dir: &Dir) -> Command {
    let mut command = command();
    command.current_dir(dir.path()).env_remove("ZOOCFGDIR").env_remove("ZOOCFG");
    command
}

/// Writes a `zoo.cfg` into a folder of a directory.
fn put_config(dir: &Dir, folder: &str, lines: &str) {
    let config = dir.config(lines);
    fs::create_dir_all(dir.path().join(folder)).unwrap();
    fs::rename(config, dir.path().join(folder).join("zoo.cfg")).unwrap();
}

/// Checks that a command line was refused, and returns the error message.
fn reason(refused: Output) -> String {
    let text = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(2), "{text}");
    text
}

/// Stops a server with a signal, as an operator does, and returns its log.
#[cfg(unix)]
fn terminate(mut server: Server) -> String {
    znode_tests::support::send_signal(server.child.id(), "-TERM").unwrap();
    assert!(server.child.wait().unwrap().success());
    server.child.stderr.take().map(errors).unwrap_or_default()
}

/// These are the places in which `zkServer.sh` looks.
#[test]
fn commands_find_the_zoo_cfg_in_the_usual_places() {
    let dir = Dir::new();
    put_config(&dir, "conf", "");
    let server = Server::start(command_in(&dir).arg("start-foreground"));
    if cfg!(unix) {
        let stopped = command_in(&dir).arg("stop").output().unwrap();
        assert!(String::from_utf8_lossy(&stopped.stdout).contains("STOPPED"), "{stopped:?}");
    }
    drop(server);

    fs::rename(dir.path().join("conf"), dir.path().join("other")).unwrap();
    drop(Server::start(command_in(&dir).arg("start-foreground").env("ZOOCFGDIR", "other")));
    drop(Server::start(command_in(&dir).args(["--config", "other", "start-foreground"])));
    let [folder, file] = ["other/zoo.cfg", "other/my.cfg"].map(|file| dir.path().join(file));
    fs::rename(folder, file).unwrap();
    for (argument, variable) in [(Some("my.cfg"), ""), (None, "my.cfg")] {
        let mut command = command_in(&dir);
        command.env("ZOOCFGDIR", "other").env("ZOOCFG", variable).arg("start-foreground");
        drop(Server::start(command.args(argument)));
    }

    let text = reason(command_in(&dir).arg("start").output().unwrap());
    assert!(text.contains("cannot find the configuration file; looked for "), "{text}");
    assert!(text.contains("set its directory with --config or ZOOCFGDIR"), "{text}");
}

#[test]
fn error_about_a_mistyped_command_suggests_the_correct_command() {
    let dir = Dir::new();
    for (line, meant) in
        [("--ephmeral", "--ephemeral"), ("strat", "start"), ("statsu zoo.cfg", "status")]
    {
        let text = reason(command_in(&dir).args(line.split(' ')).output().unwrap());
        assert!(text.contains(&format!("did you mean {meant}?")), "{text}");
    }
}

/// A shell connects the standard input of a background job to `/dev/null`. Other callers close it.
#[cfg(unix)]
#[tokio::test]
async fn ephemeral_server_runs_without_a_standard_input() {
    for input in ["</dev/null", "<&-"] {
        let line = format!("exec \"$0\" --ephemeral {input}");
        let mut shell = Command::new("sh");
        shell.args(["-c", &line, env!("CARGO_BIN_EXE_znode-server")]);
        let server = Server::start(&mut shell);
        let client = Client::connect(&server.connect_string).await.unwrap();
        client.create("/a", b"", CreateMode::Persistent).await.unwrap();
        let log = terminate(server);
        assert!(log.contains("stopping the server reason=\"SIGTERM\""), "{input}: {log}");
    }
}

#[cfg(unix)]
#[test]
fn server_keeps_running_when_the_pipe_for_its_log_is_closed() {
    let dir = Dir::new();
    let mut server = Server::start(command().arg(dir.config("")));
    drop(server.child.stderr.take());
    // The server fails to write its last log line, and still exits successfully.
    terminate(server);
}

/// A container runtime can stop reading the pipe behind standard error.
#[cfg(unix)]
#[tokio::test]
async fn server_serves_clients_and_stops_while_its_log_is_blocked() {
    let dir = Dir::new();
    let (log, _reader) = UnixStream::pair().unwrap();
    let copy = OwnedFd::from(log.try_clone().unwrap());
    let server = Server::start_with_log(command().arg(dir.config("")), copy.into());
    log.set_nonblocking(true).unwrap();
    while (&log).write_all(&[b' '; 4096]).is_ok() {}
    log.set_nonblocking(false).unwrap();

    // The server logs that it refuses this client.
    let mut stranger = TcpStream::connect(&server.connect_string).unwrap();
    stranger.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stranger.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    assert_eq!(stranger.read_to_end(&mut Vec::new()).unwrap(), 0);

    let client = Client::connect(&server.connect_string).await.unwrap();
    client.create("/a", b"", CreateMode::Persistent).await.unwrap();
    terminate(server);
}

#[test]
fn system_properties_apply_to_ephemeral_servers() {
    let property = "-Dzookeeper.4lw.commands.whitelist=ruok";
    let server = Server::start(command().args(["--ephemeral", property]));
    let mut stream = TcpStream::connect(&server.connect_string).unwrap();
    stream.write_all(b"stat").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.contains("not in the whitelist"), "{answer}");

    let wrong = "-Dzookeeper.enforceQuota=maybe";
    let text = reason(command().args([wrong, "--ephemeral", "3"]).output().unwrap());
    assert!(text.contains(&format!("{wrong}: must be true or false")), "{text}");
    let text = reason(command().args(["-D", "--ephemeral"]).output().unwrap());
    assert!(text.contains("-D: must be followed by a name and a value"), "{text}");
}

/// Test harnesses pass the same login file to clients and servers.
#[tokio::test]
async fn jaas_file_without_a_server_section_disables_sasl() {
    let dir = Dir::new();
    let logins = dir.path().join("jaas.conf");
    let flags = format!("-Djava.security.auth.login.config={}", logins.display());
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    let of_client = format!("Client {{ {module} required username=\"a\" password=\"b\"; }};");
    for text in ["", &of_client] {
        fs::write(&logins, text).unwrap();
        let mut server = Server::start(command().arg(dir.config("")).env("JVMFLAGS", &flags));
        Client::connect(&server.connect_string).await.unwrap();
        server.kill();
        let log = errors(server.child.stderr.take().unwrap());
        let note = "jaas.conf: the file has no section Server; the server runs without SASL";
        assert_eq!(log.matches(note).count(), 1, "{log}");
    }

    let provider = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    let config = dir.config(&format!("{provider}\nsessionRequireClientSASLAuth=true\n"));
    let text = reason(command().arg(config).env("JVMFLAGS", &flags).output().unwrap());
    assert!(text.contains("no section Server, but clients must authenticate with SASL"), "{text}");
}

/// A server with `reconfigEnabled=true` stores the members of its ensemble next to its `zoo.cfg`,
/// even if the path of the `zoo.cfg` is relative or contains a link.
#[cfg(unix)]
#[tokio::test]
async fn list_of_members_is_stored_next_to_the_zoo_cfg() {
    for (file, folder) in [
        ("zoo.cfg", "."),
        ("./zoo.cfg", "."),
        ("conf/zoo.cfg", "conf"),
        ("conf/../link/zoo.cfg", "conf"),
    ] {
        let dir = Dir::new();
        let [quorum, election, clients] = [(); 3].map(|()| reserved_port());
        let lines = format!(
            "clientPort={clients}\ntickTime=100\ninitLimit=100\nsyncLimit=50\n\
             standaloneEnabled=false\nreconfigEnabled=true\n\
             server.1=127.0.0.1:{quorum}:{election}\n"
        );
        put_config(&dir, folder, &lines);
        fs::create_dir_all(dir.path().join("conf")).unwrap();
        std::os::unix::fs::symlink("conf", dir.path().join("link")).unwrap();
        fs::create_dir(dir.path().join("data")).unwrap();
        fs::write(dir.path().join("data/myid"), "1\n").unwrap();
        for node in ["/first", "/second"] {
            let server = Server::start(command_in(&dir).arg(file));
            let client = Client::connect(&server.connect_string).await.unwrap();
            client.create(node, b"", CreateMode::Persistent).await.unwrap();
        }
        let stored = fs::read_to_string(dir.path().join(folder).join("zoo.cfg")).unwrap();
        let (_, dynamic) = stored.split_once("dynamicConfigFile=").expect(&stored);
        let members = fs::read_to_string(dynamic.trim()).unwrap();
        assert!(members.starts_with("server.1=127.0.0.1:"), "{file}: {members}");
    }
}

/// Otherwise, another test could get the port before a server starts, or between two of its starts.
#[cfg(target_os = "linux")]
#[test]
fn reserved_port_stays_reserved_after_its_server_has_ended() {
    let (dir, port) = (Dir::new(), reserved_port());
    let config = dir.config(&format!("clientPort={port}\n"));
    let mut server = Server::start(command().arg(config));
    assert_eq!(server.connect_string, format!("127.0.0.1:{port}"));
    server.kill();
    // Linux chooses a port for another socket only if this socket could bind it, too.
    let other = tokio::net::TcpSocket::new_v4().unwrap();
    let refused = other.bind(server.connect_string.parse().unwrap()).unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::AddrInUse);
}
