//! Writes whose reply is lost. The client finds out whether they have taken effect, and repeats
//! them if not. If it cannot find out, it reports an unknown outcome.

use znode::__private::proto::replies::{DataReply, PathReply};
use znode::__private::proto::{ErrorCode, OpCode};
use znode::__private::{ClientInternals, read_after_sync};
use znode::{
    Client, ConnectOptions, CreateMode, ErrorKind, Op, Outcome, SessionId, Stat, Version, path,
};

use crate::drop_everywhere::{drop_at_every_await, nothing_protected};
use crate::fixture::{Fixture, disconnect, expire, is_pending, soon};
use crate::script::Script;
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::support::{Wire, spawn};

const PERSISTENT: CreateMode = CreateMode::Persistent;
const EPHEMERAL: CreateMode = CreateMode::Ephemeral;
const MODES: [CreateMode; 4] =
    [PERSISTENT, EPHEMERAL, CreateMode::PersistentSequential, CreateMode::EphemeralSequential];
const CUTS: [fn(&Wire, OpCode); 2] = [Wire::cut_before_reply, Wire::cut_before_arrival];

async fn names(client: &Client) -> Vec<String> {
    soon(client.get_children("/")).await.unwrap()
}

/// The connection breaks before the request arrives, or before the reply does.
#[tokio::test]
async fn create_protected_never_creates_a_node_twice() {
    let fixture = Fixture::start().await;
    for mode in MODES {
        for cut in CUTS {
            let (client, wire) = fixture.connect_wired().await;
            cut(&wire, OpCode::Create2);
            let created = soon(client.create_protected("/job-", "x", mode)).await.unwrap();
            let name = path::name(&created.path);
            assert!(name.starts_with("_c_") && name[40..].starts_with("job-"), "{name}");
            assert_eq!(path::sequence(name).is_some(), mode.is_sequential());
            assert_eq!(names(&client).await, [name]);
            let owner = if mode.is_ephemeral() { client.session_id() } else { SessionId::NONE };
            assert_eq!(created.stat.ephemeral_owner, owner);
            soon(client.delete(&created.path, Version::ANY)).await.unwrap();
        }
    }
}

#[tokio::test]
async fn create_protected_refuses_a_path_without_a_slash() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for path in ["", "job-"] {
        let error = soon(client.create_protected(path, "", EPHEMERAL)).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (ErrorKind::InvalidPath, Some(path)));
    }
    assert!(names(&client).await.is_empty());
}

/// CURATOR-498 and CURATOR-604: clients with equal seeds create equal GUIDs.
#[tokio::test]
async fn create_protected_does_not_return_a_node_of_another_session() {
    let fixture = Fixture::start().await;
    let twin = |wire: &Wire| ConnectOptions::new().seed(7).connector(wire.clone());
    for mode in [EPHEMERAL, CreateMode::EphemeralSequential] {
        let (wire, theirs) = (Wire::tcp(), Wire::tcp());
        let client = fixture.connect_with(twin(&wire)).await;
        let other = fixture.connect_with(twin(&theirs)).await;
        let name = format!("_c_{}-a", other.guid());
        let foreign = soon(other.create(&format!("/{name}"), "", mode)).await.unwrap();
        wire.cut_before_arrival(OpCode::Create2);
        match soon(client.create_protected("/a", "", mode)).await {
            Ok(created) => {
                assert_ne!(created.path, foreign.path);
                assert_eq!(created.stat.ephemeral_owner, client.session_id());
            }
            Err(error) => assert_eq!(error.kind(), ErrorKind::NodeExists),
        }
        soon(client.close()).await.unwrap();
        assert_eq!(names(&other).await, [path::name(&foreign.path)]);
        soon(other.close()).await.unwrap();
    }
}

/// Two clients with the same seed generate the same GUIDs.
#[tokio::test]
async fn create_protected_ignores_a_persistent_node_from_before_the_request() {
    let fixture = Fixture::start().await;
    let twin = |wire: &Wire| ConnectOptions::new().seed(7).connector(wire.clone());
    let wire = Wire::tcp();
    let client = fixture.connect_with(twin(&wire)).await;
    let other = fixture.connect_with(twin(&Wire::tcp())).await;
    let mode = CreateMode::PersistentSequential;
    let older = soon(other.create_protected("/a", "", mode)).await.unwrap();
    soon(client.sync("/")).await.unwrap();
    assert!(soon(client.exists(&older.path)).await.unwrap().is_some());

    wire.cut_before_arrival(OpCode::Create2);
    let created = soon(client.create_protected("/a", "", mode)).await.unwrap();
    assert_ne!(created.path, older.path);
}

