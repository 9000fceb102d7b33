//! Servers that run in the background: `start`, `stop` and `restart`.

use std::fs;
use std::path::Path;
#[cfg(target_os = "linux")]
use std::process::Child;
use std::process::Output;

use znode::{Client, CreateMode};

use crate::{Dir, Server, command};

/// The exit code and the output of a command.
struct Finished {
    #[cfg_attr(not(unix), expect(dead_code, reason = "only tests for Unix read it"))]
    code: Option<i32>,
    out: String,
    err: String,
}

fn run(word: &str, config: &Path) -> Finished {
    let Output { status, stdout, stderr } = command().arg(word).arg(config).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    Finished { code: status.code(), out: text(stdout), err: text(stderr) }
}

/// Returns the address of a server that was started in the background.
#[cfg(unix)]
fn started(said: &Finished) -> String {
    assert_eq!(said.code, Some(0), "{} {}", said.out, said.err);
    said.out.lines().find(|line| line.starts_with("127.0.0.1:")).unwrap().to_owned()
}

/// Starts a shell that has this word in its command line and waits for input.
#[cfg(target_os = "linux")]
fn process_named(word: &str) -> Child {
    use std::io::Read as _;
    use std::process::{Command, Stdio};

    let mut shell = Command::new("sh");
    shell.args(["-c", "echo; read line", word]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut process = shell.spawn().unwrap();
    // Linux shows the command line only after the start of a process, so the shell prints a line.
    process.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    process
}

/// Stops the server in the background, even if the test fails.
#[cfg(unix)]
struct StopOnDrop<'a>(&'a Path);

#[cfg(unix)]
impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        run("stop", self.0);
    }
}

#[cfg(unix)]
#[tokio::test]
async fn started_server_runs_in_the_background_until_it_is_stopped() {
    let dir = Dir::new();
    let config = dir.config("");
    let _stop = StopOnDrop(&config);
    let first = started(&run("start", &config));
    let client = Client::connect(&first).await.unwrap();
    client.create("/kept", b"", CreateMode::Persistent).await.unwrap();
    let pid_file = dir.path().join("data/zookeeper_server.pid");
    let pid = fs::read_to_string(&pid_file).unwrap();

    let again = run("start", &config);
    assert_eq!(again.code, Some(1));
    let beside = command().arg(&config).output().unwrap();
    let text = String::from_utf8_lossy(&beside.stderr).into_owned();
    // Only `/proc` shows which process has locked the data directory.
    if Path::new("/proc/self").exists() {
        assert!(again.err.contains(&format!("already running as process {pid}")), "{}", again.err);
        assert!(text.contains(&format!("process {pid} already runs a server")), "{text}");
    } else {
        assert!(again.err.contains("another server uses this data directory"), "{}", again.err);
        assert!(text.contains("another server uses this data directory"), "{text}");
    }

    let second = started(&run("restart", &config));
    assert_ne!(fs::read_to_string(&pid_file).unwrap(), pid);
    let client = Client::connect(&second).await.unwrap();
    assert!(client.exists("/kept").await.unwrap().is_some());

    let stopped = run("stop", &config);
    assert_eq!((stopped.code, &*stopped.out), (Some(0), "Stopping zookeeper ... STOPPED\n"));
    assert!(!pid_file.exists());
    let nothing = run("stop", &config);
    assert!(nothing.out.contains("no zookeeper to stop (could not find file "), "{}", nothing.out);
    assert_eq!(nothing.code, Some(0));
}

/// An administrator may make a mistake in the `zoo.cfg` while the server runs.
#[cfg(unix)]
#[test]
fn running_server_can_be_stopped_with_an_invalid_zoo_cfg() {
    let dir = Dir::new();
    let config = dir.config("");
    let _stop = StopOnDrop(&config);
    let address = started(&run("start", &config));
    let (_, port) = address.rsplit_once(':').unwrap();
    let pid_file = dir.path().join("data/zookeeper_server.pid");
    let pid = fs::read_to_string(&pid_file).unwrap();

    dir.config(&format!("clientPort={port}\ntickTime=soon\n"));
    let status = run("status", &config);
    assert!(status.out.contains("Mode: standalone"), "{} {}", status.out, status.err);
    assert!(status.err.contains("zoo.cfg:6: tickTime=soon: must be"), "{}", status.err);
    let restarted = run("restart", &config);
    assert_eq!(restarted.code, Some(2), "{}", restarted.out);
    assert_eq!(fs::read_to_string(&pid_file).unwrap(), pid, "the server was stopped");

    let other = dir.path().join("other.cfg");
    fs::write(&other, "clientPort=soon\n").unwrap();
    let unknown = run("stop", &other);
    assert!(unknown.err.contains("other.cfg: dataDir: must be set"), "{}", unknown.err);
    assert!(unknown.err.contains("or set ZOOPIDFILE to the path"), "{}", unknown.err);
    assert_eq!(unknown.code, Some(2));

    dir.config("tickTime=soon\nserver.1=zk1\n");
    let stopped = run("stop", &config);
    assert_eq!((stopped.code, &*stopped.out), (Some(0), "Stopping zookeeper ... STOPPED\n"));
    assert!(!pid_file.exists());
}

