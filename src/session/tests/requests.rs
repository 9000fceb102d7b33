//! Tests of requests and replies, and of requests in flight when a connection is lost.

use super::*;
use crate::proto::multi::{MultiResponse, MultiResult};

#[test]
fn number_of_requests_in_flight_is_limited() {
    let mut pair = Pair::connected();
    for who in ["a", "b", "c", "d", "e"] {
        pair.submit(OpCode::GetData, who);
    }
    assert_eq!(pair.requests().len(), 3);
    pair.reply(1, 1, ErrorCode::Ok);
    assert_eq!(pair.requests(), [(4, OpCode::GetData)]);
    assert_eq!(pair.log(), ["a Ok"]);
}

/// A request that exceeds the limit is sent alone.
#[test]
fn number_of_bytes_in_flight_is_limited() {
    let limits = Limits { in_flight_max: 9, in_flight_bytes_max: 10, waiting_max: 9, ..LIMITS };
    let mut pair = Pair::new(Config { limits, ..config() });
    pair.shake_hands(7);
    for watcher in 1..4 {
        pair.watch(watcher, "/more-than-ten-bytes", Want::Data, "r");
    }
    assert_eq!(pair.requests().len(), 1);
    pair.reply(1, 1, ErrorCode::Ok);
    assert_eq!(pair.requests().len(), 1);
}

#[test]
fn requests_are_refused_when_the_queue_is_full() {
    let limits = Limits { in_flight_max: 1, waiting_max: 2, ..LIMITS };
    let mut pair = Pair::new(Config { limits, ..config() });
    pair.shake_hands(7);
    pair.log();
    for who in ["a", "b", "c", "d"] {
        pair.submit(OpCode::GetData, who);
    }
    assert_eq!(pair.log(), ["d failed unsent Overload"]);
    pair.reply(1, 1, ErrorCode::Ok);
    pair.submit(OpCode::GetData, "e");
    assert_eq!(pair.log(), ["a Ok"]);
}

#[test]
fn sent_and_queued_requests_fail_when_the_connection_is_lost() {
    let mut pair = Pair::connected();
    for who in ["a", "b", "c", "d"] {
        pair.submit(OpCode::GetData, who);
    }
    pair.step(Input::Broken);
    assert_eq!(
        pair.log(),
        [
            "state Suspect",
            "a failed sent ConnectionLoss",
            "b failed sent ConnectionLoss",
            "c failed sent ConnectionLoss",
            "d failed unsent ConnectionLoss",
            "connect zk:1",
        ]
    );
}

#[test]
fn request_after_a_lost_connection_waits_for_the_next_connection() {
    let mut pair = Pair::connected();
    pair.step(Input::Broken);
    pair.submit(OpCode::SetData, "a");
    pair.log();
    pair.shake_hands(7);
    assert_eq!(pair.requests(), [(1, OpCode::SetData)]);
    assert_eq!(pair.log(), ["state Connected"]);
}

#[test]
fn wrong_order_of_replies_closes_the_connection() {
    let mut pair = Pair::connected();
    pair.submit(OpCode::GetData, "a");
    pair.reply(2, 1, ErrorCode::Ok);
    assert_eq!(
        pair.log(),
        ["disconnect", "state Suspect", "a failed sent ConnectionLoss", "connect zk:1"]
    );
}

/// Apache's servers send these refusals early if they have `enableEagerACLCheck`.
#[test]
fn early_refusals_for_an_acl_are_delivered_in_the_order_of_the_requests() {
    let mut pair = Pair::connected();
    for who in ["a", "b", "c"] {
        pair.submit(OpCode::SetData, who);
    }
    pair.reply(2, 0, ErrorCode::NoAuth);
    pair.reply(3, 0, ErrorCode::InvalidAcl);
    assert!(pair.log().is_empty());

    pair.reply(1, 1, ErrorCode::Ok);
    assert_eq!(pair.log(), ["a Ok", "b NoAuth", "c InvalidAcl"]);
}

#[test]
fn early_refusal_waits_for_the_replies_to_all_earlier_requests() {
    let mut pair = Pair::connected();
    for who in ["a", "b", "c"] {
        pair.submit(OpCode::SetData, who);
    }
    pair.reply(3, 0, ErrorCode::NoAuth);
    pair.reply(1, 1, ErrorCode::Ok);
    assert_eq!(pair.log(), ["a Ok"]);

    pair.reply(2, 2, ErrorCode::BadVersion);
    assert_eq!(pair.log(), ["b BadVersion", "c NoAuth"]);
}

#[test]
fn early_refusals_find_their_requests_where_xids_begin_again() {
    let xids = [i32::MAX - 2, i32::MAX - 1, i32::MAX, 1, 2, 3];
    for refused in 1..xids.len() {
        let limits = Limits { in_flight_max: xids.len(), ..LIMITS };
        let mut pair = Pair::new(Config { limits, ..config() });
        pair.shake_hands(7);
        pair.log();
        pair.session.pending.start_at(xids[0]);
        for _ in xids {
            pair.submit(OpCode::SetData, "a");
        }
        for unsent in [i32::MAX - 3, 0, 4, i32::MIN] {
            assert!(!pair.session.pending.is_behind_oldest(Xid(unsent)), "{unsent}");
        }

        pair.reply(xids[refused], 0, ErrorCode::NoAuth);
        for xid in xids.into_iter().filter(|xid| *xid != xids[refused]) {
            pair.reply(xid, 1, ErrorCode::Ok);
        }
        let mut expected = ["a Ok"; 6];
        expected[refused] = "a NoAuth";
        assert_eq!(pair.log(), expected);
    }
}

