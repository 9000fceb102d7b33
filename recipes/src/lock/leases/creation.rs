//! Exchanges a semaphore's mutex for leases, and finds these after a lost reply.

use std::sync::Arc;

use znode::__private::{
    ClientInternals, OrphanNode, Resends, SendMark, check_transaction, find_own_sequential,
};
use znode::{CreateMode, Created, ErrorKind, Op, OpResult, Outcome, Version};

use super::Leases;
use crate::error::LockError;
use crate::guard::Guard;
use crate::node::Mode;
use crate::node::queue_node::QueueNode;
use crate::node::sequence::Naming;
use crate::support::retry::races;
use crate::support::uninterrupted::Uninterrupted;

impl Leases {
    /// Exchanges the mutex for `count` leases; see [`create_leases`](Self::create_leases). If the
    /// caller's future is dropped after the transaction was sent, the new leases are released in
    /// the background.
    pub(super) async fn grant(
        self: &Arc<Self>,
        head: Guard,
        count: u32,
    ) -> Result<Option<Vec<QueueNode>>, LockError> {
        let runtime = head.runtime();
        let (head, held_lock) = head.disarm();
        drop(held_lock);

        let leases = Arc::clone(self);
        let creating = async move { leases.create_leases(head, count).await };
        Uninterrupted::new(&runtime, creating).await
    }

    /// Creates the leases and deletes the queue node at the head of the queue, in one transaction.
    /// If that queue node does not exist any more, the transaction fails, no lease is created, and
    /// the result is `None`.
    async fn create_leases(
        &self,
        head: QueueNode,
        count: u32,
    ) -> Result<Option<Vec<QueueNode>>, LockError> {
        let client = &self.queue.client;
        let name = Naming::LEASE.prefix(&self.options.names, Mode::Exclusive, &client.guid());
        let prefix = znode::path::join(self.parent.as_str(), &name);
        // The client refuses a request with that many paths, so any more would only waste memory.
        let op_count = (count as usize).min(client.request_len_max() / prefix.len() + 1);

        // With the client's identities in each ACL, the transaction may be too long for a server.
        if count > 1 {
            let checked =
                check_transaction(client, &vec![&self.create_op(&prefix); op_count]).await;
            checked.map_err(|error| self.client_error(error))?;
        }

        let mut races = races();
        let mut resends = Resends::new();
        let first_sent_at = SendMark::new(client);
        loop {
            let delete_head = Op::delete(head.path(), Version::ANY);
            let creates = (0..op_count).map(|_| self.create_op(&prefix));
            match client.multi(std::iter::once(delete_head).chain(creates)).await {
                Ok(results) => {
                    let created = results.into_iter().filter_map(|result| match result {
                        OpResult::Created(created) => Some(created),
                        _ => None,
                    });
                    let created: Vec<Created> = created.collect();
                    // A faulty reply may omit new leases, or name ones that are in use. So its
                    // paths get no handles, which would delete their nodes when they are dropped.
                    if created.len() != count as usize {
                        self.sweep_leases(&prefix);
                        return Err(LockError::unexpected(&self.semaphore));
                    }
                    head.forget();
                    return Ok(Some(self.lease_nodes(created)));
                }
                // The node at the head is missing.
                Err(error) if error.kind() == ErrorKind::NoNode && error.op_index() == Some(0) => {
                    self.sweep_late_leases(&prefix, first_sent_at);
                    return Ok(None);
                }
                // The parent of the leases is missing.
                Err(error) if error.kind() == ErrorKind::NoNode => {
                    let sweep = |_: &LockError| self.sweep_late_leases(&prefix, first_sent_at);
                    races.pause(client, self.client_error(error)).await.inspect_err(sweep)?;
                    self.create_parent().await.inspect_err(sweep)?;
                }
                Err(error) => {
                    // Without a reply, the transaction may have been executed.
                    if Resends::needs_check(&error) {
                        let found = self.find_leases(&prefix, count).await?;
                        if !found.is_empty() {
                            head.forget();
                            let leases = self.lease_nodes(found);
                            // Another client may have deleted one. Dropping the others deletes them.
                            if leases.len() != count as usize {
                                return Ok(None);
                            }
                            return Ok(Some(leases));
                        }
                    }

                    if let Err(error) = resends.pause(client, error).await {
                        // The leases may exist, e.g. after a malformed reply. Without an owner,
                        // they would keep their permits until the session ends.
                        if error.outcome() == Outcome::Unknown {
                            self.sweep_leases(&prefix);
                        } else {
                            self.sweep_late_leases(&prefix, first_sent_at);
                        }
                        return Err(self.client_error(error));
                    }
                }
            }
        }
    }

    /// Returns the operation that creates one lease.
    fn create_op(&self, prefix: &str) -> Op {
        let data = self.options.node_data(&self.queue.client);
        Op::create(prefix, data, CreateMode::EphemeralSequential)
    }

    /// Returns the leases that a transaction without a reply has created. If a server refuses the
    /// search, they may exist without an owner, so the sweeper has to look for them.
    async fn find_leases(&self, prefix: &str, count: u32) -> Result<Vec<Created>, LockError> {
        let found = find_own_sequential(&self.queue.client, prefix, count as usize).await;
        if found.is_err() {
            self.sweep_leases(prefix);
        }
        found.map_err(|error| self.client_error(error))
    }

    /// Leaves the leases with this prefix to the sweeper, if an attempt to create them may be late.
    /// Only one attempt can delete the node at the head. That may be a late one, whose leases then
    /// have no owner.
    fn sweep_late_leases(&self, prefix: &str, first_sent_at: SendMark) {
        if first_sent_at.may_be_late(&self.queue.client) {
            self.sweep_leases(prefix);
        }
    }

    /// Leaves the leases with this prefix to the sweeper.
    fn sweep_leases(&self, prefix: &str) {
        OrphanNode::late(&self.queue.client, prefix).sequential().sweep();
    }

    /// Returns the handles of leases that exist.
    fn lease_nodes(&self, leases: impl IntoIterator<Item = Created>) -> Vec<QueueNode> {
        let client = &self.queue.client;
        let leases = leases.into_iter();
        leases.map(|lease| QueueNode::existing(client, lease.path, lease.stat.czxid)).collect()
    }
}
