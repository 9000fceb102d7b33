//! The requests of one connection that are not answered yet. [`order`](super::order) decides when
//! they start, and when they are answered.

use std::collections::VecDeque;

use znode::__private::proto::{ErrorCode, OpCode, Xid, Zxid};
use znode::Moment;

/// When the requests that have not started have this size in bytes, the server stops reading their
/// connection. Until then, it receives the pings behind them.
const INBOX_LEN_MAX: usize = 4 * 1024 * 1024;

/// The number of requests for which an empty queue may keep its memory.
const CAPACITY_KEPT: usize = 1024;

/// The unanswered requests of a connection, oldest first: those that have started, and then those
/// in the inbox.
#[derive(Debug, Default)]
pub(crate) struct RequestQueue {
    started: VecDeque<Started>,
    inbox: VecDeque<Received>,
    /// The memory of the inbox, in bytes.
    inbox_len: usize,
    /// The sum of [`Started::reserved`].
    reserved: usize,
    /// The length of the longest write since the queue was last empty, in bytes.
    longest_write: usize,
    /// The number of `sync` requests that the leader has confirmed. It confirms them in order.
    syncs_confirmed: u64,
    /// The number of `sync` requests that have left the queue. A `sync` leaves before its
    /// confirmation if a later write is committed first.
    syncs_answered: u64,
    /// Whether the client sends no more requests.
    pub(crate) is_ended: bool,
}

/// A request that has not started.
#[derive(Debug)]
pub(crate) struct Received {
    /// The frame, without its length prefix.
    pub(crate) bytes: Box<[u8]>,
    /// Whether the request throttle has held the request for too long.
    pub(crate) is_late: bool,
}

/// A request that has started, and waits for its turn to be answered.
#[derive(Debug)]
pub(crate) struct Started {
    pub(crate) xid: Xid,
    pub(crate) op: OpCode,
    /// The time at which the request started.
    pub(crate) since: Moment,
    /// The length of the request, in bytes.
    pub(crate) len: usize,
    /// The expected length of the reply, in bytes.
    pub(crate) reserved: usize,
    /// The request is answered only after this transaction is applied.
    pub(crate) after: Zxid,
    pub(crate) work: Work,
}

/// What the server still has to do for a request that has started.
#[derive(Debug)]
pub(crate) enum Work {
    /// Reply when the transaction of the request is applied.
    Commit,
    /// Execute the read that has this body.
    Read(Box<[u8]>),
    /// Reply with an error. The reply contains the zxid of the last applied transaction, because
    /// the request has no zxid of its own.
    Refuse(ErrorCode),
    /// Reply to the `sync` that has this body, when the leader has confirmed it.
    Sync(Box<[u8]>),
    /// Wait for a `sync` of the server itself, without a reply. Later requests then see the writes
    /// that the client has sent over an earlier connection.
    StrayWrites,
}

impl Started {
    /// Returns whether this opens or resumes the session of the connection.
    pub(crate) fn is_handshake(&self) -> bool {
        self.op == OpCode::CreateSession || matches!(self.work, Work::StrayWrites)
    }
}

impl Received {
    fn memory(&self) -> usize {
        size_of::<Self>() + self.bytes.len()
    }
}

impl RequestQueue {
    /// Returns the number of requests that have started.
    pub(crate) fn started_count(&self) -> usize {
        self.started.len()
    }

    /// Returns the number of requests in the inbox.
    pub(crate) fn inbox_count(&self) -> usize {
        self.inbox.len()
    }

    /// Returns whether the server must stop reading the connection until requests have started.
    pub(crate) fn is_inbox_full(&self) -> bool {
        self.inbox_len >= INBOX_LEN_MAX
    }

    /// Returns the expected length of the replies to all started requests, in bytes.
    pub(crate) fn reserved(&self) -> usize {
        self.reserved
    }

    /// Returns a length that no started write exceeds, in bytes.
    pub(crate) fn longest_write(&self) -> usize {
        self.longest_write
    }

    /// Returns the length of each request, in bytes.
    pub(crate) fn lens(&self) -> impl Iterator<Item = usize> {
        let inbox = self.inbox.iter().map(|received| received.bytes.len());
        self.started.iter().map(|started| started.len).chain(inbox)
    }

    /// Returns whether writes of the session may still be in progress.
    pub(crate) fn has_writes(&self) -> bool {
        self.started.iter().any(|started| matches!(started.work, Work::Commit | Work::StrayWrites))
    }

    /// Adds a request that cannot start yet.
    pub(super) fn push_received(&mut self, received: Received) {
        self.inbox_len += received.memory();
        self.inbox.push_back(received);
    }

    /// Returns the oldest request that has not started.
    pub(super) fn first_received(&self) -> Option<&Received> {
        self.inbox.front()
    }

    /// Removes the oldest request that has not started.
    pub(super) fn pop_received(&mut self) -> Option<Received> {
        let first = self.inbox.pop_front()?;
        self.inbox_len -= first.memory();
        // An inbox is rarely needed, so free its memory.
        if self.inbox.is_empty() {
            self.inbox = VecDeque::new();
        }
        Some(first)
    }

    /// Adds a request that has started.
    pub(super) fn push_started(&mut self, started: Started) {
        self.reserved += started.reserved;
        if matches!(started.work, Work::Commit) {
            self.longest_write = self.longest_write.max(started.len);
        }
        self.started.push_back(started);
    }

    /// Returns the oldest request that has started.
    pub(super) fn first_started(&self) -> Option<&Started> {
        self.started.front()
    }

    /// Returns the oldest request that waits for its transaction.
    pub(crate) fn first_write(&self) -> Option<&Started> {
        self.started.iter().find(|started| matches!(started.work, Work::Commit))
    }

    /// Returns whether the oldest started request waits for nothing any more. `applied` is the last
    /// transaction that the server has applied.
    pub(super) fn is_first_ready(&self, applied: Zxid) -> bool {
        self.started.front().is_some_and(|first| match first.work {
            Work::Commit => false,
            Work::Read(_) | Work::Refuse(_) => first.after <= applied,
            Work::Sync(_) | Work::StrayWrites => self.syncs_confirmed > self.syncs_answered,
        })
    }

    /// Removes the oldest request that has started.
    pub(super) fn pop_started(&mut self) -> Option<Started> {
        let first = self.started.pop_front()?;
        self.reserved -= first.reserved;
        self.syncs_answered += u64::from(matches!(first.work, Work::Sync(_) | Work::StrayWrites));

        if self.started.is_empty() {
            self.longest_write = 0;
            // Many connections never write, and need no queue after their handshake.
            if first.is_handshake() || self.started.capacity() > CAPACITY_KEPT {
                self.started = VecDeque::new();
            }
        }
        Some(first)
    }

    /// Records that the leader has confirmed the next `sync` of this connection.
    pub(super) fn confirm_sync(&mut self) {
        self.syncs_confirmed += 1;
    }
}
