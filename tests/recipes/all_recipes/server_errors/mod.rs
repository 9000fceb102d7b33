//! Recipes whose requests a server refuses or throttles, and the permissions that they need.

mod harsh_servers;
mod permissions;
mod refusals;
mod refused_deletions;
mod throttled;
mod wrong_results;
