//! Closes sessions, at the request of their clients or after they have expired.
//!
//! The transaction that closes a session also deletes its ephemeral nodes. If there are too many,
//! earlier transactions delete some of them. Between these transactions, the server processes
//! requests of other clients, so that no request waits for all deletions. Another client may then
//! see that some of the nodes are deleted and others are not.
//!
//! The client that closes the session gets its reply after the last transaction. A client that
//! wants to resume the session is also told only then that the session has ended. If it were told
//! earlier, it could open a new session and still find nodes of the old one.

use znode::__private::proto::{OpCode, SessionId, Xid, Zxid};

use super::sequence::{EpochExhausted, Sequencer};
use crate::core::ServerCore;
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::{Outbox, ReplyTo};
use crate::core::pipeline::txn::Change;
use crate::core::role::Route;
use crate::core::session::SessionSlot;
use crate::core::session::closing::Closing;

impl ServerCore {
    /// Returns whether this server can expire a session, or can request this from its leader.
    pub(crate) fn can_expire(&self, session: SessionId) -> bool {
        let slot = self.replica.sessions.find(session);
        slot.is_some_and(|slot| {
            self.replica.is_local(slot) || self.is_ordering_writes() || self.is_forwarding()
        })
    }

    /// Expires a session. A leader or a standalone server closes the session with a transaction
    /// that no client has requested. A learner forwards the request to its leader, as if the client
    /// had closed the session. If `is_urgent` is set, other requests wait until all ephemeral nodes
    /// of the session are deleted.
    pub(crate) fn expire(&mut self, session: SessionId, is_urgent: bool, out: &mut Outbox) {
        let Some(slot) = self.replica.sessions.find(session) else {
            return;
        };
        if let Some(Admitted { suppressed }) = self.replica.admit_log(LogTopic::Sessions) {
            tracing::info!(
                session_id = %session,
                similar_lines_omitted = suppressed,
                "session expired; deleting the session and its ephemeral nodes"
            );
        }

        // A local session has no ephemeral nodes, and no other server knows it.
        if self.replica.is_local(slot) {
            return self.replica.session_closed(session, None, out);
        }

        match self.route() {
            Route::Sequence(mut sequencer) if sequencer.is_ordering_writes() => {
                let outcome = sequencer.begin_close(slot, None, Xid(0), is_urgent, out);
                self.step_down_if_exhausted(outcome, out);
            }
            Route::Forward(learner) => {
                learner.forward(session, Xid(0), OpCode::CloseSession, &[], &[], out);
            }
            // The next leader gives the session its full timeout again.
            Route::Sequence(_) | Route::NoLeader => {}
        }
    }
}

impl Sequencer<'_> {
    /// Closes a session because its client has sent the request to another server. If the session
    /// is already closing, nothing else is necessary: the transaction that closes it also completes
    /// this request.
    pub(crate) fn close_session_for(
        &mut self,
        session: SessionId,
        cxid: Xid,
        out: &mut Outbox,
    ) -> Result<(), EpochExhausted> {
        match self.replica.sessions.find(session) {
            Some(slot) if !self.replica.is_local(slot) => {
                self.begin_close(slot, None, cxid, false, out)
            }
            // The session has ended, or is a local one of this server, which no learner can close.
            _ => Ok(()),
        }
    }

    /// Closes a session, unless it is already closing.
    pub(super) fn begin_close(
        &mut self,
        slot: SessionSlot,
        to: Option<ReplyTo>,
        cxid: Xid,
        is_urgent: bool,
        out: &mut Outbox,
    ) -> Result<(), EpochExhausted> {
        let Some(session) = self.replica.sessions.get_mut(slot).filter(|session| !session.closing)
        else {
            return Ok(());
        };

        session.closing = true;
        let session = session.id;
        self.prepare_close(Closing { session, to, cxid, after: Zxid::ZERO, is_urgent }, out)
    }

    /// Prepares the next transaction for a closing session that has many ephemeral nodes, if this
    /// transaction is due.
    pub(crate) fn continue_closing(&mut self, out: &mut Outbox) -> Result<(), EpochExhausted> {
        if let Some(closing) =
            self.replica.sessions.closing.next(self.replica.now, self.replica.last_processed)
        {
            self.prepare_close(closing, out)?;
        }
        Ok(())
    }

    /// Prepares the transaction that closes a session. If the session has too many ephemeral nodes
    /// for one transaction, prepares a transaction that only deletes some of the nodes.
    fn prepare_close(&mut self, closing: Closing, out: &mut Outbox) -> Result<(), EpochExhausted> {
        let Closing { session, to, cxid, .. } = closing;
        let zxid = self.replica.next_zxid();
        let change = self.preparer(session, zxid, &[]).close_session();

        if matches!(change, Change::CloseSession(_)) {
            let txn = self.transaction(zxid, session, change);
            self.append(to, cxid, txn, out)?;
            if let Some(proposer) = &mut self.proposer {
                proposer.reply_to_revalidations(session, out);
            }
            return Ok(());
        }

        self.replica.sessions.closing.push(self.replica.now, Closing { after: zxid, ..closing });
        // The transaction has no session id. Otherwise, a server might take it for the reply to the
        // client's request.
        let txn = self.transaction(zxid, SessionId::NONE, change);
        self.append(None, Xid(0), txn, out)
    }
}
