//! Persistent and recursive watches.

use futures::StreamExt;
use futures::future::join_all;
use znode::proto::OpCode;
use znode::{AddWatchMode, CreateMode, ErrorKind, EventType, WatchUpdate, WatcherType};

use crate::fixture::{Fixture, disconnect, expire, next_event, readmit, reconnect, settle, soon};

const NODE: CreateMode = CreateMode::Persistent;
const PERSISTENT: AddWatchMode = AddWatchMode::Persistent;
const RECURSIVE: AddWatchMode = AddWatchMode::PersistentRecursive;

/// This includes new and deleted children, but no other changes below the node.
#[tokio::test]
async fn a_persistent_watch_reports_every_change_of_its_node() {
    let fixture = Fixture::start().await;
    let (watcher, other) = (fixture.connect().await, fixture.connect().await);
    let mut updates = soon(watcher.add_watch("/a", PERSISTENT)).await.unwrap();
    let created = soon(other.create("/a", "", NODE)).await.unwrap();
    soon(other.set_data("/a", "x", 0)).await.unwrap();
    soon(other.set_data("/a", "y", 1)).await.unwrap();
    soon(other.create("/a/b", "", NODE)).await.unwrap();
    soon(other.set_data("/a/b", "x", 0)).await.unwrap();
    soon(other.create("/a/b/c", "", NODE)).await.unwrap();
    soon(other.delete("/a/b/c", -1)).await.unwrap();
    soon(other.delete("/a/b", -1)).await.unwrap();
    soon(other.delete("/a", -1)).await.unwrap();
    soon(other.create("/a", "", NODE)).await.unwrap();
    for (i, kind) in [
        EventType::NodeCreated,
        EventType::NodeDataChanged,
        EventType::NodeDataChanged,
        EventType::NodeChildrenChanged,
        EventType::NodeChildrenChanged,
        EventType::NodeDeleted,
        EventType::NodeCreated,
    ]
    .into_iter()
    .enumerate()
    {
        let event = next_event(&mut updates).await;
        assert_eq!((event.kind, &event.path[..]), (kind, "/a"), "event {i}");
        if i == 0 {
            assert_eq!(event.zxid, Some(created.stat.czxid));
        }
    }
}

/// The watch does not report that a list of children has changed.
#[tokio::test]
async fn a_recursive_watch_reports_changes_of_all_descendants() {
    let fixture = Fixture::start().await;
    let (watcher, other) = (fixture.connect().await, fixture.connect().await);
    let mut updates = soon(watcher.add_watch("/a", RECURSIVE)).await.unwrap();
    for path in ["/a", "/ab", "/a/b", "/a/b/c"] {
        soon(other.create(path, "", NODE)).await.unwrap();
    }
    soon(other.set_data("/a/b", "x", 0)).await.unwrap();
    soon(other.set_data("/ab", "x", 0)).await.unwrap();
    soon(other.delete("/a/b/c", -1)).await.unwrap();
    soon(other.delete("/a/b", -1)).await.unwrap();
    soon(other.delete("/a", -1)).await.unwrap();
    for expected in [
        (EventType::NodeCreated, "/a"),
        (EventType::NodeCreated, "/a/b"),
        (EventType::NodeCreated, "/a/b/c"),
        (EventType::NodeDataChanged, "/a/b"),
        (EventType::NodeDeleted, "/a/b/c"),
        (EventType::NodeDeleted, "/a/b"),
        (EventType::NodeDeleted, "/a"),
    ] {
        let event = next_event(&mut updates).await;
        assert_eq!((event.kind, &event.path[..]), expected);
    }
}

#[tokio::test]
async fn a_recursive_watcher_gets_no_events_of_a_children_watch() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", NODE)).await.unwrap();
    let mut below = soon(client.add_watch("/a", RECURSIVE)).await.unwrap();
    let (_, _, children) = soon(client.get_children_watched("/a")).await.unwrap();
    soon(client.create("/a/b", "", NODE)).await.unwrap();
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    assert_eq!(soon(children).await.unwrap().kind, EventType::NodeChildrenChanged);
    let event = next_event(&mut below).await;
    assert_eq!((event.kind, &event.path[..]), (EventType::NodeCreated, "/a/b"));
    let event = next_event(&mut below).await;
    assert_eq!((event.kind, &event.path[..]), (EventType::NodeDataChanged, "/a"));
}

