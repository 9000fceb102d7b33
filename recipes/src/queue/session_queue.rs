//! A queue with acknowledgements, or one shard, in one session.

use std::sync::{Arc, OnceLock};

use tokio::time::Instant;
use znode::Client;

use super::backlog::{Candidate, Role};
use super::consumer::Consumer;
use super::delivery::{DeadLetters, Delivery};
use super::item_source::{ItemSource, Taken};
use super::names::{Order, as_name};
use super::paths::QueuePaths;
use crate::error::{RecipeError, RecipeErrorKind};
use crate::node::witness::Witnesses;
use crate::support::per_session::SessionState;
use crate::support::retry::none_without_node;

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
    pub(super) fn at(paths: QueuePaths, dead_letters: Option<DeadLetters>) -> Self {
        let (consumer, witnesses) = (Consumer::new(&paths), Arc::default());
        Self { paths, consumer, capacity: None, dead_letters, witnesses }
    }

    pub(super) async fn item_count(&self) -> Result<usize, RecipeError> {
        self.check_paths()?;
        let (client, path) = (&self.paths.client, &*self.paths.path);
        let stat = client.retry_idempotent(|| client.exists(path)).await;
        let stat = stat.map_err(|error| self.paths.failed(error))?;
        Ok(stat.map_or(0, |stat| usize::try_from(stat.num_children).unwrap_or(0)))
    }

    /// Takes an item. Returns `None` if there is none and `role` does not wait, or if there is none
    /// before `deadline`.
    async fn take_as(
        &self,
        role: Role,
        deadline: Option<Instant>,
    ) -> Result<Option<Delivery>, RecipeError> {
        self.check_paths()?;
        let mut call = self.consumer.call(role);
        loop {
            let next = self.consumer.next(&self.paths, &mut call, deadline).await;
            let Some(item) = next.map_err(|error| self.paths.failed(error))? else {
                return Ok(None);
            };
            if let Some(delivery) = self.claim(item).await? {
                self.consumer.won(call.had_other_waiters());
                return Ok(Some(delivery));
            }
        }
    }

    pub(super) async fn remove(&self, id: &str) -> Result<usize, RecipeError> {
        self.check_paths()?;
        self.paths.check_has_ids("Queue")?;
        let id = as_name(id);
        let (client, failed) = (&self.paths.client, |error| self.paths.failed(error));
        let names = client.retry_idempotent(|| client.get_children(self.path())).await;
        let mut names = none_without_node(names).map_err(failed)?;
        names.retain(|name| Order::Id.id(name) == Some(&id));
        let mut removed = 0;
        for name in names {
            let Some(place) = Order::Id.place(&name) else { continue };
            if let Some(delivery) = self.claim_to_remove(&place).await.map_err(failed)? {
                self.consumer.forget_list();
                match delivery.ack().await {
                    // Another client has removed the item or the claim, so this call has not.
                    Err(error) if error.kind() == RecipeErrorKind::Lost => continue,
                    acknowledged => acknowledged?,
                }
                drop(client.delete_guaranteed(&self.paths.delay(&name)));
                removed += 1;
            }
        }
        Ok(removed)
    }

    /// Returns the next item to try, or `None` if there is none and `role` does not wait. The
    /// search is for a call that `began` at this time.
    pub(super) async fn find_item(
        &self,
        role: Role,
        began: Instant,
    ) -> Result<Option<Candidate>, RecipeError> {
        let mut call = self.consumer.call_since(role, began);
        let next = self.consumer.next(&self.paths, &mut call, None).await;
        next.map_err(|error| self.paths.failed(error))
    }

    pub(super) fn check_paths(&self) -> Result<(), RecipeError> {
        self.paths.check()?;
        match &self.dead_letters {
            Some(DeadLetters { paths, .. })
                if paths.order == Order::Id && self.paths.order != Order::Id =>
            {
                let what = "this dead-letter queue needs items with ids, but the items of the \
                            original queue have no ids";
                Err(RecipeError::invalid_argument(&paths.path, what))
            }
            Some(dead_letters) => self.paths.target(&dead_letters.paths).map(drop),
            None => Ok(()),
        }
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
        Self { capacity: self.capacity, ..Self::at(paths, self.dead_letters.clone()) }
    }
}

impl ItemSource for SessionQueue {
    type Item = Delivery;

    fn take_now(&self) -> impl Future<Output = Taken<Self>> + Send {
        self.take_as(Role::Once, None)
    }

    fn take_until(&self, deadline: Option<Instant>) -> impl Future<Output = Taken<Self>> + Send {
        self.take_as(Role::Outside, deadline)
    }
}
