//! How long the tasks of a lightly loaded service wait for a lock, an item, an election or a barrier.
//!
//! A fallback timer hides a missed wake-up from tests of throughput, and of single calls. Here it
//! shows, because each limit is shorter than those timers, which last a second or more.

mod coordination;
mod locks;
mod queues;
mod service;

use std::cell::Cell;
use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::time::sleep;
use znode::Supervisor;
use znode_testing::{Simulation, World};
use znode_tests::support::size;

use self::service::{Board, Program, Service, Wait, Worker};
use crate::{MINUTE, SECOND};

const ROUND_TRIP: Duration = Duration::from_millis(20);
/// The time between two steps. No limit is longer, so each step ends before the next one begins.
const STEP: Duration = ROUND_TRIP.saturating_mul(40);

/// A load, and the waiting times that a recipe may have under it.
#[derive(Clone, Copy)]
struct Scenario {
    name: &'static str,
    arrivals: Arrivals,
    /// The limit for the median, in round trips.
    median: u32,
    /// The limit for the 99th percentile, in round trips.
    tail: u32,
}

#[derive(Clone, Copy)]
enum Arrivals {
    /// A Poisson process with this mean gap. An arrival does not wait for earlier ones, and
    /// arrivals continue during a disturbance.
    Random(Duration),
    /// One step at a time, which ends this number of waits.
    Steps(usize),
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Steady,
    AfterRollingRestart,
    AfterRollingDeploy,
}

/// Causes one arrival, without waiting for its end.
type Arrive = Box<dyn Fn(&Board)>;

impl Scenario {
    /// Checks the waiting times of each phase, and returns the waits of all phases.
    ///
    /// Each process calls `open` once, and each of its tasks runs `work` on a clone of that handle.
    /// `arrive` gets the handle of a further process.
    fn check<H: Clone + 'static, F: Future<Output = ()> + Send + 'static>(
        self,
        open: impl Fn(&Supervisor) -> H,
        work: impl Fn(H, Worker) -> F,
        arrive: fn(&H, &Board),
    ) -> Vec<Wait> {
        let program = |supervisor: &Supervisor, workers: Vec<Worker>| {
            let handle = open(supervisor);
            workers.into_iter().map(|worker| work(handle.clone(), worker).boxed()).collect()
        };
        self.simulate(&program, &|supervisor| {
            let handle = open(supervisor);
            Box::new(move |board| arrive(&handle, board))
        })
    }

    /// Is not generic, so that the simulation is compiled once.
    fn simulate(self, program: Program<'_>, source: &dyn Fn(&Supervisor) -> Arrive) -> Vec<Wait> {
        let simulation = Simulation::new(1).like_apache().without_sockets().time_limit(60 * MINUTE);
        simulation.run(|world| async move {
            let mut service = Service::start(&world, program).await;
            let board = service.board();
            let arrive = source(&service.connect().await);
            let mut all = Vec::new();

            for phase in [Phase::Steady, Phase::AfterRollingRestart, Phase::AfterRollingDeploy] {
                let disturbance = match phase {
                    Phase::Steady => async {}.boxed_local(),
                    Phase::AfterRollingRestart => service.restart_servers().boxed_local(),
                    Phase::AfterRollingDeploy => service.deploy().boxed_local(),
                };
                self.disturb(&world, disturbance, &|| arrive(&board)).await;
                let waits = self.measure(&world, &board, &|| arrive(&board)).await;
                self.assert_within_limits(phase, &waits);
                all.extend(waits);
            }
            all
        })
    }

    /// Runs a disturbance, and gives the service a second to recover from it.
    async fn disturb(self, world: &World, disturbance: LocalBoxFuture<'_, ()>, arrive: &dyn Fn()) {
        let is_over = Cell::new(false);
        let recovery = async {
            disturbance.await;
            sleep(SECOND).await;
            is_over.set(true);
        };
        // The small form saves processor time with fewer of these arrivals, which are not measured.
        let gap_min = size(15 * ROUND_TRIP, Duration::ZERO);
        let load = async {
            while matches!(self.arrivals, Arrivals::Random(_)) && !is_over.get() {
                arrive();
                sleep(self.arrivals.gap(world).max(gap_min)).await;
            }
        };
        tokio::join!(recovery, load);
    }

    /// Returns the waits of the next arrivals.
    async fn measure(self, world: &World, board: &Board, arrive: &dyn Fn()) -> Vec<Wait> {
        let (count, waits_each) = match self.arrivals {
            Arrivals::Random(_) => (size(30, 500), 1),
            Arrivals::Steps(waits) => (size(2, 30), waits),
        };
        let began = world.elapsed();
        for _ in 0..count {
            arrive();
            sleep(self.arrivals.gap(world)).await;
        }
        // Each wait ends in this time, unless it is far beyond the limits.
        sleep(2 * SECOND).await;

        let waits = board.waits_since(began);
        assert_eq!(waits.len(), count * waits_each, "{}: the number of ended waits", self.name);
        waits
    }

    fn assert_within_limits(self, phase: Phase, waits: &[Wait]) {
        let mut times: Vec<_> = waits.iter().map(|wait| wait.time).collect();
        times.sort_unstable();
        let median = times[times.len() / 2];
        let tail = times[(times.len() * 99).div_ceil(100) - 1];
        let figures = format!(
            "{}, {phase:?}: median {:.1}, 99th percentile {:.1} round trips",
            self.name,
            median.div_duration_f64(ROUND_TRIP),
            tail.div_duration_f64(ROUND_TRIP),
        );
        println!("{figures}");
        assert!(median <= self.median * ROUND_TRIP && tail <= self.tail * ROUND_TRIP, "{figures}");
    }
}

impl Arrivals {
    /// Returns the time until the next arrival.
    fn gap(self, world: &World) -> Duration {
        let Self::Random(mean) = self else { return STEP };
        let uniform = (1 + world.random_below(10_000)) as f64 / 10_000.0;
        mean.mul_f64(-uniform.ln())
    }
}
