//! How programs edit a small tree and watch it. Checks that watches report only what has happened,
//! and miss nothing silently.

use std::collections::BTreeSet;

use futures::future::join_all;
use futures::{FutureExt, Stream, StreamExt};
use znode::{
    AddWatchMode, Client, CreateMode, EventType, Op, Parents, Stat, Version, WatchUpdate, Zxid,
};
use znode_testing::NodeView;

use super::caches::cache;
use super::calls::{Stay, at_once};
use super::ground_truth::Committed;
use super::history::History;
use super::process::Program;
use super::rooted;
use super::swarm::Recipe;

pub(super) const NODES: [&str; 6] =
    ["/tree", "/tree/a", "/tree/b", "/tree/a/a", "/tree/a/b", "/tree/b/a"];

/// Keeps some handles that follow nodes, and edits the tree in the meantime. Each is of this recipe
/// or of a related one. Most follow the same node, and a few the root, which has all other recipes.
pub(super) async fn follow(program: &Program, recipe: Recipe) -> Option<()> {
    let related = [recipe, Recipe::Cache, Recipe::WatchedValue, Recipe::OneShotWatch];
    let focus = NODES[program.below(6).min(program.below(6))];
    let handles = (0..=program.below(4)).map(|index| {
        let node = match program.below(16) {
            0 => "",
            1..4 => NODES[0],
            _ => focus,
        };
        match if index == 0 { recipe } else { program.pick(&related) } {
            Recipe::Cache => cache(program, node).boxed(),
            Recipe::WatchedValue => value(program, node).boxed(),
            Recipe::OneShotWatch => one_shot(program, node).boxed(),
            _ => persistent(program, node).boxed(),
        }
    });
    program.beside(join_all(handles), || edit(program)).await;
    Some(())
}

async fn edit(program: &Program) {
    if program.below(program.run.swarm.edits_once_in) > 0 {
        return;
    }
    let below = program.pick(&NODES);
    let (client, path) = (program.client(), program.path(below));
    let (data, mode) = (program.below(1_000_000).to_string(), CreateMode::Persistent);
    let edit = async {
        match program.below(8) {
            0..3 => drop(client.delete_all(&path).await),
            3 => {
                let again = [Op::delete(&path, Version::ANY), Op::create(&path, data, mode)];
                _ = client.multi(again).await;
            }
            4 | 5 => {
                for node in NODES.iter().filter(|node| node.starts_with(below)) {
                    let path = program.path(node);
                    _ = client.create_with_parents(&path, &data, mode, Parents::Persistent).await;
                }
            }
            _ => {
                _ = client.create_or_set_with_parents(&path, data, mode, Parents::Persistent).await;
            }
        }
    };
    program.call(edit).await;
}

/// Follows the data or the children of a node.
async fn value(program: &Program, below: &str) -> Option<()> {
    let stay = Stay::new(program, "a stream of values does not yield the newest one");
    let (path, node) = (program.path(below), rooted(below));
    let (supervisor, view) = (&program.supervisor, program.run.swarm.views.main);
    if program.below(2) == 0 {
        let values = match stay.is_supervised {
            true => supervisor.watch_data(&path),
            false => stay.client.watch_data(&path),
        };
        let values = values.map(|read| Ok(read?.map(|(data, stat)| (data.to_vec(), stat.mzxid))));
        let at = |history: &History, zxid| view.read(history.at(&node, zxid)?);
        let present = |node: NodeView| (view.read(&node).unwrap(), node.stat.mzxid);
        check_values(program, stay, &node, values, at, present).await
    } else {
        let values = match stay.is_supervised {
            true => supervisor.watch_children(&path),
            false => stay.client.watch_children(&path),
        };
        let values = values.map(|read| Ok(read?.map(|(names, stat)| (names, stat.pzxid))));
        let at = |history: &History, zxid| {
            let children = history.children(&node).into_iter().filter(|life| life.exists_at(zxid));
            Some(children.map(|life| life.name().to_owned()).collect())
        };
        let present = |node: NodeView| (node.children, node.stat.pzxid);
        check_values(program, stay, &node, values, at, present).await
    }
}

/// Checks a stream of values with their zxids. `at` returns the value after a transaction, and
/// `present` that of a node.
async fn check_values<T: PartialEq>(
    program: &Program,
    mut stay: Stay<'_>,
    node: &str,
    mut values: impl Stream<Item = Result<Option<(T, Zxid)>, znode::Error>> + Unpin,
    at: impl Fn(&History, Zxid) -> Option<T>,
    present: impl Fn(NodeView) -> (T, Zxid),
) -> Option<()> {
    let (mut last, mut newest) = (None, Zxid::ZERO);
    loop {
        let is_settled = |now: &Committed<'_>| last == Some(now.node(node).map(&present));
        let Ok(value) = stay.next(&mut values, is_settled).await? else {
            return stay.check_end();
        };
        program.count_use();
        if let Some(history) = program.history() {
            assert!(last.as_ref() != Some(&value), "a stream of values yields a value twice");
            let is_real = match &value {
                Some((value, zxid)) => {
                    *zxid > newest && at(&history, *zxid).as_ref() == Some(value)
                }
                None => history.since(node, newest).any(|state| state.is_none()),
            };
            assert!(is_real, "a stream of values yields an older value, or one that never existed");
        }
        newest = value.as_ref().map_or(newest, |(_, zxid)| *zxid);
        last = Some(value);
    }
}

