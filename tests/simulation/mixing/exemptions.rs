//! The exceptions that the manual makes from its promises. A check that fails asks for one, and
//! names the node and the span of time in which a fault would explain the failure.

use std::ops::RangeBounds;

use znode::Zxid;
use znode_testing::__private::late_transactions;

use super::{Run, locked};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Excuse {
    /// `docs/locks.md`: no other client can get the lock, "unless another client deletes the lock's
    /// node".
    LockNode,
    /// `Guard::release`: "if the connection is lost during the release, and another client deletes
    /// the node at the same time, the two deletions cannot be distinguished".
    Release,
    /// `docs/recipes.md`: a witness proves that a change was made once, "so no other client may
    /// delete it".
    Witness,
    /// `docs/recipes.md`: "no other client may delete the claims of a running worker".
    Claim,
    /// `docs/recipes.md`: "Stop the workers before you delete a queue".
    Item,
    /// `docs/queues.md`: "A client that removes items, by `remove` or as an operator, counts as
    /// another consumer."
    Consumer,
    /// `docs/sessions.md`: "All clients that delete these nodes must use the same witness."
    Transact,
    /// `docs/recipes.md`: "If another client deletes a node of a recipe, what the node has stored is
    /// lost".
    State,
    /// The same sentence: "and calls that use the node can fail".
    Error,
    /// `docs/recipes.md`: the anchor of a value does not help "if the container had no child yet".
    NewContainer,
    /// `docs/locks.md`: the deadline does not hold if an operator "ends the session".
    Expiry,
    /// `docs/queues.md`: if the leader's clock is set, "running delays become shorter or longer by
    /// the difference".
    Clock,
    /// `docs/znode-server.md`: after a restore, "restart the programs that use it". Programs that
    /// go on instead only have to show the restored data in their next session.
    NoRestart,
    /// `docs/sessions.md`: "a late write to a name that is used again hits the successor", and a
    /// late creation brings a node back.
    LateWrite,
}

impl Run {
    /// Returns whether the operator has deleted `node` in one of the transactions of `span`, or a
    /// late request that meant an earlier node of this name. A `*` in the path stands for any text.
    pub(super) fn excuses(&self, excuse: Excuse, node: &str, span: impl RangeBounds<Zxid>) -> bool {
        let Some(history) = self.history() else { return true };
        let matches = |path: &str| match node.split_once('*') {
            Some((prefix, suffix)) => path.starts_with(prefix) && path.ends_with(suffix),
            None => path == node,
        };
        let mut deletions = history.forced.iter();
        if self.excuses_if(excuse, deletions.any(|(zxid, it)| span.contains(zxid) && matches(it))) {
            return true;
        }
        let late = late_transactions(&self.world);
        let mut paths =
            history.paths(node.split('*').next().unwrap()).filter(|(it, _)| matches(it));
        let hits_successor = paths.any(|(_, writes)| {
            let mut of_successors = writes.iter().filter(|write| write.node.is_none()).skip(1);
            of_successors.any(|write| span.contains(&write.zxid) && late.contains(&write.zxid))
        });
        self.excuses_if(Excuse::LateWrite, hits_successor)
    }

    /// Returns `applies`, and notes that the run has needed the excuse.
    pub(super) fn excuses_if(&self, excuse: Excuse, applies: bool) -> bool {
        locked(&self.excused).extend(applies.then_some(excuse));
        applies
    }
}
