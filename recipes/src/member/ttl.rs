//! `TtlNode`: a node that expires some time after all clients have stopped maintaining it.

use std::fmt;
use std::time::Duration;

use znode::{Client, Supervisor, TTL_MAX, Zxid};

use super::node::PersistentNode;
use super::node_state::{NodeState, NodeStates};
use super::upkeep::NodeSpec;
use crate::error::RecipeError;
use crate::support::sessions::Sessions;

/// A node with a time to live (TTL) that a background task keeps from expiring. The node remains
/// when the session ends or the process restarts, and it can have children. If no client keeps the
/// node from expiring any more, the server deletes it after the TTL.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use std::time::Duration;
/// use znode_recipes::TtlNode;
///
/// let hour = Duration::from_secs(3600);
/// let lease = TtlNode::new(&client, "/leases/host-1", hour, "idle")?;
/// lease.until_created().await?;
/// lease.set("busy").await?;
/// drop(lease); // the node expires in 30 to 60 minutes
/// # Ok(())
/// # }
/// ```
///
/// Dropping this handle ends the task. The TTL counts from the task's last write, so the node can
/// expire as early as half its TTL after the drop.
///
/// Servers must support nodes with a TTL: Apache ZooKeeper does so since 3.5.3, with
/// `extendedTypesEnabled=true`.
///
/// As for a [`PersistentNode`], the task recreates the node whenever another client deletes it.
/// The task ends when the session ends, unless the node is [supervised](Self::supervised). A later
/// `TtlNode` at the same path, for example in the next session, uses the existing node. Several
/// clients can keep the same node from expiring at the same time.
///
/// This recipe is compatible with Curator's `PersistentTtlNode`. The task creates a child `touch`
/// with the same TTL, and writes to this child twice during each TTL. Clients that watch the node
/// itself are not notified of these writes. When no client writes to the child any more, the server
/// deletes the child, and then the node, unless the node has other children. This can happen some
/// time after the end of the TTL, depending on how often the server checks for expired nodes
/// (`znode.container.checkIntervalMs`, one minute by default).
#[must_use = "dropping it lets the node expire"]
#[doc(alias = "PersistentTtlNode", alias = "lease", alias = "keepalive")]
pub struct TtlNode {
    node: PersistentNode,
    ttl: Duration,
}

impl TtlNode {
    /// Starts a background task that creates a node with a TTL at `path`, and keeps it from
    /// expiring. Missing parents are created as containers. If the node already exists with other
    /// data, the task replaces this data.
    ///
    /// An existing node with a shorter TTL gets the new one. A longer TTL stays, because another
    /// client may rely on it. So does the unknown TTL of a child that Curator has written; the task
    /// watches that child, and recreates it if it expires. Servers do not report whether a node has
    /// a TTL, so the task also uses a persistent node without one. Such a node never expires.
    ///
    /// # Errors
    /// `InvalidPath`, or `InvalidArgument` if the path is the root, or if the TTL is less than a
    /// millisecond or more than [`TTL_MAX`].
    pub fn new(
        client: &Client,
        path: impl Into<String>,
        ttl: Duration,
        data: impl AsRef<[u8]>,
    ) -> Result<Self, RecipeError> {
        Self::start(Sessions::of_client(client), path.into(), ttl, data.as_ref())
    }

