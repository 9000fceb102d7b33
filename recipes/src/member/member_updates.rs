//! Watches the members of a group or service, with the method that suits their number.
//!
//! A [`MemberList`] reads all names for each change. A [`Cache`] reads only what has changed, but
//! needs a persistent watch: servers before ZooKeeper 3.6 close the connection when they are asked
//! for one, and later ones withhold the events of nodes that the client cannot read. So only large
//! groups use a cache, and only as long as it has all members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{BoxStream, StreamExt, try_unfold};
use znode::__private::ClientInternals;
use znode::{Client, Error, ErrorKind};

use super::member_list::{ChildNode, Children, MemberList};
use crate::cache::{Cache, CacheChange, CacheChanges, CachedNode};
use crate::error::RecipeError;

/// The maximum number of members for which a list of names is about as cheap as an event.
const SMALL_GROUP_MAX: usize = 16;
/// How often the number of members in a cache is compared with the server's count.
const COUNT_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The members that have changed, by the names of their nodes. `None` stands for one that has left.
pub(crate) type Updates = BTreeMap<String, Option<ChildNode>>;

/// The state of the stream that [`member_updates`] returns.
struct MemberWatcher {
    client: Client,
    path: Arc<str>,
    /// The members after all updates so far. `None` before the first update.
    known: Option<Children>,
    source: Source,
}

enum Source {
    Listed(MemberList),
    Cached {
        cache: Cache,
        changes: CacheChanges,
        /// Resolves when the cache lacks a member, or has one that was deleted.
        incomplete: BoxFuture<'static, Result<(), Error>>,
    },
}

/// Whether the servers of a session have refused a persistent watch as unknown.
#[derive(Default)]
struct LacksPersistentWatches(AtomicBool);

/// Returns a stream of the changes of the children of `path`, which need not exist. The first item
/// has all children. No item empties the group unless it really is empty. The stream ends after an
/// error.
pub(crate) fn member_updates(
    client: &Client,
    path: &Arc<str>,
) -> BoxStream<'static, Result<Updates, RecipeError>> {
    let watcher = MemberWatcher {
        client: client.clone(),
        path: Arc::clone(path),
        known: None,
        source: Source::Listed(MemberList::new(client, path, SMALL_GROUP_MAX)),
    };
    try_unfold(watcher, |mut watcher| async move {
        let updates = watcher.next().await?;
        Ok(Some((updates, watcher)))
    })
    .boxed()
}

/// Applies updates to a list of members.
pub(crate) fn apply_updates(children: &mut Children, updates: Updates) {
    for (name, child) in updates {
        if let Some(child) = child {
            children.insert(name, child);
        } else {
            children.remove(&name);
        }
    }
}

impl MemberWatcher {
    async fn next(&mut self) -> Result<Updates, RecipeError> {
        loop {
            let Some(updates) = self.read_source().await? else { continue };
            // The first item is yielded even if the group is empty.
            if !updates.is_empty() || self.known.is_none() {
                apply_updates(self.known.get_or_insert_default(), updates.clone());
                return Ok(updates);
            }
        }
    }

    /// Waits for updates from the source. Returns `None` if the source was replaced instead.
    async fn read_source(&mut self) -> Result<Option<Updates>, RecipeError> {
        let (cache, changes, incomplete) = match &mut self.source {
            Source::Cached { cache, changes, incomplete } => (cache, changes, incomplete),
            Source::Listed(list) => match list.next().await {
                Some(Ok(children)) => return Ok(Some(self.differences(children))),
                Some(Err(error)) => return Err(RecipeError::client(&self.path, error)),
                // The list ends without an error when the group has become too large for it.
                None => return Box::pin(self.start_cache()).await,
            },
        };

        let mut next_change = tokio::select! {
            biased;
            result = incomplete => {
                let error = result.err().map(|error| RecipeError::client(&self.path, error));
                return self.stop_caching(error);
            }
            Some(change) = changes.next() => Some(change),
        };

        // Collect all changes that are ready into one item.
        let mut updates = Updates::new();
        while let Some(change) = next_change {
            match change {
                Ok(CacheChange::Deleted(node)) => {
                    updates.insert(node_name(&node), None);
                }
                // Changes were dropped, so compare the whole cache with the known members.
                Ok(CacheChange::Lagged) => {
                    let cache = cache.clone();
                    return Ok(self.subscribe(cache));
                }
                Ok(change) => {
                    if let Some(node) = change.node() {
                        updates.insert(node_name(node), Some(child_node(node)));
                    }
                }
                Err(error) => return self.stop_caching(Some(error)),
            }
            next_change = changes.next().now_or_never().flatten();
        }
        Ok(self.accept_unless_emptied(updates))
    }

