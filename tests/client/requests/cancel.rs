//! Drops the future of every client operation at each of its awaits: with a good connection, and
//! with a connection that breaks before the request or its reply arrives. No watch is left, and the
//! next call works. Operations that consist of several requests have such tests in their own files.

use futures::StreamExt;
use futures::future::LocalBoxFuture;
use znode::proto::OpCode;
use znode::{
    Acl, AddWatchMode, Client, ConnectOptions, CreateMode, Error, Op, ReadOp, State, Supervisor,
    Version, WatcherType,
};

use crate::drop_everywhere::drop_at_every_await;
use crate::fixture::{Fixture, reach, settle, soon};
use znode_tests::support::{Wire, drop_at};

/// An operation code, and a call that sends a request with it.
type Verb = (OpCode, fn(Client) -> LocalBoxFuture<'static, Result<(), Error>>);

macro_rules! verbs {
    ($($op:ident => |$client:ident| $call:expr,)*) => {
        &[$((OpCode::$op, |$client| Box::pin(async move { $call.await.map(drop) })),)*]
    };
}

const READS: &[Verb] = verbs! {
    Exists => |client| client.exists("/node"),
    Exists => |client| client.exists_watched("/node"),
    Exists => |client| client.exists_watched("/none"),
    GetData => |client| client.get_data("/node"),
    GetData => |client| client.get_data_watched("/node"),
    GetChildren => |client| client.get_children("/node"),
    GetChildren2 => |client| client.get_children_with_stat("/node"),
    GetChildren2 => |client| client.get_children_watched("/node"),
    GetAllChildrenNumber => |client| client.get_all_children_number("/"),
    GetEphemerals => |client| client.get_ephemerals("/"),
    GetAcl => |client| client.get_acl("/node"),
    WhoAmI => |client| client.who_am_i(),
    Sync => |client| client.sync("/"),
    MultiRead => |client| client.multi_read([ReadOp::get_data("/node")]),
    AddWatch => |client| client.add_watch("/node", AddWatchMode::Persistent),
    AddWatch => |client| client.add_watch("/", AddWatchMode::PersistentRecursive),
};

const WRITES: &[Verb] = verbs! {
    Create2 => |client| client.create("/made", "", CreateMode::Persistent),
    Create2 => |client| client.create("/made", "", CreateMode::Ephemeral),
    CreateContainer => |client| client.create("/made", "", CreateMode::Container),
    Delete => |client| client.delete("/node", Version::ANY),
    SetData => |client| client.set_data("/node", "x", Version::ANY),
    SetAcl => |client| client.set_acl("/node", &[Acl::open()], Version::ANY),
    Multi => |client| client.multi([Op::create("/made", "", CreateMode::Persistent)]),
    Auth => |client| client.add_auth("digest", "user:password"),
};

/// Creates `/node`, which the calls use, if it is missing, and deletes `/made` if a call has
/// created it.
async fn restore(other: &Client) {
    for (path, wanted) in [("/node", true), ("/made", false)] {
        match (soon(other.exists(path)).await.unwrap(), wanted) {
            (None, true) => {
                soon(other.create(path, "", CreateMode::Persistent)).await.unwrap();
            }
            (Some(_), false) => soon(other.delete(path, Version::ANY)).await.unwrap(),
            _ => {}
        }
    }
}

async fn drop_calls(verbs: &[Verb]) {
    let fixture = Fixture::start().await;
    restore(&fixture.connect().await).await;
    for (op, verb) in verbs {
        drop_at_every_await(&fixture, &[*op], verb, async |other, _| restore(other).await).await;
    }
}

#[tokio::test]
async fn dropping_the_future_of_a_read_removes_its_watch() {
    drop_calls(READS).await;
}

#[tokio::test]
async fn dropping_the_future_of_a_write_does_not_break_the_session() {
    drop_calls(WRITES).await;
}

#[tokio::test]
async fn a_watch_is_removed_if_its_future_is_dropped() {
    let fixture = Fixture::start().await;
    restore(&fixture.connect().await).await;
    let make = |client: Client| async move {
        let (_, _, changed) = client.get_data_watched("/node").await?;
        let mut updates = client.add_watch("/node", AddWatchMode::Persistent).await?;
        let written = client.set_data("/node", "x", Version::ANY);
        let _ = updates.recv().await;
        // The event is certain to arrive only after a successful write.
        written.await?;
        changed.await?;
        updates.remove().await
    };
    let ops = [OpCode::GetData, OpCode::AddWatch, OpCode::SetData, OpCode::RemoveWatches];
    drop_at_every_await(&fixture, &ops, make, async |_, _| {}).await;
}

#[tokio::test]
async fn remove_watches_is_completed_even_if_its_future_is_dropped() {
    let fixture = Fixture::start().await;
    restore(&fixture.connect().await).await;
    let make = |client: Client| async move {
        let (_, _, changed) = client.get_data_watched("/node").await?;
        client.remove_watches("/node", WatcherType::Data).await?;
        changed.await.map(drop)
    };
    let ops = [OpCode::GetData, OpCode::RemoveWatches];
    drop_at_every_await(&fixture, &ops, make, async |_, _| {}).await;
}

#[tokio::test]
async fn dropping_the_future_of_connect_closes_its_session() {
    let fixture = Fixture::start().await;
    for pending in 1.. {
        let wire = Wire::tcp();
        let options = ConnectOptions::new().connector(wire.clone()).auth("digest", "user:password");
        match soon(drop_at(pending, fixture.try_connect(options))).await {
            Some(connected) => {
                soon(connected.unwrap().close()).await.unwrap();
                assert!(pending > 1, "nothing was dropped");
                break;
            }
            // A session that was opened is closed again. If none was opened yet, none will be.
            None if !wire.handshakes().is_empty() => {
                soon(wire.until(OpCode::CloseSession, 1)).await;
            }
            None => {}
        }
    }
}

#[tokio::test]
async fn close_is_completed_even_if_its_future_is_dropped() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mut states = client.states();
    assert!(drop_at(1, client.close()).await.is_none());
    reach(&mut states, State::Closed).await;
}

