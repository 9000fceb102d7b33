//! Tests of clients that read their replies and events slowly, late or never.

use super::*;

/// Tests the protection against exhaustion.
#[tokio::test]
async fn slow_client_does_not_delay_other_clients() {
    let server = TestingServer::start().await.unwrap();
    let (mut slow, mut quick) = (Plain::pipe(&server).await, Plain::pipe(&server).await);
    slow.open(10_000).await;
    quick.open(10_000).await;
    slow.call(OpCode::Create, &create("/a", 0)).await;
    let set =
        SetDataRequest { path: "/a".into(), data: Some(&[0; 100_000]), version: Version::ANY };
    slow.call(OpCode::SetData, &set).await;
    for _ in 0..50 {
        slow.send(&Request(OpCode::GetData, &read("/a", false))).await;
    }
    assert_eq!(quick.call(OpCode::Exists, &read("/a", false)).await.error, ErrorCode::Ok);
    for _ in 0..50 {
        assert!(slow.receive().await.unwrap().len() > 100_000);
    }
}

/// Returns a counter of the server, such as the number of frames `Received` or `Sent`.
async fn counter(server: &TestingServer, name: &str) -> u32 {
    let mut other = Plain::pipe(server).await;
    other.0.write_all(b"srvr").await.unwrap();
    let mut answer = String::new();
    other.0.read_to_string(&mut answer).await.unwrap();
    let value = answer.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    value.unwrap().parse().unwrap()
}

async fn received(server: &TestingServer) -> u32 {
    counter(server, "Received").await
}

/// Tests the protection against exhaustion. A request of a few bytes can have a reply that is a
/// million times longer.
#[tokio::test]
async fn requests_wait_while_too_many_replies_are_unread() {
    let server = TestingServer::start().await.unwrap();
    let mut c = Plain::pipe(&server).await;
    c.open(10_000).await;
    c.call(OpCode::Create, &create("/a", 0)).await;
    let set =
        SetDataRequest { path: "/a".into(), data: Some(&[0; 500_000]), version: Version::ANY };
    c.call(OpCode::SetData, &set).await;
    let mut batch = Vec::new();
    for xid in 1..=100 {
        let mut body = Vec::new();
        body.put(&RequestHeader { xid: Xid(xid), op: OpCode::GetData.code() });
        body.put(&read("/a", false));
        batch.put_buffer(Some(&body));
    }
    let before = counter(&server, "Sent").await;
    c.0.write_all(&batch).await.unwrap();
    let taken = counter(&server, "Sent").await - before;
    assert!(taken < 50, "{taken} requests were executed before any reply was read");
    for xid in 1..=100 {
        let frame = c.receive().await.unwrap();
        let header: ReplyHeader = Decoder::new(&frame).read().unwrap();
        assert_eq!((header.xid, frame.len() > 500_000), (Xid(xid), true));
    }
    assert_eq!(c.call(OpCode::Exists, &read("/a", false)).await.error, ErrorCode::Ok);
}

/// Tests the protection against exhaustion. The reads wait for the write, and then all of them
/// could be executed at once.
#[tokio::test(start_paused = true)]
async fn reads_behind_a_write_wait_while_too_many_replies_are_unread() {
    let cluster = crate::TestingCluster::start(3).await.unwrap();
    for id in cluster.ids() {
        let server = cluster.server(id);
        let mut c = Plain::pipe(server).await;
        c.open(10_000).await;
        let set =
            SetDataRequest { path: "/".into(), data: Some(&[0; 500_000]), version: Version::ANY };
        c.call(OpCode::SetData, &set).await;
        let before = counter(server, "Sent").await;
        cluster.partition(&[id], &cluster.ids());
        c.send(&Request(OpCode::Create, &create("/n", 2))).await;
        for _ in 0..100 {
            c.send(&Request(OpCode::GetData, &read("/", false))).await;
        }
        tokio::time::sleep(Duration::from_millis(10)).await; // This moves the paused clock.
        cluster.heal();
        tokio::time::sleep(Duration::from_millis(10)).await; // This moves the paused clock.
        let sent = counter(server, "Sent").await - before;
        assert!(sent < 50, "server {id} has prepared {sent} replies before any was read");
        for nth in 0..=100 {
            assert_eq!(c.receive().await.unwrap().len() > 500_000, nth > 0);
        }
    }
}