#[tokio::test]
async fn a_recursive_watch_of_the_root_reports_every_change_below_the_chroot() {
    let fixture = Fixture::start().await;
    let (watcher, other) = (fixture.connect().await, fixture.connect().await);
    let mut updates = soon(watcher.add_watch("/", RECURSIVE)).await.unwrap();
    soon(other.create("/a", "", NODE)).await.unwrap();
    soon(other.create("/a/b", "", NODE)).await.unwrap();
    soon(other.set_data("/", "x", -1)).await.unwrap();
    for expected in ["/a", "/a/b", "/"] {
        assert_eq!(next_event(&mut updates).await.path, expected);
    }
}

#[tokio::test]
async fn every_persistent_watcher_of_a_path_gets_each_event_once() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mut watchers = Vec::new();
    for _ in 0..3 {
        watchers.push(soon(client.add_watch("/a", PERSISTENT)).await.unwrap());
    }
    // Another watcher is dropped again, which must not affect the others.
    drop(soon(client.add_watch("/a", PERSISTENT)).await.unwrap());
    settle(&client).await;
    soon(client.create("/a", "", NODE)).await.unwrap();
    soon(client.delete("/a", 0)).await.unwrap();
    for updates in &mut watchers {
        assert_eq!(next_event(updates).await.kind, EventType::NodeCreated);
        assert_eq!(next_event(updates).await.kind, EventType::NodeDeleted);
    }
}

#[tokio::test]
async fn one_path_can_have_a_persistent_and_a_recursive_watch() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "", NODE)).await.unwrap();
    let mut own = soon(client.add_watch("/a", PERSISTENT)).await.unwrap();
    let mut below = soon(client.add_watch("/a", RECURSIVE)).await.unwrap();
    let (_, _, data) = soon(client.get_data_watched("/a")).await.unwrap();
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    assert_eq!(soon(data).await.unwrap().kind, EventType::NodeDataChanged);
    assert_eq!(next_event(&mut own).await.kind, EventType::NodeDataChanged);
    assert_eq!(next_event(&mut below).await.kind, EventType::NodeDataChanged);
    drop(own);
    wire.until(OpCode::RemoveWatches, 1).await;
    settle(&client).await;
    soon(client.create("/a/b", "", NODE)).await.unwrap();
    assert_eq!(next_event(&mut below).await.path, "/a/b");
    let mut own = soon(client.add_watch("/a", PERSISTENT)).await.unwrap();
    drop(below);
    wire.until(OpCode::RemoveWatches, 2).await;
    settle(&client).await;
    soon(client.delete("/a/b", -1)).await.unwrap();
    let event = next_event(&mut own).await;
    assert_eq!(event.kind, EventType::NodeChildrenChanged);
}

#[tokio::test]
async fn a_dropped_persistent_watcher_removes_its_watch_from_the_server() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    for (i, mode) in [PERSISTENT, RECURSIVE].into_iter().enumerate() {
        drop(soon(client.add_watch("/a", mode)).await.unwrap());
        wire.until(OpCode::RemoveWatches, i + 1).await;
    }
    soon(client.create("/a", "", NODE)).await.unwrap();
    settle(&client).await;
    assert_eq!(wire.notifications(), 0);
}

#[tokio::test]
async fn a_persistent_watcher_is_notified_when_its_watch_is_removed() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mut own = soon(client.add_watch("/a", PERSISTENT)).await.unwrap();
    let mut below = soon(client.add_watch("/a", RECURSIVE)).await.unwrap();
    soon(client.create("/a", "", NODE)).await.unwrap();
    soon(client.remove_watches("/a", WatcherType::Persistent)).await.unwrap();
    // Earlier events still arrive first.
    assert_eq!(next_event(&mut own).await.kind, EventType::NodeCreated);
    assert!(matches!(soon(own.next()).await, Some(WatchUpdate::Removed)));
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    assert_eq!(next_event(&mut below).await.kind, EventType::NodeCreated);
    assert_eq!(next_event(&mut below).await.kind, EventType::NodeDataChanged);
    soon(client.remove_watches("/a", WatcherType::PersistentRecursive)).await.unwrap();
    assert!(matches!(soon(below.recv()).await, Some(WatchUpdate::Removed)));
}

