//! How a session starts, chooses its servers, survives a lost connection, and ends.

mod close;
mod config;
mod connect;
mod expiry;
mod hosts;
mod identities;
mod outcome;
pub(crate) mod paused;
mod reconnect;
mod replaced;
mod server_lists;
mod slow_link;
mod slow_names;
