//! The history of committed writes: every state that each node has had. Checks use it to ask what
//! was true at some time during a call.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use znode::Zxid;
use znode_testing::__private::Write;
use znode_testing::NodeView;

/// A zxid after all transactions, for the open end of a span.
pub(super) const END_OF_TIME: Zxid = Zxid(i64::MAX);

/// The committed writes of each path, in order. Paths are those of the servers. A write without a
/// node is a deletion.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    writes: BTreeMap<String, Vec<Write>>,
    /// The newest transaction that has written a node.
    pub(super) last: Zxid,
    /// The last transaction of the backup with which the history begins. Up to it, the history has
    /// only the last write of each restored node.
    pub(super) restored: Zxid,
    /// The zxid and the path of each deletion by the operator.
    pub(super) forced_deletions: Vec<(Zxid, String)>,
}

/// One node, from its creation to its deletion. A path can have several incarnations.
#[derive(Debug, Clone, Copy)]
pub(super) struct Incarnation<'a> {
    /// The node as it was created.
    pub(super) node: &'a NodeView,
    pub(super) deleted: Option<Zxid>,
    /// Whether the operator has deleted it.
    pub(super) is_force_deleted: bool,
}

impl History {
    pub(super) fn new(restored: Zxid) -> Self {
        Self { restored, ..Self::default() }
    }

    pub(super) fn push(&mut self, write: Write) {
        self.last = self.last.max(write.zxid);
        if write.is_forced {
            self.forced_deletions.push((write.zxid, write.path.clone()));
        }
        self.writes.entry(write.path.clone()).or_default().push(write);
    }

    pub(super) fn writes(&self, path: &str) -> &[Write] {
        self.writes.get(path).map_or(&[], Vec::as_slice)
    }

    /// Returns each path that begins with `prefix`, with its writes.
    pub(super) fn paths(&self, prefix: &str) -> impl Iterator<Item = (&str, &[Write])> {
        self.writes
            .range(prefix.to_owned()..)
            .take_while(move |(path, _)| path.starts_with(prefix))
            .map(|(path, writes)| (path.as_str(), writes.as_slice()))
    }

    /// Returns a node as it was after a transaction.
    pub(super) fn at(&self, path: &str, zxid: Zxid) -> Option<&NodeView> {
        self.writes(path).iter().rfind(|write| write.zxid <= zxid)?.node.as_ref()
    }

    /// Returns the state of a node after a transaction, and then all later states. `None` means
    /// that the node does not exist.
    pub(super) fn states_since(
        &self,
        path: &str,
        zxid: Zxid,
    ) -> impl Iterator<Item = Option<&NodeView>> {
        let later = self.writes(path).iter().filter(move |write| write.zxid > zxid);
        [self.at(path, zxid)].into_iter().chain(later.map(|write| write.node.as_ref()))
    }

    /// Returns all incarnations of the paths that begin with `prefix`.
    pub(super) fn incarnations(&self, prefix: &str) -> Vec<Incarnation<'_>> {
        let mut incarnations = Vec::new();
        for (_, all_writes) in self.paths(prefix) {
            for writes in all_writes.split_inclusive(|write| write.node.is_none()) {
                let Some(node) = &writes[0].node else { continue };
                let last = &writes[writes.len() - 1];
                let deleted = last.node.is_none().then_some(last.zxid);
                incarnations.push(Incarnation { node, deleted, is_force_deleted: last.is_forced });
            }
        }
        incarnations
    }

    /// Returns all children that a node has had, sorted by name.
    pub(super) fn children(&self, path: &str) -> Vec<Incarnation<'_>> {
        let mut descendants = self.incarnations(&format!("{path}/"));
        descendants.retain(|descendant| !descendant.node.path[path.len() + 1..].contains('/'));
        descendants
    }
}

impl Incarnation<'_> {
    pub(super) fn created(&self) -> Zxid {
        self.node.stat.czxid
    }

    pub(super) fn path(&self) -> &str {
        &self.node.path
    }

    pub(super) fn name(&self) -> &str {
        self.node.path.rsplit('/').next().unwrap()
    }

    pub(super) fn parent(&self) -> &str {
        self.node.path.rsplit_once('/').unwrap().0
    }

    /// Returns the transactions from its creation to its deletion.
    pub(super) fn span(&self) -> RangeInclusive<Zxid> {
        self.created()..=self.deleted.unwrap_or(END_OF_TIME)
    }

    pub(super) fn exists_at(&self, zxid: Zxid) -> bool {
        self.created() <= zxid && self.deleted.is_none_or(|deleted| deleted > zxid)
    }
}

/// Returns how many of these nodes have existed after `first`, and after each later transaction
/// before `end` that has created or deleted one of them.
pub(super) fn counts_between(
    nodes: &[Incarnation<'_>],
    first: Zxid,
    end: Zxid,
) -> impl Iterator<Item = usize> {
    let changes = nodes
        .iter()
        .flat_map(|node| [Some(node.created()), node.deleted])
        .flatten()
        .filter(move |zxid| first < *zxid && *zxid < end);
    let moments = [first].into_iter().chain(changes);
    moments.map(|zxid| nodes.iter().filter(|node| node.exists_at(zxid)).count())
}
