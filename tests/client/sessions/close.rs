//! Closing a session, and handing it over to another client.

use futures::StreamExt;
use futures::future::join_all;
use znode::__private::proto::{ConnectResponse, ErrorCode, JutePut, OpCode};
use znode::{
    AddWatchMode, ConnectOptions, CreateMode, ErrorKind, EventType, Outcome, SessionId, State,
    Supervisor,
};

use crate::fixture::{Fixture, disconnect, expire, is_pending, reach, soon};
use crate::script::{Script, TIMEOUT_MS};
use znode_tests::support::{Wire, spawn};

#[tokio::test]
async fn ephemeral_nodes_are_deleted_before_close_returns() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    for i in 0..10 {
        soon(client.create(&format!("/e{i}"), "", CreateMode::Ephemeral)).await.unwrap();
    }
    soon(client.create("/p", "", CreateMode::Persistent)).await.unwrap();
    soon(other.sync("/")).await.unwrap();
    let (_, watch) = soon(other.exists_watched("/e3")).await.unwrap();
    soon(client.close()).await.unwrap();
    assert_eq!(soon(other.get_children("/")).await.unwrap(), ["p"]);
    assert_eq!(soon(watch).await.unwrap().kind, EventType::NodeDeleted);
}

#[tokio::test]
async fn all_operations_fail_after_close() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.close()).await.unwrap();
    let sent = wire.requests();
    let errors = [
        soon(client.create("/a", "", CreateMode::Persistent)).await.err(),
        soon(client.get_data("/")).await.err(),
        soon(client.multi([znode::Op::check("/", 0)])).await.err(),
        soon(client.add_watch("/", AddWatchMode::Persistent)).await.err(),
        soon(client.who_am_i()).await.err(),
    ];
    for error in errors {
        let error = error.unwrap();
        assert_eq!(error.kind(), ErrorKind::Closed, "{error}");
        assert_eq!(error.outcome(), Outcome::NotSent, "{error}");
        assert!(error.is_session_over(), "{error}");
    }
    assert_eq!(client.state(), State::Closed);
    assert_eq!((wire.requests(), wire.attempts()), (sent, 1));
}

#[tokio::test]
async fn close_can_be_called_more_than_once() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let (first, second) = (client.close(), client.close());
    soon(first).await.unwrap();
    soon(second).await.unwrap();
    soon(client.clone().close()).await.unwrap();
    assert_eq!(wire.count(OpCode::CloseSession), 1);
}

/// Apache's servers send the first code to a client without a required login, and the second one
/// while they have no quorum. They keep the session.
#[tokio::test(start_paused = true)]
async fn refused_close_is_an_error_with_the_reason() {
    for code in [ErrorCode::SessionClosedRequireSaslAuth, ErrorCode::NotReadOnly] {
        let (client, mut peer, _script) = Script::connected().await;
        let closing = client.close();
        let request = peer.expect(OpCode::CloseSession).await;
        peer.answer(request.xid, 0, code).await;
        let error = soon(closing).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionLoss);
        assert!(error.to_string().contains(&code.to_string()), "{error}");
        assert_eq!(client.state(), State::Closed);
        assert!(soon(client.close()).await.is_err(), "the session still exists");
    }
}

#[tokio::test(start_paused = true)]
async fn refused_close_of_a_supervisor_is_an_error() {
    let (options, mut script) = Script::new();
    let connecting = spawn(Supervisor::connect(options, "script:1"));
    let mut peer = script.accept().await;
    peer.greet(7).await;
    let supervisor = soon(connecting).await.unwrap().unwrap();

    let closing = spawn(async move { supervisor.close().await });
    let request = peer.expect(OpCode::CloseSession).await;
    peer.answer(request.xid, 0, ErrorCode::SessionClosedRequireSaslAuth).await;
    assert_eq!(soon(closing).await.unwrap().unwrap_err().kind(), ErrorKind::ConnectionLoss);
}

#[tokio::test(start_paused = true)]
async fn close_succeeds_if_the_server_replies_that_the_session_has_expired() {
    let (client, mut peer, _script) = Script::connected().await;
    let closing = client.close();
    let request = peer.expect(OpCode::CloseSession).await;
    peer.answer(request.xid, 0, ErrorCode::SessionExpired).await;
    soon(closing).await.unwrap();
}

