//! Streams of the value at a path: its current value, and each later one.
//!
//! The streams use one-shot watches, which need the fewest requests. The read that fetches a change
//! also sets the watch for the next one, and the server sends one notification, however often a
//! node is written in between. After a reconnect the server compares versions and reports only
//! nodes that have changed. A persistent watch would be notified of every write.
//!
//! A server withholds the event of a node that the session may not read, and does not report that
//! change after a reconnect either. So a stream then compares the node's metadata, without its data.

use std::fmt;
use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll};

use async_stream::try_stream;
use bytes::Bytes;
use futures::{Stream, StreamExt};

use super::retry_idempotent::transient_policy;
use crate::client::Client;
use crate::client::reply::Reply;
use crate::client::watcher::OneshotWatcher;
use crate::error::{Error, ErrorKind};
use crate::io::rt::budget::next_or_yield;
use crate::proto::Stat;

/// The value of a node at one moment, or `Missing` if the node did not exist; see
/// [`Watched::next_value`].
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::NodeValue;
///
/// let mut workers = client.watch_children("/workers");
/// while let Some(now) = workers.next_value().await? {
///     match now {
///         NodeValue::Present { value: names, .. } => println!("{} workers", names.len()),
///         NodeValue::Missing => println!("the node does not exist"),
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeValue<T> {
    /// The node exists.
    Present {
        /// The data of the node, or the names of its children.
        value: T,
        /// The metadata of the node, read together with the value.
        stat: Stat,
    },
    /// There is no node at the path.
    Missing,
}

impl<T> NodeValue<T> {
    /// Returns the value, or `None` if there is no node.
    ///
    /// ```
    /// use znode::{NodeValue, Stat};
    ///
    /// let present = NodeValue::Present { value: 0.19, stat: Stat::default() };
    /// assert_eq!(present.into_value(), Some(0.19));
    /// ```
    pub fn into_value(self) -> Option<T> {
        match self {
            Self::Present { value, .. } => Some(value),
            Self::Missing => None,
        }
    }
}

impl<T> From<Option<(T, Stat)>> for NodeValue<T> {
    fn from(found: Option<(T, Stat)>) -> Self {
        found.map_or(Self::Missing, |(value, stat)| Self::Present { value, stat })
    }
}

/// A stream of the values at a path; see [`Client::watch_data`] and [`Client::watch_children`].
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::Watched;
///
/// let mut workers: Watched<_> = client.watch_children("/workers");
/// while let Some(now) = workers.next_value().await? {
///     println!("{} workers", now.into_value().unwrap_or_default().len());
/// }
/// assert!(workers.recv().await.is_none()); // the stream has ended
/// # Ok(())
/// # }
/// ```
///
/// # Cancel safety
/// [`next_value`](Self::next_value) and [`recv`](Self::recv) lose no value if their future is
/// dropped. Dropping the stream removes its watch.
#[must_use = "streams do nothing unless polled"]
pub struct Watched<T>(Pin<Box<dyn Stream<Item = Result<Option<T>, Error>> + Send>>);

/// # Following nodes
impl Client {
    /// Returns a stream of the data of a node. It yields the current data, and then the new data
    /// after each change. If the node does not exist or is deleted,
    /// [`next_value`](Watched::next_value) returns [`NodeValue::Missing`].
    ///
    /// If the node changes several times in a short time, the stream can skip the values in
    /// between. It yields the newest value, as long as the session may read the node. The `mzxid` of
    /// each value differs from that of the previous value. If the `czxid` differs, too, the node was
    /// deleted and recreated in the meantime.
    ///
    /// The stream continues after lost connections, and then reads the node again only if it has
    /// changed. Servers send no events about a node to a session that has no permission to read the
    /// node. So if the session loses this permission and the node then changes, the stream yields
    /// that change only after the next reconnect, even if the session gets the permission back.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::NodeValue;
    ///
    /// let mut rate = client.watch_data("/rate");
    /// while let Some(now) = rate.next_value().await? {
    ///     match now {
    ///         NodeValue::Present { value, stat } => println!("{value:?}, {stat}"),
    ///         NodeValue::Missing => println!("no rate is set"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The stream yields the error that has ended it, and then `None`: the end of the session, or a
    /// refusal such as `NoAuth` or `InvalidPath`. If this client uses compression, but the data of
    /// the node is not compressed, the stream yields `InvalidData` and continues.
    #[doc(alias = "DataWatch")]
    pub fn watch_data(&self, path: &str) -> Watched<(Bytes, Stat)> {
        // Decompress outside the inner stream, because an error there would end it.
        let stored = Watched::read(
            &self.without_compression(),
            path,
            Client::get_data_watched,
            |(data, stat, watcher)| ((data, stat), watcher),
            |stat| stat.mzxid,
        );

        let compression = self.compression;
        let path = path.to_owned();
        Watched(Box::pin(stored.map(move |value| {
            let Some((data, stat)) = value? else { return Ok(None) };
            let data = compression
                .decode(data)
                .map_err(|error| Error::invalid_data("watch_data", error).with_path(Some(&path)))?;
            Ok(Some((data, stat)))
        })))
    }

