//! The I/O layer: everything that waits, reads a clock, or uses sockets and files.
//!
//! | module | what it does |
//! |---|---|
//! | [`engine`] | the server under one lock, and its clock |
//! | [`output_buffers`] | bytes for a connection that another connection's task has produced |
//! | [`connection`] | one task for each connection: read, step, write |
//! | [`learner_snapshots`] | sends snapshots to learners piece by piece |
//! | [`protocols`] | splits what a connection has received into frames for the server core |
//! | [`listeners`] | the addresses at which the server listens, and their protocols |
//! | [`socket_options`] | the options of these sockets, and how they are closed |
//! | [`files`] | information about the server's files, for operators |
//! | [`text_files`] | decodes configuration files as editors save them |
//! | [`framing`] | splits received bytes into frames, without a socket |
//! | [`reply_delay`] | delays replies, for tests |
//! | [`acceptor`] | the task that accepts connections and runs the timers |
//! | [`owned_task`] | closes the sockets of a task as soon as its server is dropped |
//! | [`listener_move`] | moves the listener for clients to another address |
//! | [`listen_attempts`] | looks up hosts at which the server has to listen, until it can |
//! | [`known_addresses`] | the addresses of other servers, also while the name server is slow |
//! | [`descriptors`] | keeps file descriptors free for the server's own files |
//! | [`disk`] | files, for servers that keep their data |
//! | `admin_http` | HTTP for operators |
//! | [`memory`] | connections within the process |
//! | [`peers`] | connections between the servers of an ensemble |
//! | [`fault_injection`] | pauses and kills the server, loses replies, refuses connections |
//! | `recorder` | what a simulation records of its servers |
//! | [`wall_clock`] | the time of day |
//! | `tls` | encryption, and the certificates of clients and servers |
//!
//! Each connection has a task, which locks the server core and runs it directly. No request is
//! passed from one task to another. A batch of requests is read with one system call, executed
//! under one lock, and answered with one system call. Idle connections are not polled, even if
//! there are 10,000 of them. The lock is a standard mutex, which is held for microseconds and never
//! across an await. The alternative, a task that owns the core and receives requests through
//! channels, would cost two wake-ups for each request, which take longer than the request itself.

pub(crate) mod acceptor;
#[cfg(feature = "admin")]
pub(crate) mod admin_http;
mod connection;
mod descriptors;
pub(crate) mod disk;
pub(crate) mod engine;
mod fault_injection;
mod files;
pub(crate) mod framing;
mod known_addresses;
mod learner_snapshots;
mod listen_attempts;
mod listener_move;
pub(crate) mod listeners;
pub(crate) mod memory;
mod output_buffers;
pub(crate) mod owned_task;
pub(crate) mod peers;
mod protocols;
#[cfg(feature = "simulation")]
pub(crate) mod recorder;
pub(crate) mod reply_delay;
pub(crate) mod reserved_ports;
pub(crate) mod socket_options;
pub(crate) mod text_files;
#[cfg(feature = "__tls")]
#[cfg_attr(docsrs, doc(cfg(any(feature = "tls", feature = "tls-installed-provider"))))]
pub(crate) mod tls;
pub(crate) mod wall_clock;

#[cfg(test)]
mod connection_tests;
#[cfg(test)]
mod tests;
