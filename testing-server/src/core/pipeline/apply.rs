//! Applies transactions: changes the tree and notifies watchers. The reply to the client follows.

use znode::__private::proto::multi::MultiResult;
use znode::__private::proto::{
    Encode, ErrorCode, EventType, JutePut, MultiHeader, OpCode, Perms, Zxid,
};

use super::txn::{Change, Txn};
use crate::core::auth::Schemes;
use crate::core::auth::check::check_acl;
use crate::core::connection::Connections;
use crate::core::outbox::Outbox;
use crate::core::tree::Tree;
use crate::core::tree::acl_cache::{AclCache, AclId};
use crate::core::tree::node::{Image, NodeId};
use crate::core::tree::watches::Watches;

/// Everything that is needed to notify watchers.
#[derive(Debug)]
pub(crate) struct Delivery<'a> {
    /// All watches.
    pub(crate) watches: &'a mut Watches,
    /// All client connections, among them those that set the watches.
    pub(crate) connections: &'a Connections,
    pub(crate) schemes: &'a Schemes,
    /// A buffer for the receivers of one event, which is reused.
    pub(crate) receivers: &'a mut Vec<u32>,
    pub(crate) out: &'a mut Outbox,
}

impl Delivery<'_> {
    /// Notifies the clients that watch a node and may read it. A one-shot watch is removed even if
    /// its client may not read the node and gets no event.
    pub(super) fn notify(
        &mut self,
        acls: &AclCache,
        event: EventType,
        path: &[u8],
        acl: AclId,
        zxid: Zxid,
    ) {
        self.watches.trigger(path, event, self.receivers);
        if self.receivers.is_empty() {
            return;
        }

        let range = self.out.event(event, path, zxid);
        for slot in self.receivers.drain(..) {
            let Some(connection) = self.connections.at(slot) else {
                continue;
            };
            let identities = &connection.identities;
            if check_acl(self.schemes, acls, acl, Perms::READ, identities).is_ok() {
                self.out.send(connection.id, range.clone());
            }
        }
    }
}

/// The result of an applied change. It contains what the reply to the client needs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Outcome {
    /// A node was created. The operation determines the format of the reply.
    Created(OpCode, NodeId),
    /// The data or the ACL of a node was replaced.
    Written(NodeId),
    /// The configuration of the ensemble was written to its node. The reply contains the new data.
    Reconfigured(NodeId),
    /// The change succeeded, and the reply has no body.
    Done(OpCode),
    /// A session has ended.
    SessionClosed,
    /// The change failed and had no effect.
    Failed(ErrorCode),
}

impl Outcome {
    /// Returns the result for a transaction of this type. If the type is `reconfig`, the reply
    /// contains the written data.
    pub(crate) fn of_kind(self, kind: i32) -> Self {
        match self {
            Self::Written(id) if kind == OpCode::Reconfig.code() => Self::Reconfigured(id),
            other => other,
        }
    }

    /// Returns the error code for the header of the reply.
    pub(crate) fn error(self) -> ErrorCode {
        match self {
            Self::Failed(error) => error,
            _ => ErrorCode::Ok,
        }
    }
}

/// Applies changes to the tree.
#[derive(Debug)]
pub(crate) struct Applier<'a> {
    pub(crate) tree: &'a mut Tree,
    pub(crate) delivery: Delivery<'a>,
    /// The zxid of the transaction that is being applied.
    pub(crate) zxid: Zxid,
    /// The wall clock time of the transaction that is being applied, in milliseconds since 1970.
    pub(crate) time_ms: i64,
}

