//! New servers on the data and the ports of earlier ones.

use std::net::{SocketAddr, TcpListener};

use futures::FutureExt;
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use znode::{Client, CreateMode};
use znode_testing::{ClusterSpec, FaultProxy, InstanceSpec, Role, TestingCluster, TestingServer};
use znode_tests::support::reserved_port;

use super::soon;

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Creates a sequential node, and checks that this many were created before.
async fn create_next(client: &Client, earlier: usize) {
    let created = soon(client.create("/n-", "", CreateMode::PersistentSequential)).await.unwrap();
    assert_eq!(created.path, format!("/n-{earlier:010}").as_str());
}

/// Starts a server, writes to it, and returns it.
async fn used_server(spec: InstanceSpec, earlier: usize) -> TestingServer {
    let server = TestingServer::start_with(spec).await.unwrap();
    create_next(&soon(server.connect()).await.unwrap(), earlier).await;
    server
}

/// Returns the specification of a server with small files, which it loads quickly.
fn with_files(dir: &TempDir) -> InstanceSpec {
    let spec = InstanceSpec::new().data_dir(dir.path()).force_sync(false);
    spec.zoo_cfg("preAllocSize=64").unwrap()
}

/// Returns the specification of a server with files and a fixed port.
fn fixed(dir: &TempDir) -> InstanceSpec {
    with_files(dir).port(reserved_port())
}

#[tokio::test]
async fn server_starts_where_another_one_was_just_dropped() {
    let dir = TempDir::new().unwrap();
    let spec = fixed(&dir);
    for round in 0..10 {
        let spec = if round % 2 == 0 { spec.clone() } else { spec.clone().own_thread() };
        drop(used_server(spec, round).await);
    }
}

#[test]
fn server_starts_where_another_one_has_ended_with_its_runtime() {
    let dir = TempDir::new().unwrap();
    let spec = fixed(&dir);
    for round in 0..10 {
        runtime().block_on(async { drop(used_server(spec.clone(), round).await) });
    }
}

#[test]
fn dropped_server_frees_its_port_and_data_although_its_runtime_does_not_run() {
    let dir = TempDir::new().unwrap();
    let (spec, idle) = (fixed(&dir), runtime());
    drop(idle.block_on(used_server(spec.clone(), 0)));
    runtime().block_on(used_server(spec, 1));
}

#[test]
fn server_restarts_after_its_runtime_has_ended() {
    let dir = TempDir::new().unwrap();
    let server = runtime().block_on(used_server(fixed(&dir), 0));
    runtime().block_on(async {
        server.restart().await.unwrap();
        create_next(&soon(server.connect()).await.unwrap(), 1).await;
    });
}

#[tokio::test]
async fn server_restarts_after_a_stop_that_was_not_awaited_to_its_end() {
    let dir = TempDir::new().unwrap();
    let server = used_server(fixed(&dir), 0).await;
    assert!(server.stop().now_or_never().is_none());
    server.restart().await.unwrap();
    create_next(&soon(server.connect()).await.unwrap(), 1).await;
}

#[tokio::test]
async fn dropped_proxy_frees_its_port_at_once() {
    let server = TestingServer::start().await.unwrap();
    let proxy = FaultProxy::start(server.connect_string()).await.unwrap();
    let address: SocketAddr = proxy.connect_string().parse().unwrap();
    drop(proxy);
    TcpListener::bind(address).unwrap();
}

async fn cluster_in(dir: &TempDir) -> TestingCluster {
    soon(TestingCluster::start_with(ClusterSpec::new(3).each(with_files(dir)))).await.unwrap()
}

/// Checks that each server accepts TCP clients at its address, and shows them all these addresses.
async fn assert_real_addresses(cluster: &TestingCluster) {
    let addresses = cluster.connect_string();
    for address in addresses.split(',') {
        let client = soon(Client::connect(address)).await.unwrap();
        soon(client.sync("/")).await.unwrap();
        let (data, _) = soon(client.get_data("/zookeeper/config")).await.unwrap();
        let text = String::from_utf8_lossy(&data);
        let named = text.lines().filter_map(|line| Some(line.split_once(';')?.1));
        assert_eq!(named.collect::<Vec<_>>().join(","), addresses, "on {address}");
    }
}

async fn stop_all(cluster: &TestingCluster) {
    soon(cluster.await_converged()).await;
    for id in cluster.ids() {
        soon(cluster.stop(id)).await;
    }
}

#[tokio::test]
async fn cluster_starts_on_the_data_of_a_dropped_cluster() {
    let dir = TempDir::new().unwrap();
    for round in 0..3 {
        let cluster = cluster_in(&dir).await;
        create_next(&soon(cluster.connect()).await.unwrap(), round).await;
    }
}

#[tokio::test]
async fn cluster_on_old_data_has_its_real_addresses_also_after_restarts() {
    let dir = TempDir::new().unwrap();
    stop_all(&cluster_in(&dir).await).await;
    let cluster = cluster_in(&dir).await;
    assert_real_addresses(&cluster).await;
    for id in cluster.ids() {
        soon(cluster.kill(id)).await;
    }
    for id in cluster.ids() {
        soon(cluster.restart(id)).await.unwrap();
    }
    soon(cluster.await_converged()).await;
    assert_real_addresses(&cluster).await;
}

#[tokio::test]
async fn cluster_on_old_data_keeps_the_roles_and_corrects_the_address_of_a_server_that_joins() {
    let dir = TempDir::new().unwrap();
    let mut first = cluster_in(&dir).await;
    soon(first.join(Role::Observer)).await.unwrap();
    soon(first.change_role(1, Role::Observer)).await.unwrap();
    stop_all(&first).await;

    let mut second = cluster_in(&dir).await;
    assert_eq!((second.voters(), second.observers()), (vec![2, 3], vec![1, 4]));
    soon(second.join(Role::Observer)).await.unwrap();
    assert_real_addresses(&second).await;
}
