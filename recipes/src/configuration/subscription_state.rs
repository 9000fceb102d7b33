//! The state that the task of a subscription shares with its streams and handles: the newest valid
//! settings, and the settings and the error that the stream has not returned yet.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use znode::__private::Mutex;
use znode::{Client, State as ClientState};

use super::subscription::PublishedSettings;
use crate::error::RecipeError;
use crate::support::telemetry::Freshness;

/// What the task of a subscription has read, for the streams and handles of the subscription.
pub(super) struct SubscriptionState<T> {
    state: Mutex<State<T>>,
    waker: AtomicWaker,
    freshness: Freshness,
}

struct State<T> {
    /// The newest valid settings.
    latest: Option<Arc<PublishedSettings<T>>>,
    /// Whether the stream has not returned these settings yet.
    is_unread: bool,
    /// The error that the stream returns after these settings.
    error: Option<RecipeError>,
    /// The client that follows the version index, if the index assigns these settings to the
    /// member.
    confirmed_by: Option<Client>,
    is_over: bool,
}

impl<T> SubscriptionState<T> {
    pub(super) fn new(client: &Client, path: &str) -> Self {
        let messages = [
            "the settings of a configuration are no longer current",
            "the settings of a configuration are current again",
        ];
        let freshness = Freshness::new(client, path, messages);
        let state = State {
            latest: None,
            is_unread: false,
            error: None,
            confirmed_by: None,
            is_over: false,
        };
        Self { state: Mutex::new(state), waker: AtomicWaker::new(), freshness }
    }

    /// Stores the settings that the member should use now, as this client has read them.
    pub(super) fn put(&self, settings: PublishedSettings<T>, client: &Client) {
        self.freshness.confirm(Some(client));
        // The previous settings are dropped without the lock, because that runs the user's code.
        let _previous = self.update(|state| {
            state.is_unread = true;
            state.error = None;
            state.confirmed_by = Some(client.clone());
            state.latest.replace(Arc::new(settings))
        });
    }

    /// Records which client knows that the member should use the newest valid settings, if any.
    pub(super) fn confirm(&self, client: Option<&Client>) {
        self.freshness.confirm(client);
        self.state.lock().confirmed_by = client.cloned();
    }

    /// Stores an error that leaves the member's version unknown. The newest valid settings stay in
    /// use.
    pub(super) fn fail(&self, error: RecipeError) {
        self.freshness.confirm(None);
        self.update(|state| {
            state.error = Some(error);
            state.confirmed_by = None;
        });
    }

    /// Records that the task has ended. If an error has ended it, stores the error.
    pub(super) fn end(&self, error: Option<RecipeError>) {
        self.update(|state| {
            // Without a new error, an unread one is kept.
            if error.is_some() {
                state.error = error;
            }
            state.confirmed_by = None;
            state.is_over = true;
        });
    }

    pub(super) fn is_over(&self) -> bool {
        self.state.lock().is_over
    }

    /// Returns the newest valid settings.
    pub(super) fn latest(&self) -> Option<Arc<PublishedSettings<T>>> {
        self.state.lock().latest.clone()
    }

    /// Returns whether the newest valid settings are those that the member should use now, as far
    /// as the client can know.
    pub(super) fn is_current(&self) -> bool {
        let state = self.state.lock();
        state.confirmed_by.as_ref().is_some_and(|client| client.state() == ClientState::Connected)
    }

    /// Returns the next settings or the next error of the stream.
    pub(super) fn poll_next(
        &self,
        cx: &Context<'_>,
    ) -> Poll<Option<Result<Arc<PublishedSettings<T>>, RecipeError>>> {
        // The waker is registered first, so that no change after the check below is missed.
        self.waker.register(cx.waker());

        let mut state = self.state.lock();
        if std::mem::take(&mut state.is_unread) {
            return Poll::Ready(state.latest.clone().map(Ok));
        }
        match state.error.take() {
            Some(error) => Poll::Ready(Some(Err(error))),
            None if state.is_over => Poll::Ready(None),
            None => Poll::Pending,
        }
    }

    /// Changes the state, and wakes the stream.
    fn update<R>(&self, change: impl FnOnce(&mut State<T>) -> R) -> R {
        let result = change(&mut self.state.lock());
        self.waker.wake();
        result
    }
}
