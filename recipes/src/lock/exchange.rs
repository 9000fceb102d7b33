//! Exchanges the queue node of a client that holds or wants a lock for another node with the same
//! sequence number, so that the client keeps its place in the queue.

use std::collections::BTreeSet;

use znode::__private::{ClientInternals, OrphanNode, Resends, SendMark, find_own};
use znode::{CreateMode, Error, ErrorKind, Op, OpResult, Outcome, Version, Zxid};

use super::acquire::LockQueue;
use crate::error::LockError;
use crate::guard::LostReason;
use crate::node::Mode;
use crate::node::queue_node::QueueNode;
use crate::node::sequence::{ContenderNode, Downgrade, Refusal};
use crate::support::retry::races;

/// What replaces a queue node.
#[derive(Clone, Copy)]
enum Exchange {
    /// A reader's node with the same GUID. The transaction deletes the old node.
    Downgrade,
    /// A writer's node with a new GUID for each attempt. The transaction only checks the old node.
    Upgrade,
}

impl LockQueue {
    /// Replaces a writer's queue node by a reader's, in one transaction.
    ///
    /// # Errors
    /// `LockLost` if the old node does not exist. `Client` with the client's own error; in this
    /// case the old node is deleted.
    pub(super) async fn downgrade(&self, old: QueueNode) -> Result<QueueNode, LockError> {
        let (path, _) = self.create_successor(&old, Exchange::Downgrade).await?;

        // Keep the old fencing token. Waiting contenders have higher tokens than the old node, but
        // lower ones than the new node, and a later holder must have a higher token.
        let new = QueueNode::existing(&self.client, path, old.token());
        old.forget();
        Ok(new)
    }

    /// Creates an exclusive queue node beside the shared one of a reader, and then checks whether
    /// other clients are in the queue. If there are any, deletes the new node and returns `None`.
    ///
    /// Clients that list the queue later see the new node ahead of theirs, and wait for it. Clients
    /// that have listed it earlier are in the list that is read here, since each client creates its
    /// node before it lists the queue. So if two readers do this at the same time, both may be
    /// refused, but never both succeed. Clients that are not in the list have higher fencing tokens
    /// than the new node, as later holders must.
    pub(super) async fn exclude_others(
        &self,
        ours: &QueueNode,
    ) -> Result<Option<QueueNode>, LockError> {
        let (path, czxid) = self.create_successor(ours, Exchange::Upgrade).await?;
        let new = QueueNode::existing(&self.client, path, czxid);

        let siblings = new.siblings().await.map_err(|error| self.exchange_error(error))?;
        let contenders = self
            .naming
            .contenders(siblings.iter(), &self.options.names)
            .map_err(|refusal| LockError::refused(&self.path, refusal))?;
        if is_only_contender(&contenders, ours.name(), new.name()) {
            return Ok(Some(new));
        }

        new.remove().await.map_err(|error| self.exchange_error(error))?;
        Ok(None)
    }

    /// Returns the path for a new queue node with the same sequence number as `old`.
    fn successor_path(&self, old: &QueueNode, exchange: Exchange) -> Result<String, LockError> {
        let contender = self.naming.parse_contender(old.name());
        let name = match (exchange, Downgrade::of(old.name()), contender) {
            (Exchange::Downgrade, Downgrade::To(reader), _) => reader,
            (Exchange::Upgrade, _, Some(ContenderNode { sequence, .. })) => {
                let guid = self.client.guid();
                self.naming.prefix(&self.options.names, Mode::Exclusive, &guid) + &sequence.digits()
            }
            _ => {
                let refusal = Refusal::OtherRecipe(old.name().to_owned());
                return Err(LockError::refused(&self.path, refusal));
            }
        };
        Ok(old.sibling(&name))
    }

    /// Creates a queue node in one transaction with the deletion or a check of the old node. If
    /// that fails, the node is not created. Returns the path and the `czxid` of the new node.
    ///
    /// If another client has written to the old node, the new node gets its data. So an earlier
    /// request to release the lock is not lost.
    async fn create_successor(
        &self,
        old: &QueueNode,
        exchange: Exchange,
    ) -> Result<(String, Zxid), LockError> {
        let mut uncertain = BTreeSet::new();
        let created = self.send_exchange(old, exchange, &mut uncertain).await;

        // All attempts of a downgrade have one path, which the sweeper must not get if one of them
        // has succeeded. The others then fail, because the old node is gone.
        if let Ok((path, _)) = &created {
            uncertain.remove(path);
        }
        for path in uncertain {
            OrphanNode::late(&self.client, &path).sweep();
        }
        created
    }

