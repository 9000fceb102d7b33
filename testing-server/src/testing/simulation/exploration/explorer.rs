//! Numbers the requests, events, writes and pings of one run, and notices when a fault is due.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use znode::SessionId;

use super::fault_kind::{FaultKind, Target};
use super::recovery::{Phase, RequestKind, Sent, shape};
use super::report::{FailedRun, Meanwhile};
use super::run_name::RunName;
use super::threads::ThreadDetector;
use crate::testing::simulation::programs::Program;
use crate::testing::simulation::simulated_link::SimulatedLink;

/// A request is periodic, as polls and renewals are, if the client has sent the same bytes this
/// often before, for the first time this long ago, and with no change or event in between.
const PERIODIC_COUNT: usize = 2;
const PERIODIC_AGE: Duration = Duration::from_millis(250);

/// The exploration's part of one run.
#[derive(Debug, Default)]
pub(in crate::testing::simulation) struct Explorer {
    pub(super) name: RunName,
    pub(super) threads: ThreadDetector,
    /// Holds back the test function and its tasks, so that a fault hits none of their requests.
    pub(in crate::testing::simulation) test: Program,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// The faults that could have been injected so far.
    pub(super) possible: Vec<Target>,
    /// The requests that could have got them.
    pub(super) sent: Vec<Sent>,
    clients: BTreeMap<usize, ClientState>,
    /// The faults that have begun, in the order of the targets.
    pub(super) begun: Vec<Begun>,
    /// For a lag, which begins earlier: the request of the target, once it is sent.
    pub(super) lagged: Option<Place>,
    /// For a delay: its progress, and what other clients do until its end.
    pub(super) stage: Stage,
    meanwhile: Meanwhile,
    /// For a late write: the session of its sender.
    pub(super) late_writer: Option<SessionId>,
    /// For a late write: how many writes of other sessions have arrived since the expiry.
    pub(super) successor_writes: usize,
    /// For a late write: the description of the write for which it has waited.
    pub(super) overtaken_by: Option<String>,
    /// For an expiry: the program whose network has failed, until the repair.
    pub(super) in_outage: Option<Arc<Program>>,
    /// For an expiry: the first client that this program has added during the outage.
    pub(super) next_link: Option<usize>,
    /// For an expiry: the containers that were empty during the outage.
    pub(super) empty_containers: BTreeSet<String>,
    /// Whether a program has named one of them in a later request.
    pub(super) is_empty_container_used: bool,
    /// For an expiry that could also come from a cut-off server: whether the session has ended
    /// with ephemeral nodes.
    pub(super) has_lost_nodes: bool,
    /// Whether the test or another program has sent a request since then, during the outage.
    pub(super) has_contender: bool,
    /// While a server is cut off: the server to which new clients connect.
    pub(super) fallback_server: Option<u64>,
    /// For a lost reply: whether a third server exists, which might not have the write yet.
    pub(super) has_other_follower: bool,
    /// Whether the test has begun its final checks.
    pub(super) is_closed: bool,
    /// The containers that were removed with their data before these checks.
    pub(super) lost_containers: BTreeSet<String>,
    /// The number of requests of the test's own clients that have no reply yet.
    pub(super) test_requests: usize,
}

/// A fault that has begun.
#[derive(Debug)]
pub(super) struct Begun {
    pub(super) place: Place,
    client: usize,
    program: Arc<Program>,
    /// Describes as much of the fault as has happened.
    pub(super) description: Option<String>,
    /// The number of its mark on the timeline.
    pub(super) mark: Option<usize>,
    pub(super) is_repaired: bool,
}

/// The progress of a delay. A late request and a late reply have only the stages `Held` and
/// `Arrived`.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    #[default]
    NoDelay,
    Held,
    /// The sessions of the writer have expired.
    AwaitsSuccessor,
    /// The writes of other sessions for which the run waits have arrived since then.
    Overtaken,
    Released,
    Arrived,
}

#[derive(Debug, Default)]
struct ClientState {
    requests: usize,
    events: usize,
    writes: usize,
    pings: usize,
    /// Whether a request or a write was counted after the last ping.
    has_worked: bool,
    /// When the last request or write was counted.
    worked_at: Duration,
    /// Whether the last ping was a holder's heartbeat that came sooner than a real ping would have.
    was_ping_early: bool,
    /// The requests that may be periodic, each with its first time and its count.
    repeated: BTreeMap<Vec<u8>, (Duration, usize)>,
}

/// The description of a request, an event or a write, and the server of its connection.
#[derive(Debug, Clone)]
pub(super) struct Place {
    pub(super) what: String,
    pub(super) server: Option<u64>,
}

/// A request to a server.
#[derive(Debug)]
pub(super) struct Request<'a> {
    /// The operation and its paths.
    pub(super) description: String,
    pub(super) request_kind: RequestKind,
    pub(super) faults: &'static [FaultKind],
    /// Its bytes without the xid, if sending it again would leave the same nodes and data.
    pub(super) repeatable: Option<&'a [u8]>,
}

