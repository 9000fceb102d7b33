//! Black-box tests of the client. Each test starts its own `TestingServer`, or uses the server that
//! `ZNODE_TEST_CONNECT=host:port` names (Apache ZooKeeper).
//!
//! The files beside this one are helpers. A file whose tests run only on our server says so.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test and names its line")]

mod drop_everywhere;
mod fixture;
mod routes;
mod script;

mod framework;
mod reports;
mod requests;
mod sessions;
mod supervisor;
mod unusual;
mod watches;
