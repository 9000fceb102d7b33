//! A whole replica in a simulation.

use std::sync::Arc;

use anyhow::{Context, Result};
use tokio_util::sync::CancellationToken;
use znode_testing::{RunningProgram, World};

use crate::support::{Blocking, Simulated};

pub(crate) struct Replica {
    pub(crate) program: RunningProgram<Result<()>>,
    stop: CancellationToken,
}

impl Replica {
    pub(crate) fn start(world: &World, postgres: &Arc<Blocking>, schedule: &'static str) -> Self {
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let for_replica = world.clone();
        let postgres = Arc::clone(postgres);
        let program = world.program(move |servers| async move {
            let db = Simulated::start(for_replica, &servers, postgres)?;
            billing::serve(&db.supervisor, &db, schedule.parse()?, &stopped).await?;
            anyhow::Ok(db.supervisor.close().await?)
        });
        Self { program, stop }
    }

    pub(crate) async fn stop(self) -> Result<()> {
        assert!(!self.program.is_finished(), "the replica has ended by itself");
        self.stop.cancel();
        self.program.await.context("the replica has crashed")?
    }
}
