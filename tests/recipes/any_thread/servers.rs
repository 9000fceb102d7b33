//! Servers, clusters and proxies in tests without a tokio runtime.

use std::io::{Read, Write};
use std::net::TcpStream;

use futures::executor::block_on;
use znode::{Client, CreateMode, Outcome, Parents};
use znode_testing::{ClusterSpec, FaultProxy, TestingCluster, TestingServer};

use super::{on_plain_thread, runtime, start};

/// Asks a server for its state with a blocking socket.
fn state_of(server: &TestingServer) -> String {
    let mut stream = TcpStream::connect(server.connect_string()).unwrap();
    stream.write_all(b"srvr").unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).unwrap();
    reply
}

#[test]
fn server_answers_a_blocking_client_also_after_a_restart_in_a_short_runtime() {
    on_plain_thread(|| {
        let server = start();
        assert!(state_of(&server).contains("Mode: standalone"));
        runtime().block_on(server.restart()).unwrap();
        assert!(state_of(&server).contains("Mode: standalone"));
    });
}

#[test]
fn cluster_elects_a_new_leader_without_a_runtime() {
    on_plain_thread(|| {
        let cluster = block_on(TestingCluster::start(3)).unwrap();
        let client = block_on(cluster.connect()).unwrap();
        let first = block_on(cluster.leader());
        block_on(cluster.kill(first));
        block_on(client.ensure_path("/after", Parents::Persistent)).unwrap();
        block_on(cluster.restart(first)).unwrap();
        block_on(cluster.await_converged());
        assert!(block_on(cluster.server(first).node("/after")).is_some());
        assert!(state_of(cluster.server(block_on(cluster.leader()))).contains("Mode: leader"));
    });
}

#[test]
#[should_panic(expected = "in vain")]
fn wait_limit_of_a_cluster_applies_without_a_runtime() {
    on_plain_thread(|| {
        let spec = ClusterSpec::new(1).wait_limit(std::time::Duration::from_secs(2));
        let cluster = block_on(TestingCluster::start_with(spec)).unwrap();
        block_on(cluster.kill(1));
        block_on(cluster.leader());
    });
}

#[test]
fn proxy_loses_a_reply_without_a_runtime() {
    on_plain_thread(|| {
        let server = start();
        let proxy = block_on(FaultProxy::start(server.connect_string())).unwrap();
        let client = block_on(Client::connect(&proxy.connect_string())).unwrap();
        proxy.lose_next_reply();
        let error = block_on(client.create("/job", "", CreateMode::Persistent)).unwrap_err();
        assert_eq!(error.outcome(), Outcome::Unknown);
    });
}
