//! Locks: a mutex, a read-write lock, a semaphore, and several locks acquired together.

pub(crate) mod acquire;
mod exchange;
mod ignored;
mod leases;
mod limit;
mod local_queue;
mod multi_lock;
mod mutex;
mod patience;
mod permits;
mod place;
mod read_write;
mod read_write_guards;
mod semaphore;
mod turn;
pub(crate) mod wait;

pub use multi_lock::{MultiGuard, MultiLock};
pub use mutex::Mutex;
pub use permits::Permits;
pub use place::{Place, Progress, Waiting};
pub use read_write::ReadWriteLock;
pub use read_write_guards::{ReadGuard, Upgrade, WriteGuard};
pub use semaphore::Semaphore;
