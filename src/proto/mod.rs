//! The records of ZooKeeper's client protocol, and their encoding.
//!
//! **Outside semver.** This module follows the wire format of Apache ZooKeeper 3.9, and may change
//! with it in any version. It is public because the server in `znode-testing` reads and writes the
//! same records.
//!
//! | file | content |
//! |---|---|
//! | [`jute`] | the encoding itself: integers, buffers, strings, vectors, the `record!` macro |
//! | [`ids`] | [`Zxid`], [`SessionId`], [`Xid`], [`Version`] |
//! | [`op_code`], [`error_code`] | the numbers of operations and of errors |
//! | [`header`], [`connect`] | the headers of requests and replies, and the handshake |
//! | [`stat`], [`acl`] | the metadata of a node and its ACL |
//! | [`requests`], [`replies`], [`multi`] | the body of each operation |
//! | `redacted` | how records with secrets are printed |
//! | [`watcher_event`] | notifications, and the numbers of event, watcher and state types |
//!
//! This module does not use sockets, sessions or time. A length from the network is compared with
//! the number of received bytes before memory is allocated.

#[macro_use]
pub mod jute;

pub mod acl;
pub mod connect;
pub mod error_code;
pub mod header;
pub mod ids;
pub mod multi;
pub mod op_code;
mod redacted;
pub mod replies;
pub mod requests;
pub mod stat;
pub mod watcher_event;
#[cfg(feature = "serde")]
mod zxid_serde;

pub use acl::{AclRecord, IdRecord, Perms};
pub use connect::{ConnectRequest, ConnectResponse};
pub use error_code::ErrorCode;
pub use header::{MultiHeader, ReplyHeader, RequestHeader};
pub use ids::{InvalidZxid, SessionId, Version, Xid, Zxid};
pub use jute::{Decode, DecodeError, Decoder, Encode, JutePut, Packed};
pub use op_code::OpCode;
pub use stat::Stat;
pub use watcher_event::{EventType, KeeperState, WatcherEvent, WatcherType};

/// The maximum length of a message that either side accepts by default, in bytes. It is the default
/// of `jute.maxbuffer`.
///
/// Apache's default is `0xfffff`, one byte less than a mebibyte. A message of exactly this length
/// is accepted; after a longer one the connection is closed.
pub const FRAME_LEN_MAX: usize = 0xf_ffff;
