//! On Apache's servers with their sample timing, a default holder stops before the next one begins,
//! and keeps its lock while the servers replace their leader.
//!
//! `tests/simulation/one_holder.rs` has the same checks, but only Apache's leader replies to a
//! `sync` after it was replaced. A run mostly waits, so several ensembles share the runs.
#![expect(clippy::disallowed_methods, reason = "Apache's servers run in real time")]

mod holders;
mod network;
mod relay;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use znode::__private::{ClientInternals, Random};
use znode::{Client, ConnectOptions};
use znode_tests::support::{Wire, allow_many_open_files, given_seed, scale, scaled};

use crate::processes::{soon, turn};
use holders::{Activity, Instance, STEP, kinds};
use network::{Network, SERVERS};
use relay::Link;

/// The number of ensembles that run at once. Each needs about 400 MB.
const ENSEMBLES_MAX: usize = 12;

/// The servers' tick, and also the interval at which an idle holder asks the leader.
const TICK: Duration = Duration::from_secs(2);

/// How long a leader stays away. An idle holder gives up sooner, unless it reaches the new leader.
const OUTAGE: Duration = Duration::from_secs(20);

/// The write that has taken a lock proves the session for a while. From this age of the lock on,
/// the proof no longer helps an idle holder through an outage.
const LOCK_AGE: Duration = Duration::from_secs(12);

/// The time in which servers replace a frozen leader unless they are starved: `syncLimit`, and
/// three seconds for an election that takes less than one on an idle machine.
const REPLACEMENT_MAX: Duration = Duration::from_secs(13);

/// How often a run is tried if its servers are starved.
const ATTEMPTS_MAX: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Scenario {
    Split(Split),
    Leader(Failure),
}

/// With whom a split leaves the holder.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Split {
    MinorityFollower,
    OldLeader,
    /// Only the followers get a reset. They elect a new leader at once, while the old one goes on.
    UnawareOldLeader,
    Nobody,
}

/// What happens to the leader.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Failure {
    Killed,
    Frozen,
}

const SCENARIOS: [Scenario; 6] = [
    Scenario::Split(Split::OldLeader),
    Scenario::Split(Split::UnawareOldLeader),
    Scenario::Split(Split::MinorityFollower),
    Scenario::Split(Split::Nobody),
    Scenario::Leader(Failure::Frozen),
    Scenario::Leader(Failure::Killed),
];

/// The margin of each holder of a run, in seconds.
type Margins = Vec<f64>;

#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn default_holders_stop_first_in_a_split_and_outlast_a_failed_leader() {
    let _turn = turn().await;
    allow_many_open_files();
    let seed = given_seed().unwrap_or(20_270_105);
    println!("ZNODE_TEST_SEED={seed} ZNODE_TEST_SCALE={}", scale());

    let count = scaled(SCENARIOS.len());
    let next = AtomicUsize::new(0);
    let take = || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|number| *number < count);
    let (passed, results) = mpsc::channel();
    // Starting and stopping a server blocks, which must not delay the clients of other ensembles.
    // If a run fails, the scope panics after the other ensembles have finished.
    thread::scope(|scope| {
        for passed in vec![passed; count.min(ENSEMBLES_MAX)] {
            scope.spawn(move || runs_on_one_ensemble(seed, take, &passed));
        }
        print_summary(&Vec::from_iter(results));
    });
}

/// Starts an ensemble, and does runs on it for as long as `take` returns their numbers.
#[tokio::main(flavor = "current_thread")]
async fn runs_on_one_ensemble(
    seed: u64,
    take: impl Fn() -> Option<usize>,
    passed: &mpsc::Sender<(Scenario, Margins)>,
) {
    let mut network = Network::start().await;
    while let Some(number) = take() {
        let scenario = SCENARIOS[number % SCENARIOS.len()];
        let name = format!("run {number}, {scenario:?}");
        let random = Random::stream(seed, number as u64);
        let mut run = Run { name: &name, random, network: &mut network };

        let margins = tokio::select! {
            () = report_stalls(&name) => unreachable!(),
            margins = run.check(scenario, number) => margins,
        };
        println!("{name}: smallest margin {:.2} s", smallest(&margins));
        passed.send((scenario, margins)).unwrap();
    }
}

