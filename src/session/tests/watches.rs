//! Tests of watches that are restored on new connections, and of their removal.

use super::*;
use crate::proto::WatcherType;
use crate::proto::requests::{SetWatches2Request, WatchesRequest};

#[test]
fn watches_are_restored_before_queued_requests_are_sent() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Data, "r");
    pair.reply(1, 5, ErrorCode::Ok);
    pair.step(Input::Broken);
    pair.submit(OpCode::GetData, "a");
    pair.requests();
    pair.step(Input::Connected);
    pair.inbox.clear();
    pair.greet(7, 9000);
    let restored: SetWatchesRequest<'_> = Decoder::new(&pair.inbox[0][8..]).read().unwrap();
    assert_eq!((restored.relative_zxid, &*restored.data[0]), (Zxid(5), "/a"));
    assert_eq!(pair.requests(), [(2, OpCode::SetWatches), (3, OpCode::GetData)]);
}

#[test]
fn many_watches_are_restored_in_several_requests() {
    let mut pair = Pair::connected();
    let path = |i: u32| format!("/{i:0>1000}");
    for i in 1..=300u32 {
        pair.watch(u64::from(i), &path(i), Want::Data, "r");
        pair.reply(i32::try_from(i).unwrap(), 5, ErrorCode::Ok);
    }
    pair.step(Input::Broken);
    pair.shake_hands(7);
    let sizes: Vec<usize> = pair.inbox.iter().map(Vec::len).collect();
    assert_eq!(sizes.len(), 3);
    assert!(sizes.iter().all(|size| *size < 140 * 1024), "{sizes:?}");
}

#[test]
fn persistent_watcher_reports_a_gap_in_its_events_after_a_reconnect() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Persistent, "r");
    pair.reply(1, 5, ErrorCode::Ok);
    pair.step(Input::Broken);
    pair.log();
    pair.requests();
    pair.step(Input::Connected);
    pair.inbox.clear();
    pair.greet(7, 9000);
    assert_eq!(pair.requests(), [(2, OpCode::SetWatches2)]);
    assert_eq!(pair.log(), ["state Connected", "watcher 1 Gap"]);
}

#[test]
fn old_watch_is_removed_before_a_new_watch_is_set() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Data, "r");
    pair.reply(1, 5, ErrorCode::Ok);
    pair.step(Input::Unwatch(WatcherId(1), None));
    pair.watch(2, "/a", Want::Data, "s");
    assert_eq!(
        pair.requests(),
        [(1, OpCode::GetData), (2, OpCode::RemoveWatches), (3, OpCode::GetData)]
    );
}

#[test]
fn throttled_removal_is_repeated_unless_the_watch_is_needed_again() {
    for (path, repeated) in [("/a", &[][..]), ("/b", &[(4, OpCode::RemoveWatches)])] {
        let mut pair = Pair::connected();
        pair.watch(1, "/a", Want::Data, "r");
        pair.reply(1, 5, ErrorCode::Ok);
        pair.step(Input::Unwatch(WatcherId(1), None));
        pair.reply(2, 5, ErrorCode::ThrottledOp);
        pair.watch(2, path, Want::Data, "s");
        assert_eq!(pair.requests().len(), 3);
        pair.reply(3, 5, ErrorCode::Ok);
        assert_eq!(pair.requests(), repeated);
    }
}

#[test]
fn caller_gets_a_reply_when_the_server_has_removed_the_watch() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Persistent, "r");
    pair.watch(2, "/a", Want::Persistent, "s");
    pair.reply(1, 5, ErrorCode::Ok);
    pair.reply(2, 5, ErrorCode::Ok);
    pair.log();
    pair.step(Input::Unwatch(WatcherId(1), Some("first")));
    assert_eq!(pair.log(), ["first Ok"]);
    pair.step(Input::Unwatch(WatcherId(2), Some("second")));
    assert!(pair.log().is_empty());
    pair.reply(3, 5, ErrorCode::Ok);
    assert_eq!(pair.log(), ["second Ok"]);
    pair.step(Input::Unwatch(WatcherId(2), Some("again")));
    assert_eq!(pair.log(), ["again Ok"]);
}

