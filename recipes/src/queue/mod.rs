//! Queues: each item goes to one worker.
//!
//! Start with [`Queue`]. A producer puts an [`Item`], exactly once even if replies are lost. A
//! worker takes it as a [`Delivery`], or reads the stream of [`Deliveries`]. If the worker does not
//! acknowledge the item, it is delivered again. The [manual](znode::manual::queues) has a whole
//! program.
//!
//! | recipe | purpose | compatible with |
//! |---|---|---|
//! | [`Queue`] | items that are delivered again after a failure | Curator's `DistributedQueue` |
//! | [`ShardedQueue`] | more items than one node can list | Curator's `QueueSharder` |
//! | [`SimpleQueue`] | items taken once | Curator's `SimpleDistributedQueue`; kazoo's `Queue` |

// The servers enforce these guarantees, whatever a client remembers:
//
// 1. An item is put once and removed once, although replies are lost (`put`, `delivery`).
// 2. One worker at a time has the claim to an item (`claim`).
// 3. No worker gets an item during its delay. A delay changes only under the claim, so the claim
//    either proves that there is none, or is followed by a read of the delay (`claim`).
// 4. An attempt is a delivery, or a claim whose session has ended. Each claim is counted, and the
//    count is taken back if the program never gets the item (`claim`).
//
// These depend on what a client remembers, which is only in `backlog`:
//
// 5. A consumer without rivals gets the first item that can be taken. That includes items that it
//    has returned, and urgent items that were put before the call. Calls share the list or count
//    that shows this, if it was requested after they began.
// 6. Items that other consumers return get their old place with the next list: after two seconds,
//    or one millisecond for each node of a longer list.
// 7. Emptying a queue takes a number of requests that is linear in its length. So are the bytes,
//    apart from the lists of 6: up to a thousand names for each second of work.
// 8. A new item wakes one of many waiting clients (`line`).

mod backlog;
mod claim;
mod consumer;
mod delays;
mod deliveries;
mod delivery;
mod growth;
mod item;
mod item_source;
mod wait_queue;
mod listing;
mod names;
mod handle;
mod paths;
mod payload;
mod put;
mod session_queue;
mod session_shards;
mod session_simple;
mod sharded;
mod shards;
mod simple;
mod stream;
mod shard_search;

pub use delivery::Delivery;
pub use item::Item;
pub use handle::Queue;
pub use sharded::ShardedQueue;
pub use simple::SimpleQueue;
pub use stream::Deliveries;
