//! Wire taps: they show every frame between the client and its servers, decoded, for debugging.

mod describe;
mod frame_decoder;
mod text;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::hosts::connect_string::HostPort;
use crate::proto::{ErrorCode, OpCode, Xid, Zxid};

pub(crate) use frame_decoder::FrameDecoder;
pub use text::TextTap;

/// Receives every frame of a session: each request, reply and event that the client and a server
/// exchange. See [`ConnectOptions::wire_tap`](crate::ConnectOptions::wire_tap).
///
/// The client waits until [`frame`](Self::frame) has returned, so this method must not block.
///
/// ```
/// use std::sync::atomic::{AtomicUsize, Ordering};
/// use znode::{ConnectOptions, Direction, TappedFrame, WireTap};
///
/// /// Counts what is sent.
/// #[derive(Default)]
/// struct Sent(AtomicUsize);
///
/// impl WireTap for Sent {
///     fn frame(&self, frame: &TappedFrame<'_>) {
///         if frame.direction == Direction::Sent {
///             self.0.fetch_add(frame.len, Ordering::Relaxed);
///         }
///     }
/// }
///
/// let options = ConnectOptions::new().wire_tap(Sent::default());
/// # let _ = options;
/// ```
pub trait WireTap: Send + Sync + 'static {
    /// Handles a frame that is about to be sent, or was received.
    fn frame(&self, frame: &TappedFrame<'_>);
}

impl<T: WireTap + ?Sized> WireTap for Arc<T> {
    fn frame(&self, frame: &TappedFrame<'_>) {
        (**self).frame(frame);
    }
}

/// The direction of a frame.
///
/// ```
/// use znode::Direction;
///
/// assert_eq!([Direction::Sent, Direction::Received].map(|way| way.to_string()), ["->", "<-"]);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Direction {
    /// From this client to the server.
    Sent,
    /// From the server to this client.
    Received,
}

/// The kind of a frame.
///
/// ```
/// use znode::TappedKind;
/// use znode::proto::{OpCode, Xid};
///
/// fn is_ping(kind: TappedKind) -> bool {
///     matches!(kind, TappedKind::Request { op: Some(OpCode::Ping), .. })
/// }
///
/// assert!(is_ping(TappedKind::Request { xid: Xid::PING, op: Some(OpCode::Ping) }));
/// assert!(!is_ping(TappedKind::Handshake));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TappedKind {
    /// The first frame in each direction of a connection. These two frames open or resume the
    /// session, and have no header.
    Handshake,
    /// A request.
    Request {
        /// The number of the request.
        xid: Xid,
        /// The operation, or `None` if its number is unknown.
        op: Option<OpCode>,
    },
    /// A reply.
    Reply {
        /// The number of the request.
        xid: Xid,
        /// The newest transaction that the server had applied.
        zxid: Zxid,
        /// `Ok`, or the error of the request.
        error: ErrorCode,
        /// The operation of the request, or `None` if no request has this number.
        op: Option<OpCode>,
    },
    /// A watch event, which the server sends without a request.
    Notification {
        /// The transaction that has caused the event, or -1 from servers that do not send it.
        zxid: Zxid,
    },
    /// A frame that cannot be decoded.
    Garbled,
}

/// A frame as a [`WireTap`] gets it. Passwords, identities and tokens are replaced by `***`.
///
/// ```
/// use znode::{TappedFrame, TappedKind, WireTap};
///
/// /// Prints what servers refuse.
/// struct Refusals;
///
/// impl WireTap for Refusals {
///     fn frame(&self, frame: &TappedFrame<'_>) {
///         match frame.kind {
///             TappedKind::Reply { error, .. } if error.code() != 0 => println!("{frame}"),
///             _ => {}
///         }
///     }
/// }
/// # let _ = Refusals;
/// ```
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct TappedFrame<'a> {
    /// The direction of the frame.
    pub direction: Direction,
    /// The time since the client was created.
    pub at: Duration,
    /// The server of the connection.
    pub server: &'a HostPort,
    /// The kind of the frame.
    pub kind: TappedKind,
    /// The record of the frame as readable text. It is empty if the frame has no record.
    pub record: &'a str,
    /// The number of bytes of the frame, without its length field.
    pub len: usize,
}

impl fmt::Display for Direction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sent => "->",
            Self::Received => "<-",
        })
    }
}

impl fmt::Display for TappedFrame<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { direction, at, server, kind, record, len } = self;
        write!(f, "{:>10.6} {direction} {server} ", at.as_secs_f64())?;

        match kind {
            TappedKind::Handshake => f.write_str("handshake")?,
            TappedKind::Request { xid, op } => write!(f, "#{} {}", xid.0, op_name(*op))?,
            TappedKind::Reply { xid, zxid, error, op } => {
                write!(f, "#{} {} {error:?} zxid={:#x}", xid.0, op_name(*op), zxid.0)?;
            }
            TappedKind::Notification { zxid } => write!(f, "event zxid={:#x}", zxid.0)?,
            TappedKind::Garbled => f.write_str("garbled")?,
        }

        write!(f, " ({len} bytes)")?;
        if !record.is_empty() {
            write!(f, " {record}")?;
        }
        Ok(())
    }
}

fn op_name(op: Option<OpCode>) -> String {
    op.map_or_else(|| "unknown".into(), |op| format!("{op:?}"))
}
