//! Replaces operations that a server does not support by older forms.
//!
//! A client cannot ask a server for its version. A server that does not support an operation
//! answers `Unimplemented`, and then closes the connection. So the session gives up the connection,
//! and sends the refused request in its older form on the next connection, before all other
//! requests. A refusal that arrives before the answers to earlier requests is handled in
//! `overtaking`.

use std::borrow::Cow;

use super::machine::Session;
use super::older_multi;
use super::output::{Answer, Cause, Failure, Notice, Outbox, Output, Unconfirmed};
use super::pending::Sent;
use super::replay;
use crate::proto::replies::{Create2Reply, PathReply};
use crate::proto::requests::{CreateRequest, WatchesRequest};
use crate::proto::{Decoder, ErrorCode, JutePut, OpCode, SessionId, Stat, Version, Zxid};
use crate::types::moment::Moment;

/// How often in a row a server may close a connection after `setWatches2`, before the client
/// connects without restoring its persistent watches.
const UNANSWERED_CLOSES_MAX: u32 = 2;

/// What the client knows about whether the servers support persistent watches. A server that does
/// not support them closes the connection. Since connections also break for other reasons, a single
/// broken connection must not end any watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PersistentSupport {
    /// The number of connections in a row that the server has closed without answering
    /// `setWatches2`.
    Closes(u32),
    /// The client has not restored its persistent watches on this connection, and the server has
    /// not answered anything yet.
    Without,
    /// The server has answered on a connection without persistent watches, and the client has then
    /// requested these watches. If the server closes the connection now, the persistent watches are
    /// the reason.
    Requested,
}

impl PersistentSupport {
    pub(super) const NONE: Self = Self::Closes(0);

    /// Returns whether a new connection restores persistent watches before any other request.
    pub(super) fn restores_persistent(self) -> bool {
        matches!(self, Self::Closes(..UNANSWERED_CLOSES_MAX))
    }

    /// Returns what the client knows about support for persistent watches, after it has given up a
    /// connection that the server had not closed.
    pub(super) fn outlived(self) -> Self {
        match self {
            Self::Closes(closes) => Self::Closes(closes),
            Self::Without | Self::Requested => Self::Closes(1),
        }
    }
}

/// Whether the servers support the operation `create2`, as far as answers in this session have
/// shown it. Servers before 3.5 do not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Create2 {
    /// Not known yet. The session keeps the record of each `create2` until it is answered.
    Untried,
    /// A server has refused a transaction with `create2` as unreadable. The session sends the older
    /// form of transactions, until an answer shows whether `create2` was the reason.
    Suspect,
    Known,
    /// The session sends `create` instead. The records of both operations are equal, and the
    /// session derives the metadata that the answer lacks.
    Missing,
}

impl Create2 {
    /// Returns the operation to send instead of `op`, and whether the session must keep the record
    /// of the request until it is answered.
    pub(super) fn applied(self, op: OpCode) -> (OpCode, bool) {
        match (op, self) {
            (OpCode::Create2, Self::Missing) => (OpCode::Create, true),
            (OpCode::Create2, Self::Untried | Self::Suspect) => (OpCode::Create2, true),
            _ => (op, false),
        }
    }
}

