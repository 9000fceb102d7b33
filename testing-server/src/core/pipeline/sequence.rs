//! Assigns zxids to transactions, and requests that they are written to the disk.

use std::ops::Range;
use std::time::Duration;

use znode::__private::proto::{ErrorCode, FRAME_LEN_MAX, SessionId, Xid, Zxid};

use super::prepare::Preparer;
use super::txn::{Change, Prepared, Txn};
use crate::core::Replica;
use crate::core::auth::Identity;
use crate::core::log::record::put_txn;
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::{Outbox, ReplyTo};
use crate::ensemble::zab::leader::Proposer;

/// A server that assigns zxids: a standalone server, or a leader that serves clients.
///
/// Only this type makes transactions. A server in another role that wrote one to its log would use
/// the zxid of a different transaction.
pub(crate) struct Sequencer<'a> {
    pub(super) replica: &'a mut Replica,
    /// The leader; `None` on a standalone server.
    pub(super) proposer: Option<Proposer<'a>>,
}

/// A leader has proposed the transaction with the last zxid of its epoch, and must step down.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EpochExhausted;

impl<'a> Sequencer<'a> {
    pub(in crate::core) fn standalone(replica: &'a mut Replica) -> Self {
        Self { replica, proposer: None }
    }

    pub(crate) fn leader(replica: &'a mut Replica, proposer: Proposer<'a>) -> Self {
        Self { replica, proposer: Some(proposer) }
    }
}

impl Sequencer<'_> {
    /// Returns whether this server expires sessions and deletes containers. A leader that hands
    /// over leaves this to the next one.
    pub(super) fn is_ordering_writes(&self) -> bool {
        self.proposer.as_ref().is_none_or(Proposer::is_ordering_writes)
    }

    /// Returns the [`Preparer`] for the next transaction. `zxid` is the zxid of this transaction.
    pub(super) fn preparer<'a>(
        &'a mut self,
        session: SessionId,
        zxid: Zxid,
        identities: &'a [Identity],
    ) -> Preparer<'a> {
        let time_ms = self.replica.wall_ms(self.replica.now);
        let acl_room = self.entry_len_max();
        Preparer {
            tree: &mut self.replica.tree,
            outstanding: &mut self.replica.outstanding,
            schemes: &self.replica.schemes,
            identities,
            session,
            zxid,
            time_ms,
            acl_room,
            extended_types: self.replica.settings.rules.extended_types,
            enforce_quota: self.replica.settings.rules.enforce_quota,
            log_limits: &mut self.replica.log_limits,
            now: self.replica.now,
        }
    }

    /// Returns the transaction for a change, with the current time. `zxid` is from
    /// [`next_zxid`](Replica::next_zxid), and the result goes to [`append`](Self::append).
    pub(super) fn transaction(&self, zxid: Zxid, session: SessionId, change: Change) -> Txn {
        let time_ms = self.replica.wall_ms(self.replica.now);
        Txn { zxid, time_ms, session, change, digest: None }
    }

    /// Makes the transaction that creates a session.
    pub(crate) fn create_session(
        &mut self,
        to: Option<ReplyTo>,
        cxid: Xid,
        session: SessionId,
        timeout: Duration,
        out: &mut Outbox,
    ) -> Result<(), EpochExhausted> {
        let zxid = self.replica.next_zxid();
        let txn = self.transaction(zxid, session, Change::CreateSession(timeout));
        self.append(to, cxid, txn, out)
    }

    /// Requests that a transaction is written to the disk. It is applied and answered when it is
    /// committed.
    pub(super) fn append(
        &mut self,
        to: Option<ReplyTo>,
        cxid: Xid,
        mut txn: Txn,
        out: &mut Outbox,
    ) -> Result<(), EpochExhausted> {
        if !matches!(txn.change, Change::Error(_)) {
            txn.digest = self.replica.outstanding.digest();
        }

        // A standalone server without files needs no log record.
        let needs_record = self.proposer.is_some() || self.replica.settings.durable;
        let record = if needs_record { self.log_entry(cxid, &mut txn, out) } else { 0..0 };

        if let Some(proposer) = &mut self.proposer {
            return proposer.propose(self.replica, Prepared { to, txn }, record, out);
        }

        // A standalone server continues in `ServerCore::persisted`.
        out.append(txn.zxid, record);
        self.replica.prepared.push_back(Prepared { to, txn });
        Ok(())
    }

    /// Returns the log record of a transaction.
    ///
    /// A transaction that is too long is replaced by an error. Otherwise, learners would refuse to
    /// read it, every later leader would send it again, and servers like Apache's could not read
    /// the log. A valid request can produce such a transaction, because the single word `auth`
    /// stands for all identities of the client, and each byte that is not valid UTF-8 becomes three
    /// bytes.
    #[inline(never)]
    fn log_entry(&mut self, cxid: Xid, txn: &mut Txn, out: &mut Outbox) -> Range<usize> {
        let range = out.entry(|bytes| put_txn(txn, cxid, &self.replica.tree.acls, bytes));
        if range.len() <= self.entry_len_max() {
            return range;
        }

        if let Some(Admitted { suppressed }) = self.replica.admit_log(LogTopic::Writes) {
            tracing::warn!(
                session_id = %txn.session,
                zxid = %txn.zxid,
                len = range.len(),
                len_max = self.entry_len_max(),
                similar_lines_omitted = suppressed,
                "write refused: the transaction is too long for the log; both lengths are in bytes"
            );
        }

        out.discard_entry(&range);
        let refused = Change::Error(ErrorCode::MarshallingError);
        std::mem::replace(&mut txn.change, refused).discard(&mut self.replica.tree.acls);
        self.replica.outstanding.discard_newest(&mut self.replica.tree.acls);
        txn.digest = None;
        out.entry(|bytes| put_txn(txn, cxid, &self.replica.tree.acls, bytes))
    }

    /// Returns the maximum length of a transaction in bytes. Apache's servers accept transactions
    /// from other servers and from their logs that are twice as long as the longest request of a
    /// client.
    fn entry_len_max(&self) -> usize {
        let frame_len_max = self.replica.settings.rules.frame_len_max.max(FRAME_LEN_MAX);
        let format_max = match self.proposer {
            Some(_) => Proposer::entry_len_max(frame_len_max),
            None => STANDALONE_LEN_MAX,
        };
        frame_len_max.saturating_mul(2).min(format_max)
    }
}

impl Replica {
    /// Assigns and returns the zxid for the next transaction.
    pub(super) fn next_zxid(&mut self) -> Zxid {
        self.outstanding.begin();
        self.last_prepared.0 += 1;
        self.last_prepared
    }

    /// Makes the last assigned zxid available again, because no transaction has used it.
    pub(super) fn release_zxid(&mut self) {
        self.last_prepared.0 -= 1;
    }
}

/// The maximum length of a transaction on a standalone server, in bytes. A log stores this length
/// as a signed number of four bytes.
const STANDALONE_LEN_MAX: usize = 0x7fff_ffff;