#[tokio::test]
async fn create_protected_has_an_unknown_outcome_if_the_session_ends_meanwhile() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_short().await;
    wire.cut_before_reply(OpCode::Create2);
    wire.refuse();
    let error = soon(client.create_protected("/a", "", PERSISTENT)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::SessionExpired, Outcome::Unknown));
    assert_eq!(error.op(), "create");
    assert!(error.path().unwrap().starts_with("/_c_"));
}

/// The reply is lost, and the client cannot read the node any more.
#[tokio::test]
async fn a_write_has_an_unknown_outcome_if_its_session_ends() {
    let fixture = Fixture::ignoring_stalls().await;
    let other = fixture.connect().await;
    soon(other.create("/w", "", PERSISTENT)).await.unwrap();
    let stat = soon(other.create("/a", "", PERSISTENT)).await.unwrap().stat;
    for op in [OpCode::Create2, OpCode::SetData, OpCode::Multi, OpCode::Delete] {
        let (client, wire) = fixture.connect_short().await;
        wire.cut_before_reply(op);
        wire.refuse();
        let error = match op {
            OpCode::Create2 => soon(client.create_proven("/e", "", EPHEMERAL)).await.unwrap_err(),
            OpCode::SetData => soon(client.set_data_proven("/a", "", &stat)).await.unwrap_err(),
            OpCode::Multi => soon(client.multi_proven([], "/w")).await.unwrap_err(),
            _ => soon(client.delete_guaranteed("/a")).await.unwrap_err(),
        };
        assert_eq!((error.kind(), error.outcome()), (ErrorKind::SessionExpired, Outcome::Unknown));
        assert!(error.op() != "sync" && error.path().unwrap().len() > 1, "{error}");
    }
}

#[tokio::test]
async fn create_protected_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    for mode in [CreateMode::EphemeralSequential, PERSISTENT] {
        let ops = [OpCode::Create2, OpCode::GetChildren, OpCode::Exists];
        let make = |client: Client| async move { client.create_protected("/n-", "", mode).await };
        drop_at_every_await(&fixture, &ops, make, async |other, output| {
            if let Some(created) = output {
                let path = created.unwrap().path;
                soon(other.delete(&path, Version::ANY)).await.unwrap();
            }
            nothing_protected(other, "/").await;
        })
        .await;
    }
}

/// If a server accepts only shorter requests than the client sends, it closes the connection each
/// time, which looks like a lost reply.
#[tokio::test]
async fn a_request_that_breaks_the_connection_is_not_repeated_forever() {
    let spec = InstanceSpec::new().frame_len_max(16 << 10);
    let server = TestingServer::start_with(spec).await.unwrap();
    let client = server.connect().await.unwrap();
    let big = vec![b'x'; 32 << 10];
    let lost = [
        soon(client.create_proven("/big", &big, PERSISTENT)).await.map(drop),
        soon(client.create_proven("/big", &big, EPHEMERAL)).await.map(drop),
        soon(client.multi_proven([Op::create("/big", &big, PERSISTENT)], "/")).await.map(drop),
    ];
    soon(client.create("/big", "small", PERSISTENT)).await.unwrap();
    let (_, read) = soon(client.get_data("/big")).await.unwrap();
    let written = soon(client.set_data_proven("/big", &big, &read)).await.map(drop);
    for result in lost.into_iter().chain([written]) {
        let error = result.unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (ErrorKind::ConnectionLoss, Outcome::Unknown));
    }
    assert_eq!(&soon(client.get_data("/big")).await.unwrap().0[..], b"small");
    assert!(names(&client).await.iter().all(|name| ["big", "zookeeper"].contains(&&**name)));
}

#[tokio::test]
async fn create_proven_recognises_its_ephemeral_node_by_the_owner() {
    let fixture = Fixture::start().await;
    for cut in CUTS {
        let (client, wire) = fixture.connect_wired().await;
        cut(&wire, OpCode::Create2);
        let created = soon(client.create_proven("/a", "x", EPHEMERAL)).await.unwrap();
        assert_eq!(created.stat.ephemeral_owner, client.session_id());
        // A node that existed before was not created by this call, even if the same session owns
        // it.
        cut(&wire, OpCode::Create2);
        let error = soon(client.create_proven("/a", "x", EPHEMERAL)).await.unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (ErrorKind::NodeExists, Outcome::Rejected));
        soon(client.close()).await.unwrap();
    }
}