#[cfg(target_os = "linux")]
#[test]
fn server_with_a_named_pid_file_can_be_stopped_without_a_zoo_cfg() {
    let dir = Dir::new();
    let config = dir.config("");
    let pid_file = dir.path().join("server.pid");
    let _server = Server::start(command().arg(&config).env("ZOOPIDFILE", &pid_file));
    fs::remove_file(&config).unwrap();
    let stopped = command().arg("stop").arg(&config).env("ZOOPIDFILE", &pid_file).output();
    let stopped = String::from_utf8(stopped.unwrap().stdout).unwrap();
    assert_eq!(stopped, "Stopping zookeeper ... STOPPED\n");
}

#[cfg(unix)]
#[test]
fn server_is_stopped_whatever_its_program_is_called() {
    use std::os::unix::process::CommandExt as _;

    let dir = Dir::new();
    let config = dir.config("");
    // An empty variable names no file.
    for pid_file in [dir.path().join("server.pid"), "".into()] {
        let mut renamed = command();
        renamed.arg0("zk").current_dir(dir.path()).arg("zoo.cfg").env("ZOOPIDFILE", &pid_file);
        let server = Server::start(&mut renamed);
        let stopped = command().arg("stop").arg(&config).env("ZOOPIDFILE", &pid_file).output();
        let stopped = String::from_utf8(stopped.unwrap().stdout).unwrap();
        assert_eq!(stopped, "Stopping zookeeper ... STOPPED\n");
        assert!(std::net::TcpStream::connect(&server.connect_string).is_err());
    }
}

#[cfg(target_os = "linux")]
#[test]
fn stop_command_fails_if_the_pid_file_does_not_name_the_running_server() {
    let dir = Dir::new();
    let config = dir.config("");
    let _server = Server::start(command().arg(&config));
    let pid_file = dir.path().join("data/zookeeper_server.pid");
    let mut other = process_named("other");
    fs::write(&pid_file, other.id().to_string()).unwrap();
    let wrong = run("stop", &config);
    other.kill().unwrap();
    other.wait().unwrap();
    fs::remove_file(&pid_file).expect("the file was kept");
    for stopped in [wrong, run("stop", &config)] {
        assert!(stopped.err.contains("does not name the server that uses"), "{}", stopped.err);
        assert_eq!(stopped.code, Some(1));
    }
}

#[tokio::test]
async fn names_are_escaped_in_the_log_and_in_usage_errors() {
    let refused = command().arg("--\u{1b}[2J").output().unwrap();
    let text = String::from_utf8(refused.stderr).unwrap();
    assert!(text.contains("--\\u{1b}[2J: no such command"), "{text:?}");

    let dir = Dir::new();
    let mut server = Server::start(command().arg(dir.config("enforceQuota=true\n")));
    let client = Client::connect(&server.connect_string).await.unwrap();
    let path = "/\u{202e} a=b";
    client.create(path, b"", CreateMode::Persistent).await.unwrap();
    let quota = znode::Quota { count: Some(1), bytes: None, count_hard: None, bytes_hard: None };
    client.set_quota(path, &quota).await.unwrap();
    client.create(&format!("{path}/a"), b"", CreateMode::Persistent).await.unwrap();
    server.kill();
    let log = crate::errors(server.child.stderr.take().unwrap());
    assert!(log.contains("path=\"/\\u{202e} a=b\""), "{log:?}");
}

