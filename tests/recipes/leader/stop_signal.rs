//! The stop signal of a `Term` fires at the end of its term, in each recipe that has terms. The
//! clock is paused, so these tests run only on our server.

use std::convert::Infallible;
use std::future::pending;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{Notify, mpsc};
use tokio::time::sleep;
use znode::{Client, ConnectOptions, CreateMode, Parents, Supervisor, Version};
use znode_recipes::{ColdStandby, HotStandby, LeaderSelector, PeriodicJob, Shift, Term};
use znode_testing::TestingServer;
use znode_tests::support::{Task, Wire, soon, spawn};

const SECOND: Duration = Duration::from_secs(1);
const JOB_TIMEOUT: Duration = Duration::from_secs(20);

const PATH: &str = "/jobs/one";
const CHECKPOINT: &str = "/jobs/one/checkpoint";
const FIRST_PERIOD: &str = "2001-01-01T00:00:00.000Z/2001-01-01T00:00:01.000Z";

const RECIPES: [Recipe; 4] =
    [Recipe::Selector, Recipe::HotStandby, Recipe::ColdStandby, Recipe::Job];

#[derive(Debug, Clone, Copy)]
enum Recipe {
    Selector,
    HotStandby,
    ColdStandby,
    Job,
}

type Work = fn(Term) -> BoxFuture<'static, ()>;

/// A supervised instance. Work that returns leaves the election, or finishes its period.
struct Instance {
    server: TestingServer,
    operator: Client,
    supervisor: Supervisor,
    wire: Wire,
    terms: mpsc::UnboundedReceiver<Term>,
    stop: Arc<Notify>,
    running: Task<bool>,
}

impl Instance {
    async fn start(recipe: Recipe, work: Work) -> Self {
        println!("{recipe:?}");
        let server = TestingServer::start().await.unwrap();
        let operator = server.connect().await.unwrap();
        operator.ensure_path(PATH, Parents::Persistent).await.unwrap();
        operator.create(CHECKPOINT, FIRST_PERIOD, CreateMode::Persistent).await.unwrap();

        let wire = Wire::over(server.connector());
        let options = ConnectOptions::new().connector(wire.clone());
        let supervisor = Supervisor::connect(options, "zk").await.unwrap();

        let (term_sender, terms) = mpsc::unbounded_channel();
        let stop = Arc::new(Notify::new());
        let running = spawn(run(recipe, supervisor.clone(), Arc::clone(&stop), move |term| {
            drop(term_sender.send(term.clone()));
            work(term)
        }));
        Self { server, operator, supervisor, wire, terms, stop, running }
    }

    /// Waits for the next term, and spawns a loop that runs until that term's stop signal.
    async fn spawn_loop(&mut self) -> (Term, Task<()>) {
        let term = soon(self.terms.recv()).await.unwrap();
        let spawned = spawn(work_until_stopping(term.clone()));
        sleep(SECOND).await; // virtual: the clock is paused
        assert!(!term.is_stopping() && !spawned.is_finished());
        (term, spawned)
    }

    /// Checks that the loop ends, and that the instance gets another term for the same period.
    async fn check_loss(mut self, spawned: Task<()>) {
        soon(spawned).await.unwrap();
        self.spawn_loop().await;
        assert_eq!(self.operator.get_data(CHECKPOINT).await.unwrap().0, FIRST_PERIOD);
    }
}

/// Runs a recipe, and returns whether it has ended without an error.
async fn run(
    recipe: Recipe,
    supervisor: Supervisor,
    stop: Arc<Notify>,
    work: impl Fn(Term) -> BoxFuture<'static, ()>,
) -> bool {
    let lead = |term| work(term).map(ControlFlow::Break);
    let shift = |shift: Shift| lead(shift.term().clone());
    match recipe {
        Recipe::Selector => {
            let selector = LeaderSelector::supervised(&supervisor, "/leader");
            selector.run_until(stop.notified(), lead).await.is_ok()
        }
        Recipe::HotStandby => HotStandby::supervised(&supervisor, PATH).run(shift).await.is_ok(),
        Recipe::ColdStandby => {
            ColdStandby::supervised(&supervisor, "/jobs").run(shift).await.is_ok()
        }
        Recipe::Job => {
            let job = PeriodicJob::supervised(&supervisor, PATH, |time| time + SECOND, JOB_TIMEOUT);
            let attempt = |_, term| work(term).map(Ok::<_, Infallible>);
            job.run_until(stop.notified(), attempt).await.is_ok()
        }
    }
}

fn work_until_stopping(term: Term) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        term.until_stopping().await;
        assert!(term.is_stopping());
    })
}

#[tokio::test(start_paused = true)]
async fn expiry_ends_a_spawned_loop_and_inline_work_leads_again() {
    for recipe in RECIPES {
        let mut instance = Instance::start(recipe, work_until_stopping).await;
        let (_, spawned) = instance.spawn_loop().await;
        assert!(instance.server.expire(instance.supervisor.client().session_id()).await);
        instance.check_loss(spawned).await;
    }
}

#[tokio::test(start_paused = true)]
async fn deleted_node_ends_a_spawned_loop_and_inline_work_leads_again() {
    for recipe in RECIPES {
        let mut instance = Instance::start(recipe, work_until_stopping).await;
        let (term, spawned) = instance.spawn_loop().await;
        instance.operator.delete(term.sequencer().path(), Version::ANY).await.unwrap();
        instance.check_loss(spawned).await;
    }
}

#[tokio::test(start_paused = true)]
async fn timeout_of_a_job_ends_a_spawned_loop_and_records_no_period() {
    let mut instance = Instance::start(Recipe::Job, work_until_stopping).await;
    let (_, spawned) = instance.spawn_loop().await;
    instance.check_loss(spawned).await;
}

#[tokio::test(start_paused = true)]
async fn return_of_the_work_ends_a_spawned_loop_before_a_server_replies() {
    let work: Work = |_| sleep(2 * SECOND).boxed(); // virtual: the clock is paused
    for recipe in RECIPES {
        let mut instance = Instance::start(recipe, work).await;
        let (_, spawned) = instance.spawn_loop().await;
        instance.wire.stall();
        sleep(2 * SECOND).await; // virtual: the clock is paused
        assert!(spawned.is_finished() && !instance.running.is_finished());
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_run_ends_a_spawned_loop() {
    for recipe in RECIPES {
        let mut instance = Instance::start(recipe, |_| pending().boxed()).await;
        let (_, spawned) = instance.spawn_loop().await;
        instance.running.abort();
        soon(spawned).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn graceful_stop_lets_the_work_finish_as_the_leader() {
    let work: Work = |term| {
        Box::pin(async move {
            term.until_stopping().await;
            sleep(SECOND).await; // virtual: the clock is paused
            term.client().create("/finished", "", CreateMode::Persistent).await.unwrap();
        })
    };
    for recipe in [Recipe::Selector, Recipe::Job] {
        let mut instance = Instance::start(recipe, work).await;
        let (_, spawned) = instance.spawn_loop().await;
        instance.stop.notify_one();
        soon(spawned).await.unwrap();
        assert!(soon(instance.running).await.unwrap());
        assert!(instance.server.node("/finished").await.is_some());
    }
}
