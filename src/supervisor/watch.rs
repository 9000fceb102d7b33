//! Persistent watches that are set again in each new session.

use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use futures::{Stream, StreamExt};

use super::keep::Registration;
use super::task::{Command, Spec};
use super::view::View;
use super::{Supervisor, SupervisorEvent};
use crate::client::Client;
use crate::client::reply::Reply;
use crate::client::watcher::PersistentWatcher;
use crate::error::Error;
use crate::io::event_queue::{EventReceiver, EventSender, Keep, event_queue};
use crate::io::rt::budget::yield_at_end;
use crate::io::shared::Shared;
use crate::ops::AddWatchMode;
use crate::types::event::WatchUpdate;
use crate::types::mutex::Mutex;
use crate::types::path::Path;

/// A persistent watch that a supervisor sets in every session, as a stream of updates; see
/// [`Supervisor::watch`](super::Supervisor::watch).
///
/// Dropping this value removes the watch. As long as this value exists, the supervisor keeps
/// running.
///
/// ```no_run
/// # async fn example(supervisor: znode::Supervisor) -> Result<(), znode::Error> {
/// use znode::{AddWatchMode, SupervisedWatcher, WatchUpdate};
///
/// let mut rate: SupervisedWatcher = supervisor.watch("/rate", AddWatchMode::Persistent)?;
/// while let Some(update) = rate.recv().await {
///     match update {
///         WatchUpdate::Event(event) => println!("{event}"),
///         _ => println!("read again: {:?}", supervisor.client().get_data("/rate").await),
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping a watcher removes its watch"]
pub struct SupervisedWatcher {
    supervisor: Supervisor,
    id: u64,
    updates: EventReceiver<WatchUpdate>,
}

/// The path and the mode of a registered watch, and the stream that gets its updates.
#[derive(Debug, Clone)]
pub(super) struct WatchSpec {
    path: Path,
    mode: AddWatchMode,
    view: View,
    updates: Arc<EventSender<WatchUpdate>>,
    first_request: Arc<Mutex<Option<FirstRequest>>>,
}

/// The request that sets a watch for the first time. The caller queues it, and not the supervisor's
/// task, so that the watch reports every change that the caller's next read does not show.
#[derive(Debug)]
struct FirstRequest {
    /// Identifies the session, which may have no id yet.
    session: Weak<Shared>,
    reply: Reply<PersistentWatcher>,
}

/// Keeps a registered watch set in one session.
pub(super) struct WatchKeeper {
    spec: WatchSpec,
    /// Whether changes may have been missed before the watch was set in this session.
    has_gap: bool,
}

impl SupervisedWatcher {
    pub(super) fn register(supervisor: &Supervisor, path: Path, mode: AddWatchMode) -> Self {
        let shared = &supervisor.shared;
        let view = supervisor.view.clone();
        let id = shared.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, updates) = event_queue(Keep::Oldest, WatchUpdate::Lagged);

        let client = view.apply(&shared.current.lock().client);
        let first_request = FirstRequest {
            reply: client.add_watch(path.as_str(), mode),
            session: Arc::downgrade(&client.handle.shared),
        };

        let spec = WatchSpec {
            path,
            mode,
            view,
            updates: Arc::new(sender),
            first_request: Arc::new(Mutex::new(Some(first_request))),
        };
        // If the supervisor was closed, this drops the sender, which ends the stream.
        let _ = shared.commands.send(Command::Add(id, Spec::Watch(spec)));
        Self { supervisor: supervisor.clone(), id, updates }
    }

    /// Waits for the next update. Returns `None` once the supervisor is closed.
    ///
    /// # Cancel safety
    /// No update is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<WatchUpdate> {
        yield_at_end(self.updates.next().await).await
    }
}

impl Drop for SupervisedWatcher {
    fn drop(&mut self) {
        let _ = self.supervisor.shared.commands.send(Command::Remove(self.id, None));
    }
}

impl Stream for SupervisedWatcher {
    type Item = WatchUpdate;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<WatchUpdate>> {
        self.updates.poll_next_unpin(cx)
    }
}

impl WatchSpec {
    /// Returns the client of a session with the chroot and the other settings of the handle that
    /// has registered the watch. It has no deadline, because no caller waits for its requests.
    pub(super) fn client(&self, client: &Client) -> Client {
        self.view.apply(client)
    }
}

impl WatchKeeper {
    /// Creates the keeper for one session. `has_gap` says whether the watch also existed in an
    /// earlier session, so that changes may have been missed.
    pub(super) fn new(spec: WatchSpec, has_gap: bool) -> Self {
        Self { spec, has_gap }
    }
}

impl Registration for WatchKeeper {
    type Registered = PersistentWatcher;

    /// Sets the watch, or waits for the request that the caller has queued.
    async fn request(&mut self, client: &Client) -> Result<PersistentWatcher, Error> {
        let first_request = self.spec.first_request.lock().take();

        let result = match first_request {
            Some(request) if request.session.as_ptr() == Arc::as_ptr(&client.handle.shared) => {
                request.reply.await
            }
            stale_request => {
                // The caller has queued its request in a session that has ended since.
                if stale_request.is_some() {
                    self.has_gap = true;
                }
                client.add_watch(self.spec.path.as_str(), self.spec.mode).await
            }
        };

        // Changes until the next attempt are missed.
        if result.is_err() {
            self.has_gap = true;
        }
        result
    }

    /// Passes the updates of the watch in this session to the user's stream.
    async fn hold(&mut self, _: &Client, mut watcher: PersistentWatcher) -> ControlFlow<()> {
        if self.has_gap {
            self.spec.updates.send(WatchUpdate::Gap);
        }

        while let Some(update) = watcher.recv().await {
            if update == WatchUpdate::Unsupported {
                // The session may last for months, and its next server may support the watch.
                self.has_gap = true;
                return ControlFlow::Continue(());
            }
            self.spec.updates.send(update);
        }
        ControlFlow::Break(())
    }

    fn path(&self) -> &str {
        self.spec.path.as_str()
    }

    fn refusal_message(&self) -> &'static str {
        "cannot set a persistent watch; retrying"
    }

    fn refusal_event(&self, error: Error) -> SupervisorEvent {
        SupervisorEvent::WatchRefused { path: self.spec.path.as_str().to_owned(), error }
    }
}
