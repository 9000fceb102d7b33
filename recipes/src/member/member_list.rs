//! Watches the children of a node together with their data, with one-shot watches.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::TryStreamExt;
use futures::future::ready;
use futures::stream::{BoxStream, Stream, StreamExt, iter};
use znode::{Client, Error, ErrorKind, Stat, Zxid};

use crate::support::retry::{empty_if_no_node, is_unreadable};

/// The maximum number of children that are read at the same time.
const READS_MAX: usize = 256;

/// The data of a node's children, by their names.
pub(crate) type Children = BTreeMap<String, ChildNode>;

/// The data of a child node at the time when it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ChildNode {
    pub(crate) data: Vec<u8>,
    /// The transaction that created the child.
    pub(crate) czxid: Zxid,
}

impl ChildNode {
    fn new(data: impl Into<Vec<u8>>, stat: &Stat) -> Self {
        Self { data: data.into(), czxid: stat.czxid }
    }
}

/// A stream of the children of a node with their data: first the current children, and then all
/// children again whenever a child was created, deleted or changed. The stream ends after an error.
///
/// A new child appears only when its data was read; until then, the stream still reports the
/// deletion of other children. The first list is complete. The stream yields an empty list only if
/// no child exists.
///
/// The stream uses one watch for the node and one for each child, and sends one read for each
/// change of data.
pub(crate) struct MemberList {
    path: Arc<str>,
    /// The stream ends if the node has more children than this.
    children_max: usize,
    names: BoxStream<'static, Result<Vec<String>, Error>>,
    /// Returns a stream of the data of the child with this name.
    watch_child: Box<dyn Fn(&str) -> DataStream + Send>,
    /// The children in the most recent list of names. `None` before the first list.
    children: Option<BTreeMap<String, Child>>,
    /// Whether something has changed since the stream yielded its previous list.
    has_changed: bool,
    /// Whether the stream has yielded a list before.
    has_yielded: bool,
    has_ended: bool,
}

/// A stream of the data of one child: the current data, and the new data after each change. It
/// yields `None` while the child does not exist.
type DataStream = BoxStream<'static, Result<Option<ChildNode>, Error>>;

struct Child {
    stream: DataStream,
    state: ChildState,
    /// Whether a warning was already logged that this client cannot read the child.
    was_refused: bool,
}

enum ChildState {
    /// The first read is in flight.
    Loading,
    /// There is no data: the child was deleted and the new list of names has not arrived yet, or
    /// this client cannot decompress the data.
    NoData,
    /// This client cannot read the child, in most cases because it has no permission. No watch
    /// reports a change of permissions. So the child is read again with the next list of names. By
    /// then, its name may belong to a new node.
    Refused,
    Loaded(ChildNode),
}

impl Child {
    fn is_refused(&self) -> bool {
        matches!(self.state, ChildState::Refused)
    }

    fn is_loading(&self) -> bool {
        matches!(self.state, ChildState::Loading)
    }

    /// Returns whether the child belongs to the lists that the stream yields.
    fn is_loaded(&self) -> bool {
        matches!(self.state, ChildState::Loaded(_))
    }
}

impl MemberList {
    /// Returns a stream of the children of the node `path`, which need not exist.
    pub(crate) fn new(client: &Client, path: &Arc<str>, children_max: usize) -> Self {
        let names = client.watch_children(path).map(|list| {
            let names = list?.map(|(names, _)| names);
            Ok(names.unwrap_or_default())
        });

        let client = client.clone();
        let parent = Arc::clone(path);
        let watch_child = move |name: &str| {
            client
                .watch_data(&znode::path::join(&parent, name))
                .map(|value| Ok(value?.map(|(data, stat)| ChildNode::new(data, &stat))))
                .boxed()
        };

        Self { children_max, ..Self::from_streams(path, names.boxed(), watch_child) }
    }

    fn from_streams(
        path: &Arc<str>,
        names: BoxStream<'static, Result<Vec<String>, Error>>,
        watch_child: impl Fn(&str) -> DataStream + Send + 'static,
    ) -> Self {
        Self {
            path: Arc::clone(path),
            children_max: usize::MAX,
            names,
            watch_child: Box::new(watch_child),
            children: None,
            has_changed: false,
            has_yielded: false,
            has_ended: false,
        }
    }

