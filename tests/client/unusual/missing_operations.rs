//! Old servers that do not know an operation: what the client sends instead, and which errors it
//! returns.

use futures::future::join_all;
use znode::proto::OpCode;
use znode::{
    AddWatchMode, Client, CreateMode, Created, ErrorKind, EventType, Op, OpResult, Outcome,
    SessionId, State, Version, WatchUpdate,
};

use znode_testing::{InstanceSpec, ServerVersion, TestingServer};

use crate::fixture::{Fixture, disconnect, readmit, reconnect, soon};
use znode_tests::support::{Wire, connect_wired};

const PERSISTENT: CreateMode = CreateMode::Persistent;

/// Connects a client to a server that creates nodes as servers before version 3.5 do.
async fn connect_old(fixture: &Fixture) -> (Client, Wire) {
    let (client, wire) = fixture.connect_wired().await;
    wire.unlearn(OpCode::Create2);
    (client, wire)
}

/// Checks that the metadata which `create` returned is correct, except for the times.
async fn metadata_is_correct(client: &Client, created: &Created) {
    let mut stat = soon(client.exists(&created.path)).await.unwrap().unwrap();
    (stat.ctime, stat.mtime) = (0, 0);
    assert_eq!(created.stat, stat);
}

/// The returned metadata is complete, except for the times.
#[tokio::test]
async fn create_works_on_an_old_server() {
    let fixture = Fixture::start().await;
    let (client, wire) = connect_old(&fixture).await;
    for (path, data, mode) in [
        ("/a", "", PERSISTENT),
        ("/a/b", "some data", CreateMode::PersistentSequential),
        ("/c", "x", CreateMode::Ephemeral),
        ("/a/", "", CreateMode::EphemeralSequential),
    ] {
        let created = soon(client.create(path, data, mode)).await.unwrap();
        assert!(created.path.starts_with(path));
        let owner = if mode.is_ephemeral() { client.session_id() } else { SessionId::NONE };
        assert_eq!(created.stat.ephemeral_owner, owner);
        metadata_is_correct(&client, &created).await;
    }
    // The unknown operation was tried once, which cost one connection.
    assert_eq!((wire.count(OpCode::Create2), wire.count(OpCode::Create)), (1, 4));
    assert_eq!(wire.handshakes().len(), 2);
}

/// In the same session, the client then sends the older request at once.
#[tokio::test]
async fn an_old_server_gets_an_unknown_request_only_once() {
    let fixture = Fixture::start().await;
    let (client, wire) = connect_old(&fixture).await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    reconnect(&client, &wire).await;
    soon(client.create("/b", "", PERSISTENT)).await.unwrap();
    assert_eq!((wire.count(OpCode::Create2), wire.count(OpCode::Create)), (1, 2));
}

/// The client sends the create twice, because the server does not know the first request.
#[tokio::test]
async fn no_request_overtakes_a_create_on_an_old_server() {
    let fixture = Fixture::start().await;
    let (client, wire) = connect_old(&fixture).await;
    let create = client.create("/a", "", PERSISTENT);
    let behind: Vec<_> = (0..5).map(|_| client.create("/a/n-", "", PERSISTENT)).collect();
    match soon(create).await {
        Ok(created) => metadata_is_correct(&client, &created).await,
        // Apache's server may reset the connection before its reply was read, because more requests
        // were on their way.
        Err(error) => assert_eq!(error.outcome(), Outcome::Unknown),
    }
    for error in soon(join_all(behind)).await {
        let error = error.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionLoss);
    }
    assert!(wire.count(OpCode::Create) <= 1);
    assert_eq!(soon(client.get_children("/")).await.unwrap().len(), wire.count(OpCode::Create));
}

#[tokio::test]
async fn create_returns_the_error_of_an_old_server() {
    let fixture = Fixture::start().await;
    let (client, _wire) = connect_old(&fixture).await;
    let error = soon(client.create("/a/b", "", PERSISTENT)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::NoNode, Outcome::Rejected));
    assert_eq!((error.op(), error.path()), ("create", Some("/a/b")));
}

/// This happens if the reply is lost.
#[tokio::test]
async fn a_create_on_an_old_server_can_have_an_unknown_outcome() {
    let fixture = Fixture::start().await;
    let (client, wire) = connect_old(&fixture).await;
    wire.cut_before_reply(OpCode::Create);
    let error = soon(client.create("/a", "", PERSISTENT)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::ConnectionLoss, Outcome::Unknown));
    assert!(soon(client.exists("/a")).await.unwrap().is_some());
    assert_eq!(wire.count(OpCode::Create), 1);
}

#[tokio::test]
async fn creating_a_container_on_a_server_without_containers_is_an_error() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    wire.unlearn(OpCode::CreateContainer);
    let error = soon(client.create("/a", "", CreateMode::Container)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Unimplemented, Outcome::Rejected));
    assert_eq!(soon(fixture.connect().await.exists("/a")).await.unwrap(), None);
}

