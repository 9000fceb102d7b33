//! What an error contains: its kind, the operation, the path, and whether the request took effect.

use znode::{Acl, AddWatchMode, CreateMode, Error, ErrorKind, Op, Outcome, Version, WatcherType};

use crate::fixture::{Fixture, settle, soon};

/// Invalid paths, each with a different fault.
const INVALID: [&str; 9] = ["", "a", "/a/", "//a", "/a//b", "/a/./b", "/..", "/a\0b", "/a\u{7f}"];

#[track_caller]
fn assert_says(error: &Error, kind: ErrorKind, op: &str, path: &str) {
    assert_eq!(error.kind(), kind, "{error}");
    assert_eq!(error.op(), op, "{error}");
    assert_eq!(error.path(), Some(path), "{error}");
    assert_eq!(error.outcome(), Outcome::Rejected, "{error}");
    assert!(!error.is_session_over(), "{error}");
    let text = error.to_string();
    assert!(text.contains(path), "{text:?} names no path");
}

#[tokio::test]
async fn an_error_names_its_operation_and_path() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let no_node = ErrorKind::NoNode;
    let error = soon(client.get_data("/none")).await.unwrap_err();
    assert_says(&error, no_node, "get_data", "/none");
    let error = soon(client.set_data("/none", "", -1)).await.unwrap_err();
    assert_says(&error, no_node, "set_data", "/none");
    let error = soon(client.delete("/none", -1)).await.unwrap_err();
    assert_says(&error, no_node, "delete", "/none");
    let error = soon(client.get_children("/none")).await.unwrap_err();
    assert_says(&error, no_node, "get_children", "/none");
    let error = soon(client.get_acl("/none")).await.unwrap_err();
    assert_says(&error, no_node, "get_acl", "/none");
    let error = soon(client.set_acl("/none", &[Acl::open()], -1)).await.unwrap_err();
    assert_says(&error, no_node, "set_acl", "/none");
    let create = client.create("/none/a", "", CreateMode::Persistent);
    assert_says(&soon(create).await.unwrap_err(), no_node, "create", "/none/a");
}

#[tokio::test]
async fn different_server_errors_have_different_error_kinds() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for (path, mode) in [
        ("/a", CreateMode::Persistent),
        ("/a/b", CreateMode::Persistent),
        ("/e", CreateMode::Ephemeral),
    ] {
        soon(client.create(path, "", mode)).await.unwrap();
    }
    let create = |path: &str| client.create(path, "", CreateMode::Persistent);
    let error = soon(create("/a")).await.unwrap_err();
    assert_says(&error, ErrorKind::NodeExists, "create", "/a");
    let error = soon(create("/e/c")).await.unwrap_err();
    assert_says(&error, ErrorKind::NoChildrenForEphemerals, "create", "/e/c");
    let error = soon(client.delete("/a", -1)).await.unwrap_err();
    assert_says(&error, ErrorKind::NotEmpty, "delete", "/a");
    let error = soon(client.set_data("/a", "", 9)).await.unwrap_err();
    assert_says(&error, ErrorKind::BadVersion, "set_data", "/a");
    let error = soon(client.remove_watches("/a", WatcherType::Any)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoWatcher);
    let unknown = Acl::new(znode::Perms::ALL, "no-such-scheme", "x").unwrap();
    let error = soon(client.set_acl("/a", &[unknown], -1)).await.unwrap_err();
    assert_says(&error, ErrorKind::InvalidAcl, "set_acl", "/a");
    soon(client.set_acl("/a", &[Acl::read_only()], -1)).await.unwrap();
    let error = soon(client.set_data("/a", "", -1)).await.unwrap_err();
    assert_says(&error, ErrorKind::NoAuth, "set_data", "/a");
}

#[tokio::test]
async fn invalid_paths_are_refused_without_a_request() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    settle(&client).await;
    let sent = wire.requests();
    let any = Version::ANY;
    for path in INVALID {
        let errors = [
            soon(client.create(path, "", CreateMode::Persistent)).await.err(),
            soon(client.delete(path, any)).await.err(),
            soon(client.exists(path)).await.err(),
            soon(client.exists_watched(path)).await.err(),
            soon(client.get_data(path)).await.err(),
            soon(client.set_data(path, "", any)).await.err(),
            soon(client.get_children(path)).await.err(),
            soon(client.get_children_with_stat(path)).await.err(),
            soon(client.get_acl(path)).await.err(),
            soon(client.set_acl(path, &[Acl::open()], any)).await.err(),
            soon(client.sync(path)).await.err(),
            soon(client.get_all_children_number(path)).await.err(),
            soon(client.add_watch(path, AddWatchMode::Persistent)).await.err(),
            soon(client.remove_watches(path, WatcherType::Any)).await.err(),
        ];
        for (i, error) in errors.into_iter().enumerate() {
            let error = error.unwrap_or_else(|| panic!("{path:?} is accepted by call {i}"));
            assert_eq!(error.kind(), ErrorKind::InvalidPath, "{path:?} by call {i}");
            assert_eq!(error.outcome(), Outcome::NotSent, "{path:?} by call {i}");
            assert_eq!(error.path(), Some(path), "{path:?} by call {i}");
        }
    }
    assert_eq!(wire.requests(), sent);
}

#[tokio::test]
async fn an_invalid_path_does_not_affect_other_requests() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let before = client.create("/before", "", CreateMode::Persistent);
    let between = client.create("nowhere", "", CreateMode::Persistent);
    let after = client.create("/after", "", CreateMode::Persistent);
    soon(before).await.unwrap();
    soon(between).await.unwrap_err();
    soon(after).await.unwrap();
}

/// The error also contains the index of the operation. Nothing is sent.
#[tokio::test]
async fn the_error_of_a_multi_names_the_invalid_path() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    settle(&client).await;
    let sent = wire.requests();
    let error = soon(
        client.multi([Op::create("/a", "", CreateMode::Persistent), Op::delete("nowhere", -1)]),
    )
    .await
    .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidPath);
    assert_eq!(error.op_index(), Some(1));
    assert_eq!(error.path(), Some("nowhere"));
    assert_eq!(error.outcome(), Outcome::NotSent);
    assert_eq!(wire.requests(), sent);
}

#[tokio::test]
async fn an_access_control_list_must_not_be_empty() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let create = client.create_with_acl("/a", "", CreateMode::Persistent, &[]);
    let error = soon(create).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidAcl);
    let error = soon(client.set_acl("/", &[], -1)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidAcl);
    assert_eq!(soon(client.exists("/a")).await.unwrap(), None);
}

/// So `/.` is a valid path for a sequential node.
#[tokio::test]
async fn a_sequential_path_is_validated_with_its_sequence_number() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let sequential = CreateMode::PersistentSequential;
    let created = soon(client.create("/.", "", sequential)).await.unwrap();
    assert_eq!(created.path, "/.0000000000");
    let error = soon(client.create("//", "", sequential)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidPath);
}

#[tokio::test]
async fn errors_can_be_cloned_and_sent_to_other_tasks() {
    fn keepable<T: std::error::Error + Clone + Send + Sync + 'static>(_: &T) {}

    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let error = soon(client.get_data("/none")).await.unwrap_err();
    keepable(&error);
    let kept = error.clone();
    assert_eq!(kept.to_string(), error.to_string());
    assert_eq!(kept.kind(), error.kind());
}
