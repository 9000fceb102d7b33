//! Pipelined requests, long queues, quotas and one use of each recipe, on an older server of Apache ZooKeeper.
//!
//! `tests/interop/older_servers.sh` starts the server, and names it in `ZNODE_TEST_CONNECT` and its
//! release in `ZK_VERSION`. Each test has a new session, which has to find out what the server
//! lacks. Where the server lacks an operation, the test checks the error.

mod long_queues;
mod pipelines;
mod quotas;
mod recipes;

use std::env;

use znode::{Client, CreateMode};
use znode_tests::support::soon;

fn variable(name: &str) -> String {
    env::var(name).expect("tests/interop/older_servers.sh runs this test")
}

/// Returns whether the server is of release 3.`minor` or later.
fn is_since(minor: u32) -> bool {
    variable("ZK_VERSION").split('.').nth(1).unwrap().parse::<u32>().unwrap() >= minor
}

/// Connects a client that has sent no request yet, and whose chroot is a new node.
async fn connect() -> Client {
    let address = variable("ZNODE_TEST_CONNECT");
    let first = soon(Client::connect(&address)).await.unwrap();
    let root = soon(first.create("/older-", "", CreateMode::PersistentSequential)).await.unwrap();
    soon(first.close()).await.unwrap();
    soon(Client::connect(&format!("{address}{}", root.path))).await.unwrap()
}