#[test]
fn failed_read_sets_no_watch() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Data, "r");
    pair.reply(1, 5, ErrorCode::NoNode);
    pair.notify(EventType::NodeCreated, "/a");
    assert_eq!(pair.log(), ["r NoNode"]);
}

/// Tests that a change after the last known transaction is reported when its batch of watches is
/// restored, even if the connection breaks before.
#[test]
fn interrupted_restoration_of_watches_misses_no_change() {
    interrupt_restoration(Want::Data);
}

/// Batches with a persistent watch are another type of request.
#[test]
fn interrupted_restoration_beside_persistent_watches_misses_no_change() {
    interrupt_restoration(Want::Persistent);
}

/// Half of the watches are data watches, and the others of this kind.
fn interrupt_restoration(other_kind: Want) {
    let mut pair = Pair::connected();
    for watcher in 1..=300u32 {
        let path = format!("/{watcher:0>1000}");
        let want = if watcher.is_multiple_of(2) { Want::Data } else { other_kind };
        pair.watch(u64::from(watcher), &path, want, "r");
        pair.reply(i32::try_from(watcher).unwrap(), 5, ErrorCode::Ok);
    }
    for _ in 0..2 {
        pair.step(Input::Broken);
        pair.wait(Duration::from_secs(1));
        pair.shake_hands(7);
        for frame in std::mem::take(&mut pair.inbox) {
            let restored: SetWatchesRequest<'_> = Decoder::new(&frame[8..]).read().unwrap();
            assert_eq!(restored.relative_zxid, Zxid(5));
        }
        // The last of the three batches gets no reply.
        for _ in 0..2 {
            let xid = pair.session.pending.front_xid().unwrap();
            pair.reply(xid, 9, ErrorCode::Ok);
        }
    }
}

#[test]
fn client_leaves_a_server_that_refuses_to_restore_watches() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Data, "r");
    pair.reply(1, 5, ErrorCode::Ok);
    pair.step(Input::Broken);
    pair.shake_hands(7);
    pair.log();
    pair.reply(2, 9, ErrorCode::ThrottledOp);
    assert_eq!(pair.log(), ["disconnect", "state Suspect", "connect zk:1"]);
    pair.step(Input::Connected);
    pair.inbox.clear();
    pair.greet(7, 9000);
    let restored: SetWatchesRequest<'_> = Decoder::new(&pair.inbox[0][8..]).read().unwrap();
    assert_eq!((restored.relative_zxid, &*restored.data[0]), (Zxid(5), "/a"));
}

/// Tests servers that were configured to require authentication (`enforce.auth.enabled`).
#[test]
fn backoff_grows_while_all_servers_refuse_to_restore_watches() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Data, "r");
    pair.reply(1, 5, ErrorCode::Ok);
    pair.step(Input::Broken);
    for _ in 0..20 {
        while !pair.log().contains(&"connect zk:1".to_owned()) {
            pair.wait(Duration::from_millis(10));
        }
        pair.shake_hands(7);
        let xid = pair.session.pending.front_xid().unwrap();
        pair.reply(xid, 5, ErrorCode::SessionClosedRequireSaslAuth);
    }
    let took = pair.now.since(Moment::START);
    assert!(took > Duration::from_secs(10), "20 connections in {took:?}");
}

/// Tests the connect request after an event. The next server must have applied the transaction of
/// the last event. The restored watches report all changes after the last reply, because another
/// event of the same transaction may have been lost with the connection.
#[test]
fn connect_request_contains_the_zxid_of_the_newest_event() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Data, "r");
    pair.reply(1, 5, ErrorCode::Ok);
    pair.notify(EventType::NodeDataChanged, "/b");
    pair.step(Input::Broken);
    pair.requests();
    pair.step(Input::Connected);
    let frame = pair.inbox.remove(0);
    let request: ConnectRequest<'_> = Decoder::new(&frame).read().unwrap();
    assert_eq!(request.last_zxid_seen, Zxid(99));
    pair.greet(7, 9000);
    let restored: SetWatchesRequest<'_> = Decoder::new(&pair.inbox[0][8..]).read().unwrap();
    assert_eq!(restored.relative_zxid, Zxid(5));
}