/// Tests the protection against exhaustion. If the server waited until the client has read all
/// replies, the connection would stay open forever, and no limit would count it.
#[tokio::test(start_paused = true)]
async fn connection_is_closed_even_if_the_client_does_not_read_its_replies() {
    let server = TestingServer::start().await.unwrap();
    let mut slow = Plain::pipe(&server).await;
    let session = slow.open(10_000).await;
    slow.call(OpCode::Create, &create("/a", 0)).await;
    let set =
        SetDataRequest { path: "/a".into(), data: Some(&[0; 900_000]), version: Version::ANY };
    slow.call(OpCode::SetData, &set).await;
    let before = received(&server).await;
    for _ in 0..2 {
        slow.send(&Request(OpCode::GetData, &read("/a", false))).await;
    }
    // The server has executed both requests. One reply is longer than the pipe can buffer.
    let mut polls = 0;
    while received(&server).await < before + 2 {
        // A timeout would never pass, because this loop keeps the paused clock from moving.
        polls += 1;
        assert!(polls < 1_000, "the server does not read the requests");
    }
    assert!(server.expire(session).await);
    // This lets the connection's task run, which starts its time limit.
    received(&server).await;
    tokio::time::advance(Duration::from_secs(11)).await;
    received(&server).await;
    let mut answers = 0;
    while slow.receive().await.is_ok() {
        answers += 1;
    }
    assert!(answers < 2, "unread replies are lost with the connection");
}

#[tokio::test(start_paused = true)]
async fn events_reach_a_client_that_reads_late() {
    let server = TestingServer::start().await.unwrap();
    let (mut slow, mut quick) = (Plain::pipe(&server).await, Plain::pipe(&server).await);
    slow.open(10_000).await;
    quick.open(10_000).await;
    let started = Instant::now();
    let recursive = AddWatchRequest { path: "/".into(), mode: 1 };
    slow.call(OpCode::AddWatch, &recursive).await;
    for _ in 0..3000 {
        quick.call(OpCode::Create, &create("/some-long-name-", 2)).await;
    }
    for number in 0..3000 {
        let event = slow.receive().await.unwrap();
        let name = format!("/some-long-name-{number:010}");
        assert!(event.ends_with(name.as_bytes()));
    }
    assert_eq!(started.elapsed(), Duration::ZERO, "some events waited for a timer");
}

#[tokio::test(start_paused = true)]
async fn client_with_too_many_unread_events_is_disconnected() {
    let server = TestingServer::start().await.unwrap();
    let (mut slow, mut quick) = (Plain::pipe(&server).await, Plain::pipe(&server).await);
    slow.open(10_000).await;
    quick.open(10_000).await;
    slow.call(OpCode::AddWatch, &AddWatchRequest { path: "/".into(), mode: 1 }).await;
    for number in 0..100 {
        let path = format!("/{number:060000}");
        assert_eq!(quick.call(OpCode::Create, &create(&path, 0)).await.error, ErrorCode::Ok);
    }
    let connected: Vec<bool> =
        server.sessions().await.into_iter().map(|session| session.connected).collect();
    assert_eq!(connected, [false, true]);
    while let Ok(event) = slow.receive().await {
        assert!(event.len() > 60_000);
    }
}

#[tokio::test(start_paused = true)]
async fn client_that_pings_keeps_its_session_while_its_replies_wait() {
    let server = TestingServer::start().await.unwrap();
    let mut slow = Plain::pipe(&server).await;
    slow.open(1000).await;
    let set = SetDataRequest { path: "/".into(), data: Some(&[0; 500_000]), version: Version::ANY };
    slow.call(OpCode::SetData, &set).await;
    for _ in 0..10 {
        slow.send(&Request(OpCode::GetData, &read("/", false))).await;
    }
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_millis(500)).await; // This moves the paused clock.
        slow.send(&Request(OpCode::Ping, &Empty)).await;
    }
    assert_eq!(server.sessions().await.len(), 1, "the session has expired");
    for nth in 0..20 {
        assert_eq!(slow.receive().await.unwrap().len() > 500_000, nth < 10);
    }
}

#[tokio::test]
async fn half_closed_connection_gets_all_its_replies() {
    let server = TestingServer::start().await.unwrap();
    let mut c = Plain::tcp(&server).await;
    c.open(10_000).await;
    let set = SetDataRequest { path: "/".into(), data: Some(&[0; 500_000]), version: Version::ANY };
    c.call(OpCode::SetData, &set).await;
    for _ in 0..30 {
        c.send(&Request(OpCode::GetData, &read("/", false))).await;
    }
    c.0.shutdown().await.unwrap();
    for _ in 0..30 {
        assert!(c.receive().await.unwrap().len() > 500_000);
    }
    assert!(c.is_closed().await);
}