#[cfg(unix)]
#[test]
fn server_that_does_not_start_reports_the_reason() {
    let dir = Dir::new();
    let config = dir.config(
        "secureClientPort=0\nssl.clientAuth=none\nssl.keyStore.location=/no/such/keys.pem\n",
    );
    let said = run("start", &config);
    assert_eq!(said.code, Some(1));
    assert!(said.err.contains("FAILED TO START"), "{}", said.err);
    assert!(said.err.contains("ssl.keyStore.location=/no/such/keys.pem: "), "{}", said.err);
}

#[test]
fn pid_file_of_a_killed_server_does_not_prevent_a_start() {
    let dir = Dir::new();
    let config = dir.config("");
    let mut server = Server::start(command().arg(&config));
    let pid_file = dir.path().join("data/zookeeper_server.pid");
    assert_eq!(fs::read_to_string(&pid_file).unwrap(), server.child.id().to_string());
    server.kill();
    assert!(pid_file.exists());
    let stopped = run("stop", &config);
    assert!(stopped.out.contains("no server runs with the process number"), "{}", stopped.out);
    // The process number now belongs to another process: this test.
    fs::write(&pid_file, std::process::id().to_string()).unwrap();
    drop(Server::start(command().arg(&config)));
    fs::write(&pid_file, "nobody").unwrap();
    let wrong = run("stop", &config);
    assert!(wrong.err.contains("does not contain a process id"), "{}", wrong.err);
}

/// When a machine with several servers restarts after a power failure, each server can get the
/// process number that another one had before.
#[cfg(target_os = "linux")]
#[test]
fn pid_file_does_not_refer_to_a_server_with_other_data() {
    let (dir, other_dir) = (Dir::new(), Dir::new());
    let config = dir.config("");
    Server::start(command().arg(&config)).kill();
    let other = Server::start(command().arg(other_dir.config("")));
    let pid_file = dir.path().join("data/zookeeper_server.pid");
    let pid = other.child.id().to_string();
    fs::write(&pid_file, &pid).unwrap();
    drop(Server::start(command().arg(&config)));
    fs::write(&pid_file, &pid).unwrap();
    let stopped = run("stop", &config);
    assert!(stopped.out.contains("no server runs with the process number"), "{}", stopped.out);
    std::net::TcpStream::connect(&other.connect_string).expect("the other server still runs");
}

/// Apache's server does not look at the lock of the data directory, so only the process file shows
/// that it runs there.
#[cfg(target_os = "linux")]
#[test]
fn server_refuses_a_directory_that_apache_zookeeper_uses() {
    let dir = Dir::new();
    let config = dir.config("");
    let _stop = StopOnDrop(&config);
    let mut apache = process_named("org.apache.zookeeper.server.quorum.QuorumPeerMain");
    let pid = apache.id().to_string();
    let pid_file = dir.path().join("data/zookeeper_server.pid");
    fs::create_dir_all(dir.path().join("data")).unwrap();
    fs::write(&pid_file, &pid).unwrap();

    let [started, stopped] = ["start", "stop"].map(|word| run(word, &config));
    let served = command().arg(&config).output().unwrap();
    let kept = fs::read_to_string(&pid_file).unwrap_or_default();
    apache.kill().unwrap();
    apache.wait().unwrap();
    let running = format!("already running as process {pid}");
    assert!(started.err.contains(&running), "{}", started.err);
    assert!(stopped.err.contains("stop it with `zkServer.sh stop`"), "{}", stopped.err);
    assert_eq!((stopped.code, kept), (Some(1), pid));
    // The file may be a copy, so each message names it.
    for message in [started.err, stopped.err, String::from_utf8(served.stderr).unwrap()] {
        assert!(message.contains(&format!("The file {} names", pid_file.display())), "{message}");
    }
}

#[test]
fn huge_files_of_settings_are_refused() {
    let dir = Dir::new();
    let huge = dir.path().join("huge");
    fs::File::create(&huge).unwrap().set_len(5 << 20).unwrap();
    let name = huge.display().to_string().replace('\\', "/");
    let config = dir.config(&format!("dynamicConfigFile={name}"));
    for (word, file) in [("start", &huge), ("stop", &huge), ("start", &config)] {
        let refused = run(word, file).err;
        assert!(refused.contains("huge: the input has more than the 4194304"), "{refused:.200}");
    }
}

