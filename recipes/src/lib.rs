//! Distributed locks, leader elections, queues and other recipes for Apache ZooKeeper, on top of
//! [`znode`]. Each lock returns a guard with a fencing token. Most recipes use the same nodes as
//! Apache Curator, so programs with either library can work together.
//!
//! The [manual](znode::manual) has pages on [locks and leaders](znode::manual::locks),
//! [queues](znode::manual::queues), [caches](znode::manual::watches#caches),
//! [other recipes](znode::manual::recipes) and [services](znode::manual::services).
//!
//! ```no_run
//! use znode::Client;
//! use znode_recipes::Mutex;
//! # async fn bill(token: znode::Zxid) -> std::io::Result<()> { Ok(()) }
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect("zk1:2181,zk2:2181").await?;
//! let guard = Mutex::new(&client, "/locks/invoice-run").lock().await?;
//! guard.run(bill(guard.token())).await??; // drops the work if the lock is lost
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # What all recipes guarantee
//! - Futures are lazy and `Send`: nothing happens before they are polled. Futures that acquire
//!   locks or leaderships are also `'static`; the others borrow their recipe. Dropping a future at
//!   any await leaves no node, watch or waiter behind, even if its request is still under way.
//! - A future that is not polled keeps at most what it has asked for: its lock, its permits or its
//!   item. As with tokio's types, it blocks nothing else.
//! - A handle from `new` works in one session, and one from `supervised` in all sessions of a
//!   supervisor. No write that may have happened is repeated in another session, and no node of
//!   another session is mistaken for a node of this client.
//! - The holder of a lock has a [`Guard`], with a fencing token, with writes that fail once the
//!   lock is lost, and with a report of the loss. Dropping the guard releases the lock.
//! - If a server refuses a request, the caller gets an error: a [`LockError`] from locks and
//!   elections, and a [`RecipeError`] with its [`RecipeErrorKind`] from the other recipes.
//! - Recipes work [on any thread and with any executor](znode#threads-and-executors).
//! - Each stream has a method `recv`, and implements `futures::Stream`.
//!
//! # Locks
//!
//! | recipe | who holds the lock | compatible with |
//! |---|---|---|
//! | [`Mutex`] | one client | Curator's `InterProcessMutex`; others by their [`Layout`] |
//! | [`ReadWriteLock`] | one writer, or readers | Curator's `InterProcessReadWriteLock`; kazoo's |
//! | [`Semaphore`] | as many clients as there are permits | Curator's `InterProcessSemaphoreV2` |
//! | [`MultiLock`] | one client, which holds several locks together | |
//! | [`ReentrantGuard`] | one client, which can acquire its lock again | |
//!
//! The types that belong to them:
//!
//! - for all locks: [`LockOptions`], [`Layout`], [`Mode`], [`LockError`], [`LockErrorKind`];
//! - while a client waits: [`Waiting`], [`Progress`], [`Place`];
//! - for [`Guard`]: [`GuardState`], [`GuardStates`], [`Lost`], [`LostReason`], [`Revoked`],
//!   [`Run`], [`UncleanDeath`];
//! - for the writes of a holder: [`GuardedClient`], [`GuardedReply`], [`Sequencer`],
//!   [`InvalidSequencer`];
//! - for [`ReadWriteLock`]: [`ReadGuard`], [`WriteGuard`], [`Upgrade`];
//! - for [`Semaphore`]: [`Permits`];
//! - for [`MultiLock`]: [`MultiGuard`].
//!
//! # Leader elections
//!
//! | recipe | purpose | compatible with |
//! |---|---|---|
//! | [`LeaderLatch`] | become the leader, or find out who leads | Curator's `LeaderLatch` |
//! | [`LeaderSelector`] | run some work on one leader at a time | Curator's `LeaderSelector` |
//! | [`HotStandby`] | continue the work of a leader that has crashed | [`LeaderSelector`] |
//! | [`ColdStandby`] | distribute many jobs over few workers | [`HotStandby`], for each job |
//!
//! A leadership is a [`Guard`], and its token is the epoch of the leader.
//!
//! The types that belong to them:
//!
//! - for all elections: [`Participant`], [`LeaderChanges`];
//! - for [`LeaderLatch`]: [`Candidacy`], [`CloseMode`], [`LeaderEvent`], [`LeaderEvents`];
//! - for [`LeaderSelector`]: [`Term`];
//! - for [`HotStandby`], [`ColdStandby`]: [`Shift`].
//!
//! # Shared data
//!
//! | recipe | purpose | compatible with |
//! |---|---|---|
//! | [`Counter`] | a shared number | Curator's `DistributedAtomicLong`; kazoo's `Counter` |
//! | [`AtomicValue`] | a shared value | Curator's `DistributedAtomicValue` |
//! | [`CachedCounter`] | unique numbers, without a request for each | [`Counter`] |
//! | [`Cache`] | copies in memory of a node, its children or a subtree | Curator's `CuratorCache` |
//! | [`Queue`] | items that are delivered again after a failure | Curator's `DistributedQueue` |
//! | [`ShardedQueue`] | more items than one node can list | Curator's `QueueSharder` |
//! | [`SimpleQueue`] | items taken once | Curator's `SimpleDistributedQueue`; kazoo's `Queue` |
//! | [`UniqueIds`] | unique numbers that grow with time | |
//! | [`Configuration`] | settings that one client publishes and many follow | |
//! | [`TwoPhaseCommit`] | changes that all participants apply, or none | ZooKeeper's recipe |
//!
//! With the feature `serde`, settings can have any type that serde can convert; see `Json<T>`.
//!
//! A change that succeeds is made exactly once, even if replies are lost. For this, the transaction
//! that makes the change also writes another node. After a lost reply, that node shows the client
//! whether the change was made.
//!
//! The types that belong to them:
//!
//! - for [`Counter`], [`AtomicValue`]: [`Number`], [`Values`];
//! - for [`Cache`]: [`CacheBuilder`], [`CachedNode`], [`CacheChange`], [`CacheChanges`],
//!   [`Current`];
//! - for [`Queue`], [`ShardedQueue`]: [`Item`], [`Delivery`], [`Deliveries`];
//! - for [`Configuration`]: [`Settings`], [`PublishedSettings`], [`Subscription`], [`Latest`],
//!   [`Rollout`];
//! - for [`TwoPhaseCommit`]: [`Proposal`], [`Transaction`], [`Ballot`], [`Ballots`], [`Vote`],
//!   [`Voted`], [`Decision`], [`Decided`], [`AbortReason`], [`TransactionRole`].
//!
//! # Waiting for other clients
//!
//! | recipe | purpose | compatible with |
//! |---|---|---|
//! | [`Barrier`] | a gate that a client opens | Curator's `DistributedBarrier`, kazoo's |
//! | [`DoubleBarrier`] | begin and end some work together | Curator's `DistributedDoubleBarrier` |
//! | [`CountdownLatch`] | wait until something has happened a number of times | [`Counter`] |
//!
//! A client that has entered a [`DoubleBarrier`] gets an [`Inside`].
//!
//! # Membership
//!
//! | recipe | purpose | compatible with |
//! |---|---|---|
//! | [`PersistentNode`] | a node that is created again if deleted | Curator's `PersistentNode` |
//! | [`TtlNode`] | a node that outlives its session for a time | Curator's `PersistentTtlNode` |
//! | [`Group`] | join a group, and list its members | Curator's `GroupMember`; kazoo's `Party` |
//! | [`Partitioner`] | divide parts among the members of a group | kazoo's `SetPartitioner` |
//! | `Discovery` | offer and find services; needs the feature `discovery` | Curator's |
//!
//! The types that belong to them:
//!
//! - for [`PersistentNode`], [`TtlNode`]: [`NodeState`], [`NodeStates`];
//! - for [`Group`]: [`Membership`], [`GroupChanges`];
//! - for [`Partitioner`]: [`Division`], [`Share`], [`Part`], [`ShareState`], [`ShareStates`],
//!   [`ShareEvent`], [`ShareEvents`];
//! - for `Discovery`: `ServiceInstance`, `ServiceType`, `UriSpec`, `UriPart`, `Registration`,
//!   `InstanceChanges`, `Provider`, `Strategy`.
//!
//! # What a guard proves
//! A guard in the state [`Held`](GuardState::Held) is no proof that the lock is still held: a
//! follower that was cut off can still answer pings after the leader has given the lock to another
//! client. But three things are certain:
//!
//! - A write through [`Guard::client`] takes effect while the lock is held, or not at all.
//! - A resource that compares [tokens](Guard::token), or verifies a [`Sequencer`], can reject
//!   requests from former holders.
//! - No other client can get the lock before the [deadline](Guard::deadline) of the guard, unless a
//!   client deletes the lock's node. A [strict](LockOptions::strict) guard extends its deadline
//!   regularly, and is lost if the deadline passes.
//!
//! # Former names
//! `Party` and `Release` are deprecated names of [`TransactionRole`] and [`PublishedSettings`].

