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
//    count is taken back if the application never gets the item (`claim`).
//
// These depend on what a client remembers, which is only in `backlog`:
//
// 5. A consumer without contenders gets the first item that can be taken. That includes items that
//    it has returned, and urgent items that were put before the call. Calls share the list or count
//    that shows this, if it was requested after they began.
// 6. Items that other consumers return get their old place with the next list: after two seconds,
//    or one millisecond for each node of a longer list.
// 7. Emptying a queue takes a number of requests that is linear in its length. So are the bytes,
//    apart from the lists of 6: up to a thousand names for each second of work.
// 8. A new item wakes only one of many idle workers: there is no thundering herd (`wait_queue`).
//
// A public handle contains a `PerSession`, which holds the queue's state for the current session.
// The handle chooses the session of a call, and that state does the work:
//
// | handle | state in one session |
// |---|---|
// | `Queue` (`handle`, `put`) | `SessionQueue` (`session_queue`, `put`, `claim`) |
// | `SimpleQueue` (`simple`) | `SessionSimpleQueue` (`session_simple`) |
// | `ShardedQueue` (`sharded`) | `SessionShards` (`session_shards`): a `SessionQueue` per shard |
//
// A *consumer* is a handle together with its clones. Other consumers of the same queue are its
// *contenders*. A *miss* is an attempt to take an item that another consumer has taken first.
//
// | directory | duty |
// |---|---|
// | `format` | the stored format: paths, item names, item data and Curator's batches |
// | `search` | searches for an item: `consumer` executes the steps that `backlog` decides on |
// | `take` | the calls that take an item, their timeouts, and the work of cancelled calls |
// | `acked` | `Queue`: puts items, claims them, and acknowledges or returns them |
// | `simple` | `SimpleQueue`: removes an item, and puts it back if the call is undone |
// | `sharded` | `ShardedQueue`: chooses a shard, adds one, and searches all of them |
// | `operator` | lists, fills and moves a queue of any kind, for the `znode` command |
//
// `Queue::take` calls `take::take`, and that `SessionQueue::search_and_claim`. Its requests are
// listed at `Consumer::search` and `SessionQueue::claim`.

mod acked;
mod deliveries;
mod format;
mod item;
pub(crate) mod operator;
mod search;
mod sharded;
mod simple;
mod stream;
mod take;

pub use acked::delivery::Delivery;
pub use acked::handle::Queue;
pub(crate) use acked::put_in::Put;
pub(crate) use acked::room::{Reservation, Room};
pub use item::Item;
pub use sharded::ShardedQueue;
pub use simple::SimpleQueue;
pub use stream::Deliveries;
