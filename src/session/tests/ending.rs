//! Tests of the ways in which a session ends.

use super::*;

#[test]
fn requests_and_watches_fail_when_the_session_expires() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Data, "r");
    pair.reply(1, 1, ErrorCode::Ok);
    pair.step(Input::Broken);
    pair.submit(OpCode::SetData, "a");
    pair.log();
    pair.step(Input::Connected);
    pair.greet(0, 0);
    assert_eq!(
        pair.log(),
        [
            "disconnect",
            "state Expired",
            "a failed unsent Ended(Expired)",
            "watcher 1 Over(Expired)"
        ]
    );
    pair.submit(OpCode::GetData, "b");
    assert_eq!(pair.log(), ["b failed unsent Ended(Expired)"]);
}

/// Later requests are refused.
#[test]
fn closing_the_session_waits_for_earlier_requests() {
    let mut pair = Pair::connected();
    pair.submit(OpCode::SetData, "a");
    pair.submit(OpCode::CloseSession, "close");
    pair.submit(OpCode::SetData, "b");
    assert_eq!(pair.requests(), [(1, OpCode::SetData), (2, OpCode::CloseSession)]);
    assert_eq!(pair.log(), ["b failed unsent Ended(Closed)"]);
    pair.reply(1, 1, ErrorCode::Ok);
    pair.reply(2, 2, ErrorCode::Ok);
    assert_eq!(pair.log(), ["a Ok", "close Ok", "disconnect", "state Closed"]);
}

#[test]
fn no_removal_of_a_watch_and_no_ping_follows_the_close() {
    for is_shut_down in [false, true] {
        let mut pair = Pair::connected();
        pair.watch(1, "/a", Want::Data, "r");
        pair.reply(1, 1, ErrorCode::Ok);
        pair.submit(OpCode::CloseSession, "close");
        pair.step(Input::Unwatch(WatcherId(1), Some("removal")));
        pair.wait(T / 2);
        if is_shut_down {
            pair.step(Input::Shutdown);
        } else {
            pair.reply(2, 2, ErrorCode::Ok);
        }
        assert_eq!(pair.requests(), [(1, OpCode::GetData), (2, OpCode::CloseSession)]);
        assert!(pair.log().iter().any(|line| line.starts_with("removal failed unsent")));
    }
}

/// The session exists until the servers let it expire.
#[test]
fn disconnected_client_cannot_close_its_session() {
    let mut pair = Pair::connected();
    pair.step(Input::Broken);
    pair.log();
    pair.submit(OpCode::CloseSession, "close");
    assert_eq!(
        pair.log(),
        ["disconnect", "state Closed", "close failed unsent Ended(LeftToExpire)"]
    );
}

/// The client does not close its session.
#[test]
fn detaching_the_client_waits_for_replies_in_flight() {
    let mut pair = Pair::connected();
    pair.submit(OpCode::SetData, "a");
    pair.step(Input::Detach);
    assert_eq!(pair.requests(), [(1, OpCode::SetData)]);
    pair.reply(1, 1, ErrorCode::Ok);
    assert_eq!(pair.log(), ["a Ok", "disconnect", "state Closed"]);
    assert_eq!(pair.session.ending(), Some(Ending::Detached));
    assert!(pair.inbox.is_empty());
}

#[test]
fn shutdown_sends_all_queued_requests() {
    let mut pair = Pair::connected();
    // Three may be in flight at once.
    for who in ["a", "b", "c", "d", "e"] {
        pair.submit(OpCode::SetData, who);
    }
    assert_eq!(pair.requests().len(), 3);
    pair.step(Input::Shutdown);
    assert_eq!(
        pair.requests(),
        [(4, OpCode::SetData), (5, OpCode::SetData), (6, OpCode::CloseSession)]
    );
    let log = pair.log();
    assert_eq!(log[..3], ["leave and wait", "disconnect", "state Closed"]);
    assert_eq!(log[7], "e failed sent Ended(RuntimeEnded)", "{log:?}");
    pair.step(Input::Shutdown);
    assert!(pair.log().is_empty() && pair.inbox.is_empty());
}

#[test]
fn shutdown_of_an_idle_session_waits_for_no_reply() {
    let mut pair = Pair::connected();
    pair.step(Input::Shutdown);
    assert_eq!(pair.requests(), [(1, OpCode::CloseSession)]);
    assert_eq!(pair.log(), ["leave", "disconnect", "state Closed"]);
}

#[test]
fn shutdown_closes_the_session_only_once() {
    let mut pair = Pair::connected();
    pair.submit(OpCode::CloseSession, "close");
    pair.step(Input::Shutdown);
    assert_eq!(pair.requests(), [(1, OpCode::CloseSession)]);
    assert_eq!(pair.session.ending(), Some(Ending::LeftToExpire));
}

#[test]
fn shutdown_does_not_close_the_session_of_a_detached_client() {
    let mut pair = Pair::connected();
    pair.submit(OpCode::SetData, "a");
    pair.step(Input::Detach);
    pair.step(Input::Shutdown);
    assert_eq!(pair.requests(), [(1, OpCode::SetData)]);
    assert_eq!(pair.session.ending(), Some(Ending::Detached));
    assert!(pair.log().contains(&"a failed sent Ended(Detached)".to_owned()));
}

#[test]
fn shutdown_closes_a_session_that_is_being_resumed() {
    let mut pair = Pair::connected();
    pair.step(Input::Broken);
    pair.submit(OpCode::SetData, "a");
    pair.step(Input::Connected);
    pair.inbox.clear();
    pair.log();
    pair.step(Input::Shutdown);
    assert_eq!(pair.requests(), [(1, OpCode::CloseSession)]);
    assert!(pair.log().contains(&"a failed unsent Ended(RuntimeEnded)".to_owned()));
}

#[test]
fn shutdown_without_a_connection_fails_all_callers() {
    let mut pair = Pair::connected();
    pair.step(Input::Broken);
    pair.submit(OpCode::SetData, "a");
    pair.log();
    pair.step(Input::Shutdown);
    assert!(pair.inbox.is_empty());
    let log = pair.log();
    assert_eq!(log, ["disconnect", "state Closed", "a failed unsent Ended(RuntimeEnded)"]);
}
