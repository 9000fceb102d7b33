//! Carries the writes of programs to the test's fakes of other systems, such as a database.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::sleep;
use znode::{Client, SessionId};

use super::explorer::{Explorer, Place, Stage};
use super::fault_kind::FaultKind;
use super::injector::{AFTER_EXPIRY, first_step};
use super::run_name::Variant;
use crate::testing::simulation::World;
use crate::testing::simulation::programs::Program;
use crate::testing::simulation::simulated_link::SimulatedLink;

/// The time that a write needs to reach its system.
const LATENCY: Duration = Duration::from_millis(1);

impl World {
    /// Sends a write to another system than ZooKeeper, and returns its result. A test's fake of a
    /// database, a file store or a mail server makes each write through this method.
    ///
    /// `client` is the writer's client, and `name` describes the write in reports and on the
    /// timeline. `effect` changes the fake. It is called when the write arrives, usually after
    /// 1 ms. A check of the fencing token belongs into it, since the real system checks on arrival.
    ///
    /// # Faults
    ///
    /// An [exploration](crate::explore) gives each such write these faults, one in each run:
    /// - The program crashes in place of the write.
    /// - The write is held back until the program's sessions have expired, and a successor, which
    ///   is any other session, has written. It arrives five seconds after the first write of a
    ///   successor, or directly after one of the first eight. It waits at most 30 seconds for them.
    ///   These runs are repeated in up to eight other *schedules*, with other latencies,
    ///   because it matters which program gets which lock or item.
    /// - The write is executed at once, but its reply is late by the client's session timeout and
    ///   five seconds. The session stays alive.
    ///
    /// The write gets no fault if `client` is the test's own, or has not connected yet. Give each
    /// statement its own `name`: writes that keep repeating a name count as polls, of which only
    /// the first two get faults.
    ///
    /// # A real database
    ///
    /// `effect` may block, and virtual time stands still until it returns. So it can pass a
    /// statement to a helper thread, and wait for the result, as the
    /// [manual](znode::manual::exploration#a-real-database) shows. The test hangs if the statement
    /// waits for a program, for example for a row that an open transaction has locked.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::sync::{Arc, Mutex};
    /// use znode_testing::Simulation;
    ///
    /// Simulation::new(1).run(|world| async move {
    ///     let client = world.connect().await.unwrap();
    ///     let outbox = Arc::new(Mutex::new(Vec::new()));
    ///     let fake = Arc::clone(&outbox);
    ///     let send = move || fake.lock().unwrap().push("invoice 17");
    ///     world.external_write(&client, "send invoice 17", send).await;
    ///     assert_eq!(*outbox.lock().unwrap(), ["invoice 17"]);
    /// });
    /// ```
    ///
    /// # Panics
    /// If `effect` panics, which also fails the run.
    ///
    /// # Cancel safety
    /// The first poll sends the write, unless the program is paused or has crashed. From then on
    /// the effect happens, also if the future is dropped or the program crashes.
    pub async fn external_write<T: Send + 'static>(
        &self,
        client: &Client,
        name: &str,
        effect: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let session = client.session_id();
        // Several clients can have had the session, if one has resumed it. The newest one counts.
        let link = self.links().into_iter().rfind(|link| link.sessions().contains(&session));
        let program = match &link {
            Some(link) => Arc::clone(&link.program),
            // The client has not connected yet, so its program is unknown.
            None => Arc::default(),
        };
        // A pause or a crash does not reach the tasks of `tokio::spawn` in another way.
        program.gate(ready(())).await;

        let mut fault = None;
        if let Some(explorer) = self.explorer()
            && let Some(link) = &link
        {
            fault = explorer.write_sent(link, session, name);
        }
        // The program has crashed in place of the write, so nothing is sent.
        if fault == Some(FaultKind::CrashAtWrite) {
            return std::future::pending().await;
        }

