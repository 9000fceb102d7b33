//! Removing watches, by dropping their watchers or by a call.

use futures::StreamExt;
use znode::proto::OpCode;
use znode::{AddWatchMode, CreateMode, ErrorKind, EventType, WatchUpdate, WatcherType};

use crate::fixture::{Fixture, is_pending, next_event, settle, soon};

const PERSISTENT: CreateMode = CreateMode::Persistent;

#[tokio::test]
async fn a_dropped_watcher_removes_its_watch_from_the_server() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    drop(soon(client.exists_watched("/none")).await.unwrap());
    wire.until(OpCode::RemoveWatches, 1).await;
    drop(soon(client.get_data_watched("/a")).await.unwrap());
    wire.until(OpCode::RemoveWatches, 2).await;
    drop(soon(client.get_children_watched("/a")).await.unwrap());
    wire.until(OpCode::RemoveWatches, 3).await;
    for path in ["/none", "/a/b"] {
        soon(client.create(path, "", PERSISTENT)).await.unwrap();
    }
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    settle(&client).await;
    assert_eq!(wire.notifications(), 0);
}

#[tokio::test]
async fn dropping_a_watcher_does_not_affect_another_watcher_of_the_same_path() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let (_, _, dropped) = soon(client.get_data_watched("/a")).await.unwrap();
    let (_, _, kept) = soon(client.get_data_watched("/a")).await.unwrap();
    let (_, exists) = soon(client.exists_watched("/a")).await.unwrap();
    let (_, _, children) = soon(client.get_children_watched("/a")).await.unwrap();
    drop(dropped);
    settle(&client).await;
    soon(client.create("/a/b", "", PERSISTENT)).await.unwrap();
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    assert_eq!(soon(children).await.unwrap().kind, EventType::NodeChildrenChanged);
    for watch in [kept, exists] {
        assert_eq!(soon(watch).await.unwrap().kind, EventType::NodeDataChanged);
    }
}

#[tokio::test]
async fn dropping_a_watcher_does_not_affect_the_default_watcher() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mut events = client.events();
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    soon(client.default_watch().exists("/a")).await.unwrap();
    drop(soon(client.exists_watched("/a")).await.unwrap());
    settle(&client).await;
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    assert_eq!(crate::fixture::next_node(&mut events).await.path, "/a");
}

#[tokio::test]
async fn dropping_a_watcher_does_not_affect_the_next_watch_on_the_same_node() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    for version in 0..20 {
        drop(soon(client.get_data_watched("/a")).await.unwrap());
        let again = client.get_data_watched("/a");
        let (_, _, watch) = soon(again).await.unwrap();
        settle(&client).await;
        soon(client.set_data("/a", "x", version)).await.unwrap();
        soon(watch).await.unwrap();
    }
}

#[tokio::test]
async fn dropping_a_watcher_does_not_affect_a_watch_that_is_being_requested() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    for version in 0..20 {
        let (_, _, first) = soon(client.get_data_watched("/a")).await.unwrap();
        let second = client.get_data_watched("/a");
        drop(first);
        let (_, _, watch) = soon(second).await.unwrap();
        settle(&client).await;
        soon(client.set_data("/a", "x", version)).await.unwrap();
        soon(watch).await.unwrap();
    }
}

#[tokio::test]
async fn a_watch_is_removed_if_the_future_of_its_read_is_dropped() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    drop(client.get_data_watched("/a"));
    wire.until(OpCode::RemoveWatches, 1).await;
    settle(&client).await;
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    settle(&client).await;
    assert_eq!(wire.notifications(), 0);
}

#[tokio::test]
async fn dropping_a_watcher_that_has_fired_sends_no_request() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let (_, _, fired) = soon(client.get_data_watched("/a")).await.unwrap();
    let (_, _, not_polled) = soon(client.get_data_watched("/a")).await.unwrap();
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    soon(fired).await.unwrap();
    drop(not_polled);
    settle(&client).await;
    assert_eq!(wire.count(OpCode::RemoveWatches), 0);
}

#[tokio::test]
async fn a_watcher_is_notified_when_its_watch_is_removed() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let (_, _, data) = soon(client.get_data_watched("/a")).await.unwrap();
    let (_, _, mut children) = soon(client.get_children_watched("/a")).await.unwrap();
    soon(client.remove_watches("/a", WatcherType::Data)).await.unwrap();
    let event = soon(data).await.unwrap();
    assert_eq!(event.kind, EventType::DataWatchRemoved);
    assert_eq!(event.path, "/a");
    assert!(is_pending(&mut children));
    soon(client.remove_watches("/a", WatcherType::Children)).await.unwrap();
    let event = soon(children).await.unwrap();
    assert_eq!(event.kind, EventType::ChildWatchRemoved);
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    soon(client.create("/a/b", "", PERSISTENT)).await.unwrap();
    settle(&client).await;
    assert_eq!(wire.notifications(), 0);
}

