//! Distinguishes a server that lags behind from an ensemble that has lost transactions.
//!
//! Servers that were restored from a backup use zxids again. So across sessions, equal zxids do not
//! prove equal data.

use std::time::Duration;

use znode::{Client, Error, RetryPolicy, Zxid};

/// How long the server of a new session may lag behind the transactions that earlier sessions have
/// seen. After that, the client concludes that the ensemble has lost these transactions. A server
/// whose leader was replaced lags behind for `syncLimit` ticks at most, which is 10 s by default.
const LAG_MAX: Duration = Duration::from_secs(30);

/// The shortest delay between two requests to a server that lags behind.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// The longest delay between two requests to a server that lags behind.
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Waits until the server of a new session has reached the transaction `seen`, which an earlier
/// session has seen. Returns `false` if the ensemble has lost this transaction.
///
/// # Errors
/// Returns the client's error if the session ends.
pub(crate) async fn has_caught_up(client: &Client, path: &str, seen: Zxid) -> Result<bool, Error> {
    let policy = RetryPolicy::exponential(BACKOFF_MIN, BACKOFF_MAX);
    let mut retries = None;

    loop {
        client.retry_idempotent_write(|| client.sync(path)).await?;
        if client.last_zxid() >= seen {
            return Ok(true);
        }

        // The limit counts from the first reply that shows a lag.
        let retries = retries.get_or_insert_with(|| policy.clone().elapsed_max(LAG_MAX).retries());
        if retries.pause(client, ()).await.is_err() {
            return Ok(false);
        }
    }
}
