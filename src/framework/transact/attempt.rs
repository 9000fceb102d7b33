//! One attempt of a transaction: what it has read, and what it writes. This file is sans-IO.
//!
//! The commit consists of a check of each node that was read, a proof for each path at which no
//! node existed, and the writes, in this order. So the index of a refused operation shows whether
//! another client has changed what was read, or the transaction itself is wrong.
//!
//! ZooKeeper has no check that a node does not exist. The proof is a node that the transaction
//! creates and deletes again: the server refuses that if the node exists. No client can ever read
//! it.
//!
//! Nor can ZooKeeper check that a node was not deleted and recreated. The version of a witness
//! shows that: each transaction reads this node first, and writes it if it creates or deletes a
//! node.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::error::ErrorKind;
use crate::framework::anchors::is_blank;
use crate::ops::Op;
use crate::proto::{Stat, Version, Zxid};
use crate::types::acl::Acl;
use crate::types::create_mode::CreateMode;
use crate::types::path;
use crate::types::path_limits::check_path_limits;

/// What one attempt of a transaction has read, and what it writes.
#[derive(Debug, Default)]
pub(super) struct Attempt {
    /// The metadata of each node at its first read; `None` if there was no node.
    read: BTreeMap<String, Option<Stat>>,
    /// The data of each node as the transaction sees it, after its own writes; `None` if the node
    /// does not exist.
    data: BTreeMap<String, Option<Bytes>>,
    /// The data that was read from nodes with the version -1, whose [check](Self::checks) is a
    /// write.
    overflowed: BTreeMap<String, Option<Bytes>>,
    writes: Vec<(String, Write)>,
    /// Paths at which no node may exist, and for which no write creates one.
    absent: BTreeSet<String>,
    /// The paths of the witnesses, which are among the nodes that were read.
    witnesses: BTreeSet<String>,
    /// The paths whose data the body of the transaction has requested.
    requested: BTreeSet<String>,
}

/// The state of a node when the transaction read it: the transaction that had created it, and the
/// version of its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NodeState {
    czxid: Zxid,
    version: Version,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Write {
    /// Writes the data, and creates the node if there is none.
    Set(Bytes),
    Create(Bytes, CreateMode),
    Delete,
}

/// What the refusal of a commit means for the transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// Another client has changed what was read.
    Conflict,
    /// The parent of a node that must not exist is missing, too. The next commit proves that the
    /// parent does not exist.
    ParentMissing,
    /// The transaction cannot be executed, whatever other clients do.
    Invalid,
}

impl From<&Stat> for NodeState {
    fn from(stat: &Stat) -> Self {
        Self { czxid: stat.czxid, version: stat.version }
    }
}

impl Write {
    /// Returns what exists at the path of this write afterwards: the data of a node, or
    /// `Some(None)` if there is no node. Returns `None` if the write changes another path, because
    /// the server adds a number to it.
    fn resulting_data(&self) -> Option<Option<&Bytes>> {
        match self {
            Self::Create(_, mode) if mode.is_sequential() => None,
            Self::Set(data) | Self::Create(data, _) => Some(Some(data)),
            Self::Delete => Some(None),
        }
    }
}

impl Attempt {
    /// Returns the data of a node as the transaction sees it, or `Some(None)` if the node does not
    /// exist. Returns `None` if the transaction has neither read nor written the node.
    pub(super) fn data(&self, path: &str) -> Option<Option<Bytes>> {
        self.data.get(path).cloned()
    }

    /// Records that the body of the transaction requests the data of a node.
    pub(super) fn begin_read(&mut self, path: &str) {
        self.requested.insert(path.to_owned());
    }

    /// Records the result of reading a witness. Returns `false` if another read has begun before,
    /// because the witness would not show the changes between the two reads. If the node is a
    /// witness already, its first read stays.
    pub(super) fn record_witness(&mut self, path: &str, read: (Bytes, Stat)) -> bool {
        if self.requested.is_empty() {
            self.record_read(path, Some(read));
            self.witnesses.insert(path.to_owned());
        }
        self.witnesses.contains(path)
    }

    /// Records the result of a read, and returns the data as the transaction sees it: what it has
    /// written itself, otherwise the result of its first read.
    pub(super) fn record_read(&mut self, path: &str, read: Option<(Bytes, Stat)>) -> Option<Bytes> {
        self.record_stat(path, read.as_ref().map(|(_, stat)| stat));
        if let Some((data, Stat { version: Version::ANY, .. })) = &read {
            self.overflowed.entry(path.to_owned()).or_insert_with(|| Some(data.clone()));
        }

        let data = read.map(|(data, _)| data);
        self.data.entry(path.to_owned()).or_insert(data).clone()
    }

