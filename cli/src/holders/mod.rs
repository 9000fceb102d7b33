//! Finds the locks, elections and semaphores of a subtree, and reads who holds them.

mod claims;
mod rules;

use bytes::Bytes;
use futures::future::{try_join_all, try_join3};
use znode::{Client, Error, ErrorKind, Stat, TreeNode, Zxid, path};
use znode_recipes::__private::inspect::{self, Recipe};
use znode_recipes::Mode;

/// The children of a semaphore: its leases, the mutex that guards them, and the mutex for requests
/// for several leases.
const LEASES: &str = "leases";
const LOCKS: &str = "locks";
const SEVERAL: &str = "several";

/// What kazoo appends to the path of a semaphore for the path of its mutex.
const KAZOO_MUTEX: &str = "-__lock__";

/// What a queue appends to its path for the line of its idle workers, and a simple queue for its
/// witnesses.
const LINE: &str = "-waiting";
const WITNESSES: &str = "-witnesses";

/// The maximum number of nodes that are read at the same time.
const READS_MAX: usize = 500;

/// A lock, an election, a semaphore, or the line or the claims of a queue's workers.
#[derive(Debug)]
pub(crate) struct Lock {
    pub(crate) path: String,
    pub(crate) kind: Kind,
    pub(crate) holders: Vec<Node>,
    pub(crate) waiters: Vec<Node>,
    pub(crate) doubt: Option<String>,
}

/// What the clients of a [`Lock`] wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Lock,
    ReadWriteLock,
    Election,
    Semaphore,
    /// Workers wait for an item of a queue. The first one holds nothing.
    QueueLine,
    /// Workers have items of a queue. Each of them is a holder.
    QueueClaims,
}

/// The node of a holder or a waiter.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) path: String,
    pub(crate) mode: Mode,
    sequence: i32,
    /// `None` if this client may not read the node.
    pub(crate) contents: Option<(Bytes, Stat)>,
}

/// Looks for locks at the nodes of a walk.
pub(crate) struct Finder<'a> {
    client: &'a Client,
}

/// The contenders below one node of a semaphore.
struct Part {
    nodes: Vec<Node>,
    has_children: bool,
    /// The last transaction that has created or deleted a child.
    pzxid: Zxid,
}

impl<'a> Finder<'a> {
    pub(crate) fn new(client: &'a Client) -> Self {
        Self { client }
    }

    /// Returns the lock to which the children of a node belong. A semaphore has several such nodes.
    ///
    /// # Errors
    /// Returns an error if a part of a semaphore cannot be listed, or if the session ends.
    pub(crate) async fn lock_at(&self, node: &TreeNode) -> Result<Option<Lock>, Error> {
        let TreeNode { path, children, .. } = node;
        let Some(found) = inspect::contenders(children) else {
            if !children.iter().any(|name| is_kazoo_lease(name)) {
                return Ok(None);
            }
            return self.kazoo_semaphore(path).await;
        };

        // These contenders may belong to a semaphore, which is then reported as a whole.
        let is_semaphore_part = matches!(path.rsplit('/').next(), Some(LEASES | LOCKS | SEVERAL));
        let semaphore = match (path.strip_suffix(KAZOO_MUTEX), path::parent(path)) {
            (Some(path), _) if path::validate(path).is_ok() => self.kazoo_semaphore(path).await?,
            (_, Some(parent)) if is_semaphore_part => self.semaphore(parent).await?,
            _ => None,
        };
        if semaphore.is_some() {
            return Ok(semaphore);
        }

        let mut kind = match found.recipe {
            Recipe::Lock => Kind::Lock,
            Recipe::ReadWriteLock => Kind::ReadWriteLock,
            Recipe::Election => Kind::Election,
            Recipe::Semaphore => return Ok(None),
        };

        let mut holders = self.read(path, &found.nodes).await?;
        let mut holder_count = rules::holder_count(&holders);
        if kind == Kind::Lock && self.is_queue_line(path, &holders).await? {
            kind = Kind::QueueLine;
            holder_count = 0;
        }

        let waiters = holders.split_off(holder_count);
        Ok(Some(Lock { path: path.clone(), kind, holders, waiters, doubt: found.doubt }))
    }

    /// Returns whether contenders are the idle workers of a queue. Their nodes have the names of a
    /// mutex, so only their missing data and the queue beside them show that.
    async fn is_queue_line(&self, path: &str, nodes: &[Node]) -> Result<bool, Error> {
        let queue = path.strip_suffix(LINE).filter(|queue| path::validate(queue).is_ok());
        let Some(queue) = queue.filter(|_| !nodes.iter().any(Node::has_data)) else {
            return Ok(false);
        };
        let is_queue = async {
            Ok::<_, Error>(match self.list(queue).await? {
                Some((children, _)) => children.iter().all(|name| is_item(name)),
                // The node of a simple queue can be a container, which exists only with items.
                None => self.list(&format!("{queue}{WITNESSES}")).await?.is_some(),
            })
        };
        match is_queue.await {
            Err(error) if error.kind() == ErrorKind::NoAuth => Ok(false),
            is_queue => is_queue,
        }
    }

