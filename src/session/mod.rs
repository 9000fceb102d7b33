//! The session of a client as a state machine without I/O: it decides what to send, when to give up
//! a server, and which callers and watchers to notify.
//!
//! **Outside semver.** The module is public for simulations, which connect the session to a network
//! of their own.
//!
//! [`Session::step`] takes the time and one [`Input`], and appends the resulting actions to an
//! [`Outbox`], in order. [`Session::next_deadline`] says when the session needs an [`Input::Tick`].
//! The task of the session, in `io/send_task.rs`, passes the inputs and executes the actions.
//!
//! | file | content |
//! |---|---|
//! | [`input`], [`output`] | the inputs and the outputs |
//! | `phase` | the phase of the connection: waiting, connecting, handshaking, authenticating, … |
//! | `machine`, `connection`, `frames` | the state machine: requests, connections, time, answers |
//! | `pacing` | when the client connects, how long an attempt lasts, and whether it may probe |
//! | `resolving` | lookups of servers, several at once if one takes long |
//! | `postponed` | servers that have not answered, and are tried after all others |
//! | `handshake` | the connect request, and the check of the server's answer |
//! | `outgoing`, `pending` | queued requests, and requests that were sent and have no answer yet |
//! | `auth` | identities, which are sent again on every connection |
//! | `fallback`, `older_multi` | operations that a server does not support, and their older forms |
//! | `overtaking` | refusals that arrive before the answers to earlier requests |
//! | `cut_answers` | reads whose answers are too large to arrive |
//! | `sasl` | the SASL login before all requests, if it is configured |
//! | `watches`, `watched_path` | watches by watcher and by path |
//! | `replay` | restores all watches on a new connection |
//! | `shadowed_watches` | one-shot watches that a persistent watch at the same path replaces |
//! | `single_mode` | several modes of watches at one path, on servers that keep only one |
//! | `rebalance` | moves from a working server to a better one, without losing a request |
//! | `shutdown` | the last requests of a session whose task stops |
//! | `timers` | pings, read timeouts, and when a silent session counts as lost |
//! | `urgency` | leaves a silent server early, while the program has a strict guard |
//! | `inquiry` | leaves a silent server early, if it ignores a liveness probe while another server leads |
//! | `validity` | the time until which the leader certainly keeps the session |
//!
//! This module uses no clock, no socket, no `.await` and no unordered iteration. Its random
//! numbers come from seeds that it is given.

mod auth;
mod connection;
mod cut_replies;
mod fallback;
mod frames;
mod handshake;
pub mod input;
mod liveness;
mod machine;
mod older_multi;
mod outgoing;
pub mod output;
mod overtaking;
mod pacing;
mod pending;
mod phase;
mod postponed;
mod rebalance;
mod replay;
mod resolving;
mod ruled_out;
mod sasl;
mod shadowed_watches;
mod shutdown;
mod single_mode;
mod timers;
mod urgency;
mod validity;
mod watched_path;
pub mod watches;

pub use input::{Config, Input, Limits, Probed, Registration, Request, Want, WatchEffect};
pub use machine::Session;
pub use output::{
    Answer, Cause, Ending, Established, Failure, Figures, Notice, Outbox, Output, Unconfirmed,
};
pub(crate) use pacing::{History, Pacer};
pub use sasl::{Sasl, SaslResult, SaslWork};
pub(crate) use validity::report_delay;
pub use watches::WatcherId;

#[cfg(test)]
mod tests;
