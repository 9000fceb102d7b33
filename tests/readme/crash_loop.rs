//! The manual's test of a crash loop.

use std::time::Duration;

use tokio::time::sleep;
use znode::{ConnectOptions, CreateMode, Parents, Supervisor};
use znode_recipes::{LockError, Mutex};

async fn instance(servers: String) -> Result<(), LockError> {
    let zk = Supervisor::start(ConnectOptions::new().for_service(), &servers)?;
    zk.client().ensure_path("/done", Parents::Persistent).await?;
    loop {
        let guard = Mutex::supervised(&zk, "/lock").lock().await?;
        sleep(Duration::from_secs(1)).await; // the work
        guard.client().create("/done/step-", "", CreateMode::PersistentSequential).await?;
    }
}

#[test]
fn crash_loop_stalls_a_busy_lock() {
    let seed = 1; // for the simulation's random choices
    znode_testing::Simulation::new(seed).run(async |world| {
        let _healthy = world.program(instance);
        for _ in 0..12 {
            let doomed = world.program(instance);
            sleep(Duration::from_millis(500)).await;
            doomed.kill();
            sleep(Duration::from_secs(10)).await;
        }
        let client = world.connect().await.unwrap();
        let steps = client.get_children("/done").await.unwrap().len();
        assert!((1..10).contains(&steps), "{steps} steps");
    });
}
