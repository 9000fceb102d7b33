//! Puts items into a queue, each exactly once.

use std::pin::pin;

use znode::__private::check_transaction;
use znode::__private::proto::FRAME_LEN_MAX;
use znode::{CreateMode, ErrorKind, Op, OpResult, Outcome, Version};

use super::claim::create_and_delete;
use super::handle::Queue;
use super::room::{Room, put_with_room};
use super::session_queue::SessionQueue;
use crate::error::RecipeError;
use crate::node::exhaustion;
use crate::node::witness::{Committed, Witnesses};
use crate::queue::format::names::{Key, Order};
use crate::queue::format::paths::QueuePaths;
use crate::queue::format::payload;
use crate::queue::item::Item;
use crate::support::per_session::SessionState;
use crate::support::recipe_span::RecipeSpan;
use crate::support::runtime::wall_clock_ms;

/// An upper limit for the number of bytes that the creation of a node adds to a request, besides
/// its path and data. With the default ACL, the real number is 48.
const CREATE_LEN: usize = 64;

const EXHAUSTED: &str =
    "no sequence numbers are left for new items; empty the queue, then delete its node";

impl Queue {
    /// Puts an item into the queue, exactly once even if replies are lost. If the queue has a
    /// [capacity](Self::with_capacity), waits until there is room.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
    /// use znode_recipes::Queue;
    ///
    /// Queue::new(&client, "/queues/mail").put("Dear reader").await
    /// # }
    /// ```
    ///
    /// # Errors
    /// - `InvalidPath`, before anything is sent;
    /// - `InvalidArgument` if this queue does not support the item's priority, delay or id, if
    ///   the item lacks the id that the queue needs, or if the id contains `/` or `|`. Nothing was
    ///   sent;
    /// - `Exhausted` if the queue has used up its 2³¹ sequence numbers. The item is not in the
    ///   queue. Empty the queue, then delete its node. Warnings in the log begin a hundred million
    ///   items earlier;
    /// - `Client` with the client's own error, such as `NoAuth`, `QuotaExceeded`, too much data, or
    ///   the end of the session. The [outcome](RecipeError::outcome) may be `Unknown` if the
    ///   session ends. It may also be `Unknown` if a reply is lost and another client has deleted
    ///   the witness, an ephemeral node that shows whether the item was put.
    ///
    /// # Cancel safety
    /// If the future is dropped, a request that was already submitted is still executed.
    #[doc(alias = "enqueue")]
    #[doc(alias = "push")]
    #[doc(alias = "offer")]
    pub async fn put(&self, item: impl Into<Item>) -> Result<(), RecipeError> {
        let items = vec![item.into()];
        RecipeSpan::begin("put", self.path()).run(pin!(self.put_items(items))).await
    }

    /// Puts several items into the queue in one transaction: all of them or none, and in the given
    /// order. Each item is delivered separately. One request for all items is much faster than one
    /// request for each item.
    ///
    /// If the queue has a [capacity](Self::with_capacity), waits until there is room for one item,
    /// and then puts all items.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
    /// use znode_recipes::{Item, Queue};
    ///
    /// let mails = Queue::new(&client, "/queues/mail");
    /// mails.put_all(["to Ada", "to Grace"]).await?;
    /// let jobs = Queue::by_priority(&client, "/queues/jobs");
    /// jobs.put_all((0..100).map(|page| Item::new(page.to_string()).with_priority(page))).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`put`](Self::put). Also `InvalidArgument` if the items together exceed the size of one
    /// transaction, which is about one megabyte, or less if the default ACL
    /// [adds long identities](znode::manual::security#large-transactions). No item was sent.
    ///
    /// # Cancel safety
    /// As [`put`](Self::put).
    #[doc(alias = "putMulti")]
    pub async fn put_all<T: Into<Item>>(
        &self,
        items: impl IntoIterator<Item = T>,
    ) -> Result<(), RecipeError> {
        let items: Vec<Item> = items.into_iter().map(Into::into).collect();
        RecipeSpan::begin("put_all", self.path()).run(pin!(self.put_items(items))).await
    }

