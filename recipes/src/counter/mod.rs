//! Numbers and values that several clients change: counters, values with a stream of changes, and
//! unique ids.
//!
//! | recipe | purpose | compatible with |
//! |---|---|---|
//! | [`Counter`] | a shared [`Number`] | Curator's `DistributedAtomicLong`; kazoo's `Counter` |
//! | [`AtomicValue`] | a shared value | Curator's `DistributedAtomicValue` |
//! | [`CachedCounter`] | unique numbers, without a request for each | [`Counter`] |
//! | [`UniqueIds`] | unique numbers that grow with time | |
//!
//! [`Values`] is the stream of the changes of a [`Counter`] or an [`AtomicValue`].
//!
//! A change that succeeds is made exactly once, even if replies are lost. For this, the transaction
//! that makes the change also writes another node. After a lost reply, that node shows the client
//! whether the change was made.

// | file | duty |
// |---|---|
// | `cell` | the core of every handle: passes each change to the task, and waits for its result |
// | `calls` | the changes that wait, and which of them share a write |
// | `writer` | the task, which repeats reads and writes until a change is made |
// | `store` | one read, and one attempt to write |
// | `offer` | an addition that a transaction sends together with its other writes |
// | `turns`, `contention` | when the next attempt is made, while other clients write, too |
// | `blocks` | the numbers that `CachedCounter` and `UniqueIds` have reserved |

mod blocks;
mod cached;
mod calls;
mod cell;
mod contention;
mod format;
mod ids;
mod number;
mod offer;
mod store;
mod turns;
mod value;
mod values;
mod writer;

pub use cached::CachedCounter;
pub use format::Number;
pub use ids::UniqueIds;
pub use number::Counter;
pub(crate) use offer::{Addition, Offering};
pub use value::AtomicValue;
pub use values::Values;
