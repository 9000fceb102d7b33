//! Subtrees as values: they are read from the server, and created at another path.

mod reader;
mod text;
mod writer;

use std::collections::BTreeSet;

use bytes::Bytes;

use self::reader::{Found, Reader};
pub use self::text::InvalidTree;
use self::writer::Writer;
use super::validate_path;
use crate::client::Client;
use crate::error::Error;
use crate::types::acl::Acl;
use crate::types::path;

/// The bytes of the largest subtree that a copy keeps in memory. It reads a larger one twice.
const COPY_MEMORY_MAX: usize = 16 << 20;

/// A subtree as a value: the paths, the data and the ACLs of a node and of everything below it.
///
/// The text of a tree begins with the line `znode-tree 1`. After that it has a line for each node:
/// the path relative to the first node, a tab, and the data. In the data, printable ASCII
/// characters except `%` are written unchanged. Every other byte is written as `%` and two
/// hexadecimal digits.
///
/// If some nodes are not open to everybody, the first line is `znode-tree 2`. The line of such a
/// node ends with its ACL: for each entry, a tab and `scheme:id:permissions`, escaped like the
/// data.
///
/// ```
/// let tree: znode::Tree = "znode-tree 1\n/\t\n/rate\t0.19\n/raw\t%00%ff\n".parse()?;
/// assert_eq!(tree.nodes().count(), 3);
/// assert_eq!(tree.to_string().parse(), Ok(tree));
/// # Ok::<(), znode::InvalidTree>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tree {
    /// Each node comes before the nodes below it; the path of the first one is `/`.
    nodes: Vec<Node>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Node {
    /// The path relative to the first node.
    path: String,
    data: Bytes,
    /// `None` if the node is open to everybody.
    acl: Option<Vec<Acl>>,
}

impl Node {
    /// Returns about how many bytes the node needs in memory.
    fn memory_len(&self) -> usize {
        let entry_len = |entry: &Acl| size_of::<Acl>() + entry.scheme().len() + entry.id().len();
        let acl_len: usize = self.acl.iter().flatten().map(entry_len).sum();
        size_of::<Self>() + self.path.len() + self.data.len() + acl_len
    }
}

impl Tree {
    /// Returns the path and the data of each node. The paths are relative to the first node, whose
    /// path is `/`. A node comes before the nodes below it.
    pub fn nodes(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.nodes.iter().map(|node| (&node.path[..], &node.data[..]))
    }
}

impl Client {
    /// Reads a node and everything below it into memory.
    ///
    /// Ephemeral nodes below the node are left out, and so are ZooKeeper's own nodes
    /// (`/zookeeper`). The result is not a snapshot of a single point in time. It does not show
    /// whether a node is a container or has a time to live. It has all writes that were confirmed
    /// before the call, unless the client is connected to a read-only server.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let tree = client.export("/app").await?;
    /// println!("{} nodes", tree.nodes().count());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoNode` if the node does not exist; the first refusal of a server, such as `NoAuth`; the
    /// end of the session.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn export(&self, path: &str) -> Result<Tree, Error> {
        validate_path("export", path).await?;

