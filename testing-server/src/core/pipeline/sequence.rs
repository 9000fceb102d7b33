//! Assigns zxids to transactions, and requests that they are written to the disk.

use std::ops::Range;

use znode::proto::{ErrorCode, FRAME_LEN_MAX, SessionId, Xid, Zxid};

use super::txn::{Change, Prepared, Txn};
use crate::core::log::record::put_txn;
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::{Outbox, ReplyTo};
use crate::core::{Replica, ServerCore};
use crate::ensemble::peer::Role;
use crate::ensemble::zab::leader::Phase;
use crate::ensemble::zab::stream::PacketLimits;

impl ServerCore {
    /// Returns whether this server assigns zxids. This is the case for a standalone server, and for
    /// a leader that already serves clients.
    pub(crate) fn orders_writes(&self) -> bool {
        self.peer.as_ref().is_none_or(
            |peer| matches!(&peer.role, Role::Leading(leader) if leader.phase == Phase::Broadcast),
        )
    }

    /// Assigns the next zxid, prepares a transaction with `decide`, and requests that the
    /// transaction is written to the disk. Does nothing if this server does not assign zxids, or no
    /// longer does so after `decide`.
    pub(crate) fn put_in_order(
        &mut self,
        to: Option<ReplyTo>,
        cxid: Xid,
        session: SessionId,
        out: &mut Outbox,
        decide: impl FnOnce(&mut Self, Zxid) -> Change,
    ) {
        if !self.orders_writes() {
            return;
        }
        let zxid = self.replica.next_zxid();
        let change = decide(self, zxid);
        let txn = Txn {
            zxid,
            time_ms: self.replica.wall_ms(self.replica.now),
            session,
            change,
            digest: None,
        };
        self.append(to, cxid, txn, out);
    }

    /// Requests that a transaction is written to the disk. It is applied and answered when this is
    /// done.
    pub(crate) fn append(
        &mut self,
        to: Option<ReplyTo>,
        cxid: Xid,
        mut txn: Txn,
        out: &mut Outbox,
    ) {
        if !matches!(txn.change, Change::Error(_)) {
            txn.digest = self.replica.outstanding.digest();
        }
        if self.peer.is_some() {
            return self.propose(to, cxid, txn, out);
        }
        let durable = self.replica.settings.durable;
        let entry = if durable { self.log_entry(cxid, &mut txn, out) } else { 0..0 };
        out.append(txn.zxid, entry);
        self.replica.prepared.push_back(Prepared { to, txn });
    }

    /// Returns the log record of a transaction. The record is empty if the server has no disk.
    ///
    /// A transaction that is too long is replaced by an error. Otherwise, learners would refuse to
    /// read it, every later leader would send it again, and servers like Apache's could not read
    /// the log. A valid request can produce such a transaction, because the single word `auth`
    /// stands for all identities of the client, and each byte that is not valid UTF-8 becomes three
    /// bytes.
    #[inline(never)]
    pub(crate) fn log_entry(&mut self, cxid: Xid, txn: &mut Txn, out: &mut Outbox) -> Range<usize> {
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
        out.take_back_entry(&range);
        let refused = Change::Error(ErrorCode::MarshallingError);
        std::mem::replace(&mut txn.change, refused).discard(&mut self.replica.tree.acls);
        self.replica.outstanding.take_back(&mut self.replica.tree.acls);
        txn.digest = None;
        out.entry(|bytes| put_txn(txn, cxid, &self.replica.tree.acls, bytes))
    }

    /// Returns the maximum length of a transaction in bytes. Apache's servers accept transactions
    /// from other servers and from their logs that are twice as long as the longest request of a
    /// client.
    pub(crate) fn entry_len_max(&self) -> usize {
        let frame_len_max = self.replica.settings.rules.frame_len_max.max(FRAME_LEN_MAX);
        let format_max = match self.peer {
            Some(_) => PacketLimits::new(frame_len_max).entry_len_max(),
            None => ALONE_LEN_MAX,
        };
        frame_len_max.saturating_mul(2).min(format_max)
    }
}

impl Replica {
    /// Assigns and returns the zxid for the next transaction.
    pub(crate) fn next_zxid(&mut self) -> Zxid {
        self.outstanding.begin();
        self.last_prepared.0 += 1;
        self.last_prepared
    }

    /// Makes the last assigned zxid available again, because no transaction has used it.
    pub(crate) fn take_back_zxid(&mut self) {
        self.last_prepared.0 -= 1;
    }
}

/// The maximum length of a transaction on a standalone server, in bytes. A log stores this length
/// as a signed number of four bytes.
const ALONE_LEN_MAX: usize = 0x7fff_ffff;
