//! Tombstones: the holder of a lock can keep a record of itself, a node beside the lock, as long as
//! it holds the lock. If the next holder finds such a record, the previous one did not release the
//! lock.

use std::time::Duration;

use znode::__private::Resends;
use znode::{Client, CreateMode, Error, ErrorKind, Op, OpResult, Outcome, Version};

use super::sequencer::Sequencer;
use crate::error::LockError;
use crate::node::Mode;
use crate::node::queue_node::QueueNode;
use crate::node::tombstone::{Tombstone, found_or_none};
use crate::support::retry::races;

/// What follows the path of a lock in the path of its tombstone, the record of the lock's holder.
/// The tombstone is beside the lock's path and not below it, because Curator would mistake a child
/// for a contender (CURATOR-43).
const SUFFIX: &str = "-tombstone";

/// The previous holder of a lock, if it did not release the lock: its session has ended, it has
/// panicked, or another client has deleted its node. The work of that holder may be half done, and
/// its requests may still arrive at systems that do not check fencing tokens.
///
/// ```no_run
/// # fn example(guard: znode_recipes::Guard) {
/// use znode_recipes::UncleanDeath;
///
/// let death: Option<&UncleanDeath> = guard.unclean_death();
/// if let Some(death) = death {
///     println!("{} died; wait {:?}", death.holder().session(), death.delay());
/// }
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UncleanDeath {
    holder: Sequencer,
    delay: Duration,
}

impl UncleanDeath {
    /// Returns the previous holder, with its fencing token.
    pub fn holder(&self) -> &Sequencer {
        &self.holder
    }

    /// Returns the lock-delay: how long the new holder should wait before it uses what the lock
    /// protects.
    #[doc(alias = "lock_delay")]
    pub fn delay(&self) -> Duration {
        self.delay
    }

    fn text(&self) -> String {
        let delay_ms = u64::try_from(self.delay.as_millis()).unwrap_or(u64::MAX);
        format!("{delay_ms} {}", self.holder)
    }

    fn parse(data: &[u8]) -> Option<Self> {
        let (delay_ms, holder) = std::str::from_utf8(data).ok()?.split_once(' ')?;
        let delay = Duration::from_millis(delay_ms.parse().ok()?);
        Some(Self { holder: holder.parse().ok()?, delay })
    }
}

/// How the write of a tombstone has ended.
pub(crate) enum WriteOutcome {
    /// The tombstone now names this client.
    Written {
        /// The previous holder, if it has left its tombstone.
        previous_holder: Option<UncleanDeath>,
    },
    /// The client's queue node was deleted, so the client does not hold the lock.
    QueueNodeDeleted,
}

/// Writes the tombstone of a client whose turn has come to hold a lock. Does this in one
/// transaction with a check that the client's queue node exists.
pub(crate) async fn write(
    queue_node: &mut QueueNode,
    delay: Duration,
) -> Result<WriteOutcome, LockError> {
    let lock = queue_node.parent().to_owned();
    if lock == "/" {
        return Err(LockError::lock_delay_at_root(&lock));
    }

    let path = format!("{lock}{SUFFIX}");
    let client = queue_node.client().clone();
    let holder = Sequencer::new(&client, queue_node.path(), Mode::Exclusive, queue_node.token());
    let text = UncleanDeath { holder, delay }.text();
    // The queue node gets the record before the write, so that it removes the record even if the
    // caller is dropped.
    *queue_node.tombstone() = Some(Tombstone::new(path, text));

    let mut may_be_written = false;
    let written = write_with_retries(queue_node, &lock, &mut may_be_written).await;
    if !matches!(written, Ok(WriteOutcome::Written { .. })) && !may_be_written {
        // The tombstone was certainly not written, so the queue node can be deleted without reading
        // it.
        *queue_node.tombstone() = None;
    }
    written
}