    /// Records the metadata of a node, unless the transaction has read the node before. `None`
    /// means that the node does not exist.
    pub(super) fn record_stat(&mut self, path: &str, stat: Option<&Stat>) {
        self.read.entry(path.to_owned()).or_insert(stat.copied());
    }

    /// Adds a write to the commit.
    pub(super) fn write(&mut self, path: &str, write: Write) {
        if let Some(data) = write.resulting_data() {
            self.data.insert(path.to_owned(), data.cloned());
        }
        self.writes.push((path.to_owned(), write));
    }

    /// Removes all writes, so that the commit only checks what was read.
    pub(super) fn discard_writes(&mut self) {
        self.writes.clear();
        self.data.clone_from(&self.overflowed);
    }

    /// Returns the paths that a [`Write::Set`] changes and that the transaction has not read. The
    /// commit has to know whether a node exists there.
    pub(super) fn unread(&self) -> Vec<String> {
        let mut known: BTreeSet<&str> = self.read.keys().map(String::as_str).collect();
        let mut unread = Vec::new();
        for (path, write) in self.writes_in_place() {
            // After its first write, the transaction knows whether the node exists.
            let is_first_use = known.insert(path);
            if is_first_use && matches!(write, Write::Set(_)) {
                unread.push(path.clone());
            }
        }
        unread
    }

    /// Returns whether the transaction needs no commit: it writes nothing, and has read at most one
    /// node, so it cannot have seen a mixture of old and new data.
    pub(super) fn needs_no_commit(&self) -> bool {
        self.writes.is_empty() && self.requested_reads().count() <= 1
    }

    /// Returns the nodes whose data the body has requested, each with the state in which it was
    /// read.
    pub(super) fn requested_reads(&self) -> impl Iterator<Item = (&str, Option<NodeState>)> {
        let requested = self.read.iter().filter(|(path, _)| self.requested.contains(*path));
        requested.map(|(path, stat)| (path.as_str(), stat.as_ref().map(NodeState::from)))
    }

    /// Returns a node that the transaction reads and deletes, if the transaction has no witness.
    pub(super) fn deleted_without_witness(&self) -> Option<&str> {
        if !self.witnesses.is_empty() {
            return None;
        }

        for (path, write) in &self.writes {
            if *write == Write::Delete && self.stat_when_read(path).is_some() {
                return Some(path);
            }
        }
        None
    }

    /// Determines the paths at which no node may exist, and adds the writes of the witnesses. Call
    /// this after the body of the transaction has returned, and after all [unread](Self::unread)
    /// paths have been looked up.
    pub(super) fn prepare_commit(&mut self) {
        // A node that the transaction creates needs no proof: the create fails if it exists.
        let mut absent = BTreeSet::new();
        for (path, stat) in &self.read {
            if stat.is_none() && !self.creates(path) {
                absent.insert(path.clone());
            }
        }
        self.absent = absent;

        // A witness only has to show creations and deletions.
        let only_updates = self
            .writes
            .iter()
            .all(|(path, write)| matches!(write, Write::Set(_)) && !self.was_missing(path));
        if only_updates {
            return;
        }
        for path in &self.witnesses {
            if let Some(Some(data)) = self.data.get(path) {
                self.writes.push((path.clone(), Write::Set(data.clone())));
            }
        }
    }

    /// Returns the nodes that get their first data from the commit, and that it does not delete.
    pub(super) fn blank_nodes_to_write(&self) -> Vec<(String, Stat)> {
        let mut nodes = BTreeMap::new();
        for (path, write) in self.writes_in_place() {
            if let Some(stat) = self.stat_when_read(path).filter(|stat| is_blank(stat)) {
                let (_, is_only_set) = nodes.entry(path).or_insert((*stat, true));
                *is_only_set &= matches!(write, Write::Set(_));
            }
        }

        nodes.retain(|_, (_, is_only_set)| *is_only_set);
        nodes.into_iter().map(|(path, (stat, _))| (path.clone(), stat)).collect()
    }

    /// Returns the metadata that was read of a node whose data the commit writes.
    pub(super) fn stat_of_written(&self, path: &str) -> Option<&Stat> {
        let mut writes = self.writes.iter().filter(|(written, _)| written == path);
        let is_set = matches!(writes.next(), Some((_, Write::Set(_))));
        self.stat_when_read(path).filter(|_| is_set)
    }

