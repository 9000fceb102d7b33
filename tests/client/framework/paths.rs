//! Whole paths and subtrees: nodes that are created with their parents, stored whether they exist
//! or not, and deleted with everything below them.

use futures::future::join_all;
use znode::proto::OpCode;
use znode::{Acl, Client, CreateMode, ErrorKind, Outcome, Parents, Perms, Stored, Version};
use znode_tests::support::spawn;

use crate::drop_everywhere::drop_at_every_await;
use crate::fixture::{Fixture, soon};

const PERSISTENT: CreateMode = CreateMode::Persistent;

async fn exists(client: &Client, path: &str) -> bool {
    soon(client.exists(path)).await.unwrap().is_some()
}

/// Creates a tree whose root has `width` children, each with `width` children of its own.
async fn create_tree(client: &Client, root: &str, width: usize) {
    soon(client.ensure_path(root, Parents::Persistent)).await.unwrap();
    let mut asked = Vec::new();
    for i in 0..width {
        asked.push(client.create(&format!("{root}/{i}"), "", PERSISTENT));
        for j in 0..width {
            asked.push(client.create(&format!("{root}/{i}/{j}"), "", PERSISTENT));
        }
    }
    assert!(soon(join_all(asked)).await.iter().all(Result::is_ok));
}

#[tokio::test]
async fn missing_parents_are_created_at_any_depth() {
    let fixture = Fixture::start().await;
    for parents in [Parents::Persistent, Parents::Container] {
        let (client, wire) = fixture.connect_wired().await;
        let path = format!("/{parents:?}/b/c/d/e/f");
        let created = client.create_with_parents(&path, "x", CreateMode::Ephemeral, parents);
        assert_eq!(soon(created).await.unwrap().path, path);
        let made = wire.count(OpCode::Create2) + wire.count(OpCode::CreateContainer);
        // There are two requests for the node, and two for each of its five parents: `exists` and a
        // create.
        assert_eq!((wire.count(OpCode::Exists), made), (5, 2 + 5));
        let error = client.create_with_parents(&path, "", PERSISTENT, parents);
        assert_eq!(soon(error).await.unwrap_err().kind(), ErrorKind::NodeExists);
    }
}

#[tokio::test]
async fn creating_missing_parents_does_not_change_existing_parents() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "data", PERSISTENT)).await.unwrap();
    soon(client.ensure_path("/a/b/c", Parents::Persistent)).await.unwrap();
    let requests = wire.requests();
    soon(client.ensure_path("/a/b/c", Parents::Persistent)).await.unwrap();
    assert_eq!(wire.requests(), requests + 1 + 3 + 1, "a sync, the lookups, and the ACL");
    soon(client.ensure_path("/", Parents::Persistent)).await.unwrap();
    let (data, stat) = soon(client.get_data("/a")).await.unwrap();
    assert_eq!((&data[..], stat.version), (&b"data"[..], Version(0)));
}

#[tokio::test]
async fn create_with_parents_fails_below_an_ephemeral_node() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/e", "", CreateMode::Ephemeral)).await.unwrap();
    let created = client.create_with_parents("/e/a/b", "", PERSISTENT, Parents::Persistent);
    let error = soon(created).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoChildrenForEphemerals);
    assert_eq!(error.path(), Some("/e/a"));
    assert_eq!(error.outcome(), Outcome::Rejected);
}

#[tokio::test]
async fn operations_that_create_parents_do_not_create_a_missing_chroot() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let client = client.with_chroot("/none").unwrap();
    let error = soon(client.ensure_path("/a/b", Parents::Persistent)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoNode);
    let made = client.create_with_parents("/a", "", PERSISTENT, Parents::Persistent);
    assert_eq!(soon(made).await.unwrap_err().kind(), ErrorKind::NoNode);
    assert_eq!(wire.count(OpCode::Create2), 2 + 1);
    for invalid in ["", "a", "/a/", "/a//b"] {
        let error = soon(client.ensure_path(invalid, Parents::Persistent)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidPath, "{invalid:?}");
    }
}

#[tokio::test]
async fn create_with_parents_succeeds_while_other_clients_delete_the_parents() {
    let fixture = Fixture::start().await;
    let mut tasks = Vec::new();
    for i in 0..8 {
        let client = fixture.connect().await;
        tasks.push(spawn(async move {
            for _ in 0..10 {
                let path = format!("/a/b/c/{i}");
                let made = client.create_with_parents(&path, "", PERSISTENT, Parents::Persistent);
                made.await.unwrap();
                client.delete(&path, Version::ANY).await.unwrap();
                // This deletes the parents if no other client has a node there.
                for path in ["/a/b/c", "/a/b", "/a"] {
                    drop(client.delete(path, Version::ANY).await);
                }
            }
        }));
    }
    for done in soon(join_all(tasks)).await {
        done.unwrap();
    }
}