    /// Replaces the source by a cache, or by a list without a limit if a cache cannot be used.
    async fn start_cache(&mut self) -> Result<Option<Updates>, RecipeError> {
        let lacks_watches = self.client.session_local::<LacksPersistentWatches>();
        // If the session ends with its connection, it would not survive an unknown operation.
        if lacks_watches.0.load(Ordering::Relaxed) || self.client.ends_with_connection() {
            self.start_list(usize::MAX);
            return Ok(None);
        }

        match Cache::children(&self.client, &*self.path).jitter(Duration::ZERO).start().await {
            Ok(cache) if cache.unreadable_paths().is_empty() => Ok(self.subscribe(cache)),
            // Servers withhold the events of the unreadable nodes from a persistent watch.
            Ok(_) => self.stop_caching(None),
            Err(error) => {
                // Each further attempt in this session would close the connection again.
                if error.is_caused_by(ErrorKind::Unimplemented) {
                    lacks_watches.0.store(true, Ordering::Relaxed);
                }
                self.stop_caching(Some(error))
            }
        }
    }

    /// Makes `cache` the source. Returns how its members differ from the known ones.
    fn subscribe(&mut self, cache: Cache) -> Option<Updates> {
        let (nodes, changes) = cache.nodes_and_changes();
        let incomplete = until_incomplete(self.client.clone(), self.path.clone(), cache.clone());
        self.source = Source::Cached { cache, changes, incomplete: incomplete.boxed() };

        let children = nodes.iter().map(|node| (node_name(node), child_node(node))).collect();
        let updates = self.differences(children);
        self.accept_unless_emptied(updates)
    }

    /// Returns the updates of a cache, unless they leave no member. The cache may still be reading
    /// new members, so in that case a list becomes the source, and has to confirm it.
    fn accept_unless_emptied(&mut self, updates: Updates) -> Option<Updates> {
        let mut known_names = self.known.iter().flat_map(Children::keys);
        let has_members = updates.values().any(Option::is_some)
            || known_names.any(|name| !updates.contains_key(name));
        if has_members {
            return Some(updates);
        }

        self.start_list(SMALL_GROUP_MAX);
        None
    }

    /// Uses lists for the rest of the session, after an error or because of an unreadable member.
    fn stop_caching(&mut self, error: Option<RecipeError>) -> Result<Option<Updates>, RecipeError> {
        let reason = match error {
            Some(error) if error.is_session_over() => return Err(error),
            Some(error) => error.to_string(),
            None => "this client cannot read the node of a member".to_owned(),
        };
        tracing::info!(
            session_id = %self.client.session_id(),
            path = &*self.path,
            reason,
            "cannot follow the members with a persistent watch; listing all of them for each change"
        );

        self.start_list(usize::MAX);
        Ok(None)
    }

    fn start_list(&mut self, children_max: usize) {
        self.source = Source::Listed(MemberList::new(&self.client, &self.path, children_max));
    }

    /// Returns the updates that turn the known members into `children`.
    fn differences(&self, children: Children) -> Updates {
        let empty = Children::new();
        let known = self.known.as_ref().unwrap_or(&empty);

        let mut updates = Updates::new();
        for name in known.keys() {
            if !children.contains_key(name) {
                updates.insert(name.clone(), None);
            }
        }
        for (name, child) in children {
            if known.get(&name) != Some(&child) {
                updates.insert(name, Some(child));
            }
        }
        updates
    }
}

/// Waits until the server and the cache disagree on the number of members, while neither changes.
async fn until_incomplete(client: Client, path: Arc<str>, cache: Cache) -> Result<(), Error> {
    loop {
        client.runtime().sleep(COUNT_CHECK_INTERVAL).await;

        let parent = client.retry_idempotent(|| client.exists(&path)).await?;
        let server_count = parent.map_or(0, |stat| stat.num_children.unsigned_abs() as usize);
        let Some(cached_count) = cache.settled_len() else { continue };
        if cached_count == server_count {
            continue;
        }

        // The counts also differ if a member has just joined or left. Then the parent has changed.
        let parent_afterwards = client.retry_idempotent(|| client.exists(&path)).await?;
        if parent_afterwards == parent {
            return Ok(());
        }
    }
}

fn node_name(node: &CachedNode) -> String {
    znode::path::name(&node.path).to_owned()
}

fn child_node(node: &CachedNode) -> ChildNode {
    ChildNode { data: node.data.to_vec(), czxid: node.stat.czxid }
}
