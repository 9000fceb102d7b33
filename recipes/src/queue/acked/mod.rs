//! `Queue`, whose items are claimed and acknowledged. The shards of a `ShardedQueue` are such queues.

pub(super) mod claim;
pub(super) mod delivery;
pub(super) mod handle;
pub(super) mod put;
pub(super) mod put_in;
pub(super) mod room;
pub(super) mod session_queue;
