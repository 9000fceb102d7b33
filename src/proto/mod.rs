//! The numbers that the client protocol gives to operations and requests, as a
//! [`WireTap`](crate::WireTap) sees them.

// The rest of this module is private: the records of the protocol, and their encoding.
//
// | file | content |
// |---|---|
// | `jute` | the encoding itself: integers, buffers, strings, vectors, the `record!` macro |
// | `ids` | `Zxid`, `SessionId`, `Xid`, `Version` |
// | `op_code`, `error_code` | the numbers of operations and of errors |
// | `header`, `connect` | the headers of requests and replies, and the handshake |
// | `stat`, `acl` | the metadata of a node and its ACL |
// | `requests`, `replies`, `multi` | the body of each operation |
// | `redacted` | how records with secrets are printed |
// | `watcher_event` | notifications, and the numbers of event, watcher and state types |
//
// This module does not use sockets, sessions or time. A length from the network is compared with
// the number of received bytes before memory is allocated.

#[macro_use]
pub(crate) mod jute;

pub(crate) mod acl;
pub(crate) mod connect;
pub(crate) mod error_code;
pub(crate) mod header;
pub(crate) mod ids;
pub(crate) mod multi;
pub(crate) mod op_code;
mod redacted;
pub(crate) mod replies;
pub(crate) mod requests;
pub(crate) mod stat;
pub(crate) mod watcher_event;
#[cfg(feature = "serde")]
mod zxid_serde;

pub(crate) use acl::{AclRecord, IdRecord, Perms};
pub(crate) use connect::{ConnectRequest, ConnectResponse};
pub(crate) use error_code::ErrorCode;
pub(crate) use header::{FRAME_LEN_MAX, MultiHeader, ReplyHeader, RequestHeader};
pub use ids::Xid;
pub(crate) use ids::{SessionId, Version, Zxid};
pub(crate) use jute::{Decode, DecodeError, Decoder, Encode, JutePut};
pub use op_code::OpCode;
pub(crate) use stat::Stat;
pub(crate) use watcher_event::{EventType, WatcherEvent, WatcherType};
