//! Groups of members: joining, leaving, and watching the member list.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::stream::{BoxStream, Stream, StreamExt};
use znode::__private::{ANCHOR, ClientInternals, yield_at_end, yield_on_error};
use znode::{Client, Parents, Path, Supervisor};

use super::member_list::{Children, read_children};
use super::member_names;
use super::member_updates::{apply_updates, member_updates};
use super::node::PersistentNode;
use super::node_state::NodeStates;
use super::upkeep::NodeSpec;
use crate::error::RecipeError;
use crate::node::Layout;
use crate::support::recipe_span::RecipeSpan;
use crate::support::sessions::{Sessions, in_each_session};

/// A group that clients join as members.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::Group;
///
/// let workers = Group::new(&client, "/groups/workers");
/// let membership = workers.join("host-1", "idle").await?;
/// for (id, payload) in workers.members().await? {
///     println!("{id}: {}", String::from_utf8_lossy(&payload));
/// }
/// membership.leave().await?;
/// # Ok(())
/// # }
/// ```
///
/// Each member has an ephemeral node below the group's path. The name of this node is the member's
/// id, and its data is the member's payload. If another client deletes the node, it is recreated.
/// A member leaves when its session ends. A service that runs longer than a session should use
/// [`supervised`](Self::supervised), which lets the member rejoin.
///
/// A group is compatible with Curator's `GroupMember`. With [`Layout::Kazoo`], it is compatible
/// with kazoo's `Party`: there the node of a member is named `<hex>__party__`, and its data is the
/// member's id, without a payload.
///
/// Sharing this recipe with other libraries has
/// [conditions](znode::manual::recipes#together-with-other-libraries).
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::{Group, Layout};
///
/// let party = Group::new(&client, "/parties/workers").with_layout(Layout::Kazoo);
/// let membership = party.join("host-1", "").await?;
/// println!("{} members", party.members().await?.len());
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[doc(alias = "GroupMember", alias = "Party", alias = "membership")]
pub struct Group {
    sessions: Sessions,
    path: Arc<str>,
    layout: Layout,
}

/// A membership in a [`Group`]. When this value is dropped, the member leaves the group in the
/// background. Memberships of one session with the same id
/// [share their node](PersistentNode#several-handles).
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::{Group, Membership};
///
/// let workers = Group::new(&client, "/groups/workers");
/// let membership: Membership = workers.join("host-1", "idle").await?;
/// println!("{} has joined, with the node {}", membership.id(), membership.path());
/// membership.set("busy").await?;
/// membership.leave().await
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping it makes the member leave"]
pub struct Membership {
    node: PersistentNode,
    id: Arc<str>,
    layout: Layout,
}

