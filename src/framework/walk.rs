//! Walks over a subtree, with many requests in flight and few results in memory.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use async_stream::stream;
use bytes::Bytes;
use futures::{Stream, StreamExt};

use super::retry_idempotent::is_transient;
use crate::client::Client;
use crate::client::reply::Reply;
use crate::error::{Error, ErrorKind};
use crate::proto::Stat;
use crate::types::path;

/// The maximum number of nodes that a walk requests in advance.
const PREFETCH_MAX: usize = 64;

/// A node of a subtree, as a [`Walk`] yields it.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::TreeNode;
///
/// let mut walk = client.walk_with_data("/app");
/// while let Some(node) = walk.recv().await {
///     let TreeNode { path, stat, children, data } = node?;
///     println!("{path}: {data:?}, version {}, above {children:?}", stat.version);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeNode {
    /// The path of the node.
    pub path: String,
    /// The metadata of the node. It was read together with the data, or with the children if the
    /// walk reads no data.
    pub stat: Stat,
    /// The names of the node's children, sorted.
    pub children: Vec<String>,
    /// The data of the node, if the walk reads it; see [`walk_with_data`](Client::walk_with_data).
    pub data: Option<Bytes>,
}

/// A stream of the nodes of a subtree; see [`Client::walk`].
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use futures::TryStreamExt;
///
/// let leaves = client.walk("/app").try_filter(|node| {
///     std::future::ready(node.children.is_empty())
/// });
/// let leaves: Vec<_> = leaves.map_ok(|node| node.path).try_collect().await?;
/// # Ok(())
/// # }
/// ```
///
/// # Cancel safety
/// No node is lost if the caller stops waiting for the next node and continues later.
#[must_use = "streams do nothing unless polled"]
pub struct Walk(Pin<Box<dyn Stream<Item = Result<TreeNode, Error>> + Send>>);

impl Client {
    /// Returns a stream of a node and everything below it, depth first. A node comes before the
    /// nodes below it, and siblings are sorted by name.
    ///
    /// The walk requests up to 64 nodes in advance, so it takes few round trips, and it does not
    /// hold the whole subtree in memory. The result is not a snapshot of a single point in time:
    /// nodes that are created or deleted in the meantime may be included or not. The walk continues
    /// after lost connections, and waits if too many requests are queued.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let mut walk = client.walk("/app");
    /// while let Some(node) = walk.next_node().await {
    ///     match node {
    ///         Ok(node) => println!("{} has {} bytes", node.path, node.stat.data_length),
    ///         Err(error) => println!("not shown: {error}"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If a server refuses to return a node, for example with `NoAuth`, the stream yields the error
    /// in place of the node, and continues with the next node. If a node is deleted before the walk
    /// reaches it, the stream does not contain this node. The stream ends after an error of the
    /// session, and after `NoNode` for the first node.
    #[doc(alias("visitSubTreeDFS", "listSubTreeBFS"))]
    pub fn walk(&self, path: &str) -> Walk {
        Walk::new(self, path, false)
    }

    /// Returns the same stream as [`walk`](Self::walk), but with the data of each node.
    ///
    /// # Errors
    /// As [`walk`](Self::walk).
    pub fn walk_with_data(&self, path: &str) -> Walk {
        Walk::new(self, path, true)
    }
}

/// A node that the walk has not yielded yet.
struct Visit {
    path: String,
    /// The requests for this node, once they are queued.
    requests: Option<NodeRequests>,
}

struct NodeRequests {
    data: Option<Reply<(Bytes, Stat)>>,
    children: Reply<(Vec<String>, Stat)>,
}

impl Visit {
    fn new(path: String) -> Self {
        Self { path, requests: None }
    }
}

impl NodeRequests {
    fn new(client: &Client, path: &str, with_data: bool) -> Self {
        let data = if with_data { Some(client.get_data(path)) } else { None };
        let children = client.get_children_with_stat(path);
        Self { data, children }
    }

    async fn into_node(self, path: &str) -> Result<TreeNode, Error> {
        let data = match self.data {
            Some(data) => Some(data.await?),
            None => None,
        };
        let (mut children, stat) = self.children.await?;
        children.sort_unstable();

        // The metadata has to fit the data, so prefer the one that was read with it.
        let path = path.to_owned();
        Ok(match data {
            Some((data, stat)) => TreeNode { path, stat, children, data: Some(data) },
            None => TreeNode { path, stat, children, data: None },
        })
    }
}

impl Walk {
    fn new(client: &Client, path: &str, with_data: bool) -> Self {
        let client = client.clone();
        let mut stack = vec![Visit::new(path.to_owned())];
        let mut in_flight = 0;
        let mut is_root = true;

        Self(Box::pin(stream! {
            loop {
                in_flight += prefetch(&client, &mut stack, PREFETCH_MAX - in_flight, with_data);
                let Some(Visit { path, requests }) = stack.pop() else { break };
                let requests = requests.expect("the next node was requested");
                in_flight -= 1;

                let mut result = requests.into_node(&path).await;
                if result.as_ref().is_err_and(is_transient) {
                    let retry = client.retry_idempotent(|| {
                        NodeRequests::new(&client, &path, with_data).into_node(&path)
                    });
                    result = retry.await;
                }

                match result {
                    Ok(node) => {
                        // In reverse, so that the first child is on top of the stack.
                        for name in node.children.iter().rev() {
                            stack.push(Visit::new(path::join(&path, name)));
                        }
                        yield Ok(node);
                    }
                    // The node was deleted after its parent had been listed.
                    Err(error) if error.kind() == ErrorKind::NoNode && !is_root => {}
                    Err(error) => {
                        let ends_walk = error.is_session_over() || is_root;
                        yield Err(error);
                        if ends_walk {
                            break;
                        }
                    }
                }
                is_root = false;
            }
        }))
    }
}

/// Queues the requests for the next nodes of the walk, as long as there is `room` for more. One
/// slot is always reserved for the node that is yielded next. Returns the number of nodes that were
/// requested.
fn prefetch(client: &Client, stack: &mut [Visit], room: usize, with_data: bool) -> usize {
    let mut requested = 0;
    for (position, visit) in stack.iter_mut().rev().take(PREFETCH_MAX).enumerate() {
        // Only the node on top of the stack may take the last slot.
        let has_room = requested + 1 < room || (position == 0 && room > 0);
        if visit.requests.is_none() && has_room {
            visit.requests = Some(NodeRequests::new(client, &visit.path, with_data));
            requested += 1;
        }
    }
    requested
}

impl Walk {
    /// Waits for the next node, as [`next_node`](Self::next_node) does.
    ///
    /// # Errors
    /// As [`Client::walk`].
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<Result<TreeNode, Error>> {
        self.next().await
    }

    /// Waits for the next node. Returns `None` at the end of the walk.
    ///
    /// # Errors
    /// As [`Client::walk`].
    ///
    /// # Cancel safety
    /// No node is lost if the future is dropped.
    pub fn next_node(
        &mut self,
    ) -> impl Future<Output = Option<Result<TreeNode, Error>>> + Send + '_ {
        self.0.next()
    }
}

impl Stream for Walk {
    type Item = Result<TreeNode, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(cx)
    }
}

impl fmt::Debug for Walk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Walk")
    }
}
