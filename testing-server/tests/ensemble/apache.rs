//! Reconfiguration, and a server that was cut off from its quorum, with Apache's servers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Output;

use futures::StreamExt;
use tempfile::TempDir;
use znode::proto::OpCode;
use znode::{ConnectOptions, ConnectString, CreateMode, ErrorKind, Reconfig, State};
use znode_recipes::Group;
use znode_tests::support::{GUARD, Wire, soon, spawn, zookeeper_script};

/// Three of Apache's servers.
struct Ensemble {
    directory: TempDir,
    /// The `host:port` of each server.
    members: Vec<String>,
}

impl Ensemble {
    /// Starts the servers.
    fn start(lines: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let flags = "-Dreadonlymode.enabled=true";
        let started = zookeeper_script()
            .args(["ensemble".as_ref(), directory.path().as_os_str(), "3".as_ref()])
            .args(lines)
            .env("ZK_JVM_EXTRA", flags)
            .output()
            .unwrap();
        let members = output_of(&started).lines().map(str::to_owned).collect();
        Self { directory, members }
    }

    fn connect_string(&self) -> String {
        self.members.join(",")
    }

    fn stop(&self, member: usize) {
        output_of(&zookeeper_script().arg("stop").arg(self.member(member)).output().unwrap());
    }

    fn resume(&self, member: usize) {
        let flags = "-Dreadonlymode.enabled=true";
        let mut resumed = zookeeper_script();
        resumed.arg("resume").arg(self.member(member)).env("ZK_JVM_EXTRA", flags);
        output_of(&resumed.output().unwrap());
    }

    fn member(&self, member: usize) -> PathBuf {
        self.directory.path().join((member + 1).to_string())
    }
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        for member in 0..self.members.len() {
            let _ = zookeeper_script().arg("stop").arg(self.member(member)).output();
        }
    }
}

fn output_of(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout.clone()).unwrap()
}

#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn a_client_connects_to_the_new_servers_after_a_reconfiguration() {
    let _turn = crate::processes::turn().await;
    let ensemble = Ensemble::start(&[]);
    let options = ConnectOptions::new().auth("digest", "super:secret");
    // This client knows only the third server, which is about to leave.
    let client = soon(options.connect(&ensemble.members[2])).await.unwrap();
    let (config, _, changed) = soon(client.get_config_watched()).await.unwrap();
    let config = String::from_utf8(config.to_vec()).unwrap();
    assert_eq!(config.lines().filter(|line| line.starts_with("server.")).count(), 3);
    let third = config.lines().find(|line| line.starts_with("server.3=")).unwrap();

    let _follower = client.follow_config();
    let none: [&str; 0] = [];
    let (left, _) = soon(client.reconfig(&Reconfig::incremental(none, [3]))).await.unwrap();
    assert!(!String::from_utf8_lossy(&left).contains("server.3="));
    soon(changed).await.unwrap();

    // The client connects to the servers of the new configuration, and keeps its session.
    let session = client.session_id();
    ensemble.stop(2);
    let back = Reconfig::incremental([third], []);
    soon(client.retry_idempotent(|| client.get_config())).await.unwrap();
    let (whole, _) = soon(client.reconfig(&back)).await.unwrap();
    assert!(String::from_utf8_lossy(&whole).contains(third));
    assert_eq!(client.session_id(), session);
    assert!(client.state().is_connected());
    client.close().await.unwrap();
}

#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn a_read_only_session_finds_a_server_that_accepts_writes() {
    let _turn = crate::processes::turn().await;
    // A server that is cut off from its quorum can only create local sessions.
    let local = ["localSessionsEnabled=true", "localSessionsUpgradingEnabled=true"];
    let ensemble = Ensemble::start(&local);
    let list: ConnectString = ensemble.connect_string().parse().unwrap();
    assert_eq!(list.hosts().len(), 3);
    ensemble.stop(1);
    ensemble.stop(2);

    let options = ConnectOptions::new().read_only(true).connect_timeout(GUARD);
    let client = soon(options.connect(&ensemble.connect_string())).await.unwrap();
    assert_eq!(client.state(), State::ConnectedReadOnly);
    soon(client.get_children("/")).await.unwrap();
    let refused = client.create("/written", "", CreateMode::Persistent);
    assert_eq!(soon(refused).await.unwrap_err().kind(), ErrorKind::NotReadOnly);

    let mut states = client.states();
    ensemble.resume(1);
    ensemble.resume(2);
    soon(async { while states.next().await.unwrap().state != State::Connected {} }).await;
    soon(client.create("/written", "", CreateMode::Persistent)).await.unwrap();
    client.close().await.unwrap();
}

/// The client joins the group as soon as a server accepts writes.
#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn a_read_only_client_that_joins_a_group_sends_few_requests() {
    let _turn = crate::processes::turn().await;
    let local = ["localSessionsEnabled=true", "localSessionsUpgradingEnabled=true"];
    let ensemble = Ensemble::start(&local);
    ensemble.stop(1);
    ensemble.stop(2);

    let wire = Wire::tcp();
    let options = ConnectOptions::new().read_only(true).connect_timeout(GUARD);
    let options = options.connector(wire.clone());
    let client = soon(options.connect(&ensemble.connect_string())).await.unwrap();
    assert_eq!(client.state(), State::ConnectedReadOnly);
    let group = Group::new(&client, "/group");
    let joining = spawn(async move { group.join("me", "x").await });
    wire.until(OpCode::Create2, 1).await;
    for _ in 0..1_000 {
        soon(client.exists("/")).await.unwrap();
    }
    let attempts = wire.count(OpCode::Create2);
    assert!(attempts < 5, "{attempts} attempts while 1,000 reads were answered");

    ensemble.resume(1);
    ensemble.resume(2);
    let member = soon(joining).await.unwrap().unwrap();
    let members = soon(Group::new(&client, "/group").members()).await.unwrap();
    assert_eq!(members, BTreeMap::from([("me".to_owned(), b"x".to_vec())]));
    soon(member.leave()).await.unwrap();
    client.close().await.unwrap();
}