/// The watcher reports a gap, because it may have missed changes.
#[tokio::test]
async fn a_persistent_watch_continues_after_a_reconnect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let mut own = soon(client.add_watch("/a", PERSISTENT)).await.unwrap();
    let mut below = soon(client.add_watch("/a", RECURSIVE)).await.unwrap();
    soon(other.create("/a", "", NODE)).await.unwrap();
    settle(&client).await;
    disconnect(&client, &wire).await;
    soon(other.set_data("/a", "missed", 0)).await.unwrap();
    readmit(&client, &wire).await;
    settle(&client).await;
    soon(other.create("/a/b", "", NODE)).await.unwrap();
    assert_eq!(next_event(&mut own).await.kind, EventType::NodeCreated);
    assert!(matches!(soon(own.next()).await, Some(WatchUpdate::Gap)));
    assert_eq!(next_event(&mut own).await.kind, EventType::NodeChildrenChanged);
    assert_eq!(next_event(&mut below).await.kind, EventType::NodeCreated);
    assert!(matches!(soon(below.next()).await, Some(WatchUpdate::Gap)));
    assert_eq!(next_event(&mut below).await.path, "/a/b");
}

/// A persistent watcher reports a gap after each reconnect. Then the client reads the node again.
#[tokio::test]
async fn no_change_is_missed_if_the_node_is_read_after_a_reconnect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    soon(other.create("/a", "", NODE)).await.unwrap();
    let mut updates = soon(client.add_watch("/a", PERSISTENT)).await.unwrap();
    for version in 0..10 {
        wire.cut();
        while soon(updates.next()).await.unwrap() != WatchUpdate::Gap {}
        // Both writes race with the restoration of the watch: the first one is read, or reported,
        // or both.
        soon(other.set_data("/a", "x", version * 2)).await.unwrap();
        let (_, stat) = soon(client.get_data("/a")).await.unwrap();
        assert_eq!(stat.version.0, version * 2 + 1);
        let last = soon(other.set_data("/a", "x", stat.version)).await.unwrap();
        while next_event(&mut updates).await.zxid != Some(last.mzxid) {}
    }
}

#[tokio::test]
async fn the_watch_of_a_dropped_watcher_is_not_restored_after_a_reconnect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let updates = soon(client.add_watch("/a", PERSISTENT)).await.unwrap();
    let (_, watch) = soon(client.exists_watched("/a")).await.unwrap();
    disconnect(&client, &wire).await;
    drop((updates, watch));
    readmit(&client, &wire).await;
    settle(&client).await;
    soon(client.create("/a", "", NODE)).await.unwrap();
    settle(&client).await;
    assert_eq!(wire.notifications(), 0);
}

#[tokio::test]
async fn a_slow_reader_of_a_watcher_gets_the_number_of_missed_events() {
    let fixture = Fixture::start().await;
    let (watcher, other) = (fixture.connect().await, fixture.connect().await);
    soon(other.create("/a", "", NODE)).await.unwrap();
    let mut updates = soon(watcher.add_watch("/a", PERSISTENT)).await.unwrap();
    const WRITES: u64 = 3000;
    for write in soon(join_all((0..WRITES).map(|_| other.set_data("/a", "x", -1)))).await {
        write.unwrap();
    }
    settle(&watcher).await;
    soon(watcher.close()).await.unwrap();
    let (mut received, mut missed) = (0, 0);
    while let Some(update) = soon(updates.next()).await {
        match update {
            WatchUpdate::Event(_) => received += 1,
            WatchUpdate::Lagged(count) => missed += count,
            WatchUpdate::Gap | WatchUpdate::Removed => {}
            other => panic!("unexpected update: {other:?}"),
        }
    }
    assert_eq!(received + missed, WRITES);
    assert!(received > 0);
}

