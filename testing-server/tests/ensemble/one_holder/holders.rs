//! Instances of an application, which work in short steps for as long as they are told that they
//! hold a lock.

use std::ops::ControlFlow;
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use znode::{Client, Version};
use znode_recipes::{LeaderLatch, LeaderSelector, Mutex, Partitioner};

use crate::processes::soon;

/// The length of a step of the work. A step that has begun counts in full.
pub(super) const STEP: Duration = Duration::from_millis(100);

/// The pause between two writes of a busy holder.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The ways in which a holder is told that it holds.
#[derive(Debug, Clone, Copy)]
pub(super) enum Way {
    Run,
    State,
    Latch,
    Selector,
    Part,
}

/// Whether a holder writes to ZooKeeper.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Activity {
    Idle,
    Busy,
}

/// Returns each way with each activity.
pub(super) fn kinds() -> impl Iterator<Item = (Way, Activity)> {
    let ways = [Way::Run, Way::State, Way::Latch, Way::Selector, Way::Part];
    ways.into_iter().flat_map(|way| [(way, Activity::Idle), (way, Activity::Busy)])
}

/// The time in which an instance has worked.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    /// The beginning of the first step.
    pub(super) begin: Instant,
    /// The end of the newest step.
    pub(super) end: Instant,
    /// Whether the instance was told of a loss.
    pub(super) has_stopped: bool,
}

/// An instance, which runs until it is dropped.
pub(super) struct Instance {
    pub(super) client: Client,
    steps: Steps,
    _tasks: JoinSet<()>,
}

#[derive(Clone, Default)]
struct Steps(watch::Sender<Option<Span>>);

/// Records the end of the work, also if a recipe drops it.
struct Working(Steps);

impl Instance {
    /// Starts an instance that asks for the lock at `path` after a delay. A part goes to the
    /// instance with the lowest `id`.
    pub(super) fn start(
        id: &'static str,
        client: Client,
        (way, activity): (Way, Activity),
        path: &str,
        delay: Duration,
    ) -> Self {
        let steps = Steps::default();
        let mut tasks = JoinSet::new();

        let holding = hold(id, way, client.clone(), path.to_owned(), steps.clone());
        tasks.spawn(async move {
            sleep(delay).await;
            holding.await;
        });
        if activity == Activity::Busy {
            let client = client.clone();
            tasks.spawn(async move {
                sleep(delay).await;
                loop {
                    // Writes fail during the faults.
                    _ = client.set_data("/", "", Version::ANY).await;
                    sleep(WRITE_INTERVAL).await;
                }
            });
        }
        Self { client, steps, _tasks: tasks }
    }

    /// Returns `None` if the instance has not worked yet.
    pub(super) fn span(&self) -> Option<Span> {
        *self.steps.0.borrow()
    }

    /// Waits until the instance has begun to work.
    #[track_caller]
    pub(super) fn until_begun(&self) -> impl Future<Output = Span> {
        self.until(|_| true)
    }

    /// Waits until the instance was told of a loss.
    #[track_caller]
    pub(super) fn until_stopped(&self) -> impl Future<Output = Span> {
        self.until(|span| span.has_stopped)
    }

    #[track_caller]
    fn until(&self, is_wanted: fn(Span) -> bool) -> impl Future<Output = Span> {
        let mut spans = self.steps.0.subscribe();
        soon(async move {
            let wanted = spans.wait_for(|span| span.is_some_and(is_wanted)).await;
            wanted.unwrap().unwrap()
        })
    }
}

impl Steps {
    async fn work_while(self, holds: impl Fn() -> bool) {
        let working = Working(self);
        loop {
            // Read first, so that a stall of this thread cannot move a step behind the loss.
            let now = Instant::now();
            if !holds() {
                return;
            }
            working.0.record_step(now);
            sleep(STEP).await;
        }
    }

    fn record_step(&self, now: Instant) {
        self.0.send_modify(|span| {
            span.get_or_insert(Span { begin: now, end: now, has_stopped: false }).end = now + STEP;
        });
    }
}

impl Drop for Working {
    fn drop(&mut self) {
        self.0.0.send_modify(|span| {
            if let Some(span) = span {
                span.has_stopped = true;
            }
        });
    }
}

/// Waits for the lock, and works until it is lost. The result of the work is in `steps`.
async fn hold(id: &str, way: Way, client: Client, path: String, steps: Steps) {
    match way {
        Way::Run => {
            let guard = Mutex::new(&client, path).lock().await.unwrap();
            _ = guard.run(steps.work_while(|| true)).await;
        }
        Way::State => {
            let guard = Mutex::new(&client, path).lock().await.unwrap();
            steps.work_while(|| !guard.state().is_lost()).await;
        }
        Way::Latch => {
            let candidacy = LeaderLatch::new(&client, path).join();
            candidacy.until_leader().await.unwrap();
            steps.work_while(|| candidacy.epoch().is_some()).await;
        }
        Way::Selector => {
            let lead = |_| steps.clone().work_while(|| true).map(ControlFlow::Break);
            _ = LeaderSelector::new(&client, path).run(lead).await;
        }
        Way::Part => {
            let partitioner = Partitioner::new(&client, path, ["only"]).unwrap();
            let mut share = partitioner.join(id).await.unwrap();
            let part = share.recv().await.unwrap().unwrap();
            _ = part.run(steps.work_while(|| true)).await;
        }
    }
}
