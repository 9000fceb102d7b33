//! The actions for both servers. They do not depend on any reply.

use std::fmt;

use znode::proto::OpCode;

/// A placeholder for the path of the node below which a stream runs. It is as long as that path.
pub(crate) const ROOT: &str = "/@stream-root@";

/// The number of connections of a stream.
pub(crate) const SLOTS: usize = 4;

/// An action on one connection.
#[derive(Debug, Clone)]
pub(crate) struct Action {
    /// The number of the connection. If it is closed, it is opened first, with a new session.
    pub(crate) slot: usize,
    pub(crate) kind: Kind,
}

#[derive(Debug, Clone)]
pub(crate) enum Kind {
    /// Requests that are sent in one write, and do not end the connection.
    Batch(Vec<Request>),
    /// Requests of which the last one ends the connection.
    Fatal(Vec<Request>),
    /// Many requests, also directly behind a connect request.
    Pipeline(Pipeline),
    /// A frame that is not a request, or bytes that are not a frame. They end the connection.
    Bytes(Vec<u8>),
    /// The client closes the connection, and its session continues.
    Cut,
    /// The connection is replaced by another one, with this handshake.
    Handshake(Handshake),
    /// An additional connection is opened, sends these bytes in place of a handshake, and is
    /// closed.
    OtherProtocol(Vec<u8>),
}

/// Requests that are sent without waiting for replies.
#[derive(Debug, Clone)]
pub(crate) struct Pipeline {
    /// If set, the connection is replaced, and the requests follow this handshake in the same
    /// write. They also follow the handshake of a connection that was closed.
    pub(crate) handshake: Option<Handshake>,
    pub(crate) requests: Vec<Request>,
    pub(crate) end: End,
}

/// What the last request of a pipeline does to the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// The connection stays open.
    Open,
    /// The request closes the session.
    Close,
    /// The server refuses the request, and closes the connection.
    Refusal,
}

/// One request.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) xid: i32,
    pub(crate) op: i32,
    /// The bytes after the header. They contain [`ROOT`] in place of the real path of the root.
    pub(crate) body: Vec<u8>,
    /// If set, the body begins with the last known zxid, minus this number.
    pub(crate) zxid_back: Option<i64>,
    /// A change of the encoded body.
    pub(crate) damage: Damage,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Damage {
    None,
    /// The body is cut to this length.
    Truncate(usize),
    /// One bit of the byte at this index is flipped, if that byte exists.
    Flip(usize, u8),
    /// A byte is added.
    Append(u8),
}

/// A handshake.
#[derive(Debug, Clone)]
pub(crate) struct Handshake {
    pub(crate) session: Resume,
    pub(crate) password: Password,
    pub(crate) timeout_ms: i32,
    /// This number is added to the last known zxid.
    pub(crate) zxid_ahead: i64,
    pub(crate) protocol_version: i32,
    pub(crate) read_only: Option<bool>,
    /// Whether the session is closed at once, because it would expire soon.
    pub(crate) short: bool,
}

/// The session that a handshake asks for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Resume {
    New,
    /// A session of this stream: its index is this number modulo the number of sessions. The
    /// session has ended, or is open on this or another connection.
    Known(usize),
    /// A session that has never existed.
    Unknown(i64),
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Password {
    Right,
    Wrong,
    Short,
    Null,
}

impl Kind {
    /// Returns the requests, and how many of the first ones can be removed without another end of
    /// the connection. At least one request must remain.
    pub(crate) fn removable(&mut self) -> Option<(&mut Vec<Request>, usize)> {
        let (requests, kept) = match self {
            Self::Batch(requests) => (requests, 0),
            Self::Fatal(requests) => (requests, 1),
            Self::Pipeline(Pipeline { requests, end, .. }) => {
                (requests, usize::from(*end != End::Open))
            }
            _ => return None,
        };
        let count = requests.len() - kept;
        Some((requests, count))
    }
}

impl Request {
    pub(crate) fn is(&self, op: OpCode) -> bool {
        self.op == op.code()
    }

    pub(crate) fn is_write(&self) -> bool {
        OpCode::try_from(self.op).is_ok_and(OpCode::changes_nodes)
    }

    /// Returns the whole frame, including its length.
    pub(crate) fn frame(&self, root: &str, seen: i64) -> Vec<u8> {
        let mut body = replaced(&self.body, root);
        if let Some(back) = self.zxid_back {
            body[..8].copy_from_slice(&(seen - back).to_be_bytes());
        }
        match self.damage {
            Damage::None => {}
            Damage::Truncate(len) => body.truncate(len),
            Damage::Flip(at, bit) => {
                if let Some(byte) = body.get_mut(at) {
                    *byte ^= 1 << (bit % 8);
                }
            }
            Damage::Append(byte) => body.push(byte),
        }
        let mut frame = Vec::with_capacity(12 + body.len());
        frame.extend_from_slice(&i32::try_from(body.len() + 8).unwrap().to_be_bytes());
        frame.extend_from_slice(&self.xid.to_be_bytes());
        frame.extend_from_slice(&self.op.to_be_bytes());
        frame.extend_from_slice(&body);
        frame
    }
}

/// Replaces the placeholder by the root of this run.
fn replaced(bytes: &[u8], root: &str) -> Vec<u8> {
    assert_eq!(root.len(), ROOT.len(), "the encoded lengths of the paths must stay valid");
    let mut bytes = bytes.to_vec();
    let mut at = 0;
    while at + ROOT.len() <= bytes.len() {
        if bytes[at..].starts_with(ROOT.as_bytes()) {
            bytes[at..at + ROOT.len()].copy_from_slice(root.as_bytes());
            at += ROOT.len();
        } else {
            at += 1;
        }
    }
    bytes
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let requests = match self {
            Self::Batch(requests) | Self::Fatal(requests) => requests,
            Self::Pipeline(Pipeline { handshake, requests, end }) => {
                write!(f, "{handshake:?} {end:?} ")?;
                requests
            }
            other => return write!(f, "{other:?}"),
        };
        for Request { xid, op, body, zxid_back, damage } in requests {
            let body = body.escape_ascii();
            write!(f, "[xid {xid} op {op} {body} {zxid_back:?} {damage:?}] ")?;
        }
        Ok(())
    }
}