    async fn put_items(&self, items: Vec<Item>) -> Result<(), RecipeError> {
        // A put that can wait for room begins again in the next session, as other waits do.
        if self.0.settings().capacity.is_some() {
            let items = &items;
            return self.0.wait(|queue| async move { queue.put_items(items).await }).await;
        }

        self.0.in_order(|queue| async move { queue.put_items(&items).await }).await
    }
}

impl SessionQueue {
    /// Waits for room, and creates the nodes of these items in one transaction.
    pub(crate) async fn put_items(&self, items: &[Item]) -> Result<(), RecipeError> {
        self.check_paths()?;

        let nodes = items.iter().map(|item| self.encode_item(item));
        let nodes: Vec<(String, Vec<u8>)> = nodes.collect::<Result<_, _>>()?;
        if nodes.is_empty() {
            return Ok(());
        }
        let ops = create_ops(&self.paths, nodes)?;

        // Most queues have no capacity, and need no copy of their state.
        if self.capacity.is_none() {
            return commit(&self.paths, self.witnesses(), ops).await;
        }
        let queue = self.clone();
        let put = |reservation| async move {
            let _reservation = reservation;
            commit(&queue.paths, queue.witnesses(), ops).await
        };
        Box::pin(put_with_room(Room::new(&self.paths, self.capacity, items.len()), put)).await
    }

    fn witnesses(&self) -> &Witnesses {
        self.witnesses
            .get_or_init(|| self.paths.witnesses(|paths| async move { paths.create_nodes().await }))
    }

    /// Returns the path and the data of a new item's node. The server appends the sequence number
    /// to the path.
    pub(crate) fn encode_item(&self, item: &Item) -> Result<(String, Vec<u8>), RecipeError> {
        let key = match (item.priority, item.delay, &item.id) {
            // With the time zero, such items would overtake all that are due, and starve them.
            (None, None, None) if self.paths.order == Order::Due => Some(Key::Due(wall_clock_ms())),
            (None, None, None) => Some(Key::None),
            (Some(priority), None, None) => Some(Key::Priority(priority)),
            (None, None, Some(id)) => {
                self.paths.check_id(id)?;
                Some(Key::Id(id.clone()))
            }
            (None, Some(delay), None) => {
                let ms = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
                Some(Key::Due(wall_clock_ms().saturating_add(ms)))
            }
            // The name of a node has room for only one of them.
            _ => None,
        };
        let Some(prefix) = key.and_then(|key| self.paths.order.prefix(&key)) else {
            let what = format!("this queue accepts only items {}", self.paths.order.accepted());
            return Err(RecipeError::invalid_argument(self.path(), what));
        };

        // An id may contain characters that are not allowed in a path.
        let path = self.paths.item(&prefix);
        znode::path::validate(&path).map_err(RecipeError::invalid_path)?;

        let Some(data) = payload::encode(&[&item.data]) else {
            let what = format!("the item has {} bytes; allowed are {}", item.data.len(), i32::MAX);
            return Err(RecipeError::invalid_argument(self.path(), what));
        };
        Ok((path, data))
    }
}

/// Returns the operations that create these nodes, given their paths and data.
///
/// # Errors
/// Returns `InvalidArgument` if there are several nodes, and together they exceed the size of one
/// transaction. A single node is not checked here: the client refuses it if it is too large.
pub(crate) fn create_ops(
    paths: &QueuePaths,
    nodes: Vec<(String, impl AsRef<[u8]>)>,
) -> Result<Vec<Op>, RecipeError> {
    let overhead = paths.client.chroot().as_str().len() + CREATE_LEN;
    let items_len: usize =
        nodes.iter().map(|(path, data)| overhead + path.len() + data.as_ref().len()).sum();
    // The transaction also writes the witness node.
    let witness_len = overhead + paths.claims.len() + CREATE_LEN;
    let len = items_len + witness_len;

    if nodes.len() > 1 && len > FRAME_LEN_MAX {
        let what = format!(
            "the {} items take {len} bytes in one transaction; allowed are {FRAME_LEN_MAX}; put \
             fewer items at a time",
            nodes.len()
        );
        return Err(RecipeError::invalid_argument(&paths.path, what));
    }

    let mode = CreateMode::PersistentSequential;
    Ok(nodes.into_iter().map(|(path, data)| Op::create(path, data, mode)).collect())
}

