//! Transactions that create a witness node, which shows after a lost reply whether they were
//! executed.

use std::mem;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::Instrument;

use super::ephemeral_budget::Reservation;
use super::resends::Resends;
use crate::client::Client;
use crate::error::{Error, ErrorKind, Outcome};
use crate::ops::{Op, OpResult};
use crate::proto::{SessionId, Zxid};
use crate::session::Ending;
use crate::types::create_mode::CreateMode;
use crate::types::path;

const NAME: &str = "multi_proven";

/// The number of each kind of [`Slots`]. Their witnesses are a small part of what a session may own.
const SLOTS: usize = 128;

/// Limits the number of a session's witnesses.
struct Slots {
    /// For transactions that run in the future of their caller. No call waits for these slots,
    /// because such a future may not be polled.
    of_callers: Arc<Semaphore>,
    /// For all further transactions, each of which runs in a task.
    of_tasks: Arc<Semaphore>,
}

impl Client {
    /// Executes a transaction exactly once, even if replies are lost, and returns the id of the
    /// transaction.
    ///
    /// `witnesses` is the path of a node that must exist. After `ops`, the transaction also creates
    /// a witness below that node: an ephemeral node of this session with a GUID in its name. If the
    /// reply is lost, the client calls `sync` and looks for the witness, which exists if and only
    /// if the transaction was executed. If the witness does not exist, the client repeats the
    /// transaction, with up to ten attempts in all. Finally, the client deletes the witness. So
    /// each transaction costs a second write, and other clients should not watch the children of
    /// `witnesses`.
    ///
    /// A session has at most 256 of these witnesses, and further calls wait. Beyond 128 concurrent
    /// calls, the transactions are sent in any order.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::{CreateMode, Op, Version};
    ///
    /// let ops = [
    ///     Op::set_data("/orders/7", "paid", Version::ANY),
    ///     Op::create("/mails/mail-", "order 7", CreateMode::PersistentSequential),
    /// ];
    /// let zxid = client.multi_proven(ops, "/witnesses").await?; // creates exactly one mail
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The returned id is also the `czxid` of the nodes that the transaction has created, and the
    /// `mzxid` of the nodes that it has written. A program can find its new sequential node by its
    /// `czxid`.
    ///
    /// # Errors
    /// As [`multi`](Self::multi). The witness is created by an additional operation after `ops`. If
    /// this operation has failed, [`op_index`](Error::op_index) is equal to the number of `ops`.
    /// The outcome is `Unknown` in two cases only: the session ends before the outcome is certain,
    /// or ten replies were lost and the transaction was not executed. In the second case the
    /// request may be too large for the server, which then closes the connection.
    ///
    /// # Cancel safety
    /// If the future is dropped, a queued transaction is executed completely or not at all; a
    /// background task deletes the witness.
    pub async fn multi_proven(
        &self,
        ops: impl IntoIterator<Item = Op>,
        witnesses: &str,
    ) -> Result<Zxid, Error> {
        let ops: Vec<Op> = ops.into_iter().collect();
        let path = path::join(witnesses, &self.protected_name("witness"));
        let slots = self.session_local::<Slots>();
        if let Ok(slot) = Arc::clone(&slots.of_callers).try_acquire_owned() {
            return self.commit_with_witness(ops, path, slot).await;
        }
        let client = self.for_background();
        let commit = async move {
            let slot = Arc::clone(&slots.of_tasks).acquire_owned();
            let slot = match client.deadline {
                Some(limit) => client.runtime().timeout(limit, slot).await,
                None => Ok(slot.await),
            };
            let slot = slot.map_err(|_| Error::refused(NAME, ErrorKind::Timeout))?;
            client
                .commit_with_witness(ops, path, slot.expect("the semaphore is never closed"))
                .await
        };
        let committed = self.runtime().spawn_owned(commit.in_current_span()).await;
        // The task ends when the client's runtime shuts down, which also ends the session.
        committed.unwrap_or_else(|_| Err(Error::ended(NAME, Ending::RuntimeEnded).but_unknown()))
    }

    async fn commit_with_witness(
        &self,
        mut ops: Vec<Op>,
        path: String,
        slot: OwnedSemaphorePermit,
    ) -> Result<Zxid, Error> {
        ops.push(Op::create(&path, "", CreateMode::Ephemeral));
        let (reservation, slot) = (Reservation::witness(self, &path)?, Some(slot));
        let mut witness =
            Witness { client: self.clone(), path, may_exist: false, reservation, slot };
        let mut resends = Resends::new();
        loop {
            let reply = self.multi(ops.iter().cloned());
            witness.may_exist = true;
            let error = match reply.await {
                Ok(results) => return zxid(&results),
                Err(error) => error,
            };
            witness.may_exist = error.outcome() == Outcome::Unknown;
            if Resends::needs_check(&error) {
                let found = self.synced(&witness.path).await;
                let found = found.map_err(|error| error.unproven(NAME, &witness.path))?;
                if let Some(stat) = found.filter(|stat| self.owns(stat.ephemeral_owner)) {
                    return Ok(stat.czxid);
                }
                witness.may_exist = false;
            }
            resends.pause(self, error).await?;
        }
    }

    fn owns(&self, owner: SessionId) -> bool {
        owner == self.session_id()
    }
}

fn zxid(results: &[OpResult]) -> Result<Zxid, Error> {
    let Some(OpResult::Created(witness)) = results.last() else {
        let what = "a result in the answer has the wrong type";
        return Err(Error::unexpected(NAME, what.into()));
    };
    Ok(witness.stat.czxid)
}

/// The witness node of a transaction, which exists if the transaction was executed. Dropping this
/// value deletes the node.
struct Witness {
    client: Client,
    path: String,
    may_exist: bool,
    reservation: Reservation,
    slot: Option<OwnedSemaphorePermit>,
}

impl Drop for Witness {
    fn drop(&mut self) {
        if self.may_exist && !self.client.state().is_terminal() {
            let deletion = self.client.delete_guaranteed(&self.path);
            let (reservation, slot) = (mem::take(&mut self.reservation), self.slot.take());
            drop(self.client.runtime().spawn(async move {
                reservation.release(&deletion.await);
                drop(slot);
            }));
        }
    }
}

impl Default for Slots {
    fn default() -> Self {
        let [of_callers, of_tasks] = [SLOTS; 2].map(Semaphore::new).map(Arc::new);
        Self { of_callers, of_tasks }
    }
}
