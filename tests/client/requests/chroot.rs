//! Clients with a chroot of their own that use the session of another client.

use znode::{AddWatchMode, CreateMode, ErrorKind, EventType, Op, OpResult, State};

use crate::fixture::{Fixture, next_event, next_node, soon};

const PERSISTENT: CreateMode = CreateMode::Persistent;

#[tokio::test]
async fn a_client_with_another_chroot_uses_the_same_session() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let view = client.with_chroot("/app").unwrap();
    assert_eq!(view.session_id(), client.session_id());
    assert_eq!(view.session_timeout(), client.session_timeout());
    assert_eq!(view.state(), State::Connected);
    soon(client.create("/app", "", PERSISTENT)).await.unwrap();
    let created = soon(view.create("/e", "", CreateMode::Ephemeral)).await.unwrap();
    assert_eq!(created.stat.ephemeral_owner, client.session_id());
    assert!(view.last_zxid() >= created.stat.czxid);
    assert_eq!(view.last_zxid(), client.last_zxid());
}

#[tokio::test]
async fn paths_are_relative_to_the_chroot_of_the_client() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/app", "top", PERSISTENT)).await.unwrap();
    let view = client.with_chroot("/app").unwrap();
    let created = soon(view.create("/a", "x", PERSISTENT)).await.unwrap();
    assert_eq!(created.path, "/a");
    let sequential = CreateMode::PersistentSequential;
    let created = soon(view.create("/n-", "", sequential)).await.unwrap();
    assert_eq!(created.path, "/n-0000000001");
    let (data, _) = soon(client.get_data("/app/a")).await.unwrap();
    assert_eq!(&data[..], b"x");
    let (data, _) = soon(view.get_data("/")).await.unwrap();
    assert_eq!(&data[..], b"top");
    let mut names = soon(view.get_children("/")).await.unwrap();
    names.sort();
    assert_eq!(names, ["a", "n-0000000001"]);
}

#[tokio::test]
async fn a_second_chroot_is_appended_to_the_first() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    assert_eq!(client.chroot().as_str(), fixture.root());
    for path in ["/a", "/a/b"] {
        soon(client.create(path, "", PERSISTENT)).await.unwrap();
    }
    let view = client.with_chroot("/a").unwrap().with_chroot("/b").unwrap();
    assert_eq!(view.chroot().as_str(), format!("{}/a/b", fixture.root()));
    soon(view.create("/c", "", PERSISTENT)).await.unwrap();
    assert!(soon(client.exists("/a/b/c")).await.unwrap().is_some());
    let same = view.with_chroot("/").unwrap();
    assert_eq!(same.chroot(), view.chroot());
}

#[tokio::test]
async fn a_chroot_must_be_a_valid_path() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for path in ["", "app", "/app/", "//", "/a/../b"] {
        let error = client.with_chroot(path).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidPath, "{path:?}");
    }
}

#[tokio::test]
async fn a_sequential_node_needs_no_name_prefix_below_a_chroot() {
    const MODE: CreateMode = CreateMode::PersistentSequential;

    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/app", "", PERSISTENT)).await.unwrap();
    let view = client.with_chroot("/app").unwrap();
    assert_eq!(soon(view.create("/", "", MODE)).await.unwrap().path, "/0000000000");
    soon(view.multi([Op::create("/", "", MODE)])).await.unwrap();
    let mut below = soon(client.get_children("/app")).await.unwrap();
    below.sort_unstable();
    assert_eq!(below, ["0000000000", "0000000001"]);
    assert_eq!(soon(client.get_children("/")).await.unwrap(), ["app"]);
}

#[tokio::test]
async fn events_have_paths_relative_to_the_chroot_of_their_watcher() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/app", "", PERSISTENT)).await.unwrap();
    let view = client.with_chroot("/app").unwrap();
    let (_, inner) = soon(view.exists_watched("/a")).await.unwrap();
    let (_, outer) = soon(client.exists_watched("/app/a")).await.unwrap();
    let (_, _, top) = soon(view.get_children_watched("/")).await.unwrap();
    let mut below = soon(view.add_watch("/", AddWatchMode::PersistentRecursive)).await.unwrap();
    soon(client.create("/app/a", "", PERSISTENT)).await.unwrap();
    assert_eq!(soon(inner).await.unwrap().path, "/a");
    assert_eq!(soon(outer).await.unwrap().path, "/app/a");
    let event = soon(top).await.unwrap();
    assert_eq!(event.kind, EventType::NodeChildrenChanged);
    assert_eq!(event.path, "/");
    assert_eq!(next_event(&mut below).await.path, "/a");
}

