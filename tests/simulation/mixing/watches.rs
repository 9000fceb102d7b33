//! How processes edit a small tree and watch it. Checks that watches report only what has happened,
//! and miss nothing silently.

use std::collections::BTreeSet;

use futures::future::join_all;
use futures::{FutureExt, Stream, StreamExt};
use znode::{
    AddWatchMode, Client, CreateMode, EventType, Op, Parents, Stat, Version, WatchUpdate, Zxid,
};
use znode_testing::NodeView;

use super::caches::cache;
use super::calls::{HandleScope, poll_once};
use super::ground_truth::Committed;
use super::history::{END_OF_TIME, History};
use super::process::Process;
use super::server_path;
use super::swarm::Recipe;

/// The tree that the processes edit.
pub(super) const NODES: [&str; 6] =
    ["/tree", "/tree/a", "/tree/b", "/tree/a/a", "/tree/a/b", "/tree/b/a"];

/// The read that sets a one-shot watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WatchedRead {
    Exists,
    Data,
    Children,
}

/// An event of a persistent watch. Events are ordered by their zxids.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Event {
    zxid: Zxid,
    /// The path on the servers.
    path: String,
    kind: String,
}

/// Keeps one to four handles that follow nodes, and edits the tree in the meantime. The first
/// handle is of this recipe, and the others of related ones.
pub(super) async fn follow(process: &Process, recipe: Recipe) -> Option<()> {
    let related = [recipe, Recipe::Cache, Recipe::WatchedValue, Recipe::OneShotWatch];
    // The lower of two draws favours the nodes near the top.
    let focus = NODES[process.random_below(6).min(process.random_below(6))];

    let mut handles = Vec::new();
    for index in 0..=process.random_below(4) {
        // Most handles follow the same node, and a few the root, which has all other recipes.
        let subpath = match process.random_below(16) {
            0 => "",
            1..4 => NODES[0],
            _ => focus,
        };
        let kind = if index == 0 { recipe } else { process.pick(&related) };
        handles.push(match kind {
            Recipe::Cache => cache(process, subpath).boxed(),
            Recipe::WatchedValue => watched_value(process, subpath).boxed(),
            Recipe::OneShotWatch => one_shot_watches(process, subpath).boxed(),
            _ => persistent_watch(process, subpath).boxed(),
        });
    }

    process.with_background_steps(join_all(handles), || edit(process)).await;
    Some(())
}

/// Sometimes deletes, recreates or writes a random node or subtree. The result does not matter,
/// because the history shows what has happened.
async fn edit(process: &Process) {
    if !process.once_in(process.run.swarm.edits_once_in) {
        return;
    }
    let subpath = process.pick(&NODES);
    let client = process.client();
    let path = process.path(subpath);
    let data = process.random_below(1_000_000).to_string();
    let mode = CreateMode::Persistent;

    let edit = async {
        match process.random_below(8) {
            0..3 => {
                _ = client.delete_all(&path).await;
            }
            3 => {
                let recreate = [Op::delete(&path, Version::ANY), Op::create(&path, data, mode)];
                _ = client.multi(recreate).await;
            }
            4 | 5 => {
                for node in NODES.iter().filter(|node| node.starts_with(subpath)) {
                    let path = process.path(node);
                    _ = client.create_with_parents(&path, &data, mode, Parents::Persistent).await;
                }
            }
            _ => {
                _ = client.create_or_set_with_parents(&path, data, mode, Parents::Persistent).await;
            }
        }
    };
    process.call(edit).await;
}

/// Follows the data or the children of a node.
async fn watched_value(process: &Process, subpath: &str) -> Option<()> {
    let scope = HandleScope::new(process, "a stream of values does not yield the newest one");
    if process.once_in(2) {
        watch_data(process, scope, subpath).await
    } else {
        watch_children(process, scope, subpath).await
    }
}

async fn watch_data(process: &Process, scope: HandleScope<'_>, subpath: &str) -> Option<()> {
    let path = process.path(subpath);
    let values = if scope.is_supervised {
        process.supervisor.watch_data(&path)
    } else {
        scope.client.watch_data(&path)
    };
    let values = values.map(|read| Ok(read?.map(|(data, stat)| (data.to_vec(), stat.mzxid))));

    let node_path = server_path(subpath);
    let view = process.run.swarm.views.main;
    let value_at = |history: &History, zxid| view.read(history.at(&node_path, zxid)?);
    let value_of = |node: NodeView| (view.read(&node).unwrap(), node.stat.mzxid);
    check_values(process, scope, &node_path, values, value_at, value_of).await
}