    /// Processes a new list of names: watches the new children, and forgets the deleted ones.
    fn update_names(&mut self, names: Vec<String>) {
        let is_first_list = self.children.is_none();
        let mut previous = self.children.take().unwrap_or_default();

        let mut children = BTreeMap::new();
        for name in names {
            let existing = previous.remove(&name);
            let was_refused = existing.as_ref().is_some_and(Child::is_refused);
            // The stream of a refused child has ended, so that child needs a new one, too.
            let child = match existing.filter(|child| !child.is_refused()) {
                Some(child) => child,
                None => {
                    let stream = (self.watch_child)(&name);
                    Child { stream, state: ChildState::Loading, was_refused }
                }
            };
            children.insert(name, child);
        }
        self.children = Some(children);

        // Only the deleted children are left in `previous`. A new child counts once it is loaded.
        self.has_changed |= is_first_list || previous.values().any(Child::is_loaded);
    }

    /// Processes all changes that have arrived.
    fn apply_changes(&mut self, cx: &mut Context<'_>) -> Result<(), Error> {
        while let Poll::Ready(Some(list)) = self.names.poll_next_unpin(cx) {
            let names = list?;
            if names.len() > self.children_max {
                self.has_ended = true;
                return Ok(());
            }
            self.update_names(names);
        }

        for (name, child) in self.children.iter_mut().flatten() {
            while !child.is_refused()
                && let Poll::Ready(item) = child.stream.poll_next_unpin(cx)
            {
                let was_loaded = child.is_loaded();
                child.state = match item {
                    Some(Ok(Some(node))) => ChildState::Loaded(node),
                    Some(Ok(None)) => ChildState::NoData,
                    Some(Err(error)) if is_unreadable(&error) => {
                        if !child.was_refused {
                            tracing::warn!(
                                path = &*self.path,
                                name,
                                %error,
                                "cannot read the node of a group member; leaving this member out \
                                 of the list"
                            );
                        }
                        ChildState::NoData
                    }
                    Some(Err(error)) => return Err(error),
                    // The stream ends after a refusal, but continues after `InvalidData`.
                    None => ChildState::Refused,
                };
                self.has_changed |= was_loaded || child.is_loaded();
            }
        }
        Ok(())
    }

    /// Returns all children whose data is known. Returns `None` if the stream should not yield a
    /// list now, because too much data is missing.
    fn list_to_yield(&self) -> Option<Children> {
        let children = self.children.as_ref()?;
        let loaded: Children = children
            .iter()
            .filter_map(|(name, child)| match &child.state {
                ChildState::Loaded(node) => Some((name.clone(), node.clone())),
                ChildState::Loading | ChildState::NoData | ChildState::Refused => None,
            })
            .collect();

        // The first list has to be complete, and so does an empty one: if the last known child was
        // deleted while a new one is still being read, an empty list would be wrong.
        let must_be_complete = !self.has_yielded || loaded.is_empty();
        if must_be_complete && children.values().any(Child::is_loading) {
            return None;
        }
        Some(loaded)
    }
}

impl Stream for MemberList {
    type Item = Result<Children, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if !self.has_ended
            && let Err(error) = self.apply_changes(cx)
        {
            self.has_ended = true;
            self.children = None;
            return Poll::Ready(Some(Err(error)));
        }
        // `apply_changes` also ends the stream if there are too many children.
        if self.has_ended {
            return Poll::Ready(None);
        }

        if !self.has_changed {
            return Poll::Pending;
        }
        let Some(children) = self.list_to_yield() else { return Poll::Pending };

        self.has_changed = false;
        self.has_yielded = true;
        Poll::Ready(Some(Ok(children)))
    }
}

/// Returns the children of a node with their data. The node need not exist. Children that are
/// deleted in the meantime or cannot be read are left out.
///
/// # Errors
/// Returns the client's error if a server refuses a request or the session ends.
pub(crate) async fn read_children(client: &Client, path: &str) -> Result<Children, Error> {
    let names = empty_if_no_node(client.retry_idempotent(|| client.get_children(path)).await)?;

    iter(names)
        .map(|name| read_child(client, path, name))
        .buffer_unordered(READS_MAX)
        .try_filter_map(|child| ready(Ok(child)))
        .try_collect()
        .await
}