#[tokio::test]
async fn default_watcher_events_contain_paths_relative_to_the_chroot() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/app", "", PERSISTENT)).await.unwrap();
    let view = client.with_chroot("/app").unwrap();
    let (mut outer, mut inner) = (client.events(), view.events());
    soon(view.default_watch().exists("/a")).await.unwrap();
    soon(client.create("/app/a", "", PERSISTENT)).await.unwrap();
    assert_eq!(next_node(&mut outer).await.path, "/app/a");
    assert_eq!(next_node(&mut inner).await.path, "/a");
}

#[tokio::test]
async fn errors_contain_the_path_as_the_caller_has_passed_it() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let view = client.with_chroot("/app").unwrap();
    let error = soon(view.get_data("/a")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoNode);
    assert_eq!(error.path(), Some("/a"));
    assert!(!error.to_string().contains(fixture.root()));
    let error = soon(view.multi([Op::delete("/b", -1)])).await.unwrap_err();
    assert_eq!(error.path(), Some("/b"));
}

#[tokio::test]
async fn results_of_a_multi_have_paths_relative_to_the_chroot() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/app", "", PERSISTENT)).await.unwrap();
    let view = client.with_chroot("/app").unwrap();
    let results = soon(view.multi([
        Op::create("/a", "", PERSISTENT),
        Op::create("/n-", "", CreateMode::PersistentSequential),
        Op::create("/t-", "", CreateMode::EphemeralSequential),
    ]))
    .await
    .unwrap();
    let paths: Vec<&str> = results
        .iter()
        .map(|result| match result {
            OpResult::Created(created) => &created.path[..],
            other => panic!("{other:?} is no creation"),
        })
        .collect();
    assert_eq!(paths, ["/a", "/n-0000000001", "/t-0000000002"]);
}

#[tokio::test]
async fn ephemeral_nodes_are_listed_with_paths_relative_to_the_chroot() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for path in ["/app", "/app2"] {
        soon(client.create(path, "", PERSISTENT)).await.unwrap();
    }
    let view = client.with_chroot("/app").unwrap();
    for path in ["/app/a", "/app2/b", "/c"] {
        soon(client.create(path, "", CreateMode::Ephemeral)).await.unwrap();
    }
    assert_eq!(soon(view.get_ephemerals("/")).await.unwrap(), ["/a"]);
    let mut all = soon(client.get_ephemerals("/")).await.unwrap();
    all.sort();
    assert_eq!(all, ["/app/a", "/app2/b", "/c"]);
    let none = soon(view.get_ephemerals("/c")).await.unwrap();
    assert!(none.is_empty());
}

#[tokio::test]
async fn get_all_children_number_counts_only_nodes_below_the_chroot() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for path in ["/app", "/app/a", "/app/a/b", "/other"] {
        soon(client.create(path, "", PERSISTENT)).await.unwrap();
    }
    let view = client.with_chroot("/app").unwrap();
    assert_eq!(soon(view.get_all_children_number("/")).await.unwrap(), 2);
    assert_eq!(soon(client.get_all_children_number("/")).await.unwrap(), 4);
}

/// As in Java's client, a view cannot delete its own chroot, although the server would allow it.
#[tokio::test]
async fn a_client_cannot_delete_its_own_chroot() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/app", "", PERSISTENT)).await.unwrap();
    let view = client.with_chroot("/app").unwrap();
    let error = soon(view.delete("/", -1)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BadArguments);
    let error = soon(view.multi([Op::delete("/", -1)])).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BadArguments);
    assert!(soon(client.exists("/app")).await.unwrap().is_some());
}

#[tokio::test]
async fn dropping_a_watcher_does_not_affect_watchers_with_another_chroot() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/app", "", PERSISTENT)).await.unwrap();
    let view = client.with_chroot("/app").unwrap();
    let (_, kept) = soon(client.exists_watched("/app/a")).await.unwrap();
    drop(soon(view.exists_watched("/a")).await.unwrap());
    soon(client.sync("/")).await.unwrap();
    soon(view.create("/a", "", PERSISTENT)).await.unwrap();
    assert_eq!(soon(kept).await.unwrap().path, "/app/a");
}
