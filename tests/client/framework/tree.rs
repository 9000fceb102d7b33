//! Walking, exporting, importing and copying subtrees, and quotas on them.

use std::pin::pin;

use futures::StreamExt;
use futures::future::join_all;
use znode::proto::OpCode;
use znode::{
    Acl, Client, ConnectOptions, CreateMode, ErrorKind, Outcome, Parents, Perms, Quota, Tree,
    Version,
};

use crate::drop_everywhere::drop_at_every_await;
use crate::fixture::{Fixture, soon};

const PERSISTENT: CreateMode = CreateMode::Persistent;

async fn make(client: &Client, paths: &[&str]) {
    let asked: Vec<_> = paths.iter().map(|path| client.create(path, path, PERSISTENT)).collect();
    assert!(soon(join_all(asked)).await.iter().all(Result::is_ok));
}

async fn walked(client: &Client, path: &str) -> Vec<String> {
    let nodes: Vec<_> = soon(client.walk(path).collect()).await;
    nodes.into_iter().map(|node| node.unwrap().path).collect()
}

#[tokio::test]
async fn a_walk_returns_nodes_depth_first_and_siblings_by_name() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let paths = ["/t", "/t/a", "/t/a/y", "/t/a/z", "/t/b", "/t/b/x", "/t/c"];
    make(&client, &paths).await;
    make(&client, &["/tt"]).await;
    assert_eq!(walked(&client, "/t").await, paths);
    let nodes: Vec<_> = soon(client.walk_with_data("/t").collect()).await;
    for (node, path) in nodes.into_iter().zip(paths) {
        let node = node.unwrap();
        assert_eq!(node.data.unwrap(), path);
        assert_eq!(usize::try_from(node.stat.num_children).unwrap(), node.children.len());
    }
    let view = client.with_chroot("/t/a").unwrap();
    assert_eq!(walked(&view, "/").await, ["/", "/y", "/z"]);
}

/// The walk reads several nodes ahead.
#[tokio::test]
async fn a_walk_survives_lost_connections() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let names: Vec<String> = (0..300).map(|i| format!("/{i:03}")).collect();
    let asked: Vec<_> = names.iter().map(|path| client.create(path, "", PERSISTENT)).collect();
    assert!(soon(join_all(asked)).await.iter().all(Result::is_ok));
    wire.hold_replies();
    let mut walk = client.walk("/");
    let ahead = async {
        wire.until(OpCode::GetChildren2, 1).await;
        wire.resume();
    };
    let (first, ()) = tokio::join!(walk.next_node(), ahead);
    assert_eq!(first.unwrap().unwrap().children.len(), 300);
    wire.cut_before_reply(OpCode::GetChildren2);
    let rest: Vec<_> = soon(walk.collect()).await;
    assert!(rest.iter().map(|node| &node.as_ref().unwrap().path).eq(&names));
    let asked = wire.count(OpCode::GetChildren2);
    assert!(asked <= 301 + 256, "{asked} requests");
}

/// The walk reads more nodes ahead than the client's queue has room for.
#[tokio::test]
async fn a_walk_returns_all_nodes_although_the_queue_is_full() {
    let fixture = Fixture::start().await;
    let names: Vec<String> = (10..30).map(|i| format!("/{i}")).collect();
    let paths: Vec<&str> = names.iter().map(String::as_str).collect();
    make(&fixture.connect().await, &paths).await;
    let narrow = ConnectOptions::new().in_flight_max(1).waiting_max(2);
    let client = fixture.connect_with(narrow).await;
    assert_eq!(walked(&client, "/").await[1..], names);
}

#[tokio::test]
async fn a_walk_returns_each_of_thousands_of_nodes_once() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let deep: String = (0..100).map(|_| "/d").collect();
    soon(client.ensure_path(&deep, Parents::Persistent)).await.unwrap();
    let names = (0..3000).map(|i| format!("/d/{i:04}"));
    let asked: Vec<_> = names.map(|path| client.create(&path, "", PERSISTENT)).collect();
    assert!(soon(join_all(asked)).await.iter().all(Result::is_ok));
    let seen = walked(&client, "/").await;
    assert_eq!(seen.len(), 1 + 100 + 3000);
    assert!(seen.is_sorted(), "siblings and levels are in order");
    soon(client.delete_all("/d")).await.unwrap();
}