/// One fault, with new holders. The ensemble is whole again afterwards.
struct Run<'a> {
    name: &'a str,
    random: Random,
    network: &'a mut Network,
}

impl Run<'_> {
    async fn check(&mut self, scenario: Scenario, number: usize) -> Margins {
        let path = format!("/run-{number}");
        let failure = match scenario {
            Scenario::Split(split) => return self.holders_stop_first(split, &path).await,
            Scenario::Leader(failure) => failure,
        };

        // Servers that start would slow down the election.
        Network::until_all_have_started().await;
        for attempt in 0..ATTEMPTS_MAX {
            if let Some(margins) = self.locks_are_kept(failure, &format!("{path}/{attempt}")).await
            {
                return margins;
            }
        }
        panic!("{}: the machine is too busy for the servers to elect a leader in time", self.name);
    }

    /// Returns the times from the end of each holder's last step to the first step of the next one.
    async fn holders_stop_first(&mut self, split: Split, path: &str) -> Margins {
        let leader = self.network.settled_leader().await;
        let own = match split {
            Split::OldLeader | Split::UnawareOldLeader => leader,
            Split::MinorityFollower => leader % 3 + 1,
            Split::Nobody => *self.random.pick(&SERVERS),
        };
        let majority = self.network.hosts(SERVERS.into_iter().filter(|server| *server != own));
        let wire = Wire::tcp();

        let mut holders = Vec::new();
        for (index, kind) in kinds().enumerate() {
            let (options, hosts) = match split {
                Split::Nobody => (ConnectOptions::new().connector(wire.clone()), &SERVERS[..]),
                _ => (ConnectOptions::new(), &[own][..]),
            };
            let hosts = self.network.hosts(hosts.iter().copied());
            let client = soon(options.connect(&hosts)).await.unwrap();
            let path = format!("{path}/{index}");
            holders.push((kind, Instance::start("a", client, kind, &path, self.phase()), path));
        }
        let mut pairs = Vec::new();
        for (kind, holder, path) in holders {
            holder.until_begun().await;
            let client = soon(Client::connect(&majority)).await.unwrap();
            let next =
                Instance::start("b", client, (kind.0, Activity::Idle), &path, Duration::ZERO);
            pairs.push((kind, holder, next));
        }

        sleep(TICK + self.phase()).await;
        let is_same_leader = self.network.settled_leader().await == leader;
        assert!(is_same_leader, "{}: the leader has changed without a fault", self.name);
        for (kind, holder, next) in &pairs {
            let is_in_order = !holder.span().unwrap().has_stopped && next.span().is_none();
            assert!(is_in_order, "{}: {kind:?} has lost its lock without a fault", self.name);
        }
        let split_at = Instant::now();
        match split {
            Split::MinorityFollower | Split::OldLeader => self.network.isolate(own, Link::Silent),
            Split::UnawareOldLeader => self.network.isolate(own, Link::ResetsCaller),
            Split::Nobody => wire.stall(),
        }

        let mut margins = Vec::new();
        let mut overlaps = Vec::new();
        for (kind, holder, next) in &pairs {
            let begin = (next.until_begun().await.begin - split_at).as_secs_f64();
            let end = (holder.until_stopped().await.end - split_at).as_secs_f64();
            if end > begin {
                overlaps.push(format!("{kind:?} until {end:.2} s, the next from {begin:.2} s"));
            }
            margins.push(begin - end);
        }
        assert!(overlaps.is_empty(), "{}: two holders work at once: {overlaps:#?}", self.name);

        wire.resume();
        self.network.heal();
        margins
    }

    /// Returns how much longer each holder would have waited for a reply of the leader. Returns
    /// `None` if locks were lost because the servers were too slow.
    async fn locks_are_kept(&mut self, failure: Failure, path: &str) -> Option<Margins> {
        self.network.settled_leader().await;
        let clients = self.network.clients_of_each_server(kinds().count()).await;
        let mut holders = Vec::new();
        for (server, clients) in SERVERS.into_iter().zip(clients) {
            for (kind, client) in kinds().zip(clients) {
                let path = format!("{path}/{}", holders.len());
                let name = format!("{kind:?} at server {server}");
                holders.push((name, Instance::start("a", client, kind, &path, self.phase())));
            }
        }
        for (_, holder) in &holders {
            holder.until_begun().await;
        }

        sleep(LOCK_AGE + self.phase()).await;
        let leader = self.network.settled_leader().await;
        match failure {
            Failure::Killed => self.network.ensemble.member(leader).kill(),
            Failure::Frozen => self.network.ensemble.member(leader).signal("-STOP"),
        }

        let failed_at = Instant::now();
        let mut margins = vec![f64::INFINITY; holders.len()];
        let mut replaced_after = None;
        while failed_at.elapsed() < OUTAGE {
            sleep(STEP).await;
            if replaced_after.is_none() && self.network.has_replaced(leader).await {
                replaced_after = Some(failed_at.elapsed());
            }
            for (margin, (_, holder)) in margins.iter_mut().zip(&holders) {
                *margin = margin.min(trust_left(&holder.client).as_secs_f64());
            }
        }

        match failure {
            Failure::Killed => self.network.ensemble.member(leader).start(),
            Failure::Frozen => self.network.ensemble.member(leader).signal("-CONT"),
        }
        self.network.settled_leader().await;

        let mut lost = Vec::new();
        for (name, holder) in &holders {
            let synced = soon(holder.client.retry_idempotent(|| holder.client.sync("/"))).await;
            let span = holder.span().unwrap();
            if span.has_stopped || synced.is_err() {
                lost.push(format!("{name} after {:.2?}: {synced:?}", span.end - failed_at));
            }
        }
        if lost.is_empty() {
            return Some(margins);
        }

        let name = self.name;
        let report = format!("leader {leader} was replaced after {replaced_after:.2?}: {lost:#?}");
        let is_starved = replaced_after.is_none_or(|time| time > REPLACEMENT_MAX);
        assert!(is_starved, "{name}: locks are lost, although {report}");
        println!("{name} is repeated, because {report}");
        None
    }

    /// Returns a random part of a tick.
    fn phase(&mut self) -> Duration {
        TICK * self.random.below(1_000_u32) / 1_000
    }
}

