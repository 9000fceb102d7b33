//! The items that cancelled calls have removed, and that could not be put back. Their handle keeps
//! them for its next calls.

use std::collections::VecDeque;

use znode::__private::ClientInternals;
use znode::{Client, Outcome};

use crate::error::RecipeError;
use crate::support::debug::debug_fields;
use crate::support::observed::Observed;

/// The items of a handle and its clones, in all their sessions. Dropping it logs their loss.
#[derive(Debug, Default)]
pub(super) struct Unreturned(Observed<VecDeque<Item>>);

struct Item {
    path: String,
    data: Vec<u8>,
    /// Why the item was not put back. The outcome is `Unknown` if it may be in the queue after all,
    /// or if another client may have removed it.
    error: RecipeError,
}

impl Unreturned {
    /// Takes an item that `client` has failed to put back.
    pub(super) fn push(&self, client: &Client, path: String, data: Vec<u8>, error: RecipeError) {
        let item = Item { path, data, error };
        let Item { path, error, .. } = &item;
        if error.outcome() != Outcome::Unknown {
            tracing::warn!(
                session_id = %client.session_id(),
                path,
                %error,
                "cannot return the item of a cancelled call to its queue; the handle keeps it for \
                 its next call"
            );
        } else if !client.is_closing() {
            // Only `close` undoes a call that still runs, and that must report this outcome.
            return item.report_loss();
        }

        self.0.change(|items| items.push_back(item));
    }

    /// Waits for an item. Fails if another worker could get that item, too.
    ///
    /// # Cancel safety
    /// Cancel safe: no item is lost.
    pub(super) async fn pop(&self) -> Result<Vec<u8>, RecipeError> {
        let item = self.0.until(VecDeque::pop_front).await;
        if item.error.outcome() == Outcome::Unknown {
            item.report_loss();
            return Err(item.error);
        }
        Ok(item.data)
    }
}

impl Drop for Unreturned {
    fn drop(&mut self) {
        self.0.lock().iter().for_each(Item::report_loss);
    }
}

impl Item {
    fn report_loss(&self) {
        let Self { path, error, .. } = self;
        let message = "cannot return the item of a cancelled call to its queue; it may be lost";
        tracing::warn!(path, %error, "{message}");
    }
}

// The data may be a secret.
debug_fields!(Item: path);
