//! Handles the messages of the server: handshakes, answers and notifications.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::fallback::with_stat;
use super::handshake::{HandshakeResult, Identity};
use super::input::WatchEffect;
use super::machine::{Session, put_request};
use super::older_multi::with_stats;
use super::output::{
    Answer, Cause, Ending, Established, Failure, Notice, Outbox, Output, Unconfirmed,
};
use super::pending::Sent;
use super::phase::{Connected, Handshaking, Phase};
use super::replay;
use super::validity::Committed;
use super::watched_path::WatchKind;
use crate::proto::{
    Decoder, ErrorCode, EventType, MultiHeader, OpCode, ReplyHeader, WatcherEvent, Xid, Zxid,
};
use crate::types::moment::Moment;
use crate::types::state::State;

impl<R> Session<R> {
    pub(super) fn received(&mut self, now: Moment, frame: Bytes, out: &mut Outbox<R>) {
        match &mut self.phase {
            Phase::Handshaking(Handshaking { sent_at, deadline }) => {
                let (sent_at, deadline) = (*sent_at, *deadline);
                self.handshake_done(now, sent_at, deadline, &frame, out);
            }
            Phase::Authenticating(_) => self.sasl_answered(now, &frame, out),
            Phase::Connected(connected) => {
                connected.note_received(now, self.timers.timeout());
                let mut from = Decoder::new(&frame);
                let Ok(header) = from.read::<ReplyHeader>() else {
                    return self.out_of_order(now, out);
                };
                match header.xid {
                    Xid::NOTIFICATION => self.notified(header.zxid, from, out),
                    Xid::PING if header.error == ErrorCode::Ok => self.pinged(now, out),
                    Xid::PING => {
                        self.give_up_connection(now, Unconfirmed::Refused(header.error), out);
                    }
                    Xid::AUTH => self.authenticated(now, header, out),
                    _ => {
                        let has_early_refusals = !connected.early_refusals.is_empty();
                        self.answered(now, header, frame, out);
                        if has_early_refusals {
                            self.deliver_early_refusals(now, out);
                        }
                    }
                }
            }
            // A frame that crossed the end of its connection.
            Phase::Waiting(_)
            | Phase::Resolving(_)
            | Phase::Preparing
            | Phase::Connecting(_)
            | Phase::Over(_) => {}
        }
    }

    /// Records that a part of the answer to the request `xid` has arrived, so that the connection
    /// is not given up. This does not prolong `live_until` or `valid_until`, because the server may
    /// have sent the bytes long ago.
    pub(super) fn arriving(&mut self, now: Moment, xid: Xid) {
        if let Phase::Connected(connected) = &mut self.phase {
            connected.note_received(now, self.timers.timeout());
            connected.arriving = Some(xid);
        }
    }

    /// Gives up a connection whose server does not follow the protocol, because none of its answers
    /// can be trusted.
    pub(super) fn out_of_order(&mut self, now: Moment, out: &mut Outbox<R>) {
        self.give_up_connection(now, Unconfirmed::OutOfOrder, out);
    }

    /// Gives up a connection because of an answer of the server, or because of its silence.
    pub(super) fn give_up_connection(
        &mut self,
        now: Moment,
        why: Unconfirmed,
        out: &mut Outbox<R>,
    ) {
        if why == Unconfirmed::Silent {
            self.silent_at = now;
            self.pacer.postpone(&self.host, self.hosts.size());
        }
        out.push(Output::Unconfirmed(why));
        out.push(Output::Disconnect);
        self.lose_connection(now, out);
    }

