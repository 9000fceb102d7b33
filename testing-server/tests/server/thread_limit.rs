//! The program in a container that allows fewer threads than the machine has cores.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use znode::{Client, CreateMode};
use znode_tests::support::{soon, with_thread_limit};

use crate::Dir;

#[tokio::test]
async fn server_starts_or_names_the_reason_at_each_limit_of_threads() {
    let mut serving = Vec::new();
    for threads in [0, 1, 2, 3, 6, 12] {
        let dir = Dir::new();
        let limited = with_thread_limit(env!("CARGO_BIN_EXE_znode-server"), threads);
        let mut command = Command::from(limited);
        command.arg(dir.config("")).env("TOKIO_WORKER_THREADS", "16").kill_on_drop(true);
        let mut server = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();

        let mut printed = BufReader::new(server.stdout.take().unwrap()).lines();
        if let Some(address) = soon(printed.next_line()).await.unwrap() {
            let client = soon(Client::connect(&address)).await.unwrap();
            soon(client.create("/a", "", CreateMode::Persistent)).await.unwrap();
            serving.push(threads);
        } else {
            let output = soon(server.wait_with_output()).await.unwrap();
            let errors = String::from_utf8_lossy(&output.stderr);
            let reason = errors.lines().last().unwrap_or_default();
            assert_eq!(output.status.code(), Some(1), "{threads}: {errors}");
            assert!(reason.contains("cannot start a thread"), "{threads}: {errors}");
        }
    }
    assert!(serving.ends_with(&[6, 12]), "{serving:?}");
}