#[tokio::test]
async fn create_or_set_writes_the_data_whether_the_node_exists_or_not() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let stored = soon(client.create_or_set("/a", "1", PERSISTENT)).await.unwrap();
    assert!(matches!(&stored, Stored::Created(created) if created.path == "/a"));
    let stored = soon(client.create_or_set("/a", "22", PERSISTENT)).await.unwrap();
    assert!(matches!(stored, Stored::Set(_)));
    assert_eq!((stored.stat().version, stored.stat().data_length), (Version(1), 2));
    let error = soon(client.create_or_set("/b/c", "", PERSISTENT)).await.unwrap_err();
    assert_eq!((error.kind(), error.op()), (ErrorKind::NoNode, "create_or_set"));
}

/// The server checks the permission to create children before it looks for the node.
#[tokio::test]
async fn create_or_set_writes_an_existing_node_without_the_permission_to_create_it() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    create_tree(&client, "/t", 1).await;
    soon(client.set_acl("/t", &[Acl::read_only()], Version::ANY)).await.unwrap();
    let stored = soon(client.create_or_set("/t/0", "1", PERSISTENT)).await.unwrap();
    assert!(matches!(stored, Stored::Set(stat) if stat.data_length == 1));
    for (path, mode) in [("/t/1", PERSISTENT), ("/t/", CreateMode::PersistentSequential)] {
        let error = soon(client.create_or_set(path, "1", mode)).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (ErrorKind::NoAuth, Some(path)));
    }
}

#[tokio::test]
async fn upserts_refuse_the_ephemeral_node_of_another_session() {
    let fixture = Fixture::start().await;
    let (previous, client) = (fixture.connect().await, fixture.connect().await);
    soon(previous.create("/address", "old", CreateMode::Ephemeral)).await.unwrap();

    let set = async |tx: znode::TransactionContext| {
        tx.set("/address", "new");
        Ok(())
    };
    for error in [
        soon(client.create_or_set("/address", "new", PERSISTENT)).await.unwrap_err(),
        soon(client.create_or_set("/address", "new", CreateMode::Ephemeral)).await.unwrap_err(),
        soon(client.transact(set)).await.unwrap_err(),
    ] {
        assert_eq!((error.kind(), error.outcome()), (ErrorKind::NodeExists, Outcome::Rejected));
        assert!(error.to_string().contains(&previous.session_id().to_string()), "{error}");
    }
    assert_eq!(soon(client.get_data("/address")).await.unwrap().0, "old");

    // This is no upsert: it changes a node that the caller expects to exist.
    soon(client.update("/address", |_| "changed")).await.unwrap();
}

#[tokio::test]
async fn create_or_set_writes_its_own_ephemeral_node_only_with_that_mode() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for data in ["1", "2"] {
        soon(client.create_or_set("/a", data, CreateMode::Ephemeral)).await.unwrap();
    }

    let error = soon(client.create_or_set("/a", "3", PERSISTENT)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::NodeExists, Outcome::Rejected));
    assert_eq!(soon(client.get_data("/a")).await.unwrap().0, "2");
}

#[tokio::test]
async fn create_or_set_notices_an_ephemeral_node_that_it_can_only_write() {
    let fixture = Fixture::start().await;
    let (previous, client) = (fixture.connect().await, fixture.connect().await);
    let acl = [Acl::new(Perms::WRITE, "world", "anyone").unwrap()];
    soon(previous.create_with_acl("/lasting", "", PERSISTENT, &acl)).await.unwrap();
    soon(previous.create_with_acl("/address", "", CreateMode::Ephemeral, &acl)).await.unwrap();

    soon(client.create_or_set("/lasting", "new", PERSISTENT)).await.unwrap();
    let error = soon(client.create_or_set("/address", "new", PERSISTENT)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NodeExists);
}

#[tokio::test]
async fn create_or_set_with_parents_creates_missing_parents() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let store = async |path, data: &str| {
        let mode = CreateMode::Persistent;
        soon(client.create_or_set_with_parents(path, data, mode, Parents::Container)).await
    };
    let stored = store("/a/b/c", "1").await.unwrap();
    assert!(matches!(&stored, Stored::Created(created) if created.path == "/a/b/c"));
    let stored = store("/a/b/c", "22").await.unwrap();
    assert!(matches!(&stored, Stored::Set(stat) if stat.data_length == 2));
}

