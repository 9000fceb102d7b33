//! A queue without acknowledgements in one session.

use std::mem::DropGuard;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, join};
use znode::__private::{
    RetryBackoff, ensure_parent, is_transient_for_write, with_advice, with_known_hashes,
};
use znode::{Client, ErrorKind, Parents};

use super::removal::{Removal, failed_with};
use super::unreturned::Unreturned;
use crate::error::RecipeError;
use crate::node::Layout;
use crate::node::witness::{Read, Witnesses};
use crate::queue::acked::put::{commit, create_ops};
use crate::queue::format::names::{Key, Order};
use crate::queue::format::paths::QueuePaths;
use crate::queue::search::backlog::{Candidate, Role};
use crate::queue::search::consumer::Consumer;
use crate::queue::take::Source;
use crate::queue::take::pending_takes::{Claiming, PendingTakes, Taken};
use crate::support::per_session::SessionState;
use crate::support::retry::{ConflictBackoff, is_unreadable};
use crate::support::telemetry::{DeliveryOutcome, DeliveryReport};

/// The suffix that is appended to the path of a queue for its witness nodes, which show whether a
/// change was executed.
const WITNESSES: &str = "-witnesses";

/// The settings of a [`SimpleQueue`](crate::queue::SimpleQueue), and what it remembers during a session.
#[derive(Debug, Clone)]
pub(crate) struct SessionSimpleQueue {
    /// The first field; see [`PendingTakes`].
    pending_takes: PendingTakes<Vec<u8>>,
    pub(super) paths: QueuePaths,
    consumer: Consumer,
    parents: Parents,
    /// The witness nodes, which show whether a change was executed if the reply is lost. Created
    /// with the first change.
    witnesses: Arc<OnceLock<Witnesses>>,
    /// Shared with the states of the other sessions.
    unreturned: Arc<Unreturned>,
}

impl SessionSimpleQueue {
    pub(super) fn new(client: &Client, path: impl Into<String>) -> Self {
        let client = client.without_deadline();
        let path = path.into();
        let witness_parent = format!("{path}{WITNESSES}");
        let paths = QueuePaths::new(client, path.into(), witness_parent.into(), Order::Simple);
        Self::from_paths(paths, Parents::Container)
    }

    fn from_paths(paths: QueuePaths, parents: Parents) -> Self {
        Self {
            consumer: Consumer::new(&paths),
            paths,
            parents,
            witnesses: Arc::default(),
            unreturned: Arc::default(),
            pending_takes: PendingTakes::default(),
        }
    }

    pub(super) fn with_layout(mut self, layout: Layout) -> Self {
        self.paths.order = match layout {
            Layout::Kazoo => Order::Kazoo,
            Layout::Curator | Layout::GoZookeeper => Order::Simple,
        };
        Self::from_paths(self.paths, layout.parents())
    }

    pub(super) async fn put_items(&self, items: Vec<Vec<u8>>) -> Result<(), RecipeError> {
        self.check_path()?;

        let prefix = self.paths.order.prefix(&Key::None).expect("items of these have no keys");
        let path = self.paths.item(&prefix);
        let nodes: Vec<_> = items.into_iter().map(|data| (path.clone(), data)).collect();
        if nodes.is_empty() {
            return Ok(());
        }

        let ops = create_ops(&self.paths, nodes)?;
        commit(&self.paths, self.witnesses(), ops).await
    }

    /// Repeats a search and a removal until a removal succeeds. Returns `None` if there is no item
    /// and `role` does not wait.
    async fn search_and_remove(&self, role: Role, claiming: &Claiming) -> Taken<Vec<u8>> {
        self.check_path()?;

        // The call outlasts a miss, so that it keeps its watches and its entry in the wait queue.
        let mut call = self.consumer.begin_call(role);
        loop {
            let found = tokio::select! {
                biased;
                kept = self.unreturned.pop() => return kept.map(Some),
                found = self.consumer.next_candidate(&self.paths, &mut call) => found?,
            };
            let Some(candidate) = found else { return Ok(None) };

            // If the removal is dropped or fails, the item may still be the first one.
            let relist = DropGuard::new((), |()| self.consumer.forget_list());
            let removed = claiming.during(self.remove(&candidate)).await?;
            DropGuard::dismiss(relist);

            if removed.is_some() {
                self.consumer.record_win(call.had_other_waiters());
                return Ok(removed);
            }
        }
    }

    /// Returns the data of the first item, and leaves the item in the queue.
    pub(super) async fn peek(&self) -> Result<Option<Vec<u8>>, RecipeError> {
        self.check_path()?;

        // A search removes its candidate from the consumer's list, so the handle's consumer would
        // skip this item in the next take.
        let consumer = self.consumer.without_backlog(&self.paths);
        let client = &self.paths.client;
        loop {
            let mut call = consumer.begin_call(Role::NoWait);
            let Some(candidate) = consumer.next_candidate(&self.paths, &mut call).await? else {
                return Ok(None);
            };

            let path = self.paths.item(&candidate.position.name);
            match client.retry_idempotent(|| client.get_data(&path)).await {
                Ok((data, _)) => return Ok(Some(data.into())),
                // Another client has taken the item since it was listed.
                Err(error) if error.kind() == ErrorKind::NoNode => {}
                Err(error) if is_unreadable(&error) => {
                    consumer.skip(&candidate.position, &path, &error);
                }
                Err(error) => return Err(self.paths.failed(error)),
            }
        }
    }

