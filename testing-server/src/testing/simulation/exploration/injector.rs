//! Injects the faults of a run, and repairs them. A description grows with each step, so that a
//! test that ends early is told only what has happened.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use znode::SessionId;

use super::explorer::{Explorer, Place, Stage, State};
use super::fault_kind::{FaultKind, Target};
use crate::testing::simulation::World;
use crate::testing::simulation::simulated_link::{Direction, SimulatedLink};

/// The delay between a lagging server and the leader. A handshake through that server still
/// succeeds with the shortest session timeout.
const LAG: Duration = Duration::from_millis(500);

/// A session that ends within this time was closed by its client, and has not expired.
const CLOSE_WAIT: Duration = Duration::from_millis(500);

/// For how long a request is in flight, at least, before the leader is killed. By then, some writes
/// are committed and others are not.
const IN_FLIGHT: Duration = Duration::from_millis(6);

/// How long a fault lasts beyond the expiry of the sessions, so that contenders can act.
pub(super) const AFTER_EXPIRY: Duration = Duration::from_secs(5);

/// The longest wait for an expiry. Another client may have resumed the session.
const EXPIRY_WAIT_MAX: Duration = Duration::from_secs(300);

/// The longest time after the expiry for which a late write waits for the write of a successor.
const SUCCESSOR_WAIT_MAX: Duration = Duration::from_secs(30);

/// The longest wait for replies to the test's own clients before the leader is killed.
const REPLIES_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long a killed leader stays down.
const DOWNTIME: Duration = Duration::from_millis(500);

/// The time that clients get after the repair, to connect again and to clean up.
const RECOVERY: Duration = Duration::from_secs(2);

/// Does the part of a fault that must happen before any other task runs.
pub(super) fn first_step(
    explorer: &Explorer,
    link: &SimulatedLink,
    number: usize,
    kind: FaultKind,
    what: &str,
) {
    let description = match kind {
        // For the lost frames, the tap cuts the connection.
        FaultKind::LostRequest | FaultKind::LostPing => {
            format!("{what} was lost with the connection, before a server got it")
        }
        FaultKind::LostReply => {
            format!("the reply to {what} was lost, after the server had executed it")
        }
        FaultKind::LostEvent => {
            format!("the event for the watch on {what} was lost with the connection")
        }
        // Nothing has happened yet. A later step describes the fault.
        FaultKind::Lag | FaultKind::PauseAfterReply | FaultKind::LateReply => return,
        FaultKind::KilledLeader | FaultKind::SlowCommit => {
            // The request travels on, but no reply may arrive before a later step loses it.
            link.stall(Direction::ToClient, true);
            return;
        }
        FaultKind::Expiry | FaultKind::ExpiryAtPing => {
            link.stall(Direction::ToServer, true);
            link.stall(Direction::ToClient, true);
            format!("the network failed before {what} reached a server")
        }
        FaultKind::PauseAtReply => {
            // The session's task must still receive the reply. `Injector::pause` then stops it.
            link.program.pause_except_sessions();
            format!("the program was paused just before it got the reply to {what}")
        }
        FaultKind::Crash | FaultKind::CrashAtWrite => {
            link.program.crash();
            format!("the program crashed just before {what}")
        }
        // The link holds back a request, and `World::external_write` a write.
        FaultKind::LateRequest | FaultKind::LateWrite | FaultKind::InterleavedWrite => {
            format!("{what} was delayed, and has not arrived")
        }
    };

    explorer.describe(link, number, description);
}

/// Waits until no task can run, so that all data that has arrived is handled. The paused clock
/// advances only then, and this is its smallest step.
async fn until_idle() {
    sleep(Duration::from_millis(1)).await;
}

impl Explorer {
    /// Waits until each fault of this run begins, and does its further steps and its repair.
    pub(in crate::testing::simulation) async fn inject(self: Arc<Self>, world: World) {
        // The second fault can begin before the first one is repaired.
        let numbers = 0..self.name.targets.len();
        let injections = numbers.map(|number| self.inject_one(&world, number));
        join_all(injections).await;
    }

    /// Replaces the description of the fault with this position in the run.
    pub(super) fn describe(&self, link: &SimulatedLink, number: usize, description: String) {
        let begun = &mut self.lock().begun[number];
        if let Some(recording) = link.journal.recording() {
            begun.mark = recording.explored_fault(begun.mark, link.client, &description);
        }
        begun.description = Some(description);
    }

    pub(super) fn extend_description(&self, link: &SimulatedLink, number: usize, more: &str) {
        let description = self.lock().begun[number].description.clone();
        self.describe(link, number, description.unwrap_or_default() + more);
    }

