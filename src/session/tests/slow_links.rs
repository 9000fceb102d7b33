//! Tests of replies that take long to arrive, or never arrive completely.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

impl Pair {
    /// Lets some bytes of the reply to a request arrive once a second, for this number of seconds.
    fn trickle(&mut self, xid: i32, seconds: u32) {
        for _ in 0..seconds {
            self.wait(SECOND);
            self.step(Input::Arriving(Xid(xid)));
        }
    }

    /// Sends a read of a node, and returns the number of the request.
    fn read(&mut self, path: &str) -> i32 {
        self.requests();
        let mut body = Vec::new();
        body.put(&ReadRequest { path: path.into(), watch: false });
        let (op, watch) = (OpCode::GetData, WatchEffect::None);
        self.step(Input::Submit(Request { op, body: &body, watch, reply: "read" }));
        self.requests()[0].0
    }

    /// Sends a read of a node, and breaks the connection while the reply arrives. Returns the
    /// failure of the read.
    fn cut_reply(&mut self, path: &str) -> String {
        let xid = self.read(path);
        self.log();
        self.step(Input::Arriving(Xid(xid)));
        self.step(Input::Broken);
        let failure = self.log().into_iter().find(|word| word.starts_with("read")).unwrap();
        self.wait(SECOND);
        self.shake_hands(7);
        failure
    }
}

#[test]
fn slow_reply_can_take_longer_than_the_session_timeout() {
    let mut pair = Pair::connected();
    pair.submit(OpCode::GetData, "long");
    pair.requests();
    pair.trickle(1, 30);
    assert!(pair.log().is_empty());
    let pings = pair.requests();
    assert!(pings.len() >= 9 && pings.iter().all(|(_, op)| *op == OpCode::Ping), "{pings:?}");
    pair.reply(1, 1, ErrorCode::Ok);
    assert_eq!(pair.log(), ["long Ok"]);
}

#[test]
fn incomplete_reply_does_not_prolong_the_session() {
    let mut pair = Pair::connected();
    pair.submit(OpCode::GetData, "long");
    let (live, valid) = (pair.session.live_until(), pair.session.valid_until());
    pair.trickle(1, 30);
    assert_eq!((pair.session.live_until(), pair.session.valid_until()), (live, valid));
    // When no more data arrives, the client has the same time to find another server as after any
    // silence.
    pair.wait(T * 2 / 3);
    let lost = ["disconnect", "state Suspect", "long failed sent ConnectionLoss", "connect zk:1"];
    assert_eq!(pair.log(), lost);
    pair.wait(T / 3);
    assert_eq!(pair.session.ending(), Some(Ending::Expired));
}

#[test]
fn incomplete_reply_does_not_save_an_expired_session() {
    let mut pair = Pair::connected();
    pair.submit(OpCode::GetData, "long");
    pair.now += T;
    pair.step(Input::Arriving(Xid(1)));
    let expired = "long failed sent Ended(Expired)";
    assert_eq!(pair.log(), ["disconnect", "state Expired", expired]);
}

/// The error says that the reply is too large.
#[test]
fn read_fails_if_its_reply_is_repeatedly_cut_off() {
    let mut pair = Pair::connected();
    // The record of the first one was not kept.
    for _ in 0..5 {
        assert_eq!(pair.cut_reply("/large"), "read failed sent ConnectionLoss");
    }
    assert_eq!(pair.cut_reply("/large"), "read failed sent AnswerTooLarge");
    assert_eq!(pair.cut_reply("/other"), "read failed sent ConnectionLoss");
    assert_eq!(pair.cut_reply("/large"), "read failed sent AnswerTooLarge");
}

#[test]
fn successful_read_resets_the_count_of_incomplete_replies() {
    let mut pair = Pair::connected();
    for _ in 0..3 {
        for _ in 0..5 {
            assert_eq!(pair.cut_reply("/large"), "read failed sent ConnectionLoss");
        }
        let xid = pair.read("/large");
        pair.reply(xid, 1, ErrorCode::Ok);
    }
}

/// None of the bytes of this reply have arrived.
#[test]
fn lost_reply_does_not_count_as_too_large() {
    let mut pair = Pair::connected();
    for _ in 0..20 {
        pair.submit(OpCode::GetData, "read");
        pair.step(Input::Arriving(Xid::PING));
        pair.step(Input::Broken);
        assert!(pair.log().contains(&"read failed sent ConnectionLoss".to_owned()));
        pair.wait(SECOND);
        pair.shake_hands(7);
    }
}

#[test]
fn urgent_session_keeps_its_server_while_a_long_request_may_be_on_its_way() {
    for (len, is_kept) in [(100, false), (100_000, true)] {
        let mut pair = Pair::new(Config { hosts: ring(1..4), ..config() });
        pair.shake_hands(7);
        pair.step(Input::Urgent(true));
        pair.log();

        let body = &vec![0; len];
        let watch = WatchEffect::None;
        pair.step(Input::Submit(Request { op: OpCode::SetData, body, watch, reply: "write" }));
        pair.wait(T / 4);
        assert_eq!(pair.log().is_empty(), is_kept, "{len} bytes");
    }
}