/// A follower that is cut off from its leader still refuses writes, but commits none.
#[test]
fn early_refusal_does_not_keep_the_client_at_a_silent_server() {
    for arrives_in_parts in [false, true] {
        let mut pair = Pair::connected();
        pair.submit(OpCode::SetData, "a");
        pair.wait(T / 2);
        pair.submit(OpCode::SetData, "b");
        if arrives_in_parts {
            pair.step(Input::Arriving(Xid(2)));
        }
        pair.reply(2, 0, ErrorCode::NoAuth);
        assert!(pair.log().is_empty());

        pair.wait(T * 2 / 3 - T / 2);
        assert!(pair.log().contains(&"disconnect".to_owned()), "in parts: {arrives_in_parts}");
    }
}

#[test]
fn early_refusal_that_no_server_sends_closes_the_connection() {
    let unknown_xid = (3, ErrorCode::NoAuth);
    let other_error = (2, ErrorCode::BadVersion);
    let from_writable_server = (2, ErrorCode::NotReadOnly);
    for (xid, error) in [unknown_xid, other_error, from_writable_server] {
        let mut pair = Pair::connected();
        pair.submit(OpCode::SetData, "a");
        pair.submit(OpCode::SetData, "b");
        pair.reply(xid, 0, error);
        assert_eq!(pair.log()[..2], ["disconnect", "state Suspect"], "{error:?}");
    }
}

/// Tests a server that keeps the connection although another server has claimed the session.
#[test]
fn client_reconnects_if_its_session_has_moved_to_another_server() {
    let mut pair = Pair::connected();
    pair.submit(OpCode::Multi, "m");
    pair.receive(|out| {
        out.put(&ReplyHeader { xid: Xid(1), zxid: Zxid(5), error: ErrorCode::Ok });
        let refused = [ErrorCode::SessionMoved, ErrorCode::RuntimeInconsistency];
        out.put(&MultiResponse { results: refused.map(MultiResult::Error).into() });
    });
    let lost = "m failed sent ConnectionLoss";
    assert_eq!(pair.log(), ["disconnect", "state Suspect", lost, "connect zk:1"]);
}

#[test]
fn xid_one_follows_the_largest_xid() {
    let mut pair = Pair::connected();
    pair.session.pending.start_at(i32::MAX);
    pair.submit(OpCode::GetData, "a");
    pair.submit(OpCode::GetData, "b");
    assert_eq!(pair.requests(), [(i32::MAX, OpCode::GetData), (1, OpCode::GetData)]);
}

#[test]
fn newest_zxid_is_taken_from_replies_and_not_from_events() {
    let mut pair = Pair::connected();
    pair.submit(OpCode::GetData, "a");
    pair.reply(1, 5, ErrorCode::Ok);
    pair.notify(EventType::NodeDataChanged, "/a");
    pair.submit(OpCode::GetData, "b");
    pair.reply(2, 4, ErrorCode::Ok);
    assert_eq!(pair.session.last_zxid(), Zxid(5));
}

#[test]
fn credentials_are_sent_first_after_a_reconnect() {
    let mut pair = Pair::connected();
    pair.submit(OpCode::Auth, "auth");
    assert_eq!(pair.requests(), [(-4, OpCode::Auth)]);
    pair.step(Input::Broken);
    pair.submit(OpCode::GetData, "a");
    pair.log();
    pair.shake_hands(7);
    assert_eq!(pair.requests(), [(-4, OpCode::Auth), (1, OpCode::GetData)]);
    pair.reply(-4, 0, ErrorCode::Ok);
    assert_eq!(pair.log(), ["state Connected", "auth Ok"]);
}

#[test]
fn identity_that_is_added_again_is_restored_only_once() {
    let mut pair = Pair::connected();
    for _ in 0..3 {
        pair.submit(OpCode::Auth, "auth");
        assert_eq!(pair.requests(), [(-4, OpCode::Auth)]);
        pair.reply(-4, 0, ErrorCode::Ok);
        assert_eq!(pair.log(), ["auth Ok"]);
    }
    pair.step(Input::Broken);
    pair.shake_hands(7);
    assert_eq!(pair.requests(), [(-4, OpCode::Auth)]);
}

#[test]
fn refused_credentials_end_the_session() {
    let mut pair = Pair::connected();
    pair.submit(OpCode::Auth, "auth");
    pair.submit(OpCode::GetData, "a");
    pair.reply(-4, 0, ErrorCode::AuthFailed);
    assert_eq!(
        pair.log(),
        [
            "disconnect",
            "state AuthFailed",
            "a failed sent Ended(AuthFailed)",
            "auth failed sent Ended(AuthFailed)"
        ]
    );
}
