//! What is compared: the tables of the page, their rows, and the programs of their columns.

use std::time::Duration;

use clap::ValueEnum;

/// The round trips that the proxy adds for the recipes.
pub(crate) const DELAYS: [Duration; 2] = [Duration::from_millis(2), Duration::from_millis(20)];

/// A table of the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Section {
    Recipes,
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
    Reads { tasks: u32 },
    Start,
    Failover,
    Memory,
    ServerReads,
    ServerWrites,
}

/// A workload, and the round trip that the proxy adds, if the clients connect through one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Row {
    pub(crate) workload: Workload,
    pub(crate) delay: Option<Duration>,
}

impl Section {
    pub(crate) const ALL: [Self; 4] =
        [Self::Recipes, Self::Client, Self::TestServers, Self::Server];

    /// Returns the programs of the columns. The first one is ours.
    pub(crate) fn columns(self) -> &'static [Program] {
        use Program::*;
        match self {
            Self::Recipes => &[Znode, Curator, Kazoo, ZookeeperClient],
            Self::Client => &[Znode, ZookeeperClient, TokioZookeeper],
            Self::TestServers => &[Znode, Curator],
            Self::Server => &[ZnodeServer, Apache],
        }
    }

    pub(crate) fn uses_apache(self) -> bool {
        matches!(self, Self::Recipes | Self::Server)
    }

    pub(crate) fn rows(self) -> Vec<Row> {
        use Workload::*;
        let workloads = match self {
            Self::Recipes => vec![HandOver, FreeLock, Election, Queue, Counter],
            Self::Client => [1, 64, 1000].map(|tasks| Reads { tasks }).into(),
            Self::TestServers => vec![Start, Failover, Memory],
            Self::Server => vec![ServerReads, ServerWrites],
        };
        let mut delays = vec![None];
        if self == Self::Recipes {
            delays.extend(DELAYS.map(Some));
        }
        let rows_of = |workload| delays.iter().map(move |&delay| Row { workload, delay });
        workloads.into_iter().flat_map(rows_of).collect()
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
    pub(crate) fn section(self) -> Section {
        match self {
            Self::HandOver | Self::FreeLock | Self::Election | Self::Queue | Self::Counter => {
                Section::Recipes
            }
            Self::Reads { .. } => Section::Client,
            Self::Start | Self::Failover | Self::Memory => Section::TestServers,
            Self::ServerReads | Self::ServerWrites => Section::Server,
        }
    }

    /// Returns the programs that have this workload. The only recipe of zookeeper-client is a lock.
    pub(crate) fn programs(self) -> Vec<Program> {
        let has_lock_only = |program: &Program| *program == Program::ZookeeperClient;
        let needs_more = matches!(self, Self::Election | Self::Queue | Self::Counter);
        let columns = self.section().columns().iter().copied();
        columns.filter(|program| !(needs_more && has_lock_only(program))).collect()
    }

    /// Returns its name for the drivers or for `bench`, and its number of contenders, candidates,
    /// waiting items, tasks or sessions.
    pub(crate) fn request(self) -> (&'static str, u32) {
        match self {
            Self::HandOver => ("hand-over", 8),
            Self::FreeLock => ("free-lock", 1),
            Self::Election => ("election", 3),
            Self::Queue => ("queue", 10),
            Self::Counter => ("counter", 1),
            Self::Reads { tasks } => ("reads", tasks),
            Self::Start => ("start", 1),
            Self::Failover => ("failover", 1),
            Self::Memory => ("memory", 1),
            Self::ServerReads => ("get", 8),
            Self::ServerWrites => ("set", 8),
        }
    }

    /// Returns whether its figures are operations a second, so that more is better.
    pub(crate) fn is_rate(self) -> bool {
        matches!(self.section(), Section::Client | Section::Server)
    }

    /// Returns the unit on the page, and by what a result is divided to get it.
    pub(crate) fn unit(self) -> (&'static str, f64) {
        match self {
            Self::Memory => ("MiB", 1.0),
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
            Workload::Reads { tasks: 1 } => "reads of 1 task",
            Workload::Reads { tasks } => &format!("reads of {tasks} tasks"),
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
