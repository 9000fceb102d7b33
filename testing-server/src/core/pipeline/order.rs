//! The order of a connection's requests. It is the same on a standalone server, a leader and a
//! learner.
//!
//! Each request is answered once, in the order of arrival. A read sees the earlier writes of its
//! connection, and none of the later ones. A request passes two steps:
//!
//! 1. **It starts**: a write is prepared or forwarded, and a `sync` is sent to the leader. Reads,
//!    writes and `sync` start while earlier requests are in progress. Any other request, such as
//!    `auth`, starts when all earlier ones are answered. No request starts during the handshake, or
//!    while the client has too many replies to read. Until then, it waits in the inbox.
//! 2. **It is answered** when it is the oldest one and waits for nothing. The transaction of a write
//!    cannot wait, because it belongs to all clients. So the requests before a write are answered
//!    at the latest just before its transaction is applied.
//!
//! A standalone server also answers a read after the writes of other clients that arrived before
//! it, as Apache's server does.

use std::collections::VecDeque;
use std::sync::Arc;

use znode::__private::proto::{OpCode, Xid, Zxid};

use super::queue::{Received, RequestQueue, Started, Work};
use crate::core::connection::{Connection, Phase};
use crate::core::injected_bugs::{Bug, InjectedBug};
use crate::core::input::ConnId;
use crate::core::outbox::{Outbox, REPLIES_LEN_MAX, ReplyTo};
use crate::core::{Replica, ServerCore};

/// What the queues of all connections have in common.
#[derive(Debug, Default)]
pub(crate) struct Order {
    /// The number of requests that have started and are not answered.
    in_progress: usize,
    /// Connections with a request that waits until a transaction is applied, oldest first.
    readers: VecDeque<(Zxid, ConnId)>,
    /// Connections whose inbox is checked at the end of the step. So no write starts while the
    /// server is in the middle of applying another one.
    resumable: VecDeque<ConnId>,
}

impl Order {
    /// Returns the number of requests that have started and are not answered.
    pub(crate) fn in_progress(&self) -> usize {
        self.in_progress
    }

    /// Returns whether [`resume`](ServerCore::resume) has nothing to do.
    pub(crate) fn is_resumed(&self) -> bool {
        self.resumable.is_empty()
    }

    /// Forgets the requests of a connection that has closed.
    pub(crate) fn forget(&mut self, requests: &RequestQueue) {
        self.in_progress -= requests.started_count();
    }
}

impl ServerCore {
    /// Starts a request, or adds it to the inbox of its connection. `is_late` says that the request
    /// throttle has held it for too long.
    pub(super) fn start_in_turn(
        &mut self,
        conn: ConnId,
        bytes: &[u8],
        is_late: bool,
        out: &mut Outbox,
    ) {
        let Some(connection) = self.replica.connections.get(conn) else { return };
        // A request never overtakes those in the inbox.
        if connection.requests.inbox_count() == 0 && self.replica.may_start(connection, bytes, out)
        {
            return self.start(conn, bytes, is_late, out);
        }

        // The client is alive, even though its request has to wait.
        self.touch_connection(conn);
        if let Some(requests) = self.replica.requests_mut(conn) {
            requests.push_received(Received { bytes: bytes.into(), is_late });
        }
    }

    /// Starts requests from the inboxes that may have become ready during this step, and closes the
    /// connections that have nothing more to answer.
    pub(crate) fn resume(&mut self, out: &mut Outbox) {
        while let Some(conn) = self.replica.order.resumable.pop_front() {
            while let Some(connection) = self.replica.connections.get(conn)
                && let Some(first) = connection.requests.first_received()
                && self.replica.may_start(connection, &first.bytes, out)
                && let Some(first) =
                    self.replica.requests_mut(conn).and_then(RequestQueue::pop_received)
            {
                self.start(conn, &first.bytes, first.is_late, out);
            }

            // A client that sends no more requests may still wait for its connect response.
            let is_done = self.replica.connections.get(conn).is_some_and(|connection| {
                let requests = &connection.requests;
                requests.is_ended
                    && requests.started_count() + requests.inbox_count() == 0
                    && connection.phase != Phase::Revalidating
            });
            if is_done {
                self.replica.close(conn, out);
            }
        }
    }

    /// Returns whether a read of this connection would wait for nothing.
    pub(super) fn is_idle(&self, connection: &Connection) -> bool {
        connection.requests.started_count() == 0 && self.read_barrier() == Zxid::ZERO
    }

    /// Returns the write of any client for which a new read waits, or zero.
    pub(super) fn read_barrier(&self) -> Zxid {
        // Only a standalone server lets reads wait for other clients.
        let last = self.replica.prepared.back().filter(|_| self.peer.is_none());
        last.map_or(Zxid::ZERO, |last| last.txn.zxid)
    }

    /// Processes the report that `unsent` bytes are left of all that was sent to a client.
    pub(crate) fn written(&mut self, conn: ConnId, unsent: usize, out: &mut Outbox) {
        if self.replica.connections.get(conn).is_none() {
            return;
        }

        // The server cannot see the pings of a connection that it does not read.
        if unsent < out.unsent(conn) && self.replica.is_throttled(conn) {
            self.touch_connection(conn);
        }

        out.set_unsent(conn, unsent);
        self.replica.advance(conn, out);
    }
}

impl Replica {
    /// Returns whether the request in `bytes` may start now: step 1 of the module's documentation.
    fn may_start(&self, connection: &Connection, bytes: &[u8], out: &Outbox) -> bool {
        if connection.phase == Phase::Revalidating {
            return false;
        }

        let requests = &connection.requests;
        if out.unsent(connection.id) + requests.reserved() > REPLIES_LEN_MAX {
            return false;
        }

        match requests.first_started() {
            Some(first) => !first.is_handshake() && self.can_overlap(connection, bytes),
            None => true,
        }
    }