impl<R> Session<R> {
    /// Learns from an answer what the server supports. Returns the request, or `None` if the
    /// request is sent again in an older form.
    pub(super) fn learn(
        &mut self,
        now: Moment,
        sent: Sent<R>,
        code: ErrorCode,
        out: &mut Outbox<R>,
    ) -> Option<Sent<R>> {
        if code == ErrorCode::Unimplemented {
            self.note_unknown(sent.op, out);
        }
        match (sent.op, code) {
            (OpCode::Create2, ErrorCode::Unimplemented) => {
                self.give_up_connection(now, Unconfirmed::OlderServer, out);
                let Sent { body, watch, reply, .. } = sent;
                match body.filter(|_| self.ending().is_none()) {
                    Some(body) => self.outgoing.push_first(OpCode::Create2, body, watch, reply),
                    // An earlier server has known the operation, so the record was not kept.
                    None => {
                        let cause = self.ending().map_or(Cause::ConnectionLoss, Cause::Ended);
                        self.fail(&watch, reply, Failure { cause, sent: false }, out);
                    }
                }
                None
            }
            (OpCode::Create2, _) => {
                self.create2 = Create2::Known;
                Some(sent)
            }
            (OpCode::Multi, ErrorCode::MarshallingError) => self.multi_undecodable(now, sent, out),
            (OpCode::Multi, ErrorCode::Ok) if self.is_trial(&sent) => {
                self.avoid_newer_operations();
                Some(sent)
            }
            (OpCode::SetWatches2, ErrorCode::Unimplemented | ErrorCode::MarshallingError) => {
                self.give_up_persistent_watches(out);
                self.give_up_connection(now, Unconfirmed::OlderServer, out);
                None
            }
            (OpCode::SetWatches | OpCode::SetWatches2, ErrorCode::Ok) => {
                self.pacer.served();
                if sent.op == OpCode::SetWatches2 {
                    self.persistent_support = PersistentSupport::NONE;
                }
                Some(sent)
            }
            // The server is overloaded, or requires authentication. Another server may restore the
            // watches.
            (OpCode::SetWatches | OpCode::SetWatches2, code) => {
                self.give_up_connection(now, Unconfirmed::Refused(code), out);
                None
            }
            (OpCode::RemoveWatches, ErrorCode::MarshallingError) => {
                self.removed_otherwise(sent, out)
            }
            (OpCode::RemoveWatches, ErrorCode::ThrottledOp) => {
                let asked = sent.body.as_ref().and_then(|body| Decoder::new(body).read().ok());
                if let Some(WatchesRequest { path, kind }) = asked {
                    self.watches.note_throttled(&path, kind);
                }
                Some(sent)
            }
            // The server is closing the connection, so further requests on it would be lost.
            // ClickHouse Keeper may keep it, and would end the session with it.
            (
                OpCode::CreateContainer
                | OpCode::RemoveWatches
                | OpCode::AddWatch
                | OpCode::MultiRead
                | OpCode::GetEphemerals
                | OpCode::GetAllChildrenNumber
                | OpCode::WhoAmI,
                ErrorCode::Unimplemented,
            ) if self.identity.password.expose().iter().any(|byte| *byte != 0) => {
                self.leave_after_unknown(now, sent, out);
                None
            }
            (OpCode::CheckWatches, ErrorCode::MarshallingError) if sent.reply.is_none() => {
                self.check_refused(&sent.body?, out);
                None
            }
            _ => Some(sent),
        }
    }

    /// Learns from the refusal `Unimplemented` of an operation. Each unknown operation costs a
    /// connection, so the first one that shows a server before 3.5 counts for the others, too.
    pub(super) fn note_unknown(&mut self, op: OpCode, out: &mut Outbox<R>) {
        match op {
            OpCode::Create2 | OpCode::CreateContainer | OpCode::RemoveWatches => {
                self.avoid_newer_operations();
            }
            OpCode::SetWatches2 => self.give_up_persistent_watches(out),
            _ => {}
        }
    }

    /// Uses only operations that all servers support from now on. For servers that end the session
    /// when they get an unknown operation, this must happen before the first request.
    pub(super) fn avoid_newer_operations(&mut self) {
        self.create2 = Create2::Missing;
        self.watches.keep_at_server();
    }

    /// Handles a transaction that the server could not decode. An older server may be able to
    /// decode the older form of the transaction, which is therefore sent before all other requests.
    /// The server may have executed requests that were sent after the transaction, so these must
    /// not be reported as not executed.
    fn multi_undecodable(
        &mut self,
        now: Moment,
        sent: Sent<R>,
        out: &mut Outbox<R>,
    ) -> Option<Sent<R>> {
        if self.is_trial(&sent) {
            self.create2 = Create2::Untried;
        }
        let Some(older) = sent.body.as_deref().and_then(older_multi::older) else {
            return Some(sent);
        };
        if self.create2 != Create2::Missing {
            self.create2 = Create2::Suspect;
        }
        if !self.pending.is_empty() {
            self.give_up_connection(now, Unconfirmed::OlderServer, out);
        }
        if self.ending().is_some() {
            return Some(sent);
        }
        self.outgoing.push_first(OpCode::Multi, older, sent.watch, sent.reply);
        None
    }

    /// Returns whether the answer to this transaction shows if the server knows `create2`.
    fn is_trial(&self, sent: &Sent<R>) -> bool {
        self.create2 == Create2::Suspect && sent.body.as_deref().is_some_and(older_multi::is_older)
    }

