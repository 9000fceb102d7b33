//! Guards, which every lock and election returns: they report the state of the lock, protect
//! writes, and release the lock.
//!
//! # What a guard proves
//! After a split of the network, a [`Guard`] is lost [before the next holder can
//! begin](znode::manual::strict_locks#what-a-default-guard-promises). Still, the state
//! [`Held`](GuardState::Held) is no proof that the lock is held: for example, the process can be
//! paused right after the check. But three things are certain:
//!
//! - A write through [`Guard::client`] takes effect while the lock is held, or not at all.
//! - A resource that compares [fencing tokens](Guard::token) as part of each write can [reject
//!   former holders](znode::manual::locks#a-holder-can-lose-its-lock).
//! - No other client can get the lock before the [deadline](Guard::deadline) of the guard, unless a
//!   client deletes the lock's node. A [strict](LockOptions::strict) guard extends its deadline
//!   regularly, and is lost if the deadline passes. The [manual](znode::manual::strict_locks)
//!   says what deadlines require of the servers.
//!
//! # Types
//! - the guards: [`Guard`], and [`ReentrantGuard`] for a holder that acquires its lock again;
//! - for the state of the lock: [`GuardState`], [`GuardStates`], [`Lost`], [`LostReason`],
//!   [`Revoked`], [`Run`], [`UncleanDeath`];
//! - for the writes of a holder: [`GuardedClient`], [`GuardedReply`], [`Sequencer`],
//!   [`InvalidSequencer`].

mod claim;
mod deferred_writes;
mod guarded_client;
mod handle;
pub(crate) mod lock_order;
mod lost;
mod monitor;
pub(crate) mod options;
mod reentrant;
pub(crate) mod renewal;
mod run;
mod sequencer;
mod state;
pub(crate) mod tombstone;
pub(crate) mod validity;

pub(crate) use claim::ClaimMonitor;
pub use guarded_client::{GuardedClient, GuardedReply};
pub use handle::Guard;
pub(crate) use handle::{GuardParams, any_lost};
pub(crate) use lost::Asker;
pub use lost::{Lost, LostReason};
pub(crate) use monitor::REVOKE;
pub use monitor::Revoked;
pub(crate) use options::LockOptions;
pub use reentrant::ReentrantGuard;
pub use run::Run;
pub use sequencer::{InvalidSequencer, Sequencer};
pub(crate) use state::remaining;
pub use state::{GuardState, GuardStates};
pub use tombstone::UncleanDeath;
