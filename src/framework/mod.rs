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
//! | `walk`, `tree` | subtrees as streams, and as values that are exported and imported |
//! | `sequence_counter` | the numbers of sequential nodes in a copy |
//! | `proven`, `protected`, `witness` | writes whose outcome is found out after a lost reply |
//! | `guaranteed` | deletions that a background task completes |
//! | `update`, `watch_data`, `typed` | updates, streams of values, and values of your own types |
//! | `transact` | transactions that are repeated if other clients change what they have read |
//! | `quota` | quotas, stored where ZooKeeper's own tools store them |
//! | `retry_idempotent` | requests that are repeated until a server has answered |
//! | `guid` | unique names |

mod containers;
mod create_or_set;
mod delete_all;
mod guaranteed;
mod guid;
mod parents;
mod protected;
mod proven;
mod quota;
pub(crate) mod retry;
mod retry_idempotent;
mod sequence_counter;
mod transact;
mod tree;
#[cfg(feature = "serde")]
mod typed;
mod update;
mod walk;
mod watch_data;
mod witness;

pub use create_or_set::Stored;
pub use parents::Parents;
pub use quota::{Quota, Usage};
pub use transact::TransactionContext;
pub use tree::{InvalidTree, Tree};
#[cfg(feature = "serde")]
pub use typed::{Typed, TypedWatched};
pub use walk::{TreeNode, Walk};
pub use watch_data::{NodeValue, Watched};