    /// Starts a background task that creates a node with a TTL at `path`, and keeps it from
    /// expiring. The task continues in each new session of the supervisor. If the node has expired
    /// or was deleted between two sessions, the task creates it again, with the data that was
    /// [set](Self::set) most recently.
    ///
    /// When the session ends or a server refuses a request, the state becomes
    /// [`NodeState::Interrupted`]. The task then tries to maintain the node again, until it
    /// succeeds, the supervisor is closed, or this handle is dropped.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use znode::{ConnectOptions, Supervisor};
    /// use znode_recipes::TtlNode;
    ///
    /// let supervisor = Supervisor::connect(ConnectOptions::new(), "zk1,zk2,zk3").await?;
    /// let hour = Duration::from_secs(3600);
    /// let lease = TtlNode::supervised(&supervisor, "/leases/host-1", hour, "idle")?;
    /// lease.until_created().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn supervised(
        supervisor: &Supervisor,
        path: impl Into<String>,
        ttl: Duration,
        data: impl AsRef<[u8]>,
    ) -> Result<Self, RecipeError> {
        Self::start(Sessions::of_supervisor(supervisor), path.into(), ttl, data.as_ref())
    }

    fn start(
        sessions: Sessions,
        path: String,
        ttl: Duration,
        data: &[u8],
    ) -> Result<Self, RecipeError> {
        if ttl < Duration::from_millis(1) || ttl > TTL_MAX {
            let message = format!(
                "a time to live of {ttl:?} is not possible; allowed are 1 ms to {TTL_MAX:?}"
            );
            return Err(RecipeError::invalid_argument(&path, message));
        }

        let node = PersistentNode::begin(sessions, path, data, NodeSpec::with_ttl(ttl))?;
        Ok(Self { node, ttl })
    }

    /// Returns the path of the node.
    pub fn path(&self) -> &str {
        self.node.path()
    }

    /// Returns the TTL with which this handle was created. A node that existed before can have
    /// another one.
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Returns the current state of the node, as far as the client knows it.
    pub fn state(&self) -> NodeState {
        self.node.state()
    }

    /// Returns a stream of the node's states, which begins with the current one.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
    /// use std::time::Duration;
    /// use znode_recipes::{NodeState, TtlNode};
    ///
    /// let lease = TtlNode::new(&client, "/leases/host-1", Duration::from_secs(60), "")?;
    /// println!("{} for {:?}: {}", lease.path(), lease.ttl(), lease.state());
    /// let mut states = lease.states();
    /// while let Some(state) = states.recv().await {
    ///     if let NodeState::Failed(error) = state {
    ///         return Err(error); // for example, no support for TTL nodes
    ///     }
    /// }
    /// lease.remove().await
    /// # }
    /// ```
    pub fn states(&self) -> NodeStates {
        self.node.states()
    }

    /// Waits until the node exists. Returns the id of the transaction that created the node.
    ///
    /// # Errors
    /// The error that has ended the background task:
    /// - `Client` with the client's own error, such as `NoAuth`, the end of the session, or
    ///   `Unimplemented` if the server does not support nodes with a TTL. `ConnectionLoss` has the
    ///   same meaning as in [`PersistentNode::until_created`];
    /// - `Foreign` if an ephemeral node exists at the path of the child `touch`.
    ///
    /// # Cancel safety
    /// Cancel safe: the node is still maintained.
    #[doc(alias = "waitForInitialCreate")]
    pub async fn until_created(&self) -> Result<Zxid, RecipeError> {
        self.node.until_created().await
    }

    /// Replaces the data of the node as [`PersistentNode::set`] does. If the node is created again
    /// later, it also gets the new data.
    ///
    /// # Errors
    /// As [`until_created`](Self::until_created). If a server refuses the data, the node is still
    /// maintained, with its previous data, as described at [`PersistentNode::set`].
    ///
    /// # Cancel safety
    /// After the first poll, the data is changed even if the future is dropped.
    #[doc(alias = "setData")]
    pub async fn set(&self, data: impl AsRef<[u8]>) -> Result<(), RecipeError> {
        self.node.set(data).await
    }

    /// Deletes the node and its child `touch` before they expire, and stops maintaining them. When
    /// this method returns `Ok`, they do not exist any more, unless other clients, or [other
    /// handles](PersistentNode#several-handles) of this session, maintain them. It waits for a new
    /// session as [`PersistentNode::remove`] does.
    ///
    /// # Errors
    /// The client's error if the node could not be deleted, for example because it has other
    /// children, or the earlier error that had already ended the background task. In both cases,
    /// the node expires after its TTL, once it has no children.
    ///
    /// # Cancel safety
    /// If the future is dropped, the node expires after its TTL.
    ///
    /// # Panics
    /// Panics if the task that maintains the node has panicked.
    #[doc(alias = "delete", alias = "revoke")]
    pub async fn remove(self) -> Result<(), RecipeError> {
        self.node.remove().await
    }
}

impl fmt::Debug for TtlNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state();
        f.debug_struct("TtlNode")
            .field("path", &self.path())
            .field("ttl", &self.ttl)
            .field("state", &state)
            .finish_non_exhaustive()
    }
}
