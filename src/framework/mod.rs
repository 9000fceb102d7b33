//! Operations that consist of several basic ones from `ops`: on whole paths and subtrees, writes
//! whose outcome is checked after a lost reply, and streams of values. (Curator calls this layer
//! its framework.)
//!
//! A basic operation is one request, which is queued when the method is called. The operations in
//! this module consist of several requests, so they are lazy: nothing happens before the future is
//! polled, unless the documentation of the method says otherwise.
//!
//! | module | what it contains |
//! |---|---|
//! | `parents`, `delete_all`, `create_or_set` | missing parents, subtrees, writes to any node |
//! | `containers` | whether the server knows container nodes |
//! | `anchors` | data in the containers that were created as parents |
//! | `walk`, `tree` | subtrees as streams, and as values that are exported and imported |
//! | `sequence_counter` | the numbers of sequential nodes in a copy |
//! | `proven`, `protected`, `witness` | writes whose outcome is found out after a lost reply |
//! | `after_sync` | the reads that show whether such a write was executed |
//! | `late` | whether a write without a reply can still be executed |
//! | `guaranteed` | deletions that a background task completes |
//! | `sweeper` | the task that deletes nodes after a refused deletion or a late write |
//! | `update`, `watch_data`, `typed` | updates, streams of values, and values of your own types |
//! | `transact` | transactions that are retried if other clients change what they have read |
//! | `turns` | the lines in which a session's updates and transactions wait after a conflict |
//! | `quota` | quotas, stored where ZooKeeper's own tools store them |
//! | `retry_idempotent` | idempotent requests that are retried until a server has replied |
//! | `pipeline` | many requests of one call, within the client's limits of requests |
//! | `retry`, `resends` | retry policies with backoff, and which failed writes are sent again |
//! | `guid` | unique names |

// The reference of `Client` lists its methods in the order of these modules.
mod watch_data;

mod update;

pub(crate) mod transact;

#[cfg(feature = "serde")]
mod typed;

pub(crate) mod parents;

pub(crate) mod create_or_set;

mod delete_all;

mod walk;

mod tree;

mod quota;

pub(crate) mod retry_idempotent;

mod proven;

pub(crate) mod witness;

mod guaranteed;

mod protected;

pub(crate) mod containers;

pub(crate) mod guid;

pub(crate) mod after_sync;
pub(crate) mod anchors;
mod failed_deletions;
pub(crate) mod late;
mod pipeline;
pub(crate) mod resends;
pub(crate) mod retry;
pub(crate) mod sequence_counter;
pub(crate) mod sweeper;
mod turns;

pub use create_or_set::Stored;
pub use parents::Parents;
pub use quota::{Quota, Usage};
pub use transact::TransactionContext;
pub use tree::{InvalidTree, Tree};
#[cfg(feature = "serde")]
pub use typed::{Typed, TypedWatched};
pub use walk::{TreeNode, Walk};
pub use watch_data::{NodeValue, Watched};

use crate::error::Error;
use crate::io::rt::budget::yield_on_error;
use crate::types::path;

/// Checks the path of the operation `op`, before its first request.
async fn validate_path(op: &'static str, path: &str) -> Result<(), Error> {
    let valid = yield_on_error(path::validate(path)).await;
    valid.map_err(|invalid| Error::invalid_path(op, invalid))
}
