//! What a session tells its operator: logs, stats and metrics.

#[cfg(feature = "metrics")]
pub(super) mod meters;
pub(crate) mod metric;
pub(crate) mod observer;
pub(super) mod state_log;
pub(crate) mod stats;
pub(crate) mod warnings;
