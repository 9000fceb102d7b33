//! Connections that are cut at each request of a lock. Afterwards the client has one node or none,
//! and it never uses the node of another session.

use znode::ConnectOptions;
use znode::proto::OpCode;
use znode_recipes::{GuardState, Mutex};
use znode_tests::support::spawn;

use crate::fixture::{Fixture, LOCK, children_are, contenders, is_pending, make_lock, soon};

#[tokio::test]
async fn a_lock_call_finds_its_node_again_after_a_lost_reply() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    make_lock(&client).await;
    wire.cut_before_reply(OpCode::Create2);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    assert_eq!(wire.count(OpCode::Create2), 1);
    let name = guard.path().rsplit('/').next().unwrap();
    assert_eq!(contenders(&client).await, [name]);
    let stat = soon(client.exists(guard.path())).await.unwrap().unwrap();
    assert_eq!(guard.token(), stat.czxid);
    guard.release().await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_lock_call_creates_its_node_again_if_the_request_never_arrived() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    make_lock(&client).await;
    wire.cut_before_arrival(OpCode::Create2);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    assert_eq!(wire.count(OpCode::Create2), 1);
    assert_eq!(contenders(&client).await.len(), 1);
    guard.release().await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn lock_call_survives_a_lost_reply_to_the_creation_of_its_parent_node() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    wire.cut_before_reply(OpCode::CreateContainer);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    guard.release().await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_lock_call_lists_the_contenders_again_after_a_lost_reply() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    make_lock(&client).await;
    wire.cut_before_reply(OpCode::GetChildren);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    assert_eq!(contenders(&client).await.len(), 1);
    guard.release().await.unwrap();
}

/// In kazoo, `acquire` could hang after a lost connection (kazoo#282).
#[tokio::test]
async fn a_contender_keeps_its_position_after_reconnects() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    let holder = soon(Mutex::new(&other, LOCK).lock()).await.unwrap();
    let (client, wire) = fixture.connect_wired().await;
    wire.cut_before_reply(OpCode::GetData);
    let mut waiter = spawn(Mutex::new(&client, LOCK).lock());
    wire.until(OpCode::GetData, 2).await;
    let names = contenders(&other).await;
    for _ in 0..3 {
        crate::fixture::reconnect(&client, &wire).await;
    }
    assert!(is_pending(&mut waiter));
    assert_eq!(contenders(&other).await, names);
    // A release during an outage is noticed after the reconnect.
    crate::fixture::disconnect(&client, &wire).await;
    holder.release().await.unwrap();
    wire.admit();
    let guard = soon(waiter).await.unwrap().unwrap();
    assert_eq!(contenders(&other).await, names[1..]);
    guard.release().await.unwrap();
    fixture.nothing_left().await;
}

/// Two clients with the same seed create equal GUIDs, like a process that was copied while it ran.
/// The nodes of an old session can also look like those of the new one (CURATOR-498, CURATOR-604).
#[tokio::test]
async fn a_lock_call_never_uses_the_node_of_another_session() {
    let fixture = Fixture::start().await;
    let seeded = || ConnectOptions::new().seed(7);
    let other = fixture.connect_with(seeded()).await;
    let theirs = soon(Mutex::new(&other, LOCK).lock()).await.unwrap();
    for is_applied in [false, true] {
        let (client, wire) = fixture.connect_wired_with(seeded()).await;
        if is_applied {
            wire.cut_before_reply(OpCode::Create2);
        } else {
            wire.cut_before_arrival(OpCode::Create2);
        }
        let mut waiter = spawn(Mutex::new(&client, LOCK).lock());
        wire.until(OpCode::GetData, 1).await;
        let names = contenders(&other).await;
        let guids: Vec<_> = names.iter().map(|name| &name[..name.len() - 10]).collect();
        assert_eq!(names.len(), 2);
        assert_eq!(guids[0], guids[1], "the test needs equal GUIDs");
        assert!(is_pending(&mut waiter), "the client has used the other session's node");

        // The client does not delete the other session's node, either.
        waiter.abort();
        children_are(&other, 1).await;
        assert_eq!(theirs.state(), GuardState::Held);
        assert!(theirs.path().ends_with(&names[0]));
        assert_eq!(contenders(&other).await, names[..1]);
    }
    theirs.release().await.unwrap();
    fixture.nothing_left().await;
}

/// Covers CURATOR-3, CURATOR-18, CURATOR-45 and CURATOR-79. The task is aborted while the server
/// creates the node.
#[tokio::test]
async fn aborted_lock_call_leaves_no_node() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    make_lock(&client).await;
    wire.hold_replies();
    let lock = spawn(Mutex::new(&client, LOCK).lock());
    wire.until(OpCode::Create2, 1).await;
    let other = fixture.connect().await;
    children_are(&other, 1).await;
    lock.abort();
    assert!(soon(lock).await.unwrap_err().is_cancelled());
    wire.cut();
    wire.resume();
    fixture.nothing_left().await;
}

/// See CURATOR-678.
#[tokio::test]
async fn lock_is_released_although_the_reply_is_lost() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    for cut in [
        znode_tests::support::Wire::cut_before_reply,
        znode_tests::support::Wire::cut_before_arrival,
    ] {
        let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
        cut(&wire, OpCode::Delete);
        soon(guard.release()).await.unwrap();
        fixture.nothing_left().await;
    }
}