    /// Waits until the fault with this position in the run begins, and completes it.
    async fn inject_one(&self, world: &World, number: usize) {
        let Target { kind, client, .. } = self.name.targets[number];
        let place = self.until(|state| Some(state.begun.get(number)?.place.clone())).await;
        let link = &world.links()[client];
        let injector = Injector { explorer: self, world, link, number, place };

        match kind {
            // The tap has cut the connection, and the client reconnects by itself.
            FaultKind::LostRequest | FaultKind::LostEvent | FaultKind::LostPing => {}
            FaultKind::LostReply => {
                // This helps to decide whether the write also gets a run with a slow commit.
                let has_other_follower = injector.other_follower().is_some();
                self.lock().has_other_follower = has_other_follower;
            }
            FaultKind::Lag => injector.lag().await,
            FaultKind::KilledLeader => injector.kill_leader().await,
            FaultKind::Expiry | FaultKind::ExpiryAtPing => injector.isolate().await,
            FaultKind::PauseAtReply | FaultKind::PauseAfterReply => injector.pause(kind).await,
            FaultKind::Crash | FaultKind::CrashAtWrite => injector.crash().await,
            FaultKind::LateRequest => injector.delay_request().await,
            FaultKind::LateWrite | FaultKind::InterleavedWrite => injector.delay_write(kind).await,
            // The task that carries the write delays its reply.
            FaultKind::LateReply => self.until_stage(Stage::Arrived).await,
            FaultKind::SlowCommit => injector.slow_commit().await,
        }

        self.end_mark(world, number);
        sleep(RECOVERY).await;
        self.change(|state| state.begun[number].is_repaired = true);
    }

    /// Ends the mark of a fault on the timeline, if it has one.
    fn end_mark(&self, world: &World, number: usize) {
        let begun = &self.lock().begun[number];
        if let Some(recording) = world.recording()
            && let Some(mark) = begun.mark
        {
            recording.end_mark(mark);
        }
    }
}

/// Injects the further steps of a fault that has begun.
pub(super) struct Injector<'a> {
    pub(super) explorer: &'a Explorer,
    pub(super) world: &'a World,
    pub(super) link: &'a SimulatedLink,
    /// The position of the fault in its run.
    number: usize,
    pub(super) place: Place,
}

