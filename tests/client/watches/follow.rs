//! Streams that follow the data or the children of a node. They yield the current value first, and
//! always reach the latest one.

use futures::FutureExt;
use futures::future::join_all;
use znode::proto::OpCode;
use znode::{Acl, Client, CreateMode, ErrorKind, NodeValue, Stat, Version, Watched, Zxid};
use znode_tests::support::spawn;

use crate::drop_everywhere::drop_at_every_await;
use crate::fixture::{Fixture, disconnect, expire, readmit, reconnect, settle, soon};

const PERSISTENT: CreateMode = CreateMode::Persistent;

/// Returns the next value, which must arrive.
async fn next<T>(values: &mut Watched<T>) -> Option<T> {
    soon(values.recv()).await.expect("the stream has not ended").unwrap()
}

/// Returns the next data, with the zxid of the transaction that wrote it.
async fn next_data(values: &mut Watched<(bytes::Bytes, Stat)>) -> Option<(Vec<u8>, Zxid)> {
    next(values).await.map(|(data, stat)| (data.to_vec(), stat.mzxid))
}

/// Returns whether no value arrives, even after all notifications of the server have arrived.
async fn is_silent<T>(client: &Client, values: &mut Watched<T>) -> bool {
    // The first poll takes an event and requests the value, and the second one takes the reply.
    for _ in 0..3 {
        settle(client).await;
        if values.recv().now_or_never().is_some() {
            return false;
        }
    }
    true
}

/// Then the stream yields the new values.
#[tokio::test]
async fn a_stream_of_values_begins_with_the_current_value() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    soon(other.create("/a", "0", PERSISTENT)).await.unwrap();
    let mut values = client.watch_data("/a");
    assert_eq!(next_data(&mut values).await.unwrap().0, b"0");
    for i in 0..10 {
        assert!(is_silent(&client, &mut values).await);
        let stat = soon(other.set_data("/a", i.to_string(), i)).await.unwrap();
        let expected = (i.to_string().into_bytes(), stat.mzxid);
        assert_eq!(next_data(&mut values).await, Some(expected));
    }
}

#[tokio::test]
async fn next_value_distinguishes_a_missing_node_from_the_end_of_the_stream() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let (mut data, mut children) = (client.watch_data("/a"), client.watch_children("/a"));
    assert_eq!(soon(data.next_value()).await.unwrap(), Some(NodeValue::Missing));
    assert_eq!(soon(children.next_value()).await.unwrap(), Some(NodeValue::Missing));
    let stat = soon(other.create("/a", "x", PERSISTENT)).await.unwrap().stat;
    let present = NodeValue::Present { value: "x".into(), stat };
    assert_eq!(soon(data.next_value()).await.unwrap(), Some(present));
    let names = soon(children.next_value()).await.unwrap().and_then(NodeValue::into_value);
    assert_eq!(names, Some(vec![]));
    soon(client.close()).await.unwrap();
    let error = soon(data.next_value()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Closed);
    assert_eq!(soon(data.next_value()).await.unwrap(), None);
}

/// The stream also reports that the node was deleted and created again.
#[tokio::test]
async fn a_stream_reports_the_creation_and_deletion_of_its_node() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let mut values = client.watch_data("/a");
    assert_eq!(next(&mut values).await, None);
    let first = soon(other.create("/a", "same", PERSISTENT)).await.unwrap().stat;
    assert_eq!(next(&mut values).await.unwrap().1.czxid, first.czxid);
    soon(other.delete("/a", Version::ANY)).await.unwrap();
    assert_eq!(next(&mut values).await, None);
    let second = soon(other.create("/a", "same", PERSISTENT)).await.unwrap().stat;
    assert_eq!(next(&mut values).await.unwrap().1.czxid, second.czxid);
    // The node is replaced. The client may not have seen that it was missing in between.
    soon(other.delete("/a", Version::ANY)).await.unwrap();
    let third = soon(other.create("/a", "same", PERSISTENT)).await.unwrap().stat;
    loop {
        if let Some((_, stat)) = next(&mut values).await {
            assert_eq!(stat.czxid, third.czxid);
            break;
        }
    }
}

