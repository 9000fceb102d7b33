//! Tests with servers that do not support some operations.

use super::*;
use crate::proto::multi::{MultiOp, MultiRequest, MultiResponse, MultiResult};
use crate::proto::replies::Create2Reply;
use crate::proto::requests::CreateRequest;
use crate::proto::{Stat, Version};

fn multi(op: OpCode) -> Vec<u8> {
    let create = CreateRequest { path: "/a".into(), data: Some(b"xyz"), acl: None, flags: 1 };
    let mut body = Vec::new();
    body.put(&MultiRequest { ops: vec![MultiOp::Create(op, create)] });
    body
}

impl Pair {
    fn multi(&mut self, op: OpCode, who: &'static str) {
        let body = multi(op);
        let watch = WatchEffect::None;
        self.step(Input::Submit(Request { op: OpCode::Multi, body: &body, watch, reply: who }));
    }

    /// Returns the operations in the transaction that the server has received, which must be its
    /// only request.
    fn asked(&mut self) -> Vec<OpCode> {
        let frames = std::mem::take(&mut self.inbox);
        assert_eq!(frames.len(), 1);
        let request: MultiRequest<'_> = Decoder::new(&frames[0][8..]).read().unwrap();
        request.ops.iter().map(MultiOp::op).collect()
    }

