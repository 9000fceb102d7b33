//! Servers that are killed and restarted.

use futures::StreamExt;
use znode::{CreateMode, State};
use znode_tests::support::reach;

use super::{cluster, connect_to, create, followers, retry_lost, soon};

#[tokio::test]
async fn no_acknowledged_write_is_lost_when_leaders_are_killed() {
    let cluster = cluster(3, 0).await;
    let client = soon(cluster.connect()).await.unwrap();
    let mut written = Vec::new();
    for round in 0..6 {
        let leader = soon(cluster.leader()).await;
        let path = format!("/round-{round}");
        create(&client, &path).await;
        written.push(path);
        soon(cluster.kill(leader)).await;
        soon(cluster.restart(leader)).await.unwrap();
    }
    soon(cluster.await_converged()).await;
    for id in cluster.ids() {
        for path in &written {
            assert!(cluster.server(id).node(path).await.is_some(), "{path} on {id}");
        }
    }
}

#[tokio::test]
async fn a_restarted_server_receives_all_transactions_that_it_has_missed() {
    let cluster = cluster(3, 1).await;
    let away = followers(&cluster, 3).await[0];
    for missed in [10, 700] {
        soon(cluster.kill(away)).await;
        let client = connect_to(&cluster, soon(cluster.leader()).await).await;
        let writes: Vec<_> = (0..missed)
            .map(|i| client.create(&format!("/of-{missed}-{i}"), "", CreateMode::Persistent))
            .collect();
        for write in writes {
            soon(write).await.unwrap();
        }
        soon(cluster.restart(away)).await.unwrap();
        soon(cluster.await_converged()).await;
        let last = format!("/of-{missed}-{}", missed - 1);
        assert!(cluster.server(away).node(&last).await.is_some());
    }
}

#[tokio::test]
async fn a_server_without_a_quorum_does_not_answer_clients() {
    let cluster = cluster(3, 0).await;
    let client = connect_to(&cluster, 3).await;
    soon(client.create("/before", "", CreateMode::Persistent)).await.unwrap();
    let mut states = client.states().map(|change| change.state);
    soon(cluster.kill(1)).await;
    soon(cluster.kill(2)).await;
    // The last server loses its quorum, and closes its connections to clients.
    reach(&mut states, State::Suspect).await;
    soon(cluster.restart(1)).await.unwrap();
    retry_lost(|| client.sync("/")).await;
    retry_lost(|| client.get_data("/before")).await;
}

#[tokio::test]
async fn a_cluster_keeps_its_data_when_all_servers_restart() {
    let cluster = cluster(3, 1).await;
    let client = soon(cluster.connect()).await.unwrap();
    soon(client.create("/kept", "x", CreateMode::Persistent)).await.unwrap();
    for id in cluster.ids() {
        soon(cluster.kill(id)).await;
    }
    for id in cluster.ids() {
        soon(cluster.restart(id)).await.unwrap();
    }
    let (data, _) = retry_lost(|| client.get_data("/kept")).await;
    assert_eq!(data, "x");
    soon(cluster.await_converged()).await;
}

#[tokio::test]
async fn a_server_that_has_missed_a_transaction_is_not_elected() {
    let cluster = cluster(3, 0).await;
    let behind = followers(&cluster, 3).await[1];
    soon(cluster.kill(behind)).await;
    let client = soon(cluster.connect()).await.unwrap();
    soon(client.create("/missed", "", CreateMode::Persistent)).await.unwrap();
    let leader = soon(cluster.leader()).await;
    soon(cluster.kill(leader)).await;
    soon(cluster.restart(behind)).await.unwrap();
    let next = soon(cluster.leader()).await;
    assert!(next != leader && next != behind, "{next}");
    retry_lost(|| client.get_data("/missed")).await;
}
