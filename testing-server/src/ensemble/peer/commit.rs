//! Applies committed transactions in order, and replies to the requests that waited for them.

use super::{QuorumPeer, Role};
use crate::core::ServerCore;
use crate::core::injected_bugs::Bug;
use crate::core::outbox::Outbox;

impl ServerCore {
    /// Applies all transactions that are committed and that this server has on its disk.
    pub(crate) fn apply_ready(&mut self, out: &mut Outbox) {
        loop {
            let Some(peer) = self.peer.as_deref_mut() else { return };
            let QuorumPeer { history, injected, role, .. } = peer;
            let Some(entry) = history.take_ready() else { break };
            if injected.is(Bug::HoleInHistory)
                && matches!(role, Role::Learning(_))
                && entry.zxid.0 % 8 == 0
            {
                history.forget_last();
            }
            // The leader need not decode the transactions that it has prepared itself.
            if self.replica.prepared.front().is_some_and(|first| first.txn.zxid == entry.zxid) {
                self.replica.apply_prepared(*injected, out);
            } else if let Some(opened) =
                self.replica.apply_logged(entry.zxid, &entry.bytes, *injected, out)
            {
                self.learner_touches(opened);
            }
        }
        self.complete_syncs(out);
    }
}
