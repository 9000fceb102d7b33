//! What is compared: the tables of the page, their rows, and the programs of their columns.

use std::time::Duration;

use clap::ValueEnum;

use crate::contention::{Contest, Measure};
use crate::fleets::trials::{self, Trial};
use crate::queues::Load;
use crate::stalls::Stall;

/// The round trips that the proxy adds for the recipes.
pub(crate) const DELAYS: [Duration; 2] = [Duration::from_millis(2), Duration::from_millis(20)];

/// A round trip beside which the work of clients and servers hardly counts.
pub(crate) const LONG_DELAY: Duration = Duration::from_millis(200);

/// znode's default session timeout in seconds. The other clients get it for their faults.
pub(crate) const SESSION_TIMEOUT: f64 = 30.0;

/// The number of children on each level of the tree that is read.
pub(crate) const TREE: [u32; 3] = [200, 7, 7];

/// A table of the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Section {
    Recipes,
    Contention,
    Queues,
    Costs,
    Availability,
    Fleets,
    Client,
    TestServers,
    Server,
}

/// A client or a server that is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Program {
    Znode,
    Curator,
    Kazoo,
    ZookeeperClient,
    TokioZookeeper,
    ZnodeServer,
    Apache,
}

/// What the programs do in a row. `page.md` describes each workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Workload {
    HandOver,
    FreeLock,
    Election,
    Queue,
    Counter,
    SharedCounter,
    FreePermits,
    Walk,
    TreeCache,
    Contention(Contest, Measure),
    Grants(Stall),
    Workers(Load),
    NewLock,
    DeployReceived,
    DeploySent,
    LocksKept { fault: Fault, holders: Holders },
    WritePause { fault: Fault, setup: Setup },
    Overlap { is_fenced: bool },
    Fleet(Trial, trials::Measure),
    Reads { tasks: u32 },
    Start,
    Failover,
    Memory,
    ServerReads,
    ServerWrites,
}

/// What happens to one of three servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    PausedLeader,
    KilledLeader,
    FrozenFollower,
    FrozenLeader,
}

/// The options with which the clients meet a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Setup {
    Default,
    /// znode's preset for services. Curator gets a timeout for requests.
    Service,
}

/// What the holders of locks do during a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Holders {
    Idle,
    Writing,
    Strict,
}

/// A workload, and the round trip that the proxy adds, if the clients connect through one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Row {
    pub(crate) workload: Workload,
    pub(crate) delay: Option<Duration>,
}

impl Section {
    pub(crate) const ALL: [Self; 9] = [
        Self::Recipes,
        Self::Contention,
        Self::Queues,
        Self::Costs,
        Self::Availability,
        Self::Fleets,
        Self::Client,
        Self::TestServers,
        Self::Server,
    ];

