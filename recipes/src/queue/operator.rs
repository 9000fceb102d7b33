//! A queue as an operator sees it, for the `znode` command. It is outside semver.
//!
//! An operator names only a path. So the names of the items have to show what kind of queue it is.

mod items;
mod transfer;

use std::ops::Range;

use futures::future::try_join_all;
pub use items::StoredItem;
pub use transfer::Transfer;
use znode::{Client, ErrorKind};

use super::item::Item;
use crate::error::RecipeError;
use crate::queue::acked::session_queue::SessionQueue;
use crate::queue::format::names::{ItemPosition, Key, Order};
use crate::queue::format::paths::QueuePaths;
use crate::queue::sharded::shards::Child;

/// The times that tell a delayed item from one with an id, whose name has the same format: the
/// years 2001 to 2191, in milliseconds since 1970.
const DUE_TIMES: Range<i64> = 1_000_000_000_000..7_000_000_000_000;

/// The names of a queue's items at one moment.
#[derive(Debug)]
pub struct StoredQueue {
    paths: QueuePaths,
    /// The parents of the items: the queue's own node, or its shards. Never empty.
    parents: Vec<Parent>,
    /// The items of one parent after the other, each in the order in which workers take them.
    entries: Vec<Entry>,
    /// The kind of queue, unless it has no items.
    order: Option<Order>,
}

#[derive(Debug)]
struct Parent {
    paths: QueuePaths,
    item_count: usize,
}

/// An item in a [`StoredQueue`].
#[derive(Debug)]
struct Entry {
    /// The index of its parent.
    parent: usize,
    /// The order of its queue, unless the item belongs into another kind of queue.
    order: Order,
    position: ItemPosition,
}

impl StoredQueue {
    /// Lists the items of the queue at `path`, after a `sync`. `claims` is the path of its claims,
    /// unless that is the default.
    ///
    /// # Errors
    /// `InvalidPath`; `InvalidArgument` if the node has the claims of another queue; `Client` with
    /// the client's own error, such as `NoNode`.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn list(
        client: &Client,
        path: &str,
        claims: Option<&str>,
    ) -> Result<Self, RecipeError> {
        let mut paths = QueuePaths::with_default_claims(client, path.to_owned(), Order::Put);
        if let Some(claims) = claims {
            paths.claims = claims.into();
        }
        paths.validate()?;
        paths.sync().await?;
        check_is_no_parent_of_claims(&paths).await?;

        let children = list_children(&paths).await?;
        let shards = shards_among(&paths, &children);
        let lists = if shards.is_empty() {
            vec![(paths.clone(), children)]
        } else {
            let names = try_join_all(shards.iter().map(list_children)).await?;
            shards.into_iter().zip(names).collect()
        };
        Ok(Self::new(paths, lists))
    }

    /// Returns the number of the nodes that are items.
    pub fn item_count(&self) -> usize {
        self.entries.len()
    }

    /// Puts an item into the queue at `path`, or into its smallest shard. Creates a missing queue.
    ///
    /// # Errors
    /// As [`Queue::put`](crate::Queue::put). Also `InvalidArgument` if the queue's items show that
    /// its workers would not take this one, or would ignore its delay.
    ///
    /// # Cancel safety
    /// As [`Queue::put`](crate::Queue::put).
    pub async fn put(client: &Client, path: &str, item: Item) -> Result<(), RecipeError> {
        let order = match (item.priority, item.delay, &item.id) {
            (Some(_), ..) => Order::Priority,
            (_, Some(_), _) => Order::Due,
            (.., Some(_)) => Order::Id,
            // The workers of each kind of queue take such an item.
            (None, None, None) => Order::Put,
        };

        let stored = match Self::list(client, path, None).await {
            Err(error) if error.is_caused_by(ErrorKind::NoNode) => {
                let paths = QueuePaths::with_default_claims(client, path.to_owned(), order);
                Self::new(paths.clone(), vec![(paths, Vec::new())])
            }
            listed => listed?,
        };
        // A plain item would count as due since 1970, and overtake the others.
        let is_due_now = (stored.order, order) == (Some(Order::Due), Order::Put);
        let order = if is_due_now { Order::Due } else { order };
        let paths = QueuePaths { order, ..stored.parents[stored.smallest_parent()].paths.clone() };
        let queue = SessionQueue::new(paths, None);

        let (prefix, _) = queue.encode_item(&item)?;
        stored.check_accepts(znode::path::name(&prefix), order)?;
        // The workers of a queue with ids would take the time for an id.
        if (stored.order, order) == (Some(Order::Id), Order::Due) {
            return Err(stored.other_kind(Order::Id, order));
        }
        queue.put_items(&[item]).await
    }

    /// Creates the list from the children of each parent.
    fn new(paths: QueuePaths, lists: Vec<(QueuePaths, Vec<String>)>) -> Self {
        let order = order_of(lists.iter().flat_map(|(_, names)| names).map(String::as_str));

        let mut parents = Vec::new();
        let mut entries = Vec::new();
        for (parent, (paths, names)) in lists.into_iter().enumerate() {
            let entry =
                |order: Order, name| Some(Entry { parent, order, position: order.position(name)? });
            let first = entries.len();
            entries.extend(names.iter().filter_map(|name| {
                entry(order?, name).or_else(|| entry(order_of([name.as_str()])?, name))
            }));

            entries[first..].sort_unstable_by(|one, other| one.position.cmp(&other.position));
            parents.push(Parent { paths, item_count: entries.len() - first });
        }
        Self { paths, parents, entries, order }
    }

    /// Returns the index of the parent with the fewest items.
    fn smallest_parent(&self) -> usize {
        (0..self.parents.len()).min_by_key(|index| self.parents[*index].item_count).unwrap_or(0)
    }

    /// Returns an error if the workers would never take an item whose name begins with `prefix`.
    /// `order` is the kind of queue for which that item is meant.
    fn check_accepts(&self, prefix: &str, order: Order) -> Result<(), RecipeError> {
        match self.order {
            Some(own) if !own.is_item_name(&format!("{prefix}{:010}", 0)) => {
                Err(self.other_kind(own, order))
            }
            _ => Ok(()),
        }
    }

    fn other_kind(&self, own: Order, new: Order) -> RecipeError {
        let what = format!(
            "this queue has {}, so its workers do not expect {}",
            describe(own),
            describe(new)
        );
        RecipeError::invalid_argument(&self.paths.path, what)
    }
}

