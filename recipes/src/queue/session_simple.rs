//! A queue without acknowledgements in one session.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tokio::time::Instant;
use znode::{Client, Error, ErrorKind, Op, Outcome, Parents, Stat};

use super::backlog::{Candidate, Role};
use super::consumer::Consumer;
use super::item_source::{ItemSource, Taken};
use super::names::{Key, Order};
use super::paths::QueuePaths;
use super::put::{commit, creations};
use crate::error::RecipeError;
use crate::node::Layout;
use crate::node::witness::{Read, Witnesses};
use crate::support::per_session::SessionState;
use crate::support::retry::{Pauses, is_retryable, is_unreadable};
use crate::support::telemetry::{DeliveryOutcome, DeliveryReport};

/// The suffix that is appended to the path of a queue for its witness nodes, which show whether a
/// change was executed.
const WITNESSES: &str = "-witnesses";

/// The settings of a [`SimpleQueue`](super::SimpleQueue), and what it remembers during a session.
#[derive(Debug, Clone)]
pub(super) struct SessionSimpleQueue {
    pub(super) paths: QueuePaths,
    consumer: Consumer,
    parents: Parents,
    /// The witness nodes, which show whether a change was executed if the reply is lost. Created
    /// with the first change.
    witnesses: Arc<OnceLock<Witnesses>>,
}

/// Makes a consumer list the items again if the removal of an item is dropped or fails. The item
/// may still be the first one.
struct RelistOnDrop<'a>(Option<&'a Consumer>);

impl SessionSimpleQueue {
    pub(super) fn new(client: &Client, path: impl Into<String>) -> Self {
        let (client, path) = (client.without_deadline(), path.into());
        let claims = format!("{path}{WITNESSES}").into();
        let paths = QueuePaths::new(client, path.into(), claims, Order::Simple);
        Self::at(paths, Parents::Container)
    }

    fn at(paths: QueuePaths, parents: Parents) -> Self {
        Self { consumer: Consumer::new(&paths), paths, parents, witnesses: Arc::default() }
    }

    pub(super) fn with_layout(mut self, layout: Layout) -> Self {
        self.paths.order = match layout {
            Layout::Kazoo => Order::Kazoo,
            Layout::Curator | Layout::GoZookeeper => Order::Simple,
        };
        Self::at(self.paths, layout.parents())
    }

    pub(super) async fn put_items<T: AsRef<[u8]>>(
        &self,
        items: impl IntoIterator<Item = T>,
    ) -> Result<(), RecipeError> {
        self.check_path()?;
        let prefix = self.paths.order.prefix(&Key::None).expect("items of these have no keys");
        let path = self.paths.item(&prefix);
        let nodes: Vec<_> = items.into_iter().map(|data| (path.clone(), data)).collect();
        if nodes.is_empty() {
            return Ok(());
        }
        let ops = creations(&self.paths, nodes)?;
        commit(&self.paths, self.witnesses(), ops).await
    }

    /// Takes an item. Returns `None` if there is none and `role` does not wait, or if there is none
    /// before `deadline`.
    async fn take_as(
        &self,
        role: Role,
        deadline: Option<Instant>,
    ) -> Result<Option<Vec<u8>>, RecipeError> {
        self.check_path()?;
        let mut call = self.consumer.call(role);
        loop {
            let next = self.consumer.next(&self.paths, &mut call, deadline).await;
            let Some(item) = next.map_err(|error| self.failed(error))? else { return Ok(None) };
            let mut removing = RelistOnDrop(Some(&self.consumer));
            let removed = self.remove(&item).await?;
            removing.0.take();
            if removed.is_some() {
                self.consumer.won(call.had_other_waiters());
                return Ok(removed);
            }
        }
    }