/// Tests a session on a server of version 3.8 that has a cache at `/a`, and reads `/a` with a watch
/// (ZOOKEEPER-4466).
#[test]
fn read_with_a_watch_does_not_replace_a_persistent_watch() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::PersistentRecursive, "r");
    pair.watch(2, "/a", Want::Data, "s");
    pair.watch(3, "/b", Want::Data, "t");
    assert_eq!(pair.watches_asked(), [("/a", true), ("/a", false), ("/b", true)]);
    for xid in 1..=3 {
        pair.reply(xid, 5, ErrorCode::Ok);
    }
    pair.log();
    pair.notify(EventType::NodeDataChanged, "/a");
    assert_eq!(pair.log(), ["watcher 1 NodeDataChanged /a", "watcher 2 NodeDataChanged /a"]);
    // A recursive watch gets no events for lists of children, so the client requests a watch for
    // these.
    pair.watch(4, "/a", Want::Children, "u");
    assert_eq!(pair.watches_asked(), [("/a", true)]);
    pair.reply(4, 6, ErrorCode::Ok);
    // A watcher that is dropped does not remove it either.
    pair.watch(5, "/a", Want::Data, "v");
    pair.reply(5, 6, ErrorCode::Ok);
    pair.requests();
    pair.step(Input::Unwatch(WatcherId(5), None));
    assert!(pair.requests().is_empty());
}

#[test]
fn removal_of_a_persistent_watch_keeps_one_shot_watches() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Persistent, "r");
    pair.watch(2, "/a", Want::Data, "s");
    pair.reply(1, 5, ErrorCode::Ok);
    pair.reply(2, 6, ErrorCode::Ok);
    // One existing watch, and one whose request is in flight.
    pair.watch(3, "/a", Want::Children, "t");
    pair.inbox.clear();
    pair.step(Input::Unwatch(WatcherId(1), None));
    let restored: SetWatchesRequest<'_> = Decoder::new(&pair.inbox[0][8..]).read().unwrap();
    assert_eq!((restored.relative_zxid, &restored.data[..]), (Zxid(6), &["/a".into()][..]));
    assert_eq!(pair.requests(), [(4, OpCode::SetWatches), (5, OpCode::RemoveWatches)]);
    pair.reply(3, 7, ErrorCode::Ok);
    let restored: SetWatchesRequest<'_> = Decoder::new(&pair.inbox[0][8..]).read().unwrap();
    assert_eq!((restored.relative_zxid, &restored.child[..]), (Zxid(7), &["/a".into()][..]));
    pair.reply(4, 9, ErrorCode::Ok);
    pair.reply(5, 9, ErrorCode::Ok);
    pair.reply(6, 9, ErrorCode::Ok);
    pair.log();
    pair.notify(EventType::NodeDeleted, "/a");
    assert_eq!(pair.log(), ["watcher 2 NodeDeleted /a", "watcher 3 NodeDeleted /a"]);
}

/// Otherwise the server would trigger the watch of the read with a change from before the read.
#[test]
fn child_watch_beside_a_recursive_watch_is_restored_before_queued_reads() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::PersistentRecursive, "r");
    pair.reply(1, 5, ErrorCode::Ok);
    pair.watch(2, "/a", Want::Children, "s");
    pair.reply(2, 5, ErrorCode::Ok);
    pair.step(Input::Broken);
    pair.watch(3, "/a", Want::Children, "t");
    pair.shake_hands(7);
    let sent: Vec<_> = pair.requests().into_iter().map(|(_, op)| op).collect();
    assert_eq!(sent.len(), 3, "{sent:?}");
    assert_eq!(sent[..2], [OpCode::SetWatches2, OpCode::SetWatches]);
}

/// The persistent watch is removed before the queued read is sent.
#[test]
fn queued_read_keeps_its_watch_without_the_persistent_watch() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Persistent, "r");
    pair.reply(1, 5, ErrorCode::Ok);
    pair.step(Input::Broken);
    pair.watch(2, "/a", Want::Data, "s");
    pair.step(Input::Unwatch(WatcherId(1), None));
    pair.shake_hands(7);
    assert_eq!(pair.watches_asked(), [("/a", false)]);
    pair.reply(2, 6, ErrorCode::Ok);
    let restored: SetWatchesRequest<'_> = Decoder::new(&pair.inbox[0][8..]).read().unwrap();
    assert_eq!((restored.relative_zxid, &restored.data[..]), (Zxid(6), &["/a".into()][..]));
}