/// So the outcome is unknown if the reply is lost.
#[tokio::test]
async fn create_proven_cannot_recognise_its_own_persistent_node() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    wire.cut_before_arrival(OpCode::Create2);
    assert_eq!(soon(client.create_proven("/a", "x", PERSISTENT)).await.unwrap().path, "/a");
    wire.cut_before_reply(OpCode::Create2);
    let error = soon(client.create_proven("/b", "x", PERSISTENT)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::ConnectionLoss, Outcome::Unknown));
    let mode = CreateMode::PersistentSequential;
    let error = soon(client.create_proven("/c", "x", mode)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::BadArguments, Outcome::NotSent));
}

/// The node can show whether the write has taken effect.
#[tokio::test]
async fn set_data_proven_reads_the_node_after_a_lost_reply() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let read = soon(client.create("/a", "0", PERSISTENT)).await.unwrap().stat;
    // The node has not changed, so the write is repeated.
    wire.cut_before_arrival(OpCode::SetData);
    let read = soon(client.set_data_proven("/a", "1", &read)).await.unwrap();
    assert_eq!(read.version, Version(1));
    // The node has the data of this write, but another client may have written the same.
    wire.cut_before_reply(OpCode::SetData);
    let error = soon(client.set_data_proven("/a", "2", &read)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::ConnectionLoss, Outcome::Unknown));
    // The node has other data, so another client has written it.
    let (_, read) = soon(client.get_data("/a")).await.unwrap();
    soon(other.set_data("/a", "theirs", read.version)).await.unwrap();
    wire.cut_before_reply(OpCode::SetData);
    let error = soon(client.set_data_proven("/a", "3", &read)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::BadVersion, Outcome::Rejected));
    // The node has the data of this write, but it was written before the call.
    let (_, read) = soon(client.get_data("/a")).await.unwrap();
    soon(other.set_data("/a", "4", read.version)).await.unwrap();
    soon(client.sync("/")).await.unwrap();
    soon(client.exists("/")).await.unwrap();
    wire.cut_before_reply(OpCode::SetData);
    let error = soon(client.set_data_proven("/a", "4", &read)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::BadVersion, Outcome::Rejected));
}

#[tokio::test]
async fn set_data_proven_has_an_unknown_outcome_if_the_node_was_recreated() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let read = soon(client.create("/a", "0", PERSISTENT)).await.unwrap().stat;
    soon(client.delete("/a", Version::ANY)).await.unwrap();
    soon(client.create("/a", "0", PERSISTENT)).await.unwrap();
    wire.cut_before_arrival(OpCode::SetData);
    let error = soon(client.set_data_proven("/a", "1", &read)).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown);
}

/// A node's version is -1 once after an overflow. In a request, -1 means any version.
#[tokio::test]
async fn set_data_proven_is_conditional_at_version_minus_one() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mut read = soon(client.create("/a", "theirs", PERSISTENT)).await.unwrap().stat;
    read.version = Version(-1);

    let error = soon(client.set_data_proven("/a", "ours", &read)).await.unwrap_err();

    assert_eq!(error.kind(), ErrorKind::BadVersion);
    assert_eq!(soon(client.get_data("/a")).await.unwrap().0, "theirs");
}

#[tokio::test]
async fn multi_proven_takes_effect_once_although_the_connection_breaks() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    soon(other.create("/a", "0", PERSISTENT)).await.unwrap();
    soon(other.create("/w", "", PERSISTENT)).await.unwrap();
    for (version, cut) in (0..).zip(CUTS) {
        let (client, wire) = fixture.connect_wired().await;
        cut(&wire, OpCode::Multi);
        let ops = [Op::set_data("/a", "same", Version::ANY)];
        let zxid = soon(client.multi_proven(ops, "/w")).await.unwrap();
        let stat = soon(client.exists("/a")).await.unwrap().unwrap();
        assert_eq!((stat.version, stat.mzxid), (Version(version + 1), zxid));
        nothing_protected(&other, "/w").await;
    }
    let error = soon(other.multi_proven([], "/none")).await.unwrap_err();
    assert_eq!((error.kind(), error.op_index()), (ErrorKind::NoNode, Some(0)));
    let error = soon(other.multi_proven([Op::check("/a", 9)], "/w")).await.unwrap_err();
    assert_eq!((error.kind(), error.op_index()), (ErrorKind::BadVersion, Some(0)));
}

