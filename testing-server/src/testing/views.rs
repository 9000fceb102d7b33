//! Views of a server's sessions, watches and nodes, for tests.

use std::time::Duration;

use bytes::Bytes;
use znode::__private::proto::{Perms, SessionId, Stat};

/// A session, as the server sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SessionView {
    /// The session id.
    pub id: SessionId,
    /// The negotiated session timeout.
    pub timeout: Duration,
    /// Whether the session has a connection.
    pub connected: bool,
    /// Whether the server is closing the session, but has not completed this yet.
    pub closing: bool,
}

/// The watches of one session on one path.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatchView {
    /// The watched path. There need not be a node at this path.
    pub path: String,
    /// The session that set the watches.
    pub session: SessionId,
    /// Whether the session has a one-shot watch on the node, set by `exists` or by reading the
    /// node's data.
    pub data: bool,
    /// Whether the session has a one-shot watch on the list of children, set by listing them.
    pub child: bool,
    /// Whether the session has a persistent watch on the node and its list of children. Such a
    /// watch stays until the client removes it.
    pub persistent: bool,
    /// Whether the session has a persistent recursive watch on the node and all its descendants.
    /// Such a watch stays until the client removes it.
    pub recursive: bool,
}

/// A node of the tree.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeView {
    /// The path of the node.
    pub path: String,
    /// The data of the node. `None` means null, which is different from empty data.
    pub data: Option<Bytes>,
    /// The metadata of the node, as clients see it.
    pub stat: Stat,
    /// The ACL: permissions, scheme and id of each entry.
    pub acl: Vec<(Perms, String, String)>,
    /// The names of the children, sorted.
    pub children: Vec<String>,
    /// Whether the node is a container. The server deletes a container some time after its last
    /// child was deleted.
    pub is_container: bool,
    /// The time to live, if the node has one: the server deletes the node when its data has not
    /// been written for this long and it has no children.
    pub ttl: Option<Duration>,
}