#[test]
fn removal_of_all_watches_keeps_the_watch_of_a_later_read() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Persistent, "r");
    pair.reply(1, 5, ErrorCode::Ok);
    let watch = WatchEffect::Remove { path: "/a".into(), kind: WatcherType::Any };
    let op = OpCode::RemoveWatches;
    pair.step(Input::Submit(Request { op, body: &[], watch, reply: "all" }));
    pair.watch(2, "/a", Want::Data, "s");
    pair.reply(2, 5, ErrorCode::Ok);
    pair.inbox.clear();
    pair.reply(3, 6, ErrorCode::Ok);
    assert_eq!(pair.requests(), [(4, OpCode::SetWatches)]);
}

/// If the server refuses the type `Persistent`, the client removes watches of every type.
#[test]
fn client_can_remove_persistent_watches_from_an_older_server() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Persistent, "r");
    pair.reply(1, 5, ErrorCode::Ok);
    pair.requests();
    pair.log();
    pair.step(Input::Unwatch(WatcherId(1), Some("left")));
    pair.reply(2, 5, ErrorCode::MarshallingError);
    assert_eq!(pair.requests(), [(2, OpCode::RemoveWatches), (3, OpCode::RemoveWatches)]);
    assert!(pair.log().is_empty());
    pair.reply(3, 5, ErrorCode::Ok);
    assert_eq!(pair.log(), ["left Ok"]);
}

/// Such a server logs errors for each refusal. The next server may have been upgraded.
#[test]
fn only_the_same_connection_remembers_a_refused_watcher_type() {
    let mut pair = Pair::after_refused_removal();
    for want in [Want::Persistent, Want::PersistentRecursive] {
        assert_eq!(pair.add_and_drop(want), WatcherType::Any.code());
        pair.reply_to_oldest(ErrorCode::Ok);
        assert_eq!(pair.log(), ["left Ok"]);
    }

    pair.step(Input::Broken);
    pair.shake_hands(7);
    for _ in 0..2 {
        assert_eq!(pair.add_and_drop(Want::Persistent), WatcherType::Persistent.code());
        pair.reply_to_oldest(ErrorCode::Ok);
    }
}

#[test]
fn remembered_refusal_keeps_the_other_watches_of_a_path() {
    let mut pair = Pair::after_refused_removal();
    pair.watch(1, "/a", Want::PersistentRecursive, "r");
    pair.watch(2, "/a", Want::Persistent, "s");
    pair.requests();
    pair.reply_to_oldest(ErrorCode::Ok);
    pair.reply_to_oldest(ErrorCode::Ok);
    assert_eq!(pair.requests(), [(6, OpCode::SetWatches2)]);

    // The mode is restored before the caller's next request, which may create a child.
    pair.step(Input::Unwatch(WatcherId(1), Some("left")));
    assert_eq!(pair.requests(), [(7, OpCode::SetWatches2)]);
    assert_eq!(pair.log().last().unwrap(), "left Ok");

    pair.step(Input::Unwatch(WatcherId(2), None));
    assert_eq!(pair.last_removed_type(), WatcherType::Any.code());
}

#[test]
fn remembered_refusal_leaves_no_watch_behind_watchers_that_are_dropped_together() {
    let mut pair = Pair::after_refused_removal();
    for (watcher, want) in [(1, Want::PersistentRecursive), (2, Want::Children)] {
        pair.watch(watcher, "/a", want, "r");
        pair.reply_to_oldest(ErrorCode::Ok);
    }
    pair.step(Input::Unwatch(WatcherId(1), None));
    assert_eq!(pair.last_removed_type(), WatcherType::PersistentRecursive.code());
    pair.step(Input::Unwatch(WatcherId(2), None));

    // The session has set the child watch again, before the removal.
    pair.reply_to_oldest(ErrorCode::Ok);
    pair.reply_to_oldest(ErrorCode::MarshallingError);
    assert_eq!(pair.last_removed_type(), WatcherType::Any.code());
}

