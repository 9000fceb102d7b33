//! Faults that tests inject: the server is paused or killed, loses replies, or refuses connections.

use std::future::poll_fn;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use znode::Moment;

use super::engine::{Engine, Shared};
use crate::core::lost_replies::LostReplyRule;

impl Shared {
    /// Pauses the server, as `SIGSTOP` pauses a process, or resumes it.
    pub(crate) fn pause(&self, is_paused: bool) {
        let mut engine = self.lock();
        engine.is_paused = is_paused;
        if let Some(plug) = &engine.cluster_faults {
            plug.pause(is_paused);
        }
        if !is_paused {
            engine.paused.drain(..).for_each(Waker::wake);
            self.deadline_moved.notify_one();
        }
        self.has_moved.notify_waiters();
    }

    /// Waits until the server is not paused.
    pub(super) async fn until_resumed(&self) {
        poll_fn(|context| match self.lock().poll_paused(context) {
            true => Poll::Pending,
            false => Poll::Ready(()),
        })
        .await;
    }

    /// Closes every connection. Sessions continue.
    pub(crate) fn drop_connections(&self) {
        let mut engine = self.lock();
        for conn in engine.buffers.ids() {
            engine.cut(conn);
        }
        self.settle(&mut engine, None);
    }

    /// Stops the server at once. Queued writes do not reach the disk, and unsent replies are lost.
    pub(crate) fn kill(&self) {
        let mut engine = self.lock();
        if let Some(disk) = &mut engine.disk {
            disk.abandon();
        }
        engine.core.replica.abandon_snapshots();
        for conn in engine.buffers.ids() {
            engine.cut(conn);
        }
        engine.outbox.clear();
    }
}

impl Engine {
    /// Loses a future reply.
    pub(crate) fn lose_reply(&mut self, loss: LostReplyRule) {
        self.outbox.losses.add(loss);
    }

    /// Cancels the losses of replies that have not happened yet.
    #[cfg(feature = "simulation")]
    pub(crate) fn keep_replies(&mut self) {
        self.outbox.losses.cancel();
    }

    /// Returns the writes that the server has applied.
    #[cfg(feature = "simulation")]
    pub(crate) fn writes(&mut self) -> &mut crate::core::writes::Writes {
        &mut self.outbox.writes
    }

    /// Returns the number of lost replies.
    pub(crate) fn lost_replies(&self) -> u64 {
        self.outbox.losses.count()
    }

    /// Delays all replies and events to clients.
    pub(crate) fn delay_replies(&mut self, by: Duration) {
        self.reply_delay = by;
    }

    /// Refuses new connections, or accepts them again.
    pub(crate) fn refuse_connections(&mut self, refuse: bool) {
        self.refuses = refuse;
    }

    /// Keeps the server from giving up another server of its cluster, unless the test has injected
    /// a fault between the two. Without one, the other server is silent only because its thread
    /// gets no processor time. If it stops, its connections are closed.
    pub(super) fn restart_sync_limit(&mut self, now: Moment) {
        if let Some(plug) = &self.cluster_faults
            && let Some(peer) = self.core.peer.as_deref_mut()
            && !plug.take_resumed()
        {
            peer.restart_sync_limit(now, |other| !plug.has_fault(other));
        }
    }

    /// Returns whether the server serves clients since its last start.
    pub(crate) fn is_serving(&self) -> bool {
        !self.is_starting && self.core.is_serving()
    }

    /// Returns whether the server is paused.
    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Returns whether the server is paused. If so, the task is woken when the server resumes.
    pub(super) fn poll_paused(&mut self, context: &Context<'_>) -> bool {
        if self.is_paused {
            self.paused.push(context.waker().clone());
        }
        self.is_paused
    }
}
