//! The rule by which the recipes and the methods of this directory send a write again.

use super::retry_idempotent::{RetryBackoff, is_connection_loss, is_transient};
use crate::client::Client;
use crate::error::{Error, Outcome};

/// The maximum number of attempts for a write that has not taken effect, and whose reply was lost
/// each time. A server closes the connection after a request that is too long for it, and would do
/// so each time.
pub const LOST_REPLIES_MAX: usize = 10;

/// Decides whether a failed write is sent again, and backs off before that.
///
/// | failure | the write is sent again |
/// |---|---|
/// | it was not sent, or the server has throttled it | without a limit, with exponential backoff |
/// | its reply was lost | up to ten attempts, because the write itself may break the connection |
/// | any other | never: the caller gets the error |
///
/// Reads need no limit and no check, and use [`Client::retry_idempotent`] for the same failures.
#[derive(Debug)]
pub struct Resends {
    backoff: RetryBackoff,
    lost_replies: usize,
}

impl Resends {
    /// Creates the state for a write that has not failed yet.
    pub fn new() -> Self {
        Self { backoff: RetryBackoff::new(1), lost_replies: 0 }
    }

    /// Returns whether the reply to a write was lost. Then the caller must find out that the write
    /// was not executed, before it sends the write again.
    pub fn needs_check(error: &Error) -> bool {
        is_connection_loss(error) && error.outcome() == Outcome::Unknown
    }

    /// Waits until the next attempt is due, after one has failed with `error`.
    ///
    /// # Errors
    /// Returns `error` if the write is not to be sent again.
    ///
    /// # Cancel safety
    /// If the future is dropped, the failed attempt still counts.
    pub async fn pause(&mut self, client: &Client, error: Error) -> Result<(), Error> {
        if Self::needs_check(&error) {
            self.lost_replies += 1;
        }
        if !is_transient(&error) || self.lost_replies >= LOST_REPLIES_MAX {
            return Err(error);
        }

        self.backoff.wait(client, &error).await;
        Ok(())
    }
}

impl Default for Resends {
    fn default() -> Self {
        Self::new()
    }
}
