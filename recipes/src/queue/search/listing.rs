//! Lists the items, claims and delays of a queue, and waits until they change.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::{OptionFuture, try_join};
use znode::__private::{ClientInternals, sequence_counter};
use znode::{Client, Error, ErrorKind, OneshotWatcher, Stat, Zxid};

use super::backlog::{Input, Listing, Puts, Versions};
use crate::queue::format::names::delayed_item;
use crate::queue::format::paths::QueuePaths;
use crate::support::retry::ConflictBackoff;

/// The watches on the lists of a queue. Dropping a watch that has not fired costs a request.
#[derive(Debug, Default)]
pub(super) struct Watches {
    items: Option<OneshotWatcher>,
    claims: Option<OneshotWatcher>,
    /// Whether the list had items. Without any, no change of the claims can free one.
    has_items: bool,
}

/// The children of a node. A missing node has none.
#[derive(Default)]
struct Children {
    names: Vec<String>,
    stat: Option<Stat>,
    watcher: Option<OneshotWatcher>,
}

impl Watches {
    /// Waits until items or claims were added or removed, or until `timeout` has passed.
    ///
    /// # Errors
    /// Returns the client's error if the session ends.
    pub(crate) async fn wait(
        &mut self,
        paths: &QueuePaths,
        timeout: Option<Duration>,
    ) -> Result<Input, Error> {
        let timer = timeout.map(|timeout| paths.client.runtime().sleep(timeout));
        tokio::select! {
            biased;
            Some(event) = OptionFuture::from(self.items.as_mut()) => event.map(|_| Input::Notified),
            Some(event) = OptionFuture::from(self.claims.as_mut()), if self.has_items => {
                event.map(|_| Input::Notified)
            }
            Some(()) = OptionFuture::from(timer) => Ok(Input::TimedOut),
            else => Ok(Input::Notified),
        }
    }
}

/// Lists the items and their claims, and watches both lists if `watch` is set. The backlog sets it
/// only for a call that may wait, and that either knows of no contenders, is the head of the wait
/// queue, or cannot use that queue.
///
/// Both lists take one round trip. A missing node is watched with `exists` ([`list_children`]). If
/// the lists show delay nodes without an item, the client also deletes them
/// ([`delete_orphan_delays`]).
///
/// # Errors
/// Returns the client's error if a server refuses a request or the session ends.
pub(super) async fn read(
    paths: &QueuePaths,
    watch: bool,
    has_warned: &AtomicBool,
) -> Result<(Listing, Watches), Error> {
    let (queue, claims) =
        try_join(list_children(&paths.client, &paths.path, watch), list_claims(paths, watch))
            .await?;
    let items: Vec<_> = queue.names.iter().filter_map(|name| paths.order.position(name)).collect();
    let has_items = !items.is_empty();

    let has_other_children = items.len() < queue.names.len();
    if has_other_children {
        paths.warn_of_other_items(&queue.names, has_warned);
    }
    delete_orphan_delays(paths, &queue.names, &claims.names).await?;

    let listing = Listing {
        items,
        claims: claims.names.into_iter().collect(),
        puts: put_count(queue.stat.as_ref()),
        versions: [list_version(queue.stat), list_version(claims.stat)],
        is_watched: watch,
    };
    let watches = Watches { items: queue.watcher, claims: claims.watcher, has_items };
    Ok((listing, watches))
}

/// Reads a value that changes when an item is put, and not when one is removed.
///
/// # Errors
/// As [`read`].
pub(super) async fn count_puts(paths: &QueuePaths) -> Result<Puts, Error> {
    let client = &paths.client;
    let stat = client.retry_idempotent(|| client.exists(&paths.path)).await?;
    Ok(put_count(stat.as_ref()))
}

/// Reads values that change with the lists of items and claims.
///
/// # Errors
/// As [`read`].
pub(super) async fn read_versions(paths: &QueuePaths) -> Result<Versions, Error> {
    let client = &paths.client;
    let (queue, claims) = client
        .retry_idempotent(|| try_join(client.exists(&paths.path), client.exists(&paths.claims)))
        .await?;

    // In a queue without claims, that node has only witnesses, and `read` does not list it.
    let claims = if paths.order.has_claims() { claims } else { None };
    Ok([list_version(queue), list_version(claims)])
}

fn list_version(parent: Option<Stat>) -> (Zxid, i32) {
    parent.map(|stat| (stat.pzxid, stat.num_children)).unwrap_or_default()
}

fn put_count(queue: Option<&Stat>) -> Puts {
    queue.map(|stat| (stat.czxid, sequence_counter(stat))).unwrap_or_default()
}

/// Lists the claims and delays, if this kind of queue has any.
async fn list_claims(paths: &QueuePaths, watch: bool) -> Result<Children, Error> {
    if paths.order.has_claims() {
        return list_children(&paths.client, &paths.claims, watch).await;
    }
    Ok(Children::default())
}

/// Lists the children of a node. If the node does not exist, the watch is on its creation.
async fn list_children(client: &Client, path: &str, watch: bool) -> Result<Children, Error> {
    let mut backoff = ConflictBackoff::new();
    loop {
        let listed = if watch {
            let listed = client.retry_idempotent(|| client.get_children_watched(path)).await;
            listed.map(|(names, stat, watcher)| (names, stat, Some(watcher)))
        } else {
            let listed = client.retry_idempotent(|| client.get_children_with_stat(path)).await;
            listed.map(|(names, stat)| (names, stat, None))
        };
        match listed {
            Ok((names, stat, watcher)) => return Ok(Children { names, stat: Some(stat), watcher }),
            Err(error) if error.kind() != ErrorKind::NoNode => return Err(error),
            Err(_) if !watch => return Ok(Children::default()),
            Err(_) => {}
        }

        // `getChildren` sets no watch on a missing node, but `exists` does.
        if let (None, watcher) = client.retry_idempotent(|| client.exists_watched(path)).await? {
            return Ok(Children { watcher: Some(watcher), ..Children::default() });
        }

        // Another client has created the node between the two requests.
        backoff.next(client).await;
    }
}

/// Deletes the delays of items that were removed by a client that does not know delays.
async fn delete_orphan_delays(
    paths: &QueuePaths,
    items: &[String],
    claims: &[String],
) -> Result<(), Error> {
    let mut missing_items: BTreeSet<&str> =
        claims.iter().filter_map(|name| delayed_item(name)).collect();
    for item in items {
        missing_items.remove(item.as_str());
    }

    let client = &paths.client;
    for item in missing_items {
        // The item may have been put and returned after the items were listed.
        let path = paths.item(item);
        let stat = client.retry_idempotent(|| client.exists(&path)).await?;
        if stat.is_none() {
            // The deletion continues in the background.
            drop(client.delete_guaranteed(&paths.delay(item)));
        }
    }
    Ok(())
}