#[tokio::test]
async fn add_watch_fails_on_a_server_without_persistent_watches() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    wire.unlearn(OpCode::AddWatch);
    let error = soon(client.add_watch("/a", AddWatchMode::Persistent)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Unimplemented, Outcome::Rejected));
    assert!(error.to_string().contains("ZooKeeper 3.6 or later"), "{error}");
    // The server then closes the connection, but the session continues.
    soon(async { while client.exists("/").await.is_err() {} }).await;
    assert_eq!(client.state(), State::Connected);
}

/// That server does not support persistent watches.
#[tokio::test]
async fn persistent_watchers_end_when_the_client_moves_to_an_old_server() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let modes = [AddWatchMode::Persistent, AddWatchMode::PersistentRecursive];
    let asked = modes.map(|mode| client.add_watch("/a", mode));
    let mut persistent = soon(join_all(asked)).await;
    let (_, _, oneshot) = soon(client.get_data_watched("/a")).await.unwrap();
    disconnect(&client, &wire).await;
    wire.unlearn(OpCode::SetWatches2);
    readmit(&client, &wire).await;
    for watcher in &mut persistent {
        let watcher = watcher.as_mut().unwrap();
        let mut updates = Vec::new();
        while let Some(update) = soon(watcher.recv()).await {
            updates.push(update);
        }
        assert_eq!(updates.last(), Some(&WatchUpdate::Unsupported), "{updates:?}");
    }
    // The refused request also contained the one-shot watch. The client restores that watch with
    // the older request `SetWatches`.
    soon(other.set_data("/a", "x", Version::ANY)).await.unwrap();
    assert_eq!(soon(oneshot).await.unwrap().kind, EventType::NodeDataChanged);
    assert_eq!((wire.count(OpCode::SetWatches2), wire.count(OpCode::SetWatches)), (1, 1));
    assert_eq!(client.state(), State::Connected);
}

/// Our server answers a transaction as Apache ZooKeeper 3.5.10 and 3.6.4 do.
#[tokio::test]
async fn a_multi_can_create_a_container_and_its_child_on_an_older_server() {
    let spec = InstanceSpec::new().answer_as(ServerVersion::V3_6);
    let server = TestingServer::start_with(spec).await.unwrap();
    let client = server.connect().await.unwrap();
    let ops = [Op::create("/a", "", CreateMode::Container), Op::create("/a/b", "x", PERSISTENT)];
    let results = soon(client.multi(ops)).await.unwrap();
    let [OpResult::Created(container), OpResult::Created(child)] = &results[..] else {
        panic!("{results:?}");
    };
    assert_ne!(container.stat.ctime, 0);
    metadata_is_correct(&client, child).await;
}

/// Our server refuses what Apache ZooKeeper 3.4 does not know.
#[tokio::test]
async fn a_multi_can_create_nodes_on_an_old_server() {
    let spec = InstanceSpec::new().answer_as(ServerVersion::V3_4);
    let server = TestingServer::start_with(spec).await.unwrap();
    let client = server.connect().await.unwrap();
    let created = |result: &OpResult| match result {
        OpResult::Created(created) => created.clone(),
        other => panic!("{other:?}"),
    };
    let ops = || {
        [
            Op::create("/a", "some data", PERSISTENT),
            Op::create("/a/n-", "x", CreateMode::EphemeralSequential),
            Op::check("/a", 0),
        ]
    };
    let results = soon(client.multi(ops())).await.unwrap();
    metadata_is_correct(&client, &created(&results[1])).await;
    assert_eq!(created(&results[0]).stat.data_length, 9);
    assert_eq!(created(&results[1]).path, "/a/n-0000000000");
    // The transaction has failed, and the error is that of a transaction.
    let error = soon(client.multi(ops())).await.unwrap_err();
    assert_eq!((error.kind(), error.op_index()), (ErrorKind::NodeExists, Some(0)));
    // `create` and `multi` both know now that the server is old, so no second connection is lost.
    soon(client.create("/b", "", PERSISTENT)).await.unwrap();
    let results = soon(client.multi([Op::create("/c", "", PERSISTENT)])).await.unwrap();
    metadata_is_correct(&client, &created(&results[0])).await;
    // Containers are not replaced by other nodes.
    let error = soon(client.multi([Op::create("/d", "", CreateMode::Container)])).await;
    assert_eq!(error.unwrap_err().kind(), ErrorKind::Marshalling);
    assert_eq!(soon(client.exists("/d")).await.unwrap(), None);
}

/// ClickHouse Keeper may end the session at a request that it does not know.
#[tokio::test]
async fn client_does_not_check_the_watches_of_a_server_that_lacks_newer_operations() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    wire.unlearn(OpCode::Create2);
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();

    let _recursive = soon(client.add_watch("/a", AddWatchMode::PersistentRecursive)).await.unwrap();
    let _plain = soon(client.add_watch("/a", AddWatchMode::Persistent)).await.unwrap();
    soon(client.sync("/")).await.unwrap();
    assert_eq!(wire.count(OpCode::CheckWatches), 0);
}
