//! Keeps a transaction until a coordinator has seen its decision, or until its retention has
//! passed.
//!
//! A persistent child, the marker, keeps the transaction's node. It contains the retention. Earlier
//! revisions of this crate ignore the marker, and never delete a transaction that has a child. They
//! would refuse another line in the transaction's own data.

use std::time::Duration;

use futures::future::join;
use znode::{Client, CreateMode, Error, Op, Version};

use super::coordinator_node::leave;
use super::participant_io::found;
use super::record::Record;
use crate::support::retry::is_retryable;

/// The age in milliseconds at which a participant checks the retention of a transaction. Nearly all
/// transactions are deleted before, and cost no request.
pub(super) const CHECK_AFTER_MS: i64 = 60_000;

/// The text before the number in the data of a marker.
const RETENTION: &str = "retention-ms ";

/// The version of a transaction's node after the decision.
const DECIDED: Version = Version(1);

/// Returns the operation that creates the marker of a new transaction, unless the retention is
/// zero.
pub(super) fn mark(transaction: &str, guid: &str, retention: Duration) -> Option<Op> {
    let ms = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
    let data = format!("{RETENTION}{ms}");
    (ms > 0).then(|| Op::create(marker(transaction, guid), data, CreateMode::Persistent))
}

/// Deletes the marker of a decided transaction, and the transaction if it has no other child.
///
/// The requests are queued at once, so later requests of this client see their effect. The caller
/// does not wait, because a future that was dropped during this wait would lose the decision.
pub(super) fn release(client: &Client, transaction: &str, guid: &str) {
    let nodes = [(marker(transaction, guid), Version::ANY), (transaction.to_owned(), DECIDED)];
    let [first, second] = nodes.each_ref().map(|(path, version)| client.delete(path, *version));
    let runtime = client.runtime().clone();
    let client = client.for_background();
    drop(runtime.spawn(async move {
        let (first, second) = join(first, second).await;
        if first.err().iter().chain(&second.err()).any(is_retryable) {
            for (path, version) in &nodes {
                // What cannot be deleted here is deleted after its retention.
                let _ = client.retry_idempotent_write(|| client.delete(path, *version)).await;
            }
        }
    }));
}

/// Deletes the marker of a transaction if its retention has passed at `now`. Returns when the
/// transaction has to be checked again, if at all. The times are those of the servers' clock, in
/// milliseconds.
///
/// # Errors
/// Returns the client's error if a server refuses a request or the session ends.
pub(super) async fn expire(
    client: &Client,
    transaction: &str,
    now: i64,
) -> Result<Option<i64>, Error> {
    let read = client.retry_idempotent(|| client.get_data(transaction)).await;
    let Some((data, stat)) = found(read)? else { return Ok(None) };
    let Some(record) = Record::decode(&data) else { return Ok(None) };
    if record.decision.is_none() {
        return Ok(Some(now.saturating_add(CHECK_AFTER_MS)));
    }
    let marker = marker(transaction, &record.header.guid);
    let read = client.retry_idempotent(|| client.get_data(&marker)).await;
    let Some(ms) = found(read)?.and_then(|(data, _)| decode(&data)) else { return Ok(None) };
    // The decision is the only write to the transaction's node.
    let until = stat.mtime.saturating_add(ms);
    if now < until {
        return Ok(Some(until));
    }
    leave(client, &marker).await.map(|()| None)
}

/// Returns the path of a transaction's marker. The names of all other children end with a GUID.
fn marker(transaction: &str, guid: &str) -> String {
    znode::path::join(transaction, &format!("{guid}-unseen"))
}

fn decode(data: &[u8]) -> Option<i64> {
    std::str::from_utf8(data).ok()?.strip_prefix(RETENTION)?.parse().ok()
}