    /// Removes an item and returns its data. Returns `None` if another client has removed the item,
    /// or if it cannot be read.
    ///
    /// Curator and version 0.1.1 create the queue's node as a container. The server deletes it when
    /// it is empty, and the names of the items then begin again. No transaction can tell two such
    /// items apart. So a second read is sent together with the removal, and shows which item it
    /// removes. The first read is for the case of lost replies.
    async fn remove(&self, item: &Candidate) -> Result<Option<Vec<u8>>, RecipeError> {
        let client = &self.paths.client;
        let path = self.paths.item(&item.position.name);
        let mut conflict_backoff = ConflictBackoff::new();
        let mut retry_backoff = RetryBackoff::new(1);
        loop {
            // A cancelled call needs the ACL to put the item back.
            let (read, acl) = join(
                client.retry_idempotent(|| client.get_data(&path)),
                client.retry_idempotent(|| client.get_acl(&path)),
            )
            .await;
            let (data, stat) = match read {
                Err(error) if error.kind() == ErrorKind::NoNode => {
                    self.consumer.record_miss(item);
                    return Ok(None);
                }
                Err(error) if is_unreadable(&error) => {
                    self.consumer.skip(&item.position, &path, &error);
                    return Ok(None);
                }
                read => read.map_err(|error| self.paths.failed(error))?,
            };

            let acl = acl.ok().filter(|(_, of)| of.czxid == stat.czxid);
            let removal = Removal {
                client,
                unreturned: &self.unreturned,
                path: &path,
                data: &data,
                version: stat.version,
                acl: acl.and_then(|(acl, _)| with_known_hashes(client, &acl)),
            };
            match removal.commit(self.witnesses()).await {
                Ok(Some(read)) => {
                    let mut report = DeliveryReport::begin(client, &path, stat.ctime, 1);
                    report.set_outcome(DeliveryOutcome::Taken);
                    return removed_data(&path, data, read).map(Some);
                }
                // A lost connection has prevented the removal. The node may have been replaced
                // since.
                Ok(None) => {}
                // Another client has removed the item since it was read.
                Err(error) if failed_with(&error, ErrorKind::NoNode, Some(0)) => {
                    self.consumer.record_miss(item);
                    return Ok(None);
                }
                // No client can remove this node. It must not keep the others from the next items.
                Err(error) if failed_with(&error, ErrorKind::NotEmpty, Some(0)) => {
                    self.consumer.skip(&item.position, &path, &error);
                    return Ok(None);
                }
                // Another client has changed the item since it was read: read it again.
                Err(error) if failed_with(&error, ErrorKind::BadVersion, Some(0)) => {}
                // A removal without a witness was throttled, or was not sent.
                Err(ref error)
                    if let Some(cause) = error.client_error()
                        && cause.is_safe_to_retry() =>
                {
                    retry_backoff.wait(client, cause).await;
                    continue;
                }
                Err(error) => return Err(error),
            }

            conflict_backoff.next(client).await;
        }
    }

    fn witnesses(&self) -> &Witnesses {
        let parents = self.parents;
        self.witnesses
            .get_or_init(|| self.paths.witnesses(move |paths| create_nodes(paths, parents)))
    }

    /// Validates the queue's path. That covers the witnesses' parent, whose path only adds a
    /// suffix.
    fn check_path(&self) -> Result<(), RecipeError> {
        znode::path::validate(self.path()).map_err(RecipeError::invalid_path)
    }
}

impl Source for SessionSimpleQueue {
    type Item = Vec<u8>;

    fn pending_takes(&self) -> &PendingTakes<Vec<u8>> {
        &self.pending_takes
    }

    fn work(&self, role: Role, claiming: Claiming) -> BoxFuture<'static, Taken<Vec<u8>>> {
        let queue = Self { pending_takes: PendingTakes::default(), ..self.clone() };
        async move { queue.search_and_remove(role, &claiming).await }.boxed()
    }
}

impl SessionState for SessionSimpleQueue {
    type Error = RecipeError;

    fn client(&self) -> &Client {
        &self.paths.client
    }

    fn path(&self) -> &str {
        &self.paths.path
    }

    fn in_session(&self, client: &Client) -> Self {
        let paths = QueuePaths { client: client.clone(), ..self.paths.clone() };
        Self { unreturned: Arc::clone(&self.unreturned), ..Self::from_paths(paths, self.parents) }
    }
}

/// Creates the parent of the witnesses and the queue's node, if they are missing.
async fn create_nodes(paths: QueuePaths, parents: Parents) -> Result<(), RecipeError> {
    // The two nodes are siblings, so the first one creates their ancestors. The queue's node is
    // persistent: in a recreated container, the names of the items would begin again.
    for (path, parents) in [(&paths.path, Parents::Persistent), (&paths.claims, parents)] {
        let created = ensure_parent(&paths.client, path, parents).await;
        created.map_err(|error| paths.failed(error))?;
    }
    Ok(())
}

/// Returns the data of a removed item, from the read that was sent with the removal. If that read
/// has failed for a temporary reason, returns the data of the earlier read.
fn removed_data(
    path: &str,
    earlier_data: Bytes,
    read_at_removal: Read,
) -> Result<Vec<u8>, RecipeError> {
    match read_at_removal {
        Ok((data, _)) => Ok(data.into()),
        Err(error) if is_transient_for_write(&error) => Ok(earlier_data.into()),
        Err(error) => {
            let error = with_advice(error, "an item was removed, but its data is not known");
            Err(RecipeError::client(path, error).but_unknown())
        }
    }
}