impl Explorer {
    pub(super) fn new(name: RunName) -> Self {
        Self { name, ..Self::default() }
    }

    /// Returns the seed for the clients and for all latencies, in a simulation with this seed.
    pub(in crate::testing::simulation) fn timing_seed(&self, seed: u64) -> u64 {
        self.name.timing_seed(seed)
    }

    /// Describes the faults that have happened.
    pub(super) fn faults(&self) -> Vec<String> {
        self.lock().begun.iter().filter_map(|begun| begun.description.clone()).collect()
    }

    pub(in crate::testing::simulation) fn has_fault(&self) -> bool {
        !self.lock().begun.is_empty()
    }

    pub(super) fn failed_run(&self) -> FailedRun {
        let faults = self.faults();
        let state = self.lock();
        let has_delay = state.stage != Stage::NoDelay;
        let meanwhile = if has_delay { Some(state.meanwhile.clone()) } else { None };
        FailedRun {
            name: self.name.clone(),
            faults,
            meanwhile,
            lost_containers: state.lost_containers.iter().cloned().collect(),
            ..FailedRun::default()
        }
    }

    /// Lets no fault begin any more, and waits until those that have begun are repaired.
    pub(in crate::testing::simulation) async fn close(&self) {
        self.change(|state| state.is_closed = true);
        self.until_true(|state| state.begun.iter().all(|begun| begun.is_repaired)).await;
    }

    /// Counts a request of a program. Returns the fault that begins at this request or its reply.
    pub(super) fn request(
        &self,
        link: &SimulatedLink,
        request: &Request<'_>,
        place: &Place,
    ) -> Option<FaultKind> {
        self.change(|state| self.count_request(state, link, request, place))
    }

    fn count_request(
        &self,
        state: &mut State,
        link: &SimulatedLink,
        request: &Request<'_>,
        place: &Place,
    ) -> Option<FaultKind> {
        let client = link.client;
        state.note_use_of_containers(link, request);

        let counts = state.clients.entry(client).or_default();
        if state.is_closed {
            return None;
        }
        // A client that polls, or renews a strict guard, is idle but sends no pings.
        if counts.is_periodic(link.journal.elapsed(), request.repeatable) {
            return self.count_ping(state, link, Duration::ZERO);
        }

        counts.requests += 1;
        counts.has_worked = true;
        counts.worked_at = link.journal.elapsed();
        let number = counts.requests;
        let phase = state.phase(link);
        state.sent.push(Sent {
            client,
            number,
            shape: shape(&request.description),
            request_kind: request.request_kind,
            phase,
        });

        let mut faults = request.faults.to_vec();
        if request.request_kind == RequestKind::Write {
            faults.push(FaultKind::SlowCommit);
        }
        let due = self.offer(state, &faults, client, number);

        // A lag begins one request before its target, so that the server misses the writes between
        // the two. At the target, the injector only needs its description and its server.
        let first = self.name.targets.first();
        let lag = first.filter(|first| first.kind == FaultKind::Lag && first.client == client);
        match lag {
            Some(lag) if number + 1 == lag.number => Some(FaultKind::Lag),
            Some(lag) if number == lag.number => {
                state.lagged = Some(place.clone());
                due.filter(|kind| *kind != FaultKind::Lag)
            }
            _ => due,
        }
    }

    /// Counts an event of a program. Returns the fault that begins at it.
    pub(super) fn event(&self, client: usize) -> Option<FaultKind> {
        let mut state = self.lock();
        let counts = state.clients.entry(client).or_default();
        // A request that follows an event may react to it, so it is not periodic.
        counts.repeated.clear();

        counts.events += 1;
        let number = counts.events;
        self.offer(&mut state, &[FaultKind::LostEvent], client, number)
    }

    /// Counts a write to another system. Returns the fault that begins at it.
    pub(super) fn write(&self, link: &SimulatedLink, name: &str) -> Option<FaultKind> {
        let mut state = self.lock();
        let counts = state.clients.entry(link.client).or_default();
        let now = link.journal.elapsed();
        if !link.program.is_under_test {
            return None;
        }
        // The effect of a write is opaque, so only its name can show that it is a poll.
        if counts.is_periodic(now, Some(name.as_bytes())) {
            return None;
        }

        counts.writes += 1;
        counts.has_worked = true;
        counts.worked_at = now;
        let number = counts.writes;
        self.offer(&mut state, FaultKind::OF_WRITE, link.client, number)
    }

    /// Returns the fault that begins at a ping. `interval` is the idle time before a real ping, if
    /// this one is a holder's heartbeat, and otherwise zero.
    pub(super) fn ping(&self, link: &SimulatedLink, interval: Duration) -> Option<FaultKind> {
        self.count_ping(&mut self.lock(), link, interval)
    }