async fn watch_children(process: &Process, scope: HandleScope<'_>, subpath: &str) -> Option<()> {
    let path = process.path(subpath);
    let values = if scope.is_supervised {
        process.supervisor.watch_children(&path)
    } else {
        scope.client.watch_children(&path)
    };
    let values = values.map(|read| Ok(read?.map(|(names, stat)| (names, stat.pzxid))));

    let node_path = server_path(subpath);
    let value_at = |history: &History, zxid| {
        let mut children = history.children(&node_path);
        children.retain(|child| child.exists_at(zxid));
        Some(children.iter().map(|child| child.name().to_owned()).collect())
    };
    let value_of = |node: NodeView| (node.children, node.stat.pzxid);
    check_values(process, scope, &node_path, values, value_at, value_of).await
}

/// Checks a stream of values with their zxids, in which `None` means that the node does not exist.
/// `value_at` returns the value after a transaction, and `value_of` that of a node.
///
/// Promise (watches and caches): a stream yields only values that have existed, in their order and
/// without repeats, and the newest one in the end.
async fn check_values<T: PartialEq>(
    process: &Process,
    mut scope: HandleScope<'_>,
    node_path: &str,
    mut values: impl Stream<Item = Result<Option<(T, Zxid)>, znode::Error>> + Unpin,
    value_at: impl Fn(&History, Zxid) -> Option<T>,
    value_of: impl Fn(NodeView) -> (T, Zxid),
) -> Option<()> {
    let mut last_value = None;
    let mut last_zxid = Zxid::ZERO;
    loop {
        let has_converged = |committed: &Committed<'_>| {
            last_value == Some(committed.node(node_path).map(&value_of))
        };
        let Ok(value) = scope.next(&mut values, has_converged).await? else {
            scope.check_may_end();
            return None;
        };
        process.count_use();

        if let Some(history) = process.history() {
            assert!(last_value.as_ref() != Some(&value), "a stream of values yields a value twice");
            let is_real = match &value {
                Some((content, zxid)) => {
                    *zxid > last_zxid && value_at(&history, *zxid).as_ref() == Some(content)
                }
                None => history.states_since(node_path, last_zxid).any(|node| node.is_none()),
            };
            assert!(is_real, "a stream of values yields an older value, or one that never existed");
        }

        if let Some((_, zxid)) = &value {
            last_zxid = *zxid;
        }
        last_value = Some(value);
    }
}

/// Sets one one-shot watch after the other.
async fn one_shot_watches(process: &Process, subpath: &str) -> Option<()> {
    let mut scope = HandleScope::new(process, "a one-shot watch does not end");
    while !scope.client.state().is_terminal() && scope.continues(|_| true).await {
        if watch_once(process, &mut scope, subpath).await.is_none() {
            process.idle().await;
        }
    }
    Some(())
}

/// Sets a one-shot watch, and reads its node until the watcher resolves.
///
/// Promise (watches and caches): a watch fires before a read of the same client shows the change,
/// and only if there was a change.
async fn watch_once(process: &Process, scope: &mut HandleScope<'_>, subpath: &str) -> Option<()> {
    use WatchedRead::{Children, Data, Exists};
    let client = scope.client.clone();
    let path = process.path(subpath);
    let seen_before = client.last_zxid();
    let read = process.pick(&[Exists, Exists, Data, Children]);

    let set_watch = async {
        match read {
            Exists => client.exists_watched(&path).await,
            Data => {
                client.get_data_watched(&path).await.map(|(_, stat, watcher)| (Some(stat), watcher))
            }
            Children => client
                .get_children_watched(&path)
                .await
                .map(|(_, stat, watcher)| (Some(stat), watcher)),
        }
    };
    let (first_stat, mut watcher) = process.call(set_watch).await?.ok()?;
    let watched_zxid = read.last_change(first_stat);
    process.count_use();

    while scope.continues(|_| true).await {
        process.idle().await;
        let stat = client.exists(&path).await.ok()?;
        let is_changed = read.last_change(stat) != watched_zxid;
        let Some(event) = poll_once(&mut watcher) else {
            let is_exempt = process.history().is_none();
            assert!(!is_changed || is_exempt, "a read shows a change before its watch reports it");
            continue;
        };
        assert_eq!(event.ok()?.path, path);

        let history = process.history()?;
        let since = watched_zxid.unwrap_or(seen_before);
        let has_cause = read.has_change_since(&history, &server_path(subpath), since);
        assert!(has_cause, "a one-shot watch reports a change that has not happened");
        break;
    }
    Some(())
}