        let mut nodes = Vec::new();
        let mut reader = Reader::begin(self, path).await?;
        while let Some(chunk) = reader.next_chunk().await? {
            nodes.extend(chunk.into_iter().map(|found| found.node));
        }
        Ok(Tree { nodes })
    }

    /// Creates the nodes of a tree at `path` and below it. No node may exist at `path`, but its
    /// parent must exist. The new nodes are persistent. The client creates them from top to bottom,
    /// in transactions of up to 500 nodes.
    ///
    /// A copy allows only what both its original and this client's default ACL allow. So the copy
    /// of an open node gets the default ACL, and with the default ACL [`Acl::open`], each node
    /// keeps its own. The exception is [`Acl::creator_all`] in the default ACL, which always gives
    /// this client its permissions.
    ///
    /// The ACL of a node may forbid creating its children. So if this client has an identity, it
    /// keeps all permissions on such nodes until the import is complete. Otherwise the import of
    /// their children fails with `NoAuth`.
    ///
    /// New sequential nodes get higher numbers than their imported siblings, so a copy of a queue
    /// keeps its order. For this, the client creates and deletes a child for each missing number.
    /// It does so for numbers up to 1,000,000, and logs a warning about higher ones. A tree has
    /// no counters, so the numbers of deleted children can be used again; `znode export` has them.
    ///
    /// ```no_run
    /// # async fn example(old: znode::Client, new: znode::Client) -> Result<(), znode::Error> {
    /// let tree = old.export("/app").await?;
    /// let private = new.with_default_acl(vec![znode::Acl::creator_all()]);
    /// private.import("/app", &tree).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `InvalidAcl` before anything is sent:
    /// - if the tree has an open node, and this client has a login and no default ACL;
    /// - if a copy needs a `digest` entry whose hash the server has hidden, because the exporting
    ///   client lacked the ADMIN permission;
    /// - if an original and the default ACL have no administrator in common.
    ///
    /// `TooLarge` before anything is sent, if a node does not fit into a request.
    ///
    /// Otherwise as [`multi`](Self::multi): `NodeExists`, `NoNode`, `NoAuth`. After an
    /// error, the earlier transactions remain, so a part of the tree can exist. After
    /// `ConnectionLoss`, the nodes of the transaction whose reply was lost can exist, too. In both
    /// cases, the [`Outcome`](crate::Outcome) is `Unknown`.
    ///
    /// # Cancel safety
    /// If the future is dropped, the transaction that is queued is still executed; the other nodes
    /// are not created.
    pub async fn import(&self, path: &str, tree: &Tree) -> Result<(), Error> {
        validate_path("import", path).await?;
        let parents: BTreeSet<_> =
            tree.nodes().filter_map(|(path, _)| path::parent(path)).collect();
        let mut writer = Writer::new(self, path);

        // What the client refuses must not leave a part of the tree behind.
        for node in &tree.nodes {
            writer.check(node, parents.contains(node.path.as_str()))?;
        }
        for node in &tree.nodes {
            writer.add(node, parents.contains(node.path.as_str())).await?;
        }
        writer.finish().await
    }

    /// Copies a node and everything below it to the path `to`. No node may exist at `to`, but its
    /// parent must exist. The result is that of [`export`](Self::export) and
    /// [`import`](Self::import). So the copy has the writes that were confirmed before the call,
    /// and allows other clients no more than its original does.
    ///
    /// The client reads and checks the whole subtree before its first write. It keeps at most
    /// 16 MiB of it in memory, and reads a larger subtree again while it writes the copy. Nodes of
    /// such a copy can get their final ACL before it is complete, so the client may be unable to
    /// delete it after an error.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// client.copy_all("/app", "/app-before").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of [`export`](Self::export) and [`import`](Self::import).
    ///
    /// # Cancel safety
    /// The same as that of [`import`](Self::import).
    pub async fn copy_all(&self, from: &str, to: &str) -> Result<(), Error> {
        validate_path("copy_all", from).await?;
        validate_path("copy_all", to).await?;

        let mut writer = Writer::new(self, to);
        if let Some(nodes) = self.check_copy(from, &writer).await? {
            for Found { node, has_children } in nodes {
                writer.add(&node, has_children).await?;
            }
            return writer.finish().await;
        }

        let mut reader = Reader::begin(self, from).await?;
        // The copy can lie within its original.
        reader.exclude(to);
        while let Some(chunk) = reader.next_chunk().await.map_err(|error| writer.failed(error))? {
            for Found { node, has_children } in &chunk {
                writer.add(node, *has_children).await?;
            }
            if let Some(last) = chunk.last() {
                writer.limit_open_parents(&last.node).await?;
            }
        }
        writer.finish().await
    }

    /// Checks that each node of a subtree can be read and written, so that a refusal leaves no part
    /// of a copy behind. Returns the nodes, unless they need too much memory.
    async fn check_copy(
        &self,
        from: &str,
        writer: &Writer<'_>,
    ) -> Result<Option<Vec<Found>>, Error> {
        let mut nodes = Some(Vec::new());
        let mut bytes = 0_usize;

        let mut reader = Reader::begin(self, from).await?;
        while let Some(chunk) = reader.next_chunk().await? {
            for Found { node, has_children } in &chunk {
                writer.check(node, *has_children)?;
                bytes = bytes.saturating_add(node.memory_len());
            }
            match &mut nodes {
                Some(nodes) if bytes <= COPY_MEMORY_MAX => nodes.extend(chunk),
                _ => nodes = None,
            }
        }
        Ok(nodes)
    }
}

/// Returns whether `path` is `root`, or lies below it.
fn is_in_subtree(path: &str, root: &str) -> bool {
    let rest = path.strip_prefix(root.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
