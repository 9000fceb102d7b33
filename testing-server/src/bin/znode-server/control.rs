//! Starts and stops servers in the background and prints their status, as Apache's `zkServer.sh`
//! does.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::pid_file::{PidFile, is_locked};
use super::terminate::terminate;
use super::{print, system_properties};

/// How long `status` waits for the server.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// How often `stop` checks whether the server has ended, and the maximum number of checks.
const STOP_POLL: Duration = Duration::from_millis(20);
const STOP_POLLS_MAX: u32 = 3000;

/// Starts a server in the background, and waits until it listens. Its log is written to a file in
/// the data directory, which also keeps the previous log.
pub(super) fn start(file: &Path, data_dir: &Path) -> io::Result<()> {
    print("Starting zookeeper ... ")?;
    check_not_running(data_dir)?;

    fs::create_dir_all(data_dir).map_err(|error| {
        let dir = data_dir.display();
        io::Error::other(format!("cannot create the data directory {dir}: {error}"))
    })?;
    let output = data_dir.join("zookeeper_server.out");
    // The log of the last run may say why that server has ended. It may not exist.
    let _ = fs::rename(&output, data_dir.join("zookeeper_server.out.old"));
    // With `append`, programs such as `logrotate` can truncate the file while the server runs.
    let log = File::options().append(true).create(true).open(&output).map_err(|error| {
        io::Error::other(format!("cannot create the output file {}: {error}", output.display()))
    })?;

    let mut command = Command::new(std::env::current_exe()?);
    command.args(system_properties::arguments()).arg(file);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log);
    #[cfg(unix)]
    // A new process group: a signal to the shell that runs this program does not reach the server.
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let mut child = command.spawn()?;

    // The server prints its address once it listens. If it fails, its output ends without a line.
    let mut line = String::new();
    if let Some(out) = child.stdout.take() {
        BufReader::new(out).read_line(&mut line)?;
    }
    if line.is_empty() {
        child.wait()?;
        let why = fs::read(&output)?;
        let why = String::from_utf8_lossy(&why);
        return Err(io::Error::other(format!("FAILED TO START\n{}", why.trim_end())));
    }
    print(&format!("STARTED\n{line}"))
}

/// Fails if a server already uses the data directory.
fn check_not_running(data_dir: &Path) -> io::Result<()> {
    let pid_file = PidFile::of(data_dir);
    if let Some(pid) = pid_file.obstacle() {
        let advice = pid_file.advice();
        return Err(io::Error::other(format!("already running as process {pid}.{advice}")));
    }

    // Without access to the lock, the server that starts reports the reason itself.
    if is_locked(data_dir).unwrap_or(false) {
        // A server with an unknown process number must keep its log, too.
        let dir = data_dir.display();
        let why = "another server uses this data directory; stop that server first";
        return Err(io::Error::other(format!("{dir}: {why}")));
    }
    Ok(())
}

/// Stops the server whose process number is in a file, and waits until it has ended.
pub(super) fn stop(pid_file: &PidFile) -> io::Result<()> {
    print("Stopping zookeeper ... ")?;
    let path = pid_file.path().display();
    let Some(pid) = pid_file.running()? else {
        if !pid_file.path().exists() {
            return print(&format!("no zookeeper to stop (could not find file {path})\n"));
        }
        if let Some(pid) = pid_file.running_apache() {
            let why = "is a server of Apache ZooKeeper; stop it with `zkServer.sh stop`";
            return Err(io::Error::other(format!("process {pid} {why}{}", pid_file.advice())));
        }
        fs::remove_file(pid_file.path())?;
        return print(&format!(
            "no zookeeper to stop (no server runs with the process number in {path})\n"
        ));
    };

    // The signal also fails if the server has just ended by itself.
    if !terminate(pid)? && !pid_file.has_ended(pid)? {
        let help = "run this command as the user of the server, or as root";
        return Err(io::Error::other(format!("this user cannot stop process {pid}; {help}")));
    }

    for _ in 0..STOP_POLLS_MAX {
        if pid_file.has_ended(pid)? {
            return print("STOPPED\n");
        }
        #[expect(clippy::disallowed_methods, reason = "this process does nothing else")]
        std::thread::sleep(STOP_POLL);
    }
    Err(io::Error::other(format!("process {pid} still runs 60 seconds after SIGTERM")))
}

/// Prints the command that runs a server in the foreground.
pub(super) fn print_command(file: &Path) -> io::Result<()> {
    let program = std::env::current_exe()?;
    let properties = system_properties::arguments();
    let properties = properties.map(|property| format!("\"{}\" ", property.to_string_lossy()));
    let properties: String = properties.collect();
    print(&format!("\"{}\" {properties}\"{}\"\n", program.display(), file.display()))
}

/// Prints the mode of a server, which it reports with the four-letter word `srvr`. `address` is the
/// address at which it accepts clients without TLS.
pub(super) fn status(address: Option<SocketAddr>) -> io::Result<()> {
    let Some(mut address) = address else {
        let why = "cannot query the status: zoo.cfg sets no port for clients without TLS, and \
                   `status` requires clientPort";
        return Err(io::Error::other(why));
    };
    if address.port() == 0 {
        let why = "clientPort=0: the server gets another port at each start; `status` requires a \
                   fixed port";
        return Err(io::Error::other(why));
    }

    if address.ip().is_unspecified() {
        address = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), address.port());
    }
    let port = address.port();
    let ip = address.ip();
    print(&format!("Client port found: {port}. Client address: {ip}. Client SSL: false.\n"))?;

    let reply = send_srvr(address)
        .map_err(|error| io::Error::other(format!("{address}: no reply from a server: {error}")))?;

    if let Some(mode) = reply.lines().find(|line| line.starts_with("Mode:")) {
        return print(&format!("{mode}\n"));
    }
    let why = "the server replies, but serves no clients; it may have no quorum, or be the leader \
               with leaderServes=no";
    Err(io::Error::other(format!("{address}: {why}")))
}

/// Sends the four-letter word `srvr` to a server, and returns the reply.
fn send_srvr(address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, STATUS_TIMEOUT)?;
    stream.set_read_timeout(Some(STATUS_TIMEOUT))?;
    stream.write_all(b"srvr")?;

    let mut reply = String::new();
    stream.read_to_string(&mut reply)?;
    Ok(reply)
}
