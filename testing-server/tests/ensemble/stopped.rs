//! A leader is stopped, replaced by another one, and resumed. After that, it must not serve old
//! data after a `sync`.

use znode::{Client, ConnectOptions, CreateMode, ErrorKind, Version};
use znode_tests::support::scaled;

use crate::judge::agree;
use crate::load::{Load, retry_lost};
use crate::mixed::FIXED;
use crate::processes::{Ensemble, IMPATIENT, Kind, SESSION, UNSYNCED, soon, turn};

/// Connects a client to one server, which is stopped afterwards.
async fn connect_to(address: &str) -> Client {
    let options = ConnectOptions::new().session_timeout(SESSION);
    soon(options.connect(address)).await.unwrap()
}

/// Stops the leader, writes through the next one, and resumes the old leader while a `sync` and a
/// read wait for its replies.
async fn replace_leader(ensemble: &mut Ensemble, load: &mut Load, path: &str, round: u64) {
    let old = ensemble.leader().await;
    let (old_value, new_value) = (format!("old {round}"), format!("new {round}"));
    let client = connect_to(&ensemble.member(old).address).await;
    retry_lost(async || client.set_data(path, &old_value, Version::ANY).await).await;
    let fresh = connect_to(&ensemble.member(old).address).await;

    ensemble.member(old).signal("-STOP");
    // The stopped server finds these requests as soon as it continues.
    let early =
        [(client.sync("/"), client.get_data(path)), (fresh.sync("/"), fresh.get_data(path))];
    let new = ensemble.leader_except(Some(old)).await;
    let writer = ensemble.member(new).connect().await;
    retry_lost(async || writer.set_data(path, &new_value, Version::ANY).await).await;
    load.goes_on(20).await;

    ensemble.member(old).signal("-CONT");
    for (sync, read) in early {
        // Either the connection breaks, or the read returns the new value.
        let (synced, read) = (soon(sync).await, soon(read).await);
        match (synced, read) {
            (Ok(()), Ok((data, _))) => {
                assert_eq!(data, new_value, "the read after a sync is stale");
            }
            (synced, read) => {
                for error in synced.err().into_iter().chain(read.err()) {
                    assert_eq!(error.kind(), ErrorKind::ConnectionLoss, "{error}");
                }
            }
        }
    }
    retry_lost(async || client.sync("/").await).await;
    assert_eq!(retry_lost(async || client.get_data(path).await).await.0, new_value);
    assert_ne!(ensemble.leader().await, old, "the stopped server no longer leads");
    for client in [client, fresh, writer] {
        // The old leader may close the connection before it replies.
        if let Err(error) = soon(client.close()).await {
            assert_eq!(error.kind(), ErrorKind::ConnectionLoss, "{error}");
        }
    }
}

async fn rounds(mut ensemble: Ensemble, leads: usize, rounds: u64) {
    let mut load = Load::start(ensemble.connect_string(), 2).await;
    load.goes_on(20).await;
    let client = ensemble.member(leads).connect().await;
    retry_lost(async || client.create("/value", "", CreateMode::Persistent).await).await;
    for round in 0..rounds {
        replace_leader(&mut ensemble, &mut load, "/value", round).await;
        load.leave_ephemeral_nodes().await;
    }
    soon(client.close()).await.unwrap();
    agree(&mut ensemble, load).await;
}

#[tokio::test]
async fn our_leader_returns_no_old_data_after_its_process_was_suspended() {
    let _turn = turn().await;
    let ensemble =
        Ensemble::start(&[Kind::Ours; 3], 0, &[IMPATIENT[0], IMPATIENT[1], UNSYNCED]).await;
    rounds(ensemble, 1, scaled(2)).await;
}

#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn our_suspended_leader_of_apaches_servers_returns_no_old_data() {
    let _turn = turn().await;
    let kinds = [Kind::Apache, Kind::Apache, Kind::Ours];
    let mut ensemble =
        Ensemble::start(&kinds, 0, &[FIXED, IMPATIENT[0], IMPATIENT[1], UNSYNCED]).await;
    // Among servers with the same transactions, the one with the highest number is elected, unless
    // it starts later than the others.
    for election in 0.. {
        let leader = ensemble.leader().await;
        if leader == 3 {
            break;
        }
        assert!(election < 20, "our server is never elected");
        ensemble.member(leader).kill();
        ensemble.leader_except(Some(leader)).await;
        ensemble.member(leader).start();
        ensemble.serves(leader).await;
    }
    rounds(ensemble, 3, 1).await;
}
