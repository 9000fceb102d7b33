//! The node beside a lock that records its holder, and that is removed together with the holder's
//! queue node.

use std::sync::atomic::{AtomicBool, Ordering};

use znode::__private::read_after_sync;
use znode::{Client, Error, Op, Stat, Version};

use crate::support::retry::none_if_no_node;

/// The tombstone of a lock: the record that this client holds it.
#[derive(Debug)]
pub(crate) struct Tombstone {
    pub(crate) path: String,
    pub(crate) text: String,
    /// The version of the tombstone after this client has written it, once that is known.
    pub(crate) version: Option<Version>,
    /// The record of the previous holder that was found in the tombstone.
    pub(crate) previous: Option<Vec<u8>>,
    /// Whether a release restores that record, because no application has dealt with it.
    keeps_previous: AtomicBool,
}

impl Tombstone {
    /// Describes a record with this text, before it is written to `path`.
    pub(crate) fn new(path: String, text: String) -> Self {
        Self { path, text, version: None, previous: None, keeps_previous: AtomicBool::new(true) }
    }

    /// Returns whether the version of the tombstone is known, so that it can be removed without
    /// reading it first.
    pub(crate) fn is_version_known(&self) -> bool {
        self.version.is_some()
    }

    /// Returns the operation that removes the tombstone, and that fails if another client has
    /// written to it. If the record of the previous holder is kept, the operation restores that
    /// record instead. Returns `None` if the version of the tombstone is not known yet.
    pub(crate) fn release_op(&self) -> Option<Op> {
        let version = self.version?;
        let keeps_previous = self.keeps_previous.load(Ordering::Relaxed);
        match &self.previous {
            Some(previous) if keeps_previous => Some(Op::set_data(&self.path, previous, version)),
            _ => Some(Op::delete(&self.path, version)),
        }
    }

    /// Sets whether a release restores the record of the previous holder.
    pub(crate) fn keep_previous(&self, is_kept: bool) {
        self.keeps_previous.store(is_kept, Ordering::Relaxed);
    }

    /// Finds out whether the tombstone was written, if the caller stopped waiting before the reply
    /// arrived, and records its version.
    pub(crate) async fn resolve_version(&mut self, client: &Client) -> Result<(), Error> {
        if self.is_version_known() {
            return Ok(());
        }

        let read = read_after_sync(client, &self.path, || client.get_data(&self.path)).await;
        self.version = match found_or_none(read)? {
            Some((data, version)) if data == self.text.as_bytes() => Some(version),
            // The tombstone does not exist or belongs to another client, so use a version that
            // never matches.
            _ => Some(Version(i32::MAX)),
        };
        Ok(())
    }
}

/// Returns the data and the version that a read has found, or `None` if the node does not exist.
pub(crate) fn found_or_none(
    read: Result<(impl AsRef<[u8]>, Stat), Error>,
) -> Result<Option<(Vec<u8>, Version)>, Error> {
    let node = none_if_no_node(read)?;
    Ok(node.map(|(data, stat)| (data.as_ref().to_vec(), stat.version)))
}