    /// Returns the programs of the columns. The first one is ours.
    pub(crate) fn columns(self) -> &'static [Program] {
        use Program::*;
        match self {
            Self::Recipes => &[Znode, Curator, Kazoo, ZookeeperClient],
            Self::Client => &[Znode, ZookeeperClient, TokioZookeeper],
            Self::Contention
            | Self::Queues
            | Self::Costs
            | Self::Availability
            | Self::Fleets
            | Self::TestServers => &[Znode, Curator],
            Self::Server => &[ZnodeServer, Apache],
        }
    }

    /// Returns its heading on the page.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Recipes => "Recipes",
            Self::Contention => "Contention",
            Self::Queues => "Queues",
            Self::Costs => "Costs",
            Self::Availability => "Availability",
            Self::Fleets => "Fleets",
            Self::Client => "Client",
            Self::TestServers => "Test servers",
            Self::Server => "Server",
        }
    }

    /// Returns whether its figures depend on how fast our code runs.
    pub(crate) fn measures_speed(self) -> bool {
        !matches!(self, Self::Costs | Self::Availability)
    }

    pub(crate) fn uses_our_server(self) -> bool {
        matches!(self, Self::Client | Self::Server)
    }

    /// Returns whether its figures depend on the speed of Apache's server.
    pub(crate) fn needs_warm_apache(self) -> bool {
        matches!(self, Self::Recipes | Self::Contention | Self::Queues | Self::Server)
    }

    pub(crate) fn rows(self) -> Vec<Row> {
        use Workload::*;
        let workloads = match self {
            Self::Recipes => {
                let delays = [None, Some(DELAYS[0]), Some(DELAYS[1])];
                let recipes = [HandOver, FreeLock, Election, Queue, Counter].into_iter();
                let rows = recipes.flat_map(|workload| delays.map(|delay| Row { workload, delay }));
                // With a longer delay, Java's walk would take minutes.
                let trees = [Walk, TreeCache].map(|workload| Row { workload, delay: delays[1] });
                let shared =
                    [SharedCounter, FreePermits].map(|workload| Row { workload, delay: delays[2] });
                return rows.chain(shared).chain(trees).collect();
            }
            Self::Contention => {
                let contests = Contest::workloads().into_iter().map(Row::direct);
                return contests.chain([Stall::Holder, Stall::Network].map(Stall::row)).collect();
            }
            Self::Queues => return Load::rows(),
            Self::Costs => {
                let lock = Row { workload: NewLock, delay: Some(LONG_DELAY) };
                return vec![lock, Row::direct(DeployReceived), Row::direct(DeploySent)];
            }
            Self::Availability => {
                let faults = Fault::LASTING.into_iter().flat_map(Fault::workloads);
                faults.chain(Workload::OVERLAPS).collect()
            }
            Self::Fleets => Trial::workloads(),
            Self::Client => [1, 64, 1000].map(|tasks| Reads { tasks }).into(),
            Self::TestServers => vec![Start, Failover, Memory],
            Self::Server => vec![ServerReads, ServerWrites],
        };
        workloads.into_iter().map(Row::direct).collect()
    }
}

impl Fault {
    /// The faults after which the server does not return.
    pub(crate) const LASTING: [Self; 3] =
        [Self::KilledLeader, Self::FrozenFollower, Self::FrozenLeader];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::PausedLeader => "paused leader",
            Self::KilledLeader => "killed leader",
            Self::FrozenFollower => "frozen follower",
            Self::FrozenLeader => "frozen leader",
        }
    }

    fn workloads(self) -> impl Iterator<Item = Workload> {
        let kept = [Holders::Idle, Holders::Writing, Holders::Strict]
            .map(|holders| Workload::LocksKept { fault: self, holders });
        let pauses = [Setup::Default, Setup::Service]
            .map(|setup| Workload::WritePause { fault: self, setup });
        kept.into_iter().chain(pauses)
    }
}

impl Setup {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Service => "service",
        }
    }
}

impl Program {
    /// Returns the heading of its column, which is also its name for `peers.sh`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Znode => "znode",
            Self::Curator => "Curator",
            Self::Kazoo => "kazoo",
            Self::ZookeeperClient => "zookeeper-client",
            Self::TokioZookeeper => "tokio-zookeeper",
            Self::ZnodeServer => "znode-server",
            Self::Apache => "Apache ZooKeeper",
        }
    }
}

impl Workload {
    /// The workloads of a split.
    pub(crate) const OVERLAPS: [Self; 2] =
        [Self::Overlap { is_fenced: false }, Self::Overlap { is_fenced: true }];

    pub(crate) fn section(self) -> Section {
        match self {
            Self::HandOver | Self::FreeLock | Self::Election | Self::Queue | Self::Counter => {
                Section::Recipes
            }
            Self::SharedCounter | Self::FreePermits | Self::Walk | Self::TreeCache => {
                Section::Recipes
            }
            Self::Contention(..) | Self::Grants(_) => Section::Contention,
            Self::Workers(_) => Section::Queues,
            Self::NewLock | Self::DeployReceived | Self::DeploySent => Section::Costs,
            Self::LocksKept { .. } | Self::WritePause { .. } | Self::Overlap { .. } => {
                Section::Availability
            }
            Self::Fleet(..) => Section::Fleets,
            Self::Reads { .. } => Section::Client,
            Self::Start | Self::Failover | Self::Memory => Section::TestServers,
            Self::ServerReads | Self::ServerWrites => Section::Server,
        }
    }

