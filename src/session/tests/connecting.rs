//! Tests of the first connection of a session, and of the handshake on later ones.

use super::*;

#[test]
fn connect_request_of_a_new_session_has_the_session_id_zero() {
    let mut pair = Pair::new(config());
    assert_eq!(pair.log(), ["connect zk:1"]);
    pair.step(Input::Connected);
    let frame = pair.inbox.remove(0);
    let request: ConnectRequest<'_> = Decoder::new(&frame).read().unwrap();
    assert_eq!((request.session_id, request.timeout_ms), (SessionId::NONE, 9000));
    pair.greet(7, 6000);
    assert_eq!(pair.log(), ["state Connected"]);
    assert_eq!(pair.session.next_deadline(), pair.now + Duration::from_secs(2));
}

/// Then the client sends the requests in their original order.
#[test]
fn requests_wait_until_the_handshake_is_complete() {
    let mut pair = Pair::new(config());
    pair.submit(OpCode::GetData, "a");
    pair.submit(OpCode::SetData, "b");
    assert!(pair.inbox.is_empty());
    pair.shake_hands(7);
    assert_eq!(pair.requests(), [(1, OpCode::GetData), (2, OpCode::SetData)]);
}

#[test]
fn attempt_to_connect_ends_at_the_connect_timeout() {
    let mut pair = Pair::new(config());
    pair.submit(OpCode::GetData, "a");
    pair.step(Input::Broken);
    pair.wait(Duration::from_secs(5));
    let log = pair.log();
    assert_eq!(log.last().unwrap(), "a failed unsent Ended(ConnectTimeout)");
    assert!(log.contains(&"state Closed".to_owned()));
}

/// Tests one address behind which there may be several servers, such as that of a load balancer.
#[test]
fn silent_attempt_to_reconnect_leaves_time_for_another_one() {
    let mut pair = Pair::connected();
    pair.step(Input::Broken);
    assert_eq!(pair.log(), ["state Suspect", "connect zk:1"]);
    pair.step(Input::Connected);
    pair.wait(T / 2);
    assert_eq!(pair.log(), ["disconnect"]);
    pair.wait(Duration::from_millis(20));
    assert_eq!(pair.log(), ["connect zk:1"]);
    pair.shake_hands(7);
    assert_eq!(pair.log(), ["state Connected"]);
}

#[test]
fn closed_handshake_counts_as_silence_only_if_it_was_slow() {
    for (millis, is_silence) in [(100, false), (2000, true)] {
        let mut pair = Pair::connected();
        pair.step(Input::Broken);
        pair.step(Input::Connected);
        pair.wait(Duration::from_millis(millis));
        pair.step(Input::Broken);
        assert_eq!(pair.session.last_silence() > Moment::START, is_silence, "{millis} ms");
    }
}

/// The session timeout is often longer than the connect timeout.
#[test]
fn silent_server_does_not_use_up_the_connect_timeout() {
    let session_timeout = Duration::from_secs(30);
    let mut pair = Pair::new(Config { hosts: ring(1..3), session_timeout, ..config() });
    let first = pair.session.host().clone();
    pair.log();
    pair.wait(Duration::from_millis(2500));
    assert_eq!(pair.log().len(), 2, "the client leaves the first server and tries the next one");
    assert_ne!(*pair.session.host(), first);
    pair.shake_hands(7);
    assert_eq!(pair.log(), ["state Connected"]);
}

#[test]
fn silent_server_does_not_use_up_the_connect_timeout_of_a_very_long_session() {
    let session_timeout = Duration::from_secs(300);
    let connect_timeout = Duration::from_secs(10);
    let mut pair =
        Pair::new(Config { hosts: ring(1..4), session_timeout, connect_timeout, ..config() });
    let first = pair.session.host().clone();
    pair.step(Input::Connected);
    pair.wait(Duration::from_secs(7));
    assert_ne!(*pair.session.host(), first);
}

/// The servers close each new connection before the handshake.
#[test]
fn backoff_limits_the_number_of_reconnects() {
    let mut pair = Pair::new(Config { connect_timeout: Duration::from_secs(60), ..config() });
    let mut attempts = 0;
    while pair.now < Moment::START + Duration::from_secs(10) {
        attempts += pair.log().iter().filter(|word| word.starts_with("connect")).count();
        pair.step(Input::Connected);
        pair.step(Input::Broken);
        pair.now = pair.now.max(pair.session.next_deadline());
        pair.step(Input::Tick);
    }
    assert!((10..30).contains(&attempts), "{attempts} attempts in 10 s");
}

/// Returns a session whose connection has broken, and the jitter before the client reconnects.
fn in_jitter() -> (Pair, Duration) {
    let (mut pair, delay) = (Pair::connected(), Duration::from_millis(70));
    pair.step(Input::ReconnectAfter(delay));
    pair.step(Input::Broken);
    (pair, delay)
}

#[test]
fn idle_client_reconnects_after_its_jitter() {
    let (mut pair, delay) = in_jitter();
    pair.wait(delay - Duration::from_millis(1));
    assert_eq!(pair.log(), ["state Suspect"]);
    pair.wait(Duration::from_millis(1));
    assert_eq!(pair.log(), ["connect zk:1"]);
}

#[test]
fn new_request_makes_the_client_reconnect_immediately() {
    let (mut pair, _) = in_jitter();
    pair.submit(OpCode::GetData, "a");
    assert_eq!(pair.log(), ["state Suspect", "connect zk:1"]);
}

