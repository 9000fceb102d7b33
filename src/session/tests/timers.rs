//! Tests of pings, of silent connections, and of when a session counts as lost.

use super::*;

#[test]
fn an_idle_session_pings_after_a_third_of_its_timeout() {
    let mut pair = Pair::connected();
    pair.wait(T / 3 - Duration::from_millis(1));
    assert!(pair.inbox.is_empty());
    pair.wait(Duration::from_millis(1));
    assert_eq!(pair.requests(), [(-2, OpCode::Ping)]);
    pair.reply(-2, 0, ErrorCode::Ok);
    pair.wait(T / 3);
    assert_eq!(pair.requests(), [(-2, OpCode::Ping)]);
}

#[test]
fn client_leaves_a_silent_server_after_two_thirds_of_the_timeout() {
    let mut pair = Pair::connected();
    pair.wait(T * 2 / 3 - Duration::from_millis(1));
    assert!(pair.log().is_empty());
    pair.wait(Duration::from_millis(1));
    assert_eq!(pair.log(), ["disconnect", "state Suspect", "connect zk:1"]);
    pair.wait(T / 3 - Duration::from_millis(1));
    assert_eq!(pair.session.ending(), None);
    pair.wait(Duration::from_millis(1));
    assert_eq!(pair.session.ending(), Some(Ending::Expired));
    assert_eq!(pair.session.next_deadline(), Moment::NEVER);
}

/// Only the newest request with a reply counts, and not the time at which its reply arrived.
#[test]
fn session_timeout_starts_when_a_request_is_sent() {
    let mut pair = Pair::connected();
    pair.wait(Duration::from_secs(1));
    pair.submit(OpCode::GetData, "a");
    pair.wait(Duration::from_secs(4));
    pair.reply(1, 1, ErrorCode::Ok);
    pair.step(Input::Broken);
    pair.log();
    // Sent at 1 s and replied to at 5 s: lost at 10 s.
    pair.wait(Duration::from_secs(5) - Duration::from_millis(1));
    assert!(!pair.log().contains(&"state Expired".to_owned()));
    pair.wait(Duration::from_millis(1));
    assert!(pair.log().contains(&"state Expired".to_owned()));
}

/// Tests a session with several slow replies. Replies arrive in order, including those to pings, so
/// a ping behind a large reply has to wait for it.
#[test]
fn session_survives_while_a_long_reply_arrives() {
    let mut pair = Pair::connected();
    for who in ["a", "b", "c"] {
        pair.submit(OpCode::GetData, who);
    }
    pair.requests();
    for (seconds, xid) in [(5, 1), (5, 2), (5, 3)] {
        pair.wait(Duration::from_secs(seconds));
        let pings = pair.requests();
        assert!(!pings.is_empty() && pings.iter().all(|(_, op)| *op == OpCode::Ping), "{pings:?}");
        pair.reply(xid, 1, ErrorCode::Ok);
    }
    assert_eq!(pair.log(), ["a Ok", "b Ok", "c Ok"]);
    // The link breaks before a ping gets its reply: there is as much time as after any silence.
    pair.step(Input::Broken);
    assert_eq!(pair.log(), ["state Suspect", "connect zk:1"]);
    pair.wait(T / 3 - Duration::from_millis(1));
    assert_eq!(pair.session.ending(), None);
    pair.wait(Duration::from_millis(1));
    assert_eq!(pair.session.ending(), Some(Ending::Expired));
}

/// Tests a reply that waits unread while the process is paused: the server has sent it long ago.
#[test]
fn unread_reply_does_not_save_an_expired_session() {
    let mut pair = Pair::connected();
    pair.submit(OpCode::GetData, "a");
    pair.now += T;
    pair.reply(1, 1, ErrorCode::Ok);
    assert_eq!(pair.log(), ["a Ok", "disconnect", "state Expired"]);
}

/// Tests a pause during which the client could not send pings, and the server had nothing to send.
#[test]
fn connection_survives_a_pause_of_the_process() {
    let mut pair = Pair::connected();
    pair.now += T * 8 / 9;
    pair.step(Input::RanLate);
    pair.submit(OpCode::SetData, "a");
    assert_eq!(pair.requests(), [(-2, OpCode::Ping), (1, OpCode::SetData)]);
    pair.reply(-2, 0, ErrorCode::Ok);
    pair.reply(1, 1, ErrorCode::Ok);
    assert_eq!(pair.log(), ["a Ok"]);
}

#[test]
fn client_leaves_a_server_that_is_silent_after_a_pause_of_the_process() {
    let (mut pair, second) = (Pair::connected(), Duration::from_secs(1));
    pair.now += T - 2 * second;
    pair.step(Input::RanLate);
    pair.wait(second - Duration::from_millis(1));
    assert!(pair.log().is_empty());
    pair.wait(Duration::from_millis(1));
    assert_eq!(pair.log(), ["disconnect", "state Suspect", "connect zk:1"]);
    pair.wait(second);
    assert_eq!(pair.session.ending(), Some(Ending::Expired));
}