    fn results(&mut self, xid: i32, results: Vec<MultiResult<'_>>) -> MultiResponse<'static> {
        let (header, now) =
            (ReplyHeader { xid: Xid(xid), zxid: Zxid(50), error: ErrorCode::Ok }, self.now);
        let mut frame = Vec::new();
        frame.put(&header);
        frame.put(&MultiResponse { results });
        self.session.step(now, Input::Received(Bytes::from(frame)), &mut self.out);
        let (outputs, _) = self.out.drain();
        let body = outputs
            .into_iter()
            .find_map(|output| match output {
                Output::Reply(_, Ok(reply)) => Some(reply.body),
                _ => None,
            })
            .expect("a reply");
        self.out.clear(0);
        let read: MultiResponse<'_> = Decoder::new(&body).read().unwrap();
        let own = |result| match result {
            MultiResult::Create2(Create2Reply { path, stat }) => {
                MultiResult::Create2(Create2Reply { path: path.into_owned().into(), stat })
            }
            other => panic!("{other:?}"),
        };
        MultiResponse { results: read.results.into_iter().map(own).collect() }
    }
}

#[test]
fn transaction_on_an_old_server_uses_create_instead_of_create2() {
    let mut pair = Pair::connected();
    pair.multi(OpCode::Create2, "m");
    assert_eq!(pair.asked(), [OpCode::Create2]);
    pair.reply(1, 5, ErrorCode::MarshallingError);
    assert_eq!(pair.asked(), [OpCode::Create]);
    assert!(pair.log().is_empty(), "the caller must not notice it");
    let read = pair.results(2, vec![MultiResult::Create("/a".into())]);
    let stat = Stat {
        czxid: Zxid(50),
        mzxid: Zxid(50),
        pzxid: Zxid(50),
        version: Version(0),
        aversion: Version(0),
        ephemeral_owner: SessionId(7),
        data_length: 3,
        ..Stat::default()
    };
    assert_eq!(read.results, [MultiResult::Create2(Create2Reply { path: "/a".into(), stat })]);
    // All later transactions are sent in this form at once.
    pair.multi(OpCode::Create2, "n");
    assert_eq!(pair.asked(), [OpCode::Create]);
}

#[test]
fn client_returns_to_create2_if_the_older_form_is_refused_too() {
    let mut pair = Pair::connected();
    pair.multi(OpCode::Create2, "m");
    pair.reply(1, 5, ErrorCode::MarshallingError);
    pair.reply(2, 6, ErrorCode::MarshallingError);
    assert_eq!(pair.log(), ["m MarshallingError"]);
    pair.inbox.clear();
    pair.multi(OpCode::Create2, "n");
    assert_eq!(pair.asked(), [OpCode::Create2]);
}

/// It is unknown whether the server has executed these requests.
#[test]
fn refused_transaction_makes_later_requests_fail() {
    let mut pair = Pair::connected();
    pair.multi(OpCode::Create2, "m");
    pair.submit(OpCode::SetData, "behind");
    pair.reply(1, 5, ErrorCode::MarshallingError);
    assert_eq!(
        pair.log(),
        ["disconnect", "state Suspect", "behind failed sent ConnectionLoss", "connect zk:1"]
    );
    pair.step(Input::Connected);
    pair.inbox.clear();
    pair.greet(7, 9000);
    assert_eq!(pair.asked(), [OpCode::Create]);
}

#[test]
fn client_derives_the_metadata_that_an_older_server_does_not_return() {
    let mut pair = Pair::connected();
    pair.multi(OpCode::Create2, "m");
    pair.inbox.clear();
    let read = pair.results(1, vec![MultiResult::Create("/a".into())]);
    assert!(matches!(&read.results[..], [MultiResult::Create2(reply)] if reply.stat.czxid.0 == 50));
    pair.multi(OpCode::Create2, "n");
    assert_eq!(pair.asked(), [OpCode::Create2]);
    let stat = Stat { ctime: 9, ..Stat::default() };
    let own = MultiResult::Create2(Create2Reply { path: "/a".into(), stat });
    assert_eq!(pair.results(2, vec![own.clone()]).results, [own]);
    // The next leader is older again.
    pair.multi(OpCode::Create2, "o");
    assert_eq!(pair.results(3, vec![MultiResult::Create("/a".into())]), read);
}

/// Returns a session with a persistent and a one-shot watch, whose connection has broken. The tests
/// let the next server close the connection instead of restoring the watches.
fn closed_upon_restoring() -> Pair {
    let mut pair = Pair::connected();
    pair.watch(1, "/p", Want::Persistent, "r");
    pair.reply(1, 5, ErrorCode::Ok);
    pair.watch(2, "/o", Want::Data, "r");
    pair.reply(2, 5, ErrorCode::Ok);
    pair.step(Input::Broken);
    pair
}

fn reply_to_oldest(pair: &mut Pair, code: ErrorCode) {
    let xid = pair.session.pending.front_xid().unwrap();
    pair.reply(xid, 5, code);
}

fn reconnect(pair: &mut Pair) -> Vec<OpCode> {
    pair.wait(Duration::from_secs(1));
    pair.shake_hands(7);
    pair.requests().into_iter().map(|(_, op)| op).collect()
}

/// Such a server closes the connection when the client tries to restore these watches.
#[test]
fn persistent_watches_end_if_the_server_cannot_restore_them() {
    let mut pair = closed_upon_restoring();
    for _ in 0..2 {
        assert_eq!(reconnect(&mut pair), [OpCode::SetWatches2]);
        pair.step(Input::Broken);
    }
    pair.log();
    assert_eq!(reconnect(&mut pair), [OpCode::SetWatches, OpCode::Ping]);
    assert!(!pair.log().iter().any(|line| line.contains("watcher")), "the cause is not known yet");
    // The connection works. If the server closes it after the request for persistent watches, they
    // are the reason.
    pair.reply(-2, 5, ErrorCode::Ok);
    assert_eq!(pair.log(), ["watcher 1 Gap"]);
    reply_to_oldest(&mut pair, ErrorCode::Ok);
    pair.step(Input::Broken);
    assert_eq!(pair.log(), ["watcher 1 Unsupported", "state Suspect", "connect zk:1"]);
    assert_eq!(reconnect(&mut pair), [OpCode::SetWatches]);
    pair.log();
    pair.notify(EventType::NodeDataChanged, "/o");
    assert_eq!(pair.log(), ["watcher 2 NodeDataChanged /o"]);
}

#[test]
fn persistent_watches_can_be_restored_after_two_failures() {
    let mut pair = closed_upon_restoring();
    for _ in 0..2 {
        reconnect(&mut pair);
        pair.step(Input::Broken);
    }
    reconnect(&mut pair);
    pair.log();
    pair.reply(-2, 5, ErrorCode::Ok);
    assert_eq!(pair.requests().pop().unwrap().1, OpCode::SetWatches2);
    assert_eq!(pair.log(), ["watcher 1 Gap"]);
    reply_to_oldest(&mut pair, ErrorCode::Ok);
    reply_to_oldest(&mut pair, ErrorCode::Ok);
    pair.notify(EventType::NodeDataChanged, "/p");
    assert_eq!(pair.log(), ["watcher 1 NodeDataChanged /p"]);
    pair.step(Input::Broken);
    assert_eq!(reconnect(&mut pair), [OpCode::SetWatches2], "the watches are still restored");
}

/// Connections break even if the client does not restore these watches.
#[test]
fn persistent_watches_survive_an_unreliable_network() {
    let mut pair = closed_upon_restoring();
    for _ in 0..2 {
        reconnect(&mut pair);
        pair.step(Input::Broken);
    }
    assert_eq!(reconnect(&mut pair), [OpCode::SetWatches, OpCode::Ping]);
    pair.step(Input::Broken);
    assert_eq!(reconnect(&mut pair), [OpCode::SetWatches2]);
    pair.log();
    reply_to_oldest(&mut pair, ErrorCode::Ok);
    assert!(pair.log().is_empty());
    // The counter was reset.
    for _ in 0..2 {
        pair.step(Input::Broken);
        assert_eq!(reconnect(&mut pair), [OpCode::SetWatches2]);
    }
}

#[test]
fn unsupported_removal_of_watches_is_requested_only_once() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Data, "r");
    pair.watch(2, "/b", Want::Data, "s");
    pair.reply(1, 5, ErrorCode::Ok);
    pair.reply(2, 5, ErrorCode::Ok);
    pair.requests();
    pair.step(Input::Unwatch(WatcherId(1), None));
    assert_eq!(pair.requests(), [(3, OpCode::RemoveWatches)]);
    pair.reply(3, 5, ErrorCode::Unimplemented);
    pair.step(Input::Broken);
    assert_eq!(reconnect(&mut pair), [OpCode::SetWatches]);
    pair.log();
    pair.step(Input::Unwatch(WatcherId(2), Some("left")));
    assert!(pair.requests().is_empty());
    assert_eq!(pair.log(), ["left Ok"]);
    pair.notify(EventType::NodeDataChanged, "/b");
    assert!(pair.log().is_empty(), "the watch has no watcher any more");
}