    /// Returns the record to send for a transaction, which may be its older form.
    pub(super) fn applied_multi<'a>(&self, body: &'a [u8]) -> Cow<'a, [u8]> {
        let older = match self.create2 {
            Create2::Untried | Create2::Known => None,
            Create2::Suspect | Create2::Missing => older_multi::older(body),
        };
        older.map_or(Cow::Borrowed(body), |older| Cow::Owned(older.into()))
    }

    /// Handles a connection that the server has closed. If there was no answer to a request for
    /// persistent watches, the server may not support them. After the second time, the client
    /// connects without them.
    pub(super) fn closed_by_server(&mut self, out: &mut Outbox<R>) {
        let upon_them = self.pending.front_op() == Some(OpCode::SetWatches2);
        self.persistent_support = match self.persistent_support {
            PersistentSupport::Closes(closes) if upon_them => PersistentSupport::Closes(closes + 1),
            PersistentSupport::Closes(closes) => PersistentSupport::Closes(closes),
            PersistentSupport::Without => PersistentSupport::Closes(1),
            PersistentSupport::Requested if upon_them => {
                self.give_up_persistent_watches(out);
                PersistentSupport::NONE
            }
            PersistentSupport::Requested => PersistentSupport::Closes(UNANSWERED_CLOSES_MAX),
        };
    }

    /// Returns whether the client connects without restoring its persistent watches, to see whether
    /// they are the reason for closed connections.
    pub(super) fn try_without_persistent(&mut self) -> bool {
        let without = !self.persistent_support.restores_persistent()
            && self.watches.persistent().next().is_some();
        if without {
            self.persistent_support = PersistentSupport::Without;
        }
        without
    }

    /// Handles the first answer of a server. If persistent watches were not restored, the
    /// connection works without them, and the client now requests them to see whether it works with
    /// them, too.
    pub(super) fn first_answer_received(&mut self, now: Moment, out: &mut Outbox<R>) {
        if self.persistent_support == PersistentSupport::Without {
            self.persistent_support = PersistentSupport::Requested;
            self.restore_watches(now, replay::PERSISTENT, out);
            self.report_gap(out);
        }
    }

    /// Ends all persistent watches and notifies their watchers, because the new server does not
    /// support such watches. The one-shot watches that were restored by the same request are
    /// restored on the next connection.
    fn give_up_persistent_watches(&mut self, out: &mut Outbox<R>) {
        for watcher in self.watches.take_persistent() {
            out.push(Output::Notify(watcher, Notice::Unsupported));
        }
    }
}

/// Converts the answer to a `create` into that to a `create2`, by adding the metadata of the node.
///
/// The metadata of a node that was just created is known, except for its two times, which are 0:
/// the transaction is that of the answer, and no client has written the node since.
pub(super) fn with_stat(request: &[u8], answer: Answer, session: SessionId) -> Answer {
    let created: Result<PathReply<'_>, _> = Decoder::new(&answer.body).read();
    let asked: Result<CreateRequest<'_>, _> = Decoder::new(request).read();
    let (ErrorCode::Ok, Ok(PathReply { path }), Ok(asked)) = (answer.code, created, asked) else {
        return answer;
    };
    let stat = stat_of_created(&asked, answer.zxid, session);
    let mut body = Vec::new();
    body.put(&Create2Reply { path, stat });
    Answer { body: body.into(), ..answer }
}

/// Returns the metadata of a node that was just created by the request `asked` in the transaction
/// `zxid`. The two times are 0.
pub(super) fn stat_of_created(asked: &CreateRequest<'_>, zxid: Zxid, session: SessionId) -> Stat {
    let is_ephemeral = asked.flags & 1 == 1;
    let data_length = i32::try_from(asked.data.unwrap_or_default().len());
    Stat {
        ephemeral_owner: if is_ephemeral { session } else { SessionId::NONE },
        data_length: data_length.expect("a request is bounded by the frame limit"),
        ..created_by(zxid)
    }
}

fn created_by(zxid: Zxid) -> Stat {
    let zero = Version(0);
    Stat { czxid: zxid, mzxid: zxid, pzxid: zxid, version: zero, aversion: zero, ..Stat::default() }
}
