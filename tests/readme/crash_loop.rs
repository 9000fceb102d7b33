//! The guide's test of a crash loop.

use std::time::Duration;

use tokio::time::sleep;
use znode::{ConnectOptions, Supervisor};
use znode_recipes::{Counter, Mutex, RecipeError};

async fn replica(servers: String) -> Result<(), RecipeError> {
    let zk = Supervisor::start(ConnectOptions::new().for_service(), &servers)?;
    loop {
        let _guard = Mutex::supervised(&zk, "/lock").lock().await?;
        sleep(Duration::from_secs(1)).await; // the work
        Counter::<i64>::supervised(&zk, "/done").add(1).await?;
    }
}

#[test]
fn crash_loop_stalls_a_busy_lock() {
    znode_testing::Simulation::new(1).run(async |world| {
        let _healthy = world.program(replica);
        for _ in 0..12 {
            let doomed = world.program(replica);
            sleep(Duration::from_millis(500)).await;
            doomed.kill();
            sleep(Duration::from_secs(10)).await;
        }
        let done = Counter::<i64>::new(&world.connect().await.unwrap(), "/done");
        assert!(done.get().await.unwrap() < 10); // instead of 120
    });
}