#[tokio::test]
async fn detach_is_completed_even_if_its_future_is_dropped() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let mut states = client.states();
    assert!(drop_at(1, client.detach()).await.is_none());
    reach(&mut states, State::Closed).await;
    assert_eq!(wire.count(OpCode::CloseSession), 0);
}

#[tokio::test]
async fn dropping_the_future_of_recv_loses_no_event() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let mut updates = soon(client.add_watch("/a", AddWatchMode::Persistent)).await.unwrap();
    let mut states = client.states();
    reach(&mut states, State::Connected).await;
    for _ in 0..10 {
        assert!(drop_at(1, updates.recv()).await.is_none());
        assert!(drop_at(1, states.next()).await.is_none());
        soon(other.create("/a", "", CreateMode::Persistent)).await.unwrap();
        soon(other.delete("/a", Version::ANY)).await.unwrap();
        assert!(soon(updates.recv()).await.is_some());
        assert!(soon(updates.recv()).await.is_some());
    }
    settle(&client).await;
}

/// The supervisor is dropped while it connects.
#[tokio::test]
async fn dropping_a_supervisor_closes_its_session() {
    let fixture = Fixture::start().await;
    for pending in 1.. {
        let wire = Wire::tcp();
        let options = ConnectOptions::new().connector(wire.clone());
        let list = fixture.connect_string();
        match soon(drop_at(pending, Supervisor::connect(options, &list))).await {
            Some(supervisor) => {
                let supervisor = supervisor.unwrap();
                assert!(drop_at(1, supervisor.close()).await.is_none());
                soon(supervisor.close()).await.unwrap();
                assert_eq!(supervisor.client().state(), State::Closed);
                break;
            }
            None if !wire.handshakes().is_empty() => {
                soon(wire.until(OpCode::CloseSession, 1)).await;
            }
            None => {}
        }
    }
}
