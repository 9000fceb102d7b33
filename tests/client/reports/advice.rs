//! What errors and the log tell a program whose session has ended. These tests run on our server
//! only, on a paused clock.

use znode::{ConnectOptions, Supervisor};
use znode_recipes::{Counter, Mutex, Queue};
use znode_testing::TestingServer;
use znode_tests::support::{Capture, Wire, soon};

#[tokio::test(start_paused = true)]
async fn only_errors_of_a_supervisors_old_client_name_supervised_recipes() {
    let server = TestingServer::start().await.unwrap();
    let options = ConnectOptions::new().connector(server.connector());
    let supervisor = Supervisor::connect(options, &server.connect_string()).await.unwrap();
    let plain = server.connect().await.unwrap();
    for (client, is_supervised) in [(supervisor.client(), true), (plain, false)] {
        let (_, watcher) = client.exists_watched("/node").await.unwrap();
        server.expire(client.session_id()).await;
        for error in [
            watcher.await.unwrap_err().to_string(),
            client.exists("/").await.unwrap_err().to_string(),
            Mutex::new(&client, "/lock").lock().await.unwrap_err().to_string(),
            Queue::new(&client, "/queue").put("").await.unwrap_err().to_string(),
            Counter::<i64>::new(&client, "/counter").add(1).await.unwrap_err().to_string(),
        ] {
            assert_eq!(error.contains("made with `supervised`"), is_supervised, "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lock_that_is_lost_by_an_expiry_names_the_session() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let guard = Mutex::new(&client, "/lock").lock().await.unwrap();
    let lost = guard.lost();
    guard.renew().await.unwrap();
    server.expire(client.session_id()).await;
    let reason = lost.await.to_string();
    assert!(reason.contains("the session expired"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn supervisor_warns_of_clickhouse_keeper_once() {
    let (log, _capturing) = Capture::start();
    let server = TestingServer::start().await.unwrap();
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().connector(wire.clone());
    let supervisor = Supervisor::connect(options, &server.connect_string()).await.unwrap();
    assert!(!log.text().contains("ClickHouse Keeper"));
    wire.bind_sessions();
    for generation in 0..3 {
        server.expire(supervisor.client().session_id()).await;
        soon(supervisor.next_session(generation)).await.unwrap();
    }
    let text = log.text();
    let lines: Vec<_> = text.lines().filter(|line| line.contains("ClickHouse Keeper")).collect();
    assert!(matches!(lines[..], [line] if line.starts_with("WARN")), "{lines:?}");
}
