//! Tells whether a write without a reply can still be executed.
//!
//! After a lost reply, the client calls `sync` and looks for the effect of its write. Usually a
//! write that is missing then is never executed, because the session has moved to another
//! connection. But on Apache ZooKeeper a *server* owns a session, not a connection. A frozen server
//! can have the write in one socket, and a handshake that the client has given up in another. When
//! it continues, the handshake gives the session back to it, and it executes the write. An observer
//! master and its observers are one owner, so they do not even need the handshake.

use std::sync::atomic::Ordering::Acquire;

use crate::client::Client;

/// The moment before a write is sent.
#[derive(Debug, Clone, Copy, Default)]
pub struct SendMark {
    /// The time of the newest silence before the write, in nanoseconds of the session's clock.
    silent_at: u64,
}

impl SendMark {
    /// Marks the current moment. Call this before the write is queued.
    pub fn new(client: &Client) -> Self {
        Self { silent_at: client.shared().silent_at.load(Acquire) }
    }

    /// Returns whether a write that was sent after this mark, and has lost its reply, may be
    /// executed late. That is so if the client has given up a silent connection since, or if a
    /// handshake has had no reply for some time, whichever side has closed it. Call this after a
    /// server has replied again.
    pub fn may_be_late(self, client: &Client) -> bool {
        Self::new(client).silent_at > self.silent_at
    }
}
