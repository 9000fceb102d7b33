//! The health of every server of an ensemble.
//!
//! The check asks each server for its role and zxid, and reads from it. Then it writes a node
//! through each server, while clients of all servers watch this node. Each server must notify its
//! client and return the new data. Last, it measures how many reads and writes each server executes
//! in a second.

mod report;
mod steps;

use std::fmt;
use std::time::Duration;

use znode::{ConnectOptions, ConnectString};

pub(crate) use self::report::{Report, Verdict};
pub(crate) use self::steps::examine;

/// The result of the health check for one server.
#[derive(Debug, Clone, PartialEq)]
pub struct Health {
    /// The server, as it is written in the connect string.
    pub server: String,
    /// The measured times and rates, or a description of what is wrong with the server.
    pub outcome: Result<Figures, String>,
}

/// The measured times and rates of a server that works.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Figures {
    /// How long it took to create a node.
    pub created: Duration,
    /// How long it took to write a node that the clients of all servers watched.
    pub published: Duration,
    /// The time from the start of that write until the last client was notified.
    pub notified: Duration,
    /// The number of reads that the server answered in a second when many were sent at the same
    /// time.
    pub reads_per_second: f64,
    /// The number of writes that the server answered in a second when many were sent at the same
    /// time.
    pub writes_per_second: f64,
}

/// Checks whether each server of the connect string works, and measures how fast it is. A server
/// fails the check if any step takes longer than `step_timeout`. The check sends `requests` reads
/// and as many writes to each server.
///
/// The check creates an ephemeral node `/znode-check-…` for each server, below the chroot. If
/// it may not do so, there are no figures, and the description begins with "writes not checked".
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use znode::ConnectOptions;
///
/// let ensemble = "zk1:2181,zk2:2181,zk3:2181".parse()?;
/// let step_timeout = Duration::from_secs(5);
/// for health in znode_cli::check(&ensemble, &ConnectOptions::new(), step_timeout, 1000).await {
///     println!("{health}");
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Cancel safety
/// If the future is dropped, the servers delete the nodes when the sessions of the check expire.
pub async fn check(
    ensemble: &ConnectString,
    options: &ConnectOptions,
    step_timeout: Duration,
    requests: u32,
) -> Vec<Health> {
    let health = |Report { server, verdict, .. }| match verdict {
        Verdict::Works(figures) => Health { server, outcome: Ok(figures) },
        Verdict::Answers(why) | Verdict::WaitsForLeader(why) | Verdict::Fault(why) => {
            Health { server, outcome: Err(why) }
        }
    };
    examine(ensemble, options, step_timeout, requests).await.into_iter().map(health).collect()
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.outcome {
            Ok(figures) => write!(f, "{:<22} ok     {figures}", self.server),
            Err(fault) => write!(f, "{:<22} FAULT  {fault}", self.server),
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { created, published, notified, reads_per_second, writes_per_second } = self;
        write!(f, "create {created:.1?}, write {published:.1?}, ")?;
        write!(f, "notify all clients {notified:.1?}; ")?;
        write!(f, "{reads_per_second:.0} reads/s, {writes_per_second:.0} writes/s")
    }
}
