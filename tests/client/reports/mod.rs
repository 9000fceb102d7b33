//! What a client tells its user: advice, logs, stats and frames.

mod advice;
pub(crate) mod diagnosis;
mod stats;
mod tapped;