/// The client recognizes this server by a session password that contains only zeros.
#[test]
fn clickhouse_keeper_receives_only_basic_operations() {
    let mut pair = Pair::new(config());
    pair.step(Input::Connected);
    pair.inbox.clear();
    pair.greet_with(&[0; 16], 7, 9000, false);
    pair.submit(OpCode::Create2, "c");
    pair.watch(1, "/a", Want::Data, "r");
    pair.reply(1, 5, ErrorCode::NodeExists);
    pair.reply(2, 5, ErrorCode::Ok);
    pair.step(Input::Unwatch(WatcherId(1), None));
    assert_eq!(pair.requests(), [(1, OpCode::Create), (2, OpCode::GetData)]);
    pair.multi(OpCode::Create2, "m");
    assert_eq!(pair.asked(), [OpCode::Create]);
}

#[test]
fn persistent_watches_are_restored_first_after_the_client_has_left_a_server_itself() {
    let mut pair = closed_upon_restoring();
    for _ in 0..2 {
        reconnect(&mut pair);
        pair.step(Input::Broken);
    }
    assert_eq!(reconnect(&mut pair), [OpCode::SetWatches, OpCode::Ping]);

    // The client gives up a connection on which a frame has no header.
    pair.receive(|_| {});
    assert_eq!(reconnect(&mut pair), [OpCode::SetWatches2]);
}

#[test]
fn refused_transaction_gets_its_reply_if_the_session_is_being_closed() {
    let mut pair = Pair::connected();
    pair.multi(OpCode::Create2, "m");
    pair.submit(OpCode::CloseSession, "close");
    pair.reply(1, 5, ErrorCode::MarshallingError);
    let log = pair.log();
    assert!(log.contains(&"m MarshallingError".to_owned()), "{log:?}");
}