/// Returns how long the guards of a client last without another reply of the leader. A guard that
/// has a proof from a write may last longer.
fn trust_left(client: &Client) -> Duration {
    let clock_drift = client.session_timeout() / 100;
    let left = client.trusted_until().saturating_duration_since(Instant::now());
    left.saturating_sub(clock_drift)
}

/// Prints each long stall of this thread, so that a reader can tell a starved run from a fault.
async fn report_stalls(name: &str) {
    const STALL_MIN: Duration = Duration::from_millis(500);
    loop {
        let due = Instant::now() + STEP;
        sleep(STEP).await;
        let stall = due.elapsed();
        if stall >= STALL_MIN {
            println!("{name}: the clients did not run for {stall:.2?}");
        }
    }
}

fn print_summary(passed: &[(Scenario, Margins)]) {
    for scenario in SCENARIOS {
        let runs: Vec<_> = passed.iter().filter(|(of, _)| *of == scenario).collect();
        let margins: Margins = runs.iter().flat_map(|(_, margins)| margins).copied().collect();
        println!(
            "{scenario:?}: {} runs have passed, with {} holders; smallest margin {:.2} s",
            runs.len(),
            margins.len(),
            smallest(&margins),
        );
    }
}

fn smallest(margins: &[f64]) -> f64 {
    margins.iter().copied().fold(f64::INFINITY, f64::min)
}
