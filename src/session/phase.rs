//! The phases of a session's connection. Each phase contains only the data that is valid in it.

use std::collections::VecDeque;
use std::time::Duration;

use super::output::Ending;
use crate::hosts::connect_string::HostPort;
use crate::proto::{ReplyHeader, Xid};
use crate::sasl::SaslConversation;
use crate::types::moment::Moment;

#[derive(Debug)]
pub(super) enum Phase {
    Waiting(Waiting),
    Resolving(Resolving),
    /// The addresses of the server are known, and the SASL mechanism creates its first message.
    /// This may take longer than an attempt to connect.
    Preparing,
    Connecting(Connecting),
    Handshaking(Handshaking),
    Authenticating(Authenticating),
    Connected(Connected),
    Over(Ending),
}

/// The session waits before the next attempt to connect.
#[derive(Debug)]
pub(super) struct Waiting {
    /// The server to try next.
    pub(super) host: HostPort,
    /// The earliest time of the attempt.
    pub(super) until: Moment,
}

/// The session waits until one of its lookups has found the addresses of a server.
#[derive(Debug)]
pub(super) struct Resolving {
    /// When the session begins to look up the next server, too.
    pub(super) next_at: Moment,
}

/// The connection is being established.
#[derive(Debug)]
pub(super) struct Connecting {
    pub(super) began_at: Moment,
    /// When the session gives up this server and tries the next one.
    pub(super) deadline: Moment,
}

/// The connect request was sent, and the server has not confirmed the session yet.
#[derive(Debug)]
pub(super) struct Handshaking {
    /// When the session gives up this server and tries the next one.
    pub(super) deadline: Moment,
    /// When the connect request was sent. If the server confirms the session, the session lives at
    /// least for its timeout from this moment on.
    pub(super) sent_at: Moment,
}

/// A server has confirmed the session, and the client authenticates by SASL.
#[derive(Debug)]
pub(super) struct Authenticating {
    /// When the session gives up this server and tries the next one.
    pub(super) deadline: Moment,
    /// Whether the server was cut off from its quorum.
    pub(super) read_only: bool,
    /// The message that the server has to answer. `None` while the mechanism creates the next one.
    pub(super) asked: Option<PendingSasl>,
}

/// A SASL message that was sent and has no answer yet.
#[derive(Debug)]
pub(super) struct PendingSasl {
    /// The login, which decides what follows after the answer.
    pub(super) conversation: Box<dyn SaslConversation>,
    /// The number of the request that contained the message.
    pub(super) xid: Xid,
    /// When the message was sent.
    pub(super) sent_at: Moment,
}

/// The session is connected: a server has confirmed it on this connection.
#[derive(Debug)]
pub(super) struct Connected {
    /// When something was last sent. A ping must be sent a third of the session timeout later.
    pub(super) last_sent: Moment,
    /// When something last arrived. Two thirds of the session timeout later, the connection counts
    /// as dead.
    pub(super) last_received: Moment,
    /// When the server must have answered the ping that follows a pause of the process. The
    /// connection does not count as dead before. An urgent session also sets this time before it
    /// leaves a silent server. `START` if neither has happened.
    pub(super) answer_by: Moment,
    /// The request whose answer had begun to arrive, but was not complete, when bytes last arrived.
    pub(super) arriving: Option<Xid>,
    /// When the pings without an answer were sent. There may be several, while the answers to other
    /// requests take long.
    pub(super) pings: VecDeque<Moment>,
    /// Whether the server was cut off from its quorum.
    pub(super) read_only: bool,
    /// The refusals of a read-only server that have overtaken the answers to earlier requests.
    pub(super) early_refusals: VecDeque<ReplyHeader>,
    /// Whether the connection has broken, so that it is useless to send anything.
    pub(super) is_broken: bool,
    /// When the next server is probed, to find one that accepts writes or is nearer. `NEVER` while
    /// a probe is running, or if no server would be better.
    pub(super) search_at: Moment,
}

impl Connected {
    /// Returns when the connection counts as dead if nothing arrives until then. `silence_max` is
    /// how long the server may be silent.
    #[inline]
    pub(super) fn dead_at(&self, silence_max: Duration) -> Moment {
        (self.last_received + silence_max).max(self.answer_by)
    }

    /// Records that something has arrived. It does not count if the process has been stopped for
    /// longer than the session timeout: the bytes may have waited here, and do not show that the
    /// server is still there.
    #[inline]
    pub(super) fn note_received(&mut self, now: Moment, timeout: Duration) {
        if now < self.last_received + timeout {
            self.last_received = now;
        }
    }
}

/// The server to which a session moves although its connection works.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Destination {
    /// A server that was probed, and is better.
    Host(HostPort),
    /// The server that the host provider names next.
    Next,
}
