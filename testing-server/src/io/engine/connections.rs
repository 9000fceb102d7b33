//! Opens, closes and throttles the connections of clients and servers, and logs why they end.

use std::io;
use std::net::SocketAddr;

use tracing::field::display;

use super::{Engine, Shared};
use crate::core::input::{ConnId, Input};
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::refusal::Refusal;
use crate::io::output_buffers::{End, OutputBuffer};

impl Shared {
    /// Adds a client connection.
    pub(in crate::io) fn accept(&self, peer: SocketAddr) -> ConnId {
        let mut engine = self.lock();
        engine.read_clock();
        let conn = engine.buffers.open(false);
        engine.input(Input::Accepted { conn, peer });
        self.settle(&mut engine, None);
        conn
    }

    /// Waits until the server core has closed a connection that has no task yet.
    #[cfg(feature = "__tls")]
    pub(in crate::io) async fn ended(&self, conn: ConnId) {
        use std::task::Poll;

        std::future::poll_fn(|context| {
            let mut engine = self.lock();
            let Some(buffer) = engine.buffer(conn) else {
                return Poll::Ready(());
            };
            buffer.register(context);
            if buffer.end.is_none() {
                return Poll::Pending;
            }
            engine.release(conn);
            Poll::Ready(())
        })
        .await;
    }

    /// Adds a connection to another server.
    pub(in crate::io) fn open_link(&self) -> ConnId {
        let mut engine = self.lock();
        engine.read_clock();
        engine.buffers.open(true)
    }

    /// Logs why a client was refused before the server core knew of its connection.
    pub(in crate::io) fn log_refusal(&self, client: SocketAddr, why: Refusal) {
        self.lock().core.replica.stats.rejected += 1;
        self.log_disconnected(client, why);
    }

    /// Logs why a client was disconnected whose connection the server core does not know any more.
    #[cold]
    pub(in crate::io) fn log_disconnected(&self, client: SocketAddr, why: Refusal) {
        let mut engine = self.lock();
        engine.read_clock();
        let Engine { core, now, .. } = &mut *engine;
        why.log(&mut core.replica.log_limits, *now, client, None);
    }

    /// Logs why a connection to a client has broken.
    #[cold]
    pub(in crate::io) fn log_lost(&self, conn: ConnId, error: &io::Error) {
        if !tracing::enabled!(tracing::Level::DEBUG) {
            return;
        }
        let engine = self.lock();
        if let Some(connection) = engine.core.replica.connections.get(conn) {
            let session = connection.phase.session();
            let session = session.and_then(|slot| engine.core.replica.sessions.get(slot));
            let session_id = session.map(|session| display(session.id));
            tracing::debug!(session_id, client = %connection.peer, %error, "connection lost");
        }
    }

    /// Handles the end of a client's data. The client may still read its replies.
    pub(in crate::io) fn ended_requests(&self, conn: ConnId) {
        let mut engine = self.lock();
        engine.read_clock();
        engine.core.replica.stats.dropped +=
            u64::from(engine.core.replica.connections.get(conn).is_some());
        engine.input(Input::Ended { conn });
        self.settle(&mut engine, None);
    }

    /// Handles a broken connection.
    pub(in crate::io) fn lost(&self, conn: ConnId) {
        let mut engine = self.lock();
        engine.read_clock();
        engine.report_closed(conn);
        engine.buffers.release(conn);
        self.settle(&mut engine, None);
    }
}

impl Engine {
    /// Tells the server core that a connection has ended.
    fn report_closed(&mut self, conn: ConnId) {
        let is_link = self.buffers.get(conn).is_some_and(|buffer| buffer.is_link);
        self.input(if is_link { Input::LinkClosed { link: conn } } else { Input::Closed { conn } });
    }

    /// Returns the output buffer of a connection that has not ended.
    pub(in crate::io) fn buffer(&mut self, conn: ConnId) -> Option<&mut OutputBuffer> {
        self.buffers.get(conn)
    }

    /// Removes the output buffer of a connection that has ended.
    pub(in crate::io) fn release(&mut self, conn: ConnId) {
        self.buffers.release(conn);
    }

    /// Returns whether to read more data from a connection. If not, its task is woken when that
    /// changes.
    pub(in crate::io) fn may_read(&mut self, conn: ConnId) -> bool {
        let throttled = self.core.replica.is_throttled(conn);
        if throttled {
            self.throttled.insert(conn);
        }
        !throttled
    }

    /// Returns whether the server core waits for a report that replies have been written.
    pub(in crate::io) fn is_congested(&self, conn: ConnId) -> bool {
        self.outbox.is_congested(conn) && self.core.replica.connections.get(conn).is_some()
    }

    /// Lets the tasks of throttled connections read again if fewer requests are waiting.
    pub(super) fn wake_throttled(&mut self) {
        if self.throttled.is_empty() || self.core.replica.is_full() {
            return;
        }
        self.throttled.retain(|conn| {
            let is_throttled = self.core.replica.is_throttled(*conn);
            if !is_throttled && let Some(buffer) = self.buffers.get(*conn) {
                buffer.wake();
            }
            is_throttled
        });
    }

    /// Closes a connection after the remaining replies.
    pub(in crate::io) fn close(&mut self, conn: ConnId) {
        self.report_closed(conn);
        if let Some(buffer) = self.buffers.get(conn) {
            buffer.end.get_or_insert(End::Close);
        }
    }

    /// Logs that a client has sent invalid data, and closes its connection after the replies to its
    /// earlier requests.
    pub(in crate::io) fn refuse(&mut self, conn: ConnId, why: Refusal) {
        self.core.replica.log_refused_client(self.now, conn, why);
        self.input(Input::Ended { conn });
    }

    /// Closes a connection at once.
    pub(in crate::io) fn cut(&mut self, conn: ConnId) {
        self.report_closed(conn);
        if let Some(buffer) = self.buffers.get(conn) {
            buffer.end = Some(End::Cut);
            buffer.wake();
        }
    }

    /// Logs that a connection on a port for other servers has sent invalid data.
    #[cold]
    pub(in crate::io) fn log_invalid_data(&mut self, error: &str) {
        let line = self.core.replica.log_limits.admit(LogTopic::Servers, self.now);
        if let Some(Admitted { suppressed }) = line {
            tracing::warn!(
                error,
                similar_lines_omitted = suppressed,
                "invalid data on a quorum or election connection; closing the connection"
            );
        }
    }
}
