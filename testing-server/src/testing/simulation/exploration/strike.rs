//! Injects the fault of a run, and repairs it. Its description grows with each step, so that a test
//! that ends early is told only what has happened.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use znode::SessionId;

use super::explorer::{Explorer, Place};
use super::fate::{Fate, Target};
use crate::testing::simulation::World;
use crate::testing::simulation::simulated_link::{Direction, SimulatedLink};

/// The delay between a lagging server and the leader. A handshake through that server still
/// succeeds with the shortest session timeout.
const LAG: Duration = Duration::from_millis(500);

/// The latency of the reply at which a program is paused, and a time after which any data on a
/// healthy link has arrived and was handled.
const LATENCY: Duration = Duration::from_millis(2);
const HANDLED: Duration = Duration::from_millis(3);

/// How long a fault lasts beyond the expiry of the sessions, so that rivals can act.
const AFTER_EXPIRY: Duration = Duration::from_secs(5);

/// The longest wait for an expiry. Another client may have resumed the session.
const EXPIRY_WAIT_MAX: Duration = Duration::from_secs(300);

/// The longest wait for replies to the test's own clients before the leader is killed.
const REPLIES_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long a killed leader stays down.
const DOWNTIME: Duration = Duration::from_millis(500);

/// The time that clients get after the repair, to connect again and to clean up.
const RECOVERY: Duration = Duration::from_secs(2);

/// Does the part of a fault that must happen before any other task runs.
pub(super) fn first_step(explorer: &Explorer, link: &SimulatedLink, fate: Fate, place: &Place) {
    let what = &place.what;
    let words = match fate {
        Fate::LostRequest => format!("{what} was lost with the connection, before a server got it"),
        Fate::LostReply => {
            format!("the reply to {what} was lost, after the server had executed it")
        }
        Fate::LostEvent => {
            format!("the event for the watch on {what} was lost with the connection")
        }
        Fate::Lag => return,
        Fate::KilledLeader => return link.stall(Direction::ToClient, true),
        Fate::Expiry => {
            link.stall(Direction::ToServer, true);
            link.stall(Direction::ToClient, true);
            format!("the network failed before {what} reached a server")
        }
        Fate::PauseAtReply => {
            link.latency(LATENCY, LATENCY);
            link.program.pause_except_sessions();
            format!("the program was paused just before it got the reply to {what}")
        }
        Fate::PauseAfterReply => return link.latency(LATENCY, LATENCY),
        Fate::Crash => {
            link.program.crash();
            format!("the program crashed just before {what}")
        }
    };
    describe(explorer, link, words);
}

fn describe(explorer: &Explorer, link: &SimulatedLink, words: String) {
    if let Some(recording) = link.journal.recording() {
        recording.explored_fault(link.client, &words);
    }
    explorer.change(|state| state.fault = Some(words));
}

impl Explorer {
    /// Waits until the fault of this run begins, and does its further steps and its repair.
    pub(in crate::testing::simulation) async fn strike(self: Arc<Self>, world: World) {
        let Some(Target { fate, client, .. }) = self.target else { return };
        let place = self.until(|state| state.begun.clone()).await;
        let link = &world.links()[client];
        let strike = Strike { explorer: &self, world: &world, link, place };
        match fate {
            Fate::LostRequest | Fate::LostReply | Fate::LostEvent => {}
            Fate::Lag => strike.lag().await,
            Fate::KilledLeader => strike.kill_leader().await,
            Fate::Expiry => strike.isolate().await,
            Fate::PauseAtReply | Fate::PauseAfterReply => strike.pause(fate).await,
            Fate::Crash => strike.crash().await,
        }
        sleep(RECOVERY).await;
        self.change(|state| state.is_repaired = true);
    }
}

/// A fault that has begun.
struct Strike<'a> {
    explorer: &'a Explorer,
    world: &'a World,
    link: &'a SimulatedLink,
    place: Place,
}

