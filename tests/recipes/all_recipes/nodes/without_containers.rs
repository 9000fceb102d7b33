//! Recipes at new paths, on servers that do not know container nodes. Missing parents become
//! persistent nodes, and the client loses at most one connection for each unknown operation.

use std::ops::ControlFlow;

use znode::proto::OpCode;
use znode::{Client, ConnectOptions, CreateMode, Parents, Supervisor};
use znode_recipes::{ColdStandby, LeaderLatch, Mutex, TwoPhaseCommit};
use znode_testing::{InstanceSpec, ServerVersion, TestingServer};
use znode_tests::catalogue::USES;

use crate::fixture::{Wire, soon};

/// How a server responds to an operation that it does not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Refusal {
    /// Like ZooKeeper before 3.5: it replies `Unimplemented`, and then closes the connection.
    Unimplemented,
    /// It closes the connection without a reply.
    Close,
    /// Like the oldest ClickHouse Keeper: it closes the connection, and the session ends with it.
    EndSession,
}

const REFUSALS: [Refusal; 3] = [Refusal::Unimplemented, Refusal::Close, Refusal::EndSession];

async fn start(refusal: Refusal) -> (TestingServer, Wire) {
    let version = match refusal {
        Refusal::Unimplemented => ServerVersion::V3_4,
        Refusal::Close | Refusal::EndSession => ServerVersion::V3_9,
    };
    let wire = Wire::tcp();
    if refusal != Refusal::Unimplemented {
        wire.close_at(OpCode::CreateContainer);
    }
    if refusal == Refusal::EndSession {
        wire.bind_sessions();
        wire.close_at(OpCode::Create2);
        wire.close_at(OpCode::RemoveWatches);
    }
    let server = TestingServer::start_with(InstanceSpec::new().answer_as(version)).await;
    (server.unwrap(), wire)
}

async fn connect(server: &TestingServer, wire: &Wire) -> Client {
    let options = ConnectOptions::new().connector(wire.clone());
    soon(options.connect(&server.connect_string())).await.unwrap()
}

async fn is_container(server: &TestingServer, path: &str) -> bool {
    server.node(path).await.expect("the node exists").is_container
}

/// Drops a watcher whose watch exists on the server, and waits until the client has reacted.
async fn drop_watcher(client: &Client) {
    drop(soon(client.exists_watched("/")).await.unwrap());
    soon(client.retry_idempotent(|| client.sync("/"))).await.unwrap();
}

/// Without container nodes, the parents of lock nodes are persistent nodes.
#[tokio::test]
async fn locks_and_elections_work_on_a_server_without_container_nodes() {
    for refusal in REFUSALS {
        let (server, wire) = start(refusal).await;
        let client = connect(&server, &wire).await;
        let session = client.session_id();
        let guard = soon(Mutex::new(&client, "/locks/eu/one").lock()).await.unwrap();
        assert!(!is_container(&server, "/locks/eu/one").await, "{refusal:?}");
        soon(guard.release()).await.unwrap();
        let leader = soon(LeaderLatch::new(&client, "/leaders/eu/one").lead()).await.unwrap();
        assert!(!is_container(&server, "/leaders/eu/one").await, "{refusal:?}");
        soon(leader.release()).await.unwrap();
        assert_eq!(client.session_id(), session);
        // For each operation that the server does not know, the client loses one connection, and
        // not another one later.
        drop_watcher(&client).await;
        let connections = wire.handshakes().len();
        soon(client.ensure_path("/further/new/path", Parents::Container)).await.unwrap();
        drop_watcher(&client).await;
        assert_eq!(wire.handshakes().len(), connections, "{refusal:?}");
        assert!(connections <= 5, "{refusal:?}: {connections} connections");
    }
}

#[tokio::test]
async fn every_recipe_works_on_a_server_without_container_nodes() {
    for refusal in REFUSALS {
        let (server, wire) = start(refusal).await;
        for recipe in USES.iter().filter(|recipe| recipe.since == 4) {
            let client = connect(&server, &wire).await;
            let done = soon(recipe.run_below(&client, "/all")).await;
            done.unwrap_or_else(|error| panic!("{recipe}, {refusal:?}: {error}"));
            soon(client.delete_all("/all")).await.unwrap();
        }
    }
}

/// Without container nodes, the node of a transaction is a persistent node.
#[tokio::test]
async fn transactions_and_standbys_work_on_a_server_without_container_nodes() {
    for refusal in REFUSALS {
        let (server, wire) = start(refusal).await;
        let client = connect(&server, &wire).await;
        let orders = TwoPhaseCommit::new(&client, "/transactions/orders");
        let proposal = soon(orders.propose("4711", ["stock"], "")).await.unwrap();
        assert!(!is_container(&server, "/transactions/orders/4711").await, "{refusal:?}");
        soon(proposal.abort()).await.unwrap();
        if refusal == Refusal::Unimplemented {
            continue; // a server that old does not know the watch of a standby either
        }
        let client = connect(&server, &wire).await;
        soon(client.ensure_path("/jobs/mail", Parents::Persistent)).await.unwrap();
        let standby = ColdStandby::new(&client, "/jobs");
        let path = soon(standby.run(async |shift| ControlFlow::Break(shift.path().to_owned())));
        assert_eq!(path.await.unwrap(), "/jobs/mail", "{refusal:?}");
    }
}

#[tokio::test]
async fn supervised_client_keeps_its_session_on_a_server_without_container_nodes() {
    let (server, wire) = start(Refusal::EndSession).await;
    let options = ConnectOptions::new().connector(wire.clone());
    let servers = server.connect_string();
    let supervisor = soon(Supervisor::connect(options, &servers)).await.unwrap();
    let client = supervisor.client();
    soon(client.ensure_path("/services/mail", Parents::Container)).await.unwrap();
    assert!(!is_container(&server, "/services/mail").await);
    assert_eq!((supervisor.generation(), wire.handshakes().len()), (0, 1));
}

#[tokio::test]
async fn one_request_detects_whether_the_server_supports_containers() {
    for (version, mode) in [
        (ServerVersion::V3_4, CreateMode::Persistent),
        (ServerVersion::V3_5, CreateMode::Container),
    ] {
        let spec = InstanceSpec::new().answer_as(version);
        let server = TestingServer::start_with(spec).await.unwrap();
        let (wire, nodes) = (Wire::tcp(), server.znode_count().await);
        let client = connect(&server, &wire).await.with_chroot("/none").unwrap();
        for _ in 0..2 {
            assert_eq!(soon(client.container_mode()).await.unwrap(), mode);
        }
        assert_eq!((wire.requests(), wire.handshakes().len()), (1, 1));
        assert_eq!(server.znode_count().await, nodes);
    }
}
