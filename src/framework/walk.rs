//! Walks over a subtree, with many requests in flight and few results in memory.

mod plan;

use std::fmt;
use std::iter::{from_fn, once};
use std::pin::Pin;
use std::task::{Context, Poll};

use async_stream::stream;
use bytes::Bytes;
use futures::future::Either;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, Stream, StreamExt};

use self::plan::{Plan, Read, ReadKind, VisitId};
use super::retry_idempotent::is_transient;
use crate::client::Client;
use crate::client::reply::Reply;
use crate::error::Error;
use crate::io::rt::budget::next_or_yield;
use crate::proto::Stat;

/// The maximum number of requests that a walk has pending: the children of 256 nodes, and the
/// data of 64.
const PENDING_MAX: usize = 320;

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
    /// The walk reads about 256 nodes in a round trip. It is at most 1,000 nodes ahead of the
    /// caller, so it does not hold the whole subtree in memory. The result is not a snapshot of a
    /// single point in time: nodes that are created or deleted in the meantime may be included or
    /// not, even if the caller does that. The walk continues after lost connections, and waits if
    /// too many requests are queued.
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

    /// Returns the same stream as [`walk`](Self::walk), but with the data of each node. The walk
    /// holds the data of at most 64 nodes.
    ///
    /// # Errors
    /// As [`walk`](Self::walk).
    pub fn walk_with_data(&self, path: &str) -> Walk {
        Walk::new(self, path, true)
    }
}

/// The result of a [`Read`].
enum ReadResult {
    Children(VisitId, Result<(Vec<String>, Stat), Error>),
    Data(VisitId, Result<(Bytes, Stat), Error>),
}

impl Walk {
    fn new(client: &Client, path: &str, with_data: bool) -> Self {
        let client = client.clone();
        let mut plan = Plan::new(path, with_data);
        let pending_max = client.pipeline_len(PENDING_MAX);

        Self(Box::pin(stream! {
            // This polls all reads, so those of a lost connection are resent together.
            let mut pending = FuturesOrdered::new();
            loop {
                while let Some(item) = plan.next_item() {
                    let is_last = item.as_ref().is_err_and(Error::is_session_over);
                    yield item;
                    if is_last {
                        return;
                    }
                }
                if plan.is_done() {
                    return;
                }

                for read in plan.next_reads(pending_max - pending.len()) {
                    pending.push_back(send(&client, read));
                }

                // Planning looks at the whole front, so it waits for all replies that have arrived.
                let first = pending.next().await.expect("the next node has a pending read");
                let further = from_fn(|| pending.next().now_or_never().flatten());
                for reply in once(first).chain(further) {
                    match reply {
                        ReadResult::Children(id, result) => plan.record_children(id, result),
                        ReadResult::Data(id, result) => plan.record_data(id, result),
                    }
                }
            }
        }))
    }
}

/// Sends a read at once. The future waits for the reply, and repeats the read after a transient
/// error.
fn send(client: &Client, read: Read) -> impl Future<Output = ReadResult> + Send {
    let Read { id, path, kind } = read;
    match kind {
        ReadKind::Children => {
            let send = move || client.get_children_with_stat(&path);
            Either::Left(
                or_retry(client, send(), send).map(move |result| ReadResult::Children(id, result)),
            )
        }
        ReadKind::Data => {
            let send = move || client.get_data(&path);
            Either::Right(
                or_retry(client, send(), send).map(move |result| ReadResult::Data(id, result)),
            )
        }
    }
}

async fn or_retry<T>(
    client: &Client,
    reply: Reply<T>,
    resend: impl FnMut() -> Reply<T>,
) -> Result<T, Error> {
    match reply.await {
        Err(error) if is_transient(&error) => client.retry_idempotent(resend).await,
        result => result,
    }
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
        self.next_node().await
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
        next_or_yield(self)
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
