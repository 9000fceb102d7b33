//! Logs the deletions that fail in the background, where no caller gets their errors.

use std::collections::BTreeMap;

use super::retry_idempotent::is_transient_for_write;
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::error::{Error, ErrorKind};
use crate::types::mutex::Mutex;

/// The number of paths for which a session remembers that it has logged an error. One more path
/// makes it forget all, so a caller that retries must remember what it has logged.
const PATHS_MAX: usize = 1000;

/// The kind of the error that a session has logged last for each path.
#[derive(Default)]
struct Logged(Mutex<BTreeMap<String, ErrorKind>>);

/// Logs that a deletion at `path` was refused, unless the same refusal was logged before.
pub(super) fn log_failed_deletion(client: &Client, path: &str, error: &Error, message: &str) {
    if !is_worth_logging(error) {
        return;
    }

    let logged = client.session_local::<Logged>();
    let mut kinds = logged.0.lock();
    if kinds.len() == PATHS_MAX && !kinds.contains_key(path) {
        kinds.clear();
    }
    let previous = kinds.insert(path.to_owned(), error.kind());
    // A subscriber may run any code, so the mutex is unlocked first.
    drop(kinds);

    if previous != Some(error.kind()) {
        tracing::warn!(session_id = %client.session_id(), path, %error, "{message}");
    }
}

/// Returns whether the error of a deletion belongs in the log. A missing node is what the deletion
/// wants, and the session logs its own failures.
pub(super) fn is_worth_logging(error: &Error) -> bool {
    error.kind() != ErrorKind::NoNode && !error.is_session_over() && !is_transient_for_write(error)
}
