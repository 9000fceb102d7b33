//! The paths of a queue's nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use znode::__private::ClientInternals;
use znode::{Client, CreateMode, Error, ErrorKind, Parents};

use super::names::{Order, delay_name, delayed_item, is_valid_id};
use crate::error::RecipeError;
use crate::joint::check_same_chroot;
use crate::node::witness::Witnesses;
use crate::queue::sharded::shards::Child;
use crate::support::retry::is_unreadable;

/// The suffix that is appended to the path of a queue for the claims to its items.
const CLAIMS: &str = "-locks";
/// The suffix that is appended to the path of a queue for the nodes of its wait queue.
const WAIT_QUEUE: &str = "-waiting";

/// The paths of a queue's node and of the parent node of its claims, with the client that uses
/// them. The documentation of [`Queue`](crate::queue::Queue) lists the nodes below both.
///
/// The parent node of the claims can have other children, too. Curator's clients only create and
/// delete claims, and never list them. Earlier versions of this crate ignore all names that are not
/// those of items. But neither of them knows the nodes that delay a returned item, so they can take
/// such an item at once.
#[derive(Debug, Clone)]
pub(crate) struct QueuePaths {
    pub(crate) client: Client,
    pub(crate) path: Arc<str>,
    /// The path of the parent node of the claims. In queues [without claims](Order::has_claims),
    /// only the witness nodes are here, which show whether a change was executed.
    pub(crate) claims: Arc<str>,
    pub(crate) order: Order,
}

impl QueuePaths {
    pub(crate) fn new(client: Client, path: Arc<str>, claims: Arc<str>, order: Order) -> Self {
        Self { client, path, claims, order }
    }

    /// Returns the paths of a queue whose claims are at their default path.
    pub(crate) fn with_default_claims(client: &Client, path: String, order: Order) -> Self {
        let claims = format!("{path}{CLAIMS}").into();
        Self::new(client.without_deadline(), path.into(), claims, order)
    }

    /// Returns the paths with which the session of `sender` writes to this queue. They keep the
    /// settings of this queue's client.
    ///
    /// # Errors
    /// `InvalidPath` if the queue's path is invalid; `InvalidArgument` if the chroots differ.
    pub(crate) fn in_session_of(&self, sender: &Client) -> Result<Self, RecipeError> {
        znode::path::validate(&self.path).map_err(RecipeError::invalid_path)?;
        check_same_chroot(sender, &self.client, &self.path)?;
        Ok(Self { client: self.client.in_session_of(sender), ..self.clone() })
    }

    /// Returns the paths of the shard with this name, if this is a sharded queue.
    pub(crate) fn shard(&self, name: &str) -> Self {
        Self { path: self.item(name).into(), claims: self.claim(name).into(), ..self.clone() }
    }

    /// Returns the path of a queue whose claims would by default be at the path of this one.
    pub(crate) fn queue_with_these_claims(&self) -> Option<&str> {
        self.path.strip_suffix(CLAIMS).filter(|queue| znode::path::validate(queue).is_ok())
    }

    /// Returns the path of an item.
    pub(crate) fn item(&self, name: &str) -> String {
        znode::path::join(&self.path, name)
    }

    /// Returns the path of the claim to an item.
    pub(crate) fn claim(&self, name: &str) -> String {
        znode::path::join(&self.claims, name)
    }

    /// Returns the path of the node that delays the item with this name.
    pub(crate) fn delay(&self, name: &str) -> String {
        znode::path::join(&self.claims, &delay_name(name))
    }

    /// Returns the path below which idle workers form the wait queue.
    pub(crate) fn wait_queue(&self) -> String {
        format!("{}{WAIT_QUEUE}", self.path)
    }

