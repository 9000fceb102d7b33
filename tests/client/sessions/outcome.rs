//! What a client knows about a request whose reply is lost.

use futures::future::join_all;
use znode::proto::OpCode;
use znode::{ConnectOptions, CreateMode, ErrorKind, Op, Outcome};

use crate::fixture::{Fixture, disconnect, expire, reach, reconnect, settle, soon};
use znode_tests::support::Wire;

const PERSISTENT: CreateMode = CreateMode::Persistent;

/// The outcome of the write is unknown.
#[tokio::test]
async fn a_write_is_not_repeated_if_its_reply_is_lost() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    wire.cut_before_reply(OpCode::Create2);
    let error = soon(client.create("/a", "", PERSISTENT)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionLoss);
    assert_eq!(error.outcome(), Outcome::Unknown);
    assert_eq!((error.op(), error.path()), ("create", Some("/a")));
    assert!(!error.is_session_over());
    // This write has taken effect.
    assert!(soon(client.exists("/a")).await.unwrap().is_some());
    assert_eq!(wire.count(OpCode::Create2), 1);
}

#[tokio::test]
async fn a_write_that_never_arrived_has_an_unknown_outcome() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    wire.cut_before_arrival(OpCode::Create2);
    let error = soon(client.create("/a", "", PERSISTENT)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionLoss);
    assert_eq!(error.outcome(), Outcome::Unknown);
    // This write has not taken effect.
    assert_eq!(soon(client.exists("/a")).await.unwrap(), None);
    assert_eq!(wire.count(OpCode::Create2), 0);
}

#[tokio::test]
async fn no_kind_of_write_is_repeated_after_a_lost_reply() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    wire.cut_before_reply(OpCode::SetData);
    let error = soon(client.set_data("/a", "x", 0)).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown);
    wire.cut_before_reply(OpCode::SetAcl);
    let error = soon(client.set_acl("/a", &[znode::Acl::open()], 0)).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown);
    wire.cut_before_reply(OpCode::Multi);
    let error = soon(client.multi([Op::set_data("/a", "y", 1)])).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown);
    let stat = soon(client.exists("/a")).await.unwrap().unwrap();
    assert_eq!((stat.version.0, stat.aversion.0), (2, 1));
    wire.cut_before_reply(OpCode::Delete);
    let error = soon(client.delete("/a", 2)).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown);
    assert_eq!(soon(client.exists("/a")).await.unwrap(), None);
    for op in [OpCode::SetData, OpCode::SetAcl, OpCode::Multi, OpCode::Delete] {
        assert_eq!(wire.count(op), 1, "{op:?}");
    }
}

#[tokio::test]
async fn a_read_whose_reply_is_lost_returns_an_error() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    wire.cut_before_reply(OpCode::GetData);
    let error = soon(client.get_data("/")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionLoss);
    assert_eq!((error.op(), error.path()), ("get_data", Some("/")));
    assert_eq!(wire.count(OpCode::GetData), 1);
    soon(client.get_data("/")).await.unwrap();
}

/// This also holds if the connection breaks soon after.
#[tokio::test]
async fn a_request_that_returns_ok_has_taken_effect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/p", "", PERSISTENT)).await.unwrap();
    wire.cut_before_arrival(OpCode::Delete);
    let before: Vec<_> =
        (0..20).map(|_| client.create("/p/n-", "", CreateMode::PersistentSequential)).collect();
    let cut = client.delete("/p", -1);
    let after: Vec<_> =
        (0..20).map(|_| client.create("/p/n-", "", CreateMode::PersistentSequential)).collect();
    let error = soon(cut).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown);
    let before = soon(join_all(before)).await;
    let after = soon(join_all(after)).await;
    // Successful requests have taken effect. The others have an unknown outcome, or were not sent.
    settle(&client).await;
    let created = soon(client.get_children("/p")).await.unwrap();
    let known = before.iter().chain(&after).filter(|reply| reply.is_ok());
    assert!(created.len() >= known.count());
    for reply in before.iter().chain(&after) {
        match reply {
            Ok(node) => {
                let name = node.path["/p/".len()..].to_owned();
                assert!(created.contains(&name));
            }
            Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionLoss),
        }
    }
}

