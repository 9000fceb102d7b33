//! Transactions that create a witness node, which shows after a lost reply whether they were
//! executed.

pub(crate) mod node;
pub(crate) mod proof;

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::Instrument;

use self::node::Witness;
use super::resends::Resends;
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::error::{Error, ErrorKind, Outcome};
use crate::ops::{Op, OpResult};
use crate::proto::Zxid;
use crate::session::Ending;

const NAME: &str = "multi_proven";

/// The number of [`Slots`] of each kind. Their witnesses are a small part of what a session may
/// own.
const SLOTS: usize = 128;

/// Limits the number of a session's witnesses.
struct Slots {
    /// For transactions that run in the future of their caller. No call waits for these slots,
    /// because such a future may not be polled.
    for_callers: Arc<Semaphore>,
    /// For all further transactions, each of which runs in a task.
    for_tasks: Arc<Semaphore>,
}

impl Client {
    /// Executes a transaction exactly once, even if replies are lost, and returns the id of the
    /// transaction.
    ///
    /// `witnesses` is the path of a node that must exist. After `ops`, the transaction also creates
    /// a witness below that node: an ephemeral node of this session with a GUID in its name. If the
    /// reply is lost, the client calls `sync` and looks for the witness, which exists if and only
    /// if the transaction was executed. If the witness does not exist, the client retries the
    /// transaction, with up to ten attempts in all. Finally, the client deletes the witness. So
    /// each transaction costs a second write, and other clients should not watch the children of
    /// `witnesses`.
    ///
    /// If the client has left a silent server, that server may still execute the transaction.
    /// Before it retries the transaction, the client then creates a node with the name of the
    /// witness, so that the [late request](crate::manual::sessions#late-requests) fails. That node
    /// stays for five minutes.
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
    /// `mzxid` of the nodes that it has written. An application can find its new sequential node by
    /// its `czxid`.
    ///
    /// # Errors
    /// As [`multi`](Self::multi). The witness is created by an additional operation after `ops`. If
    /// this operation has failed, [`op_index`](Error::op_index) is equal to the number of `ops`.
    /// The outcome is `Unknown` if the session ends or the client's [deadline](Self::with_deadline)
    /// passes before the outcome is certain; if the node that makes a late request fail cannot be
    /// created; or if ten replies were lost and the transaction was not executed. In the last case
    /// the request may be too large for the server, which then closes the connection.
    ///
    /// # Cancel safety
    /// If the future is dropped, a queued transaction is executed completely or not at all; a
    /// background task deletes the witness.
    #[doc(alias = "exactly_once")]
    pub async fn multi_proven(
        &self,
        ops: impl IntoIterator<Item = Op>,
        witnesses: &str,
    ) -> Result<Zxid, Error> {
        let ops: Vec<Op> = ops.into_iter().collect();
        let slots = self.session_local::<Slots>();
        if let Ok(slot) = Arc::clone(&slots.for_callers).try_acquire_owned() {
            return self.commit_with_witness(&ops, witnesses, slot).await;
        }

        // Wait for a slot in a task. A caller's future that is not polled would keep its slot from
        // all calls that wait behind it.
        let client = self.for_background();
        let witnesses = witnesses.to_owned();
        let commit = async move {
            let acquire = Arc::clone(&slots.for_tasks).acquire_owned();
            let acquired = match client.deadline {
                Some(timeout) => client.runtime().timeout(timeout, acquire).await,
                None => Ok(acquire.await),
            };
            let acquired = acquired.map_err(|_| Error::refused(NAME, ErrorKind::Timeout))?;
            let slot = acquired.expect("the semaphore is never closed");
            client.commit_with_witness(&ops, &witnesses, slot).await
        };

        let joined = self.runtime().spawn_owned(commit.in_current_span()).await;
        // The task ends when the client's runtime shuts down, which also ends the session.
        joined.unwrap_or_else(|_| Err(Error::ended(NAME, Ending::RuntimeEnded).but_unknown()))
    }

    /// Sends the transaction, each time with a new witness below `parent`, until its outcome is
    /// known.
    async fn commit_with_witness(
        &self,
        ops: &[Op],
        parent: &str,
        slot: OwnedSemaphorePermit,
    ) -> Result<Zxid, Error> {
        let mut guard = WitnessGuard {
            client: self.clone(),
            witness: None,
            is_unknown: true,
            slot: Some(slot),
        };
        let mut resends = Resends::new();

        loop {
            let witness = guard.witness.insert(Witness::new(self, parent));
            let reply = self.multi(ops.iter().cloned().chain([witness.write(0)]));
            let error = match reply.await {
                Ok(results) => {
                    guard.is_unknown = false;
                    return witness_czxid(&results);
                }
                Err(error) => error,
            };

            if Resends::needs_check(&error) {
                // This is a chain of one transaction, which is not known to be executed.
                let proved = witness.prove(self, 0, 1, None).await;
                let proved = proved.map_err(|error| error.unproven(NAME, witness.path()))?;
                let Some(proved) = proved else { return Err(error) };
                let czxid = witness.czxid();

                // A fence has to outlive this call, so the guard must not delete it.
                if proved.is_fenced
                    && let Some(fence) = guard.witness.take()
                {
                    fence.keep_as_fence(self);
                }
                if proved.executed > 0 {
                    guard.is_unknown = false;
                    return Ok(czxid);
                }
            } else if error.outcome() == Outcome::Unknown {
                // The witness may exist, for example after a timeout, so the guard deletes it.
                return Err(error);
            }

            // The transaction was not executed, so there is no witness to delete.
            guard.witness = None;
            resends.pause(self, error).await?;
        }
    }
}

/// Returns the id of the transaction whose last operation has created the witness.
fn witness_czxid(results: &[OpResult]) -> Result<Zxid, Error> {
    let Some(OpResult::Created(witness)) = results.last() else {
        return Err(Error::wrong_result_type(NAME));
    };
    Ok(witness.stat.czxid)
}

/// Deletes a call's witness when it is dropped, and releases the slot afterwards.
struct WitnessGuard {
    client: Client,
    /// `None` while no witness can exist.
    witness: Option<Witness>,
    /// Whether it is unknown if the witness was created.
    is_unknown: bool,
    slot: Option<OwnedSemaphorePermit>,
}

impl Drop for WitnessGuard {
    fn drop(&mut self) {
        let Some(witness) = self.witness.take() else { return };
        // The witness is ephemeral, so it ends with its session.
        if self.client.state().is_terminal() {
            return;
        }

        let deletion = witness.delete(&self.client, self.is_unknown);
        let slot = self.slot.take();
        self.client.runtime().spawn_cleanup(async move {
            deletion.await;
            // The slots limit the number of witnesses, so this one is free only now.
            drop(slot);
        });
    }
}

impl Default for Slots {
    fn default() -> Self {
        Self {
            for_callers: Arc::new(Semaphore::new(SLOTS)),
            for_tasks: Arc::new(Semaphore::new(SLOTS)),
        }
    }
}
