//! The command-line options of the benchmark.

use std::path::PathBuf;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser, ValueEnum};

/// Sends load with the znode client to the embedded server, to others, or to all of them in turns.
#[derive(Debug, Clone, Parser)]
pub(crate) struct Options {
    /// What to measure
    #[arg(long, value_enum, default_value_t = Mode::Get)]
    pub(crate) mode: Mode,
    /// Pending requests of each session
    #[arg(long, default_value_t = 64)]
    pub(crate) depth: usize,
    /// Sessions, each with its own connection and its own node
    #[arg(long, default_value_t = 1)]
    pub(crate) sessions: usize,
    /// Bytes of data in each node
    #[arg(long, default_value_t = 100)]
    pub(crate) payload: usize,
    /// Measured seconds in each round
    #[arg(long, default_value_t = 3.0)]
    pub(crate) seconds: f64,
    /// Seconds before the measurement in each round
    #[arg(long, default_value_t = 0.5)]
    pub(crate) warmup: f64,
    /// Number of rounds. Each round measures all servers, one after the other
    #[arg(long, default_value_t = 1)]
    pub(crate) rounds: usize,
    /// Requests a second of all sessions together, each timed from when it was due (open loop), for
    /// get and set. Without this option, a session sends a request when it has got a reply
    #[arg(long)]
    pub(crate) rate: Option<f64>,
    /// Await replies in any order, each as a future of its own, instead of one after the other
    #[arg(long)]
    pub(crate) unordered: bool,
    /// Await each reply in a task of its own, instead of one after the other
    #[arg(long, conflicts_with_all = ["unordered", "rate"])]
    pub(crate) tasks: bool,
    /// Another server, as host:port, in addition to the embedded one. Can be given several times.
    /// Each ratio compares a server with the last server that is given
    #[arg(long)]
    pub(crate) against: Vec<String>,
    /// Do not measure the embedded server
    #[arg(long)]
    pub(crate) no_embedded: bool,
    /// Also measure a server that sends the same bytes for every request, which shows the client's
    /// own cost
    #[arg(long)]
    pub(crate) constant: bool,
    /// Let the server with constant replies append all requests to a file in `--directory` and sync
    /// it before it replies. This shows what is possible for a durable server
    #[arg(long)]
    pub(crate) synced: bool,
    /// How clients connect to the embedded server
    #[arg(long, value_enum, default_value_t = Over::Tcp)]
    pub(crate) over: Over,
    /// Run everything on one thread instead of one for each core
    #[arg(long)]
    pub(crate) current_thread: bool,
    /// The process of a server whose processor time is also measured. Can be given several times
    #[arg(long)]
    pub(crate) server_pid: Vec<u32>,
    /// Count the allocations of requests
    #[arg(long)]
    pub(crate) allocations: bool,
    /// Print JSON, one object for each server
    #[arg(long)]
    pub(crate) json: bool,
    /// The directory for the file of --synced
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    pub(crate) directory: PathBuf,
    /// Run a server with constant replies until standard input ends, and print its address
    #[arg(long)]
    pub(crate) serve_constant: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mode {
    /// Read the data of a node
    Get,
    /// Write the data of a node
    Set,
    /// Create a node and delete it, which are two requests
    CreateDelete,
    /// Start an embedded server. The time ends when it has acknowledged a first write
    Start,
    /// Kill the leader of three embedded servers. The time ends when the next write of the same
    /// session is acknowledged
    Failover,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Over {
    /// The loopback interface
    Tcp,
    /// A pipe within this process
    Memory,
}

impl Options {
    /// Reads the command line. If it is invalid, prints a usage error and ends the program.
    pub(crate) fn from_command_line() -> Self {
        Self::try_parse().and_then(Self::checked).unwrap_or_else(|error| error.exit())
    }

    /// Checks whether the options can be combined.
    fn checked(self) -> Result<Self, clap::Error> {
        if self.synced && !self.constant && !self.serve_constant {
            let what = "--synced is an option of the server with constant replies; add --constant \
                        or --serve-constant";
            return Err(Self::command().error(ErrorKind::ArgumentConflict, what));
        }
        Ok(self)
    }

    pub(crate) fn warmup(&self) -> Duration {
        Duration::from_secs_f64(self.warmup)
    }

    pub(crate) fn measured(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }

    pub(crate) fn describe(&self) -> String {
        let threads = if self.current_thread { "one thread" } else { "a thread for each core" };
        let load = match self.rate {
            Some(rate) => format!("{rate} requests a second"),
            None => format!("depth {}", self.depth),
        };
        format!(
            "{:?}, {} session(s), {load}, {} bytes, {} round(s) of {} s, {threads}",
            self.mode, self.sessions, self.payload, self.rounds, self.seconds
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(arguments: &[&str]) -> Result<Options, clap::Error> {
        Options::try_parse_from(["bench"].iter().chain(arguments).copied())?.checked()
    }

    #[test]
    fn synced_requires_a_server_with_constant_replies() {
        let error = parse(&["--synced"]).unwrap_err();
        assert!(error.to_string().contains("--serve-constant"), "{error}");
        for server in ["--constant", "--serve-constant"] {
            assert!(parse(&["--synced", server]).unwrap().synced);
        }
    }
}