/// The walk fails if its first node is missing.
#[tokio::test]
async fn a_walk_skips_nodes_that_are_deleted_meanwhile() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make(&client, &["/t", "/t/a", "/t/b"]).await;
    let mut walk = client.walk("/t");
    assert_eq!(soon(walk.next_node()).await.unwrap().unwrap().children, ["a", "b"]);
    soon(client.delete("/t/a", Version::ANY)).await.unwrap();
    assert_eq!(soon(walk.next_node()).await.unwrap().unwrap().path, "/t/b");
    assert!(soon(walk.next_node()).await.is_none());
    let mut walk = client.walk("/none");
    let error = soon(walk.next_node()).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoNode);
    assert!(soon(walk.next_node()).await.is_none());
}

#[tokio::test]
async fn a_walk_continues_after_an_unreadable_node() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make(&client, &["/t", "/t/a", "/t/a/x", "/t/b"]).await;
    let unreadable = Acl::new(Perms::WRITE, "world", "anyone").unwrap();
    soon(client.set_acl("/t/a", &[unreadable], Version::ANY)).await.unwrap();
    let nodes: Vec<_> = soon(client.walk("/t").collect()).await;
    let seen: Vec<_> = nodes
        .iter()
        .map(|node| node.as_ref().map(|node| &node.path[..]).map_err(znode::Error::kind))
        .collect();
    assert_eq!(seen, [Ok("/t"), Err(ErrorKind::NoAuth), Ok("/t/b")]);
}

/// The walk has listed the node before it learns that it cannot read the data.
#[tokio::test]
async fn a_walk_returns_no_node_without_its_parent() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let children: Vec<String> = (10..70).map(|i| format!("/t/{i}")).collect();
    let mut paths = vec!["/t"];
    paths.extend(children.iter().map(String::as_str));
    make(&client, &paths).await;
    make(&client, &["/t/69/x"]).await;

    let unreadable = [Acl::new(Perms::ADMIN, "world", "anyone").unwrap()];
    let close = async || other.set_acl("/t/69", &unreadable, Version::ANY).await.unwrap();
    let closing = wire.before(OpCode::GetData, 50, close);
    let walk = client.walk_with_data("/t").collect::<Vec<_>>();
    let (mut nodes, _) = tokio::join!(soon(walk), closing);
    assert_eq!(nodes.pop().unwrap().unwrap_err().kind(), ErrorKind::NoAuth);
    assert!(nodes.iter().map(|node| &node.as_ref().unwrap().path).eq(&paths[..60]));
}

#[tokio::test]
async fn an_exported_tree_can_be_imported_unchanged() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make(&client, &["/t", "/t/a", "/t/a/ä %"]).await;
    soon(client.create("/t/raw", [0, 9, 10, 37, 255], PERSISTENT)).await.unwrap();
    soon(client.create("/t/mine", "", CreateMode::Ephemeral)).await.unwrap();
    let tree = soon(client.export("/t")).await.unwrap();
    let paths: Vec<_> = tree.nodes().map(|(path, _)| path).collect();
    assert_eq!(paths, ["/", "/a", "/a/ä %", "/raw"]);
    let text = tree.to_string();
    soon(client.import("/u", &text.parse().unwrap())).await.unwrap();
    assert_eq!(soon(client.export("/u")).await.unwrap(), tree);
    // A tree can be copied into itself.
    soon(client.copy_all("/t", "/t/copy")).await.unwrap();
    assert_eq!(soon(client.export("/t/copy")).await.unwrap(), tree);
    let error = soon(client.import("/u", &tree)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::NodeExists, Outcome::Rejected));
    let error = soon(client.copy_all("/none", "/v")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoNode);
    let whole = soon(client.export("/")).await.unwrap();
    assert!(whole.nodes().count() > 2 * tree.nodes().count());
}

#[tokio::test]
async fn sequential_nodes_continue_behind_those_of_an_imported_tree() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let tree = "znode-tree 1\n/\t\n/q\t\n/q/n-0000000607\t\n/q/z-0000000003\t\n".parse().unwrap();
    soon(client.import("/t", &tree)).await.unwrap();
    assert_eq!(soon(client.export("/t")).await.unwrap(), tree);
    let next = soon(client.create("/t/q/n-", "", CreateMode::PersistentSequential)).await.unwrap();
    assert_eq!(next.path, "/t/q/n-0000000608");
}