// docs.rs builds with a nightly compiler, which can show the feature that an item needs.
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod barrier;
mod cache;
mod configuration;
mod counter;
#[cfg(feature = "discovery")]
mod discovery;
mod error;
mod guard;
mod leader;
mod lock;
mod member;
mod node;
mod partition;
mod queue;
mod support;
mod transaction;

pub use barrier::{Barrier, CountdownLatch, DoubleBarrier, Inside};
pub use cache::{Cache, CacheBuilder, CacheChange, CacheChanges, CachedNode, Current};
#[cfg(feature = "serde")]
pub use configuration::Json;
#[expect(deprecated, reason = "the former name still works")]
pub use configuration::Release;
pub use configuration::{
    Configuration, Latest, PublishedSettings, Rollout, Settings, Subscription,
};
pub use counter::{AtomicValue, CachedCounter, Counter, Number, UniqueIds, Values};
#[cfg(feature = "discovery")]
pub use discovery::{
    Discovery, InstanceChanges, Provider, Registration, ServiceInstance, ServiceType, Strategy,
    UriPart, UriSpec,
};
pub use error::{LockError, LockErrorKind, RecipeError, RecipeErrorKind};
pub use guard::{
    Guard, GuardState, GuardStates, GuardedClient, GuardedReply, InvalidSequencer, LockOptions,
    Lost, LostReason, ReentrantGuard, Revoked, Run, Sequencer, UncleanDeath,
};
pub use leader::{
    Candidacy, CloseMode, ColdStandby, HotStandby, LeaderChanges, LeaderEvent, LeaderEvents,
    LeaderLatch, LeaderSelector, Participant, Shift, Term,
};
pub use lock::{
    MultiGuard, MultiLock, Mutex, Permits, Place, Progress, ReadGuard, ReadWriteLock, Semaphore,
    Upgrade, Waiting, WriteGuard,
};
pub use member::{Group, GroupChanges, Membership, NodeState, NodeStates, PersistentNode, TtlNode};
#[doc(hidden)]
pub use node::sequence::inspect;
pub use node::{Layout, Mode};
pub use partition::{
    Division, Part, Partitioner, Share, ShareEvent, ShareEvents, ShareState, ShareStates,
};
pub use queue::{Deliveries, Delivery, Item, Queue, ShardedQueue, SimpleQueue};
// A type alias would get a warning from the compiler, but variants cannot be imported through it.
#[deprecated(since = "0.1.0", note = "use `TransactionRole`")]
#[doc(no_inline)]
pub use transaction::TransactionRole as Party;
pub use transaction::{
    AbortReason, Ballot, Ballots, Decided, Decision, Proposal, Transaction, TransactionRole,
    TwoPhaseCommit, Vote, Voted,
};