#[tokio::test]
async fn a_stream_does_not_read_unchanged_nodes_after_a_reconnect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    soon(client.create("/a", "0", PERSISTENT)).await.unwrap();
    let mut data = client.watch_data("/a");
    let mut missing = client.watch_data("/b");
    let mut children = client.watch_children("/");
    next(&mut data).await.unwrap();
    assert_eq!(next(&mut missing).await, None);
    next(&mut children).await.unwrap();
    let reads = || wire.count(OpCode::GetData) + wire.count(OpCode::GetChildren2);
    let before = reads();
    for _ in 0..3 {
        reconnect(&client, &wire).await;
        assert!(is_silent(&client, &mut data).await && is_silent(&client, &mut missing).await);
        assert!(is_silent(&client, &mut children).await);
    }
    assert_eq!(reads(), before);
    disconnect(&client, &wire).await;
    soon(other.set_data("/a", "1", 0)).await.unwrap();
    soon(other.create("/b", "2", PERSISTENT)).await.unwrap();
    readmit(&client, &wire).await;
    assert_eq!(next_data(&mut data).await.unwrap().0, b"1");
    assert_eq!(next_data(&mut missing).await.unwrap().0, b"2");
    assert_eq!(next(&mut children).await.unwrap().0, ["a", "b"]);
}

#[tokio::test]
async fn a_stream_yields_a_withheld_change_after_a_reconnect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "0", PERSISTENT)).await.unwrap();
    let (mut data, mut children) = (client.watch_data("/a"), client.watch_children("/a"));
    next(&mut data).await.unwrap();
    next(&mut children).await.unwrap();

    let operator = fixture.connect().await.with_default_acl(vec![Acl::open()]);
    soon(operator.add_auth("digest", "operator:secret")).await.unwrap();
    soon(operator.set_acl("/a", &[Acl::creator_all()], Version::ANY)).await.unwrap();
    soon(operator.set_data("/a", "1", Version::ANY)).await.unwrap();
    soon(operator.create("/a/b", "", PERSISTENT)).await.unwrap();
    soon(operator.set_acl("/a", &[Acl::open()], Version::ANY)).await.unwrap();

    // The session sees a later transaction, so the next server reports no change.
    soon(client.create("/later", "", PERSISTENT)).await.unwrap();
    reconnect(&client, &wire).await;
    assert_eq!(next_data(&mut data).await.unwrap().0, b"1");
    assert_eq!(next(&mut children).await.unwrap().0, ["b"]);
    soon(client.set_data("/a", "2", Version::ANY)).await.unwrap();
    assert_eq!(next_data(&mut data).await.unwrap().0, b"2");
}

/// The stream yields a sorted list of names after children were created or deleted.
#[tokio::test]
async fn a_stream_of_children_ignores_changes_of_data() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let mut children = client.watch_children("/p");
    assert_eq!(next(&mut children).await, None);
    soon(other.create("/p", "", PERSISTENT)).await.unwrap();
    assert!(next(&mut children).await.unwrap().0.is_empty());
    for name in ["c", "a", "b"] {
        soon(other.create(&format!("/p/{name}"), "", PERSISTENT)).await.unwrap();
    }
    while next(&mut children).await.unwrap().0 != ["a", "b", "c"] {}
    soon(other.set_data("/p", "x", 0)).await.unwrap();
    soon(other.set_data("/p/a", "x", 0)).await.unwrap();
    assert!(is_silent(&client, &mut children).await);
    for name in ["c", "a", "b"] {
        soon(other.delete(&format!("/p/{name}"), Version::ANY)).await.unwrap();
    }
    while !next(&mut children).await.unwrap().0.is_empty() {}
    soon(other.delete("/p", Version::ANY)).await.unwrap();
    assert_eq!(next(&mut children).await, None);
}

#[tokio::test]
async fn the_latest_value_arrives_despite_many_writes_and_lost_connections() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    soon(client.create("/a", "0", PERSISTENT)).await.unwrap();
    for round in 1..=5 {
        let mut values = client.watch_data("/a");
        let mut children = client.watch_children("/");
        let writer = {
            let other = other.clone();
            spawn(async move {
                for i in 0..50 {
                    let path = format!("/{round}-{i}");
                    let made = other.create(&path, "", CreateMode::Ephemeral);
                    let put = other.set_data("/a", format!("{round}-{i}"), Version::ANY);
                    let asked = (made.await.unwrap(), put.await.unwrap());
                    if i % 10 == 5 {
                        let gone = other.delete("/a", Version::ANY);
                        let back = other.create("/a", "", PERSISTENT);
                        gone.await.unwrap();
                        back.await.unwrap();
                    }
                    drop(asked);
                }
                other.set_data("/a", format!("{round}-last"), Version::ANY).await.unwrap();
                other.create(&format!("/{round}-last"), "", PERSISTENT).await.unwrap();
            })
        };
        let flapping = async {
            for _ in 0..5 {
                wire.cut();
                wire.until_handshakes(wire.handshakes().len() + 1).await;
            }
        };
        let last = format!("{round}-last");
        let mut newest = Zxid::ZERO;
        let data = async {
            loop {
                let Some((data, stat)) = next(&mut values).await else { continue };
                assert!(stat.mzxid > newest, "the stream yields an older value or repeats one");
                newest = stat.mzxid;
                if data == last {
                    break;
                }
            }
        };
        let names = async { while !next(&mut children).await.unwrap().0.contains(&last) {} };
        tokio::join!(flapping, data, names);
        soon(writer).await.unwrap();
    }
}

