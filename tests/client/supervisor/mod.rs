//! One handle across sessions.

mod started;
mod supervised;
mod supervised_refusals;
mod supervised_resumed;