        let client_number = link.as_ref().map(|link| link.client);
        let mark = match self.recording() {
            Some(recording) => recording.external_write(client_number, name),
            None => None,
        };
        let what = describe_write(name, client_number);
        // A late reply trips the same timeouts of the program as an expiry.
        let reply_delay = client.session_timeout() + AFTER_EXPIRY;

        let world = self.clone();
        let travel = async move {
            sleep(LATENCY).await;
            let is_late = fault.is_some_and(FaultKind::is_delay);
            if is_late && let Some(explorer) = world.explorer() {
                explorer.until_stage(Stage::Released).await;
            }

            if let Some(recording) = world.recording()
                && let Some(mark) = mark
            {
                recording.end_mark(mark);
            }
            if let Some(explorer) = world.explorer() {
                explorer.write_arrives(session, &what, is_late);
            }
            let result = effect();

            if fault == Some(FaultKind::LateReply)
                && let Some(explorer) = world.explorer()
                && let Some(link) = link
            {
                explorer.delay_reply(&link, &what, reply_delay).await;
            }
            result
        };

        // The network belongs to no program, so no pause and no crash reaches this task.
        let travel = Arc::<Program>::default().enter(|| self.reporting_panics(travel.boxed()));
        let arrived = program.gate(tokio::spawn(travel)).await;
        arrived.unwrap_or_else(|error| panic!("the write `{name}` has failed: {error}"))
    }
}

impl Explorer {
    /// Counts a write. Returns the fault that has begun at it.
    fn write_sent(
        &self,
        link: &SimulatedLink,
        session: SessionId,
        name: &str,
    ) -> Option<FaultKind> {
        let description = format!("client {} sent the write `{name}`", link.client);
        self.lock().note_meanwhile(link.client, description, true);

        let kind = self.write(link, name)?;
        let what = describe_write(name, Some(link.client));
        let number = self.begin(link, kind, Place { what: what.clone(), server: None })?;

        self.lock().late_writer = Some(session);
        first_step(self, link, number, kind, &what);
        Some(kind)
    }

    /// Advances the delay of a late write when that write arrives, or the write of a successor.
    fn write_arrives(&self, session: SessionId, what: &str, is_late: bool) {
        let awaited_writes = match self.name.variant {
            Some(Variant::AfterWrites(count)) => count,
            _ => 1,
        };
        let holds_write = self.name.targets.first().is_some_and(|first| {
            matches!(first.kind, FaultKind::LateWrite | FaultKind::InterleavedWrite)
        });

        self.change(|state| {
            if is_late {
                state.stage = Stage::Arrived;
                return;
            }

            // A successor is another session that writes after the late writer's expiry.
            let has_expired = holds_write && state.stage >= Stage::AwaitsSuccessor;
            if !has_expired || state.late_writer == Some(session) {
                return;
            }

            // The count goes on after the late write has arrived: it shows which variants exist.
            state.successor_writes += 1;
            if state.stage == Stage::AwaitsSuccessor && state.successor_writes == awaited_writes {
                state.stage = Stage::Overtaken;
                state.overtaken_by = Some(what.to_owned());
            }
        });
    }

    /// Holds back the reply to a write that was executed. It is the only fault of its run.
    async fn delay_reply(&self, link: &SimulatedLink, what: &str, delay: Duration) {
        self.describe(link, 0, format!("{what} was executed, but its reply was delayed"));
        sleep(delay).await;
        self.extend_description(link, 0, &format!(" by {delay:.1?}"));
        self.advance(Stage::Arrived);
    }

    /// Lets a late write arrive now if a successor has written. The end of a program waits for
    /// this, because the test may check its fakes at once.
    pub(super) async fn release_overtaken_write(&self) {
        if self.lock().stage == Stage::Overtaken {
            self.advance(Stage::Released);
            self.until_stage(Stage::Arrived).await;
        }
    }
}

fn describe_write(name: &str, client: Option<usize>) -> String {
    match client {
        Some(client) => format!("the write `{name}` of client {client}"),
        None => format!("the write `{name}`"),
    }
}
