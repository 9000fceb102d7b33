//! Tests a mirror that is used in several sessions, one after the other.

use std::time::Duration;

use super::*;
use crate::error::RecipeError;

fn error(path: &str) -> RecipeError {
    RecipeError::lost(path, "in this test")
}

fn retry_after(ms: u64) -> AfterError {
    AfterError::Retry(Duration::from_millis(ms))
}

impl Pair {
    /// Ends the session. All messages in flight and all unfinished requests are lost.
    pub(super) fn end_session(&mut self) {
        if self.is_session_over {
            return;
        }
        while !self.updates.is_empty() {
            self.process_update();
        }
        self.interrupt(Cause::SessionOver, &error("/r"));
        (self.is_session_over, self.is_connected) = (true, false);
    }

    fn interrupt(&mut self, cause: Cause, error: &RecipeError) -> Interruption {
        self.wire.clear();
        self.in_flight.clear();
        self.done.clear();
        self.requests.clear();
        self.scheduler = ReadScheduler::new();
        let mut out = Vec::new();
        let interruption = self.mirror.interrupt(cause, error, self.last_zxid, 0, &mut out);
        self.apply_changes(out);
        interruption
    }

    /// Begins the next session, whose connections are numbered from the beginning.
    pub(super) fn begin_session(&mut self) {
        (self.is_session_over, self.is_connected) = (false, true);
        self.connection = Connection { session: self.connection.session + 1, state: 1 };
        // Requests are sent only to a server that has the transactions that earlier sessions have
        // seen.
        self.last_zxid = Zxid(self.server.zxid);
        let seen = self.mirror.zxid_to_catch_up(self.connection.session);
        assert!(seen.is_none_or(|seen| self.last_zxid >= seen));
        let mut out = Vec::new();
        if !self.mirror.record_watch(self.connection.session, &mut out) {
            self.mirror.reread_stale();
        }
        self.apply_changes(out);
    }

    fn filled(scope: Scope) -> Self {
        let mut pair = Self::new(scope);
        PATHS.iter().for_each(|path| pair.execute(path, 0));
        pair.settle();
        assert_eq!(pair.marks, ["filled"]);
        pair
    }
}

/// In the next session, the cache reports only what has changed meanwhile.
#[test]
fn cache_keeps_its_nodes_after_the_session_has_ended() {
    for scope in [Scope::Node, Scope::Children, Scope::Tree] {
        let mut pair = Pair::filled(scope);
        let held: Vec<_> = pair.mirror.nodes().collect();
        let seen = pair.mirror.as_of("/r/a");
        pair.end_session();
        assert!(pair.mirror.nodes().eq(held), "the copy must be kept");
        assert_eq!(pair.mirror.as_of("/r/a"), seen, "known states must stay valid");
        // Written, deleted, and recreated with the same version.
        for (path, verb) in [("/r", 0), ("/r/a/x", 2), ("/r/a/y", 2), ("/r/a/y", 0)] {
            pair.execute(path, verb);
        }
        let requests = pair.next_request;
        pair.settle();
        pair.assert_converged();
        assert_eq!(pair.marks, ["filled", "interrupted", "resumed", "resynced"]);
        let reads = pair.next_request - requests;
        assert!(reads <= 2 * PATHS.len(), "{reads} requests: more than what has changed was read");
    }
}

#[test]
fn connections_of_different_sessions_are_distinguished() {
    let mut pair = Pair::filled(Scope::Tree);
    let first = pair.connection;
    assert!(pair.mirror.is_complete_on(first));
    pair.end_session();
    assert!(!pair.mirror.is_complete_on(first));
    pair.begin_session();
    assert_eq!(pair.connection.state, first.state);
    let second = pair.connection;
    assert!(!pair.mirror.is_complete_on(second), "the nodes were not compared yet");
    pair.settle();
    assert!(pair.mirror.is_complete_on(second) && !pair.mirror.is_complete_on(first));
    assert_eq!(pair.mirror.settled_as_of("/r", first), None);
    // A late reply to a request of the first session does not change that.
    pair.mirror.record_reply(SessionAtRequest {
        zxid: Zxid(1),
        connection: Connection { state: 9, ..first },
    });
    assert!(pair.mirror.is_complete_on(second));
}

/// The same error is reported again, and the backoff is reset, if the cache was up to date in
/// between.
#[test]
fn repeated_error_is_reported_only_once() {
    let mut pair = Pair::filled(Scope::Node);
    let exhausted = RecipeError::exhausted("/r", "in this test");
    for _ in 0..2 {
        let mut interrupt = |cause, error: &RecipeError| {
            let Interruption { action, is_reported } = pair.interrupt(cause, error);
            (action, is_reported)
        };
        assert_eq!(interrupt(Cause::Refused, &error("/r")), (retry_after(250), true));
        assert_eq!(interrupt(Cause::Busy, &error("/r")), (retry_after(500), false));
        assert_eq!(interrupt(Cause::Busy, &exhausted), (retry_after(1000), true));
        assert!(!pair.mirror.record_watch(0, &mut Vec::new()), "the session is the same");
        pair.settle();
        assert_eq!(pair.marks.split_off(1), ["interrupted", "interrupted", "resynced"]);
    }
    assert_eq!(pair.interrupt(Cause::Invalid, &exhausted).action, AfterError::End);
    assert_eq!(pair.marks, ["filled"], "a permanent error is not an interruption");
}

/// If a server refuses a read before the cache is filled, the cache ends instead.
#[test]
fn cache_is_filled_despite_a_lost_session() {
    let mut pair = Pair::new(Scope::Tree);
    PATHS.iter().for_each(|path| pair.execute(path, 0));
    assert_eq!(pair.interrupt(Cause::Busy, &error("/r")).action, retry_after(250));
    assert_eq!(pair.interrupt(Cause::Refused, &error("/r")).action, AfterError::End);
    pair.end_session();
    pair.settle();
    pair.assert_converged();
    assert_eq!(pair.marks.last(), Some(&"filled"));
}

/// Tests a standalone server whose files were deleted, so that it numbers its transactions from the
/// beginning.
#[test]
fn cache_reads_all_nodes_again_after_the_servers_have_lost_transactions() {
    let mut pair = Pair::filled(Scope::Tree);
    pair.execute("/r/b/z", 0);
    pair.settle();
    let seen = pair.last_zxid;
    pair.end_session();
    pair.server = Server { data_length: LONG, ..Server::default() };
    for path in ["/r", "/r/b", "/r/a"] {
        pair.execute(path, 0);
    }
    assert_eq!(pair.mirror.zxid_to_catch_up(1), Some(seen));
    pair.mirror.distrust();
    pair.has_lost_transactions = true;
    pair.stamps.clear();
    assert_eq!(pair.mirror.get("/r/b/z").map(|node| node.stat.version), Some(Version(1)));
    pair.settle();
    pair.assert_converged();
    pair.assert_ages();
    assert!(pair.mirror.as_of("/r") < seen);
    pair.execute("/r", 0);
    pair.settle();
    pair.assert_converged();
}
