//! `znode-server`: the server as a program of its own, as a `zoo.cfg` describes it or with data in
//! memory.
#![forbid(unsafe_code)]

mod command_line;
mod config_file;
mod control;
mod ending;
mod log;
mod log_output;
mod open_files;
mod pid_file;
mod runtime;
mod serve;
mod standard_input;
mod system_properties;
mod terminate;

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;

use znode_testing::__private::RunningServer;
use znode_testing::Config;

use command_line::{Command, Request};
use config_file::Search;
use pid_file::PidFile;

const USAGE: &str = "\
znode-server: an Apache ZooKeeper server in Rust

  znode-server zoo.cfg                      run in the foreground until SIGTERM or SIGINT
  znode-server start-foreground [zoo.cfg]   the same
  znode-server start [zoo.cfg]              run in the background
  znode-server stop [zoo.cfg]               stop the server
  znode-server restart [zoo.cfg]            stop the server and start it again
  znode-server status [zoo.cfg]             print the server's mode, such as leader or follower
  znode-server print-cmd [zoo.cfg]          print the command that starts the server
  znode-server --ephemeral [N]              run N servers (default: 1) on free ports of 127.0.0.1,
                                            with data in memory, until SIGTERM or SIGINT
  znode-server --version                    print the version

Without a file, commands use conf/zoo.cfg. The --config DIR option or the ZOOCFGDIR environment
variable sets another directory, and ZOOCFG another file name.

With --ephemeral, the servers also stop at the end of standard input, if it is a pipe or a terminal.

Every command accepts Java system properties, such as -Dzookeeper.db.autocreate=false. Properties in
the SERVER_JVMFLAGS and JVMFLAGS environment variables apply too, except with --ephemeral.

A server prints its connect string on the first line. Its process id is in zookeeper_server.pid in
dataDir, or in the file that the ZOOPIDFILE environment variable names.
";

/// The exit code for an invalid command line, or for a configuration file that cannot be used.
const USAGE_CODE: u8 = 2;

fn main() -> ExitCode {
    let arguments = std::env::args_os().skip(1);
    let request =
        command_line::parse(arguments.filter(|word| !system_properties::is_property(word)));
    let outcome = match request {
        Ok(request) => answer(request),
        Err(why) => {
            let help = "run `znode-server --help` for all commands and options";
            Err(invalid_input(format!("{why}\n{help}")))
        }
    };

    let code = match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report(&error.to_string());
            let is_usage_error = error.kind() == io::ErrorKind::InvalidInput;
            if is_usage_error { ExitCode::from(USAGE_CODE) } else { ExitCode::FAILURE }
        }
    };

    log::finish();
    code
}

fn answer(request: Request) -> io::Result<()> {
    match request {
        Request::Help => print(USAGE),
        Request::Version => print(concat!("znode-server ", env!("CARGO_PKG_VERSION"), "\n")),
        Request::Ephemeral(count) => serve::in_memory(count),
        Request::Run(file) => {
            let meant = file.to_str().and_then(command_line::suggestion);
            let file = Path::new(&file);
            if let Some(meant) = meant.filter(|_| !file.exists()) {
                let file = file.display();
                let why = format!("{file}: no such file or command; did you mean {meant}?");
                return Err(invalid_input(why));
            }

            let config = configured(file)?;
            for note in config.notes() {
                report(note);
            }
            serve::from_file(&config)
        }
        Request::Control(command, search) => control(command, &search),
    }
}

/// Does what `zkServer.sh` does for a command.
fn control(command: Command, search: &Search) -> io::Result<()> {
    if matches!(command, Command::Stop)
        && let Some(pid_file) = PidFile::named()
    {
        // The process number may be enough, so the configuration file need not exist.
        let with_data_dir = search.find().and_then(|file| self::pid_file(&file));
        return control::stop(&with_data_dir.unwrap_or(pid_file));
    }

    let file = search.find()?;
    if search.file.as_deref() != Some(file.as_os_str()) {
        report(&format!("using the configuration file {}", file.display()));
    }

    match command {
        Command::Start => start(&file, &configured(&file)?),
        Command::StartForeground => {
            let config = configured(&file)?;
            report_notes(&file, &config);
            serve::from_file(&config)
        }
        Command::Stop => control::stop(&pid_file(&file)?),
        Command::Restart => {
            // If the file is invalid, the running server must not be stopped.
            let config = configured(&file)?;
            control::stop(&PidFile::of(config.data_dir()))?;
            start(&file, &config)
        }
        Command::Status => control::status(client_address(&file)?),
        Command::PrintCmd => control::print_command(&file),
    }
}

/// Starts a server in the background. A server that does not start reports the notes itself, with
/// its error.
fn start(file: &Path, config: &Config) -> io::Result<()> {
    control::start(file, config.data_dir())?;
    report_notes(file, config);
    Ok(())
}

fn report_notes(file: &Path, config: &Config) {
    let scripts = config_file::unread_scripts(file);
    for note in scripts.iter().chain(config.notes()) {
        report(note);
    }
}

/// Returns the PID file of the server that was started with a configuration file. All lines of the
/// file except `dataDir` may have become invalid since then.
fn pid_file(file: &Path) -> io::Result<PidFile> {
    let data_dir = RunningServer::read(file).and_then(|server| server.data_dir());
    let data_dir = data_dir.map_err(|error| {
        let what = "cannot find the server's process id";
        let help = "correct this, or set ZOOPIDFILE to the path of its file zookeeper_server.pid";
        invalid_input(format!("{what}: {error}\n{help}"))
    })?;
    Ok(PidFile::of(&data_dir))
}

/// Returns the address at which the server that was started with a configuration file accepts
/// clients without TLS. Other lines of the file may have become invalid since then.
fn client_address(file: &Path) -> io::Result<Option<SocketAddr>> {
    let invalid = match configured(file) {
        Ok(config) => return Ok(config.into_spec().plain_address()),
        Err(error) => error,
    };
    let address = RunningServer::read(file).and_then(|server| server.client_address());
    let address = address.map_err(invalid_input)?;
    report(&format!("a server cannot be started with the present settings: {invalid}"));
    Ok(address)
}

fn configured(file: &Path) -> io::Result<Config> {
    let properties = system_properties::all()?;
    Config::read_with_properties(file, properties).map_err(invalid_input)
}

/// Prints a text and flushes it, so that a program that reads the pipe sees it at once.
fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// Writes a message to standard error. If that is closed, the message is lost.
fn report(message: &str) {
    let lines: Vec<String> = message.lines().map(log::escape).collect();
    log::write(&format!("znode-server: {}\n", lines.join("\n")));
}

/// Creates an error that ends the program with [`USAGE_CODE`].
fn invalid_input(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why)
}