/// The server keeps the mode that was set last.
#[test]
fn restored_mode_does_not_replace_a_recursive_watch_in_flight() {
    let mut pair = Pair::connected();
    for (watcher, want) in [(1, Want::Persistent), (2, Want::PersistentRecursive)] {
        pair.watch(watcher, "/a", want, "r");
        pair.reply_to_oldest(ErrorCode::Ok);
    }
    pair.step(Input::Unwatch(WatcherId(2), None));
    pair.watch(3, "/a", Want::PersistentRecursive, "r");
    pair.requests();

    pair.reply_to_oldest(ErrorCode::MarshallingError);
    assert_eq!(pair.requests(), [(5, OpCode::CheckWatches)]);
    pair.reply_to_oldest(ErrorCode::Ok);
    pair.reply_to_oldest(ErrorCode::MarshallingError);
    let restored: SetWatches2Request<'_> = Decoder::new(&pair.inbox[0][8..]).read().unwrap();
    assert_eq!(restored.persistent_recursive, ["/a"]);
}

#[test]
fn remembered_refusal_leaves_no_watch_behind_a_read_that_fails() {
    let mut pair = Pair::after_refused_removal();
    pair.watch(1, "/a", Want::Persistent, "r");
    pair.reply_to_oldest(ErrorCode::Ok);
    pair.watch(2, "/a", Want::Data, "s");
    pair.step(Input::Unwatch(WatcherId(1), None));

    pair.reply_to_oldest(ErrorCode::NoNode);
    pair.reply_to_oldest(ErrorCode::MarshallingError);
    assert_eq!(pair.last_removed_type(), WatcherType::Any.code());
}

impl Pair {
    /// Returns a session whose server has refused to remove a persistent watch by its type.
    fn after_refused_removal() -> Self {
        let mut pair = Self::connected();
        pair.add_and_drop(Want::Persistent);
        pair.reply_to_oldest(ErrorCode::MarshallingError);
        pair.reply_to_oldest(ErrorCode::Ok);
        pair.log();
        pair
    }

    /// Sets a watch, and drops its watcher. Returns the type in the request that removes the watch.
    fn add_and_drop(&mut self, want: Want) -> i32 {
        self.watch(1, "/a", want, "r");
        self.reply_to_oldest(ErrorCode::Ok);
        self.log();
        self.step(Input::Unwatch(WatcherId(1), Some("left")));
        self.last_removed_type()
    }

    fn last_removed_type(&mut self) -> i32 {
        let frame = self.inbox.last().unwrap().clone();
        assert_eq!(self.requests().last().unwrap().1, OpCode::RemoveWatches);
        Decoder::new(&frame[8..]).read::<WatchesRequest<'_>>().unwrap().kind
    }

    fn reply_to_oldest(&mut self, code: ErrorCode) {
        let xid = self.session.pending.front_xid().unwrap();
        self.reply(xid, 5, code);
    }

    /// Returns the paths of the reads that the server has received. The `bool` says whether the
    /// read asks for a watch.
    fn watches_asked(&mut self) -> Vec<(&'static str, bool)> {
        let frames = std::mem::take(&mut self.inbox);
        let asked = |frame: &Vec<u8>| {
            let read: ReadRequest<'_> = Decoder::new(&frame[8..]).read().unwrap();
            let path = ["/a", "/b"].into_iter().find(|path| read.path == *path).unwrap();
            (path, read.watch)
        };
        frames.iter().map(asked).collect()
    }
}

#[test]
fn watcher_still_gets_its_event_after_a_refused_removal() {
    let mut pair = Pair::connected();
    pair.watch(1, "/a", Want::Data, "read");
    pair.reply(1, 5, ErrorCode::Ok);
    let watch = WatchEffect::Remove { path: "/a".into(), kind: WatcherType::Data };
    let op = OpCode::RemoveWatches;
    pair.step(Input::Submit(Request { op, body: &[], watch, reply: "removal" }));
    pair.reply(2, 5, ErrorCode::ThrottledOp);
    pair.notify(EventType::NodeDeleted, "/a");
    assert_eq!(pair.log(), ["read Ok", "removal ThrottledOp", "watcher 1 NodeDeleted /a"]);
}