/// Returns whether a claim can have this name. The items of a queue have the same names.
pub fn is_claim_name(name: &str) -> bool {
    Child::classify(name) == Child::Item
}

/// Returns the default parents of the claims, if a node with these children is a queue.
pub fn parents_of_claims(client: &Client, path: &str, children: &[String]) -> Vec<String> {
    let paths = QueuePaths::with_default_claims(client, path.to_owned(), Order::Put);
    if children.iter().any(|name| is_claim_name(name)) {
        return vec![paths.claims.to_string()];
    }
    shards_among(&paths, children).iter().map(|shard| shard.claims.to_string()).collect()
}

/// Refuses the default parent of another queue's claims, whose children look like items.
async fn check_is_no_parent_of_claims(paths: &QueuePaths) -> Result<(), RecipeError> {
    let Some(queue) = paths.queue_with_these_claims() else { return Ok(()) };
    if exists(paths, queue).await? && !exists(paths, &paths.claims).await? {
        let what = format!("this node is no queue: it has the claims of the queue {queue:?}");
        return Err(RecipeError::invalid_argument(&paths.path, what));
    }
    Ok(())
}

async fn exists(paths: &QueuePaths, path: &str) -> Result<bool, RecipeError> {
    let stat = paths.client.retry_idempotent(|| paths.client.exists(path)).await;
    Ok(stat.map_err(|error| paths.failed(error))?.is_some())
}

async fn list_children(paths: &QueuePaths) -> Result<Vec<String>, RecipeError> {
    let names = paths.client.retry_idempotent(|| paths.client.get_children(&paths.path)).await;
    names.map_err(|error| paths.failed(error))
}

/// Returns the paths of the shards among the children of a queue, sorted by name.
fn shards_among(paths: &QueuePaths, children: &[String]) -> Vec<QueuePaths> {
    let names = children.iter().filter(|name| Child::classify(name) == Child::Shard);
    let mut shards: Vec<_> = names.map(|name| paths.shard(name)).collect();
    shards.sort_by(|one, other| one.path.cmp(&other.path));
    shards
}

/// Returns the kind of queue that has children with these names, or `None` if none is an item.
fn order_of<'a>(names: impl IntoIterator<Item = &'a str>) -> Option<Order> {
    // Any queue with claims can have plain items, so only the other names tell them apart.
    let (plain, others): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| Order::Put.is_item_name(name));

    let mut keyed = others.iter().filter(|name| Order::Id.is_item_name(name));
    if keyed.clone().any(|name| has_due_time(name))
        && keyed.all(|name| Order::Due.is_item_name(name))
    {
        return Some(Order::Due);
    }

    let orders = [Order::Id, Order::Priority, Order::Simple, Order::Kazoo];
    let order = orders.into_iter().find(|order| others.iter().any(|name| order.is_item_name(name)));
    order.or((!plain.is_empty()).then_some(Order::Put))
}

/// Returns whether a name is exactly that of a delayed item, with a likely time or without a delay.
fn has_due_time(name: &str) -> bool {
    let Some(ItemPosition { rank: due, .. }) = Order::Due.position(name) else { return false };
    let prefix = Order::Due.prefix(&Key::Due(due));
    (due == 0 || DUE_TIMES.contains(&due)) && prefix.is_some_and(|prefix| name.starts_with(&prefix))
}

fn describe(order: Order) -> &'static str {
    match order {
        Order::Put => "plain items",
        Order::Priority => "items with priorities",
        Order::Due => "items with delays",
        Order::Id => "items with ids",
        Order::Simple | Order::Kazoo => "the items of a simple queue",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_the_items_show_the_kind_of_queue() {
        let (plain, due) = ("queue-0000000001", "queue-|18BCFE56800|0000000002");
        for (names, order) in [
            (&["other"][..], None),
            (&[plain, "other"], Some(Order::Put)),
            (&[plain, "queue-1000000050000000002"], Some(Order::Priority)),
            (&[plain, due, "queue-|7FFFFFFFFFFFFFFF|0000000003"], Some(Order::Due)),
            (&["queue-|00000000|0000000002"], Some(Order::Due)),
            (&[plain, "queue-|4711|0000000002", "queue-|0|0000000003"], Some(Order::Id)),
            (&[due, "queue-|tea|0000000003"], Some(Order::Id)),
            (&["qn-0000000001"], Some(Order::Simple)),
            (&["entry-100-0000000001"], Some(Order::Kazoo)),
        ] {
            assert_eq!(order_of(names.iter().copied()), order, "{names:?}");
        }
    }
}
