//! A write is late, and the servers refuse the client's search for its node. The client must go on
//! looking, because the node can still appear after the refusals have ended.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{FutureExt, join_all};
use tokio::time::{sleep, timeout};
use znode::proto::OpCode;
use znode::{Client, CreateMode, Parents, Supervisor};
use znode_tests::catalogue::{USES, Use, stride};
use znode_tests::support::Wire;

use super::{Addresses, CLEANUP_MAX, Ensemble, Relayed, has_no_ephemeral};

/// The time in which a client leaves a frozen server, and a refused call fails.
const FAILURE_MAX: Duration = Duration::from_secs(60);

/// A client whose wire can deny its searches.
struct Denied {
    run: Relayed,
    wire: Wire,
    supervisor: Supervisor,
}

impl Denied {
    async fn connect(ensemble: &Ensemble) -> Self {
        let wire = Wire::over(Arc::clone(&ensemble.connector));
        let wired = Ensemble { connector: Arc::new(wire.clone()), ..ensemble.clone() };
        let (mut run, supervisor) = wired.supervise(Addresses::Balancer).await;
        // The late requests pass no wire.
        run.servers = Arc::clone(&ensemble.connector);
        run.client.ensure_path("/a", Parents::Persistent).await.unwrap();
        Self { run, wire, supervisor }
    }

    /// Runs `call` while its write with this number is late. Returns `None` if it has fewer writes,
    /// and otherwise the nodes that stay if there is an ephemeral one among them.
    async fn leftovers(&self, write: usize, call: impl Future) -> Option<Vec<String>> {
        let Self { run, wire, .. } = self;
        run.relay.freeze_after(write);
        let deny = async {
            while !run.relay.has_frozen() {
                sleep(Duration::from_millis(100)).await; // virtual: the clock is paused
            }
            wire.deny(&[OpCode::Sync, OpCode::Exists]);
            sleep(FAILURE_MAX).await; // virtual: the clock is paused
        };
        let call = timeout(FAILURE_MAX / 2, call).map(drop);
        _ = tokio::join!(call, timeout(2 * FAILURE_MAX, deny));
        if !run.relay.has_frozen() {
            return None;
        }

        wire.deny(&[]);
        sleep(CLEANUP_MAX).await; // virtual: the client has looked for the node by then
        run.thaw().await;
        Some(run.wrong_nodes(CLEANUP_MAX, has_no_ephemeral).await.unwrap_or_default())
    }

    fn client(&self) -> &Client {
        &self.run.client
    }
}

/// Returns what a use leaves behind, with each of its writes late in turn.
async fn leftovers_of(ensemble: Ensemble, it: Use) -> Vec<String> {
    let mut wrong = Vec::new();
    for write in (0..).step_by(stride()) {
        let denied = Denied::connect(&ensemble).await;
        match denied.leftovers(write, it.run(denied.client(), "/a/b")).await {
            Some(nodes) if nodes.is_empty() => {}
            Some(nodes) => wrong.push(format!("{it}, write {write}: {nodes:?}")),
            None => break,
        }
    }
    wrong
}

#[tokio::test(start_paused = true)]
async fn late_node_of_each_recipe_is_swept() {
    let (ensemble, _cluster) = Ensemble::ours().await;
    // A cache creates no node, and its use expects that it can read.
    let uses = USES.iter().filter(|it| it.name != "cache").step_by(stride());
    let results = join_all(uses.map(|it| leftovers_of(ensemble.clone(), *it))).await;
    let wrong = results.concat();
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn late_protected_node_is_swept() {
    let (ensemble, _cluster) = Ensemble::ours().await;
    for mode in [CreateMode::Ephemeral, CreateMode::EphemeralSequential] {
        let denied = Denied::connect(&ensemble).await;
        let create = denied.client().create_protected("/a/b-", "", mode);
        assert_eq!(denied.leftovers(0, create).await, Some(vec![]), "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn late_node_of_a_supervisor_is_swept() {
    let (ensemble, _cluster) = Ensemble::ours().await;
    let denied = Denied::connect(&ensemble).await;
    let register = async {
        let _node = denied.supervisor.ephemeral("/a/b", "data").unwrap();
        sleep(Duration::from_secs(1)).await; // virtual: the create is sent by then
    };
    assert_eq!(denied.leftovers(0, register).await, Some(vec![]));
}
