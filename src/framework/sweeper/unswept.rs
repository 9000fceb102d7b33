//! The orphan nodes that the sweeper has not finished with, and that would block other clients if
//! the session were handed over.

use std::sync::{Arc, Weak};

use tokio::time::Instant;

use super::owners::is_owned;
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::io::shared::listeners::add_listener;
use crate::types::mutex::Mutex;

/// An orphan node that may exist. The session lists it until it is dropped.
#[derive(Debug)]
pub(crate) struct Unswept {
    /// The path on the server, without a sequence number that is not known.
    pub(crate) path: String,
    /// A late write can create the node until this time.
    pub(crate) expected_until: Instant,
}

#[derive(Default)]
struct List(Mutex<Vec<Weak<Unswept>>>);

impl Unswept {
    pub(super) fn add(client: &Client, path: &str, expected_until: Instant) -> Arc<Self> {
        let node = Arc::new(Self { path: client.chroot.full(path).into_owned(), expected_until });
        let list = client.session_local::<List>();
        add_listener(&mut list.0.lock(), Arc::downgrade(&node), |node| node.strong_count() == 0);
        node
    }

    /// Returns the node that is expected for the longest time. A node at a path that a handle has
    /// taken again does not count, because the application wants it.
    pub(crate) fn last_expected(client: &Client) -> Option<Arc<Self>> {
        let root = client.without_chroot();
        let list = client.session_local::<List>();
        let nodes: Vec<_> = list.0.lock().iter().filter_map(Weak::upgrade).collect();

        let unwanted = nodes.into_iter().filter(|node| !is_owned(&root, &node.path));
        unwanted.max_by_key(|node| node.expected_until)
    }
}
