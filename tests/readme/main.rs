//! The code of the READMEs and the tests that the manual shows, each in a module of its own, and
//! checks of the manual. Its other code is run by `tests/lib.rs`.

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test and names its line")]

mod barriers;
mod candidate;
#[cfg(unix)]
mod checklist;
mod cluster;
mod crash_loop;
mod daily_life;
mod deposits;
mod election;
mod explored;
mod explored_fix;
mod explored_service;
mod failing_parts;
mod finished_job;
mod former_holder;
mod guarded;
mod kazoo_members;
mod killed_server;
mod latch_events;
mod lock;
mod lock_under_faults;
mod lost_session;
mod naive_lock;
mod ordered_worker;
mod orders;
mod pages;
mod partition;
mod paused;
mod proxy;
mod real_database;
mod recovered_orders;
mod reports;
mod retried_deposit;
mod sequencer_receiver;
mod service_under_faults;
mod shards_under_faults;
mod unit_test;
