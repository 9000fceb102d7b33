//! Streams and caches with which a client follows data, numbers, members, instances, leaders and
//! settings.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use futures::{Stream, StreamExt};
use znode_recipes::{
    Cache, CacheBuilder, CachedNode, Counter, Discovery, Group, LeaderLatch, Provider, Strategy,
    Subscription,
};

use super::registrations::{Kind, Registrant, Running, SERVICE, SERVICES};

/// The nodes that the checker writes.
pub(super) const VALUE: &str = "/value";
pub(super) const LIMIT: &str = "/limit";
pub(super) const SETTINGS: &str = "/settings";

/// The last item of each stream, as text.
type LatestValues = Arc<Mutex<BTreeMap<Followed, String>>>;

/// A value that is followed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Followed {
    Data,
    Limit,
    Members,
    Leader,
    Settings,
}

/// The content of a cache: one node, its children, or the node and all nodes below it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cached {
    Node,
    Children,
    Tree,
}

/// Streams whose items are read, and caches.
#[derive(Debug)]
pub(super) struct Followers {
    seen: LatestValues,
    /// The caches, once they have started.
    caches: Arc<Mutex<BTreeMap<Cached, Cache>>>,
    provider: Provider,
    /// The tasks, which end when this is dropped.
    running: Vec<Running>,
}

impl Followers {
    pub(super) fn start(client: &Registrant) -> Self {
        let Registrant { supervisor, name, .. } = client;
        let mut this = Self {
            seen: LatestValues::default(),
            caches: Arc::default(),
            provider: Discovery::supervised(supervisor, SERVICES)
                .provider(SERVICE, Strategy::round_robin())
                .unwrap(),
            running: Vec::new(),
        };

        let registered = &Kind::Ephemeral.parents()[0];
        this.start_cache(client, Cached::Node, Cache::supervised_node(supervisor, VALUE));
        this.start_cache(
            client,
            Cached::Children,
            Cache::supervised_children(supervisor, registered),
        );
        this.start_cache(client, Cached::Tree, Cache::supervised_tree(supervisor, registered));

        let limit = Counter::<i64>::supervised(supervisor, LIMIT).values();
        this.follow(client, Followed::Limit, limit, |limit| Some(limit.to_string()));
        this.follow(client, Followed::Data, supervisor.watch_data(VALUE), |value| {
            value.map(|(data, _)| String::from_utf8_lossy(&data).into_owned())
        });

        let group = Group::supervised(supervisor, &Kind::Member.parents()[0]);
        this.follow(client, Followed::Members, group.changes(), |members| {
            Some(members.into_keys().collect::<Vec<_>>().join(" "))
        });

        let latch = LeaderLatch::supervised(supervisor, &Kind::Latch.parents()[0]);
        this.follow(client, Followed::Leader, latch.changes(), |leader| {
            leader.map(|leader| format!("{} {}", leader.id, leader.epoch))
        });

        let settings = Subscription::<String>::supervised(supervisor, SETTINGS, name);
        this.follow(client, Followed::Settings, settings, |published| {
            Some(published.settings.clone())
        });
        this
    }

    fn start_cache(&mut self, client: &Registrant, what: Cached, builder: CacheBuilder) {
        let caches = Arc::clone(&self.caches);
        self.running.push(Running(client.world.spawn(async move {
            let cache = builder.start().await.unwrap();
            caches.lock().unwrap().insert(what, cache);
        })));
    }

    /// Returns the sorted paths of the nodes in a cache, or `None` if it is not current.
    pub(super) fn cached(&self, what: Cached) -> Option<Vec<String>> {
        let caches = self.caches.lock().unwrap();
        let cache = caches.get(&what).filter(|cache| cache.is_current())?;
        let path = |node: &Arc<CachedNode>| node.path.to_string();
        let mut paths: Vec<_> = cache.nodes().iter().map(path).collect();
        paths.sort_unstable();
        Some(paths)
    }

    /// Returns the names of the provider's instances, or `None` if they are not current.
    pub(super) async fn provided(&self) -> Option<Vec<String>> {
        if !self.provider.is_current() {
            return None;
        }
        let instances = self.provider.instances().await.ok()?;
        Some(instances.iter().map(|instance| instance.id.clone()).collect())
    }

    /// Remembers the last item of a stream.
    fn follow<T: 'static, E: Debug + 'static>(
        &mut self,
        client: &Registrant,
        what: Followed,
        mut items: impl Stream<Item = Result<T, E>> + Send + Unpin + 'static,
        text: fn(T) -> Option<String>,
    ) {
        let seen = Arc::clone(&self.seen);
        self.running.push(Running(client.world.spawn(async move {
            while let Some(item) = items.next().await {
                // An error does not replace the previous item.
                let Ok(item) = item.map(text) else { continue };
                seen.lock().unwrap().insert(what, item.unwrap_or_default());
            }
            panic!("the stream {what:?} has ended before its supervisor");
        })));
    }

    /// Returns the last item of each stream.
    pub(super) fn seen(&self) -> BTreeMap<Followed, String> {
        self.seen.lock().unwrap().clone()
    }
}