    /// Returns the programs that have this workload. The only recipe of zookeeper-client is a lock.
    pub(crate) fn programs(self) -> Vec<Program> {
        if let Self::LocksKept { holders: Holders::Strict, .. } = self {
            return vec![Program::Znode];
        }
        if self.reads_tree() || matches!(self, Self::SharedCounter | Self::FreePermits) {
            return vec![Program::Znode, Program::Curator];
        }
        let has_lock_only = |program: &Program| *program == Program::ZookeeperClient;
        let needs_more = matches!(self, Self::Election | Self::Queue | Self::Counter);
        let columns = self.section().columns().iter().copied();
        columns.filter(|program| !(needs_more && has_lock_only(program))).collect()
    }

    /// Returns its name for the drivers or for `bench`, and its number of contenders, candidates,
    /// waiting items, nodes, calls a second, instances, tasks, workers or sessions.
    pub(crate) fn request(self) -> (String, u32) {
        let (name, count) = match self {
            Self::HandOver => ("hand-over", 8),
            Self::FreeLock => ("free-lock", 1),
            Self::Election => ("election", 3),
            Self::Queue => ("queue", 10),
            Self::Counter => ("counter", 1),
            Self::SharedCounter => ("shared-counter", 5),
            Self::FreePermits => ("free-permits", 50),
            Self::Walk => ("walk", tree_len()),
            Self::TreeCache => ("tree-cache", tree_len()),
            Self::Contention(contest, _) => contest.request(),
            Self::Grants(_) => ("calls", 100),
            Self::Workers(load) => return load.request(),
            Self::Reads { tasks } => ("reads", tasks),
            Self::NewLock => ("new-lock", 1),
            Self::DeployReceived | Self::DeploySent => ("provider", 2_000),
            Self::LocksKept { holders: Holders::Idle, .. } => ("holders", 6),
            Self::LocksKept { holders: Holders::Writing, .. } => ("writing-holders", 6),
            Self::LocksKept { holders: Holders::Strict, .. } => ("strict-holders", 6),
            Self::WritePause { setup: Setup::Default, .. } => ("writers", 3),
            Self::WritePause { setup: Setup::Service, .. } => ("service-writers", 3),
            Self::Overlap { is_fenced: false } => ("pair", 1),
            Self::Overlap { is_fenced: true } => ("fenced-pair", 1),
            Self::Fleet(trial, _) => ("fleet", trial.clients),
            Self::Start => ("start", 1),
            Self::Failover => ("failover", 1),
            Self::Memory => ("memory", 1),
            Self::ServerReads => ("get", 8),
            Self::ServerWrites => ("set", 8),
        };
        (name.to_owned(), count)
    }

    /// Returns the fault of a server that a workload of the table of availability meets.
    pub(crate) fn fault(self) -> Option<Fault> {
        match self {
            Self::LocksKept { fault, .. } | Self::WritePause { fault, .. } => Some(fault),
            _ => None,
        }
    }

    /// Returns whether its node needs a [`TREE`] below it.
    pub(crate) fn reads_tree(self) -> bool {
        matches!(self, Self::Walk | Self::TreeCache)
    }

    pub(crate) fn more_is_better(self) -> bool {
        match self {
            Self::Contention(_, measure) => measure != Measure::Requests,
            Self::Workers(load) => load != Load::Idle,
            _ => self.is_rate() || matches!(self, Self::LocksKept { .. } | Self::Grants(_)),
        }
    }

