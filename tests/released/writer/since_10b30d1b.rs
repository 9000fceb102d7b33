//! Writes what revision 10b30d1b has added: checkpoints of periodic jobs, the record of a cooldown,
//! and nodes with encoded keys.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::process::Command;
use tokio::sync::Notify;
use znode::path::encode_key;
use znode::{Client, CreateMode, Parents};
use znode_recipes::PeriodicJob;

use crate::Error;

/// From when both jobs begin. It is written as an operator would, without milliseconds.
const START: &str = "2020-03-01T00:00:00Z";

/// The length of a period. It has milliseconds, so that the stored times have them, too.
const PERIOD: Duration = Duration::from_millis(86_400_250);

const KEYS: [&str; 5] = ["https://example.com/a b?c=100%", "für π", "..", "", "plain-key_1"];

/// Leaves one job whose first period is done, and one whose first period has begun.
pub async fn write_checkpoints(client: &Client) -> Result<(), Error> {
    for (path, finishes) in [("/jobs/done", true), ("/jobs/begun", false)] {
        let checkpoint = format!("{path}/checkpoint");
        let mode = CreateMode::Persistent;
        client.create_with_parents(&checkpoint, START, mode, Parents::Persistent).await?;

        let job = PeriodicJob::new(client, path, |after: SystemTime| after + PERIOD, PERIOD);
        let has_begun = Arc::new(Notify::new());
        let work = {
            let has_begun = Arc::clone(&has_begun);
            move |_, _| {
                has_begun.notify_one();
                async move {
                    if !finishes {
                        pending::<()>().await;
                    }
                    Ok::<_, Infallible>(())
                }
            }
        };

        let stop = async move { has_begun.notified().await };
        if finishes {
            job.run_until(stop, work).await?;
        } else {
            tokio::select! {
                result = job.run(work) => return Err(format!("{path} has ended: {result:?}").into()),
                () = stop => {}
            }
        }
    }
    Ok(())
}

/// Records a successful run under the lock `/locks/backup`.
pub async fn write_cooldown(servers: &str, znode: &str) -> Result<(), Error> {
    let mut command = Command::new(znode);
    command.args([
        "lock",
        "--connect",
        servers,
        "--cooldown",
        "12h",
        "/locks/backup",
        "--",
        "true",
    ]);
    if command.status().await?.success() { Ok(()) } else { Err("znode lock has failed".into()) }
}

/// Writes one node for each key. Its data is the key.
pub async fn write_keys(client: &Client) -> Result<(), Error> {
    client.create("/keys", "", CreateMode::Persistent).await?;
    for key in KEYS {
        client.create(&format!("/keys/{}", encode_key(key)), key, CreateMode::Persistent).await?;
    }
    Ok(())
}
