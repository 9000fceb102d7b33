//! Counts the guards that need their session to keep in contact with the leader.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

/// The number of a session's holders. The task of the session is told of the first one, and looks
/// for the end of the last one when its timer fires. So short locks in a row do not wake it.
#[derive(Debug, Default)]
pub(crate) struct Holders {
    count: AtomicUsize,
    /// Whether the task takes the session for a holder.
    is_known: AtomicBool,
}

/// Keeps a session in contact with its leader, until it is dropped.
#[derive(Debug)]
pub struct Holder(Arc<Holders>);

impl Holders {
    /// Adds a holder. Also returns whether the task must be told.
    pub(crate) fn add(self: &Arc<Self>) -> (Holder, bool) {
        self.count.fetch_add(1, SeqCst);
        (Holder(Arc::clone(self)), !self.is_known.swap(true, SeqCst))
    }

    /// Returns whether there is a holder. If not, the next one tells the task.
    pub(in crate::io) fn check(&self) -> bool {
        self.is_known.store(false, SeqCst);
        let is_holding = self.count.load(SeqCst) > 0;
        self.is_known.fetch_or(is_holding, SeqCst);
        is_holding
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, SeqCst);
    }
}
