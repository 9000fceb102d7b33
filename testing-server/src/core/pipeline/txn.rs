//! A transaction: the checked changes of a write, before they are applied.

use std::time::Duration;

use znode::__private::proto::{ErrorCode, OpCode, SessionId, Zxid};

use crate::core::outbox::ReplyTo;
use crate::core::tree::NewNode;
use crate::core::tree::acl_cache::{AclCache, AclId};
use crate::core::tree::node::Image;
use crate::ensemble::quorum::QuorumConfig;

/// A transaction that this server has prepared and not applied yet.
#[derive(Debug)]
pub(crate) struct Prepared {
    /// The request that has caused the transaction, if a client of this server has sent it.
    pub(crate) to: Option<ReplyTo>,
    pub(crate) txn: Txn,
}

/// One transaction.
#[derive(Debug)]
pub(crate) struct Txn {
    /// The zxid of the transaction, which is its position in the order of all writes.
    pub(crate) zxid: Zxid,
    /// The wall clock time at which the transaction was prepared, in milliseconds since 1970.
    pub(crate) time_ms: i64,
    /// The session that requested the transaction.
    pub(crate) session: SessionId,
    /// The changes.
    pub(crate) change: Change,
    /// The predicted digest of the tree after this transaction, if digests are predicted.
    pub(crate) digest: Option<u64>,
}

/// The changes of a transaction. They hold references to ACLs in the tree. When the
/// changes are applied, these references belong to the changed nodes.
#[derive(Debug)]
pub(crate) enum Change {
    /// Creates a node. The operation determines the format of the reply.
    Create(OpCode, NewNode),
    /// Deletes a node.
    Delete(Box<[u8]>),
    /// Replaces the data of the node whose path is in `image`.
    SetData {
        /// The path and the new data.
        image: Image,
        /// The version of the data after this transaction.
        version: i32,
    },
    /// Changes the configuration of the ensemble, and writes its text to the node in which clients
    /// read it.
    Reconfig {
        /// The path of this node, and the text of the new configuration.
        image: Image,
        /// The new configuration.
        config: Box<QuorumConfig>,
    },
    /// Replaces the ACL of a node.
    SetAcl {
        /// The path of the node.
        path: Box<[u8]>,
        /// The new ACL.
        acl: AclId,
        /// The version of the ACL after this transaction.
        version: i32,
    },
    /// Compares a version. The comparison succeeded when the transaction was prepared.
    Check {
        /// The path of the node.
        path: Box<[u8]>,
        /// The next version of the node's data, which a write would have produced. Logs contain
        /// this number.
        version: i32,
    },
    /// Applies several changes atomically.
    Multi(Vec<Change>),
    /// Changes nothing, because an operation of a multi has failed. Contains the error code of each
    /// operation.
    FailedMulti(Vec<ErrorCode>),
    /// Creates a session with this timeout.
    CreateSession(Duration),
    /// Closes a session and deletes its ephemeral nodes.
    CloseSession(Vec<Box<[u8]>>),
    /// Changes nothing, because the write was refused. The transaction still has a zxid.
    Error(ErrorCode),
}

impl Change {
    /// Releases the references to ACLs, because the change will not be applied.
    pub(crate) fn discard(self, acls: &mut AclCache) {
        match self {
            Self::Create(_, NewNode { acl, .. }) | Self::SetAcl { acl, .. } => acls.release(acl),
            Self::Multi(changes) => {
                for change in changes {
                    change.discard(acls);
                }
            }
            _ => {}
        }
    }
}
