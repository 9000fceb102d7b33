//! The headers of requests and replies, and of the operations in a transaction.

use super::error_code::ErrorCode;
use super::ids::{Xid, Zxid};

/// The maximum length of a message that either side accepts by default, in bytes. It is the default
/// of `jute.maxbuffer`.
///
/// Apache's default is `0xfffff`, one byte less than a mebibyte. A message of exactly this length
/// is accepted; after a longer one the connection is closed.
pub const FRAME_LEN_MAX: usize = 0xf_ffff;

__record! {
    /// The header of a request. The operation is a number, and not an [`OpCode`](super::OpCode),
    /// because a server also replies to requests with unknown operations.
    pub struct RequestHeader {
        /// The number of the request, which the reply repeats.
        pub xid: Xid,
        /// The code of the operation; see [`OpCode`](super::OpCode). Peers may also send unknown
        /// codes.
        pub op: i32,
    }
}

__record! {
    /// The header of a reply or of a notification.
    #[derive(Copy)]
    pub struct ReplyHeader {
        /// The number of the request to which this is the reply, or [`Xid::NOTIFICATION`].
        pub xid: Xid,
        /// The newest transaction that the server has applied; for a write, the transaction of that
        /// write.
        pub zxid: Zxid,
        /// [`ErrorCode::Ok`], or the reason why there is no result. After an error, a body may
        /// follow that has no meaning.
        pub error: ErrorCode,
    }
}

impl ReplyHeader {
    /// The number of bytes of a reply header.
    pub const LEN: usize = 16;
}

__record! {
    /// The header of each operation of a transaction, and of each result in the reply.
    pub struct MultiHeader {
        /// The code of the operation, or of the kind of result.
        pub op: i32,
        /// Whether this header ends the list.
        pub done: bool,
        /// The error in a result; always -1 in requests.
        pub error: i32,
    }
}

impl MultiHeader {
    /// The header that ends the list of operations in a request, and the list of results in a
    /// reply.
    pub const DONE: Self = Self { op: -1, done: true, error: -1 };
}
