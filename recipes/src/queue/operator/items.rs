//! Reads the items of a listed queue, with their claims and delays, and changes nothing.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{try_join_all, try_join3};
use znode::{Client, SessionId, Stat};

use super::{Entry, StoredQueue};
use crate::error::RecipeError;
use crate::queue::acked::claim;
use crate::queue::format::names::Order;
use crate::queue::format::payload;
use crate::queue::search::delays;
use crate::support::retry::none_if_no_node;
use crate::support::runtime::wall_clock_ms;

/// The node of an item, as it was read.
#[derive(Debug)]
pub struct StoredItem {
    /// The path of the node.
    pub path: String,
    /// Its metadata.
    pub stat: Stat,
    /// The data of each item in the node: one, unless Curator has put a batch. `Err` has the node's
    /// data if that is not in the format of items, for example because it is compressed.
    pub data: Result<Vec<Vec<u8>>, Bytes>,
    /// How often a worker has got the item, including a worker that has it now.
    pub attempts: u32,
    /// The priority, in a queue that has priorities.
    pub priority: Option<i64>,
    /// The id, in a queue that has ids.
    pub id: Option<String>,
    /// The session of the worker that has the item.
    pub claimed_by: Option<SessionId>,
    /// How much longer no worker takes the item, by the clock of this machine.
    pub delay: Option<Duration>,
}

impl StoredQueue {
    /// Reads the items at these places of the list, in one round trip. Leaves out those that were
    /// removed since.
    ///
    /// # Errors
    /// `Client` with the client's own error, such as `NoAuth`.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn read(&self, places: Range<usize>) -> Result<Vec<StoredItem>, RecipeError> {
        let entries = self.entries.iter().take(places.end).skip(places.start);
        let items = try_join_all(entries.map(|entry| self.read_item(entry))).await?;
        Ok(items.into_iter().flatten().collect())
    }

    async fn read_item(&self, entry: &Entry) -> Result<Option<StoredItem>, RecipeError> {
        let Entry { parent, order, position } = entry;
        let paths = &self.parents[*parent].paths;
        let path = paths.item(&position.name);

        let uncompressed = paths.client.without_compression();
        let (item, claim, delay) = try_join3(
            read_if_exists(&paths.client, &path),
            read_if_exists(&uncompressed, &paths.claim(&position.name)),
            read_if_exists(&uncompressed, &paths.delay(&position.name)),
        )
        .await?;
        let Some((data, stat)) = item else { return Ok(None) };

        let due_ms = (*order == Order::Due).then_some(position.rank);
        let returns_ms = delay.map(|(data, stat)| delays::end_ms(&data, &stat));
        let left_ms = due_ms.max(returns_ms).unwrap_or(0).saturating_sub(wall_clock_ms());

        let items =
            if order.has_claims() { payload::decode(&data) } else { Some(vec![data.to_vec()]) };
        Ok(Some(StoredItem {
            path,
            stat,
            data: items.ok_or(data),
            attempts: claim::counted_attempts(&stat),
            priority: matches!(order, Order::Priority | Order::Kazoo).then_some(position.rank),
            id: order.id(&position.name).map(str::to_owned),
            claimed_by: claim.map(|(_, stat)| stat.ephemeral_owner),
            delay: (left_ms > 0).then(|| Duration::from_millis(left_ms.unsigned_abs())),
        }))
    }
}

pub(super) async fn read_if_exists(
    client: &Client,
    path: &str,
) -> Result<Option<(Bytes, Stat)>, RecipeError> {
    let read = client.retry_idempotent(|| client.get_data(path)).await;
    none_if_no_node(read).map_err(|error| RecipeError::client(path, error))
}