    /// Returns the paths at which no node may exist.
    pub(super) fn absent(&self) -> impl Iterator<Item = &str> {
        self.absent.iter().map(String::as_str)
    }

    /// Records that the commit needs no proofs, because reads have shown that the nodes are
    /// missing.
    pub(super) fn omit_proofs(&mut self) {
        self.absent.clear();
    }

    /// Returns the operations of the commit: checks of the nodes that were read, proofs that other
    /// nodes do not exist, and the writes. A proof leaves no node, so any `proof_acl` will do.
    pub(super) fn ops(&self, proof_acl: &[Acl]) -> Vec<Op> {
        let mut ops = self.checks();

        // The server refuses this pair if a node exists at the path.
        for path in &self.absent {
            ops.push(Op::create_with_acl(path, "", CreateMode::Persistent, proof_acl));
            ops.push(Op::delete(path, Version::ANY));
        }

        // A `Set` depends on whether the node exists after the writes before it.
        let mut exists: BTreeMap<&str, bool> =
            self.read.iter().map(|(path, stat)| (path.as_str(), stat.is_some())).collect();
        for (path, write) in &self.writes {
            let exists_before = exists.get(path.as_str()).copied().unwrap_or_default();
            if let Some(data) = write.resulting_data() {
                exists.insert(path, data.is_some());
            }

            // The checks above hold for the whole transaction, so the writes need no version.
            ops.push(match write {
                Write::Set(data) if exists_before => Op::set_data(path, data, Version::ANY),
                Write::Set(data) => Op::create(path, data, CreateMode::Persistent),
                Write::Create(data, mode) => Op::create(path, data, *mode),
                Write::Delete => Op::delete(path, Version::ANY),
            });
        }
        ops
    }

    /// Classifies the refusal of a commit. `kind` is the error of the operation with this index and
    /// path. After [`Refusal::ParentMissing`], the attempt has other operations.
    pub(super) fn handle_refusal(&mut self, kind: ErrorKind, index: usize, path: &str) -> Refusal {
        let checks_end = self.checks().len();
        let proofs_end = checks_end + 2 * self.absent.len();

        match kind {
            // A node that was read has been written or deleted.
            ErrorKind::BadVersion | ErrorKind::NoNode if index < checks_end => Refusal::Conflict,
            // A node that was missing has been created.
            ErrorKind::NodeExists if index < proofs_end => Refusal::Conflict,
            ErrorKind::NoNode if index < proofs_end => self.prove_parent(path),
            // Another client was first to create a node that this transaction found missing.
            ErrorKind::NodeExists if self.was_missing(path) => Refusal::Conflict,
            _ => Refusal::Invalid,
        }
    }

    /// Returns a node that the commit changes, and the state in which it was read.
    pub(super) fn changed_node(&self) -> Option<(&str, NodeState)> {
        for (path, _) in self.writes_in_place() {
            if let Some(stat) = self.stat_when_read(path) {
                return Some((path, stat.into()));
            }
        }
        None
    }

    /// Returns whether the transaction writes nothing.
    pub(super) fn is_read_only(&self) -> bool {
        self.writes.is_empty()
    }

    /// Returns whether the transaction creates, writes or deletes the node at `path`.
    pub(super) fn writes_to(&self, path: &str) -> bool {
        self.writes_in_place().any(|(written, _)| written == path)
    }

    /// Returns the metadata of a node that was read and existed.
    fn stat_when_read(&self, path: &str) -> Option<&Stat> {
        self.read.get(path)?.as_ref()
    }

    /// Returns whether a read has shown that the node does not exist.
    fn was_missing(&self, path: &str) -> bool {
        self.read.get(path) == Some(&None)
    }

    /// Returns the writes that change what exists at their own path. A write that creates a
    /// sequential node does not.
    fn writes_in_place(&self) -> impl Iterator<Item = &(String, Write)> {
        self.writes.iter().filter(|(_, write)| write.resulting_data().is_some())
    }

    /// Returns the operations that check the versions of the nodes that were read.
    fn checks(&self) -> Vec<Op> {
        let mut ops = Vec::new();
        for (path, stat) in &self.read {
            let Some(Stat { version, .. }) = *stat else { continue };
            if version == Version::ANY {
                // A node has the version -1 after an overflow, and a check of it accepts every
                // version. So the node is written, and the next version is checked. The data is
                // that which the node has after the transaction.
                let data = self.data(path).flatten().unwrap_or_default();
                ops.extend([Op::set_data(path, data, version), Op::check(path, Version(0))]);
            } else {
                ops.push(Op::check(path, version));
            }
        }
        ops
    }