    /// Counts a ping, if it is the first after other work. Later ones would find the program in the
    /// same state. But a holder's first heartbeat can come while it still prepares its work, so the
    /// first one after `interval` counts, too. Returns the fault that begins at it.
    fn count_ping(
        &self,
        state: &mut State,
        link: &SimulatedLink,
        interval: Duration,
    ) -> Option<FaultKind> {
        // A program that has returned cannot react, and its test may rely on the result.
        if !link.program.is_under_test || link.program.has_returned() {
            return None;
        }

        let counts = state.clients.entry(link.client).or_default();
        let is_early = link.journal.elapsed() < counts.worked_at + interval;
        if !counts.has_worked && (is_early || !counts.was_ping_early) {
            return None;
        }

        counts.has_worked = false;
        counts.was_ping_early = is_early;
        counts.pings += 1;
        let number = counts.pings;
        self.offer(state, FaultKind::OF_PING, link.client, number)
    }

    /// Records faults as possible. Returns the one that is the next target of this run.
    fn offer(
        &self,
        state: &mut State,
        faults: &[FaultKind],
        client: usize,
        number: usize,
    ) -> Option<FaultKind> {
        if state.is_closed {
            return None;
        }

        for &kind in faults {
            state.possible.push(Target { kind, client, number });
        }

        // Faults begin in the order of the targets, so only one of them can be due.
        let next = self.name.targets.get(state.begun.len())?;
        let is_due = next.client == client && next.number == number && faults.contains(&next.kind);
        is_due.then_some(next.kind)
    }

    /// Begins the next fault, unless it is too late for that. Returns its number, from 0.
    pub(super) fn begin(
        &self,
        link: &SimulatedLink,
        kind: FaultKind,
        place: Place,
    ) -> Option<usize> {
        self.change(|state| {
            if state.is_closed {
                return None;
            }

            if kind.is_delay() || kind == FaultKind::LateReply {
                state.stage = Stage::Held;
            }
            state.begun.push(Begun {
                place,
                client: link.client,
                program: Arc::clone(&link.program),
                description: None,
                mark: None,
                is_repaired: false,
            });
            Some(state.begun.len() - 1)
        })
    }

    /// Moves a delay to a stage, unless it is beyond that.
    pub(super) fn advance(&self, stage: Stage) {
        self.change(|state| state.stage = state.stage.max(stage));
    }

    pub(super) async fn until_stage(&self, stage: Stage) {
        self.until_true(|state| state.stage >= stage).await;
    }

    /// Changes the state, and wakes the tasks that wait in [`until`](Self::until).
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.lock());
        self.changed.notify_waiters();
        result
    }

    /// Waits until `find` returns a value for the current state.
    pub(super) async fn until<T>(&self, find: impl Fn(&State) -> Option<T>) -> T {
        loop {
            // This future receives each `notify_waiters` from now on, even before it is polled.
            let changed = self.changed.notified();
            if let Some(found) = find(&self.lock()) {
                return found;
            }
            changed.await;
        }
    }

    /// Waits until the state satisfies a condition.
    pub(super) async fn until_true(&self, condition: impl Fn(&State) -> bool) {
        self.until(|state| condition(state).then_some(())).await;
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Records a request for the report, if it is sent during the delay of another client.
    pub(super) fn note_meanwhile(&mut self, client: usize, description: String, is_write: bool) {
        let is_delayed = (Stage::Held..Stage::Arrived).contains(&self.stage);
        if is_delayed && self.begun.first().is_some_and(|first| first.client != client) {
            self.meanwhile.push(description, is_write);
        }
    }

    /// Notices a client that acts while another program may still believe in its expired session.
    pub(super) fn note_contender(&mut self, link: &SimulatedLink) {
        let Some(program) = &self.in_outage else { return };
        if self.has_lost_nodes && !Arc::ptr_eq(program, &link.program) {
            self.has_contender = true;
        }
    }

    /// A path that only resembles a container's costs a needless run, and nothing else.
    fn note_use_of_containers(&mut self, link: &SimulatedLink, request: &Request<'_>) {
        let is_named = self.empty_containers.iter().any(|path| request.description.contains(path));
        if is_named && !link.is_stalled() {
            self.is_empty_container_used = true;
        }
    }

    fn phase(&self, link: &SimulatedLink) -> Phase {
        let Some(first) = self.begun.first() else { return Phase::Before };
        // While the link is stalled, the fault still lasts, and the recovery has not begun.
        if link.is_stalled() {
            return Phase::Before;
        }

        if Arc::ptr_eq(&first.program, &link.program) {
            Phase::AfterOwnFault
        } else {
            Phase::AfterOthersFault
        }
    }
}

impl ClientState {
    /// Records a request, and returns whether it only repeats earlier ones.
    fn is_periodic(&mut self, now: Duration, repeatable: Option<&[u8]>) -> bool {
        let Some(bytes) = repeatable else {
            // A request such as a create or a delete is progress, so the client is not polling.
            self.repeated.clear();
            return false;
        };

        let (first_sent, count) = self.repeated.entry(bytes.to_vec()).or_insert((now, 0));
        *count += 1;
        *count > PERIODIC_COUNT && now >= *first_sent + PERIODIC_AGE
    }
}
