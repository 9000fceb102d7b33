//! How long a client waits for a reply, and what it knows after a timeout.

use std::time::Duration;

use futures::StreamExt;
use znode::proto::OpCode;
use znode::{CreateMode, ErrorKind, Outcome, Parents, Version};

use crate::drop_everywhere::nothing_protected;
use crate::fixture::{Fixture, disconnect, readmit, reconnect, settle, soon};

const PERSISTENT: CreateMode = CreateMode::Persistent;
const SOON: Duration = Duration::from_millis(20);
const LATER: Duration = Duration::from_secs(60);

/// So the outcome of a request that timed out is unknown.
#[tokio::test]
async fn the_server_can_execute_a_request_after_its_timeout() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    wire.hold_replies();
    let error = soon(client.create("/a", "", PERSISTENT).timeout(SOON)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Timeout, Outcome::Unknown));
    assert_eq!((error.op(), error.path()), ("create", Some("/a")));
    assert!(!error.is_session_over() && !error.is_safe_to_retry());
    wire.resume();
    assert!(soon(client.exists("/a").timeout(LATER)).await.unwrap().is_some());
    assert_eq!(wire.count(OpCode::Create2), 1);
}

#[tokio::test]
async fn after_a_reconnect_the_client_sends_requests_that_have_timed_out() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    disconnect(&client, &wire).await;
    let create = client.create("/a", "", PERSISTENT).timeout(SOON);
    let behind = client.set_data("/a", "x", 0);
    let error = soon(create).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Timeout, Outcome::Unknown));
    readmit(&client, &wire).await;
    soon(behind).await.unwrap();
}

#[tokio::test]
async fn an_invalid_request_fails_at_once_and_is_not_sent() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await.with_deadline(LATER);
    let error = soon(client.get_data("a").timeout(LATER)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::InvalidPath, Outcome::NotSent));
}

/// A clone of the client, or a single request, can have another deadline.
#[tokio::test]
async fn the_deadline_of_a_client_can_be_overridden() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let hasty = client.with_deadline(SOON);
    soon(hasty.with_deadline(LATER).get_data("/")).await.unwrap();
    wire.hold_replies();
    let (patient, overridden) = (client.get_data("/"), hasty.get_data("/").timeout(LATER));
    let unbounded = hasty.without_deadline().get_data("/");
    let error = soon(hasty.get_data("/")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    wire.resume();
    for answer in [patient, overridden, unbounded] {
        soon(answer).await.unwrap();
    }
}

#[tokio::test]
async fn a_read_that_times_out_leaves_no_watch() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    wire.hold_replies();
    let mut read = client.exists_watched("/a").timeout(SOON);
    let error = soon(&mut read).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    wire.resume();
    wire.until(OpCode::RemoveWatches, 1).await;
    settle(&client).await;
    reconnect(&client, &wire).await;
    settle(&client).await;
    assert_eq!(wire.count(OpCode::SetWatches), 0);
    drop(read);
}

#[tokio::test]
async fn a_reply_that_has_arrived_is_returned_even_after_the_deadline() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let read = client.get_data("/").timeout(Duration::ZERO);
    settle(&client).await;
    soon(read).await.unwrap();
}

#[tokio::test]
async fn an_operation_stops_when_one_of_its_requests_times_out() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_wired().await;
    let hasty = client.with_deadline(SOON);
    wire.hold_replies();
    let error = soon(hasty.ensure_path("/a/b", Parents::Persistent)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    // If the server has created the node, the client deletes it later. The deadline does not limit
    // that.
    let error = soon(hasty.create_protected("/p", "", PERSISTENT)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Timeout, Outcome::Unknown));
    let mut values = hasty.watch_data("/v");
    let first = async { values.next().await };
    tokio::pin!(first);
    assert!(tokio::time::timeout(2 * SOON, &mut first).await.is_err());
    wire.resume();
    assert!(soon(first).await.unwrap().unwrap().is_none());
    wire.until(OpCode::Delete, 1).await;
    nothing_protected(&client, "/").await;
    soon(client.create("/v", "", PERSISTENT)).await.unwrap();
    soon(client.delete("/v", Version::ANY)).await.unwrap();
}