/// After a restart of a container, the process number can belong to a supervisor such as `su -c
/// znode-server`. Its open files are hidden, so it is unknown whether it uses the directory.
#[cfg(target_os = "linux")]
#[test]
fn process_that_may_be_no_server_does_not_prevent_a_start() {
    let dir = Dir::new();
    let config = dir.config("");
    let mut supervisor = process_named("znode-server");
    fs::create_dir_all(dir.path().join("data")).unwrap();
    let pid_file = dir.path().join("data/zookeeper_server.pid");
    fs::write(&pid_file, supervisor.id().to_string()).unwrap();
    let server = Server::start(command().arg(&config));
    supervisor.kill().unwrap();
    supervisor.wait().unwrap();
    assert_eq!(fs::read_to_string(&pid_file).unwrap(), server.child.id().to_string());
}

#[cfg(target_os = "linux")]
#[test]
fn stop_command_needs_no_other_program() {
    let dir = Dir::new();
    let config = dir.config("");
    let mut server = Server::start(command().arg(&config));
    let stopped = command().arg("stop").arg(&config).env("PATH", dir.path()).output().unwrap();
    assert!(stopped.status.success() && stopped.stdout.ends_with(b"STOPPED\n"), "{stopped:?}");
    assert!(server.child.wait().unwrap().success());
}

/// `logrotate` truncates the log while the server runs.
#[cfg(unix)]
#[test]
fn log_can_be_truncated_and_is_kept_at_the_next_start() {
    let dir = Dir::new();
    let config = dir.config("");
    let _stop = StopOnDrop(&config);
    started(&run("start", &config));
    let log = dir.path().join("data/zookeeper_server.out");
    fs::File::options().write(true).truncate(true).open(&log).unwrap();
    started(&run("restart", &config));
    let kept = fs::read_to_string(log.with_extension("out.old")).unwrap();
    assert!(kept.contains("stopping the server reason=\"SIGTERM\""), "{kept:?}");
    assert!(!kept.contains('\0'), "the server has not noticed the truncation: {kept:?}");
}

/// `start` does not know that process if it is in another container.
#[cfg(unix)]
#[test]
fn refused_start_does_not_replace_the_log_of_the_running_server() {
    let dir = Dir::new();
    let config = dir.config("");
    let _server = Server::start(command().arg(&config));
    fs::remove_file(dir.path().join("data/zookeeper_server.pid")).unwrap();
    let log = dir.path().join("data/zookeeper_server.out");
    fs::write(&log, "the log of the running server").unwrap();
    let refused = run("start", &config);
    assert!(refused.err.contains("another server uses this data directory"), "{}", refused.err);
    assert_eq!(refused.code, Some(1));
    assert_eq!(fs::read_to_string(&log).unwrap(), "the log of the running server");
}

#[test]
fn server_creates_the_folder_of_its_pid_file() {
    let dir = Dir::new();
    let pid_file = dir.path().join("run/zookeeper/server.pid");
    let server = Server::start(command().arg(dir.config("")).env("ZOOPIDFILE", &pid_file));
    assert_eq!(fs::read_to_string(&pid_file).unwrap(), server.child.id().to_string());
}

/// A server that is killed while it writes this file leaves it empty or incomplete.
#[test]
fn incomplete_pid_file_does_not_prevent_a_start() {
    let dir = Dir::new();
    let config = dir.config("");
    fs::create_dir_all(dir.path().join("data")).unwrap();
    let pid_file = dir.path().join("data/zookeeper_server.pid");
    for left in ["", "nobody"] {
        fs::write(&pid_file, left).unwrap();
        let server = Server::start(command().arg(&config));
        assert_eq!(fs::read_to_string(&pid_file).unwrap(), server.child.id().to_string());
        assert_eq!(fs::read_dir(dir.path().join("data")).unwrap().count(), 3, "unexpected files");
    }
}

#[test]
fn ephemeral_option_starts_the_requested_number_of_servers() {
    for (count, said) in [("0", "requires 1 to 254"), ("x", "must be a whole number")] {
        let refused = command().args(["--ephemeral", count]).output().unwrap();
        assert_eq!(refused.status.code(), Some(2));
        assert!(String::from_utf8_lossy(&refused.stderr).contains(said));
    }
    drop(Server::start(command().args(["--ephemeral", "1"])));
    let three = Server::start(command().args(["--ephemeral", "3"]));
    assert_eq!(three.connect_string.split(',').count(), 3, "{}", three.connect_string);
}