    /// Reads a semaphore of Curator or of the recipes, if there is one at this path.
    async fn semaphore(&self, path: &str) -> Result<Option<Lock>, Error> {
        let part = async |name, recipe| self.part(&path::join(path, name), recipe).await;
        let (leases, queue, several) = try_join3(
            part(LEASES, Recipe::Semaphore),
            part(LOCKS, Recipe::Lock),
            part(SEVERAL, Recipe::Lock),
        )
        .await?;
        let leases = leases.filter(|leases| !leases.nodes.is_empty() || !leases.has_children);
        let Some(Part { nodes: mut holders, .. }) = leases else { return Ok(None) };
        if queue.as_ref().is_some_and(|queue| rules::is_last_lease_pending(&holders, queue)) {
            holders.pop();
        }
        let [queue, several] =
            [queue, several].map(|part| part.map_or(Vec::new(), |part| part.nodes));
        Ok(Some(semaphore(path, holders, rules::semaphore_waiters(queue, several))))
    }

    /// Reads a semaphore of kazoo, if there is one at this path.
    async fn kazoo_semaphore(&self, path: &str) -> Result<Option<Lock>, Error> {
        let Some(queue) = self.part(&format!("{path}{KAZOO_MUTEX}"), Recipe::Lock).await? else {
            return Ok(None);
        };
        let Some((names, _)) = self.list(path).await? else { return Ok(None) };
        let lease = |name| inspect::Contender { name, sequence: 0, mode: Mode::Shared };
        let mut holders =
            self.read(path, &names.into_iter().map(lease).collect::<Vec<_>>()).await?;
        holders.sort_by_key(|lease| lease.stat().map(|stat| stat.czxid));
        Ok(Some(semaphore(path, holders, queue.nodes)))
    }

    async fn part(&self, path: &str, recipe: Recipe) -> Result<Option<Part>, Error> {
        let Some((children, stat)) = self.list(path).await? else { return Ok(None) };
        let found = inspect::contenders(&children).filter(|found| found.recipe == recipe);
        let nodes = self.read(path, &found.map_or(Vec::new(), |found| found.nodes)).await?;
        Ok(Some(Part { nodes, has_children: !children.is_empty(), pzxid: stat.pzxid }))
    }

    async fn list(&self, path: &str) -> Result<Option<(Vec<String>, Stat)>, Error> {
        let list = || self.client.get_children_with_stat(path);
        crate::transfer::if_exists(self.client.retry_idempotent(list).await)
    }

    /// Reads the nodes of contenders. Leaves out those that were deleted in the meantime.
    async fn read(&self, parent: &str, all: &[inspect::Contender]) -> Result<Vec<Node>, Error> {
        let read = async |contender: &inspect::Contender| {
            let path = path::join(parent, &contender.name);
            let contents = match self.client.retry_idempotent(|| self.client.get_data(&path)).await
            {
                Err(error) if error.kind() == ErrorKind::NoNode => return Ok::<_, Error>(None),
                Err(error) if error.kind() == ErrorKind::NoAuth => None,
                read => Some(read?),
            };
            Ok(Some(Node { path, mode: contender.mode, sequence: contender.sequence, contents }))
        };
        let mut nodes = Vec::new();
        for batch in all.chunks(READS_MAX) {
            nodes.extend(try_join_all(batch.iter().map(&read)).await?.into_iter().flatten());
        }
        Ok(nodes)
    }
}

impl Node {
    pub(crate) fn stat(&self) -> Option<&Stat> {
        self.contents.as_ref().map(|(_, stat)| stat)
    }

    fn has_data(&self) -> bool {
        self.contents.as_ref().is_some_and(|(data, _)| !data.is_empty())
    }
}

fn semaphore(path: &str, holders: Vec<Node>, waiters: Vec<Node>) -> Lock {
    Lock { path: path.to_owned(), kind: Kind::Semaphore, holders, waiters, doubt: None }
}

/// Returns whether a name is that of an item, in a queue of any kind.
fn is_item(name: &str) -> bool {
    ["queue-", "qn-", "entry-"].iter().any(|prefix| name.starts_with(prefix))
}

/// Returns whether a name is a UUID without hyphens.
fn is_kazoo_lease(name: &str) -> bool {
    name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}
