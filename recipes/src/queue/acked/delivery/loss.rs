//! Tells a worker that it has lost its item.

use super::Delivery;
use crate::error::RecipeError;
use crate::guard::{ClaimMonitor, Lost};

impl Delivery {
    /// Runs `work` while this worker has the item, and drops the work as soon as the item is
    /// [lost](Self::lost). Requests that the work has already sent are not cancelled, so it must
    /// still be [idempotent](znode::manual::queues#an-item-can-be-processed-twice).
    ///
    /// ```no_run
    /// # async fn send(mail: &[u8]) {}
    /// # async fn example(mail: znode_recipes::Delivery) -> Result<(), znode_recipes::RecipeError>
    /// { mail.run(send(mail.data())).await?; mail.ack().await
    /// # }
    /// ```
    ///
    /// If the client has not heard from ZooKeeper's leader for a long time, the work begins only
    /// after the leader's next reply.
    ///
    /// # Errors
    /// `Lost` if the item was lost before the work was complete. The work or its output was
    /// dropped. The [outcome](RecipeError::outcome) is `Unknown` if the work had begun. Drop this
    /// delivery then: if its session has survived, it still keeps the item from other workers.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work. The worker keeps the item.
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output, RecipeError> {
        self.monitor().run(self.path(), work).await
    }

    /// Returns a future that resolves with the reason when this worker no longer has the item: the
    /// session has ended, another client has deleted the claim, or ZooKeeper's leader has not
    /// replied in time. When the worker acknowledges, returns or drops the item, the reason is
    /// `Released`. The future borrows nothing, so it can be moved to another task.
    ///
    /// After a split of the network, it resolves before another worker can take the item, under
    /// [the conditions of a default
    /// guard](znode::manual::strict_locks#what-a-default-guard-promises). For that, call this
    /// method before the work begins, as soon as you have the delivery. After a late first call,
    /// the leader gets a fifteenth of the session timeout to confirm the session.
    ///
    /// The first call of this method or of [`run`](Self::run) sets a watch on the claim, which
    /// costs one request, and keeps the session in contact with the leader. A delivery costs
    /// neither until then.
    ///
    /// ```no_run
    /// # fn example(mail: znode_recipes::Delivery) {
    /// let lost = mail.lost();
    /// tokio::spawn(async move { println!("stop sending: {}", lost.await) });
    /// # }
    /// ```
    ///
    /// # Cancel safety
    /// The future can be dropped, and the method called again.
    pub fn lost(&self) -> Lost {
        self.monitor().lost()
    }

    /// Reports that the worker is about to delete its claim, if it has asked for the claim's end.
    pub(super) fn report_release(&self) {
        if let Some(monitor) = self.monitor.get() {
            monitor.release();
        }
    }

    fn monitor(&self) -> &ClaimMonitor {
        self.monitor.get_or_init(|| {
            let client = self.paths.client.without_compression();
            let mark = self.claim.mark().unwrap_or_default();
            Box::new(ClaimMonitor::start(&client, self.claim.path(), mark))
        })
    }
}
