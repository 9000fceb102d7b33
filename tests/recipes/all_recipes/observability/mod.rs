//! What recipes show to an operator: metrics, log lines and `Debug` output.

mod debug;
#[cfg(feature = "metrics")]
mod metrics;
mod recovery_log;
mod shutdown_log;
mod silent_ends;
