//! Watches a held lock: its session and its deadline. Once the holder asks for the state of the
//! lock, it also watches the lock's node, and the data that other clients write into it.

use std::future::{Future, pending};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::{fmt, mem};

use futures::future::{BoxFuture, FutureExt, Shared};
use tokio::sync::{Notify, oneshot};
use znode::{Client, ErrorKind, EventType, StateListener};

use super::lost::LostReason;
use super::validity::Validity;
use crate::node::queue_node::QueueNode;
use crate::support::runtime::{AbortOnDrop, Runtime};

/// The data that a client writes into the node of a lock's holder to ask for the release of the
/// lock. Curator uses the same.
pub(crate) const REVOKE: &[u8] = b"__REVOKE__";

/// Watches a held lock until this value is dropped.
#[derive(Debug)]
pub(crate) struct Monitor {
    session: Arc<SessionWatch>,
    /// Boxed, because few guards have a task, and guards are moved.
    task: OnceLock<Box<Task>>,
}

/// Notices the end of the session, which ends the lock.
///
/// A task for each guard would cost more than taking the lock. So the client informs this value of
/// each change of the session's state.
#[derive(Debug)]
struct SessionWatch {
    validity: Validity,
    /// Whether the lock was released or reported as lost.
    is_over: AtomicBool,
}

/// The task that watches the lock's node and the clock, and extends the deadline of a strict lock.
/// It is started when it is first needed.
#[derive(Debug)]
struct Task {
    _handle: AbortOnDrop<()>,
    /// Notified when the holder asks for something that requires a watch on the lock's node.
    watch_requested: Arc<Notify>,
    revoked: Revoked,
}

/// A future that resolves when another client asks the holder to release the lock; see
/// [`Guard::revoked`](crate::Guard::revoked). All clones resolve.
///
/// ```no_run
/// # async fn work() {}
/// # async fn example(guard: znode_recipes::Guard) -> Result<(), znode_recipes::LockError> {
/// tokio::select! {
///     () = work() => {}
///     _ = guard.revoked() => println!("another client asks for the lock"),
/// }
/// guard.release().await
/// # }
/// ```
#[derive(Clone)]
#[must_use = "futures do nothing unless awaited"]
pub struct Revoked(Revocation);

#[derive(Clone)]
enum Revocation {
    Awaited(Shared<BoxFuture<'static, ()>>),
    Requested,
}

impl Monitor {
    /// Begins to watch the lock of a queue node, without delaying the caller that has acquired the
    /// lock.
    pub(crate) fn over(queue_node: &QueueNode, validity: Validity) -> Self {
        let session = Arc::new(SessionWatch { validity, is_over: AtomicBool::new(false) });
        session.validity.client().on_state_change(&session);
        session.validity.verdict().check_with(Arc::downgrade(&session) as _);
        // The session may have ended before.
        session.state_changed();
        let monitor = Self { session, task: OnceLock::new() };
        if monitor.validity().is_strict() {
            monitor.task(queue_node.runtime());
        }
        monitor
    }

    pub(crate) fn validity(&self) -> &Validity {
        &self.session.validity
    }

    /// Makes the task watch the lock's node, if it does not do so yet. If there is no task, starts
    /// it on `runtime`.
    pub(crate) fn ask(&self, runtime: &Runtime) {
        self.task(runtime).watch_requested.notify_one();
    }

    pub(crate) fn revoked(&self, runtime: &Runtime) -> Revoked {
        self.task(runtime).revoked.clone()
    }

    fn task(&self, runtime: &Runtime) -> &Task {
        let start = || Box::new(Task::start(runtime, Arc::clone(&self.session)));
        self.task.get_or_init(start)
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.session.stop();
    }
}

impl SessionWatch {
    /// Reports that the lock is lost, unless this was done before.
    fn report(&self, reason: LostReason) {
        if !self.stop() {
            return;
        }
        let (session_id, path) = (self.validity.client().session_id(), self.validity.node());
        if reason == LostReason::Closed {
            tracing::debug!(%session_id, %path, "lock given up: client closed or detached");
        // The guard's own release deletes the node, too.
        } else if !self.validity.is_released() {
            tracing::warn!(%session_id, %path, %reason, "lock lost");
        }
        self.validity.decide(reason);
    }

    /// Stops watching the session. Returns `false` if this was done before.
    fn stop(&self) -> bool {
        !self.is_over.swap(true, Ordering::AcqRel)
    }
}

impl StateListener for SessionWatch {
    fn state_changed(&self) {
        if let Some(reason) = self.validity.loss() {
            self.report(reason);
        }
    }
}

impl Task {
    fn start(runtime: &Runtime, session: Arc<SessionWatch>) -> Self {
        let watch_requested = Arc::new(Notify::new());
        let asked = Arc::clone(&watch_requested);
        let (revoker, receiver) = oneshot::channel();
        // tokio copies the future when the task starts and when it ends. So `deletion` and `keep`
        // are boxed.
        let task = runtime.spawn_owned(async move {
            let validity = &session.validity;
            let watched = async {
                // The watch costs a request, which is sent only if the holder asks for the state.
                asked.notified().await;
                deletion(validity.client(), validity.node(), Some(revoker)).boxed().await;
            };
            let kept = validity.keep().boxed();
            // `SessionWatch` reports the end of the session.
            let over = async {
                if !validity.lost().await.is_session_over() {
                    pending::<()>().await;
                }
            };
            let reason = tokio::select! {
                biased;
                () = over => return,
                () = watched => LostReason::Deleted,
                reason = kept => reason,
            };
            // The end of the session also deletes the node.
            session.report(validity.session_end().unwrap_or(reason));
        });
        // If the node is deleted without a revocation, this future never resolves.
        let revoked = async move {
            if receiver.await.is_err() {
                pending::<()>().await;
            }
        };
        let revoked = Revoked(Revocation::Awaited(revoked.boxed().shared()));
        Self { _handle: task, watch_requested, revoked }
    }
}

impl Future for Revoked {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if let Revocation::Awaited(request) = &mut self.0 {
            if request.poll_unpin(cx).is_pending() {
                return Poll::Pending;
            }
            drop(mem::replace(&mut self.0, Revocation::Requested));
        }
        Poll::Ready(())
    }
}

impl fmt::Debug for Revoked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Revoked")
    }
}

/// Waits until the lock's node is deleted. Notifies `revoker` if the data of the node asks for the
/// release of the lock. Waits forever if the node cannot be watched.
pub(super) async fn deletion(
    client: &Client,
    path: &str,
    mut revoker: Option<oneshot::Sender<()>>,
) {
    loop {
        match client.retry_idempotent(|| client.get_data_watched(path)).await {
            Ok((data, _, watcher)) => {
                if let Some(revoker) = revoker.take_if(|_| data == REVOKE) {
                    // The receiver may have been dropped.
                    let _ = revoker.send(());
                }
                match watcher.await {
                    Ok(event) if event.kind == EventType::NodeDeleted => return,
                    // The data has changed, or the watch was removed: read the node again.
                    Ok(_) => {}
                    Err(_) => pending::<()>().await,
                }
            }
            Err(error) if error.kind() == ErrorKind::NoNode => return,
            Err(error) if error.is_session_over() => pending().await,
            Err(error) => {
                let session_id = client.session_id();
                tracing::warn!(
                    %session_id,
                    path,
                    %error,
                    "cannot watch the node of a held lock; its deletion will not be reported"
                );
                pending::<()>().await;
            }
        }
    }
}
