//! Guarded writes, which require a lock, and which are deferred for up to a grace period while the
//! connection is down.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select, select_all};
use futures::stream::StreamExt;
use znode::__private::ClientInternals;
use znode::{Client, ErrorKind, Op, OpResult, Outcome, Reply, State};

use super::lost::LostReason;
use super::validity::Validity;
use crate::error::LockError;

/// A write that requires one or more locks, and that can wait for a connection.
pub(crate) struct DeferredWrite {
    /// The locks that must be held; never empty.
    pub(crate) validities: Arc<[Validity]>,
    /// The path of the lock, as the caller gave it.
    pub(crate) lock: Arc<str>,
    /// The operations of the transaction: the checks of the locks' nodes, then those of the caller.
    pub(crate) ops: Vec<Op>,
    /// The number of checks at the beginning of `ops`.
    pub(crate) checks: usize,
    /// The maximum time to wait for a connection.
    pub(crate) grace: Duration,
    /// The pending reply, if the write was sent at once.
    pub(crate) reply: Option<Reply<Vec<OpResult>>>,
}

impl DeferredWrite {
    /// Sends the write once the client is connected, and again if the connection was lost before
    /// the write was sent. A write that may have taken effect is never sent again.
    pub(crate) async fn write(mut self) -> Result<Vec<OpResult>, LockError> {
        let runtime = self.client().runtime().clone();
        let mut grace_end = pin!(runtime.sleep(self.grace));

        loop {
            let reply = match self.reply.take() {
                Some(reply) => reply,
                None => match select(pin!(self.until_connected()), grace_end.as_mut()).await {
                    Either::Left((Ok(()), _)) => self.client().multi(self.ops.clone()),
                    Either::Left((Err(reason), _)) => {
                        return Err(LockError::lost(&self.lock, reason));
                    }
                    Either::Right(_) => return Err(LockError::suspect(&self.lock)),
                },
            };

            match reply.await {
                Ok(results) => return Ok(results),
                // The write has certainly had no effect, so it can wait for the next connection.
                Err(error) if is_unsent(&error) => {}
                Err(error) => return Err(LockError::guarded_by(&self.lock, error, self.checks)),
            }
        }
    }

    /// Waits until the client is connected. Returns an error if a lock is lost before.
    async fn until_connected(&self) -> Result<(), LostReason> {
        let mut states = self.client().states();
        loop {
            if let Some(reason) = self.validities.iter().find_map(Validity::lost_by_now) {
                return Err(reason);
            }
            let (connection, _) = self.client().liveness();
            if connection.state == State::Connected {
                return Ok(());
            }

            let lost = select_all(self.validities.iter().map(Validity::lost));
            if let Either::Left(((reason, ..), _)) = select(lost, states.next()).await {
                return Err(reason);
            }
        }
    }

    fn client(&self) -> &Client {
        self.validities[0].writer()
    }
}

/// Returns whether the connection was lost before the request was sent.
fn is_unsent(error: &znode::Error) -> bool {
    error.kind() == ErrorKind::ConnectionLoss && error.outcome() == Outcome::NotSent
}