#[tokio::test]
async fn multi_proven_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/w", "", PERSISTENT)).await.unwrap();
    let make = |client: Client| async move {
        client.multi_proven([Op::create("/a", "", PERSISTENT)], "/w").await
    };
    drop_at_every_await(&fixture, &[OpCode::Multi, OpCode::Exists], make, async |other, output| {
        let is_complete = output.is_some();
        if let Some(done) = output {
            done.unwrap();
        }
        nothing_protected(other, "/w").await;
        let deleted = soon(other.delete("/a", Version::ANY)).await;
        assert!(deleted.is_ok() || !is_complete);
    })
    .await;
}

#[tokio::test]
async fn delete_guaranteed_is_completed_even_if_its_future_is_dropped() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    for cut in CUTS {
        for is_dropped in [false, true] {
            soon(other.create("/a", "", PERSISTENT)).await.unwrap();
            let (_, node_deleted) = soon(other.exists_watched("/a")).await.unwrap();
            let (client, wire) = fixture.connect_wired().await;
            soon(client.exists("/a")).await.unwrap().unwrap();
            cut(&wire, OpCode::Delete);
            let deleted = client.delete_guaranteed("/a");
            // The deletion keeps the session open until it is done.
            drop(client);
            if is_dropped {
                drop(deleted);
            } else {
                soon(deleted).await.unwrap();
            }
            soon(node_deleted).await.unwrap();
            wire.until(OpCode::CloseSession, 1).await;
        }
    }
}

#[tokio::test]
async fn delete_guaranteed_spares_a_node_that_was_recreated_after_its_reply_was_lost() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    let (client, wire) = fixture.connect_wired().await;
    for mode in [PERSISTENT, EPHEMERAL] {
        soon(client.create("/a", "old", mode)).await.unwrap();
        wire.cut_before_reply(OpCode::Delete);
        let recreation = wire.before(OpCode::Sync, 1, async || {
            soon(other.create("/a", "new", mode)).await.unwrap();
        });

        let (deleted, ()) = tokio::join!(soon(client.delete_guaranteed("/a")), recreation);
        assert_eq!(soon(other.get_data("/a")).await.unwrap().0, "new");
        let error = deleted.unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (ErrorKind::NodeExists, Outcome::Unknown));
        soon(other.delete("/a", Version::ANY)).await.unwrap();
    }
}

/// The client has no reply that is as new as the node.
#[tokio::test]
async fn delete_guaranteed_deletes_an_own_ephemeral_node_whose_creation_had_no_reply() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    wire.cut_before_reply(OpCode::Create2);
    soon(client.create("/a", "", EPHEMERAL)).await.unwrap_err();

    wire.cut_before_arrival(OpCode::Delete);
    soon(client.delete_guaranteed("/a")).await.unwrap();
    assert_eq!(soon(client.exists("/a")).await.unwrap(), None);
}

#[tokio::test]
async fn delete_guaranteed_deletes_the_node_of_a_create_that_was_not_awaited() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    for cut in CUTS {
        for op in [OpCode::Create2, OpCode::Multi, OpCode::Delete] {
            let (client, wire) = fixture.connect_wired().await;
            cut(&wire, op);
            if op == OpCode::Multi {
                drop(client.multi([Op::create("/a", "", PERSISTENT)]));
            } else {
                drop(client.create("/a", "", PERSISTENT));
            }

            // The create may not have arrived.
            if let Err(error) = soon(client.delete_guaranteed("/a")).await {
                assert_eq!(error.kind(), ErrorKind::NoNode, "{op:?}");
            }
            soon(other.sync("/")).await.unwrap();
            assert_eq!(soon(other.exists("/a")).await.unwrap(), None, "{op:?}");
        }
    }
}

#[tokio::test]
async fn delete_guaranteed_behind_a_create_keeps_its_place_and_spares_a_successor() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    let (client, wire) = fixture.connect_wired().await;
    let first = client.create("/a", "first", PERSISTENT);
    let deleted = client.delete_guaranteed("/a");
    let second = client.create("/a", "second", PERSISTENT);
    soon(async { tokio::try_join!(first, deleted, second) }).await.unwrap();
    assert_eq!(soon(client.get_data("/a")).await.unwrap().0, "second");

    wire.cut_before_reply(OpCode::Delete);
    let recreation = wire.before(OpCode::Sync, 1, async || {
        soon(other.create("/b", "new", PERSISTENT)).await.unwrap();
    });
    drop(client.create("/b", "old", PERSISTENT));
    let (deleted, ()) = tokio::join!(soon(client.delete_guaranteed("/b")), recreation);
    assert_eq!(deleted.unwrap_err().kind(), ErrorKind::NodeExists);
    assert_eq!(soon(other.get_data("/b")).await.unwrap().0, "new");
}