/// A stream of the members of a [`Group`] with their payloads: first the current members, and then
/// all members again after each change. See [`Group::changes`]. The stream ends after an error,
/// unless the group is [supervised](Group::supervised).
///
/// If several members join or leave in a short time, the stream can skip some lists, but it always
/// yields the newest list. A new member appears in the lists only after the client has read the
/// member's payload. In the meantime, the stream still reports when other members leave.
///
/// The lists leave out members whose nodes the client has no permission to read. If an operator
/// grants this permission later, such a member appears when another member joins or leaves.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::{Group, GroupChanges};
///
/// let mut changes: GroupChanges = Group::new(&client, "/groups/workers").changes();
/// while let Some(members) = changes.recv().await {
///     println!("{:?}", members?.keys());
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "streams do nothing unless polled"]
pub struct GroupChanges(BoxStream<'static, Result<BTreeMap<String, Vec<u8>>, RecipeError>>);

impl Group {
    /// Creates a handle for the group at `path`. The path is validated when it is first used.
    pub fn new(client: &Client, path: impl Into<String>) -> Self {
        let sessions = Sessions::of_client(client);
        Self { sessions, path: Arc::from(path.into()), layout: Layout::Curator }
    }

    /// Creates a handle for the group at `path`, whose memberships and [`changes`](Self::changes)
    /// continue in each new session of the supervisor.
    ///
    /// In each new session, a member joins again with its newest payload, and
    /// [`changes`](Self::changes) yields the current list of members. If the group's own node was
    /// deleted between two sessions, it is created again.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use znode::{ConnectOptions, Supervisor};
    /// use znode_recipes::Group;
    ///
    /// let supervisor = Supervisor::connect(ConnectOptions::new(), "zk1,zk2,zk3").await?;
    /// let workers = Group::supervised(&supervisor, "/groups/workers");
    /// let _membership = workers.join("host-1", "idle").await?;
    /// let mut changes = workers.changes();
    /// while let Some(members) = changes.recv().await {
    ///     match members {
    ///         Ok(members) => println!("{:?}", members.keys()),
    ///         Err(error) => println!("no newer list for now: {error}"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn supervised(supervisor: &Supervisor, path: impl Into<String>) -> Self {
        let sessions = Sessions::of_supervisor(supervisor);
        Self { sessions, path: Arc::from(path.into()), layout: Layout::Curator }
    }

    /// Sets the format of the members' nodes, for compatibility with other libraries. In a kazoo
    /// `Party`, members with the same id are listed as one.
    #[must_use]
    pub fn with_layout(mut self, layout: Layout) -> Self {
        self.layout = layout;
        self
    }

    /// Returns the path of the group.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Joins the group, and waits until the member's node exists.
    ///
    /// If a member of another session already has this id, first waits until the node of that
    /// member is deleted. This happens, for example, after a restart of the process, while its
    /// previous session still exists. In a kazoo `Party`, several members can have the same id, so
    /// there is no such wait.
    ///
    /// # Errors
    /// - `InvalidPath`, before anything is sent;
    /// - `InvalidArgument` if the id cannot be the name of a node, if `payload` is not empty in a
    ///   kazoo `Party`, which stores no payloads, or if this session has a membership with this id
    ///   and [another default ACL](PersistentNode#several-handles);
    /// - `Foreign` if a node with this name exists that is not ephemeral;
    /// - `Client` with the client's own error, such as `NoAuth` or the end of the session. If the
    ///   group is [supervised](Self::supervised), the end of the session is not an error: the
    ///   member joins in the next session.
    ///
    /// # Cancel safety
    /// If the future is dropped, the member leaves the group in the background.
    pub async fn join(
        &self,
        id: &str,
        payload: impl AsRef<[u8]>,
    ) -> Result<Membership, RecipeError> {
        RecipeSpan::begin("join", &self.path).run(pin!(self.create_member(id, payload))).await
    }

    async fn create_member(
        &self,
        id: &str,
        payload: impl AsRef<[u8]>,
    ) -> Result<Membership, RecipeError> {
        let sessions = self.sessions.at_current_session();
        let name = member_names::node_name(self.layout, id, &sessions.client().guid());
        let path = child(&self.path, &name)?;
        let data = member_names::node_data(self.layout, &self.path, id, payload.as_ref())?;

        let spec = match self.layout {
            Layout::Curator | Layout::GoZookeeper => NodeSpec::EPHEMERAL,
            // Kazoo cannot read compressed data, and does not delete an empty party.
            Layout::Kazoo => NodeSpec::EPHEMERAL.plain().with_parents(Parents::Persistent),
        };
        let node = PersistentNode::begin(sessions, path, data, spec)?;
        node.until_accepted().await?;

        Ok(Membership { node, id: id.into(), layout: self.layout })
    }

    /// Returns all members with their payloads. Sends one request for the list, and one for each
    /// member.
    ///
    /// The list comes from the server to which this client is connected, so the newest changes can
    /// be missing. Members that join or leave during the call may be included or not. Members whose
    /// nodes the client has no permission to read are left out.
    ///
    /// # Errors
    /// `InvalidPath`, before anything is sent; `Client` with the client's own error.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    #[doc(alias = "getCurrentMembers")]
    pub async fn members(&self) -> Result<BTreeMap<String, Vec<u8>>, RecipeError> {
        yield_on_error(znode::path::validate(&self.path))
            .await
            .map_err(RecipeError::invalid_path)?;

        let client = reading_client(self.layout, &self.sessions.reader().await);
        let children = read_children(&client, &self.path)
            .await
            .map_err(|error| RecipeError::client(&self.path, error))?;
        Ok(payloads_by_id(self.layout, children))
    }

    /// Returns a stream of all members with their payloads: first the current members, and then all
    /// members again after each change. The requests for a change
    /// [do not grow](znode::manual::recipes#large-groups) with the number of members.
    #[doc(alias = "watch")]
    pub fn changes(&self) -> GroupChanges {
        let path = Arc::clone(&self.path);
        let layout = self.layout;

        let watch_in_session = move |client: &Client| {
            let mut children = Children::new();
            member_updates(&reading_client(layout, client), &path).map(move |updates| {
                apply_updates(&mut children, updates?);
                Ok(payloads_by_id(layout, children.clone()))
            })
        };
        GroupChanges(in_each_session(self.sessions.at_current_session(), watch_in_session))
    }
}

