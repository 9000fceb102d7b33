//! The order in which requests take effect and resolve.

use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use futures::future::{FutureExt, join_all};
use futures::stream::{FuturesUnordered, StreamExt};
use znode::proto::OpCode;
use znode::{CreateMode, ErrorKind, Outcome, Version};
use znode_tests::support::spawn;

use crate::fixture::{Fixture, is_pending, settle, soon};
use crate::script::Script;

const PERSISTENT: CreateMode = CreateMode::Persistent;

#[tokio::test]
async fn pipelined_requests_take_effect_in_the_order_of_their_calls() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    // Each write expects the version that the one before it leaves.
    let writes: Vec<_> = (0..500).map(|i| client.set_data("/a", i.to_string(), i)).collect();
    for (i, stat) in soon(join_all(writes)).await.into_iter().enumerate() {
        assert_eq!(stat.unwrap().version.0, i32::try_from(i + 1).unwrap());
    }
}

#[tokio::test]
async fn pipelined_requests_resolve_in_the_order_of_their_calls() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let resolved = Arc::new(Mutex::new(Vec::new()));
    let mut tasks = Vec::new();
    for i in 0..100 {
        let resolved = Arc::clone(&resolved);
        // There are reads and writes, and some of them fail.
        let reply: futures::future::BoxFuture<'static, ()> = match i % 3 {
            0 => {
                let reply = client.create("/n-", "", CreateMode::PersistentSequential);
                Box::pin(async move { drop(reply.await) })
            }
            1 => {
                let reply = client.get_data("/");
                Box::pin(async move { drop(reply.await) })
            }
            _ => {
                let reply = client.delete("/none", -1);
                Box::pin(async move { drop(reply.await) })
            }
        };
        tasks.push(async move {
            reply.await;
            resolved.lock().unwrap().push(i);
        });
    }
    soon(join_all(tasks)).await;
    let resolved = resolved.lock().unwrap();
    assert!(resolved.is_sorted(), "{resolved:?}");
}

/// tokio interrupts a task that takes many results at once. `FuturesUnordered`, which `join_all`
/// uses, must not poll all its other futures in vain each time.
#[tokio::test]
async fn reply_among_thousands_is_polled_only_twice() {
    const REPLIES: usize = 2_000;
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let polls = &AtomicUsize::new(0);
    let mut pending: FuturesUnordered<_> = (0..REPLIES)
        .map(|_| {
            let mut reply = client.get_data("/");
            poll_fn(move |cx| {
                polls.fetch_add(1, Ordering::Relaxed);
                reply.poll_unpin(cx)
            })
        })
        .collect();
    soon(async {
        while let Some(result) = pending.next().await {
            result.unwrap();
        }
    })
    .await;
    let polls = polls.load(Ordering::Relaxed);
    assert!(polls < REPLIES * 2 + REPLIES / 10, "{polls} polls for {REPLIES} replies");
}

/// The client sends them in the order of their calls.
#[tokio::test]
async fn requests_can_be_awaited_in_any_order() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let first = client.set_data("/a", "first", -1);
    let second = client.set_data("/a", "second", -1);
    let second = soon(second).await.unwrap();
    let first = soon(first).await.unwrap();
    assert!(first.mzxid < second.mzxid);
    let (data, _) = soon(client.get_data("/a")).await.unwrap();
    assert_eq!(&data[..], b"second");
}

#[tokio::test]
async fn a_request_is_sent_even_if_its_reply_is_not_awaited() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let reply = client.create("/a", "", PERSISTENT);
    wire.until(OpCode::Create2, 1).await;
    let other = fixture.connect().await;
    settle(&other).await;
    assert!(soon(other.exists("/a")).await.unwrap().is_some());
    soon(reply).await.unwrap();
}

#[tokio::test]
async fn a_request_takes_effect_even_if_its_future_is_dropped() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    drop(client.create("/a", "", PERSISTENT));
    for i in 0..20 {
        drop(client.set_data("/a", "x", i));
    }
    let stat = soon(client.exists("/a")).await.unwrap().unwrap();
    assert_eq!(stat.version, Version(20));
}

#[tokio::test]
async fn a_request_takes_effect_even_if_its_future_is_dropped_after_a_poll() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mut reply = client.create("/a", "", PERSISTENT);
    assert!(is_pending(&mut reply));
    drop(reply);
    let error = soon(client.create("/a", "", PERSISTENT)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NodeExists);
}

#[tokio::test]
async fn a_read_returns_the_effects_of_all_earlier_writes() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let create = client.create("/a", "0", PERSISTENT);
    for i in 1..50 {
        let write = client.set_data("/a", i.to_string(), -1);
        let (data, _) = soon(client.get_data("/a")).await.unwrap();
        assert_eq!(&data[..], i.to_string().as_bytes());
        soon(write).await.unwrap();
    }
    soon(create).await.unwrap();
}

#[tokio::test]
async fn requests_of_all_clones_are_sent_in_the_order_of_their_calls() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/app", "", PERSISTENT)).await.unwrap();
    let view = client.with_chroot("/app").unwrap();
    let clone = client.clone();
    let writes = (0..60).map(|i| match i % 3 {
        0 => client.set_data("/app", "", i),
        1 => view.set_data("/", "", i),
        _ => clone.set_data("/app", "", i),
    });
    let writes: Vec<_> = writes.collect();
    for stat in soon(join_all(writes)).await {
        stat.unwrap();
    }
}

#[tokio::test]
async fn thousands_of_requests_can_be_pending_at_once() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let reads: Vec<_> = (0..5000).map(|_| client.exists("/")).collect();
    for stat in soon(join_all(reads)).await {
        assert!(stat.unwrap().is_some());
    }
}

#[tokio::test]
async fn the_future_of_a_request_can_be_moved_to_another_task() {
    let fixture = Fixture::start().await;
    let keeper = fixture.connect().await;
    let reply = keeper.clone().create("/a", "", PERSISTENT);
    let created = soon(spawn(reply)).await.unwrap().unwrap();
    assert_eq!(created.path, "/a");
}

/// If both requests are sent without waiting, the second one never takes effect without the first.
#[tokio::test(start_paused = true)]
async fn a_request_is_not_sent_if_the_previous_request_is_lost() {
    let (client, mut peer, _script) = Script::connected().await;
    let first = client.set_data("/config", "new", -1);
    peer.expect(OpCode::SetData).await;
    drop(peer);
    let second = client.set_data("/ready", "yes", -1);
    assert_eq!(soon(first).await.unwrap_err().outcome(), Outcome::Unknown);
    let error = soon(second).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::ConnectionLoss, Outcome::NotSent));
}
