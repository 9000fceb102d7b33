//! What a service reports when it shuts down. These tests run on our server only.

use std::future::pending;
use std::sync::{Mutex, mpsc};

use futures::StreamExt;
use tokio::time::sleep;
use znode::{ConnectOptions, ShuffledRing, Supervisor, SupervisorEvent};
use znode_recipes::{Cache, LeaderLatch, Partitioner};
use znode_testing::TestingServer;
use znode_tests::support::{Capture, GUARD, soon};

#[tokio::test(start_paused = true)]
async fn log_claims_no_close_or_release_that_is_not_confirmed() {
    for is_confirmed in [true, false] {
        let server = TestingServer::start().await.unwrap();
        let client = server.connect().await.unwrap();
        let leadership = LeaderLatch::new(&client, "/latch").lead().await.unwrap();
        if !is_confirmed {
            server.stop().await;
        }

        let (capture, _recording) = Capture::up_to(tracing::Level::INFO.into());
        drop(leadership);
        assert_eq!(client.close().await.is_ok(), is_confirmed);

        let log = capture.text();
        assert_eq!(log.contains("session closed"), is_confirmed, "{log}");
        assert_eq!(log.contains("may stay until it expires"), !is_confirmed, "{log}");
        assert!(log.contains("no longer leads") && !log.contains("released"), "{log}");
    }
}

/// The end of a runtime fails the recipes' requests with the same kind of error as `detach` does.
#[tokio::test(start_paused = true)]
async fn recipes_do_not_warn_if_the_application_has_ended_their_session() {
    let server = TestingServer::start().await.unwrap();
    let options = ConnectOptions::new().connector(server.connector());
    let supervisor = Supervisor::connect(options, "zk").await.unwrap();
    let _cache = Cache::supervised_tree(&supervisor, "/parts").start().await.unwrap();
    let partitioner = Partitioner::supervised(&supervisor, "/parts", ["a"]).unwrap();
    let _share = partitioner.join("me").await.unwrap();

    let (capture, _recording) = Capture::up_to(tracing::Level::WARN.into());
    supervisor.client().detach().await.unwrap();
    sleep(GUARD).await; // virtual: the clock is paused

    let log = capture.text();
    assert!(!log.contains("cannot update the cache") && !log.contains("gets no parts"), "{log}");
}

/// One thread of the runtime drops the tasks, while the supervisor still runs on another one.
#[tokio::test]
async fn supervisor_does_not_blame_the_servers_for_the_end_of_its_runtime() {
    let server = TestingServer::start().await.unwrap();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();

    // The first session may begin at once, and the second when the runtime drops this task.
    let (permit, permits) = mpsc::channel();
    permit.send(()).unwrap();
    runtime.spawn(async move {
        let _permit = permit;
        pending::<()>().await;
    });
    let permits = Mutex::new(permits);
    let (attempt, mut attempts) = tokio::sync::mpsc::unbounded_channel();
    let options = ConnectOptions::new().host_provider(move |hosts, seed| {
        _ = attempt.send(());
        _ = permits.lock().unwrap().recv_timeout(GUARD);
        ShuffledRing::new(hosts, seed)
    });

    let address = server.connect_string();
    let connecting = runtime.spawn(async move { Supervisor::connect(options, &address).await });
    let supervisor = soon(connecting).await.unwrap().unwrap();
    let events = supervisor.events();
    assert!(server.expire(supervisor.client().session_id()).await);
    for _ in 0..2 {
        soon(attempts.recv()).await.unwrap();
    }
    runtime.shutdown_background();

    for event in soon(events.collect::<Vec<_>>()).await {
        assert!(!matches!(event, SupervisorEvent::Unreachable { .. }), "{event:?}");
    }
}
