//! The stages through which a request passes, in order.
//!
//! | module | what it does |
//! |---|---|
//! | [`intake`] | reads a frame, and starts its request |
//! | [`throttle`] | holds requests back while too many are in progress |
//! | [`order`], [`queue`] | decide when the requests of a connection start and are answered |
//! | [`authenticate`] | determines the identities of the client |
//! | [`connection_throttle`] | limits how fast sessions are opened and resumed |
//! | [`handshake`] | opens or resumes the session of a connection |
//! | [`local`] | manages sessions that only this server knows |
//! | [`close`] | closes sessions and deletes their ephemeral nodes |
//! | [`write`](mod@write) | decodes a write, or forwards it to the leader |
//! | [`prepare`] | checks a write and prepares its changes |
//! | [`txn`] | defines the prepared transaction |
//! | [`sequence`] | assigns the zxid and requests the write to the disk |
//! | [`outstanding`] | stores the future state of nodes until the transaction is applied |
//! | [`apply`] | applies the transaction to the tree and notifies watchers |
//! | [`apply_prepared`] | applies this server's own transactions and replies to the client |
//! | [`apply_logged`] | applies transactions from the leader |
//! | [`read`], [`watching`] | reply to requests that change no node |
//! | [`reconfig`] | prepares changes of the ensemble's configuration |
//! | [`reaper`] | deletes empty containers, and nodes whose time to live has passed |
//!
//! In an ensemble, [`zab`](crate::ensemble::zab) lies between `sequence` and `apply`.

pub(crate) mod apply;
mod apply_logged;
mod apply_prepared;
mod authenticate;
mod close;
pub(crate) mod connection_throttle;
mod handshake;
mod intake;
pub(crate) mod local;
pub(crate) mod order;
pub(crate) mod outstanding;
pub(crate) mod prepare;
pub(crate) mod queue;
pub(crate) mod read;
pub(crate) mod reaper;
mod reconfig;
pub(crate) mod sequence;
pub(crate) mod throttle;
pub(crate) mod txn;
mod watching;
mod write;
