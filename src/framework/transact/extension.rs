//! The way in which the recipes add their conditions and operations to a transaction.
//!
//! A transaction has at most one extension, which lasts for all its attempts. The extension sends
//! the commit, because it may have to wait, to repeat the commit, or to find out its outcome.

use std::any::Any;

use futures::future::BoxFuture;

use super::TransactionContext;
use crate::client::Client;
use crate::error::Error;
use crate::ops::Op;

/// What the recipes have added to a transaction.
pub trait Extension: Any + Send {
    /// Forgets what the previous attempt has added.
    fn begin_attempt(&mut self);

    /// Returns whether the extension writes, and does not only check.
    fn writes(&self) -> bool;

    /// Executes `ops` in one transaction with the extension's own operations. `is_written` says
    /// whether they change the node at a path, and do not only check it. `witnesses` is the argument
    /// of [`Client::transact_proven`].
    fn commit<'a>(
        &'a mut self,
        ops: Vec<Op>,
        is_written: &(dyn Fn(&str) -> bool + Sync),
        witnesses: Option<&'a str>,
    ) -> BoxFuture<'a, Result<(), CommitError>>;

    /// Returns whether the attempt after a conflict should begin at once, because the extension
    /// keeps what it has waited for. Its wait has probably caused the conflict, and so would the
    /// next one.
    fn retries_at_once(&mut self) -> bool;
}

/// Why an extension has not committed a transaction.
#[derive(Debug)]
pub enum CommitError {
    /// The error that [`Client::multi`] would have returned for the given operations alone.
    OfMulti(Error),
    /// The transaction ends with this error.
    Final(Error),
}

/// Returns the client that executes a transaction.
pub fn transaction_client(tx: &TransactionContext) -> &Client {
    &tx.client
}

/// Changes the extension of a transaction. If there is none, `new` creates it.
pub fn extend<E: Extension>(
    tx: &TransactionContext,
    new: impl FnOnce() -> E,
    change: impl FnOnce(&mut E),
) {
    let mut draft = tx.draft.lock();
    let extension: &mut dyn Any = &mut **draft.extension.get_or_insert_with(|| Box::new(new()));
    change(extension.downcast_mut().expect("the recipes have one type of extension"));
}

/// Does what [`Client::try_transact`] does, with an extension from the beginning. Without
/// `validates_errors`, an error of `body` ends the call at once, as in [`Client::transact`].
///
/// # Errors
/// Those of the transaction. The inner result is that of `body`.
///
/// # Cancel safety
/// As [`Client::transact`].
pub async fn transact_extended<T, E, F>(
    client: &Client,
    extension: &mut Option<Box<dyn Extension>>,
    validates_errors: bool,
    body: impl FnMut(TransactionContext) -> F,
) -> Result<Result<T, E>, Error>
where
    F: Future<Output = Result<T, E>>,
{
    client.run_transaction(None, extension, validates_errors, body).await
}
