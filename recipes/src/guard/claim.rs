//! Watches a worker's claim to an item of a queue, as a default guard watches its lock.

use znode::__private::yield_on_error;
use znode::{Client, Outcome};

use super::lost::{Lost, LostReason};
use super::monitor::Monitor;
use super::options::{LockOptions, keep_overdue_node};
use super::run::Run;
use super::validity::Validity;
use crate::error::RecipeError;

/// Reports the loss of a claim. Dropping it reports a release.
#[derive(Debug)]
pub(crate) struct ClaimMonitor(Monitor);

impl ClaimMonitor {
    /// Begins to watch the claim at `path`, whose data is `mark`.
    pub(crate) fn start(client: &Client, path: &str, mark: &str) -> Self {
        // All workers use the same path, so only the claim's handle may delete the node.
        let options = keep_overdue_node(LockOptions::new());
        let monitor = Monitor::new(Validity::of_claim(client, path, mark, &options), &options);
        monitor.validity().loss_cell().always_ask();
        monitor.start();
        Self(monitor)
    }

    pub(crate) fn lost(&self) -> Lost {
        self.0.validity().lost()
    }

    /// Runs `work` until the claim is lost. `item` is the path for the error.
    pub(crate) async fn run<F: Future>(
        &self,
        item: &str,
        work: F,
    ) -> Result<F::Output, RecipeError> {
        let validity = self.0.validity();
        if validity.needs_confirmation() {
            let client = validity.client();
            tokio::select! {
                biased;
                reason = self.lost() => {
                    return yield_on_error(Err(RecipeError::claim_lost(item, reason))).await;
                }
                Ok(()) = client.retry_idempotent_write(|| client.sync(validity.node())) => {}
            }
        }

        match Run::new(work, validity, validity.node()).await {
            Ok(output) => Ok(output),
            Err(error) => {
                // The reason is set, so this does not wait.
                let lost = RecipeError::claim_lost(item, self.lost().await);
                Err(lost.unknown_if(error.outcome() == Outcome::Unknown))
            }
        }
    }

    /// Reports that the worker gives up the claim, so that its deletion is no loss.
    pub(crate) fn release(&self) {
        self.0.validity().loss_cell().set_reason(LostReason::Released);
    }
}

impl Drop for ClaimMonitor {
    fn drop(&mut self) {
        self.release();
    }
}