/// The other servers do not learn of that close, and keep the session's nodes.
#[tokio::test(start_paused = true)]
async fn read_only_server_cannot_confirm_the_close_of_a_session_of_the_quorum() {
    let (options, script) = Script::new();
    let (client, mut peer, mut script) =
        script.connected_with(options.read_only(true), "script:1").await;
    peer.hang_up().await;
    let mut peer = script.accept().await;
    peer.hello().await;
    let response = ConnectResponse {
        protocol_version: 0,
        timeout_ms: TIMEOUT_MS,
        session_id: SessionId(7),
        password: Some(&[7; 16]),
        read_only: Some(true),
    };
    peer.send(|out| out.put(&response)).await;
    reach(&mut client.states(), State::ConnectedReadOnly).await;

    let closing = client.close();
    let request = peer.expect(OpCode::CloseSession).await;
    peer.answer(request.xid, 0, ErrorCode::Ok).await;
    assert_eq!(soon(closing).await.unwrap_err().kind(), ErrorKind::ConnectionLoss);
}

/// Clones with another chroot are closed, too.
#[tokio::test]
async fn close_closes_all_clones_of_the_client() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let (clone, view) = (client.clone(), client.with_chroot("/app").unwrap());
    soon(view.close()).await.unwrap();
    for handle in [client, clone, view] {
        assert_eq!(handle.state(), State::Closed);
        let error = soon(handle.exists("/")).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Closed);
    }
}

#[tokio::test]
async fn streams_and_watchers_end_when_the_client_is_closed() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let (states, events) = (client.states(), client.events());
    let (_, watch) = soon(client.exists_watched("/a")).await.unwrap();
    let mut updates = soon(client.add_watch("/a", AddWatchMode::Persistent)).await.unwrap();
    soon(client.close()).await.unwrap();
    let states: Vec<State> = soon(states.map(|change| change.state).collect()).await;
    assert_eq!(states, [State::Connected, State::Closed]);
    soon(events.collect::<Vec<_>>()).await;
    assert_eq!(soon(watch).await.unwrap_err().kind(), ErrorKind::Closed);
    while soon(updates.next()).await.is_some() {}
}

#[tokio::test]
async fn close_takes_effect_after_all_earlier_requests() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let writes: Vec<_> =
        (0..100).map(|_| client.create("/n-", "", CreateMode::PersistentSequential)).collect();
    let close = client.close();
    let after = client.create("/after", "", CreateMode::Persistent);
    for created in soon(join_all(writes)).await {
        created.unwrap();
    }
    soon(close).await.unwrap();
    let error = soon(after).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Closed);
    let other = fixture.connect().await;
    assert_eq!(soon(other.exists("/after")).await.unwrap(), None);
}

#[tokio::test]
async fn close_takes_effect_even_if_it_is_not_awaited() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    soon(client.create("/e", "", CreateMode::Ephemeral)).await.unwrap();
    soon(other.sync("/")).await.unwrap();
    let (_, watch) = soon(other.exists_watched("/e")).await.unwrap();
    drop(client.close());
    assert_eq!(soon(watch).await.unwrap().kind, EventType::NodeDeleted);
}

#[tokio::test]
async fn close_returns_even_if_no_server_can_be_reached() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_short().await;
    disconnect(&client, &wire).await;
    let queued = client.create("/a", "", CreateMode::Persistent);
    // The server may not have received the request. What matters here is that the call returns, and
    // that the client stays closed.
    let _result = soon(client.close()).await;
    assert!(client.state().is_terminal());
    let error = soon(queued).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::NotSent);
    assert!(error.is_session_over());
}

#[tokio::test]
async fn an_expired_client_stays_expired_after_close() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_short().await;
    expire(&client, &wire).await;
    let _over = soon(client.close()).await;
    assert_eq!(client.state(), State::Expired);
}

#[tokio::test]
async fn a_detached_session_can_be_resumed_with_its_ticket() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let session = client.session_id();
    soon(client.create("/e", "x", CreateMode::Ephemeral)).await.unwrap();
    let ticket = soon(client.detach()).await.unwrap();
    let resumed = fixture.connect_with(ConnectOptions::new().resume(ticket)).await;
    assert_eq!(resumed.session_id(), session);
    let (data, stat) = soon(resumed.get_data("/e")).await.unwrap();
    assert_eq!((&data[..], stat.ephemeral_owner), (&b"x"[..], session));
    assert_eq!(soon(resumed.get_ephemerals("/")).await.unwrap(), ["/e"]);
    soon(resumed.close()).await.unwrap();
    let other = fixture.connect().await;
    assert_eq!(soon(other.exists("/e")).await.unwrap(), None);
}

