//! Double barriers whose members are connected to different servers.

use futures::future::try_join;
use znode_recipes::DoubleBarrier;
use znode_tests::support::in_time;

use super::*;

#[tokio::test(start_paused = true)]
async fn member_on_a_lagging_server_waits_for_a_member_that_has_just_entered() {
    let cluster = TestingCluster::start(3).await.unwrap();
    let (leader, follower) = (cluster.leader().await, followers(&cluster, 3).await[0]);
    let mut barriers = Vec::new();
    for id in [follower, leader, leader] {
        barriers.push(DoubleBarrier::new(&connect_to(&cluster, id).await, "/steps", 2).unwrap());
    }
    let (lagging, second) = try_join(barriers[0].enter(), barriers[1].enter()).await.unwrap();

    cluster.slow_link(leader, follower, Duration::from_millis(100));
    let _third = barriers[2].enter().await.unwrap();
    drop(second);
    assert!(in_time(lagging.leave_within(Duration::from_secs(5))).await.unwrap().is_none());
}