#[tokio::test]
async fn a_tree_of_thousands_of_nodes_is_copied_in_few_transactions() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let mut text = "znode-tree 1\n/\t\n".to_owned();
    for i in 0..30 {
        text += &format!("/{i}\t{}\n", "x".repeat(20_000));
        for j in 0..40 {
            text += &format!("/{i}/{j}\tdata\n");
        }
    }
    let tree: Tree = text.parse().unwrap();
    soon(client.import("/t", &tree)).await.unwrap();
    soon(client.copy_all("/t", "/u")).await.unwrap();
    assert_eq!(soon(client.get_all_children_number("/u")).await.unwrap(), 30 * 41);
    assert!(wire.request_len_max() < 512 * 1024);
    assert!(wire.count(OpCode::Multi) <= 10);
    assert_eq!(wire.handshakes().len(), 1);
}

#[tokio::test]
async fn copy_all_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make(&client, &["/t", "/t/a", "/t/a/b", "/t/c"]).await;
    let copy = |client: Client| async move { client.copy_all("/t", "/u").await };
    let ops = [OpCode::GetChildren2, OpCode::GetData, OpCode::Multi];
    drop_at_every_await(&fixture, &ops, copy, async |other, output| {
        if let Some(Err(error)) = output {
            assert_eq!(error.outcome(), Outcome::Unknown);
        }
        drop(soon(other.delete_all("/u")).await);
    })
    .await;
}

#[tokio::test]
async fn a_quota_is_stored_where_zookeepers_own_tools_expect_it() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let whole = soon(Client::connect(fixture.address())).await.unwrap();
    make(&client, &["/q", "/q/a", "/q/a/b"]).await;
    assert_eq!(soon(client.quota("/q/a")).await.unwrap(), None);
    let soft = Quota { count: Some(10), bytes: Some(100), ..Quota::default() };
    soon(client.set_quota("/q/a", &soft)).await.unwrap();
    let place = format!("/zookeeper/quota{}/q/a", fixture.root());
    let (text, _) = soon(whole.get_data(&format!("{place}/zookeeper_limits"))).await.unwrap();
    assert_eq!(&text[..], b"count=10,bytes=100");
    let (stored, usage) = soon(client.quota("/q/a")).await.unwrap().unwrap();
    assert_eq!(stored, soft);
    assert_eq!((usage.count, usage.bytes), (2, 10));
    let hard = Quota { bytes_hard: Some(1), ..soft };
    soon(client.set_quota("/q/a", &hard)).await.unwrap();
    assert_eq!(soon(client.quota("/q/a")).await.unwrap().unwrap().0, hard);
    soon(client.delete_quota("/q/a")).await.unwrap();
    assert_eq!(soon(client.quota("/q/a")).await.unwrap(), None);
    let ours = format!("/zookeeper/quota{}", fixture.root());
    assert_eq!(soon(whole.exists(&ours)).await.unwrap(), None);
    let error = soon(client.delete_quota("/q/a")).await.unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::NoNode, Some("/q/a")));
}

#[tokio::test]
async fn a_quota_cannot_be_set_on_the_root_or_inside_another_quota() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make(&client, &["/q", "/q/a", "/q/a/b", "/qq"]).await;
    let quota = Quota { count: Some(10), ..Quota::default() };
    soon(client.set_quota("/q/a", &quota)).await.unwrap();
    for nested in ["/q", "/q/a/b", "/"] {
        let error = soon(client.set_quota(nested, &quota)).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (ErrorKind::BadArguments, Some(nested)));
    }
    soon(client.set_quota("/qq", &quota)).await.unwrap();
    soon(client.delete_quota("/q/a")).await.unwrap();
    soon(client.set_quota("/q", &quota)).await.unwrap();
    let error = soon(client.set_quota("/none", &quota)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoNode);
    let whole = soon(Client::connect(fixture.address())).await.unwrap();
    let error = soon(whole.set_quota("/", &quota)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::BadArguments, Outcome::NotSent));
    for path in ["/q", "/qq"] {
        soon(client.delete_quota(path)).await.unwrap();
    }
}