    pub(super) fn handshake_done(
        &mut self,
        now: Moment,
        sent_at: Moment,
        deadline: Moment,
        frame: &[u8],
        out: &mut Outbox<R>,
    ) {
        match self.identity.check_response(frame) {
            HandshakeResult::Malformed => {
                self.ruled_out.add(self.host.clone());
                out.push(Output::Unconfirmed(Unconfirmed::NotZooKeeper));
                out.push(Output::Disconnect);
                self.try_next(now, out);
            }
            HandshakeResult::NoLocalSessions => {
                out.push(Output::Unconfirmed(Unconfirmed::NoLocalSessions));
                out.push(Output::Disconnect);
                self.try_next(now, out);
            }
            HandshakeResult::NotServing => {
                out.push(Output::Unconfirmed(Unconfirmed::NotServing));
                out.push(Output::Disconnect);
                self.try_next(now, out);
            }
            HandshakeResult::Expired => {
                self.is_expiry_confirmed = true;
                self.end(Ending::Expired, out);
            }
            HandshakeResult::Confirmed { session_id, password, timeout, read_only } => {
                let is_new = !self.identity.is_known;
                let is_known = self.identity.is_known || !read_only;
                self.identity = Identity { session_id, password: password.clone(), is_known };
                self.timers.confirmed(timeout, sent_at);
                // A read-only server has not confirmed the session with its quorum.
                if !read_only {
                    self.validity.confirmed(sent_at, timeout, is_new, self.pending.sent());
                }
                let established = Established { session_id, password, timeout };
                if established.ends_with_connection() {
                    self.avoid_newer_operations();
                }
                out.push(Output::Established(established));
                if !self.begin_sasl(now, deadline, read_only, out) {
                    self.enter_connected(now, read_only, out);
                }
            }
        }
    }

    /// Enters the connected state after the handshake, and restores the session on the new
    /// connection.
    pub(super) fn enter_connected(&mut self, now: Moment, read_only: bool, out: &mut Outbox<R>) {
        self.timers.connected();
        self.pacer.connected(now);
        self.ruled_out.disable();
        self.hosts.confirmed(&self.host);
        self.phase = Phase::Connected(Connected {
            last_sent: now,
            last_received: now,
            answer_by: Moment::START,
            arriving: None,
            pings: VecDeque::new(),
            read_only,
            early_refusals: VecDeque::new(),
            is_broken: false,
            search_at: self.begin_search(now, read_only),
        });
        self.restore(now, read_only, out);
    }

    /// Sends the identities and watches of the session on the new connection, before all queued
    /// requests.
    pub(super) fn restore(&mut self, now: Moment, read_only: bool, out: &mut Outbox<R>) {
        for body in self.auth.send_all() {
            put_request(out, Xid::AUTH, OpCode::Auth, body);
        }
        let without = self.try_without_persistent();
        let persistent = if without { &[] } else { replay::PERSISTENT };
        self.restore_watches(now, replay::ONE_SHOT.iter().chain(persistent), out);
        let state = if read_only { State::ConnectedReadOnly } else { State::Connected };
        out.push(Output::State(state));
        if without {
            // Its answer shows this as well as any other.
            return self.ping(now, out);
        }
        self.report_gap(out);
    }

