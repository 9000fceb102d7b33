//! Helpers for several test suites: one of our servers, a connector whose connections a test
//! controls, and functions that wait without sleeping.

mod addresses;
mod apache;
mod batch;
mod capture;
mod controls;
mod crowd;
mod dates;
mod jobs;
mod link;
mod open_files;
pub mod pki;
mod ports;
mod raw;
#[cfg(feature = "metrics")]
mod recorded;
mod server;
pub mod service;
pub mod short_programs;
mod signals;
#[cfg(target_os = "linux")]
mod threads;
mod transaction_log;
mod waiting;
mod wire;
mod witness;
mod wrong_results;

pub use addresses::{Addresses, Silent};
pub use apache::{Apache, ApacheEnsemble, zookeeper_script};
pub use batch::curator_batch;
pub use capture::{Capture, RecordedSpan};
pub use controls::{given_seed, scale, scaled, size};
pub use crowd::Crowd;
pub use dates::after_all_releases;
pub use jobs::{run_one_period, with_wall_clock};
pub use link::{connect_wired, disconnect, end_session, expire, readmit, reconnect, state_is};
pub use open_files::allow_many_open_files;
pub use ports::{reserved_address, reserved_port};
pub use raw::Raw;
#[cfg(feature = "metrics")]
pub use recorded::Recorded;
pub use server::Ours;
pub use signals::send_signal;
#[cfg(target_os = "linux")]
pub use threads::with_thread_limit;
pub use transaction_log::longest_transaction;
pub use waiting::{
    GUARD, Soon, Task, drop_at, if_free, ignore_stalls, in_time, is_pending, reach, soon, spawn,
};
pub use wire::{CutPoint, Handshake, Wire};
pub use witness::is_fence;
pub use wrong_results::WrongResults;
