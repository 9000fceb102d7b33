//! Lists the writes that a server applies, for the checks of a simulation.

use znode::Zxid;

use super::tree::Tree;
use crate::testing::views::NodeView;

/// The creation or deletion of a node, or a change of its data.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Write {
    /// The transaction that the write is a part of.
    pub zxid: Zxid,
    /// The path of the node.
    pub path: String,
    /// The node directly after the write; `None` after a deletion.
    pub node: Option<NodeView>,
    /// Whether the operator of a simulation has deleted the node.
    pub is_forced: bool,
}

/// The writes that were not taken yet. Nothing is kept before the first call of
/// [`take`](Self::take).
#[derive(Debug, Default)]
pub(crate) struct Writes {
    applied: Option<Vec<Write>>,
    /// The transactions that this server has proposed for the operator.
    pub(crate) forced: Vec<Zxid>,
}

impl Writes {
    /// Notes a write that was just applied to the tree.
    pub(crate) fn note(&mut self, tree: &Tree, path: &[u8], zxid: Zxid) {
        if let Some(writes) = &mut self.applied {
            let path = String::from_utf8_lossy(path).into_owned();
            writes.push(Write { zxid, node: tree.node_view(&path), path, is_forced: false });
        }
    }

    pub(crate) fn take(&mut self) -> Vec<Write> {
        std::mem::take(self.applied.get_or_insert_default())
    }
}
