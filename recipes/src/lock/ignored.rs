//! Warns of sequential children that a lock ignores. They may be the nodes of another library's
//! lock, whose holder then works at the same time as ours.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use znode::Client;

/// The most locks for which a process logs the warning. An application can use any number of
/// paths.
const LOCKS_MAX: usize = 100;

/// The chroots and paths of the locks for which the warning was logged. They are not stored in the
/// handle of a lock, because applications often create a handle for each request.
static REPORTED: Mutex<BTreeSet<(String, String)>> = Mutex::new(BTreeSet::new());

/// Logs that the lock at `path` ignores this child, unless that was already logged for this lock.
#[cold]
pub(super) fn warn_once(client: &Client, path: &str, child: &str) {
    let mut reported = REPORTED.lock().unwrap_or_else(PoisonError::into_inner);
    let is_new = reported.len() < LOCKS_MAX
        && reported.insert((client.chroot().as_str().to_owned(), path.to_owned()));
    drop(reported);

    if is_new {
        tracing::warn!(
            session_id = %client.session_id(),
            path,
            child,
            "a lock ignores a sequential child with an unknown name; if the child belongs to the \
             lock of another library, both locks can be held at once; see LockOptions::name_prefix"
        );
    }
}