    /// Requests all watches of these kinds on the new connection.
    pub(super) fn restore_watches<'a>(
        &mut self,
        now: Moment,
        kinds: impl IntoIterator<Item = &'a WatchKind>,
        out: &mut Outbox<R>,
    ) {
        for (op, body) in replay::requests(&self.watches, self.last_zxid, kinds, &self.limits) {
            self.send(now, op, &body, WatchEffect::None, None, out);
        }
        self.modes_restored(now, out);
    }

    /// Notifies persistent watchers of a gap: their watches are restored, but changes in the
    /// meantime were not reported.
    pub(super) fn report_gap(&self, out: &mut Outbox<R>) {
        for watcher in self.watches.persistent() {
            out.push(Output::Notify(watcher, Notice::Gap));
        }
    }

    pub(super) fn notified(&mut self, zxid: Zxid, mut from: Decoder<'_>, out: &mut Outbox<R>) {
        // An event that cannot be decoded is of an unknown kind, so no watcher waits for it.
        let Ok(event) = from.read::<WatcherEvent<'_>>() else {
            return;
        };
        let Ok(kind) = EventType::try_from(event.kind) else {
            return;
        };
        self.reported_zxid = self.reported_zxid.max(zxid);
        let zxid = (zxid > Zxid::ZERO).then_some(zxid);
        self.notify(kind, &event.path, zxid, out);
        if zxid.is_none()
            && let Some(parent) = self.unreported_parent(kind, &event.path)
        {
            self.notify(EventType::NodeChildrenChanged, parent, None, out);
        }
    }

    /// Passes an event to the watchers that it triggers.
    fn notify(&mut self, kind: EventType, path: &str, zxid: Option<Zxid>, out: &mut Outbox<R>) {
        let mut notified = std::mem::take(&mut self.notified);
        self.watches.trigger(kind, path, &mut notified);
        if !notified.is_empty() {
            let path: Arc<str> = path.into();
            for watcher in notified.drain(..) {
                let path = Arc::clone(&path);
                out.push(Output::Notify(watcher, Notice::Event { kind, path, zxid }));
            }
        }
        self.notified = notified;
    }

    pub(super) fn pinged(&mut self, now: Moment, out: &mut Outbox<R>) {
        self.pacer.served();
        self.first_answer_received(now, out);
        if let Phase::Connected(connected) = &mut self.phase
            && let Some(sent_at) = connected.pings.pop_front()
        {
            self.timers.answered(sent_at);
            self.validity.answered(now, sent_at);
            self.last_ping = now.since(sent_at);
        }
        self.repeat_throttled_removal();
    }

    /// Requests one discarded removal of a watch again. That happens only after the server has
    /// answered something else, so an overloaded server gets few of them.
    #[inline]
    fn repeat_throttled_removal(&mut self) {
        if let Some(removal) = self.watches.take_throttled() {
            self.remove_at_server(Some(removal), None);
        }
    }

    pub(super) fn authenticated(&mut self, now: Moment, header: ReplyHeader, out: &mut Outbox<R>) {
        if header.error != ErrorCode::Ok {
            self.auth.refuse();
            return self.end(Ending::AuthFailed, out);
        }
        let Some(waiters) = self.auth.accept() else { return self.out_of_order(now, out) };
        for reply in waiters {
            out.push(Output::Reply(reply, Ok(Answer::done(Xid::AUTH))));
        }
    }

    #[inline]
    pub(super) fn answered(
        &mut self,
        now: Moment,
        header: ReplyHeader,
        mut frame: Bytes,
        out: &mut Outbox<R>,
    ) {
        let Some(sent) = self.pending.answered(header.xid) else {
            return self.overtaken(now, header, out);
        };
        self.first_answer_received(now, out);
        self.timers.answered(sent.sent_at);
        if is_committed(sent.op, header, &frame) {
            let number = self.pending.done() - 1;
            let (sent_at, sent) = (sent.sent_at, self.pending.sent());
            self.validity.committed(Committed { sent_at, number, sent });
        }
        self.validity.answered(now, sent.sent_at);
        self.cut_answers.answered(&sent);
        let latency = now.as_nanos().saturating_sub(sent.sent_at.as_nanos());
        self.last_latency = latency;
        self.max_latency = self.max_latency.max(latency);
        // There are several requests to restore watches, and only the answer to the last one proves
        // that all changes after the newest known transaction were reported. A connection that
        // breaks before must not hide any.
        if !matches!(sent.op, OpCode::SetWatches | OpCode::SetWatches2) {
            self.last_zxid = self.last_zxid.max(header.zxid);
            self.pacer.served();
        }
        frame.advance(ReplyHeader::LEN);
        let ReplyHeader { xid, zxid, error: code } = header;
        let answer = Answer { xid, zxid, code, body: frame };
        if code != ErrorCode::ThrottledOp {
            self.repeat_throttled_removal();
        }
        if sent.is_plain() && code != ErrorCode::Unimplemented {
            if let Some(reply) = sent.reply {
                out.push(Output::Reply(reply, Ok(answer)));
            }
        } else {
            self.conclude(now, sent, answer, out);
        }
    }

    /// Handles the answer to a request that has an effect on the session.
    fn conclude(&mut self, now: Moment, sent: Sent<R>, mut answer: Answer, out: &mut Outbox<R>) {
        if sent.op == OpCode::Multi && has_session_moved(&answer) {
            return self.session_moved(now, sent, out);
        }
        let code = answer.code;
        let Some(sent) = self.learn(now, sent, code, out) else {
            return;
        };
        match sent.watch {
            WatchEffect::None => {}
            WatchEffect::Register(registration) => {
                let removal = self.watches.settle(&registration, Some(code));
                self.remove_at_server(removal, None);
                self.registered(&registration, code);
                if code == ErrorCode::Ok {
                    self.mode_added(&registration);
                }
            }
            WatchEffect::Remove { path, kind } if code == ErrorCode::Ok => {
                for (watcher, stood) in self.watches.remove(&path, kind) {
                    let path = Arc::clone(&path);
                    let notice = Notice::Removed { kind: stood.removed_event(), path };
                    out.push(Output::Notify(watcher, notice));
                }
                self.restore_shadowed(&path, kind);
                self.mode_removed(&path, kind);
            }
            WatchEffect::Remove { .. } => {}
        }
        if let Some(reply) = sent.reply {
            match (sent.op, &sent.body) {
                (OpCode::Create, Some(request)) => {
                    answer = with_stat(request, answer, self.identity.session_id);
                }
                (OpCode::Multi, Some(request)) => {
                    answer = with_stats(request, answer, self.identity.session_id);
                }
                _ => {}
            }
            out.push(Output::Reply(reply, Ok(answer)));
        }
        if sent.op == OpCode::CloseSession {
            self.close_answered(code, out);
        }
    }

    /// Ends the session for this client after the reply to `closeSession`. A server that refuses the
    /// request, for example without a login that it requires, keeps the session and its nodes.
    fn close_answered(&mut self, code: ErrorCode, out: &mut Outbox<R>) {
        let is_read_only =
            matches!(&self.phase, Phase::Connected(connected) if connected.read_only);
        let refusal = match code {
            // A server without a quorum cannot end a session for the other servers.
            ErrorCode::Ok if is_read_only && self.identity.is_known => ErrorCode::NotReadOnly,
            ErrorCode::Ok | ErrorCode::SessionExpired => return self.end(Ending::Closed, out),
            refusal => refusal,
        };
        out.push(Output::Unconfirmed(Unconfirmed::Refused(refusal)));
        self.end(Ending::LeftToExpire, out);
    }

    /// Handles a transaction that was refused because the session belongs to another server. The
    /// client has left that server because it was slow, and the server has claimed the session
    /// afterwards. No write can succeed on this connection any more. So the client connects again,
    /// which moves the session back.
    ///
    /// After other writes, the server closes the connection itself. Newer servers also do so after
    /// transactions (ZOOKEEPER-2886). The caller gets the same error in all cases.
    fn session_moved(&mut self, now: Moment, sent: Sent<R>, out: &mut Outbox<R>) {
        let Sent { watch, reply, .. } = sent;
        self.give_up_connection(now, Unconfirmed::Refused(ErrorCode::SessionMoved), out);
        self.fail(&watch, reply, Failure { cause: Cause::ConnectionLoss, sent: true }, out);
    }
}

/// Returns whether a transaction was refused because the session belongs to another server.
fn has_session_moved(answer: &Answer) -> bool {
    let first_result = Decoder::new(&answer.body).read::<MultiHeader>();
    first_result.is_ok_and(|result| result.error == ErrorCode::SessionMoved.code())
}

/// Returns whether an answer proves that a write was committed by a quorum, and that the leader had
/// not ended the session before.
///
/// The answer to a `sync` does not prove this, because it may come from a leader that was replaced,
/// or that has just ended the session. Nor does the answer to a transaction whose operations were
/// all refused: Apache's server sends it without an error in the header.
fn is_committed(op: OpCode, header: ReplyHeader, frame: &[u8]) -> bool {
    let first_result = frame.get(ReplyHeader::LEN..ReplyHeader::LEN + 4);
    header.error == ErrorCode::Ok
        && op.changes_nodes()
        && (op != OpCode::Multi || first_result.is_some_and(|kind| kind != [0xff; 4]))
}
