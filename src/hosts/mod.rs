//! Decides to which server a client connects next, and how long the client waits before the
//! attempt.
//!
//! A [`HostProvider`] chooses from a list of servers. [`ShuffledRing`] is the default;
//! [`NearestFirst`] prefers some servers. The list itself comes from the connect string, from
//! [`Client::update_hosts`](crate::Client::update_hosts), or from a
//! [`HostListUpdater`](crate::HostListUpdater), which follows host names, a file, or the ensemble's
//! own configuration.

mod config;
pub(crate) mod connect_string;
mod nearest;
mod provider;
mod shuffled;

pub(crate) use config::client_addresses;
pub use nearest::NearestFirst;
pub use provider::{Attempt, HostProvider};
pub use shuffled::ShuffledRing;
