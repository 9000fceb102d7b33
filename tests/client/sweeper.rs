//! What the client logs about nodes that it has given up, and may not delete. These tests run on
//! our server only, on a paused clock.

use std::time::Duration;

use tokio::time::sleep;
use tracing::level_filters::LevelFilter;
use znode::__private::OrphanNode;
use znode::{Acl, Client, ConnectOptions, CreateMode, Op, Perms, Reservation};
use znode_testing::TestingServer;
use znode_tests::support::{Capture, Wire, soon};

/// Gives up a node below each of `parents` nodes that allow no deletion.
async fn give_up_nodes(client: &Client, parents: usize) {
    let acl = [Acl::new(Perms::READ | Perms::CREATE, "world", "anyone").unwrap()];
    let ops = (0..parents).flat_map(|number| {
        let parent = Op::create_with_acl(format!("/{number}"), "", CreateMode::Persistent, &acl);
        [parent, Op::create(format!("/{number}/node"), "", CreateMode::Ephemeral)]
    });
    soon(client.multi(ops)).await.unwrap();

    for number in 0..parents {
        OrphanNode::refused(client, &format!("/{number}/node"), Reservation::default()).sweep();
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
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().connector(wire.clone());
    let client = options.connect(&server.connect_string()).await.unwrap();
    give_up_nodes(&client, 1).await;

    // A round sends `sync`, `exists` and `delete`.
    let deletion = wire.requests() + 2;
    wire.throttle(deletion..deletion + 1);
    assert_eq!(warnings().await, 1);
}
