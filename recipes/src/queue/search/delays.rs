//! Items that were returned with a delay, and when they can be taken again.
//!
//! A client that returns an item with a delay creates a delay node beside the claims, in the
//! transaction that deletes its claim to the item. The name of the delay node says which item it
//! delays, and its data for how many milliseconds. Whether the delay is over is decided by the
//! clock of ZooKeeper's leader: a client writes to a child of the node, and compares the time of
//! this write with the time when the node was created. So the clocks of the clients may differ. The
//! node itself is never written, because it may have been replaced by the item's next delay.
//!
//! The worker that claims the item again deletes the delay node. The node becomes an orphan only if
//! the item was removed by a client that does not know delays. Then the next client that lists the
//! claims deletes it.

use std::time::Duration;

use znode::__private::Backoff;
use znode::{Client, CreateMode, Error, ErrorKind, Op, OpResult, Stat, Version, Zxid};

use super::backlog::Delay;
use crate::queue::format::paths::QueuePaths;
use crate::support::retry::is_unreadable;
use crate::support::runtime::wall_clock_ms;

/// The longest delay of an item. Clocks cannot represent a time that is much further away.
const DELAY_MAX: Duration = Duration::from_hours(30 * 365 * 24);

/// The exponential backoff of an item after failed deliveries.
const AFTER_FAILURE: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_mins(1));

/// The name of a child node that is created below a delay, written and deleted at once.
const CLOCK: &str = "clock";

/// Returns how long an item is delayed after this number of failed deliveries. The upper half of
/// the delay is jitter, which `random` selects, so that items that have failed together do not
/// return together.
pub(crate) fn after_failure(attempts: u32, random: u64) -> Duration {
    AFTER_FAILURE.jittered(attempts.saturating_sub(1), random)
}

/// Returns what a consumer remembers of a delay that it has just set.
pub(crate) fn just_started(delay: Duration) -> Delay {
    if delay.is_zero() { Delay::None } else { Delay::Running(delay.min(DELAY_MAX), None) }
}

/// Returns the data of a node that delays an item by this time.
pub(crate) fn encode(delay: Duration) -> String {
    delay.min(DELAY_MAX).as_millis().to_string()
}

/// Parses the data of a node that delays an item. Returns a delay of zero if the data is not a
/// number, because then another application has written it.
fn decode(data: &[u8]) -> Duration {
    let ms = std::str::from_utf8(data).ok().and_then(|text| text.parse().ok());
    Duration::from_millis(ms.unwrap_or(0)).min(DELAY_MAX)
}

/// Returns when the delay in this node ends, in milliseconds since 1970.
pub(crate) fn end_ms(data: &[u8], stat: &Stat) -> i64 {
    stat.ctime.saturating_add(i64::try_from(decode(data).as_millis()).unwrap_or(i64::MAX))
}

/// Reads the delay of an item. If its node has the `czxid` in `ended_czxid`, the delay is known to
/// be over, even if the clock of a new leader is behind. Otherwise a [transaction](leader_time)
/// reads the leader's clock.
///
/// # Errors
/// Returns the client's error if a server refuses the read or the session ends.
pub(crate) async fn read(
    paths: &QueuePaths,
    item: &str,
    ended_czxid: Option<Zxid>,
) -> Result<Delay, Error> {
    let client = paths.client.without_compression();
    let path = paths.delay(item);
    let (delay, stat) = match client.retry_idempotent(|| client.get_data(&path)).await {
        Ok((data, stat)) => (decode(&data), stat),
        Err(error) if error.kind() == ErrorKind::NoNode => return Ok(Delay::None),
        Err(error) if is_unreadable(&error) => {
            let what = "cannot read the delay of a returned item; taking the item at once";
            tracing::warn!(session_id = %client.session_id(), path, %error, "{what}");
            return Ok(Delay::Over(None));
        }
        Err(error) => return Err(error),
    };

    let czxid = Some(stat.czxid);
    if ended_czxid == czxid {
        return Ok(Delay::Over(czxid));
    }

    let now_ms = match leader_time(&client, &path).await {
        Ok(Some(now_ms)) => now_ms,
        // The delay node was deleted after the read.
        Err(error) if error.kind() == ErrorKind::NoNode => return Ok(Delay::None),
        Err(error) if error.is_session_over() => return Err(error),
        // Without a permission or with a used-up quota, the client has only its own clock.
        Ok(None) | Err(_) => wall_clock_ms(),
    };

    let elapsed_ms = u64::try_from(now_ms.saturating_sub(stat.ctime)).unwrap_or(0);
    let remaining = delay.saturating_sub(Duration::from_millis(elapsed_ms));
    Ok(if remaining.is_zero() { Delay::Over(czxid) } else { Delay::Running(remaining, czxid) })
}

/// Returns the leader's time in milliseconds since 1970, from a transaction below `parent` that
/// leaves no node.
async fn leader_time(client: &Client, parent: &str) -> Result<Option<i64>, Error> {
    let path = znode::path::join(parent, CLOCK);
    let ops = [
        Op::create(&path, "", CreateMode::Persistent),
        // Servers before ZooKeeper 3.5 return metadata only for this operation.
        Op::set_data(&path, "", Version::ANY),
        Op::delete(&path, Version::ANY),
    ];

    let results = client.retry_idempotent_write(|| client.multi(ops.clone())).await?;
    Ok(results.iter().find_map(|result| match result {
        OpResult::DataSet(stat) => Some(stat.mtime),
        _ => None,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_is_stored_in_milliseconds() {
        let delay = Duration::from_millis(1_500);
        assert_eq!(encode(delay), "1500");
        assert_eq!(decode(b"1500"), delay);
        assert_eq!(decode(encode(Duration::MAX).as_bytes()), DELAY_MAX);
        assert_eq!(decode(b"1.5 s"), Duration::ZERO);
    }
}