#[test]
fn closing_the_session_makes_the_client_reconnect_immediately() {
    let (mut pair, _) = in_jitter();
    pair.submit(OpCode::CloseSession, "close");
    assert_eq!(pair.log(), ["state Suspect", "connect zk:1"]);
    pair.step(Input::Connected);
    pair.greet(7, 9000);
    assert_eq!(pair.requests().last().unwrap().1, OpCode::CloseSession);

    let (mut pair, _) = in_jitter();
    pair.submit(OpCode::CloseSession, "close");
    pair.log();
    pair.step(Input::Broken);
    assert_eq!(
        pair.log(),
        ["disconnect", "state Closed", "close failed unsent Ended(LeftToExpire)"],
        "there must be one attempt"
    );
}

#[test]
fn next_server_is_tried_immediately_after_a_failure() {
    let mut pair = Pair::new(Config { hosts: ring(1..3), ..config() });
    pair.log();
    pair.step(Input::ReconnectAfter(Duration::from_millis(70)));
    pair.step(Input::Broken);
    assert_eq!(pair.log().len(), 1, "the other server is tried at once");
}

#[test]
fn session_expires_if_a_server_replies_with_another_session_id() {
    let mut pair = Pair::connected();
    pair.step(Input::Broken);
    pair.log();
    pair.step(Input::Connected);
    pair.greet(8, 9000);
    assert_eq!(pair.log(), ["disconnect", "state Expired"]);
}

#[test]
fn client_resumes_a_session_with_the_session_password() {
    let resume = Resume { session_id: SessionId(7), password: [5; 16].into(), last_zxid: Zxid(40) };
    let mut pair = Pair::new(Config { resume: Some(resume), ..config() });
    pair.step(Input::Connected);
    let frame = pair.inbox.remove(0);
    let request: ConnectRequest<'_> = Decoder::new(&frame).read().unwrap();
    assert_eq!(request.session_id, SessionId(7));
    assert_eq!(request.password, Some(&[5; 16][..]));
    assert_eq!(request.last_zxid_seen, Zxid(40));
}

#[test]
fn client_leaves_a_server_after_an_invalid_handshake() {
    let mut pair = Pair::new(config());
    pair.log();
    pair.step(Input::Connected);
    pair.receive(|out| out.put_string("HTTP/1.1 400"));
    assert_eq!(pair.log(), ["disconnect"]);
    pair.wait(Duration::from_millis(20));
    assert_eq!(pair.log(), ["connect zk:1"]);
}

/// Tests the reply of a ClickHouse Keeper without a leader.
#[test]
fn client_leaves_a_server_that_serves_no_clients() {
    let mut pair = Pair::new(config());
    pair.log();
    pair.step(Input::Connected);
    pair.receive(|out| {
        out.put(&ConnectResponse {
            protocol_version: 42,
            timeout_ms: 9000,
            session_id: SessionId(-1),
            password: Some(&[0; 16]),
            read_only: None,
        });
    });
    assert_eq!(pair.log(), ["disconnect"]);
    pair.wait(Duration::from_millis(20));
    assert_eq!(pair.log(), ["connect zk:1"]);
    pair.shake_hands(7);
    assert_eq!(pair.log(), ["state Connected"]);
}

/// Returns a session with two servers that ends as soon as neither of them can be used
/// (`fail_fast`).
fn fail_fast_session() -> Pair {
    let connect_timeout = Duration::from_secs(60);
    let mut pair = Pair::new(Config { hosts: ring(1..3), connect_timeout, ..config() });
    pair.session.fail_fast();
    pair
}

/// Makes the server that the session is connecting to refuse it, in a way that will not change.
fn refuse(pair: &mut Pair) {
    let host = pair.session.host().clone();
    pair.step(Input::RuledOut(host));
    pair.step(Input::Broken);
    pair.wait(Duration::from_millis(100));
}

#[test]
fn fail_fast_session_ends_if_no_server_is_reachable() {
    let mut pair = fail_fast_session();
    refuse(&mut pair);
    assert_eq!(pair.session.ending(), None);
    refuse(&mut pair);
    assert_eq!(pair.session.ending(), Some(Ending::Unreachable));
}

#[test]
fn fail_fast_session_continues_while_a_server_accepts_connections() {
    let mut pair = fail_fast_session();
    refuse(&mut pair);
    // This server may get a quorum soon.
    pair.step(Input::Connected);
    pair.step(Input::Broken);
    pair.wait(Duration::from_secs(1));
    assert_eq!(pair.session.ending(), None);
    // The server has stopped in the meantime.
    refuse(&mut pair);
    refuse(&mut pair);
    assert_eq!(pair.session.ending(), Some(Ending::Unreachable));
}

#[test]
fn fail_fast_has_no_effect_on_a_confirmed_session() {
    let mut pair = fail_fast_session();
    pair.shake_hands(7);
    pair.step(Input::Broken);
    pair.wait(Duration::from_millis(100));
    refuse(&mut pair);
    refuse(&mut pair);
    assert_eq!(pair.session.ending(), None);
}

#[test]
fn fail_fast_session_tries_each_server_of_a_new_list() {
    let mut pair = fail_fast_session();
    refuse(&mut pair);
    let current = pair.session.host().clone();
    pair.step(Input::UpdateHosts(vec![current, HostPort::new("zk", 9)]));
    refuse(&mut pair);
    assert_eq!(pair.session.ending(), None);
}

#[test]
fn empty_list_of_servers_is_ignored() {
    let mut pair = Pair::connected();
    pair.looks_up = true;
    pair.step(Input::Broken);
    assert_eq!(pair.log(), ["state Suspect", "resolve zk:1"]);

    pair.step(Input::UpdateHosts(Vec::new()));
    pair.step(Input::Resolved { host: HostPort::new("zk", 1), addresses: 1 });
    assert_eq!(pair.log(), ["connect zk:1"]);
}