/// A proxy between client and server may close connections that are idle for some seconds.
#[test]
fn client_reconnects_at_once_if_its_idle_connections_are_closed() {
    let mut pair = Pair::connected();
    for _ in 0..10 {
        pair.wait(Duration::from_secs(2));
        pair.step(Input::Broken);
        assert_eq!(pair.log(), ["state Suspect", "connect zk:1"]);
        pair.shake_hands(7);
        assert_eq!(pair.log(), ["state Connected"]);
    }
}

/// Committed writes and handshakes prolong the validity.
#[test]
fn reads_do_not_prolong_the_validity_of_a_session() {
    let after = |seconds: u64| Moment::START + Duration::from_secs(seconds);
    let mut pair = Pair::connected();
    assert_eq!(pair.session.valid_until(), Moment::START + T);
    pair.wait(Duration::from_secs(2));
    pair.submit(OpCode::GetData, "read");
    pair.reply(1, 1, ErrorCode::Ok);
    pair.wait(Duration::from_secs(2));
    for (xid, op, error) in [
        (2, OpCode::SetData, ErrorCode::Ok),
        (3, OpCode::SetData, ErrorCode::NoNode),
        (4, OpCode::Sync, ErrorCode::Ok),
    ] {
        pair.submit(op, "first or refused");
        pair.reply(xid, 1, error);
        assert_eq!(pair.session.valid_until(), Moment::START + T);
    }
    pair.submit(OpCode::Delete, "second");
    pair.reply(5, 2, ErrorCode::Ok);
    assert_eq!(pair.session.valid_until(), after(2) + T, "from when the read was sent");
    pair.wait(Duration::from_secs(1));
    pair.step(Input::Broken);
    pair.wait(Duration::ZERO);
    pair.shake_hands(7);
    assert_eq!(pair.session.valid_until(), after(2) + T);
    pair.wait(Duration::from_secs(1));
    pair.submit(OpCode::Create, "behind the handshake");
    pair.reply(6, 3, ErrorCode::Ok);
    assert_eq!(pair.session.valid_until(), after(5) + T);
}

/// Tests the reply that Apache's server gives if the leader has just ended the session.
#[test]
fn refused_transaction_does_not_prolong_the_validity_of_a_session() {
    let mut pair = Pair::connected();
    let mut reply = |xid, first_result: i32| {
        pair.wait(Duration::from_secs(2));
        pair.submit(OpCode::Multi, "transaction");
        pair.receive(|out| {
            out.put(&ReplyHeader { xid: Xid(xid), zxid: Zxid(1), error: ErrorCode::Ok });
            out.put(&first_result);
        });
        pair.session.valid_until()
    };
    let refused = -1;
    for xid in 1..=3 {
        assert_eq!(reply(xid, refused), Moment::START + T);
    }
    let check = OpCode::Check.code();
    reply(4, check);
    assert!(reply(5, check) > Moment::START + T);
}

#[test]
fn read_only_server_cannot_prove_that_a_session_is_valid() {
    let mut pair = Pair::new(Config { read_only: true, ..config() });
    pair.step(Input::Connected);
    pair.greet_as(7, 9000, true);
    assert!(pair.log().contains(&"state ConnectedReadOnly".to_owned()));
    assert_eq!(pair.session.valid_until(), Moment::START);
}

/// Tests a request after the process was paused, before the session has learnt the current time.
#[test]
fn no_request_is_sent_after_the_session_has_expired() {
    let mut pair = Pair::connected();
    pair.now += T;
    pair.submit(OpCode::SetData, "late");
    assert!(pair.requests().is_empty());
    let expired = "late failed unsent Ended(Expired)".to_owned();
    assert_eq!(pair.log(), ["disconnect".to_owned(), "state Expired".to_owned(), expired]);
}

#[test]
fn session_with_a_timeout_of_a_minute_pings_every_ten_seconds() {
    let mut pair = Pair::new(Config { session_timeout: Duration::from_secs(60), ..config() });
    pair.step(Input::Connected);
    pair.inbox.clear();
    pair.greet(7, 60_000);
    pair.wait(Duration::from_secs(10) - Duration::from_millis(1));
    assert!(pair.requests().is_empty());
    pair.wait(Duration::from_millis(1));
    assert_eq!(pair.requests(), [(-2, OpCode::Ping)]);
}

#[test]
fn client_requests_the_configured_session_timeout_from_each_server() {
    let mut pair = Pair::new(config());
    for granted_ms in [3000, 9000] {
        pair.step(Input::Connected);
        let frame = pair.inbox.pop().unwrap();
        let request: ConnectRequest<'_> = Decoder::new(&frame).read().unwrap();
        assert_eq!(Duration::from_millis(request.timeout_ms.try_into().unwrap()), T);
        pair.greet(7, granted_ms);
        pair.step(Input::Broken);
        pair.wait(Duration::from_millis(100));
        pair.inbox.clear();
    }
}

#[test]
fn refused_heartbeat_ends_the_connection() {
    let mut pair = Pair::connected();
    pair.wait(T / 3);
    assert_eq!(pair.requests(), [(-2, OpCode::Ping)]);
    pair.reply(-2, 5, ErrorCode::SessionMoved);
    assert_eq!(pair.log(), ["disconnect", "state Suspect", "connect zk:1"]);
}
