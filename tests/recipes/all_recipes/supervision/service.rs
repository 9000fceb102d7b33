//! Runs the example of a long-lived service as a process, stops it until its session has expired,
//! and ends it.

use znode_tests::support::service::{Service, service_is_gone, service_works};

use crate::fixture::Fixture;

/// When the service ends, it leaves no node.
#[tokio::test]
async fn example_service_continues_in_a_new_session() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let service =
        Service::start(env!("CARGO_BIN_EXE_service-under-test"), &fixture.connect_string());
    let first = service_works(&client).await;

    service.signal("-STOP");
    fixture.expire(first).await;
    service_is_gone(&client).await;
    service.signal("-CONT");
    let second = service_works(&client).await;
    assert_ne!(first, second);

    assert!(service.end().await.success());
    service_is_gone(&client).await;
}
