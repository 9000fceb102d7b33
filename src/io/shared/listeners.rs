//! The listeners to a session's states and to the events of its default watcher.

use std::mem;
use std::sync::{Arc, Weak};
use std::task::Waker;

use futures::StreamExt;

use super::{Inner, Shared};
use crate::io::event_queue::{EventReceiver, EventSender, Keep, event_queue};
use crate::proto::{EventType, Zxid};
use crate::session::Ending;
use crate::types::chroot::Chroot;
use crate::types::event::{ClientEvent, WatchedEvent};
use crate::types::state::{State, StateChange, StateListener};

impl Shared {
    /// Returns a stream of the current state of the session, and of every later change. If changes
    /// were dropped because the stream was not read, it yields `None` in their place. The
    /// `generation` of the next change shows how many were dropped.
    pub(crate) fn states(&self) -> EventReceiver<Option<StateChange>> {
        let (sender, changes) = event_queue(Keep::Newest, |_| None);
        let mut inner = self.inner.lock();
        // If the session has expired by the clock, its task reports this next.
        if inner.ending.is_some() || !self.lifetime.has_expired(self.now()) {
            sender.send(Some(inner.change));
        }
        if inner.ending.is_none() {
            add_listener(&mut inner.states, sender, EventSender::is_closed);
        }
        changes
    }

    /// Informs a listener of each later change of the session's state, until it is dropped.
    pub(crate) fn add_state_listener(&self, listener: Weak<dyn StateListener>) {
        let mut inner = self.inner.lock();
        if inner.ending.is_none() {
            add_listener(&mut inner.state_listeners, listener, |weak| weak.strong_count() == 0);
        }
    }

    /// Waits until the session has ended.
    pub(crate) async fn ended(&self) {
        // The stream ends with the session.
        let mut states = self.states();
        while states.next().await.is_some() {}
    }

    /// Returns a stream of the events of the default watcher from now on. It contains only events
    /// of nodes below `chroot`, and their paths are relative to `chroot`.
    pub(crate) fn events(&self, chroot: Chroot) -> EventReceiver<ClientEvent> {
        let (sender, events) = event_queue(Keep::Newest, ClientEvent::Lagged);
        let mut inner = self.inner.lock();
        if inner.ending.is_none() {
            add_listener(&mut inner.events, (chroot, sender), |(_, sender)| sender.is_closed());
        }
        events
    }

    /// Records a new state of the session, and informs all listeners. Listeners that were dropped
    /// are removed when others subscribe.
    pub(in crate::io) fn enter(&self, state: State, ending: Option<Ending>) {
        let mut inner = self.inner.lock();
        let change = StateChange { state, generation: inner.change.generation + 1 };
        inner.change = change;
        inner.ending = ending;

        let mut readers: Vec<Waker> = Vec::new();
        for sender in &inner.states {
            readers.extend(sender.push(Some(change)));
        }
        for (_, sender) in &inner.events {
            readers.extend(sender.push(ClientEvent::State(change)));
        }
        let listeners = inner.live_listeners();
        let ended_senders =
            ending.map(|_| (mem::take(&mut inner.states), mem::take(&mut inner.events)));

        // Listeners and wakers may read the state, so they run without the lock.
        drop(inner);
        for listener in listeners {
            listener.state_changed();
        }
        for reader in readers {
            reader.wake();
        }

        // Dropping the senders ends their streams.
        drop(ended_senders);
    }

    /// Informs the listeners that the session is about to be closed, while it still exists.
    pub(crate) fn announce_close(&self) {
        let mut inner = self.inner.lock();
        inner.is_closing = true;
        let listeners = inner.live_listeners();

        // Listeners may read the state, so they run without the lock.
        drop(inner);
        for listener in listeners {
            listener.state_changed();
        }
    }

    /// Informs the listeners that the client is about to be detached, while it takes requests.
    pub(crate) fn announce_detach(&self) {
        let listeners = self.inner.lock().live_listeners();
        for listener in listeners {
            listener.detaching();
        }
    }

    /// Informs the listeners of the default watcher that a server has authenticated the client by
    /// SASL.
    pub(in crate::io) fn notify_sasl_authenticated(&self) {
        self.notify_listeners(|_| Some(ClientEvent::SaslAuthenticated));
    }

    /// Passes an event to the listeners of the default watcher. A client with a chroot gets only
    /// events below its chroot.
    pub(in crate::io) fn notify_default(&self, kind: EventType, path: &str, zxid: Option<Zxid>) {
        self.notify_listeners(|chroot| {
            let path = chroot.strip(path)?.to_owned();
            Some(ClientEvent::Node(WatchedEvent { kind, path, zxid }))
        });
    }

    /// Passes an event to the listeners of the default watcher. `event_for` gets the chroot of each
    /// client, and returns `None` if this client gets no event.
    fn notify_listeners(&self, event_for: impl Fn(&Chroot) -> Option<ClientEvent>) {
        let inner = self.inner.lock();
        let mut readers: Vec<Waker> = Vec::new();
        for (chroot, sender) in &inner.events {
            if let Some(event) = event_for(chroot) {
                readers.extend(sender.push(event));
            }
        }

        // Wakers may read the state, so they run without the lock.
        drop(inner);
        for reader in readers {
            reader.wake();
        }
    }
}

impl Inner {
    fn live_listeners(&self) -> Vec<Arc<dyn StateListener>> {
        self.state_listeners.iter().filter_map(Weak::upgrade).collect()
    }
}

/// Adds a listener to the list. If the list is full, first removes the listeners that were dropped,
/// and makes room for twice as many as are left. So the average time for a subscription does not
/// depend on the number of listeners.
pub fn add_listener<T>(listeners: &mut Vec<T>, listener: T, is_closed: impl Fn(&T) -> bool) {
    if listeners.len() == listeners.capacity() {
        listeners.retain(|listener| !is_closed(listener));
        listeners.reserve(listeners.len() + 1);
    }
    listeners.push(listener);
}