/// Returns the name and the data of a child. Returns `None` if the child was deleted or cannot be
/// read.
async fn read_child(
    client: &Client,
    parent: &str,
    name: String,
) -> Result<Option<(String, ChildNode)>, Error> {
    let path = znode::path::join(parent, &name);
    match client.retry_idempotent(|| client.get_data(&path)).await {
        Ok((data, stat)) => Ok(Some((name, ChildNode::new(data, &stat)))),
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(None),
        Err(error) if is_unreadable(&error) => {
            tracing::warn!(
                session_id = %client.session_id(),
                path,
                %error,
                "cannot read the node of a group member; leaving this member out of the list"
            );
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures::FutureExt;
    use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};

    use super::*;

    type ValueSender = UnboundedSender<Result<Option<ChildNode>, Error>>;

    /// A simulated server for the tests, which decide when it replies.
    struct Server {
        lists: UnboundedSender<Result<Vec<String>, Error>>,
        /// The senders of the data of the children that are being watched, by name.
        watched: Arc<Mutex<BTreeMap<String, ValueSender>>>,
        member_list: MemberList,
    }

    impl Server {
        fn new() -> Self {
            let (lists, names): (_, UnboundedReceiver<_>) = unbounded();
            let watched = Arc::<Mutex<BTreeMap<_, _>>>::default();
            let senders = Arc::clone(&watched);
            let watch_child = move |name: &str| {
                let (sender, values) = unbounded();
                senders.lock().unwrap().insert(name.to_owned(), sender);
                values.boxed()
            };
            let member_list =
                MemberList::from_streams(&"/group".into(), names.boxed(), watch_child);
            Self { lists, watched, member_list }
        }

        fn list(&self, names: &[&str]) {
            let names = names.iter().map(|name| (*name).to_owned()).collect();
            self.lists.unbounded_send(Ok(names)).unwrap();
        }

        /// Replies to a read of a child's data. The data is the name of the child. If `exists` is
        /// `false`, the reply is that the child does not exist.
        fn reply(&self, name: &str, exists: bool) {
            let data = exists.then(|| ChildNode::new(name, &Stat::default()));
            self.watched.lock().unwrap()[name].unbounded_send(Ok(data)).unwrap();
        }

        /// Ends the stream of a child's data.
        fn end(&self, name: &str) {
            self.watched.lock().unwrap()[name].close_channel();
        }

        /// Returns all lists of children that the stream yields now, as text.
        fn lists(&mut self) -> Vec<String> {
            let lists = std::iter::from_fn(|| self.member_list.next().now_or_never());
            lists
                .map(|list| list.unwrap().unwrap().into_keys().collect::<Vec<_>>().join(" "))
                .collect()
        }
    }

    /// The data of new members has not been read yet.
    #[test]
    fn departure_of_a_member_is_reported_immediately() {
        let mut server = Server::new();
        assert_eq!(server.lists(), [""; 0]);
        server.list(&["a", "b"]);
        assert_eq!(server.lists(), [""; 0]);
        server.reply("a", true);
        assert_eq!(server.lists(), [""; 0], "the first list must be complete");
        server.reply("b", true);
        assert_eq!(server.lists(), ["a b"]);
        // Many members join, and one leaves.
        server.list(&["a", "b", "c"]);
        assert_eq!(server.lists(), [""; 0], "the new member is not read yet");
        server.list(&["a", "c", "d"]);
        assert_eq!(server.lists(), ["a"]);
        server.reply("d", true);
        assert_eq!(server.lists(), ["a d"]);
        server.reply("a", false);
        assert_eq!(server.lists(), ["d"]);
        server.reply("c", true);
        assert_eq!(server.lists(), ["c d"]);
    }

    #[test]
    fn replacing_all_members_does_not_yield_an_empty_list() {
        let mut server = Server::new();
        server.list(&["a"]);
        assert_eq!(server.lists(), [""; 0]);
        server.reply("a", true);
        assert_eq!(server.lists(), ["a"]);
        server.list(&["b"]);
        assert_eq!(server.lists(), [""; 0]);
        server.reply("b", true);
        assert_eq!(server.lists(), ["b"]);
        // The only new member is deleted before it could be read.
        server.list(&["c"]);
        assert_eq!(server.lists(), [""; 0]);
        server.reply("c", false);
        assert_eq!(server.lists(), [""]);
        server.list(&[]);
        assert_eq!(server.lists(), [""; 0], "the list has not changed");
    }

    #[test]
    fn member_is_read_again_after_its_data_stream_has_ended() {
        let mut server = Server::new();
        server.list(&["a", "b"]);
        assert_eq!(server.lists(), [""; 0]);
        server.reply("b", true);
        server.end("a");
        assert_eq!(server.lists(), ["b"]);
        server.list(&["a", "b"]);
        assert_eq!(server.lists(), [""; 0]);
        server.reply("a", true);
        assert_eq!(server.lists(), ["a b"]);
    }
}
