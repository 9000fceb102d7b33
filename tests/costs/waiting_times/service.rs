//! Three processes with eight tasks each, their rolling deploy, and the record of their waits.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use znode::{ConnectOptions, Supervisor};
use znode_testing::{Fault, World};

use super::ROUND_TRIP;
use crate::SECOND;

pub(super) const PROCESSES: usize = 3;
pub(super) const TASKS: usize = 8;

/// Returns the tasks of a process.
pub(super) type Program<'a> = &'a dyn Fn(&Supervisor, Vec<Worker>) -> Vec<BoxFuture<'static, ()>>;

/// The running processes of a service.
pub(super) struct Service<'a> {
    program: Program<'a>,
    board: Board,
    processes: Vec<(Supervisor, JoinSet<()>)>,
    /// The number of clients so far, by which the simulation names the next one.
    links: usize,
}

/// What the test shares with the tasks of all processes. Times count from the simulation's start.
#[derive(Clone)]
pub(super) struct Board {
    pub(super) world: World,
    waits: Arc<Mutex<Vec<Wait>>>,
    /// When the most recent step began.
    step: Arc<watch::Sender<Duration>>,
    inboxes: Arc<[Inbox; PROCESSES]>,
}

/// The arrival times of the requests that no task of a process has begun yet.
struct Inbox {
    sender: mpsc::UnboundedSender<Duration>,
    receiver: tokio::sync::Mutex<mpsc::UnboundedReceiver<Duration>>,
}

/// One task of a process.
#[derive(Clone)]
pub(super) struct Worker {
    pub(super) board: Board,
    pub(super) process: usize,
    pub(super) task: usize,
}

/// A wait that has ended.
#[derive(Clone, Copy)]
pub(super) struct Wait {
    pub(super) process: usize,
    arrived: Duration,
    pub(super) time: Duration,
}

impl<'a> Service<'a> {
    pub(super) async fn start(world: &World, program: Program<'a>) -> Self {
        let inboxes = std::array::from_fn(|_| {
            let (sender, receiver) = mpsc::unbounded_channel();
            Inbox { sender, receiver: receiver.into() }
        });
        let board = Board {
            world: world.clone(),
            waits: Arc::default(),
            step: Arc::default(),
            inboxes: Arc::new(inboxes),
        };
        let mut service = Self { program, board, processes: Vec::new(), links: 0 };
        for process in 0..PROCESSES {
            service.start_process(process).await;
        }
        service
    }

    pub(super) fn board(&self) -> Board {
        self.board.clone()
    }

    /// Connects a supervisor that is one round trip away from the servers.
    pub(super) async fn connect(&mut self) -> Supervisor {
        let world = &self.board.world;
        let options = world.linked(ConnectOptions::new());
        world.apply(Fault::SlowLink(self.links, ROUND_TRIP / 2)).await;
        self.links += 1;
        Supervisor::connect(options, &world.cluster().connect_string()).await.unwrap()
    }

    /// Restarts one server after the other.
    pub(super) async fn restart_servers(&self) {
        let cluster = self.board.world.cluster();
        for server in cluster.ids() {
            cluster.restart(server).await.unwrap();
            sleep(3 * SECOND / 2).await;
        }
    }

    /// Replaces one process after the other. The new one starts before the old one stops.
    pub(super) async fn deploy(&mut self) {
        for process in 0..PROCESSES {
            self.start_process(process).await;
            sleep(SECOND / 2).await;
            let (supervisor, mut tasks) = self.processes.remove(0);
            tasks.shutdown().await;
            supervisor.close().await.unwrap();
        }
    }

    async fn start_process(&mut self, process: usize) {
        let supervisor = self.connect().await;
        let workers = (0..TASKS).map(|task| Worker { board: self.board(), process, task });
        let tasks = (self.program)(&supervisor, workers.collect());
        self.processes.push((supervisor, tasks.into_iter().collect()));
    }
}

impl Board {
    /// Sends a request to a random process.
    pub(super) fn request(&self) {
        let inbox = &self.inboxes[self.world.random_below(PROCESSES)];
        inbox.sender.send(self.world.elapsed()).unwrap();
    }

    pub(super) fn begin_step(&self) {
        self.step.send_replace(self.world.elapsed());
    }

    /// Returns the waits of the arrivals at this time or later.
    pub(super) fn waits_since(&self, time: Duration) -> Vec<Wait> {
        self.waits.lock().unwrap().iter().filter(|wait| wait.arrived >= time).copied().collect()
    }
}

impl Worker {
    /// Waits for a request to this process, and returns when it arrived.
    pub(super) async fn next_request(&self) -> Duration {
        self.board.inboxes[self.process].receiver.lock().await.recv().await.unwrap()
    }

    /// Waits until the next step begins.
    pub(super) async fn next_step(&self) {
        self.board.step.subscribe().changed().await.unwrap();
    }

    /// Records a wait that began with the most recent step, and ends now.
    pub(super) fn end_step(&self) {
        let arrived = *self.board.step.borrow();
        self.end_wait(arrived, Duration::ZERO);
    }

    /// Records a wait that ends now. It counts from the end of the arrival's `delay`.
    pub(super) fn end_wait(&self, arrived: Duration, delay: Duration) {
        let time = self.board.world.elapsed().checked_sub(arrived + delay);
        let time = time.expect("an item was delivered before it was due");
        self.board.waits.lock().unwrap().push(Wait { process: self.process, arrived, time });
    }
}