#[tokio::test]
async fn a_quota_can_be_set_while_another_client_deletes_it() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let whole = soon(Client::connect(fixture.address())).await.unwrap();
    make(&client, &["/q"]).await;
    let quota = Quota { count: Some(10), ..Quota::default() };
    let mut setting = pin!(client.set_quota("/q", &quota));
    // The client has prepared the node for the quota, and does not continue until it is polled.
    tokio::select! {
        biased;
        () = wire.until(OpCode::SetData, 1) => {}
        set = &mut setting => panic!("the quota was set too early: {set:?}"),
    }
    let place = format!("/zookeeper/quota{}/q", fixture.root());
    soon(whole.delete(&place, Version::ANY)).await.unwrap();
    soon(setting).await.unwrap();
    assert_eq!(soon(client.quota("/q")).await.unwrap().unwrap().0, quota);
    soon(client.delete_quota("/q")).await.unwrap();
}

/// A hard limit on these nodes would prevent that other quotas are created.
#[tokio::test]
async fn a_quota_cannot_be_set_on_the_nodes_in_which_quotas_are_stored() {
    let fixture = Fixture::start().await;
    let client = soon(Client::connect(fixture.address())).await.unwrap();
    let quota = Quota { count_hard: Some(1), ..Quota::default() };
    for path in ["/zookeeper", "/zookeeper/quota", "/zookeeper/quota/a"] {
        let error = soon(client.set_quota(path, &quota)).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (ErrorKind::BadArguments, Some(path)));
        assert_eq!(error.outcome(), Outcome::NotSent);
        assert!(error.to_string().contains("cannot have a quota"), "{error}");
    }
    assert_eq!(soon(client.quota("/zookeeper/quota")).await.unwrap(), None);
}

/// Servers would take the node that holds such a quota for the limits of its parent.
#[tokio::test]
async fn a_quota_cannot_be_set_at_or_below_a_node_named_zookeeper_limits() {
    let fixture = Fixture::start().await;
    let whole = soon(Client::connect(fixture.address())).await.unwrap();
    let client = fixture.connect().await;
    make(&client, &["/zookeeper_limits", "/zookeeper_limits/a", "/zookeeper_limits2"]).await;
    let inside = client.with_chroot("/zookeeper_limits").unwrap();

    let quota = Quota { count: Some(10), ..Quota::default() };
    for (client, path) in [
        (&whole, "/zookeeper_limits"),
        (&client, "/zookeeper_limits"),
        (&client, "/zookeeper_limits/a"),
        (&inside, "/"),
        (&inside, "/a"),
    ] {
        let error = soon(client.set_quota(path, &quota)).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (ErrorKind::BadArguments, Some(path)));
        assert_eq!(error.outcome(), Outcome::NotSent);
        assert!(error.to_string().contains("cannot have a quota"), "{error}");
    }

    soon(client.set_quota("/zookeeper_limits2", &quota)).await.unwrap();
    soon(client.delete_quota("/zookeeper_limits2")).await.unwrap();
}

#[tokio::test]
async fn quota_operations_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.ensure_path("/q/a", Parents::Persistent)).await.unwrap();
    let quota = Quota { count: Some(10), ..Quota::default() };
    let set = |client: Client| async move { client.set_quota("/q/a", &quota).await };
    drop_at_every_await(&fixture, &[OpCode::Multi, OpCode::Exists], set, async |other, output| {
        let is_set = soon(other.quota("/q/a")).await.unwrap();
        if let Some(Ok(())) = output {
            assert_eq!(is_set.unwrap().0, quota);
        }
        drop(soon(other.delete_quota("/q/a")).await);
    })
    .await;
    let around = |client: Client| async move {
        client.set_quota("/q/a", &quota).await?;
        client.quota("/q/a").await?;
        client.delete_quota("/q/a").await
    };
    drop_at_every_await(
        &fixture,
        &[OpCode::GetData, OpCode::Delete],
        around,
        async |other, output| {
            let is_set = soon(other.quota("/q/a")).await.unwrap();
            if let Some(Ok(())) = output {
                assert_eq!(is_set, None);
            }
            drop(soon(other.delete_quota("/q/a")).await);
        },
    )
    .await;
}