    /// Returns whether the first write to `path` leaves a node there.
    fn creates(&self, path: &str) -> bool {
        let first_write = self.writes_in_place().find(|(written, _)| written == path);
        first_write.is_some_and(|(_, write)| write.resulting_data().flatten().is_some())
    }

    /// Records that the parent of a node that must not exist is missing, too. The next commit then
    /// proves that the parent does not exist, instead of the node.
    fn prove_parent(&mut self, path: &str) -> Refusal {
        // For a child of the root, only the chroot can be missing.
        let parent = path::parent(path).filter(|parent| *parent != "/");
        let Some(parent) = parent else { return Refusal::Invalid };
        // Each missing level takes a commit.
        if check_path_limits(parent).is_err() {
            return Refusal::Invalid;
        }

        self.absent.remove(path);
        if !self.creates(parent) {
            self.absent.insert(parent.to_owned());
        }
        Refusal::ParentMissing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPEN: [Acl; 1] = [Acl::open()];
    const PERSISTENT: CreateMode = CreateMode::Persistent;

    fn stat(version: i32) -> Stat {
        Stat { version: Version(version), ..Stat::default() }
    }

    /// Returns an attempt that has read nodes of these versions, and has made these writes.
    fn attempt(read: &[(&str, Option<i32>)], writes: &[(&str, Write)]) -> Attempt {
        let mut attempt = Attempt::default();
        for (path, version) in read {
            attempt.record_read(
                path,
                version.map(|version| (Bytes::from_static(b"old"), stat(version))),
            );
        }
        for (path, write) in writes {
            attempt.write(path, write.clone());
        }
        attempt.prepare_commit();
        attempt
    }

    fn set(data: &'static str) -> Write {
        Write::Set(Bytes::from_static(data.as_bytes()))
    }

    /// If a node is read twice, the second read returns the result of the first.
    #[test]
    fn discarded_write_does_not_reach_a_node_whose_version_has_overflowed() {
        let mut attempt = Attempt::default();
        attempt.record_read("/a", Some(("old".into(), stat(-1))));
        attempt.write("/a", Write::Set("new".into()));
        attempt.discard_writes();
        attempt.prepare_commit();
        assert_eq!(attempt.ops(&OPEN), [Op::set_data("/a", "old", -1), Op::check("/a", 0)]);
    }

    #[test]
    fn transaction_sees_its_own_writes() {
        let mut attempt = Attempt::default();
        assert_eq!(attempt.data("/a"), None);
        assert_eq!(attempt.record_read("/a", Some(("x".into(), stat(1)))), Some("x".into()));
        assert_eq!(attempt.record_read("/a", Some(("y".into(), stat(2)))), Some("x".into()));
        assert_eq!(attempt.ops(&OPEN), [Op::check("/a", 1)]);
        attempt.write("/a", set("z"));
        assert_eq!(attempt.data("/a"), Some(Some("z".into())));
        attempt.write("/a", Write::Delete);
        assert_eq!(attempt.data("/a"), Some(None));
        // A read that was in flight does not hide the write.
        attempt.write("/b", set("z"));
        assert_eq!(attempt.record_read("/b", None), Some("z".into()));
    }

    #[test]
    fn commit_checks_versions_before_it_changes_nodes() {
        let writes = [("/b", set("x")), ("/d", set("y")), ("/c", Write::Delete)];
        let attempt = attempt(&[("/b", Some(2)), ("/a", Some(1)), ("/d", None)], &writes);
        let expected = [
            Op::check("/a", 1),
            Op::check("/b", 2),
            Op::set_data("/b", "x", Version::ANY),
            Op::create("/d", "y", PERSISTENT),
            Op::delete("/c", Version::ANY),
        ];
        assert_eq!(attempt.ops(&OPEN), expected);
    }

    #[test]
    fn transaction_creates_only_missing_nodes() {
        let writes = [("/a", set("x")), ("/a", set("y")), ("/a", Write::Delete), ("/a", set("z"))];
        let expected = [
            Op::create("/a", "x", PERSISTENT),
            Op::set_data("/a", "y", Version::ANY),
            Op::delete("/a", Version::ANY),
            Op::create("/a", "z", PERSISTENT),
        ];
        assert_eq!(attempt(&[("/a", None)], &writes).ops(&OPEN), expected);
    }

    #[test]
    fn commit_does_not_look_up_known_nodes() {
        let create = Write::Create(Bytes::new(), PERSISTENT);
        let writes =
            [("/a", set("")), ("/b", create), ("/b", set("")), ("/c", set("")), ("/c", set(""))];
        assert_eq!(attempt(&[("/a", None)], &writes).unread(), ["/c"]);
    }

    /// After a lost reply, such a node does not show whether the commit was executed.
    #[test]
    fn sequential_node_does_not_change_the_node_without_a_number() {
        let job = Write::Create(Bytes::new(), CreateMode::PersistentSequential);
        let attempt = attempt(&[("/job", Some(1))], &[("/job", job.clone())]);
        assert_eq!(attempt.changed_node(), None);
        let mut unread = Attempt::default();
        unread.write("/job", job);
        unread.write("/job", set("x"));
        assert_eq!(unread.unread(), ["/job"]);
    }

    /// To do so, the commit creates and deletes the node.
    #[test]
    fn commit_verifies_that_a_node_is_still_missing() {
        let mut attempt = attempt(&[("/a/b/c", None), ("/d", Some(0))], &[]);
        let proof = |path: &str| {
            [
                Op::check("/d", 0),
                Op::create_with_acl(path, "", PERSISTENT, &OPEN),
                Op::delete(path, Version::ANY),
            ]
        };
        assert_eq!(attempt.ops(&OPEN), proof("/a/b/c"));
        for (path, parent) in [("/a/b/c", "/a/b"), ("/a/b", "/a")] {
            assert_eq!(attempt.handle_refusal(ErrorKind::NoNode, 1, path), Refusal::ParentMissing);
            assert_eq!(attempt.ops(&OPEN), proof(parent));
        }
        // Only the chroot can be missing above that.
        assert_eq!(attempt.handle_refusal(ErrorKind::NoNode, 1, "/a"), Refusal::Invalid);
        assert_eq!(attempt.handle_refusal(ErrorKind::NodeExists, 1, "/a"), Refusal::Conflict);
    }

    #[test]
    fn witness_is_written_only_if_a_node_is_created_or_deleted() {
        let create = Write::Create(Bytes::new(), CreateMode::PersistentSequential);
        for (path, write, is_written) in [
            ("/a", set("x"), false),
            ("/none", set("x"), true),
            ("/a", create, true),
            ("/a", Write::Delete, true),
        ] {
            let mut attempt = Attempt::default();
            assert!(attempt.record_witness("/w", ("kept".into(), stat(7))));
            attempt.record_stat("/a", Some(&stat(0)));
            attempt.record_stat("/none", None);
            attempt.write(path, write);
            attempt.prepare_commit();
            let ops = attempt.ops(&OPEN);
            assert!(ops.contains(&Op::check("/w", 7)));
            assert_eq!(ops.contains(&Op::set_data("/w", "kept", Version::ANY)), is_written);
        }
    }

    /// Other reasons for a refused commit are not conflicts.
    #[test]
    fn changed_node_leads_to_a_conflict() {
        let read = [("/a", Some(1)), ("/new", None), ("/none", None)];
        let create = Write::Create(Bytes::new(), PERSISTENT);
        let writes = [("/new", set("x")), ("/other", create), ("/b", Write::Delete)];
        let mut attempt = attempt(&read, &writes);
        let paths: Vec<_> = attempt.ops(&OPEN).iter().map(|op| op.path().to_owned()).collect();
        assert_eq!(paths, ["/a", "/none", "/none", "/new", "/other", "/b"]);
        for (kind, index, expected) in [
            (ErrorKind::BadVersion, 0, Refusal::Conflict),
            (ErrorKind::NoNode, 0, Refusal::Conflict),
            (ErrorKind::NoAuth, 0, Refusal::Invalid),
            (ErrorKind::NodeExists, 1, Refusal::Conflict),
            (ErrorKind::NoAuth, 2, Refusal::Invalid),
            (ErrorKind::NodeExists, 3, Refusal::Conflict),
            (ErrorKind::NodeExists, 4, Refusal::Invalid),
            (ErrorKind::NoNode, 5, Refusal::Invalid),
            (ErrorKind::NotEmpty, 5, Refusal::Invalid),
        ] {
            assert_eq!(
                attempt.handle_refusal(kind, index, &paths[index]),
                expected,
                "{kind:?} {index}"
            );
        }
    }
}
