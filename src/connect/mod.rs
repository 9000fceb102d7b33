//! Where and how a client connects: its options, its list of servers, and the choice of the next
//! server.

pub(crate) mod config;
pub(crate) mod follow;
pub(crate) mod hooks;
pub(crate) mod options;
