//! Warns if many calls of one session wait in a long queue. Each of them lists the whole queue, so
//! they can slow the connection until all calls time out.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use znode::__private::ClientInternals;
use znode::Client;

use crate::support::telemetry::log_limited;

/// A call is counted if at least so many nodes are ahead of it.
pub(super) const POSITION_MIN: usize = 1_000;

/// The number of counted calls that causes the warning. A candidate of an election has one node,
/// and a local queue at most four.
const CALLS_MIN: usize = 10;

/// The counted calls of a session, by the chroot and the path of their lock.
#[derive(Default)]
struct Crowds(Mutex<BTreeMap<(String, String), Weak<()>>>);

/// Counts a call until the result is dropped.
#[cold]
pub(super) fn join(client: &Client, path: &str, position: usize) -> Arc<()> {
    let crowds = client.session_local::<Crowds>();
    let mut by_lock = crowds.0.lock().unwrap_or_else(PoisonError::into_inner);
    by_lock.retain(|_, crowd| crowd.strong_count() > 0);
    let entry = by_lock.entry((client.chroot().as_str().to_owned(), path.to_owned())).or_default();
    let crowd = entry.upgrade().unwrap_or_default();
    *entry = Arc::downgrade(&crowd);
    drop(by_lock);

    if Arc::strong_count(&crowd) >= CALLS_MIN {
        let message = "very many calls wait for one lock, so that all of them may time out; use \
                       Mutex::with_local_queue, or limit the number of concurrent calls";
        log_limited!(warn, client, message, path, position);
    }
    crowd
}