impl Membership {
    /// Returns the id of the member.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the path of the member's node.
    pub fn path(&self) -> &str {
        self.node.path()
    }

    /// Returns a stream of the states of the member's node. It reports, for example, that another
    /// client has deleted the node, or that the session has ended.
    ///
    /// ```no_run
    /// # async fn example(membership: znode_recipes::Membership) {
    /// let mut states = membership.states();
    /// while let Some(state) = states.recv().await {
    ///     println!("{state}"); // the node exists (created by transaction 0x1f)
    /// }
    /// # }
    /// ```
    pub fn states(&self) -> NodeStates {
        self.node.states()
    }

    /// Changes the payload of the member.
    ///
    /// # Errors
    /// As [`PersistentNode::set`]. Also `InvalidArgument` if `payload` is not empty in a kazoo
    /// `Party`, which stores no payloads.
    ///
    /// # Cancel safety
    /// As [`PersistentNode::set`].
    #[doc(alias = "setThisData")]
    pub async fn set(&self, payload: impl AsRef<[u8]>) -> Result<(), RecipeError> {
        let group = znode::path::parent(self.path()).unwrap_or("/");
        let data = member_names::node_data(self.layout, group, &self.id, payload.as_ref())?;
        self.node.set(data).await
    }

    /// Leaves the group, and waits until the member's node is deleted.
    ///
    /// # Errors
    /// As [`PersistentNode::remove`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the member still leaves the group.
    #[doc(alias = "close")]
    pub async fn leave(self) -> Result<(), RecipeError> {
        self.node.remove().await
    }
}

/// Returns the payloads of the members by their ids, from the children of the group's node.
fn payloads_by_id(layout: Layout, children: Children) -> BTreeMap<String, Vec<u8>> {
    let members = children.into_iter().filter(|(name, _)| name != ANCHOR);
    let payloads = members.map(|(name, child)| (name, child.data));
    member_names::decode_members(layout, payloads.collect())
}

/// Returns the client that reads the members. For a kazoo `Party` it does not decompress data.
fn reading_client(layout: Layout, client: &Client) -> Client {
    let client = client.without_deadline();
    match layout {
        Layout::Kazoo => client.without_compression(),
        Layout::Curator | Layout::GoZookeeper => client,
    }
}

/// Returns the path of the child `name` of the node `parent`.
///
/// # Errors
/// Returns `InvalidPath` if the parent's path is invalid, and `InvalidArgument` if `name` is not a
/// valid node name.
pub(crate) fn child(parent: &str, name: &str) -> Result<String, RecipeError> {
    znode::path::validate(parent).map_err(RecipeError::invalid_path)?;

    let path = znode::path::join(parent, name);
    if name.is_empty() || name.contains('/') || Path::parse(&path).is_err() {
        let message = format!("{name:?} is not a valid node name");
        return Err(RecipeError::invalid_argument(parent, message));
    }
    Ok(path)
}

impl GroupChanges {
    /// Waits for the next list of the members. Returns `None` after an error that has ended the
    /// stream.
    ///
    /// # Errors
    /// `InvalidPath`; `Client` with the client's own error, such as `NoAuth` or the end of the
    /// session.
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<Result<BTreeMap<String, Vec<u8>>, RecipeError>> {
        yield_at_end(self.next().await).await
    }
}

impl Stream for GroupChanges {
    type Item = Result<BTreeMap<String, Vec<u8>>, RecipeError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for GroupChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GroupChanges")
    }
}
