//! Snapshots in progress. Each contains the server's state after one transaction. The server
//! produces a snapshot in pieces, and continues to apply transactions in the meantime.
//!
//! Several snapshots can be in progress at the same time: some are written to the disk, others are
//! sent to learners. [`freeze`](crate::core::tree::freeze) explains the cost of a snapshot. There
//! are far fewer sessions and access control lists than nodes, so they are copied at the start.

use znode::__private::proto::Zxid;

use super::Replica;
use super::input::ConnId;
use crate::core::log::snapshot::{FILE_HEADER_LEN, Seal, StoredDigest, put_head, put_node};
use crate::core::tree::digest::DIGEST_VERSION;
use crate::core::tree::freeze::FreezeId;

/// The length of the pieces in which a running server copies a snapshot. No client is served while
/// a piece is copied, which takes a fraction of a millisecond.
pub(crate) const PIECE_LEN: usize = 64 * 1024;

/// All snapshots in progress.
pub(super) type Snapshots = Vec<SnapshotInProgress>;

#[derive(Debug)]
pub(super) struct SnapshotInProgress {
    id: SnapshotId,
    /// The connection to the learner that receives the snapshot; `None` if it is for a file.
    learner: Option<ConnId>,
    /// The encoded part of the snapshot before the nodes. It is empty after the first piece was
    /// taken.
    head: Vec<u8>,
}

/// The id of a snapshot in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SnapshotId {
    freeze: FreezeId,
    /// The last transaction that the snapshot contains.
    pub(crate) zxid: Zxid,
    /// The digest of the tree in the snapshot.
    pub(crate) digest: StoredDigest,
}

impl Replica {
    /// Starts a snapshot of the current state. The snapshot ends when its last piece has been taken
    /// or [`end_snapshot`](Self::end_snapshot) is called.
    pub(crate) fn begin_snapshot(&mut self) -> SnapshotId {
        let zxid = self.last_processed;
        // Zxid zero means that there is no digest. The field must always be written, since a reader
        // would otherwise interpret the next field as the digest.
        let none = StoredDigest { zxid: Zxid::ZERO, version: DIGEST_VERSION, digest: 0 };
        let known = self.settings.rules.digest && !self.digests.is_fuzzy();
        let digest = match known {
            true => StoredDigest { zxid, digest: self.tree.digest().cast_signed(), ..none },
            false => none,
        };
        let freeze = self.tree.freeze();
        let mut head = Vec::new();
        put_head(&self.tree, &self.sessions, &mut head);
        let id = SnapshotId { freeze, zxid, digest };
        self.snapshots.push(SnapshotInProgress { id, learner: None, head });
        id
    }

    /// Starts a snapshot of the current state for a learner. It has no file header, as a leader
    /// sends it. It also ends when the connection to the learner is lost.
    pub(crate) fn begin_learner_snapshot(&mut self, link: ConnId) {
        self.begin_snapshot();
        if let Some(begun) = self.snapshots.last_mut() {
            begun.head.drain(..FILE_HEADER_LEN);
            begun.learner = Some(link);
        }
    }

    /// Appends the next piece of a snapshot to `out`. A piece has about `len` bytes, or more if a
    /// single node is longer. Returns `true` if there are more pieces, `false` if the snapshot is
    /// complete, and `None` if the snapshot does not exist.
    pub(crate) fn snapshot_piece(
        &mut self,
        id: SnapshotId,
        len: usize,
        out: &mut Vec<u8>,
    ) -> Option<bool> {
        let found = self.snapshots.iter_mut().find(|found| found.id == id)?;
        let end = out.len() + len;
        out.append(&mut found.head);
        let more = self.tree.frozen(id.freeze, |node| {
            put_node(&node, out);
            out.len() >= end
        })?;
        if !more {
            self.end_snapshot(id);
        }
        Some(more)
    }

    /// Does the same as [`snapshot_piece`](Self::snapshot_piece) for the snapshot that a learner
    /// receives.
    pub(crate) fn learner_snapshot_piece(
        &mut self,
        link: ConnId,
        len: usize,
        out: &mut Vec<u8>,
    ) -> Option<bool> {
        let id = self.snapshots.iter().find(|found| found.learner == Some(link))?.id;
        self.snapshot_piece(id, len, out)
    }

    /// Ends a snapshot, even if not all pieces were taken.
    pub(crate) fn end_snapshot(&mut self, id: SnapshotId) {
        self.snapshots.retain(|found| found.id != id);
        self.tree.thaw(id.freeze);
    }

    /// Ends the snapshots of the learners for which `is_lost` returns `true`.
    pub(crate) fn end_learner_snapshots(&mut self, is_lost: impl Fn(ConnId) -> bool) {
        let is_over = |found: &mut SnapshotInProgress| found.learner.is_some_and(&is_lost);
        for found in self.snapshots.extract_if(.., is_over) {
            self.tree.thaw(found.id.freeze);
        }
    }

    /// Ends all snapshots in progress.
    pub(crate) fn abandon_snapshots(&mut self) {
        for found in std::mem::take(&mut self.snapshots) {
            self.tree.thaw(found.id.freeze);
        }
    }

    /// Returns a snapshot of the current state as a learner receives it.
    #[cfg(test)]
    pub(crate) fn snapshot_body(&mut self) -> Vec<u8> {
        let link = ConnId { slot: 0, generation: 0 };
        self.begin_learner_snapshot(link);
        let mut out = Vec::new();
        while self.learner_snapshot_piece(link, usize::MAX / 2, &mut out) == Some(true) {}
        super::log::snapshot::put_end(&mut out);
        out
    }

    /// Returns a complete snapshot of the current state in the file format.
    pub(crate) fn snapshot(&mut self) -> Vec<u8> {
        let id = self.begin_snapshot();
        let mut out = Vec::new();
        while self.snapshot_piece(id, usize::MAX / 2, &mut out) == Some(true) {}
        let mut seal = Seal::new();
        seal.note(&out);
        out.append(&mut seal.tail(id.digest, id.zxid));
        out
    }
}
