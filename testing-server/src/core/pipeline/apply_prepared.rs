//! Applies transactions that this server has prepared itself, and replies to their clients.

use znode::__private::proto::{SessionId, Zxid};

use super::apply::{Applier, Delivery, Outcome, header_error, put_body, put_failed};
use super::sequence::Sequencer;
use super::txn::{Change, Prepared, Txn};
use crate::core::injected_bugs::InjectedBug;
use crate::core::outbox::{Outbox, ReplyTo};
use crate::core::session::SessionScope;
use crate::core::{Replica, ServerCore};

impl ServerCore {
    /// Applies the transactions of a standalone server that are on its disk, up to `zxid`.
    pub(crate) fn persisted(&mut self, zxid: Zxid, out: &mut Outbox) {
        while self.replica.prepared.front().is_some_and(|first| first.txn.zxid <= zxid) {
            self.replica.apply_prepared(InjectedBug::default(), out);
            self.replica.advance_readers(out);
        }

        if !self.replica.sessions.closing.is_empty() {
            let outcome = Sequencer::standalone(&mut self.replica).continue_closing(out);
            self.step_down_if_exhausted(outcome, out);
        }
    }
}

impl Replica {
    /// Returns the [`Applier`] for the transaction with this zxid and time.
    pub(crate) fn applier<'a>(
        &'a mut self,
        zxid: Zxid,
        time_ms: i64,
        out: &'a mut Outbox,
    ) -> Applier<'a> {
        Applier {
            tree: &mut self.tree,
            delivery: Delivery {
                watches: &mut self.watches,
                connections: &self.connections,
                schemes: &self.schemes,
                receivers: &mut self.receivers,
                out,
            },
            zxid,
            time_ms,
        }
    }

    /// Applies the oldest prepared transaction, and answers the requests of its client up to the
    /// next one that must wait. If the client has disconnected, it gets no reply.
    pub(crate) fn apply_prepared(&mut self, injected: InjectedBug, out: &mut Outbox) {
        let Some(Prepared { to, txn }) = self.prepared.pop_front() else { return };

        // The requests before this write must not see it, so they get their replies first.
        let write = to.and_then(|to| self.take_write(to.conn, injected, out));
        let to = to.filter(|_| write.is_some());
        self.apply(txn, to, out);

        if let Some(to) = to
            && let Some(write) = write
        {
            self.finish_write(to.conn, &write, out);
        }
    }

    /// Applies a transaction. Then sends the watch events that it causes, and after them the reply
    /// to the client.
    fn apply(&mut self, txn: Txn, to: Option<ReplyTo>, out: &mut Outbox) {
        let Txn { zxid, session, digest: predicted_digest, .. } = txn;
        let error = header_error(&txn);
        let opens_session = matches!(txn.change, Change::CreateSession(_));
        self.last_processed = zxid;
        self.applied_count += 1;

        let mut results = std::mem::take(&mut self.results);
        results.clear();
        let mut applier = self.applier(zxid, txn.time_ms, out);
        // Without an outcome, `results` is the body of the reply. Only a multi fills it.
        let outcome = match txn.change {
            Change::Multi(changes) => {
                applier.apply_multi(changes, &mut results);
                None
            }
            Change::FailedMulti(errors) => {
                put_failed(&errors, &mut results);
                None
            }
            Change::CreateSession(_) | Change::Error(_) => None,
            change => Some(applier.apply(change)),
        };

        self.outstanding.applied(&mut self.tree.acls, zxid);
        self.digest_applied(zxid, predicted_digest);

        if opens_session {
            self.session_opened(session, to, out);
        } else if let Some(to) = to {
            out.reply_with(to, zxid, error, |body| match outcome {
                Some(outcome) => put_body(&self.tree, outcome, body),
                None => body.extend_from_slice(&results),
            });
        }
        self.results = results;

        // This closes the connection, so it comes after the reply.
        if let Some(Outcome::SessionClosed) = outcome {
            self.session_closed(session, to, out);
        }
    }

    fn session_opened(&mut self, session: SessionId, to: Option<ReplyTo>, out: &mut Outbox) {
        let Some(slot) = self.sessions.find(session) else {
            return;
        };
        if let Some(session) = self.sessions.get_mut(slot) {
            session.scope = SessionScope::Global;
        }

        // Nobody waits here for the session of a learner's client, or for an upgraded local one.
        if let Some(to) = to {
            let client = self.client_address(to.conn).map(tracing::field::display);
            tracing::debug!(session_id = %session, client, "session established");
            self.send_connect_response(to.conn, Some(slot), out);
        }
    }

    /// Removes a closed or expired session, and closes its connection. If a client has closed the
    /// session, the server has already replied. The client of an expired session gets no reply.
    pub(crate) fn session_closed(
        &mut self,
        session: SessionId,
        to: Option<ReplyTo>,
        out: &mut Outbox,
    ) {
        tracing::debug!(session_id = %session, "session closed");
        let conn = self.sessions.remove(session).and_then(|session| session.conn);
        for conn in [conn, to.map(|to| to.conn)].into_iter().flatten() {
            self.close(conn, out);
        }
    }
}
