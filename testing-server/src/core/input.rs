//! The inputs of the server's state machine.

use std::fmt;
use std::net::SocketAddr;

use znode::__private::proto::{SessionId, Zxid};

use crate::core::admin::Word;
use crate::ensemble::quorum::Sid;

/// The id of a connection, assigned by the I/O layer.
///
/// Slots are reused. The generation distinguishes a connection from the previous one in the same
/// slot, so that a reply that waited for the disk cannot reach the wrong client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ConnId {
    /// The index in the I/O layer's table of connections.
    pub(crate) slot: u32,
    /// The number of earlier connections in this slot.
    pub(crate) generation: u32,
}

impl fmt::Debug for ConnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}.{}", self.slot, self.generation)
    }
}

/// The purpose of a connection between two servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LinkKind {
    /// Leader election.
    Election,
    /// Communication between a leader and a learner.
    Quorum,
}

/// The epochs that a server stores on its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EpochKind {
    /// The highest epoch that the server has accepted from a leader: `acceptedEpoch`. The server
    /// never follows a leader of an earlier epoch.
    Accepted,
    /// The latest epoch whose complete initial history the server has: `currentEpoch`.
    Current,
}

/// The ensemble configurations that a server stores on its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConfigKind {
    /// The configuration that was committed last.
    Committed,
    /// The configuration that was proposed last. It may never be committed.
    Next,
}

/// An event that the server must process.
#[cfg_attr(not(feature = "__tls"), expect(dead_code, reason = "without TLS, nothing is secured"))]
#[derive(Debug, Clone, Copy)]
pub(crate) enum Input<'a> {
    /// A client has connected.
    Accepted {
        /// The id of the new connection.
        conn: ConnId,
        /// The address of the client.
        peer: SocketAddr,
    },
    /// A frame has arrived. The length prefix is removed.
    Frame {
        /// The connection.
        conn: ConnId,
        /// The complete frame.
        bytes: &'a [u8],
    },
    /// A client sends no more requests: it has closed its half of the connection, or has sent an
    /// invalid length. The server answers the requests that have arrived, and then closes.
    Ended {
        /// The connection.
        conn: ConnId,
    },
    /// The I/O layer has written bytes to a client. It must report this at the latest when the
    /// connection [is congested](super::outbox::Outbox::is_congested), or requests wait for ever.
    Written {
        /// The connection.
        conn: ConnId,
        /// The number of bytes that are still to be written.
        unsent: usize,
    },
    /// A four-letter word has arrived instead of a handshake.
    FourLetterWord {
        /// The connection.
        conn: ConnId,
        /// The word.
        word: Word,
        /// The sizes of the server's files. They are zero if the reply does not contain them.
        sizes: FileSizes,
    },
    /// A connection has begun a TLS handshake.
    TlsHandshakeStarted {
        /// The connection.
        conn: ConnId,
    },
    /// A connection has completed its TLS handshake.
    TlsHandshakeCompleted {
        /// The connection.
        conn: ConnId,
        /// The subject of the client's certificate, if the client has sent one. The issuer of the
        /// certificate is trusted.
        subject: Option<Result<&'a str, UndecodableSubject>>,
    },
    /// A TLS handshake has failed. A separate [`Closed`](Self::Closed) follows for the connection.
    TlsHandshakeFailed,
    /// A connection has closed. Connections that the server closed itself need not be reported.
    Closed {
        /// The connection.
        conn: ConnId,
    },
    /// Time has passed, and a deadline may have been reached.
    Tick,
    /// The disk contains this transaction and all earlier ones.
    Persisted(Zxid),
    /// A test requests that this session expires now.
    Expire(SessionId),
    /// The server restarts with its existing data. All connections have closed.
    Restart,
    /// The disk contains an epoch and all data that the server has written before the epoch.
    EpochSaved {
        /// The kind of epoch.
        kind: EpochKind,
        /// The epoch.
        epoch: u32,
    },
    /// Another server has connected.
    LinkAccepted {
        /// The id of the new connection.
        link: ConnId,
        /// The purpose of the connection.
        kind: LinkKind,
    },
    /// An attempt to connect to another server has succeeded or failed.
    LinkDialed {
        /// The purpose of the connection.
        kind: LinkKind,
        /// The other server.
        to: Sid,
        /// The id of the new connection; `None` if the attempt failed.
        link: Option<ConnId>,
    },
    /// An election message, or the greeting before the first one, has arrived. The length prefix is
    /// removed.
    LinkMessage {
        /// The connection.
        link: ConnId,
        /// The complete message.
        bytes: &'a [u8],
    },
    /// A packet from a leader or a learner has arrived.
    LinkPacket {
        /// The connection.
        link: ConnId,
        /// The complete message.
        bytes: &'a [u8],
    },
    /// A snapshot that an earlier packet announced has arrived.
    LinkSnapshot {
        /// The connection.
        link: ConnId,
        /// The complete snapshot, without its end mark.
        bytes: &'a [u8],
    },
    /// Data was sent or received on a connection, but no message is complete yet. It shows that the
    /// connection works during the transfer of a large snapshot.
    LinkBusy {
        /// The connection.
        link: ConnId,
    },
    /// A connection between servers has closed.
    LinkClosed {
        /// The connection.
        link: ConnId,
    },
}

/// The total sizes of a server's files, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct FileSizes {
    pub(crate) snapshots: u64,
    pub(crate) logs: u64,
}

/// The error for a certificate whose subject cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UndecodableSubject;
