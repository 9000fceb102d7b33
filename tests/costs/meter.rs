//! A simulated server, and what its clients spend on a job.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use znode::{Client, Parents};
use znode_testing::{ClusterSpec, Fault, InstanceSpec, Simulation, TestingServer, World};

use crate::{MILLISECOND, MINUTE, SECOND};

/// What the measured clients have spent on a job.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Cost {
    /// The requests, without pings.
    pub(crate) requests: u64,
    /// The bytes in both directions.
    pub(crate) bytes: u64,
    /// The most ephemeral nodes that their sessions were seen to own.
    pub(crate) ephemerals: u64,
    /// The most tasks that were seen, beyond those that existed before the job.
    pub(crate) tasks: u64,
}

/// A server with the node `/home`, and the clients whose costs are counted.
pub(crate) struct Meter {
    pub(crate) world: World,
    /// A client whose costs are not counted, and whose link has no delay.
    pub(crate) other: Client,
    /// The round trip of the clients that connect from now on.
    pub(crate) round_trip: Cell<Duration>,
    clients: RefCell<Vec<Client>>,
}

/// Runs a job in a new simulation.
pub(crate) fn simulate(job: impl AsyncFn(&Meter) -> Cost) -> Cost {
    simulate_boxed(&|meter| {
        let job = &job;
        async move { job(&meter).await }.boxed_local()
    })
}

/// Is not generic, so that the simulation is compiled once.
fn simulate_boxed<'a>(job: &dyn Fn(Meter) -> LocalBoxFuture<'a, Cost>) -> Cost {
    // With Apache's tick, an idle server has less to do.
    let spec = ClusterSpec::new(1).each(InstanceSpec::new().tick(2 * SECOND));
    let simulation = Simulation::new(1).without_sockets().cluster(spec);
    simulation.time_limit(600 * MINUTE).run(|world| async move {
        let other = world.connect().await.unwrap();
        other.ensure_path("/home", Parents::Persistent).await.unwrap();
        let round_trip = Cell::new(2 * MILLISECOND);
        job(Meter { world, other, round_trip, clients: RefCell::default() }).await
    })
}

/// Lets the work in the background end.
pub(crate) async fn settle() {
    sleep(5 * SECOND).await;
}

/// Returns the number of tasks of the whole simulation.
pub(crate) fn tasks() -> u64 {
    Handle::current().metrics().num_alive_tasks() as u64
}

impl Meter {
    pub(crate) fn server(&self) -> &TestingServer {
        self.world.cluster().server(1)
    }

    /// Connects a client whose costs are counted.
    pub(crate) async fn client(&self) -> Client {
        let client = self.world.connect().await.unwrap();
        self.add(client).await
    }

    /// Connects a supervisor, whose first session is measured.
    pub(crate) async fn supervisor(&self) -> znode::Supervisor {
        let options = self.world.linked(znode::ConnectOptions::new());
        let servers = self.world.cluster().connect_string();
        let supervisor = znode::Supervisor::connect(options, &servers).await.unwrap();
        self.add(supervisor.client()).await;
        supervisor
    }

    async fn add(&self, client: Client) -> Client {
        self.clients.borrow_mut().push(client.clone());
        let number = self.clients.borrow().len();
        self.world.apply(Fault::SlowLink(number, self.round_trip.get() / 2)).await;
        client
    }

    pub(crate) async fn clients(&self, count: u32) -> Vec<Client> {
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(self.client().await);
        }
        clients
    }

    /// Returns the cost of a job. Nodes and tasks are counted while it runs, and at its end.
    pub(crate) async fn measure(&self, job: impl Future) -> Cost {
        let mut output = None;
        self.measure_boxed(Box::pin(async { output = Some(job.await) })).await
    }

    /// Returns the cost of a minute in which the program makes no call.
    pub(crate) async fn idle_minute(&self) -> Cost {
        settle().await;
        self.measure(sleep(MINUTE)).await
    }

    async fn measure_boxed(&self, mut job: LocalBoxFuture<'_, ()>) -> Cost {
        let before = self.totals().await;
        let mut cost = Cost::default();
        let started = self.world.elapsed();
        loop {
            // A short job is counted in each round trip, and a long one at growing intervals.
            let late = self.world.elapsed().saturating_sub(started + 50 * MILLISECOND);
            let interval = MILLISECOND.max(late / 2);
            let is_done = timeout(interval, &mut job).await.is_ok();
            let now = self.totals().await;
            cost = Cost {
                requests: now.requests - before.requests,
                bytes: now.bytes - before.bytes,
                ephemerals: cost.ephemerals.max(now.ephemerals),
                tasks: cost.tasks.max(now.tasks.saturating_sub(before.tasks)),
            };
            if is_done {
                return cost;
            }
        }
    }

    async fn totals(&self) -> Cost {
        let ephemerals = self.server().ephemerals().await;
        let mut totals = Cost { tasks: tasks(), ..Cost::default() };
        for client in self.clients.borrow().iter() {
            let stats = client.stats();
            totals.requests += stats.requests_ok + stats.requests_rejected;
            totals.bytes += stats.bytes_sent + stats.bytes_received;
            totals.ephemerals += ephemerals.get(&client.session_id()).map_or(0, Vec::len) as u64;
        }
        totals
    }
}

impl Cost {
    /// Checks the requests and the bytes against those of another job.
    #[track_caller]
    pub(crate) fn assert_at_most(self, times: u64, other: Self) {
        let is_cheap = self.requests <= times * other.requests && self.bytes <= times * other.bytes;
        assert!(is_cheap, "{self:?} is more than {times} times {other:?}");
    }
}