#[tokio::test]
async fn the_error_names_the_called_operation_and_the_refused_path() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/e", "", CreateMode::Ephemeral)).await.unwrap();
    let (path, parents) = ("/e/a/b", Parents::Persistent);
    for (error, op) in [
        (soon(client.ensure_path(path, parents)).await.err(), "ensure_path"),
        (
            soon(client.create_with_parents(path, "", PERSISTENT, parents)).await.err(),
            "create_with_parents",
        ),
        (
            soon(client.create_or_set_with_parents(path, "", PERSISTENT, parents)).await.err(),
            "create_or_set_with_parents",
        ),
    ] {
        let text = format!("{op} \"/e/a\": the parent is ephemeral and cannot have children");
        assert_eq!(error.expect(op).to_string(), text);
    }
}

#[tokio::test]
async fn delete_all_deletes_a_whole_tree_but_not_its_siblings() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    create_tree(&client, "/t", 30).await;
    create_tree(&client, "/tt", 1).await;
    soon(client.delete_all("/t")).await.unwrap();
    assert!(!exists(&client, "/t").await);
    assert!(exists(&client, "/tt/0/0").await);
    // The tree has 931 nodes.
    assert_eq!((wire.count(OpCode::Multi), wire.count(OpCode::Delete)), (2, 0));
    let error = soon(client.delete_all("/t")).await.unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::NoNode, Some("/t")));
}

#[tokio::test]
async fn the_root_cannot_be_deleted() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    create_tree(&client, "/t", 1).await;
    let requests = wire.requests();
    let error = soon(client.delete_all("/")).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::BadArguments, Outcome::NotSent));
    let error = soon(client.delete_all("t")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidPath);
    assert_eq!(wire.requests(), requests);
}

#[tokio::test]
async fn delete_all_also_deletes_nodes_that_are_created_meanwhile() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    for _ in 0..20 {
        create_tree(&client, "/t", 8).await;
        let intruder = {
            let other = other.clone();
            spawn(async move {
                let asked: Vec<_> = (0..8)
                    .flat_map(|i| (0..4).map(move |j| format!("/t/{i}/new-{j}")))
                    .map(|path| other.create(&path, "", PERSISTENT))
                    .collect();
                join_all(asked).await;
            })
        };
        soon(client.delete_all("/t")).await.unwrap();
        soon(intruder).await.unwrap();
        assert!(!exists(&client, "/t").await);
    }
}

/// The child is created after the client has listed the children.
#[tokio::test]
async fn delete_all_also_deletes_a_child_that_is_created_late() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    create_tree(&client, "/t", 2).await;
    let lists = wire.count(OpCode::GetChildren);
    wire.hold_replies();
    let late = async {
        // The list that is on its way to the client most likely does not contain the new child.
        wire.until(OpCode::GetChildren, lists + 1).await;
        soon(other.create("/t/late", "", PERSISTENT)).await.unwrap();
        soon(other.create("/t/late/below", "", PERSISTENT)).await.unwrap();
        wire.resume();
    };
    let (deleted, ()) = tokio::join!(soon(client.delete_all("/t")), late);
    deleted.unwrap();
    assert!(!exists(&client, "/t").await);
}

#[tokio::test]
async fn two_clients_can_delete_the_same_tree_at_the_same_time() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    for _ in 0..10 {
        create_tree(&client, "/t", 10).await;
        let deleted = tokio::join!(client.delete_all("/t"), other.delete_all("/t"));
        for deleted in [deleted.0, deleted.1] {
            // The slower client may have found no node.
            assert!(deleted.is_ok() || deleted.unwrap_err().kind() == ErrorKind::NoNode);
        }
        assert!(!exists(&client, "/t").await);
    }
}

#[tokio::test]
async fn create_with_parents_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let ops = [OpCode::Create2, OpCode::Exists];
    let make = |client: Client| async move {
        client.create_with_parents("/a/b/c", "", PERSISTENT, Parents::Persistent).await
    };
    drop_at_every_await(&fixture, &ops, make, async |other, output| {
        if let Some(Err(error)) = output {
            assert_eq!(error.outcome(), Outcome::Unknown);
        }
        if exists(other, "/a").await {
            soon(other.delete_all("/a")).await.unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn delete_all_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let maker = fixture.connect().await;
    create_tree(&maker, "/t", 3).await;
    let ops = [OpCode::GetChildren, OpCode::Multi];
    let make = |client: Client| async move { client.delete_all("/t").await };
    drop_at_every_await(&fixture, &ops, make, async |other, output| {
        if let Some(deleted) = output {
            deleted.unwrap();
            assert!(!exists(other, "/t").await);
        }
        // Requests that were already queued delete nodes before this, or at the same time.
        soon(async {
            while exists(other, "/t").await {
                drop(other.delete_all("/t").await);
            }
        })
        .await;
        create_tree(other, "/t", 3).await;
    })
    .await;
}
