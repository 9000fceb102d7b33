//! Who gets a lock, and when: mutexes, read and write locks, semaphores, and several locks as one.

mod cancel;
mod chaos;
mod contenders;
mod deleted_waiter;
mod every_lock;
mod interference;
mod layout;
mod lock_delay;
mod long_queue;
mod lost_reply;
mod multi_lock;
mod mutex;
mod paused;
mod processes;
mod progress;
mod read_write;
#[cfg(target_os = "linux")]
mod restart;
mod semaphore;
mod timeout;
mod watches;
mod wrong_results;
