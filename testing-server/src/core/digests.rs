//! The recent digests of the server's tree. The server compares them with the digests in logs and
//! snapshots.

use std::collections::VecDeque;

use znode::__private::proto::Zxid;

use super::Replica;
use crate::core::log::snapshot::StoredDigest;
use crate::core::tree::digest::DIGEST_VERSION;

/// The server stores the digest after every transaction whose zxid is a multiple of this number.
const REMEMBERED_EVERY: i64 = 128;

/// The maximum number of stored digests.
const REMEMBERED_MAX: usize = 1024;

/// The digests of one server.
#[derive(Debug, Default)]
pub(crate) struct Digests {
    /// The stored digests, oldest first. Each has the zxid of the transaction after which the tree
    /// had this digest.
    history: VecDeque<(Zxid, u64)>,
    /// Set while the tree contains only some effects of a transaction. Its digest cannot be
    /// compared during this time.
    fuzzy_range: Option<FuzzyRange>,
    /// The latest transaction after which the tree differed from its predicted digest, until
    /// [`take_mismatch`](Self::take_mismatch) returns this transaction.
    mismatch: Option<Zxid>,
}

/// Where the range of transactions ends after which digests cannot be compared.
///
/// This range exists after a fuzzy snapshot was loaded, which a server has written while it applied
/// transactions. Such a snapshot contains some effects of later transactions. Until the log of
/// these transactions has been replayed, the tree does not match any state that ever existed.
#[derive(Debug, Clone, Copy)]
enum FuzzyRange {
    /// The range ends with the transaction to which the digest in the snapshot belongs.
    UntilDigest(StoredDigest),
    /// The range ends with this transaction at the latest.
    Until(Zxid),
    /// The snapshot does not contain the end of the range.
    Unknown,
}

impl Digests {
    /// Returns the stored digests, oldest first.
    pub(crate) fn history(&self) -> impl Iterator<Item = (Zxid, u64)> {
        self.history.iter().copied()
    }

    /// Returns the latest transaction after which the tree differed from its predicted digest. Each
    /// mismatch is returned only once, so that it is reported once.
    pub(crate) fn take_mismatch(&mut self) -> Option<Zxid> {
        self.mismatch.take()
    }

    /// Returns the transaction to which the digest in the loaded snapshot belongs, if the replayed
    /// logs ended before that transaction. The digest could not be compared in this case.
    pub(crate) fn awaited(&self) -> Option<Zxid> {
        match self.fuzzy_range {
            Some(FuzzyRange::UntilDigest(stored)) => Some(stored.zxid),
            _ => None,
        }
    }

    /// Returns whether the tree may contain only some effects of later transactions. Digests cannot
    /// be compared during this time.
    pub(crate) fn is_fuzzy(&self) -> bool {
        self.fuzzy_range.is_some()
    }
}

impl Replica {
    /// Prepares the comparison of digests after a snapshot was loaded. `stored` is the digest in
    /// the snapshot, and `zxid` is the last transaction that the snapshot contains completely. A
    /// snapshot that was received from a leader has no digest.
    pub(super) fn loaded_digest(&mut self, stored: Option<StoredDigest>, zxid: Zxid) {
        self.digests.fuzzy_range = match stored.filter(|stored| stored.zxid > Zxid::ZERO) {
            _ if !self.settings.rules.digest || zxid == Zxid::ZERO => None,
            // An older digest belongs to a transaction before the snapshot. This happens when a new
            // epoch has begun, and no transaction was applied in between.
            Some(stored) if stored.zxid < zxid => None,
            Some(stored) => Some(FuzzyRange::UntilDigest(stored)),
            None => Some(FuzzyRange::Unknown),
        };
        self.end_at(zxid);
    }

    /// Declares that the loaded snapshot contains no effects of transactions after `zxid`, so that
    /// digests can be compared from then on. This is needed for a snapshot without a digest. A
    /// standalone server or a leader knows this zxid, since it has all transactions. A learner
    /// receives the zxid from its leader.
    pub(crate) fn end_fuzzy_range(&mut self, zxid: Zxid) {
        if matches!(self.digests.fuzzy_range, Some(FuzzyRange::Unknown)) {
            self.digests.fuzzy_range = Some(FuzzyRange::Until(zxid));
            self.end_at(self.last_processed);
        }
    }

    /// Compares the predicted digest with the digest of the tree after a transaction was applied.
    /// This happens only for every 128th transaction. Updating the digest once after many
    /// transactions is much cheaper than after each of them, because they often change the same
    /// nodes.
    #[inline]
    pub(crate) fn digest_applied(&mut self, zxid: Zxid, predicted: Option<u64>) {
        if zxid.0 % REMEMBERED_EVERY == 0 {
            self.digest_replayed(zxid, predicted);
        }
    }

    /// Compares the digest in a log record with the digest of the tree after the record was
    /// replayed.
    pub(super) fn digest_replayed(&mut self, zxid: Zxid, recorded: Option<u64>) {
        if self.digests.is_fuzzy() {
            return self.end_at(zxid);
        }
        let digest = self.tree.digest();
        if self.settings.rules.digest && recorded.is_some_and(|recorded| recorded != digest) {
            self.digest_differs(zxid);
        }
        if zxid.0 % REMEMBERED_EVERY == 0 {
            if self.digests.history.len() == REMEMBERED_MAX {
                self.digests.history.pop_front();
            }
            self.digests.history.push_back((zxid, digest));
        }
    }

    /// Ends the fuzzy range if `zxid` is its last transaction. If the snapshot contains a digest
    /// for this transaction, the tree is compared with it.
    fn end_at(&mut self, zxid: Zxid) {
        match self.digests.fuzzy_range {
            Some(FuzzyRange::Until(end)) if end <= zxid => self.digests.fuzzy_range = None,
            Some(FuzzyRange::UntilDigest(stored)) if stored.zxid <= zxid => {
                self.digests.fuzzy_range = None;
                let differs = stored.digest.cast_unsigned() != self.tree.digest();
                if stored.zxid == zxid && stored.version == DIGEST_VERSION && differs {
                    self.digest_differs(zxid);
                }
            }
            _ => {}
        }
    }

    /// Records a digest mismatch, which means that some server has a bug. Like Apache's server,
    /// this server continues.
    fn digest_differs(&mut self, zxid: Zxid) {
        self.stats.digest_mismatches += 1;
        self.digests.mismatch = Some(zxid);
    }
}
