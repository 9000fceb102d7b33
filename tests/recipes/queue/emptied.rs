//! A `SimpleQueue` that was empty for a while does not use the names of its items again. The clock
//! is paused, so the tests run only on our server.

use std::time::Duration;

use tokio::time::sleep;
use znode::{CreateMode, Parents, Version};
use znode_recipes::SimpleQueue;
use znode_testing::{ClusterSpec, InstanceSpec, TestingCluster, TestingServer};

const JOBS: &str = "/queues/jobs";
const CONTAINER_CHECKS: Duration = Duration::from_millis(500);

fn spec() -> InstanceSpec {
    InstanceSpec::new().like_apache().container_checks(CONTAINER_CHECKS)
}

async fn until_containers_are_deleted() {
    sleep(4 * CONTAINER_CHECKS).await; // virtual: the clock is paused
}

#[tokio::test(start_paused = true)]
async fn worker_at_a_lagging_server_does_not_remove_a_new_item_in_place_of_an_old_one() {
    let cluster =
        TestingCluster::start_with(ClusterSpec::new(3).each(spec()).sync_limit(5)).await.unwrap();
    let leader = cluster.leader().await;
    let follower = leader % 3 + 1;
    let open = async |id| SimpleQueue::new(&cluster.server(id).connect().await.unwrap(), JOBS);
    let (current, lagging) = (open(leader).await, open(follower).await);
    current.put("old").await.unwrap();
    cluster.await_converged().await;

    cluster.partition_one_way(&[leader], &[follower]);
    assert_eq!(current.take().await.unwrap(), b"old");
    until_containers_are_deleted().await;
    current.put("new").await.unwrap();
    let (taken, ()) = tokio::join!(lagging.take(), async {
        sleep(CONTAINER_CHECKS).await; // virtual: the clock is paused
        cluster.heal();
    });
    assert_eq!(String::from_utf8(taken.unwrap()).unwrap(), "new");
    assert_eq!(current.try_take().await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn container_of_another_library_is_replaced_by_the_only_node_that_stays() {
    let server = TestingServer::start_with(spec()).await.unwrap();
    let client = server.connect().await.unwrap();
    let (item, mode) = (format!("{JOBS}/qn-"), CreateMode::PersistentSequential);
    client.create_with_parents(&item, "theirs", mode, Parents::Container).await.unwrap();
    for expected in ["theirs", "ours"] {
        until_containers_are_deleted().await;
        let queue = SimpleQueue::new(&client, JOBS);
        if expected == "ours" {
            queue.put(expected).await.unwrap();
        }
        assert_eq!(queue.take().await.unwrap(), expected.as_bytes());
    }
    until_containers_are_deleted().await;
    assert_eq!(client.get_children("/queues").await.unwrap(), ["jobs"]);
    client.delete(JOBS, Version::ANY).await.unwrap();
}