/// If too many requests are waiting, the deletion waits as well, and does not fail.
#[tokio::test]
async fn delete_guaranteed_waits_if_the_request_queue_is_full() {
    let fixture = Fixture::start().await;
    let wire = Wire::tcp();
    let options = ConnectOptions::new().waiting_max(1).connector(wire.clone());
    let client = fixture.connect_with(options).await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    disconnect(&client, &wire).await;
    let waiting = client.get_data("/a");
    let refused = soon(client.get_data("/a")).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Overloaded);
    let mut deleted = Box::pin(client.delete_guaranteed("/a"));
    assert!(is_pending(&mut deleted));
    wire.admit();
    soon(waiting).await.unwrap();
    soon(deleted).await.unwrap();
    assert_eq!(soon(client.exists("/a")).await.unwrap(), None);
}

#[tokio::test]
async fn delete_guaranteed_is_not_repeated_after_a_permanent_error() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_short().await;
    let error = soon(client.delete_guaranteed("/a")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoNode);
    let error = soon(client.delete_guaranteed("a")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidPath);
    expire(&client, &wire).await;
    let error = soon(client.delete_guaranteed("/a")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::SessionExpired);
}

#[tokio::test]
async fn concurrent_updates_of_one_node_lose_no_change() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/n", "0", PERSISTENT)).await.unwrap();
    let mut tasks = Vec::new();
    for _ in 0..6 {
        let client = fixture.connect().await;
        tasks.push(spawn(async move {
            for _ in 0..10 {
                let next = |data: &bytes::Bytes| {
                    let n: u32 = std::str::from_utf8(data).unwrap().parse().unwrap();
                    (n + 1).to_string()
                };
                client.update("/n", next).await.unwrap();
            }
        }));
    }
    for task in tasks {
        soon(task).await.unwrap();
    }
    let (data, stat) = soon(client.get_data("/n")).await.unwrap();
    assert_eq!((&data[..], stat.version), (&b"60"[..], Version(60)));
    let error = soon(client.update("/none", bytes::Bytes::clone)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoNode);
}

#[tokio::test]
async fn updates_and_proven_writes_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/n", "0", PERSISTENT)).await.unwrap();
    let ops = [OpCode::SetData, OpCode::GetData];
    let make = |client: Client| async move { client.update("/n", |_| "x").await };
    drop_at_every_await(&fixture, &ops, make, async |_, output| {
        if let Some(Err(error)) = output {
            assert_eq!(error.outcome(), Outcome::Unknown);
        }
    })
    .await;
    let make = |client: Client| async move { client.create_or_set("/n", "x", PERSISTENT).await };
    drop_at_every_await(&fixture, &[OpCode::SetData], make, async |_, _| {}).await;
    let make = |client: Client| async move { client.create_proven("/e", "x", EPHEMERAL).await };
    drop_at_every_await(&fixture, &[OpCode::Create2, OpCode::Exists], make, async |_, _| {}).await;
    let make = |client: Client| async move {
        let (_, read) = client.retry_idempotent(|| client.get_data("/n")).await?;
        client.set_data_proven("/n", "x", &read).await
    };
    drop_at_every_await(&fixture, &ops, make, async |_, _| {}).await;
}

/// Without the `sync`, a follower may not have the write whose reply was lost.
#[tokio::test(start_paused = true)]
async fn read_behind_a_throttled_sync_is_repeated() {
    let (client, mut peer, _script) = Script::connected().await;
    let reply = |data| DataReply { data: Some(data), stat: Stat::default() };
    spawn(async move {
        let xid = peer.expect(OpCode::Sync).await.xid;
        peer.answer(xid, 5, ErrorCode::ThrottledOp).await;
        let xid = peer.expect(OpCode::GetData).await.xid;
        peer.answer_with(xid, 5, &reply(b"old")).await;

        let xid = peer.expect(OpCode::Sync).await.xid;
        peer.answer_with(xid, 6, &PathReply { path: "/a".into() }).await;
        let xid = peer.expect(OpCode::GetData).await.xid;
        peer.answer_with(xid, 6, &reply(b"new")).await;
    });

    let (data, _) = soon(read_after_sync(&client, "/a", || client.get_data("/a"))).await.unwrap();
    assert_eq!(data, "new");
}
