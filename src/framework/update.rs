//! Updates the data of a node: reads it, lets the caller change it, and writes it. Starts again if
//! another client has written in the meantime.

use std::time::Duration;

use bytes::Bytes;

use super::after_sync::read_after_sync;
use super::anchors::{Denials, KeptBy, allow_data};
use super::retry::RetryPolicy;
use super::turns::Turn;
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::ops::{Op, OpResult};
use crate::proto::{Stat, Version};

/// The maximum number of attempts of one update. An attempt fails only if another client has
/// written, so the clients together always make progress.
const ATTEMPTS_MAX: u32 = 100;

/// The backoff from the second conflict on. Without it, all clients of a crowd would read and write
/// again for each one that succeeds. The maximum keeps all attempts together below 20 s.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(200);

/// # Changing data that was read
impl Client {
    /// Reads the data of a node, and writes what `change` returns for it. If another client has
    /// written the node in the meantime, reads it again and calls `change` again. From the second
    /// conflict on, it backs off before each attempt, for a fraction of a second. So if other
    /// clients write the node almost constantly, the call can take seconds.
    ///
    /// Only a few calls of one session retry at the same node at a time, and the others wait for
    /// their turns. So the calls that pile up in a stall do not keep each other from succeeding.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// // Adds a line to a list.
    /// let stat = client.update("/hosts", |hosts| [&hosts[..], b"web4\n"].concat()).await?;
    /// println!("written {} times", stat.version);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A version says how often a node was written since it was created. So the client does not
    /// notice if, between its read and its write, the node is deleted, recreated and written as
    /// often as before. In this case, the returned metadata has another `czxid` than the metadata
    /// of the old node.
    ///
    /// If a recipe has created the node as a container, this method first [adds the child
    /// `znode-anchor`](crate::manual::recipes#data-at-or-above-a-recipe), so that the data stays.
    ///
    /// # Errors
    /// `NoNode`, `NoAuth`, `QuotaExceeded`; `BadVersion` if other clients have written first in
    /// each of 100 attempts. After `ConnectionLoss` the data may have been written. The write is
    /// not retried, because it could be executed twice.
    ///
    /// # Cancel safety
    /// If the future is dropped, a queued write is still executed.
    #[doc(alias("read_modify_write", "compare_and_swap"))]
    pub async fn update<D: AsRef<[u8]>>(
        &self,
        path: &str,
        mut change: impl FnMut(&Bytes) -> D,
    ) -> Result<Stat, Error> {
        self.try_update(path, |data| Ok(change(data))).await
    }

    /// Does what [`update`](Self::update) does, with a function `change` that can return an error.
    pub(crate) async fn try_update<D: AsRef<[u8]>>(
        &self,
        path: &str,
        mut change: impl FnMut(&Bytes) -> Result<D, Error>,
    ) -> Result<Stat, Error> {
        let mut turn = None;
        let mut read = self.retry_idempotent(|| self.get_data(path)).await;
        let mut is_synced = false;
        let policy = RetryPolicy::exponential(BACKOFF_MIN, BACKOFF_MAX);
        let mut conflicts = policy.attempts_max(ATTEMPTS_MAX).at_once(1).retries();
        let mut denials = Denials::default();

        loop {
            match read.and_then(|(data, stat)| Ok((change(&data)?, stat))) {
                Ok((new_data, stat)) => {
                    let written = match allow_data(self, path, &stat, KeptBy::Anchor).await {
                        Ok(()) => self.set_data_at(path, new_data, stat.version).await,
                        Err(error) if error.kind() == ErrorKind::NoNode => Err(error),
                        Err(error) => return Err(error),
                    };
                    let Err(error) = written else { return written };

                    // Another client has written first, or the node may have been replaced.
                    if matches!(error.kind(), ErrorKind::BadVersion | ErrorKind::NoNode) {
                        Turn::take(&mut turn, self, path).await;
                        conflicts.pause(self, error).await?;
                    } else if !denials
                        .should_retry(self, path, &stat, KeptBy::Anchor, &error)
                        .await?
                    {
                        return Err(error);
                    }
                }
                Err(error) => {
                    // No write checks this read, and the node may just have been created or
                    // repaired.
                    let may_be_stale =
                        matches!(error.kind(), ErrorKind::NoNode | ErrorKind::InvalidData);
                    if is_synced || !may_be_stale {
                        return Err(error);
                    }
                }
            }

            // Without the sync, a server that lags behind would show the same state again.
            read = read_after_sync(self, path, || self.get_data(path)).await;
            is_synced = true;
        }
    }

    /// Writes a node if it has the version that was read. This can be -1 after an overflow, which
    /// in a request means any version. Then a transaction checks the version after the write.
    pub(super) async fn set_data_at(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        version: Version,
    ) -> Result<Stat, Error> {
        if version != Version::ANY {
            return self.set_data(path, data, version).await;
        }

        let ops = [Op::set_data(path, data, Version::ANY), Op::check(path, Version(0))];
        match self.multi(ops).await?.first() {
            Some(OpResult::DataSet(stat)) => Ok(*stat),
            _ => Err(Error::wrong_result_type("multi")),
        }
    }
}
