//! The example of a long-lived service, with a cluster whose servers are replaced.

use znode_testing::{Role, TestingCluster};
use znode_tests::support::service::{Service, service_is_gone, service_works};

use super::{connect_to, soon};

#[tokio::test]
async fn example_service_continues_while_all_servers_are_replaced() {
    let mut cluster = soon(TestingCluster::start(3)).await.unwrap();
    let program = env!("CARGO_BIN_EXE_service-under-test");
    let service = Service::start(program, &cluster.connect_string());
    service_works(&connect_to(&cluster, 1).await).await;

    for _ in 0..3 {
        soon(cluster.join(Role::Participant)).await.unwrap();
    }
    service_works(&connect_to(&cluster, 4).await).await;
    for first in 1..=3 {
        soon(cluster.remove(first)).await.unwrap();
    }
    let client = connect_to(&cluster, 4).await;
    let last = service_works(&client).await;
    for first in 1..=3 {
        soon(cluster.stop(first)).await;
    }

    // The next session of the service begins when none of its first servers exists any more.
    service.signal("-STOP");
    assert!(soon(cluster.expire(last)).await);
    service_is_gone(&client).await;
    service.signal("-CONT");
    assert_ne!(service_works(&client).await, last);
    assert!(service.end().await.success());
    service_is_gone(&client).await;
}
