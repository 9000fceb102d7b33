//! The watches with which a client waits until an item of a queue can be taken.

use std::future::pending;
use std::time::Duration;

use futures::future::OptionFuture;
use tokio::time::sleep;
use znode::{ChildNames, Error, ErrorKind, OneshotWatcher};

use super::paths::QueuePaths;

/// How long a client waits for an item that is not due yet before it reads the wall clock again.
/// The clock may have been wrong when the wait began, for example after a start of the host.
pub(super) const CLOCK_AGE_MAX: Duration = Duration::from_secs(60);

/// The watches on the lists of a queue. Dropping a watch that has not fired costs a request.
#[derive(Debug)]
pub(super) struct Watches {
    items: OneshotWatcher,
    /// The watch on the nodes with which workers claim items. `None` if these were not listed.
    claims: Option<OneshotWatcher>,
}

/// The names of the nodes that existed when the watches were set.
pub(super) struct Listing {
    pub(super) items: ChildNames,
    pub(super) claims: ChildNames,
}

impl Watches {
    /// Lists the items and their claims, and watches both lists.
    ///
    /// With `expects_items`, the client requests both lists at once, which saves a round trip.
    /// Otherwise it requests the claims only if there are items, which can save a request.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses a request or the session ends.
    ///
    /// # Cancel safety
    /// Cancel safe: the watches are removed.
    pub(super) async fn set(
        paths: &QueuePaths,
        expects_items: bool,
    ) -> Result<(Self, Listing), Error> {
        let watch_claims = |is_needed: bool| {
            let is_needed = is_needed && paths.order.has_claims();
            OptionFuture::from(is_needed.then(|| watch(paths, &paths.claims)))
        };
        let (items, claims) =
            futures::future::join(watch(paths, &paths.path), watch_claims(expects_items)).await;
        let (items, items_watcher) = items?;
        let claims = match claims {
            None => watch_claims(items.iter().any(|name| paths.order.has(name))).await,
            claims => claims,
        };
        let (claims, claims_watcher) = claims.transpose()?.unzip();
        let watches = Self { items: items_watcher, claims: claims_watcher };
        Ok((watches, Listing { items, claims: claims.unwrap_or_default() }))
    }

    /// Returns the watch on the items, and removes the one on the claims.
    pub(super) fn into_items(self) -> OneshotWatcher {
        self.items
    }

    /// Waits until items or claims were added or removed, or until `next_due` has passed and the
    /// next delayed item can be taken. Returns `false` if no item is due yet, and the client only
    /// has to read the wall clock again. The caller needs new watches before it waits again.
    ///
    /// # Errors
    /// Returns the client's error if the session ends.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub(super) async fn wait(&mut self, next_due: Option<Duration>) -> Result<bool, Error> {
        let claims = OptionFuture::from(self.claims.as_mut());
        let due = async {
            match next_due {
                Some(time) => sleep(time).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            event = &mut self.items => event.map(|_| true),
            Some(event) = claims => event.map(|_| true),
            () = due => Ok(next_due != Some(CLOCK_AGE_MAX)),
        }
    }
}

/// Returns the names of the children of a node, and a watch on them. If the node does not exist,
/// returns no names, and a watch on its creation.
async fn watch(paths: &QueuePaths, path: &str) -> Result<(ChildNames, OneshotWatcher), Error> {
    let client = &paths.client;
    loop {
        match client.retry_idempotent(|| client.child_names_watched(path)).await {
            Ok((children, _, watcher)) => return Ok((children, watcher)),
            Err(error) if error.kind() != ErrorKind::NoNode => return Err(error),
            Err(_) => {}
        }
        if let (None, watcher) = client.retry_idempotent(|| client.exists_watched(path)).await? {
            return Ok((ChildNames::default(), watcher));
        }
    }
}
