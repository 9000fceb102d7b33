//! A queue with acknowledgements, or one shard, in one session.

use std::sync::{Arc, OnceLock};

use futures::future::{BoxFuture, FutureExt, join_all};
use tokio::time::Instant;
use znode::{Client, Outcome};

use super::delivery::{DeadLetters, Delivery};
use crate::error::{RecipeError, RecipeErrorKind};
use crate::joint::check_same_chroot;
use crate::node::witness::Witnesses;
use crate::queue::format::names::Order;
use crate::queue::format::paths::QueuePaths;
use crate::queue::search::backlog::{Candidate, Role};
use crate::queue::search::consumer::Consumer;
use crate::queue::take::Source;
use crate::queue::take::pending_takes::{Claiming, PendingTakes, Taken};
use crate::support::per_session::SessionState;
use crate::support::retry::empty_if_no_node;

/// The maximum number of items, or of shards, that `remove` works on at the same time.
const REMOVALS_MAX: usize = 32;

/// The settings of a [`Queue`](crate::queue::Queue), and what it remembers during a session.
#[derive(Debug, Clone)]
pub(crate) struct SessionQueue {
    /// The first field; see [`PendingTakes`].
    pub(crate) pending_takes: PendingTakes<Delivery>,
    pub(crate) paths: QueuePaths,
    pub(crate) consumer: Consumer,
    pub(super) capacity: Option<usize>,
    pub(crate) dead_letters: Option<DeadLetters>,
    /// The witness nodes, which show whether an item was put if the reply is lost. Created when the
    /// first item is put.
    pub(crate) witnesses: Arc<OnceLock<Witnesses>>,
}

impl SessionQueue {
    pub(crate) fn new(paths: QueuePaths, dead_letters: Option<DeadLetters>) -> Self {
        let consumer = Consumer::new(&paths);
        Self {
            paths,
            consumer,
            capacity: None,
            dead_letters,
            witnesses: Arc::default(),
            pending_takes: PendingTakes::default(),
        }
    }

    /// Repeats a search and a claim until a claim succeeds. Returns `None` if there is no item and
    /// `role` does not wait.
    ///
    /// [`Consumer::search`] lists the requests of the search, and [`claim`](Self::claim) those of
    /// the claim. Usually the consumer knows the next item from an earlier list, and only the claim
    /// sends requests.
    pub(crate) async fn search_and_claim(
        &self,
        role: Role,
        claiming: &Claiming,
    ) -> Taken<Delivery> {
        self.check_paths()?;

        // The call outlasts a miss, so that it keeps its watches and its entry in the wait queue.
        let mut call = self.consumer.begin_call(role);
        loop {
            let Some(candidate) = self.consumer.next_candidate(&self.paths, &mut call).await?
            else {
                return Ok(None);
            };

            if let Some(delivery) = claiming.during(self.claim(candidate)).await? {
                self.consumer.record_win(call.had_other_waiters());
                return Ok(Some(delivery));
            }
        }
    }

    /// Searches once, for a call that began at `began_at`, and claims nothing. Returns the next
    /// item to try, or `None` if there is none and `role` does not wait.
    pub(crate) async fn find_candidate(
        &self,
        role: Role,
        began_at: Instant,
    ) -> Result<Option<Candidate>, RecipeError> {
        let mut call = self.consumer.begin_call_at(role, began_at);
        self.consumer.next_candidate(&self.paths, &mut call).await
    }

    /// Returns the number of children of the queue's node.
    pub(crate) async fn item_count(&self) -> Result<usize, RecipeError> {
        self.check_paths()?;
        self.paths.item_count().await
    }

    /// Removes the unclaimed items with this id, and returns their number.
    pub(crate) async fn remove(&self, id: &str) -> Result<usize, RecipeError> {
        self.check_paths()?;
        self.paths.check_has_ids("Queue")?;
        self.paths.check_id(id)?;

        crate::queue::take::release_cancelled(self).await;
        self.paths.sync().await?;
        self.remove_after_sync(id).await
    }

