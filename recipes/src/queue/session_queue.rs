//! A queue with acknowledgements, or one shard, in one session.

use std::pin::pin;
use std::sync::{Arc, OnceLock};

use tokio::time::Instant;
use znode::Client;

use super::backlog::{Candidate, Role};
use super::consumer::Consumer;
use super::delivery::{DeadLetters, Delivery};
use super::names::{Order, sanitize_id};
use super::paths::QueuePaths;
use crate::error::{RecipeError, RecipeErrorKind};
use crate::node::witness::Witnesses;
use crate::support::per_session::SessionState;
use crate::support::recipe_span::RecipeSpan;
use crate::support::retry::empty_if_no_node;

/// The settings of a [`Queue`](super::Queue), and what it remembers during a session.
#[derive(Debug, Clone)]
pub(super) struct SessionQueue {
    pub(super) paths: QueuePaths,
    pub(super) consumer: Consumer,
    pub(super) capacity: Option<usize>,
    pub(super) dead_letters: Option<DeadLetters>,
    /// The witness nodes, which show whether an item was put if the reply is lost. Created when the
    /// first item is put.
    pub(super) witnesses: Arc<OnceLock<Witnesses>>,
}

impl SessionQueue {
    pub(super) fn new(paths: QueuePaths, dead_letters: Option<DeadLetters>) -> Self {
        let consumer = Consumer::new(&paths);
        Self { paths, consumer, capacity: None, dead_letters, witnesses: Arc::default() }
    }

    /// Takes an item, and waits for one as long as it takes.
    pub(super) async fn take(self: Arc<Self>) -> Result<Delivery, RecipeError> {
        let taking = async {
            // This loop does not repeat: with this role and no deadline, the result is never
            // `None`. `search_and_claim` has the loop that tries again after a miss.
            loop {
                if let Some(item) = self.search_and_claim(Role::Unqueued, None).await? {
                    return Ok(item);
                }
            }
        };
        RecipeSpan::begin("take", self.path()).run(pin!(taking)).await
    }

    /// Takes an item, or returns `None` if there is none now.
    pub(super) async fn try_take(&self) -> Result<Option<Delivery>, RecipeError> {
        RecipeSpan::begin("try_take", self.path())
            .run(pin!(self.search_and_claim(Role::NoWait, None)))
            .await
    }

    /// Takes an item, or returns `None` if there is none before `deadline`.
    pub(super) async fn take_until(
        self: Arc<Self>,
        deadline: Option<Instant>,
    ) -> Result<Option<Delivery>, RecipeError> {
        RecipeSpan::begin("take", self.path())
            .run(pin!(self.search_and_claim(Role::Unqueued, deadline)))
            .await
    }

    /// Repeats a search and a claim until a claim succeeds. Returns `None` if there is no item and
    /// `role` does not wait, or if there is none before `deadline`.
    ///
    /// [`Consumer::search`] lists the requests of the search, and [`claim`](Self::claim) those of
    /// the claim. Usually the consumer knows the next item from an earlier list, and only the claim
    /// sends requests.
    pub(super) async fn search_and_claim(
        &self,
        role: Role,
        deadline: Option<Instant>,
    ) -> Result<Option<Delivery>, RecipeError> {
        self.check_paths()?;

        // The call outlasts a miss, so that it keeps its watches and its entry in the wait queue.
        let mut call = self.consumer.begin_call(role);
        loop {
            let found = self.consumer.next_candidate(&self.paths, &mut call, deadline).await;
            let Some(candidate) = found.map_err(|error| self.paths.failed(error))? else {
                return Ok(None);
            };

            if let Some(delivery) = self.claim(candidate).await? {
                self.consumer.record_win(call.had_other_waiters());
                return Ok(Some(delivery));
            }
        }
    }

    /// Searches once, for a call that began at `began_at`, and claims nothing. Returns the next
    /// item to try, or `None` if there is none and `role` does not wait.
    pub(super) async fn find_candidate(
        &self,
        role: Role,
        began_at: Instant,
    ) -> Result<Option<Candidate>, RecipeError> {
        let mut call = self.consumer.begin_call_at(role, began_at);
        let found = self.consumer.next_candidate(&self.paths, &mut call, None).await;
        found.map_err(|error| self.paths.failed(error))
    }

    /// Returns the number of children of the queue's node.
    pub(super) async fn item_count(&self) -> Result<usize, RecipeError> {
        self.check_paths()?;
        self.paths.item_count().await
    }

    /// Removes the unclaimed items with this id, and returns their number.
    pub(super) async fn remove(&self, id: &str) -> Result<usize, RecipeError> {
        self.check_paths()?;
        self.paths.check_has_ids("Queue")?;

        self.paths.sync().await?;
        self.remove_after_sync(id).await
    }

    /// Does the rest of [`remove`](Self::remove). All shards of a queue share one `sync`.
    pub(super) async fn remove_after_sync(&self, id: &str) -> Result<usize, RecipeError> {
        let id = sanitize_id(id);
        let client = &self.paths.client;
        let names = client.retry_idempotent(|| client.get_children(self.path())).await;
        let mut names = empty_if_no_node(names).map_err(|error| self.paths.failed(error))?;
        names.retain(|name| Order::Id.id(name) == Some(&id));

        let mut removed = 0;
        for name in names {
            let is_removed =
                self.remove_item(&name).await.map_err(|error| error.unknown_if(removed > 0))?;
            removed += usize::from(is_removed);
        }
        Ok(removed)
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
    pub(super) fn check_paths(&self) -> Result<(), RecipeError> {
        self.paths.validate()?;

        let Some(dead_letters) = &self.dead_letters else { return Ok(()) };
        if dead_letters.paths.order == Order::Id && self.paths.order != Order::Id {
            let what = "this dead-letter queue needs items with ids, but the items of the \
                        original queue have no ids";
            return Err(RecipeError::invalid_argument(&dead_letters.paths.path, what));
        }

        // Fails if the two queues have different chroots.
        self.paths.target(&dead_letters.paths)?;
        Ok(())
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