impl Strike<'_> {
    async fn lag(&self) {
        let cluster = self.world.cluster();
        let Place { what, server } = &self.place;
        let Some(leader) = cluster.current_leader().filter(|leader| leader != server) else {
            return;
        };
        cluster.slow_link(leader, *server, LAG);
        let lagged = format!("server {server} lagged {LAG:?} behind the leader");
        self.describe(format!("{lagged}, from {what} on"));
        let next = self.explorer.until(|state| {
            (state.lagged.is_some() || state.is_closed).then(|| state.lagged.clone())
        });
        if let Some(Place { what, .. }) = next.await.filter(|next| next.server == *server) {
            self.describe(format!("{lagged} when it got {what}"));
            sleep(LAG).await;
        }
        cluster.slow_link(leader, *server, Duration::ZERO);
    }

    /// An election breaks all connections. So the test's own clients are disconnected first, while
    /// none of their requests is under way. Their next requests wait for the new leader.
    async fn kill_leader(&self) {
        let cluster = self.world.cluster();
        let leader = cluster.leader().await;
        self.explorer.test.pause();
        // The program may have been given a client of the test.
        self.link.program.pause_except_sessions();
        sleep(HANDLED).await;
        let answered = self.explorer.until(|state| (state.test_requests == 0).then_some(()));
        // Tasks that cannot be held back may always have a request under way.
        let _ = timeout(REPLIES_WAIT_MAX, answered).await;
        sleep(HANDLED).await;
        let mut of_test = self.world.links();
        of_test.retain(|link| !link.program.is_under_test);
        for link in &of_test {
            link.refuse(true);
            link.cut();
        }
        cluster.kill(leader).await;
        let what = &self.place.what;
        self.describe(format!("the leader was killed while {what} was under way"));
        self.link.repair_after_loss();
        sleep(HANDLED).await;
        self.world.resume(&self.explorer.test);
        self.world.resume(&self.link.program);
        sleep(DOWNTIME).await;
        self.world.restart(leader).await;
        let leader = cluster.leader().await;
        for link in &of_test {
            link.prefer(leader);
            link.refuse(false);
        }
    }

    async fn isolate(&self) {
        self.await_expiry(self.link.sessions()).await;
        sleep(AFTER_EXPIRY).await;
        self.link.repair_after_loss();
    }

    async fn pause(&self, fate: Fate) {
        sleep(HANDLED).await;
        self.link.program.pause();
        self.link.repair();
        if fate == Fate::PauseAfterReply {
            let what = &self.place.what;
            self.describe(format!("the program was paused just after it got the reply to {what}"));
        }
        self.await_expiry(self.program_links().flat_map(|link| link.sessions()).collect()).await;
        sleep(AFTER_EXPIRY).await;
        self.world.resume(&self.link.program);
    }

    async fn crash(&self) {
        // Earlier requests have left the process, and still arrive.
        sleep(HANDLED).await;
        self.program_links().for_each(|link| link.cut());
        self.await_expiry(self.program_links().flat_map(|link| link.sessions()).collect()).await;
    }

    async fn await_expiry(&self, sessions: Vec<SessionId>) {
        let cluster = self.world.cluster();
        let have_ended = || {
            let leader = cluster.current_leader().map(|id| cluster.server(id));
            leader.is_some_and(|leader| !sessions.iter().any(|id| leader.has_session(*id)))
        };
        // A session that ends sooner was closed by its client.
        let is_open = timeout(LAG, cluster.until(have_ended)).await.is_err();
        if is_open
            && timeout(EXPIRY_WAIT_MAX, cluster.until(have_ended)).await.is_ok()
            && let Some(words) = self.explorer.fault()
        {
            self.describe(format!("{words}, and the session expired"));
        }
    }

    fn program_links(&self) -> impl Iterator<Item = Arc<SimulatedLink>> {
        self.world.links().into_iter().filter(|link| Arc::ptr_eq(&link.program, &self.link.program))
    }

    fn describe(&self, words: String) {
        describe(self.explorer, self.link, words);
    }
}