    /// Makes the attempts of [`create_successor`](Self::create_successor). Collects the paths at
    /// which a node may exist, now or later, although no reply has shown it. Without a guard, such a
    /// node would keep the lock until the session ends.
    async fn send_exchange(
        &self,
        old: &QueueNode,
        exchange: Exchange,
        uncertain: &mut BTreeSet<String>,
    ) -> Result<(String, Zxid), LockError> {
        let client = &self.client;
        let mut resends = Resends::new();
        let mut races = races();
        // The old node has these unless another client has written to it, which is rare.
        let mut data = self.options.node_data(client).to_vec();
        let mut version = Version(0);

        loop {
            let path = self.successor_path(old, exchange)?;
            let sent_at = SendMark::new(client);
            let old_node_op = match exchange {
                Exchange::Downgrade => Op::delete(old.path(), version),
                Exchange::Upgrade => Op::check(old.path(), version),
            };
            let mut ops = vec![old_node_op, Op::create(&path, &data, CreateMode::Ephemeral)];
            if version != Version(0) {
                // A version above 0 tells the next exchange that the data was written.
                ops.push(Op::set_data(&path, &data, Version::ANY));
            }

            let reply = client.multi(ops).await;
            match reply {
                Ok(results) => {
                    let Some(OpResult::Created(created)) = results.get(1) else {
                        uncertain.insert(path);
                        return Err(LockError::unexpected(&self.path));
                    };
                    return Ok((path, created.stat.czxid));
                }
                // Another client has written to the old node.
                Err(error) if error.kind() == ErrorKind::BadVersion => {
                    races.pause(client, self.exchange_error(error)).await?;
                    match client.retry_idempotent(|| client.get_data(old.path())).await {
                        Ok((written, stat)) => {
                            data = written.to_vec();
                            version = stat.version;
                        }
                        // The next attempt reports this.
                        Err(error) if error.kind() == ErrorKind::NoNode => {}
                        Err(error) => return Err(self.exchange_error(error)),
                    }
                }
                Err(error) if error.kind() == ErrorKind::NoNode => {
                    // A late attempt of this downgrade may have deleted the old node.
                    if uncertain.contains(&path)
                        && let Some(czxid) = self.find_successor(&path).await?
                    {
                        return Ok((path, czxid));
                    }
                    return Err(LockError::lost(&self.path, LostReason::Deleted));
                }
                Err(error) => {
                    // Without a reply, the transaction may have been executed.
                    if Resends::needs_check(&error) {
                        let found = self.find_successor(&path).await;
                        if found.is_err() || sent_at.may_be_late(client) {
                            uncertain.insert(path.clone());
                        }
                        if let Some(czxid) = found? {
                            return Ok((path, czxid));
                        }
                    }

                    if let Err(error) = resends.pause(client, error).await {
                        // For example after a malformed reply.
                        if error.outcome() == Outcome::Unknown {
                            uncertain.insert(path);
                        }
                        return Err(self.exchange_error(error));
                    }
                }
            }
        }
    }

    /// Converts a client's error that has occurred during an exchange. The caller holds the lock,
    /// so if the session has ended, the lock is lost.
    pub(super) fn exchange_error(&self, error: Error) -> LockError {
        LockError::guarded_by(&self.path, error, 0)
    }

    /// Returns the `czxid` of a new queue node if it exists, after the reply to its create request
    /// was lost.
    async fn find_successor(&self, path: &str) -> Result<Option<Zxid>, LockError> {
        let found = find_own(&self.client, path).await;
        let found = found.map_err(|error| self.exchange_error(error))?;
        Ok(found.map(|stat| stat.czxid))
    }
}

/// Returns whether both queue nodes of this client exist, and no other client is in the queue.
fn is_only_contender(contenders: &[ContenderNode<'_>], ours: &str, new: &str) -> bool {
    contenders.iter().any(|contender| contender.name == new)
        && contenders.iter().all(|contender| [ours, new].contains(&contender.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::sequence::Naming;

    #[test]
    fn read_lock_cannot_be_upgraded_while_there_is_another_contender() {
        let names: Vec<String> = ["READ__0000000001", "WRIT__0000000001"]
            .into_iter()
            .chain(["READ__0000000002", "WRIT__0000000002", "WRIT__0000000003"])
            .map(|name| format!("_c_x-__{name}"))
            .collect();
        let contenders = Naming::READ_WRITE.contenders(&names, &Default::default()).unwrap();
        let is_only_contender = |among: &[ContenderNode<'_>], reader: usize| {
            is_only_contender(among, &names[reader], &names[reader + 1])
        };
        assert!(is_only_contender(&contenders[..2], 0));
        assert!(!is_only_contender(&contenders[..1], 0), "its second node was deleted");
        // Each of two readers has created its second node, and lists the queue.
        assert!(!is_only_contender(&contenders[..4], 0) && !is_only_contender(&contenders[..4], 2));
        let with_waiting = [contenders[0], contenders[1], contenders[4]];
        assert!(!is_only_contender(&with_waiting, 0), "it has a lower token than the second node");
    }
}
