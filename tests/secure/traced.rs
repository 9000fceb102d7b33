//! Logs and metrics of single requests.

use std::time::Duration;

use znode::{Client, ConnectOptions, CreateMode};
use znode_testing::TestingServer;

use crate::fixture::soon;
use znode_tests::support::{Capture, Recorded};

async fn some_requests(client: &Client) {
    soon(client.create("/a", "", CreateMode::Persistent)).await.unwrap();
    soon(client.get_data("/missing")).await.unwrap_err();
}

#[tokio::test]
async fn each_request_is_traced_with_its_details() {
    let (capture, _guard) = Capture::start();
    let server = TestingServer::start().await.unwrap();
    let client = soon(Client::connect(&server.connect_string())).await.unwrap();
    some_requests(&client).await;
    let text = capture.text();
    let requests: Vec<&str> =
        text.lines().filter(|line| line.starts_with("TRACE znode::request:")).collect();
    assert_eq!(requests.len(), 2, "{text}");
    let server = server.connect_string();
    for part in ["op=\"create\"", "path=\"/a\"", "xid=1", "zxid=2", "outcome=\"Ok\"", &server] {
        assert!(requests[0].contains(part), "{part}: {}", requests[0]);
    }
    for part in ["op=\"get_data\"", "path=\"/missing\"", "xid=2", "NoNode", "latency_us="] {
        assert!(requests[1].contains(part), "{part}: {}", requests[1]);
    }
    assert!(!text.contains("slow request"));
}

#[tokio::test]
async fn slow_requests_are_logged_as_warnings() {
    let (capture, _guard) = Capture::start();
    let server = TestingServer::start().await.unwrap();
    for (limit, expected) in [(Duration::from_secs(3600), 0), (Duration::ZERO, 2)] {
        let options = ConnectOptions::new().slow_request(limit);
        let client = soon(options.connect(&server.connect_string())).await.unwrap();
        let chroot = client.with_chroot(&format!("/{expected}")).unwrap();
        soon(client.create(chroot.chroot().as_str(), "", CreateMode::Persistent)).await.unwrap();
        soon(chroot.get_data("/missing")).await.unwrap_err();
        let text = capture.text();
        let slow = text.lines().filter(|line| line.contains("message=slow request"));
        let slow: Vec<&str> = slow.collect();
        assert_eq!(slow.len(), expected, "{text}");
        assert!(slow.iter().all(|line| line.starts_with("WARN znode::request:")));
    }
}

/// Returns the lines that the server has logged at the level INFO or above.
fn server_log(capture: &Capture) -> Vec<String> {
    let text = capture.text();
    let lines = text.lines().filter(|line| line.contains(" znode_testing::"));
    let lines = lines.filter(|line| !line.starts_with("DEBUG") && !line.starts_with("TRACE"));
    lines.map(str::to_owned).collect()
}

#[tokio::test]
async fn server_logs_the_expiry_of_a_session_with_its_id() {
    let (capture, _guard) = Capture::start();
    let server = TestingServer::start().await.unwrap();
    let client = soon(Client::connect(&server.connect_string())).await.unwrap();
    let session_id = client.session_id();
    assert!(soon(server.expire(session_id)).await);
    let log = server_log(&capture);
    let [expired] = &log[..] else { panic!("{log:?}") };
    assert!(expired.starts_with("INFO"), "{expired}");
    assert!(expired.contains(&format!("session_id={:#x}", session_id.0)), "{expired}");
    assert!(expired.contains("message=session expired"), "{expired}");
}

#[tokio::test]
async fn server_limits_how_often_it_logs_failed_authentication() {
    let (capture, _guard) = Capture::start();
    let server = TestingServer::start().await.unwrap();
    for _ in 0..8 {
        let client = soon(Client::connect(&server.connect_string())).await.unwrap();
        soon(client.add_auth("unknown", "secret")).await.unwrap_err();
    }
    let log = server_log(&capture);
    assert_eq!(log.len(), 5, "{log:?}");
    for line in &log {
        assert!(line.starts_with("WARN") && line.contains("authentication failed"), "{line}");
        assert!(line.contains("client=127.0.0.1:") && !line.contains("secret"), "{line}");
    }
}

#[tokio::test]
async fn metrics_are_summed_over_all_clients_of_the_program() {
    let (values, _recording) = Recorded::start();
    let server = TestingServer::start().await.unwrap();
    let one = soon(Client::connect(&server.connect_string())).await.unwrap();
    let other = soon(Client::connect(&server.connect_string())).await.unwrap();
    some_requests(&one).await;
    let watchers = [
        soon(one.exists_watched("/w")).await.unwrap().1,
        soon(other.exists_watched("/w")).await.unwrap().1,
    ];
    assert_eq!(values.value("znode_watches"), 2);
    assert_eq!(values.value("znode_connects_total"), 2);
    assert_eq!(values.value("znode_request_seconds_count{op=get_data,outcome=rejected}"), 1);
    drop(watchers);
    soon(one.close()).await.unwrap();
    soon(other.close()).await.unwrap();
    assert_eq!(values.value("znode_watches"), 0);
    assert_eq!(values.value("znode_requests_in_flight"), 0);
}
