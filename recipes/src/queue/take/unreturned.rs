//! A removed item that was not put back: a running call gets it, or the log reports its loss.

use znode::{Outcome, SessionId};

use crate::error::RecipeError;

/// An item that undoing its take may have failed to return to the queue. Dropping it logs a
/// warning, unless a call has got the item.
pub(crate) struct UnreturnedItem<T> {
    session_id: SessionId,
    path: String,
    /// `None` once a call has got the item.
    item: Option<T>,
    /// Why the item was not put back. The outcome is `Unknown` if it may be in the queue after all,
    /// or if another client may have removed it.
    error: RecipeError,
}

impl<T> UnreturnedItem<T> {
    pub(crate) fn new(session_id: SessionId, path: String, item: T, error: RecipeError) -> Self {
        Self { session_id, path, item: Some(item), error }
    }

    /// Returns the item for the caller of its take. Fails if another worker could get it, too.
    pub(super) fn accept(mut self) -> Result<T, RecipeError> {
        if self.error.outcome() == Outcome::Unknown {
            return Err(self.error.clone());
        }
        Ok(self.item.take().expect("only this method takes the item"))
    }
}

impl<T> Drop for UnreturnedItem<T> {
    fn drop(&mut self) {
        let Self { session_id, path, item: Some(_), error } = self else { return };
        let message = "cannot return the item of a cancelled call to its queue; it may be lost";
        tracing::warn!(%session_id, path, %error, "{message}");
    }
}
