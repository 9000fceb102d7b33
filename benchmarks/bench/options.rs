//! The command-line options of the benchmark.

use std::path::PathBuf;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser, ValueEnum};

/// The default of `--sessions` in the mode `GrowSessions`. Before the measurement, the same number
/// of other sessions is opened. With the embedded server, each session takes two file descriptors
/// of this process, so that all of them stay below the usual limit of 1024.
const GROWN_SESSIONS: &str = "200";

/// Sends load with the znode client to the embedded server, to others, or to all of them in turns.
#[derive(Debug, Clone, Parser)]
pub(crate) struct Options {
    /// What to measure
    #[arg(long, value_enum, default_value_t = Mode::Get)]
    pub(crate) mode: Mode,
    /// Pending requests of each session, in modes that send several at once
    #[arg(long, default_value_t = 64)]
    pub(crate) depth: usize,
    /// Sessions, each with its own connection. A queue has this many producers and as many
    /// consumers. The mode grow-sessions opens 200 by default
    #[arg(long, default_value_t = 1)]
    #[arg(default_value_if("mode", "grow-sessions", GROWN_SESSIONS))]
    pub(crate) sessions: usize,
    /// Bytes of data in each node
    #[arg(long, default_value_t = 100)]
    pub(crate) payload: usize,
    /// Nodes of the tree that caches are filled with. In the modes grow-*, the number of nodes,
    /// watches, requests, hosts or members
    #[arg(long, default_value_t = 100_000)]
    pub(crate) nodes: usize,
    /// In the modes grow-*, fail if twice the number takes more than this many times as long. 2 is
    /// linear growth, 4 is quadratic growth
    #[arg(long)]
    pub(crate) growth_max: Option<f64>,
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
    /// get, set and mixed. Without this option, a session sends a request when it has got a reply
    #[arg(long)]
    pub(crate) rate: Option<f64>,
    /// Await replies in any order, each as a future of its own, instead of one after the other
    #[arg(long)]
    pub(crate) unordered: bool,
    /// Await each reply in a task of its own, instead of one after the other
    #[arg(long, conflicts_with_all = ["unordered", "rate"])]
    pub(crate) tasks: bool,
    /// Release locks by dropping their guards, without waiting for the release
    #[arg(long)]
    pub(crate) dropped: bool,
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
    /// The directory for the files of --synced and of the mode restart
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
    /// Seven reads to three writes
    Mixed,
    /// Create a node and delete it, which are two requests
    CreateDelete,
    /// Open a session and close it
    Connect,
    /// Open a session, create an ephemeral node, and close the session
    Churn,
    /// Change a node that all sessions watch, and wait until all of them are notified
    FanOut,
    /// Take a lock and release it. Each session has its own lock
    Lock,
    /// Take a lock and release it. All sessions use the same lock
    Contend,
    /// Let each session take the same lock once. The time ends when the last session has released
    /// the lock
    ContendOnce,
    /// Take one of two permits of a semaphore and release it. All sessions use the same semaphore
    Semaphore,
    /// Put items into a queue and take them out again
    Queue,
    /// Add one to a counter. All sessions use the same counter
    Counter,
    /// Create the tree at `/cache-tree` that caches are filled with, unless it exists
    Plant,
    /// Fill a cache with the tree at `/cache-tree`. Another process should create the tree, because
    /// this also takes memory
    Cache,
    /// Read random nodes of the tree at `/cache-tree`
    Roam,
    /// Open sessions that watch nodes of the tree at `/cache-tree`, until standard input ends
    Hold,
    /// Create children of one node. Measures the growth of the server's memory, and whether twice
    /// as many nodes take twice as long
    GrowNodes,
    /// Open idle sessions, and measure the same as grow-nodes
    GrowSessions,
    /// Set watches, and measure the same as grow-nodes
    GrowWatches,
    /// Watch one node from many tasks, and change the node. Measures whether twice as many watchers
    /// take twice as long
    GrowWatchers,
    /// End a session with many ephemeral nodes. Measures whether twice as many nodes take twice as
    /// long. The maximum is the longest time that another client has waited for a reply
    GrowEphemerals,
    /// Fill a cache. Measures whether twice as many nodes take twice as long
    GrowCache,
    /// Send requests at once. Measures whether twice as many requests take twice as long
    GrowRequests,
    /// Connect with a list of hosts, and replace half of them. Measures whether twice as many hosts
    /// take twice as long
    GrowHosts,
    /// Join a group. Measures whether twice as many members take twice as long
    GrowMembers,
    /// Start an embedded server. The time ends when it has acknowledged a first write
    Start,
    /// Start three embedded voting servers. The time ends when they have acknowledged a first write
    StartCluster,
    /// Kill the leader of three embedded servers. The time ends when the next write of the same
    /// session is acknowledged
    Failover,
    /// Read a node from an embedded server that runs on the same thread as the client
    Inside,
    /// Stop an embedded server that has a session
    Stop,
    /// Stop three embedded voting servers that have a session
    StopCluster,
    /// Start an embedded server whose files contain many nodes. The time ends when the server has
    /// answered a request
    Restart,
    /// Kill the leader of an ensemble while sessions write, and measure how long no write succeeds.
    /// `--server-pid` must name the processes in the order of the servers in `--against`
    Outage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Over {
    /// The loopback interface
    Tcp,
    /// A pipe within this process
    Memory,
}

impl Mode {
    /// Returns whether the mode measures two sizes, one after the other.
    pub(crate) fn has_sizes(self) -> bool {
        matches!(
            self,
            Self::GrowWatchers
                | Self::GrowEphemerals
                | Self::GrowCache
                | Self::GrowRequests
                | Self::GrowHosts
                | Self::GrowMembers
        )
    }
}

impl Options {
    /// Reads the command line. If it is invalid, prints a usage error and ends the program.
    pub(crate) fn from_command_line() -> Self {
        Self::try_parse().and_then(Self::checked).unwrap_or_else(|error| error.exit())
    }

    /// Checks whether the options can be combined.
    fn checked(self) -> Result<Self, clap::Error> {
        let what = if self.synced && !self.constant && !self.serve_constant {
            "--synced is an option of the server with constant replies; add --constant or \
             --serve-constant"
                .to_owned()
        } else if self.mode == Mode::GrowSessions && self.sessions < 2 {
            "the mode grow-sessions compares all sessions with half of them; use --sessions with \
             at least 2"
                .to_owned()
        } else {
            return Ok(self);
        };
        Err(Self::command().error(ErrorKind::ArgumentConflict, what))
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
    fn grow_sessions_opens_many_sessions_unless_their_number_is_given() {
        let sessions = |arguments: &[&str]| parse(arguments).unwrap().sessions;
        assert_eq!(sessions(&["--mode", "grow-sessions"]), 200);
        assert_eq!(sessions(&["--sessions", "2", "--mode", "grow-sessions"]), 2);
        assert_eq!(sessions(&["--mode", "grow-nodes"]), 1);
        assert_eq!(sessions(&[]), 1);
        for too_few in ["0", "1"] {
            let error = parse(&["--mode", "grow-sessions", "--sessions", too_few]).unwrap_err();
            assert!(error.to_string().contains("--sessions with at least 2"), "{error}");
        }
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