#[tokio::test]
async fn unanswered_requests_have_an_unknown_outcome_when_the_connection_breaks() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    wire.hold_replies();
    let writes: Vec<_> = (0..10).map(|i| client.set_data("/", "x", i)).collect();
    wire.until(OpCode::SetData, 10).await;
    wire.cut();
    wire.resume();
    for error in soon(join_all(writes)).await {
        let error = error.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionLoss);
        assert_eq!(error.outcome(), Outcome::Unknown);
    }
    soon(client.get_data("/")).await.unwrap();
    assert_eq!(wire.count(OpCode::SetData), 10);
}

#[tokio::test]
async fn queued_requests_fail_as_not_sent_when_the_session_ends() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_short().await;
    disconnect(&client, &wire).await;
    let queued: Vec<_> = (0..5).map(|_| client.create("/a", "", PERSISTENT)).collect();
    let watch = client.exists_watched("/b");
    for error in soon(join_all(queued)).await {
        let error = error.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::SessionExpired);
        assert_eq!(error.outcome(), Outcome::NotSent);
        assert_eq!((error.op(), error.path()), ("create", Some("/a")));
        assert!(error.is_session_over());
    }
    let error = soon(watch).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::SessionExpired);
    assert_eq!(wire.count(OpCode::Create2), 0);
}

#[tokio::test]
async fn a_request_in_flight_has_an_unknown_outcome_when_the_session_ends() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_short().await;
    let mut states = client.states();
    wire.hold_replies();
    wire.refuse();
    let write = client.create("/a", "", PERSISTENT);
    wire.until(OpCode::Create2, 1).await;
    let error = soon(write).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown);
    reach(&mut states, znode::State::Expired).await;
    let other = fixture.connect().await;
    assert!(soon(other.exists("/a")).await.unwrap().is_some());
}

#[tokio::test]
async fn nothing_is_sent_after_the_end_of_the_session() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_short().await;
    expire(&client, &wire).await;
    wire.admit();
    let (sent, attempts) = (wire.requests(), wire.attempts());
    let error = soon(client.create("/a", "", PERSISTENT)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::SessionExpired);
    assert_eq!(error.outcome(), Outcome::NotSent);
    assert_eq!((wire.requests(), wire.attempts()), (sent, attempts));
}

#[tokio::test]
async fn a_refused_write_has_not_taken_effect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    reconnect(&client, &wire).await;
    let error = soon(client.set_data("/", "x", 7)).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Rejected);
}

/// These requests are queued because of `in_flight_max`. If they were sent on the next connection,
/// they could take effect without the requests before them.
#[tokio::test]
async fn queued_requests_fail_if_the_connection_breaks() {
    let fixture = Fixture::start().await;
    let wire = Wire::tcp();
    let options = ConnectOptions::new().connector(wire.clone()).in_flight_max(2);
    let client = fixture.connect_with(options).await;
    wire.hold_replies();
    let mut writes: Vec<_> = (0..10).map(|i| client.set_data("/", "x", i)).collect();
    wire.until(OpCode::SetData, 2).await;
    wire.cut();
    wire.resume();
    let waiting = writes.split_off(2);
    for (writes, outcome) in [(writes, Outcome::Unknown), (waiting, Outcome::NotSent)] {
        for error in soon(join_all(writes)).await {
            let error = error.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ConnectionLoss);
            assert_eq!(error.outcome(), outcome);
        }
    }
    settle(&client).await;
    assert_eq!(wire.count(OpCode::SetData), 2);
}

#[tokio::test]
async fn requests_beyond_the_in_flight_limit_are_sent_in_order() {
    let fixture = Fixture::start().await;
    let options = ConnectOptions::new().in_flight_max(3);
    let client = fixture.connect_with(options).await;
    let writes: Vec<_> = (0..100).map(|i| client.set_data("/", "x", i)).collect();
    for stat in soon(join_all(writes)).await {
        stat.unwrap();
    }
}