/// Executes the [`create_ops`] of items exactly once. If the items cannot be ordered, because the
/// sequence numbers are used up, removes them again and returns `Exhausted`.
pub(crate) async fn commit(
    paths: &QueuePaths,
    witnesses: &Witnesses,
    ops: Vec<Op>,
) -> Result<(), RecipeError> {
    if ops.len() > 1 {
        Box::pin(check_size(paths, &ops)).await?;
    }

    let result = witnesses.commit(ops, None).await;
    let committed =
        result.map_err(|error| or_exhausted(paths, error).in_call("put", &paths.path))?;
    // After a lost reply, the names of the items are not known, and cannot be checked.
    let Committed::Replied(results) = committed else { return Ok(()) };
    if check_sequence_numbers(paths, &results) {
        return Ok(());
    }

    let mut removal = Vec::new();
    for path in created_paths(&results) {
        // Creating the claim makes the removal fail if a worker has the item.
        if paths.order.has_claims() {
            removal.extend(create_and_delete(paths.claim(znode::path::name(path))));
        }
        removal.push(Op::delete(path, Version::ANY));
    }

    match witnesses.commit(removal, None).await {
        Ok(_) => Err(exhausted(paths)),
        Err(error) if error.outcome() == Outcome::Unknown => Err(error),
        // The items stay, for example because a worker has already taken one of them.
        Err(_) => Ok(()),
    }
}

/// Returns `InvalidArgument` if the identities of the client make the transaction of these
/// [`create_ops`] longer than the servers can read.
async fn check_size(paths: &QueuePaths, ops: &[Op]) -> Result<(), RecipeError> {
    // The transaction may also create the witness.
    let witness = Op::create(&*paths.claims, [0; CREATE_LEN], CreateMode::Ephemeral);
    let ops: Vec<_> = ops.iter().chain([&witness]).collect();
    check_transaction(&paths.client, &ops).await.map_err(|error| match error.kind() {
        ErrorKind::TooLarge => RecipeError::invalid_argument(&paths.path, error.to_string()),
        _ => paths.failed(error),
    })
}

/// Returns whether the sequence numbers of new items are valid. Logs a warning if not, or if few
/// numbers are left.
pub(super) fn check_sequence_numbers(paths: &QueuePaths, results: &[OpResult]) -> bool {
    let mut is_valid = true;
    for path in created_paths(results) {
        exhaustion::check(&paths.client, path);
        if paths.order.is_exhausted_at(znode::path::name(path)) {
            is_valid = false;
        }
    }

    if !is_valid {
        tracing::warn!(session_id = %paths.client.session_id(), path = &*paths.path, "{EXHAUSTED}");
    }
    is_valid
}

/// Returns `Exhausted` instead of an error which says that a new item exists already. That happens
/// when the server repeats the highest sequence number.
pub(crate) fn or_exhausted(paths: &QueuePaths, error: RecipeError) -> RecipeError {
    let is_repeated = error.client_error().is_some_and(|error| {
        let parent = error.path().and_then(znode::path::parent);
        error.kind() == ErrorKind::NodeExists && parent == Some(&*paths.path)
    });
    if is_repeated { exhausted(paths) } else { error }
}

fn exhausted(paths: &QueuePaths) -> RecipeError {
    RecipeError::exhausted(&paths.path, EXHAUSTED)
}

fn created_paths(results: &[OpResult]) -> impl Iterator<Item = &str> {
    results.iter().filter_map(|result| match result {
        OpResult::Created(created) => Some(created.path.as_str()),
        _ => None,
    })
}
