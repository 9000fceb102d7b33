//! Handles the two refusals that Apache's servers send before the answers to earlier requests.
//!
//! | refusal | sent by | afterwards |
//! |---|---|---|
//! | `Unimplemented` | the thread that receives an unknown operation | the server closes the connection |
//! | `NotReadOnly` | the first thread of a read-only server | the earlier answers follow |
//!
//! Any other answer out of order shows that the server does not follow the protocol.

use bytes::Bytes;

use super::machine::Session;
use super::output::{Answer, Cause, Failure, Outbox, Output, Unconfirmed};
use super::pending::Sent;
use super::phase::Phase;
use crate::proto::{ErrorCode, OpCode, ReplyHeader};
use crate::types::moment::Moment;

impl<R> Session<R> {
    /// Handles an answer that does not belong to the oldest request.
    #[cold]
    pub(super) fn overtaken(&mut self, now: Moment, header: ReplyHeader, out: &mut Outbox<R>) {
        if header.error == ErrorCode::Unimplemented
            && let Some(sent) = self.pending.remove(header.xid)
        {
            return self.leave_after_unknown(now, sent, out);
        }
        match &mut self.phase {
            Phase::Connected(connected)
                if header.error == ErrorCode::NotReadOnly
                    && connected.read_only
                    && connected.early_refusals.len() < self.pending.len() =>
            {
                connected.early_refusals.push_back(header);
            }
            _ => self.out_of_order(now, out),
        }
    }

    /// Delivers the refusals of a read-only server whose requests have become the oldest.
    #[cold]
    pub(super) fn deliver_early_refusals(&mut self, now: Moment, out: &mut Outbox<R>) {
        while let Phase::Connected(connected) = &mut self.phase
            && let Some(&header) = connected.early_refusals.front()
            && self.pending.front().is_some_and(|sent| sent.xid == header.xid)
        {
            connected.early_refusals.pop_front();
            let frame = Bytes::from_static(&[0; ReplyHeader::LEN]);
            self.answered(now, header, frame, out);
        }
    }

    /// Gives up the connection after the server has refused an unknown operation. A `create2` is
    /// not sent again in its older form: it must not take effect, because an earlier request may
    /// not have. Its caller can repeat it safely.
    pub(super) fn leave_after_unknown(&mut self, now: Moment, sent: Sent<R>, out: &mut Outbox<R>) {
        let Sent { xid, op, watch, reply, .. } = sent;
        self.note_unknown(op, out);
        self.give_up_connection(now, Unconfirmed::OlderServer, out);
        let unsent = Failure { cause: Cause::ConnectionLoss, sent: false };
        if op == OpCode::Create2 {
            return self.fail(&watch, reply, unsent, out);
        }
        self.fail(&watch, None, unsent, out);
        if let Some(reply) = reply {
            let answer = Answer { code: ErrorCode::Unimplemented, ..Answer::done(xid) };
            out.push(Output::Reply(reply, Ok(answer)));
        }
    }
}
