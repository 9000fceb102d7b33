//! Tests of the attribute `#[znode_testing::test]`, written with it.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::block_in_place;
use tokio::time::Instant;
use znode::{Client, CreateMode, Error, State};
use znode_testing::{InstanceSpec, ServerVersion, TestingCluster, TestingServer};
use znode_tests::support::soon;

#[znode_testing::test]
async fn attribute_can_pass_a_server_to_the_test(server: TestingServer) {
    assert_eq!(server.znode_count().await, 4);
}

/// The server of the client keeps running.
#[znode_testing::test]
async fn attribute_can_pass_a_client_to_the_test(client: Client) -> Result<(), Error> {
    client.create("/a", "", CreateMode::Persistent).await?;
    Ok(())
}

/// The client is connected to the server.
#[znode_testing::test]
async fn attribute_can_pass_a_server_and_its_client(
    server: TestingServer,
    client: Client,
) -> Result<(), Box<dyn std::error::Error>> {
    client.create("/alive", "", CreateMode::Ephemeral).await?;
    assert!(server.expire(client.session_id()).await);
    assert!(server.node("/alive").await.is_none());
    Ok(())
}

#[znode_testing::test(
    spec = InstanceSpec::new().answer_as(ServerVersion::V3_5),
    start_paused = true,
)]
#[expect(clippy::disallowed_methods, reason = "the clock is paused: this is the test's own time")]
async fn attribute_can_set_the_server_version_and_pause_the_clock(
    server: TestingServer,
    client: Client,
) {
    assert!(client.add_watch("/", znode::AddWatchMode::Persistent).await.is_err());
    let started = Instant::now();
    server.stop().await;
    let mut states = client.states();
    while client.state() != State::Expired {
        futures::StreamExt::next(&mut states).await;
    }
    assert!(started.elapsed() > Duration::from_secs(5));
}

/// On a runtime with a single thread, `block_in_place` panics.
#[znode_testing::test(flavor = "multi_thread")]
async fn attribute_can_run_the_test_on_several_threads(client: Client) {
    let root = block_in_place(|| Handle::current().block_on(async { client.exists("/").await }));
    assert!(root.unwrap().is_some());
}

#[znode_testing::test(servers = 3)]
async fn attribute_can_pass_a_cluster_to_the_test(
    cluster: TestingCluster,
    client: Client,
) -> Result<(), Error> {
    client.create("/a", "", CreateMode::Persistent).await?;
    cluster.kill(cluster.leader().await).await;
    soon(async { while client.exists("/a").await.ok().flatten().is_none() {} }).await;
    Ok(())
}

#[znode_testing::test]
#[should_panic(expected = "as any other test")]
async fn panic_fails_the_test(_client: Client) {
    panic!("as any other test");
}