impl Applier<'_> {
    /// Applies a single change, which must not be a multi.
    pub(crate) fn apply(&mut self, change: Change) -> Outcome {
        match change {
            Change::Create(op, new) => {
                let id = self.tree.create(new, self.zxid, self.time_ms);
                self.notify_created(id);
                Outcome::Created(op, id)
            }
            Change::Delete(path) => {
                self.delete(&path);
                Outcome::Done(OpCode::Delete)
            }
            Change::SetData { image, version } => {
                let id = self.set_data(image, version);
                Outcome::Written(id.expect("a write is checked against its node"))
            }
            Change::Reconfig { image, .. } => {
                // As in Apache ZooKeeper, the node of the configuration always has the version -1.
                let id = self.set_data(image, -1);
                Outcome::Reconfigured(id.expect("the configuration has a node"))
            }
            Change::SetAcl { path, acl, version } => {
                let id = self.tree.set_acl(&path, acl, version);
                Outcome::Written(id.expect("a write is checked against its node"))
            }
            Change::CloseSession(paths) => {
                self.close_session(&paths);
                Outcome::SessionClosed
            }
            // Only a `check` is left: the caller handles multis, errors and new sessions.
            _ => Outcome::Done(OpCode::Check),
        }
    }

    /// Replaces the data of a node. Returns `None` if the node does not exist.
    pub(super) fn set_data(&mut self, image: Image, version: i32) -> Option<NodeId> {
        let id = self.tree.set_data(image, version, self.zxid, self.time_ms)?;

        let node = self.tree.at(id);
        let path = node.image.path();
        let acls = &self.tree.acls;
        #[cfg(feature = "simulation")]
        self.delivery.out.writes.note(self.tree, path, self.zxid);
        self.delivery.notify(acls, EventType::NodeDataChanged, path, node.acl, self.zxid);
        Some(id)
    }

    /// Applies the changes of a multi and encodes their results.
    pub(crate) fn apply_multi(&mut self, changes: Vec<Change>, results: &mut Vec<u8>) {
        for change in changes {
            let outcome = self.apply(change);
            self.put_result(outcome, results);
        }
        results.put(&MultiHeader::DONE);
    }

    /// Deletes the ephemeral nodes of a closed session. During the replay after a fuzzy snapshot,
    /// another node with children may exist at one of the paths. In this case, its children are
    /// deleted too.
    pub(crate) fn close_session(&mut self, paths: &[Box<[u8]>]) {
        for path in paths {
            let id = self.tree.lookup(path);
            if id.is_some_and(|id| !self.tree.at(id).children().is_empty()) {
                self.tree.replay_delete(path, self.zxid);
            } else {
                self.delete(path);
            }
        }
    }

    pub(super) fn notify_created(&mut self, id: NodeId) {
        let node = self.tree.at(id);
        let acls = &self.tree.acls;
        let path = node.image.path();
        #[cfg(feature = "simulation")]
        self.delivery.out.writes.note(self.tree, path, self.zxid);
        self.delivery.notify(acls, EventType::NodeCreated, path, node.acl, self.zxid);

        let parent = self.tree.at(node.parent);
        let path = parent.image.path();
        self.delivery.notify(acls, EventType::NodeChildrenChanged, path, parent.acl, self.zxid);
    }

    pub(super) fn delete(&mut self, path: &[u8]) {
        let Some(node) = self.tree.delete(path, self.zxid) else {
            return;
        };

        let acls = &self.tree.acls;
        #[cfg(feature = "simulation")]
        self.delivery.out.writes.note(self.tree, path, self.zxid);
        self.delivery.notify(acls, EventType::NodeDeleted, path, node.acl, self.zxid);

        let parent = self.tree.at(node.parent);
        let path = parent.image.path();
        self.delivery.notify(acls, EventType::NodeChildrenChanged, path, parent.acl, self.zxid);

        // The event has needed the ACL of the deleted node until now.
        self.tree.acls.release(node.acl);
    }

    /// Appends the result of one operation of a multi.
    pub(super) fn put_result(&self, outcome: Outcome, results: &mut Vec<u8>) {
        let (op, id) = match outcome {
            Outcome::Created(OpCode::Create, id) => (OpCode::Create, Some(id)),
            // A container and a node with a time to live have the result of `create2`.
            Outcome::Created(_, id) => (OpCode::Create2, Some(id)),
            Outcome::Written(id) | Outcome::Reconfigured(id) => (OpCode::SetData, Some(id)),
            Outcome::Done(op) => (op, None),
            Outcome::SessionClosed => (OpCode::CloseSession, None),
            Outcome::Failed(error) => return MultiResult::Error(error).encode(results),
        };

        results.put(&MultiHeader { op: op.code(), done: false, error: 0 });

        let Some(id) = id else { return };
        let node = self.tree.at(id);
        if matches!(outcome, Outcome::Created(..)) {
            results.put_buffer(Some(node.image.path()));
        }
        // Only a plain `create` has no stat in its result.
        if op != OpCode::Create {
            results.put(&node.stat());
        }
    }
}

/// Appends the results of a multi that failed, one error code for each operation.
pub(crate) fn put_failed(errors: &[ErrorCode], results: &mut Vec<u8>) {
    for error in errors {
        MultiResult::Error(*error).encode(results);
    }
    results.put(&MultiHeader::DONE);
}

/// Appends the body of the reply to a single write.
pub(crate) fn put_body(tree: &Tree, outcome: Outcome, body: &mut Vec<u8>) {
    match outcome {
        Outcome::Created(op, id) => {
            let node = tree.at(id);
            body.put_buffer(Some(node.image.path()));
            if op != OpCode::Create {
                body.put(&node.stat());
            }
        }
        Outcome::Written(id) => body.put(&tree.at(id).stat()),
        Outcome::Reconfigured(id) => {
            let node = tree.at(id);
            body.put_buffer(node.image.data());
            body.put(&node.stat());
        }
        Outcome::Done(_) | Outcome::SessionClosed | Outcome::Failed(_) => {}
    }
}

/// Returns the error code in the header of the reply to a transaction.
pub(crate) fn header_error(txn: &Txn) -> ErrorCode {
    match txn.change {
        Change::Error(error) => error,
        _ => ErrorCode::Ok,
    }
}