#[tokio::test]
async fn watcher_type_any_removes_watches_of_every_kind() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let (_, _, data) = soon(client.get_data_watched("/a")).await.unwrap();
    let (_, _, children) = soon(client.get_children_watched("/a")).await.unwrap();
    let mut updates = soon(client.add_watch("/a", AddWatchMode::Persistent)).await.unwrap();
    soon(client.remove_watches("/a", WatcherType::Any)).await.unwrap();
    assert_eq!(soon(data).await.unwrap().kind, EventType::DataWatchRemoved);
    assert_eq!(soon(children).await.unwrap().kind, EventType::ChildWatchRemoved);
    assert!(matches!(soon(updates.next()).await, Some(WatchUpdate::Removed)));
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    settle(&client).await;
    assert_eq!(wire.notifications(), 0);
}

#[tokio::test]
async fn removing_a_watch_that_does_not_exist_is_an_error() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let (_, _, mut data) = soon(client.get_data_watched("/a")).await.unwrap();
    let error = soon(client.remove_watches("/a", WatcherType::Children)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoWatcher);
    assert_eq!((error.op(), error.path()), ("remove_watches", Some("/a")));
    let error = soon(client.remove_watches("/b", WatcherType::Any)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoWatcher);
    assert!(is_pending(&mut data));
}

#[tokio::test]
async fn watches_of_another_client_are_not_removed() {
    let fixture = Fixture::start().await;
    let (one, other) = (fixture.connect().await, fixture.connect().await);
    soon(one.create("/a", "", PERSISTENT)).await.unwrap();
    settle(&other).await;
    let (_, _, theirs) = soon(other.get_data_watched("/a")).await.unwrap();
    let (_, _, ours) = soon(one.get_data_watched("/a")).await.unwrap();
    soon(one.remove_watches("/a", WatcherType::Any)).await.unwrap();
    soon(ours).await.unwrap();
    soon(one.set_data("/a", "x", 0)).await.unwrap();
    let event = soon(theirs).await.unwrap();
    assert_eq!(event.kind, EventType::NodeDataChanged);
}

#[tokio::test]
async fn dropping_a_one_shot_watcher_does_not_affect_persistent_watchers() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let mut updates = soon(client.add_watch("/a", AddWatchMode::Persistent)).await.unwrap();
    let mut below = soon(client.add_watch("/a", AddWatchMode::PersistentRecursive)).await.unwrap();
    drop(soon(client.get_data_watched("/a")).await.unwrap());
    drop(soon(client.get_children_watched("/a")).await.unwrap());
    settle(&client).await;
    soon(client.create("/a/b", "", PERSISTENT)).await.unwrap();
    let event = next_event(&mut updates).await;
    assert_eq!(event.kind, EventType::NodeChildrenChanged);
    let event = next_event(&mut below).await;
    assert_eq!((event.kind, &event.path[..]), (EventType::NodeCreated, "/a/b"));
}

#[tokio::test]
async fn dropping_a_persistent_watcher_does_not_affect_one_shot_watchers() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    for mode in [AddWatchMode::Persistent, AddWatchMode::PersistentRecursive] {
        let restored = wire.count(OpCode::SetWatches);
        let updates = soon(client.add_watch("/a", mode)).await.unwrap();
        let (_, stat, watch) = soon(client.get_data_watched("/a")).await.unwrap();
        drop(updates);
        // The client requests the one-shot watch, in the same step in which it removes the other.
        wire.until(OpCode::SetWatches, restored + 1).await;
        settle(&client).await;
        soon(client.set_data("/a", "x", stat.version)).await.unwrap();
        soon(watch).await.unwrap();
    }
}

#[tokio::test]
async fn removing_a_persistent_watcher_waits_for_the_reply_of_the_server() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let updates = soon(client.add_watch("/a", AddWatchMode::Persistent)).await.unwrap();
    soon(updates.remove()).await.unwrap();
    assert_eq!(wire.count(OpCode::RemoveWatches), 1);
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    settle(&client).await;
    assert_eq!(wire.notifications(), 0);
}

#[tokio::test]
async fn removing_one_of_two_watchers_of_a_node_sends_no_request() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let (_, _, gone) = soon(client.get_data_watched("/a")).await.unwrap();
    let (_, _, stays) = soon(client.get_data_watched("/a")).await.unwrap();
    soon(gone.remove()).await.unwrap();
    assert_eq!(wire.count(OpCode::RemoveWatches), 0);
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    assert_eq!(soon(stays).await.unwrap().kind, EventType::NodeDataChanged);
}

/// The server has the one-shot watches, because they were set first.
#[tokio::test]
async fn watches_that_are_dropped_beside_a_persistent_watch_are_removed_with_it() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    for (path, mode) in
        [("/a", AddWatchMode::Persistent), ("/b", AddWatchMode::PersistentRecursive)]
    {
        soon(client.create(path, "", PERSISTENT)).await.unwrap();
        let data = soon(client.get_data_watched(path)).await.unwrap();
        let children = soon(client.get_children_watched(path)).await.unwrap();
        let persistent = soon(client.add_watch(path, mode)).await.unwrap();
        drop((data, children));
        drop(persistent);
        settle(&client).await;
        soon(client.delete(path, -1)).await.unwrap();
        assert_eq!(wire.notifications(), 0, "{mode:?}");
    }
}
