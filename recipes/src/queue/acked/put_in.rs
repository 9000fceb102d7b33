//! An item that a transaction puts together with its other writes.

use znode::__private::{ClientInternals, as_sent_by, transaction_client, yield_on_error};
use znode::{Client, CreateMode, Op, OpResult, TransactionContext};

use super::put::{check_sequence_numbers, or_exhausted};
use super::room::Room;
use crate::error::RecipeError;
use crate::joint;
use crate::queue::format::paths::QueuePaths;
use crate::queue::{Item, Queue};

/// The creation of an item, by a session that need not be that of the queue's handle.
#[derive(Clone)]
pub(crate) struct Put {
    pub(super) paths: QueuePaths,
    capacity: Option<usize>,
    pub(crate) op: Op,
}

impl Queue {
    /// Puts an item into the queue when the transaction `tx` is committed: together with its other
    /// writes, or not at all. The items of one transaction keep their order.
    ///
    /// ```no_run
    /// # use znode_recipes::{Queue, RecipeError, Term};
    /// # async fn example(term: Term, jobs: Queue) -> Result<(), RecipeError> {
    /// // Only the leader can put this item.
    /// term.client().transact(async |tx| jobs.put_in(&tx, "send the invoices").await).await
    /// # }
    /// ```
    ///
    /// If the queue is [full](Self::with_capacity), the commit waits until there is room for one
    /// item, unless the transaction acknowledges an item of this queue. If the queue does not exist,
    /// the transaction creates it, with its parents, even if it has deleted one of them.
    ///
    /// The queue must belong to the same ensemble as the transaction, whose session creates the
    /// item. The item gets the ACL and the compression of this handle's client.
    ///
    /// # Errors
    /// - `InvalidPath`;
    /// - `InvalidArgument` if this queue does not support the item's priority, delay or id, or if
    ///   its client has another chroot than the transaction.
    ///
    /// The commit can fail with the other errors of [`put`](Self::put).
    ///
    /// # Cancel safety
    /// Cancel safe: it sends nothing.
    pub async fn put_in(
        &self,
        tx: &TransactionContext,
        item: impl Into<Item>,
    ) -> Result<(), RecipeError> {
        let joined = self.put_by(transaction_client(tx), &item.into()).and_then(|put| {
            joint::join(tx, &self.0.settings().paths.client, self.path(), |parts| parts.put(put))
        });
        yield_on_error(joined).await
    }

    /// Prepares the creation of `item` by the session of `sender`.
    pub(super) fn put_by(&self, sender: &Client, item: &Item) -> Result<Put, RecipeError> {
        let queue = self.0.settings();
        let paths = queue.paths.in_session_of(sender)?;
        let (path, data) = queue.encode_item(item)?;
        Put::new(paths, queue.capacity, path, &data)
    }
}

impl Put {
    /// `path` and `data` belong to the item's node. The server appends the sequence number.
    pub(crate) fn new(
        paths: QueuePaths,
        capacity: Option<usize>,
        path: String,
        data: &[u8],
    ) -> Result<Self, RecipeError> {
        let create = Op::create(path, data, CreateMode::PersistentSequential);
        let op = as_sent_by(&paths.client, create).map_err(|error| paths.failed(error))?;
        Ok(Self { paths, capacity, op })
    }

    /// Returns the room that the item needs. It needs none in the queue at `acknowledged`, where it
    /// only replaces another item.
    pub(crate) fn room(&self, acknowledged: Option<&str>) -> Option<Room> {
        let capacity = self.capacity.filter(|_| acknowledged != Some(&self.paths.path));
        Room::new(&self.paths, capacity, 1)
    }

    /// Records that the item was created. Logs a warning if it has a bad sequence number. It cannot
    /// be taken back, because the rest of its transaction stands.
    pub(crate) fn created(&self, results: &[OpResult]) {
        // The operation names its ACL, so the client has not noticed that it is the default one.
        self.paths.client.retain_default_acl();
        check_sequence_numbers(&self.paths, results);
    }

    /// Returns the error for a server's refusal of the item.
    pub(crate) fn refused(&self, refusal: znode::Error) -> RecipeError {
        or_exhausted(&self.paths, self.paths.failed(refusal))
    }

    /// Prepares the creation of the missing queue, and returns the paths of its nodes.
    pub(crate) async fn prepare_queue(&self) -> Result<[&str; 2], RecipeError> {
        self.paths.delete_old_delays().await.map_err(|error| self.paths.failed(error))?;
        Ok([&self.paths.path, &self.paths.claims])
    }

    /// Returns the queue's client, in the session of the transaction.
    pub(crate) fn client(&self) -> &Client {
        &self.paths.client
    }
}