#[tokio::test]
async fn persistent_watchers_end_when_the_session_expires() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_short().await;
    let mut updates = soon(client.add_watch("/a", PERSISTENT)).await.unwrap();
    expire(&client, &wire).await;
    while let Some(update) = soon(updates.next()).await {
        assert!(!matches!(update, WatchUpdate::Event(_)));
    }
    let error = soon(client.add_watch("/a", PERSISTENT)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::SessionExpired);
}

/// The client has reconnected before it sets the watch.
#[tokio::test]
async fn a_new_persistent_watch_reports_no_gap_in_its_events() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    reconnect(&client, &wire).await;
    let mut updates = soon(client.add_watch("/a", PERSISTENT)).await.unwrap();
    soon(client.create("/a", "", NODE)).await.unwrap();
    assert_eq!(next_event(&mut updates).await.kind, EventType::NodeCreated);
}

/// Servers from 3.6 to 3.8 keep one watch for each connection and path, so a later registration
/// replaces an earlier one. The client must prevent that a cache loses its watch because another
/// task sets or drops a one-shot watch on the same node (ZOOKEEPER-4466).
#[tokio::test]
async fn a_one_shot_watch_does_not_replace_a_persistent_watch() {
    let fixture = Fixture::start().await;
    let (watcher, other) = (fixture.connect().await, fixture.connect().await);
    soon(other.create("/a", "", NODE)).await.unwrap();
    let mut updates = soon(watcher.add_watch("/a", RECURSIVE)).await.unwrap();
    let (_, _, once) = soon(watcher.get_data_watched("/a")).await.unwrap();
    drop(soon(watcher.exists_watched("/a")).await.unwrap());
    settle(&watcher).await;
    soon(other.set_data("/a", "x", 0)).await.unwrap();
    assert_eq!(soon(once).await.unwrap().kind, EventType::NodeDataChanged);
    soon(other.create("/a/b", "", NODE)).await.unwrap();
    for path in ["/a", "/a/b"] {
        assert_eq!(next_event(&mut updates).await.path, path);
    }
    // A one-shot watch that the persistent one had covered still fires after the persistent one is
    // removed.
    let (_, _, once) = soon(watcher.get_data_watched("/a")).await.unwrap();
    soon(updates.remove()).await.unwrap();
    soon(other.set_data("/a", "y", 1)).await.unwrap();
    assert_eq!(soon(once).await.unwrap().kind, EventType::NodeDataChanged);
}

/// Servers from 3.6 to 3.8 report no change of the children until the mode is restored.
#[tokio::test]
async fn watch_of_children_fires_while_a_recursive_watch_is_removed() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", NODE)).await.unwrap();
    let _node = soon(client.add_watch("/a", PERSISTENT)).await.unwrap();
    let tree = soon(client.add_watch("/a", RECURSIVE)).await.unwrap();
    let (_, _, children) = soon(client.get_children_watched("/a")).await.unwrap();
    drop(tree);
    soon(client.create("/a/b", "", NODE)).await.unwrap();
    assert_eq!(soon(children).await.unwrap().kind, EventType::NodeChildrenChanged);
}

/// Servers from 3.6 to 3.8 would remove the persistent watch, too.
#[tokio::test]
async fn removal_of_data_watches_costs_other_watchers_no_event() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", NODE)).await.unwrap();
    let mut node = soon(client.add_watch("/a", PERSISTENT)).await.unwrap();
    let (_, _, removed) = soon(client.get_data_watched("/a")).await.unwrap();
    let removal = client.remove_watches("/a", WatcherType::Data);
    let read = client.get_data_watched("/a");
    soon(client.set_data("/a", "x", 0)).await.unwrap();

    soon(removal).await.unwrap();
    assert_eq!(soon(removed).await.unwrap().kind, EventType::DataWatchRemoved);
    let (_, _, later) = soon(read).await.unwrap();
    assert_eq!(soon(later).await.unwrap().kind, EventType::NodeDataChanged);
    assert_eq!(next_event(&mut node).await.kind, EventType::NodeDataChanged);
}
