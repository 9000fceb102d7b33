//! Tests of the billing service on a real PostgreSQL, which `.ci/long postgres` starts.

mod conversion;
mod exploration;
mod process;
mod replica;
mod schedules;
mod simulation;
mod statements;
mod support;
