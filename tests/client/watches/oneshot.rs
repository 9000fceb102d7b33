//! One-shot watches: what makes them fire, that they fire once, and when their event arrives.

use futures::StreamExt;
use futures::future::join_all;
use znode::{CreateMode, ErrorKind, EventType, Op};

use crate::fixture::{Fixture, is_pending, next_node, settle, soon};

const PERSISTENT: CreateMode = CreateMode::Persistent;

#[tokio::test]
async fn an_exists_watch_fires_when_the_missing_node_is_created() {
    let fixture = Fixture::start().await;
    let (watcher, other) = (fixture.connect().await, fixture.connect().await);
    let (stat, watch) = soon(watcher.exists_watched("/a")).await.unwrap();
    assert_eq!(stat, None);
    let created = soon(other.create("/a", "", PERSISTENT)).await.unwrap();
    let event = soon(watch).await.unwrap();
    assert_eq!(event.kind, EventType::NodeCreated);
    assert_eq!(event.path, "/a");
    assert_eq!(event.zxid, Some(created.stat.czxid));
}

#[tokio::test]
async fn a_write_fires_the_watches_of_exists_and_get_data() {
    let fixture = Fixture::start().await;
    let (watcher, other) = (fixture.connect().await, fixture.connect().await);
    soon(other.create("/a", "", PERSISTENT)).await.unwrap();
    settle(&watcher).await;
    let (stat, exists) = soon(watcher.exists_watched("/a")).await.unwrap();
    let (_, read, data) = soon(watcher.get_data_watched("/a")).await.unwrap();
    assert_eq!(stat, Some(read));
    let (_, _, mut children) = soon(watcher.get_children_watched("/a")).await.unwrap();
    let stat = soon(other.set_data("/a", "x", 0)).await.unwrap();
    for watch in [exists, data] {
        let event = soon(watch).await.unwrap();
        assert_eq!(event.kind, EventType::NodeDataChanged);
        assert_eq!(event.path, "/a");
        assert_eq!(event.zxid, Some(stat.mzxid));
    }
    settle(&watcher).await;
    assert!(is_pending(&mut children));
}

#[tokio::test]
async fn a_deletion_fires_watches_of_every_kind() {
    let fixture = Fixture::start().await;
    let (watcher, other) = (fixture.connect().await, fixture.connect().await);
    soon(other.create("/a", "", PERSISTENT)).await.unwrap();
    settle(&watcher).await;
    let (_, exists) = soon(watcher.exists_watched("/a")).await.unwrap();
    let (_, _, data) = soon(watcher.get_data_watched("/a")).await.unwrap();
    let (_, _, children) = soon(watcher.get_children_watched("/a")).await.unwrap();
    soon(other.delete("/a", -1)).await.unwrap();
    for watch in [exists, data, children] {
        let event = soon(watch).await.unwrap();
        assert_eq!(event.kind, EventType::NodeDeleted);
        assert_eq!(event.path, "/a");
    }
}

#[tokio::test]
async fn a_children_watch_fires_when_a_child_is_created_or_deleted() {
    let fixture = Fixture::start().await;
    let (watcher, other) = (fixture.connect().await, fixture.connect().await);
    soon(other.create("/p", "", PERSISTENT)).await.unwrap();
    settle(&watcher).await;
    let (children, _, watch) = soon(watcher.get_children_watched("/p")).await.unwrap();
    assert!(children.is_empty());
    soon(other.create("/p/a", "", PERSISTENT)).await.unwrap();
    let event = soon(watch).await.unwrap();
    assert_eq!(event.kind, EventType::NodeChildrenChanged);
    assert_eq!(event.path, "/p");
    let (children, _, watch) = soon(watcher.get_children_watched("/p")).await.unwrap();
    assert_eq!(children, ["a"]);
    soon(other.delete("/p/a", -1)).await.unwrap();
    let event = soon(watch).await.unwrap();
    assert_eq!(event.kind, EventType::NodeChildrenChanged);
}

#[tokio::test]
async fn creating_a_child_does_not_fire_the_data_watch_of_its_parent() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/p", "", PERSISTENT)).await.unwrap();
    let (_, _, mut data) = soon(client.get_data_watched("/p")).await.unwrap();
    let (_, _, mut children) = soon(client.get_children_watched("/p")).await.unwrap();
    soon(client.create("/p/a", "", PERSISTENT)).await.unwrap();
    assert!(!is_pending(&mut children));
    assert!(is_pending(&mut data));
    // A grandchild does not fire the children watch of its grandparent, either.
    let (_, _, mut children) = soon(client.get_children_watched("/p")).await.unwrap();
    soon(client.create("/p/a/b", "", PERSISTENT)).await.unwrap();
    soon(client.set_data("/p/a", "x", -1)).await.unwrap();
    assert!(is_pending(&mut children));
}

#[tokio::test]
async fn a_one_shot_watch_fires_only_once() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let (_, _, watch) = soon(client.get_data_watched("/a")).await.unwrap();
    for i in 0..3 {
        soon(other.set_data("/a", i.to_string(), i)).await.unwrap();
    }
    soon(watch).await.unwrap();
    settle(&client).await;
    assert_eq!(wire.notifications(), 1);
}

