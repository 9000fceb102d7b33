//! Carries the writes of programs to the test's fakes of other systems, such as a database.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::sleep;
use znode::{Client, SessionId};

use super::explorer::{Explorer, Place, Stage};
use super::fault_kind::FaultKind;
use super::injector::first_step;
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
    /// 1 ms. A comparison of tokens belongs into it, since the real system makes it on arrival.
    ///
    /// An [exploration](crate::explore) crashes the program before each such write. In two more
    /// runs, it holds the write back until the program's sessions have expired and a successor has
    /// written: once until the successor's first write, and once until its later ones. The write
    /// gets no fault if `client` is the test's own, or has not connected yet.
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
        let link = self.links().into_iter().rfind(|link| link.sessions().contains(&session));
        let program = link.as_ref().map(|link| Arc::clone(&link.program)).unwrap_or_default();
        // A pause or a crash does not reach the tasks of `tokio::spawn` in another way.
        program.gate(ready(())).await;
        let explored = self.explorer().zip(link.as_deref());
        let kind = explored.and_then(|(explorer, link)| explorer.write_sent(link, session, name));
        if kind == Some(FaultKind::CrashAtWrite) {
            return std::future::pending().await;
        }
        let recording = self.recording();
        let mark = recording.and_then(|it| it.external_write(link.map(|it| it.client), name));
        let world = self.clone();
        let travel = async move {
            sleep(LATENCY).await;
            let is_late = kind.is_some_and(FaultKind::is_delay);
            if let Some(explorer) = world.explorer().filter(|_| is_late) {
                explorer.until_stage(Stage::Released).await;
            }
            if let Some((recording, mark)) = world.recording().zip(mark) {
                recording.end_mark(mark);
            }
            if let Some(explorer) = world.explorer() {
                explorer.write_arrives(session, is_late);
            }
            effect()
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
        let what = format!("the write `{name}` of client {}", link.client);
        let number = self.begin(link, kind, Place { what: what.clone(), server: None })?;
        self.lock().late_writer = Some(session);
        first_step(self, link, number, kind, &what);
        Some(kind)
    }

    fn write_arrives(&self, session: SessionId, is_late: bool) {
        self.change(|state| {
            if is_late {
                state.stage = Stage::Arrived;
            } else if state.stage == Stage::AwaitsSuccessor && state.late_writer != Some(session) {
                state.stage = Stage::Overtaken;
            }
        });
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