#[tokio::test]
async fn detach_ends_the_client_but_not_its_session() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let states = client.states();
    soon(client.create("/e", "", CreateMode::Ephemeral)).await.unwrap();
    let pending = client.set_data("/e", "x", 0);
    let _ticket = soon(client.detach()).await.unwrap();
    // Requests that were pending have been answered, successfully or not.
    let _reply = soon(pending).await;
    let error = soon(client.get_data("/e")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Closed);
    assert!(client.state().is_terminal());
    soon(states.collect::<Vec<_>>()).await;
    assert_eq!(wire.count(OpCode::CloseSession), 0);
    soon(other.sync("/")).await.unwrap();
    assert!(soon(other.exists("/e")).await.unwrap().is_some());
}

#[tokio::test]
async fn a_resumed_session_sends_its_id_in_the_handshake() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.set_data("/", "x", -1)).await.unwrap();
    let (session, seen) = (client.session_id(), client.last_zxid());
    let ticket = soon(client.detach()).await.unwrap();
    let wire = Wire::tcp();
    let options = ConnectOptions::new().connector(wire.clone()).resume(ticket);
    let resumed = fixture.connect_with(options).await;
    assert_eq!(resumed.session_id(), session);
    let handshake = wire.handshakes()[0];
    assert_eq!(handshake.session, session);
    assert!(handshake.last_zxid <= seen);
}

#[tokio::test]
async fn a_session_is_closed_when_the_last_clone_of_its_client_is_dropped() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    soon(client.create("/e", "", CreateMode::Ephemeral)).await.unwrap();
    soon(other.sync("/")).await.unwrap();
    let (_, mut watch) = soon(other.exists_watched("/e")).await.unwrap();
    let view = client.with_chroot("/app").unwrap();
    drop(client.clone());
    drop(client);
    soon(view.exists("/")).await.unwrap();
    soon(other.sync("/")).await.unwrap();
    assert!(is_pending(&mut watch));
    drop(view);
    assert_eq!(soon(watch).await.unwrap().kind, EventType::NodeDeleted);
}

#[tokio::test]
async fn a_watcher_keeps_its_session_open() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let (_, watch) = soon(client.exists_watched("/a")).await.unwrap();
    drop(client);
    soon(other.create("/a", "", CreateMode::Persistent)).await.unwrap();
    assert_eq!(soon(watch).await.unwrap().kind, EventType::NodeCreated);
}

#[tokio::test]
async fn a_session_is_closed_if_the_future_of_connect_is_dropped() {
    let fixture = Fixture::start().await;
    let wire = Wire::tcp();
    wire.hold_replies();
    let options = ConnectOptions::new().connector(wire.clone());
    let list = fixture.connect_string();
    let connect = spawn(async move { options.connect(&list).await });
    wire.until_handshakes(1).await;
    connect.abort();
    assert!(soon(connect).await.unwrap_err().is_cancelled());
    wire.resume();
    wire.until(OpCode::CloseSession, 1).await;
}

#[tokio::test]
async fn close_ends_the_session_even_if_its_reply_is_lost() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/e", "", CreateMode::Ephemeral)).await.unwrap();
    wire.cut_before_reply(OpCode::CloseSession);
    let _result = soon(client.close()).await;
    assert_eq!(client.state(), State::Closed);
    let other = fixture.connect().await;
    assert_eq!(soon(other.exists("/e")).await.unwrap(), None);
    assert_eq!(wire.attempts(), 1);
}

/// The task of a session ends with the runtime in which it was spawned. No call may wait for it
/// after that.
#[test]
fn operations_fail_after_the_runtime_of_the_client_has_ended() {
    let runtime = || tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    // The server has its own runtime, and the client's runtime polls no task while it stops.
    // Otherwise the session could notice a lost connection before it ends.
    let (servers, second) = (runtime(), runtime());
    let first = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let fixture = servers.block_on(Fixture::start());
    let (client, queued, _wire) = first.block_on(async {
        let (client, wire) = fixture.connect_wired().await;
        wire.hold_replies();
        let queued = client.get_data("/a");
        // If the task had not taken the request yet, the client would rightly report that it was
        // not sent.
        wire.until(OpCode::GetData, 1).await;
        (client, queued, wire)
    });
    drop(first);
    second.block_on(async {
        let error = soon(queued).await.unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (ErrorKind::Closed, Outcome::Unknown));
        let error = soon(client.get_data("/a")).await.unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (ErrorKind::Closed, Outcome::NotSent));
        assert_eq!(client.state(), State::Closed);
    });
}
