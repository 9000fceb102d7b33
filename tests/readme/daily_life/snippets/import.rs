use std::{ops::ControlFlow, time::Duration};

use tokio::time::{sleep, timeout};
use znode_recipes::{HotStandby, LockError, Shift};

async fn import(supervisor: &znode::Supervisor, batch: u64) -> Result<(), LockError> {
    let work = |shift: Shift| async move {
        // There is no checkpoint before the first save, so the import then begins at row 0.
        let saved = shift.checkpoint().and_then(|bytes| bytes.try_into().ok());
        for row in saved.map_or(0, u64::from_be_bytes)..1000 {
            let step = || async {
                let importing = timeout(Duration::from_secs(10), import_row(batch, row));
                importing.await.unwrap_or_else(|elapsed| Err(elapsed.into()))
            };
            while let Err(error) = step().await {
                eprintln!("cannot import row {row}: {error}");
                sleep(Duration::from_secs(5)).await;
            }
            if let Err(error) = shift.save((row + 1).to_be_bytes()).await {
                eprintln!("cannot save the checkpoint: {error}");
            }
        }
        ControlFlow::Break(())
    };
    HotStandby::supervised(supervisor, format!("/imports/{batch}")).run(work).await
}

async fn import_row(batch: u64, row: u64) -> std::io::Result<()> {
    println!("importing batch {batch}, row {row}");
    Ok(())
}