/// Writes the tombstone. If the reply was lost, or if the write was refused because the read
/// before it has returned outdated data, reads the tombstone again and retries.
async fn write_with_retries(
    queue_node: &mut QueueNode,
    lock: &str,
    may_be_written: &mut bool,
) -> Result<WriteOutcome, LockError> {
    let lock_error = |error| LockError::client(lock, error);
    let client = queue_node.client().clone();
    let node_path = queue_node.path().to_owned();
    let mut previous_holder: Option<UncleanDeath> = None;
    let mut races = races();
    let mut resends = Resends::new();

    loop {
        let Some(tombstone) = queue_node.tombstone() else {
            return Ok(WriteOutcome::QueueNodeDeleted);
        };
        let path = tombstone.path.as_str();
        let text = tombstone.text.as_str();

        let write = match read(&client, path).await.map_err(lock_error)? {
            // An earlier attempt was executed, and only its reply was lost.
            Some((data, version)) if data == text.as_bytes() => {
                tombstone.version = Some(version);
                return Ok(WriteOutcome::Written { previous_holder });
            }
            // A release removes the record, so its holder did not release the lock.
            Some((data, version)) => {
                let Some(death) = UncleanDeath::parse(&data) else {
                    return Err(LockError::not_a_tombstone(lock, path));
                };
                previous_holder = Some(death);
                tombstone.previous = Some(data);
                Op::set_data(path, text, version)
            }
            None => Op::create(path, text, CreateMode::Persistent),
        };

        match client.multi([Op::check(&node_path, Version::ANY), write]).await {
            Ok(results) => {
                tombstone.version = Some(version_after(&results));
                return Ok(WriteOutcome::Written { previous_holder });
            }
            // The check has failed: the queue node was deleted.
            Err(error) if error.op_index() == Some(0) && error.kind() == ErrorKind::NoNode => {
                return Ok(WriteOutcome::QueueNodeDeleted);
            }
            Err(error) => {
                *may_be_written |= error.outcome() == Outcome::Unknown;
                // Each of these returns the error if there will be no other attempt.
                if is_read_outdated(&error) {
                    races.pause(&client, error).await.map_err(lock_error)?;
                } else {
                    resends.pause(&client, error).await.map_err(lock_error)?;
                }
            }
        }

        // The next read has to show the other client's write, or ours whose reply was lost.
        client.retry_idempotent(|| client.sync("/")).await.map_err(lock_error)?;
    }
}

/// Returns the version that the tombstone has after the write with these results.
fn version_after(results: &[OpResult]) -> Version {
    match results.last() {
        Some(OpResult::DataSet(stat)) => stat.version,
        // The write has created the node.
        _ => Version(0),
    }
}

/// Returns whether a write has failed because the tombstone differs from what was read.
fn is_read_outdated(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::NodeExists | ErrorKind::BadVersion | ErrorKind::NoNode)
}

async fn read(client: &Client, path: &str) -> Result<Option<(Vec<u8>, Version)>, Error> {
    found_or_none(client.retry_idempotent(|| client.get_data(path)).await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_tombstones_are_parsed() {
        let holder = "1:x:1c:100001:c440cffd:/locks/invoice-run/_c_0-lock-0000000003";
        let death =
            UncleanDeath { holder: holder.parse().unwrap(), delay: Duration::from_millis(1500) };
        let longest = UncleanDeath { delay: Duration::MAX, ..death.clone() };
        assert!(UncleanDeath::parse(longest.text().as_bytes()).is_some());
        assert_eq!(UncleanDeath::parse(death.text().as_bytes()), Some(death));
        for text in ["", "1500", "x y", "1500 1:x:1c", &format!("-1 {holder}")] {
            assert_eq!(UncleanDeath::parse(text.as_bytes()), None, "{text}");
        }
        assert_eq!(UncleanDeath::parse(&[0xff, b' ']), None);
    }

    /// A session id begins with the id of its server, here 200.
    #[test]
    fn stored_tombstone_with_a_negative_session_id_is_parsed() {
        let text = "10 1:x:2dc6c100000004:c800000cce3e0000:c7bcd64f:/report/_c_0-lock-0000000000";
        let death = UncleanDeath::parse(text.as_bytes()).unwrap();
        assert_eq!(death.holder().session().0.cast_unsigned(), 0xc800_000c_ce3e_0000);
        assert_eq!(death.text(), text);
    }
}
