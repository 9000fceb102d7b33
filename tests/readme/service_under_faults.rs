//! Exploration of `examples/service.rs`, from its start to its stop.

#[path = "../../examples/service.rs"]
#[expect(dead_code, reason = "the test takes the place of `main`")]
mod service;

use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use tokio::time::sleep;
use znode::{ConnectOptions, Supervisor};
use znode_recipes::{Group, LeaderSelector, Queue};
use znode_testing::{RunningProgram, Simulation};
use znode_tests::catalogue::sampled;

/// Longer than a fault that ends the service's session, and the recovery from it.
const RECOVERY: Duration = Duration::from_secs(50);

#[test]
fn example_service_works_after_each_fault_and_stops_cleanly() {
    sampled(Simulation::new(1), 4).explore(async |world| {
        let client = world.connect().await?;
        let hosts = Group::new(&client, "/billing/hosts");
        let election = LeaderSelector::new(&client, "/billing/leader");
        let invoices = Queue::new(&client, "/billing/invoices");
        invoices.put("invoice").await?;

        let (stop, stopped) = oneshot::channel::<()>();
        let stopped = stopped.map(drop).boxed().shared();
        let running = world.program(|servers| async move {
            let supervisor = Supervisor::start(ConnectOptions::new().for_service(), &servers)?;
            service::serve(supervisor, "host-1", stopped).await
        });
        sleep(RECOVERY).await;
        let has_crashed = running.is_finished();
        if !has_crashed {
            assert_eq!(hosts.members().await?.len(), 1);
            assert_eq!(election.participants().await?.len(), 1);
            assert_eq!(invoices.item_count().await?, 0);
        }

        drop(stop);
        if let Some(ended) = running.await {
            assert!(ended.is_ok() && !has_crashed, "{ended:?}");
        }
        world.after_faults().await;
        assert!(hosts.members().await?.is_empty() && election.participants().await?.is_empty());
        Ok(())
    });
}

/// The second replica takes over while the first one still believes in its session.
#[test]
fn example_service_returns_after_its_server_was_cut_off() {
    let explored = Simulation::new(1).run_limit(0).extra_limit(100).explore(async |world| {
        let client = world.connect().await?;
        let replicas = ["host-1", "host-2"].map(|host| {
            world.program(move |servers| async move {
                let supervisor = Supervisor::start(ConnectOptions::new().for_service(), &servers)?;
                service::serve(supervisor, host, std::future::pending().boxed().shared()).await
            })
        });
        sleep(RECOVERY).await;

        let invoices = Queue::new(&client, "/billing/invoices");
        world.after_faults().await;
        invoices.put("invoice").await?;
        sleep(Duration::from_secs(5)).await;

        assert!(!replicas.iter().any(RunningProgram::is_finished));
        assert_eq!(Group::new(&client, "/billing/hosts").members().await?.len(), 2);
        assert_eq!(LeaderSelector::new(&client, "/billing/leader").participants().await?.len(), 2);
        assert_eq!(invoices.item_count().await?, 0);
        Ok(())
    });
    assert!(explored.extras.iter().any(|fault| fault.contains("was cut off")), "{explored:?}");
}
