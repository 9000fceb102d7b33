//! Every state that each node has had, for the checks of what was true at some time.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use znode::Zxid;
use znode_testing::{NodeView, Write};

/// The committed writes of each path, in order. Paths are those of the servers.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    writes: BTreeMap<String, Vec<Write>>,
    /// The newest transaction that has written a node.
    pub(super) last: Zxid,
    /// The last transaction of the backup with which the history begins. Up to it, the history has
    /// only the last write of each restored node.
    pub(super) restored: Zxid,
    /// The operator's deletions.
    pub(super) forced: Vec<(Zxid, String)>,
}

/// A node, from its creation to its deletion.
#[derive(Debug, Clone, Copy)]
pub(super) struct Life<'a> {
    /// The node as it was created.
    pub(super) node: &'a NodeView,
    pub(super) deleted: Option<Zxid>,
    /// Whether the operator has deleted it.
    pub(super) is_forced: bool,
}

impl History {
    pub(super) fn new(restored: Zxid) -> Self {
        Self { restored, ..Self::default() }
    }

    pub(super) fn push(&mut self, write: Write) {
        self.last = self.last.max(write.zxid);
        self.forced.extend(write.is_forced.then(|| (write.zxid, write.path.clone())));
        self.writes.entry(write.path.clone()).or_default().push(write);
    }

    pub(super) fn writes(&self, path: &str) -> &[Write] {
        self.writes.get(path).map_or(&[], Vec::as_slice)
    }

    /// Returns each path that begins with this text, with its writes.
    pub(super) fn paths(&self, prefix: &str) -> impl Iterator<Item = (&str, &[Write])> {
        let paths = self.writes.range(prefix.to_owned()..);
        let paths = paths.take_while(move |(path, _)| path.starts_with(prefix));
        paths.map(|(path, writes)| (path.as_str(), writes.as_slice()))
    }

    /// Returns a node as it was after a transaction.
    pub(super) fn at(&self, path: &str, zxid: Zxid) -> Option<&NodeView> {
        self.writes(path).iter().rfind(|write| write.zxid <= zxid)?.node.as_ref()
    }

    /// Returns the state of a node after a transaction, and all later states.
    pub(super) fn since(&self, path: &str, zxid: Zxid) -> impl Iterator<Item = Option<&NodeView>> {
        let later = self.writes(path).iter().filter(move |write| write.zxid > zxid);
        [self.at(path, zxid)].into_iter().chain(later.map(|write| write.node.as_ref()))
    }

    /// Returns all nodes that have had a path which begins with this text.
    pub(super) fn lives(&self, prefix: &str) -> Vec<Life<'_>> {
        let mut lives = Vec::new();
        for (_, writes) in self.paths(prefix) {
            for life in writes.split_inclusive(|write| write.node.is_none()) {
                let deleted = life.last().filter(|last| last.node.is_none()).map(|last| last.zxid);
                let is_forced = life.last().is_some_and(|last| last.is_forced);
                lives.extend(life[0].node.as_ref().map(|node| Life { node, deleted, is_forced }));
            }
        }
        lives
    }

    /// Returns all children that a node has had, sorted by name.
    pub(super) fn children(&self, path: &str) -> Vec<Life<'_>> {
        let mut lives = self.lives(&format!("{path}/"));
        lives.retain(|life| !life.node.path[path.len() + 1..].contains('/'));
        lives
    }
}

impl Life<'_> {
    pub(super) fn created(&self) -> Zxid {
        self.node.stat.czxid
    }

    pub(super) fn name(&self) -> &str {
        self.node.path.rsplit('/').next().unwrap()
    }

    pub(super) fn parent(&self) -> &str {
        self.node.path.rsplit_once('/').unwrap().0
    }

    /// Returns the transactions from its creation to its deletion.
    pub(super) fn span(&self) -> RangeInclusive<Zxid> {
        self.created()..=self.deleted.unwrap_or(Zxid(i64::MAX))
    }

    pub(super) fn exists_at(&self, zxid: Zxid) -> bool {
        self.created() <= zxid && self.deleted.is_none_or(|deleted| deleted > zxid)
    }
}

/// Returns how many of these nodes have existed after `first`, and after each later transaction
/// before `end` that has created or deleted one of them.
pub(super) fn counts(lives: &[Life<'_>], first: Zxid, end: Zxid) -> impl Iterator<Item = usize> {
    let changes = lives.iter().flat_map(|life| [Some(life.created()), life.deleted]).flatten();
    let moments = [first].into_iter().chain(changes.filter(move |at| first < *at && *at < end));
    moments.map(|zxid| lives.iter().filter(|life| life.exists_at(zxid)).count())
}
