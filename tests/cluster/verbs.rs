//! A method that controls a server returns when its effect has happened, also beside other calls.

use znode::proto::OpCode;
use znode::{Client, CreateMode};
use znode_testing::{ClusterSpec, InstanceSpec, LostReply, Role, TestingCluster, TestingServer};

use super::soon;

#[tokio::test(start_paused = true)]
async fn expiry_survives_a_kill_of_the_leader() {
    let cluster = TestingCluster::start(3).await.unwrap();
    let client = cluster.connect().await.unwrap();
    client.create("/owned", "", CreateMode::Ephemeral).await.unwrap();
    assert!(cluster.expire(client.session_id()).await);
    cluster.kill(cluster.leader().await).await;
    assert_eq!(cluster.server(cluster.leader().await).node("/owned").await, None);
}

#[tokio::test]
async fn server_with_files_reports_only_an_expiry_that_it_has_stored() {
    let dir = tempfile::tempdir().unwrap();
    let server = TestingServer::start_with(InstanceSpec::new().data_dir(dir.path())).await.unwrap();
    let client = server.connect().await.unwrap();
    server.stop().await;
    assert!(!soon(server.expire(client.session_id())).await);
    server.restart().await.unwrap();
    assert!(soon(server.expire(client.session_id())).await);
    server.kill().await;
    server.restart().await.unwrap();
    assert_eq!(server.sessions().await, []);
    server.stop().await;
}

#[tokio::test(start_paused = true)]
async fn restarted_server_is_not_paused() {
    let cluster = TestingCluster::start(3).await.unwrap();
    cluster.pause(2);
    cluster.kill(2).await;
    cluster.restart(2).await.unwrap();
    cluster.server(2).connect().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn server_shows_no_connection_from_before_its_stop() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let _watched = client.exists_watched("/absent").await.unwrap();
    let shown = async || (server.sessions().await[0].connected, server.watches().await.len());
    assert_eq!(shown().await, (true, 1));

    server.stop().await;
    assert_eq!(shown().await, (false, 0));
    server.restart().await.unwrap();
    assert_eq!(shown().await, (false, 0));

    client.retry_idempotent(|| client.sync("/")).await.unwrap();
    assert_eq!(shown().await, (true, 1));
}

#[tokio::test(start_paused = true)]
async fn concurrent_stops_and_restarts_happen_in_their_order() {
    let server = TestingServer::start().await.unwrap();
    let ((), first, second) =
        tokio::join!(biased; server.kill(), server.restart(), server.restart());
    first.and(second).unwrap();
    server.connect().await.unwrap();
    tokio::join!(biased; server.restart(), server.stop()).0.unwrap();
    server.connect().await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn wait_for_a_leader_skips_a_paused_one() {
    let cluster = TestingCluster::start(3).await.unwrap();
    let paused = cluster.leader().await;
    cluster.pause(paused);
    assert_ne!(cluster.leader().await, paused);
}

/// Starts five servers, pauses their leader, and kills its successor after a write. Returns the
/// paused server, and a client whose session that server does not know.
async fn depose_leader() -> (TestingCluster, u64, Client) {
    let cluster = TestingCluster::start(5).await.unwrap();
    let deposed = cluster.leader().await;
    cluster.pause(deposed);

    let successor = cluster.leader().await;
    let client = cluster.server(successor).connect().await.unwrap();
    client.create("/owned", "", CreateMode::Ephemeral).await.unwrap();
    cluster.kill(successor).await;
    (cluster, deposed, client)
}

#[tokio::test(start_paused = true)]
async fn wait_for_a_leader_skips_a_deposed_one() {
    let (cluster, deposed, _client) = depose_leader().await;
    cluster.resume(deposed);

    let leader = cluster.leader().await;
    assert_ne!(leader, deposed);
    assert!(cluster.server(leader).node("/owned").await.is_some());
}

#[tokio::test(start_paused = true)]
async fn expiry_skips_a_deposed_leader() {
    let (cluster, deposed, client) = depose_leader().await;
    cluster.resume(deposed);

    assert!(cluster.expire(client.session_id()).await);
    assert_eq!(cluster.server(cluster.leader().await).node("/owned").await, None);
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "for a leader in vain")]
async fn wait_for_a_leader_fails_if_a_deposed_one_has_no_successor() {
    let (cluster, deposed, _client) = depose_leader().await;
    for id in cluster.ids().into_iter().filter(|id| *id != deposed) {
        cluster.kill(id).await;
    }
    cluster.leader().await;
}

#[tokio::test(start_paused = true)]
async fn removal_of_an_isolated_server_succeeds() {
    let cluster = TestingCluster::start(3).await.unwrap();
    cluster.partition(&[1], &[2, 3]);
    cluster.remove(1).await.unwrap();
    assert_eq!(cluster.voters(), [2, 3]);
}

#[tokio::test(start_paused = true)]
async fn join_names_the_setting_that_forbids_it() {
    let spec = ClusterSpec::new(3).reconfig_enabled(false);
    let mut cluster = TestingCluster::start_with(spec).await.unwrap();
    let error = cluster.join(Role::Participant).await.unwrap_err();
    assert!(error.to_string().contains("reconfig_enabled"), "{error}");
    assert_eq!(cluster.ids(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn lost_reply_matches_each_form_of_its_operation() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    server.lose_reply(LostReply::of(OpCode::GetChildren).at("/"));
    client.get_children_watched("/").await.unwrap_err();
    server.lose_reply(LostReply::of(OpCode::GetChildren).at("/"));
    client.get_children("/").await.unwrap_err();
    assert_eq!(server.lost_replies(), 2);
}

#[tokio::test(start_paused = true)]
async fn closing_a_session_loses_its_reply_only_if_a_rule_names_it() {
    let server = TestingServer::start().await.unwrap();
    server.lose_reply(LostReply::of_any_write());
    server.connect().await.unwrap().close().await.unwrap();
    assert_eq!(server.lost_replies(), 0);

    let client = server.connect().await.unwrap();
    client.create("/order", "", CreateMode::Persistent).await.unwrap_err();
    assert_eq!(server.lost_replies(), 1);

    server.lose_reply(LostReply::of(OpCode::CloseSession));
    server.connect().await.unwrap().close().await.unwrap_err();
    assert_eq!(server.lost_replies(), 2);
}