impl Injector<'_> {
    /// Slows the link between the client's server and the leader, until shortly after the client's
    /// next request.
    async fn lag(&self) {
        let cluster = self.world.cluster();
        let Place { what, server: Some(server) } = &self.place else { return };
        let Some(leader) = cluster.current_leader() else { return };
        // The leader cannot lag behind itself.
        if leader == *server {
            return;
        }

        cluster.slow_link(leader, *server, LAG);
        let lagged = format!("server {server} lagged {LAG:?} behind the leader");
        self.describe(format!("{lagged}, from {what} on"));

        // The client may have moved to another server, which does not lag.
        if let Some(target) = self.lagged_request().await
            && target.server == Some(*server)
        {
            self.describe(format!("{lagged} when it got {}", target.what));
            sleep(LAG).await;
        }
        cluster.slow_link(leader, *server, Duration::ZERO);
    }

    /// Waits for the request at which a lag is aimed. Returns `None` if the test begins its final
    /// checks first.
    async fn lagged_request(&self) -> Option<Place> {
        let find = |state: &State| {
            let is_decided = state.lagged.is_some() || state.is_closed;
            if is_decided { Some(state.lagged.clone()) } else { None }
        };
        self.explorer.until(find).await
    }

    /// Kills the leader while the client's request is in flight, and restarts it.
    ///
    /// An election breaks all connections. So the test's own clients are disconnected first, while
    /// none of their requests is in flight. Their next requests wait for the new leader.
    async fn kill_leader(&self) {
        let cluster = self.world.cluster();
        let leader = cluster.acting_leader().await;

        // The timer starts here, so the wait for the test's requests counts towards it.
        let in_flight = sleep(IN_FLIGHT);
        let test_links = self.drain_test_requests().await;
        in_flight.await;

        for link in &test_links {
            link.refuse(true);
            link.cut();
        }
        cluster.kill(leader).await;
        let what = &self.place.what;
        self.describe(format!("the leader was killed while {what} was under way"));
        // The first step has stalled the replies, which are now lost.
        self.link.repair_after_loss();

        // The clients notice the end of their connections before they get new requests.
        until_idle().await;
        self.world.resume(&self.explorer.test);
        self.world.resume(&self.link.program);

        sleep(DOWNTIME).await;
        self.world.restart(leader).await;

        let new_leader = cluster.acting_leader().await;
        for link in &test_links {
            link.prefer(new_leader);
            link.refuse(false);
        }
    }

    /// Pauses the test and the program, and waits until the test's own clients have got their
    /// replies. Returns the links of these clients. The caller must end both pauses.
    async fn drain_test_requests(&self) -> Vec<Arc<SimulatedLink>> {
        self.explorer.test.pause();
        // The program may have been given a client of the test.
        self.link.program.pause_except_sessions();
        until_idle().await;
        self.link.after_arrival(Direction::ToServer).await;

        let replied = self.explorer.until_true(|state| state.test_requests == 0);
        // Tasks that cannot be held back may always have a request in flight.
        let _ = timeout(REPLIES_WAIT_MAX, replied).await;

        // The tap counts a reply when the server sends it, so it may still be in transit.
        let mut test_links = self.world.links();
        test_links.retain(|link| !link.program.is_under_test);
        join_all(test_links.iter().map(|link| link.after_arrival(Direction::ToClient))).await;
        until_idle().await;
        test_links
    }

    /// Pauses the whole program once the reply has arrived, until its sessions have expired.
    async fn pause(&self, kind: FaultKind) {
        self.link.after_arrival(Direction::ToClient).await;
        until_idle().await;
        self.link.program.pause();
        // The first step has described a pause at the reply already.
        if kind == FaultKind::PauseAfterReply {
            let what = &self.place.what;
            self.describe(format!("the program was paused just after it got the reply to {what}"));
        }

        self.await_expiry(self.program_sessions()).await;
        sleep(AFTER_EXPIRY).await;
        self.world.resume(&self.link.program);
    }

    /// Breaks the connections of a program that the first step has stopped.
    async fn crash(&self) {
        // Earlier requests have left the process, and still arrive.
        until_idle().await;
        for link in self.program_links() {
            link.after_arrival(Direction::ToServer).await;
        }
        until_idle().await;

        for link in self.program_links() {
            link.cut();
        }
        self.await_expiry(self.program_sessions()).await;
    }

    /// Waits for a late request, and describes it. The link delays the request by itself.
    async fn delay_request(&self) {
        let since = self.world.elapsed();
        self.link.after_arrival(Direction::ToServer).await;
        self.explorer.advance(Stage::Arrived);

        let delay = self.world.elapsed() - since;
        self.describe(format!("{} reached its server {delay:.1?} late", self.place.what));
    }

    /// Lets the writer's sessions expire while its write to another system is held back.
    ///
    /// The program gets its network back as after an expiry, so it can be its own successor.
    async fn delay_write(&self, kind: FaultKind) {
        let since = self.world.elapsed();
        let links: Vec<_> = self.program_links().collect();
        for link in &links {
            // Earlier requests have left the process, and still arrive.
            link.after_arrival(Direction::ToServer).await;
            link.stall(Direction::ToServer, true);
            link.stall(Direction::ToClient, true);
        }
        let what = &self.place.what;
        self.describe(format!("the network failed while {what} was under way"));

        self.await_expiry(self.program_sessions()).await;
        self.explorer.advance(Stage::AwaitsSuccessor);

        let repair = async {
            sleep(AFTER_EXPIRY).await;
            for link in &links {
                link.repair_after_loss();
            }
        };
        let arrival = self.release_after_successor(kind, since);
        tokio::join!(biased; repair, arrival);
    }

    /// Releases a write that has been held back since `since`, and waits for its arrival.
    async fn release_after_successor(&self, kind: FaultKind, since: Duration) {
        // The test may have no successor, or one that never writes.
        let overtaken = self.explorer.until_stage(Stage::Overtaken);
        let is_overtaken = timeout(SUCCESSOR_WAIT_MAX, overtaken).await.is_ok();
        if is_overtaken && kind == FaultKind::LateWrite {
            // The successor may have more to write. Its end releases the write sooner.
            let _ = timeout(AFTER_EXPIRY, self.explorer.until_stage(Stage::Released)).await;
        }
        self.explorer.advance(Stage::Released);

        let delay = self.world.elapsed() - since;
        self.extend(&format!("; the write arrived {delay:.1?} late"));
        let overtaken_by = self.explorer.lock().overtaken_by.clone();
        if kind == FaultKind::InterleavedWrite
            && let Some(other) = overtaken_by
        {
            self.extend(&format!(", directly after {other}"));
        }

        self.explorer.until_stage(Stage::Arrived).await;
    }

    /// Waits until the leader has none of these sessions. Describes their end if it is an expiry.
    pub(super) async fn await_expiry(&self, sessions: Vec<SessionId>) {
        let cluster = self.world.cluster();
        let have_ended = || {
            let Some(leader) = cluster.current_leader() else { return false };
            let leader = cluster.server(leader);
            !sessions.iter().any(|id| leader.has_session(*id))
        };

        let is_closed = timeout(CLOSE_WAIT, cluster.until(have_ended)).await.is_ok();
        if is_closed {
            return;
        }

        let has_expired = timeout(EXPIRY_WAIT_MAX, cluster.until(have_ended)).await.is_ok();
        if has_expired {
            self.extend(", and the session expired");
        }
    }

    pub(super) fn is_serving(&self, id: u64) -> bool {
        let server = self.world.cluster().server(id);
        server.is_running() && server.shared().lock().is_serving()
    }

    fn program_sessions(&self) -> Vec<SessionId> {
        self.program_links().flat_map(|link| link.sessions()).collect()
    }

    fn program_links(&self) -> impl Iterator<Item = Arc<SimulatedLink>> {
        self.world.links().into_iter().filter(|link| Arc::ptr_eq(&link.program, &self.link.program))
    }

    pub(super) fn describe(&self, description: String) {
        self.explorer.describe(self.link, self.number, description);
    }

    pub(super) fn extend(&self, more: &str) {
        self.explorer.extend_description(self.link, self.number, more);
    }
}