    /// Creates the witnesses that execute a handle's changes exactly once. They call `create_nodes`
    /// if the queue's node or the parent of the claims is missing.
    pub(crate) fn witnesses<F: Future<Output = Result<(), RecipeError>> + Send + 'static>(
        &self,
        create_nodes: impl Fn(Self) -> F + Send + Sync + 'static,
    ) -> Witnesses {
        let paths = Self { client: self.client.for_background(), ..self.clone() };
        let make_parents = move || create_nodes(paths.clone()).boxed();
        Witnesses::new(&self.client, &self.claims, Some(Box::new(make_parents)))
    }

    /// Creates the queue's node and the parent node of the claims. Both are persistent nodes, which
    /// exist even without children. Curator's clients create them only when they start, so their
    /// requests would fail if a server deleted the empty nodes after that.
    ///
    /// Before that, deletes the delays that an earlier queue at this path has left.
    pub(crate) async fn create_nodes(&self) -> Result<(), RecipeError> {
        self.delete_old_delays().await.map_err(|error| self.failed(error))?;

        let client = &self.client;
        for path in [&self.path, &self.claims] {
            let created = client.retry_idempotent(|| {
                client.create_with_parents(path, "", CreateMode::Persistent, Parents::Persistent)
            });
            if let Err(error) = created.await
                && error.kind() != ErrorKind::NodeExists
            {
                return Err(self.failed(error));
            }
        }
        Ok(())
    }

    /// Deletes the delays of an earlier queue at this path that was deleted. The items of the new
    /// queue get the same names, and would be delayed. Without permission to list the claims, this
    /// method does nothing.
    pub(crate) async fn delete_old_delays(&self) -> Result<(), Error> {
        let client = &self.client;
        let read = client.retry_idempotent(|| {
            // Both requests are queued here, in this order, and take one round trip.
            let claims = client.get_children(&self.claims);
            let queue = client.exists(&self.path);
            async { Ok::<_, Error>((claims.await?, queue.await?)) }
        });
        let (claims, queue) = match read.await {
            Err(error) if error.kind() == ErrorKind::NoNode || is_unreadable(&error) => {
                return Ok(());
            }
            read => read?,
        };

        // The queue was read after the claims. If it exists, another client has just created it,
        // and these may be the delays of its items.
        if queue.is_some() {
            return Ok(());
        }

        for delay in claims.iter().filter(|name| delayed_item(name).is_some()) {
            // The new items are put after this request, in the same session.
            drop(client.delete_guaranteed(&self.claim(delay)));
        }
        Ok(())
    }

    /// Waits until the server has caught up with the leader, so that lists show all items and
    /// shards.
    pub(crate) async fn sync(&self) -> Result<(), RecipeError> {
        let synced = self.client.retry_idempotent(|| self.client.sync(&self.path)).await;
        synced.map_err(|error| self.failed(error))
    }

    /// Returns the number of children of the queue's node.
    pub(crate) async fn item_count(&self) -> Result<usize, RecipeError> {
        let stat = self.client.retry_idempotent(|| self.client.exists(&self.path)).await;
        let stat = stat.map_err(|error| self.failed(error))?;
        Ok(stat.map_or(0, |stat| usize::try_from(stat.num_children).unwrap_or(0)))
    }

    /// Logs a warning if one of the queue's nodes is an item or a shard of another kind of queue,
    /// because this client never takes it. Sets `has_warned`, and does nothing if it is set already.
    pub(crate) fn warn_of_other_items(&self, names: &[String], has_warned: &AtomicBool) {
        if has_warned.load(Ordering::Relaxed) {
            return;
        }

        let belongs_to_a_queue = |name| {
            Child::classify(name) != Child::Other
                || Order::Simple.is_item_name(name)
                || Order::Kazoo.is_item_name(name)
        };
        let other_item = names
            .iter()
            .map(String::as_str)
            .find(|name| !self.order.is_item_name(name) && belongs_to_a_queue(name));
        if let Some(item) = other_item {
            has_warned.store(true, Ordering::Relaxed);
            tracing::warn!(
                path = &*self.path,
                item,
                "this client never takes an item of another kind of queue; all clients must open \
                 the queue with the same type and constructor, such as Queue::by_priority"
            );
        }
    }

    /// Returns `InvalidPath` if the path of the queue or of its claims is invalid.
    pub(crate) fn validate(&self) -> Result<(), RecipeError> {
        for path in [&self.path, &self.claims] {
            znode::path::validate(path).map_err(RecipeError::invalid_path)?;
        }
        Ok(())
    }

    /// Returns an error if the items have no ids. `recipe` is the name of the queue's type.
    pub(crate) fn check_has_ids(&self, recipe: &str) -> Result<(), RecipeError> {
        if self.order == Order::Id {
            return Ok(());
        }
        let what =
            format!("the items of this queue have no ids; create the queue with {recipe}::by_id");
        Err(RecipeError::invalid_argument(&self.path, what))
    }

    /// Returns an error if the name of a node cannot contain this id.
    pub(crate) fn check_id(&self, id: &str) -> Result<(), RecipeError> {
        if is_valid_id(id) {
            return Ok(());
        }
        let what = format!("the id {id:?} contains / or |; replace or encode these characters");
        Err(RecipeError::invalid_argument(&self.path, what))
    }

    /// Wraps the client's error in an error that names this queue.
    pub(crate) fn failed(&self, error: Error) -> RecipeError {
        RecipeError::client(&self.path, error)
    }
}
