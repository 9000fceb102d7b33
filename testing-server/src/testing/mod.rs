//! Test API: servers, clusters and simulations, and the faults that tests can inject into them.

pub mod attribute;
pub(crate) mod cluster;
pub(crate) mod data_files;
pub(crate) mod fault_proxy;
mod inspection;
pub(crate) mod late_relay;
pub(crate) mod lost_reply;
pub(crate) mod server;
#[cfg(feature = "simulation")]
pub(crate) mod simulation;
pub(crate) mod views;
