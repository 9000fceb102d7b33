//! TLS, SASL, logs and metrics, tested from outside. The server is ours or, with
//! `ZNODE_TEST_APACHE=1`, Apache ZooKeeper, which is started for each test.
//!
//! | files | contents |
//! |---|---|
//! | `fixture` | a server with a secure port |
//! | `certificates` | which certificates client and server accept from each other |
//! | `client_log` | what is logged when a connection, a session or a lock is lost |
//! | `frozen_server` | clients that leave a frozen follower of Apache's ensemble |
//! | `handshakes` | what each new connection verifies; the authorities of the operating system |
//! | `java_client` | the certificates that Java's client accepts |
//! | `key_stores` | formats of certificates and keys for clients, and files that change |
//! | `paused_files` | files that a client reads while the clock is paused |
//! | `program_end` | locks of programs that end without closing their client |
//! | `readme` | a client as `docs/tls.md` shows it |
//! | `reload` | certificates that are replaced while the server runs |
//! | `sasl` | authentication by SASL, without sending the password |
//! | `secrets`, `traced` | secrets in logs and errors; requests in logs and metrics |
//! | `server_lists` | which lists of servers mean TLS, and which plain text |
//! | `server_names` | the name that a client sends in its handshake |
//! | `signatures` | peers that have a trusted certificate, but not its key |
//! | `silent_peers` | what a server logs about clients and other servers that do not answer |
//! | `spans` | the spans of operations and recipes |
//! | `stores` | formats of certificates and keys for servers, including Java's |
//! | `thread_limit` | clients in a process that can start no thread |
//! | `tls` | connections by TLS |
//! | `trust` | unusual certificates and trust stores |
//! | `x509` | authentication by client certificates |
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test and names its line")]

mod certificates;
mod client_log;
mod fixture;
mod frozen_server;
mod handshakes;
mod java_client;
mod key_stores;
mod paused_files;
mod program_end;
mod readme;
mod reload;
mod sasl;
mod secrets;
mod server_lists;
mod server_names;
mod signatures;
mod silent_peers;
mod spans;
mod stores;
#[cfg(target_os = "linux")]
mod thread_limit;
mod tls;
mod traced;
mod trust;
mod x509;
