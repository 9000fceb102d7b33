//! Tests that need other software. `cargo test` reports them as ignored. The scripts in this folder
//! install that software, and `.ci/run` and `.ci/long` run each module with what it needs.
//!
//! | module | contents |
//! |---|---|
//! | `compatible_locks` | our locks and elections, together with Curator's and kazoo's |
//! | `compatible_recipes` | all other recipes, also together with the last release |
//! | `data_files` | the files of our server are loaded by Apache's, and back |
//! | `differential` | the same requests to Apache's server and to ours |
//! | `large_sessions` | Apache's servers survive sessions with very many nodes |
//! | `newer_server` | what only Apache ZooKeeper 3.10 makes possible |
//! | `older_servers` | pipelines and recipes on Apache ZooKeeper 3.4 to 3.8 |
//! | `rust_clients` | our locks and elections, together with those of other Rust clients |
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test and names its line")]

mod compatible_locks;
mod compatible_recipes;
mod data_files;
mod differential;
mod large_sessions;
mod newer_server;
mod older_servers;
mod rust_clients;
