use std::{ops::ControlFlow, time::Duration};

use tokio::time::timeout;
use znode_recipes::{LeaderSelector, LockError, Term};

async fn lead(supervisor: &znode::Supervisor, stop: impl Future<Output = ()>) -> Result<(), LockError> {
    let work = |term: Term| async move {
        while !term.is_stopping() {
            let step = async { timeout(Duration::from_secs(10), clean_up(&term)).await? };
            if let Err(error) = step.await {
                eprintln!("cannot clean up: {error}");
            }
            // Waits for a minute, or until the stop.
            _ = timeout(Duration::from_secs(60), term.until_stopping()).await;
        }
        ControlFlow::<()>::Continue(())
    };
    LeaderSelector::supervised(supervisor, "/leaders/cleanup").run_until(stop, work).await.map(drop)
}

async fn clean_up(term: &Term) -> std::io::Result<()> {
    println!("cleaning up, with the fencing token {}", term.epoch());
    Ok(())
}