    /// Adds a request that has started to the queue of its connection. `len` is its length in
    /// bytes. Unless it is a write, it is answered after the transaction `barrier` is applied.
    pub(super) fn enqueue(
        &mut self,
        ReplyTo { conn, xid }: ReplyTo,
        op: OpCode,
        len: usize,
        work: Work,
        barrier: Zxid,
        out: &mut Outbox,
    ) {
        let Some(connection) = self.connections.get(conn) else { return };
        // A read is executed later, but its reply already counts against `REPLIES_LEN_MAX`.
        let reserved = match &work {
            Work::Read(body) => self.reply_len(op, body, connection.requests.longest_write()),
            _ => 0,
        };

        let is_write = matches!(work, Work::Commit);
        let after = if is_write { Zxid::ZERO } else { barrier };
        // One entry is enough for all requests of a connection that wait for this transaction.
        if after != Zxid::ZERO && self.order.readers.back() != Some(&(after, conn)) {
            self.order.readers.push_back((after, conn));
        }

        let started = Started { xid, op, since: self.now, len, reserved, after, work };
        let Some(requests) = self.requests_mut(conn) else { return };
        requests.push_started(started);
        self.order.in_progress += 1;

        // A write waits for its transaction in any case.
        if !is_write {
            self.advance(conn, out);
        }
    }

    /// Makes all requests of a connection wait until its session is ready.
    pub(crate) fn enqueue_handshake(&mut self, conn: ConnId, work: Work, out: &mut Outbox) {
        let op = if matches!(work, Work::Commit) { OpCode::CreateSession } else { OpCode::Sync };
        self.enqueue(ReplyTo { conn, xid: Xid(0) }, op, 0, work, Zxid::ZERO, out);
    }

    /// Answers the oldest requests of a connection, up to the first one that must wait.
    pub(crate) fn advance(&mut self, conn: ConnId, out: &mut Outbox) {
        while let Some(connection) = self.connections.get(conn) {
            let requests = &connection.requests;
            if !requests.is_first_ready(self.last_processed) || out.is_congested(conn) {
                // Requests in the inbox may be able to start now, or the connection to close.
                let has_more = requests.inbox_count() > 0 || requests.is_ended;
                if has_more && self.order.resumable.back() != Some(&conn) {
                    self.order.resumable.push_back(conn);
                }
                return;
            }

            let Some(first) = self.pop_started(conn) else { return };
            self.reply_to_started(conn, &first, out);
        }
    }

    /// Answers all requests before the oldest write of a connection, and removes that write from
    /// the queue. The caller applies its transaction, and then calls
    /// [`finish_write`](Self::finish_write). Returns `None` if the connection has closed.
    ///
    /// A `sync` among these requests needs its confirmation no longer. The leader has proposed the
    /// write after the `sync` arrived, so the commit proves that it still led then.
    pub(crate) fn take_write(
        &mut self,
        conn: ConnId,
        injected: InjectedBug,
        out: &mut Outbox,
    ) -> Option<Started> {
        loop {
            let first = self.pop_started(conn)?;
            if matches!(first.work, Work::Commit) || injected.is(Bug::WriteAssumedFirst) {
                return Some(first);
            }
            self.reply_to_started(conn, &first, out);
        }
    }

    /// Counts a write that has been applied and answered, and answers the requests behind it.
    pub(crate) fn finish_write(&mut self, conn: ConnId, write: &Started, out: &mut Outbox) {
        self.answered(ReplyTo { conn, xid: write.xid }, write.op, write.since);
        self.advance(conn, out);
    }

    /// Answers the reads that have waited for the transactions that are applied now.
    pub(super) fn advance_readers(&mut self, out: &mut Outbox) {
        while let Some((after, conn)) = self.order.readers.front().copied()
            && after <= self.last_processed
        {
            self.order.readers.pop_front();
            self.advance(conn, out);
        }
    }

    /// Processes the leader's confirmation of the next `sync` of a connection.
    pub(crate) fn confirm_sync(&mut self, conn: ConnId, out: &mut Outbox) {
        if let Some(requests) = self.requests_mut(conn) {
            requests.confirm_sync();
        }
        self.advance(conn, out);
    }

    /// Closes a connection when the requests that it has sent so far are answered.
    pub(crate) fn end_requests(&mut self, conn: ConnId, out: &mut Outbox) {
        if let Some(requests) = self.requests_mut(conn) {
            requests.is_ended = true;
        }
        self.advance(conn, out);
    }

    fn requests_mut(&mut self, conn: ConnId) -> Option<&mut RequestQueue> {
        self.connections.get_mut(conn).map(|connection| &mut connection.requests)
    }

    fn pop_started(&mut self, conn: ConnId) -> Option<Started> {
        let first = self.requests_mut(conn)?.pop_started()?;
        self.order.in_progress -= 1;
        Some(first)
    }

    fn reply_to_started(&mut self, conn: ConnId, started: &Started, out: &mut Outbox) {
        let to = ReplyTo { conn, xid: started.xid };
        match &started.work {
            Work::Read(body) | Work::Sync(body) => {
                // No identity is added while a request is in progress.
                let Some(connection) = self.connections.get(conn) else { return };
                let identities = Arc::clone(&connection.identities);
                self.read(to, started.op, body, &identities, out);
            }
            Work::Refuse(error) => out.reply(to, self.last_processed, *error),
            // A write is answered with its transaction, and the server's own `sync` not at all.
            Work::Commit | Work::StrayWrites => return,
        }
        self.answered(to, started.op, started.since);
    }
}