    /// Returns whether its figures are operations a second.
    fn is_rate(self) -> bool {
        matches!(self.section(), Section::Client | Section::Server)
    }

    /// Returns the unit on the page, and by what a result is divided to get it.
    pub(crate) fn unit(self) -> (&'static str, f64) {
        match self {
            Self::Memory => ("MiB", 1.0),
            Self::Contention(_, Measure::Rate)
            | Self::Workers(Load::Backlog { .. } | Load::Steady { .. }) => ("/s", 1.0),
            Self::Contention(_, Measure::LeastShare) => ("%", 1.0),
            Self::Contention(_, Measure::Requests) => ("requests", 1.0),
            Self::DeployReceived | Self::DeploySent => ("kB", 1e3),
            Self::LocksKept { .. } | Self::Grants(_) => ("%", 1.0),
            Self::WritePause { .. } | Self::Overlap { .. } => ("s", 1e3),
            Self::Fleet(_, trials::Measure::Recovery) => ("s", 1.0),
            Self::Fleet(_, trials::Measure::Connections) => ("per client", 1.0),
            _ if self.is_rate() => ("k/s", 1e3),
            _ => ("ms", 1.0),
        }
    }
}

impl Row {
    pub(crate) fn direct(workload: Workload) -> Self {
        Self { workload, delay: None }
    }

    /// Returns the first cell of the row, which no other row has.
    pub(crate) fn title(self) -> String {
        let workload = match self.workload {
            Workload::HandOver => "hand-over of a lock",
            Workload::FreeLock => "free lock",
            Workload::Election => "failover of a leader",
            Workload::Queue => "queue",
            Workload::Counter => "counter",
            Workload::SharedCounter => "counter of five sessions",
            Workload::FreePermits => "50 free permits",
            Workload::Walk => "walk of a tree",
            Workload::TreeCache => "cache of a tree",
            Workload::Contention(contest, measure) => &contest.title(measure),
            Workload::Grants(Stall::Holder) => "grants after a stalled holder",
            Workload::Grants(Stall::Network) => "grants after a stalled network",
            Workload::Workers(load) => &load.title(),
            Workload::Reads { tasks: 1 } => "reads of 1 task",
            Workload::Reads { tasks } => &format!("reads of {tasks} tasks"),
            Workload::NewLock => "lock on a new path",
            Workload::DeployReceived => "rolling deploy, bytes received",
            Workload::DeploySent => "rolling deploy, bytes sent",
            Workload::LocksKept { fault, holders } => {
                let locks = match holders {
                    Holders::Idle => "idle locks",
                    Holders::Writing => "locks of writers",
                    Holders::Strict => "strict locks",
                };
                &format!("{}: {locks} kept", fault.name())
            }
            Workload::WritePause { fault, setup } => {
                &format!("{}, {}: pause of writes", fault.name(), setup.name())
            }
            Workload::Overlap { is_fenced: false } => "split: overlap of two holders",
            Workload::Overlap { is_fenced: true } => "split: overlap until the session is lost",
            Workload::Fleet(trial, trials::Measure::Recovery) => {
                &format!("{}: recovery", trial.title())
            }
            Workload::Fleet(trial, trials::Measure::Connections) => {
                &format!("{}: connections", trial.title())
            }
            Workload::Start => "start of a test server",
            Workload::Failover => "failover of a test cluster",
            Workload::Memory => "memory of a test server",
            Workload::ServerReads => "reads of the server",
            Workload::ServerWrites => "writes of the server",
        };

        match (self.workload.section(), self.delay) {
            (_, Some(delay)) => format!("{workload}, {} ms delay", delay.as_millis()),
            (Section::Recipes, None) => format!("{workload}, no delay"),
            (_, None) => workload.to_owned(),
        }
    }
}

/// Returns the number of nodes in a [`TREE`], with its root.
fn tree_len() -> u32 {
    TREE.iter().rev().fold(1, |below, children| 1 + children * below)
}
