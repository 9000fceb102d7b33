//! What several or all recipes have in common.

mod auto_traits;
mod basics;
mod between_sessions;
mod compressed;
mod cuts;
mod debug;
mod existing_nodes;
#[cfg(feature = "metrics")]
mod figures;
mod harsh_servers;
mod kept_handles;
mod large_transactions;
mod late_requests;
mod leaving;
mod listings;
mod missing_chroot;
mod owned_nodes;
mod parked;
mod permissions;
mod recovery_log;
mod refusals;
mod refused_deletions;
mod restored;
mod rollover;
mod service;
mod started;
mod supervised;
mod throttled;
mod views;
mod without_containers;