    pub(super) async fn peek(&self) -> Result<Option<Vec<u8>>, RecipeError> {
        self.check_path()?;
        let fresh = Consumer::new(&self.paths);
        loop {
            let next = fresh.next(&self.paths, &mut fresh.call(Role::Once), None).await;
            let Some(item) = next.map_err(|error| self.failed(error))? else { return Ok(None) };
            let path = self.paths.item(&item.place.name);
            let client = &self.paths.client;
            match client.retry_idempotent(|| client.get_data(&path)).await {
                Ok((data, _)) => return Ok(Some(data.into())),
                Err(error) if error.kind() == ErrorKind::NoNode => {}
                Err(error) if is_unreadable(&error) => fresh.skip(&item.place, &path, &error),
                Err(error) => return Err(self.failed(error)),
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
        let (client, path) = (&self.paths.client, self.paths.item(&item.place.name));
        let mut pauses = Pauses::new();
        loop {
            let (data, stat) = match client.retry_idempotent(|| client.get_data(&path)).await {
                Err(error) if error.kind() == ErrorKind::NoNode => {
                    self.consumer.missed(item);
                    return Ok(None);
                }
                Err(error) if is_unreadable(&error) => {
                    self.consumer.skip(&item.place, &path, &error);
                    return Ok(None);
                }
                read => read.map_err(|error| self.failed(error))?,
            };
            match self.commit_removal(&path, &stat).await {
                Ok(Some(read)) => {
                    let mut report = DeliveryReport::begin(client, &path, stat.ctime, 1);
                    report.set_outcome(DeliveryOutcome::Taken);
                    return removed_data(&path, data, read.await).map(Some);
                }
                Ok(None) => {}
                Err(error) if failed_with(&error, ErrorKind::NoNode, Some(0)) => {
                    self.consumer.missed(item);
                    return Ok(None);
                }
                // No client can remove this node. It must not keep the others from the next items.
                Err(error) if failed_with(&error, ErrorKind::NotEmpty, Some(0)) => {
                    self.consumer.skip(&item.place, &path, &error);
                    return Ok(None);
                }
                // Another client has changed the item since it was read: read it again.
                Err(error) if failed_with(&error, ErrorKind::BadVersion, Some(0)) => {}
                Err(error) if error.client_error().is_some_and(Error::is_safe_to_retry) => {}
                Err(error) => return Err(error),
            }
            pauses.next(client).await;
        }
    }

    /// Executes the removal of an item. If a quota leaves no room for a witness, removes the item
    /// without one, because nothing else can make room. A lost reply then has an unknown outcome.
    ///
    /// Returns the read that was sent with the removal, or `None` if the item has to be read again.
    async fn commit_removal(&self, path: &str, stat: &Stat) -> Result<Option<Read>, RecipeError> {
        let removal = Op::delete(path, stat.version);
        match self.witnesses().commit_after_read(path, vec![removal.clone()]).await {
            Err(error) if failed_with(&error, ErrorKind::QuotaExceeded, None) => {
                let read = self.paths.client.get_data(path);
                match self.paths.client.multi([removal]).await {
                    Ok(_) => Ok(Some(read)),
                    Err(error) if error.outcome() == Outcome::Unknown => {
                        Err(self.failed(error).but_unknown())
                    }
                    Err(error) => Err(self.failed(error)),
                }
            }
            committed => committed,
        }
    }

    fn witnesses(&self) -> &Witnesses {
        let parents = self.parents;
        let make_nodes = move |paths: QueuePaths| async move {
            // The two nodes are siblings, so the first one creates their ancestors. The queue's node
            // is persistent: in a recreated container, the names of the items would begin again.
            for (path, parents) in [(&paths.claims, parents), (&paths.path, Parents::Persistent)] {
                paths
                    .client
                    .ensure_path(path, parents)
                    .await
                    .map_err(|error| paths.failed(error))?;
            }
            Ok(())
        };
        self.witnesses.get_or_init(|| self.paths.witnesses(make_nodes))
    }

    /// If this path is valid, then so is that of the parent of the witnesses, which has a suffix.
    fn check_path(&self) -> Result<(), RecipeError> {
        znode::path::validate(self.path()).map_err(RecipeError::invalid_path)
    }

    fn failed(&self, error: Error) -> RecipeError {
        RecipeError::client(self.path(), error)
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
        Self::at(paths, self.parents)
    }
}

impl ItemSource for SessionSimpleQueue {
    type Item = Vec<u8>;

    fn take_now(&self) -> impl Future<Output = Taken<Self>> + Send {
        self.take_as(Role::Once, None)
    }

    fn take_until(&self, deadline: Option<Instant>) -> impl Future<Output = Taken<Self>> + Send {
        self.take_as(Role::Outside, deadline)
    }
}

impl Drop for RelistOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(consumer) = self.0 {
            consumer.forget_list();
        }
    }
}

/// Returns the data of a removed item, from its `first` read or from the `second` one.
fn removed_data(
    path: &str,
    first: Bytes,
    second: Result<(Bytes, Stat), Error>,
) -> Result<Vec<u8>, RecipeError> {
    match second {
        Ok((data, _)) => Ok(data.into()),
        Err(error) if is_retryable(&error) => Ok(first.into()),
        Err(error) => {
            let error = error.with_advice("an item was removed, but its data is not known");
            Err(RecipeError::client(path, error).but_unknown())
        }
    }
}

/// Returns whether a request failed with an error of this kind. If `index` is given, the error must
/// also belong to the operation with that index.
fn failed_with(error: &RecipeError, kind: ErrorKind, index: Option<usize>) -> bool {
    error.client_error().is_some_and(|error| {
        error.kind() == kind && index.is_none_or(|at| error.op_index() == Some(at))
    })
}
