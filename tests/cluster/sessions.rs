//! Sessions belong to the ensemble, not to a server.

use std::time::Duration;

use futures::StreamExt;
use znode::{ConnectOptions, CreateMode, ErrorKind, SessionTicket, State, Zxid};
use znode_tests::support::{ignore_stalls, spawn};

use super::{cluster, connect_to, followers, retry_lost, soon};

#[tokio::test]
async fn a_session_continues_on_another_server_after_its_server_is_killed() {
    let cluster = cluster(3, 0).await;
    let client = soon(cluster.connect()).await.unwrap();
    let session = client.session_id();
    soon(client.create("/mine", "", CreateMode::Ephemeral)).await.unwrap();
    for id in cluster.ids() {
        soon(cluster.kill(id)).await;
        retry_lost(|| client.get_data("/mine")).await;
        soon(cluster.restart(id)).await.unwrap();
        soon(cluster.await_converged()).await;
    }
    assert_eq!(client.session_id(), session);
}

#[tokio::test]
async fn a_session_lives_as_long_as_its_client_sends_heartbeats() {
    ignore_stalls();
    let cluster = cluster(3, 1).await;
    let follower = followers(&cluster, 3).await[0];
    let options = ConnectOptions::new()
        .connector(cluster.connector())
        .session_timeout(Duration::from_millis(400));
    let client = soon(options.connect(&cluster.server(follower).connect_string())).await.unwrap();
    soon(client.create("/deleted", "", CreateMode::Ephemeral)).await.unwrap();
    let watcher = connect_to(&cluster, 4).await;
    soon(watcher.sync("/")).await.unwrap();
    // For a while, the client only sends heartbeats, through a follower.
    let (_, deleted) = soon(watcher.exists_watched("/deleted")).await.unwrap();
    let deleted = spawn(deleted);
    let mut quiet = tokio::time::interval(Duration::from_millis(50));
    for _ in 0..24 {
        quiet.tick().await;
        soon(watcher.sync("/")).await.unwrap();
        assert!(
            soon(watcher.exists("/deleted")).await.unwrap().is_some(),
            "the session has ended early"
        );
    }
    soon(cluster.kill(follower)).await;
    soon(deleted).await.unwrap().unwrap();
    soon(cluster.restart(follower)).await.unwrap();
    soon(cluster.await_converged()).await;
    for id in cluster.ids() {
        assert!(cluster.server(id).node("/deleted").await.is_none(), "on {id}");
        assert!(cluster.server(id).ephemerals().await.is_empty(), "on {id}");
    }
}

#[tokio::test]
async fn a_test_can_expire_a_session_on_all_servers() {
    let cluster = cluster(3, 0).await;
    let follower = followers(&cluster, 3).await[0];
    let client = connect_to(&cluster, follower).await;
    soon(client.create("/deleted", "", CreateMode::Ephemeral)).await.unwrap();
    let mut states = client.states();
    assert!(soon(cluster.expire(client.session_id())).await);
    let expired = async {
        while let Some(change) = states.next().await {
            if change.state == State::Expired {
                return;
            }
        }
    };
    soon(expired).await;
    soon(cluster.await_converged()).await;
    assert!(cluster.server(follower).node("/deleted").await.is_none());
    assert!(!soon(cluster.expire(client.session_id())).await);
}

#[tokio::test(start_paused = true)]
async fn a_test_can_expire_a_session_directly_after_a_fault_of_the_leader() {
    for is_paused in [true, false] {
        let cluster = cluster(3, 0).await;
        let (leader, followers) = (cluster.leader().await, followers(&cluster, 3).await);
        let client = connect_to(&cluster, followers[0]).await;
        if is_paused {
            cluster.pause(leader);
        } else {
            cluster.partition(&[leader], &followers);
        }
        assert!(cluster.expire(client.session_id()).await);
        let mut states = client.states();
        soon(async { while states.next().await.is_some_and(|it| it.state != State::Expired) {} })
            .await;
        assert_eq!(client.state(), State::Expired, "paused: {is_paused}");
    }
}

#[tokio::test(start_paused = true)]
async fn expiry_does_not_wait_for_a_new_leader_that_cannot_be_elected() {
    let cluster = cluster(3, 0).await;
    let client = cluster.connect().await.unwrap();
    cluster.partition(&[1], &[2, 3]);
    cluster.partition(&[2], &[3]);
    assert!(cluster.expire(client.session_id()).await);
    cluster.heal();
    cluster.await_converged().await;
    assert!(cluster.server(1).sessions().await.is_empty());
}

#[tokio::test]
async fn a_client_cannot_write_after_its_session_was_resumed_elsewhere() {
    let cluster = cluster(3, 0).await;
    let followers = followers(&cluster, 3).await;
    let old = connect_to(&cluster, followers[0]).await;
    let ticket = SessionTicket::from_parts(old.session_id(), old.session_password(), Zxid::ZERO);
    let options = ConnectOptions::new().connector(cluster.connector()).resume(ticket);
    let new = soon(options.connect(&cluster.server(followers[1]).connect_string())).await.unwrap();
    assert_eq!(new.session_id(), old.session_id());
    let stray = soon(old.create("/stray", "", CreateMode::Persistent)).await.unwrap_err();
    assert_eq!(stray.kind(), ErrorKind::ConnectionLoss);
    // The old client would resume the session again whenever its connection is closed. `detach`
    // stops the client without closing the session.
    drop(soon(old.detach()).await);
    retry_lost(|| new.create("/through-the-new", "", CreateMode::Persistent)).await;
    soon(cluster.await_converged()).await;
    assert!(cluster.server(1).node("/stray").await.is_none());
}

#[tokio::test]
async fn closing_a_session_through_a_follower_deletes_its_ephemeral_nodes() {
    let cluster = cluster(3, 0).await;
    let follower = followers(&cluster, 3).await[0];
    let client = connect_to(&cluster, follower).await;
    soon(client.create("/mine", "", CreateMode::Ephemeral)).await.unwrap();
    soon(client.close()).await.unwrap();
    soon(cluster.await_converged()).await;
    for id in cluster.ids() {
        assert!(cluster.server(id).node("/mine").await.is_none(), "on {id}");
        assert!(cluster.server(id).sessions().await.is_empty(), "on {id}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_server_resumes_a_session_with_a_wrong_password() {
    let cluster = cluster(3, 1).await;
    let owner = soon(cluster.connect()).await.unwrap();
    soon(cluster.await_converged()).await;
    for id in cluster.ids() {
        let ticket = SessionTicket::from_parts(owner.session_id(), vec![7; 16], Zxid::ZERO);
        let options = ConnectOptions::new().connector(cluster.connector()).resume(ticket);
        let error = soon(options.connect(&cluster.server(id).connect_string())).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::SessionExpired, "server {id}");
    }
    soon(owner.create("/still-ours", "", CreateMode::Ephemeral)).await.unwrap();
}