#[tokio::test]
async fn an_event_arrives_before_the_client_can_read_the_new_data() {
    let fixture = Fixture::start().await;
    let (watcher, other) = (fixture.connect().await, fixture.connect().await);
    soon(other.create("/a", "", PERSISTENT)).await.unwrap();
    settle(&watcher).await;
    for version in 0..50 {
        let (_, stat, mut watch) = soon(watcher.get_data_watched("/a")).await.unwrap();
        assert_eq!(stat.version.0, version);
        assert!(is_pending(&mut watch));
        // The write and the read are in flight together, so the event and the reply to the read
        // arrive at almost the same time.
        let write = other.set_data("/a", "x", version);
        soon(async {
            loop {
                let (_, stat) = watcher.get_data("/a").await.unwrap();
                if stat.version.0 > version {
                    break;
                }
            }
        })
        .await;
        assert!(!is_pending(&mut watch), "the data arrived before its event: {version}");
        soon(write).await.unwrap();
    }
}

/// The client writes to a node that it watches.
#[tokio::test]
async fn the_event_of_a_write_arrives_before_the_reply() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    for version in 0..20 {
        let (_, _, mut watch) = soon(client.get_data_watched("/a")).await.unwrap();
        soon(client.set_data("/a", "x", version)).await.unwrap();
        assert!(!is_pending(&mut watch));
    }
}

#[tokio::test]
async fn every_watcher_of_a_path_is_notified() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let asked = (0..5).map(|_| client.get_data_watched("/a"));
    let watches: Vec<_> =
        soon(join_all(asked)).await.into_iter().map(|answer| answer.unwrap().2).collect();
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    for event in soon(join_all(watches)).await {
        assert_eq!(event.unwrap().kind, EventType::NodeDataChanged);
    }
}

#[tokio::test]
async fn a_read_that_fails_leaves_no_watch() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let error = soon(client.get_data_watched("/a")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoNode);
    let error = soon(client.get_children_watched("/a")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoNode);
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    soon(client.delete("/a", 1)).await.unwrap();
    settle(&client).await;
    assert_eq!(wire.notifications(), 0);
}

#[tokio::test]
async fn setting_an_access_control_list_fires_no_watch() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let (_, _, mut watch) = soon(client.get_data_watched("/a")).await.unwrap();
    soon(client.set_acl("/a", &[znode::Acl::open()], 0)).await.unwrap();
    // A write that fails does not fire a watch, either.
    soon(client.set_data("/a", "x", 7)).await.unwrap_err();
    soon(client.multi([Op::set_data("/a", "x", 0), Op::check("/a", 7)])).await.unwrap_err();
    settle(&client).await;
    assert!(is_pending(&mut watch));
    assert_eq!(wire.notifications(), 0);
}

#[tokio::test]
async fn events_of_a_multi_arrive_in_the_order_of_its_operations() {
    let fixture = Fixture::start().await;
    let (watcher, other) = (fixture.connect().await, fixture.connect().await);
    let mut events = watcher.events();
    let default = watcher.default_watch();
    for path in ["/c", "/a", "/b"] {
        soon(default.exists(path)).await.unwrap();
    }
    let creates = ["/b", "/c", "/a"].map(|path| Op::create(path, "", PERSISTENT));
    soon(other.multi(creates)).await.unwrap();
    let mut zxids = Vec::new();
    for expected in ["/b", "/c", "/a"] {
        let event = next_node(&mut events).await;
        assert_eq!(event.path, expected);
        zxids.push(event.zxid);
    }
    assert!(zxids.iter().all(|zxid| *zxid == zxids[0]));
}

#[tokio::test]
async fn the_default_watcher_supports_every_kind_of_watch() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mut events = client.events();
    let default = client.default_watch();
    assert_eq!(soon(default.exists("/a")).await.unwrap(), None);
    soon(client.create("/a", "x", PERSISTENT)).await.unwrap();
    let event = next_node(&mut events).await;
    assert_eq!((event.kind, &event.path[..]), (EventType::NodeCreated, "/a"));
    let (data, _) = soon(default.get_data("/a")).await.unwrap();
    assert_eq!(&data[..], b"x");
    soon(client.set_data("/a", "y", 0)).await.unwrap();
    let event = next_node(&mut events).await;
    assert_eq!(event.kind, EventType::NodeDataChanged);
    let (children, _) = soon(default.get_children("/a")).await.unwrap();
    assert!(children.is_empty());
    soon(client.create("/a/b", "", PERSISTENT)).await.unwrap();
    let event = next_node(&mut events).await;
    assert_eq!(event.kind, EventType::NodeChildrenChanged);
}

#[tokio::test]
async fn all_event_streams_of_a_client_get_the_same_events() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let (mut one, mut other) = (client.events(), client.events());
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    for version in 0..3 {
        soon(client.default_watch().exists("/a")).await.unwrap();
        soon(client.set_data("/a", "x", version)).await.unwrap();
    }
    soon(client.close()).await.unwrap();
    for events in [&mut one, &mut other] {
        let mut received = 0;
        while let Some(event) = soon(events.next()).await {
            received += usize::from(matches!(event, znode::ClientEvent::Node(_)));
        }
        assert_eq!(received, 3);
    }
}

#[tokio::test]
async fn a_watcher_and_the_default_watcher_can_watch_the_same_path() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mut events = client.events();
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    soon(client.default_watch().get_data("/a")).await.unwrap();
    let (_, _, watch) = soon(client.get_data_watched("/a")).await.unwrap();
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    assert_eq!(soon(watch).await.unwrap().path, "/a");
    assert_eq!(next_node(&mut events).await.path, "/a");
}
