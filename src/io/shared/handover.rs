//! What a session passes on to the next session of its supervisor.

use std::collections::BTreeMap;
use std::mem;

use tokio::sync::Notify;

use crate::io::net::lookups::UsedAddresses;
use crate::session::{History, Session};
use crate::types::mutex::Mutex;
use crate::types::secret::Secret;

/// The identities of a session, and what it has learned about the servers and about its end.
#[derive(Debug, Default)]
pub(crate) struct Handover {
    inner: Mutex<Inner>,
    /// Notified when the application replaces an identity or the list of servers. That ends the
    /// backoff of a supervisor.
    pub(crate) replaced: Notify,
}

/// An identity that has replaced all others of its scheme.
#[derive(Debug)]
pub(crate) struct Replacement {
    pub(crate) auth: Secret,
    /// The identities of that scheme that the application has added since.
    pub(crate) added: Vec<Secret>,
}

#[derive(Debug, Default)]
struct Inner {
    accepted: Option<Vec<(String, Secret)>>,
    refused: Option<(String, Secret)>,
    replacements: BTreeMap<String, Replacement>,
    is_end_confirmed: bool,
    history: History,
    used_addresses: UsedAddresses,
}

impl Handover {
    /// Returns the identities that a server has accepted. Returns `None` before the session has
    /// ended, or if its task has panicked.
    pub(crate) fn accepted(&self) -> Option<Vec<(String, Secret)>> {
        self.inner.lock().accepted.clone()
    }

    /// Returns the identity whose refusal has ended the session.
    pub(crate) fn refused(&self) -> Option<(String, Secret)> {
        self.inner.lock().refused.clone()
    }

    /// Returns whether a server has confirmed that the session does not exist any more. If only the
    /// client's clock has ended the session, the servers may still keep it, with its nodes.
    pub(crate) fn is_end_confirmed(&self) -> bool {
        self.inner.lock().is_end_confirmed
    }

    /// Records that the application has replaced the identities of `scheme`. The session may end
    /// before it can send the new one.
    pub(crate) fn replace(&self, scheme: &str, auth: Secret) {
        let replacement = Replacement { auth, added: Vec::new() };
        self.inner.lock().replacements.insert(scheme.to_owned(), replacement);
        self.replaced.notify_waiters();
    }

    /// Records that the application has added an identity, which an earlier replacement must not
    /// remove.
    pub(crate) fn add(&self, scheme: &str, auth: Secret) {
        if let Some(Replacement { added, .. }) = self.inner.lock().replacements.get_mut(scheme)
            && !added.contains(&auth)
        {
            added.push(auth);
        }
    }

    /// Returns the newest replacement for each scheme since the last call.
    pub(crate) fn take_replacements(&self) -> BTreeMap<String, Replacement> {
        mem::take(&mut self.inner.lock().replacements)
    }

    /// Returns what the session knew about the servers when its state last changed.
    pub(crate) fn history(&self) -> History {
        self.inner.lock().history.clone()
    }

    /// Returns the addresses that the session had tried when its state last changed.
    pub(crate) fn used_addresses(&self) -> UsedAddresses {
        self.inner.lock().used_addresses.clone()
    }

    pub(in crate::io) fn set_history(&self, history: History, used_addresses: UsedAddresses) {
        let mut inner = self.inner.lock();
        inner.history = history;
        inner.used_addresses = used_addresses;
    }

    /// Records the identities of a session that has ended, and whether a server has confirmed its
    /// end.
    pub(in crate::io) fn record<R>(&self, session: &Session<R>) {
        let mut inner = self.inner.lock();
        inner.accepted = Some(session.identities());
        inner.refused = session.refused_identity();
        inner.is_end_confirmed = session.is_end_confirmed();
    }
}
