//! Nodes that the client has given up: which ones it deletes, and what it logs if it may not. These
//! tests run on our server only, on a paused clock.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::sleep;
use tracing::level_filters::LevelFilter;
use znode::__private::{CleanupOp, OrphanNode, Ownership, Witness};
use znode::proto::OpCode;
use znode::{Acl, Client, CreateMode, Op, Perms, Version};
use znode_testing::TestingServer;
use znode_tests::support::{Capture, connect_wired, soon};

/// Gives up a node below each of `parents` nodes that allow no deletion.
async fn give_up_nodes(client: &Client, parents: usize) {
    let acl = [Acl::new(Perms::READ | Perms::CREATE, "world", "anyone").unwrap()];
    let ops = (0..parents).flat_map(|number| {
        let parent = Op::create_with_acl(format!("/{number}"), "", CreateMode::Persistent, &acl);
        [parent, Op::create(format!("/{number}/node"), "", CreateMode::Ephemeral)]
    });
    soon(client.multi(ops)).await.unwrap();

    for number in 0..parents {
        OrphanNode::refused(client, &format!("/{number}/node")).sweep();
    }
}

/// Returns the number of warnings in the sweeper's first rounds, which are at least three.
async fn warnings() -> usize {
    let (log, _capturing) = Capture::up_to(LevelFilter::WARN);
    sleep(Duration::from_secs(3)).await; // virtual: the clock is paused
    log.text().matches("cannot delete a child that this client has given up").count()
}

#[tokio::test(start_paused = true)]
async fn each_node_is_logged_once_with_more_parents_than_a_session_remembers() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    give_up_nodes(&client, 1_001).await;
    assert_eq!(warnings().await, 1_001);
}

#[tokio::test(start_paused = true)]
async fn throttled_attempt_does_not_hide_a_later_refusal() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    give_up_nodes(&client, 1).await;

    // A round sends `sync`, `exists` and `delete`.
    let deletion = wire.requests() + 2;
    wire.throttle(deletion..deletion + 1);
    assert_eq!(warnings().await, 1);
}

/// Gives up a node, and returns whether its path exists after the sweeper's first rounds.
async fn survives(client: &Client, node: OrphanNode) -> bool {
    let path = node.path().to_owned();
    node.sweep();
    assert_eq!(warnings().await, 0);
    client.exists(&path).await.unwrap().is_some()
}

fn orphan(client: &Client) -> OrphanNode {
    OrphanNode::refused(client, "/node")
}

#[tokio::test(start_paused = true)]
async fn other_node_with_the_same_name_is_not_deleted() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let other = server.connect().await.unwrap();

    let old = other.create("/node", "old", CreateMode::Ephemeral).await.unwrap().stat;
    assert!(survives(&client, orphan(&client)).await, "it has another owner");
    assert!(!survives(&other, orphan(&other)).await);

    client.create("/node", "new", CreateMode::Ephemeral).await.unwrap();
    assert!(survives(&client, orphan(&client).with_czxid(old.czxid)).await, "it is newer");
    assert!(survives(&client, orphan(&client).with_data(b"old")).await, "it has other data");
    assert!(!survives(&client, orphan(&client).with_data(b"new")).await);
}

#[tokio::test(start_paused = true)]
async fn node_that_a_handle_takes_during_a_round_is_not_deleted() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    client.create("/node", "", CreateMode::Ephemeral).await.unwrap();

    // The sweeper calls this between its read and its deletion.
    let ownership = OnceLock::new();
    let take = CleanupOp::new(move |client| {
        ownership.get_or_init(|| Ownership::new(&client, "/node"));
        async { None }
    });
    assert!(survives(&client, orphan(&client).with_cleanup_op(Some(take))).await);
}

#[tokio::test(start_paused = true)]
async fn node_is_deleted_although_its_cleanup_is_refused() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    client.create("/node", "", CreateMode::Ephemeral).await.unwrap();

    let refused = CleanupOp::new(|_| async { Some(Op::delete("/missing", Version::ANY)) });
    assert!(!survives(&client, orphan(&client).with_cleanup_op(Some(refused))).await);
}

#[tokio::test(start_paused = true)]
async fn fence_stays_while_another_node_is_deleted() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let witness = Witness::new(&client, "/");
    let create = witness.write(0);
    client.multi([create.clone(), Op::create("/node", "", CreateMode::Ephemeral)]).await.unwrap();

    witness.keep_as_fence(&client);
    assert!(!survives(&client, orphan(&client)).await);
    assert!(client.exists(create.path()).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn protected_node_whose_reply_was_lost_is_deleted_once_its_parent_can_be_listed() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    let acl = [Acl::new(Perms::CREATE | Perms::ADMIN, "world", "anyone").unwrap()];
    client.create_with_acl("/a", "", CreateMode::Persistent, &acl).await.unwrap();

    wire.cut_before_reply(OpCode::Create2);
    soon(client.create_protected("/a/node-", "", CreateMode::EphemeralSequential))
        .await
        .unwrap_err();
    assert_eq!(warnings().await, 1);

    client.set_acl("/a", &[Acl::open()], Version::ANY).await.unwrap();
    let (children, _, deletion) = client.get_children_watched("/a").await.unwrap();
    assert_eq!(children.len(), 1);
    soon(deletion).await.unwrap();
}