    /// Returns a stream of the sorted names of a node's children. It yields the current names, and
    /// then all names after each change. If the node does not exist or is deleted,
    /// [`next_value`](Watched::next_value) returns [`NodeValue::Missing`].
    ///
    /// The stream behaves like that of [`watch_data`](Self::watch_data), with `pzxid` and the
    /// number of children instead of `mzxid`.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let mut children = client.watch_children("/workers");
    /// while let Some(now) = children.next_value().await? {
    ///     println!("{:?}", now.into_value());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`watch_data`](Self::watch_data).
    #[doc(alias = "ChildrenWatch")]
    pub fn watch_children(&self, path: &str) -> Watched<(Vec<String>, Stat)> {
        Watched::read(
            self,
            path,
            Client::get_children_watched,
            |(mut names, stat, watcher)| {
                names.sort_unstable();
                ((names, stat), watcher)
            },
            // ClickHouse Keeper does not advance `pzxid` when a child is deleted.
            |stat| (stat.pzxid, stat.num_children),
        )
    }
}

impl<T: Send + 'static> Watched<T> {
    pub(crate) fn new(
        values: impl Stream<Item = Result<Option<T>, Error>> + Send + 'static,
    ) -> Self {
        Self(Box::pin(values))
    }
}

impl<T: Send + 'static> Watched<(T, Stat)> {
    /// Returns a stream that reads a value and sets a watch, and reads the value again after each
    /// change. `split` separates the value from its watcher. The stream yields a value only if its
    /// `revision` differs from that of the previous one.
    fn read<A: Send + 'static, C: PartialEq + Send + Sync + 'static>(
        client: &Client,
        path: &str,
        read: fn(&Client, &str) -> Reply<A>,
        split: fn(A) -> ((T, Stat), OneshotWatcher),
        revision: fn(&Stat) -> C,
    ) -> Self {
        // The stream has no timeout, because the handle's timeout is for single requests.
        let client = client.without_deadline();
        let path = path.to_owned();

        Self(Box::pin(try_stream! {
            // `None` before the first value, and `Some(None)` while the node is missing.
            let mut last_revision = None;
            // Kept until the next read is queued, so that its watch is not removed in between.
            let mut previous_watcher: Option<OneshotWatcher> = None;
            let mut races = None;
            // The first state is the current one.
            let mut connections =
                client.states().skip(1).filter(|change| ready(change.state.is_connected()));

            loop {
                let result = client.retry_idempotent(|| read(&client, &path)).await;
                drop(previous_watcher.take());

                let mut watcher = match result.map(split) {
                    Ok((value, watcher)) => {
                        races = None;
                        let new_revision = Some(Some(revision(&value.1)));
                        if last_revision != new_revision {
                            last_revision = new_revision;
                            yield Some(value);
                        }
                        watcher
                    }
                    Err(error) if error.kind() == ErrorKind::NoNode => {
                        // A read of a missing node sets no watch, so `exists` is used there.
                        let exists = client.retry_idempotent(|| client.exists_watched(&path));
                        let (stat, watcher) = exists.await?;

                        // The node was created between the two requests, so read it again.
                        if stat.is_some() {
                            previous_watcher = Some(watcher);
                            let retries = races.get_or_insert_with(|| {
                                transient_policy().at_once(1).retries()
                            });
                            retries.pause(&client, error).await?;
                            continue;
                        }

                        if last_revision != Some(None) {
                            last_revision = Some(None);
                            yield None;
                        }
                        watcher
                    }
                    Err(error) => Err(error)?,
                };

                loop {
                    let event = tokio::select! {
                        biased;
                        event = &mut watcher => Some(event),
                        Some(_) = connections.next() => None,
                    };
                    if let Some(event) = event {
                        event?;
                        break;
                    }

                    let stat = client.retry_idempotent(|| client.exists(&path)).await?;
                    if last_revision != Some(stat.as_ref().map(revision)) {
                        previous_watcher = Some(watcher);
                        break;
                    }
                }
            }
        }))
    }
}

impl<T> Watched<(T, Stat)> {
    /// Waits for the next value. The first call returns the current value. Each later call waits
    /// for a change, and returns the new value. After an error that has ended the stream, this
    /// method returns `Ok(None)`.
    ///
    /// # Errors
    /// As [`Client::watch_data`], whose stream ends after an error, or as
    /// [`Supervisor::watch_data`](crate::Supervisor::watch_data), whose stream continues.
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped.
    pub async fn next_value(&mut self) -> Result<Option<NodeValue<T>>, Error> {
        Ok(self.recv().await.transpose()?.map(NodeValue::from))
    }
}

impl<T> Watched<T> {
    /// Waits for the next value. Returns `Some(Ok(None))` if the node does not exist, and `None`
    /// after an error that has ended the stream. For data and children,
    /// [`next_value`](Watched::next_value) is easier to use, because it returns a [`NodeValue`].
    ///
    /// # Errors
    /// The error of a read; it ends the stream.
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped.
    pub fn recv(&mut self) -> impl Future<Output = Option<Result<Option<T>, Error>>> + Send {
        next_or_yield(self)
    }
}

impl<T> Stream for Watched<T> {
    type Item = Result<Option<T>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(cx)
    }
}

impl<T> fmt::Debug for Watched<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Watched")
    }
}