/// Sets one one-shot watch after the other.
async fn one_shot(program: &Program, below: &str) -> Option<()> {
    let mut stay = Stay::new(program, "a one-shot watch does not end");
    while !stay.client.state().is_terminal() && stay.goes_on(|_| true).await {
        if watch_once(program, &mut stay, below).await.is_none() {
            program.idle().await;
        }
    }
    Some(())
}

/// Sets a one-shot watch, and reads its node until the watcher resolves.
async fn watch_once(program: &Program, stay: &mut Stay<'_>, below: &str) -> Option<()> {
    let (client, path, node) = (stay.client.clone(), program.path(below), rooted(below));
    let (before, kind) = (client.last_zxid(), program.pick(&[0, 0, 1, 2]));
    let set = async {
        match kind {
            0 => client.exists_watched(&path).await,
            1 => client.get_data_watched(&path).await.map(|(_, stat, it)| (Some(stat), it)),
            _ => client.get_children_watched(&path).await.map(|(_, stat, it)| (Some(stat), it)),
        }
    };
    let (first, mut watcher) = program.call(set).await?.ok()?;
    let watched = |stat: Option<Stat>| stat.map(|it| if kind < 2 { it.mzxid } else { it.pzxid });
    program.count_use();
    while stay.goes_on(|_| true).await {
        program.idle().await;
        let is_changed = watched(client.exists(&path).await.ok()?) != watched(first);
        let Some(event) = at_once(&mut watcher) else {
            let is_excused = program.history().is_none();
            assert!(!is_changed || is_excused, "a read shows a change before its watch reports it");
            continue;
        };
        assert_eq!(event.ok()?.path, path);
        let (history, since) = (program.history()?, watched(first).unwrap_or(before));
        let mut children = history.children(&node).into_iter();
        let has_cause = history.since(&node, since).count() > 1
            || kind == 2 && children.any(|life| life.deleted.unwrap_or(life.created()) > since);
        assert!(has_cause, "a one-shot watch reports a change that has not happened");
        break;
    }
    Some(())
}

/// Reads the events of a persistent watch. After a gap, the program reads the node, and expects an
/// event for each later change.
async fn persistent(program: &Program, below: &str) -> Option<()> {
    let mut stay = Stay::new(program, "a persistent watch misses an event without a gap");
    let (path, node) = (program.path(below), rooted(below));
    let mode = program.pick(&[AddWatchMode::Persistent, AddWatchMode::PersistentRecursive]);
    let mut updates = match stay.is_supervised {
        true => program.supervisor.watch(&path, mode).unwrap().boxed(),
        false => program.call(stay.client.add_watch(&path, mode)).await?.ok()?.boxed(),
    };
    let (mut read, mut seen) =
        (read_at(&stay.session(), &path).await, BTreeSet::<(Zxid, _, _)>::new());
    let is_complete = |read: Option<Zxid>, seen: &BTreeSet<_>, end: Zxid| {
        let (Some(history), Some(read)) = (program.history(), read) else { return true };
        let mut due = events(&history, &node, mode).into_iter();
        due.all(|event| event.0 <= read || event.0 >= end || seen.contains(&event))
    };
    loop {
        let is_settled = |_: &Committed<'_>| is_complete(read, &seen, Zxid(i64::MAX));
        let WatchUpdate::Event(event) = stay.next(&mut updates, is_settled).await? else {
            read = read_at(&stay.session(), &path).await;
            continue;
        };
        program.count_use();
        // An event without a zxid is the answer to a restored one-shot watch of the same client.
        let Some(zxid) = event.zxid else { continue };
        assert!(is_complete(read, &seen, zxid), "a persistent watch skips an event without a gap");
        let event = (zxid, program.absolute(&event.path), event.kind.to_string());
        let is_real = events(&*program.history()?, &node, mode).contains(&event);
        assert!(is_real, "a persistent watch reports a change that it should not: {}", event.2);
        assert!(seen.last().is_none_or(|(last, _, _)| *last <= zxid), "events arrive out of order");
        seen.insert(event);
    }
}

/// Reads a node, and returns the newest transaction that the client has then seen.
async fn read_at(client: &Client, path: &str) -> Option<Zxid> {
    client.exists(path).await.ok().map(|_| client.last_zxid())
}

/// Returns the zxid, the path and the kind of each event that a watch on this node can report.
fn events(history: &History, node: &str, mode: AddWatchMode) -> Vec<(Zxid, String, String)> {
    let mut events = Vec::new();
    for (path, writes) in history.paths(node) {
        let Some(depth) = depth(node, path) else { continue };
        for write in writes {
            let kind = match &write.node {
                None => EventType::NodeDeleted,
                Some(node) if node.stat.version == Version::from(0) => EventType::NodeCreated,
                Some(_) => EventType::NodeDataChanged,
            };
            if depth == 0 || mode == AddWatchMode::PersistentRecursive {
                events.push((write.zxid, path.to_owned(), kind.to_string()));
            } else if depth == 1 && kind != EventType::NodeDataChanged {
                let kind = EventType::NodeChildrenChanged;
                events.push((write.zxid, node.to_owned(), kind.to_string()));
            }
        }
    }
    events
}

/// Returns how many levels a path is below a node.
pub(super) fn depth(node: &str, path: &str) -> Option<usize> {
    let below = path.strip_prefix(node).filter(|it| it.is_empty() || it.starts_with('/'))?;
    Some(below.matches('/').count())
}
