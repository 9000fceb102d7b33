//! One instance of an application that was copied from the manual.

use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use znode::{ConnectOptions, SessionId, Supervisor};
use znode_testing::World;

use super::deposits;
use super::guide::{self, Ended};

/// The time after SIGTERM at which Kubernetes kills a process.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

pub(super) struct Instance {
    world: World,
    supervisor: Supervisor,
    /// Dropping it is the SIGTERM.
    running: oneshot::Sender<()>,
    /// The parts that run until the stop, with their names.
    parts: [(&'static str, JoinHandle<Ended>); 6],
    import: Option<JoinHandle<Ended>>,
}

impl Instance {
    pub(super) fn start(world: &World, host: usize) -> Self {
        let (running, stopped) = oneshot::channel();
        let stop = stopped.map(drop).boxed().shared();
        let supervisor = start_supervisor(world);
        let mails = guide::mail_queue::open(&supervisor);
        // The service closes its supervisor, so it needs its own.
        let service =
            guide::service::run(start_supervisor(world), format!("host-{host}"), stop.clone());
        let leader = guide::leader::run(supervisor.clone(), format!("host-{host}"), stop.clone());
        let shards = guide::shards::serve_all(supervisor.clone(), address(host), stop.clone());

        let parts = [
            ("deposits", world.spawn(deposits::take(supervisor.clone(), stop.clone()))),
            ("leader", world.spawn(leader)),
            ("job", world.spawn(guide::job::run(supervisor.clone(), stop.clone()))),
            ("worker", world.spawn(guide::worker::run(mails, stop))),
            ("service", world.spawn(service)),
            ("shards", world.spawn(shards)),
        ];
        Self { world: world.clone(), supervisor, running, parts, import: None }
    }

    pub(super) fn session_id(&self) -> SessionId {
        self.supervisor.client().session_id()
    }

    pub(super) fn begin_import(&mut self, batch: u64) {
        self.import = Some(self.world.spawn(guide::importer::run(self.supervisor.clone(), batch)));
    }

    /// Returns an error unless the import has succeeded, and the other parts still run.
    pub(super) fn check(&mut self) -> Result<(), String> {
        if let Some((name, _)) = self.parts.iter().find(|(_, part)| part.is_finished()) {
            return Err(format!("the {name} has ended"));
        }
        match self.import.take().and_then(FutureExt::now_or_never) {
            Some(ended) => ended.unwrap().map_err(|error| format!("the import fails: {error}")),
            None => Err("the import has not ended".to_owned()),
        }
    }

    /// Shuts down gracefully. The import has no such shutdown, so it is dropped.
    pub(super) async fn stop(self) -> Result<(), String> {
        drop(self.running);
        if let Some(import) = self.import {
            import.abort();
        }

        let stopping = async {
            for (name, part) in self.parts {
                part.await.unwrap().map_err(|error| format!("the {name} fails: {error}"))?;
            }
            self.supervisor.close().await.map_err(|error| error.to_string())
        };
        timeout(GRACE_PERIOD, stopping).await.map_err(|_| "the shutdown hangs".to_owned())?
    }
}

pub(super) fn address(host: usize) -> String {
    format!("host-{host}:8080")
}

pub(super) fn start_supervisor(world: &World) -> Supervisor {
    let options = world.linked(ConnectOptions::new().for_service());
    Supervisor::start(options, &world.cluster().connect_string()).unwrap()
}
