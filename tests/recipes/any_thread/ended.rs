//! Handles whose background tasks end without them, with their runtime or their supervisor.

use futures::StreamExt;
use futures::executor::block_on;
use znode::{ConnectOptions, Supervisor};
use znode_recipes::{LeaderEvent, LeaderLatch, NodeState, PersistentNode};

use super::{on_plain_thread, runtime, start};
use crate::fixture::LOCK;

#[test]
fn candidacies_and_nodes_report_the_end_of_their_runtime() {
    on_plain_thread(|| {
        let (server, runtime) = (start(), runtime());
        let client = runtime.block_on(server.connect()).unwrap();
        let latch = LeaderLatch::new(&client, LOCK);
        let (leader, node) = runtime.block_on(async {
            let leader = latch.join();
            leader.until_leader().await.unwrap();
            let node = PersistentNode::ephemeral(&client, "/node", "").unwrap();
            node.until_created().await.unwrap();
            (leader, node)
        });
        let waiting = latch.join();
        let events = waiting.events();
        drop(runtime);

        let events: Vec<_> = block_on(events.collect());
        assert!(matches!(events.last(), Some(LeaderEvent::Failed(_))), "{events:?}");
        for candidacy in [leader, waiting, latch.join()] {
            assert!(block_on(candidacy.until_leader()).is_err());
        }
        assert!(matches!(node.state(), NodeState::Failed(_)));
        assert!(matches!(block_on(node.states().recv()), Some(NodeState::Failed(_))));
        assert!(block_on(node.until_created()).is_err());
    });
}

#[test]
fn candidacy_of_a_closed_supervisor_announces_no_retry() {
    on_plain_thread(|| {
        let server = start();
        block_on(server.stop());
        let supervisor =
            Supervisor::start(ConnectOptions::new(), &server.connect_string()).unwrap();
        let candidacy = LeaderLatch::supervised(&supervisor, LOCK).join();
        let events = candidacy.events();
        block_on(supervisor.close()).unwrap();
        let events: Vec<_> = block_on(events.collect());
        assert!(matches!(events[..], [LeaderEvent::Failed(_)]), "{events:?}");
    });
}
