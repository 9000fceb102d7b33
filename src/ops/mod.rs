//! The basic operations of a client, which send one request each. Each file has one family of them.

// The reference of `Client` lists its methods in the order of these modules.
mod session;

mod detach;

mod create;

mod data;

mod exists;

mod children;

mod delete;

mod sync;

mod multi;

pub(crate) mod multi_read;

mod watch;

mod default_watch;

mod acl;

mod auth;

mod ephemerals;

mod config;

mod child_names;
pub(crate) mod identities;
mod submit;

pub use auth::ClientInfo;
pub use child_names::ChildNames;
pub use children::{child_names, child_names_watched};
pub use config::Reconfig;
pub use create::Created;
pub use data::get_nullable_data;
pub use default_watch::DefaultWatch;
pub use multi::size::{check_transaction, op_len};
pub use multi::{Op, OpResult, as_sent_by, with_null_data};
pub use multi_read::{ReadOp, ReadResult};
pub use watch::AddWatchMode;
