//! Reports whether a copy of the servers' data is current: a cache, a subscription or a provider.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use znode::__private::{Counted, Metric};
use znode::{Client, State, StateListener};

use super::log_limited;

const STALE: Metric = Metric::gauge(
    "znode_caches_stale",
    "Caches, subscriptions and providers whose data is no longer current.",
);

/// Counts a copy as stale from the time at which it is no longer current, until it is current again
/// or all clones of this value are dropped. A copy that was never current has no old data.
#[derive(Debug, Clone)]
pub(crate) struct Freshness(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    path: Box<str>,
    /// The lines for a copy that is no longer current, and for one that is current again.
    messages: [&'static str; 2],
    status: Mutex<Status>,
}

#[derive(Debug)]
struct Status {
    source: Option<Arc<Source>>,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Filling,
    Current,
    Stale { _counted: Counted },
}

/// The client that keeps the copy current while it is connected.
#[derive(Debug)]
struct Source {
    client: Client,
    /// The generation of the client's state, if the copy must be read again after a reconnect.
    only_in: Option<u64>,
    copy: Weak<Inner>,
}

pub(super) fn declare() {
    STALE.declare(&[]);
}

impl Freshness {
    pub(crate) fn new(client: &Client, path: &str, messages: [&'static str; 2]) -> Self {
        super::declare(client);
        let status = Mutex::new(Status { source: None, phase: Phase::Filling });
        Self(Arc::new(Inner { path: path.into(), messages, status }))
    }

    /// Records that the copy is current whenever `client` is connected, or that it is not current.
    pub(crate) fn confirm(&self, client: Option<&Client>) {
        self.set_source(client, None);
    }

    /// Records that the copy is current while the state of `client` has this generation.
    pub(crate) fn confirm_in(&self, client: &Client, generation: u64) {
        self.set_source(Some(client), Some(generation));
    }

    fn set_source(&self, client: Option<&Client>, only_in: Option<u64>) {
        let source = client.map(|client| {
            let copy = Arc::downgrade(&self.0);
            let source = Arc::new(Source { client: client.clone(), only_in, copy });
            client.on_state_change(&source);
            source
        });
        let mut status = self.0.lock();
        let before = std::mem::replace(&mut status.source, source);
        self.0.report(&mut status, before.as_deref());
    }
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, Status> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reports a change of the phase. `before` is the source that was just removed, if any.
    fn report(&self, Status { source, phase }: &mut Status, before: Option<&Source>) {
        let Some(Source { client, .. }) = source.as_deref().or(before) else { return };
        let ([stale, current], path) = (self.messages, &*self.path);
        match (&*phase, source.as_deref().is_some_and(Source::is_current)) {
            (Phase::Filling, true) => *phase = Phase::Current,
            (Phase::Stale { .. }, true) => {
                *phase = Phase::Current;
                log_limited!(info, client, current, path);
            }
            (Phase::Current, false) => {
                *phase = Phase::Stale { _counted: STALE.count_one(&[]) };
                // A program that closes its client expects this.
                if !client.is_closing() && client.state() != State::Closed {
                    log_limited!(info, client, stale, path);
                }
            }
            _ => {}
        }
    }
}

impl Source {
    fn is_current(&self) -> bool {
        let (change, _) = self.client.liveness();
        change.state == State::Connected && self.only_in.is_none_or(|it| it == change.generation)
    }
}

impl StateListener for Source {
    fn state_changed(&self) {
        if let Some(copy) = self.copy.upgrade() {
            copy.report(&mut copy.lock(), None);
        }
    }
}
