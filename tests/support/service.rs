//! Runs the example of a long-lived service as a process, and checks its nodes.

use std::process::{ExitStatus, Stdio};

use tokio::process::{Child, Command};
use znode::{Client, SessionId};
use znode_recipes::Queue;

use super::soon;

const HOSTS: &str = "/billing/hosts";
const LEADER: &str = "/billing/leader";
const HOST: &str = "/billing/hosts/host-1";

/// The process. It is killed when this is dropped.
pub struct Service(Child);

impl Service {
    /// Starts the program as `host-1`.
    pub fn start(program: &str, connect_string: &str) -> Self {
        let child = Command::new(program)
            .arg("host-1")
            .env("ZNODE_CONNECT", connect_string)
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn();
        Self(child.unwrap())
    }

    /// Sends a signal, such as `-STOP`.
    pub fn signal(&self, name: &str) {
        super::send_signal(self.0.id().expect("the process is running"), name).unwrap();
    }

    /// Ends the process with `SIGTERM`, as an orchestrator does, and waits for it.
    pub async fn end(mut self) -> ExitStatus {
        self.signal("-TERM");
        soon(self.0.wait()).await.unwrap()
    }
}

/// Waits until a node has this number of children.
async fn children(client: &Client, path: &str, count: usize) {
    let mut children = client.watch_children(path);
    soon(async {
        loop {
            let now = children.recv().await.unwrap().unwrap();
            if now.map_or(0, |(names, _)| names.len()) == count {
                return;
            }
        }
    })
    .await;
}

/// Waits until the service is registered, is the leader, and has processed a queue item. Returns
/// its session id.
pub async fn service_works(client: &Client) -> SessionId {
    children(client, HOSTS, 1).await;
    children(client, LEADER, 1).await;
    let invoices = Queue::new(client, "/billing/invoices");
    soon(invoices.put("invoice")).await.unwrap();
    children(client, "/billing/invoices", 0).await;
    soon(client.exists(HOST)).await.unwrap().unwrap().ephemeral_owner
}

/// Waits until the service's ephemeral nodes are deleted.
pub async fn service_is_gone(client: &Client) {
    children(client, HOSTS, 0).await;
    children(client, LEADER, 0).await;
}
