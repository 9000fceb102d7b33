//! Locks: a mutex, a read-write lock, a semaphore, and several locks acquired together.
//!
//! Start with [`Mutex`]. Each lock returns a [guard](crate::guard), which reports when the lock is
//! lost. The manual explains [why that can happen](znode::manual::locks), and what to do about it.
//!
//! | recipe | who holds the lock | compatible with |
//! |---|---|---|
//! | [`Mutex`] | one client | Curator's `InterProcessMutex`; others by their [`Layout`] |
//! | [`ReadWriteLock`] | one writer, or readers | Curator's `InterProcessReadWriteLock`; kazoo's |
//! | [`Semaphore`] | as many clients as there are permits | Curator's `InterProcessSemaphoreV2` |
//! | [`MultiLock`] | one client, which holds several locks together | |
//!
//! With a [`ReentrantGuard`](crate::ReentrantGuard), a holder can acquire its lock again. Locks
//! fail with a [`LockError`](crate::LockError).
//!
//! The types that belong to them:
//!
//! - for all locks: [`LockOptions`], [`Layout`], [`Mode`];
//! - while a client waits: [`Waiting`], [`Progress`], [`Place`];
//! - for [`ReadWriteLock`]: [`ReadGuard`], [`WriteGuard`], [`Upgrade`];
//! - for [`Semaphore`]: [`Permits`];
//! - for [`MultiLock`]: [`MultiGuard`].

pub(crate) mod acquire;
mod exchange;
mod give_up;
mod leases;
mod limit;
mod line;
mod look;
mod multi_lock;
mod mutex;
mod participants;
mod permits;
mod place;
mod read_write;
mod read_write_guards;
mod semaphore;
mod view;
pub(crate) mod wait;
mod waiter;

pub use multi_lock::{MultiGuard, MultiLock};
pub use mutex::Mutex;
pub use permits::Permits;
pub use place::{Place, Progress, Waiting};
pub use read_write::ReadWriteLock;
pub use read_write_guards::{ReadGuard, Upgrade, WriteGuard};
pub use semaphore::Semaphore;

pub use crate::guard::options::LockOptions;
pub use crate::node::{Layout, Mode};