    /// Does the rest of [`remove`](Self::remove). All shards of a queue share one `sync`.
    pub(crate) async fn remove_after_sync(&self, id: &str) -> Result<usize, RecipeError> {
        let client = &self.paths.client;
        let names = client.retry_idempotent(|| client.get_children(self.path())).await;
        let mut names = empty_if_no_node(names).map_err(|error| self.paths.failed(error))?;
        names.retain(|name| Order::Id.id(name) == Some(id));

        remove_each(&names, |name| async { self.remove_item(name).await.map(usize::from) }).await
    }

    /// Removes the item with this name unless it is claimed. Returns whether it has done so.
    async fn remove_item(&self, name: &str) -> Result<bool, RecipeError> {
        let Some(position) = Order::Id.position(name) else { return Ok(false) };

        // The claim fails if a worker has the item, which must then stay.
        let claimed = self.claim_to_remove(&position).await;
        let Some(delivery) = claimed.map_err(|error| self.paths.failed(error))? else {
            return Ok(false);
        };

        // The consumer's list may still contain the item.
        self.consumer.forget_list();
        match delivery.ack().await {
            Ok(()) => {}
            // Another client has removed the item or the claim, so this call has not.
            Err(error) if error.kind() == RecipeErrorKind::Lost => return Ok(false),
            Err(error) => return Err(error),
        }

        // The item may have had a delay node. Its deletion continues in the background.
        drop(self.paths.client.delete_guaranteed(&self.paths.delay(name)));
        Ok(true)
    }

    /// Returns an error if a path is invalid, or if items cannot move to the dead-letter queue.
    pub(crate) fn check_paths(&self) -> Result<(), RecipeError> {
        self.paths.validate()?;

        let Some(dead_letters) = &self.dead_letters else { return Ok(()) };
        if dead_letters.paths.order == Order::Id && self.paths.order != Order::Id {
            let what = "this dead-letter queue needs items with ids, but the items of the \
                        original queue have no ids";
            return Err(RecipeError::invalid_argument(&dead_letters.paths.path, what));
        }

        // Fails if the two queues have different chroots.
        check_same_chroot(
            &self.paths.client,
            &dead_letters.paths.client,
            &dead_letters.paths.path,
        )?;
        Ok(())
    }
}

/// Calls `remove` for several of the `names` at a time, and adds up the numbers of removed items.
pub(crate) async fn remove_each<'a, N, F: Future<Output = Result<usize, RecipeError>>>(
    names: &'a [N],
    remove: impl Fn(&'a N) -> F,
) -> Result<usize, RecipeError> {
    let mut removed = 0;
    for batch in names.chunks(REMOVALS_MAX) {
        let results = join_all(batch.iter().map(&remove)).await;
        removed += results.iter().flatten().sum::<usize>();

        // The error describes the whole call.
        let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
        let is_unknown = errors.iter().any(|error| error.outcome() == Outcome::Unknown);
        if let Some(error) = errors.first() {
            return Err(error.clone().unknown_if(removed > 0 || is_unknown));
        }
    }
    Ok(removed)
}

impl Source for SessionQueue {
    type Item = Delivery;

    fn pending_takes(&self) -> &PendingTakes<Delivery> {
        &self.pending_takes
    }

    fn work(&self, role: Role, claiming: Claiming) -> BoxFuture<'static, Taken<Delivery>> {
        let queue = Self { pending_takes: PendingTakes::default(), ..self.clone() };
        async move { queue.search_and_claim(role, &claiming).await }.boxed()
    }
}

impl SessionState for SessionQueue {
    type Error = RecipeError;

    fn client(&self) -> &Client {
        &self.paths.client
    }

    fn path(&self) -> &str {
        &self.paths.path
    }

    fn in_session(&self, client: &Client) -> Self {
        let paths = QueuePaths { client: client.clone(), ..self.paths.clone() };
        Self { capacity: self.capacity, ..Self::new(paths, self.dead_letters.clone()) }
    }
}