impl WatchedRead {
    /// Returns the last transaction that has changed what is watched; `None` without a node.
    fn last_change(self, stat: Option<Stat>) -> Option<Zxid> {
        stat.map(|stat| if self == Self::Children { stat.pzxid } else { stat.mzxid })
    }

    /// Returns whether the node was written after `since`, or one of the watched children was
    /// created or deleted.
    fn has_change_since(self, history: &History, node_path: &str, since: Zxid) -> bool {
        if history.states_since(node_path, since).count() > 1 {
            return true;
        }
        self == Self::Children
            && history
                .children(node_path)
                .iter()
                .any(|child| child.deleted.unwrap_or(child.created()) > since)
    }
}

/// Reads the events of a persistent watch. At the start and after each gap, the process reads the
/// node.
///
/// Promise (watches and caches): the watch reports each change after that read, in order, unless it
/// reports a gap. It reports nothing else.
async fn persistent_watch(process: &Process, subpath: &str) -> Option<()> {
    let mut scope = HandleScope::new(process, "a persistent watch misses an event without a gap");
    let path = process.path(subpath);
    let node_path = server_path(subpath);
    let mode = process.pick(&[AddWatchMode::Persistent, AddWatchMode::PersistentRecursive]);
    let mut updates = if scope.is_supervised {
        process.supervisor.watch(&path, mode).unwrap().boxed()
    } else {
        process.call(scope.client.add_watch(&path, mode)).await?.ok()?.boxed()
    };

    let mut last_read = zxid_after_read(&scope.current_client(), &path).await;
    let mut received = BTreeSet::<Event>::new();
    // Returns whether all events after the last read and before `end` were received.
    let is_complete = |last_read: Option<Zxid>, received: &BTreeSet<Event>, end: Zxid| {
        let Some(history) = process.history() else { return true };
        let Some(last_read) = last_read else { return true };
        let mut due = possible_events(&history, &node_path, mode);
        due.retain(|event| last_read < event.zxid && event.zxid < end);
        due.iter().all(|event| received.contains(event))
    };

    loop {
        let has_converged = |_: &Committed<'_>| is_complete(last_read, &received, END_OF_TIME);
        let WatchUpdate::Event(event) = scope.next(&mut updates, has_converged).await? else {
            last_read = zxid_after_read(&scope.current_client(), &path).await;
            continue;
        };
        process.count_use();

        // An event without a zxid is the reply to a restored one-shot watch of the same client.
        let Some(zxid) = event.zxid else { continue };
        assert!(
            is_complete(last_read, &received, zxid),
            "a persistent watch skips an event without a gap"
        );

        let event =
            Event { zxid, path: process.to_server_path(&event.path), kind: event.kind.to_string() };
        let history = process.history()?;
        let is_real = possible_events(&history, &node_path, mode).contains(&event);
        assert!(is_real, "a persistent watch reports a change that it should not: {}", event.kind);
        assert!(received.last().is_none_or(|last| last.zxid <= zxid), "events arrive out of order");
        received.insert(event);
    }
}

/// Reads a node, and returns the newest transaction that the client has then seen.
async fn zxid_after_read(client: &Client, path: &str) -> Option<Zxid> {
    client.exists(path).await.ok()?;
    Some(client.last_zxid())
}

/// Returns each event that a persistent watch on this node can report.
fn possible_events(history: &History, node_path: &str, mode: AddWatchMode) -> Vec<Event> {
    let mut events = Vec::new();
    for (path, writes) in history.paths(node_path) {
        let Some(depth) = depth_below(node_path, path) else { continue };
        for write in writes {
            let zxid = write.zxid;
            let kind = match &write.node {
                None => EventType::NodeDeleted,
                Some(node) if node.stat.version == Version::from(0) => EventType::NodeCreated,
                Some(_) => EventType::NodeDataChanged,
            };

            if depth == 0 || mode == AddWatchMode::PersistentRecursive {
                events.push(Event { zxid, path: path.to_owned(), kind: kind.to_string() });
            } else if depth == 1 && kind != EventType::NodeDataChanged {
                // A watch that is not recursive sees a new or deleted child as a change of its
                // node.
                let kind = EventType::NodeChildrenChanged.to_string();
                events.push(Event { zxid, path: node_path.to_owned(), kind });
            }
        }
    }
    events
}

/// Returns how many levels `path` is below `root`; `None` if it is outside of that subtree.
pub(super) fn depth_below(root: &str, path: &str) -> Option<usize> {
    let rest = path.strip_prefix(root)?;
    let is_inside = rest.is_empty() || rest.starts_with('/');
    is_inside.then(|| rest.matches('/').count())
}
