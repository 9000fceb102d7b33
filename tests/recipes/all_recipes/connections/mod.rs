//! Recipes whose connection breaks, or whose requests are executed late.

mod cuts;
mod late_requests;
mod outcomes;
