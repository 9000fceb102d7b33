//! Reports whether a copy of the servers' data is current: a cache, a subscription or a provider.

use std::sync::{Arc, Weak};

use znode::__private::{ClientInternals, Counted, Metric, Mutex, StateListener};
use znode::{Client, State};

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
            Arc::new(Source { client: client.clone(), only_in, copy: Arc::downgrade(&self.0) })
        });
        if let (Some(client), Some(source)) = (client, &source) {
            client.on_state_change(source);
        }

        let mut status = self.0.status.lock();
        let removed = std::mem::replace(&mut status.source, source);
        self.0.report(&mut status, removed.as_deref());
    }
}

impl Inner {
    /// Reports a change of the phase. `removed` is the source that was just removed, if any. Its
    /// client is used for the log.
    fn report(&self, status: &mut Status, removed: Option<&Source>) {
        let source = status.source.as_deref();
        let Some(Source { client, .. }) = source.or(removed) else { return };
        let is_current = source.is_some_and(Source::is_current);
        let [stale_message, current_message] = self.messages;
        let path = &*self.path;

        match status.phase {
            // The first fill is no recovery, so it is not logged.
            Phase::Filling if is_current => status.phase = Phase::Current,
            Phase::Stale { .. } if is_current => {
                status.phase = Phase::Current;
                log_limited!(info, client, current_message, path);
            }
            Phase::Current if !is_current => {
                status.phase = Phase::Stale { _counted: STALE.count_one(&[]) };
                // An application that closes its client expects this.
                if !client.is_closing() && client.state() != State::Closed {
                    log_limited!(info, client, stale_message, path);
                }
            }
            _ => {}
        }
    }
}

impl Source {
    fn is_current(&self) -> bool {
        let (change, _) = self.client.liveness();
        change.state == State::Connected
            && self.only_in.is_none_or(|generation| generation == change.generation)
    }
}

impl StateListener for Source {
    fn state_changed(&self) {
        if let Some(copy) = self.copy.upgrade() {
            copy.report(&mut copy.status.lock(), None);
        }
    }
}
