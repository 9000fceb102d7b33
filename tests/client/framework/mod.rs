//! Methods that consist of several requests: paths, trees, proven writes and updates.

mod copies;
mod interference;
mod large_copies;
mod paths;
mod proven;
mod sweeper;
mod transact;
mod tree;
mod unknown_keys;
mod unproven;