#[tokio::test]
async fn a_stream_finds_a_node_that_is_created_before_its_watch_is_set() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let mut values = client.watch_data("/a");
    wire.hold_replies();
    let late = async {
        // The read has found no node, and the watch for its creation is not set yet.
        wire.until(OpCode::GetData, 1).await;
        soon(other.create("/a", "late", PERSISTENT)).await.unwrap();
        wire.resume();
    };
    let (value, ()) = tokio::join!(next_data(&mut values), late);
    // The first value possibly says that the node is missing. Then the second one is its data.
    let value = match value {
        Some(value) => value,
        None => next_data(&mut values).await.unwrap(),
    };
    assert_eq!(value.0, b"late");
    assert!(is_silent(&client, &mut values).await);
    drop(values);
    settle(&client).await;
    reconnect(&client, &wire).await;
    assert_eq!(wire.count(OpCode::SetWatches), 0);
}

#[tokio::test]
async fn a_slow_subscriber_gets_only_the_latest_value() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let mut values = client.watch_data("/a");
    next(&mut values).await.unwrap();
    let writes: Vec<_> =
        (0..100).map(|i| client.set_data("/a", i.to_string(), Version::ANY)).collect();
    assert!(soon(join_all(writes)).await.iter().all(Result::is_ok));
    assert_eq!(next_data(&mut values).await.unwrap().0, b"99");
    assert_eq!((wire.notifications(), wire.count(OpCode::GetData)), (1, 2));
}

/// A stream for an invalid path ends, too. In both cases, the last item is an error.
#[tokio::test]
async fn a_stream_ends_when_its_session_expires() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_short().await;
    let mut values = client.watch_data("/a");
    let mut children = client.watch_children("/");
    assert_eq!(next(&mut values).await, None);
    next(&mut children).await.unwrap();
    let mut invalid = client.watch_data("a");
    let error = soon(invalid.recv()).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidPath);
    assert!(soon(invalid.recv()).await.is_none());
    expire(&client, &wire).await;
    for ended in
        [soon(values.recv()).await.map(drop_value), soon(children.recv()).await.map(drop_value)]
    {
        assert_eq!(ended, Some(Err(ErrorKind::SessionExpired)));
    }
    assert!(soon(values.recv()).await.is_none() && soon(children.recv()).await.is_none());
}

fn drop_value<T>(result: Result<Option<T>, znode::Error>) -> Result<(), ErrorKind> {
    result.map(drop).map_err(|error| error.kind())
}

#[tokio::test]
async fn a_dropped_stream_leaves_no_watch() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    for path in ["/", "/none"] {
        for taken in 0..3 {
            let (client, wire) = fixture.connect_wired().await;
            let mut values = client.watch_data(path);
            for _ in 0..taken {
                // The second call waits, and is dropped.
                drop(values.recv().now_or_never());
                settle(&client).await;
            }
            drop(values);
            settle(&client).await;
            reconnect(&client, &wire).await;
            settle(&client).await;
            assert_eq!(wire.count(OpCode::SetWatches), 0, "{path} {taken}");
        }
    }
    drop(other);
}

#[tokio::test]
async fn a_stream_continues_after_the_watches_of_its_node_were_removed() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "0", PERSISTENT)).await.unwrap();
    let mut values = client.watch_data("/a");
    next(&mut values).await.unwrap();
    soon(client.remove_watches("/a", znode::WatcherType::Any)).await.unwrap();
    assert!(is_silent(&client, &mut values).await);
    soon(client.set_data("/a", "1", 0)).await.unwrap();
    assert_eq!(next_data(&mut values).await.unwrap().0, b"1");
}

#[tokio::test]
async fn a_stream_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let maker = fixture.connect().await;
    soon(maker.create("/a", "", PERSISTENT)).await.unwrap();
    let ops = [OpCode::GetData, OpCode::Exists, OpCode::GetChildren2];
    let make = |client: Client| async move {
        let mut data = client.watch_data("/a");
        let mut missing = client.watch_data("/none");
        let mut children = client.watch_children("/");
        assert!(data.recv().await.unwrap()?.is_some());
        assert!(missing.recv().await.unwrap()?.is_none());
        children.recv().await.unwrap()?;
        client.retry_idempotent(|| client.set_data("/a", "x", Version::ANY)).await?;
        data.recv().await.unwrap()
    };
    drop_at_every_await(&fixture, &ops, make, async |_, output| {
        if let Some(last) = output {
            assert_eq!(last.unwrap().unwrap().0, "x");
        }
        soon(maker.set_data("/a", "", Version::ANY)).await.unwrap();
    })
    .await;
}
